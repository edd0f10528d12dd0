//! Turns a Service and its slices into instances.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use rollcall_client::api::{Host, Status};

use super::machines::Machines;
use super::slice::{Endpoint, Slice};
use crate::platform::keys::{Keys, Port, REGISTER, Replica, parse_scheme};
use crate::platform::snapshot::{Agent, MCP_TRANSPORT, Spared};
use crate::platform::{Snapshot, parse_host};

/// Its UID is the identity of a cluster.
pub(super) const SYSTEM: &str = "kube-system";

/// kagent's label for MCP servers, and the beginning of its annotations.
const KAGENT: &str = "kagent.dev/mcp-service";

const ADDRESSES: [&str; 4] = ["pod", "service", "node-port", "load-balancer"];

/// Drops the large parts that nothing reads.
pub(super) fn trimmed(mut service: Service) -> Service {
    service.metadata.managed_fields = None;
    service.annotations_mut().retain(|key, _| key.starts_with("rollcall/") || key.starts_with(KAGENT));
    service
}

pub(super) fn add(
    service: &Service,
    slices: &[&Slice],
    machines: &Machines,
    by_default: bool,
    snapshot: &mut Snapshot,
) {
    let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
    let keys = keys(service, format!("the Service {namespace}/{name}"));
    let Some(spec) = service.spec.as_ref().filter(|_| keys.is_chosen(by_default, snapshot)) else { return };
    // A Service without a selector can have slices of any family.
    let families = spec.ip_families.iter().flatten().chain(slices.iter().map(|slice| &slice.family));
    let family =
        families.into_iter().find(|it| spec.selector.is_some() || slices.iter().any(|slice| slice.family == **it));
    let slices = slices.iter().copied().filter(|slice| Some(&slice.family) == family).collect();
    let parts = Parts {
        service,
        spec,
        slices,
        machines,
        notes: RefCell::default(),
        beginning: format!("{namespace}:{name}:"),
    };
    let declared = parts.declared_ports();
    let ports: Vec<_> = declared.iter().map(|port| parts.port(port)).collect();
    let address = keys.get("address").unwrap_or("pod");
    snapshot.spared.extend(parts.at_former_ports(&declared).map(Replica::spared));
    if keys.register(&format!("{name}.{namespace}"), &ports, |n| parts.replicas(address, &declared[n]), snapshot) {
        snapshot.notes.extend(parts.notes.take());
        return;
    }
    if address == "node-port" && machines.are_forbidden() {
        snapshot.spared.push(Spared::Beginning(parts.beginning.clone()));
    }
    // The key that chose the address may be the faulty one.
    let all = declared.iter().flat_map(|port| ADDRESSES.map(|address| parts.replicas(address, port)));
    snapshot.spared.extend(all.flatten().flatten().map(Replica::spared));
}

fn keys(service: &Service, place: String) -> Keys {
    let annotations = service.annotations().iter().filter(|(key, _)| *key != REGISTER);
    let mut keys = Keys::new(place, service.labels().iter().chain(annotations));
    if service.labels().get(KAGENT).is_some_and(|value| value == "true") {
        let annotation = |key| service.annotations().get(&format!("{KAGENT}-{key}"));
        keys.set_default("protocol", "mcp");
        for key in ["path", "port"] {
            annotation(key).into_iter().for_each(|value| keys.set_default(key, value));
        }
        if annotation("protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("sse")) {
            keys.set_default(&format!("metadata.{MCP_TRANSPORT}"), "sse");
        }
    }
    keys
}

struct Parts<'p> {
    service: &'p Service,
    spec: &'p ServiceSpec,
    slices: Vec<&'p Slice>,
    machines: &'p Machines,
    notes: RefCell<BTreeSet<String>>,
    /// Of all ids.
    beginning: String,
}

impl Parts<'_> {
    /// A headless Service can leave its ports to its slices.
    fn declared_ports(&self) -> Vec<ServicePort> {
        self.spec.ports.clone().filter(|ports| !ports.is_empty()).unwrap_or_else(|| {
            let ports = self.slices.iter().flat_map(|slice| &slice.ports);
            let ports: BTreeMap<_, _> = ports.filter_map(|port| Some((port.name.clone(), port.port?))).collect();
            ports.into_iter().map(|(name, port)| ServicePort { name, port, ..ServicePort::default() }).collect()
        })
    }

    fn port(&self, port: &ServicePort) -> Port {
        let name = port.name.as_deref().unwrap_or_default();
        let of_slices = self.slices.iter().filter_map(|slice| slice.port(name));
        let target = port.target_port.iter().map(|target| match target {
            IntOrString::Int(number) => number.to_string(),
            IntOrString::String(name) => name.clone(),
        });
        let numbers = of_slices.clone().filter_map(|port| Some(port.port?.to_string()));
        let names = [name.to_owned(), port.port.to_string()].into_iter().chain(target).chain(numbers);
        let protocol =
            port.app_protocol.as_deref().or_else(|| of_slices.clone().find_map(|it| it.app_protocol.as_deref()));
        let protocol = protocol.unwrap_or(if port.protocol.as_deref() == Some("UDP") { "udp" } else { "http" });
        let owners = ["kgateway.dev/", "agentgateway.dev/", "kubernetes.io/"];
        let protocol = owners.iter().find_map(|owner| protocol.strip_prefix(owner)).unwrap_or(protocol);
        let agent = Agent::parse(protocol).ok();
        let scheme = parse_scheme(protocol).ok().filter(|it| agent.is_none() && !matches!(&**it, "h2c" | "http2"));
        Port { names: names.filter(|name| !name.is_empty()).collect(), scheme, agent }
    }

    /// The endpoints that have a port, each with its own number for it.
    fn endpoints(&self, port: &ServicePort) -> Vec<(&Endpoint, i32)> {
        let mut all = BTreeMap::<_, &Endpoint>::new();
        for slice in &self.slices {
            let Some(number) = slice.port(port.name.as_deref().unwrap_or_default()).and_then(|it| it.port) else {
                continue;
            };
            for endpoint in &slice.endpoints {
                let known = all.entry((&endpoint.name, number)).or_insert(endpoint);
                // For a moment, two slices can have a pod, or the pod and its successor with the same name.
                let is_successor = known.host != endpoint.host && known.status == Status::Maintenance;
                if is_successor || known.host == endpoint.host && known.status == Status::Active {
                    *known = endpoint;
                }
            }
        }
        all.into_iter().map(|((_, number), endpoint)| (endpoint, number)).collect()
    }

    fn replicas(&self, address: &str, port: &ServicePort) -> Result<Vec<Replica>, String> {
        let endpoints = self.endpoints(port);
        let status = best(endpoints.iter().map(|(endpoint, _)| endpoint.status));
        let shared = |host: &String, status| self.replica(host, &parse_host(host).ok()?, port.port, None, status);
        match (address, &self.spec.external_name) {
            ("service", Some(name)) => Ok(Vec::from_iter(shared(name, Status::Active))),
            (_, Some(_)) => Err("an ExternalName has no pods: set rollcall/address to service".to_owned()),
            ("pod", _) => {
                let replica = |(it, number): (&Endpoint, i32)| {
                    self.replica(&it.name, &it.host, number, it.zone.clone(), it.status)
                };
                Ok(endpoints.into_iter().filter_map(replica).collect())
            }
            ("service", _) => {
                let address = self.spec.cluster_ip.as_ref().filter(|address| *address != "None");
                Ok(Vec::from_iter(shared(address.ok_or("rollcall/address is service, but it is headless")?, status)))
            }
            ("load-balancer", _) => {
                let all =
                    self.service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
                let all = all.ok_or("rollcall/address is load-balancer, but it has none with an address")?;
                Ok(all.iter().filter_map(|it| shared(it.ip.as_ref().or(it.hostname.as_ref())?, status)).collect())
            }
            ("node-port", _) => {
                self.at_machines(&endpoints, port.node_port.ok_or("rollcall/address is node-port, but it has none")?)
            }
            _ => Err(format!("rollcall/address is `{address}`, but must be one of {}", ADDRESSES.join(", "))),
        }
    }

    /// A Service has the new name of a port before its slices do. Its pods must not seem gone meanwhile.
    fn at_former_ports(&self, declared: &[ServicePort]) -> impl Iterator<Item = Replica> {
        let ports = self.slices.iter().filter(|_| self.spec.selector.is_some()).flat_map(|slice| &slice.ports);
        let mut names: BTreeSet<_> = ports.map(|port| port.name.as_deref().unwrap_or_default()).collect();
        names.retain(|name| declared.iter().all(|port| port.name.as_deref().unwrap_or_default() != *name));
        let former =
            names.into_iter().map(|name| ServicePort { name: Some(name.to_owned()), ..ServicePort::default() });
        former.flat_map(|port| self.replicas("pod", &port).unwrap_or_default())
    }

    /// Only machines with a pod, because `externalTrafficPolicy: Local` closes the port on the others.
    fn at_machines(&self, endpoints: &[(&Endpoint, i32)], port: i32) -> Result<Vec<Replica>, String> {
        let (mut by_machine, mut replicas) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (endpoint, _) in endpoints {
            endpoint.machine.iter().for_each(|machine| by_machine.entry(machine).or_default().push(endpoint));
        }
        let family = self.slices.first().map_or("IPv4", |slice| &slice.family);
        for (machine, pods) in by_machine {
            let Some(ip) = self.machines.address(machine, family == "IPv6")? else {
                self.notes.borrow_mut().insert(format!("the Node {machine} has no {family} address for node ports"));
                continue;
            };
            let status = best(pods.iter().map(|pod| pod.status));
            replicas.extend(self.replica(&ip.to_string(), &Host::Ip(ip), port, pods[0].zone.clone(), status));
        }
        Ok(replicas)
    }

    fn replica(&self, name: &str, host: &Host, port: i32, zone: Option<String>, status: Status) -> Option<Replica> {
        let id = format!("{}{name}:{port}", self.beginning);
        Some(Replica { id, host: host.clone(), port: port.try_into().ok()?, zone, status })
    }
}

/// The status of an address that leads to several pods.
fn best(statuses: impl Iterator<Item = Status>) -> Status {
    statuses.min_by_key(|status| (*status != Status::Active, *status != Status::Error)).unwrap_or(Status::Error)
}
