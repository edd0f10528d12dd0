//! Rules about what the nodes would do after losing their disks.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use rollcall_api::node_name::{host_and_port, means};
use rollcall_client::api::Member;

use super::facts::{Facts, Finding, Severity, group, name_nodes};
use super::members::is_loopback;
use super::metrics::Metrics;
use crate::command::contacts;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// With fewer founders, one or two lost disks allow a second cluster.
const FOUNDERS_MIN: usize = 3;

const RESTART: &str = "copy each node.toml to its machine, and restart the nodes one after the other";

pub(super) const RULES: &[fn(&Facts) -> Vec<Finding>] = &[sole_founders, former_members, unnamed_voters];

/// The settings with which a node was started.
#[derive(Debug)]
pub(super) struct Start {
    bootstraps: bool,
    has_founders: bool,
    replaces_lost: bool,
    /// Members are spelled as in the membership.
    join: BTreeSet<String>,
}

impl Start {
    /// None if the node's metrics could not be read.
    pub(super) async fn read(metrics: &Metrics, node: u64, members: &[Member]) -> Option<Self> {
        let setting = |name| metrics.by_label("rollcall_start_info", name).next().map(|(value, _)| value);
        let join = setting("join")?.split_terminator(',').map(|address| async move {
            member_at(address, node, members).await.map_or(address, |member| &member.peer_address).to_owned()
        });
        Some(Self {
            bootstraps: setting("bootstrap")? == "true",
            has_founders: setting("bootstrap_expect")? != "0",
            replaces_lost: setting("replace_lost")? == "true",
            join: join_all(join).await.into_iter().collect(),
        })
    }
}

/// The member that `node` reaches at an address. `join` may have another name for it than the membership.
async fn member_at<'m>(address: &str, node: u64, members: &'m [Member]) -> Option<&'m Member> {
    let is_own = |member: &Member| {
        let has_port = host_and_port(address).1 == host_and_port(&member.peer_address).1;
        member.node_id == node && has_port && is_loopback(address) && !is_loopback(&member.peer_address)
    };
    if let Some(member) = members.iter().find(|member| means(address, &member.peer_address) || is_own(member)) {
        return Some(member);
    }
    let all = join_all(members.iter().map(|member| resolve(&member.peer_address)));
    let (wanted, all) = tokio::join!(resolve(address), all);
    members.iter().zip(all).find(|(_, found)| !found.is_disjoint(&wanted)).map(|(member, _)| member)
}

async fn resolve(address: &str) -> BTreeSet<SocketAddr> {
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(address)).await;
    found.ok().and_then(Result::ok).into_iter().flatten().collect()
}

fn starts(facts: &Facts) -> impl Iterator<Item = (&Member, &Start)> {
    let members = facts.cluster.members.iter();
    members.filter_map(|member| Some((member, facts.nodes.get(&member.node_id)?.start.as_ref()?)))
}

fn remedy(facts: &Facts, init_flags: &str) -> String {
    let voters: BTreeSet<_> = facts.voters().map(|voter| &voter.peer_address).collect();
    format!(
        "run `rollcall cluster init DIR{init_flags}`, or set `bootstrap_expect = {}` and `join = {:?}` without \
         `bootstrap`; {RESTART}",
        voters.len(),
        Vec::from_iter(&voters)
    )
}

fn sole_founders(facts: &Facts) -> Vec<Finding> {
    let finding = |(member, start): (&Member, &Start)| {
        let (severity, why) = if start.bootstraps {
            // On loopback, it is a trial.
            (if is_loopback(&member.peer_address) { Severity::Advice } else { Severity::Warning }, "has `bootstrap`")
        } else if start.has_founders && start.join.iter().eq([&member.peer_address]) {
            (Severity::Warning, "is the only founder in its `join`")
        } else {
            return None;
        };
        let node = contacts::label(&facts.cluster, member.node_id);
        let what = format!("{node} {why}: after losing its disk, it may found a second cluster, which is empty");
        let help = match facts.voters().all(|voter| voter.node_id == member.node_id) {
            true => "remove `bootstrap` and `bootstrap_expect` from its settings, and restart it".to_owned(),
            false => remedy(facts, ""),
        };
        Some(Finding::new(severity, "founds_alone", what, help).at(vec![member.node_id]))
    };
    starts(facts).filter(|_| facts.cluster.members.len() > 1).filter_map(finding).collect()
}

/// The nodes whose `join` is meant to name the machines of the cluster, and not only one way into it.
fn lists(facts: &Facts) -> impl Iterator<Item = (&Member, &Start)> {
    starts(facts).filter(|(member, start)| start.has_founders || start.join.contains(&member.peer_address))
}

fn former_members(facts: &Facts) -> Vec<Finding> {
    let is_member = |address: &str| facts.cluster.members.iter().any(|member| member.peer_address == address);
    let gone = lists(facts).filter_map(|(member, start)| {
        let gone: Vec<_> = start.join.iter().map(String::as_str).filter(|address| !is_member(address)).collect();
        let may_found = start.has_founders && gone.len() == start.join.len();
        (!gone.is_empty()).then(|| (member.node_id, (gone.join(", "), may_found)))
    });
    let finding = |((gone, may_found), nodes): ((String, bool), Vec<u64>)| {
        let effect =
            if may_found { "; no founder is left in this cluster, so they may found an empty one" } else { "" };
        let what = format!("{}: `join` names founders that are no members: {gone}{effect}", name_nodes(&nodes));
        let help = format!("start and add them; if they are gone for good, {}", remedy(facts, " --remove NAME"));
        Finding::new(Severity::Warning, "founder_not_member", what, help).at(nodes)
    };
    group(gone).into_iter().map(finding).collect()
}

fn unnamed_voters(facts: &Facts) -> Vec<Finding> {
    // Compose and the chart keep three founders on purpose, so that they grow without a restart.
    let lists = lists(facts).filter(|(_, start)| !start.replaces_lost || start.join.len() < FOUNDERS_MIN);
    let unnamed = lists.filter_map(|(member, start)| {
        let unnamed = facts.voters().filter(|voter| !start.join.contains(&voter.peer_address));
        let unnamed: Vec<_> = unnamed.map(|voter| contacts::label(&facts.cluster, voter.node_id)).collect();
        let is_urgent = start.has_founders && start.join.len() < FOUNDERS_MIN;
        let severity = if is_urgent { Severity::Warning } else { Severity::Advice };
        (!unnamed.is_empty()).then(|| (member.node_id, (severity, unnamed.join(", "))))
    });
    let finding = |((severity, unnamed), nodes): ((Severity, String), Vec<u64>)| {
        let what = format!(
            "{}: `join` lacks {unnamed}; founders that lost their disks would not look for the registry there",
            name_nodes(&nodes)
        );
        Finding::new(severity, "voter_not_founder", what, remedy(facts, "")).at(nodes)
    };
    group(unnamed).into_iter().map(finding).collect()
}
