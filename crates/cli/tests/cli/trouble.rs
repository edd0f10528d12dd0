//! What an operator is told, with a real node.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

const TOKEN_FILE: &str = "admin.token";

pub(crate) struct Node {
    address: String,
    directory: TempDir,
    _process: Running,
    _reserved: TcpListener,
}

impl Node {
    pub(crate) fn start(flags: &[&str]) -> Self {
        Self::start_in(tempfile::tempdir().expect("a directory"), flags)
    }

    fn start_in(directory: TempDir, flags: &[&str]) -> Self {
        let (address, _reserved) = reserve_address();
        let log = std::fs::File::create(directory.path().join("log")).expect("a file");
        let mut serve = rollcall(&["serve", "--bootstrap", "--listen", &address, "--peer-listen", "127.0.0.1:0"]);
        serve.current_dir(&directory).args(["--data-dir", "data"]).args(flags).stdout(Stdio::null()).stderr(log);
        let _process = Running(serve.spawn().expect("the program starts"));
        let node = Self { address, directory, _process, _reserved };
        node.says("cluster wait --ready", "ready");
        node
    }

    fn file(&self, name: impl AsRef<Path>) -> String {
        std::fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = rollcall(&["--endpoint", &self.address]);
        command
            .args(line.split(' '))
            .envs(Some(self.file(TOKEN_FILE)).filter(|it| !it.is_empty()).map(|it| ("ROLLCALL_TOKEN", it)));
        command
    }

    /// Both streams, with single blanks.
    fn output(&self, line: &str) -> String {
        let (_, out, err) = run(&mut self.command(line));
        (out + &err).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    pub(crate) fn says(&self, line: &str, part: &str) -> String {
        let output = self.output(line);
        assert!(output.contains(part), "{line}: `{part}` is not in: {output}");
        output
    }

    fn metrics(&self) -> String {
        let (mut stream, mut response) = (TcpStream::connect(&self.address).expect("a connection"), String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\nhost: localhost\r\n\r\n").expect("sent");
        stream.read_to_string(&mut response).expect("a response");
        response
    }

    pub(crate) fn comes_to_say(&self, line: &str, part: &str) {
        wait_until(&format!("`{line}` says `{part}`"), || self.output(line).contains(part));
    }
}

#[test]
fn new_node_starts_with_its_audit_log_in_its_data_directory() {
    let earlier = r#"{"timestamp":"2026-11-26T14:03:11.412907Z","action":"register"}"#;
    for (file, content) in [("data/audit.jsonl", None), ("data/audit/changes", Some(format!("{earlier}\n")))] {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(file);
        if let Some(content) = content {
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            std::fs::write(&path, content).expect("a file");
        }
        let node = Node::start_in(directory, &["--audit-file", file]);
        node.says("register --id web-1 --name web --url http://a", "registered");
        assert!(node.file(file).contains(r#""id":"web-1""#));
    }
}

#[test]
fn start_without_an_open_port_is_registered_only_while_a_known_service_has_no_instance() {
    let (node, (closed, _reserved)) = (Node::start(&[]), reserve_address());
    let start = |program: &str| format!("run --name web --url http://{closed} -- {program}");
    let starts = || node.output("-o json history --name web").matches("rollcall-starting").count();
    node.output(&start("true"));
    node.says("register --id old --name web --url http://a --ttl 10m", "registered");
    node.output(&start("true"));
    assert_eq!(starts(), 0);

    node.says("deregister old", "old");
    node.output(&start("true"));
    assert_ne!(starts(), 0);
    node.says("discover web", "0 of 0");
    let _slow = Running(node.command(&start("sleep 30")).stderr(Stdio::null()).spawn().expect("it starts"));
    node.comes_to_say("-o json discover web --status error", "rollcall-starting");
}

#[test]
fn operator_of_all_tenants_hears_of_each_one() {
    let node = Node::start(&[]);
    node.says("--tenant shop register --name cart --url http://10.0.0.7:80 --ttl 10m", "registered");
    node.says("--tenant empty register --name stock --url http://10.0.0.8:80 --ttl 1s", "registered");
    node.comes_to_say("tenants", "SERVICES DOWN empty 0 0 0 0 0 0 1: stock shop 1 1 0 0 0 0 0 2 tenants");
    node.says("--tenant * services", "1: stock");
    node.says("--tenant * discover", "`rollcall tenants` lists them all");
    node.says("doctor", "the tenant empty has services that are down (1: stock)");

    let order = "maintenance on --host 10.0.0.7";
    node.says(
        order,
        &format!(
            "cart on this host too, and 1 of 1 instances are still in service: run `rollcall --tenant shop {order}`"
        ),
    );
    node.says(&format!("--tenant shop {order} --force"), "it affects 1 instance");
    assert!(!node.output(order).contains("shop"));
    node.says("maintenance off --host 10.0.0.7", "run `rollcall --tenant shop maintenance off --host 10.0.0.7`");

    for command in ["services", "discover", "get cart"] {
        node.says(&format!("--tenant shpo {command}"), "is its name right?");
    }
    for line in ["--tenant shop discover nothing", "--tenant empty discover"] {
        assert!(!node.output(line).contains("is its name right?"), "{line}");
    }
}

#[test]
fn token_in_use_is_announced_before_it_ends_and_blamed_afterwards() {
    let node = Node::start(&["--auth", "--admin-token-file", TOKEN_FILE, "--metrics-open"]);
    wait_until("the node writes the first token", || node.file(TOKEN_FILE).len() > 80);
    let (_, created, _) = run(&mut node.command("-o json token create --role agent --exact-service web --ttl 1h"));
    let created: Value = serde_json::from_str(&created).expect("JSON");
    let token = created["token"].as_str().expect("a token");
    assert!(!node.output("doctor").contains("ends in"), "no client uses it");

    // A job has finished, and its token is meant to end.
    run(node.command("run --name web --no-wait -- true").env("ROLLCALL_TOKEN", token));
    wait_until("the node has noted the use", || {
        let list: Value = serde_json::from_str(&run(&mut node.command("-o json token list")).1).expect("JSON");
        list["tokens"].as_array().expect("tokens").iter().all(|token| token["last_used_at"].is_string())
    });
    assert!(!node.output("doctor").contains("ends in"));
    assert!(!node.metrics().contains("\nrollcall_token_expiry_timestamp_seconds"));

    let mut program = node.command("run --name web --no-wait --ttl 2s -- sleep infinity");
    let _program = Running(program.env("ROLLCALL_TOKEN", token).stderr(Stdio::null()).spawn().expect("it starts"));
    node.comes_to_say("doctor", "ends in 5");
    let metrics = node.metrics();
    assert!(metrics.contains("\nrollcall_token_expiry_timestamp_seconds"), "{metrics}");

    node.says(&format!("token revoke {}", token.split('-').nth(1).expect("an id")), "revoked");
    node.comes_to_say("get web", "its last instance expired: its token has ended, or was revoked");
    assert!(!node.metrics().contains("\nrollcall_token_expiry_timestamp_seconds"));
}

#[test]
fn doctor_with_the_token_of_a_tenant_says_what_it_needs_and_fails() {
    let node = Node::start(&["--auth", "--admin-token-file", TOKEN_FILE]);
    wait_until("the node writes the first token", || node.file(TOKEN_FILE).len() > 80);
    let (_, created, _) = run(&mut node.command("-o json token create --role admin --tenant default"));
    let created: Value = serde_json::from_str(&created).expect("JSON");
    let token = created["token"].as_str().expect("a token");

    let (code, out, err) = run(node.command("doctor").env("ROLLCALL_TOKEN", token));
    assert_eq!(code, Some(9), "{out}{err}");
    assert!(out.contains("token for all tenants") && !out.contains("nothing to do"), "{out}");
    let (code, out, _) = run(node.command("doctor -o json").env("ROLLCALL_TOKEN", token));
    assert!(code == Some(9) && out.contains(r#""name": "not_checked""#), "{code:?} {out}");
    assert!(!node.output("doctor").contains("incomplete"), "the first token may read everything");
}

#[test]
fn run_generates_an_id_with_the_name_if_that_fits() {
    let (node, long) = (Node::start(&["--name-bytes-max", "36"]), "n".repeat(30));
    for (name, beginning, length) in [("web", "web-", 16), (&*long, "", 36)] {
        let mut program = node.command(&format!("run --name {name} --no-wait -- sleep infinity"));
        let _program = Running(program.stdout(Stdio::null()).spawn().expect("it starts"));
        node.comes_to_say(&format!("discover {name}"), "1 of 1");
        let (_, found, _) = run(&mut node.command(&format!("-o json discover {name}")));
        let found: Value = serde_json::from_str(&found).expect("JSON");
        let id = found["services"][0]["id"].as_str().expect("an id");
        assert!(id.starts_with(beginning) && id.len() == length, "{id}");
        node.says(&format!("deregister {id}"), &format!("`rollcall maintenance on {id}` keeps it out"));
    }
}

#[test]
fn discover_keeps_the_replicas_of_a_service_together() {
    let node = Node::start(&[]);
    for (id, name, url) in [("a", "web", "http://2"), ("b", "db", "http://3"), ("c", "web", "http://1")] {
        node.says(&format!("register --id {id} --name {name} --url {url}.example --version 1.2.3"), "registered");
    }
    let table = node.says("discover", "NAME URL STATUS TYPE VERSION");
    let urls: Vec<_> = table.split(' ').filter_map(|word| word.strip_prefix("http://")).collect();
    assert_eq!(urls, ["3.example", "1.example", "2.example"]);
    let explained = node.says("get web", "the service `web` is offered, with 2 of 2 active");
    assert!(!explained.contains("not found"), "{explained}");
}

#[test]
fn target_that_refuses_connections_is_listed_as_failing_and_names_cannot_reverse_a_line() {
    let node = Node::start(&["--alert-allow", "127.0.0.0/8"]);
    let (closed, _reserved) = reserve_address();
    node.says(&format!("alerts set pager --url http://{closed}/"), "alerts go to pager");
    node.says("alerts list", "no alert yet");
    node.says("register --id x --name a\u{202e}b --url http://a --ttl 1s", "registered");
    node.comes_to_say("alerts list", "fails, with 2 waiting");
    for text in [node.output("services"), node.output("-o json services"), node.output("get x"), node.file("log")] {
        assert!(!text.contains('\u{202e}') && (text.contains("a\u{fffd}b") || text.contains(r"a\u202eb")), "{text}");
    }
    node.says("dismiss x", "this is the id of an instance");
}

#[test]
fn wait_says_what_it_waits_for() {
    let (node, (new, _reserved)) = (Node::start(&[]), reserve_address());
    let said = node.says(
        &format!("--endpoint {new} --timeout 7s cluster wait --ready"),
        &format!("still waiting: http://{new}"),
    );
    assert!(said.contains("if that node is new, see in its log why it has not joined"), "{said}");
}
