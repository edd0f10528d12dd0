//! Metrics, with the alerts and the dashboard that use them, warnings, and log lines.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::node::{Node, answer};
use crate::tls::secured_among_peers;

/// The parsed metrics of a node.
#[derive(Debug, Default)]
struct Metrics {
    types: BTreeMap<String, String>,
    helps: BTreeMap<String, String>,
    units: BTreeMap<String, String>,
    /// By name and labels.
    samples: BTreeMap<String, f64>,
}

impl Metrics {
    async fn read(node: &Node) -> Self {
        let accept = "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5";
        let answer = answer(node.request(Method::GET, "/metrics").header("Accept", accept)).await;
        assert_eq!(answer.status, 200);
        assert!(answer.header("content-type").starts_with("application/openmetrics-text"), "{answer:?}");
        let text = answer.body.as_str().expect("metrics are text");
        assert!(text.ends_with("# EOF\n"), "{text}");
        let mut scrape = Self::default();
        for line in text.lines().filter(|line| *line != "# EOF") {
            match line.strip_prefix("# ").and_then(|line| line.split_once(' ')) {
                Some((word, rest)) => {
                    let (name, rest) = rest.split_once(' ').expect("a name and a text");
                    let section = match word {
                        "HELP" => &mut scrape.helps,
                        "TYPE" => &mut scrape.types,
                        "UNIT" => &mut scrape.units,
                        word => panic!("{word} in {line}"),
                    };
                    assert_eq!(section.insert(name.to_owned(), rest.to_owned()), None, "{line} comes twice");
                }
                None => {
                    let (series, value) = line.rsplit_once(' ').expect("a series and its value");
                    let before = scrape.samples.insert(series.to_owned(), value.parse().expect("a number"));
                    assert_eq!(before, None, "{series} comes twice");
                }
            }
        }
        scrape
    }

    /// Every name that a query may use.
    fn names(&self) -> BTreeSet<String> {
        let of_type = |(name, kind): (&String, &String)| -> Vec<String> {
            match kind.as_str() {
                "counter" => vec![format!("{name}_total")],
                "histogram" => ["bucket", "sum", "count"].map(|part| format!("{name}_{part}")).to_vec(),
                _ => vec![name.clone()],
            }
        };
        self.types.iter().flat_map(of_type).collect()
    }

    fn value(&self, series: &str) -> f64 {
        self.samples.get(series).copied().unwrap_or(0.0)
    }
}

fn name_of(series: &str) -> &str {
    series.split_once('{').map_or(series, |(name, _)| name)
}

pub(crate) fn observability() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster/observability")
}

fn read(name: &str) -> String {
    std::fs::read_to_string(observability().join(name)).expect("a file of the repository")
}

#[tokio::test]
async fn metrics_default_to_the_older_prometheus_format() {
    let node = Node::start().await;
    node.register(json!({"id": "a", "name": "n", "url": "http://a"})).await;
    let names = Metrics::read(&node).await.names();
    let answer = node.get("/metrics").await;
    assert_eq!(answer.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let text = answer.body.as_str().expect("metrics are text");
    let mut declared: Option<(&str, &str)> = None;
    let mut seen = BTreeSet::new();
    for line in text.lines() {
        if let Some(typed) = line.strip_prefix("# TYPE ") {
            declared = typed.split_once(' ');
        } else if !line.starts_with("# HELP ") {
            let name = line.split(['{', ' ']).next().expect("a name");
            let (of, kind) = declared.unwrap_or_else(|| panic!("{line} is not declared"));
            let ending = name.strip_prefix(of).unwrap_or_else(|| panic!("{line} is declared as {of}"));
            assert_eq!(ending.is_empty(), kind != "histogram", "{line} is a {kind}");
            seen.insert(name.to_owned());
        }
    }
    assert!(seen.len() > 50 && seen.is_subset(&names), "{seen:?}");
    assert!(seen.contains("rollcall_refusals_total") || seen.contains("process_cpu_seconds_total"), "{seen:?}");
}

#[tokio::test]
async fn metric_names_follow_prometheus_conventions() {
    let node = Node::start().await;
    node.register(json!({"id": "a", "name": "n", "url": "http://a"})).await;
    node.get("/api/services/none").await;
    let scrape = Metrics::read(&node).await;
    let names = scrape.names();
    assert!(names.len() > 50, "{names:?}");
    for (name, kind) in &scrape.types {
        assert!(name.starts_with("rollcall_") || name.starts_with("process_"), "{name}");
        assert!(name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'), "{name}");
        let help = scrape.helps.get(name).unwrap_or_else(|| panic!("{name} has no help"));
        assert!(help.ends_with('.') && !help.ends_with(".."), "{name}: {help}");
        assert!(["counter", "gauge", "histogram"].contains(&kind.as_str()), "{name} is a {kind}");
        assert!(!name.ends_with("_total"), "{name}: only the samples have this suffix");
        for unit in ["ms", "milliseconds", "minutes", "kib", "mib", "percent"] {
            assert!(!name.split('_').any(|word| word == unit), "{name} is not in a base unit");
        }
        for unit in ["seconds", "bytes", "ratio"] {
            let ends = name.ends_with(&format!("_{unit}"));
            assert_eq!(ends, scrape.units.get(name).is_some_and(|declared| declared == unit), "{name}");
        }
        if name.contains("duration") {
            assert!(name.ends_with("_duration_seconds"), "{name}");
        }
    }
    for series in scrape.samples.keys() {
        assert!(names.contains(name_of(series)) && !series.contains("{}"), "{series}");
        // Prometheus adds the labels that distinguish nodes. Only this tenant is no secret.
        let series = series.replace(r#"tenant="default",service="#, "service=");
        for label in ["instance=", "node=", "tenant=", "id="] {
            assert!(!series.contains(&format!("{{{label}")) && !series.contains(&format!(",{label}")), "{series}");
        }
    }
    let build = scrape.samples.keys().find(|series| series.starts_with("rollcall_build_info{version="));
    assert_eq!(build.map(|series| scrape.value(series)), Some(1.0));
    assert!(scrape.samples.len() < 1_000, "{} series", scrape.samples.len());
}

#[tokio::test]
async fn requests_and_leases_are_counted() {
    let node = Node::start().await;
    let before = Metrics::read(&node).await;
    let brief = json!({"id": "brief", "name": "n", "url": "http://a", "ttl_ms": 1_000});
    assert_eq!(node.register(brief.clone()).await.status, 201);
    assert_eq!(node.register(json!({"id": "kept", "name": "n", "url": "http://a"})).await.status, 201);
    assert_eq!(
        node.register(json!({"id": "kept", "name": "n", "url": "http://b", "ttl_ms": 3_600_000})).await.status,
        200
    );
    assert_eq!(node.post("/api/services/kept/heartbeat", &json!({})).await.status, 200);
    assert_eq!(node.post("/api/services/none/heartbeat", &json!({})).await.code(), "lease_not_found");
    node.until("the instance with the short TTL expires", async || {
        node.get("/api/services/brief").await.status == 404
    })
    .await;
    assert_eq!(node.delete("/api/services/kept").await.status, 200);
    let after = Metrics::read(&node).await;
    let grown = |series: &str| after.value(series) - before.value(series);
    for (series, by) in [
        ("rollcall_registrations_total{result=\"created\"}", 2.0),
        ("rollcall_registrations_total{result=\"replaced\"}", 1.0),
        ("rollcall_renewals_total", 1.0),
        ("rollcall_renewal_margin_ratio_count", 1.0),
        ("rollcall_renewal_margin_ratio_bucket{le=\"0.9\"}", 0.0),
        ("rollcall_renewal_margin_ratio_bucket{le=\"1.0\"}", 1.0),
        ("rollcall_expiries_total", 1.0),
        ("rollcall_deregistrations_total", 1.0),
        ("rollcall_refusals_total{code=\"lease_not_found\"}", 1.0),
        ("rollcall_http_requests_total{route=\"/api/services/register\",method=\"POST\",status=\"2xx\"}", 3.0),
        ("rollcall_http_requests_total{route=\"/api/services/{id}/heartbeat\",method=\"POST\",status=\"4xx\"}", 1.0),
        ("rollcall_http_request_duration_seconds_count{route=\"/api/services/{id}\",method=\"DELETE\"}", 1.0),
    ] {
        assert_eq!(grown(series), by, "{series}");
    }
    for series in [
        "rollcall_log_flush_duration_seconds_count",
        "rollcall_log_flush_duration_seconds_sum",
        "rollcall_commit_duration_seconds_count",
        "rollcall_apply_duration_seconds_count",
        "rollcall_entry_commands_count",
        "rollcall_raft_applied_index",
        "rollcall_cluster_time_seconds",
        "process_cpu_seconds_total",
    ] {
        assert!(grown(series) > 0.0, "{series}");
    }
    for (series, value) in [
        ("rollcall_raft_is_leader", 1.0),
        ("rollcall_raft_leader_known", 1.0),
        ("rollcall_caught_up", 1.0),
        ("rollcall_leader_changes_total", 1.0),
        ("rollcall_raft_members{role=\"voter\"}", 1.0),
        ("rollcall_instances", 0.0),
        // The request for the metrics.
        ("rollcall_http_requests_in_work", 1.0),
    ] {
        assert_eq!(after.value(series), value, "{series}");
    }
    for series in ["rollcall_client_connections", "process_open_fds", "rollcall_data_bytes{store=\"log\"}"] {
        assert!(after.value(series) > 0.0, "{series}");
    }
}

#[tokio::test]
async fn leader_reports_the_lag_of_its_peers() {
    let first = Node::start().await;
    let second = Node::join(&first).await;
    let answers = "rollcall_raft_peer_answers{peer=";
    let scraped = async |node: &Node| Metrics::read(node).await.samples;
    first
        .until("the second is a voter that answers", async || {
            scraped(&first).await.iter().any(|(series, value)| {
                series.starts_with(answers) && series.contains("role=\"voter\"") && *value == 1.0
            })
        })
        .await;
    let at_leader = scraped(&first).await;
    assert!(at_leader.keys().any(|series| series.starts_with("rollcall_raft_peer_lag_entries{peer=")));
    assert!(
        !scraped(&second).await.keys().any(|series| series.contains("peer=")),
        "only the leader has these series"
    );
    assert!(at_leader["rollcall_peer_connections"] > 0.0);
    second.register(json!({"id": "a", "name": "n", "url": "http://a"})).await;
    assert!(scraped(&second).await["rollcall_forward_duration_seconds_count"] >= 1.0);
    first
        .until("the leader knows the clock offset", async || {
            scraped(&first).await["rollcall_clock_offset_seconds"].abs() < 1.0
        })
        .await;
}

/// The names in a text that look like this program's metrics.
fn metrics_in(text: &str) -> BTreeSet<String> {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let words = text.split(|c| !word(c)).filter(|name| name.starts_with("rollcall_") || name.starts_with("process_"));
    words.map(str::to_owned).collect()
}

#[tokio::test]
async fn alerts_and_dashboard_use_existing_metrics() {
    let (node, _certificates) = secured_among_peers().await;
    node.get("/api/services/none").await;
    let there = Metrics::read(&node).await.names();
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).unwrap();
    let mut queries = String::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            queries.push_str(target["expr"].as_str().unwrap());
            queries.push('\n');
        }
    }
    for (file, text) in [("alerts.yml", read("alerts.yml")), ("dashboard.json", queries)] {
        let used = metrics_in(&text);
        assert!(used.len() > 10, "{file} uses {used:?}");
        let missing: Vec<_> = used.difference(&there).collect();
        assert!(missing.is_empty(), "{file} uses {missing:?}, which no node exports");
    }
    let documented = metrics_in(&read("../../docs/reference/metrics.md"));
    let undocumented: Vec<_> = Metrics::read(&node)
        .await
        .types
        .into_iter()
        .map(|(name, kind)| if kind == "counter" { format!("{name}_total") } else { name })
        .filter(|name| !documented.contains(name))
        .collect();
    assert!(undocumented.is_empty(), "docs/reference/metrics.md lacks {undocumented:?}");
}

#[test]
fn every_alert_has_a_runbook() {
    let (alerts, operations) =
        (read("alerts.yml"), std::fs::read_to_string(observability().join("../../docs/OPERATIONS.md")).unwrap());
    let mut lines = alerts.lines().map(str::trim);
    let mut count = 0;
    while let Some(line) = lines.next() {
        let Some(name) = line.strip_prefix("- alert: ") else { continue };
        count += 1;
        assert!(operations.lines().any(|line| line == format!("### {name}")), "no section about {name}");
        let runbook = lines.find(|line| line.starts_with("runbook:")).expect("a runbook for each");
        assert_eq!(runbook, format!("runbook: docs/OPERATIONS.md#{}", name.to_lowercase()));
    }
    assert!(count > 10);
}

#[tokio::test]
async fn readiness_shows_warnings() {
    let node = Node::start().await;
    let known = ["disk_space", "clock_offset", "slow_flush", "filesystem", "open_files"];
    let verbose = node.get("/readyz?verbose").await;
    assert_eq!(verbose.status, 200);
    for warning in verbose.body["warnings"].as_array().into_iter().flatten() {
        assert!(known.contains(&warning["name"].as_str().unwrap()) && warning["detail"].is_string(), "{warning}");
    }
    assert!(node.get("/readyz").await.body["warnings"].is_null());

    // Every Linux has this directory in memory.
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let node = Node::start_in(dir.path()).await;
    node.until("the node warns about the file system", async || {
        let warnings = node.get("/readyz?verbose").await.body["warnings"].clone();
        warnings.as_array().into_iter().flatten().any(|warning| warning["name"] == "filesystem")
    })
    .await;
    node.stop().await.unwrap();
}

/// Captures log lines.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("no thread panicked").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Lines {
    fn slow(&self) -> Vec<Value> {
        self.with_message("a slow request")
    }

    pub(crate) fn with_message(&self, message: &str) -> Vec<Value> {
        let fields = self.all().into_iter().map(|line| line["fields"].clone());
        fields.filter(|fields| fields["message"] == message).collect()
    }

    pub(crate) fn all(&self) -> Vec<Value> {
        let text = String::from_utf8(self.0.lock().expect("no thread panicked").clone()).expect("logs are text");
        text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
    }
}

#[tokio::test]
async fn slow_request_is_logged_with_its_phases() {
    let lines = Lines::default();
    let writer = lines.clone();
    tracing_subscriber::fmt().json().with_writer(move || writer.clone()).init();
    let node = Node::start_with(Settings { slow_ms: Some(50), ..Node::founder() }).await;
    let request = node.request(Method::GET, "/api/services?min_revision=1000000");
    let request = request.header("X-Request-Timeout-Ms", "100").header("X-Request-ID", "r-1");
    assert_eq!(answer(request.header("X-Tenant-ID", "t")).await.code(), "revision_not_reached");
    let slow = lines.slow();
    // On a busy machine, other requests may be slow too.
    let read = slow.iter().find(|line| line["id"] == "r-1").unwrap_or_else(|| panic!("{slow:?}"));
    assert_eq!((&read["route"], &read["tenant"]), (&json!("/api/services"), &json!("t")));
    assert_eq!(read["status"], 504);
    assert!(read["ms"].as_u64().unwrap() >= 100 && read["queue_ms"].is_null(), "{read}");
    // A request that waits because the client asked for it is not slow.
    let poll = node.request(Method::GET, "/api/services?after_revision=0&wait_ms=100").header("X-Request-ID", "r-2");
    assert_eq!(answer(poll).await.status, 200);
    assert!(lines.slow().iter().all(|line| line["id"] != "r-2"));
    node.stop().await.unwrap();

    let node = Node::start_with(Settings { slow_ms: Some(1), ..Node::founder() }).await;
    let write = async |n: usize| node.register(json!({"id": format!("i-{n}"), "name": "n", "url": "http://a"})).await;
    // So many concurrent writes take the disk some time.
    node.until("a write is logged as slow", async || {
        join_all((0..200).map(&write)).await;
        lines.slow().iter().any(|line| line["method"] == "POST")
    })
    .await;
    let slow = lines.slow();
    let write = slow.iter().find(|line| line["method"] == "POST").unwrap();
    let ms = |phase: &str| write[phase].as_u64().unwrap_or_else(|| panic!("{phase} in {write}"));
    assert!(ms("queue_ms") + ms("commit_ms") + ms("apply_ms") <= ms("ms"), "{write}");
    assert!(ms("batch") > 0);
}

#[tokio::test]
async fn log_lines_caused_by_strangers_are_limited() {
    const TIMES: usize = 200;
    let lines = Lines::default();
    let writer = lines.clone();
    // The subscriber is for this thread only. The node runs on it too.
    let subscriber = tracing_subscriber::fmt().json().with_writer(move || writer.clone()).finish();
    let _here = tracing::subscriber::set_default(subscriber);
    let node = Node::start().await;
    let begun = Instant::now();
    let failing = format!("/api/services/{}?min_revision=1000000", "%41".repeat(256));
    let fail = || answer(node.request(Method::GET, &failing).header("X-Request-Timeout-Ms", "1"));
    for failed in join_all((0..TIMES).map(|_| fail())).await {
        assert_eq!(failed.code(), "revision_not_reached");
    }
    let call = async || {
        let mut stranger = TcpStream::connect(&node.peer_address).await.expect("the node listens");
        stranger.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("the node reads");
        let mut answer = String::new();
        stranger.read_to_string(&mut answer).await.expect("the node sends the reason");
    };
    join_all((0..TIMES).map(|_| call())).await;
    // The limit is ten lines a second.
    let most = 10 * (begun.elapsed().as_secs() as usize + 2);
    for message in ["the request failed", "a caller on the peer port is not a node of this version"] {
        let logged = lines.with_message(message);
        assert!((1..=most.min(TIMES - 1)).contains(&logged.len()), "{} of {TIMES}: {message}", logged.len());
        assert!(logged.iter().all(|line| line["path"].as_str().is_none_or(|path| path.len() <= 256)), "{logged:?}");
    }
}

#[tokio::test]
async fn audit_log_has_writes_of_disconnected_clients() {
    let lines = Lines::default();
    let writer = lines.clone();
    // The subscriber is for this thread only. The nodes run on it too.
    let subscriber = tracing_subscriber::fmt().json().with_writer(move || writer.clone()).finish();
    let _here = tracing::subscriber::set_default(subscriber);
    let node = Node::start().await;
    let other = Node::join(&node).await;
    node.until("both vote", async || {
        let status = node.get("/api/cluster/status").await.body;
        let members = status["members"].as_array().map(Vec::as_slice).unwrap_or_default();
        members.len() == 2 && members.iter().all(|member| member["role"] == "voter")
    })
    .await;
    // One of two voters is no quorum, so the write waits.
    other.stop().await.expect("the node stops cleanly");
    node.until("the audit log has the write with an unknown result", async || {
        let request = node.request(Method::POST, "/api/services/register").header("X-Request-ID", "r-1");
        let request = request.json(&json!({"id": "a", "name": "n", "url": "http://a"}));
        drop(request.timeout(Duration::from_millis(500)).send().await);
        let logged = |line: &Value| {
            let fields = &line["fields"];
            line["target"] == "audit" && fields["request_id"] == "r-1" && fields["result"] == "unknown"
        };
        lines.all().iter().any(logged)
    })
    .await;
}
