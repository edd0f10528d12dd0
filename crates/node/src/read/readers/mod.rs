//! Keeps readers from holding up heartbeats (P15).
//!
//! The work of every request and stream is a future that passes [`Node::run`], which measures the CPU time of each poll,
//! a *step*. Cheap steps run in place, because another thread would cost more than they do. The whole future moves to the
//! readers' threads, with whatever the protocol does in it, when
//!
//! - it has used up a cheap step and calls [`pause`], as the node's scans and all long encodings do; or
//! - recent work of its [`WorkKind`] was expensive. So code that never pauses holds up heartbeats once, and not once
//!   for each client. While many tasks wait, as when one change wakes thousands of queries, less counts as expensive.
//!
//! The readers' threads are at most half of the cores. Tenants share their time equally, and so do the kinds of work
//! within a tenant. A read that costs too much is refused. So is one that waits too long, for a thread or
//! [`behind_others`]. Work ends with its step when its client has left.
//!
//! Read in this order: `step`, `fair`, `pool`.

mod fair;
mod pool;
mod step;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rollcall_registry::{TENANT_DEFAULT, TenantId};
use tokio::runtime::Handle;

use crate::access::Identity;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
pub(crate) use pool::Pool;
use pool::{Length, PATIENCE_MIN, Ticket, Visit};
pub use step::pause;
use step::{CHEAP_STEP, Place, Work, thread_time};
pub(crate) use step::{assert_measured, behind_others, step_aside};

/// After an expensive step in place, its kind stays away so many times as long.
const ABSENCE_FACTOR: u32 = 50;

/// A shorter absence is not enforced. So a kind that is cheap but for a few requests stays in place.
const ABSENCE_MIN: Duration = Duration::from_millis(200);

/// So many tasks wait only if the threads' own queues have overflowed, or if one event has woken them all.
const CROWD: usize = 256;

/// A heartbeat waits for the steps of a whole crowd. Moving a shorter step would not shorten that wait.
const CHEAP_STEP_IN_CROWD: Duration = Duration::from_micros(50);

/// Work that tends to cost the same, such as the requests of one endpoint.
#[derive(Debug, Default)]
pub struct WorkKind {
    away_until: Mutex<Option<Instant>>,
}

impl WorkKind {
    pub const fn new() -> Self {
        Self { away_until: Mutex::new(None) }
    }

    fn is_expensive(&self) -> bool {
        self.away_until.lock().is_some_and(|until| until > Instant::now() + ABSENCE_MIN)
    }

    fn record(&self, step: Duration) {
        if step > CHEAP_STEP || step > CHEAP_STEP_IN_CROWD && is_crowded() {
            let (now, until) = (Instant::now(), &mut *self.away_until.lock());
            *until = Some(until.map_or(now, |until| until.max(now)) + step * ABSENCE_FACTOR);
        }
    }
}

/// What the node may do with work when it is busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// It may have to wait, and is refused if one wait takes longer than this.
    Read { patience: Duration },
    /// It may have to wait, and is never refused. The limits on watchers bound how many there are.
    Stream,
    /// Writes and probes. They wait only if they scan. They are never refused, because they may have had an effect.
    Urgent,
}

impl Urgency {
    /// A read whose client waits this long. After a refusal, it has half of that time left for another node.
    pub fn read_within(timeout: Duration) -> Self {
        Self::Read { patience: timeout / 2 }
    }

    fn after(self, waited: Duration) -> Self {
        match self {
            Self::Read { patience } => Self::Read { patience: patience.saturating_sub(waited) },
            Self::Stream | Self::Urgent => self,
        }
    }
}

/// The share of the readers' threads from which work is paid: that of a tenant, or that of all callers who lack a
/// required token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Share(Option<TenantId>);

impl Node {
    /// The share of a client that is no [`Caller`] yet, and that names this tenant.
    pub fn share(&self, identity: &Identity, named: Option<TenantId>) -> Share {
        if self.lacks_token(identity) {
            return Share::default();
        }
        Share(identity.tenant(named).ok().and_then(|tenant| tenant.or_else(|| TenantId::parse(TENANT_DEFAULT).ok())))
    }

    pub fn share_of(&self, by: &Caller) -> Share {
        self.share(&by.identity, Some(by.tenant.clone()))
    }

    /// Runs the work of a client. The HTTP edge does this for every handler. A protocol does it for work that runs
    /// outside its handlers. `share` is called only if the work must wait.
    pub async fn run<T: Send + 'static>(
        &self,
        kind: &WorkKind,
        urgency: Urgency,
        share: impl Fn() -> Share,
        work: BoxFuture<'static, T>,
    ) -> Result<T, Error> {
        run(self.readers(), kind, urgency, share, work).await
    }

    /// [`Self::run`] for a stream, or for its next message.
    pub async fn run_stream<T: Send + 'static>(
        &self,
        kind: &WorkKind,
        share: &Share,
        work: BoxFuture<'static, T>,
    ) -> T {
        let ended = self.run(kind, Urgency::Stream, || share.clone(), work).await;
        ended.expect("only reads are refused")
    }
}

/// Runs long work that cannot pause on the readers' threads, at the cost of a tenant.
pub(crate) async fn compute<T: Send + 'static>(
    pool: &Arc<Pool>,
    kind: &WorkKind,
    tenant: &TenantId,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let work = Box::pin(async move {
        step_aside().await;
        work()
    });
    run(pool, kind, Urgency::Stream, || Share(Some(tenant.clone())), work).await.expect("only reads are refused")
}

async fn run<T: Send + 'static>(
    pool: &Arc<Pool>,
    kind: &WorkKind,
    urgency: Urgency,
    share: impl Fn() -> Share,
    work: BoxFuture<'static, T>,
) -> Result<T, Error> {
    let (mut work, mut ticket) = (Work::new(work), Ticket::default());
    let is_reader = urgency != Urgency::Urgent;
    // Since then, only other readers have held the work up. So the wait of a long poll uses up no patience.
    let mut ready_at = Instant::now();
    loop {
        let polled = if work.has_paused || is_reader && kind.is_expensive() {
            let length = if work.has_paused { Length::Long } else { Length::Unknown };
            let urgency = if work.behind_since.is_some() { urgency.after(ready_at.elapsed()) } else { urgency };
            let visit = Visit { length, share: share(), kind: std::ptr::from_ref(kind).addr(), urgency };
            // Boxed, because most work never gets here, and idle streams should be small.
            let (returned, polled) = Box::pin(pool.visit(visit, &mut ticket, work)).await?;
            work = returned;
            polled
        } else {
            let before = is_reader.then(thread_time);
            let polled = work.step(Place::Clients);
            if let Some(before) = before {
                kind.record(thread_time().saturating_sub(before));
            }
            polled
        };
        match polled {
            Poll::Ready(result) => return Ok(result),
            Poll::Pending if work.has_paused => {}
            Poll::Pending => {
                ticket.has_waited = true;
                if let (Urgency::Read { patience }, Some(since)) = (urgency, work.behind_since) {
                    let until = (ready_at + patience).max(since + PATIENCE_MIN);
                    // Boxed for the same reason.
                    let woken = Box::pin(tokio::time::timeout_at(until.into(), work.woken())).await;
                    woken.map_err(|_| pool.refuse("reads that wait for the same list"))?;
                } else {
                    work.woken().await;
                    ready_at = Instant::now();
                }
            }
        }
    }
}

fn is_crowded() -> bool {
    Handle::current().metrics().global_queue_depth() > CROWD
}
