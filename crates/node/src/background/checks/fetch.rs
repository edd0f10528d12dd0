//! Reads documents from the servers of clients, by the rules for checks, and limits what that costs the node.
//!
//! - A read takes room for bytes only after many have arrived, so one that hangs takes none.
//! - Room comes in two sizes, each with its own limiter. A read with the larger one waits for no room. So reads that
//!   have a part of their answers cannot block each other for ever.
//! - The server's timeout stands still while the read waits for this node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::header::CONTENT_LENGTH;
use http::{Request, Response};
use parking_lot::Mutex;
use rollcall_check::attempt::ms;
use rollcall_check::finding::{Failure, Fault, Obstacle};
use rollcall_check::plan::plain_target;
use rollcall_check::{Connector, FetchError, ProbeHeaders, RequestError};
use rollcall_limiter::{Busy, Limiter, Permit, Priority};
use rollcall_registry::TenantId;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::caller::Caller;
use crate::node::Node;
use crate::read::readers::{Pool, WorkKind, compute};

/// Every read may receive so much. 512 reads take 16 MiB.
const FREE_BYTES: usize = 32 << 10;

/// The sizes of room: the longest card, and the longest answers of an MCP server.
const ROOM_BYTES: [usize; 2] = [256 << 10, 2 << 20];

/// For each size. A text is in memory up to three times while it is parsed.
const ROOMS_BYTES_MAX: usize = 16 << 20;

/// To parse so much is a cheap step.
const CHEAP_BYTES_MAX: usize = 16 << 10;

/// Each may build a tree of some 30 MB, however many threads the readers have.
const PARSERS_MAX: usize = 4;

/// A server may give up on a client that makes it wait longer.
const HARMLESS_WAIT: Duration = Duration::from_secs(1);

/// How often to look at a timeout that stands still just before its end.
const TIMEOUT_PRECISION: Duration = Duration::from_millis(20);

/// Of a caller's time, a read leaves at most so much for the write.
const WRITE_TIME_MAX: Duration = Duration::from_secs(2);

static PARSING: WorkKind = WorkKind::new();

/// What all reads of a node share. Cheap to clone.
#[derive(Clone)]
pub(super) struct Fetches {
    /// Only for reads that clients wait for. The schedule limits those of sources.
    requests: Limiter<TenantId>,
    rooms: [Limiter<TenantId>; 2],
    parsers: Limiter<TenantId>,
}

impl Fetches {
    pub(super) fn new(requests_max: usize) -> Self {
        let rooms = ROOM_BYTES.map(|_| Limiter::new(ROOMS_BYTES_MAX));
        Self { requests: Limiter::new(requests_max), rooms, parsers: Limiter::new(PARSERS_MAX) }
    }

    /// At `deadline`, the read ends even if the server has time left.
    pub(super) fn begin(&self, readers: &Arc<Pool>, tenant: &TenantId, to: Connector, deadline: Instant) -> Reading {
        Reading { connector: Arc::new(to), costs: self.costs(readers, tenant, deadline) }
    }

    fn costs(&self, readers: &Arc<Pool>, tenant: &TenantId, deadline: Instant) -> Arc<Costs> {
        let (limits, readers, tenant, begun_at) = (self.clone(), readers.clone(), tenant.clone(), Instant::now());
        let (received, waits, lacked_room) = Default::default();
        Arc::new(Costs { limits, readers, tenant, begun_at, deadline, received, waits, lacked_room })
    }
}

/// One read of one server. It keeps its room until all clones are dropped.
#[derive(Clone)]
pub struct Reading {
    connector: Arc<Connector>,
    pub(super) costs: Arc<Costs>,
}

impl Reading {
    /// For a later request, whose answer is not read. It keeps no room.
    pub fn connector(&self) -> Arc<Connector> {
        self.connector.clone()
    }

    /// Sends a request on a new connection. The caller must keep at most 2 MiB of all answers.
    pub async fn send(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<BoxStream<'static, io::Result<Bytes>>>, RequestError> {
        let response = match self.connector.send(request).await {
            Err(RequestError::BUSY) => Err(self.costs.lack_room()),
            sent => sent,
        }?;
        let length = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let costs = self.costs.clone();
        let admit = move |chunk: io::Result<Bytes>| {
            let costs = costs.clone();
            async move {
                let chunk = chunk?;
                costs.receive(chunk.len(), length.unwrap_or(0)).await.map(|()| chunk).map_err(io::Error::other)
            }
        };
        Ok(response.map(|body| body.then(admit).boxed()))
    }

    /// Runs work on a text of so many bytes without holding up heartbeats. Its result must not be much larger than
    /// the text.
    pub async fn parse<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        if bytes <= CHEAP_BYTES_MAX {
            return Ok(work());
        }
        let Costs { limits, readers, tenant, deadline, .. } = &*self.costs;
        let parsing = async {
            let turn = limits.parsers.acquire(tenant, 1, *deadline).await?;
            // A thread goes on after the read was dropped.
            let work = move || {
                let _turn = turn;
                work()
            };
            timeout_at(*deadline, compute(readers, &PARSING, tenant, work)).await.map_err(|_| Busy)
        };
        self.costs.wait(parsing).await
    }
}

/// The room and the time of one read.
pub(super) struct Costs {
    limits: Fetches,
    readers: Arc<Pool>,
    tenant: TenantId,
    begun_at: Instant,
    deadline: Instant,
    received: Mutex<Received>,
    waits: Mutex<Waits>,
    /// Protocols cannot tell that from an answer that broke off.
    lacked_room: AtomicBool,
}

#[derive(Default)]
struct Received {
    bytes: usize,
    /// With the index of its size.
    room: Option<(usize, Permit<TenantId>)>,
}

/// A read waits for one thing at a time.
#[derive(Default)]
struct Waits {
    ended: Duration,
    since: Option<Instant>,
}

struct Waiting<'a>(&'a Mutex<Waits>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let waits = &mut *self.0.lock();
        waits.ended += waits.since.take().map_or(Duration::ZERO, |since| since.elapsed());
    }
}

impl Costs {
    /// With `announced`, a large answer need not take the smaller room while it waits for the larger.
    async fn receive(&self, bytes: usize, announced: usize) -> Result<(), RequestError> {
        let size = {
            let received = &mut *self.received.lock();
            received.bytes += bytes;
            let size = usize::from(received.bytes.max(announced) > ROOM_BYTES[0]);
            if received.bytes <= FREE_BYTES || received.room.as_ref().is_some_and(|(held, _)| *held >= size) {
                return Ok(());
            }
            size
        };
        // If room went to reads at the end of their time, none would finish under load.
        let until = self.begun_at + (self.deadline - self.begun_at) / 2;
        let room = self.wait(self.limits.rooms[size].acquire(&self.tenant, ROOM_BYTES[size], until)).await?;
        self.received.lock().room = Some((size, room));
        Ok(())
    }

    async fn wait<T>(&self, for_node: impl Future<Output = Result<T, Busy>>) -> Result<T, RequestError> {
        self.waits.lock().since.get_or_insert_with(Instant::now);
        let _waiting = Waiting(&self.waits);
        for_node.await.map_err(|Busy| self.lack_room())
    }

    fn lack_room(&self) -> RequestError {
        self.lacked_room.store(true, Ordering::Relaxed);
        RequestError::BUSY
    }

    fn waited(&self) -> Duration {
        let waits = self.waits.lock();
        waits.ended + waits.since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn server_time(&self) -> Duration {
        self.begun_at.elapsed().saturating_sub(self.waited())
    }

    /// Gives the server `timeout` for a read. Any end that this node may have caused is [`Obstacle::Exhausted`].
    pub(super) async fn limit<T, E>(
        &self,
        timeout: Duration,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Failure> {
        let time_is_up = async {
            while let Some(left) = timeout.checked_sub(self.server_time()).filter(|left| !left.is_zero()) {
                if Instant::now() >= self.deadline {
                    return Failure::from(Obstacle::Exhausted);
                }
                sleep_until(self.deadline.min(Instant::now() + left.max(TIMEOUT_PRECISION))).await;
            }
            Fault::TimedOut { timeout_ms: ms(timeout) }.into()
        };
        let ended = tokio::select! {
            biased;
            read = read => Ok(read),
            failure = time_is_up => Err(failure),
        };
        let was_held_up = matches!(ended, Ok(Err(_))) && self.waited() > HARMLESS_WAIT;
        if was_held_up || self.lacked_room.load(Ordering::Relaxed) { Err(Obstacle::Exhausted.into()) } else { ended }
    }
}

impl Node {
    /// Lets `read` send requests to the server of an `http` or `https` URL. The server has `timeout`, and the read may
    /// wait as long for this node. Both are less if the caller would have no time left for a write.
    pub async fn fetch<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        by: &Caller,
        url: &str,
        headers: &ProbeHeaders,
        timeout: Duration,
        read: impl FnOnce(Reading) -> F,
    ) -> Result<Result<T, E>, FetchError> {
        let (target, tenant) = (plain_target(url)?, &by.tenant);
        let checker = &*self.running(by).checker.0;
        if !checker.enabled {
            return Err(FetchError::Off);
        }
        let now = Instant::now();
        let left = by.deadline.saturating_duration_since(now);
        let whole = left.saturating_sub(WRITE_TIME_MAX.min(left / 4)).min(timeout.saturating_mul(2));
        let timeout = timeout.min(whole * 7 / 8);
        let fetch = async {
            let place = checker.fetches.requests.acquire(tenant, 1, now + whole / 2).await;
            let _place = place.map_err(|Busy| Obstacle::Exhausted)?;
            let connector = timeout_at(
                now + whole,
                checker.dialer.connector(tenant, Priority::Highest, &target, headers.clone(), ms(timeout)),
            )
            .await;
            let connector = connector.map_err(|_| Obstacle::Exhausted)??;
            let reading = checker.fetches.begin(self.readers(), tenant, connector, now + whole);
            reading.costs.limit(timeout, read(reading.clone())).await
        };
        fetch.await.map_err(|failure| {
            let Failure::Obstacle(obstacle) = failure else { return RequestError(failure).into() };
            if let Some(untold) = checker.fetch_log.admit(Instant::now().into_std()) {
                let (host, reason) = (&target.host, obstacle.reason());
                tracing::info!(%tenant, %host, reason, untold, "did not fetch a client's document");
            }
            match obstacle {
                Obstacle::Exhausted => RequestError::BUSY.into(),
                Obstacle::NoNameServer => RequestError(failure).into(),
                _ if headers.is_empty() => FetchError::NotConnected,
                _ => FetchError::NotConnectedWithHeaders,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn begin(fetches: &Fetches, tenant: &str) -> Arc<Costs> {
        let readers = Arc::new(Pool::new(2, Default::default()));
        fetches.costs(&readers, &TenantId::parse(tenant).unwrap(), Instant::now() + 6 * TIMEOUT)
    }

    /// The server sends a large answer in parts, and then takes so long for the last one.
    async fn read_large(costs: Arc<Costs>, delay: Duration) -> Result<Result<(), RequestError>, Failure> {
        let read = async {
            for _ in 0..18 {
                costs.receive(100_000, 0).await?;
                tokio::task::yield_now().await;
            }
            let _ = timeout(delay, pending::<()>()).await;
            Ok(())
        };
        costs.limit(TIMEOUT, read).await
    }

    #[tokio::test(start_paused = true)]
    async fn p18_large_reads_all_end_and_waiting_is_not_the_servers_delay() {
        let (fetches, begun_at) = (Fetches::new(2), Instant::now());
        let ended = join_all((0..64).map(|_| read_large(begin(&fetches, "a"), TIMEOUT / 10))).await;
        assert_eq!(ended, [Ok(Ok(())); 64]);
        assert!(begun_at.elapsed() > TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn p18_only_a_server_that_had_its_time_has_timed_out() {
        let fetches = Fetches::new(2);
        let ended = join_all((0..24).map(|_| read_large(begin(&fetches, "a"), 2 * TIMEOUT))).await;
        assert_eq!(ended[..12], [Err(Fault::TimedOut { timeout_ms: 10_000 }.into()); 12]);
        assert_eq!(ended[16..], [Err(Obstacle::Exhausted.into()); 8]);
    }

    #[tokio::test]
    async fn p10_large_reads_leave_room_for_smaller_ones_and_for_other_tenants() {
        let fetches = Fetches::new(2);
        let admit = |tenant, bytes| {
            Some(begin(&fetches, tenant)).filter(|costs| costs.receive(bytes, 0).now_or_never().is_some())
        };
        let large: Vec<_> = std::iter::from_fn(|| admit("a", 1 << 20)).collect();
        assert_eq!(large.len(), 4);
        assert!(admit("a", 100_000).is_some() && admit("b", 1 << 20).is_some());
    }
}
