//! `rollcall sync consul` copies between two registries. Another cluster takes Consul's place, because every node has
//! Consul's API.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Api, Cluster, Port, Process, rollcall, succeeds, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(90);

/// The copy of `orders-1` in Rollcall, and of `web-1` in Consul.
const COPY_OF_ORDERS: &str = "consul:dc1:10.0.0.5:orders-1";
const COPY_OF_WEB: &str = "rollcall:default:web-1";

struct Registries {
    consul: Cluster,
    rollcall: Cluster,
}

impl Registries {
    async fn start() -> Self {
        let (consul, rollcall) = tokio::join!(Cluster::start(1), Cluster::start(1));
        Self { consul, rollcall }
    }

    fn consul(&self) -> &Api {
        &self.consul.nodes[0].api
    }

    fn rollcall(&self) -> &Api {
        &self.rollcall.nodes[0].api
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let url = format!("http://{}", self.consul.nodes[0].client_address());
        command(&self.rollcall.nodes[0].client_address(), &url, arguments)
    }

    /// Starts a process that copies. The file gets its output.
    fn copy(&self, name: &str) -> (Process, PathBuf) {
        let (mut process, output) = (Process::default(), self.rollcall.directory().join(name));
        process.start(self.command(&[]), &output);
        (process, output)
    }
}

pub(crate) fn command(endpoint: &str, url: &str, arguments: &[&str]) -> Command {
    let mut command = rollcall();
    command.env_remove("CONSUL_HTTP_TOKEN");
    command.args(["--endpoint", endpoint, "sync", "consul", url]).args(arguments);
    command
}

pub(crate) async fn put(api: &Api, path: &str, body: &Value) {
    let answer = api.send(api.request(Method::PUT, path).json(body)).await.expect("an answer");
    assert_eq!(answer.status, 200, "{path}");
}

async fn register_in_consul(api: &Api, id: &str) {
    let service = json!({
        "ID": id, "Name": "orders", "Address": "10.0.0.5", "Port": 8080, "Tags": ["blue"],
        "Meta": {"version": "1.2.0"}, "Weights": {"Passing": 10, "Warning": 1},
        "Check": {"TTL": "1h", "Status": "passing"},
    });
    put(api, "/v1/agent/service/register", &service).await;
}

/// Waits until an instance in Rollcall has this status.
async fn has_status(api: &Api, id: &str, status: &str) -> Value {
    wait_until(&format!("{id} is {status}"), DEADLINE, || async {
        let service = api.try_get(&format!("/api/services/{id}")).await.ok()?.body;
        (service["status"] == status).then_some(service)
    })
    .await
}

/// Waits until the only instance of a service in Consul has a check with this status and this beginning of its id.
async fn has_check(api: &Api, service: &str, status: &str, id: &str) -> Value {
    wait_until(&format!("{service} is {status}"), DEADLINE, || async {
        let found = api.try_get(&format!("/v1/health/service/{service}")).await.ok()?.body;
        let is_expected = |check: &Value| {
            check["Status"] == status && check["CheckID"].as_str().is_some_and(|check_id| check_id.starts_with(id))
        };
        let instance = found.as_array().filter(|found| found.len() == 1)?[0].clone();
        instance["Checks"].as_array()?.iter().any(is_expected).then_some(instance)
    })
    .await
}

async fn has_ids(api: &Api, expected: &[&str]) {
    wait_until(&format!("the instances are {expected:?}"), DEADLINE, || async {
        // The locks of the processes are instances too.
        let mut ids = api.ids("").await.ok()?;
        ids.retain(|id| !id.starts_with("rollcall-sync:"));
        (ids == expected).then_some(())
    })
    .await;
}

pub(crate) async fn says(output: &Path, text: &str) {
    wait_until(&format!("the process says `{text}`"), DEADLINE, || async {
        std::fs::read_to_string(output).ok()?.contains(text).then_some(())
    })
    .await;
}

#[tokio::test]
async fn hidden_instances_are_copied_only_without_auth() {
    let parent = std::env::temp_dir();
    let closed = Cluster::start_with_auth_in(&parent, 1, &[], false);
    let (consul, open, closed) = tokio::join!(Cluster::start(1), Cluster::start(1), closed);
    let url = format!("http://{}", consul.nodes[0].client_address());
    let visibilities = ["public", "internal", "restricted", "private"];
    for (cluster, copied) in [(&open, &visibilities[..]), (&closed, &visibilities[..2])] {
        for visibility in visibilities {
            let web = json!({
                "id": visibility, "name": "web", "url": "http://a", "visibility": visibility, "ttl_ms": 600_000,
            });
            cluster.nodes[0].api.post("/api/services/register", &web).await.ok();
        }
        let mut dry_run = command(&cluster.nodes[0].client_address(), &url, &["--dry-run"]);
        dry_run.envs(cluster.credentials().1.map(|token| ("ROLLCALL_TOKEN", token)));
        let steps = succeeds(dry_run);
        let is_copied = |id: &&str| steps.contains(&format!("rollcall:default:{id}"));
        assert_eq!(Vec::from_iter(visibilities.into_iter().filter(is_copied)), copied, "{steps}");
    }
}

#[tokio::test]
async fn copies_follow_their_originals_in_both_directions() {
    let registries = Registries::start().await;
    let (consul, rollcall) = (registries.consul(), registries.rollcall());
    register_in_consul(consul, "orders-1").await;
    let web = json!({"id": "web-1", "name": "web", "url": "https://10.0.0.7:9000/v1", "ttl_ms": 3_600_000});
    rollcall.post("/api/services/register", &web).await.ok();

    // Nothing changes before the first process runs.
    let steps = succeeds(registries.command(&["--dry-run"]));
    assert!(
        steps.contains(&format!("copy    rollcall  {COPY_OF_ORDERS}  orders  10.0.0.5:8080  passing")),
        "{steps}"
    );
    assert!(steps.contains(&format!("copy    consul    {COPY_OF_WEB}  web  10.0.0.7:9000  passing")), "{steps}");
    has_ids(rollcall, &["web-1"]).await;

    let (mut first, _) = registries.copy("first");
    let copy = has_status(rollcall, COPY_OF_ORDERS, "active").await;
    assert_eq!((&copy["name"], &copy["url"]), (&json!("orders"), &json!("http://10.0.0.5:8080")));
    assert_eq!((&copy["tags"], &copy["weight"], &copy["version"]), (&json!(["blue"]), &json!(10), &json!("1.2.0")));
    assert_eq!(copy["metadata"]["rollcall-copied-from"], "consul:dc1");
    let copy = has_check(consul, "web", "passing", "service:").await;
    assert_eq!((&copy["Service"]["Address"], &copy["Service"]["Port"]), (&json!("10.0.0.7"), &json!(9_000)));
    assert_eq!((&copy["Service"]["ID"], &copy["Service"]["Meta"]["secure"]), (&json!(COPY_OF_WEB), &json!("true")));
    assert_eq!(copy["Service"]["Meta"]["rollcall-copied-from"], "rollcall:default");

    // The copies have the status of their originals.
    for (report, status) in [("warn", "degraded"), ("fail", "error"), ("pass", "active")] {
        put(consul, &format!("/v1/agent/check/{report}/service:orders-1"), &Value::Null).await;
        has_status(rollcall, COPY_OF_ORDERS, status).await;
    }
    put(consul, "/v1/agent/service/maintenance/orders-1?enable=true", &Value::Null).await;
    has_status(rollcall, COPY_OF_ORDERS, "maintenance").await;
    for (status, check, id) in [
        ("degraded", "warning", "service:"),
        ("maintenance", "critical", "_service_maintenance:"),
        ("error", "critical", "service:"),
        ("active", "passing", "service:"),
    ] {
        rollcall.post("/api/services/web-1/heartbeat", &json!({ "status": status })).await.ok();
        has_check(consul, "web", check, id).await;
    }

    // Another process waits until the first one is dead.
    let (mut second, output) = registries.copy("second");
    says(&output, "another one copies").await;
    first.kill9();
    register_in_consul(consul, "orders-2").await;
    has_status(rollcall, "consul:dc1:10.0.0.5:orders-2", "active").await;
    // It gets each direction when that lock ends. If `web-1` ended before, its copy would stay, as after a loss of data.
    rollcall.post("/api/services/web-1/heartbeat", &json!({ "status": "degraded" })).await.ok();
    has_check(consul, "web", "warning", "service:").await;

    // No copy was copied back.
    has_ids(rollcall, &[COPY_OF_ORDERS, "consul:dc1:10.0.0.5:orders-2", "web-1"]).await;
    has_ids(consul, &["orders-1", "orders-2", COPY_OF_WEB]).await;
    put(consul, "/v1/agent/service/deregister/orders-2", &Value::Null).await;
    has_ids(rollcall, &[COPY_OF_ORDERS, "web-1"]).await;
    rollcall.delete("/api/services/web-1").await.ok();
    has_ids(consul, &["orders-1"]).await;

    // Copies outlive the last process. An operator can remove them.
    second.signal(Signal::TERM);
    assert!(second.wait_for_exit(DEADLINE).await.success());
    has_ids(rollcall, &[COPY_OF_ORDERS]).await;
    let removed = succeeds(registries.command(&["--remove"]));
    assert!(removed.starts_with(&format!("remove  rollcall  {COPY_OF_ORDERS}")), "{removed}");
    has_ids(rollcall, &[]).await;
    has_ids(consul, &["orders-1"]).await;
}

#[tokio::test]
async fn copies_stay_while_a_registry_is_down_or_has_lost_its_data() {
    let mut registries = Registries::start().await;
    for id in ["orders-1", "orders-2"] {
        register_in_consul(registries.consul(), id).await;
    }
    let copies = [COPY_OF_ORDERS, "consul:dc1:10.0.0.5:orders-2"];
    let (_process, output) = registries.copy("process");
    has_ids(registries.rollcall(), &copies).await;

    let consul = &mut registries.consul.nodes[0];
    consul.kill9();
    says(&output, "all copies in rollcall stay as they are").await;
    let (empty, peer_address) = (consul.data_dir().with_file_name("empty"), consul.peer_address());
    consul.start_on(&empty, &peer_address);
    consul.ready(DEADLINE).await;
    says(&output, "may have lost its data").await;
    has_ids(registries.rollcall(), &copies).await;

    // Its instances come back one after another.
    register_in_consul(registries.consul(), "orders-3").await;
    has_status(registries.rollcall(), "consul:dc1:10.0.0.5:orders-3", "active").await;
    has_ids(registries.rollcall(), &[copies[0], copies[1], "consul:dc1:10.0.0.5:orders-3"]).await;

    // A restored registry lacks what was registered after the backup, but it has the locks.
    let is_copied = async |id: &str, service: &str| {
        let original = json!({"id": id, "name": service, "url": "http://10.0.0.7:9000", "ttl_ms": 3_600_000});
        registries.rollcall().post("/api/services/register", &original).await.ok();
        has_check(registries.consul(), service, "passing", "service:").await;
    };
    is_copied("kept-1", "kept").await;
    let (backup, mut command) = (registries.rollcall.directory().join("registry.backup"), rollcall());
    let endpoint = registries.rollcall.nodes[0].client_address();
    command.args(["--endpoint", &endpoint, "cluster", "backup"]).arg(&backup);
    succeeds(command);
    is_copied("web-1", "web").await;
    let node = &mut registries.rollcall.nodes[0];
    node.kill9();
    let (restored, peer_address) = (node.data_dir().with_file_name("restored"), node.peer_address());
    let mut command = rollcall();
    command.args(["cluster", "restore"]).arg(&backup).arg("--data-dir").arg(&restored);
    command.args(["--advertise", &node.client_address(), "--peer-advertise", &peer_address]);
    succeeds(command);
    node.start_on(&restored, &peer_address);
    node.ready(DEADLINE).await;
    says(&output, "missing at rollcall:default").await;
    has_check(registries.consul(), "web", "passing", "service:").await;
}

#[test]
fn command_says_why_it_cannot_begin() {
    let port = Port::reserve();
    let closed = format!("http://{}", port.address());
    let cases = [
        (closed.as_str(), 6, "is a Consul agent running there?"),
        ("ftp://127.0.0.1", 2, "the scheme is neither https nor http"),
        ("http://127.0.0.1?token=x", 2, "it has a query"),
    ];
    for (url, code, text) in cases {
        let output = command(&port.address(), url, &["--dry-run"]).output().expect("the program starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && error.contains(text), "{url}: {:?} {error}", output.status);
    }
}

#[tokio::test]
async fn consul_gets_the_services_of_files_too() {
    let registries = Registries::start().await;
    let (file, mut files) = (registries.rollcall.directory().join("db.hcl"), Process::default());
    std::fs::write(&file, r#"service { name = "db", address = "10.0.0.5", port = 5432 }"#).expect("a file");
    let mut command = rollcall();
    command
        .args(["--endpoint", &registries.rollcall.nodes[0].client_address(), "sync", "files", "--source", "m"])
        .arg(&file);
    files.start(command, &file.with_extension("log"));
    let _copying = registries.copy("copy.log");
    has_ids(registries.consul(), &["rollcall:default:files:m:db"]).await;
    has_check(registries.consul(), "db", "passing", "").await;
    assert_eq!(succeeds(registries.command(&["--dry-run"])), "");
}
