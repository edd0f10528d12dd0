//! A command that sets something changes only what it names. The tests have a real node.

use serde_json::{Value, json};

use crate::support::run;
use crate::trouble::Node;

#[track_caller]
fn answer(node: &Node, line: &str) -> Value {
    let (code, out, err) = run(node.command(line).args(["-o", "json"]));
    assert_eq!(code, Some(0), "{line}: {err}");
    serde_json::from_str(&out).expect("JSON")
}

#[test]
fn quota_set_keeps_the_other_limits_and_none_removes_one() {
    let node = Node::start(&[]);
    let limits = |flags: &str| answer(&node, &format!("tenant quota set {flags}"))["limits"].clone();
    limits("--registrations 5 --requests-per-second 1");
    assert_eq!(limits("--watchers 200"), json!({"registrations": 5, "watchers": 200, "requests_per_second": 1}));
    assert_eq!(limits("--requests-per-second none --registrations 0"), json!({"registrations": 0, "watchers": 200}));
    assert_eq!(limits("--registrations none --watchers none"), json!({}));
}

#[test]
fn checks_protection_and_alerts_keep_the_values_that_are_left_out() {
    let node = Node::start(&["--alert-allow", "127.0.0.0/8"]);
    answer(&node, "checks set asked --interval 5s");
    assert_eq!(answer(&node, "checks set all")["interval_ms"], 5_000);

    answer(&node, "protection set --share 0.3 --window 5s --release-per-minute 7 --leases-min 2");
    let rule = json!({"share": 0.5, "window_ms": 5_000, "release_per_minute": 7, "leases_min": 3});
    assert_eq!(answer(&node, "protection set --share 0.5 --leases-min 3")["protection"], rule);

    let (closed, _reserved) = crate::support::reserve();
    answer(&node, &format!("alerts set pager --url {closed}/old --format alertmanager --interval 5m"));
    let target = &answer(&node, &format!("alerts set pager --url {closed}/new"))["target"];
    assert_eq!((&target["format"], &target["interval_ms"]), (&json!("alertmanager"), &json!(300_000)));
}
