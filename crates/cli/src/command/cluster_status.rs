//! `rollcall cluster status`.

use std::io::IsTerminal;
use std::time::Duration;

use rollcall_api::{Cluster, KeptBecause, Role};
use rollcall_client::with_sources;
use tokio::time::Instant;

use super::{attempt, client, contacts};
use crate::args::{Global, StatusFlags};
use crate::failure::Failure;
use crate::output::{self, Format, Table};
use crate::process::Signals;

/// How often `--watch` refreshes.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Clears the terminal, and moves the cursor to its first line.
const CLEAR: &str = "\x1b[H\x1b[2J";

pub(super) async fn run(global: &Global, flags: &StatusFlags) -> Result<(), Failure> {
    if flags.watch {
        return watch(global).await;
    }
    let status = attempt("ask for the cluster status", client(global)?.current_cluster_view().await)?;
    output::show(global.output, &status, describe)
}

/// Shows the status again and again. At a terminal, each status replaces the previous one. JSON has one status in each
/// line. After an error it continues, because operators watch a cluster that has problems.
async fn watch(global: &Global) -> Result<(), Failure> {
    let (client, mut signals) = (client(global)?, Signals::new()?);
    let mut before: Option<(Instant, Cluster)> = None;
    loop {
        let result = tokio::select! {
            result = client.current_cluster_view() => result,
            _ = signals.next() => return Ok(()),
        };
        let text = match (global.output, result) {
            (Format::Json, Ok(status)) => {
                serde_json::to_string(&status).map_err(|source| Failure::Render { source })? + "\n"
            }
            (Format::Json, Err(error)) => {
                output::note(&format!("no cluster status: {}", with_sources(&error)));
                String::new()
            }
            (Format::Table, Err(error)) => format!("no cluster status: {}\n", with_sources(&error)),
            (Format::Table, Ok(cluster)) => {
                let now = Instant::now();
                let rates =
                    before.as_ref().map_or_else(String::new, |(at, before)| rates(before, &cluster, now - *at));
                let text = describe(&cluster) + &rates;
                before = Some((now, cluster));
                text
            }
        };
        let replaces = global.output == Format::Table && std::io::stdout().is_terminal();
        let text = if replaces { format!("{CLEAR}{text}") } else { text };
        let is_read = tokio::select! {
            is_read = output::print_while_read_async(text) => is_read?,
            _ = signals.next() => false,
        };
        if !is_read {
            return Ok(());
        }
        tokio::select! {
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
            _ = signals.next() => return Ok(()),
        }
    }
}

fn rates(before: &Cluster, now: &Cluster, elapsed: Duration) -> String {
    let per_second = |before: u64, now: u64| now.saturating_sub(before) as f64 / elapsed.as_secs_f64();
    let changes = per_second(before.revision, now.revision);
    let entries = per_second(before.applied_index, now.applied_index);
    format!("\n{changes:.1} changes and {entries:.1} log entries per second\n\n")
}

/// Shows which nodes the leader is about to remove by itself. Empty if that is switched off.
fn autopilot(status: &Cluster) -> String {
    let Some(autopilot) = status.autopilot.as_ref().filter(|autopilot| autopilot.dead_node_removal_ms > 0) else {
        return String::new();
    };
    let seconds = |ms: u64| format!("{:.0} s", ms as f64 / 1_000.0);
    let after = seconds(autopilot.dead_node_removal_ms);
    let mut lines =
        vec![format!("removes after {after} out of reach, leaves {} voters or more", autopilot.voters_min)];
    lines.extend(autopilot.last_removed.map(|node| format!("node {node} was removed last")));
    lines.extend(autopilot.findings.iter().map(|finding| {
        let outcome = match (finding.removal_in_ms, finding.kept_because) {
            (Some(ms), _) => format!("will be removed in {}", seconds(ms)),
            (None, Some(KeptBecause::VotersMin)) => "is kept: too few voters would be left".to_owned(),
            (None, Some(KeptBecause::QuorumAtRisk)) => "is kept: too few of the others answer".to_owned(),
            (None, Some(KeptBecause::BeingReplaced)) => "is kept: it is being replaced".to_owned(),
            (None, None) => "will be kept".to_owned(),
        };
        format!("node {} is out of reach for {} and {outcome}", finding.node_id, seconds(finding.silent_ms))
    }));
    lines
        .iter()
        .map(|line| status.with_names(line))
        .enumerate()
        .map(|(n, line)| format!("{:<13}  {line}\n", if n == 0 { "autopilot" } else { "" }))
        .collect()
}

/// Shows the cluster's feature level, and what an unfinished upgrade waits for.
pub(super) fn feature_level(status: &Cluster) -> String {
    let level = status.feature_level;
    let Some(upgrade) = &status.unfinished_upgrade else { return level.to_string() };
    let next = upgrade.feature_level;
    if upgrade.waits_for.is_empty() {
        return format!(
            "{level}; `rollcall cluster upgrade --finish` raises it to {next}, and then no node can go back"
        );
    }
    let nodes: Vec<_> = upgrade.waits_for.iter().map(|node| format!("node {node}")).collect();
    format!("{level}; the upgrade to {next} waits for {}", status.with_names(&nodes.join(", ")))
}

fn describe(cluster: &Cluster) -> String {
    let leader = cluster.leader_id.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
    let mut text = output::fields(&[
        ("cluster", format!("{}, epoch {}", cluster.cluster_id, cluster.epoch)),
        ("leader", format!("{leader}, term {}", cluster.term)),
        ("revision", cluster.revision.to_string()),
        ("asked node", cluster.node_id.to_string()),
        ("log", format!("applied {}, committed {}", cluster.applied_index, cluster.committed_index)),
        ("feature level", feature_level(cluster)),
        ("cluster time", format!("{} ms", cluster.cluster_time_ms)),
    ]);
    text += &autopilot(cluster);
    for node in cluster.members.iter().map(|member| member.node_id).filter(|node| cluster.last_error(*node).is_some())
    {
        // As wide as the fields above.
        text += &output::fields(&[
            ("last error   ", contacts::silence(cluster, node)),
            ("", contacts::advice(cluster, node)),
        ]);
    }
    let unknown = || "?".to_owned();
    let is_member = |id: &u64| cluster.members.iter().any(|member| member.node_id == *id);
    // Scripts count the columns, so new ones come last.
    let mut table =
        Table::new(&["NODE", "ROLE", "CLIENTS", "PEERS", "REACHABLE", "APPLIED", "LAG", "VERSION", "LEVEL", "NAME"]);
    for member in &cluster.members {
        let role = match member.role {
            Role::Voter if cluster.leader_id == Some(member.node_id) => "leader",
            Role::Voter => "voter",
            Role::Learner => "learner",
        };
        // The node to replace may be gone by now.
        let role = match member.replaces.filter(is_member) {
            Some(gone) => format!("{role}, replaces {gone}"),
            None => role.to_owned(),
        };
        table.row(vec![
            member.node_id.to_string(),
            role,
            member.api_address.clone(),
            member.peer_address.clone(),
            if member.reachable { "yes" } else { "no" }.to_owned(),
            member.applied_index.map_or_else(unknown, |index| index.to_string()),
            member.lag_entries.map_or_else(unknown, |lag| lag.to_string()),
            member.version.clone().unwrap_or_else(unknown),
            if member.reachable { member.feature_level.to_string() } else { unknown() },
            cluster.name(member.node_id),
        ]);
    }
    text.push('\n');
    text.push_str(&table.render());
    text
}
