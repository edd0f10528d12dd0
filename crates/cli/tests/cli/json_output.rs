//! `-o json` prints all members of the answers.

use std::process::Stdio;

use serde_json::{Deserializer, Value, json};

use crate::support::{Reply, Running, Stub, answer, discovered, rollcall, service};

const TIME: &str = "2026-01-01T00:00:00Z";

fn with(mut object: Value, more: Value) -> Value {
    object.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    object
}

fn instance() -> Value {
    let check =
        json!({"id": "db", "name": "db", "state": "critical", "output": "503", "since": TIME, "type": "http"});
    with(service("web-1"), json!({"checks": [check], "operator": {"maintenance": {"by": "client", "since": TIME}}}))
}

/// The first values that a command prints.
fn printed(stub: &Stub, line: &str, count: usize) -> Vec<Value> {
    let mut command = rollcall(&["--endpoint", &stub.endpoint, "-o", "json"]);
    let mut running = Running(command.args(line.split(' ')).stdout(Stdio::piped()).spawn().expect("it starts"));
    let values = Deserializer::from_reader(running.0.stdout.take().expect("a pipe")).into_iter();
    values.take(count).map(|value| value.expect("JSON")).collect()
}

#[test]
fn json_output_is_the_whole_response() {
    let found = with(instance(), json!({"score": 9, "weak": true, "matched_skills": []}));
    let search = json!({"search": {"by": "words"}});
    let picked = |service| json!({"service": service, "strategy": "rank", "candidates": 1, "revision": 3});
    let registered = with(answer("POST /register").1, json!({"service": instance(), "warning": "a key"}));
    let orders = json!({"service_id": "web-1", "present": true, "operator": instance()["operator"]});
    let rights = json!({
        "tenant": "*", "role": "admin", "services": ["a"], "verbs": [], "expires_in_ms": null,
        "more_verbs": ["backup"], "exact_services": ["a"], "capabilities": ["c"],
    });
    let token = json!({
        "id": "1", "status": "active", "description": "", "created_by": null, "created_at": TIME, "rotated_at": null,
        "last_used_at": null, "revoked_at": null,
    });
    let token = with(token, rights.clone());
    let issued = with(token.clone(), json!({"token": "secret"}));
    for (line, response, part) in [
        ("get web-1", instance(), ""),
        ("discover", discovered(vec![instance()]), ""),
        ("discover --task x", with(discovered(vec![found.clone()]), search.clone()), ""),
        ("pick", picked(instance()), ""),
        ("pick --task x", with(picked(found), search), ""),
        ("register --name web --url http://a", registered.clone(), ""),
        ("register --name web --url http://a --if-absent", registered.clone(), ""),
        ("register --name web --url http://a --keep-alive", registered.clone(), "/service"),
        ("register --mcp http://a", registered, ""),
        ("maintenance list", json!({"orders": [orders], "revision": 3}), ""),
        ("drain web-1", with(orders, json!({"changed": true, "revision": 3})), ""),
        ("checks show", json!({"scope": "none", "default": false, "enabled": true}), ""),
        ("token create --role admin --tenant default", issued.clone(), ""),
        ("token rotate 1", issued, ""),
        ("token list", json!({"tokens": [token]}), ""),
        ("whoami", with(rights, json!({"auth": true, "principal": "cert:a", "rule": "r"})), ""),
    ] {
        let expected = response.pointer(part).expect("a part").clone();
        assert_eq!(printed(&Stub::start(move |_| (200, response.clone())), line, 1), [expected], "{line}");
    }
}

#[test]
fn json_output_of_a_watch_has_whole_instances() {
    let data = json!({
        "type": "service_update", "update_type": "updated", "service": instance(), "revision": 8, "timestamp": TIME,
    });
    let events =
        ["snapshot", "synced\nid: 0-7", "change\nid: 0-8"].map(|head| format!("event: {head}\ndata: {data}\n\n"));
    let lines = printed(&Stub::start(move |_| Reply::Events { events: events.concat(), ends: false }), "watch", 4);
    assert_eq!([&lines[1]["service"], &lines[3]["service"]], [&instance(); 2]);
}
