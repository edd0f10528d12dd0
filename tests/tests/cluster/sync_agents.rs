//! `rollcall sync consul` with real agents of Consul. Unlike nodes, each of them has registrations of its own.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::consul::{ConsulCluster, consul_binary};
use rollcall_tests::{Api, Cluster, Missing, Port, Process, run_program, skip, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::sync::{command, put, says};

const DEADLINE: Duration = Duration::from_secs(90);

struct Registries {
    consul: ConsulCluster,
    rollcall: Cluster,
}

impl Registries {
    async fn start(agents: usize) -> Option<Self> {
        let Some(binary) = consul_binary() else {
            skip("copies at agents of Consul", Missing::Tool("Consul, which micromamba installs,"));
            return None;
        };
        let directory = std::env::temp_dir();
        let rollcall = Cluster::start_with(1, &["--check-allow", "127.0.0.1/32", "--tags-max", "66"]);
        let (consul, rollcall) = tokio::join!(ConsulCluster::start_in(&directory, agents, &binary), rollcall);
        Some(Self { consul, rollcall })
    }

    fn agent(&self) -> Api {
        Api::new(&self.consul.nodes[0].client_address())
    }

    fn node(&self) -> &Api {
        &self.rollcall.nodes[0].api
    }

    fn command(&self, agent: usize, arguments: &[&str]) -> Command {
        command(&self.rollcall.nodes[0].client_address(), &self.consul.nodes[agent].client_address(), arguments)
    }

    /// Starts the command at an agent. The file gets its output.
    fn run(&self, agent: usize, name: &str, arguments: &[&str]) -> (Process, PathBuf) {
        let (mut process, output) = (Process::default(), self.rollcall.directory().join(name));
        process.start(self.command(agent, arguments), &output);
        (process, output)
    }

    /// Waits until Consul offers exactly these copies of `web`, each as `AGENT ID`.
    async fn offers(&self, expected: &[&str]) {
        let agent = self.agent();
        wait_until(&format!("Consul offers {expected:?}"), DEADLINE, || async {
            let found = agent.try_get("/v1/health/service/web?passing").await.ok()?.body;
            let name = |item: &Value| {
                let id = item["Service"]["ID"].as_str()?.strip_prefix("rollcall:default:")?;
                Some(format!("{} {id}", item["Node"]["Node"].as_str()?))
            };
            let mut found: Vec<_> = found.as_array()?.iter().filter_map(name).collect();
            found.sort();
            (found == expected).then_some(())
        })
        .await;
    }
}

async fn stop(mut process: Process) {
    process.signal(Signal::TERM);
    assert!(process.wait_for_exit(DEADLINE).await.success());
}

#[tokio::test]
async fn takeover_leaves_no_outdated_copy_at_an_agent_with_a_command() {
    const NAMES_FIRST_AGENT: &str = "only a command there can remove: node-1\n";
    let Some(mut registries) = Registries::start(2).await else { return };
    for id in ["a", "b", "c"] {
        registries.node().register(id, 3_600_000).await;
    }
    let (first, _) = registries.run(0, "first", &[]);
    registries.offers(&["node-1 a", "node-1 b", "node-1 c"]).await;
    stop(first).await;
    let (_removal, output) = registries.run(1, "removal", &["--remove"]);
    says(&output, NAMES_FIRST_AGENT).await;
    let (second, output) = registries.run(1, "second", &[]);
    says(&output, NAMES_FIRST_AGENT).await;
    registries.offers(&["node-1 a", "node-1 b", "node-1 c", "node-2 a", "node-2 b", "node-2 c"]).await;

    // A process that waits at the same agent leaves its copies alone.
    let (beside, output) = registries.run(1, "beside", &["--direction", "out"]);
    says(&output, "another one copies").await;
    stop(beside).await;
    assert!(!std::fs::read_to_string(output).expect("the output").contains("remove"));

    for id in ["a", "b"] {
        registries.node().delete(&format!("/api/services/{id}")).await.ok();
    }
    let (first, _) = registries.run(0, "first", &[]);
    registries.offers(&["node-2 c"]).await;

    // After a loss of data, the earlier copies are all that clients have.
    stop(first).await;
    stop(second).await;
    registries.rollcall = Cluster::start(1).await;
    let (_first, output) = registries.run(0, "first", &[]);
    says(&output, "copying from rollcall:default").await;
    let (_second, output) = registries.run(1, "second", &["--direction", "out"]);
    says(&output, "may have lost its data").await;
    says(&output, "another one copies").await;
    registries.offers(&["node-2 c"]).await;
    registries.node().register("c", 3_600_000).await;
    registries.offers(&["node-1 c"]).await;
}

#[tokio::test]
async fn copies_keep_their_status_when_the_agent_restarts() {
    let Some(mut registries) = Registries::start(1).await else { return };
    // The first round renews all copies, so the others must come later.
    registries.node().register("early", 3_600_000).await;
    let (process, output) = registries.run(0, "process", &[]);
    registries.offers(&["node-1 early"]).await;
    for status in ["active", "degraded", "error", "maintenance"] {
        let original =
            json!({"id": status, "name": "web", "url": "http://web", "ttl_ms": 3_600_000, "status": status});
        registries.node().post("/api/services/register", &original).await.ok();
        says(&output, &format!("rollcall:default:{status}")).await;
    }
    // Nothing can repair them now.
    stop(process).await;
    registries.consul.nodes[0].restart();
    let agent = registries.agent();
    let checks = wait_until("the agent is back", DEADLINE, || async { agent.try_get("/v1/agent/checks").await.ok() });
    let checks = checks.await.ok();
    for (kind, id, status) in [
        ("service", "active", "passing"),
        ("service", "degraded", "warning"),
        ("service", "error", "critical"),
        ("_service_maintenance", "maintenance", "critical"),
    ] {
        assert_eq!(checks[format!("{kind}:rollcall:default:{id}")]["Status"], status, "{id}");
    }
    run_program(registries.command(0, &["--remove"])).await;
    assert_eq!(agent.get("/v1/agent/checks").await.ok(), json!({}));
}

#[tokio::test]
async fn odd_instances_are_copied_without_the_secrets_of_their_checks() {
    let Some(registries) = Registries::start(1).await else { return };
    let (agent, node) = (registries.agent(), registries.node());
    let many: Vec<_> = (0..70).map(|number| format!("t{number:02}")).collect();
    let (long_id, long_tag) = ("i".repeat(249), format!("rule={}", "r".repeat(300)));
    let cases = [
        ("long".to_owned(), json!(["a", long_tag, "two\nlines", "z"]), json!(["a", "z"]), "the tag \"rule=rrr"),
        ("many".to_owned(), json!(many), json!(many[..66]), "the tag \"t69\" (tags_max is 66)"),
        ("secret".to_owned(), json!(["db=redis://:s3cret@db", "y"]), json!(["y"]), "the tag \"db=redis:\""),
        ("huge".to_owned(), json!(["a", "h".repeat(70_000)]), json!(["a"]), "the registration is too large"),
        (format!("{long_id}1"), json!(["one"]), json!(["one"]), "the end of its id"),
        (format!("{long_id}2"), json!(["two"]), json!(["two"]), "the end of its id"),
    ];
    let closed = Port::reserve();
    let service = |id: &str, name: &str, tags: &Value| {
        json!({
            "ID": id, "Name": name, "Address": "127.0.0.1", "Port": closed.number(), "Tags": tags,
            "Meta": {"version": "1\n2"},
            "Check": {
                "HTTP": format!("http://user:s3cret@{}/", closed.address()), "Interval": "1s",
                "Header": {"X-Key": ["s3cret"]},
            },
        })
    };
    for (id, tags, ..) in &cases {
        let mut service = service(id, "odd", tags);
        service["Meta"]["db"] = "postgres://app:s3cret@db/x".into();
        put(&agent, "/v1/agent/service/register", &service).await;
    }
    let (_process, output) = registries.run(0, "process", &[]);
    let copies = wait_until("each instance has a copy", DEADLINE, || async {
        let found = node.get("/api/services?name=odd").await.ok();
        found["services"].as_array().filter(|copies| copies.len() == cases.len()).cloned()
    });
    let copies = copies.await;
    for (id, _, tags, message) in &cases {
        assert!(copies.iter().any(|copy| copy["tags"] == *tags), "{id}: {copies:?}");
        says(&output, message).await;
    }

    put(node, "/v1/agent/service/register", &service("moved", "web", &json!([long_tag, ""]))).await;
    says(&output, "rollcall:default:moved").await;
    let copy = agent.get("/v1/agent/health/service/name/web").await.body;
    assert_eq!(copy[0]["Service"]["Tags"], json!([long_tag]));
    assert_eq!(copy[0]["AggregatedStatus"], "critical", "it has passed no check");
    let all = format!("{copies:?} {copy} {}", std::fs::read_to_string(output).expect("the output"));
    assert!(!all.contains("s3cret"), "{all}");
    let steps = run_program(registries.command(0, &["--dry-run", "--direction", "out"])).await;
    assert!(!steps.contains("moved"), "the copy would be registered again and again: {steps}");
}
