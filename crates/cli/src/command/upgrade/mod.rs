//! `rollcall cluster upgrade`: says whether the next node may be replaced, and finishes an upgrade.
//!
//! The check works before the first node has the new program. It also names the nodes that are too old to run beside
//! that program. [`changes`] finds the settings and binding rules that the operator must change first.

mod changes;

use std::time::Duration;

use rollcall_api::node_name::number_and_name;
use rollcall_api::{Cluster, ConnectionsResponse, Member, Role, UnfinishedUpgrade};
use rollcall_client::{Client, Error};
use serde::Serialize;
use tokio::time::Instant;

use super::cluster::{POLL_PAUSE, PROBE_TIMEOUT, WAIT_TIMEOUT_DEFAULT};
use super::config::NodeSettings;
use super::members::majority;
use super::{FEATURE_LEVEL, FEATURE_LEVEL_MIN, PREVIOUS_RELEASE, attempt, client, cluster_status, contacts};
use crate::args::{Global, Upgrade};
use crate::failure::Failure;
use crate::output;
use changes::Changes;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A voter that lacks more entries would delay writes after the next one stops.
const LAG_ENTRIES_MAX: u64 = 100;

/// Enough for the nodes to give up on a connection that hangs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn run(global: &Global, args: &Upgrade) -> Result<(), Failure> {
    let client = client(global)?;
    if args.finish {
        return finish(global, &client, args.dry_run).await;
    }
    let settings = NodeSettings::read(args.config.clone());
    let (check, status) = match args.wait {
        true => wait(global, &client, &settings, global.timeout.unwrap_or(WAIT_TIMEOUT_DEFAULT)).await?,
        false => attempt("ask for the cluster status", check(global, &client, &settings).await)?,
    };
    let refused = if args.check { check.refusal() } else { None };
    output::show(global.output, &check, |check| match &refused {
        // Standard error has the reasons.
        Some(_) => String::new(),
        None => describe(check, &status),
    })?;
    refused.map_or(Ok(()), |why| Err(Failure::UpgradeRefused { why }))
}

async fn check(global: &Global, client: &Client, settings: &NodeSettings) -> Result<(Check, Cluster), Error> {
    // This chooses the node for the next requests.
    let cluster = client.current_cluster_view().await?;
    if let Some(obstacle) = programs_too_old(&cluster) {
        // Such nodes may not know the other requests, and no other finding would change the advice.
        return Ok((Check::new(&cluster, vec![obstacle], Vec::new()), cluster));
    }
    // Before the status, because it makes the nodes read changed certificates. The status has their warnings.
    let connections = contacts::check(client).await?;
    let cluster = client.cluster_view().await?;
    let Changes { obstacles: mut found, not_checked } = changes::find(global, client, &cluster, settings).await;
    found.extend(obstacles(&cluster, &connections, FEATURE_LEVEL));
    found.extend(contacts::not_checked(&cluster, &connections).map(|what| Obstacle {
        code: "connections_not_checked",
        detail: format!("{what} are not checked, so a restart might cut a node off: repeat the command"),
    }));
    Ok((Check { settings: settings.accepted(), ..Check::new(&cluster, found, not_checked) }, cluster))
}

/// Waits until the next node may be replaced.
async fn wait(
    global: &Global,
    client: &Client,
    settings: &NodeSettings,
    timeout: Duration,
) -> Result<(Check, Cluster), Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let client = client.with_timeout(left.clamp(PROBE_TIMEOUT, CHECK_TIMEOUT));
        let missing = match check(global, &client, settings).await {
            Ok((check, status)) => match check.refusal() {
                Some(why) if !check.needs_operator() => why,
                _ => return Ok((check, status)),
            },
            Err(error) => format!("no cluster status: {error}"),
        };
        if Instant::now() >= deadline {
            return Err(Failure::NotReady { timeout_ms: timeout.as_millis(), missing });
        }
        tokio::time::sleep(POLL_PAUSE.min(left)).await;
    }
}

/// Whether an operator may stop one node, and start it again with this program.
#[derive(Debug, Serialize)]
struct Check {
    may_replace: bool,
    obstacles: Vec<Obstacle>,
    not_checked: Vec<String>,
    /// Where the command found the settings of the next node, if this program accepts them.
    settings: Option<String>,
    /// What the replacement of the next node will do besides.
    notes: Vec<String>,
    /// The version of this program.
    version: &'static str,
    /// The nodes that run another version. The leader is the last one, so that leadership changes only once.
    other_versions: Vec<u64>,
    /// The cluster's feature level.
    feature_level: u64,
    unfinished_upgrade: Option<UnfinishedUpgrade>,
}

const PROGRAM_TOO_OLD: &str = "program_too_old";

/// What holds back the replacement of a node. Where the HTTP API has a code for it, this is the same.
#[derive(Debug, Serialize)]
struct Obstacle {
    code: &'static str,
    detail: String,
}

impl Check {
    fn new(cluster: &Cluster, obstacles: Vec<Obstacle>, not_checked: Vec<String>) -> Self {
        let others = cluster.members.iter().filter(|member| member.version.as_deref() != Some(VERSION));
        let (leader, mut other_versions): (Vec<_>, Vec<_>) =
            others.map(|member| member.node_id).partition(|node| Some(*node) == cluster.leader_id);
        other_versions.extend(leader);
        // Beside a program that is too old, the first new node would end instead.
        let notes = level_will_rise(cluster).filter(|_| programs_too_old(cluster).is_none());
        Self {
            may_replace: obstacles.is_empty(),
            obstacles,
            not_checked,
            settings: None,
            notes: notes.into_iter().collect(),
            version: VERSION,
            other_versions,
            feature_level: cluster.feature_level,
            unfinished_upgrade: cluster.unfinished_upgrade.clone(),
        }
    }

    /// Whether an obstacle stays, however long the command waits.
    fn needs_operator(&self) -> bool {
        let lasts = |code| code == PROGRAM_TOO_OLD || changes::CODES.contains(&code);
        self.obstacles.iter().any(|obstacle| lasts(obstacle.code))
    }

    /// Why no node may be replaced now.
    fn refusal(&self) -> Option<String> {
        let details: Vec<&str> = self.obstacles.iter().map(|obstacle| obstacle.detail.as_str()).collect();
        (!self.may_replace).then(|| format!("no node may be replaced now: {}", details.join("; ")))
    }
}

/// This program does not run beside these members. The status says nothing about a silent member's program.
fn programs_too_old(cluster: &Cluster) -> Option<Obstacle> {
    let too_old = cluster.members.iter().filter(|it| it.reachable && it.feature_level < FEATURE_LEVEL_MIN);
    let nodes: Vec<_> = too_old.map(|member| member.named().to_string()).collect();
    if nodes.is_empty() {
        return None;
    }
    let step = match cluster.feature_level < FEATURE_LEVEL_MIN {
        true => format!(
            "either upgrade node by node to {PREVIOUS_RELEASE} first, or make a backup, stop all nodes and start them \
             with this program"
        ),
        false => "the other nodes are upgraded already, so install this program there now, without this check".into(),
    };
    let nodes = nodes.join(", ");
    let detail = format!(
        "a program older than {PREVIOUS_RELEASE} runs at {nodes}, and version {VERSION} cannot run beside it: {step}"
    );
    Some(Obstacle { code: PROGRAM_TOO_OLD, detail })
}

/// This program serves only at [`FEATURE_LEVEL_MIN`] or above, so it raises a lower level without being asked.
fn level_will_rise(cluster: &Cluster) -> Option<String> {
    let level = cluster.feature_level;
    (level < FEATURE_LEVEL_MIN).then(|| {
        format!(
            "the first node with this program raises the feature level from {level} to {FEATURE_LEVEL_MIN} by \
             itself, and then no node can go back to a program older than {PREVIOUS_RELEASE}; make a backup first"
        )
    })
}

/// `program_level` is the feature level of the program that is to replace that of the next node.
fn obstacles(cluster: &Cluster, connections: &ConnectionsResponse, program_level: u64) -> Vec<Obstacle> {
    let mut found = Vec::new();
    let mut add = |code, detail| found.push(Obstacle { code, detail });
    let cluster_level = cluster.feature_level;
    if program_level < cluster_level {
        let detail = format!(
            "this program, version {VERSION}, supports feature level {program_level}, and the cluster is at \
             {cluster_level}: check with the program that you want to install"
        );
        add("feature_level_too_low", detail);
    }
    if cluster.leader_id.is_none() {
        add("no_leader", "no leader is known, so nothing can be written".to_owned());
    }
    if cluster.members_changing {
        let detail = "the members are changing: wait until each new node votes or has replaced another one";
        add("change_in_progress", detail.to_owned());
    }
    let voters: Vec<&Member> = cluster.members.iter().filter(|member| member.role == Role::Voter).collect();
    for voter in &voters {
        let node = voter.node_id;
        match voter.lag_entries {
            _ if !voter.reachable => add(
                "node_unreachable",
                format!("{}; {}", contacts::silence(cluster, node), contacts::advice(cluster, node)),
            ),
            Some(lag) if lag > LAG_ENTRIES_MAX => {
                add("not_caught_up", cluster.with_names(&format!("node {node} is {lag} entries behind")))
            }
            _ => {}
        }
    }
    if cluster_level < FEATURE_LEVEL_MIN {
        // A leader of the previous release raises the level only while all members answer, learners too.
        for learner in cluster.members.iter().filter(|member| member.role == Role::Learner && !member.reachable) {
            let detail = format!(
                "{}; start or remove it, because a node with this program serves only once all members have \
                 reached feature level {FEATURE_LEVEL_MIN}",
                contacts::silence(cluster, learner.node_id)
            );
            add("node_unreachable", detail);
        }
    }
    for node in contacts::cut_off(cluster, &connections.failures) {
        add("cannot_reconnect", format!("{}; {}", node.what, node.help));
    }
    for member in &cluster.members {
        let warnings = member.warnings.iter().flatten();
        for warning in warnings.filter(|warning| matches!(warning.name.as_str(), "tls_files" | "peer_tls_files")) {
            add("cannot_restart", format!("{} would not start again: {}", member.named(), warning.detail));
        }
    }
    let answering = voters.iter().filter(|voter| voter.reachable).count();
    let (all, needed) = (voters.len(), majority(voters.len()));
    if answering <= needed {
        let detail = format!(
            "{needed} of {all} voters are needed, and {answering} answer: nothing could be written while another one \
             restarts"
        );
        add("quorum_at_risk", detail);
    }
    found
}

fn describe(check: &Check, status: &Cluster) -> String {
    let next = check.refusal().unwrap_or_else(|| "the next node may be replaced".to_owned());
    let named = |id: &u64| number_and_name(&status.nodes(), *id).unwrap_or_else(|| id.to_string());
    let nodes: Vec<String> = check.other_versions.iter().map(named).collect();
    let versions = match nodes.as_slice() {
        [] => format!("every node runs version {VERSION}"),
        nodes => format!("this program is version {VERSION}; another one runs at node {}", nodes.join(", ")),
    };
    let mut fields =
        vec![("upgrade", next), ("versions", versions), ("feature level", cluster_status::feature_level(status))];
    fields.extend(check.settings.iter().map(|origin| ("settings", format!("this program accepts {origin}"))));
    fields.extend(check.notes.iter().map(|note| ("note", note.clone())));
    fields.extend(check.not_checked.iter().map(|what| ("not checked", what.clone())));
    output::fields(&fields)
}

async fn finish(global: &Global, client: &Client, dry_run: bool) -> Result<(), Failure> {
    let answer = attempt("finish the upgrade", client.finish_upgrade(dry_run).await)?;
    output::show(global.output, &answer, |answer| {
        let (before, after) = (answer.feature_level_before, answer.feature_level);
        match (before == after, answer.dry_run) {
            (true, _) => format!("nothing was changed; the cluster is at feature level {after} already\n"),
            (false, true) => {
                format!("nothing was changed; the cluster can rise from feature level {before} to {after}\n")
            }
            (false, false) => format!(
                "the cluster is at feature level {after} (was {before}); no node can go back to an earlier version\n"
            ),
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The codes of all obstacles for three voters that answer, after these members were changed.
    fn codes(program_level: u64, changes: &[(&str, Value)]) -> Vec<&'static str> {
        let member = |node_id: u64| {
            json!({
                "node_id": node_id, "role": "voter", "api_address": "a:1", "peer_address": "a:2", "reachable": true,
                "applied_index": 7, "lag_entries": 3, "version": "0.6.0", "feature_level": 10,
            })
        };
        let mut status = json!({
            "cluster_id": "c", "epoch": 0, "node_id": 1, "leader_id": 1, "term": 1, "revision": 7, "applied_index": 7,
            "committed_index": 7, "cluster_time_ms": 5, "feature_level": 10,
            "members": [member(1), member(2), member(3)],
        });
        for (path, value) in changes {
            let (parent, name) = path.rsplit_once('/').expect("a path");
            let parent = status.pointer_mut(parent).and_then(Value::as_object_mut).expect("an object");
            parent.insert(name.to_owned(), value.clone());
        }
        let status = serde_json::from_value(status).expect("a status");
        obstacles(&status, &ConnectionsResponse::default(), program_level)
            .into_iter()
            .map(|obstacle| obstacle.code)
            .collect()
    }

    #[test]
    fn every_obstacle_holds_back_the_next_node() {
        assert_eq!(codes(10, &[]), Vec::<&str>::new());
        assert_eq!(codes(11, &[("/feature_level", 12.into())]), ["feature_level_too_low"]);
        assert_eq!(codes(11, &[("/leader_id", Value::Null)]), ["no_leader"]);
        assert_eq!(codes(11, &[("/members_changing", true.into())]), ["change_in_progress"]);
        assert_eq!(codes(11, &[("/members/1/lag_entries", 5_000.into())]), ["not_caught_up"]);
        assert_eq!(codes(11, &[("/members/1/reachable", false.into())]), ["node_unreachable", "quorum_at_risk"]);
        let warnings = json!([{"name": "slow_flush", "detail": ""}, {"name": "peer_tls_files", "detail": ""}]);
        assert_eq!(codes(11, &[("/members/1/warnings", warnings)]), ["cannot_restart"]);
        // A learner that is down holds back nothing, but two voters need each other.
        let learner = [("/members/2/role", json!("learner")), ("/members/2/reachable", false.into())];
        assert_eq!(codes(11, &learner), ["quorum_at_risk"]);
        // It does hold back the rise of a level that is too low for this program.
        let unfinished = [&learner[..], &[("/feature_level", (FEATURE_LEVEL_MIN - 1).into())]].concat();
        assert_eq!(codes(11, &unfinished), ["node_unreachable", "quorum_at_risk"]);
    }
}
