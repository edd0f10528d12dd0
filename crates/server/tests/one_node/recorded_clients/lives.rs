//! Replays the requests of one client at a new node, and checks their effect.

use std::collections::HashMap;

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::recording::{Recorded, parse};
use crate::agent::{Agent, Behavior};
use crate::mcp;
use crate::node::{Answer, Node, answer};

#[derive(Clone, Copy)]
pub(super) enum Registry {
    Consul,
    Eureka,
}

impl Registry {
    /// The ids in this protocol's own list, with spaces between them.
    async fn listed_ids(self, node: &Node) -> String {
        let mut ids: Vec<String> = match self {
            Self::Consul => {
                let services = node.get("/v1/agent/services").await.body;
                services.as_object().expect("services by their ids").keys().cloned().collect()
            }
            Self::Eureka => {
                let request = node.request(Method::GET, "/eureka/apps").header("accept", "application/json");
                let list = answer(request).await.body;
                let applications = list["applications"]["application"].as_array().expect("applications");
                let instances = applications.iter().flat_map(|it| it["instance"].as_array().expect("instances"));
                instances.map(eureka_id).collect()
            }
        };
        ids.sort();
        ids.join(" ")
    }
}

fn eureka_id(instance: &Value) -> String {
    instance["instanceId"].as_str().or(instance["hostName"].as_str()).expect("an id").to_owned()
}

/// A client's blocking queries, of which one is open at a time.
#[derive(Default)]
struct Watch {
    /// The last index of each path.
    indexes: HashMap<String, String>,
    open: Option<(Recorded, JoinHandle<Answer>)>,
}

impl Watch {
    fn note_index(&mut self, request: &Recorded, answer: &Answer) {
        let index = answer.header("x-consul-index");
        self.indexes.insert(request.path_without_query().to_owned(), index.to_owned());
    }

    async fn finish_query(&mut self) {
        if let Some((request, pending)) = self.open.take() {
            self.note_index(&request, &pending.await.expect("the query gets its status"));
        }
    }

    async fn begin_query(&mut self, mut request: Recorded, node: &Node) {
        self.finish_query().await;
        let index = &self.indexes[request.path_without_query()];
        assert!(
            index.parse::<u64>().is_ok_and(|index| index > 0),
            "a client would not wait with the index {index:?}"
        );
        request.path = request.path.replace("{index}", index);
        let pending = tokio::spawn(request.send(node));
        self.open = Some((request, pending));
    }
}

/// Checks each status. `lists` has the ids that are listed after each change.
pub(super) async fn assert_life(recording: &str, registry: Registry, lists: &[&str]) {
    let own_check = Agent::start(Behavior::Code(200)).await;
    let check_allow = recording.contains("{checked}").then(|| vec!["127.0.0.1/32".parse().expect("a network")]);
    let node = Node::start_with(Settings { check_allow, ..Node::founder() }).await;
    let mut watch = Watch::default();
    let mut listed = vec![String::new()];
    for mut request in parse(recording) {
        request.body = request.body.map(|body| body.replace("{checked}", &own_check.address.to_string()));
        if request.after_removal {
            remove_only_instance(&node).await;
        }
        if request.waits {
            watch.begin_query(request, &node).await;
        } else {
            watch.note_index(&request, &request.send(&node).await);
        }
        listed.push(registry.listed_ids(&node).await);
    }
    listed.dedup();
    assert_eq!(listed[1..], *lists);
    // Go's watches still wait for their service.
    assert_eq!(node.register(json!({"name": "orders", "url": "http://10.0.0.9:80"})).await.status, 201);
    watch.finish_query().await;
}

async fn remove_only_instance(node: &Node) {
    let found = node.get("/api/services").await.body;
    let id = found["services"][0]["id"].as_str().expect("an instance");
    assert_eq!(node.delete(&format!("/api/services/{id}")).await.status, 200);
}

/// Checks that each request gets a result, and that each tool finds an agent only while that is registered.
pub(super) async fn assert_mcp_session(recording: &str) {
    const AGENT: &str = "billing-1";
    let node = Node::start().await;
    mcp::register(&node, AGENT, "billing", json!(["refund"]), json!({})).await;
    for is_registered in [true, false] {
        for request in parse(recording) {
            let response = request.send(&node).await.body;
            assert!(request.status != 200 || response["result"].is_object(), "{request:?} got {response}");
            if request.body.as_ref().is_some_and(|body| body.contains("tools/call")) {
                assert_eq!(response.to_string().contains(AGENT), is_registered, "{request:?} got {response}");
            }
        }
        if is_registered {
            remove_only_instance(&node).await;
        }
    }
}
