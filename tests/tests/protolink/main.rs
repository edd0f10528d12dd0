//! Runs the unmodified SDK of Protolink against clusters. Its scenarios are in `sdk.py`. The gate installs the
//! SDK.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rollcall_tests::{
    Cluster, Event, Events, Missing, python_command, python_tool, run_program, skip, wait_until, workspace,
};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

/// Longer than any scenario takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(300);

/// The Python interpreter with the SDK, if that is installed.
fn python() -> Option<PathBuf> {
    python_tool("protolink", "python")
}

fn skip_sdk(test: &str) {
    skip(test, Missing::Tool("protolink"));
}

/// The command for scenarios of Protolink's SDK with all nodes of a cluster. Commas separate their names.
fn scenario(python: &Path, cluster: &Cluster, name: &str) -> Command {
    scenario_of(python, "tests/tests/protolink/sdk.py", cluster, name)
}

fn scenario_of(python: &Path, scenarios: &str, cluster: &Cluster, name: &str) -> Command {
    let mut command = python_command(python);
    command.arg(workspace().join(scenarios)).arg(name);
    command.args(cluster.nodes.iter().map(|node| format!("http://{}", node.client_address())));
    command
}

/// Waits for the next event of this kind.
async fn next_event(events: &mut Events, kind: &str) -> Event {
    loop {
        let event = events.next().await.expect("an open stream");
        if event.event == kind {
            return event;
        }
    }
}

/// The last of these functions kills a node.
#[tokio::test]
async fn sdk_works_with_three_nodes() {
    let Some(python) = python() else { return skip_sdk("sdk_works_with_three_nodes") };
    let mut cluster = Cluster::start_with(3, &["--protolink-ttl-ms", "120000"]).await;
    example_runs(&cluster).await;
    p10_sdk_works_at_every_node_and_for_each_tenant(&python, &cluster).await;
    native_api_shares_instances(&python, &cluster).await;
    soorma_shares_agents(&python, &cluster).await;
    p1_p5_nobody_is_lost_when_the_leader_is_killed(&python, &mut cluster).await;
}

async fn p10_sdk_works_at_every_node_and_for_each_tenant(python: &Path, cluster: &Cluster) {
    run_program(scenario(python, cluster, "tenants,malformed,cli,life,agents")).await;
    cluster.assert_equal_digests().await;
}

/// No SDK can name a TTL, so the nodes set it.
#[tokio::test]
async fn p4_silent_agents_of_both_sdks_expire() {
    let (Some(protolink), Some(soorma)) = (python(), python_tool("soorma", "python")) else {
        return skip("p4_silent_agents_of_both_sdks_expire", Missing::Tool("protolink or soorma-core"));
    };
    let flags = ["--protolink-ttl-ms", "4000", "--soorma-ttl-ms", "4000", "--soorma-reap-after-ms", "6000"];
    let cluster = Cluster::start_with(3, &flags).await;
    let soorma = scenario_of(&soorma, "tests/soorma/sdk.py", &cluster, "expiry");
    tokio::join!(run_program(scenario(&protolink, &cluster, "expiry")), run_program(soorma));
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn every_authentication_of_the_sdk_works() {
    const SECRET: &str = "a secret of the tests that is long enough";
    let Some(python) = python() else { return skip_sdk("tokens") };
    let cluster = Cluster::start_with_auth_in(&std::env::temp_dir(), 1, &["--jwt-secret", SECRET], false).await;
    // The settings for JSON Web Tokens give no scopes.
    cluster.nodes[0].api.post("/api/tenants", &json!({ "name": "default", "mode": "open" })).await.ok();
    let mut command = scenario(&python, &cluster, "tokens");
    command.env("CLUSTER_TOKEN", cluster.token()).env("JWT_SECRET", SECRET);
    run_program(command).await;
}

/// Sixty agents send heartbeats to all nodes, while the leader is killed and restarted.
async fn p1_p5_nobody_is_lost_when_the_leader_is_killed(python: &Path, cluster: &mut Cluster) {
    let mut command = tokio::process::Command::from(scenario(python, cluster, "hold"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut agents = command.spawn().expect("the scenario starts");
    let mut out = BufReader::new(agents.stdout.take().expect("a pipe")).lines();
    let ready = tokio::time::timeout(DEADLINE, out.next_line()).await.expect("a line in time");
    assert_eq!(ready.expect("output in UTF-8").as_deref(), Some("ready"));

    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let found = cluster.nodes[follower].api.get("/api/services?tags=held&consistency=linearizable").await.ok();
    assert_eq!(found["total_count"], 60);
    cluster.nodes[leader].kill9();
    let others = [follower, (leader + 2) % 3];
    cluster.leader_among(&others).await;
    // Agents of the killed node cannot send heartbeats. The node must return before they expire.
    cluster.nodes[leader].start();
    cluster.ready().await;
    let all_renewed = || async {
        let found =
            cluster.nodes[leader].api.get("/api/services?tags=held&limit=100&consistency=linearizable").await.ok();
        let left = found["services"].as_array()?.iter().map(|service| service["lease"]["expires_in_ms"].as_u64());
        // An expired agent would be missing.
        (found["total_count"] == 60 && left.min()?? > 115_000).then_some(())
    };
    wait_until("all agents have sent a new heartbeat", DEADLINE, all_renewed).await;

    drop(agents.stdin.take());
    let mut errors = String::new();
    let end = async {
        agents.stderr.take().expect("a pipe").read_to_string(&mut errors).await.expect("errors in UTF-8");
        agents.wait().await.expect("the status of a child")
    };
    let status = tokio::time::timeout(DEADLINE, end).await.expect("an end in time");
    assert!(status.success(), "{errors}");
    cluster.assert_equal_digests().await;
}

async fn native_api_shares_instances(python: &Path, cluster: &Cluster) {
    let api = &cluster.nodes[1].api;
    let native = json!({
        "id": "n-1", "name": "native", "type": "agent", "url": "https://native", "tags": ["shared"],
        "ttl_ms": 600_000,
        "capabilities": [
            {"capability_name": "ocr", "description": "Reads", "input_schema": {"type": "object"}}, "plain",
        ],
    });
    assert_eq!(api.post("/api/services/register", &native).await.status, 201);
    api.register("bare", 600_000).await;
    let mut events = Events::open(api, "?capabilities=get_weather", "").await.expect("a stream");
    next_event(&mut events, "synced").await;
    run_program(scenario(python, cluster, "native_api")).await;
    let change = next_event(&mut events, "change").await;
    assert_eq!(change.data["service"]["name"], "sdk");
    for query in
        ["name=sdk", "tags=weather,forecast", "capabilities=get_weather", "selector=capabilities.streaming%3Dtrue"]
    {
        let found = api.get(&format!("/api/services?{query}&consistency=linearizable")).await.ok();
        assert_eq!((&found["total_count"], &found["services"][0]["name"]), (&json!(1), &json!("sdk")), "{query}");
    }
}

/// Soorma's SDK finds the agent that Protolink has just registered, and the reverse. A native watcher receives the
/// change.
async fn soorma_shares_agents(protolink: &Path, cluster: &Cluster) {
    let Some(soorma) = python_tool("soorma", "python") else {
        return skip("soorma_shares_agents", Missing::Tool("soorma-core"));
    };
    let api = &cluster.nodes[2].api;
    let mut parts = Events::open(api, "?capabilities=check_parts", "").await.expect("a stream");
    next_event(&mut parts, "synced").await;

    run_program(scenario_of(&soorma, "tests/soorma/sdk.py", cluster, "protolink")).await;
    assert_eq!(next_event(&mut parts, "change").await.data["service"]["id"], "parts-1");
    run_program(scenario(protolink, cluster, "soorma")).await;
    for (capability, name) in [("get_weather", "sdk"), ("check_parts", "parts-worker")] {
        let found = api.get(&format!("/api/services?capabilities={capability}&consistency=linearizable")).await.ok();
        let services = found["services"].as_array().expect("services");
        assert_eq!(services.iter().map(|service| service["name"].clone()).collect::<Vec<_>>(), [name]);
    }
}

async fn example_runs(cluster: &Cluster) {
    let follower = &cluster.nodes[cluster.follower().await];
    for prefix in ["", "/ns/team-a"] {
        let mut command = python_command(&workspace().join("examples/protolink/run"));
        let registry = format!("http://{}{prefix}", follower.client_address());
        command.args(["--registry", &registry, "--word", "thanks"]);
        let output = run_program(command).await;
        assert!(output.contains("traveller found translator") && output.contains("thanks: efcharisto"), "{output}");
    }
    // The agents unregister when they end.
    assert_eq!(follower.api.get("/api/services?consistency=linearizable").await.ok()["total_count"], 0);
}
