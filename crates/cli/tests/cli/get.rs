//! `rollcall get`, with stubs of nodes that fail, or are in a rare state.

use serde_json::{Value, json};

use crate::support::{Reply, Stub, problem, rollcall, run, service};

fn with(members: Value) -> Value {
    let mut instance = service("a");
    instance.as_object_mut().expect("an object").extend(members.as_object().cloned().expect("an object"));
    instance
}

fn check(id: &str, state: &str, output: &str) -> Value {
    json!({"id": id, "name": id, "state": state, "output": output, "since": "T"})
}

/// All further requests get the second answer. Without one, they wait for ever.
fn get(instance: Option<Value>, further: Option<(u16, Value)>) -> String {
    let expected = if instance.is_some() { 0 } else { 3 };
    let first = instance.map_or((404, problem(404, "not_found")), |members| (200, with(members)));
    let stub = Stub::start(move |line| {
        let answer = if line == "GET /api/services/a" { Some(first.clone()) } else { further.clone() };
        answer.map_or(Reply::Events { events: String::new(), ends: false }, Reply::from)
    });
    let (code, out, err) = run(&mut rollcall(&["get", "a", "--timeout", "60s", "--endpoint", &stub.endpoint]));
    assert_eq!(code, Some(expected), "{out}{err}");
    out + &err
}

#[track_caller]
fn assert_says(text: &str, part: &str) {
    assert!(text.contains(part), "{part} in {text}");
}

#[test]
fn passing_check_does_not_speak_for_the_others() {
    let latest = json!({"checked_at": "T", "result": "healthy", "in_a_row": 58, "parts": [], "issues": []});
    let instance = json!({
        "status": "error", "reported_status": "active", "status_since": "T", "status_since_or_earlier": true,
        "health": {"verdict": "error", "since": "T"},
        "checks": [check("live", "passing", ""), check("new", "unchecked", ""), check("db", "critical", "a\nb\u{1b}[2J")],
        "check": {
            "id": "live", "type": "http", "interval_ms": 1_000, "prober": 2, "node": "n2", "prober_address": "b:1",
            "latest": latest,
        },
    });
    let expected = "
status        error
because       the check db is critical: a b\u{fffd}[2J
since         T or earlier
check         db: critical since T: a b\u{fffd}[2J
check         new: unchecked since T
check         live: passing since T
reports       active
checks find   error since T
is checked    by http every 1000 ms, from node n2 at b:1
last check    healthy 58 times in a row, at T (only the check live)
";
    assert_says(&get(Some(instance), None), expected);
}

#[test]
fn get_says_why_an_active_instance_gets_no_calls() {
    for url in ["http://0.0.0.0:8000", "http://[::]", "grpc://a:0"] {
        assert_says(&get(Some(json!({"url": url})), None), &format!("the address of {url} is unusable"));
    }
    assert_says(&get(Some(json!({"weight": 0})), None), "its weight is 0");
    assert!(!get(Some(json!({"url": "urn:x"})), None).contains("no calls"));
}

#[test]
fn failed_request_for_details_is_shown_as_unknown() {
    let instance = json!({
        "capabilities": [], "metadata": {"rollcall-copied-from": "files:x"},
        "check": {"type": "tcp", "interval_ms": 1_000, "prober": 2, "prober_address": "b:1"},
    });
    for (further, why) in [(None, "within 2000 ms"), (Some((403, problem(403, "forbidden"))), "403 forbidden")] {
        let text = get(Some(instance.clone()), further.clone());
        // Without capabilities, the values have their leftmost column.
        for part in ["unknown     what its health check finds", "unknown     the state of its source", why] {
            assert_says(&text, part);
        }
        assert_says(&get(None, further), "whether it was registered before is unknown");
    }
}

#[test]
fn results_of_the_unnamed_check_do_not_pass_for_its_verdict() {
    let mut instance = json!({
        "status": "degraded", "reported_status": "active", "health": {"verdict": "degraded", "since": "T"},
        "health_check": {}, "check": {"type": "tcp", "interval_ms": 1_000, "prober": 2, "prober_address": "b:1"},
    });
    let results = |results| Some((200, json!({"service_id": "a", "results": results})));
    assert_says(&get(Some(instance.clone()), results(json!([]))), "the node that runs it now has no result yet");
    instance["checks"] = json!([check("db", "warning", "")]);
    let failure = json!([{"checked_at": "T", "result": "error", "in_a_row": 1, "parts": [], "issues": []}]);
    assert_says(
        &get(Some(instance), results(failure)),
        "warning since T\ncheck         health_check: last result error",
    );
}

#[test]
fn copy_says_when_its_source_is_in_trouble() {
    const LOCK: &str = "rollcall-sync:files:x:rollcall";
    let copy = json!({"metadata": {"rollcall-copied-from": "files:x", "rollcall-machine": "m", "rollcall-pod": ""}});
    let lock = |state| (200, with(json!({"id": LOCK, "metadata": {"place": "", "state": state}})));
    for (lock, next) in [
        (lock(json!({"skipped": [{"kind": "unfit", "what": "no port"}]})), "url "),
        (lock(json!({"skipped": [{"kind": "faulty", "what": "a.hcl"}]})), "sync          partial: a.hcl"),
        (
            lock(json!({"failure": "403", "read_at": "T"})),
            "sync          blind since T, so this copy may be old: 403",
        ),
        ((200, with(json!({"id": LOCK, "suspect": true}))), "sync          stopped"),
        ((404, problem(404, "not_found")), "sync          stopped"),
    ] {
        assert_says(&get(Some(copy.clone()), Some(lock)), &format!("source        files:x, machine m\n{next}"));
    }
}

#[test]
fn suspect_and_stale_copy_of_another_cluster_are_in_doubt() {
    assert_says(&get(Some(json!({"suspect": true})), None), "because       protection from mass expiry keeps it");
    let text = get(Some(json!({"status": "error", "origin": "west", "stale": true, "health_check": {}})), None);
    assert_says(&text, "because       the cluster west reports error\nsource        the cluster west, last heard at");
    assert_says(&text, "so this copy may be old\norigin");
}

#[test]
fn expiry_is_blamed_on_the_lease_or_a_check_only_if_the_history_shows_that() {
    let failing = [check("db", "critical", "\u{1b}")];
    for (instance, expected) in [
        // The `heartbeat` of a removed instance is only the time of its registration.
        (json!({}), "no heartbeat came for 3 s; the last heartbeat was at or before 2026-01-01T00:09:57.000Z"),
        (json!({"checks": failing, "ttl_ms": 1_500}), "because its lease expired: no heartbeat came for 1.5 s"),
        (json!({"metadata": {"rollcall-copied-from": "files:x"}}), "no renewal by `rollcall sync` came"),
        (json!({"checks": failing}), "the check db is critical: \u{fffd}"),
        (json!({"checks": failing, "reap_after_ms": 1}), "because a check failed for too long"),
        (json!({"checks": failing, "ttl_ms": 3_600_000}), "because a check failed for too long"),
    ] {
        let change = json!({
            "update_type": "expired", "service": with(instance), "revision": 4, "timestamp": "2026-01-01T00:10:00Z",
            "changed": {},
        });
        assert_says(&get(None, Some((200, json!({"changes": [change], "revision": 4})))), expected);
    }
}
