//! Drives reads at one node. The product decides what a read needs.

use std::time::Duration;

use rollcall_registry::Revision;
use rollcall_replica::logic::Need;
use rollcall_replica::{BarrierError, Consistency};
use tokio::time::Instant;

use super::flaw::Flaw;
use super::member::{Member, NodeMessage, Now, Output};
use super::raft::{ELECTION_MS_MAX, Local, MS, Node, ReadIndexRound};

#[derive(Clone, Copy, Debug)]
enum ReaderKind {
    Client(u64, Consistency),
    /// The read index that every process asks for once at its start.
    CatchUp(Instant),
}

#[derive(Clone, Copy, Debug)]
struct Reader {
    kind: ReaderKind,
    until: Local,
    index: Option<u64>,
}

#[derive(Debug)]
enum IndexRequest {
    Local(ReadIndexRound),
    Remote(u64),
    Paused,
}

/// One request for the read index, for all readers that waited at that time.
#[derive(Debug)]
struct Round {
    readers: Vec<Reader>,
    request: IndexRequest,
    until: Local,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadResult {
    pub read: u64,
    pub wanted: Consistency,
    /// Whether the read got a read index. If so, it shows a state from after its start.
    pub confirmed: bool,
    pub answer: Result<u64, BarrierError>,
    pub applied: u64,
    pub revision: Revision,
}

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Readers for the next round.
    waiting: Vec<Reader>,
    round: Option<Round>,
    /// Readers that wait until an index or a revision is applied.
    parked: Vec<Reader>,
    peer_rounds: Vec<(Node, u64, ReadIndexRound, Local)>,
    pub results: Vec<ReadResult>,
}

const PAUSE_MS: u64 = 20;

impl Reads {
    pub(crate) fn catch_up(&mut self, now: Now) {
        let until = now.local + 60_000 * MS;
        self.waiting.push(Reader { kind: ReaderKind::CatchUp(now.instant), until, index: None });
    }
}

impl Member {
    pub(crate) fn read(&mut self, read: u64, wanted: Consistency, patience_ms: u64, now: Now) {
        let until = now.local + patience_ms * MS;
        self.evaluate(Reader { kind: ReaderKind::Client(read, wanted), until, index: None }, now);
        self.advance_reads(now);
    }

    pub(crate) fn staleness(&mut self, now: Now) -> Option<Duration> {
        let staleness = self.freshness.staleness(now.instant, self.applied.index);
        if self.flaw == Some(Flaw::ServesUnready) { staleness.or(Some(Duration::ZERO)) } else { staleness }
    }

    fn evaluate(&mut self, reader: Reader, now: Now) {
        let applied = self.applied.index;
        let reached = reader.index.is_some_and(|index| applied >= index || self.flaw == Some(Flaw::ReadWithoutApply));
        if reader.index.is_some() && !reached {
            self.reads.parked.push(reader);
            return;
        }
        let ReaderKind::Client(read, wanted) = reader.kind else { return };
        let (staleness, revision) = (self.staleness(now), self.state.revision());
        let answer = match wanted.need(reached, staleness, revision) {
            Ok(Need::Confirmation) => return self.reads.waiting.push(reader),
            Ok(Need::Revision(_)) => return self.reads.parked.push(reader),
            Ok(Need::Nothing(freshness)) => Ok(freshness.staleness_ms),
            Err(error) => Err(error),
        };
        self.reads.results.push(ReadResult { read, wanted, confirmed: reached, answer, applied, revision });
    }

    pub(crate) fn remote_read(&mut self, from: Node, call: u64, leads: bool, now: Now) {
        match leads.then(|| self.raft.start_read_index(now.local)).flatten() {
            Some(reading) => {
                self.reads.peer_rounds.push((from, call, reading, now.local + ELECTION_MS_MAX * MS));
            }
            None => self.out.push(Output::Send(from, NodeMessage::ReadIndexed(call, None))),
        }
    }

    pub(crate) fn read_indexed(&mut self, call: u64, index: Option<u64>, now: Now) {
        let ours = |round: &Round| matches!(round.request, IndexRequest::Remote(open) if open == call);
        if self.reads.round.as_ref().is_some_and(ours) {
            self.end_round(index, now);
        }
    }

    fn end_round(&mut self, index: Option<u64>, now: Now) {
        let Some(Round { readers, .. }) = self.reads.round.take() else { return };
        let Some(index) = index else {
            // The same readers try again after a pause.
            let until = now.local + PAUSE_MS * MS;
            self.reads.round = Some(Round { readers, request: IndexRequest::Paused, until });
            return;
        };
        for reader in readers {
            if let ReaderKind::CatchUp(asked_at) = reader.kind {
                self.freshness.note(asked_at, index, self.applied.index);
            } else {
                self.evaluate(Reader { index: Some(index), ..reader }, now);
            }
        }
    }

    /// Starts, confirms and ends rounds, and answers the reads that are complete.
    pub(crate) fn advance_reads(&mut self, now: Now) {
        for reader in std::mem::take(&mut self.reads.parked) {
            self.evaluate(reader, now);
        }
        for (peer, call, reading, until) in std::mem::take(&mut self.reads.peer_rounds) {
            let index = match self.raft.is_confirmed(&reading, now.local) {
                Ok(true) => Some(reading.index),
                Ok(false) if now.local < until => {
                    self.reads.peer_rounds.push((peer, call, reading, until));
                    continue;
                }
                Ok(false) | Err(()) => None,
            };
            self.out.push(Output::Send(peer, NodeMessage::ReadIndexed(call, index)));
        }
        let ended = self.reads.round.as_ref().and_then(|round| match &round.request {
            IndexRequest::Local(reading) => match self.raft.is_confirmed(reading, now.local) {
                Ok(true) => Some(Some(reading.index)),
                Ok(false) if now.local < round.until => None,
                Ok(false) | Err(()) => Some(None),
            },
            IndexRequest::Remote(_) if now.local >= round.until => Some(None),
            IndexRequest::Remote(_) | IndexRequest::Paused => None,
        });
        if let Some(index) = ended {
            self.end_round(index, now);
        }
        self.expire_readers(now);
        self.begin_round(now);
    }

    fn begin_round(&mut self, now: Now) {
        let readers = match self.reads.round.take() {
            Some(Round { readers, request: IndexRequest::Paused, until }) if now.local >= until => readers,
            Some(round) => {
                self.reads.round = Some(round);
                return;
            }
            None if self.reads.waiting.is_empty() => return,
            None => std::mem::take(&mut self.reads.waiting),
        };
        let (node, leader) = (self.node, self.raft.leader);
        let (request, patience_ms) = match leader {
            Some(leader) if leader == node => match self.raft.start_read_index(now.local) {
                Some(reading) => (IndexRequest::Local(reading), ELECTION_MS_MAX),
                None => (IndexRequest::Paused, PAUSE_MS),
            },
            Some(leader) => {
                let call = self.call();
                self.out.push(Output::Send(leader, NodeMessage::ReadIndex(call)));
                (IndexRequest::Remote(call), 2 * ELECTION_MS_MAX)
            }
            None => (IndexRequest::Paused, PAUSE_MS),
        };
        self.reads.round = Some(Round { readers, request, until: now.local + patience_ms * MS });
    }

    fn expire_readers(&mut self, now: Now) {
        let (applied, revision) = (self.applied.index, self.state.revision());
        let Reads { waiting, round, parked, results, .. } = &mut self.reads;
        let readers = round.as_mut().map(|round| &mut round.readers);
        for list in [Some(waiting), readers, Some(parked)].into_iter().flatten() {
            list.retain(|reader| {
                let ReaderKind::Client(read, wanted) = reader.kind else { return true };
                let goes_on = now.local < reader.until;
                if !goes_on {
                    let answer = Err(BarrierError::NoLeader);
                    results.push(ReadResult { read, wanted, confirmed: false, answer, applied, revision });
                }
                goes_on
            });
        }
        if self.reads.round.as_ref().is_some_and(|round| round.readers.is_empty()) {
            self.reads.round = None;
        }
    }
}
