//! The little that is kept of an EndpointSlice.

use k8s_openapi::api::discovery::v1 as discovery;
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use rollcall_client::api::{Host, Status};

use super::mirror::Key;
use crate::platform::parse_host;

/// The label by which a slice names its Service.
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";

#[derive(Default)]
pub(super) struct Slice {
    pub(super) service: Key,
    /// `IPv4`, `IPv6` or `FQDN`.
    pub(super) family: String,
    pub(super) ports: Vec<discovery::EndpointPort>,
    pub(super) endpoints: Vec<Endpoint>,
    /// Why its content is unknown.
    pub(super) fault: Option<String>,
}

pub(super) struct Endpoint {
    /// Of its pod, or else its address.
    pub(super) name: String,
    pub(super) is_pod: bool,
    pub(super) host: Host,
    pub(super) machine: Option<String>,
    pub(super) zone: Option<String>,
    pub(super) status: Status,
}

impl Slice {
    pub(super) fn new(slice: DeserializeGuard<discovery::EndpointSlice>) -> Self {
        let service = slice.labels().get(SERVICE_NAME).cloned().unwrap_or_default();
        let service = (slice.namespace().unwrap_or_default(), service);
        let slice = match slice.0 {
            Ok(slice) => slice,
            Err(invalid) => {
                let name = invalid.metadata.name.unwrap_or_default();
                let fault = format!("cannot decode the EndpointSlice {}/{name}: {}", service.0, invalid.error);
                return Self { service, fault: Some(fault), ..Self::default() };
            }
        };
        let mut endpoints: Vec<_> = slice.endpoints.into_iter().filter_map(Endpoint::new).collect();
        endpoints.shrink_to_fit();
        Self { service, family: slice.address_type, ports: slice.ports.unwrap_or_default(), endpoints, fault: None }
    }

    /// The only port of a Service may have an empty name.
    pub(super) fn port(&self, name: &str) -> Option<&discovery::EndpointPort> {
        self.ports.iter().find(|port| port.name.as_deref().unwrap_or_default() == name)
    }
}

impl Endpoint {
    fn new(endpoint: discovery::Endpoint) -> Option<Self> {
        let (address, conditions) = (endpoint.addresses.into_iter().next()?, endpoint.conditions.unwrap_or_default());
        // With `publishNotReadyAddresses`, `ready` is always true.
        let status = match (conditions.terminating, conditions.serving.or(conditions.ready)) {
            (Some(true), _) => Status::Maintenance,
            (_, Some(false)) => Status::Error,
            _ => Status::Active,
        };
        let pod = endpoint.target_ref.filter(|target| target.kind.as_deref() == Some("Pod")).and_then(|pod| pod.name);
        let host = parse_host(&address).ok()?;
        let (is_pod, name) = (pod.is_some(), pod.unwrap_or(address));
        Some(Self { name, is_pod, host, machine: endpoint.node_name, zone: endpoint.zone, status })
    }
}
