//! Decides by which definition a Service is registered: its own, or its last good one.

use std::rc::Rc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use kube::ResourceExt;
use kube::api::ObjectMeta;
use kube::core::DeserializeGuard;

use super::machines::Machines;
use super::mirror::Key;
use super::service::Parts;
use super::slice::Slice;
use crate::platform::Snapshot;
use crate::platform::keys::{Keys, Port, REGISTER};
use crate::platform::snapshot::{MCP_TRANSPORT, Original, Spared};
use crate::state::Gap;

/// kagent's label for MCP servers, and the beginning of its annotations.
const KAGENT: &str = "kagent.dev/mcp-service";

/// What is kept of a Service.
pub(super) struct Object {
    pub(super) keys: Rc<Keys>,
    /// Of its metadata, which is large, it has only the namespace.
    service: Result<Rc<Service>, String>,
}

impl Object {
    pub(super) fn new(object: DeserializeGuard<Service>) -> Self {
        let (labels, annotations) = (object.labels(), object.annotations());
        let place = format!("the Service {}/{}", object.namespace().unwrap_or_default(), object.name_any());
        let mut keys = Keys::new(place, labels.iter().chain(annotations).chain(labels.get_key_value(REGISTER)));
        if labels.get(KAGENT).is_some_and(|value| value == "true") {
            let annotation = |key| annotations.get(&format!("{KAGENT}-{key}"));
            keys.set_default("protocol", "mcp");
            for key in ["path", "port"] {
                annotation(key).into_iter().for_each(|value| keys.set_default(key, value));
            }
            if annotation("protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("sse")) {
                keys.set_default(&format!("metadata.{MCP_TRANSPORT}"), "sse");
            }
        }
        let metadata = ObjectMeta { namespace: object.namespace(), ..ObjectMeta::default() };
        let service = object.0.map(|service| Rc::new(Service { metadata, ..service }));
        Self { keys: Rc::new(keys), service: service.map_err(|error| format!("it cannot be decoded: {error}")) }
    }
}

/// The keys of a Service, and the ports among which they chose.
pub(super) struct Definition {
    keys: Rc<Keys>,
    service: Rc<Service>,
    declared: Vec<ServicePort>,
    ports: Vec<Port>,
}

impl Definition {
    /// Pods, addresses and port numbers are always those of today.
    fn originals(&self, (namespace, name): &Key, today: &Parts<'_>) -> Result<Vec<(String, Original)>, String> {
        self.keys.originals(&format!("{name}.{namespace}"), &self.ports, |n| {
            let port = today.successor(&self.declared[n]);
            port.map_or(Ok(Vec::new()), |port| today.replicas(self.keys.get("address").unwrap_or("pod"), port))
        })
    }
}

/// Adds the instances of a Service that is to be registered. Returns its last good definition.
pub(super) fn add(
    key: &Key,
    Object { keys, service }: &Object,
    last_good: Option<Definition>,
    slices: &[&Slice],
    machines: &Machines,
    snapshot: &mut Snapshot,
) -> Option<Definition> {
    let beginning = format!("{}:{}:", key.0, key.1);
    let known = service.clone().or_else(|reason| last_good.as_ref().map(|it| it.service.clone()).ok_or(reason));
    let Some((known, spec)) = known.as_ref().ok().and_then(|known| Some((known, known.spec.as_ref()?))) else {
        keys.skip(keys.gap(), &known.err().unwrap_or_else(|| "it has no spec".to_owned()), snapshot);
        snapshot.spared.push(Spared::Beginning(beginning));
        return last_good;
    };
    let today = Parts::new(beginning, known, spec, slices, machines);
    let declared = today.declared_ports(keys);
    let ports = declared.iter().map(|port| today.port(port)).collect();
    let own = Definition { keys: keys.clone(), service: known.clone(), declared, ports };
    today.spare_former_ports(&own.declared, snapshot);
    let reason = match service.clone().and(keys.wish()).and_then(|_| own.originals(key, &today)) {
        Ok(originals) => {
            today.add(originals, snapshot);
            return Some(own);
        }
        Err(reason) => reason,
    };
    let kept = last_good.as_ref().and_then(|good| good.originals(key, &today).ok());
    let gap = match &kept {
        _ if today.is_passing(&reason) => Gap::Unfit,
        Some(_) => Gap::Faulty,
        None => keys.gap(),
    };
    if kept.is_some() {
        keys.skip(gap, &format!("{reason}; its last good definition stays in use"), snapshot);
    } else {
        keys.skip(gap, &reason, snapshot);
        today.spare_all(keys.get("address"), &own.declared, snapshot);
    }
    today.add(kept.unwrap_or_default(), snapshot);
    last_good
}
