//! Tests that compare the document and the picture with golden files. All reports are invented.

use std::path::Path;

use rollcall_bench::{NodeUsage, Report};
use serde_json::json;

use crate::disturbance::Host;
use crate::document::Part;
use crate::machine::{Disk, Machine};
use crate::rows::{Row, published, rows};
use crate::store::{Outcome, Record, Run, Store, Target};
use crate::suite::shown_command;
use crate::{document, plot};

fn run(etcd_version: Option<&str>) -> Run {
    let disk = Disk {
        device: "/dev/vda".to_owned(),
        file_system: "ext4".to_owned(),
        fdatasync_us_p50: 180,
        fdatasync_us_p99: 1_400,
    };
    let machine =
        Machine { cpu: "Zuse Z3".to_owned(), cores: 2, memory_bytes: 24 << 30, kernel: "6.1.0".to_owned(), disk };
    Run {
        begun_at: "2026-11-22T10:00:00Z".to_owned(),
        command: "./scripts/bench".to_owned(),
        machine,
        etcd_version: etcd_version.map(str::to_owned),
        quick: false,
    }
}

pub(crate) fn record(step: &str, target: Target, repetition: u32, outcome: Outcome) -> Record {
    Record {
        step: step.to_owned(),
        target,
        repetition,
        part: 1,
        commit: "0123456789ab".to_owned(),
        at: "2026-11-22T10:00:00Z".to_owned(),
        command: format!("{} bench {step}", target.word()),
        host: Host {
            stolen_percent: (repetition < 3).then_some(u64::from(repetition * repetition * 2)),
            ..Host::default()
        },
        attempt: None,
        outcome,
    }
}

pub(crate) fn report(per_s: f64, cpu_us: f64, p99_us: u64) -> Report {
    let node = |label: &str, growth: u64| NodeUsage {
        label: label.to_owned(),
        pid: 7,
        cpu_s: Some(0.5),
        consensus_cpu_s: None,
        rss_bytes_begin: Some(50 << 20),
        rss_bytes_end: Some((50 << 20) + growth),
        rss_bytes_peak: Some(60 << 20),
        written_bytes: None,
    };
    let report = json!({
        "work": "register", "target": "any", "parameters": { "version": "3.8.0" }, "operations": 1_000, "items": 2_000, "errors": 0,
        "error_examples": [], "seconds": 10.0, "operations_per_s": per_s, "items_per_s": per_s * 2.0,
        "latency_us": { "p50": p99_us / 2, "p90": p99_us, "p99": p99_us, "p99_9": p99_us, "max": p99_us, "mean": 1.0 },
        "client_cpu_us_per_operation": 9.5, "server_cpu_us_per_operation": cpu_us, "server_cpu_us_per_item": cpu_us,
        "nodes": [node("n1", 1_200_000), node("n2", 1_000_000)],
        "extra": { "log_bytes_per_item": 3.25, "entries": 0, "lapsed": 2 },
    });
    serde_json::from_value(report).expect("a report")
}

pub(crate) fn good(report: Report) -> Outcome {
    Outcome::Report(Box::new(report))
}

fn records() -> Vec<Record> {
    let mut errors = report(11_000.0, 2.0, 9_000);
    errors.errors = 3;
    vec![
        record("register-64", Target::Rollcall, 1, good(report(13_000.0, 80.0, 9_000))),
        record("register-64", Target::Rollcall, 2, good(report(15_000.4, 95.5, 7_000))),
        record("register-64", Target::Rollcall, 3, good(report(14_000.0, 91.0, 8_000))),
        record("register-64", Target::Etcd, 1, good(report(4_000.0, 400.0, 4_000))),
        record("register-64", Target::Etcd, 2, Outcome::Failure("no leader | none at all\nand more".to_owned())),
        record("register-64", Target::ZooKeeper, 1, good(report(7_000.0, 500.0, 9_000))),
        record("heartbeat-batch-100", Target::Rollcall, 1, good(errors)),
        record("memory", Target::Rollcall, 1, good(report(10_000.0, 100.0, 6_000))),
        record(
            "idle",
            Target::Rollcall,
            1,
            Outcome::Failure("expected within 30s: all nodes have applied".to_owned()),
        ),
    ]
}

fn shown() -> Vec<Row> {
    let steps = ["register-64", "heartbeat-batch-100", "memory", "idle", "hold"];
    rows().into_iter().filter(|row| steps.contains(&row.step.as_str())).collect()
}

fn compare(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/bin/bench-suite/golden").join(name);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, text).expect("a writable golden file");
    }
    let golden = std::fs::read_to_string(&path).expect("a golden file; UPDATE_GOLDEN=1 writes it");
    assert_eq!(text, golden, "{name} has changed; if that is right, UPDATE_GOLDEN=1 updates it");
}

#[test]
fn document_shows_medians_ratios_and_failures() {
    let records = records();
    let measured = document::render(Part::Operations, &run(Some("3.5.1")), &published(shown(), &records), &records);
    let frame = document::frame(&[Part::Operations]);
    compare("document.md", &document::replace(&frame, Part::Operations, &measured).expect("a frame"));
}

#[test]
fn all_figures_have_every_row_and_its_command() {
    compare("figures.md", &document::all_figures(&run(Some("3.5.1")), &shown(), &records()));
}

#[test]
fn row_is_published_if_a_peer_is_better() {
    for peer in [Target::Etcd, Target::ZooKeeper] {
        for (p99_us, is_published) in [(0, true), (4_000, true), (5_000, false), (6_000, false)] {
            let records = [
                record("heartbeat-64", Target::Rollcall, 1, good(report(1.0, 1.0, 5_000))),
                record("heartbeat-64", peer, 1, good(report(1.0, 1.0, p99_us))),
            ];
            let found =
                published(rows(), &records).iter().any(|row| row.title == "heartbeat, 64 sessions: latency, p99");
            assert_eq!(found, is_published, "{peer:?} with {p99_us} µs");
        }
    }
}

#[test]
fn page_has_its_marks_and_every_headline() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/BENCHMARKS.md");
    let page = std::fs::read_to_string(path).expect("the page");
    for part in Part::ALL {
        document::replace(&page, part, "").expect("both marks");
    }
    for row in published(rows(), &[]) {
        assert!(page.contains(&format!("\n| {} |", row.title)), "the page lacks `{}`", row.title);
    }
}

#[test]
fn what_callers_feel_is_the_first_table_of_the_page() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/BENCHMARKS.md");
    let page = std::fs::read_to_string(path).expect("the page");
    let page = document::replace(&page, Part::Callers, &document::render(Part::Callers, &run(None), &[], &[]));
    let page = page.expect("both marks");
    assert_eq!(page.lines().find(|line| line.starts_with("### ")), Some("### What callers feel"));
    assert!(page.contains("\n### Deploys, crashes and lost leaders\n"), "the table links to this heading");
}

#[test]
fn header_counts_repeated_measurements_and_names_those_that_stayed_disturbed() {
    let measured = |step, part, attempt, flush_ms| Record {
        part,
        attempt: Some(attempt),
        host: Host { flush_ms_max: Some(flush_ms), ..Host::default() },
        ..record(step, Target::Etcd, 1, good(report(1.0, 1.0, 1)))
    };
    let records = [measured("a", 1, 1, 1), measured("b", 1, 2, 1), measured("b", 2, 2, 1), measured("c", 1, 3, 900)];
    for (records, line) in [
        (&records[..3], "1 of 2 measurements, because the host disturbed them; none stayed disturbed"),
        (&records[..], "2 of 3 measurements, because the host disturbed them; 1 stayed disturbed: c at etcd"),
    ] {
        for part in Part::ALL {
            let text = document::render(part, &run(None), &[], records);
            assert!(text.contains(&format!("\n| repeated | {line} |\n")), "{text}");
        }
    }
}

#[test]
fn compressed_lookups_count_against_the_usual_lookups_of_peers() {
    let records = [
        record("lookup-local", Target::Rollcall, 1, good(report(4_000.0, 1.0, 1))),
        record("lookup-compressed", Target::Rollcall, 1, good(report(7_000.0, 1.0, 1))),
        record("lookup-local", Target::Etcd, 1, good(report(1_000.0, 1.0, 1))),
    ];
    let ratios = ["lookup-local", "lookup-compressed"].map(|step| {
        let row = rows().into_iter().find(|row| row.step == step).expect("a row");
        row.ratio(&row.cell(&records, Target::Rollcall), &row.cell(&records, Target::Etcd))
    });
    assert_eq!(ratios, [Some(4.0), Some(7.0)]);
}

#[test]
fn picture_compares_with_etcd() {
    compare("against-etcd.svg", &plot::render(&published(shown(), &records()), &records()));
}

#[test]
fn picture_without_etcd_says_so() {
    let alone: Vec<Record> = records().into_iter().filter(|record| record.target == Target::Rollcall).collect();
    assert!(plot::render(&shown(), &alone).contains("nothing was compared"));
}

#[test]
fn only_text_between_the_marks_is_replaced() {
    let document = "# By hand\n<!-- measured:begin -->\nold\n<!-- measured:end -->\n## Also by hand\n";
    let replaced = document::replace(document, Part::Operations, "new\n").expect("marks");
    assert_eq!(replaced, document.replace("old", "new"));
    for faulty in [
        "no marks",
        "<!-- measured:end --> <!-- measured:begin -->",
        "<!-- measured:begin -->",
        "<!-- measured:begin --><!-- measured:end --><!-- measured:end -->",
    ] {
        assert!(document::replace(faulty, Part::Operations, "new\n").is_err(), "{faulty}");
    }
}

#[test]
fn command_is_shown_once_and_outlasts_the_part_that_showed_it() {
    let measure = |page: String, part, command: &str| {
        let run = Run { command: command.to_owned(), ..run(None) };
        document::replace(&page, part, &document::render(part, &run, &[], &[])).expect("marks")
    };
    let counts = |page: &str| ["`first`", "`second`", "the same command"].map(|text| page.matches(text).count());
    let page = Part::ALL.into_iter().fold(document::frame(&Part::ALL), |page, part| measure(page, part, "first"));
    assert_eq!(counts(&page), [1, 0, 4]);
    assert_eq!(counts(&measure(page, Part::Callers, "second")), [1, 1, 3]);
}

#[test]
fn shown_command_has_no_local_paths() {
    let shown = |arguments: &[&str]| shown_command(arguments.iter().map(|&argument| argument.to_owned()));
    assert_eq!(shown(&[]), "./scripts/bench");
    let arguments = ["--duration", "8s", "--output", "/home/ann/my reports", "--data=/mnt/ann", "--long"];
    assert_eq!(shown(&arguments), "./scripts/bench --duration 8s --long");
}

#[test]
fn store_keeps_records_until_their_step_is_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path()).expect("a store");
    store.save_run(&run(None)).expect("a saved run");
    for record in records() {
        store.save(&record).expect("a saved record");
    }
    assert_eq!(store.run().expect("a run"), run(None));
    let mut kept = store.records().expect("records");
    assert_eq!(kept.len(), records().len());
    store.remove_step("register-64").expect("a removed step");
    kept.retain(|record| record.step != "register-64");
    assert_eq!(store.records().expect("records"), kept);
}

#[test]
fn rows_and_steps_match() {
    let scenarios = crate::plan::scenarios(&crate::plan::Scale::quick());
    let steps: Vec<&str> = scenarios.iter().flat_map(|s| &s.steps).map(|step| step.key.as_str()).collect();
    let rows = rows();
    for row in &rows {
        assert!(steps.contains(&row.step.as_str()), "no step measures {}", row.step);
        let scenario = scenarios.iter().find(|scenario| scenario.is_named(std::slice::from_ref(&row.step)));
        assert_eq!(scenario.map(|scenario| scenario.long), Some(row.long), "{}", row.title);
    }
    for step in steps {
        assert!(rows.iter().any(|row| row.step == step), "no row shows {step}");
    }
}
