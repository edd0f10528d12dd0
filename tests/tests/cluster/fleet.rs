//! A varied fleet with readers of every protocol. `scripts/long/overload` runs the overload at full size.

use std::process::Output;
use std::time::Duration;

use rollcall_tests::{Cluster, Node, binary_path, clean_command, wait_until};
use serde_json::{Value, json};

const DNS: &[&str] = &["--dns-listen", "127.0.0.1:0"];

/// Returns the exit code and the report.
async fn fleet(cluster: &Cluster, arguments: &str) -> (Option<i32>, Value) {
    let all = |address: fn(&Node) -> String| cluster.nodes.iter().map(address).collect::<Vec<_>>().join(",");
    // The nodes may run a release that lacks this workload.
    let mut command = clean_command(&binary_path("rollcall", "rollcall", "BENCH_ROLLCALL_BIN"));
    command.args(["bench", "fleet", "-o", "json", "--warm-up", "0s"]).args(arguments.split(' '));
    command.args(["--endpoint", &all(Node::client_address), "--dns", &all(Node::dns_address)]);
    let output = tokio::process::Command::from(command).kill_on_drop(true).output().await;
    let Output { status, stdout, stderr } = output.expect("the program starts");
    let report = serde_json::from_slice(&stdout);
    (status.code(), report.unwrap_or_else(|_| panic!("no report: {}", String::from_utf8_lossy(&stderr))))
}

#[tokio::test]
async fn p15_no_lease_expires_while_readers_overload_the_nodes_and_a_follower_dies() {
    let mut cluster = Cluster::start_with(3, DNS).await;
    let (code, report) =
        fleet(&cluster, "--instances 5000 --canaries 10 --greedy 1500 --kill-follower --duration 24s").await;
    let extra = &report["extra"];
    assert_eq!((&extra["canaries"]["expired"], code), (&json!(0), Some(0)), "{report:#}");

    let had_to_wait = |reader: &Value| reader["refused"] != 0 || reader["latency_p90_us"].as_u64() > Some(1_000_000);
    assert!(extra["readers"].as_object().unwrap().values().any(had_to_wait), "no overload: {report:#}");
    for searcher in ["native_search", "native_pick_by_task", "mcp_find", "ard_search"] {
        let asked =
            ["answered", "refused", "unanswered"].map(|how| extra["readers"][searcher][how].as_u64().unwrap());
        assert!(asked.iter().sum::<u64>() > 1, "{searcher} had no part in the overload: {report:#}");
    }
    let killed = cluster.nodes.iter_mut().find(|node| extra["killed_address"] == node.client_address());
    assert!(killed.expect("a killed node").exit_status().is_some());
}

#[tokio::test]
async fn fleet_uses_every_protocol_and_notices_lost_canaries() {
    let cluster = Cluster::start_with(1, DNS).await;
    let api = &cluster.nodes[0].api;
    let lose_canaries = async {
        let ids = wait_until("the churn has begun", Duration::from_secs(120), || async {
            let changes = api.get("/api/changes?limit=10").await.ok();
            changes["changes"].as_array()?.iter().find(|change| change["update_type"] == "deregistered")?;
            api.ids("").await.ok()
        })
        .await;
        let canary = |end: &str| ids.iter().find(|id| id.ends_with(end)).expect("a canary");
        api.delete(&format!("/api/services/{}", canary("-native-0"))).await.ok();
        // Its next heartbeat makes it passing again, as after a missed TTL.
        api.post(&format!("/api/services/{}/heartbeat", canary("-consul-0")), &json!({"status": "error"})).await.ok();
    };
    let ((code, report), ()) =
        tokio::join!(fleet(&cluster, "--instances 100 --canaries 1 --churn 5 --duration 12s"), lose_canaries);
    let extra = &report["extra"];
    assert_eq!((code, &report["error_examples"]), (Some(1), &json!(["2 of 3 canaries expired"])), "{report:#}");
    assert_eq!(extra["canaries"]["expired_by_protocol"], json!({"native": 1, "consul": 1, "eureka": 0}));
    let readers = extra["readers"].as_object().unwrap();
    assert!(readers.values().all(|reader| reader["answered"] != 0), "{report:#}");
    for protocol in "native consul eureka prometheus envoy dns a2a ard mcp mcp_registry soorma protolink".split(' ') {
        assert!(readers.keys().any(|name| name.starts_with(protocol)), "{protocol}: {report:#}");
    }
    for figure in ["replaced", "loads_reported"] {
        assert!(extra[figure].as_u64() > Some(0), "{figure}: {report:#}");
    }
}
