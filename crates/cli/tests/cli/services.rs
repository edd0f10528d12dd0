//! The commands about whole services and hosts, with stubs of nodes.

use serde_json::{Value, json};

use crate::support::{Stub, discovered, problem, rollcall, run, service};

/// Answers by the beginning of the request, and otherwise as a node that lacks the route.
fn node(answers: Vec<(&'static str, Value)>) -> Stub {
    Stub::start(move |line: &str| match answers.iter().find(|(beginning, _)| line.starts_with(*beginning)) {
        Some((_, body)) => (body["status"].as_u64().map_or(200, |status| status as u16), body.clone()),
        None => (404, problem(404, "no_such_route")),
    })
}

#[track_caller]
fn says(stub: &Stub, line: &str, expected: i32, parts: &[&str]) -> String {
    let (code, out, err) = run(rollcall(&["--endpoint", &stub.endpoint]).args(line.split(' ')).env("TZ", "EET-2"));
    let text = (out + &err).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(code, Some(expected), "{line}: {text}");
    for part in parts {
        assert!(text.contains(*part), "{line}: {part} in {text}");
    }
    text
}

/// Each service has one instance, which is in maintenance.
fn groups(names: &[&str]) -> (&'static str, Value) {
    let counts = json!({"active": 0, "degraded": 0, "maintenance": 1, "error": 0, "offline": 0});
    let group = |name: &&str| {
        json!({
            "name": name, "instances": 1, "statuses": counts, "suspects": 0, "versions": [], "zones": [],
            "changed_revision": 3, "changed_at": "T",
        })
    };
    let groups: Vec<_> = names.iter().map(group).collect();
    let page = json!({"groups": groups, "total_count": 1, "services": counts, "instances": counts, "revision": 3});
    ("GET /api/groups", page)
}

fn down() -> (&'static str, Value) {
    let mailer = json!({
        "name": "mailer", "since": "T", "cause": "crash", "detail": "crashed: exit code 1", "service_id": "m",
        "url": "http://a", "revision": 3,
    });
    ("GET /api/down", json!({"services": [mailer], "revision": 3}))
}

fn covered() -> Value {
    let operator = json!({"maintenance": {"since": "T", "filter": {"host": "a"}}});
    json!({"service_id": "web-1", "present": true, "operator": operator, "changed": false, "revision": 3})
}

fn orders() -> (&'static str, Value) {
    let order = json!({"host": "a", "since": "T", "instances": 1, "hidden_services": ["web"]});
    ("GET /api/orders", json!({"orders": [covered()], "filters": [order], "revision": 3}))
}

fn crash() -> (&'static str, Value) {
    let mut instance = service("web-1");
    instance["status"] = json!("error");
    instance["metadata"] = json!({"rollcall-crashed": "exit code 1"});
    let change =
        json!({"update_type": "deregistered", "service": instance, "revision": 3, "timestamp": "T", "changed": {}});
    ("GET /api/changes", json!({"changes": [change], "known_since": "2026-01-02T00:00:00Z", "revision": 3}))
}

#[test]
fn services_that_are_down_or_hidden_come_first() {
    let stub = node(vec![groups(&["db", "web"]), down(), orders()]);
    let rows = "PROBLEM mailer 0 0 0 0 0 0 0 down since T: its last instance crashed: exit code 1 \
                web 1 0 0 1 0 0 0 hidden by the maintenance of host a db 1 0 0 1 0 0 0 no instance is offered 3 services";
    says(&stub, "services", 0, &[rows]);
    says(&stub, "services -o json", 0, &[r#""groups": ["#, r#""down": ["#]);
    let refusing = node(vec![groups(&[]), ("GET /api/down", problem(403, "forbidden"))]);
    says(&refusing, "services", 0, &["which services are down is unknown"]);
}

#[test]
fn get_explains_a_service() {
    let mut hidden = service("web-1");
    hidden["operator"] = covered()["operator"].clone();
    for (line, mut answers, part) in [
        ("get mailer", vec![groups(&[]), down()], "`rollcall dismiss mailer`"),
        ("get web", vec![groups(&[])], "its last one was `web-1` it crashed: exit code 1"),
        ("get web", vec![groups(&["web"]), ("GET /api/services?", discovered(vec![hidden]))], "off --host a`"),
    ] {
        answers.push(("GET /api/services/", problem(404, "not_found")));
        answers.extend([("GET /api/changes?id=", json!({"changes": [], "revision": 3})), crash()]);
        assert!(!says(&node(answers), line, 3, &[part]).contains("whole history"));
    }
}

#[test]
fn orders_with_a_filter_say_what_they_affect() {
    let outcome =
        json!({"changed": false, "instances": 2, "out_of_service": 2, "hidden_services": ["web"], "revision": 3});
    let stub = node(vec![
        ("PUT /api/orders/drain", problem(409, "last_instances")),
        ("PUT /api/orders/maintenance", outcome.clone()),
        ("DELETE /api/orders/maintenance", outcome),
        ("DELETE /api/services/web-1", covered()),
        orders(),
    ]);
    says(&stub, "maintenance on --host a --force", 0, &["affects 2 instances", "no offered instance now: web"]);
    says(&stub, "maintenance off --service web", 0, &["was not ordered", "still keep 2 out", "host a 1 T web"]);
    says(&stub, "maintenance off web-1", 0, &["still covers it; `rollcall maintenance off --host a`"]);
    assert!(!says(&stub, "maintenance list", 0, &["host a"]).contains("web-1"));
    says(&stub, "drain --host a", 4, &["--force"]);
    for line in ["drain", "drain web-1 --host a", "maintenance on --host a --version 1", "dismiss"] {
        says(&stub, line, 2, &[]);
    }
}

#[test]
fn host_reaches_the_node_and_an_old_node_is_named() {
    for command in ["discover", "discover --task x", "pick", "services", "watch", "history"] {
        let stub = node(vec![("GET", problem(400, "invalid_request"))]);
        says(&stub, &format!("{command} --host a"), 1, &[]);
        assert!(stub.requests.try_iter().any(|line| line.contains("host=a")), "{command}");
    }
    for line in ["dismiss web", "maintenance on --host a"] {
        says(&node(Vec::new()), line, 3, &["too old"]);
    }
}

#[test]
fn history_tells_a_start_from_a_failure() {
    let mut instance = service("web-1");
    for (member, value) in [("status", "error"), ("phase", "starting"), ("phase_ends_at", "2026-01-02T00:01:00Z")] {
        instance[member] = json!(value);
    }
    for (at, status) in [("2026-01-02T00:00:01Z", " starting "), ("2026-01-02T00:01:01Z", " error ")] {
        let change =
            json!({"update_type": "updated", "service": instance, "revision": 3, "timestamp": at, "changed": {}});
        says(&node(vec![("GET /api/changes", json!({"changes": [change], "revision": 3}))]), "history", 0, &[status]);
    }
}

#[test]
fn service_without_instances_is_found_by_the_status_error() {
    let stub = node(vec![groups(&[]), down()]);
    says(&stub, "services --status error,offline", 0, &["mailer"]);
    assert!(!says(&stub, "services --status active", 0, &[]).contains("mailer"));
}

#[test]
fn name_and_durations_can_be_typed_as_people_do() {
    let stub = node(vec![("GET /api/services?", discovered(vec![service("web-1")]))]);
    says(&stub, "discover web --max-staleness 2s", 0, &["web-1"]);
    assert!(stub.requests.try_iter().any(|line| line.contains("name=web") && line.contains("max_staleness_ms=2000")));
}

#[test]
fn history_takes_local_times_and_says_where_it_ends() {
    let stub = node(vec![crash()]);
    let line = "history --since 2026-01-01T22:00 --until 2026-01-02T06:00:00Z";
    says(&stub, line, 0, &["it crashed: exit code 1", "reaches back only to 2026-01-02"]);
    stub.until("GET /api/changes?since=2026-01-01T20%3A00%3A00Z&until=2026-01-02T06");
    assert!(!says(&stub, "history --since 12h", 0, &[]).contains("reaches back"));
    for line in ["history --since 2026", "history --since 1h --until 2h"] {
        says(&stub, line, 2, &[]);
    }
}
