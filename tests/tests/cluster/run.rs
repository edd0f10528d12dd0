//! When `rollcall run` offers a program, and which signals it gets.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{Cluster, Port, Process, clean_command, rollcall, wait_until};
use rustix::process::Signal;
use serde_json::Value;

const DEADLINE: Duration = Duration::from_secs(60);

/// The program and its child print their signals. The child ends at SIGTERM, and the program once there is a file `end`.
const SCRIPT: &str = r#"
for signal in HUP QUIT USR1 USR2 INT TERM; do trap "echo program got $signal" $signal; done
(
  trap 'echo child got HUP' HUP
  trap 'sleep 0.2; echo child got TERM; exit' TERM
  echo started
  while [ -e log ]; do sleep 0.05; done
) &
until [ -e end ]; do sleep 0.05; done
echo program ends
exit 7
"#;

const RUN: &str = "run --no-wait --stop-pause 1h";

struct Wrapped<'a> {
    cluster: &'a Cluster,
    process: Process,
    home: tempfile::TempDir,
}

impl<'a> Wrapped<'a> {
    async fn start(cluster: &'a Cluster, mut command: Command, line: &str) -> Self {
        let (mut process, home) = (Process::default(), tempfile::tempdir().expect("a directory"));
        command.args(line.split(' ')).args(["--endpoint", &cluster.nodes[0].client_address()]).current_dir(&home);
        command.args(["--id", "web-1", "--name", "web", "--", "sh", "-c", SCRIPT]);
        process.start(command, &home.path().join("log"));
        let wrapped = Self { cluster, process, home };
        wrapped.says("started").await;
        wrapped
    }

    async fn offered(cluster: &'a Cluster, line: &str) -> Self {
        let wrapped = Self::start(cluster, rollcall(), line).await;
        wrapped.says("registered web-1").await;
        wrapped.is("active").await;
        wrapped
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).expect("the log")
    }

    async fn says(&self, text: &str) {
        wait_until(text, DEADLINE, || async { self.log().contains(text).then_some(()) }).await;
    }

    async fn instance(&self) -> Option<Value> {
        let answer = self.cluster.nodes[0].api.get("/api/services/web-1").await;
        (answer.status != 404).then(|| answer.ok())
    }

    async fn is(&self, status: &str) -> Value {
        wait_until(status, DEADLINE, || async { self.instance().await.filter(|it| it["status"] == status) }).await
    }

    /// The mark of a crash in the latest change, which must be a deregistration.
    async fn crash(&self) -> Value {
        let history = self.cluster.nodes[0].api.get("/api/changes").await.ok();
        assert_eq!(history["changes"][0]["update_type"], "deregistered", "{history}");
        history["changes"][0]["service"]["metadata"]["rollcall-crashed"].clone()
    }

    async fn end(&mut self) -> Option<i32> {
        fs::write(self.home.path().join("end"), "").expect("a file");
        self.process.wait_for_exit(DEADLINE).await.code()
    }
}

#[tokio::test]
async fn program_is_offered_once_its_port_is_open() {
    let (cluster, port) = (Cluster::start(1).await, Port::reserve());
    let web = Wrapped::start(&cluster, rollcall(), &format!("run --port {}", port.number())).await;
    web.says(&format!("still waiting for {}: Connection refused", port.address())).await;
    assert!(web.log().contains("is on loopback") && web.instance().await.is_none(), "{}", web.log());
    let _open = TcpListener::bind(port.address()).expect("the reserved port");
    let instance = web.is("active").await;
    assert_eq!(instance["url"], format!("http://{}", port.address()));
    assert_eq!(instance["ttl_ms"], 10_000);
}

#[tokio::test]
async fn crash_before_the_port_opens_is_reported_but_replaces_no_instance() {
    let (cluster, port) = (Cluster::start(1).await, Port::reserve());
    let line = format!("run --port {}", port.number());
    let mut web = Wrapped::start(&cluster, rollcall(), &line).await;
    assert_eq!(web.end().await, Some(7));
    assert_eq!(web.crash().await, "exit code 7");
    cluster.nodes[0].api.register("web-1", 600_000).await;
    let before = web.is("active").await;
    assert_eq!(Wrapped::start(&cluster, rollcall(), &line).await.end().await, Some(7));
    assert_eq!(web.is("active").await["revision"], before["revision"]);
}

#[tokio::test]
async fn missing_program_is_reported_as_a_crash() {
    let cluster = Cluster::start(1).await;
    let line = format!("{RUN} --endpoint {} --name web -- ./missing", cluster.nodes[0].client_address());
    assert_eq!(rollcall().args(line.split(' ')).output().expect("the program starts").status.code(), Some(1));
    let history = cluster.nodes[0].api.get("/api/changes").await.ok();
    let cause = &history["changes"][0]["service"]["metadata"]["rollcall-crashed"];
    assert!(cause.as_str().is_some_and(|cause| cause.starts_with("cannot start: No such file")), "{history}");
}

#[tokio::test]
async fn port_that_stays_closed_for_a_minute_is_an_error_until_it_opens() {
    let (cluster, port) = (Cluster::start(1).await, Port::reserve());
    let web = Wrapped::start(&cluster, rollcall(), &format!("run --port {}", port.number())).await;
    let late = wait_until("it is registered", DEADLINE * 2, || web.instance()).await;
    assert!(late["status"] == "error" && late["metadata"]["rollcall-reason"].is_string(), "{late}");
    let _open = TcpListener::bind(port.address()).expect("the reserved port");
    assert_eq!(web.is("active").await["metadata"]["rollcall-reason"], Value::Null);
}

#[tokio::test]
async fn sigterm_reaches_the_program_after_the_pause_and_its_group_after_its_end() {
    let cluster = Cluster::start(1).await;
    for second in [Signal::TERM, Signal::INT] {
        let mut web = Wrapped::offered(&cluster, RUN).await;
        web.process.signal(Signal::TERM);
        assert_eq!(web.is("degraded").await["metadata"]["rollcall-stopping"], "true");
        web.process.signal(Signal::HUP);
        web.says("program got HUP").await;
        assert!(!web.log().contains("got TERM"), "{}", web.log());
        web.process.signal(second);
        web.says("program got TERM").await;
        web.is("maintenance").await;
        assert_eq!((web.end().await, web.instance().await), (Some(7), None));
        let log = web.log();
        assert!(log.split_once("program ends").is_some_and(|(_, after)| after.contains("child got TERM")), "{log}");
        assert_eq!(log.matches("program got TERM").count(), 1, "{log}");
    }
}

#[tokio::test]
async fn ctrl_c_stops_without_a_pause() {
    let cluster = Cluster::start(1).await;
    let mut web = Wrapped::offered(&cluster, RUN).await;
    web.process.signal(Signal::INT);
    web.says("program got INT").await;
    web.is("maintenance").await;
    assert_eq!((web.end().await, web.instance().await), (Some(7), None));
    assert_eq!(web.crash().await, Value::Null);
}

#[tokio::test]
async fn reload_signals_reach_the_program_alone() {
    let cluster = Cluster::start(1).await;
    let mut web = Wrapped::offered(&cluster, RUN).await;
    for (signal, name) in
        [(Signal::HUP, "HUP"), (Signal::QUIT, "QUIT"), (Signal::USR1, "USR1"), (Signal::USR2, "USR2")]
    {
        web.process.signal(signal);
        web.says(&format!("program got {name}")).await;
    }
    web.is("active").await;
    assert_eq!(web.end().await, Some(7));
    assert_eq!(web.crash().await, "exit code 7");
    assert!(!web.log().contains("child got HUP"), "{}", web.log());
}

#[tokio::test]
async fn nohup_still_protects_the_program() {
    let (cluster, mut nohup) = (Cluster::start(1).await, clean_command(Path::new("nohup")));
    nohup.arg(rollcall().get_program());
    let web = Wrapped::start(&cluster, nohup, RUN).await;
    web.is("active").await;
    web.process.signal(Signal::HUP);
    web.process.signal(Signal::USR1);
    web.says("program got USR1").await;
    assert!(!web.log().contains("got HUP"), "{}", web.log());
}

#[tokio::test]
async fn instance_that_was_killed_while_it_stopped_is_offered_after_the_same_registration() {
    let cluster = Cluster::start(1).await;
    let content = "--url http://127.0.0.1:1 --ttl 30s";
    let mut old = Wrapped::offered(&cluster, &format!("run --no-wait --stop-pause 0 {content}")).await;
    old.process.signal(Signal::TERM);
    let before = old.is("maintenance").await;
    old.process.kill9();
    // Unlike `rollcall run`, this command adds nothing to the registration, and so renews the old lease.
    let mut register = rollcall();
    register.args(format!("register --keep-alive --id web-1 --name web {content}").split(' '));
    register.args(["--endpoint", &cluster.nodes[0].client_address()]);
    let mut successor = Process::default();
    successor.start(register, &cluster.directory().join("successor"));
    let after = old.is("active").await;
    assert_eq!(after["lease"]["id"], before["lease"]["id"]);
    assert_eq!(after["metadata"]["rollcall-stopping"], "");
}

#[tokio::test]
async fn restart_with_the_same_id_is_a_new_registration() {
    let cluster = Cluster::start(1).await;
    let mut old = Wrapped::offered(&cluster, RUN).await;
    let before = old.is("active").await;
    old.process.kill9();
    assert_ne!(Wrapped::offered(&cluster, RUN).await.is("active").await["lease"]["id"], before["lease"]["id"]);
}

#[tokio::test]
async fn second_start_of_the_same_command_leaves_the_first_in_service() {
    let (cluster, port) = (Cluster::start(1).await, Port::reserve());
    let line = format!("run --port {} --ttl 20s", port.number());
    let _open = TcpListener::bind(port.address()).expect("the reserved port");
    let mut first = Wrapped::offered(&cluster, &line).await;
    let before = first.is("active").await;
    let mut failed = Wrapped::start(&cluster, rollcall(), &line).await;
    failed.says("waiting until the instance web-1").await;
    assert_eq!(failed.end().await, Some(7));
    assert_eq!(first.is("active").await["revision"], before["revision"]);
    // Behind a proxy, the port never closes.
    let successor = Wrapped::start(&cluster, rollcall(), &line).await;
    successor.says("waiting until the instance web-1").await;
    first.process.kill9();
    successor.says("registered web-1").await;
    assert_eq!(successor.is("active").await["created_revision"], before["created_revision"], "it has expired");
}

#[tokio::test]
async fn program_whose_id_was_taken_gets_its_pause_too() {
    let cluster = Cluster::start(1).await;
    let mut web = Wrapped::offered(&cluster, "run --no-wait --stop-pause 200ms").await;
    cluster.nodes[0].api.register("web-1", 600_000).await;
    web.says("program got TERM").await;
    assert!(web.log().contains("stopping the program in 0.2 s"), "{}", web.log());
    assert_eq!(web.end().await, Some(4));
    web.is("active").await;
}

#[tokio::test]
async fn program_stops_while_no_node_answers() {
    let cluster = Cluster::start(1).await;
    let offered = Wrapped::offered(&cluster, "run --no-wait --stop-pause 200ms").await;
    cluster.nodes[0].stop();
    // The second one has no callers, and so needs no pause.
    for mut web in [offered, Wrapped::start(&cluster, rollcall(), RUN).await] {
        web.process.signal(Signal::TERM);
        web.says("program got TERM").await;
        assert_eq!(web.end().await, Some(7));
    }
}

#[test]
fn program_without_an_address_to_wait_for_is_not_started() {
    let nobody = Port::reserve();
    for (flags, cause) in [
        ("--name web", "--port or --url, or --no-wait"),
        ("--name web --url http://0.0.0.0:80", "callers cannot connect"),
        ("--name web --url web:8080", "no host and port"),
        ("--name web --port 0", "--port"),
        ("--port 80", "--name"),
    ] {
        let line = format!("run --endpoint {} {flags} -- echo started", nobody.address());
        let output = rollcall().args(line.split(' ')).output().expect("the program starts");
        assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
        assert_eq!((output.status.code(), output.stdout.len()), (Some(2), 0), "{flags}");
    }
}
