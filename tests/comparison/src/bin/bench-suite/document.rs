//! Writes the measured parts of `docs/BENCHMARKS.md`, and the list of all figures.

use std::fmt::Write;

use crate::figures::{Summary, Unit, number_text};
use crate::rows::{Cell, Row};
use crate::store::{Outcome, Record, Run, Target};

/// A part of the document. Each says how it was measured, so one can be measured again without the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// What callers feel, against etcd.
    Callers,
    Fleet,
    /// A fleet with medium and large agents.
    LargeAgents,
    /// Single operations, against etcd and ZooKeeper.
    Operations,
    Consul,
}

impl Part {
    pub(crate) const ALL: [Self; 5] = [Self::Callers, Self::Fleet, Self::LargeAgents, Self::Operations, Self::Consul];

    pub(crate) fn of(step: &str) -> Self {
        if step == "failover-kill" {
            return Self::Callers;
        }
        Self::ALL.into_iter().find(|part| step.starts_with(part.word())).unwrap_or(Self::Operations)
    }

    fn word(self) -> &'static str {
        match self {
            Self::Callers => "callers",
            Self::Fleet => "fleet",
            Self::LargeAgents => "large-agents",
            Self::Operations => "measured",
            Self::Consul => "consul",
        }
    }

    fn marks(self) -> [String; 2] {
        ["begin", "end"].map(|side| format!("<!-- {}:{side} -->", self.word()))
    }
}

/// The document if there is no file yet.
pub(crate) fn frame(parts: &[Part]) -> String {
    parts.iter().fold("# Benchmarks\n".to_owned(), |text, part| format!("{text}\n{}\n", part.marks().join("\n")))
}

/// The file name of the picture.
pub(crate) const PLOT: &str = "benchmarks.svg";

/// How much of a failure is shown in the table.
const FAILURE_CHARS_MAX: usize = 120;

/// It stands between the marks, so that a page without these figures has no empty section.
const CALLERS_HEADING: &str = "\
### What callers feel

These rows show what a deploy, a crash and the loss of the leader cost your callers, with the default settings. A directory of an SDK tries
another replica if it cannot connect, whereas the caller that uses picks never tries again. The
[method](#deploys-crashes-and-lost-leaders) has the details.

";

/// The method of the rows that are no headlines.
const NOTES: &str = "\
`docs/BENCHMARKS.md` has the method. In addition:

- A compressed lookup is a local one whose client accepts zstd. The load generator decompresses each answer. The \
figures of the peers in these rows are those of their usual lookups, without compression. The instances of a service \
register the same document except for id and URL, which is the best case for compression.
- Log bytes are the growth of a node's write-ahead files (`log/*.log`) during the measurement, averaged over the \
nodes and divided by the acknowledged renewals.
- The CPU time per watcher and change includes the write.
- Idle watchers each watch a service that does not exist, all at one follower. The cost of changes beside them is \
the whole CPU time less that of the watchers alone, so it leaves out bookmarks. Memory is the growth of the \
node's resident set, without the kernel's socket buffers.
";

#[derive(Debug, thiserror::Error)]
#[error("the document must contain `{begin}` and after it `{end}`, each once")]
pub(crate) struct FrameError {
    begin: String,
    end: String,
}

/// Stands for the command of the part above.
const SAME_COMMAND: &str = "the same command |\n";

/// Rewrites the command of each part. With `once`, it is left out where the part above has the same.
fn with_commands(document: &str, once: bool) -> String {
    let (mut text, mut above) = (String::new(), SAME_COMMAND);
    for line in document.split_inclusive('\n') {
        let Some((start, shown)) = line.split_once(", by ").filter(|_| line.starts_with("| measured |")) else {
            text.push_str(line);
            continue;
        };
        let command = if shown == SAME_COMMAND { above } else { shown };
        text.extend([start, ", by ", if once && command == above { SAME_COMMAND } else { command }]);
        above = command;
    }
    text
}

/// Replaces the text between the two marks of a part.
pub(crate) fn replace(document: &str, part: Part, measured: &str) -> Result<String, FrameError> {
    // The next part may refer to the command that is replaced.
    let document = with_commands(document, false);
    let [begin, end] = part.marks();
    let each_once = [&begin, &end].iter().all(|mark| document.matches(mark.as_str()).count() == 1);
    match document.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1))) {
        Some((before, after)) if each_once => {
            Ok(with_commands(&format!("{before}{begin}\n{measured}{end}{after}"), true))
        }
        _ => Err(FrameError { begin, end }),
    }
}

/// Writes a part from its rows and records.
pub(crate) fn render(part: Part, run: &Run, rows: &[Row], records: &[Record]) -> String {
    let (heading, peer, version) = match part {
        Part::Callers => (CALLERS_HEADING, Some((Target::Etcd, "etcd")), run.etcd_version.as_deref()),
        Part::Fleet | Part::LargeAgents => ("", None, None),
        Part::Operations => {
            return format!(
                "{}\n![Rollcall against etcd]({PLOT})\n\n{}",
                setting(run, records),
                results(rows, records)
            );
        }
        Part::Consul => ("", Some((Target::Consul, "Consul")), version(records, Target::Consul)),
    };
    let peers = peer.zip(version).map(|((_, name), version)| format!("{name} {version}"));
    let mut text = format!("{heading}{}\n", origin(run, records, peers));
    table(&mut text, rows, records, peer);
    failures(&mut text, records);
    text
}

/// Writes a whole page with these rows and the command of each measurement.
pub(crate) fn all_figures(run: &Run, rows: &[Row], records: &[Record]) -> String {
    let mut text = format!("# All figures\n\n{}\n{}\n{NOTES}", setting(run, records), results(rows, records));
    commands(&mut text, run, rows, records);
    text
}

fn results(rows: &[Row], records: &[Record]) -> String {
    let mut text = String::new();
    table(&mut text, rows, records, Some((Target::Etcd, "etcd")));
    for (peer, name) in [(Target::ZooKeeper, "ZooKeeper"), (Target::Consul, "Consul")] {
        let at_peer: Vec<&Row> = rows.iter().filter(|row| row.cell(records, peer) != Cell::default()).collect();
        if !at_peer.is_empty() {
            let _ = write!(text, "\n### Against {name}\n\n");
            table(&mut text, at_peer, records, Some((peer, name)));
        }
    }
    failures(&mut text, records);
    text
}

/// The beginning of a table that says where figures come from.
fn origin(run: &Run, records: &[Record], peers: Option<String>) -> String {
    let mut commits: Vec<&str> = Vec::new();
    for record in records {
        if !commits.contains(&record.commit.as_str()) {
            commits.push(&record.commit);
        }
    }
    let day = run.begun_at.split('T').next().unwrap_or_default();
    let warning = if run.quick { "**This was a quick run. Its figures mean nothing.**\n\n" } else { "" };
    format!(
        "{warning}| | |\n|---|---|\n| measured | {day}, commit {}, by `{}` |\n{}| CPU | {}, {} cores |\n{}{}",
        commits.join(", "),
        run.command,
        peers.map(|peers| format!("| peers | {peers} |\n")).unwrap_or_default(),
        cell_text(&run.machine.cpu),
        run.machine.cores,
        stolen_time(records).unwrap_or_default(),
        repeated(records).unwrap_or_default(),
    )
}

fn setting(run: &Run, records: &[Record]) -> String {
    let (machine, disk) = (&run.machine, &run.machine.disk);
    let gib = machine.memory_bytes as f64 / f64::from(1 << 30);
    let etcd = match &run.etcd_version {
        Some(version) => format!("etcd {version}"),
        None => "etcd was not available, so there is no comparison with it".to_owned(),
    };
    let zookeeper =
        version(records, Target::ZooKeeper).map(|version| format!("; ZooKeeper {version}")).unwrap_or_default();
    format!(
        "{}\
         | memory | {gib:.1} GiB |\n\
         | kernel | {} |\n\
         | disk | {}, {}; appending 4 KiB with an fsync takes {} µs (p50), {} µs (p99) |\n",
        origin(run, records, Some(etcd + &zookeeper)),
        machine.kernel,
        disk.device,
        disk.file_system,
        number_text(disk.fdatasync_us_p50 as f64),
        number_text(disk.fdatasync_us_p99 as f64),
    )
}

fn version(records: &[Record], peer: Target) -> Option<&str> {
    records.iter().filter(|record| record.target == peer).find_map(|record| match &record.outcome {
        Outcome::Report(report) => report.parameters.get("version")?.as_str(),
        Outcome::Failure(_) => None,
    })
}

/// The line on other virtual machines of the host. Without it, a disturbed run would look like a slow program.
fn stolen_time(records: &[Record]) -> Option<String> {
    let percents: Vec<f64> = records.iter().filter_map(|record| Some(record.host.stolen_percent? as f64)).collect();
    let Summary { median, max, .. } = Summary::from_numbers(&percents)?;
    let share = format!("{median:.0} % of a measurement's CPU time (median), {max:.0} % at most");
    Some(format!("| steal time | the host withheld {share} |\n"))
}

/// The line on the measurements that the host has disturbed.
fn repeated(records: &[Record]) -> Option<String> {
    // The parts of a step are repeated together.
    let all: Vec<&Record> = records.iter().filter(|record| record.part == 1 && record.attempt.is_some()).collect();
    let repeated = all.iter().filter(|record| record.attempt > Some(1)).count();
    let disturbed = all.iter().filter(|record| record.host.has_disturbed());
    let mut names: Vec<_> = disturbed.map(|record| format!("{} at {}", record.step, record.target.word())).collect();
    let count = names.len();
    names.dedup();
    let stayed = match count {
        0 => "none stayed disturbed".to_owned(),
        _ => format!("{count} stayed disturbed: {}", names.join(", ")),
    };
    let share = format!("{repeated} of {} measurements", all.len());
    (!all.is_empty()).then(|| format!("| repeated | {share}, because the host disturbed them; {stayed} |\n"))
}

fn table<'a>(
    text: &mut String,
    rows: impl IntoIterator<Item = &'a Row>,
    records: &[Record],
    peer: Option<(Target, &str)>,
) {
    // Writing to a string never fails.
    let _ = match peer {
        Some((_, name)) => {
            writeln!(text, "| | Rollcall | spread | {name} | spread | ratio |\n|---|--:|--:|--:|--:|--:|")
        }
        None => writeln!(text, "| | Rollcall | spread |\n|---|--:|--:|"),
    };
    for row in rows {
        let own = row.cell(records, Target::Rollcall);
        let missing = || if row.long { "only with `--long`" } else { "not measured" }.to_owned();
        let mut cells = vec![row.title.clone(), median(row, &own).unwrap_or_else(missing), spread(own.summary)];
        if let Some(other) = peer.map(|(peer, _)| row.cell(records, peer)) {
            let ratio = row.ratio(&own, &other).map(|ratio| Unit::Times.show(ratio));
            cells.extend([median(row, &other).unwrap_or_default(), spread(other.summary), ratio.unwrap_or_default()]);
        }
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    }
}

/// The content of the median's cell. `None` if the row was not measured.
fn median(row: &Row, cell: &Cell) -> Option<String> {
    let mut parts = Vec::new();
    parts.extend(cell.summary.map(|summary| row.unit.show(summary.median)));
    if cell.errors > 0 {
        parts.push(format!("(operations that failed: {})", cell.errors));
    }
    match (cell.failures.as_slice(), cell.summary) {
        ([], _) => {}
        ([failure, ..], None) => parts.push(format!("failed: {}", cell_text(failure))),
        (failures, Some(_)) => parts.push(format!("(runs that failed: {})", failures.len())),
    }
    (!parts.is_empty()).then(|| parts.join(" "))
}

fn spread(summary: Option<Summary>) -> String {
    match summary {
        None => String::new(),
        Some(summary) if summary.count == 1 => "one run".to_owned(),
        Some(summary) => {
            format!("{}–{}", number_text(summary.min), number_text(summary.max))
        }
    }
}

/// The first line of a text, shortened and escaped for a table.
fn cell_text(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().replace('|', "\\|");
    let short: String = line.chars().take(FAILURE_CHARS_MAX).collect();
    if short.len() < line.len() { short + "…" } else { short }
}

fn failures(text: &mut String, records: &[Record]) {
    let mut failed: Vec<String> = Vec::new();
    for record in records {
        if let Outcome::Failure(why) = &record.outcome {
            let Record { step, target, repetition, .. } = record;
            failed.push(format!("- {step} at {}, repetition {repetition}: {}", target.word(), cell_text(why)));
        }
    }
    if !failed.is_empty() {
        let _ = write!(text, "\nWhat failed:\n\n{}\n", failed.join("\n"));
    }
}

fn commands(text: &mut String, run: &Run, rows: &[Row], records: &[Record]) {
    let _ = write!(text, "\n<details><summary>Commands</summary>\n\n    {}\n\n", run.command);
    let mut steps: Vec<&str> = Vec::new();
    for row in rows {
        if !steps.contains(&row.step.as_str()) {
            steps.push(&row.step);
        }
    }
    for step in steps {
        for target in Target::ALL {
            let done =
                |record: &&Record| record.step == step && record.target == target && !record.command.is_empty();
            if let Some(record) = records.iter().find(done) {
                let _ = writeln!(text, "    # {step} at {}\n    {}", target.word(), record.command);
            }
        }
    }
    text.push_str("\n</details>\n");
}
