//! Observes every event on every node and every answer to a client, and checks them against the promises.
//!
//! The checker keeps the committed log, as the first node applied it, and a registry that applies this log. It also
//! keeps a simple list of expected leases, which shows for each instance when its lease may end.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_registry::state::InstanceKey;
use rollcall_registry::{
    ChangeKind, ClusterTime, Command, Digest, Instance, LeaseId, Options, Outcome, Presence, Proposal, Refusal,
    Revision, State, TenantId, Term,
};
use rollcall_replica::BatchTimings;
use tokio::time::Instant;

use super::disk::{Entry, Position};
use super::member::was_renewed;
use super::raft::{ELECTION_MS_MAX, ELECTION_MS_MIN, MS, Node};
use super::rewrite::{Rewriter, all_instances};

/// The most that a node's clock runs fast or slow, in millionths.
pub(crate) const DRIFT_PPM_MAX: u64 = 500;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The promise's number, such as `P1`.
    pub promise: &'static str,
    pub what: String,
}

/// A change of the registry, as watchers must receive it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VisibleChange {
    pub kind: ChangeKind,
    pub key: InstanceKey,
    pub lease: LeaseId,
}

#[derive(Clone, Debug)]
struct ExpectedLease {
    lease: LeaseId,
    ttl_ms: u64,
    deadline: ClusterTime,
    /// Whether the lease has expired, or protection keeps the instance. Neither can expire again.
    lapsed: bool,
}

struct Committed {
    at: Position,
    proposal: Option<Arc<Proposal>>,
    outcomes: Vec<Outcome>,
    digest: Digest,
}

/// A renewal or registration that a client knows about.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    index: u64,
    sent_at: u64,
    ttl_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Lapse {
    index: u64,
    stamped_at: u64,
}

pub(crate) struct Checker {
    pub violation: Option<Violation>,
    /// The events for people who read the run.
    pub trace: Vec<String>,
    pub counts: BTreeMap<&'static str, u64>,
    pub changes: Vec<VisibleChange>,
    pub registry: State,
    rewriter: Rc<Rewriter>,
    log: Vec<Committed>,
    expected_leases: BTreeMap<InstanceKey, ExpectedLease>,
    /// The outcome of each registration, by its unique URL.
    registration_outcomes: BTreeMap<String, Outcome>,
    /// Registrations that changed the registry.
    applied_registrations: BTreeSet<String>,
    /// Registrations that were reported as not applied.
    not_applied: BTreeSet<String>,
    /// Entries that a node reported as certainly not in the log.
    not_proposed: Vec<Position>,
    /// The highest acknowledged index over time.
    acked: Vec<(u64, u64)>,
    renewals: BTreeMap<LeaseId, Vec<Renewal>>,
    lapses: BTreeMap<LeaseId, Vec<Lapse>>,
    leaders: BTreeMap<u64, Node>,
    clocks: BTreeMap<u64, u64>,
    clock_max: ClusterTime,
    shown: BTreeMap<Node, Revision>,
    /// Total time without a running majority, less one step of the clock for each outage.
    pub outage: u64,
    last_stamp: ClusterTime,
    read_index: u64,
}

impl Checker {
    pub(crate) fn new(rewriter: Rc<Rewriter>) -> Self {
        Self {
            violation: None,
            trace: Vec::new(),
            counts: BTreeMap::new(),
            changes: Vec::new(),
            registry: State::for_test(Options::default()),
            rewriter,
            log: Vec::new(),
            expected_leases: BTreeMap::new(),
            registration_outcomes: BTreeMap::new(),
            applied_registrations: BTreeSet::new(),
            not_applied: BTreeSet::new(),
            not_proposed: Vec::new(),
            acked: Vec::new(),
            renewals: BTreeMap::new(),
            lapses: BTreeMap::new(),
            leaders: BTreeMap::new(),
            clocks: BTreeMap::new(),
            clock_max: ClusterTime(0),
            shown: BTreeMap::new(),
            outage: 0,
            last_stamp: ClusterTime(0),
            read_index: 0,
        }
    }

    pub(crate) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(crate) fn note(&mut self, world: u64, what: String) {
        self.trace.push(format!("{:>6} {what}", world / MS));
    }

    pub(crate) fn fail(&mut self, promise: &'static str, what: String) {
        self.violation.get_or_insert(Violation { promise, what });
    }

    fn require(&mut self, holds: bool, promise: &'static str, what: impl FnOnce() -> String) {
        if !holds {
            self.fail(promise, what());
        }
    }

    pub(crate) fn timings(&self, at: Instant) -> BatchTimings {
        BatchTimings { batch: 0, dequeued_at: at, committed_at: at }
    }

    pub(crate) fn on_leader(&mut self, node: Node, term: u64, world: u64) {
        self.count("leaders");
        self.note(world, format!("node {node} leads term {term}"));
        let other = *self.leaders.entry(term).or_insert(node);
        self.require(other == node, "P2", || format!("term {term} is led by node {other} and by node {node}"));
    }

    pub(crate) fn on_clock_start(&mut self, term: u64, world: u64) {
        self.clocks.insert(term, world);
    }

    /// A leader has read its clock.
    pub(crate) fn on_clock_read(&mut self, node: Node, clock: ClusterTime, world: u64) {
        self.clock_max = self.clock_max.max(clock);
        let most = (world - self.outage) / MS;
        let most = most + most * DRIFT_PPM_MAX / 1_000_000 + 1;
        self.require(clock.0 <= most, "P5", || {
            format!("node {node}'s clock is at {clock} ms, but leaders could be there for {most} ms only")
        });
    }

    /// The latest cluster time that a leader has read.
    pub(crate) fn clock_max(&self) -> ClusterTime {
        self.clock_max
    }

    /// A node has applied an entry.
    pub(crate) fn on_applied(&mut self, node: Node, entry: &Entry, outcomes: &[Outcome], state: &State) {
        let index = entry.at.index as usize;
        if self.log.len() + 1 == index {
            self.commit(entry, outcomes);
        }
        let Some(committed) = self.log.get(index - 1) else {
            return self.fail("P2", format!("node {node} applies entry {index} before the previous one"));
        };
        let same = committed.at == entry.at && committed.proposal == entry.proposal;
        let equal = committed.digest == state.digest() && committed.outcomes == outcomes;
        let (term, other) = (entry.at.term, committed.at.term);
        self.require(same, "P1", || {
            format!("node {node} applies entry {index} of term {term}, but others applied one of term {other}")
        });
        self.require(!same || equal, "P2", || format!("node {node} differs from others after entry {index}"));
    }

    fn commit(&mut self, entry: &Entry, outcomes: &[Outcome]) {
        let index = entry.at.index;
        let not_proposed = self.not_proposed.contains(&entry.at);
        self.require(!not_proposed, "P1", || format!("entry {index} was reported as not proposed, but is committed"));
        let Some(proposal) = entry.proposal.clone() else {
            let digest = self.registry.digest();
            self.log.push(Committed { at: entry.at, proposal: None, outcomes: Vec::new(), digest });
            return;
        };
        self.require(proposal.stamp >= self.last_stamp, "P6", || {
            format!("entry {index} is stamped {} ms, behind an earlier one", proposal.stamp)
        });
        self.last_stamp = proposal.stamp;
        let before = self.registry.revision();
        let own = self.rewriter.apply(&mut self.registry, Term(entry.at.term), &proposal);
        self.require(own == outcomes, "P2", || format!("entry {index} is answered differently by another node"));
        let committed = Committed {
            at: entry.at,
            proposal: Some(proposal.clone()),
            outcomes: own.clone(),
            digest: self.registry.digest(),
        };
        self.log.push(committed);
        let holders = self.take_changes(before, entry, &proposal);
        self.check_outcomes(index, &proposal, &own, &holders);
        if let Some(Command::Expire { up_to, .. }) = proposal.commands.last()
            && own.iter().any(|outcome| matches!(outcome, Outcome::Expired { more: false, .. }))
        {
            let (now, up_to) = (self.registry.now(), *up_to);
            let overlooked = self.expected_leases.iter().find(|(_, it)| !it.lapsed && it.deadline <= up_to.min(now));
            let overlooked = overlooked.map(|(key, it)| format!("{}, due at {} ms", key.1, it.deadline));
            self.require(overlooked.is_none(), "P4", || format!("entry {index} expires all but {overlooked:?}"));
        }
    }

    /// Updates the expected leases with the entry's changes. Returns all leases that were current before, during or
    /// after the entry.
    fn take_changes(&mut self, before: Revision, entry: &Entry, proposal: &Proposal) -> BTreeSet<LeaseId> {
        let now = self.registry.now();
        let mut holders: BTreeSet<LeaseId> = self.expected_leases.values().map(|expected| expected.lease).collect();
        let expires = proposal.commands.iter().any(|command| matches!(command, Command::Expire { .. }));
        let own_word = proposal.once.iter().flat_map(|once| &once.commands);
        let deregistered: BTreeSet<_> = own_word
            .filter_map(|command| match command {
                Command::Deregister { tenant, id, .. } => Some((tenant.clone(), id.clone())),
                _ => None,
            })
            .collect();
        let changes: Vec<_> = {
            let changes = self.registry.changes_after(before).expect("the checker keeps all changes");
            changes.map(|change| (change.kind, change.before.cloned(), change.after.cloned())).collect()
        };
        // Renewals that are not visible as changes.
        let renewed: Vec<_> =
            all_instances(&self.registry).map(|view| (view.instance.key(), view.deadline)).collect();
        for (kind, was, is) in changes {
            let instance = is.as_ref().or(was.as_ref()).expect("a change is of something").clone();
            let (key, lease) = (instance.key(), instance.lease);
            holders.insert(lease);
            self.trace.push(format!(
                "{:>6} r{} {} {} lease={lease}",
                entry.stamped_at / MS,
                self.changes.len() + 1,
                format!("{kind:?}").to_lowercase(),
                key.1
            ));
            self.changes.push(VisibleChange { kind, key: key.clone(), lease });
            self.count("changes");
            let struck = kind == ChangeKind::Expired
                || kind == ChangeKind::Deregistered && expires && !deregistered.contains(&key);
            let has_run_out = |instance: &Instance| instance.presence != Presence::Present;
            let lapses =
                is.as_ref().is_some_and(|is| has_run_out(is)) && was.as_ref().is_some_and(|was| !has_run_out(was));
            if let Some(expected) = self.expected_leases.get(&key).cloned()
                && (struck || lapses)
                && expected.lease == lease
                && !expected.lapsed
            {
                self.on_lapse(entry, &expected, now);
            }
            let own = is.as_ref().zip(was.as_ref());
            let new_content = own.is_none_or(|(is, was)| is.registration != was.registration);
            if let (Some(is), true) = (&is, new_content) {
                self.applied_once(is.registration().url);
            }
            match is {
                None => drop(self.expected_leases.remove(&key)),
                Some(is) => {
                    let ttl_ms = u64::from(is.registration().ttl_ms);
                    let before =
                        self.expected_leases.get(&key).filter(|_| has_run_out(&is)).map(|expected| expected.deadline);
                    let released = is.is_lapsed() && was.is_some_and(|was| was.is_suspect());
                    let deadline = if released { now } else { before.unwrap_or(now.plus_ms(ttl_ms)) };
                    self.expected_leases
                        .insert(key, ExpectedLease { lease, ttl_ms, deadline, lapsed: has_run_out(&is) });
                }
            }
        }
        for (key, deadline) in renewed {
            if let Some(expected) = self.expected_leases.get_mut(&key) {
                let as_book = expected.deadline == deadline || deadline == now.plus_ms(expected.ttl_ms);
                expected.deadline = deadline;
                self.require(as_book, "P3", || format!("{} has a deadline of its own", key.1));
            }
        }
        holders
    }

    fn on_lapse(&mut self, entry: &Entry, expected: &ExpectedLease, now: ClusterTime) {
        self.count("lapses");
        let (lease, index, stamped_at) = (expected.lease, entry.at.index, entry.stamped_at);
        self.require(expected.deadline <= now, "P3", || {
            format!("entry {index} expires lease {lease} at {now} ms, but it is due at {} ms", expected.deadline)
        });
        self.lapses.entry(lease).or_default().push(Lapse { index, stamped_at });
        self.check_lease(lease);
        let (term, grace) = (entry.at.term, 2 * ELECTION_MS_MAX * MS);
        let least = grace - grace * DRIFT_PPM_MAX / 1_000_000;
        let led_for = self.clocks.get(&term).map_or(0, |since| stamped_at - since);
        self.require(led_for >= least, "P5", || {
            format!("entry {index} expires lease {lease} {} ms after its leader began", led_for / MS)
        });
    }

    /// Checks that the lease never expired before its TTL had passed since an acknowledged renewal.
    fn check_lease(&mut self, lease: LeaseId) {
        let (Some(renewals), Some(lapses)) = (self.renewals.get(&lease), self.lapses.get(&lease)) else { return };
        let early = lapses.iter().find_map(|lapse| {
            let early = renewals.iter().find(|renewal| {
                let ttl = renewal.ttl_ms * MS;
                let least = ttl - ttl * 2 * DRIFT_PPM_MAX / 1_000_000 - MS;
                renewal.index <= lapse.index && lapse.stamped_at < renewal.sent_at + least
            })?;
            Some((*lapse, *early))
        });
        if let Some((lapse, renewal)) = early {
            let after = lapse.stamped_at.saturating_sub(renewal.sent_at) / MS;
            self.fail(
                "P3",
                format!("lease {lease} of {} ms expired {after} ms after a renewal was sent", renewal.ttl_ms),
            );
        }
    }

    fn applied_once(&mut self, url: &str) {
        let first = !self.registration_outcomes.contains_key(url);
        self.require(first, "P1", || format!("the registration {url} was applied twice"));
        let refused = self.not_applied.contains(url);
        self.require(!refused, "P1", || format!("the registration {url} was applied, but reported as not applied"));
        self.applied_registrations.insert(url.to_owned());
    }

    fn check_outcomes(&mut self, index: u64, proposal: &Proposal, outcomes: &[Outcome], holders: &BTreeSet<LeaseId>) {
        let once = proposal.once.iter().flat_map(|once| &once.commands);
        let mut of_tenant: BTreeMap<LeaseId, TenantId> = BTreeMap::new();
        for (key, expected) in &self.expected_leases {
            of_tenant.insert(expected.lease, key.0.clone());
        }
        for (command, outcome) in proposal.commands.iter().chain(once).zip(outcomes) {
            let is_holder = |lease: LeaseId, tenant: &TenantId| {
                holders.contains(&lease) && of_tenant.get(&lease).is_none_or(|of| of == tenant)
            };
            match (command, outcome) {
                (Command::Renew { tenant, leases, .. }, outcome) => {
                    let wrong = leases
                        .as_slice()
                        .iter()
                        .find(|lease| was_renewed(outcome, **lease) && !is_holder(**lease, tenant));
                    self.require(wrong.is_none(), "P7", || {
                        format!("entry {index} renews {wrong:?}, which is no current lease")
                    });
                }
                (Command::Heartbeat { tenant, lease: Some(lease), .. }, Outcome::Heartbeat(_))
                | (Command::Deregister { tenant, lease: Some(lease), .. }, Outcome::Deregistered { .. }) => {
                    let first = outcome.clone();
                    // A repeated batch gets its first answer again, even if the lease has changed since.
                    let again = self.log[..index as usize - 1].iter().rev().take(200).any(|earlier| {
                        earlier.proposal.as_ref().is_some_and(|earlier| {
                            earlier.once.iter().any(|once| proposal.once.iter().any(|own| own.origin == once.origin))
                        })
                    });
                    let right = again || is_holder(*lease, tenant);
                    self.require(right, "P7", || {
                        format!("entry {index} lets lease {lease} change an instance that it does not own: {first:?}")
                    });
                }
                (Command::Register { registration, .. }, outcome)
                    if *outcome != Outcome::Refused(Refusal::BatchOutdated) =>
                {
                    let url = registration.view().url.to_string();
                    let done =
                        !matches!(outcome, Outcome::Registered(_)) || self.applied_registrations.contains(&url);
                    self.require(done, "P1", || format!("{url} was reported as registered, but never was"));
                    let first =
                        self.registration_outcomes.entry(url.clone()).or_insert_with(|| outcome.clone()).clone();
                    self.require(first == *outcome, "P1", || {
                        format!("{url} got a different answer later: {outcome:?}")
                    });
                }
                _ => {}
            }
        }
    }

    /// A client learned the outcome of its registration.
    pub(crate) fn on_registered(&mut self, url: &str, outcome: &Outcome, index: u64, sent_at: u64, ttl_ms: u64) {
        let known = self.registration_outcomes.get(url) == Some(outcome);
        self.require(known, "P1", || format!("{url} got {outcome:?} from entry {index}, which says otherwise"));
        if let Outcome::Registered(registered) = outcome {
            self.on_renewed(registered.lease, index, sent_at, ttl_ms);
        }
    }

    /// A client learned that its lease was renewed.
    pub(crate) fn on_renewed(&mut self, lease: LeaseId, index: u64, sent_at: u64, ttl_ms: u64) {
        self.count("renewals");
        self.renewals.entry(lease).or_default().push(Renewal { index, sent_at, ttl_ms });
        self.check_lease(lease);
    }

    /// Checks a renewal by lease number against the log.
    pub(crate) fn check_renewal(&mut self, tenant: &TenantId, lease: LeaseId, renewed: bool, index: u64) {
        let Some(Committed { proposal: Some(proposal), outcomes, .. }) = self.log.get(index as usize - 1) else {
            return self.fail("P1", format!("a renewal was answered by entry {index}, which renews nothing"));
        };
        let logged = proposal.commands.iter().zip(outcomes).find_map(|(command, outcome)| match command {
            Command::Renew { tenant: of, leases, .. } if of == tenant && leases.contains(lease) => {
                Some(was_renewed(outcome, lease))
            }
            _ => None,
        });
        self.require(logged == Some(renewed), "P1", || format!("entry {index} says otherwise of lease {lease}"));
    }

    /// A node has treated its entry as one that is in no log.
    pub(crate) fn on_not_proposed(&mut self, at: Position) {
        let committed = self.position(at.index) == Some(at);
        self.require(!committed, "P1", || {
            format!("entry {} is committed, but was reported as not proposed", at.index)
        });
        self.not_proposed.push(at);
    }

    /// A client learned that its registration was not applied.
    pub(crate) fn on_not_applied(&mut self, url: String) {
        self.count("not applied");
        let applied = self.registration_outcomes.contains_key(&url);
        self.require(!applied, "P1", || format!("the registration {url} was applied, but reported as not applied"));
        self.not_applied.insert(url);
    }

    /// A node answered a client with the outcome of an entry.
    pub(crate) fn on_acknowledged(
        &mut self,
        node: Node,
        index: u64,
        applied: u64,
        copies: usize,
        quorum: usize,
        at: u64,
    ) {
        self.count("acknowledged");
        self.require(copies >= quorum, "P1", || {
            format!("entry {index} was acknowledged when {copies} nodes had it on disk")
        });
        self.require(applied >= index, "P8", || {
            format!("node {node} answered from entry {index}, but has only applied {applied}")
        });
        let most = self.acked.last().map_or(0, |(_, most)| *most);
        if index > most {
            self.acked.push((at, index));
        }
    }

    pub(crate) fn position(&self, index: u64) -> Option<Position> {
        Some(self.log.get(usize::try_from(index).ok()?.checked_sub(1)?)?.at)
    }

    pub(crate) fn acked_until(&self, at: u64) -> u64 {
        let known = self.acked.partition_point(|(since, _)| *since <= at);
        self.acked[..known].last().map_or(0, |(_, index)| *index)
    }

    /// The index that linearizable reads must show from now on.
    pub(crate) fn known(&self, at: u64) -> u64 {
        self.acked_until(at).max(self.read_index)
    }

    /// A linearizable read has completed. `known` is the index that it must show.
    pub(crate) fn on_linearizable_read(&mut self, node: Node, known: u64, applied: u64) {
        self.count("linearizable reads");
        self.require(applied >= known, "P8", || {
            format!("node {node} showed entry {applied} to a read that began after {known} was known")
        });
        self.read_index = self.read_index.max(applied);
    }

    /// A local read has completed, with the staleness that the node reported.
    pub(crate) fn on_local_read(&mut self, node: Node, applied: u64, revision: Revision, staleness_ms: u64, at: u64) {
        self.count("local reads");
        let age = (staleness_ms + 2) * MS;
        let known = self.acked_until(at.saturating_sub(age + age * 2 * DRIFT_PPM_MAX / 1_000_000));
        self.require(applied >= known, "P8", || {
            format!("node {node} showed entry {applied} as {staleness_ms} ms old, when {known} was known before that")
        });
        let before = self.shown.insert(node, revision).unwrap_or_default();
        self.require(before <= revision, "P6", || {
            format!("node {node} showed revision {before}, and then {revision}")
        });
    }

    /// A node has installed another node's checkpoint.
    pub(crate) fn on_snapshot(&mut self, node: Node, at: Position, before: &State, after: &State) {
        self.count("snapshots");
        let back = before.revision() > after.revision() || before.now() > after.now();
        self.require(!back, "P6", || format!("node {node} went back by a snapshot"));
        let equal = self.log.get(at.index as usize - 1).is_some_and(|committed| committed.digest == after.digest());
        self.require(equal, "P2", || format!("node {node} differs after the snapshot of entry {}", at.index));
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.log.len() as u64
    }

    /// A majority runs again.
    pub(crate) fn on_outage_end(&mut self, stretch: u64) {
        self.outage += stretch.saturating_sub(ELECTION_MS_MIN * MS + 10 * MS);
    }
}
