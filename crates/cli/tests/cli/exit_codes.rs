use std::cell::RefCell;
use std::io::Write;
use std::net::TcpListener;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::{Running, Stub, discovered, node, problem, reserve, rollcall, run, service, wait_until};

#[test]
fn discover_prints_a_table_or_json() {
    let stub = Stub::start(|_| (200, discovered(vec![service("web-1")])));
    let (code, out, _) = run(rollcall(&["discover", "--endpoint", &stub.endpoint]).env("RUST_BACKTRACE", "0"));
    assert_eq!(code, Some(0));
    let expected = "NAME  URL       STATUS  TYPE     CAPABILITIES  LEASE LEFT  ID\n\
                    web   http://a  active  service  translate     2.9 s       web-1\n\
                    1 of 1 at revision 3\n";
    assert_eq!(out, expected);

    let (code, out, _) = run(&mut rollcall(&["-o", "json", "discover", "--endpoint", &stub.endpoint]));
    assert_eq!(code, Some(0));
    let json: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(json["services"][0]["id"], "web-1");
}

#[test]
fn refused_request_has_its_exit_code() {
    let refusals = [
        (400, "invalid_request", 1),
        (401, "unauthenticated", 5),
        (403, "unknown_tenant", 5),
        (404, "not_found", 3),
        (409, "lease_superseded", 4),
        (412, "precondition_failed", 4),
        (503, "no_leader", 6),
        (504, "revision_not_reached", 7),
    ];
    for (status, word, expected) in refusals {
        let stub = Stub::start(move |_| (status, problem(status, word)));
        let (code, out, err) = run(&mut rollcall(&["get", "web-1", "--endpoint", &stub.endpoint, "--timeout", "2s"]));
        assert_eq!((code, out.as_str()), (Some(expected), ""), "{status}: {err}");
        assert!(err.starts_with(&format!("rollcall: get `web-1`: not now ({status} {word})\n")), "{err}");
    }
}

#[test]
fn stopped_node_is_unavailable_and_silent_node_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let silent = format!("http://{}", listener.local_addr().expect("an address"));
    let status =
        |endpoint: &str| run(&mut rollcall(&["cluster", "status", "--endpoint", endpoint, "--timeout", "2s"]));
    let (code, _, err) = status(&silent);
    assert_eq!(code, Some(7), "{err}");
    let (stopped, _reserved) = reserve();
    let (code, _, err) = status(&stopped);
    assert_eq!(code, Some(6), "{err}");
    assert!(err.contains("--endpoint"), "the next step is named: {err}");
}

#[test]
fn dev_reports_a_port_in_use() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("an address").port().to_string();
    let directory = tempfile::tempdir().expect("a directory");
    let (code, out, err) = run(rollcall(&["dev", "--port", &port, "--data-dir"]).arg(directory.path()));
    assert_eq!((code, out.as_str()), (Some(1), ""), "{err}");
    assert!(err.contains("choose others with --port, and another --data-dir"), "{err}");
}

#[test]
fn cluster_wait_times_out_with_the_reason() {
    let stub = Stub::start(|_| (503, problem(503, "not_ready")));
    let arguments = ["cluster", "wait", "--ready", "--endpoint", &stub.endpoint, "--timeout", "2s"];
    let (code, _, err) = run(&mut rollcall(&arguments));
    assert_eq!(code, Some(7));
    assert!(err.contains("answers 503"), "{err}");
}

#[test]
fn invalid_command_line_is_a_usage_error() {
    let wrong: &[&[&str]] = &[
        &["frobnicate"],
        &["discover", "--no-such-flag"],
        &["discover", "--limit", "-1"],
        &["watch", "--limit", "3"],
        &["watch", "--from-revision", "a"],
        &["get"],
        &["get", ""],
        &["cluster", "wait"],
        &["cluster", "backup"],
        &["cluster", "verify"],
        &["cluster", "restore", "f"],
        &["cluster", "recover"],
        &["cluster", "recover", "--data-dir", "d", "--dry-run", "--yes"],
        &["register"],
        &["register", "-", "--", "true"],
        &["discover", "--timeout", "0"],
        &["discover", "--endpoint", "http://127.0.0.1:1", "--tenant", "a\nb"],
        &["-o", "xml", "discover"],
        &["completions", "tcl"],
        &["bench"],
        &["bench", "register", "--duration", "0"],
        &["bench", "heartbeat", "--instances", "5", "--batch", "6"],
        &["bench", "mixed", "--heartbeat", "-1"],
        &["bench", "hold", "--ttl", "10s", "--every", "5s"],
        &["bench", "plan", "--instances", "10X"],
        &["bench", "plan", "--instances", "0"],
        &["bench", "plan", "--ttl", "10s", "--every", "10s"],
        &["bench", "plan", "--costs", "a.json", "--calibrate"],
        &["serve"],
    ];
    for arguments in wrong {
        let (code, out, err) = run(&mut rollcall(arguments));
        assert_eq!((code, out.as_str()), (Some(2), ""), "{arguments:?}: {err}");
        assert!(!err.is_empty(), "{arguments:?}");
    }
}

#[test]
fn register_reads_standard_input_or_flags() {
    let stub = node();
    let mut child = rollcall(&["register", "-", "--endpoint", &stub.endpoint])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(br#"{"name": "web", "url": "http://a"}"#).expect("it reads");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(output.stdout, b"registered web-1 at revision 3, lease 3 for 3000 ms\n");

    let arguments = ["register", "--name", "web", "--url", "http://a", "--endpoint", &stub.endpoint];
    assert_eq!(run(&mut rollcall(&arguments)).0, Some(0));
}

#[test]
fn invalid_json_is_reported_with_its_position() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("web.json");
    std::fs::write(&file, "{\"name\": }").expect("a file");
    let (code, _, err) = run(&mut rollcall(&["register", file.to_str().expect("a path")]));
    assert_eq!(code, Some(1));
    assert!(err.contains("line 1 column 10"), "{err}");
}

#[test]
fn every_shell_has_completions() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let (code, out, _) = run(&mut rollcall(&["completions", shell]));
        assert_eq!(code, Some(0), "{shell}");
        assert!(out.contains("deregister"), "{shell}");
    }
}

#[test]
fn closed_standard_output_is_no_failure() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let status = rollcall(&["completions", "bash"]).stdout(writer).status().expect("the program starts");
    assert_eq!(status.code(), Some(0));
}

/// A node that accepts registrations, and then has no such lease when a heartbeat arrives.
fn forgetful(line: &str) -> (u16, Value) {
    if line.ends_with("/api/cluster/status") {
        let status = json!({
            "cluster_id": "c", "epoch": 0, "node_id": 1, "leader_id": 1, "term": 1, "revision": 0, "applied_index": 1,
            "committed_index": 1, "cluster_time_ms": 0, "members": [],
        });
        return (200, status);
    }
    if line.ends_with("/api/services/register") {
        return (201, json!({"lease": {"id": 7}}));
    }
    (404, problem(404, "lease_not_found"))
}

#[test]
fn bench_with_errors_prints_its_report_and_exits_with_1() {
    let stub = Stub::start(forgetful);
    let arguments = ["bench", "heartbeat", "--sessions", "1", "--instances", "1", "--duration", "1s", "-o", "json"];
    let arguments = [&arguments[..], &["--warm-up", "0", "--endpoint", &stub.endpoint]].concat();
    let (code, out, err) = run(&mut rollcall(&arguments));
    assert_eq!(code, Some(1), "{err}");
    let report: Value = serde_json::from_str(&out).expect("JSON");
    assert!(report["errors"].as_u64() > Some(0), "{report:#}");
    assert_eq!(report["error_examples"], json!(["not now (404 lease_not_found)"]));

    let (code, _, err) = run(&mut rollcall(&[&arguments[..], &["--tolerate-errors"]].concat()));
    assert_eq!(code, Some(0), "{err}");
}

#[test]
fn bench_plan_needs_only_a_load_and_takes_costs_from_a_file() {
    let load = ["bench", "plan", "--instances", "10M", "--ttl", "30s"];
    let (code, out, err) = run(&mut rollcall(&load));
    assert!(code == Some(0) && out.starts_with("EACH NODE") && out.contains("first limit"), "{out}{err}");

    let load = [&load[..], &["-o", "json"]].concat();
    let (_, built_in, _) = run(&mut rollcall(&load));
    let plan: Value = serde_json::from_str(&built_in).expect("JSON");
    assert_eq!(plan["load"]["renewals_per_s"], 1_000_000.0);
    let directory = tempfile::tempdir().expect("a directory");
    let costs = directory.path().join("costs.json");
    let with_costs = |text: &str| {
        std::fs::write(&costs, text).expect("a file");
        run(rollcall(&load).arg("--costs").arg(&costs))
    };
    assert_eq!(with_costs(&plan["costs"].to_string()), (Some(0), built_in, String::new()));
    let (code, out, err) = with_costs("{}");
    assert_eq!((code, out.as_str()), (Some(1), ""), "{err}");
    assert!(err.contains("costs.json") && err.contains("missing field"), "{err}");
}

#[test]
fn failed_calibration_leaves_the_files_as_they_were() {
    let (endpoint, _reserved) = reserve();
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    let calibrate = |name: &str| {
        let file = format!("--calibrate={}", path(name).display());
        run(&mut rollcall(&["bench", "plan", "--instances", "100", &file, "--endpoint", &endpoint]))
    };
    std::fs::write(path("old.json"), "earlier costs").expect("a file");
    std::os::unix::fs::symlink("target.json", path("link.json")).expect("a link");

    for name in ["new.json", "old.json", "link.json"] {
        let (code, _, err) = calibrate(name);
        assert_eq!(code, Some(6), "{name}: {err}");
    }
    assert!(!path("new.json").exists());
    assert_eq!(std::fs::read_to_string(path("old.json")).expect("the file"), "earlier costs");
    assert!(path("link.json").is_symlink() && !path("target.json").exists());

    let (code, _, err) = calibrate("missing/costs.json");
    assert!(code == Some(1) && err.contains("missing/costs.json"), "the path is checked first: {err}");
}

#[test]
fn bench_needs_a_node_and_failover_needs_consent() {
    let (endpoint, _reserved) = reserve();
    for work in ["register", "heartbeat", "lookup", "query", "mixed", "fill", "hold", "expiry"] {
        let (code, out, err) = run(&mut rollcall(&["bench", work, "--endpoint", &endpoint]));
        assert_eq!((code, out.as_str()), (Some(6), ""), "{work}: {err}");
        assert!(err.contains("--endpoint"), "the next step is named: {err}");
    }
    let (code, _, err) = run(&mut rollcall(&["bench", "failover", "--endpoint", &endpoint]));
    assert_eq!(code, Some(2), "{err}");
    let (code, _, err) = run(&mut rollcall(&["bench", "failover", "--kill", "--endpoint", &endpoint]));
    assert_eq!(code, Some(6), "{err}");
}

/// The status of a cluster whose only member leads, and has this address.
fn status_of_one(member: &str) -> Value {
    json!({
        "cluster_id": "c", "epoch": 0, "node_id": 1, "leader_id": 1, "term": 1, "revision": 1, "applied_index": 7,
        "committed_index": 7, "cluster_time_ms": 5, "members": [{
            "node_id": 1, "role": "voter", "api_address": member, "peer_address": member, "reachable": true,
            "applied_index": 7, "lag_entries": 0, "feature_level": 11,
        }],
    })
}

#[test]
fn doctor_fails_if_it_could_check_no_node() {
    let (member, _reserved) = crate::support::reserve_address();
    let status = status_of_one(&member);
    // The first request is for the node, and the second for the cluster.
    let requests = std::cell::Cell::new(0);
    let stub = Stub::start(move |_| match requests.replace(requests.get() + 1) {
        1 => (200, status.clone()),
        _ => (500, problem(500, "internal")),
    });
    let (code, out, err) = run(&mut rollcall(&["cluster", "doctor", "--endpoint", &stub.endpoint]));
    assert!(code == Some(9) && out.contains("no node could be checked"), "{code:?} {out}{err}");
}

#[test]
fn doctor_does_not_wait_for_a_leader_that_was_lost_after_its_status() {
    let (endpoint, listener) = reserve();
    let status = status_of_one(endpoint.trim_start_matches("http://"));
    let stub = Stub::at((endpoint, listener), move |request| match request {
        "GET /api/cluster/status" => (200, status.clone()),
        "GET /api/tokens" => (503, problem(503, "no_leader")),
        _ => (404, problem(404, "not_found")),
    });
    let mut command = rollcall(&["cluster", "doctor", "--timeout", "10m", "--endpoint", &stub.endpoint]);
    let doctor = RefCell::new(Running(command.stdout(Stdio::piped()).spawn().expect("the program starts")));
    stub.until("GET /api/tokens");
    wait_until("the doctor ends", || doctor.borrow_mut().0.try_wait().expect("a child").is_some());
    let report = std::io::read_to_string(doctor.borrow_mut().0.stdout.take().expect("a pipe")).expect("text");
    assert!(report.contains("not checked: the tokens"), "{report}");
}
