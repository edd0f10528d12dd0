//! Sends one request to a node that can answer it.
//!
//! The client tries its endpoints in the given order, beginning with the one that responded last. It goes on to the
//! next endpoint
//!
//! - if it cannot connect, or the node says that it cannot answer now (502, 503, 504);
//! - if the connection is slow. The client keeps waiting for that too: see `connecting`;
//! - if the connection breaks or the node does not respond in its share of the time, but only for requests that may
//!   be repeated.
//!
//! After a round without a response the client pauses, a little longer each time, until the request's timeout has
//! passed. If all endpoints refuse the connection, the request fails at once: whether to wait for a cluster
//! to start is up to the caller. With the endpoint `mdns:`, the client searches for other nodes first.
//!
//! Reads include what the client wrote before: see `own_writes`. Many requests at once wait: see `turns`. A stale
//! answer is compared with others: see `staleness`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use reqwest::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, RequestBuilder, Response, Url};
use rollcall_api::header::{CLUSTER, REQUEST_TIMEOUT_MS};
use rollcall_api::{QuotaKind, segment};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::client::Client;
use crate::compression;
use crate::connecting::{self, ENDPOINT_HEAD_START, Race};
use crate::error::{Error, WatchFault};
use crate::granting_cluster::GrantingCluster;
use crate::own_writes::{OwnWrite, REVISION_NOT_REACHED, REVISION_WAIT};
use crate::query::Consistency;
use crate::response::{Failure, Reply, ResponseKind, WholeBody, timed_out, transport_failure};
use crate::staleness::{STALE_AFTER, Shown};
use crate::tls::TlsTrouble;
use crate::turns::Lane;

/// What a response takes on its way from a busy node.
const RESPONSE_TIME: Duration = Duration::from_millis(100);

/// The longest search for a ready node before a write.
const PROBE_TIME: Duration = Duration::from_secs(2);

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The longest timeout that a node accepts.
const NODE_TIMEOUT_MS_MAX: u64 = 60_000;

/// The media type of a stream of events.
pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// The error code for a response that did not come from a node, but from a proxy or another program.
pub(crate) const NOT_FROM_NODE: &str = "not_a_rollcall_answer";

/// Whether a request may be repeated if its outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Yes: it changes nothing, or a second execution has no further effect.
    Safe,
    /// Only if it was certainly not applied.
    IfNotApplied,
}

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// Path segments before percent-encoding.
    path: Vec<String>,
    query: Vec<(&'static str, String)>,
    pub(crate) headers: HeaderMap,
    body: Option<Vec<u8>>,
    repeat: Repeat,
    lane: Lane,
    /// Whether the response names the revision of a change. Heartbeats that only renew leases change nothing.
    pub(crate) is_write: bool,
    /// Whether the response must include what this client wrote last.
    after_own_writes: bool,
    /// Whether a stale answer is compared with those of the other endpoints.
    is_compared: bool,
    /// A stream that starts behind this state counts as a failure.
    pub(crate) floor: Option<Shown>,
}

impl Request {
    pub(crate) fn new(method: Method, path: &[&str], repeat: Repeat) -> Self {
        let path = path.iter().map(|&segment| segment.to_owned()).collect();
        let is_write = method != Method::GET;
        let (query, headers) = (Vec::new(), HeaderMap::new());
        let lane = if is_write { Lane::Writes } else { Lane::Reads };
        Self {
            method,
            path,
            query,
            headers,
            body: None,
            repeat,
            lane,
            is_write,
            after_own_writes: false,
            is_compared: !is_write,
            floor: None,
        }
    }

    /// For requests that renew leases.
    pub(crate) fn heartbeat(path: &[&str]) -> Self {
        Self { lane: Lane::Heartbeats, ..Self::new(Method::POST, path, Repeat::Safe) }
    }

    /// For requests that change nothing although they are no reads.
    pub(crate) fn without_write(self) -> Self {
        Self { is_write: false, ..self }
    }

    /// Includes what this client wrote last, unless the read has requirements of its own.
    pub(crate) fn after_own_writes(self, consistency: Consistency) -> Self {
        Self { after_own_writes: consistency == Consistency::default(), ..self }
    }

    /// For reads that take the first answer, even a stale one.
    pub(crate) fn without_comparison(self) -> Self {
        Self { is_compared: false, ..self }
    }

    pub(crate) fn not_behind(self, floor: Option<Shown>) -> Self {
        Self { floor, ..self }
    }

    pub(crate) fn query(mut self, parameters: Vec<(&'static str, String)>) -> Self {
        self.query.extend(parameters);
        self
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// For [`Client::send`], if the response can be long.
    pub(crate) fn accept_compressed(self) -> Self {
        self.header(ACCEPT_ENCODING, compression::ZSTD)
    }

    pub(crate) fn json<T: Serialize>(mut self, body: &T) -> Result<Self, Error> {
        self.body = Some(serde_json::to_vec(body).map_err(|source| Error::Request { source })?);
        Ok(self)
    }

    /// How long a node may hold this request before the others were asked. A node that is cut off waits for a leader or
    /// a revision as long as it may.
    fn first_wait(&self, timeout: Duration) -> Duration {
        // For these, a healthy node waits for other machines too.
        let is_slow = matches!(
            self.path.get(1).map(String::as_str),
            Some("cluster" | "sources" | "federation" | "alerts" | "issuers")
        ) || self.query.iter().any(|(name, _)| ["federated", "task"].contains(name));
        match self.repeat {
            _ if is_slow => timeout,
            _ if self.method == Method::GET => REVISION_WAIT,
            // A write outlasts an ordinary failover.
            Repeat::Safe => STALE_AFTER,
            Repeat::IfNotApplied => timeout / 2,
        }
    }

    fn url(&self, endpoint: &Url) -> Url {
        let mut url = endpoint.clone();
        url.path_segments_mut()
            .expect("the builder accepts only http URLs, and those have a path")
            .pop_if_empty()
            .extend(self.path.iter().map(|name| segment::escape(name)));
        if !self.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&self.query);
        }
        url
    }
}

/// The time limits of one attempt.
#[derive(Clone, Copy)]
pub(crate) struct Times {
    /// For the response, once there is a connection.
    response: Duration,
    /// The most that the node is told to take.
    node: Duration,
    /// For everything, with the connection.
    deadline: Instant,
}

impl Times {
    pub(crate) fn new(response: Duration, deadline: Instant) -> Self {
        Self { response, node: response, deadline }
    }
}

/// What a request does after all endpoints have failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rounds {
    UntilTimeout,
    /// It fails, because its caller has pauses of its own.
    One,
}

/// The errors of all attempts so far.
#[derive(Default)]
struct FailedAttempts {
    /// The last refusal. It takes precedence, because it says more than a missing response.
    refusal: Option<Error>,
    silence: Option<Error>,
    outcome_unknown: bool,
}

impl FailedAttempts {
    fn add(&mut self, error: Error) {
        self.outcome_unknown |= error.may_have_been_applied();
        match error {
            Error::Refused { .. } => self.refusal = Some(error),
            _ => self.silence = Some(error),
        }
    }

    fn any(&self) -> bool {
        self.refusal.is_some() || self.silence.is_some()
    }

    /// A timeout error states the timeout that the caller set, not an endpoint's share of it.
    fn into_error(self, client: &Client) -> Error {
        let error = match self.refusal.or(self.silence) {
            Some(Error::Timeout { endpoint, may_have_been_applied, .. }) => {
                Error::Timeout { endpoint, timeout_ms: client.timeout_ms(), may_have_been_applied }
            }
            Some(error) => error,
            None => Error::Timeout {
                endpoint: client.endpoint(0).to_string(),
                timeout_ms: client.timeout_ms(),
                may_have_been_applied: false,
            },
        };
        error.after_unknown_outcome(self.outcome_unknown)
    }
}

impl Client {
    /// Sends a request until a node responds or the timeout has passed, and parses the response as JSON.
    pub(crate) async fn send<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.parse(self.fetch(request).await?)
    }

    /// Parses a response as JSON, and prefers its endpoint from now on.
    pub(crate) fn parse<T: DeserializeOwned>(&self, reply: Reply<WholeBody>) -> Result<T, Error> {
        let (at, WholeBody { status, body, .. }) = reply.into_result()?;
        let unreadable =
            |source| Error::Answer { endpoint: self.endpoint(at).to_string(), status: status.as_u16(), source };
        let answer = serde_json::from_slice(&body).map_err(unreadable)?;
        self.endpoints().prefer(at);
        Ok(answer)
    }

    /// The part of [`send`](Self::send) that is the same for all types. Boxed, because the compiler would otherwise
    /// generate its code again in each program that uses this crate.
    pub(crate) fn fetch<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply<WholeBody>, Error>> {
        Box::pin(self.in_turn::<WholeBody>(request, request.lane))
    }

    /// Opens a stream with the same retries as [`send`](Self::send), and returns the index of its endpoint.
    pub(crate) async fn open(&self, request: &Request) -> Result<(usize, Response), Error> {
        let (at, response) = self.in_turn::<Response>(request, Lane::Streams).await?.into_result()?;
        self.endpoints().prefer(at);
        Ok((at, response))
    }

    /// As [`open`](Self::open), but begins at this endpoint, and fails as soon as all have failed.
    pub(crate) async fn open_from(&self, first: usize, request: &Request) -> Result<(usize, Response), Error> {
        let deadline = Instant::now() + self.timeout();
        let reply = self.find_endpoint(request, first, Rounds::One, deadline).await?;
        self.improve(request, reply, Lane::Streams, deadline).await.into_result()
    }

    async fn in_turn<A: ResponseKind>(&self, request: &Request, lane: Lane) -> Result<Reply<A>, Error> {
        let deadline = Instant::now() + self.timeout();
        let Ok(_turn) = tokio::time::timeout_at(deadline, self.turns().take(lane)).await else {
            return Err(FailedAttempts::default().into_error(self));
        };
        if self.take_probe() && request.is_write && self.endpoints().urls().len() > 1 {
            let probe = Request::new(Method::GET, &["readyz"], Repeat::Safe);
            let until = Instant::now() + PROBE_TIME.min(self.timeout() / 4);
            // If no node is ready, the write itself finds out why.
            if let Ok(ready) = self.find_endpoint::<WholeBody>(&probe, 0, Rounds::One, until).await {
                self.endpoints().prefer(ready.at);
            }
        }
        let reply = self.find_endpoint(request, self.endpoints().preferred(), Rounds::UntilTimeout, deadline).await?;
        Ok(self.improve(request, reply, lane, deadline).await)
    }

    /// Replaces a stale answer if another endpoint has a better one.
    async fn improve<A: ResponseKind>(
        &self,
        request: &Request,
        mut reply: Reply<A>,
        lane: Lane,
        deadline: Instant,
    ) -> Reply<A> {
        let Some(mut shown) = reply.shown().filter(|_| request.is_compared) else { return reply };
        if shown.is_stale() {
            // Streams are few and last long, so each is worth a comparison.
            if !matches!(lane, Lane::Streams) && !self.known_staleness().take_comparison(reply.at) {
                return reply;
            }
            reply = self.compare(request, reply, &shown, deadline).await;
            shown = reply.shown().unwrap_or(shown);
        }
        self.settle_at(reply.at, shown.staleness);
        reply
    }

    /// Returns the first answer.
    async fn find_endpoint<A: ResponseKind>(
        &self,
        request: &Request,
        first: usize,
        rounds: Rounds,
        deadline: Instant,
    ) -> Result<Reply<A>, Error> {
        let left = move || deadline.saturating_duration_since(Instant::now());
        let part = move |count: usize| left() / u32::try_from(count).unwrap_or(u32::MAX);
        let mut pause = PAUSE_MIN;
        let mut failures = FailedAttempts::default();
        let mut own_write = self.own_write_for(request);
        let mut race = Race::new(ENDPOINT_HEAD_START.min(part(self.endpoints().urls().len())));
        loop {
            let can_find_others = match self.find_nodes(left()).await {
                Ok(can_find_others) => can_find_others,
                Err(error) => {
                    failures.add(error);
                    return Err(failures.into_error(self));
                }
            };
            let (count, is_first_round) = (self.endpoints().urls().len(), !failures.any());
            for step in 0..count {
                let at = (first + step) % count;
                race.add(self.endpoint(at), async move {
                    // If the request may be repeated, a node that hangs uses up only its share of the time.
                    let share = match request.repeat {
                        Repeat::Safe => part(count - step),
                        Repeat::IfNotApplied => left(),
                    };
                    // The node could not answer in time. So the outcome, which is known now, would be unknown.
                    let is_retry = step > 0 || !is_first_round;
                    if share.is_zero() || request.repeat == Repeat::IfNotApplied && is_retry && share < RESPONSE_TIME
                    {
                        return None;
                    }
                    let node = if is_first_round && count > 1 { request.first_wait(share) } else { share };
                    Some(self.attempt::<A>(at, request, own_write, Times { response: share, node, deadline }).await)
                });
            }
            let (mut reached_any, mut is_behind) = (false, false);
            while let Some(reply) = race.next().await {
                let Some(reply) = reply else { continue };
                let is_answer = reply.shown().is_some();
                let (error, unsent) = match reply.result {
                    Err(Failure { error, unsent, .. }) if !is_answer => (error, unsent),
                    _ => return Ok(reply),
                };
                reached_any |= !unsent;
                is_behind |= error.code() == Some(REVISION_NOT_REACHED);
                let repeatable = request.repeat == Repeat::Safe || !error.may_have_been_applied();
                if !(repeatable && may_succeed_elsewhere(&error)) {
                    // This write cannot leave a node that is frozen or cut off, but the next one can.
                    if matches!(error, Error::Timeout { .. } | Error::Refused { status: 502..=504, .. }) {
                        self.endpoints().prefer(reply.at + 1);
                    }
                    return Err(error.after_unknown_outcome(failures.outcome_unknown));
                }
                tracing::debug!(%error, "trying the next endpoint");
                failures.add(error);
            }
            if is_behind && let Some(write) = own_write.take() {
                self.own_writes().forget(write);
                continue;
            }
            let connecting = race.unfinished();
            (0..connecting).for_each(|_| self.endpoints().count_connection(false));
            let may_retry = rounds == Rounds::UntilTimeout && (reached_any || can_find_others);
            let is_over = match connecting {
                0 => left() < PAUSE_MIN || !may_retry,
                // Without another error, wait for that of the connection.
                _ => left() < PAUSE_MIN && failures.any(),
            };
            if is_over {
                return Err(failures.into_error(self));
            }
            race.pause(pause.mul_f64(rand::random_range(0.5..=1.0)).min(left().max(PAUSE_MIN) / 2));
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Opens a stream at one endpoint. The timeout ends when the stream begins.
    pub(crate) async fn open_at(
        &self,
        endpoint: usize,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let times = Times::new(timeout, Instant::now() + timeout);
        self.find_nodes(timeout).await?;
        self.attempt(endpoint, request, None, times).await.result.map_err(|failure| failure.error)
    }

    pub(crate) fn own_write_for(&self, request: &Request) -> Option<OwnWrite> {
        self.own_writes().last().filter(|_| request.after_own_writes)
    }

    /// Tries one endpoint.
    pub(crate) async fn attempt<A: ResponseKind>(
        &self,
        at: usize,
        request: &Request,
        own_write: Option<OwnWrite>,
        times: Times,
    ) -> Reply<A> {
        let (started, endpoint) = (Instant::now(), &self.endpoint(at));
        let reply = |result| Reply { at, took: started.elapsed(), result };
        let found = connecting::as_connecting(self.find_host(endpoint));
        if tokio::time::timeout_at(times.deadline, found).await.is_err() {
            return reply(Err(timed_out(endpoint, times.response, false)));
        }
        let mut result = self.exchange::<A>(endpoint, request, own_write, times).await;
        let refused = own_write.zip(result.as_ref().err());
        let instead = refused.and_then(|(write, failure)| self.own_writes().after_refusal(write, &failure.error));
        if let Some(instead) = instead {
            result = self.exchange::<A>(endpoint, request, instead, times).await;
        }
        self.endpoints().count_connection(!result.as_ref().is_err_and(|failure| failure.unsent));
        reply(result)
    }

    /// Sends the request with the current token, and once more if that was replaced meanwhile. A node applies no
    /// request whose token it refuses.
    async fn exchange<A: ResponseKind>(
        &self,
        endpoint: &Url,
        request: &Request,
        own_write: Option<OwnWrite>,
        times: Times,
    ) -> Result<A, Failure> {
        let send = |token: Option<Arc<str>>| async move {
            let built = self.build_request(endpoint, request, own_write, times);
            let built = token.into_iter().fold(built, RequestBuilder::bearer_auth);
            let exchange = Box::pin(async {
                let sent = connecting::send(built, times.deadline).await;
                A::read(self, endpoint, request, sent.map_err(|source| transport_failure(endpoint, source))?).await
            });
            let result = connecting::limit(times.response, times.deadline, exchange).await;
            result.unwrap_or_else(|| Err(timed_out(endpoint, times.response, true)))
        };
        let Some(token) = self.token() else { return send(None).await };
        let sent = token.current();
        let mut result = send(Some(sent.clone())).await;
        let is_refused = result.as_ref().is_err_and(|failure| failure.error.refuses_token());
        if is_refused && let Some(newer) = token.instead_of(&sent) {
            result = send(Some(newer)).await;
        }
        match &mut result {
            Ok(_) => token.note_accepted(),
            Err(Failure { error, .. }) if error.refuses_token() && token.may_be_renewed() => error.await_token(),
            Err(_) => {}
        }
        result
    }

    /// Whether every endpoint rejects this client until its settings change, if `error` suggests that.
    pub(crate) async fn is_rejected_everywhere(&self, error: &Error) -> bool {
        let needs_new_settings = |error: &Error| error.tls_trouble().is_some_and(TlsTrouble::is_permanent);
        // Any host on the local network can claim to be a node, and must not end a client by a wrong certificate.
        if !needs_new_settings(error) || self.endpoints().are_searched() {
            return false;
        }
        // The error is from one endpoint. Another may be down now, and accept this client later.
        let request = Request::new(Method::GET, &["readyz"], Repeat::Safe);
        let endpoints = self.endpoints().in_order().into_iter();
        let asked = endpoints.map(|endpoint| self.open_at(endpoint, &request, self.timeout()));
        join_all(asked).await.iter().all(|answer| answer.as_ref().is_err_and(needs_new_settings))
    }

    fn build_request(
        &self,
        endpoint: &Url,
        request: &Request,
        own_write: Option<OwnWrite>,
        times: Times,
    ) -> RequestBuilder {
        let timeout = times.response.min(times.deadline.saturating_duration_since(Instant::now()));
        let mut url = request.url(endpoint);
        // The node gets less time, so that its own timeout response arrives before ours.
        let mut node_timeout = times.node.min(timeout - (timeout / 10).max(RESPONSE_TIME.min(timeout / 2)));
        if let Some(write) = own_write {
            url.query_pairs_mut().extend_pairs(write.parameters());
            let endpoints = u32::try_from(self.endpoints().urls().len()).unwrap_or(u32::MAX);
            node_timeout = node_timeout.min(REVISION_WAIT / endpoints);
        }
        let node_timeout_ms = u64::try_from(node_timeout.as_millis()).unwrap_or(u64::MAX);
        let node_timeout_ms = node_timeout_ms.clamp(1, NODE_TIMEOUT_MS_MAX);
        let mut headers = request.headers.clone();
        headers.insert(REQUEST_TIMEOUT_MS, node_timeout_ms.into());
        if let Some(cluster) = self.granting_cluster().and_then(GrantingCluster::name) {
            headers.insert(CLUSTER, cluster.clone());
        }
        let builder = self.http().request(request.method.clone(), url).headers(headers);
        match &request.body {
            Some(body) => builder.header(CONTENT_TYPE, "application/json").body(body.clone()),
            None => builder,
        }
    }
}

/// Whether another endpoint may answer a request that failed with this error.
fn may_succeed_elsewhere(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } | Error::Timeout { .. } => true,
        // Each node has its own limits on watchers and backups.
        Error::Refused { status: 429, problem } => {
            matches!(problem.code.as_str(), "too_many_watchers" | "too_many_backups")
                || problem.quota.is_some_and(|exceeded| exceeded.quota == QuotaKind::Watchers)
        }
        Error::Refused { status, .. } => matches!(status, 502..=504),
        Error::Watch { source: WatchFault::NoStream | WatchFault::Behind, .. } => true,
        Error::Answer { .. } | Error::Request { .. } | Error::Sign { .. } | Error::Id { .. } => false,
        Error::Search { .. } | Error::Watch { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use rollcall_names::Resolver;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn request_waits_for_slow_lookups_of_host_names() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let answer = "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
                drop(stream.read(&mut [0; 1024]).await);
                drop(stream.write_all(answer.as_bytes()).await);
            }
        });
        let answers = Arc::new(Semaphore::new(0));
        let held = answers.clone();
        let resolver = Resolver::with_lookup(move |_| {
            let held = held.clone();
            async move {
                let _answered = held.acquire().await;
                Ok(vec![([127, 0, 0, 1], 0).into()])
            }
        });
        let endpoints = ["a", "b"].map(|host| format!("http://{host}.example:{port}"));
        let mut builder = Client::builder().endpoints(endpoints).timeout(Duration::from_secs(10));
        builder.resolver = resolver;
        let client = builder.build().expect("a client");
        let hasty = client.with_timeout(Duration::from_millis(100)).digest(None).await.expect_err("there is no time");
        assert!(matches!(hasty, Error::Timeout { may_have_been_applied: false, .. }), "{hasty:?}");
        let mut asked = pin!(client.digest(None));
        assert!(tokio::time::timeout(ENDPOINT_HEAD_START * 11 / 10, &mut asked).await.is_err(), "it still waits");
        answers.add_permits(1);
        let answered = asked.await.expect_err("there is none");
        assert_eq!(answered.status(), Some(404), "{answered:?}");
    }

    #[test]
    fn url_encodes_an_id_as_one_path_segment() {
        let request = Request::new(Method::GET, &["api", "services", "a/b c?d"], Repeat::Safe);
        let url = request.url(&Url::parse("http://127.0.0.1:7900").expect("a URL"));
        assert_eq!(url.as_str(), "http://127.0.0.1:7900/api/services/a%2Fb%20c%3Fd");
    }

    #[test]
    fn url_keeps_the_path_of_an_endpoint() {
        let request = Request::new(Method::GET, &["readyz"], Repeat::Safe).query(vec![("verbose", String::new())]);
        for endpoint in ["http://gateway/rollcall", "http://gateway/rollcall/"] {
            let url = request.url(&Url::parse(endpoint).expect("a URL"));
            assert_eq!(url.as_str(), "http://gateway/rollcall/readyz?verbose=");
        }
    }
}
