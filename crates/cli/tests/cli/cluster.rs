//! `rollcall cluster` and `token reset`, with stubs of nodes.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};

use rollcall_server::offline::FEATURE_LEVEL_MIN;
use rollcall_server::{ADMIN_TOKEN, RESET_REQUEST};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{Running, Stub, problem, rollcall, run, wait_until};

const SECRET: &str = "rcjoin-00000000000000ff-0123456789abcdef";

fn token_info() -> Value {
    json!({
        "id": "00000000000000ff", "role": "learner", "expires_in_ms": 1_800_000, "uses_max": 2, "uses": 1,
        "admitted": ["10.0.0.4:7901"], "created_at": "2026-01-01T00:00:00Z",
    })
}

#[test]
fn join_token_is_only_on_standard_output() {
    let stub = Stub::start(|line| match line {
        "POST /api/cluster/tokens" => {
            let mut created = token_info();
            created["token"] = SECRET.into();
            (201, created)
        }
        "GET /api/cluster/tokens" => (200, json!({ "tokens": [token_info()] })),
        "DELETE /api/cluster/tokens/00000000000000ff" => (200, json!({ "id": "00000000000000ff", "revoked": true })),
        _ => (404, problem(404, "join_token_not_found")),
    });
    let token = |arguments: &[&str]| {
        run(&mut rollcall(&[&["cluster", "join-token", "--endpoint", stub.endpoint.as_str()], arguments].concat()))
    };
    let (code, out, err) = token(&["--ttl", "30m", "--uses", "2", "--learner"]);
    assert_eq!((code, out.as_str()), (Some(0), format!("{SECRET}\n").as_str()), "{err}");
    assert!(err.contains("2 nodes at most, learners only within 30 min 0 s") && !err.contains(SECRET), "{err}");

    let (code, out, _) = token(&["list"]);
    assert_eq!(code, Some(0));
    let expected = "ID                ROLE     LEFT        USED    ADMITTED       MADE\n\
                    00000000000000ff  learner  30 min 0 s  1 of 2  10.0.0.4:7901  2026-01-01T00:00:00Z\n";
    assert_eq!(out, expected);
    for id in [SECRET, "00000000000000ff"] {
        let (code, out, err) = token(&["revoke", id]);
        assert_eq!((code, out.as_str()), (Some(0), "join token 00000000000000ff was revoked\n"), "{err}");
    }
    assert_eq!(token(&["revoke", "1"]).0, Some(3));
    assert!(stub.requests.try_iter().all(|line| !line.contains("0123456789abcdef")));
    // `--ttl` would have no effect on `list`.
    assert_eq!(token(&["--ttl", "30m", "list"]).0, Some(2));
}

#[test]
fn token_reset_prints_the_token_as_text_or_json() {
    let dir = tempfile::tempdir().expect("a directory");
    let (request, token) = (dir.path().join(RESET_REQUEST), dir.path().join(ADMIN_TOKEN));
    for (form, expected) in [("table", "rctoken-1\n"), ("json", "{\n  \"token\": \"rctoken-1\"\n}\n")] {
        let mut reset = rollcall(&["-o", form, "token", "reset", "--data-dir"]);
        reset.arg(dir.path());
        let (code, out, err) = std::thread::scope(|scope| {
            // This thread does what a node does.
            scope.spawn(|| {
                wait_until("the request exists", || request.exists());
                fs::write(&token, "rctoken-1").expect("a file");
                fs::remove_file(&request).expect("the request");
            });
            run(&mut reset)
        });
        assert_eq!((code, out.as_str()), (Some(0), expected), "{err}");
        assert!(!token.exists() && !err.contains("rctoken-1"), "{err}");
    }
}

fn status(revision: u64) -> Value {
    let member = |node_id: u64, feature_level: u64| {
        json!({
            "node_id": node_id, "role": "voter", "api_address": "a:1", "peer_address": "a:2", "reachable": true,
            "applied_index": 7, "lag_entries": 0, "version": "1.0.0", "feature_level": feature_level,
        })
    };
    json!({
        "cluster_id": "c", "epoch": 0, "node_id": 1, "leader_id": 1, "term": 1, "revision": revision,
        "applied_index": 7, "committed_index": 7, "membership_index": 1, "cluster_time_ms": 5, "feature_level": 10,
        "unfinished_upgrade": { "feature_level": 11, "waits_for": [2] },
        "autopilot": {
            "dead_node_removal_ms": 60_000, "voters_min": 3, "learner_stable_ms": 0,
            "findings": [{ "node_id": 2, "silent_ms": 61_000, "kept_because": "voters_min" }],
        },
        "members": [member(1, 11), member(2, 10)],
    })
}

#[test]
fn status_explains_the_feature_level_and_the_autopilot() {
    let stub = Stub::start(|_| (200, status(7)));
    let (code, out, err) = run(&mut rollcall(&["cluster", "status", "--endpoint", &stub.endpoint]));
    assert_eq!(code, Some(0), "{err}");
    assert!(out.contains("feature level  10; the upgrade to 11 waits for node 2 (a)\n"), "{out}");
    assert!(out.contains("autopilot      removes after 60 s out of reach, leaves 3 voters or more\n"), "{out}");
    assert!(out.contains("node 2 (a) is out of reach for 61 s and is kept: too few voters would be left\n"), "{out}");
}

#[test]
fn status_watch_continues_after_an_error() {
    let asked = AtomicU64::new(0);
    let stub = Stub::start(move |_| match asked.fetch_add(1, Ordering::Relaxed) {
        1 => (500, problem(500, "internal")),
        n => (200, status(n)),
    });
    let watch = ["-o", "json", "cluster", "status", "--watch", "--endpoint", &stub.endpoint];
    let mut child = rollcall(&watch).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let stdout = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut running = Running(child);
    let lines: Vec<String> = stdout.lines().take(2).map(|line| line.expect("text")).collect();
    let revisions: Vec<Value> =
        lines.iter().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["revision"].clone()).collect();
    assert_eq!(revisions, [0, 2]);
    kill_process(running.pid(), Signal::INT).expect("it runs");
    assert!(running.0.wait().expect("it ends").success());
}

/// The status of two voters. `reachable` is about the second.
fn two_voters(reachable: bool) -> Value {
    let mut status = status(7);
    status["members"][1]["reachable"] = reachable.into();
    status
}

#[test]
fn dry_run_shows_the_result_and_the_present_state() {
    let stub = Stub::start(|line: &str| match line {
        "GET /api/cluster/status" => (200, two_voters(true)),
        "POST /api/cluster/members?dry_run=true&if_membership=1" => {
            let plan = json!({
                "node_id": null, "leader_id": 1, "membership_index": 1, "voters": [1, 2], "learners": [],
                "newcomer": { "peer_address": "a:3", "role": "voter" }, "quorum_before": 2, "quorum": 2,
                "warnings": [], "dry_run": true,
            });
            (200, plan)
        }
        _ => (404, problem(404, "not_found")),
    });
    let (code, out, err) = run(&mut rollcall(&["cluster", "add", "a:3", "--dry-run", "--endpoint", &stub.endpoint]));
    let expected = "nothing was changed; the result would be: the node at a:3 was added\n\
                    leader    1\n\
                    voters    1, 2, the node at a:3 (now 1, 2)\n\
                    learners  none\n\
                    quorum    2 of 3 (now 2 of 2)\n\
                    names     1 (a), 2 (a)\n";
    assert_eq!((code, out.as_str()), (Some(0), expected), "{err}");
}

#[test]
fn change_without_a_quorum_names_the_silent_voters() {
    let stub = Stub::start(|line: &str| match line {
        "GET /api/cluster/status" => (200, two_voters(false)),
        _ => (503, problem(503, "no_leader")),
    });
    let remove = ["cluster", "remove", "2", "--force", "--timeout", "2s", "--endpoint", &stub.endpoint];
    let (code, out, err) = run(&mut rollcall(&remove));
    assert_eq!((code, out.as_str()), (Some(6), ""), "{err}");
    assert!(err.contains("too few voters answer, 1 of 2 where 2 are needed (silent: 2 (a))"), "{err}");
    assert!(err.contains("rollcall cluster recover"), "{err}");
}

#[test]
fn change_with_an_unknown_outcome_refers_to_the_status() {
    let stub = Stub::start(|line: &str| match line {
        "GET /api/cluster/status" => (200, two_voters(true)),
        _ => (504, problem(504, "outcome_unknown")),
    });
    for change in [&["transfer"][..], &["remove", "2"]] {
        let endpoint = ["--timeout", "2s", "--endpoint", &stub.endpoint];
        let (code, out, err) = run(&mut rollcall(&[&["cluster"], change, &endpoint].concat()));
        assert_eq!((code, out.as_str()), (Some(7), ""), "{err}");
        assert!(err.contains("\n  `rollcall cluster status` shows the result"), "{err}");
        assert!(!err.contains("recover"), "{err}");
    }
}

/// The status with these members. Each has a number, a role and a client address.
fn members(all: &[(u64, &str, &str)]) -> Value {
    let mut status = status(7);
    let member = status["members"][0].take();
    let with = |&(node_id, role, api_address): &(u64, &str, &str)| {
        let mut member = member.clone();
        member["node_id"] = node_id.into();
        member["role"] = role.into();
        member["api_address"] = api_address.into();
        member
    };
    status["members"] = all.iter().map(with).collect();
    status
}

#[test]
fn status_shows_which_node_a_learner_replaces() {
    let stub = Stub::start(|_| {
        let mut status = members(&[(1, "voter", "a:1"), (3, "learner", "a:3"), (4, "voter", "a:4")]);
        status["members"][1]["replaces"] = 1.into();
        // Node 2 is no longer a member.
        status["members"][2]["replaces"] = 2.into();
        (200, status)
    });
    let (code, out, err) = run(&mut rollcall(&["cluster", "status", "--endpoint", &stub.endpoint]));
    assert_eq!(code, Some(0), "{err}");
    assert!(out.contains("3     learner, replaces 1  a:3") && !out.contains("replaces 2"), "{out}");
}

/// Three nodes have reached each other.
fn connections() -> Value {
    json!({"checked": [1, 2, 3], "failures": []})
}

#[test]
fn upgrade_check_says_what_becomes_of_a_cluster_below_the_lowest_level() {
    let (lowest, below) = (FEATURE_LEVEL_MIN.0, FEATURE_LEVEL_MIN.0 - 1);
    // The check asks the members of the previous release for their settings, and none answers here.
    let (silent_address, _port) = crate::support::reserve_address();
    let upgrade = |cluster_level: u64, program_levels: [u64; 3], flags: &[&str]| {
        let mut status = members(&[(1, "voter", "a:1"), (2, "voter", "a:2"), (3, "voter", "a:3")]);
        status["feature_level"] = cluster_level.into();
        for (index, level) in program_levels.into_iter().enumerate() {
            status["members"][index]["feature_level"] = level.into();
            status["members"][index]["api_address"] = silent_address.as_str().into();
        }
        let stub = Stub::start(move |line: &str| match line {
            "GET /api/cluster/status" => (200, status.clone()),
            "GET /api/cluster/connections" if !program_levels.contains(&below) => (200, connections()),
            "GET /api/binding-rules" => (200, json!({"rules": {}})),
            _ => (404, problem(404, "no_such_route")),
        });
        run(rollcall(&["cluster", "upgrade", "--endpoint", &stub.endpoint]).args(flags))
    };
    let names_both_ways = |text: &str| {
        ["older than 0.6 runs at node 2 ", "node by node to 0.6 first", "stop all nodes"].map(|it| text.contains(it))
    };
    for flags in [&["--check"][..], &["--check", "--wait"]] {
        let (code, _, err) = upgrade(below, [lowest, below, lowest], flags);
        assert_eq!((code, names_both_ways(&err)), (Some(4), [true; 3]), "{err}");
    }
    let (code, _, err) = upgrade(lowest, [lowest, below, lowest], &["--check"]);
    assert!(code == Some(4) && err.contains("install this program there now"), "{err}");
    let (code, out, _) = upgrade(below, [lowest, below, lowest], &[]);
    assert_eq!((code, names_both_ways(&out)), (Some(0), [true; 3]), "{out}");

    let note = format!("raises the feature level from {below} to {lowest} by itself");
    let (code, out, err) = upgrade(below, [lowest; 3], &["--check"]);
    assert!(code == Some(0) && out.contains(&note), "{out}{err}");
    let (code, out, err) = upgrade(lowest, [lowest; 3], &["--check"]);
    assert!(code == Some(0) && !out.contains("by itself"), "{out}{err}");
}

#[test]
fn upgrade_is_checked_and_finished() {
    let stub_with = |nodes: &'static [(u64, &'static str, &'static str)]| {
        Stub::start(move |line: &str| match line {
            "GET /api/cluster/status" => (200, members(nodes)),
            "GET /api/cluster/connections" => (200, connections()),
            "POST /api/cluster/upgrade" => {
                (200, json!({ "feature_level": 11, "feature_level_before": 10, "dry_run": false }))
            }
            "POST /api/cluster/upgrade?dry_run=true" => (409, problem(409, "feature_level_too_low")),
            _ => (404, problem(404, "no_such_route")),
        })
    };
    let upgrade = |stub: &Stub, arguments: &[&str]| {
        let endpoint = ["--endpoint", stub.endpoint.as_str()];
        run(&mut rollcall(&[&["cluster", "upgrade"], arguments, &endpoint].concat()))
    };
    let three = stub_with(&[(1, "voter", "a:1"), (2, "voter", "a:2"), (3, "voter", "a:3")]);
    let (code, out, err) = upgrade(&three, &["--check", "--wait"]);
    assert_eq!(code, Some(0), "{err}");
    assert!(out.starts_with("upgrade        the next node may be replaced\n"), "{out}");
    assert!(out.contains("another one runs at node 2 (a), 3 (a), 1 (a)\n"), "the leader is the last one: {out}");

    let two = stub_with(&[(1, "voter", "a:1"), (2, "voter", "a:2")]);
    let (code, out, err) = upgrade(&two, &["--check"]);
    assert_eq!((code, out.as_str()), (Some(4), ""), "{err}");
    assert!(err.contains("2 of 2 voters are needed"), "{err}");
    let (code, out, _) = upgrade(&two, &[]);
    assert!(code == Some(0) && out.contains("2 of 2 voters are needed"), "only --check fails: {out}");
    let (code, _, err) = upgrade(&two, &["--wait", "--timeout", "2s"]);
    assert!(code == Some(7) && err.contains("not ready within 2000 ms"), "{err}");

    let (code, out, err) = upgrade(&three, &["--finish"]);
    let expected = "the cluster is at feature level 11 (was 10); no node can go back to an earlier version\n";
    assert_eq!((code, out.as_str()), (Some(0), expected), "{err}");
    assert_eq!(upgrade(&three, &["--finish", "--dry-run"]).0, Some(4));
    assert_eq!(upgrade(&three, &["--finish", "--check"]).0, Some(2));
}

/// The answer after a node was added, which still has to catch up.
fn added(node_id: u64) -> Value {
    json!({
        "node_id": node_id, "leader_id": 1, "membership_index": 2, "voters": [1], "learners": [node_id],
        "quorum_before": 1, "quorum": 1, "warnings": [], "dry_run": false,
    })
}

#[test]
fn add_does_not_wait_for_the_vote_of_a_learner() {
    let stub = Stub::start(|line: &str| match line {
        "GET /api/cluster/status" => (200, members(&[(1, "voter", "a:1"), (3, "learner", "a:3")])),
        "POST /api/cluster/members?dry_run=true&if_membership=1" => {
            let mut plan = added(3);
            plan["newcomer"] = json!({ "peer_address": "a:4", "role": "learner" });
            (200, plan)
        }
        "POST /api/cluster/members?if_membership=1" => (201, added(3)),
        _ => (404, problem(404, "not_found")),
    });
    let add = ["cluster", "add", "a:4", "--timeout", "20s", "--endpoint", &stub.endpoint];
    let (code, out, err) = run(&mut rollcall(&add));
    assert_eq!(code, Some(0), "{err}");
    assert!(out.starts_with("a (node 3) was added\n") && out.contains("learners  3\n"), "{out}");
}

#[test]
fn successor_of_a_learner_may_be_a_voter() {
    let asked = AtomicU64::new(0);
    let stub = Stub::start(move |line: &str| match line {
        "GET /api/cluster/status" => {
            let second =
                if asked.fetch_add(1, Ordering::Relaxed) == 0 { (2, "learner", "a:2") } else { (3, "voter", "a:3") };
            (200, members(&[(1, "voter", "a:1"), second]))
        }
        "POST /api/cluster/members/2/replace?if_membership=1" => (200, added(3)),
        _ => (404, problem(404, "not_found")),
    });
    let replace = ["cluster", "replace", "2", "a:4", "--timeout", "20s", "--endpoint", &stub.endpoint];
    let (code, out, err) = run(&mut rollcall(&replace));
    assert_eq!(code, Some(0), "{err}");
    assert!(
        out.starts_with("a (node 3) takes the place of a (node 2)\n") && out.contains("voters    1, 3\n"),
        "{out}"
    );
}

#[test]
fn replace_completes_after_the_asked_node_has_left() {
    const NOBODY: &str = "127.0.0.1:1";
    let successor = Stub::start(|_| (200, members(&[(2, "voter", NOBODY)])));
    let address = successor.endpoint.trim_start_matches("http://").to_owned();
    let asked = AtomicU64::new(0);
    let leaving = Stub::start(move |line: &str| match line {
        "GET /api/cluster/status" if asked.fetch_add(1, Ordering::Relaxed) < 2 => {
            (200, members(&[(1, "voter", NOBODY), (2, "learner", address.as_str())]))
        }
        "POST /api/cluster/members/1/replace?if_membership=1" => (200, added(2)),
        _ => (500, problem(500, "internal")),
    });
    let replace = ["cluster", "replace", "1", "a:4", "--timeout", "20s", "--endpoint", &leaving.endpoint];
    let (code, out, err) = run(&mut rollcall(&replace));
    assert_eq!(code, Some(0), "{err}");
    assert!(out.starts_with("a (node 2) takes the place of a (node 1)\n") && out.contains("voters    2\n"), "{out}");
}

#[test]
fn promote_fails_if_the_learner_does_not_catch_up() {
    let stub = Stub::start(|line: &str| match line {
        "GET /api/cluster/status" => {
            let mut status = members(&[(1, "voter", "a:1"), (3, "learner", "a:3")]);
            status["members"][1]["lag_entries"] = 5_000.into();
            (200, status)
        }
        _ => (404, problem(404, "not_found")),
    });
    let promote = ["cluster", "promote", "3", "--timeout", "2s", "--endpoint", &stub.endpoint];
    let (code, out, err) = run(&mut rollcall(&promote));
    assert_eq!((code, out.as_str()), (Some(7), ""), "{err}");
    assert!(err.starts_with("rollcall: not ready within 2000 ms: ") && !err.contains("by itself"), "{err}");
}

#[test]
fn add_completes_the_port_and_recognizes_the_client_port() {
    let stub = Stub::start(|line: &str| match line {
        "GET /api/cluster/status" => (200, two_voters(true)),
        _ => (409, problem(409, "node_unreachable")),
    });
    for (address, said) in [
        ("n5", "add the node at n5:7901"),
        ("fd00::5", "add the node at [fd00::5]:7901"),
        ("n5:7900", "7900 is usually the client port; try the peer port, n5:7901"),
    ] {
        let (code, _, err) = run(&mut rollcall(&["cluster", "add", address, "--endpoint", &stub.endpoint]));
        assert!(code == Some(4) && err.contains(said), "{err}");
    }
}

#[test]
fn keep_leaves_members_of_other_domains_alone() {
    let stub = Stub::start(|line: &str| {
        let mut status = members(&[(1, "voter", "a:1"), (2, "voter", "a:2"), (3, "learner", "a:3")]);
        for (index, address) in ["p-0.east.svc:1", "p-1.east.svc.local:1", "p-0.west.svc:1"].into_iter().enumerate() {
            status["members"][index]["peer_address"] = address.into();
        }
        (200, if line.contains("dry_run=true") { added(1) } else { status })
    });
    let keep = ["cluster", "keep", "p-0", "--domain", "east.svc", "--dry-run", "--endpoint", &stub.endpoint];
    let (code, out, err) = run(&mut rollcall(&keep));
    assert!(code == Some(0) && out.contains("removed  node 2 (p-1 at p-1.east.svc.local:1)\n"), "{out}{err}");
}

#[test]
fn keep_without_a_quorum_fails_unless_all_nodes_stay() {
    let stub = Stub::start(|line: &str| match line {
        "GET /api/cluster/status" => (200, two_voters(false)),
        _ => (503, problem(503, "no_leader")),
    });
    for (before, expected) in [("p-0.svc:7901", 0), ("p-0.svc:7901,p-1.svc:7901", 6)] {
        let keep = ["cluster", "keep", "p-0", "--before", before, "--timeout", "2s", "--endpoint", &stub.endpoint];
        let (code, _, err) = run(&mut rollcall(&keep));
        assert!(code == Some(expected) && err.contains("no_leader"), "{code:?}: {err}");
    }
}
