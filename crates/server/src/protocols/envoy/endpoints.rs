//! Makes the endpoints of a service from its instances.
//!
//! Envoy refuses a whole update for one invalid entry, and then keeps its old endpoints for ever. So each rule here
//! leaves out what Envoy would refuse.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prost::Message;
use rollcall_api::selection::{STATUSES, selectable};
use rollcall_node::{Address, Host, pause, to_api_status};
use rollcall_registry::{Instance, InstanceView};
use serde::{Serialize, Serializer};

use super::version_of;

/// The length of the version before the encoded endpoints.
pub(super) const VERSION_BYTES: usize = 32;

/// The number of the enum's value `HEALTHY`.
const HEALTHY: i32 = 1;

/// The endpoints in one place. The JSON of all messages here is that of Protobuf, with the names of the fields as in
/// their definition.
#[derive(Clone, PartialEq, Message, Serialize)]
struct LocalityEndpoints {
    #[prost(message, optional, tag = "1")]
    locality: Option<Locality>,
    /// The sum of the weights below. gRPC clients ignore a locality without it.
    #[prost(message, optional, tag = "3")]
    load_balancing_weight: Option<Weight>,
    #[prost(message, repeated, tag = "2")]
    lb_endpoints: Vec<LbEndpoint>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message, Serialize)]
struct Locality {
    #[prost(string, tag = "1")]
    #[serde(skip_serializing_if = "String::is_empty")]
    region: String,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "String::is_empty")]
    zone: String,
}

#[derive(Clone, PartialEq, Message, Serialize)]
struct Weight(#[prost(uint32, tag = "1")] u32);

#[derive(Clone, PartialEq, Message, Serialize)]
struct LbEndpoint {
    #[prost(message, optional, tag = "1")]
    endpoint: Option<Endpoint>,
    #[prost(int32, tag = "2")]
    #[serde(serialize_with = "healthy")]
    health_status: i32,
    #[prost(message, optional, tag = "4")]
    load_balancing_weight: Option<Weight>,
}

impl LbEndpoint {
    fn healthy(ip: IpAddr, port: u16, weight: u32) -> Self {
        let socket_address = SocketAddress { address: ip.to_string(), port_value: port.into() };
        let address = EndpointAddress { socket_address: Some(socket_address) };
        Self {
            endpoint: Some(Endpoint { address: Some(address) }),
            health_status: HEALTHY,
            load_balancing_weight: Some(Weight(weight)),
        }
    }
}

#[derive(Clone, PartialEq, Message, Serialize)]
struct Endpoint {
    #[prost(message, optional, tag = "1")]
    address: Option<EndpointAddress>,
}

#[derive(Clone, PartialEq, Message, Serialize)]
struct EndpointAddress {
    #[prost(message, optional, tag = "1")]
    socket_address: Option<SocketAddress>,
}

#[derive(Clone, PartialEq, Message, Serialize)]
struct SocketAddress {
    /// An IPv6 address has no brackets.
    #[prost(string, tag = "2")]
    address: String,
    #[prost(uint32, tag = "3")]
    port_value: u32,
}

/// `ClusterLoadAssignment` without the name of the cluster, which differs between requests for the same endpoints.
#[derive(Clone, PartialEq, Message)]
struct NamelessAssignment {
    #[prost(message, repeated, tag = "2")]
    endpoints: Vec<LocalityEndpoints>,
}

fn healthy<S: Serializer>(_: &i32, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str("HEALTHY")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Format {
    Json,
    Protobuf,
}

impl Format {
    /// Encodes the endpoints of a service after their version.
    pub(super) async fn encode(self, found: &[InstanceView], unaddressed: &Counter) -> Bytes {
        let endpoints = endpoints(found, unaddressed).await;
        let text = match self {
            Self::Json => serde_json::to_vec(&endpoints).expect("endpoints have no failing serializer"),
            Self::Protobuf => NamelessAssignment { endpoints }.encode_to_vec(),
        };
        [version_of(&text).into_bytes(), text].concat().into()
    }
}

/// A list in Protobuf whose only endpoint is port 0 of the client's own machine, at which no program can listen. So
/// calls fail at once, unless they wait for an instance, as they do with an empty list.
///
/// gRPC for Java ignores a list without a healthy endpoint, together with any policy in it that drops calls. A route
/// without a cluster would also fail the calls that want to wait.
pub(super) fn closed_endpoint() -> Bytes {
    let locality = LocalityEndpoints {
        locality: Some(Locality::default()),
        load_balancing_weight: Some(Weight(1)),
        lb_endpoints: vec![LbEndpoint::healthy(Ipv4Addr::LOCALHOST.into(), 0, 1)],
    };
    NamelessAssignment { endpoints: vec![locality] }.encode_to_vec().into()
}

/// The endpoints of the instances from which `pick` chooses. Their order is the same at every node. All are healthy,
/// because Envoy would otherwise choose by rules of its own.
async fn endpoints(found: &[InstanceView], unaddressed: &Counter) -> Vec<LocalityEndpoints> {
    // An active instance that clients cannot reach must not displace the degraded ones.
    let mut groups = STATUSES.map(|_| Vec::new());
    for InstanceView { instance, .. } in found {
        if let Some(group) = STATUSES.iter().position(|status| *status == to_api_status(instance.status())) {
            groups[group].extend(addressed(instance, unaddressed).map(|endpoint| (endpoint, instance.is_suspect())));
        }
        pause().await;
    }
    let chosen = selectable(groups, |(_, is_suspect)| *is_suspect);
    let reachable: Vec<_> = chosen.into_iter().map(|(endpoint, _)| endpoint).collect();

    // A weight of 0 is invalid. As for `pick`, it counts only if there is no other weight.
    let has_weights = reachable.iter().any(|(_, weight, _)| *weight > 0);
    let mut by_address = BTreeMap::new();
    for (address, weight, locality) in reachable {
        pause().await;
        if weight > 0 || !has_weights {
            by_address.entry(address).or_insert((weight.max(1), locality));
        }
    }
    let sum: u64 = by_address.values().map(|(weight, _)| u64::from(*weight)).sum();
    let scale = Scale { sum, count: by_address.len() as u64 };
    let mut by_locality = BTreeMap::<Locality, (u32, Vec<LbEndpoint>)>::new();
    for ((ip, port), (weight, locality)) in by_address {
        pause().await;
        let weight = scale.apply(weight);
        let (sum, endpoints) = by_locality.entry(locality).or_default();
        *sum += weight;
        endpoints.push(LbEndpoint::healthy(ip, port, weight));
    }
    let localities = by_locality.into_iter().map(|(locality, (sum, lb_endpoints))| LocalityEndpoints {
        locality: Some(locality),
        load_balancing_weight: Some(Weight(sum)),
        lb_endpoints,
    });
    localities.collect()
}

/// Address, weight and locality of an instance. `None` if no client could connect to it without DNS.
fn addressed(instance: &Instance, unaddressed: &Counter) -> Option<((IpAddr, u16), u32, Locality)> {
    let registration = instance.registration();
    let Address { host, port, .. } = Address::usable(registration.url)?;
    let Host::Ip(ip) = host else {
        unaddressed.inc();
        return None;
    };
    let text = |text: Option<&str>| text.unwrap_or_default().to_owned();
    let locality = Locality { region: text(registration.extras.region), zone: text(registration.extras.zone) };
    Some(((ip.to_canonical(), port?), registration.weight, locality))
}

/// Shrinks weights in proportion, because Envoy refuses an update whose weights have a sum above 32 bits.
#[derive(Clone, Copy)]
struct Scale {
    sum: u64,
    count: u64,
}

impl Scale {
    fn apply(self, weight: u32) -> u32 {
        let max = u64::from(u32::MAX);
        if self.sum <= max {
            return weight;
        }
        // Each weight can grow by less than 1, so that none becomes 0.
        let scaled = u64::from(weight) * (max - self.count) / self.sum + 1;
        u32::try_from(scaled).expect("a part of a sum is smaller than the sum")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use rollcall_registry::{
        ClusterTime, InstanceId, LeaseId, Presence, RareFields, Registration, Revision, ServiceName, Status,
        TenantId, WallTime,
    };
    use serde_json::{Value, json};

    use super::*;

    fn instance(id: &str, url: &str, weight: u32) -> InstanceView {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
        let registration = Registration { weight, ..Registration::new(id, name, url, 10_000) };
        let instance = Instance {
            tenant: TenantId::parse("default").unwrap(),
            registration: registration.pack(),
            rare: RareFields::default(),
            reported_status: Status::Active,
            presence: Presence::Present,
            lease: LeaseId(1),
            revision: Revision(1),
            created_revision: Revision(1),
            registered_at: WallTime(0),
        };
        InstanceView::until(Arc::new(instance), ClusterTime(0))
    }

    fn endpoints(found: &[InstanceView], unaddressed: &Counter) -> Vec<LocalityEndpoints> {
        super::endpoints(found, unaddressed).now_or_never().unwrap()
    }

    fn changed(mut view: InstanceView, change: impl FnOnce(&mut Instance)) -> InstanceView {
        change(Arc::get_mut(&mut view.instance).expect("nobody else has it"));
        view
    }

    /// Address, port and weight of each endpoint.
    fn found(instances: &[InstanceView]) -> Vec<(String, u32, u32)> {
        let endpoints = endpoints(instances, &Counter::default());
        let each = endpoints.into_iter().flat_map(|locality| locality.lb_endpoints).map(|endpoint| {
            assert_eq!(endpoint.health_status, HEALTHY);
            let address =
                endpoint.endpoint.and_then(|endpoint| endpoint.address?.socket_address).expect("an address");
            let weight = endpoint.load_balancing_weight.expect("a weight");
            (address.address, address.port_value, weight.0)
        });
        each.collect()
    }

    fn expected(endpoints: &[(&str, u32, u32)]) -> Vec<(String, u32, u32)> {
        endpoints.iter().map(|(address, port, weight)| ((*address).to_owned(), *port, *weight)).collect()
    }

    #[test]
    fn endpoints_are_those_from_which_pick_chooses() {
        let with = |id: &str, status, presence| {
            changed(instance(id, &format!("http://10.0.0.{id}"), 1), |instance| {
                (instance.reported_status, instance.presence) = (status, presence);
            })
        };
        let ids = |instances: &[InstanceView]| -> Vec<String> {
            found(instances).into_iter().map(|(address, ..)| address.replace("10.0.0.", "")).collect()
        };
        let active = with("1", Status::Active, Presence::Present);
        let suspect = with("2", Status::Active, Presence::Suspect);
        let degraded = with("3", Status::Degraded, Presence::Present);
        let all = [active, suspect, degraded];
        assert_eq!(ids(&all), ["1"]);
        assert_eq!(ids(&all[1..]), ["3"]);
        assert_eq!(ids(&all[1..2]), ["2"]);
    }

    #[test]
    fn entries_that_envoy_refuses_are_left_out() {
        let unaddressed = Counter::default();
        let instances = [
            ("a", "http://web.internal:80"),
            ("b", "grpc://10.0.0.1"),
            ("c", "http://10.0.0.1:0"),
            ("d", "soorma:d"),
            ("e", "https://[2001:db8::1]"),
        ];
        let instances = instances.map(|(id, url)| instance(id, url, 1));
        let endpoints = endpoints(&instances, &unaddressed);
        assert_eq!((endpoints.len(), unaddressed.get()), (1, 1));
        assert_eq!(found(&instances), expected(&[("2001:db8::1", 443, 1)]));
    }

    #[test]
    fn weights_are_positive_and_their_sum_fits() {
        let urls = ["http://10.0.0.2:1", "http://10.0.0.1:1", "http://10.0.0.2:1"];
        let weighted = |weights: [u32; 3]| {
            let instances = [0, 1, 2].map(|n| instance(&format!("{n}"), urls[n], weights[n]));
            found(&instances)
        };
        assert_eq!(weighted([4, 0, 9]), expected(&[("10.0.0.2", 1, 4)]));
        assert_eq!(weighted([0, 3, 9]), expected(&[("10.0.0.1", 1, 3), ("10.0.0.2", 1, 9)]));
        assert_eq!(weighted([0, 0, 0]), expected(&[("10.0.0.1", 1, 1), ("10.0.0.2", 1, 1)]));
        let scaled = weighted([u32::MAX, 1, 1]);
        assert_eq!(scaled.iter().map(|(.., weight)| u64::from(*weight)).sum::<u64>(), u64::from(u32::MAX) - 1);
        assert_eq!(scaled[0].2, 1);
    }

    #[test]
    fn json_and_protobuf_are_those_of_envoy() {
        let placed = changed(instance("a", "http://10.0.1.7:8080", 3), |instance| {
            let (id, name) = (InstanceId::parse("a").unwrap(), ServiceName::parse("web").unwrap());
            let mut registration = Registration::new(id, name, "http://10.0.1.7:8080", 10_000);
            registration.weight = 3;
            (registration.extras.region, registration.extras.zone) = (Some("eu".into()), Some("eu-1".into()));
            instance.registration = registration.pack();
        });
        let instances = [placed, instance("b", "http://10.0.1.8:8080", 1)];
        let encode = |format: Format| {
            format.encode(&instances, &Counter::default()).now_or_never().unwrap().split_off(VERSION_BYTES)
        };
        let endpoint = |address: &str, weight: u32| {
            json!({
                "endpoint": {"address": {"socket_address": {"address": address, "port_value": 8080}}},
                "health_status": "HEALTHY", "load_balancing_weight": weight,
            })
        };
        let expected = json!([
            {"locality": {}, "load_balancing_weight": 1, "lb_endpoints": [endpoint("10.0.1.8", 1)]},
            {
                "locality": {"region": "eu", "zone": "eu-1"}, "load_balancing_weight": 3,
                "lb_endpoints": [endpoint("10.0.1.7", 3)],
            },
        ]);
        assert_eq!(serde_json::from_slice::<Value>(&encode(Format::Json)).unwrap(), expected);

        let protobuf = encode(Format::Protobuf);
        let decoded = NamelessAssignment::decode(protobuf).expect("a message").endpoints;
        assert_eq!(decoded, endpoints(&instances, &Counter::default()));
        // The endpoint of `b`: field 1 with its address and port, field 2 with its status, field 4 with its weight.
        let address = [&[0x12, 8][..], b"10.0.1.8", &[0x18, 0x90, 0x3f]].concat();
        let bytes = [&[0x0a, 17, 0x0a, 15, 0x0a, 13][..], &address, &[0x10, 1, 0x22, 2, 8, 1]].concat();
        assert_eq!(decoded[0].lb_endpoints[0].encode_to_vec(), bytes);
    }
}
