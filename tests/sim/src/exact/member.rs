//! One node's process. It drives the product's logic by events, as the product's tasks do.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use rollcall_registry::state::Delta;
use rollcall_registry::{BatchId, ClusterTime, HistoryLimits, Options, Outcome, State, Term};
use rollcall_replica::SubmitError;
use rollcall_replica::logic::{
    Answer, AttemptResult, ClockOptions, Commands, Delivery, ExpiryPace, FreshnessTracker, InFlightBatch,
    LeaderState, LeadershipClock, ProposeResponse, ReceivedClock, Request, Stamp, Stamps, expire_request, log_id,
};
use tokio::time::Instant;

use super::batches::{Answers, BatchStatus, QueuedRequest, Slot};
use super::checker::Checker;
use super::disk::{Disk, Position, Rows};
use super::flaw::Flaw;
use super::raft::{ELECTION_MS_MAX, ELECTION_MS_MIN, Effect, Local, MS, Message, Node, Raft};
use super::reads::Reads;
use super::rewrite::Rewriter;
use crate::random::Random;

/// The same moment on three clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// In µs since the start of the world.
    pub world: u64,
    pub local: Local,
    /// The node's monotonic clock, which the product's logic uses.
    pub instant: Instant,
}

/// Who waits for the answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Requester {
    Client(u64),
    Peer(Node, u64),
    Expiry(u64),
}

/// Messages between nodes.
#[derive(Clone, Debug)]
pub(crate) enum NodeMessage {
    Raft(Message),
    Propose(u64, Rc<Commands>),
    Proposed(u64, ProposeResponse),
    ReadIndex(u64),
    ReadIndexed(u64, Option<u64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    Tick,
    Raft,
    Flushed,
    Apply,
    /// Append the batch's entry to the log.
    Write(u64),
    Retry(u64),
    Deadline(Requester),
    Checkpointed,
}

pub(crate) enum Output {
    Send(Node, NodeMessage),
    /// Start a timer, in µs of the node's clock.
    After(u64, Timer),
}

pub(crate) struct Member {
    pub(crate) node: Node,
    /// A random number for this start of the process.
    pub(crate) process: u64,
    pub(crate) raft: Raft,
    pub(crate) state: State,
    pub(crate) applied: Position,
    pub(crate) freshness: FreshnessTracker,
    pub(crate) reads: Reads,
    pub(crate) out: Vec<Output>,
    pub(crate) answers: Answers,
    pub(crate) random: Random,
    pub(crate) flaw: Option<Flaw>,
    /// The maximum duration of a flush, in µs.
    pub(crate) flush_max: u64,
    pub(crate) rewriter: Rc<Rewriter>,
    pub(crate) leadership_clock: LeadershipClock<u64>,
    pub(crate) received_clock: Option<ReceivedClock<u64>>,
    pub(crate) leader_state: Option<LeaderState>,
    pub(crate) stamps: Stamps,
    pub(crate) peer_stamps: BTreeMap<Node, Stamp>,
    pub(crate) queue: VecDeque<QueuedRequest>,
    pub(crate) open: BTreeMap<Requester, Rc<Slot>>,
    pub(crate) in_flight: Option<InFlightBatch<QueuedRequest>>,
    pub(crate) batch_status: BatchStatus,
    pub(crate) origin: BatchId,
    pub(crate) retries: u64,
    pub(crate) deliveries: Vec<Delivery<QueuedRequest>>,
    pub(crate) calls: u64,
    pub(crate) expiring: bool,
    pub(crate) expiry_pace: ExpiryPace,
    pub(crate) flushing: Option<u64>,
    pub(crate) applying: bool,
    pub(crate) checkpoint: Option<(Delta, Position)>,
    pub(crate) checkpointed: u64,
    pub(crate) entries_between: u64,
}

/// The parameters of a new process.
pub(crate) struct Start {
    pub node: Node,
    pub nodes: u64,
    pub disk: Disk,
    pub random: Random,
    pub flaw: Option<Flaw>,
    pub rewriter: Rc<Rewriter>,
    pub flush_max: u64,
}

impl Member {
    pub(crate) fn start(start: Start, now: Now) -> Self {
        let Start { node, nodes, mut disk, mut random, flaw, rewriter, flush_max } = start;
        let process = random.draw();
        disk.starts += 1;
        let started = if flaw == Some(Flaw::StartsForgotten) { 1 } else { disk.starts };
        let changes_max = random.pick(&[5, 1_000]);
        let history = HistoryLimits { changes_max, ..HistoryLimits::default() };
        let options = Options { seed: random.draw(), history, keys: &[] };
        let (state, mut applied) = match &disk.rows {
            Some(rows) => (rows.restore(options), rows.at),
            None => (State::for_test(options), Position::default()),
        };
        // The entries in a checkpoint were flushed before it was written.
        disk.flushed = disk.flushed.max(applied.index.min(disk.last().index));
        if flaw == Some(Flaw::ReplaysTwice)
            && let Some(before) = disk.position(applied.index.saturating_sub(1))
        {
            applied = before;
        }
        let entries_between = random.between(10, 60);
        let raft = Raft::new(node, nodes, disk, now.local, random.fork(), flaw);
        let mut member = Self {
            node,
            process,
            raft,
            state,
            applied,
            freshness: FreshnessTracker::default(),
            reads: Reads::default(),
            out: Vec::new(),
            answers: Answers::default(),
            random,
            flaw,
            flush_max,
            rewriter,
            leadership_clock: LeadershipClock::default(),
            received_clock: None,
            leader_state: None,
            stamps: Stamps::new(process, now.instant),
            peer_stamps: BTreeMap::new(),
            queue: VecDeque::new(),
            open: BTreeMap::new(),
            in_flight: None,
            batch_status: BatchStatus::Idle,
            origin: BatchId { node, start: started, batch: 0 },
            retries: 0,
            deliveries: Vec::new(),
            calls: 0,
            expiring: false,
            expiry_pace: ExpiryPace::new(now.instant),
            flushing: None,
            applying: false,
            checkpoint: None,
            checkpointed: applied.index,
            entries_between,
        };
        member.out.push(Output::After(member.random.below(50 * MS), Timer::Tick));
        member.out.push(Output::After(member.random.below(10 * MS), Timer::Raft));
        member.reads.catch_up(now);
        member
    }

    pub(crate) fn call(&mut self) -> u64 {
        self.calls += 1;
        self.process.wrapping_add(self.calls)
    }

    /// Does the same as the product's `Core::leader_time`: starts the clock of a new leader, then advances and reads
    /// it.
    pub(crate) fn leader_time(
        &mut self,
        now: Now,
        checker: &mut Checker,
    ) -> Option<(ClusterTime, Option<ClusterTime>)> {
        if !self.raft.is_leader() {
            self.leadership_clock.end();
            self.leader_state = None;
            return None;
        }
        let term = self.raft.term();
        if !self.leadership_clock.is_for(term) {
            self.leader_state = None;
            let mut options = ClockOptions {
                step_max: Duration::from_millis(ELECTION_MS_MIN),
                grace: Duration::from_millis(2 * ELECTION_MS_MAX),
            };
            let (mut base, mut received_clock) = (self.state.now(), self.received_clock);
            match self.flaw {
                Some(Flaw::NoStepCap) => options.step_max = Duration::from_secs(3_600),
                Some(Flaw::NoGrace) => options.grace = Duration::ZERO,
                Some(Flaw::ClockFromNothing) => (base, received_clock) = (ClusterTime(0), None),
                _ => {}
            }
            if !self.leadership_clock.begin(term, Some(self.applied.term), options, base, received_clock, now.instant)
            {
                return None;
            }
            checker.on_clock_start(term, now.world);
        }
        let acked_at = self.raft.quorum_acked_at(now.local).map(|acked| {
            let ago = Duration::from_micros(now.local - acked);
            now.instant.checked_sub(ago).expect("the clock began long ago")
        });
        let (clock, expires_up_to) = self.leadership_clock.read(now.instant, acked_at)?;
        checker.on_clock_read(self.node, clock, now.world);
        let applied_index = self.applied.index;
        self.leader_state = acked_at.map(|acked| LeaderState { clock, quorum_acked_at: acked, applied_index });
        if let Some(acked) = acked_at {
            self.freshness.note(acked, applied_index, applied_index);
        }
        Some((clock, expires_up_to))
    }

    pub(crate) fn timer(&mut self, timer: Timer, now: Now, checker: &mut Checker) {
        match timer {
            Timer::Tick => {
                self.out.push(Output::After(50 * MS, Timer::Tick));
                self.expire_due(now, checker);
                self.checkpoint();
            }
            Timer::Raft => {
                self.out.push(Output::After(10 * MS, Timer::Raft));
                self.raft.tick(now.local);
            }
            Timer::Flushed => {
                if let Some(index) = self.flushing.take() {
                    self.raft.flushed(index, now.local);
                }
            }
            Timer::Apply => {
                self.applying = false;
                self.apply(now, checker);
            }
            Timer::Write(batch) if batch == self.origin.batch => self.write(now),
            Timer::Retry(batch)
                if batch == self.origin.batch && matches!(self.batch_status, BatchStatus::Paused { .. }) =>
            {
                self.step(now, checker);
            }
            Timer::Write(_) | Timer::Retry(_) => {}
            Timer::Deadline(requester) => self.deadline(requester),
            Timer::Checkpointed => self.save_checkpoint(),
        }
        self.settle(now, checker);
    }

    pub(crate) fn receive(&mut self, from: Node, message: NodeMessage, now: Now, checker: &mut Checker) {
        match message {
            NodeMessage::Raft(message) => {
                if let Message::Appended { stamp: Some(stamp), .. } = &message {
                    self.peer_stamps.insert(from, *stamp);
                }
                self.raft.receive(from, message, now.local, now.world);
            }
            NodeMessage::Propose(call, commands) => {
                if self.leader_time(now, checker).is_some() {
                    let (commands, once) = Commands::clone(&commands);
                    self.submit(Request { commands, once, local_only: true }, Requester::Peer(from, call), 60_000);
                } else {
                    let response = ProposeResponse::NotLeader { leader: self.raft.leader };
                    self.out.push(Output::Send(from, NodeMessage::Proposed(call, response)));
                }
            }
            NodeMessage::Proposed(call, response) => {
                if matches!(self.batch_status, BatchStatus::Forwarded { call: open, .. } if open == call) {
                    let timings = checker.timings(now.instant);
                    self.on_result(AttemptResult::from_response(response, || timings), now, checker);
                }
            }
            NodeMessage::ReadIndex(call) => {
                let leads = self.leader_time(now, checker).is_some();
                self.remote_read(from, call, leads, now);
            }
            NodeMessage::ReadIndexed(call, index) => self.read_indexed(call, index, now),
        }
        self.settle(now, checker);
    }

    /// A call has failed. `sent` tells whether the peer may have received it.
    pub(crate) fn call_failed(&mut self, call: u64, sent: bool, now: Now, checker: &mut Checker) {
        if matches!(self.batch_status, BatchStatus::Forwarded { call: open, .. } if open == call) {
            let lost = sent && self.flaw != Some(Flaw::LostIsNotProposed);
            self.on_result(if lost { AttemptResult::Unknown } else { AttemptResult::NotProposed }, now, checker);
        }
        self.read_indexed(call, None, now);
        self.settle(now, checker);
    }

    /// Handles the effects of the last event until none is left.
    pub(crate) fn settle(&mut self, now: Now, checker: &mut Checker) {
        while !self.raft.out.is_empty() {
            for effect in std::mem::take(&mut self.raft.out) {
                self.effect(effect, now, checker);
            }
        }
        if let BatchStatus::Forwarded { leader, .. } = self.batch_status
            && self.raft.leader != Some(leader)
        {
            // A deposed leader may never answer. Its log no longer decides about the batch.
            let lost = self.flaw != Some(Flaw::LostIsNotProposed);
            self.on_result(if lost { AttemptResult::Unknown } else { AttemptResult::NotProposed }, now, checker);
        }
        if matches!(self.batch_status, BatchStatus::Paused { seen } if seen != self.raft.leader) {
            self.step(now, checker);
        }
        if matches!(self.batch_status, BatchStatus::Idle) {
            self.drive(now, checker);
        }
        self.advance_reads(now);
        if self.flushing.is_none() && self.raft.disk.flushed < self.raft.disk.last().index {
            self.flushing = Some(self.raft.disk.last().index);
            self.out.push(Output::After(self.random.between(100, self.flush_max), Timer::Flushed));
        }
        if !self.applying && self.applied.index < self.raft.commit {
            self.applying = true;
            let late = if self.random.permille(20) { 30 * MS } else { 500 };
            self.out.push(Output::After(self.random.below(late), Timer::Apply));
        }
    }

    fn effect(&mut self, effect: Effect, now: Now, checker: &mut Checker) {
        match effect {
            Effect::Send(to, mut message) => {
                match &mut message {
                    Message::Append { report, .. } | Message::Snapshot { report, .. } => {
                        let echo = self.peer_stamps.get(&to).copied();
                        *report = self.leader_state.map(|leader_state| leader_state.report(now.instant, echo));
                    }
                    Message::Appended { stamp, .. } => *stamp = Some(self.stamps.at(now.instant)),
                    Message::Vote { .. } | Message::Voted { .. } => {}
                }
                self.out.push(Output::Send(to, NodeMessage::Raft(message)));
            }
            Effect::LeaderReported(term, report) => {
                self.received_clock = ReceivedClock::after_append(
                    self.received_clock,
                    term,
                    report.map(|report| report.clock),
                    now.instant,
                );
                match report {
                    Some(report) if self.flaw == Some(Flaw::FreshFromArrival) => {
                        self.freshness.note(now.instant, report.applied_index, self.applied.index);
                    }
                    Some(report) => self.freshness.note_report(&report, &self.stamps, self.applied.index),
                    None => {}
                }
            }
            Effect::Installed(rows) => self.install(&rows, checker),
            Effect::Discarded(from) => {
                self.flushing = self.flushing.map(|index| index.min(from.saturating_sub(1)));
                if matches!(self.batch_status, BatchStatus::InLog(at) if at.index >= from) {
                    // Another node may have committed the entry.
                    let lost = self.flaw != Some(Flaw::DiscardedIsNotProposed);
                    self.on_result(
                        if lost { AttemptResult::Unknown } else { AttemptResult::NotProposed },
                        now,
                        checker,
                    );
                }
            }
            Effect::BecameLeader(term) => checker.on_leader(self.node, term, now.world),
        }
    }

    fn install(&mut self, rows: &Rc<Rows>, checker: &mut Checker) {
        let history = HistoryLimits { changes_max: 1_000, ..HistoryLimits::default() };
        let state = rows.restore(Options { seed: self.random.draw(), history, keys: &[] });
        checker.on_snapshot(self.node, rows.at, &self.state, &state);
        (self.state, self.applied) = (state, rows.at);
        (self.checkpoint, self.checkpointed) = (None, rows.at.index);
        self.after_apply();
    }

    fn apply(&mut self, now: Now, checker: &mut Checker) {
        while self.applied.index < self.raft.commit {
            let entry = self.raft.disk.entry(self.applied.index + 1).expect("what is committed is here").clone();
            let outcomes = match &entry.proposal {
                Some(proposal) => self.rewriter.apply(&mut self.state, Term(entry.at.term), proposal),
                None => Vec::new(),
            };
            self.applied = entry.at;
            checker.on_applied(self.node, &entry, &outcomes, &self.state);
            if matches!(self.batch_status, BatchStatus::InLog(at) if at == entry.at) {
                // An entry in this leader's log was proposed by this node.
                let log_id = log_id(entry.at.term, self.node, entry.at.index);
                let revision = self.state.revision();
                let answer = Answer { outcomes, revision, log_id, timings: checker.timings(now.instant) };
                self.on_result(AttemptResult::Done(answer), now, checker);
            }
        }
        self.after_apply();
        if self.random.permille(10) {
            self.state.assert_consistent();
        }
    }

    /// Proposes an expiry if leases are due.
    fn expire_due(&mut self, now: Now, checker: &mut Checker) {
        let Some((_, expires_up_to)) = self.leader_time(now, checker) else {
            self.state.next_due_by(self.state.now());
            return;
        };
        if self.expiring {
            return;
        }
        let term = Term(self.raft.term());
        let (limit, written) = (self.expiry_pace.next_limit(now.instant), self.state.now());
        let due_by = |by| self.state.next_due_by(by);
        if let Some(up_to) = expires_up_to
            && let Some(request) = expire_request(term, up_to, limit, written, due_by)
        {
            self.rewriter.proposes(term, up_to, &self.state);
            self.expiring = true;
            let requester = Requester::Expiry(self.call());
            self.submit(request, requester, ELECTION_MS_MAX);
        }
    }

    /// An expiry has completed.
    pub(crate) fn on_expired(&mut self, answer: &Result<Answer, SubmitError>, now: Now, checker: &mut Checker) {
        self.expiring = false;
        let (took, applying) = (Duration::ZERO, Duration::ZERO);
        if answer.as_ref().is_ok_and(|answer| self.expiry_pace.note(&answer.outcomes, took, applying)) {
            self.expire_due(now, checker);
        }
        self.settle(now, checker);
    }

    fn checkpoint(&mut self) {
        if self.checkpoint.is_none() && self.applied.index >= self.checkpointed + self.entries_between {
            self.checkpoint = Some((self.state.take_delta(), self.applied));
            self.checkpointed = self.applied.index;
            self.out.push(Output::After(self.random.below(60 * MS), Timer::Checkpointed));
        }
    }

    /// Writes the checkpoint atomically, once the log up to it is flushed.
    fn save_checkpoint(&mut self) {
        let Some((_, at)) = &self.checkpoint else { return };
        if self.raft.disk.flushed < at.index {
            self.out.push(Output::After(5 * MS, Timer::Checkpointed));
            return;
        }
        let Some((delta, at)) = self.checkpoint.take() else { return };
        let disk = &mut self.raft.disk;
        disk.rows = Some(Rc::new(Rows::write(disk.rows.as_ref(), delta, at)));
        let kept = self.random.pick(&[0, 5, 50]);
        self.raft.disk.purge(at.index.saturating_sub(kept));
    }
}

/// Whether the outcome says that this lease was renewed.
pub(crate) fn was_renewed(outcome: &Outcome, lease: rollcall_registry::LeaseId) -> bool {
    matches!(outcome, Outcome::Renewed { not_found, superseded }
        if !not_found.contains(lease) && !superseded.contains(lease))
}
