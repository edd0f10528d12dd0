//! Writes the measured part of `docs/BENCHMARKS.md`.

use std::fmt::Write;

use crate::figures::{Summary, Unit, number_text};
use crate::rows::{Cell, Goal, Row};
use crate::store::{Outcome, Record, Run, Target};

const BEGIN: &str = "<!-- measured:begin -->";
const END: &str = "<!-- measured:end -->";

/// The document if there is no file yet.
pub(crate) const FRAME: &str = "# Benchmarks\n\n<!-- measured:begin -->\n<!-- measured:end -->\n";

/// How much of a failure is shown in the table.
const FAILURE_CHARS_MAX: usize = 120;

/// The notes below the table.
const NOTES: &str = "\
- All nodes and the load generator run on this one machine and share its cores. Only loopback is between them, \
and nothing else runs.
- All clusters use their defaults and flush to disk. Only the rows on checkpoints change a setting of Rollcall, \
`snapshot_entries`: 100,000,000 without checkpoints, and 500 with them.
- A session is one connection with one request at a time. Sessions are spread over all nodes, unless the row \
names a node.
- The systems take turns and never run at once. Each measurement begins with a new cluster.
- A figure is the median of the runs, and the spread is the lowest and the highest. The ratio says how many times \
better Rollcall is than the peer; below 1× it is worse.
- Latency counts from the planned start of a request if there is a fixed rate, and otherwise from its actual start.
- A registration at etcd creates a lease, and a key on it with the document that Rollcall would get: two requests, \
counted as one operation. A heartbeat is one renewal on the session's own stream. etcd does not replicate renewals. \
Followers pass them to the leader, which keeps them in memory only. A lookup reads the range of keys of one service. \
etcd calls the local one serializable.
- ZooKeeper gets the cheapest requests that it offers. A registration creates one ephemeral znode on the open session, \
without a lease of its own. A heartbeat is a ping, which the session's node answers by itself. A lookup lists the \
znodes of one service, and reads all of them in a second request. Each load runs for two minutes before its \
measurement, so that Java has compiled the code for it. The nodes accept any number of connections from one address.
- The replay server is one thread that answers every request with the bytes of one real answer. It stores and \
replicates nothing, so it shows what the machine and the load generator allow.
- A compressed lookup is a local one whose client accepts zstd. The load generator decompresses each answer. The \
figures of the peers in these rows are those of their usual lookups, without compression. The instances of a service \
register the same document except for id and URL, which is the best case for compression.
- Memory is the growth of a node's resident set divided by the number of registrations, at the node where it is \
highest. For etcd it includes the mapped pages of its database file.
- Log bytes are the growth of a node's write-ahead files (`log/*.log`) during the measurement, averaged over the \
nodes and divided by the acknowledged renewals.
- A watched change registers an instance again with another URL, at any node. At etcd it writes an existing key \
again, on its lease. Each watcher has its own connection, all to one follower. The time counts from sending the \
change until a watcher has read the event; with many watchers the last one counts. The processor time for each \
watcher and change includes the write.
- Idle watchers each watch a service that does not exist, all at one follower. The cost of changes beside them is \
the whole processor time less that of the watchers alone, so it leaves out bookmarks. Memory is the growth of the \
node's resident set, without the kernel's socket buffers.
- Expiry counts from the last renewal sent plus the TTL, at watchers of all three nodes. Rollcall gets all renewals \
in one request. etcd gets them one by one, each with its own deadline.
- A restart counts from the start of the process until the first answer that includes every registration.
";

#[derive(Debug, thiserror::Error)]
#[error("the document must contain `{BEGIN}` and after it `{END}`, each once")]
pub(crate) struct FrameError;

/// Replaces the text between the two marks.
pub(crate) fn replace(document: &str, measured: &str) -> Result<String, FrameError> {
    let (before, rest) = document.split_once(BEGIN).ok_or(FrameError)?;
    let (old, after) = rest.split_once(END).ok_or(FrameError)?;
    if [before, old, after].iter().any(|part| part.contains(BEGIN) || part.contains(END)) {
        return Err(FrameError);
    }
    Ok(format!("{before}{BEGIN}\n{measured}{END}{after}"))
}

/// Writes the measured part. `plot` is the file name of the picture.
pub(crate) fn render(run: &Run, rows: &[Row], records: &[Record], plot: &str) -> String {
    let mut text = String::new();
    if run.quick {
        text.push_str("**This was a quick run. Its figures mean nothing.**\n\n");
    }
    // Writing to a string never fails.
    let _ = write!(text, "{}\n![Rollcall against etcd](file)\n\n", setting(run, records));
    let mut text = text.replace("(file)", &format!("({plot})"));
    table(&mut text, run, rows, records);
    table_of_leads(&mut text, rows, records);
    table_of_replay(&mut text, rows, records);
    let _ = write!(text, "\n{NOTES}");
    failures(&mut text, rows, records);
    commands(&mut text, run, rows, records);
    text.push_str("\nEvery number comes from the JSON reports of this run.\n");
    text
}

fn setting(run: &Run, records: &[Record]) -> String {
    let mut commits: Vec<&str> = Vec::new();
    for record in records {
        if !commits.contains(&record.commit.as_str()) {
            commits.push(&record.commit);
        }
    }
    let (machine, disk) = (&run.machine, &run.machine.disk);
    let gib = machine.memory_bytes as f64 / f64::from(1 << 30);
    let etcd = match &run.etcd_version {
        Some(version) => format!("etcd {version}"),
        None => "etcd was not available, so there is no comparison with it".to_owned(),
    };
    let zookeeper = zookeeper_version(records).map(|version| format!("; ZooKeeper {version}")).unwrap_or_default();
    let day = run.begun_at.split('T').next().unwrap_or_default();
    format!(
        "| | |\n|---|---|\n\
         | measured | {day}, commit {}, by `{}` |\n\
         | beside it | {etcd}{zookeeper} |\n\
         | processor | {}, {} cores |\n\
         {}\
         | memory | {gib:.1} GiB |\n\
         | kernel | {} |\n\
         | disk | {}, {}; appending 4 KiB and flushing them takes {} µs (p50), {} µs (p99) |\n",
        commits.join(", "),
        run.command,
        cell_text(&machine.cpu),
        machine.cores,
        stolen_time(records).unwrap_or_default(),
        machine.kernel,
        disk.device,
        disk.file_system,
        number_text(disk.fdatasync_us_p50 as f64),
        number_text(disk.fdatasync_us_p99 as f64),
    )
}

fn zookeeper_version(records: &[Record]) -> Option<&str> {
    records.iter().filter(|record| record.target == Target::ZooKeeper).find_map(|record| match &record.outcome {
        Outcome::Report(report) => report.parameters.get("version")?.as_str(),
        Outcome::Failure(_) => None,
    })
}

/// The line on other virtual machines of the host. Without it, a disturbed run would look like a slow program.
fn stolen_time(records: &[Record]) -> Option<String> {
    let percents: Vec<f64> = records.iter().filter_map(|record| Some(record.stolen_percent? as f64)).collect();
    let Summary { median, max, .. } = Summary::from_numbers(&percents)?;
    let share = format!("{median:.0} % of a measurement's processor time (median), {max:.0} % at most");
    Some(format!("| steal time | the host withheld {share} |\n"))
}

fn table(text: &mut String, run: &Run, rows: &[Row], records: &[Record]) {
    text.push_str("| | Rollcall | spread | goal | | etcd | spread | ratio |\n");
    text.push_str("|---|--:|--:|--:|---|--:|--:|--:|\n");
    for row in rows {
        let (own, other) = (row.cell(records, Target::Rollcall), row.cell(records, Target::Etcd));
        let verdict = verdict(own.summary.and_then(|summary| row.goal.is_met(summary.median)), own.has_failures());
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {verdict} | {} | {} | {} |",
            row.title,
            median(row, &own)
                .unwrap_or_else(|| if row.long { "only with `--long`" } else { "not measured" }.to_owned()),
            spread(row, own.summary),
            goal(row),
            median(row, &other).unwrap_or_default(),
            spread(row, other.summary),
            times(row.ratio(&own, &other)),
        );
    }
    if run.etcd_version.is_none() {
        text.push_str("\nWithout etcd, the columns on the right are empty.\n");
    }
}

/// The figures of ZooKeeper, and the goals for the lead over the better peer.
fn table_of_leads(text: &mut String, rows: &[Row], records: &[Record]) {
    text.push_str("\n| against both peers | ZooKeeper | spread | ratio | the better peer | ratio to it | goal | |\n");
    text.push_str("|---|--:|--:|--:|---|--:|--:|---|\n");
    for row in rows {
        let [own, etcd, zookeeper, _] = Target::ALL.map(|target| row.cell(records, target));
        if row.lead.is_none() && zookeeper == Cell::default() {
            continue;
        }
        let (better, lead) = lead_over_better_peer(row, &own, &etcd, &zookeeper);
        let has_failures = [&own, &etcd, &zookeeper].into_iter().any(Cell::has_failures);
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {better} | {} | {} | {} |",
            row.title,
            median(row, &zookeeper).unwrap_or_else(|| "not measured".to_owned()),
            spread(row, zookeeper.summary),
            times(row.ratio(&own, &zookeeper)),
            times(lead),
            row.lead.map(|goal| format!("≥ {}", Unit::Times.show(goal))).unwrap_or_default(),
            verdict(lead.zip(row.lead).map(|(lead, goal)| lead >= goal), has_failures),
        );
    }
}

/// The figures of the replay server. Where it misses a goal for the lead, faster nodes would miss it too.
fn table_of_replay(text: &mut String, rows: &[Row], records: &[Record]) {
    text.push_str("\n| without any work | replay server | spread | Rollcall against it ");
    text.push_str("| it against the better peer | goal | |\n|---|--:|--:|--:|--:|--:|---|\n");
    for row in rows {
        let [own, etcd, zookeeper, replay] = Target::ALL.map(|target| row.cell(records, target));
        let (Some(goal), Some(median)) = (row.lead, median(row, &replay)) else { continue };
        let (_, lead) = lead_over_better_peer(row, &replay, &etcd, &zookeeper);
        let has_failures = [&replay, &etcd, &zookeeper].into_iter().any(Cell::has_failures);
        let _ = writeln!(
            text,
            "| {} | {median} | {} | {} | {} | ≥ {} | {} |",
            row.title,
            spread(row, replay.summary),
            times(row.ratio(&own, &replay)),
            times(lead),
            Unit::Times.show(goal),
            verdict(lead.map(|lead| lead >= goal), has_failures),
        );
    }
}

/// Names the better peer, and says how many times better `own` is.
fn lead_over_better_peer(row: &Row, own: &Cell, etcd: &Cell, zookeeper: &Cell) -> (&'static str, Option<f64>) {
    match (row.ratio(own, etcd), row.ratio(own, zookeeper)) {
        (Some(etcd), Some(zookeeper)) if etcd <= zookeeper => ("etcd", Some(etcd)),
        (Some(_), Some(zookeeper)) => ("ZooKeeper", Some(zookeeper)),
        (Some(etcd), None) => ("etcd, the only one", Some(etcd)),
        (None, Some(zookeeper)) => ("ZooKeeper, the only one", Some(zookeeper)),
        (None, None) => ("", None),
    }
}

fn verdict(is_met: Option<bool>, has_failures: bool) -> &'static str {
    match is_met {
        Some(_) if has_failures => "with failures",
        Some(true) => "met",
        Some(false) => "missed",
        None => "",
    }
}

fn times(ratio: Option<f64>) -> String {
    ratio.map(|ratio| Unit::Times.show(ratio)).unwrap_or_default()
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

fn spread(row: &Row, summary: Option<Summary>) -> String {
    match summary {
        None => String::new(),
        Some(summary) if summary.count == 1 => "one run".to_owned(),
        Some(summary) => {
            format!("{} – {}", number_text(summary.min), row.unit.show(summary.max))
        }
    }
}

fn goal(row: &Row) -> String {
    match row.goal {
        Goal::AtLeast(least) => format!("≥ {}", row.unit.show(least)),
        Goal::AtMost(0.0) => "0".to_owned(),
        Goal::AtMost(most) => format!("≤ {}", row.unit.show(most)),
        Goal::More | Goal::Less => String::new(),
    }
}

/// The first line of a text, shortened and escaped for a table.
fn cell_text(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().replace('|', "\\|");
    let short: String = line.chars().take(FAILURE_CHARS_MAX).collect();
    if short.len() < line.len() { short + "…" } else { short }
}

fn failures(text: &mut String, rows: &[Row], records: &[Record]) {
    let mut failed: Vec<String> = Vec::new();
    for record in records.iter().filter(|record| rows.iter().any(|row| row.step == record.step)) {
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
