//! What happened in a drill, on one timeline.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::faults::Target;
use super::{Kind, Observer, Scene};

pub const NODES: usize = 3;

/// Milliseconds. A time counts from the start of the drill.
pub type Ms = i64;
pub type Span = Range<Ms>;

/// Every protocol shows the port of a backend, so the port names an instance.
pub type Port = u16;

#[derive(Clone, Debug, Default)]
pub struct Record {
    pub plays: Vec<Play>,
    pub instances: BTreeMap<Port, Instance>,
    pub callers: Vec<Caller>,
    pub calls: Vec<Call>,
    /// For each node, the lookups that it answered to the drill itself.
    pub pulses: [Vec<Pulse>; NODES],
    /// When a thread of the drill got no processor time.
    pub stalls: Vec<Span>,
    /// What fails the run whatever callers saw, such as a node that ended by itself.
    pub failures: Vec<String>,
    pub end: Ms,
}

/// One run of a fault, or of a pair. It answers for all that happens until the next one begins.
#[derive(Clone, Debug)]
pub struct Play {
    pub scene: Scene,
    pub nodes: BTreeSet<usize>,
    pub span: Span,
    /// When the second fault of a pair was active.
    pub inner_span: Option<Span>,
}

impl Play {
    /// When each of its faults that affect nodes was active.
    pub(super) fn spans_at_nodes(&self) -> impl Iterator<Item = &Span> {
        let faults =
            [(self.scene.outer, &self.span)].into_iter().chain(self.scene.inner.zip(self.inner_span.as_ref()));
        faults.filter(|(fault, _)| fault.target != Target::NoNode).map(|(_, span)| span)
    }
}

#[derive(Clone, Debug)]
pub struct Instance {
    pub kind: &'static Kind,
    pub service: String,
    /// Whether its agent is a program that has not said yet that it is registered.
    pub awaits_answer: bool,
    /// If its agent was given only one address: that node, and when the agent had its first answer.
    pub knew_one_node_until: Option<(usize, Ms)>,
    /// When the backend was killed, or began to hang.
    pub died: Option<Ms>,
    /// When its port closed, and its agent had ended.
    pub gone: Option<Ms>,
    /// Each change in the cluster's log, at the time when the first node showed it.
    pub states: Vec<(Ms, State)>,
}

/// From the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Offered,
    /// Some protocols offer it, and others do not.
    Degraded,
    Hidden,
    /// It has lost its lease, and is still listed as offline.
    Expired,
    Removed,
}

impl Instance {
    pub(super) fn state(&self) -> State {
        self.states.last().map_or(State::Removed, |(_, state)| *state)
    }

    /// When its state was `worst` or better.
    pub(super) fn spans(&self, worst: State, end: Ms) -> Vec<Span> {
        let (mut spans, mut since) = (Vec::new(), None);
        for &(at, state) in self.states.iter().chain(&[(end, State::Removed)]) {
            if state <= worst {
                since.get_or_insert(at);
            } else {
                spans.extend(since.take().map(|since| since..at));
            }
        }
        spans
    }
}

/// A request to the instances, through the Python SDK's transport.
#[derive(Clone, Debug)]
pub struct Call {
    pub ended: Ms,
    /// The kind of its error.
    pub failure: Option<String>,
}

/// One running observer.
#[derive(Clone, Debug)]
pub struct Caller {
    pub observer: &'static Observer,
    pub looks: Vec<Look>,
}

#[derive(Clone, Debug)]
pub struct Look {
    pub service: String,
    /// From the question to the answer.
    pub span: Span,
    pub answer: Result<Offer, String>,
}

#[derive(Clone, Debug, Default)]
pub struct Offer {
    pub ports: BTreeSet<Port>,
    /// `None` if the observer has no way to say it.
    pub says_stale: Option<bool>,
    /// For an open stream that only its node ends: that node, and when the stream began.
    pub stream: Option<(usize, Ms)>,
}

impl FromIterator<Port> for Offer {
    fn from_iter<I: IntoIterator<Item = Port>>(ports: I) -> Self {
        Self { ports: ports.into_iter().collect(), ..Self::default() }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Pulse {
    pub at: Ms,
    pub staleness_ms: Ms,
}
