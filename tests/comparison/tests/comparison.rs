//! Runs the benchmark suite with a tiny load. It must measure, keep the raw reports and write the document.

use std::fs;
use std::process::{Command, Output};

use rollcall_comparison::etcd::etcd_binary;
use rollcall_comparison::zookeeper::zookeeper_class_path;
use rollcall_tests::consul::consul_binary;
use rollcall_tests::{Missing, python_tool, skip};
use serde_json::Value;
use tempfile::TempDir;

fn suite(output: &TempDir, arguments: &[&str], configure: impl FnOnce(&mut Command)) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench-suite"));
    command.arg("--quick").args(arguments).arg("--output").arg(output.path());
    command.arg("--data").arg(output.path().join("data"));
    command.env_remove("ZOOKEEPER_CLASSPATH");
    configure(&mut command);
    command.output().expect("the suite starts")
}

fn directory() -> TempDir {
    tempfile::Builder::new().prefix("rollcall-bench-").tempdir().expect("a temporary directory")
}

fn text(output: &TempDir, name: &str) -> String {
    fs::read_to_string(output.path().join(name)).expect("a file of the suite")
}

/// The cells of the row with this title.
fn row(document: &str, title: &str) -> Vec<String> {
    let line = document.lines().find(|line| line.starts_with(&format!("| {title} |")));
    let line = line.unwrap_or_else(|| panic!("no row {title}:\n{document}"));
    line.split('|').map(|cell| cell.trim().to_owned()).collect()
}

fn assert_success(output: &Output) {
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
}

#[test]
fn suite_measures_and_writes_the_document() {
    let output = directory();
    assert_success(&suite(&output, &["--without-etcd", "--only", "heartbeat,restart,idle,watch-idle"], |_| ()));
    let document = text(&output, "figures.md");
    assert!(row(&document, "heartbeat, 64 sessions")[2].ends_with("/s"), "{document}");
    let page = text(&output, "BENCHMARKS.md");
    assert_eq!(row(&page, "heartbeat, 64 sessions"), row(&document, "heartbeat, 64 sessions"));
    assert!(!page.contains("start of a node without data"), "{page}");
    assert!(row(&document, "log at a node for each single renewal")[2].ends_with(" B"), "{document}");
    assert!(row(&document, "restart of a killed node with 200,000 registrations")[2].ends_with(" ms"));
    assert!(row(&document, "memory of a node for each idle watcher")[2].ends_with(" B"), "{document}");
    assert_eq!(row(&document, "register, 64 sessions")[2], "not measured");
    assert!(text(&output, "benchmarks.svg").ends_with("</svg>\n"));
    let raw: Value = serde_json::from_str(&text(&output, "heartbeat-64.rollcall.1.1.json")).expect("JSON");
    assert_eq!(raw["outcome"]["report"]["errors"], 0, "{raw}");
    assert!(raw["outcome"]["report"]["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3), "{raw}");
    let data = fs::read_dir(output.path().join("data")).expect("the data directory");
    assert_eq!(data.count(), 0, "a cluster has not removed its data");
}

/// The suite runs the same load with and without tokens and TLS, and shows the ratios.
#[test]
fn suite_measures_the_cost_of_tokens_and_tls() {
    let output = directory();
    let only = "heartbeat-plain,heartbeat-tokens,heartbeat-tls-tokens";
    assert_success(&suite(&output, &["--without-etcd", "--only", only], |_| ()));
    let document = text(&output, "figures.md");
    for with in ["tokens", "tokens and TLS"] {
        assert!(row(&document, &format!("heartbeat with {with}"))[2].ends_with("/s"), "{document}");
    }
    let ratios = document.lines().filter(|line| line.contains(" against without |"));
    assert_eq!(ratios.filter(|line| line.contains("× | one run")).count(), 4, "{document}");
    for step in only.split(',') {
        let raw: Value = serde_json::from_str(&text(&output, &format!("{step}.rollcall.1.1.json"))).expect("JSON");
        let report = &raw["outcome"]["report"];
        assert_eq!(report["errors"], 0, "{raw}");
        assert!(report["operations"].as_u64().is_some_and(|operations| operations > 0), "{raw}");
        assert!(!raw.to_string().contains("rctoken-"), "the report contains a token: {raw}");
    }
}

/// The suite compares lookups at larger clusters with those at a single node.
#[test]
fn suite_compares_lookups_at_clusters_of_different_sizes() {
    let output = directory();
    assert_success(&suite(&output, &["--without-etcd", "--only", "reads-1,reads-learners"], |_| ()));
    let document = text(&output, "figures.md");
    let ratios = document.lines().filter(|line| line.starts_with("| … against one node |"));
    assert_eq!(ratios.filter(|line| line.contains("× | one run")).count(), 2, "{document}");
    let raw: Value = serde_json::from_str(&text(&output, "reads-learners.rollcall.1.1.json")).expect("JSON");
    assert_eq!(raw["outcome"]["report"]["nodes"].as_array().map(Vec::len), Some(5), "{raw}");
}

#[test]
fn suite_compares_with_etcd() {
    if etcd_binary().is_none() {
        return skip("the comparison with etcd", Missing::Tool("etcd"));
    }
    let output = directory();
    assert_success(&suite(&output, &["--only", "register-64,watch,watch-expiry"], |_| ()));
    let document = text(&output, "BENCHMARKS.md");
    let titles = [
        "register, 64 sessions",
        "change seen by one watcher at a follower, p50",
        "change seen by the last of 1,000 watchers of one node, p50",
        "expiry of 1,000 instances seen by a watcher after the deadline, p99",
    ];
    for title in titles {
        let cells = row(&document, title);
        assert!(!cells[2].contains("failed") && !cells[4].is_empty() && cells[6].ends_with('×'), "{cells:?}");
    }
    assert!(text(&output, "benchmarks.svg").contains("register, 64 sessions"));
}

#[test]
fn suite_measures_what_callers_feel() {
    if etcd_binary().is_none() || python_tool("python-sdk", "python").is_none() {
        return skip("what callers feel", Missing::Tool("etcd or the Python SDK's environment"));
    }
    let output = directory();
    assert_success(&suite(&output, &["--only", "callers"], |_| ()));
    let document = text(&output, "BENCHMARKS.md");
    let number = |title: &str, column: usize| -> f64 {
        let cell = row(&document, title)[column].trim_end_matches(" ms").replace(',', "");
        cell.parse().unwrap_or_else(|_| panic!("{title} has no number:\n{document}"))
    };
    let (deploy, crash) = ("rolling deploy of 3 replicas", "kill -9 of 1 of 3 replicas");
    for event in [deploy, crash] {
        for (failed, all) in
            [("through a directory", "through a directory"), ("by picks, without retries", "by picks")]
        {
            let failed = number(&format!("{event}: failed calls {failed}"), 2);
            assert!(failed < number(&format!("{event}: all calls {all}"), 2), "{document}");
        }
    }
    let by_directory = |what: &str| number(&format!("{deploy}: {what} calls through a directory"), 2);
    assert!(by_directory("failed") * 10.0 < by_directory("all"), "{document}");
    assert!(number(&format!("{crash}: failed calls by picks, without retries"), 2) > 0.0, "{document}");
    for column in [2, 4] {
        assert!(number("write gap after kill -9 of the leader", column) > 0.0, "{document}");
        // These are lower bounds, which a slow machine cannot break: an election timeout, and a part of the TTL.
        assert!(number("write gap after the leader freezes", column) > 300.0, "{document}");
        assert!(number(&format!("{crash}: still offered for"), column) > 500.0, "{document}");
    }
    assert!(row(&document, "repeated")[2].starts_with("0 of 7 measurements"), "{document}");
}

#[test]
fn suite_compares_with_zookeeper() {
    let Some(class_path) = zookeeper_class_path() else {
        return skip("the comparison with ZooKeeper", Missing::Tool("ZooKeeper or Java"));
    };
    let output = directory();
    let with_zookeeper = |command: &mut Command| {
        command.env("ZOOKEEPER_CLASSPATH", class_path);
    };
    assert_success(&suite(&output, &["--without-etcd", "--only", "register-64,heartbeat,lookup"], with_zookeeper));
    let document = text(&output, "BENCHMARKS.md");
    let (_, table) = document.split_once("### Against ZooKeeper").expect("the table of ZooKeeper");
    for title in ["register, 64 sessions", "heartbeat, 64 sessions", "local lookup of 100"] {
        let cells = row(table, title);
        assert!(cells[4].ends_with("/s") && cells[6].ends_with('×'), "{cells:?}");
    }
    assert!(row(table, "heartbeat, 256 sessions: CPU per operation")[4].ends_with(" µs"), "{document}");
    let raw: Value = serde_json::from_str(&text(&output, "lookup-local.zookeeper.1.1.json")).expect("JSON");
    assert!(raw["outcome"]["report"]["extra"]["warm_up_operations_per_s"][0].is_number(), "{raw}");
}

#[test]
fn suite_compares_with_consul() {
    if consul_binary().is_none() {
        return skip("the comparison with Consul", Missing::Tool("Consul, which micromamba installs,"));
    }
    let output = directory();
    assert_success(&suite(&output, &["--only", "consul"], |_| ()));
    let document = text(&output, "BENCHMARKS.md");
    assert!(row(&document, "peers")[2].starts_with("Consul "), "{document}");
    let titles = [
        "register with a TTL check",
        "register in the catalog",
        "pass a TTL check",
        "health of a service of 100",
        "DNS lookup of 10",
    ];
    for title in titles {
        let cells = row(&document, title);
        assert!(cells[2].ends_with("/s") && cells[4].ends_with("/s") && cells[6].ends_with('×'), "{document}");
    }
}

#[test]
fn suite_measures_fleets_and_keeps_the_other_parts_of_the_document() {
    let output = directory();
    let others = "<!-- measured:begin -->\nold\n<!-- measured:end -->\n";
    fs::write(output.path().join("BENCHMARKS.md"), format!("<!-- fleet:begin --><!-- fleet:end -->{others}"))
        .unwrap();
    assert_success(&suite(&output, &["--only", "fleet"], |_| ()));
    let document = text(&output, "BENCHMARKS.md");
    assert!(document.ends_with(others) && !output.path().join("benchmarks.svg").exists(), "{document}");
    assert!(!document.contains("failed") && !document.contains("not measured"), "{document}");
    assert_eq!(row(&document, "50,000 in overload: expired canaries")[2], "0");
}

#[test]
fn suite_measures_large_agents_whose_directories_get_short_events() {
    let output = directory();
    assert_success(&suite(&output, &["--only", "large-agents"], |_| ()));
    let document = text(&output, "BENCHMARKS.md");
    assert!(!document.contains("failed") && !document.contains("not measured"), "{document}");
    assert_eq!(row(&document, "with large agents: expired leases")[2], "0");
    let size = row(&document, "with large agents: size of a change for a directory")[2].replace(',', "");
    // Half of the changes are those of the large agent, whose whole instance has 500 KB.
    assert!(size.trim_end_matches(" B").parse::<u32>().is_ok_and(|bytes| bytes < 100_000), "{document}");
}

#[test]
fn failed_measurements_are_in_the_document() {
    let output = directory();
    let missing = |command: &mut Command| {
        command.env("ROLLCALL_BIN", "/nowhere/rollcall");
    };
    let outcome = suite(&output, &["--without-etcd", "--only", "start-empty"], missing);
    assert_eq!(outcome.status.code(), Some(1));
    let document = text(&output, "BENCHMARKS.md");
    let cell = &row(&document, "start of a node without data")[2];
    assert!(cell.starts_with("failed: /nowhere/rollcall is missing"), "{cell}");

    let outcome = suite(&output, &["--only", "no-such-row"], |_| ());
    assert!(String::from_utf8_lossy(&outcome.stderr).contains("no-such-row"));
    assert_eq!(outcome.status.code(), Some(1));
}
