//! The resources that clients ask for by name. A gRPC client asks for a listener, then for a cluster, and then for
//! endpoints. Only the endpoints depend on the registry.

use prost::Message;

use super::message::{Any, Encoded, Resource};
use super::version_of;

/// The type of the endpoints of a service.
pub(super) const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

const LISTENER: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";
const CLUSTER: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
const CONNECTION_MANAGER: &str =
    "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
const ROUTER: &str = "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router";

/// The numbers of enum values.
const DISCOVERY_BY_EDS: i32 = 3;
const API_V3: i32 = 2;

/// Without a limit of open calls, gRPC clients take 1,024. This is the highest that Java does not read as negative.
const OPEN_CALLS_MAX: u32 = i32::MAX.unsigned_abs();

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResourceType {
    Listener,
    Cluster,
    Endpoints,
}

impl ResourceType {
    pub(super) fn from_url(url: &str) -> Option<Self> {
        [Self::Listener, Self::Cluster, Self::Endpoints].into_iter().find(|known| known.url() == url)
    }

    pub(super) fn url(self) -> &'static str {
        match self {
            Self::Listener => LISTENER,
            Self::Cluster => CLUSTER,
            Self::Endpoints => ENDPOINTS,
        }
    }
}

/// A listener that sends all requests to the cluster of the same name.
pub(super) fn listener(name: &str) -> Resource {
    let route = Route {
        matches: Some(RouteMatch { prefix: Some(String::new()) }),
        route: Some(RouteAction { cluster: name.to_owned() }),
    };
    let host = VirtualHost { name: name.to_owned(), domains: vec!["*".to_owned()], routes: vec![route] };
    let router = HttpFilter {
        name: "router".to_owned(),
        config: Some(Any { type_url: ROUTER.to_owned(), value: Vec::new() }),
    };
    let manager = HttpConnectionManager {
        route_config: Some(RouteConfiguration { name: name.to_owned(), virtual_hosts: vec![host] }),
        http_filters: vec![router],
    };
    let manager = Any { type_url: CONNECTION_MANAGER.to_owned(), value: manager.encode_to_vec() };
    derived(name, &Listener { name: name.to_owned(), api_listener: Some(ApiListener { listener: Some(manager) }) })
}

/// A cluster whose endpoints come by the same stream.
pub(super) fn cluster(name: &str) -> Resource {
    let source = ConfigSource { ads: Some(()), api_version: API_V3 };
    let endpoints = EdsClusterConfig { source: Some(source), service_name: name.to_owned() };
    let thresholds = vec![Thresholds { max_requests: Some(OPEN_CALLS_MAX) }];
    let cluster = Cluster {
        name: name.to_owned(),
        discovery_type: DISCOVERY_BY_EDS,
        endpoints: Some(endpoints),
        circuit_breakers: Some(CircuitBreakers { thresholds }),
    };
    derived(name, &cluster)
}

fn derived(name: &str, message: &impl Message) -> Resource {
    let head = message.encode_to_vec();
    Resource { name: name.to_owned(), version: version_of(&head), content: Encoded { head, ..Encoded::default() } }
}

#[derive(Clone, PartialEq, Message)]
struct Listener {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "19")]
    api_listener: Option<ApiListener>,
}

#[derive(Clone, PartialEq, Message)]
struct ApiListener {
    #[prost(message, optional, tag = "1")]
    listener: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
struct HttpConnectionManager {
    #[prost(message, optional, tag = "4")]
    route_config: Option<RouteConfiguration>,
    #[prost(message, repeated, tag = "5")]
    http_filters: Vec<HttpFilter>,
}

#[derive(Clone, PartialEq, Message)]
struct RouteConfiguration {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    virtual_hosts: Vec<VirtualHost>,
}

#[derive(Clone, PartialEq, Message)]
struct VirtualHost {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    domains: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    routes: Vec<Route>,
}

#[derive(Clone, PartialEq, Message)]
struct Route {
    #[prost(message, optional, tag = "1")]
    matches: Option<RouteMatch>,
    #[prost(message, optional, tag = "2")]
    route: Option<RouteAction>,
}

#[derive(Clone, PartialEq, Message)]
struct RouteMatch {
    /// One of several conditions. So an empty prefix differs from an absent one.
    #[prost(string, optional, tag = "1")]
    prefix: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct RouteAction {
    #[prost(string, tag = "1")]
    cluster: String,
}

#[derive(Clone, PartialEq, Message)]
struct HttpFilter {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "4")]
    config: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
struct Cluster {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int32, tag = "2")]
    discovery_type: i32,
    #[prost(message, optional, tag = "3")]
    endpoints: Option<EdsClusterConfig>,
    #[prost(message, optional, tag = "10")]
    circuit_breakers: Option<CircuitBreakers>,
}

#[derive(Clone, PartialEq, Message)]
struct CircuitBreakers {
    #[prost(message, repeated, tag = "1")]
    thresholds: Vec<Thresholds>,
}

/// The limits of the default priority.
#[derive(Clone, PartialEq, Message)]
struct Thresholds {
    #[prost(message, optional, tag = "4")]
    max_requests: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct EdsClusterConfig {
    #[prost(message, optional, tag = "1")]
    source: Option<ConfigSource>,
    #[prost(string, tag = "2")]
    service_name: String,
}

#[derive(Clone, PartialEq, Message)]
struct ConfigSource {
    #[prost(message, optional, tag = "3")]
    ads: Option<()>,
    #[prost(int32, tag = "6")]
    api_version: i32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_gets_its_endpoints_from_the_same_stream() {
        let resource = cluster("w");
        let source = [0x0a, 4, 0x1a, 0, 0x30, 2];
        let limits = [0x52, 10, 0x0a, 8, 0x22, 6, 0x08, 0xff, 0xff, 0xff, 0xff, 0x07];
        let expected = [&[0x0a, 1, b'w', 0x10, 3, 0x1a, 9][..], &source, &[0x12, 1, b'w'], &limits].concat();
        assert_eq!((resource.name.as_str(), resource.content.head), ("w", expected));
    }

    #[test]
    fn listener_has_a_route_for_every_path() {
        let listener = Listener::decode(&listener("w").content.head[..]).expect("a message");
        let manager = listener.api_listener.and_then(|api| api.listener).expect("a connection manager");
        let manager = HttpConnectionManager::decode(&manager.value[..]).expect("a message");
        assert_eq!(manager.http_filters.len(), 1);
        let config = manager.route_config.expect("routes");
        // The empty prefix must be present: field 1 of length 0.
        assert_eq!(config.virtual_hosts[0].routes[0].encode_to_vec(), [0x0a, 2, 0x0a, 0, 0x12, 3, 0x0a, 1, b'w']);
    }
}
