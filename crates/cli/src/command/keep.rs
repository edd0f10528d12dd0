//! `rollcall cluster keep`, and `cluster wait --exactly`: the members are the nodes that a deployment names.
//!
//! `keep` uses only requests that the previous release has, because a deployment shrinks before it upgrades its nodes. It
//! checks the whole plan first. Then it makes one change at a time, each for exactly the membership that it has just read.

use std::time::Duration;

use rollcall_api::node_name::{NamedNode, find, means};
use rollcall_api::{Member, Role, TransferLeaderRequest};
use rollcall_client::{ChangeTerms, Client, ClusterChange};
use serde::Serialize;
use tokio::time::Instant;

use super::cluster::{POLL_PAUSE, WAIT_TIMEOUT_DEFAULT};
use super::members::{Members, client_for_members, explain, listed, majority};
use super::{attempt, client};
use crate::args::{Global, Keep};
use crate::failure::{ExitCode, Failure};
use crate::output;

/// How long the checks are repeated before the command refuses. A busy node may miss one of them.
const CHECK_PATIENCE: Duration = Duration::from_secs(5);

/// A request that takes longer is planned anew.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize)]
struct Kept {
    voters: Vec<NamedNode>,
    removed: Vec<NamedNode>,
    dry_run: bool,
}

/// The members, compared with the named nodes. Those outside the domain are in no list.
struct Plan<'a> {
    members: &'a Members,
    named: Vec<&'a Member>,
    /// The silent ones come first, because their removal cannot endanger the quorum.
    leaving: Vec<&'a Member>,
    /// The names that no member has.
    unknown: Vec<&'a str>,
}

impl<'a> Plan<'a> {
    fn new(members: &'a Members, names: &'a [String], domain: Option<&str>) -> Result<Self, Failure> {
        let is_inside = |address: &str| {
            domain.is_none_or(|domain| address.split_once('.').is_some_and(|(_, rest)| means(domain, rest)))
        };
        let nodes: Vec<_> = members.nodes.iter().filter(|node| is_inside(&node.peer_address)).cloned().collect();
        let (mut addresses, mut unknown) = (Vec::new(), Vec::new());
        for name in names {
            match find(&nodes, name) {
                Ok(node) => addresses.push(&node.peer_address),
                Err(source) if source.is_ambiguous() => return Err(Failure::Node { source }),
                Err(_) => unknown.push(name.as_str()),
            }
        }
        let inside = members.status.members.iter().filter(|member| is_inside(&member.peer_address));
        let (named, mut leaving): (Vec<_>, Vec<_>) =
            inside.partition(|member| addresses.contains(&&member.peer_address));
        leaving.sort_by_key(|member| (member.reachable, member.role == Role::Voter));
        Ok(Self { members, named, leaving, unknown })
    }

    /// The changes that remain, in their order.
    fn changes(&self) -> Vec<ClusterChange> {
        let status = &self.members.status;
        // The nodes of a growing cluster get their votes by themselves.
        if self.leaving.is_empty() && (status.members_changing || !self.unknown.is_empty()) {
            return Vec::new();
        }
        let learners = self.named.iter().filter(|member| member.role == Role::Learner);
        let promotions = learners.map(|member| ClusterChange::Promote { node_id: member.node_id });
        let leader_leaves = self.leaving.iter().any(|member| Some(member.node_id) == status.leader_id);
        let next_leader = self.named.iter().max_by_key(|member| member.applied_index).filter(|_| leader_leaves);
        let removals = self.leaving.iter().map(|member| ClusterChange::Remove { node_id: member.node_id });
        promotions.chain(next_leader.map(|member| transfer(member.node_id))).chain(removals).collect()
    }

    /// The voters after all changes.
    fn voters(&self) -> Vec<&'a Member> {
        let promotes = !self.changes().is_empty();
        let votes = |member: &&Member| member.role == Role::Voter || (promotes && self.named.contains(member));
        self.members.status.members.iter().filter(|member| !self.leaving.contains(member)).filter(votes).collect()
    }

    /// Describes a named node that is no member, or does not answer.
    fn absent(&self) -> Option<String> {
        if let Some(name) = self.unknown.first() {
            return Some(format!("{name} is not a member; the members are {}", listed(&self.members.nodes)));
        }
        let silent = self.named.iter().find(|member| !member.reachable)?;
        Some(format!("{} does not answer", self.members.describe(silent.node_id)))
    }

    /// Refuses a plan that would stop halfway.
    async fn check(&self, client: &Client) -> Result<(), Failure> {
        if let Some(why) = self.absent() {
            return Err(Failure::KeepRefused { why });
        }
        let voters = self.voters();
        if voters.iter().filter(|member| member.reachable).count() < majority(voters.len()) {
            return Err(Failure::KeepRefused { why: "too few of the remaining voters answer".to_owned() });
        }
        // The leader may not reach a node that the asked node reaches.
        for member in &self.named {
            let probe = match member.role {
                Role::Voter => transfer(member.node_id),
                Role::Learner => ClusterChange::Promote { node_id: member.node_id },
            };
            self.send(client, &probe, true).await?;
        }
        Ok(())
    }

    /// Has the leader confirm that it has a quorum, and that this membership is the committed one. It checks both for
    /// the dry run of any change, also of one that gives a vote to a voter.
    async fn confirm(&self, client: &Client) -> Result<(), Failure> {
        let status = &self.members.status;
        let voter = status.members.iter().find(|member| member.role == Role::Voter);
        let node_id = voter.map_or(status.node_id, |voter| voter.node_id);
        self.send(client, &ClusterChange::Promote { node_id }, true).await
    }

    async fn send(&self, client: &Client, change: &ClusterChange, dry_run: bool) -> Result<(), Failure> {
        let terms = ChangeTerms { dry_run, force: false, if_membership: Some(self.members.status.membership_index) };
        let Err(source) = client.change_cluster(change, terms).await else { return Ok(()) };
        let action = if dry_run { "check the members".to_owned() } else { self.members.action(change) };
        Err(explain(action, source, client).await)
    }

    fn result(&self, dry_run: bool) -> Kept {
        let nodes = |members: &[&Member]| {
            let is_listed = |node: &&NamedNode| members.iter().any(|member| member.node_id == node.node_id);
            self.members.nodes.iter().filter(is_listed).cloned().collect()
        };
        Kept { voters: nodes(&self.voters()), removed: nodes(&self.leaving), dry_run }
    }
}

fn transfer(node_id: u64) -> ClusterChange {
    ClusterChange::Transfer(TransferLeaderRequest { node_id: Some(node_id) })
}

pub(super) async fn run(global: &Global, args: &Keep) -> Result<(), Failure> {
    let stays = |old: &String| args.nodes.iter().any(|node| means(node, old) || means(old, node));
    match keep(global, args).await {
        Ok(kept) => output::show(global.output, &kept, describe),
        Err(failure) if !args.before.is_empty() && args.before.iter().all(stays) => {
            let why = rollcall_client::with_sources(&failure);
            output::note(&format!("note: all nodes of --before stay, so this is no failure: {why}"));
            Ok(())
        }
        Err(failure) => Err(failure),
    }
}

async fn keep(global: &Global, args: &Keep) -> Result<Kept, Failure> {
    let (started, timeout) = (Instant::now(), global.timeout.unwrap_or(WAIT_TIMEOUT_DEFAULT));
    let request_timeout = timeout.min(REQUEST_TIMEOUT);
    let given = client(global)?.with_timeout(request_timeout);
    let (planned, is_done) = loop {
        match prepare(&given, args).await {
            Err(failure) if may_pass(&failure) && started.elapsed() < timeout.min(CHECK_PATIENCE) => {
                tokio::time::sleep(POLL_PAUSE).await;
            }
            prepared => break prepared?,
        }
    };
    if is_done || args.dry_run {
        return Ok(planned);
    }
    let all = client_for_members(global, &given).await.map(|all| all.with_timeout(request_timeout));
    let mut clients: Vec<Client> = std::iter::once(given).chain(all).collect();
    loop {
        let failure = match advance(&clients[0], args).await {
            Ok(Some(kept)) => return Ok(Kept { removed: planned.removed, ..kept }),
            Ok(None) => None,
            Err(failure) => Some(failure),
        };
        if started.elapsed() >= timeout {
            let why = failure.map_or("changes remain".to_owned(), |failure| rollcall_client::with_sources(&failure));
            let missing = format!("{why}; nodes may have been removed already, and the same command continues");
            return Err(Failure::NotReady { timeout_ms: timeout.as_millis(), missing });
        }
        if failure.is_some() {
            // The given endpoint may have left, and the members' own addresses may be unreachable from here.
            clients.rotate_left(1);
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

fn may_pass(failure: &Failure) -> bool {
    !matches!(failure, Failure::Node { .. })
        && matches!(failure.exit_code(), ExitCode::Conflict | ExitCode::Unavailable | ExitCode::Timeout)
}

/// Checks everything and changes nothing. Returns the expected result, and whether it holds already.
async fn prepare(client: &Client, args: &Keep) -> Result<(Kept, bool), Failure> {
    let members = attempt("ask for the cluster status", Members::read(client).await)?;
    let plan = Plan::new(&members, &args.nodes, args.domain.as_deref())?;
    plan.confirm(client).await?;
    let is_done = plan.changes().is_empty();
    if !is_done || plan.named.is_empty() {
        plan.check(client).await?;
    }
    if !plan.unknown.is_empty() {
        output::note(&format!("note: not members yet: {}", listed(&plan.unknown)));
    }
    Ok((plan.result(args.dry_run), is_done))
}

/// Makes the next change. Returns the result if none is left.
async fn advance(client: &Client, args: &Keep) -> Result<Option<Kept>, Failure> {
    let members = attempt("ask for the cluster status", Members::read(client).await)?;
    let plan = Plan::new(&members, &args.nodes, args.domain.as_deref())?;
    // A node that was renamed or moved meanwhile would count as one that leaves.
    if let Some(name) = plan.unknown.first() {
        return Err(Failure::Usage { what: format!("{name} is no longer a member") });
    }
    match plan.changes().first() {
        Some(change) => plan.send(client, change, false).await.map(|()| None),
        None => plan.confirm(client).await.map(|()| Some(plan.result(false))),
    }
}

fn describe(kept: &Kept) -> String {
    let heading = if kept.dry_run { "nothing was changed; the result would be:\n" } else { "" };
    heading.to_owned() + &output::fields(&[("removed", listed(&kept.removed)), ("voters", listed(&kept.voters))])
}

/// Describes why the voters are not exactly the named nodes. None if they are, and all of them answer.
pub(super) async fn difference(
    client: &Client,
    names: &[String],
    domain: Option<&str>,
) -> Result<Option<String>, Failure> {
    let members = match Members::read(client).await {
        Ok(members) => members,
        Err(error) => return Ok(Some(format!("no cluster status: {error}"))),
    };
    let plan = Plan::new(&members, names, domain)?;
    let any = |among: &[&Member], role, what| {
        let member = among.iter().find(|member| member.role == role)?;
        Some(format!("{} {what}", members.describe(member.node_id)))
    };
    Ok(plan
        .absent()
        .or_else(|| any(&plan.named, Role::Learner, "has no vote"))
        .or_else(|| any(&plan.leaving, Role::Voter, "votes too"))
        .or_else(|| members.status.members_changing.then(|| "the members are changing".to_owned()))
        .or_else(|| members.status.leader_id.is_none().then(|| "no leader is known".to_owned())))
}
