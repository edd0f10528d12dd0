//! One batch on its way into the log, as plain state. It decides whether to propose, forward or retry, under which
//! origin, and what the clients are told. The `driver` carries this out.

use rollcall_registry::BatchId;
use rollcall_storage::{LogId, NodeId};

use crate::peer::message::ProposeResponse;
use crate::write::merged::{Commands, MergedBatch, OutcomeLayout, merge};
use crate::write::queue::{Answer, BatchTimings, PendingRequest, SubmitError, mark_in_flight, mark_waiting};

#[derive(Debug)]
pub enum AttemptResult {
    Done(Answer),
    /// Certainly not in the log.
    NotProposed,
    Overloaded {
        retry_after_ms: u64,
    },
    /// May be in the log.
    Unknown,
}

impl AttemptResult {
    /// From the leader's answer to a forwarded batch.
    pub fn from_response(response: ProposeResponse, timings: impl FnOnce() -> BatchTimings) -> Self {
        match response {
            ProposeResponse::Applied { outcomes, revision, log_id } => {
                Self::Done(Answer { outcomes, revision, log_id, timings: timings() })
            }
            ProposeResponse::NotLeader { .. } => Self::NotProposed,
            ProposeResponse::Overloaded { retry_after_ms } => Self::Overloaded { retry_after_ms },
            ProposeResponse::Unknown => Self::Unknown,
        }
    }
}

impl ProposeResponse {
    /// The leader's answer to a follower's batch.
    pub fn from_answer(answer: Result<Answer, SubmitError>, leader: Option<NodeId>) -> Self {
        match answer {
            Ok(Answer { outcomes, revision, log_id, .. }) => Self::Applied { outcomes, revision, log_id },
            Err(SubmitError::Overloaded { retry_after_ms }) => Self::Overloaded { retry_after_ms },
            // The node that received a command has already checked its feature level.
            Err(
                SubmitError::NoLeader
                | SubmitError::Stopping
                | SubmitError::Migrating
                | SubmitError::FeatureLevel { .. },
            ) => Self::NotLeader { leader },
            Err(SubmitError::Unknown) => Self::Unknown,
        }
    }
}

#[derive(Debug)]
pub enum BatchStep {
    /// No client waits for the batch any more.
    Finished,
    Propose(Commands),
    Forward(NodeId, Commands),
    /// There is no leader. Try again later.
    Wait,
}

#[derive(Debug)]
pub enum AfterAttempt<A> {
    Finished,
    Retry,
    /// Deliver the outcomes as soon as this node has applied the entry.
    Deliver(Box<Delivery<A>>),
}

#[derive(Debug)]
pub struct Delivery<A> {
    batch: Vec<A>,
    merged: MergedBatch,
    layout: OutcomeLayout,
    answer: Answer,
}

impl<A: PendingRequest> Delivery<A> {
    /// This node must apply this entry first, so that clients can read their own writes.
    pub fn index(&self) -> u64 {
        self.log_id().index()
    }

    pub fn log_id(&self) -> LogId {
        self.answer.log_id
    }

    pub fn deliver(self) {
        self.merged.distribute(self.batch, &self.answer, &self.layout);
    }
}

/// A batch that was taken from the queue and is not answered yet.
#[derive(Debug)]
pub struct InFlightBatch<A> {
    batch: Vec<A>,
    origin: BatchId,
    /// An attempt has ended without an answer. From then on clients cannot withdraw their requests. Before that, they
    /// can between attempts.
    answer_lost: bool,
    /// How to assign the outcomes of the current attempt to the requests.
    attempted: Option<(MergedBatch, OutcomeLayout)>,
}

impl<A: PendingRequest> InFlightBatch<A> {
    pub fn new(batch: Vec<A>, origin: BatchId) -> Self {
        Self { batch, origin, answer_lost: false, attempted: None }
    }

    /// `leads`: this node leads and has applied everything before its term. `leader`: the leader that this node
    /// knows.
    pub fn step(&mut self, node: NodeId, leads: bool, leader: Option<NodeId>) -> BatchStep {
        if self.answer_lost {
            if self.batch.iter().all(PendingRequest::is_abandoned) {
                return BatchStep::Finished;
            }
        } else {
            mark_in_flight(&mut self.batch);
        }
        if !leads {
            // These requests belong to this node's leadership, which has ended. Their senders find the next leader.
            let (stay, leave): (Vec<_>, Vec<_>) =
                std::mem::take(&mut self.batch).into_iter().partition(|pending| pending.request().local_only);
            let error = if self.answer_lost { SubmitError::Unknown } else { SubmitError::NoLeader };
            stay.into_iter().for_each(|pending| pending.answer(Err(error)));
            self.batch = leave;
        }
        if self.batch.is_empty() {
            return BatchStep::Finished;
        }
        let target = match (leads, leader) {
            (true, _) => None,
            (false, Some(leader)) if leader != node => Some(leader),
            (false, _) => {
                self.allow_withdrawal();
                return BatchStep::Wait;
            }
        };
        let mut merged = merge(&self.batch, self.origin);
        let commands = merged.take_commands();
        self.attempted = Some((merged, OutcomeLayout::new(&commands)));
        match target {
            None => BatchStep::Propose(commands),
            Some(leader) => BatchStep::Forward(leader, commands),
        }
    }

    /// Handles the result of the attempt that [`Self::step`] asked for.
    pub fn on_result(&mut self, attempt: AttemptResult) -> AfterAttempt<A> {
        let (merged, layout) = self.attempted.take().expect("a step precedes each attempt");
        let refusal = match attempt {
            AttemptResult::Done(answer) if answer.outcomes.len() == layout.total => {
                let batch = std::mem::take(&mut self.batch);
                return AfterAttempt::Deliver(Box::new(Delivery { batch, merged, layout, answer }));
            }
            AttemptResult::Done(answer) => {
                tracing::error!(
                    expected = layout.total,
                    got = answer.outcomes.len(),
                    "a log entry has a wrong number of outcomes"
                );
                SubmitError::Unknown
            }
            AttemptResult::Overloaded { retry_after_ms } if !self.answer_lost => {
                SubmitError::Overloaded { retry_after_ms }
            }
            AttemptResult::Unknown => {
                self.answer_lost = true;
                return AfterAttempt::Retry;
            }
            AttemptResult::NotProposed | AttemptResult::Overloaded { .. } => {
                self.allow_withdrawal();
                return AfterAttempt::Retry;
            }
        };
        std::mem::take(&mut self.batch).into_iter().for_each(|pending| pending.answer(Err(refusal)));
        AfterAttempt::Finished
    }

    fn allow_withdrawal(&self) {
        if !self.answer_lost {
            mark_waiting(&self.batch);
        }
    }
}
