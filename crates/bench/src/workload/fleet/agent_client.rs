//! The client of one agent. It times out, retries and changes its node as the Rust SDK does, or as Eureka's client.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rustls::ClientConfig;
use rustls::client::Resumption;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::client::is_unavailable;
use super::tally::Tally;
use crate::error::RequestError;
use crate::http::{Call, Connection, Endpoint, Tls};
use crate::target::Target;
use crate::token::Bearer;
use crate::workload::locked;

/// These four are the SDK's.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const HEAD_START: Duration = Duration::from_secs(1);
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(50);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The defaults of Eureka's client for Java.
const EUREKA_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const EUREKA_READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Eight tickets for each of a few nodes.
const TLS_SESSIONS: usize = 32;

/// Each real agent has its own processor. Here thousands share one, and would time out on each other's handshakes. So only
/// this many of a library connect at once. The wait of the others counts for their latency and their leases.
const CONNECTING_MAX: usize = 64;

/// How the clients of one library wait and retry.
pub(super) struct Library {
    nodes: Vec<Arc<Endpoint>>,
    handshakes: Handle,
    connecting: Arc<Semaphore>,
    connect_timeout: Duration,
    /// How long a node may take to connect before the next one is tried beside it.
    head_start: Duration,
    response_timeout: Duration,
    /// For how long a request begins further rounds through the nodes, if it reaches any.
    rounds_for: Duration,
    /// The least and the longest pause after a request has failed.
    pause: (Duration, Duration),
}

impl Library {
    pub(super) fn sdk(target: &Target, ttl: Duration, handshakes: Handle) -> Self {
        let timeout = (ttl / 2).max(TIMEOUT_MIN).min(target.timeout);
        let share = timeout / target.endpoints.len() as u32;
        Self {
            nodes: target.endpoints_with_timeout(share),
            handshakes,
            connecting: Arc::new(Semaphore::new(CONNECTING_MAX)),
            connect_timeout: timeout,
            head_start: HEAD_START.min(share),
            response_timeout: share,
            rounds_for: timeout,
            pause: (ttl / 24, ttl / 12),
        }
    }

    /// It tries one node after another, and then waits until its next heartbeat.
    pub(super) fn eureka(target: &Target, ttl: Duration, handshakes: Handle) -> Self {
        let interval = ttl / 3;
        let (connect_timeout, response_timeout) =
            (EUREKA_CONNECT_TIMEOUT.min(interval), EUREKA_READ_TIMEOUT.min(interval));
        Self {
            nodes: target.endpoints_with_timeout(response_timeout),
            handshakes,
            connecting: Arc::new(Semaphore::new(CONNECTING_MAX)),
            connect_timeout,
            head_start: connect_timeout,
            response_timeout,
            rounds_for: Duration::ZERO,
            pause: (interval, interval),
        }
    }
}

pub(super) struct AgentClient {
    library: Arc<Library>,
    token: Option<Bearer>,
    /// Holds the TLS sessions of this agent.
    tls: Option<Arc<ClientConfig>>,
    /// The places of the nodes, beginning with the one that answered last.
    order: VecDeque<usize>,
    /// By place. There is more than one only until a node answers.
    connections: Vec<Option<Box<Connection>>>,
    tally: Arc<Mutex<Tally>>,
    /// Whether an attempt of the present request has failed.
    has_failed: bool,
    pub(super) random: SmallRng,
}

impl AgentClient {
    /// Without a token of its own, it uses that of the run.
    pub(super) fn new(
        library: Arc<Library>,
        token: Option<Bearer>,
        tally: Arc<Mutex<Tally>>,
        mut random: SmallRng,
    ) -> Self {
        let tls = library.nodes[0].tls.as_ref().map(|tls| {
            let mut config = ClientConfig::clone(&tls.config);
            config.resumption = Resumption::in_memory_sessions(TLS_SESSIONS);
            Arc::new(config)
        });
        let mut order: Vec<_> = (0..library.nodes.len()).collect();
        order.shuffle(&mut random);
        let connections = order.iter().map(|_| None).collect();
        Self { library, token, tls, order: order.into(), connections, tally, has_failed: false, random }
    }

    pub(super) async fn is_connected(&mut self) -> bool {
        self.is_connected_to(self.order[0]).await
    }

    async fn is_connected_to(&mut self, place: usize) -> bool {
        let Some(connection) = &mut self.connections[place] else { return false };
        connection.is_open().await
    }

    /// The kept part of the last answer.
    pub(super) fn body(&self) -> &[u8] {
        self.connections[self.order[0]].as_ref().map_or(&[], |connection| connection.body())
    }

    /// Repeats a request until a node accepts or refuses it, however long that takes.
    pub(super) async fn send(&mut self, call: &Call) -> Result<(), RequestError> {
        self.has_failed = false;
        loop {
            let (deadline, mut pause) = (Instant::now() + self.library.rounds_for, ROUND_PAUSE_MIN);
            loop {
                let (mut untried, mut reached_any) = (self.order.clone(), false);
                while let Some(place) = self.connect(&mut untried).await {
                    reached_any = true;
                    if let Some(answer) = self.attempt(place, call).await {
                        return answer;
                    }
                }
                if !reached_any || Instant::now() + pause >= deadline {
                    break;
                }
                sleep(self.random.random_range(pause / 2..=pause)).await;
                pause = ROUND_PAUSE_MAX.min(pause * 2);
            }
            let (least, longest) = self.library.pause;
            sleep(self.random.random_range(least..=longest)).await;
        }
    }

    /// Returns none if another node may do better. An agent stays with the node that answers.
    async fn attempt(&mut self, place: usize, call: &Call) -> Option<Result<(), RequestError>> {
        let answer = match self.connections[place].as_mut()?.send(call).await {
            Ok(()) | Err(RequestError::UnexpectedStatus { .. }) => Ok(()),
            // A quota or a full registry is the same at every node. Consul's API says by 500 that there is no leader.
            Err(error @ RequestError::Refused { status: ..500 | 505.., .. }) => Err(error),
            Err(error) if is_unavailable(&error) => {
                self.count_failure(&error);
                return None;
            }
            Err(error) => Err(error),
        };
        while self.order[0] != place {
            self.order.rotate_left(1);
        }
        self.order.iter().skip(1).for_each(|other| self.connections[*other] = None);
        locked(&self.tally).answered();
        Some(answer)
    }

    /// Returns the first of these nodes that has a connection. A slow one goes on connecting beside the next.
    async fn connect(&mut self, untried: &mut VecDeque<usize>) -> Option<usize> {
        let (mut race, mut turn) = (None, None);
        loop {
            if let Some(place) = untried.pop_front() {
                if self.is_connected_to(place).await {
                    return Some(place);
                }
                if turn.is_none() {
                    turn = self.library.connecting.clone().acquire_owned().await.ok();
                }
                let opening = Connection::open(self.endpoint(place), self.library.connect_timeout);
                race.get_or_insert_with(JoinSet::new).spawn(async move { (place, opening.await) });
            }
            let Ok(ended) = timeout(self.library.head_start, race.as_mut()?.join_next()).await else { continue };
            match ended?.ok()? {
                (place, Ok(connection)) => {
                    self.connections[place] = Some(Box::new(connection.with_timeout(self.library.response_timeout)));
                    locked(&self.tally).connections_opened += 1;
                    return Some(place);
                }
                (_, Err(error)) => self.count_failure(&error),
            }
        }
    }

    fn count_failure(&mut self, error: &RequestError) {
        locked(&self.tally).attempt_failed(error, !self.has_failed);
        self.has_failed = true;
    }

    fn endpoint(&self, place: usize) -> Arc<Endpoint> {
        let node = Endpoint::clone(&self.library.nodes[place]);
        let handshakes = Some(self.library.handshakes.clone());
        let tls = node.tls.zip(self.tls.clone()).map(|(tls, config)| Tls { config, handshakes, ..tls });
        Arc::new(Endpoint { tls, token: self.token.clone().or(node.token), ..node })
    }
}
