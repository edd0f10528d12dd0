//! Checks whether all replies that clients got can be true. It uses only requests, replies and their times. Logs,
//! states and watches play no role.
//!
//! - [`check`] (P1, P8): for each instance, some order of its calls must explain every reply. A call must not come
//!   before one that was answered before it was sent. A call with an unknown outcome may take effect at any later
//!   time, or never.
//! - [`Leases`] (P3, P5): no lease ends before its TTL has passed since its last acknowledged heartbeat was sent.
//!
//! Stateright has a tester of linearizability. It keeps calls with unknown outcomes in flight in every branch, and
//! during heavy faults that is one call in three. So this module has a search of its own.

mod leases;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

pub use leases::{Lease, Leases};

pub type Key = u64;

/// What a client asked for. No two requests write the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Write {
        value: u64,
    },
    /// Writes this value if the instance does not exist.
    Create {
        value: u64,
    },
    /// Writes this value if the instance has this revision.
    Replace {
        value: u64,
        expected: u64,
    },
    Remove,
    Read,
}

impl Request {
    pub(crate) fn value(self) -> Option<u64> {
        match self {
            Self::Write { value } | Self::Create { value } | Self::Replace { value, .. } => Some(value),
            Self::Remove | Self::Read => None,
        }
    }
}

/// What the client learned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The write took effect as this revision.
    Done { revision: u64 },
    /// The instance's revision and value. None if it does not exist.
    Shown(Option<(u64, u64)>),
    /// The condition did not hold.
    Refused,
    /// The request certainly changed nothing.
    NotApplied,
    /// No reply, or one that leaves the outcome open.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    pub key: Key,
    /// All clients use the same clock, here and for `answered_us`.
    pub sent_us: u64,
    pub answered_us: u64,
    pub request: Request,
    pub reply: Reply,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent_us, answered_us, request, reply, .. } = self;
        write!(f, "[{sent_us}..{answered_us}] {request:?} got {reply:?}")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub keys: u64,
    pub calls: u64,
    pub steps: u64,
    pub faults: Vec<String>,
    /// Instances for which the search reached its limit without a result.
    pub undecided: Vec<Key>,
}

/// The default limit of steps for one instance.
pub const STEPS_MAX: u64 = 1_000_000;

/// Searches for an order of each instance's calls. Instances that may expire must not be included.
pub fn check(calls: &[Call], steps_max: u64) -> Report {
    let mut by_key: BTreeMap<Key, Vec<Call>> = BTreeMap::new();
    for call in calls {
        by_key.entry(call.key).or_default().push(*call);
    }
    let mut report = Report { keys: by_key.len() as u64, calls: calls.len() as u64, ..Report::default() };
    for (key, calls) in by_key {
        let known = match Known::new(&calls) {
            Ok(known) => known,
            Err(fault) => {
                report.faults.push(format!("P1: i-{key}: {fault}"));
                continue;
            }
        };
        let (verdict, steps) = search::search(&calls, &known, steps_max);
        report.steps += steps;
        match verdict {
            search::Verdict::Explained => {}
            search::Verdict::Undecided => report.undecided.push(key),
            search::Verdict::Violated(what) => report.faults.push(format!("P8: i-{key}: {what}")),
        }
    }
    report
}

/// What the replies tell about an instance's values.
#[derive(Debug, Default)]
pub(crate) struct Known {
    /// The revision of each value in a reply.
    pub revisions: BTreeMap<u64, u64>,
    pub values: BTreeMap<u64, u64>,
}

impl Known {
    fn new(calls: &[Call]) -> Result<Self, String> {
        let mut known = Self::default();
        let mut written = BTreeMap::new();
        for call in calls {
            if let Some(value) = call.request.value() {
                written.insert(value, call);
            }
            match (call.request.value(), call.reply) {
                (Some(value), Reply::Done { revision }) | (None, Reply::Shown(Some((revision, value)))) => {
                    known.note(value, revision)?;
                }
                _ => {}
            }
        }
        for value in known.revisions.keys() {
            match written.get(value) {
                None => return Err(format!("value {value} exists, but no client wrote it")),
                Some(call) if matches!(call.reply, Reply::Refused | Reply::NotApplied) => {
                    return Err(format!("value {value} exists, but {call}"));
                }
                Some(_) => {}
            }
        }
        Ok(known)
    }

    fn note(&mut self, value: u64, revision: u64) -> Result<(), String> {
        let first = *self.revisions.entry(value).or_insert(revision);
        let only = *self.values.entry(revision).or_insert(value);
        if first != revision {
            return Err(format!("value {value} was applied twice, as revision {first} and as {revision}"));
        }
        if only != value {
            return Err(format!("revision {revision} is value {only} and value {value}"));
        }
        Ok(())
    }
}
