//! Holds the rounds of one node, and makes attempts for it and for the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_limiter::{Priority, Shares, Ticket};
use rollcall_registry::{TenantId, WallTime};
use smallvec::SmallVec;

use super::history::History;
use super::peers::{Ask, Member, Peers, REPEAT_MS, Reply, Request, RoundId, SILENCE_MS, Takeovers};
use super::round::{Candidates, Opinion, Round, Step};
use super::target::{CheckId, Conclusion, Standing, TargetId};
use super::targets::{TARGETS_MAX, Targets};
use super::{Ms, NodeId};
use crate::finding::{Evidence, Found};
use crate::plan::Plan;

/// How often to call [`Prober::tick`].
pub const TICK_MS: Ms = 100;

/// A node whose ticks are further apart was frozen.
const FROZEN_MS: Ms = 1_500;

/// This is 2,000 attempts a second. It limits how hard clients can make a node hit other servers.
const STARTS_PER_TICK_MAX: usize = 200;

/// Keeps a tick short if all checks are due at once.
const ALARMS_PER_TICK_MAX: usize = 4_096;

/// How often a node tries again to reach an instance whose check was taken over.
const TRIAL_MS: Ms = 3_000;

/// Between rounds that found no name server. A late "no such name" still counts after that.
const LOOKUP_PAUSE_MS_MAX: Ms = rollcall_names::GONE_FOR.as_millis() as Ms * 2 / 3;

/// Longer than the slowest round takes if it need not wait.
const OVERDUE_MS: Ms = 60_000;

/// Twice the longest timeout. A round that takes longer has waited for room, or for a node with the means.
const STALLED_MS: Ms = 20_000;

/// For further ones, other nodes name the node whose share they are in.
const TAKEOVERS_TOLD_MAX: usize = 4_096;

/// Must be run now, and then given to [`Prober::end_attempt`].
#[derive(Clone, Debug)]
pub struct Attempt {
    ticket: Ticket,
    pub check: CheckId,
    pub plan: Arc<Plan>,
    /// Also for the look-up of its name.
    pub priority: Priority,
    pub late_ms: Ms,
}

/// What an operator should know of the node's checks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Survey {
    /// Other nodes keep getting answers, and this one does not.
    pub contradicted: usize,
    /// What this node finds in one of them.
    pub example: Option<Found>,
    /// Their result is long overdue, or the node has no room for them.
    pub without_result: usize,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Own(TargetId),
    Errand(NodeId, RoundId),
}

/// An attempt for another node.
#[derive(Debug)]
struct Errand {
    attempt: Attempt,
    asked_at: Ms,
}

#[derive(Debug)]
pub struct Prober {
    id: NodeId,
    /// Otherwise the other nodes make all attempts for its share.
    is_enabled: bool,
    pub targets: Targets,
    peers: Peers,
    errands: BTreeMap<(NodeId, RoundId), Errand>,
    /// One that its target or errand no longer names says nothing.
    attempts: Shares<TenantId, Purpose>,
    conclusions: Vec<Conclusion>,
    /// None while the node is not current.
    ticked_at: Option<Ms>,
    wall: WallTime,
    surveyed_at: Ms,
    survey: Survey,
    stalled: Vec<CheckId>,
    takeovers: Takeovers,
}

impl Prober {
    /// `connections_max` is for all attempts in progress.
    pub fn new(id: NodeId, is_enabled: bool, connections_max: usize) -> Self {
        Self {
            id,
            is_enabled,
            targets: Targets::new(TARGETS_MAX),
            peers: Peers::default(),
            errands: BTreeMap::new(),
            attempts: Shares::new(connections_max),
            conclusions: Vec::new(),
            ticked_at: None,
            wall: WallTime(0),
            surveyed_at: 0,
            survey: Survey::default(),
            stalled: Vec::new(),
            takeovers: Takeovers::new(),
        }
    }

    pub fn set_members(&mut self, members: &[Member]) {
        self.peers.set_members(self.id, members);
    }

    /// False only if all members have said that their checks are off.
    pub fn has_checks_on(&self) -> bool {
        self.is_enabled || self.peers.by_id.values().any(|peer| !peer.is_off)
    }

    /// Such a member must have no share. It may answer other requests, but holds no rounds without a leader.
    pub fn is_silent(&self, now: Ms, member: NodeId) -> bool {
        self.peers.by_id.get(&member).is_some_and(|peer| peer.is_silent(now))
    }

    pub fn survey(&self) -> Survey {
        self.survey
    }

    /// Checks that have failed, and cannot be repeated in time. Each survey finds them anew, for
    /// [`super::suspend_removal`].
    pub fn take_stalled(&mut self) -> Vec<CheckId> {
        std::mem::take(&mut self.stalled)
    }

    /// None if the check is not in this node's share.
    pub fn history(&self, check: &CheckId) -> Option<&History> {
        self.targets.find(check).map(|target| &target.history)
    }

    /// The node that has taken over a check from the share of `owner`.
    pub fn taken_by(&self, now: Ms, owner: NodeId, check: &CheckId) -> Option<NodeId> {
        let Some(peer) = self.peers.by_id.get(&owner) else { return self.targets.find(check)?.taken_by };
        let (takeovers, told_at) = &peer.takeovers;
        takeovers.get(&check.hash()).copied().filter(|_| now < told_at + SILENCE_MS)
    }

    fn is_awake(&self, now: Ms) -> bool {
        self.ticked_at.is_some_and(|at| now < at + FROZEN_MS)
    }

    /// Returns the attempts to start. A node that is not current knows neither what to check, nor whether its own
    /// network works.
    pub fn tick(&mut self, now: Ms, wall: WallTime, is_current: bool) -> Vec<Attempt> {
        if is_current && !self.is_awake(now) {
            self.begin_anew(now);
        }
        (self.ticked_at, self.wall) = (is_current.then_some(now), wall);
        if !is_current {
            return Vec::new();
        }
        if self.surveyed_at + REPEAT_MS <= now {
            self.take_stock(now);
        }
        for _ in 0..ALARMS_PER_TICK_MAX {
            let Some(id) = self.targets.next_alarm(now) else { break };
            self.advance(now, id);
        }
        std::iter::from_fn(|| self.start_attempt(now)).take(STARTS_PER_TICK_MAX).collect()
    }

    /// Forgets what was in progress when the node was frozen or cut off.
    fn begin_anew(&mut self, now: Ms) {
        let mut interrupted: Vec<_> = self.conclusions.drain(..).map(|conclusion| conclusion.target).collect();
        for (id, target) in self.targets.all() {
            (target.attempt, target.last, target.due) = (None, None, target.due.max(now));
            interrupted.extend(target.round.take().map(|_| id));
        }
        interrupted.into_iter().for_each(|id| self.targets.set_alarm(id, Some(now)));
        self.errands.clear();
        self.peers.by_id.values_mut().for_each(|peer| peer.forget());
    }

    fn take_stock(&mut self, now: Ms) {
        self.errands.retain(|_, errand| now < errand.asked_at + SILENCE_MS);
        (self.surveyed_at, self.survey) =
            (now, Survey { contradicted: 0, example: None, without_result: self.targets.refused });
        self.takeovers.clear();
        self.stalled.clear();
        for (_, target) in self.targets.all() {
            self.survey.contradicted += usize::from(target.contradicted().is_some());
            self.survey.example = self.survey.example.or(target.contradicted());
            self.survey.without_result += usize::from(target.due + OVERDUE_MS <= now);
            let has_failed = matches!(target.standing, Standing::Failing | Standing::Hanging);
            if has_failed && target.due + STALLED_MS <= now {
                self.stalled.push(target.check.clone());
            }
            let taken_by = target.taken_by.filter(|_| self.takeovers.len() < TAKEOVERS_TOLD_MAX);
            self.takeovers.extend(taken_by.map(|node| (target.check.hash(), node)));
        }
    }

    /// Begins the round of a target, or takes its next steps.
    fn advance(&mut self, now: Ms, id: TargetId) {
        let Some(target) = self.targets.get(id) else { return };
        let round = target.round.get_or_insert_with(|| Round::new(now));
        let mut nodes: SmallVec<_, _> = self.peers.able(now).collect();
        // Each round asks the others in another order, so that one that reaches the instance is found in the end.
        let turn = (id + round.began / Ms::from(target.plan.interval_ms).max(1)) % nodes.len().max(1) as u64;
        nodes.rotate_left(turn as usize);
        nodes.extend(self.is_enabled.then_some(self.id));
        nodes.sort_by_key(|node| *node != target.taken_by.unwrap_or(self.id));
        let candidates = Candidates { nodes, are_all: self.peers.hears_quorum(now) };
        let alarm = loop {
            match round.step(now, target.patience_ms, &candidates) {
                Step::Ask(node) if node != self.id => {
                    self.peers.by_id.entry(node).or_default().asks.insert((id, round.began), 0);
                    round.open(node, Some(now));
                }
                // An earlier attempt that still runs serves this round.
                Step::Ask(own) if target.attempt.is_some_and(|it| !self.attempts.withdraw(it)) => {
                    round.open(own, Some(target.attempted_at));
                }
                Step::Ask(own) => {
                    let claim = target.check.claim(target.standing, target.due);
                    target.attempt = Some(self.attempts.push(claim, Purpose::Own(id)));
                    round.open(own, None);
                }
                Step::Wait(until) => break until,
                Step::End(opinion) => return self.end_round(now, id, opinion),
            }
        };
        // A member that was asked may fall silent.
        let has_asks = self.peers.by_id.values().any(|peer| peer.asks.contains_key(&(id, round.began)));
        self.targets.set_alarm(id, alarm.into_iter().chain(has_asks.then_some(now + REPEAT_MS)).min());
    }

    fn end_round(&mut self, now: Ms, id: TargetId, opinion: Option<Opinion>) {
        self.targets.set_alarm(id, opinion.is_none().then_some(now + REPEAT_MS));
        let checks = self.targets.count();
        let target = self.targets.get(id).expect("a round has its target");
        let round = target.round.take().expect("the round has begun");
        for peer in self.peers.by_id.values_mut() {
            peer.asks.remove(&(id, round.began));
        }
        if round.lacks_name_servers() {
            // This can last, and concern thousands of checks. They must not crowd out those that can run.
            target.standing = Standing::Hanging;
            let pause_ms = (now.saturating_sub(target.due) / 2).min(target.plan.interval_ms.into());
            return self.targets.set_alarm(id, Some(now + pause_ms.clamp(REPEAT_MS, LOOKUP_PAUSE_MS_MAX)));
        }
        let Some(opinion) = opinion else { return };
        self.conclusions.push(target.conclude(id, opinion, self.wall, checks));
        // The node may just have got the check back.
        let has_tried = target.attempt.is_some() || round.found_by(self.id).is_some();
        if Evidence::of(&opinion.found) == Evidence::Answer
            && (has_tried || target.taken_by.is_some() || !self.is_enabled)
        {
            target.taken_by = Some(opinion.node);
        }
        round.found_by(self.id).into_iter().for_each(|own| target.compare_own(own));
        if self.is_enabled && target.taken_by.is_some() && !has_tried && target.attempted_at + TRIAL_MS <= now {
            target.attempt = Some(self.attempts.push(target.check.claim(Standing::Hanging, now), Purpose::Own(id)));
        }
    }

    fn start_attempt(&mut self, now: Ms) -> Option<Attempt> {
        loop {
            let (ticket, &mut purpose) = self.attempts.start_next()?;
            match purpose {
                Purpose::Own(id) => {
                    if let Some(target) = self.targets.get(id).filter(|target| target.attempt == Some(ticket)) {
                        let (check, plan) = (target.check.clone(), target.plan.clone());
                        let attempt = Attempt {
                            ticket,
                            check,
                            plan,
                            priority: target.standing.priority(),
                            late_ms: now.saturating_sub(target.due),
                        };
                        target.attempted_at = now;
                        if let Some(round) = &mut target.round {
                            round.note_start(self.id, now);
                            self.advance(now, id);
                        }
                        return Some(attempt);
                    }
                }
                Purpose::Errand(from, round) => {
                    if let Some(errand) = self.errands.get(&(from, round)).filter(|it| it.attempt.ticket == ticket) {
                        return Some(errand.attempt.clone());
                    }
                }
            }
            self.attempts.remove(ticket);
        }
    }

    pub fn end_attempt(&mut self, now: Ms, attempt: &Attempt, found: Found) {
        match self.attempts.remove(attempt.ticket).filter(|_| self.is_awake(now)) {
            Some(Purpose::Own(id)) => {
                let Some(target) = self.targets.get(id).filter(|it| it.attempt == Some(attempt.ticket)) else {
                    return;
                };
                target.attempt = None;
                if target.round.as_mut().is_some_and(|round| round.close(self.id, found, now)) {
                    self.advance(now, id);
                } else {
                    target.compare_own(found);
                }
            }
            Some(Purpose::Errand(from, round)) => {
                let errand = self.errands.get(&(from, round)).filter(|it| it.attempt.ticket == attempt.ticket);
                if let Some(peer) = errand.and(self.peers.by_id.get_mut(&from)) {
                    self.errands.remove(&(from, round));
                    peer.results.insert(round, found);
                }
            }
            None => {}
        }
    }

    /// Each must be written to the log, and then given to [`Self::end_write`].
    pub fn conclusions(&mut self, now: Ms) -> Vec<Conclusion> {
        if self.is_awake(now) { std::mem::take(&mut self.conclusions) } else { Vec::new() }
    }

    /// Schedules the next round, whose write thus cannot overtake this one. Missed rounds are not repeated.
    pub fn end_write(&mut self, now: Ms, conclusion: &Conclusion) {
        let Some(target) = self.targets.get(conclusion.target) else { return };
        target.schedule(now);
        let alarm = Some(target.due);
        self.targets.set_alarm(conclusion.target, alarm);
    }

    /// Each must be sent, and its end given to [`Self::end_request`].
    pub fn requests(&mut self, now: Ms) -> Vec<(NodeId, Request)> {
        let is_awake = self.is_awake(now);
        let mut requests = Vec::new();
        for (to, peer) in self.peers.by_id.iter_mut().filter(|_| is_awake) {
            let Some((rounds, is_regular)) = peer.begin_request(now) else { continue };
            let mut asks = Vec::new();
            for round in rounds {
                if let Some(target) = self.targets.get(round.0) {
                    let (check, late_ms) = (target.check.clone(), now.saturating_sub(target.due));
                    asks.push(Ask { check, round, standing: target.standing, late_ms });
                } else {
                    peer.asks.remove(&round);
                }
            }
            requests
                .push((*to, Request { from: self.id, asks, takeovers: is_regular.then(|| self.takeovers.clone()) }));
        }
        requests
    }

    pub fn end_request(&mut self, now: Ms, to: NodeId, reply: Option<Reply>) {
        let is_awake = self.is_awake(now);
        let Some(peer) = self.peers.by_id.get_mut(&to) else { return };
        peer.end_request(reply.as_ref());
        let mut results = reply.filter(|_| is_awake).map(Reply::into_results).unwrap_or_default();
        results.retain(|(round, _)| peer.asks.remove(round).is_some());
        for ((id, _), found) in results {
            if self.targets.get(id).and_then(|it| it.round.as_mut()).is_some_and(|it| it.close(to, found, now)) {
                self.advance(now, id);
            }
        }
    }

    /// Replies to another node, unless this one is not current. Also returns the new asks, for [`Self::add_errand`].
    pub fn reply(&mut self, now: Ms, Request { from, mut asks, takeovers }: Request) -> Option<(Reply, Vec<Ask>)> {
        let is_awake = self.is_awake(now);
        let peer = self.peers.by_id.get_mut(&from).filter(|_| is_awake)?;
        if let Some(takeovers) = takeovers {
            peer.takeovers = (takeovers, now);
        }
        asks.retain(|ask| {
            let is_new = self.errands.get_mut(&(from, ask.round)).map(|errand| errand.asked_at = now).is_none();
            is_new && self.is_enabled && !peer.results.contains_key(&ask.round)
        });
        let results = std::mem::take(&mut peer.results).into_iter().collect();
        Some((Reply::new(self.is_enabled, results), asks))
    }

    pub fn add_errand(&mut self, now: Ms, from: NodeId, ask: Ask, plan: Plan) {
        let claim = ask.check.claim(ask.standing, now.saturating_sub(ask.late_ms));
        let ticket = self.attempts.push(claim, Purpose::Errand(from, ask.round));
        let attempt =
            Attempt { ticket, check: ask.check, plan: Arc::new(plan), priority: ask.standing.priority(), late_ms: 0 };
        self.errands.insert((from, ask.round), Errand { attempt, asked_at: now });
    }
}
