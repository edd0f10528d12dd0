//! `rollcall cluster verify | restore | recover`, which work on files and directories without a running node.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::os::fd::AsFd;
use std::path::Path;

use bytes::Bytes;
use futures_util::Stream;
use rollcall_api::{CLIENT_PORT, PEER_PORT, node_name};
use rollcall_server::offline::{
    self, BackupError, BackupSummary, Epoch, FEATURE_LEVEL, Member, Quarantine, Recovery, RecoveryPlan,
};
use serde::Serialize;
use serde_json::json;

use super::{config, restore_choice};
use crate::args::{Global, NodeDirectory, Recover, Restore};
use crate::failure::Failure;
use crate::output::{self, ByteProgress, Format};
use crate::process;

#[derive(Serialize)]
pub(super) struct Summary {
    cluster_id: String,
    /// The node that provided the backup.
    node_id: u64,
    /// The version of that node.
    version: String,
    epoch: u64,
    revision: u64,
    cluster_time_ms: u64,
    /// RFC 3339, by the leader's clock. Heartbeats are writes, so this is when the backup of a cluster in use was made.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_write_at: Option<String>,
    applied_index: u64,
    instances: u64,
    bytes: u64,
    digest: String,
}

impl From<BackupSummary> for Summary {
    fn from(summary: BackupSummary) -> Self {
        let BackupSummary { cluster_id, node_id, version, state, instances, bytes } = summary;
        Self {
            cluster_id: cluster_id.to_string(),
            node_id,
            version,
            epoch: state.epoch.0,
            revision: state.revision.0,
            cluster_time_ms: state.cluster_time.0,
            last_write_at: (i64::try_from(state.wall.0).ok().filter(|ms| *ms > 0))
                .and_then(|ms| Some(format!("{:.0}", jiff::Timestamp::from_millisecond(ms).ok()?))),
            applied_index: state.applied_index,
            instances,
            bytes,
            digest: state.digest.to_string(),
        }
    }
}

impl Summary {
    pub(super) fn fields(&self) -> Vec<(&'static str, String)> {
        let unwritten = || "before the first write".to_owned();
        vec![
            ("cluster", format!("{}, epoch {}", self.cluster_id, self.epoch)),
            ("taken from", format!("node {}, version {}", self.node_id, self.version)),
            ("revision", format!("{}, log index {}", self.revision, self.applied_index)),
            (
                "made",
                self.last_write_at.as_ref().map_or_else(unwritten, |at| format!("after its last write, at {at}")),
            ),
            ("instances", self.instances.to_string()),
            ("size", output::bytes(self.bytes)),
            ("digest", self.digest.clone()),
        ]
    }

    pub(super) fn line(&self) -> String {
        let Self { cluster_id, epoch, revision, instances, digest, .. } = self;
        let size = output::bytes(self.bytes);
        format!(
            "cluster {cluster_id}, epoch {epoch}, revision {revision}, {instances} instances, {size}, digest {digest}"
        )
    }
}

/// Verifies a backup while it arrives, and writes it into a file.
pub(super) async fn receive(
    stream: impl Stream<Item = io::Result<Bytes>> + Send,
    file: File,
    path: &Path,
) -> Result<Summary, Failure> {
    let received = offline::receive_backup(stream, file).await;
    let failed = |source| Failure::Backup { action: format!("take the backup {}", path.display()), source };
    received.map(|(summary, _)| summary.into()).map_err(failed)
}

/// A backup that shows how much of it was read.
struct BackupReader {
    file: File,
    progress: ByteProgress,
}

impl Read for BackupReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.progress.add(count);
        Ok(count)
    }
}

impl Drop for BackupReader {
    fn drop(&mut self) {
        output::progress("");
    }
}

/// Opens a backup; `-` is standard input.
fn open(path: &Path) -> Result<BufReader<BackupReader>, Failure> {
    let failed = |source| Failure::ReadFile { path: path.to_owned(), source };
    let file = if path != Path::new("-") {
        File::open(path)
    } else if io::stdin().is_terminal() {
        return Err(Failure::Usage { what: "a backup is not text: redirect standard input, or name a file".into() });
    } else {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    };
    let file = file.map_err(failed)?;
    // A pipe has no size.
    let size = Some(file.metadata().map_err(failed)?.len()).filter(|size| *size > 0);
    Ok(BufReader::with_capacity(1 << 20, BackupReader { file, progress: ByteProgress::new(size) }))
}

pub(super) fn verify(global: &Global, path: &Path) -> Result<(), Failure> {
    let failed = |source: BackupError| Failure::Backup { action: format!("verify {}", path.display()), source };
    let summary = Summary::from(offline::verify(open(path)?).map_err(failed)?);
    output::show(global.output, &summary, |summary| {
        let mut fields = vec![("backup", format!("{}, complete and undamaged", path.display()))];
        fields.extend(summary.fields());
        output::fields(&fields)
    })
}

/// A cluster that was created from a backup or a directory.
#[derive(Serialize)]
struct NewCluster {
    cluster_id: String,
    node_id: u64,
    epoch: u64,
}

#[derive(Serialize)]
struct Restored {
    #[serde(flatten)]
    cluster: NewCluster,
    backup: Summary,
}

pub(super) async fn restore(global: &Global, args: &Restore) -> Result<(), Failure> {
    process::keep_private();
    let (data_dir, location) = config::locate(&args.node)?;
    if let Some(why) = restore_choice::reason_to_skip(args, &data_dir)? {
        return output::show(global.output, &json!({ "skipped": why }), |_| format!("nothing was restored: {why}\n"));
    }
    let file = restore_choice::backup_at(&args.file)?;
    if file != args.file {
        output::note(&format!("note: the newest backup is {}", file.display()));
    }
    let or_local = |address: Option<String>, port: u16| address.unwrap_or_else(|| format!("127.0.0.1:{port}"));
    let advertise = or_local(args.advertise.clone().or(location.api_address), CLIENT_PORT);
    let peer_advertise = or_local(args.peer_advertise.clone().or(location.peer_address), PEER_PORT);
    let member = Member { api_address: advertise.clone(), peer_address: peer_advertise.clone(), ..Member::default() };
    let restored = offline::restore(open(&file)?, &data_dir, member, args.epoch.map(Epoch))
        .map_err(|source| Failure::Restore { file: file.clone(), source: Box::new(source) })?;
    let cluster = NewCluster {
        cluster_id: restored.cluster_id.to_string(),
        node_id: restored.node_id,
        epoch: restored.epoch.0,
    };
    warn_unless_founder(location.founders.as_deref(), &peer_advertise);
    let answer = Restored { cluster, backup: restored.backup.into() };
    output::show(global.output, &answer, |Restored { cluster, backup }| {
        let mut text = output::fields(&[
            ("restored", backup.line()),
            ("cluster", format!("{}, epoch {}", cluster.cluster_id, cluster.epoch)),
            ("node", format!("{}, its only member, clients {advertise}, peers {peer_advertise}", cluster.node_id)),
        ]);
        text += &next_steps(&args.node, &data_dir, &peer_advertise);
        text
    })
}

fn next_steps(node: &NodeDirectory, data_dir: &Path, peer_address: &str) -> String {
    let config = node.config.as_ref().map(|file| format!(" --config {}", file.display())).unwrap_or_default();
    output::fields(&[
        ("next", format!("rollcall serve --data-dir {}{config} …", data_dir.display())),
        ("", format!("then further nodes, with any old data moved aside: rollcall serve --join {peer_address} …")),
        ("", format!("each needs {peer_address} in `join`, and no `bootstrap`, or they may found an empty cluster")),
    ])
}

/// The other nodes probably have the same founders, and ask no other node for its data.
fn warn_unless_founder(founders: Option<&[String]>, peer_address: &str) {
    let Some(founders) = founders else { return };
    if !founders.iter().any(|founder| node_name::means(founder, peer_address)) {
        output::note(&format!(
            "warning: this node is none of the founders ({}), which may found an empty cluster without it: before you \
             start them, add {peer_address} to `join` at all nodes, and set `bootstrap_expect = {}`; `rollcall cluster \
             init DIR` writes such files",
            founders.join(", "),
            founders.len() + 1
        ));
    }
}

/// What a recovery would do, or has done.
#[derive(Serialize)]
struct Plan {
    /// The lost cluster.
    cluster_id: String,
    node_id: u64,
    epoch: u64,
    revision: u64,
    cluster_time_ms: u64,
    applied_index: u64,
    instances: u64,
    digest: String,
    unknown_entries: u64,
    unknown_commands: u64,
    /// Null unless the node is known to lack writes.
    warning: Option<String>,
    dropped: Vec<DroppedMember>,
    /// The new cluster. Null for a dry run.
    recovered: Option<NewCluster>,
}

#[derive(Serialize)]
struct DroppedMember {
    node_id: u64,
    voter: bool,
    api_address: String,
    peer_address: String,
}

impl From<&RecoveryPlan> for Plan {
    fn from(plan: &RecoveryPlan) -> Self {
        let dropped = plan.dropped.iter().map(|dropped| DroppedMember {
            node_id: dropped.node_id,
            voter: dropped.is_voter,
            api_address: dropped.member.api_address.clone(),
            peer_address: dropped.member.peer_address.clone(),
        });
        Self {
            cluster_id: plan.cluster_id.to_string(),
            node_id: plan.node_id,
            epoch: plan.state.epoch.0,
            revision: plan.state.revision.0,
            cluster_time_ms: plan.state.cluster_time.0,
            applied_index: plan.state.applied_index,
            instances: plan.instances,
            digest: plan.state.digest.to_string(),
            unknown_entries: plan.unknown_entries,
            unknown_commands: plan.unknown_commands,
            warning: plan.quarantine.map(missing_writes),
            dropped: dropped.collect(),
            recovered: None,
        }
    }
}

fn missing_writes(why: Quarantine) -> String {
    match why {
        Quarantine::Lost { acknowledged, last } => format!(
            "this disk lost data: the node had acknowledged the log up to entry {acknowledged}, and has it up to \
             {last}; prefer another node or a backup with a higher log index"
        ),
        Quarantine::Contradicted { leader, committed } => format!(
            "node {leader} contradicted this node's entry {committed}: each may have acknowledged writes that the other \
             lacks; back up its cluster too"
        ),
    }
}

fn describe(plan: &RecoveryPlan, member: Option<&Member>) -> String {
    let kept = &plan.state;
    let mut fields = vec![
        ("lost", format!("cluster {}, epoch {}", plan.cluster_id, kept.epoch)),
        (
            "keeps",
            format!(
                "{} instances at revision {}, cluster time {} ms, log index {}: all that node {} has",
                plan.instances, kept.revision, kept.cluster_time, kept.applied_index, plan.node_id
            ),
        ),
        ("digest", kept.digest.to_string()),
    ];
    fields.extend(plan.quarantine.map(|why| ("warning", missing_writes(why))));
    if plan.unknown_entries > 0 {
        fields.push((
            "uncertain",
            format!(
                "{} entries at the end of the log, with {} commands: this node does not know whether they were \
                 committed, and keeps them; some of these writes may never have been acknowledged",
                plan.unknown_entries, plan.unknown_commands
            ),
        ));
    }
    for dropped in &plan.dropped {
        let role = if dropped.is_voter { "voter" } else { "learner" };
        fields.push(("drops", format!("node {}, {role}, {}", dropped.node_id, dropped.member)));
    }
    fields.push(("", "and every write that only these nodes have received".to_owned()));
    let address = member.map_or_else(|| "at unknown addresses".to_owned(), Member::to_string);
    fields.push((
        "becomes",
        format!("a new cluster with a new id, epoch {}, and node {}, {address}", plan.epoch, plan.node_id),
    ));
    if plan.continues_earlier {
        fields.push(("", "this completes an earlier recovery, which was interrupted".to_owned()));
    }
    output::fields(&fields)
}

pub(super) fn recover(global: &Global, args: &Recover) -> Result<(), Failure> {
    process::keep_private();
    let failed = |source| Failure::Recover { source };
    let (data_dir, location) = config::locate(&args.node)?;
    let recovery = Recovery::open(&data_dir).map_err(failed)?;
    let known = recovery.plan().member.clone();
    let api_address = args
        .advertise
        .clone()
        .or(location.api_address)
        .or_else(|| known.as_ref().map(|known| known.api_address.clone()));
    let peer_address = args
        .peer_advertise
        .clone()
        .or(location.peer_address)
        .or_else(|| known.as_ref().map(|known| known.peer_address.clone()));
    let member = api_address.zip(peer_address).map(|(api_address, peer_address)| Member {
        name: None,
        api_address,
        peer_address,
        learner: false,
        replaces: None,
        feature_level: FEATURE_LEVEL,
    });
    if let Some(member) = &member {
        warn_unless_founder(location.founders.as_deref(), &member.peer_address);
    }
    let mut plan = Plan::from(recovery.plan());
    let text = describe(recovery.plan(), member.as_ref());
    if args.dry_run {
        return output::show(global.output, &plan, |_| text + "nothing was changed\n");
    }
    match global.output {
        Format::Table => output::print(&text)?,
        Format::Json => output::write_stderr(&text),
    }
    if !args.yes {
        confirm()?;
    }
    let (node_id, epoch) = (plan.node_id, recovery.plan().epoch.0);
    let peer_address = member.as_ref().map_or_else(String::new, |member| member.peer_address.clone());
    let cluster_id = recovery.finish(member).map_err(failed)?.to_string();
    plan.recovered = Some(NewCluster { cluster_id: cluster_id.clone(), node_id, epoch });
    output::show(global.output, &plan, |_| {
        let recovered = format!("cluster {cluster_id}, epoch {epoch}, node {node_id} is its only member");
        output::fields(&[("recovered", recovered)]) + &next_steps(&args.node, &data_dir, &peer_address)
    })
}

/// Asks the user for confirmation, if standard input is a terminal.
fn confirm() -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Unconfirmed);
    }
    output::write_stderr("Are the other nodes gone for good? Type `yes` to recover: ");
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    if read.is_ok() && answer.trim() == "yes" { Ok(()) } else { Err(Failure::Unconfirmed) }
}
