//! `rollcall cluster add`, `promote`, `demote`, `remove`, `replace`, `relocate`, `transfer`.
//!
//! The server has the rules. A command reads the membership first, and asks for a change of exactly that membership. If two
//! operators do so at the same time, the server refuses one of them. The command then waits while the new node catches up.

use std::io::IsTerminal;
use std::time::Duration;

use rollcall_api::node_name::{self, NamedChange, NamedNode, host_and_port};
use rollcall_api::{CLIENT_PORT, PEER_PORT};
use rollcall_client::api::{
    AddMemberRequest, Cluster, ClusterChangeResponse, Member, Newcomer, RelocateMemberRequest, ReplaceMemberRequest,
    Role, TransferLeaderRequest,
};
use rollcall_client::{ChangeTerms, Client, ClusterChange, Error};
use tokio::time::Instant;

use super::{attempt, builder, contacts};
use crate::args::{ChangeFlags, Global, Membership, Promote};
use crate::failure::Failure;
use crate::output::{self, Format};

/// A large state takes minutes over a slow network.
const CATCH_UP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);

/// As for the leader, a node that lacks at most so many entries has caught up.
const CAUGHT_UP_LAG_MAX: u64 = 100;

const POLL_PAUSE: Duration = Duration::from_millis(200);

/// Timeout for finding out why a change was not made.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How often progress is printed where a line cannot be replaced.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

/// How often a node's connections are tested while it waits for its vote. Most nodes have it sooner.
const CONNECTIONS_INTERVAL: Duration = Duration::from_secs(2);

/// When a change is complete.
#[derive(Clone, Copy)]
enum Goal {
    Now,
    /// The node votes.
    Voter(u64),
    /// The node has caught up.
    Current(u64),
    /// The successor has the role of the old node, which has left.
    Replaced {
        successor: u64,
        old: u64,
        role: Role,
    },
}

/// The status of the cluster, and the names of its members.
pub(super) struct Members {
    pub(super) status: Cluster,
    pub(super) nodes: Vec<NamedNode>,
}

impl Members {
    pub(super) async fn read(client: &Client) -> Result<Self, Error> {
        let status = client.current_cluster_view().await?;
        Ok(Self { nodes: status.nodes(), status })
    }

    fn find(&self, text: &str) -> Result<&NamedNode, Failure> {
        node_name::find(&self.nodes, text).map_err(|source| Failure::Node { source })
    }

    /// The leader checks a number, because the asked node may not know a new member yet.
    fn id(&self, text: &str) -> Result<u64, Failure> {
        text.parse().or_else(|_| self.find(text).map(|node| node.node_id))
    }

    pub(super) fn describe(&self, id: u64) -> String {
        self.nodes.iter().find(|node| node.node_id == id).map_or_else(|| format!("node {id}"), NamedNode::to_string)
    }

    /// What a change attempts, for its errors.
    pub(super) fn action(&self, change: &ClusterChange) -> String {
        match change {
            ClusterChange::Add(add) => format!("add the node at {}", add.peer_address),
            ClusterChange::Promote { node_id } => format!("promote {}", self.describe(*node_id)),
            ClusterChange::Demote { node_id } => format!("demote {}", self.describe(*node_id)),
            ClusterChange::Remove { node_id } => format!("remove {}", self.describe(*node_id)),
            ClusterChange::Replace { node_id, successor } => {
                format!("replace {} by the one at {}", self.describe(*node_id), successor.peer_address)
            }
            ClusterChange::Relocate { node_id, to } => {
                format!("relocate {} to {}", self.describe(*node_id), to.peer_address)
            }
            ClusterChange::Transfer(to) => match to.node_id {
                Some(node_id) => format!("transfer leadership to {}", self.describe(node_id)),
                None => "transfer leadership".to_owned(),
            },
        }
    }

    /// The peer address of a successor. It may be a member, such as a learner or the old node itself.
    fn successor_address(&self, old: u64, text: &str) -> Result<String, Failure> {
        match node_name::find(&self.nodes, text) {
            // The server would take a voter for the result of an earlier attempt, and only remove the old node.
            Ok(node)
                if node.node_id != old
                    && node.peer_address != text
                    && ids(&self.status, Role::Voter).contains(&node.node_id) =>
            {
                Err(Failure::Usage {
                    what: format!("{node} is a voter already; name an empty node by HOST:PORT, or a learner"),
                })
            }
            Ok(node) => Ok(node.peer_address.clone()),
            Err(source) if source.is_ambiguous() => Err(Failure::Node { source }),
            Err(_) => Ok(with_port(text, PEER_PORT)),
        }
    }
}

/// Completes an address that has no port.
fn with_port(address: &str, port: u16) -> String {
    match host_and_port(address) {
        (_, Some(_)) => address.to_owned(),
        (host, None) if host.contains(':') => format!("[{host}]:{port}"),
        (host, None) => format!("{host}:{port}"),
    }
}

pub(super) async fn run(global: &Global, client: &Client, command: &Membership) -> Result<(), Failure> {
    let members = attempt("ask for the cluster status", Members::read(client).await)?;
    let seen = &members.status;
    let terms = |dry_run, force| ChangeTerms { dry_run, force, if_membership: Some(seen.membership_index) };
    let api_address = |given: &Option<String>| given.as_deref().map(|address| with_port(address, CLIENT_PORT));
    let (change, terms, wait) = match command {
        Membership::Add(add) => {
            let request = AddMemberRequest {
                peer_address: with_port(&add.peer_address, PEER_PORT),
                api_address: api_address(&add.api_address),
                role: add.learner.then_some(Role::Learner),
            };
            (ClusterChange::Add(request), terms(add.flags.dry_run, false), waits(&add.flags))
        }
        Membership::Promote(Promote { change, no_wait }) => {
            let node_id = members.id(&change.node)?;
            if !no_wait && !change.dry_run {
                wait_for_learner(global, client, node_id).await?;
            }
            // The membership may have changed during a long wait. The server checks that the node is still a learner.
            let terms = ChangeTerms { dry_run: change.dry_run, force: change.force, if_membership: None };
            (ClusterChange::Promote { node_id }, terms, false)
        }
        Membership::Demote(change) => {
            (ClusterChange::Demote { node_id: members.id(&change.node)? }, terms(change.dry_run, change.force), false)
        }
        Membership::Remove(change) => {
            (ClusterChange::Remove { node_id: members.id(&change.node)? }, terms(change.dry_run, change.force), false)
        }
        Membership::Replace(replace) => {
            let node_id = members.id(&replace.node)?;
            let peer_address = match &replace.peer_address {
                Some(successor) => members.successor_address(node_id, successor)?,
                None => members.find(&replace.node)?.peer_address.clone(),
            };
            let successor = ReplaceMemberRequest { peer_address, api_address: api_address(&replace.api_address) };
            let change = ClusterChange::Replace { node_id, successor };
            (change, terms(replace.flags.dry_run, replace.force), waits(&replace.flags))
        }
        Membership::Relocate(relocate) => {
            let to = RelocateMemberRequest {
                peer_address: with_port(&relocate.peer_address, PEER_PORT),
                api_address: api_address(&relocate.api_address),
            };
            let change = ClusterChange::Relocate { node_id: members.id(&relocate.node)?, to };
            (change, terms(relocate.dry_run, false), false)
        }
        Membership::Transfer(transfer) => {
            let node_id = transfer.node.as_deref().map(|node| members.id(node)).transpose()?;
            (ClusterChange::Transfer(TransferLeaderRequest { node_id }), terms(transfer.dry_run, false), false)
        }
    };
    let fail = |source: Error| {
        note_client_port(&change, &source);
        explain(members.action(&change), source, client)
    };
    let stays_learner = match &change {
        // A node that was started as a learner never votes. Only a dry run shows that.
        ClusterChange::Add(_) if wait => {
            match client.change_cluster(&change, ChangeTerms { dry_run: true, ..terms }).await {
                Ok(plan) => plan.newcomer.is_some_and(|newcomer| newcomer.role == Role::Learner),
                Err(source) => return Err(fail(source).await),
            }
        }
        _ => false,
    };
    let answer = match client.change_cluster(&change, terms).await {
        Ok(answer) => answer,
        Err(source) => return Err(fail(source).await),
    };
    answer.warnings.iter().for_each(|warning| output::note(&format!("note: {}", seen.with_names(warning))));
    let goal = match (&change, answer.node_id.filter(|_| wait)) {
        (ClusterChange::Add(_), Some(id)) if stays_learner => Goal::Current(id),
        (ClusterChange::Add(_), Some(id)) => Goal::Voter(id),
        (ClusterChange::Replace { node_id, .. }, Some(id)) if id != *node_id => {
            let role = if ids(seen, Role::Voter).contains(node_id) { Role::Voter } else { Role::Learner };
            Goal::Replaced { successor: id, old: *node_id, role }
        }
        _ => Goal::Now,
    };
    let after = wait_for(global, client, goal).await?;
    if let (Goal::Voter(id) | Goal::Replaced { successor: id, .. }, Some(after)) = (goal, &after) {
        note_failed_callers(client, after, id).await;
    }
    let answer = updated(answer, after.as_ref().map(|after| &after.status));
    let mut nodes = after.map(|after| after.nodes).unwrap_or_default();
    if nodes.is_empty() && !answer.dry_run && new_address(&change).is_some() {
        // The change is made, so a failure here costs only the new name or address in the result.
        nodes = Members::read(&client.with_timeout(EXPLAIN_TIMEOUT)).await.map(|now| now.nodes).unwrap_or_default();
    }
    nodes.extend_from_slice(&members.nodes);
    let replaced = if let ClusterChange::Replace { node_id, .. } = change { Some(node_id) } else { None };
    output::show(global.output, &NamedChange::new(answer, replaced, &nodes), |named| describe(&change, seen, named))
}

/// The peer address that a change brings into the membership.
fn new_address(change: &ClusterChange) -> Option<&str> {
    match change {
        ClusterChange::Add(add) => Some(&add.peer_address),
        ClusterChange::Replace { successor, .. } => Some(&successor.peer_address),
        ClusterChange::Relocate { to, .. } => Some(&to.peer_address),
        _ => None,
    }
}

fn note_client_port(change: &ClusterChange, error: &Error) {
    if matches!(error, Error::Refused { problem, .. } if problem.code == "node_unreachable")
        && let Some(host) = new_address(change).and_then(|address| address.strip_suffix(&format!(":{CLIENT_PORT}")))
    {
        output::note(&format!(
            "note: {CLIENT_PORT} is usually the client port; try the peer port, {host}:{PEER_PORT}"
        ));
    }
}

/// Finds out why a change was not made or not completed. If there is no quorum, the failure names the missing voters.
pub(super) async fn explain(action: String, source: Error, client: &Client) -> Failure {
    let is_begun = matches!(&source, Error::Refused { problem, .. } if problem.code == "outcome_unknown");
    let lacks_quorum = match &source {
        Error::Refused { status: 503 | 504, .. } | Error::Timeout { .. } => {
            client.with_timeout(EXPLAIN_TIMEOUT).cluster_view().await.ok().and_then(|status| shortage(&status))
        }
        _ => None,
    };
    match lacks_quorum {
        Some(why) => Failure::NoQuorum { action, source: Box::new(source), why },
        None if is_begun => Failure::OutcomeUnknown { action, source: Box::new(source) },
        None => Failure::Request { action, source },
    }
}

/// Describes which voters are missing for a quorum, if there is none.
fn shortage(status: &Cluster) -> Option<String> {
    let voters = status.members.iter().filter(|member| member.role == Role::Voter);
    let silent: Vec<u64> = voters.clone().filter(|member| !member.reachable).map(|member| member.node_id).collect();
    let voters = voters.count();
    let (needed, reachable) = (majority(voters), voters - silent.len());
    (reachable < needed).then(|| {
        let silent = listed(&silent);
        let text =
            format!("too few voters answer, {reachable} of {voters} where {needed} are needed (silent: {silent})");
        status.with_names(&text)
    })
}

pub(super) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

fn waits(flags: &ChangeFlags) -> bool {
    !flags.no_wait && !flags.dry_run
}

/// Updates the answer with the membership at the end of the wait.
fn updated(answer: ClusterChangeResponse, after: Option<&Cluster>) -> ClusterChangeResponse {
    let Some(after) = after else { return answer };
    let voters = ids(after, Role::Voter);
    ClusterChangeResponse {
        leader_id: after.leader_id.unwrap_or(answer.leader_id),
        membership_index: after.membership_index,
        quorum: majority(voters.len()) as u64,
        voters,
        learners: ids(after, Role::Learner),
        ..answer
    }
}

/// Waits until a learner has caught up.
async fn wait_for_learner(global: &Global, client: &Client, node: u64) -> Result<(), Failure> {
    let status = attempt("ask for the cluster status", client.cluster_view().await)?;
    // For other nodes, the server decides.
    let is_learner = status.members.iter().any(|member| member.node_id == node && member.role == Role::Learner);
    if !is_learner {
        return Ok(());
    }
    match wait_for(global, client, Goal::Current(node)).await {
        // The change has not begun yet, so the cluster will not complete it by itself.
        Err(Failure::ChangeIncomplete { timeout_ms, missing }) => Err(Failure::NotReady { timeout_ms, missing }),
        result => result.map(drop),
    }
}

/// Returns a client that uses the addresses of all members. The given endpoint may be that of the node that leaves.
pub(super) async fn client_for_members(global: &Global, client: &Client) -> Option<Client> {
    let status = client.cluster_view().await.ok()?;
    let mut members = status.members.iter().map(|member| contacts::endpoint_of(global, &member.api_address));
    let builder = builder(global, global.tenant.as_deref()).ok()?;
    builder.only_endpoint(members.next()?).endpoints(members).build().ok()
}

/// Waits until the goal is reached, and shows the progress. Returns the status at the end.
async fn wait_for(global: &Global, client: &Client, goal: Goal) -> Result<Option<Members>, Failure> {
    let timeout = global.timeout.unwrap_or(CATCH_UP_TIMEOUT_DEFAULT);
    if matches!(goal, Goal::Now) {
        return Ok(None);
    }
    let started = Instant::now();
    let mut progress = Progress::new(global.output);
    let members = client_for_members(global, client).await;
    let mut tested_at = started;
    loop {
        let result = match (Members::read(client).await, &members) {
            (Err(_), Some(members)) => Members::read(members).await,
            (result, _) => result,
        };
        let missing = match result {
            Ok(now) => match missing(&now.status, goal) {
                None => {
                    progress.end();
                    return Ok(Some(now));
                }
                Some((missing, behind)) => {
                    let missing = now.status.with_names(&missing);
                    progress.update(&missing, behind);
                    if behind.is_none_or(|lag| lag <= CAUGHT_UP_LAG_MAX)
                        && tested_at.elapsed() >= CONNECTIONS_INTERVAL
                    {
                        let left = timeout.saturating_sub(started.elapsed());
                        if let Ok(Some(why)) = tokio::time::timeout(left, failed_calls(client, &now, goal)).await {
                            progress.end();
                            return Err(Failure::NoVote { why });
                        }
                        tested_at = Instant::now();
                    }
                    missing
                }
            },
            Err(error) => format!("no cluster status: {error}"),
        };
        if started.elapsed() >= timeout {
            progress.end();
            return Err(Failure::ChangeIncomplete { timeout_ms: timeout.as_millis(), missing });
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// A node catches up if only the leader can call it. The next leader may be one that cannot.
async fn note_failed_callers(client: &Client, members: &Members, node: u64) {
    // The change is made, so a failure here costs only this note.
    let found = contacts::check(&client.with_timeout(EXPLAIN_TIMEOUT)).await;
    for failure in found.iter().flat_map(|found| &found.failures).filter(|failure| failure.to == node) {
        let (from, to) = (members.describe(failure.from), members.describe(node));
        output::note(&format!("note: {from} cannot call {to}: {}", failure.detail));
    }
}

/// Describes the calls that keep a new node from its vote.
async fn failed_calls(client: &Client, members: &Members, goal: Goal) -> Option<String> {
    let (node, old) = match goal {
        Goal::Voter(id) => (id, None),
        Goal::Replaced { successor, old, .. } => (successor, Some(old)),
        Goal::Now | Goal::Current(_) => return None,
    };
    let mut voters = ids(&members.status, Role::Voter);
    voters.retain(|id| Some(*id) != old || Some(*id) == members.status.leader_id);
    let mut failures = contacts::check(client).await.ok()?.failures;
    failures.retain(|failure| failure.from == node && voters.contains(&failure.to));
    let detail = &failures.first()?.detail;
    // The leader does not wait for a voter that it cannot reach itself.
    let is_learner = ids(&client.cluster_view().await.ok()?, Role::Learner).contains(&node);
    let targets: Vec<_> = failures.iter().map(|failure| members.describe(failure.to)).collect();
    is_learner.then(|| format!("{} cannot call {}: {detail}", members.describe(node), listed(&targets)))
}

/// Describes what the goal still lacks, with the number of missing log entries. None if the goal is reached.
fn missing(status: &Cluster, goal: Goal) -> Option<(String, Option<u64>)> {
    let member = |id: u64| status.members.iter().find(|member| member.node_id == id);
    let behind = |id: u64, member: Option<&Member>| match member {
        None => (format!("node {id} is not a member"), None),
        Some(Member { lag_entries: Some(lag), .. }) => (format!("node {id} is catching up"), Some(*lag)),
        Some(_) => (format!("node {id} does not answer yet"), None),
    };
    match goal {
        Goal::Now => None,
        Goal::Voter(id) => match member(id) {
            Some(Member { role: Role::Voter, .. }) => None,
            other => Some(behind(id, other)),
        },
        Goal::Current(id) => match member(id) {
            Some(Member { lag_entries: Some(0..=CAUGHT_UP_LAG_MAX), .. }) => None,
            other => Some(behind(id, other)),
        },
        Goal::Replaced { successor: id, old, role } => match (member(id), member(old)) {
            // The successor of a learner may have become a voter since.
            (Some(successor), None) if role == Role::Learner || successor.role == role => None,
            (Some(successor), Some(_)) if successor.role == Role::Voter => {
                Some((format!("node {old} has not left yet"), None))
            }
            (other, _) => Some(behind(id, other)),
        },
    }
}

/// Shows what a wait still lacks, such as how far a node has caught up.
pub(super) struct Progress {
    /// Whether each line replaces the previous one.
    replaces: bool,
    started: Instant,
    printed_at: Option<Instant>,
    /// The first lag, to compute the rate.
    first: Option<(Instant, u64)>,
}

impl Progress {
    pub(super) fn new(format: Format) -> Self {
        let replaces = std::io::stderr().is_terminal() && format == Format::Table;
        Self { replaces, started: Instant::now(), printed_at: None, first: None }
    }

    pub(super) fn update(&mut self, what: &str, behind: Option<u64>) {
        let now = Instant::now();
        let mut line = what.to_owned();
        if let Some(behind) = behind {
            let (at, first) = *self.first.get_or_insert((now, behind));
            line += &format!(": {behind} entries behind");
            let done = first.saturating_sub(behind);
            let seconds = (now - at).as_secs_f64();
            if done > 0 && seconds >= 1.0 {
                let rate = done as f64 / seconds;
                line += &format!(", {rate:.0} per second, about {:.0} s left", behind as f64 / rate);
            }
        }
        if self.replaces {
            output::progress(&line);
            self.printed_at = Some(now);
        } else if now - self.printed_at.unwrap_or(self.started) >= PRINT_INTERVAL {
            output::note(&line);
            self.printed_at = Some(now);
        }
    }

    pub(super) fn end(&self) {
        if self.replaces && self.printed_at.is_some() {
            output::progress("");
        }
    }
}

fn describe(change: &ClusterChange, before: &Cluster, named: &NamedChange) -> String {
    let answer = &named.change;
    let at = |newcomer: &Newcomer| format!("the node at {}", newcomer.peer_address);
    let nodes: Vec<_> = named.node.iter().cloned().chain(before.nodes()).collect();
    let by_name = |id: u64| match nodes.iter().find(|node| node.node_id == id && node_name::is_name(&node.name)) {
        Some(node) => format!("{} (node {id})", node.name),
        None => format!("node {id}"),
    };
    let node = match (answer.node_id, &answer.newcomer) {
        (Some(id), _) => by_name(id),
        (None, Some(newcomer)) => at(newcomer),
        (None, None) => "the node".to_owned(),
    };
    let done = match change {
        ClusterChange::Add(_) => format!("{node} was added"),
        ClusterChange::Promote { .. } => format!("{node} votes"),
        ClusterChange::Demote { .. } => format!("{node} is a learner"),
        ClusterChange::Remove { .. } => format!("{node} was removed"),
        ClusterChange::Replace { node_id, .. } => format!("{node} takes the place of {}", by_name(*node_id)),
        ClusterChange::Relocate { to, .. } => format!("{node} is reached at {}", to.peer_address),
        ClusterChange::Transfer(_) => format!("{node} leads"),
    };
    let members = |role, after: &[u64]| {
        let newcomer = answer.newcomer.as_ref().filter(|newcomer| newcomer.role == role);
        let after: Vec<_> = after.iter().map(u64::to_string).chain(newcomer.map(at)).collect();
        (after.len(), listed(&after), listed(&ids(before, role)))
    };
    let (voters, voters_after, voters_before) = members(Role::Voter, &answer.voters);
    let (_, learners_after, learners_before) = members(Role::Learner, &answer.learners);
    let quorum = |quorum: u64, voters: usize| format!("{quorum} of {voters}");
    let quorum_before = quorum(answer.quorum_before, ids(before, Role::Voter).len());
    // A dry run also shows the present state.
    let compared = |after: String, before: String| match answer.dry_run && after != before {
        true => format!("{after} (now {before})"),
        false => after,
    };
    let text = match answer.dry_run {
        true => format!("nothing was changed; the result would be: {done}\n"),
        false => done + "\n",
    };
    let names = [("node", &named.node), ("replaced", &named.replaced)];
    let mut fields: Vec<_> =
        names.into_iter().filter_map(|(key, node)| Some((key, node.as_ref()?.label()))).collect();
    fields.extend([
        ("leader", answer.leader_id.to_string()),
        ("voters", compared(voters_after, voters_before)),
        ("learners", compared(learners_after, learners_before)),
        ("quorum", compared(quorum(answer.quorum, voters), quorum_before)),
    ]);
    // Scripts read the numbers above, so the names have a line of their own.
    let all = answer.voters.iter().chain(&answer.learners);
    let known: Vec<_> = all.filter_map(|id| node_name::number_and_name(&nodes, *id)).collect();
    fields.extend((!known.is_empty()).then(|| ("names", listed(&known))));
    text + &output::fields(&fields)
}

fn ids(status: &Cluster, role: Role) -> Vec<u64> {
    status.members.iter().filter(|member| member.role == role).map(|member| member.node_id).collect()
}

pub(super) fn listed<T: ToString>(all: &[T]) -> String {
    match all {
        [] => "none".to_owned(),
        all => all.iter().map(T::to_string).collect::<Vec<_>>().join(", "),
    }
}
