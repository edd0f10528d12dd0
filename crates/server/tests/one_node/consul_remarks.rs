//! No text that comes with a failure or a maintenance keeps it from taking effect.

use reqwest::Method;
use serde_json::json;

use crate::consul::Machine;
use crate::node::{Node, answer};

#[tokio::test]
async fn maintenance_begins_with_any_reason() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"Name": "web", "Port": 80})).await;
    for (reason, kept) in [
        ("a%0Ab%00".to_owned(), "a b ".to_owned()),
        ("a%FFb".to_owned(), "a\u{fffd}b".to_owned()),
        ("first&reason=second".to_owned(), "first".to_owned()),
        (format!("x{}", "%C3%A9".repeat(5_000)), format!("x{}", "é".repeat(127))),
    ] {
        for path in ["/agent/service/maintenance/web", "/agent/maintenance"] {
            let begun = machine.put(&format!("{path}?enable=true&reason={reason}")).await;
            assert_eq!(begun.status, 200, "{path}: {begun:?}");
            assert_eq!(machine.instances("web?passing", "").await.len(), 0, "{path}");
            assert_eq!(machine.instances("web", "/Checks/1/Notes").await, [json!(kept)], "{path}");
            assert_eq!(machine.put(&format!("{path}?enable=false&reason={reason}")).await.status, 200);
            assert_eq!(machine.instances("web?passing", "").await.len(), 1, "{path}");
        }
    }
}

#[tokio::test]
async fn failure_counts_with_any_output() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"Name": "web", "Port": 80, "Check": {"TTL": "10m"}})).await;
    // Longer than any body that the node keeps, or even discards.
    let dump = "goroutine 1:\\n".repeat(1_400_000);
    for (output, beginning) in [(dump.as_bytes(), "goroutine 1:\ngoroutine"), (b"a\xff\\ud800", "a\u{fffd}")] {
        assert_eq!(machine.put("/agent/check/pass/service:web").await.status, 200);
        let body = [br#"{"Output": ""#, output, br#"", "Status": "critical"}"#].concat();
        let reported = answer(machine.request(Method::PUT, "/agent/check/update/service:web").body(body)).await;
        assert_eq!(reported.status, 200, "{reported:?}");
        let check = &machine.instances("web", "/Checks/0").await[0];
        assert_eq!(check["Status"], "critical");
        let kept = check["Output"].as_str().expect("a text");
        assert!(kept.starts_with(beginning) && kept.len() <= 4_096, "{kept}");
    }

    let long = "x".repeat(100_000);
    let check = json!({"CheckID": "db", "ServiceID": "db", "Status": "critical", "Output": long, "Notes": long});
    let external = json!({"Node": "db-1", "Address": "10.0.0.9", "Service": {"Service": "db"}, "Check": check});
    assert_eq!(machine.send("/catalog/register", &external).await.status, 200);
    assert_eq!(machine.instances("db", "/Checks/0/Status").await, ["critical"]);
}

#[tokio::test]
async fn body_within_the_limit_keeps_all_its_notes() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let notes = "n".repeat(8_000);
    machine.register(json!({"Name": "web", "Checks": vec![json!({"TTL": "10m", "Notes": notes}); 6]})).await;
    assert_eq!(machine.instances("web", "/Checks/5/Notes").await, [json!(notes)]);
}
