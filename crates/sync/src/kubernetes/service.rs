//! Turns a Service and its slices into instances.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use rollcall_client::api::{Host, Status};

use super::machines::{Machine, Machines};
use super::slice::{Endpoint, Slice};
use crate::agent_reader::Agent;
use crate::platform::keys::{Keys, Port, Replica, parse_scheme, twin_id};
use crate::platform::snapshot::{Details, Original, Spared};
use crate::platform::{Snapshot, parse_host};
use crate::state::Gap;

const ADDRESSES: [&str; 4] = ["pod", "service", "node-port", "load-balancer"];

const NO_BALANCER: &str = "rollcall/address is load-balancer, but it has none with an address";

pub(super) struct Parts<'p> {
    service: &'p Service,
    spec: &'p ServiceSpec,
    slices: Vec<&'p Slice>,
    /// Of slices that cannot be decoded.
    faults: Vec<&'p String>,
    machines: &'p Machines,
    /// What the Nodes have left open: gaps, and copies to spare.
    doubts: RefCell<Snapshot>,
    /// Of all ids.
    beginning: String,
}

impl<'p> Parts<'p> {
    pub(super) fn new(
        beginning: String,
        service: &'p Service,
        spec: &'p ServiceSpec,
        slices: &[&'p Slice],
        machines: &'p Machines,
    ) -> Self {
        let faults = slices.iter().filter_map(|slice| slice.fault.as_ref()).collect();
        // A Service without a selector can have slices of any family. The first with an endpoint counts.
        let families = spec.ip_families.iter().flatten().chain(slices.iter().map(|slice| &slice.family));
        let family = families.min_by_key(|family| {
            let mut own = slices.iter().filter(|slice| slice.family == **family);
            spec.selector.is_none().then(|| (own.clone().all(|it| it.endpoints.is_empty()), own.next().is_none()))
        });
        let slices = slices.iter().copied().filter(|slice| Some(&slice.family) == family).collect();
        Self { service, spec, slices, faults, machines, doubts: RefCell::default(), beginning }
    }

    /// Adds instances of this Service, and what could not be known about them.
    pub(super) fn add(self, mut originals: Vec<(String, Original)>, snapshot: &mut Snapshot) {
        let doubts = self.doubts.into_inner();
        snapshot.gaps.extend(doubts.gaps);
        snapshot.spared.extend(doubts.spared);
        if !self.faults.is_empty() {
            // A shared address may have a ready pod in the unknown slice.
            originals.retain(|(_, original)| original.details.pod.is_some() || original.status == Status::Active);
            snapshot.gaps.extend(self.faults.into_iter().map(|fault| (Gap::Faulty, fault.clone())));
            snapshot.spared.push(Spared::Beginning(self.beginning));
        }
        originals.into_iter().for_each(|(id, original)| snapshot.add(id, original));
    }

    /// Whether a reason to skip the Service ends by itself.
    pub(super) fn is_passing(&self, reason: &str) -> bool {
        reason == NO_BALANCER && self.spec.type_.as_deref() == Some("LoadBalancer")
    }

    fn own_ports(&self) -> &'p [ServicePort] {
        self.spec.ports.as_deref().unwrap_or_default()
    }

    /// A headless Service or an ExternalName can leave its ports to its slices, or else to its keys.
    pub(super) fn declared_ports(&self, keys: &Keys) -> Vec<ServicePort> {
        if !self.own_ports().is_empty() {
            return self.own_ports().to_vec();
        }
        let new = |(name, port)| ServicePort { name, port, ..ServicePort::default() };
        let ports = self.slices.iter().flat_map(|slice| &slice.ports);
        let ports: BTreeMap<_, _> = ports.filter_map(|port| Some((port.name.clone(), port.port?))).collect();
        if !ports.is_empty() {
            return ports.into_iter().map(new).collect();
        }
        let numbers: BTreeSet<NonZeroU16> = keys.named_ports().filter_map(|name| name.parse().ok()).collect();
        numbers.into_iter().map(|number| new((None, number.get().into()))).collect()
    }

    /// What has become of a port. An only port may lack a name, and must get one when a second is added.
    pub(super) fn successor<'s>(&'s self, former: &'s ServicePort) -> Option<&'s ServicePort> {
        let mut ports = self.own_ports().iter().filter(|port| port.protocol == former.protocol);
        let named = ports.clone().find(|port| port.name == former.name);
        named
            .or_else(|| ports.clone().find(|port| port.port == former.port))
            .or_else(|| ports.find(|port| port.target_port.is_some() && port.target_port == former.target_port))
            .or_else(|| self.own_ports().is_empty().then_some(former))
    }

    pub(super) fn port(&self, port: &ServicePort) -> Port {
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
        let mut of_slices = self.slices.iter().flat_map(|slice| &slice.ports);
        let is_from_key = self.own_ports().is_empty() && of_slices.all(|it| it.port.is_none());
        for slice in &self.slices {
            let number = slice.port(port.name.as_deref().unwrap_or_default()).and_then(|it| it.port);
            let Some(number) = number.or(is_from_key.then_some(port.port)) else { continue };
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

    pub(super) fn replicas(&self, address: &str, port: &ServicePort) -> Result<Vec<(Replica, Details)>, String> {
        let endpoints = self.endpoints(port);
        let status = best(endpoints.iter().map(|(endpoint, _)| endpoint.status));
        let shared = |host: &String, status| self.replica(host, &parse_host(host).ok()?, port.port, None, status);
        match (address, &self.spec.external_name) {
            ("service", Some(name)) => Ok(Vec::from_iter(shared(name, Status::Active))),
            (_, Some(_)) => Err("an ExternalName has no pods: set rollcall/address to service".to_owned()),
            ("pod", _) => {
                let replica = |(it, number): (&Endpoint, i32)| {
                    let (replica, details) = self.replica(&it.name, &it.host, number, Some(it), it.status)?;
                    let namespace = self.service.metadata.namespace.as_deref().unwrap_or_default();
                    let pod = it.is_pod.then(|| format!("{namespace}/{}", it.name));
                    let reason = reason(if it.is_pod { "the pod is" } else { "the endpoint is" }, it.status);
                    Some((replica, Details { pod, reason, ..details }))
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
                let all = all.ok_or(NO_BALANCER)?;
                Ok(all.iter().filter_map(|it| shared(it.ip.as_ref().or(it.hostname.as_ref())?, status)).collect())
            }
            ("node-port", _) => {
                Ok(self
                    .at_machines(&endpoints, port.node_port.ok_or("rollcall/address is node-port, but it has none")?))
            }
            _ => Err(format!("rollcall/address is `{address}`, but must be one of {}", ADDRESSES.join(", "))),
        }
    }

    /// A Service has the new name of a port before its slices do. Its pods must not seem gone meanwhile.
    pub(super) fn spare_former_ports(&self, declared: &[ServicePort], snapshot: &mut Snapshot) {
        let ports = self.slices.iter().filter(|_| self.spec.selector.is_some()).flat_map(|slice| &slice.ports);
        let mut names: BTreeSet<_> = ports.map(|port| port.name.as_deref().unwrap_or_default()).collect();
        names.retain(|name| declared.iter().all(|port| port.name.as_deref().unwrap_or_default() != *name));
        let former =
            names.into_iter().map(|name| ServicePort { name: Some(name.to_owned()), ..ServicePort::default() });
        former.for_each(|port| self.spare("pod", &port, snapshot));
    }

    /// Without a good definition, the copies still follow their pods. The key that chose the address may be the faulty one.
    pub(super) fn spare_all(&self, address: Option<&str>, declared: &[ServicePort], snapshot: &mut Snapshot) {
        let address = address.unwrap_or("pod");
        for port in declared {
            ADDRESSES.iter().for_each(|address| self.spare(address, port, snapshot));
        }
        let pods = declared.iter().flat_map(|port| self.replicas("pod", port).unwrap_or_default()).collect();
        snapshot.spared.push(Spared::Siblings { beginning: self.beginning.clone(), pods });
        if address != "node-port" && ADDRESSES.contains(&address) {
            self.doubts.take();
        }
    }

    fn spare(&self, address: &str, port: &ServicePort, snapshot: &mut Snapshot) {
        for (Replica { id, host, port: number, status, .. }, details) in
            self.replicas(address, port).unwrap_or_default()
        {
            let ids = port.name.as_ref().map(|name| twin_id(&id, name)).into_iter().chain([id]);
            let spared =
                |id| Spared::Copy { id, address: format!("{host}:{number}"), status, details: details.clone() };
            snapshot.spared.extend(ids.map(spared));
        }
    }

    /// Only machines with a pod, because `externalTrafficPolicy: Local` closes the port on the others.
    fn at_machines(&self, endpoints: &[(&Endpoint, i32)], port: i32) -> Vec<(Replica, Details)> {
        let (mut by_machine, mut replicas) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (endpoint, _) in endpoints {
            endpoint.machine.iter().for_each(|machine| by_machine.entry(machine).or_default().push(endpoint));
        }
        let family = self.slices.first().map_or("IPv4", |slice| &slice.family);
        for (machine, pods) in by_machine {
            let (Machine { addresses, failure }, mut doubts) = (self.machines.get(machine), self.doubts.borrow_mut());
            doubts.gaps.extend(failure.map(|failure| (Gap::Unread, format!("cannot {failure}"))));
            let Some(addresses) = addresses else {
                doubts.spared = vec![Spared::Beginning(self.beginning.clone())];
                continue;
            };
            let Some(ip) = addresses.into_iter().find(|address| address.is_ipv6() == (family == "IPv6")) else {
                doubts
                    .gaps
                    .insert((Gap::Unfit, format!("the Node {machine} has no {family} address for node ports")));
                continue;
            };
            let status = best(pods.iter().map(|pod| pod.status));
            replicas.extend(self.replica(&ip.to_string(), &Host::Ip(ip), port, Some(pods[0]), status));
        }
        replicas
    }

    /// It has the machine and the zone of `beside`.
    fn replica(
        &self,
        name: &str,
        host: &Host,
        port: i32,
        beside: Option<&Endpoint>,
        status: Status,
    ) -> Option<(Replica, Details)> {
        let id = format!("{}{name}:{port}", self.beginning);
        let (machine, zone) = beside.map(|it| (it.machine.clone(), it.zone.clone())).unwrap_or_default();
        // A slice does not say whether a pod has ever been ready.
        let is_starting = status == Status::Error;
        let details =
            Details { machine, pod: None, reason: reason("its pods are", status), is_starting, crash: None };
        Some((Replica { id, host: host.clone(), port: port.try_into().ok()?, zone, status }, details))
    }
}

fn reason(subject: &str, status: Status) -> Option<String> {
    let state = if status == Status::Maintenance { "terminating" } else { "not ready" };
    (status != Status::Active).then(|| format!("{subject} {state}"))
}

/// The status of an address that leads to several pods.
fn best(statuses: impl Iterator<Item = Status>) -> Status {
    statuses.min_by_key(|status| (*status != Status::Active, *status != Status::Error)).unwrap_or(Status::Error)
}
