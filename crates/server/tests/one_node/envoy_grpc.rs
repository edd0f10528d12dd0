//! Listeners, clusters and endpoints for Envoy and gRPC clients, by streams.

use std::collections::HashMap;
use std::time::Instant;

use futures_util::future::join_all;
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::json;

use crate::auth::{ask, make_token, start_with_auth};
use crate::envoy_client::{
    AGGREGATED, AGGREGATED_DELTA, CLUSTER, ClientNode, DELTA_ENDPOINTS, DeltaDiscoveryRequest,
    DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse, ENDPOINTS, Ended, ErrorDetail, LISTENER,
    STREAM_ENDPOINTS, Stream,
};
use crate::node::{Node, answer};

/// The codes of gRPC.
const INVALID_ARGUMENT: u32 = 3;
const RESOURCE_EXHAUSTED: u32 = 8;
const UNIMPLEMENTED: u32 = 12;
const UNAVAILABLE: u32 = 14;
const UNAUTHENTICATED: u32 = 16;

async fn register(node: &Node, id: &str, name: &str, address: &str) {
    let instance = json!({ "id": id, "name": name, "url": format!("http://{address}"), "ttl_ms": 600_000 });
    let registered = node.register(instance).await;
    assert!(registered.status < 300, "{registered:?}");
}

fn named(name: &str, addresses: &[&str]) -> (String, Vec<String>) {
    (name.to_owned(), addresses.iter().map(|address| (*address).to_owned()).collect())
}

#[tokio::test]
async fn stream_has_all_endpoints_after_each_change() {
    let node = Node::start().await;
    register(&node, "a", "web", "10.0.0.1:80").await;
    let mut stream = Stream::open(&node, STREAM_ENDPOINTS).await.expect("a stream");
    stream.request(ENDPOINTS, &["web", "db", "web?limit=1"], "");
    let (nonce, found) = stream.endpoints().await;
    assert_eq!(found, [named("db", &[]), named("web", &["10.0.0.1:80"])]);
    // Neither a confirmation nor another service causes a response. So the next one is for the change.
    stream.request(ENDPOINTS, &["db", "web", "web?limit=1"], &nonce);
    register(&node, "x", "other", "10.0.0.9:80").await;
    register(&node, "b", "db", "10.0.0.2:80").await;
    let (second, found) = stream.endpoints().await;
    assert_eq!(found, [named("db", &["10.0.0.2:80"]), named("web", &["10.0.0.1:80"])]);
    assert_ne!(second, nonce);
    // This request is older than the second response.
    stream.request(ENDPOINTS, &["old"], &nonce);
    stream.send(&DiscoveryRequest {
        resource_names: vec!["web".to_owned()],
        response_nonce: second,
        error_detail: Some(ErrorDetail { code: 3, message: "a test rejects it".to_owned() }),
        ..DiscoveryRequest::default()
    });
    assert_eq!(stream.endpoints().await.1, [named("web", &["10.0.0.1:80"])]);
    assert_eq!(node.delete("/api/services/a").await.status, 200);
    assert_eq!(stream.endpoints().await.1, [named("web", &[])]);
}

#[tokio::test]
async fn envoy_gets_the_endpoints_again_for_a_changed_cluster() {
    let node = Node::start().await;
    register(&node, "a", "web", "10.0.0.1:80").await;
    let mut stream = Stream::open(&node, AGGREGATED).await.expect("a stream");
    stream.request(ENDPOINTS, &["web"], "");
    let (nonce, first) = stream.endpoints().await;
    // Envoy confirms the response, and repeats that request when its cluster changes.
    stream.request(ENDPOINTS, &["web"], &nonce);
    stream.request(ENDPOINTS, &["web"], &nonce);
    let (nonce, again) = stream.endpoints().await;
    assert_eq!(again, first);
    stream.request(ENDPOINTS, &["web"], &nonce);
    assert_eq!(node.delete("/api/services/a").await.status, 200);
    assert_eq!(stream.endpoints().await.1, [named("web", &[])]);
}

#[tokio::test]
async fn delta_stream_has_only_changes() {
    let node = Node::start().await;
    register(&node, "a", "web", "10.0.0.1:80").await;
    register(&node, "b", "db", "10.0.0.2:80").await;
    let subscribe = |names: &[&str], versions: HashMap<String, String>| DeltaDiscoveryRequest {
        type_url: ENDPOINTS.to_owned(),
        resource_names_subscribe: names.iter().map(|name| (*name).to_owned()).collect(),
        initial_resource_versions: versions,
        ..DeltaDiscoveryRequest::default()
    };
    let found = |response: &DeltaDiscoveryResponse| -> Vec<_> {
        assert!(response.removed_resources.is_empty(), "{response:?}");
        let resources = response.resources.iter();
        resources.map(|resource| resource.resource.as_ref().expect("a resource").endpoints()).collect()
    };
    let mut versions = HashMap::new();
    for method in [AGGREGATED_DELTA, DELTA_ENDPOINTS] {
        let mut stream = Stream::open(&node, method).await.expect("a stream");
        stream.send(&subscribe(&["db", "web"], HashMap::new()));
        let response: DeltaDiscoveryResponse = stream.next().await.expect("a response");
        assert_eq!(found(&response), [named("db", &["10.0.0.2:80"]), named("web", &["10.0.0.1:80"])]);
        versions = response.resources.into_iter().map(|resource| (resource.name, resource.version)).collect();
    }

    // After a new connection, the client has these versions already.
    let mut stream = Stream::open(&node, DELTA_ENDPOINTS).await.expect("a stream");
    stream.send(&subscribe(&["db", "web"], versions));
    assert_eq!(node.delete("/api/services/a").await.status, 200);
    let response: DeltaDiscoveryResponse = stream.next().await.expect("a response");
    assert_eq!(found(&response), [named("web", &[])]);
    stream.send(&DeltaDiscoveryRequest {
        resource_names_unsubscribe: vec!["web".to_owned()],
        response_nonce: response.nonce,
        ..subscribe(&["cache"], HashMap::new())
    });
    assert_eq!(found(&stream.next().await.expect("a response")), [named("cache", &[])]);
    register(&node, "a", "web", "10.0.0.1:80").await;
    register(&node, "b", "db", "10.0.0.3:80").await;
    assert_eq!(found(&stream.next().await.expect("a response")), [named("db", &["10.0.0.3:80"])]);
}

#[tokio::test]
async fn grpc_client_gets_listener_cluster_and_endpoints() {
    let node = Node::start().await;
    let mut stream = Stream::open(&node, AGGREGATED).await.expect("a stream");
    for type_url in [LISTENER, CLUSTER] {
        stream.request(type_url, &["web?tags=eu", "web?limit=1"], "");
        let response: DiscoveryResponse = stream.next().await.expect("a response");
        assert_eq!((response.type_url.as_str(), response.resources.len()), (type_url, 1));
        let resource = &response.resources[0];
        assert_eq!(resource.type_url, type_url);
        // Each of them begins with the name, in field 1.
        assert!(resource.value.starts_with(b"\x0a\x0bweb?tags=eu"), "{resource:?}");
        stream.request(type_url, &["web?tags=eu", "web?limit=1"], &response.nonce);
    }
    // Types that the node does not know get no response.
    stream.request("type.googleapis.com/envoy.config.route.v3.RouteConfiguration", &["web"], "");
    stream.request(ENDPOINTS, &["web?tags=eu"], "");
    assert_eq!(stream.endpoints().await.1, [named("web?tags=eu", &[])]);

    let mut all = Stream::open(&node, AGGREGATED).await.expect("a stream");
    all.request(CLUSTER, &[], "");
    let response: DiscoveryResponse = all.next().await.expect("a response");
    assert_eq!((response.type_url.as_str(), response.resources.len()), (CLUSTER, 0));
}

/// gRPC for Java would go on calling the instance after an empty list.
#[tokio::test]
async fn p16_only_grpc_for_java_gets_a_closed_port_instead_of_an_empty_list() {
    let node = Node::start().await;
    for (library, without_instances) in [("gRPC Java", &["127.0.0.1:0"][..]), ("gRPC Go", &[]), ("envoy", &[])] {
        let mut stream = Stream::open(&node, AGGREGATED).await.expect("a stream");
        // Clients need to describe themselves only in their first request.
        stream.send(&DiscoveryRequest {
            node: Some(ClientNode { id: "billing-1".to_owned(), user_agent_name: library.to_owned() }),
            resource_names: vec!["web".to_owned()],
            type_url: LISTENER.to_owned(),
            ..DiscoveryRequest::default()
        });
        stream.next::<DiscoveryResponse>().await.expect("a listener");
        stream.request(ENDPOINTS, &["web"], "");
        assert_eq!(stream.endpoints().await.1, [named("web", without_instances)], "{library}");
        register(&node, "a", "web", "10.0.0.1:80").await;
        assert_eq!(stream.endpoints().await.1, [named("web", &["10.0.0.1:80"])], "{library}");
        assert_eq!(node.delete("/api/services/a").await.status, 200);
        assert_eq!(stream.endpoints().await.1, [named("web", without_instances)], "{library}");
    }
}

#[tokio::test]
async fn deployment_is_few_updates() {
    const INSTANCES: usize = 100;
    let node = Node::start().await;
    let mut stream = Stream::open(&node, STREAM_ENDPOINTS).await.expect("a stream");
    stream.request(ENDPOINTS, &["web"], "");
    assert_eq!(stream.endpoints().await.1, [named("web", &[])]);
    let begun = Instant::now();
    let instances = (0..INSTANCES).map(|n| (format!("web-{n}"), format!("10.0.0.{n}:80")));
    let instances: Vec<_> = instances.collect();
    join_all(instances.iter().map(|(id, address)| register(&node, id, "web", address))).await;
    let mut updates = 1;
    while stream.endpoints().await.1[0].1.len() < INSTANCES {
        updates += 1;
    }
    let took = begun.elapsed();
    assert!(updates <= 1 + took.as_millis() / 100, "{updates} updates in {took:?}");
}

#[tokio::test]
async fn many_streams_need_one_encoding() {
    const STREAMS: usize = 50;
    let node = Node::start().await;
    join_all((0..200).map(async |n| register(&node, &format!("web-{n}"), "web", &format!("10.0.0.{n}:80")).await))
        .await;
    let mut streams = join_all((0..STREAMS).map(async |_| {
        let mut stream = Stream::open(&node, STREAM_ENDPOINTS).await.expect("a stream");
        stream.request(ENDPOINTS, &["web"], "");
        assert_eq!(stream.endpoints().await.1[0].1.len(), 200);
        stream
    }))
    .await;
    assert_eq!(node.metric("rollcall_answers_encoded_total").await, 1);
    assert_eq!(node.delete("/api/services/web-0").await.status, 200);
    join_all(streams.iter_mut().map(async |stream| assert_eq!(stream.endpoints().await.1[0].1.len(), 199))).await;
    assert_eq!(node.metric("rollcall_answers_encoded_total").await, 2);
}

#[tokio::test]
async fn stream_counts_as_a_watcher_for_each_name() {
    let node = Node::start_with(Settings { tenant_watchers_max: Some(3), ..Node::founder() }).await;
    let mut stream = Stream::open(&node, STREAM_ENDPOINTS).await.expect("a stream");
    assert_eq!(node.metric("rollcall_watchers").await, 1);
    for names in [&["a", "b", "c", "c?limit=1"][..], &["a"], &["a", "b"]] {
        stream.request(ENDPOINTS, names, "");
        stream.endpoints().await;
        let valid = names.iter().filter(|name| !name.contains('?')).count();
        assert_eq!(node.metric("rollcall_watchers").await, valid as u64);
    }
    let mut other = Stream::open(&node, STREAM_ENDPOINTS).await.expect("there is room for one");
    let refused = Stream::open(&node, STREAM_ENDPOINTS).await.err().map(|ended| ended.code);
    assert_eq!(refused, Some(RESOURCE_EXHAUSTED));
    other.request(ENDPOINTS, &["a", "b"], "");
    assert_eq!(other.next::<DiscoveryResponse>().await.unwrap_err().code, RESOURCE_EXHAUSTED);

    let many: Vec<_> = (0..257).map(|n| format!("web-{n}")).collect();
    stream.request(CLUSTER, &[], "");
    stream.request(ENDPOINTS, &many.iter().map(String::as_str).collect::<Vec<_>>(), "");
    let ended = stream.next::<DiscoveryResponse>().await.unwrap_err();
    assert_eq!((ended.code, ended.message.contains("256 names")), (RESOURCE_EXHAUSTED, true), "{ended:?}");
}

#[tokio::test]
async fn stream_ends_with_its_token() {
    let (node, admin) = start_with_auth().await;
    for token in [None, Some("rctoken-0000000000000001-00")] {
        let bearer = token.map(|token| format!("Bearer {token}"));
        let headers: Vec<_> = bearer.iter().map(|bearer| ("authorization", bearer.as_str())).collect();
        let refused = Stream::open_with(&node, AGGREGATED, &headers).await.err().expect("the token is not valid");
        assert_eq!(refused.code, UNAUTHENTICATED, "{refused:?}");
        assert!(refused.message.contains("token"), "{refused:?}");
    }
    let token = make_token(&node, &admin, json!({ "role": "reader" })).await;
    let bearer = format!("Bearer {token}");
    let mut idle = Stream::open_with(&node, AGGREGATED, &[("authorization", &bearer)]).await.expect("a stream");
    let mut busy = Stream::open_with(&node, AGGREGATED, &[("authorization", &bearer)]).await.expect("a stream");
    busy.request(ENDPOINTS, &["web"], "");
    assert_eq!(busy.endpoints().await.1, [named("web", &[])]);
    let id = token.split('-').nth(1).expect("prefix, id and secret");
    assert_eq!(ask(&node, &admin, Method::DELETE, &format!("/api/tokens/{id}")).await.status, 200);
    for stream in [&mut idle, &mut busy] {
        assert_eq!(stream.next::<DiscoveryResponse>().await.unwrap_err().code, UNAUTHENTICATED);
    }
}

/// Clients then ask another node, and keep their endpoints.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p14_stream_is_unavailable_without_the_registrys_state() {
    let (founder, dir) = (Node::start().await, tempfile::tempdir().expect("a directory"));
    let joins = Settings { join: Some(vec![founder.peer_address.clone()]), ..Settings::default() };
    let member = Node::serve(dir.path(), joins).await;
    let mut stream = Stream::open(&member, AGGREGATED).await.expect("a stream");
    stream.request(ENDPOINTS, &["web"], "");
    assert_eq!(stream.endpoints().await.1, [named("web", &[])]);
    let (stopped, ended) = tokio::join!(member.stop(), stream.next::<DiscoveryResponse>());
    stopped.expect("the node stops cleanly");
    assert_eq!(ended.unwrap_err().code, UNAVAILABLE);
    founder.stop().await.expect("the node stops cleanly");
    let alone = Node::serve_unready(dir.path()).await;
    assert_eq!(Stream::open(&alone, AGGREGATED).await.err().map(|ended| ended.code), Some(UNAVAILABLE));
}

#[tokio::test]
async fn faulty_call_gets_a_status() {
    let node = Node::start().await;
    let unknown = Stream::open(&node, "envoy.service.route.v3.RouteDiscoveryService/StreamRoutes").await;
    assert_eq!(unknown.err().map(|ended| ended.code), Some(UNIMPLEMENTED));
    let mut stream = Stream::open(&node, AGGREGATED).await.expect("a stream");
    // The node expects a text in field 4, and gets a number.
    stream.send(&Number { number: 1 });
    let Ended { code, message } = stream.next::<DiscoveryResponse>().await.unwrap_err();
    assert_eq!((code, message.contains("parse")), (INVALID_ARGUMENT, true), "{message}");
    // HTTP/1.1 has no streams in both directions.
    let request = node.request(Method::POST, &format!("/{AGGREGATED}")).header("content-type", "application/grpc");
    let refused = answer(request.body("")).await;
    assert_eq!((refused.status, refused.code()), (415, "unsupported_media_type"), "{refused:?}");
}

#[derive(Clone, PartialEq, prost::Message)]
struct Number {
    #[prost(uint32, tag = "4")]
    number: u32,
}
