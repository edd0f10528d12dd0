//! Today's SDKs and commands work with the nodes of the previous release.

use rollcall_client::{Client, Description};
use rollcall_tests::{Cluster, Node, run_client_scenarios};
use serde_json::json;

use crate::release::previous_program;

#[tokio::test]
async fn p20_new_clients_outlive_a_node_of_the_previous_release() {
    let Some(old) = previous_program("new clients with the previous release's nodes") else { return };
    run_client_scenarios("need nothing new of the nodes", Some(&old)).await;
}

#[tokio::test]
async fn agent_registers_its_tools_at_a_node_of_the_previous_release() {
    let Some(old) = previous_program("agents with the previous release's nodes") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::new(directory.path(), "a", Vec::new());
    node.set_program(Some(&old));
    let cluster = Cluster::bootstrap(directory, vec![node]).await;
    let client = Client::builder().endpoint(cluster.endpoints()).build().expect("a client");
    let tools = (0..80).map(|n| json!({"name": format!("t{n}"), "description": "x".repeat(750)}));
    let description = Description::tools(tools).expect("JSON");
    let answer = client.register_agent(&json!({"name": "office", "url": "http://a/mcp"}), &description).await;
    let service = answer.expect("the node takes the description").service;
    assert_eq!((service.kind.as_str(), service.capabilities.len()), ("tool", 80));
}
