//! Runs the unmodified SDKs of A2A and ARD against clusters. Their scenarios are in `tests/a2a`.

use std::path::Path;
use std::process::Command;

use rollcall_tests::{Cluster, Missing, python_command, python_tool, run_program, skip, workspace};

/// A program that gets the URLs of all nodes after its own arguments.
fn command(program: &Path, arguments: &[&str], cluster: &Cluster) -> Command {
    let mut command = python_command(program);
    command.args(arguments).args(cluster.nodes.iter().map(|node| format!("http://{}", node.client_address())));
    command
}

fn script(name: &str) -> String {
    workspace().join("tests/a2a").join(name).to_str().expect("a path in UTF-8").to_owned()
}

#[tokio::test]
async fn sdks_of_a2a_and_ard_find_agents() {
    let cluster = Cluster::start_with(3, &["--ard-publisher", "agents.example.com"]).await;
    example_runs(&cluster).await;
    sdk_of_ard_finds_agents_through_a_proxy(&cluster).await;
    both_sdks_of_a2a_read_every_card(&cluster).await;
}

async fn both_sdks_of_a2a_read_every_card(cluster: &Cluster) {
    let [Some(present), Some(former)] = ["a2a", "a2a-0.3"].map(|sdk| python_tool(sdk, "python")) else {
        return skip("the test with A2A's SDKs", Missing::Tool("a2a-sdk"));
    };
    let script = script("agents.py");
    let turns = [(&present, "register"), (&former, "register,read"), (&present, "read,leave"), (&former, "leave")];
    for (python, scenarios) in turns {
        run_program(command(python, &[&script, scenarios], cluster)).await;
    }
    cluster.assert_equal_digests().await;
}

async fn sdk_of_ard_finds_agents_through_a_proxy(cluster: &Cluster) {
    let Some(python) = python_tool("ard", "python") else {
        return skip("the test with ARD's SDK", Missing::Tool("ard-sdk"));
    };
    run_program(command(&python, &[&script("search.py")], cluster)).await;
}

async fn example_runs(cluster: &Cluster) {
    if python_tool("python-sdk", "python").is_none() {
        return skip("examples/a2a", Missing::Tool("a2a-sdk"));
    }
    let text = run_program(command(&workspace().join("examples/a2a/run"), &[], cluster)).await;
    let lines: Vec<_> = text.lines().collect();
    let [registered, found, translated, left] = lines[..] else { panic!("{text}") };
    assert!(registered.starts_with("registered: http://") && found.starts_with("found Translator"), "{text}");
    assert_eq!([translated, left], ["hello: kalimera", "deregistered"]);
    assert_eq!(cluster.nodes[0].api.get("/ard/agents").await.ok()["total"], 0);
}
