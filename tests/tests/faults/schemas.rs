//! P11: small schemas and payloads whose validation costs any amount of time and memory.

use std::fs;
use std::time::Duration;

use rollcall_tests::{Cluster, Node, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

/// The most memory that the node has had.
fn peak_bytes(node: &Node) -> u64 {
    node.memory_bytes("VmHWM")
}

/// The node's child processes that have not ended.
fn workers(node: &Node) -> usize {
    let processes = fs::read_dir("/proc").expect("the processes").flatten();
    let statuses = processes.filter_map(|process| fs::read_to_string(process.path().join("status")).ok());
    let parent = format!("\nPPid:\t{}\n", node.pid());
    statuses.filter(|status| status.contains(&parent) && !status.contains("(zombie)")).count()
}

async fn define(node: &Node, name: &str, schema: Value) {
    let schema = json!({"schema": {"schemaName": name, "version": "1.0.0", "jsonSchema": schema, "description": ""}});
    node.api.post("/v1/schemas", &schema).await.ok();
}

#[tokio::test]
async fn p11_work_of_a_validation_ends_with_its_answer() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let branch = |op: &str| json!({"type": "object", "properties": {"op": {"const": op}, "arg": {"$ref": "#"}}});
    define(node, "term", json!({"oneOf": [{"type": "number"}, branch("neg"), branch("abs"), branch("sqrt")]})).await;
    let validate = async |innermost: Value| {
        let payload = (0..14).fold(innermost, |arg, _| json!({"op": "neg", "arg": arg}));
        node.api.post("/v1/schemas/term/validate", &json!({ "payload": payload })).await.ok()
    };
    assert_eq!(validate(json!(1)).await["valid"], true);
    assert_eq!(workers(node), 1);

    let before = peak_bytes(node);
    let answer = validate(json!("x")).await;
    assert_eq!((&answer["valid"], &answer["errors"][0]["path"]), (&json!(false), &json!("")), "{answer}");
    wait_until("the worker has ended", DEADLINE, || async { (workers(node) == 0).then_some(()) }).await;
    assert!(peak_bytes(node) < before + (32 << 20), "from {before} to {} bytes", peak_bytes(node));
    assert_eq!(validate(json!(2)).await["valid"], true);
}
