//! Runs the unmodified SDK of Soorma against a cluster. Its scenarios are in `tests/soorma/sdk.py`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use rollcall_tests::{Cluster, Missing, python_command, python_tool, run_program, skip, workspace};
use serde_json::json;

const SECRET: &str = "dev-identity-signing-key";

/// The Python interpreter with the SDK, if that is installed.
fn python() -> Option<Command> {
    python_tool("soorma", "python").map(|python| python_command(&python))
}

fn skip_sdk() {
    skip("the Soorma SDK", Missing::Tool("soorma-core"));
}

/// A running scenario. It ends with the test.
struct Scenario {
    name: &'static str,
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Scenario {
    fn start(name: &'static str, cluster: &Cluster) -> Self {
        let mut python = python().expect("the test asked whether the SDK is installed");
        python.arg(workspace().join("tests/soorma/sdk.py")).arg(name);
        python.args(cluster.nodes.iter().map(|node| format!("http://{}", node.client_address())));
        python.env("ROLLCALL_JWT_SECRET", SECRET);
        let mut child = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the interpreter starts");
        let input = child.stdin.take().expect("it is piped");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        Self { name, child, input, output }
    }

    /// Waits until the scenario prints this word.
    fn wait_for(&mut self, word: &str) {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("output in UTF-8");
        assert_eq!(line.trim(), word, "the scenario {} failed", self.name);
    }

    /// Lets the scenario continue after `ready`.
    fn resume(&mut self) {
        writeln!(self.input, "go").expect("the scenario reads its input");
    }

    fn finish(&mut self) {
        self.wait_for("done");
        assert!(self.child.wait().expect("the end of the scenario").success(), "the scenario {} failed", self.name);
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The last of these functions kills a node.
#[tokio::test(flavor = "multi_thread")]
async fn sdk_of_soorma_works_with_three_nodes() {
    if python().is_none() {
        return skip_sdk();
    }
    // The nodes keep so few log entries that a new node needs a snapshot.
    let flags = ["--snapshot-entries", "20", "--log-entries-kept", "5"];
    let mut cluster = Cluster::start_with(3, &flags).await;
    example_runs(&cluster).await;
    p11_what_no_sdk_sends_is_refused_by_name(&cluster);
    new_node_has_all_that_the_sdk_defined(&mut cluster).await;
    p1_p5_no_agent_of_the_sdk_is_lost_with_the_leader(&mut cluster).await;
}

fn p11_what_no_sdk_sends_is_refused_by_name(cluster: &Cluster) {
    Scenario::start("malformed", cluster).finish();
}

async fn new_node_has_all_that_the_sdk_defined(cluster: &mut Cluster) {
    Scenario::start("life", cluster).finish();
    cluster.assert_equal_digests().await;

    cluster.add_nodes(1).await;
    let new_node = &cluster.nodes[3].api;
    for (path, count) in [("/v1/agents", 6), ("/v1/events", 3), ("/v1/schemas", 6)] {
        assert_eq!(new_node.get(path).await.ok()["count"], count, "{path}");
    }
    cluster.assert_equal_digests().await;
}

async fn p1_p5_no_agent_of_the_sdk_is_lost_with_the_leader(cluster: &mut Cluster) {
    let mut scenario = Scenario::start("failover", cluster);
    scenario.wait_for("ready");
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    scenario.resume();
    scenario.finish();
    cluster.nodes[leader].start();
    cluster.ready().await;
    cluster.assert_equal_digests().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p10_the_tokens_of_the_sdk_keep_tenants_apart() {
    if python().is_none() {
        return skip_sdk();
    }
    let cluster = Cluster::start_with_auth_in(&std::env::temp_dir(), 3, &["--jwt-secret", SECRET], false).await;
    // These tokens have no scopes, so their agents can register only in open tenants.
    for tenant in ["red", "blue", "acme"] {
        cluster.nodes[0].api.post("/api/tenants", &json!({ "name": tenant, "mode": "open" })).await.ok();
    }
    Scenario::start("tenants", &cluster).finish();
    run_example(&cluster, Some(token_of_the_page())).await;
}

/// The token that the page about Soorma gives to the example.
fn token_of_the_page() -> &'static str {
    let page = include_str!("../../../docs/protocols/SOORMA.md");
    page.lines().find_map(|line| line.strip_prefix("export SOORMA_TOKEN=")).expect("the page has a token")
}

async fn run_example(cluster: &Cluster, token: Option<&str>) {
    let url = |index: usize| format!("http://{}", cluster.nodes[index].client_address());
    let mut example = python_command(&workspace().join("examples/soorma/run"));
    example.args([url(0), url(1)]).envs(token.map(|token| ("SOORMA_TOKEN", token)));
    let text = run_program(example).await;
    let lines: Vec<_> = text.lines().collect();
    let [registered, found, valid, invalid, left] = lines[..] else { panic!("{text}") };
    assert_eq!(registered, "parts-1 is registered");
    assert_eq!(found, "parts-1 (parts-inventory-worker 1.0.0) takes parts.check.requested on action-requests");
    assert!(valid.ends_with("is valid") && invalid.contains("is not valid: "), "{text}");
    assert_eq!(left, "parts-1 has left");
}

async fn example_runs(cluster: &Cluster) {
    run_example(cluster, None).await;
    let api = &cluster.nodes[2].api;
    assert_eq!(api.get("/v1/agents").await.ok()["count"], 0);
    // The agent's definitions stay until a client removes them.
    for path in
        ["events/parts.check.requested", "events/parts.check.completed", "schemas/parts_check_v1/versions/1.0.0"]
    {
        assert_eq!(api.delete(&format!("/v1/{path}")).await.status, 204, "{path}");
    }
}
