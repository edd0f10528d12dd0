//! Runs every workload of the load generator against real nodes, with a small load.

use std::process::{Output, Stdio};
use std::time::Duration;

use rollcall_tests::{Api, Cluster, Port, rollcall, succeeds, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// A short window, but long enough for some operations on a slow machine.
const LOOP: &[&str] = &["--sessions", "2", "--duration", "1s", "--warm-up", "100ms"];

/// Much longer than `bench plan` needs to measure all costs.
const CALIBRATION_DEADLINE: Duration = Duration::from_secs(240);

fn command(cluster: &Cluster, work: &str, arguments: &[&str]) -> tokio::process::Command {
    let mut command = tokio::process::Command::from(rollcall());
    command.args(["bench", work, "-o", "json"]).args(arguments);
    for node in &cluster.nodes {
        command.args(["--endpoint", &node.client_address()]);
    }
    let (ca, token) = cluster.credentials();
    command.envs(ca.map(|ca| ("ROLLCALL_CA", ca))).envs(token.map(|token| ("ROLLCALL_TOKEN", token)));
    command.kill_on_drop(true);
    command
}

fn run(cluster: &Cluster, work: &str, arguments: &[&str]) -> impl Future<Output = Output> + use<> {
    let mut command = command(cluster, work, arguments);
    async move { command.output().await.expect("the binary starts") }
}

async fn bench(cluster: &Cluster, work: &str, arguments: &[&str]) -> (Option<i32>, Value) {
    code_and_report(work, run(cluster, work, arguments).await)
}

fn code_and_report(work: &str, Output { status, stdout, stderr }: Output) -> (Option<i32>, Value) {
    let report = serde_json::from_slice(&stdout).unwrap_or_else(|error| {
        panic!("{work}: no report ({error}), {status}: {}", String::from_utf8_lossy(&stderr));
    });
    (status.code(), report)
}

/// Runs a workload, which must have no errors, and returns its report.
async fn bench_without_errors(cluster: &Cluster, work: &str, arguments: &[&str]) -> Value {
    let (code, report) = bench(cluster, work, arguments).await;
    assert_eq!((code, &report["errors"]), (Some(0), &Value::from(0)), "{report:#}");
    assert_eq!((&report["work"], &report["target"]), (&Value::from(work), &Value::from("rollcall")));
    assert!(number(&report["operations"]) > 0.0 && number(&report["latency_us"]["max"]) > 0.0, "{report:#}");
    let labels: Vec<_> = report["nodes"].as_array().expect("nodes").iter().map(|node| &node["label"]).collect();
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| Value::from(node.client_address())).collect();
    assert_eq!(labels, addresses.iter().collect::<Vec<_>>(), "the report must include the process of every node");
    report
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value} is not a number"))
}

#[tokio::test]
async fn workloads_run_without_errors() {
    let cluster = Cluster::start(3).await;
    // Each workload has instances of its own. They share the processors, and most take all time that they get.
    tokio::join!(
        watchers_see_every_change(&cluster),
        instances_are_registered_and_renewed(&cluster),
        instances_are_found(&cluster),
        expiries_are_seen(&cluster),
    );
    plan_is_calibrated_and_checked(&cluster).await;
}

/// No machine keeps up with these rates.
#[tokio::test]
async fn overload_ends_the_run_with_its_cause() {
    let cluster = Cluster::start(1).await;
    for (work, line, cause) in [
        ("hold", "--sessions 1 --instances 100000 --batch 1 --every 1ms --ttl 10s", "late for a whole TTL"),
        ("plan", "--check --duration 1s --instances 800 --every 1ms --lookups 1", "heartbeats were not sent"),
        ("plan", "--check --duration 1s --instances 400 --lookups 2M", "lookups were not sent"),
    ] {
        let Output { status, stdout, stderr } = run(&cluster, work, &Vec::from_iter(line.split(' '))).await;
        let error = String::from_utf8_lossy(&stderr);
        assert!(!status.success() && stdout.is_empty() && error.contains(cause), "{line}: {status}: {error}");
    }
}

/// The last workload kills the leader.
#[tokio::test]
async fn workloads_measure_changes_of_the_leader() {
    let mut cluster = Cluster::start(3).await;
    waiting_clients_of_other_protocols_receive_every_change(&cluster).await;
    transfer_measures_the_gap_of_each_handover(&cluster).await;
    failover_kills_the_leader_and_measures_the_gap(&mut cluster).await;
}

#[tokio::test]
async fn log_and_bench_name_quick_builds() {
    let cluster = Cluster::start(2).await;
    let is_quick = is_quick_build();
    // The second node is no endpoint, but every write waits for it.
    let mut command = tokio::process::Command::from(rollcall());
    command.args([
        "bench",
        "fill",
        "--instances",
        "5",
        "-o",
        "json",
        "--endpoint",
        &cluster.nodes[0].client_address(),
    ]);
    let Output { status, stdout, stderr } = command.output().await.expect("the binary starts");
    let warning = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{warning}");
    assert_eq!(warning.contains("quick build") && warning.contains("the load generator"), is_quick, "{warning}");
    let report: Value = serde_json::from_slice(&stdout).expect("a report");
    for node in &cluster.nodes {
        let name = format!("node {}", node.client_address());
        assert_eq!(warning.contains(&name), is_quick, "{warning}");
        assert_eq!(report["extra"]["quick_builds"].to_string().contains(&name), is_quick, "{report:#}");
        let is_logged = || async { (node.log().contains("this is a quick build") == is_quick).then_some(()) };
        wait_until("the log says which build this is", Duration::from_secs(60), is_logged).await;
    }
}

fn is_quick_build() -> bool {
    succeeds(rollcall().arg("--version")).contains("quick build")
}

fn looped(arguments: &[&'static str]) -> Vec<&'static str> {
    [LOOP, arguments].concat()
}

async fn instances_are_registered_and_renewed(cluster: &Cluster) {
    bench_without_errors(cluster, "register", &looped(&["--metadata-bytes", "500"])).await;
    bench_without_errors(cluster, "heartbeat", &looped(&["--instances", "50", "--node", "followers"])).await;
    let batched = bench_without_errors(cluster, "heartbeat", &looped(&["--instances", "50", "--batch", "20"])).await;
    assert_eq!(number(&batched["items"]), number(&batched["operations"]) * 20.0);

    let filled = bench_without_errors(cluster, "fill", &["--sessions", "2", "--instances", "50"]).await;
    assert_eq!(number(&filled["operations"]), 50.0);
    let held = looped(&["--instances", "45", "--batch", "10", "--every", "1s", "--ttl", "60s"]);
    let held = bench_without_errors(cluster, "hold", &held).await;
    assert_eq!((&held["extra"]["lapsed"], number(&held["extra"]["present_at_end"])), (&Value::from(0), 45.0));
}

async fn instances_are_found(cluster: &Cluster) {
    let paced = looped(&["--instances", "20", "--rate", "100", "--consistency", "linearizable"]);
    let paced = bench_without_errors(cluster, "lookup", &paced).await;
    // 100 in the second, and up to 10 that were planned for the warm-up but began late.
    assert!(number(&paced["operations"]) <= 112.0, "{paced:#}");
    assert_eq!(paced["parameters"]["latency_from"], "planned begin");

    let spread = bench_without_errors(cluster, "lookup", &looped(&["--instances", "5", "--services", "3"])).await;
    assert_eq!(spread["parameters"]["services"], 3);

    let compressed = bench_without_errors(cluster, "lookup", &looped(&["--instances", "20", "--compressed"])).await;
    let [short, long] = [&compressed, &paced].map(|report| number(&report["extra"]["answer_bytes"]));
    assert!(0.0 < short && 4.0 * short < long, "{long} bytes became {short}");

    let queried = bench_without_errors(cluster, "query", &looped(&["--instances", "50", "--hits", "5"])).await;
    assert!(number(&queried["extra"]["search_time_us"]["max"]) > 0.0, "{queried:#}");
    let mixed =
        looped(&["--instances", "50", "--hits", "5", "--heartbeat", "40", "--register", "10", "--node", "leader"]);
    let mixed = bench_without_errors(cluster, "mixed", &mixed).await;
    assert!(number(&mixed["extra"]["kinds"]["heartbeat"]["operations"]) > 0.0, "{mixed:#}");
}

async fn expiries_are_seen(cluster: &Cluster) {
    let expired = bench_without_errors(cluster, "watch-expiry", &["--instances", "50", "--ttl", "5s"]).await;
    assert_eq!((&expired["extra"]["early"], number(&expired["operations"])), (&Value::from(0), 150.0));
    assert_eq!(expired["extra"]["by_node"].as_object().map(serde_json::Map::len), Some(3));

    let beside = ["--instances", "50", "--ttl", "5s", "--writes", "50"];
    let expired = bench_without_errors(cluster, "expiry", &beside).await;
    assert_eq!((&expired["extra"]["early"], number(&expired["items"])), (&Value::from(0), 150.0));
    assert_eq!(expired["extra"]["by_node"].as_object().map(serde_json::Map::len), Some(3));
    assert!(number(&expired["extra"]["other_writes"]["before"]["latency_us"]["p99"]) > 0.0, "{expired:#}");
}

async fn plan_is_calibrated_and_checked(cluster: &Cluster) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("costs.json").display().to_string();
    // Several renewals fit into the TTL, so no lease expires if the machine is busy for a moment.
    let load = ["--instances", "400", "--ttl", "6s", "--every", "1s", "--batch", "100", "--lookups", "20"];
    let load = [&load[..], &["--duration", "1s"]].concat();
    let calibrate = format!("--calibrate={file}");
    let calibrate = [&load[..], &[calibrate.as_str()]].concat();
    let plan = wait_until("each cost is measured above zero", CALIBRATION_DEADLINE, || async {
        let Output { status, stdout, stderr } = run(cluster, "plan", &calibrate).await;
        let error = String::from_utf8_lossy(&stderr);
        // On a busy machine, such short measurements can contradict each other. The program then gives no plan.
        if error.contains("contradict each other") {
            return None;
        }
        assert!(status.success(), "{error}");
        let plan: Value = serde_json::from_slice(&stdout).expect("the plan is JSON");
        // Noise can also hide a cost, which is a difference of measurements.
        let costs = ["entry", "heartbeat", "registration", "lookup", "event"].map(|part| &plan["costs"][part]);
        let has_all = costs.iter().all(|cost| number(&cost["node_us"]) + number(&cost["client_us"]) > 0.0);
        has_all.then_some(plan)
    })
    .await;
    assert!(number(&plan["costs"]["fleet"]["document_bytes"]) > 500.0, "{plan:#}");
    assert!(plan["costs"]["idle_connection_us"].is_number(), "{plan:#}");

    // The exit code depends on how busy the machine is.
    let (_, checked) = bench(cluster, "plan", &[&load[..], &["--check", "--costs", &file]].concat()).await;
    assert_eq!([&plan, &checked].map(|result| result["quick_builds"].is_array()), [is_quick_build(); 2]);
    assert_eq!(std::fs::read_to_string(&file).expect("the costs").contains("quick build"), is_quick_build());
    let comparisons = checked["comparisons"].as_array().expect("a list of comparisons");
    let instances: Vec<_> = comparisons.iter().map(|comparison| number(&comparison["instances"])).collect();
    assert_eq!(instances, [100.0, 200.0, 400.0]);
    for figure in comparisons.iter().flat_map(|comparison| [&comparison["busy_cores"], &comparison["memory_bytes"]]) {
        assert!(number(&figure["planned"]) > 0.0 && number(&figure["measured"]) > 0.0, "{checked:#}");
    }
}

#[tokio::test]
async fn dns_workload_compares_the_cost_with_http() {
    // The reservation is at 127.0.0.1, so the port is free at other addresses of loopback.
    let port = Port::reserve();
    let dns = port.address().replace("127.0.0.1", "127.0.0.2");
    let cluster = Cluster::start_with(1, &["--dns-listen", &dns]).await;
    let report = bench_without_errors(&cluster, "dns", &[LOOP, &["--dns", &dns, "--others", "20"]].concat()).await;
    for figure in ["answers_per_server_cpu_s", "http_answers_per_server_cpu_s", "dns_to_http"] {
        assert!(number(&report["extra"][figure]) > 0.0, "{figure}: {report:#}");
    }
}

async fn watchers_see_every_change(cluster: &Cluster) {
    let window = ["--duration", "1s", "--warm-up", "100ms"];

    let watched = ["--watchers", "7", "--at", "followers", "--sessions", "2", "--rate", "50"];
    let watched = bench_without_errors(cluster, "watch", &[&window[..], &watched].concat()).await;
    assert_eq!(number(&watched["items"]), number(&watched["operations"]) * 7.0);
    let (first, last) = (&watched["extra"]["seen_by_first_us"], &watched["extra"]["seen_by_last_us"]);
    assert!(number(&first["p50"]) <= number(&last["p50"]) && number(&last["max"]) > 0.0, "{watched:#}");
    assert!(number(&last["max"]) <= number(&watched["latency_us"]["max"]) * 1.01, "{watched:#}");

    let idle = ["--watchers", "30", "--instances", "20", "--sessions", "2", "--rate", "100"];
    let idle = bench_without_errors(cluster, "watch-idle", &[&window[..], &idle].concat()).await;
    assert!(idle["extra"]["rss_growth_per_watcher_bytes"].is_number(), "{idle:#}");
    assert!(number(&idle["extra"]["windows"]["changes"]["operations"]) > 0.0, "{idle:#}");
}

async fn waiting_clients_of_other_protocols_receive_every_change(cluster: &Cluster) {
    for protocol in ["consul", "envoy"] {
        let few =
            ["--protocol", protocol, "--clients", "12", "--instances", "30", "--changes", "2", "--quiet", "300ms"];
        let waited = bench_without_errors(cluster, "waiting", &few).await;
        assert_eq!((number(&waited["operations"]), number(&waited["items"])), (2.0, 24.0));
        let extra = &waited["extra"];
        assert_eq!(extra["quiet_requests"], 0);
        assert!(number(&extra["answer_bytes"]) > 30.0 * 10.0, "{waited:#}");
        let changes = extra["changes"].as_array().expect("a list of changes");
        assert_eq!(changes.len(), 2);
        for change in changes {
            let (first, last) = (number(&change["seen_by_first_us"]), number(&change["seen_by_last_us"]));
            assert!(0.0 < first && first <= last, "{waited:#}");
            // Four clients at each of three nodes share an answer.
            let encoded = number(&change["answers_encoded"]);
            assert!((3.0..12.0).contains(&encoded), "{waited:#}");
        }
    }
}

async fn failover_kills_the_leader_and_measures_the_gap(cluster: &mut Cluster) {
    let term = async |cluster: &Cluster| {
        cluster.nodes[0].api.status().await.expect("a status")["term"].as_u64().expect("a term")
    };
    // The workload before this one may have ended during a transfer.
    cluster.ready().await;
    let before = term(cluster).await;
    let (code, report) = bench(cluster, "failover", &["--kill", "--warm-up", "300ms", "--duration", "10s"]).await;
    assert_eq!((code, &report["errors"]), (Some(0), &Value::from(0)), "{report:#}");
    let extra = &report["extra"];
    assert_eq!(extra["acknowledged_and_lost"], 0);
    assert!(number(&extra["longest_gap_ms"]) >= number(&extra["longest_gap_before_kill_ms"]), "{report:#}");
    assert!(number(&extra["first_write_after_kill_ms"]) > 0.0, "{report:#}");

    let killed = cluster.nodes.iter().position(|node| extra["killed_address"] == node.client_address());
    let killed = killed.expect("the address of a node");
    cluster.nodes[killed].kill9();
    cluster.nodes[killed].start();
    cluster.ready().await;
    assert!(term(cluster).await > before, "the killed node was not the leader");
}

async fn transfer_measures_the_gap_of_each_handover(cluster: &Cluster) {
    let window = ["--warm-up", "300ms", "--duration", "4s", "--every", "1s"];
    let (code, report) = bench(cluster, "transfer", &window).await;
    assert_eq!((code, &report["errors"]), (Some(0), &Value::from(0)), "{report:#}");
    let extra = &report["extra"];
    assert!(number(&extra["transfers"]) >= 1.0, "{report:#}");
    assert_eq!(
        extra["gaps_ms"].as_array().map(|gaps| gaps.len() as f64),
        Some(number(&extra["transfers"])),
        "{report:#}"
    );
    assert!(number(&extra["gap_max_ms"]) >= number(&extra["gap_p50_ms"]), "{report:#}");
    assert_eq!(extra["acknowledged_and_lost"], 0);
}

#[tokio::test]
async fn search_measures_recall_from_files_as_people_save_them() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let agents = file("agents.tsv", "name\tdescription\tteam\nSkye\tWeather\tall\nLedger\tPays invoices\tall\n");
    let table = file("a.csv", "\u{feff}Task;Agent\r\n\"weather; now\";Skye\r\npay the weather invoice;Skye\r\n;\r\n");
    let lines =
        file("a.jsonl", "{\"task\": \"invoice\", \"tool\": \"Ledger\"}\n\n{\"task\": \"x\", \"tool\": [\"Skye\"]}");
    for (arguments, expected) in
        [(&["--tasks", &table][..], [50.0, 100.0, 81.5]), (&["--tasks", &lines, "--group-by", "team"], [50.0; 3])]
    {
        let report = bench_without_errors(&cluster, "search", &[arguments, &["--agents", &agents]].concat()).await;
        let figures = ["recall_at_1_percent", "recall_at_5_percent", "ndcg_at_5_percent"];
        assert_eq!(figures.map(|name| number(&report["extra"][name])), expected, "{report:#}");
        assert!(cluster.nodes[0].api.ids("").await.is_ok_and(|ids| ids.is_empty()));
    }
    let some =
        file("c.csv", "task,agent\nweather,Skye\nsend invoices,Ledger\ninvoices,-\npay fines,-\nx,-\ny,Gone\n");
    let report = bench_without_errors(&cluster, "search", &["--tasks", &some, "--agents", &agents]).await;
    let figures = ["recall_at_1_percent", "right_and_confident_percent", "false_confidence_percent"];
    assert_eq!(figures.map(|name| number(&report["extra"][name])), [100.0, 50.0, 25.0], "{report:#}");
    let refused = run(&cluster, "search", &["--tasks", &file("b.csv", "task,agent\r\na,b\r\nc,\r\n")]).await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("line 3 has no text in `agent`"), "{refused:?}");
}

/// Runs 100 agents with their own connections, and returns the exit code and the report.
fn agents(cluster: &Cluster, arguments: &str) -> impl Future<Output = (Option<i32>, Value)> + use<> {
    let arguments = format!("--own-connections --instances 100 --warm-up 0s {arguments}");
    let ended = run(cluster, "fleet", &arguments.split(' ').collect::<Vec<_>>());
    async { code_and_report("fleet", ended.await) }
}

async fn wait_for_churn(api: &Api) {
    wait_until("the churn has begun", Duration::from_secs(120), || async {
        let changes = api.get("/api/changes?limit=100").await.ok();
        changes["changes"].as_array()?.iter().find(|change| change["update_type"] == "deregistered").map(drop)
    })
    .await;
}

#[tokio::test]
async fn agents_with_tls_and_tokens_outlast_their_leader() {
    let mut cluster = Cluster::start_with_auth_in(&std::env::temp_dir(), 3, &[], true).await;
    let leader = cluster.leader().await;
    let api = &cluster.nodes[leader].api;
    let strict = api.request(reqwest::Method::PUT, "/api/access").json(&serde_json::json!({"mode": "strict"}));
    api.send(strict).await.expect("an answer").ok();
    let (code, report) = agents(&cluster, "--kill-leader --ttl 12s --duration 10s --churn 2 --canaries 1").await;
    let (extra, agents) = (&report["extra"], &report["extra"]["agents"]);
    assert_eq!(
        (code, number(&agents["expired"]), number(&extra["tokens_created"])),
        (Some(0), 0.0, 5.0),
        "{report:#}"
    );
    assert!(cluster.nodes[leader].exit_status().is_some(), "{report:#}");
    let [stayed, moved] = ["connected", "connecting"].map(|kind| number(&agents[kind]["heartbeats"]));
    assert!(0.0 < moved && moved < stayed && stayed + moved == number(&report["operations"]), "{report:#}");
    assert!(number(&agents["connections_opened"]) >= 100.0 + moved, "{report:#}");

    let api = &cluster.nodes[(leader + 1) % 3].api;
    wait_until("the fleet and its tokens are gone", Duration::from_secs(60), || async {
        let tokens = api.get("/api/tokens").await.ok();
        let active = tokens["tokens"].as_array()?.iter().filter(|token| token["status"] == "active").count();
        (active == 1 && api.ids("").await.ok()?.iter().all(|id| id.starts_with("canary"))).then_some(())
    })
    .await;
}

#[tokio::test]
async fn agents_outlast_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start(1).await;
    let load = agents(&cluster, "--agents-only --ttl 12s --duration 12s --churn 2");
    let ((code, report), ()) = tokio::join!(load, async {
        wait_for_churn(&cluster.nodes[0].api).await;
        cluster.nodes[0].kill9();
        cluster.nodes[0].start();
    });
    let extra = &report["extra"];
    assert_eq!(code, Some(0), "{report:#}");
    assert_eq!(extra["restarted_nodes"][0]["pid"], cluster.nodes[0].pid(), "{report:#}");
    assert!(number(&extra["agents"]["connections_opened"]) >= 200.0 && extra["readers"].is_null(), "{report:#}");
}

/// Those of Consul come back by their next heartbeat, whose response does not say so.
#[tokio::test]
async fn agents_count_every_lease_that_expires_while_the_generator_is_stopped() {
    let cluster = Cluster::start(1).await;
    let api = &cluster.nodes[0].api;
    // Only the first replacement falls into the run.
    let flags = "--own-connections --agents-only --instances 100 --ttl 6s --duration 8s --churn 0.001";
    let mut command = command(&cluster, "fleet", &flags.split(' ').collect::<Vec<_>>());
    let generator = command.stdout(Stdio::piped()).spawn().expect("the binary starts");
    let pid = generator.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)).expect("it runs");
    wait_for_churn(api).await;
    kill_process(pid, Signal::STOP).expect("it runs");
    let is_empty = || async { api.ids("").await.ok()?.is_empty().then_some(()) };
    wait_until("all leases have expired", Duration::from_secs(60), is_empty).await;
    kill_process(pid, Signal::CONT).expect("it runs");
    let (code, report) = code_and_report("fleet", generator.wait_with_output().await.expect("it ends"));
    assert_eq!((code, number(&report["extra"]["agents"]["expired"])), (Some(1), 100.0), "{report:#}");
}
