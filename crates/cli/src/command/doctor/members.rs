//! Rules about the cluster as a whole: who votes, what a failure costs, and how the nodes differ.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use rollcall_api::node_name::host_and_port;
use rollcall_client::api::{Member, Role};

use super::facts::{Facts, Finding, Severity, group, name_nodes};
use super::links::{self, Culprit};
use crate::command::{contacts, format_duration};

/// A member that lacks so many log entries will need a snapshot.
const LAG_ENTRIES_MAX: u64 = 10_000;

pub(super) const RULES: &[fn(&Facts) -> Vec<Finding>] = &[
    leader,
    silent_members,
    failing_links,
    number_of_voters,
    learners,
    lagging_members,
    shared_machine,
    shared_zone,
    versions,
    unfinished_upgrade,
    settings,
    strangers,
];

fn leader(facts: &Facts) -> Vec<Finding> {
    let help = match facts.voters().filter(|voter| links::runs(facts, voter.node_id)).count() >= facts.quorum() {
        true => {
            "enough voters run, so keep their data; check their disks (`rollcall_log_flush_duration_seconds`), and \
             the firewalls and the MTU between their peer ports"
        }
        false => "bring back the missing voters; if too many are gone for good: `rollcall cluster recover`",
    };
    let what = "no leader is known, so nothing can be written";
    let finding = || Finding::new(Severity::Critical, "no_leader", what, help);
    facts.cluster.leader_id.is_none().then(finding).into_iter().collect()
}

/// One finding for each node, because each may have another cause.
fn silent_members(facts: &Facts) -> Vec<Finding> {
    let cluster = &facts.cluster;
    let culprit = Culprit::find(facts);
    let is_silent = |member: &&Member| {
        let seems_silent = culprit.as_ref().is_some_and(|culprit| culprit.cannot_call(member.node_id));
        (links::is_silent(cluster, member) && !seems_silent)
            || links::view_of_hanging_disk(facts, member.node_id).is_some()
    };
    let (up, quorum) = (facts.voters().filter(|voter| !is_silent(voter)).count(), facts.quorum());
    let finding = |member: &Member| {
        let (severity, effect) = match member.role {
            Role::Learner => (Severity::Warning, "it serves no reads"),
            Role::Voter if up < quorum => (Severity::Critical, "too few voters are left, so nothing can be written"),
            Role::Voter if up == quorum => (Severity::Critical, "if one more voter fails, nothing can be written"),
            Role::Voter => (Severity::Warning, "the cluster survives fewer failures"),
        };
        let name = if member.role == Role::Voter { "voter_unreachable" } else { "learner_unreachable" };
        let id = member.node_id;
        if let Some(view) = links::view_of_hanging_disk(facts, id) {
            let what = format!("{}; {effect}", contacts::silence(view, id));
            return Finding::new(severity, "disk_hangs", what, contacts::advice(view, id)).at(vec![id]);
        }
        let mut what = contacts::silence(cluster, id);
        if let Some(culprit) = culprit.as_ref().filter(|culprit| culprit.node == id) {
            what += &format!("; {}", contacts::directions(cluster, id, &culprit.failures));
        }
        let help = match links::runs(facts, id) && member.last_error.as_ref().is_none_or(links::is_of_network) {
            true => format!("{}; if they are right, check its disk", contacts::NETWORK_REMEDY),
            false => contacts::advice(cluster, id),
        };
        Finding::new(severity, name, format!("{what}; {effect}"), help).at(vec![id])
    };
    cluster.members.iter().filter(is_silent).map(finding).collect()
}

fn failing_links(facts: &Facts) -> Vec<Finding> {
    let cluster = &facts.cluster;
    // `silent_members` reports the open connections of a silent node.
    let is_silent =
        |node| cluster.members.iter().any(|member| member.node_id == node && links::is_silent(cluster, member));
    let culprit = Culprit::find(facts).filter(|culprit| !is_silent(culprit.node));
    let failures = culprit.as_ref().map_or(&facts.connections.failures, |culprit| &culprit.failures);
    let finding = |contacts::CutOff { node, what, help }| {
        let votes = facts.voters().any(|voter| voter.node_id == node);
        let severity = if votes { Severity::Critical } else { Severity::Warning };
        Finding::new(severity, "cannot_reconnect", what, help).at(vec![node])
    };
    contacts::cut_off(cluster, failures).into_iter().map(finding).collect()
}

fn number_of_voters(facts: &Facts) -> Vec<Finding> {
    let count = facts.voters().count();
    let (name, what, help) = match count {
        1 => (
            "one_voter",
            "there is one voter; if it fails, nothing can be written or read".to_owned(),
            "add two nodes: `rollcall cluster add PEER_ADDRESS`",
        ),
        _ if count.is_multiple_of(2) => (
            "even_voters",
            format!("{count} voters tolerate the loss of no more nodes than {} do", count.saturating_sub(1)),
            "`rollcall cluster add PEER_ADDRESS`, or `rollcall cluster demote NODE`",
        ),
        _ => return Vec::new(),
    };
    vec![Finding::new(Severity::Advice, name, what, help)]
}

/// A learner that could complete an odd number of voters, or that was to replace another node.
fn learners(facts: &Facts) -> Vec<Finding> {
    let is_member = |id: &u64| facts.cluster.members.iter().any(|member| member.node_id == *id);
    let is_wanted = {
        let voters = facts.voters().count();
        voters == 1 || voters.is_multiple_of(2)
    };
    let learners = facts.cluster.members.iter().filter(|member| member.role == Role::Learner && member.reachable);
    let finding = |member: &Member| {
        let id = member.node_id;
        let (what, help) = match member.replaces.filter(is_member) {
            Some(gone) => (
                format!("node {id} has not taken the place of node {gone} yet"),
                "it does so once it has caught up: `rollcall cluster status --watch`".to_owned(),
            ),
            None if is_wanted => (
                format!("node {id} is a learner and has no vote"),
                format!("`rollcall cluster promote {}`", contacts::argument(&facts.cluster, id)),
            ),
            None => return None,
        };
        Some(Finding::new(Severity::Advice, "learner", what, help).at(vec![id]))
    };
    learners.filter_map(finding).collect()
}

fn lagging_members(facts: &Facts) -> Vec<Finding> {
    let lagging = facts.cluster.members.iter().filter_map(|member| {
        let lag = member.lag_entries.filter(|lag| *lag > LAG_ENTRIES_MAX)?;
        let what = format!("node {} is {lag} log entries behind", member.node_id);
        let help = "its disk, network or processor is too slow: see its `rollcall_log_flush_duration_seconds`";
        Some(Finding::new(Severity::Warning, "member_lags", what, help).at(vec![member.node_id]))
    });
    lagging.collect()
}

fn host(member: &Member) -> &str {
    member.peer_address.rsplit_once(':').map_or(&*member.peer_address, |(host, _)| host)
}

pub(super) fn is_loopback(address: &str) -> bool {
    let (host, _) = host_and_port(address);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The machine of a voter: as its kernel identifies it, or else the host of its address.
fn machine(facts: &Facts, voter: &Member) -> String {
    let node = facts.nodes.get(&voter.node_id);
    let boot = node.and_then(|node| node.metrics.by_label("rollcall_machine_info", "boot").next());
    boot.map(|(boot, _)| boot).filter(|boot| !boot.is_empty()).unwrap_or_else(|| host(voter)).to_owned()
}

/// The machine with a quorum of several voters.
fn machine_with_quorum(facts: &Facts) -> Option<Vec<u64>> {
    let machines = group(facts.voters().map(|voter| (voter.node_id, machine(facts, voter))));
    machines.into_values().find(|voters| voters.len() > 1 && voters.len() >= facts.quorum())
}

fn shared_machine(facts: &Facts) -> Vec<Finding> {
    let Some(nodes) = machine_with_quorum(facts) else { return Vec::new() };
    // On loopback, it is a trial.
    let severity = if facts.voters().all(|voter| is_loopback(&voter.peer_address)) {
        Severity::Advice
    } else {
        Severity::Warning
    };
    let what = format!("{} share a machine; if it fails, nothing can be written", name_nodes(&nodes));
    let help =
        "run each voter on a machine of its own; in Kubernetes, set the chart's `separateMachines` to `evenly`";
    vec![Finding::new(severity, "quorum_on_one_machine", what, help).at(nodes)]
}

fn shared_zone(facts: &Facts) -> Vec<Finding> {
    if machine_with_quorum(facts).is_some() {
        return Vec::new();
    }
    let zone = |voter: &Member| {
        let (zone, _) = facts.nodes.get(&voter.node_id)?.metrics.by_label("rollcall_machine_info", "zone").next()?;
        Some((voter.node_id, zone.to_owned())).filter(|(_, zone)| !zone.is_empty())
    };
    let zones = group(facts.voters().filter_map(zone)).into_iter();
    let quorums = zones.filter(|(_, voters)| voters.len() > 1 && voters.len() >= facts.quorum());
    let finding = |(zone, nodes): (String, Vec<u64>)| {
        let what = format!("{} are all in zone {zone}; if it fails, nothing can be written", name_nodes(&nodes));
        let help = "spread the voters over three zones: `rollcall cluster replace NODE PEER_ADDRESS`";
        Finding::new(Severity::Advice, "quorum_in_one_zone", what, help).at(nodes)
    };
    quorums.map(finding).collect()
}

fn describe_groups(groups: impl IntoIterator<Item = (String, Vec<u64>)>) -> String {
    let texts: Vec<_> =
        groups.into_iter().map(|(value, nodes)| format!("{value} ({})", name_nodes(&nodes))).collect();
    texts.join(", ")
}

fn versions(facts: &Facts) -> Vec<Finding> {
    // Such a node was down while the others raised the level.
    let level = facts.cluster.feature_level;
    let too_old = facts.cluster.members.iter().filter(|member| member.reachable && member.feature_level < level);
    let too_old: Vec<u64> = too_old.map(|member| member.node_id).collect();
    if !too_old.is_empty() {
        let what = format!(
            "the program of {} is below the cluster's feature level {level}, and follows the log only until an entry \
             that it cannot read",
            name_nodes(&too_old)
        );
        let help = "install the newest version there, and restart it";
        return vec![Finding::new(Severity::Critical, "program_too_old", what, help).at(too_old)];
    }
    let versions = facts.cluster.members.iter().filter_map(|member| Some((member.node_id, member.version.clone()?)));
    let versions = group(versions);
    if versions.len() < 2 {
        return Vec::new();
    }
    let what = format!("the nodes run different versions: {}", describe_groups(versions));
    let help = "complete the upgrade: install the newest one, and restart the others one after the other";
    vec![Finding::new(Severity::Warning, "versions_differ", what, help)]
}

/// [`versions`] and [`silent_members`] find the nodes for which an upgrade still waits.
fn unfinished_upgrade(facts: &Facts) -> Vec<Finding> {
    let upgrade = facts.cluster.unfinished_upgrade.as_ref().filter(|upgrade| upgrade.waits_for.is_empty());
    let Some(upgrade) = upgrade else { return Vec::new() };
    let (old, new) = (facts.cluster.feature_level, upgrade.feature_level);
    let since = uptime_ms(facts).map(|ms| format!(" (for {} at least)", format_duration(ms))).unwrap_or_default();
    let what = format!(
        "every node supports feature level {new}{since}, but the cluster is at {old}, and refuses what needs {new}"
    );
    let help = "`rollcall cluster upgrade --finish`; after that, no node can go back to the earlier program";
    vec![Finding::new(Severity::Warning, "upgrade_unfinished", what, help)]
}

/// How long no member has restarted. None if one does not say when it started.
fn uptime_ms(facts: &Facts) -> Option<u64> {
    let starts = facts.cluster.members.iter().map(|member| member.started_at.as_ref()?.parse::<Timestamp>().ok());
    let last = starts.collect::<Option<Vec<_>>>()?.into_iter().max()?;
    u64::try_from(facts.now.as_millisecond() - last.as_millisecond()).ok()
}

/// Settings that should be the same at all nodes. Another version may have other settings or defaults.
fn settings(facts: &Facts) -> Vec<Finding> {
    let versions: BTreeSet<_> = facts.cluster.members.iter().filter_map(|member| member.version.as_ref()).collect();
    if versions.len() > 1 {
        return Vec::new();
    }
    let mut settings: BTreeMap<&str, BTreeMap<u64, Vec<u64>>> = BTreeMap::new();
    for (id, node) in &facts.nodes {
        for (setting, hash) in node.metrics.by_label("rollcall_setting_hash", "setting") {
            settings.entry(setting).or_default().entry(hash.to_bits()).or_default().push(*id);
        }
    }
    let differ = settings.into_iter().filter(|(_, values)| values.len() > 1);
    let finding = |(setting, values): (&str, BTreeMap<u64, Vec<u64>>)| {
        let groups: Vec<_> = values.values().map(|nodes| name_nodes(nodes)).collect();
        let what = format!("`{setting}` has different values: at {}", groups.join("; at "));
        let help = "set the same value at all nodes, and restart them one after the other";
        Finding::new(Severity::Warning, "settings_differ", what, help)
    };
    differ.map(finding).collect()
}

fn strangers(facts: &Facts) -> Vec<Finding> {
    let finding = |endpoint: &String| {
        let own = &facts.cluster;
        let what = format!(
            "{endpoint} is a node of another cluster than {} (epoch {}, revision {})",
            own.cluster_id, own.epoch, own.revision
        );
        let help = "name nodes of one cluster in --endpoint; if one was founded by mistake, `rollcall discover` at \
                    both shows which has your registry: stop the nodes of the other, and move their data aside";
        Finding::new(Severity::Critical, "two_clusters", what, help)
    };
    facts.strangers.iter().map(finding).collect()
}
