//! Runs the unmodified SDKs for MCP and for its registry against clusters. Their scenarios are in `tests/mcp`.

use std::time::Duration;

use rollcall_tests::{
    Api, Cluster, Missing, Port, Process, python_command, python_tool, rollcall, run_program, skip, wait_until,
    workspace,
};
use rustix::process::Signal;
use tokio::net::TcpStream;

const DEADLINE: Duration = Duration::from_secs(120);

fn urls(cluster: &Cluster) -> impl Iterator<Item = String> {
    cluster.nodes.iter().map(|node| format!("http://{}", node.client_address()))
}

/// Runs a scenario of an SDK with all nodes.
async fn run_scenario(environment: &str, file: &str, scenario: &str, cluster: &Cluster) {
    let Some(python) = python_tool(environment, "python") else {
        return skip(scenario, Missing::Tool(environment));
    };
    let mut command = python_command(&python);
    command.arg(workspace().join("tests/mcp").join(file)).arg(scenario).args(urls(cluster));
    run_program(command).await;
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn models_find_agents_and_mirrors_follow_servers() {
    let cluster = Cluster::start(3).await;
    example_runs(&cluster).await;
    run_scenario("mcp-registry", "registry.py", "mirror", &cluster).await;
    // The present SDK, and the older one.
    for environment in ["mcp", "mcp-1"] {
        run_scenario(environment, "sdk.py", "tools", &cluster).await;
    }
}

/// A server that was published expires like any other. So it has a short TTL here.
#[tokio::test]
async fn published_mcp_server_leaves_when_it_stops() {
    let cluster = Cluster::start_with(3, &["--check-allow", "127.0.0.0/8", "--ttl-ms-max", "6000"]).await;
    run_scenario("mcp-registry", "registry.py", "publish", &cluster).await;
}

async fn until_found(api: &Api, query: &str, ids: &[&str]) {
    wait_until(query, DEADLINE, || async {
        let found = api.get(&format!("/api/services?{query}")).await.body;
        let mut found: Vec<_> = found["services"].as_array()?.iter().filter_map(|it| it["id"].as_str()).collect();
        found.sort_unstable();
        (found == ids).then_some(())
    })
    .await;
}

#[tokio::test]
async fn mcp_server_gains_a_tool_is_killed_and_returns_after_a_failover() {
    let Some(python) = python_tool("mcp", "python") else { return skip("office.py", Missing::Tool("mcp")) };
    let mut cluster = Cluster::start_with(3, &["--check-allow", "127.0.0.1/32"]).await;
    let (apis, logs) = (cluster.apis("default"), cluster.directory().to_owned());
    let (ids, ports) = (["sse", "streamable-http"], [Port::reserve(), Port::reserve()]);
    let start = |n: usize| {
        let (mut command, mut server) = (python_command(&python), Process::default());
        command.arg(workspace().join("tests/mcp/office.py")).args([ids[n], &ports[n].number().to_string()]);
        server.start(command, &logs.join(ids[n]));
        server
    };
    let mut servers = [start(0), start(1)];
    for (n, path) in ["sse", "mcp"].into_iter().enumerate() {
        let address = ports[n].address();
        wait_until("the server listens", DEADLINE, || async { TcpStream::connect(&address).await.ok() }).await;
        let mut register = rollcall();
        register.args(["register", "--mcp", &format!("http://{address}/{path}"), "--id", ids[n], "--ttl", "3s"]);
        register.arg("--endpoint").args(urls(&cluster).next());
        let output = run_program(register).await;
        assert!(output.ends_with("with 120 tools\n"), "{output}");
        servers[n].signal(Signal::USR1);
    }
    until_found(&apis[0], "task=refund+an+invoice", &ids).await;
    servers.iter_mut().for_each(Process::kill9);
    until_found(&apis[0], "status=offline", &ids).await;
    until_found(&apis[0], "task=refund+an+invoice", &[]).await;

    let check = apis[0].get("/api/services/streamable-http").await.ok()["check"].take();
    let is_prober = |url: String| url.ends_with(check["prober_address"].as_str().expect("a node checks it"));
    let prober = urls(&cluster).position(is_prober).expect("one of the nodes");
    cluster.nodes[prober].kill9();
    let (_server, api) = (start(1), &apis[(prober + 1) % 3]);
    until_found(api, "status=active", &ids[1..]).await;
    until_found(api, "capabilities=refund_invoice", &[]).await;
}

async fn example_runs(cluster: &Cluster) {
    if python_tool("mcp", "python").is_none() {
        return skip("examples/mcp", Missing::Tool("mcp"));
    }
    let mut command = python_command(&workspace().join("examples/mcp/run"));
    command.args(["--word", "thanks", "--registry"]).args(urls(cluster).next());
    let output = run_program(command).await;
    assert!(output.contains("use_agent") && output.ends_with("thanks is efcharisto\n"), "{output}");
}
