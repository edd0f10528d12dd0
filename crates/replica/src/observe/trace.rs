//! Carries a request's trace between members. This module creates spans. It does not know how they are collected: a
//! [`TraceLink`] translates between spans and trace contexts.

use serde::{Deserialize, Serialize};
use tracing::Span;

use crate::write::queue::QueuedRequest;

/// The maximum number of other requests that a batch's span links to.
const LINKS_MAX: usize = 32;

const SAMPLED: u8 = 1;

/// Identifies a span to other processes, as in W3C Trace Context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceContext {
    pub trace_id: u128,
    pub span_id: u64,
    pub flags: u8,
}

/// Translates between spans and trace contexts. Without it no spans are created, because nothing collects them.
#[derive(Clone, Copy, Debug)]
pub struct TraceLink {
    pub context_of: fn(&Span) -> Option<TraceContext>,
    /// Makes a span the child of a span in another process.
    pub set_parent: fn(&Span, TraceContext),
}

impl TraceLink {
    fn sampled(self, span: &Span) -> bool {
        (self.context_of)(span).is_some_and(|context| context.flags & SAMPLED != 0)
    }
}

/// The span of a batch. It belongs to the trace of the first traced request, and links to some of the others.
pub(crate) fn batch_span(link: Option<TraceLink>, batch: &[QueuedRequest], number: u64) -> Span {
    let Some(link) = link else { return Span::none() };
    let mut traced = batch.iter().map(QueuedRequest::span).filter(|span| link.sampled(span));
    let Some(first) = traced.next() else { return Span::none() };
    // Unsigned numbers would be collected as text.
    let (number, requests) = (number.cast_signed(), batch.len().cast_signed());
    let span = tracing::debug_span!(parent: first, "batch", rollcall.batch = number, rollcall.requests = requests);
    traced.take(LINKS_MAX).for_each(|other| {
        span.follows_from(other);
    });
    span
}

/// The span of sending a batch to the leader, as a child of the batch's span.
pub(crate) fn forward_span(link: Option<TraceLink>, leader: u64) -> Span {
    if link.is_none() || Span::current().is_none() {
        return Span::none();
    }
    tracing::debug_span!("forward", otel.kind = "client", rollcall.leader = leader.cast_signed())
}

/// The context of the current span, for the leader.
pub(crate) fn current_context(link: Option<TraceLink>) -> Option<TraceContext> {
    (link?.context_of)(&Span::current())
}

/// The span of a batch that a follower has forwarded.
pub(crate) fn forwarded_span(link: Option<TraceLink>, context: Option<TraceContext>, from: u64) -> Span {
    let (Some(link), Some(context)) = (link, context) else { return Span::none() };
    let span =
        tracing::debug_span!(parent: None, "forwarded", otel.kind = "server", rollcall.follower = from.cast_signed());
    (link.set_parent)(&span, context);
    span
}
