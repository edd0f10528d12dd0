//! Leaves a stale node for a better one, and tells the program if there is none (P19).
//!
//! A node without a leader cannot tell whether it is cut off or the quorum is gone. So it answers, and says how old its
//! state may be. The client then sends the same read to its other endpoints, and compares.

use std::cmp::Reverse;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use reqwest::header::{HeaderMap, HeaderValue};
use rollcall_api::header::{CLUSTER, EPOCH, REVISION, STALE_AFTER_MS, STALENESS_MS};
use tokio::time::Instant;

use crate::attempt::Times;
use crate::client::Client;
use crate::connecting::ADDRESS_HEAD_START;
use crate::endpoint::Endpoint;
use crate::request::Request;
use crate::response::{Reply, ResponseKind};

pub(crate) const STALE_AFTER: Duration = Duration::from_millis(STALE_AFTER_MS);

/// How much longer than the stale node the others may take, unless a sixth of the timeout is more.
pub(crate) const COMPARE_TIME: Duration = Duration::from_millis(1_500);

/// A node that has not answered after this time has missed the comparison, even if it began late.
const SLOW_AFTER: Duration = COMPARE_TIME.saturating_sub(ADDRESS_HEAD_START);

/// How long lookups stay with a stale node after no other was better.
const COMPARE_PAUSE: Duration = Duration::from_secs(5);

/// Behind a load balancer, stale and current answers may alternate. That must not fill the log.
const WARNING_PAUSE: Duration = Duration::from_secs(10);

/// The state of the registry that a response shows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shown {
    /// None if it is unknown, which matches any cluster.
    pub(crate) cluster: Option<HeaderValue>,
    pub(crate) epoch: u64,
    pub(crate) revision: u64,
    pub(crate) staleness: Duration,
}

impl Shown {
    /// None unless this is the response to a read.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
        Some(Self {
            staleness: Duration::from_millis(number(STALENESS_MS)?),
            revision: number(REVISION).unwrap_or_default(),
            epoch: number(EPOCH).unwrap_or_default(),
            cluster: headers.get(CLUSTER).cloned(),
        })
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.staleness > STALE_AFTER
    }

    pub(crate) fn is_same_cluster(&self, other: &Self) -> bool {
        self.cluster.as_ref().zip(other.cluster.as_ref()).is_none_or(|(own, other)| own == other)
    }

    /// Whether this is current, and may replace a stale state. A restore makes another cluster with a higher epoch.
    /// Any other cluster may be an empty one that a node founded by mistake.
    pub(crate) fn is_current_for(&self, stale: &Self) -> bool {
        !self.is_stale() && (self.is_same_cluster(stale) || self.epoch > stale.epoch)
    }

    /// Whether a watch would go back if it showed this after `reached`.
    pub(crate) fn is_behind(&self, reached: &Self) -> bool {
        let is_older = match self.epoch == reached.epoch {
            true => self.revision < reached.revision,
            false => self.is_stale() && self.epoch < reached.epoch,
        };
        is_older && self.is_same_cluster(reached)
    }
}

/// The reply that best replaces a stale state: a current one, or else the newest of the same cluster.
pub(crate) fn best<A: ResponseKind>(replies: Vec<Reply<A>>, stale: &Shown) -> Option<Reply<A>> {
    replies.into_iter().filter(|reply| rank(reply, stale).is_some()).max_by_key(|reply| rank(reply, stale))
}

fn rank<A: ResponseKind>(reply: &Reply<A>, stale: &Shown) -> Option<(bool, u64, u64, Reverse<Duration>)> {
    let shown = reply.shown().filter(|shown| shown.is_current_for(stale) || shown.is_same_cluster(stale))?;
    Some((!shown.is_stale(), shown.epoch, shown.revision, Reverse(shown.staleness)))
}

/// An age that grows with time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Age(Duration, Instant);

impl Age {
    pub(crate) fn new(age: Duration) -> Self {
        Self(age, Instant::now())
    }

    pub(crate) fn get(self) -> Duration {
        self.0.saturating_add(self.1.elapsed())
    }
}

/// See [`Builder::on_staleness`](crate::Builder::on_staleness).
#[derive(Clone)]
pub(crate) struct Listener(pub(crate) Arc<dyn Fn(Option<Duration>) + Send + Sync>);

impl Default for Listener {
    fn default() -> Self {
        Self(Arc::new(|staleness| match staleness {
            Some(age) => tracing::warn!(age_s = age.as_secs(), "only stale nodes answer; using the newest state"),
            None => tracing::info!("a current node answers again"),
        }))
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listener")
    }
}

/// Whether a client has only stale nodes.
#[derive(Debug)]
pub(crate) struct Staleness {
    fallback: Mutex<Option<Fallback>>,
    /// When the listener last heard of stale data, and whether it has not heard of the end yet.
    warned: Mutex<(Option<Instant>, bool)>,
    /// The endpoints that did not answer in time during this outage. No further lookup waits for them.
    slow: Mutex<Vec<Endpoint>>,
    listener: Listener,
}

/// The best of the stale nodes.
#[derive(Debug)]
struct Fallback {
    endpoint: Endpoint,
    age: Age,
    compared_at: Instant,
}

impl Staleness {
    pub(crate) fn new(listener: Listener) -> Self {
        Self { fallback: Mutex::default(), warned: Mutex::default(), slow: Mutex::default(), listener }
    }

    /// Whether the listener must hear that the data has become stale, or current.
    fn take_news(&self, is_stale: bool) -> bool {
        let (at, stands) = &mut *self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let is_news = is_stale != *stands && (!is_stale || at.is_none_or(|at| at.elapsed() >= WARNING_PAUSE));
        if is_news {
            (*at, *stands) = (is_stale.then(Instant::now).or(*at), is_stale);
        }
        is_news
    }

    fn lock(&self) -> MutexGuard<'_, Option<Fallback>> {
        self.fallback.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn slow(&self) -> MutexGuard<'_, Vec<Endpoint>> {
        self.slow.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a lookup with a stale answer of this endpoint must ask the others. In a known outage, one does so for all.
    pub(crate) fn take_comparison(&self, endpoint: &Endpoint) -> bool {
        let mut fallback = self.lock();
        let Some(fallback) = fallback.as_mut().filter(|fallback| fallback.endpoint == *endpoint) else { return true };
        let is_due = fallback.compared_at.elapsed() >= COMPARE_PAUSE;
        if is_due {
            fallback.compared_at = Instant::now();
        }
        is_due
    }
}

impl Client {
    /// How old the data may be, if the last lookup or watch found only stale nodes: nodes that have not heard from a
    /// leader for more than 3 s. It grows with time. None once a current node has answered.
    pub fn staleness(&self) -> Option<Duration> {
        self.known_staleness().lock().as_ref().map(|fallback| fallback.age.get())
    }

    /// Notes that this endpoint is current, or that no other is better.
    pub(crate) fn settle_at(&self, endpoint: &Endpoint, staleness: Duration) {
        let endpoint = endpoint.clone();
        let (known, staleness) = (self.known_staleness(), Some(staleness).filter(|age| *age > STALE_AFTER));
        let fallback = staleness.map(|age| Fallback { endpoint, age: Age::new(age), compared_at: Instant::now() });
        *known.lock() = fallback;
        if staleness.is_none() {
            known.slow().clear();
        }
        if known.take_news(staleness.is_some()) {
            (known.listener.0)(staleness);
        }
    }

    /// Asks the other endpoints after a stale reply, and returns the best of all. Later requests go there.
    pub(crate) async fn compare<A: ResponseKind>(
        &self,
        request: &Request,
        reply: Reply<A>,
        stale: &Shown,
        deadline: Instant,
    ) -> Reply<A> {
        let timeout = reply.took + COMPARE_TIME.max(self.timeout() / 6);
        let times = Times::new(timeout, deadline.min(Instant::now() + timeout));
        let (known, own) = (self.known_staleness(), reply.at.clone());
        let others = self.endpoints().except(&own);
        let (mut slow, quick): (Vec<_>, Vec<_>) = others.into_iter().partition(|other| known.slow().contains(other));
        let replies = self.ask_all(&quick, request, stale, times).await;
        let late = replies.iter().filter(|other| other.shown().is_none() && other.took >= SLOW_AFTER);
        slow.extend(late.map(|other| other.at.clone()));
        let best = best(replies, stale).filter(|other| rank(other, stale) > rank(&reply, stale)).unwrap_or(reply);
        if best.at != own {
            self.prefer(&best.at);
        }
        if !slow.is_empty() && best.shown().is_some_and(|shown| shown.is_stale()) {
            known.slow().clone_from(&slow);
            tokio::spawn(self.clone().ask_slow::<A>(slow, request.clone(), stale.clone()));
        }
        best
    }

    /// Gives endpoints the whole timeout, while no caller waits. If one is current, the next lookup goes there.
    async fn ask_slow<A: ResponseKind>(self, endpoints: Vec<Endpoint>, request: Request, stale: Shown) {
        let times = Times::new(self.timeout(), Instant::now() + self.timeout());
        for reply in self.ask_all::<A>(&endpoints, &request, &stale, times).await {
            if reply.took < SLOW_AFTER {
                self.known_staleness().slow().retain(|slow| *slow != reply.at);
            }
            if reply.shown().is_some_and(|shown| shown.is_current_for(&stale)) {
                self.prefer(&reply.at);
            }
        }
    }

    /// Sends a read to these endpoints at about the same time: given ones have a head start. Returns their replies up to
    /// the first current one.
    pub(crate) async fn ask_all<A: ResponseKind>(
        &self,
        endpoints: &[Endpoint],
        request: &Request,
        stale: &Shown,
        times: Times,
    ) -> Vec<Reply<A>> {
        let (own_write, mut replies) = (self.own_write_for(request), Vec::new());
        let has_given = endpoints.iter().any(|endpoint| !endpoint.is_learned());
        let ask = |at: Endpoint| async move {
            if at.is_learned() && has_given {
                tokio::time::sleep(ADDRESS_HEAD_START).await;
            }
            self.attempt::<A>(at, request, own_write, times).await
        };
        let mut asked: FuturesUnordered<_> = endpoints.iter().cloned().map(ask).collect();
        while let Some(reply) = asked.next().await {
            let is_current = reply.shown().is_some_and(|shown| shown.is_current_for(stale));
            replies.push(reply);
            if is_current {
                break;
            }
        }
        replies
    }
}
