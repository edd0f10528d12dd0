//! Replays one stream of xDS. Its recording has a line for each message, in the JSON of Protobuf.

use serde_json::{Value, json};

use crate::envoy_client::{AGGREGATED, ClientNode, DiscoveryRequest, DiscoveryResponse, ENDPOINTS, Stream};
use crate::node::Node;

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn request(recorded: &Value) -> DiscoveryRequest {
    let client = |node: &Value| ClientNode { id: text(&node["id"]), user_agent_name: text(&node["userAgentName"]) };
    DiscoveryRequest {
        version_info: text(&recorded["versionInfo"]),
        node: recorded.get("node").map(client),
        resource_names: recorded["resourceNames"].as_array().expect("names").iter().map(text).collect(),
        type_url: text(&recorded["typeUrl"]),
        response_nonce: text(&recorded["responseNonce"]),
        error_detail: None,
    }
}

/// The client follows the service `orders`, whose only instance comes and goes.
pub(super) async fn assert_stream(recording: &str) {
    let node = Node::start().await;
    let mut stream = Stream::open(&node, AGGREGATED).await.expect("a stream");
    let mut lists = Vec::new();
    for line in recording.lines() {
        let line: Value = serde_json::from_str(line).expect("a recorded message");
        let Some(expected) = line.get("node_sends") else {
            stream.send(&request(&line["client_sends"]));
            continue;
        };
        match lists.len() {
            0 => {}
            1 => drop(node.register(json!({"id": "a", "name": "orders", "url": "grpc://10.0.0.1:80"})).await),
            _ => drop(node.delete("/api/services/a").await),
        }
        let response: DiscoveryResponse = stream.next().await.expect("the stream goes on");
        assert_eq!([&expected["typeUrl"], &expected["nonce"]], [&response.type_url, &response.nonce]);
        assert_eq!(expected["resources"], response.resources.len());
        if response.type_url == ENDPOINTS {
            lists.push(response.resources[0].endpoints().1.join(" "));
        }
    }
    assert_eq!(lists, ["", "10.0.0.1:80", ""]);
}
