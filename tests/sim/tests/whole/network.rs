//! The network between members. Messages take time, get lost, or stay unread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use parking_lot::Mutex;
use rollcall_replica::{
    ByteStream, PeerRefusal, PeerRoute, PendingNode, Replica, SentFlag, Transport, TransportError,
};
use rollcall_sim::random::Random;
use tokio_util::sync::CancellationToken;

use crate::until;

/// How long a leader may leave a forwarded batch unread.
const HELD_UP_MS_MAX: u64 = 6_000;

/// How long a caller waits for a stream without progress.
const STALLED_MAX: Duration = Duration::from_secs(5);

/// How long a caller tries to open a connection.
const CONNECT_MAX: Duration = Duration::from_millis(500);

/// A message with more bytes is large.
pub(crate) const PACKET_BYTES: usize = 1_400;

/// What is wrong from one member to another, while small messages can still pass between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkFault {
    /// Large requests and large answers get lost.
    LosesLarge,
    /// Only large requests get lost.
    LosesLargeCalls,
    /// The first cannot call the second, but answers its calls.
    DoesNotOpen,
}

/// A running process. `stop` is cancelled when it ends.
#[derive(Clone)]
pub(crate) struct Process {
    pub replica: Replica,
    pub stop: CancellationToken,
}

#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<Inner>>);

struct Inner {
    random: Random,
    processes: BTreeMap<String, Process>,
    /// These answer while their address has no member.
    pending: BTreeMap<String, PendingNode>,
    /// Pairs of members, the first of which cannot reach the second.
    cut: BTreeSet<(String, String)>,
    impaired: BTreeSet<(String, String, LinkFault)>,
    lossy: bool,
    /// How many of a thousand messages get lost while the network is not lossy.
    lost: u64,
    counts: BTreeMap<&'static str, u64>,
    /// How many messages each member has sent or received.
    messages: BTreeMap<String, u64>,
}

/// The network as one member uses it.
pub(crate) struct Endpoint {
    pub network: Network,
    pub from: String,
    pub stop: CancellationToken,
}

impl Network {
    pub(crate) fn new(random: Random) -> Self {
        let (processes, pending, cut, impaired, counts, messages) = Default::default();
        Self(Arc::new(Mutex::new(Inner {
            random,
            processes,
            pending,
            cut,
            impaired,
            lossy: false,
            lost: 1,
            counts,
            messages,
        })))
    }

    /// A network that delays messages, but loses and holds up none by chance.
    pub(crate) fn reliable(random: Random) -> Self {
        let network = Self::new(random);
        network.0.lock().lost = 0;
        network
    }

    pub(crate) fn connect(&self, address: &str, process: Process) {
        self.0.lock().processes.insert(address.to_owned(), process);
    }

    pub(crate) fn connect_pending(&self, address: &str, node: PendingNode) {
        self.0.lock().pending.insert(address.to_owned(), node);
    }

    /// The answer of a node whose member does not run yet.
    async fn ask_pending(&self, address: &str, route: PeerRoute, body: Bytes) -> Option<Result<Bytes, PeerRefusal>> {
        let node = self.0.lock().pending.get(address).cloned()?;
        node.answer(route, body).await
    }

    /// Nothing listens at this address any more.
    pub(crate) fn disconnect(&self, address: &str) {
        let mut net = self.0.lock();
        net.processes.remove(address);
        net.pending.remove(address);
    }

    pub(crate) fn process(&self, address: &str) -> Option<Process> {
        self.0.lock().processes.get(address).cloned()
    }

    pub(crate) fn cut(&self, from: &str, to: &str) {
        self.0.lock().cut.insert((from.to_owned(), to.to_owned()));
    }

    pub(crate) fn impair(&self, from: &str, to: &str, fault: LinkFault) {
        self.0.lock().impaired.insert((from.to_owned(), to.to_owned(), fault));
    }

    fn has(&self, from: &str, to: &str, fault: LinkFault) -> bool {
        self.0.lock().impaired.iter().any(|link| link.0 == from && link.1 == to && link.2 == fault)
    }

    pub(crate) fn heal(&self) {
        let mut net = self.0.lock();
        net.cut.clear();
        net.impaired.clear();
        net.lossy = false;
    }

    pub(crate) fn set_lossy(&self) {
        self.0.lock().lossy = true;
    }

    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().counts.clone()
    }

    /// How many messages a member has sent or received. A request and its answer are two.
    pub(crate) fn messages(&self, address: &str) -> u64 {
        self.0.lock().messages.get(address).copied().unwrap_or(0)
    }

    /// The delay of a message. None if it is lost.
    fn way(&self, from: &str, to: &str) -> Option<Duration> {
        let mut net = self.0.lock();
        for address in [from, to] {
            *net.messages.entry(address.to_owned()).or_default() += 1;
        }
        let (lost, late_us) = if net.lossy { (150, 80_000) } else { (net.lost, 600) };
        if net.cut.contains(&(from.to_owned(), to.to_owned())) || net.random.permille(lost) {
            *net.counts.entry("messages lost").or_default() += 1;
            return None;
        }
        let late = if net.random.permille(300) { late_us } else { late_us / 20 };
        Some(Duration::from_micros(100 + net.random.below(late)))
    }

    /// How long a forwarded batch stays unread, and when its sender gives up. None for most batches.
    fn hold_up(&self) -> Option<(Duration, Duration)> {
        let mut net = self.0.lock();
        let held_up = 10 * net.lost;
        if !net.random.permille(held_up) {
            return None;
        }
        *net.counts.entry("held up").or_default() += 1;
        let (late, patience) = (net.random.between(1_000, HELD_UP_MS_MAX), net.random.between(50, 1_000));
        Some((Duration::from_millis(late), Duration::from_millis(patience)))
    }
}

impl Endpoint {
    fn lost(address: &str, why: &'static str) -> TransportError {
        TransportError::Lost { address: address.to_owned(), source: why.into() }
    }

    fn unreachable(address: &str, why: &'static str) -> TransportError {
        TransportError::Unreachable { address: address.to_owned(), source: why.into() }
    }

    /// Sends a request and returns the answer. The peer handles the request even if the caller gives up.
    async fn request<F>(
        &self,
        address: &str,
        (route, body): (PeerRoute, Bytes),
        timeout: Duration,
        sent: &SentFlag,
        handle: impl FnOnce(Replica) -> F + Send + 'static,
    ) -> Result<Bytes, TransportError>
    where
        F: Future<Output = Result<Bytes, PeerRefusal>> + Send + 'static,
    {
        if self.stop.is_cancelled() {
            return Err(Self::unreachable(address, "this process has ended"));
        }
        let has = |fault| self.network.has(&self.from, address, fault);
        if has(LinkFault::DoesNotOpen) {
            until(timeout.min(CONNECT_MAX)).await;
            return Err(Self::unreachable(address, "the connection does not open"));
        }
        sent.set();
        let is_large = body.len() > PACKET_BYTES || route == PeerRoute::Snapshot;
        let is_lost = is_large && (has(LinkFault::LosesLarge) || has(LinkFault::LosesLargeCalls));
        let Some(way) = self.network.way(&self.from, address).filter(|_| !is_lost) else {
            until(timeout).await;
            return Err(Self::lost(address, "the request was lost"));
        };
        until(way).await;
        let answer = if let Some(Process { replica, stop }) = self.network.process(address) {
            let handled = tokio::spawn(handle(replica));
            tokio::select! {
                () = stop.cancelled() => return Err(Self::lost(address, "the process has ended")),
                answer = tokio::time::timeout(timeout, handled) => answer.ok().and_then(Result::ok),
            }
        } else {
            let answer = self.network.ask_pending(address, route, body).await;
            Some(answer.ok_or_else(|| Self::unreachable(address, "nobody listens"))?)
        };
        let is_large = matches!(&answer, Some(Ok(body)) if body.len() > PACKET_BYTES);
        let is_lost = is_large && self.network.has(address, &self.from, LinkFault::LosesLarge);
        let Some(way) = self.network.way(address, &self.from).filter(|_| !is_lost) else {
            until(timeout).await;
            return Err(Self::lost(address, "the answer was lost"));
        };
        until(way).await;
        let Some(answer) = answer else { return Err(Self::lost(address, "no answer came in time")) };
        answer.map_err(|refusal| TransportError::Refused { address: address.to_owned(), reason: refusal.to_string() })
    }
}

impl Transport for Endpoint {
    async fn call(
        &self,
        address: &str,
        route: PeerRoute,
        body: Bytes,
        timeout: Duration,
        sent: &SentFlag,
    ) -> Result<Bytes, TransportError> {
        if route == PeerRoute::Propose
            && let Some((late, patience)) = self.network.hold_up()
        {
            sent.set();
            let (network, to) = (self.network.clone(), address.to_owned());
            tokio::spawn(async move {
                until(late).await;
                if let Some(process) = network.process(&to) {
                    // The sender has already given up.
                    drop(process.replica.handle_peer(route, body).await);
                }
            });
            until(patience).await;
            return Err(Self::lost(address, "the peer has not read it"));
        }
        let request = (route, body.clone());
        let handle = move |replica: Replica| async move { replica.handle_peer(route, body).await };
        self.request(address, request, timeout, sent, handle).await
    }

    async fn is_gone(&self, address: &str) -> bool {
        let reached =
            self.network.way(&self.from, address).is_some() && self.network.way(address, &self.from).is_some();
        reached
            && !self.network.has(&self.from, address, LinkFault::DoesNotOpen)
            && self.network.process(address).is_none()
    }

    async fn call_streaming(
        &self,
        address: &str,
        _: PeerRoute,
        body: ByteStream,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        // A real network would send lost data again or close the connection. So no caller waits for the maximum time
        // of a snapshot.
        let timeout = timeout.min(STALLED_MAX);
        // Collects the stream first. A thread produces it, and simulated time stands still while a thread works.
        let chunks: Vec<_> = body.collect().await;
        let handle = move |replica: Replica| async move {
            replica.handle_snapshot(Box::pin(futures_util::stream::iter(chunks))).await
        };
        self.request(address, (PeerRoute::Snapshot, Bytes::new()), timeout, &SentFlag::default(), handle).await
    }
}
