//! Drives the product's batches by events.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_registry::{Proposal, WallTime};
use rollcall_replica::SubmitError;
use rollcall_replica::logic::{
    AfterAttempt, Answer, AttemptResult, BatchStep, Commands, Delivery, InFlightBatch, PendingRequest, Request,
    RequestState,
};

use super::checker::Checker;
use super::disk::Position;
use super::flaw::Flaw;
use super::member::{Member, NodeMessage, Now, Output, Requester, Timer};
use super::raft::{MS, Node};

pub(crate) type Answers = Rc<RefCell<Vec<(Requester, Result<Answer, SubmitError>)>>>;

/// A request that waits or is in flight.
#[derive(Debug)]
pub(crate) struct QueuedRequest {
    request: Request,
    requester: Requester,
    slot: Rc<Slot>,
    answers: Answers,
}

#[derive(Debug, Default)]
pub(crate) struct Slot {
    state: RequestState,
    /// Whether it was answered or its client has given up.
    over: Cell<bool>,
}

impl PendingRequest for QueuedRequest {
    fn request(&self) -> &Request {
        &self.request
    }

    fn state(&self) -> &RequestState {
        &self.slot.state
    }

    fn is_abandoned(&self) -> bool {
        self.slot.over.get()
    }

    fn answer(self, answer: Result<Answer, SubmitError>) {
        if !self.slot.over.replace(true) {
            self.answers.borrow_mut().push((self.requester, answer));
        }
    }
}

/// What happens to the current batch.
#[derive(Debug)]
pub(crate) enum BatchStatus {
    Idle,
    /// It has a timestamp, but is not in the log yet.
    Stamped {
        term: u64,
        proposal: Arc<Proposal>,
        stamped_at: u64,
    },
    InLog(Position),
    Forwarded {
        call: u64,
        leader: Node,
    },
    Paused {
        seen: Option<Node>,
    },
}

impl Member {
    /// Adds a request to the queue.
    pub(crate) fn submit(&mut self, request: Request, requester: Requester, deadline_ms: u64) {
        let slot = Rc::new(Slot::default());
        self.open.insert(requester, slot.clone());
        self.queue.push_back(QueuedRequest { request, requester, slot, answers: self.answers.clone() });
        self.out.push(Output::After(deadline_ms * MS, Timer::Deadline(requester)));
    }

    /// The client has hung up.
    pub(crate) fn abandon(&mut self, requester: Requester) {
        if let Some(slot) = self.open.remove(&requester) {
            slot.over.set(true);
        }
    }

    pub(crate) fn deadline(&mut self, requester: Requester) {
        if let Some(slot) = self.open.remove(&requester)
            && !slot.over.replace(true)
        {
            let error = if slot.state.withdraw() { SubmitError::NoLeader } else { SubmitError::Unknown };
            self.answers.borrow_mut().push((requester, Err(error)));
        }
    }

    /// Takes a batch out of the queue.
    pub(crate) fn drive(&mut self, now: Now, checker: &mut Checker) {
        if self.queue.is_empty() {
            return;
        }
        let some = self.random.between(1, 8).min(self.queue.len() as u64);
        let batch = self.queue.drain(..some as usize).collect();
        self.origin.batch += 1;
        self.retries = 0;
        self.in_flight = Some(InFlightBatch::new(batch, self.origin));
        self.step(now, checker);
    }

    pub(crate) fn step(&mut self, now: Now, checker: &mut Checker) {
        let leader = self.raft.leader;
        let time = self.leader_time(now, checker);
        let Some(in_flight) = &mut self.in_flight else { return };
        let batch = self.origin.batch;
        self.batch_status = match (in_flight.step(self.node, time.is_some(), leader), time) {
            (BatchStep::Finished, _) => {
                self.in_flight = None;
                BatchStatus::Idle
            }
            (BatchStep::Propose(commands), Some((stamp, _))) => {
                let (commands, once) = self.under_other_origin(commands);
                let wall = WallTime(now.world / MS);
                let proposal = Arc::new(Proposal { stamp, wall, commands, once });
                // On a busy machine, a task may run late or very late.
                let late = match self.random.below(1_000) {
                    0..=4 => 5_000 * MS,
                    5..=15 => 200 * MS,
                    _ => MS,
                };
                self.out.push(Output::After(self.random.below(late), Timer::Write(batch)));
                BatchStatus::Stamped { term: self.raft.term(), proposal, stamped_at: now.world }
            }
            (BatchStep::Forward(leader, commands), _) => {
                let commands = self.under_other_origin(commands);
                let call = self.call();
                self.out.push(Output::Send(leader, NodeMessage::Propose(call, Rc::new(commands))));
                BatchStatus::Forwarded { call, leader }
            }
            (BatchStep::Propose(_) | BatchStep::Wait, _) => {
                self.out.push(Output::After(20 * MS, Timer::Retry(batch)));
                BatchStatus::Paused { seen: leader }
            }
        };
    }

    /// For [`Flaw::NewOriginOnRetry`]: a new origin, so that the state machine cannot recognize a repetition.
    fn under_other_origin(&mut self, mut commands: Commands) -> Commands {
        self.retries += 1;
        if self.flaw == Some(Flaw::NewOriginOnRetry) {
            commands.1.iter_mut().for_each(|once| once.origin.batch += self.retries << 32);
        }
        commands
    }

    /// Appends the batch to the log, if this node still leads in the same term.
    pub(crate) fn write(&mut self, now: Now) {
        let BatchStatus::Stamped { term, .. } = self.batch_status else { return };
        let pinned = self.raft.term() == term || self.flaw == Some(Flaw::Unpinned);
        if self.raft.is_leader() && pinned {
            let BatchStatus::Stamped { proposal, stamped_at, .. } =
                std::mem::replace(&mut self.batch_status, BatchStatus::Idle)
            else {
                return;
            };
            let at = self.raft.propose(proposal, stamped_at, now.local);
            self.batch_status = BatchStatus::InLog(at);
        } else {
            self.retry_later(AttemptResult::NotProposed);
        }
    }

    fn retry_later(&mut self, attempt: AttemptResult) {
        let Some(in_flight) = &mut self.in_flight else { return };
        match in_flight.on_result(attempt) {
            AfterAttempt::Retry => {
                self.out.push(Output::After(20 * MS, Timer::Retry(self.origin.batch)));
                self.batch_status = BatchStatus::Paused { seen: self.raft.leader };
            }
            AfterAttempt::Finished => {
                self.in_flight = None;
                self.batch_status = BatchStatus::Idle;
            }
            AfterAttempt::Deliver(delivery) => {
                self.in_flight = None;
                self.batch_status = BatchStatus::Idle;
                if self.applied.index >= delivery.index() || self.flaw == Some(Flaw::AnsweredBeforeApplied) {
                    delivery.deliver();
                } else {
                    self.deliveries.push(*delivery);
                }
            }
        }
    }

    pub(crate) fn on_result(&mut self, attempt: AttemptResult, now: Now, checker: &mut Checker) {
        if let (BatchStatus::InLog(at), AttemptResult::NotProposed) = (&self.batch_status, &attempt) {
            checker.on_not_proposed(*at);
        }
        self.retry_later(attempt);
        if matches!(self.batch_status, BatchStatus::Idle) {
            self.drive(now, checker);
        }
    }

    pub(crate) fn after_apply(&mut self) {
        let applied = self.applied.index;
        let (ready, waiting): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.deliveries).into_iter().partition(|delivery| delivery.index() <= applied);
        self.deliveries = waiting;
        ready.into_iter().for_each(Delivery::deliver);
    }

    pub(crate) fn take_answers(&mut self) -> Vec<(Requester, Result<Answer, SubmitError>)> {
        let answers: Vec<_> = std::mem::take(&mut *self.answers.borrow_mut());
        answers.iter().for_each(|(requester, _)| drop(self.open.remove(requester)));
        answers
    }
}
