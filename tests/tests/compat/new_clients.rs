//! Today's SDKs and commands work with the nodes of the last release, and with those of 0.4, which name no members.

use rollcall_client::{Client, Description};
use rollcall_tests::{Cluster, Missing, Node, run_client_scenarios, skip};
use serde_json::json;

use crate::release::Release;
use crate::releases::{LAST_RELEASE, V0_2, V0_4, V0_5};

#[tokio::test]
async fn p20_new_clients_outlive_a_node_of_the_last_release() {
    run_scenarios(LAST_RELEASE).await;
}

#[tokio::test]
async fn p20_new_clients_outlive_a_node_of_0_4() {
    run_scenarios(V0_4).await;
}

#[tokio::test]
async fn agents_register_at_old_nodes_or_learn_that_these_are_too_old() {
    for (release, tool_bytes, refusal) in [
        (V0_5, 750, None),
        (V0_5, 20_000, Some("too old for a description of")),
        (V0_2, 750, Some("too old to take")),
    ] {
        let old = match release.program() {
            Ok(old) => old,
            Err(why) => return skip("agents with the release's nodes", Missing::Release(why)),
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut node = Node::new(directory.path(), "a", Vec::new());
        node.set_program(Some(&old));
        let cluster = Cluster::bootstrap(directory, vec![node]).await;
        let client = Client::builder().endpoint(cluster.endpoints()).build().expect("a client");
        let tools = (0..80).map(|n| json!({"name": format!("t{n}"), "description": "x".repeat(tool_bytes)}));
        let description = Description::tools(tools).expect("JSON");
        let answer = client.register_agent(&json!({"name": "office", "url": "http://a/mcp"}), &description).await;
        match (answer, refusal) {
            (Ok(registered), None) => {
                assert_eq!((registered.service.kind.as_str(), registered.service.capabilities.len()), ("tool", 80));
            }
            (Err(error), Some(refusal)) => assert!(error.to_string().contains(refusal), "{error}"),
            (answer, _) => panic!("{}: {answer:?}", release.version),
        }
    }
}

async fn run_scenarios(release: Release) {
    match release.program() {
        Ok(old) => run_client_scenarios("need nothing new of the nodes", Some(&old)).await,
        Err(why) => skip("new clients with the release's nodes", Missing::Release(why)),
    }
}
