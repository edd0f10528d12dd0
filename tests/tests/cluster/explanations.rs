//! The commands say why an instance is down or gone, at any node and to a reader.

use std::process::Command;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use reqwest::Method;
use rollcall_tests::{Cluster, Node, Port, rollcall, succeeds, wait_until};
use serde_json::{Value, json};

use crate::named_members::wait_for_names;

const DEADLINE: Duration = Duration::from_secs(60);

struct User {
    endpoint: String,
    token: Option<String>,
}

impl User {
    fn at(node: &Node) -> Self {
        Self { endpoint: node.client_address(), token: None }
    }

    /// A node with authentication, its administrator and a reader.
    async fn with_tokens(arguments: &[&str]) -> (Cluster, Self, Self) {
        let cluster = Cluster::start_with_auth_in(&std::env::temp_dir(), 1, arguments, false).await;
        let with = |token: &str| Self { token: Some(token.trim().to_owned()), ..Self::at(&cluster.nodes[0]) };
        let admin = with(cluster.token());
        let reader = with(&admin.runs("token create --role reader --tenant default"));
        (cluster, admin, reader)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = rollcall();
        command.args(line.split_whitespace()).args(["--endpoint", &self.endpoint]);
        command.envs(self.token.iter().map(|token| ("ROLLCALL_TOKEN", token)));
        command
    }

    fn runs(&self, line: &str) -> String {
        succeeds(self.command(line))
    }

    /// The URL is that of the node, which has `/livez`.
    fn registers(&self, id: &str, flags: &str) {
        let ttl = if flags.contains("--ttl") { "" } else { "--ttl 10m" };
        self.runs(&format!("register --id {id} --name ocr --url http://{} {ttl} {flags}", self.endpoint));
    }

    /// Repeats a command until it has this exit code, and says all these parts in this order.
    async fn reads(&self, line: &str, code: i32, parts: &[&str]) -> String {
        wait_until(&format!("`{line}` says {parts:?}"), DEADLINE, || async {
            let output = self.command(line).output().expect("the program starts");
            assert!(output.status.success() || output.stdout.is_empty(), "{output:?}");
            let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
            let rest = parts.iter().try_fold(&*text, |rest, part| Some(rest.split_once(part)?.1));
            (output.status.code() == Some(code) && rest.is_some()).then_some(text)
        })
        .await
    }
}

#[tokio::test]
async fn every_node_names_the_finding_and_one_without_quorum_what_it_lacks() {
    let (directory, names) = (tempfile::tempdir().expect("a directory"), ["rc-a", "rc-b", "rc-c"]);
    let mut nodes = names.map(|name| {
        Node::new(directory.path(), name, vec![format!("--node-name={name}"), "--check-allow=127.0.0.1".to_owned()])
    });
    let first = nodes[0].peer_address();
    nodes[0].add_argument("--bootstrap");
    nodes[1..].iter_mut().for_each(|node| node.set_variable("ROLLCALL_JOIN", Some(&first)));
    let cluster = Cluster::resume(directory, nodes.into()).await;
    wait_for_names(&cluster.nodes, &names).await;
    let user = User::at(&cluster.nodes[0]);
    user.registers(
        "a",
        r#"--check /livez --health-check {"path":"/missing","interval_ms":1000,"failures_needed":1}"#,
    );
    for node in &cluster.nodes {
        let parts = [
            "its health check fails: endpoint: HTTP code 404",
            "\nsince ",
            "health_check: error since ",
            "from node rc-",
            "health: passing since ",
            "from node rc-",
        ];
        User::at(node).reads("get a", 0, &parts).await;
    }
    user.registers("b", "");
    user.runs("deregister b");

    cluster.nodes[1..].iter().for_each(Node::stop);
    user.reads("get a", 0, &["health check fails", "\nunknown ", "this node has no leader", "only stale nodes"])
        .await;
    user.reads("get b", 3, &["it was deregistered at "]).await;
    user.reads("services", 0, &["\nocr "]).await;
}

#[tokio::test]
async fn reader_sees_the_cause_that_decides() {
    let (cluster, admin, reader) = User::with_tokens(&["--check-allow", "127.0.0.1"]).await;
    admin.registers("a", "--check /livez --status degraded");
    reader.reads("get a", 0, &["the instance reports degraded\n", "health: passing"]).await;
    admin.registers("b", r#"--health-check {"path":"/livez"}"#);
    admin.runs("checks set none");
    reader.reads("get a", 0, &["the instance reports degraded\n", "health: unchecked", "checks are off"]).await;
    reader.reads("get b", 0, &["\nunknown ", "whether checks are off"]).await;
    admin.runs("heartbeat a --status offline");
    reader.reads("get a", 0, &["the instance reports offline\n"]).await;
    admin.runs("drain a --reason rollout");
    reader.reads("get a", 0, &["an operator ordered a drain: rollout\n"]).await;
    admin.runs("maintenance on a --reason disk");
    reader.reads("get a", 0, &["an operator ordered maintenance: disk\n"]).await;

    let agent = admin.runs("token create --role agent --service *");
    let api = cluster.nodes[0].api.clone().with_token(agent.trim());
    for path in ["register", "maintenance/c?enable=true&reason=upgrade"] {
        let request = api.request(Method::PUT, &format!("/v1/agent/service/{path}"));
        assert_eq!(request.json(&json!({"Name": "c"})).send().await.expect("an answer").status(), 200);
    }
    reader.reads("get c", 0, &["a client ordered maintenance: upgrade\n"]).await;
    reader.reads("get c -o json", 0, &[r#""by": "client""#]).await;
    reader.reads("discover -o json", 0, &[r#""state": "unchecked""#]).await;

    admin.registers("d", "--ttl 1s --reap-after 10m");
    reader
        .reads("get d", 0, &["its lease expired: the last heartbeat was at or before ", "; it is removed at "])
        .await;
    admin.runs("checks reset");
    let closed = Port::reserve();
    let check = format!(r#"--health-check {{"url":"http://{}","renews":true}}"#, closed.address());
    admin.registers("e", &format!("--ttl 2s --reap-after 10m {check}"));
    reader
        .reads("get e", 0, &["its lease expired", "its health check fails: ", "connection refused", "\nsince "])
        .await;
}

#[tokio::test]
async fn check_that_cannot_run_is_no_failure() {
    let cluster = Cluster::start(1).await;
    let user = User::at(&cluster.nodes[0]);
    user.registers("a", r#"--health-check {"interval_ms":1000,"failures_needed":1}"#);
    user.reads("get a", 0, &["active\n", "its health check cannot run: ", "check_allow", "cannot run since"]).await;
}

#[tokio::test]
async fn history_says_why_an_instance_is_gone() {
    let (cluster, admin, reader) = User::with_tokens(&["--history-changes-max", "20"]).await;
    admin.registers("a", "--status error");
    reader.reads("get ocr", 3, &["`rollcall discover --name ocr`"]).await;
    for line in ["maintenance on ocr", "drain ocr", "heartbeat ocr", "deregister ocr"] {
        admin.reads(line, 3, &["`rollcall get ID`"]).await;
    }
    admin.runs("deregister a");
    admin.reads("get a", 3, &["it was deregistered at ", " by token:", "the instance reports error"]).await;
    assert!(!reader.reads("get a", 3, &["it was deregistered at ", "tells operators"]).await.contains("token:"));

    admin.registers("secret", "--visibility private");
    admin.runs("deregister secret");
    let never = reader.reads("get never", 3, &["whole history", "--tenant", "--federated"]).await;
    assert_eq!(reader.reads("get secret", 3, &[]).await, never.replace("never", "secret"));

    admin.registers("b", "--ttl 1s --reap-after 1s");
    reader.reads("get b", 3, &["its lease expired: no heartbeat came for 1 s", "had been offline since"]).await;

    for n in 0..20 {
        cluster.nodes[0].api.register(&format!("web-{n}"), 600_000).await;
    }
    reader.reads("get a", 3, &["history reaches back only to 2"]).await;
}

#[tokio::test]
async fn p10_failed_pick_counts_only_what_the_caller_may_see() {
    let (_cluster, admin, reader) = User::with_tokens(&[]).await;
    admin.runs("tenant create other");
    let states = ["error", "error", "offline", "maintenance --visibility private", "active --tenant other"];
    for (n, state) in states.iter().enumerate() {
        admin.registers(&format!("ocr-{n}"), &format!("--capability scan --status {state}"));
    }
    for pick in ["pick --name ocr", "pick --task scan"] {
        reader.reads(pick, 3, &["; 3 match: 2 error, 1 offline", "`rollcall get ID`"]).await;
        admin.reads(pick, 3, &["; 4 match: 1 maintenance, 2 error, 1 offline"]).await;
        reader.reads(&format!("{pick} --visibility private"), 3, &["; none matches"]).await;
        admin
            .reads(&format!("{pick} --tenant other --exclude ocr-4"), 3, &["without `exclude`, 1 matches: 1 active"])
            .await;
    }
}

#[tokio::test]
async fn services_lists_all_pages_with_the_worst_first() {
    let cluster = Cluster::start(1).await;
    let (user, api) = (User::at(&cluster.nodes[0]), &cluster.nodes[0].api);
    let register = async |n| {
        let service = json!({"name": format!("a{n}"), "url": "urn:a", "ttl_ms": 600_000});
        api.post("/api/services/register", &service).await.ok();
    };
    stream::iter(0..1_000).for_each_concurrent(32, register).await;
    user.registers("a", "--status error");
    user.registers("b", "--tag new");
    let first_row =
        |line| user.runs(line).lines().nth(1).expect("a row").split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(first_row("services"), "ocr 2 1 0 0 1 0 0");
    assert_eq!(first_row("ls --tag new"), "ocr 1 1 0 0 0 0 0");
    let all: Value = serde_json::from_str(&user.runs("list -o json")).expect("JSON");
    assert_eq!((all["groups"].as_array().map(Vec::len), all.get("next_cursor")), (Some(1_001), None));
}

#[tokio::test]
async fn peer_port_is_named_with_and_without_tls() {
    let (plain, secure) = tokio::join!(Cluster::start(1), Cluster::start_with_tls(1));
    let ca = format!("--ca {}", secure.certificates().join("client-ca.pem").display());
    for (cluster, flags, code, cause) in [
        (&plain, "", 1, "this is the peer port"),
        (&secure, "", 1, "this is the peer port"),
        (&secure, &ca, 6, "as the peer port"),
        (&plain, &ca, 6, "speaks no TLS"),
    ] {
        let user = User { endpoint: cluster.nodes[0].peer_address(), token: None };
        for command in ["get a", "cluster status", "deregister a"] {
            user.reads(&format!("{command} {flags}"), code, &[cause, "client port"]).await;
        }
    }
}
