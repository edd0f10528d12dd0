//! The rows of the tables, each with one number, and which of them the document shows.

use rollcall_bench::Report;

use crate::figures::{Summary, Unit};
use crate::store::{Outcome, Record, Target};

/// One row, with one number.
pub(crate) struct Row {
    pub(crate) step: String,
    /// The step that measures the peers, if they do not take part in `step`.
    step_of_peers: Option<&'static str>,
    pub(crate) title: String,
    pub(crate) unit: Unit,
    /// Whether the document shows it whatever the result.
    headline: bool,
    pub(crate) metric: Metric,
    /// Whether only a run with `--long` measures it.
    pub(crate) long: bool,
    /// Whether the peers have no such number, although the step measures them too.
    pub(crate) only_rollcall: bool,
}

/// How to get the number from the reports.
pub(crate) enum Metric {
    Direct(fn(&Report) -> Option<f64>),
    /// The number divided by that of another step.
    Ratio {
        step: &'static str,
        of: fn(&Report) -> Option<f64>,
    },
}

/// The results of one target for one row.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Cell {
    pub(crate) summary: Option<Summary>,
    pub(crate) failures: Vec<String>,
    /// Failed operations in runs that still have a number.
    pub(crate) errors: u64,
}

impl Cell {
    fn has_failures(&self) -> bool {
        self.errors > 0 || !self.failures.is_empty()
    }
}

impl Row {
    fn new(step: impl Into<String>, title: impl Into<String>, unit: Unit, metric: Metric) -> Self {
        Self {
            step: step.into(),
            step_of_peers: None,
            title: title.into(),
            unit,
            headline: false,
            metric,
            long: false,
            only_rollcall: false,
        }
    }

    fn headline(self) -> Self {
        self.headline_if(true)
    }

    fn headline_if(self, headline: bool) -> Self {
        Self { headline, ..self }
    }

    fn against(self, step_of_peers: &'static str) -> Self {
        Self { step_of_peers: Some(step_of_peers), ..self }
    }

    fn long(self) -> Self {
        Self { long: true, ..self }
    }

    fn only_rollcall(self) -> Self {
        Self { only_rollcall: true, ..self }
    }

    pub(crate) fn cell(&self, records: &[Record], target: Target) -> Cell {
        let (mut numbers, mut cell) = (Vec::new(), Cell::default());
        if self.only_rollcall && target != Target::Rollcall {
            return cell;
        }
        let step = self.step_of_peers.filter(|_| target != Target::Rollcall).unwrap_or(&self.step);
        for record in records.iter().filter(|record| record.step == step && record.target == target) {
            match &record.outcome {
                Outcome::Failure(text) => cell.failures.push(text.clone()),
                Outcome::Report(report) => match self.number(report, record, records) {
                    Some(number) => {
                        numbers.push(number);
                        cell.errors += report.errors;
                    }
                    None => cell.failures.push("the report does not have the number".to_owned()),
                },
            }
        }
        cell.summary = Summary::from_numbers(&numbers);
        cell
    }

    /// How many times better the median of `own` is than that of `other`. More is better for a rate, and less for
    /// everything else that is measured at a peer.
    pub(crate) fn ratio(&self, own: &Cell, other: &Cell) -> Option<f64> {
        let (above, below) = self.fraction(own, other)?;
        (above > 0.0 && below > 0.0).then(|| above / below)
    }

    fn fraction(&self, own: &Cell, other: &Cell) -> Option<(f64, f64)> {
        let (own, other) = (own.summary?.median, other.summary?.median);
        Some(if self.unit == Unit::PerS { (own, other) } else { (other, own) })
    }

    /// Whether a peer is better, or Rollcall had failures.
    fn is_unfavourable(&self, records: &[Record]) -> bool {
        let [own, peers @ ..] = Target::ALL.map(|target| self.cell(records, target));
        own.has_failures()
            || peers.iter().filter_map(|peer| self.fraction(&own, peer)).any(|(above, below)| above < below)
    }

    fn number(&self, report: &Report, record: &Record, records: &[Record]) -> Option<f64> {
        match &self.metric {
            Metric::Direct(of) => of(report),
            Metric::Ratio { step, of } => {
                let same = |other: &&Record| {
                    (other.step.as_str(), other.target, other.repetition, other.part)
                        == (step, record.target, record.repetition, record.part)
                };
                match &records.iter().find(same)?.outcome {
                    Outcome::Report(other) => Some(of(report)? / of(other)?).filter(|ratio| ratio.is_finite()),
                    Outcome::Failure(_) => None,
                }
            }
        }
    }
}

/// The rows for the document: the headlines, and every unfavourable one, so that the choice hides nothing.
///
/// A title that begins with `…` continues the last title without it. That row may be left out, so they are joined.
pub(crate) fn published(mut rows: Vec<Row>, records: &[Record]) -> Vec<Row> {
    let mut head = String::new();
    for row in &mut rows {
        match row.title.strip_prefix("… ") {
            Some(rest) => row.title = format!("{head}: {rest}"),
            None => row.title.trim_end_matches(", p50").trim_end_matches(", p99").clone_into(&mut head),
        }
    }
    rows.retain(|row| row.headline || row.is_unfavourable(records));
    rows
}

fn extra(report: &Report, path: &[&str]) -> Option<f64> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(report.extra.get(*first)?, |value, name| value.get(name))?.as_f64()
}

/// A value in microseconds, as milliseconds.
fn extra_ms(report: &Report, path: &[&str]) -> Option<f64> {
    extra(report, path).filter(|_| report.operations > 0).map(|us| us / 1_000.0)
}

fn per_s(report: &Report) -> Option<f64> {
    (report.operations > 0).then_some(report.operations_per_s)
}

fn items_per_s(report: &Report) -> Option<f64> {
    (report.operations > 0).then_some(report.items_per_s)
}

fn p50_ms(report: &Report) -> Option<f64> {
    (report.operations > 0).then_some(report.latency_us.p50 as f64 / 1_000.0)
}

fn p99_ms(report: &Report) -> Option<f64> {
    (report.operations > 0).then_some(report.latency_us.p99 as f64 / 1_000.0)
}

fn log_bytes_per_item(report: &Report) -> Option<f64> {
    extra(report, &["log_bytes_per_item"])
}

/// How much memory a node needs for each registration, at the node that needs most.
fn rss_bytes_per_item(report: &Report) -> Option<f64> {
    let growth = |node: &rollcall_bench::NodeUsage| Some(node.rss_bytes_end? as f64 - node.rss_bytes_begin? as f64);
    let growths: Option<Vec<f64>> = report.nodes.iter().map(growth).collect();
    let most = growths?.into_iter().max_by(f64::total_cmp)?;
    (report.items > 0).then(|| most / report.items as f64)
}

/// Lookups with compressed answers, against the usual lookups of the peers.
fn rows_of_compression() -> Vec<Row> {
    use Unit::{Bytes, Ms, PerS, Us};
    let cpu = |report: &Report| report.server_cpu_us_per_operation;
    let bytes = |report: &Report| extra(report, &["answer_bytes"]);
    let mut rows = Vec::new();
    for (step, plain, title) in [
        ("lookup-compressed", "lookup-local", "compressed lookup of 100"),
        ("lookup-spread-compressed", "lookup-spread", "compressed lookup, 200 services"),
    ] {
        rows.extend([
            Row::new(step, title, PerS, Metric::Direct(per_s)).against(plain),
            Row::new(step, "… CPU per operation", Us, Metric::Direct(cpu)).against(plain),
            Row::new(step, "… latency, p99", Ms, Metric::Direct(p99_ms)).against(plain),
            Row::new(step, "… size of an answer", Bytes, Metric::Direct(bytes)),
        ]);
    }
    rows
}

/// Lookups at clusters of different sizes, against a single node.
fn rows_of_reads() -> Vec<Row> {
    use Unit::{PerS, Times, Us};
    let one = "reads-1";
    let cpu = |report: &Report| report.server_cpu_us_per_operation;
    let mut rows = Vec::new();
    for (step, nodes) in [
        (one, "one node"),
        ("reads-3", "three nodes"),
        ("reads-5", "five nodes"),
        ("reads-learners", "three nodes and two learners"),
    ] {
        let title = format!("local lookup of 100 at {nodes}");
        rows.push(Row::new(step, title, PerS, Metric::Direct(per_s)));
        if step != one {
            rows.push(Row::new(step, "… against one node", Times, Metric::Ratio { step: one, of: per_s }));
        }
        rows.push(Row::new(step, "… CPU per operation", Us, Metric::Direct(cpu)));
        if step != one {
            rows.push(Row::new(step, "… against one node", Times, Metric::Ratio { step: one, of: cpu }));
        }
    }
    rows
}

fn write_gap_ms(report: &Report) -> Option<f64> {
    extra(report, &["longest_gap_ms"])
}

fn rows_of_callers() -> Vec<Row> {
    type Count = fn(&Report) -> Option<f64>;
    let counts: [(&str, Count); 4] = [
        ("failed calls through a directory", |report| extra(report, &["calls", "directory", "failed"])),
        ("all calls through a directory", |report| extra(report, &["calls", "directory", "all"])),
        ("failed calls by picks, without retries", |report| extra(report, &["calls", "picks", "failed"])),
        ("all calls by picks", |report| extra(report, &["calls", "picks", "all"])),
    ];
    let calls = |step: &str, event: &str| {
        counts.map(|(what, of)| {
            Row::new(step, format!("{event}: {what}"), Unit::Count, Metric::Direct(of)).only_rollcall()
        })
    };
    let time = |step: &str, title: &str, of| Row::new(step, title, Unit::Ms, Metric::Direct(of));
    let mut rows = Vec::from(calls("callers-deploy", "rolling deploy of 3 replicas"));
    rows.push(time("callers-crash", "kill -9 of 1 of 3 replicas: still offered for", |report| {
        extra(report, &["offered_ms"])
    }));
    rows.extend(calls("callers-crash", "kill -9 of 1 of 3 replicas"));
    rows.push(time("failover-kill", "write gap after kill -9 of the leader", write_gap_ms));
    rows.push(time("callers-freeze", "write gap after the leader freezes", write_gap_ms));
    rows.into_iter().map(Row::headline).collect()
}

fn wave_ms(report: &Report, heartbeats: &str, percentile: &str) -> Option<f64> {
    extra_ms(report, &["agents", heartbeats, "wave_latency_us", percentile])
}

fn rows_of_fleets() -> Vec<Row> {
    use Unit::{Bytes, Count, Megabytes, Ms, PerS};
    let expired = |report: &Report| extra(report, &["canaries", "expired"]);
    let lost =
        |report: &Report| Some(extra(report, &["agents", "expired"])? + extra(report, &["canaries", "expired"])?);
    let cores = |report: &Report| extra(report, &["server_busy_cores"]);
    let p90 = |report: &Report| extra_ms(report, &["canaries", "latency_us", "p90"]);
    let p99 = |report: &Report| extra_ms(report, &["canaries", "latency_us", "p99"]);
    let peak = |report: &Report| Some(report.nodes.iter().filter_map(|node| node.rss_bytes_peak).max()? as f64 / 1e6);
    let row = |step: &str, title: &str, unit, of: fn(&Report) -> Option<f64>| {
        Row::new(step, title, unit, Metric::Direct(of)).headline()
    };
    let both = |step: &str, title: &str| {
        [
            row(step, &format!("{title}: expired canaries"), Count, expired),
            row(step, &format!("{title}: heartbeat of a canary, p90"), Ms, p90),
            row(step, &format!("{title}: heartbeat of a canary, p99"), Ms, p99),
            row(step, &format!("{title}: other heartbeats"), PerS, per_s),
            row(step, &format!("{title}: peak memory of a node"), Megabytes, peak),
        ]
    };
    let (ordinary, kill, overload) = ("fleet-ordinary", "fleet-kill", "fleet-overload");
    let mut rows = Vec::from(both(ordinary, "10,000 instances"));
    rows.extend([
        row(ordinary, "10,000 instances: reads", PerS, |report| extra(report, &["ordinary_reads_per_s"])),
        row(ordinary, "10,000 instances: busy cores of all nodes", Count, cores),
        row("fleet-agents", "10,000 without readers: busy cores of all nodes", Count, cores),
        row(kill, "10,000, leader killed: expired leases", Count, lost),
        row(kill, "10,000, leader killed: longest time without an answer", Ms, |report| {
            extra(report, &["agents", "longest_silence_ms"])
        }),
        row(kill, "10,000, leader killed: heartbeat on an open connection, p50", Ms, |report| {
            wave_ms(report, "connected", "p50")
        }),
        row(kill, "10,000, leader killed: heartbeat on an open connection, p99", Ms, |report| {
            wave_ms(report, "connected", "p99")
        }),
        row(kill, "10,000, leader killed: heartbeat that must connect, p50", Ms, |report| {
            wave_ms(report, "connecting", "p50")
        }),
        row(kill, "10,000, leader killed: heartbeat that must connect, p99", Ms, |report| {
            wave_ms(report, "connecting", "p99")
        }),
        row(kill, "10,000, leader killed: peak memory of a node", Megabytes, peak),
    ]);
    rows.extend(both(overload, "50,000 in overload"));
    rows.extend([
        row(overload, "50,000 in overload: refused reads", Count, |report| extra(report, &["reads", "refused"])),
        row(overload, "memory of a node for each of 50,000", Bytes, |report| {
            extra(report, &["memory", "instance_bytes"])
        }),
        row(overload, "mean size of their registrations", Bytes, |report| {
            extra(report, &["memory", "document_bytes"])
        }),
    ]);
    let large = |title: &str, unit, of: fn(&Report) -> Option<f64>| {
        row("large-agents", &format!("with large agents: {title}"), unit, of)
    };
    rows.extend([
        large("expired leases", Count, lost),
        large("heartbeat, p50", Ms, p50_ms),
        large("heartbeat, p99", Ms, p99_ms),
        large("busy cores of all nodes", Count, cores),
        large("peak memory of a node", Megabytes, peak),
        large("reads", PerS, |report| extra(report, &["ordinary_reads_per_s"])),
        large("refused or unanswered reads", Count, |report| {
            Some(extra(report, &["reads", "refused"])? + extra(report, &["reads", "unanswered"])?)
        }),
        large("size of a change for a directory", Bytes, |report| extra(report, &["directory_bytes_per_change"])),
    ]);
    rows
}

fn rows_of_consul() -> Vec<Row> {
    let cpu = |report: &Report| report.server_cpu_us_per_operation;
    let rows = |(step, title): (&str, &str)| {
        [
            Row::new(step, title, Unit::PerS, Metric::Direct(per_s)).headline(),
            Row::new(step, "… CPU per operation", Unit::Us, Metric::Direct(cpu)).headline(),
            Row::new(step, "… latency, p99", Unit::Ms, Metric::Direct(p99_ms)),
        ]
    };
    let steps = [
        ("consul-register", "register with a TTL check"),
        ("consul-catalog-register", "register in the catalog"),
        ("consul-heartbeat", "pass a TTL check"),
        ("consul-lookup", "health of a service of 100"),
        ("consul-dns", "DNS lookup of 10"),
    ];
    steps.into_iter().flat_map(rows).collect()
}

/// All rows, in the order in which they are shown.
pub(crate) fn rows() -> Vec<Row> {
    use Unit::{Bytes, Count, Ms, PerS, Times, Us};
    let mut rows = rows_of_callers();
    let cpu = |report: &Report| report.server_cpu_us_per_operation;
    let cpu_per_item = |report: &Report| report.server_cpu_us_per_item;

    for (work, sessions) in [("register", 64), ("register", 256), ("heartbeat", 64), ("heartbeat", 256)] {
        let step = format!("{work}-{sessions}");
        rows.extend([
            Row::new(&step, format!("{work}, {sessions} sessions"), PerS, Metric::Direct(per_s)).headline(),
            Row::new(&step, "… CPU per operation", Us, Metric::Direct(cpu)).headline_if(sessions == 256),
            Row::new(&step, "… latency, p99", Ms, Metric::Direct(p99_ms)).headline_if(sessions == 256),
        ]);
    }
    let step = "heartbeat-batch-100";
    rows.extend([
        Row::new(step, "renewals in batches of 100", PerS, Metric::Direct(items_per_s)).headline(),
        Row::new(step, "… CPU per renewal", Us, Metric::Direct(cpu_per_item)),
        Row::new(step, "… log at a node for each renewal", Bytes, Metric::Direct(log_bytes_per_item)),
        Row::new("heartbeat-64", "log at a node for each single renewal", Bytes, Metric::Direct(log_bytes_per_item))
            .only_rollcall(),
    ]);
    let plain = "heartbeat-plain";
    rows.push(Row::new(plain, "heartbeat, 64 sessions, without tokens and TLS", PerS, Metric::Direct(per_s)));
    rows.push(Row::new(plain, "… CPU per operation", Us, Metric::Direct(cpu)));
    for (step, with) in [("heartbeat-tokens", "tokens"), ("heartbeat-tls-tokens", "tokens and TLS")] {
        rows.extend([
            Row::new(step, format!("heartbeat with {with}"), PerS, Metric::Direct(per_s)),
            Row::new(step, "… against without", Times, Metric::Ratio { step: plain, of: per_s }),
            Row::new(step, "… CPU per operation", Us, Metric::Direct(cpu)),
            Row::new(
                step,
                format!("CPU per heartbeat with {with}, against without"),
                Times,
                Metric::Ratio { step: plain, of: cpu },
            )
            .headline_if(step == "heartbeat-tls-tokens"),
        ]);
    }
    for role in ["leader", "follower"] {
        for work in ["register", "heartbeat"] {
            let title = format!("{work} alone at the {role}, p50");
            rows.push(Row::new(format!("{work}-alone-{role}"), title, Ms, Metric::Direct(p50_ms)).headline());
        }
    }
    for kind in ["local", "linearizable"] {
        let step = format!("lookup-{kind}");
        rows.extend([
            Row::new(&step, format!("{kind} lookup of 100"), PerS, Metric::Direct(per_s)).headline(),
            Row::new(&step, "… CPU per operation", Us, Metric::Direct(cpu)),
            Row::new(&step, "… latency, p99", Ms, Metric::Direct(p99_ms)),
        ]);
    }
    rows.extend([
        Row::new("lookup-spread", "local lookup of 100, of 200 services in turn", PerS, Metric::Direct(per_s))
            .headline(),
        Row::new("lookup-spread", "… CPU per operation", Us, Metric::Direct(cpu)),
    ]);
    rows.extend(rows_of_compression());
    rows.extend(rows_of_reads());
    let search = |report: &Report| extra(report, &["search_time_us", "p99"]);
    rows.push(
        Row::new(
            "query",
            "query with 20 hits among 200,000 at 400 /s, in the server, p99",
            Us,
            Metric::Direct(search),
        )
        .headline(),
    );

    let handed = |report: &Report| extra(report, &["gap_p50_ms"]);
    let handed_most = |report: &Report| extra(report, &["gap_max_ms"]);
    rows.extend([
        Row::new("failover-term", "write gap after SIGTERM to the leader", Ms, Metric::Direct(write_gap_ms))
            .headline(),
        Row::new("transfer", "write gap at a transfer of leadership, p50", Ms, Metric::Direct(handed)),
        Row::new("transfer", "… at most", Ms, Metric::Direct(handed_most)),
    ]);

    let answers = |report: &Report| extra(report, &["answers_ms"]);
    let ready = |report: &Report| extra(report, &["ready_ms"]);
    rows.extend([
        Row::new(
            "memory",
            "memory of a node for each of 200,000 registrations",
            Bytes,
            Metric::Direct(rss_bytes_per_item),
        )
        .headline(),
        Row::new("restart", "restart of a killed node with 200,000 registrations", Ms, Metric::Direct(answers))
            .headline(),
        Row::new("start-empty", "start of a node without data", Ms, Metric::Direct(ready)),
    ]);

    let seen_p50 = |report: &Report| extra_ms(report, &["seen_by_last_us", "p50"]);
    let seen_p99 = |report: &Report| extra_ms(report, &["seen_by_last_us", "p99"]);
    rows.extend([
        Row::new("watch-one", "change seen by one watcher at a follower, p50", Ms, Metric::Direct(seen_p50))
            .headline(),
        Row::new("watch-one", "… p99", Ms, Metric::Direct(seen_p99)),
        Row::new(
            "watch-1000",
            "change seen by the last of 1,000 watchers of one node, p50",
            Ms,
            Metric::Direct(seen_p50),
        )
        .headline(),
        Row::new("watch-1000", "… p99", Ms, Metric::Direct(seen_p99)),
        Row::new("watch-1000", "… CPU per watcher and change", Us, Metric::Direct(cpu_per_item)),
    ]);
    let without = |report: &Report| extra(report, &["server_cpu_us_per_change_without_watchers"]);
    let with = |report: &Report| extra(report, &["server_cpu_us_per_change_with_watchers"]);
    let quotient = |report: &Report| extra(report, &["server_cpu_with_against_without"]);
    let per_watcher = |report: &Report| extra(report, &["rss_growth_per_watcher_bytes"]);
    rows.extend([
        Row::new("watch-idle", "1,000 unwatched changes/s: CPU per operation", Us, Metric::Direct(without)),
        Row::new("watch-idle", "… with 10,000 watchers of other services", Us, Metric::Direct(with)),
        Row::new("watch-idle", "… with these watchers against without", Times, Metric::Direct(quotient)),
        Row::new("watch-idle", "memory of a node for each idle watcher", Bytes, Metric::Direct(per_watcher)),
    ]);

    let lapsed = |report: &Report| extra(report, &["lapsed"]);
    let lookups = |report: &Report| extra(report, &["lookup_latency_us", "p99"]).map(|us| us / 1_000.0);
    let renewals = |report: &Report| extra(report, &["renewals_per_s"]);
    rows.extend([
        Row::new("hold", "a million registrations kept alive: lapsed", Count, Metric::Direct(lapsed)).long(),
        Row::new("hold", "… renewals", PerS, Metric::Direct(renewals)).long(),
        Row::new("hold", "… lookups meanwhile, p99", Ms, Metric::Direct(lookups)).long(),
    ]);

    let entries = |report: &Report| extra(report, &["entries"]);
    let late = |report: &Report| extra_ms(report, &["lateness_us", "p99"]);
    let early = |report: &Report| extra(report, &["early"]);
    let growth = |report: &Report| extra(report, &["rss_growth"]);
    rows.extend([
        Row::new("idle", "log entries of an idle cluster with 10,000 leases in 10 s", Count, Metric::Direct(entries)),
        Row::new("expiry", "expiry after the deadline, p99", Ms, Metric::Direct(late)),
        Row::new("expiry", "… before it", Count, Metric::Direct(early)),
        Row::new(
            "watch-expiry",
            "expiry of 1,000 instances seen by a watcher after the deadline, p99",
            Ms,
            Metric::Direct(late),
        )
        .headline(),
        Row::new("watch-expiry", "… before it", Count, Metric::Direct(early)),
        Row::new("memory-flat", "memory after ten minutes of load against two", Times, Metric::Direct(growth)).long(),
    ]);
    rows.extend(rows_of_fleets());
    rows.extend(rows_of_consul());
    rows
}
