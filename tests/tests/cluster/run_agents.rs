//! `rollcall run --mcp` and `--a2a` register what the program says about itself. The nodes may connect to nothing.

use std::ffi::OsStr;
use std::fs;
use std::time::Duration;

use rollcall_tests::{Cluster, Missing, Port, Process, python_tool, rollcall, skip, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(90);

/// It has 80 tools of 750 bytes, and another one once there is a file `learn`. All but `/health` needs a token.
const MCP_SERVER: &str = r#"
import os, sys, uvicorn
from mcp.server import MCPServer
from starlette.responses import Response

server = MCPServer("Back Office", version="2.0.0", instructions="Keeps the books.")
for n in range(80):
    server.add_tool(lambda: "", name=f"report_{n}", description="Writes a report. " * 45)
inner = server.streamable_http_app()

async def app(scope, receive, send):
    if os.path.exists("learn"):
        os.remove("learn")
        server.add_tool(lambda: "", name="refund", description="Refunds an invoice.")
    if scope["type"] == "http" and (b"authorization", b"s3cret") not in scope["headers"]:
        return await Response(status_code=200 if scope["path"] == "/health" else 401)(scope, receive, send)
    await inner(scope, receive, send)

uvicorn.run(app, host="127.0.0.1", port=int(sys.argv[1]))
"#;

struct Wrapped {
    process: Process,
    home: tempfile::TempDir,
    port: Port,
}

impl Wrapped {
    /// The program gets its port as the last argument.
    fn start(cluster: &Cluster, flags: &str, program: &[&OsStr]) -> Self {
        let (mut process, mut command) = (Process::default(), rollcall());
        let home = tempfile::tempdir().expect("a directory");
        let port = Port::reserve();
        let number = port.number().to_string();
        command.args(["run", "--id", "agent-1", "--port", &number, "--stop-pause", "0"]).current_dir(&home);
        command.args(["--endpoint", &cluster.nodes[0].client_address()]).args(flags.split(' '));
        command.arg("--").args(program).arg(number);
        process.start(command, &home.path().join("log"));
        Self { process, home, port }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).expect("the log")
    }

    async fn says(&self, text: &str) {
        wait_until(text, DEADLINE, || async { self.log().contains(text).then_some(()) }).await;
    }

    fn set_card(&self, card: &Value) {
        fs::write(self.home.path().join("new"), card.to_string()).expect("a file");
        fs::rename(self.home.path().join("new"), self.home.path().join("card.json")).expect("a file");
    }

    async fn stop(mut self) {
        self.process.signal(Signal::TERM);
        self.process.wait_for_exit(DEADLINE).await;
    }
}

async fn found_by(cluster: &Cluster, task: &str) -> Value {
    let path = format!("/api/services?status=active&task={}", task.replace(' ', "+"));
    wait_until(task, DEADLINE, || async { cluster.nodes[0].api.get(&path).await.ok()["services"].get(0).cloned() })
        .await
}

async fn is_registered(cluster: &Cluster) -> bool {
    cluster.nodes[0].api.get("/api/services/agent-1").await.status != 404
}

#[tokio::test]
async fn mcp_server_is_registered_with_its_tools_and_their_changes() {
    let Some(python) = python_tool("mcp", "python") else { return skip("rollcall run --mcp", Missing::Tool("mcp")) };
    let program = [python.as_os_str(), "-c".as_ref(), MCP_SERVER.as_ref()];
    let cluster = Cluster::start(1).await;
    let refused = Wrapped::start(&cluster, "--mcp", &program);
    refused.says("HTTP code 401; give credentials by --header").await;
    assert!(!is_registered(&cluster).await);
    refused.stop().await;

    let server = Wrapped::start(&cluster, "--mcp --header authorization:s3cret", &program);
    let found = found_by(&cluster, "write a report").await;
    assert_eq!(["name", "type", "version"].map(|member| &found[member]), ["Back-Office", "tool", "2.0.0"]);
    assert_eq!(found["capabilities"].as_array().map(Vec::len), Some(80));
    assert!(!found.to_string().contains("s3cret") && !server.log().contains("s3cret"));
    let listed = cluster.nodes[0].api.get("/v0.1/servers").await.ok();
    let url = format!("http://{}/mcp", server.port.address());
    assert_eq!(listed["servers"][0]["server"]["remotes"], json!([{"type": "streamable-http", "url": url}]));

    fs::write(server.home.path().join("learn"), "").expect("a file");
    assert_eq!(found_by(&cluster, "refund an invoice").await["id"], "agent-1");
    server.stop().await;
    assert!(!is_registered(&cluster).await, "the stop uses the new lease");
}

#[tokio::test]
async fn a_check_is_below_the_given_address_and_not_below_the_path_of_mcp() {
    let Some(python) = python_tool("mcp", "python") else { return skip("rollcall run --mcp", Missing::Tool("mcp")) };
    let cluster = Cluster::start_with(1, &["--check-allow", "127.0.0.1/32"]).await;
    let flags = "--name books --mcp --header authorization:s3cret --check /health";
    let server = Wrapped::start(&cluster, flags, &[python.as_os_str(), "-c".as_ref(), MCP_SERVER.as_ref()]);
    assert_eq!(found_by(&cluster, "write a report").await["name"], "books");
    server.stop().await;
}

#[tokio::test]
async fn a2a_agent_is_registered_once_it_has_a_card_and_outlives_a_faulty_one() {
    let cluster = Cluster::start(1).await;
    let program = ["python3", "-m", "http.server", "-b", "127.0.0.1"].map(OsStr::new);
    let agent = Wrapped::start(&cluster, "--a2a /card.json", &program);
    agent.says("HTTP code 404; give the path of the agent or of its card").await;
    assert!(!is_registered(&cluster).await);

    let mut card = json!({"name": "Planner", "url": "http://localhost:9/rpc", "capabilities": {"streaming": true},
        "securitySchemes": {"key": {"type": "http", "scheme": "bearer"}},
        "skills": [{"id": "plan", "description": "Plans a trip"}]});
    agent.set_card(&card);
    let found = found_by(&cluster, "plan a trip").await;
    card["url"] = format!("http://{}/rpc", agent.port.address()).into();
    assert_eq!([&found["name"], &found["type"], &found["url"]], [&card["name"], &json!("agent"), &card["url"]]);
    let served = async || cluster.nodes[0].api.get("/a2a/agents/agent-1/.well-known/agent-card.json").await.ok();
    assert_eq!(served().await, card);

    agent.set_card(&json!({"name": "Planner", "url": "http://localhost:9/rpc", "skills": [{"name": "no id"}]}));
    agent.says("a node refuses the new tools or card").await;
    assert_eq!(served().await, card);
    agent.stop().await;
    assert!(!is_registered(&cluster).await);
}

#[test]
fn program_whose_description_cannot_be_read_is_not_started() {
    let nobody = Port::reserve();
    for (flags, cause) in [
        ("--port 80 --mcp --a2a", "cannot be used with"),
        ("--mcp --no-wait", "cannot be used with"),
        ("--port 80 --mcp mcp", "begins with a slash"),
        ("--mcp http://127.0.0.1:1/mcp", "give the URL as --url"),
        ("--mcp", "--port or --url"),
        ("--url grpc://127.0.0.1:1 --a2a", "an http(s) --url"),
        ("--name web --port 80 --header a:1", "--mcp"),
    ] {
        let line = format!("run --endpoint {} {flags} -- echo started", nobody.address());
        let output = rollcall().args(line.split(' ')).output().expect("the program starts");
        assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
        assert_eq!((output.status.code(), output.stdout.len()), (Some(2), 0), "{flags}");
    }
}
