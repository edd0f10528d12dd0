//! Sends one request to a node that can answer it.
//!
//! The client tries its endpoints in the given order, beginning with the one that responded last. It goes on to the
//! next endpoint
//!
//! - if it cannot connect, or the node says that it cannot answer now (502, 503, 504);
//! - if the connection breaks or the node does not respond in its share of the time, but only for requests that may
//!   be repeated.
//!
//! After a round without a response the client pauses, a little longer each time, until the request's timeout has
//! passed. If no endpoint accepted a connection in a round, the request fails at once: whether to wait for a cluster
//! to start is up to the caller. With the endpoint `mdns:`, the client searches for other nodes first.
//!
//! Reads include what the client wrote before: see `own_writes`. Many requests at once wait: see `turns`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use reqwest::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use rollcall_api::header::{CLUSTER, REQUEST_TIMEOUT_MS};
use rollcall_api::{Problem, QuotaKind, segment};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::client::Client;
use crate::compression;
use crate::error::{Error, WatchFault};
use crate::granting_cluster::GrantingCluster;
use crate::own_writes::{OwnWrite, REVISION_NOT_REACHED, REVISION_WAIT};
use crate::query::Consistency;
use crate::tls::TlsTrouble;
use crate::turns::Lane;

/// What a response takes on its way from a busy node.
const RESPONSE_TIME: Duration = Duration::from_millis(100);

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

pub(crate) struct Request {
    method: Method,
    /// Path segments before percent-encoding.
    path: Vec<String>,
    query: Vec<(&'static str, String)>,
    headers: HeaderMap,
    body: Option<Vec<u8>>,
    repeat: Repeat,
    lane: Lane,
    /// Whether the response names the revision of a change. Heartbeats that only renew leases change nothing.
    is_write: bool,
    /// Whether the response must include what this client wrote last.
    after_own_writes: bool,
}

impl Request {
    pub(crate) fn new(method: Method, path: &[&str], repeat: Repeat) -> Self {
        let path = path.iter().map(|&segment| segment.to_owned()).collect();
        let is_write = method != Method::GET;
        let (query, headers) = (Vec::new(), HeaderMap::new());
        let lane = if is_write { Lane::Writes } else { Lane::Reads };
        Self { method, path, query, headers, body: None, repeat, lane, is_write, after_own_writes: false }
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

/// Why one attempt at one endpoint failed.
struct Failure {
    error: Error,
    /// Whether no node can have received the request.
    unsent: bool,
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
        let (at, WholeBody { status, body }) = self.fetch(request).await?;
        let answer = serde_json::from_slice(&body).map_err(|source| self.unreadable(at, status, source))?;
        self.endpoints().prefer(at);
        Ok(answer)
    }

    /// The part of [`send`](Self::send) that is the same for all types. Boxed, because the compiler would otherwise
    /// generate its code again in each program that uses this crate.
    fn fetch<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<(usize, WholeBody), Error>> {
        Box::pin(self.find_endpoint::<WholeBody>(request, request.lane))
    }

    fn unreadable(&self, endpoint: usize, status: StatusCode, source: serde_json::Error) -> Error {
        Error::Answer { endpoint: self.endpoint(endpoint).to_string(), status: status.as_u16(), source }
    }

    /// Opens a stream with the same retries as [`send`](Self::send), and returns the index of its endpoint.
    pub(crate) async fn open(&self, request: &Request) -> Result<(usize, Response), Error> {
        let (at, response) = self.find_endpoint::<Response>(request, Lane::Streams).await?;
        self.endpoints().prefer(at);
        Ok((at, response))
    }

    /// Returns the first response, and the index of its endpoint.
    async fn find_endpoint<A: ResponseKind>(&self, request: &Request, lane: Lane) -> Result<(usize, A), Error> {
        let deadline = Instant::now() + self.timeout();
        let left = || deadline.saturating_duration_since(Instant::now());
        let mut pause = PAUSE_MIN;
        let mut failures = FailedAttempts::default();
        let Ok(_turn) = tokio::time::timeout_at(deadline, self.turns().take(lane)).await else {
            return Err(failures.into_error(self));
        };
        let mut own_write = self.own_write_for(request);
        loop {
            let can_find_others = match self.find_nodes(left()).await {
                Ok(can_find_others) => can_find_others,
                Err(error) => {
                    failures.add(error);
                    return Err(failures.into_error(self));
                }
            };
            let (mut reached_any, mut is_behind, endpoints) = (false, false, self.endpoints().in_order());
            for (step, &at) in endpoints.iter().enumerate() {
                // If the request may be repeated, a node that hangs uses up only its share of the time.
                let part = left() / u32::try_from(endpoints.len() - step).unwrap_or(u32::MAX);
                let share = match request.repeat {
                    Repeat::Safe => part,
                    Repeat::IfNotApplied => left(),
                };
                // The node could not answer in time. So the outcome, which is known now, would be unknown.
                let is_too_late = request.repeat == Repeat::IfNotApplied && failures.any() && share < RESPONSE_TIME;
                if share.is_zero() || is_too_late {
                    break;
                }
                match self.attempt::<A>(&self.endpoint(at), request, own_write, share, part).await {
                    Ok(answer) => return Ok((at, answer)),
                    Err(Failure { error, unsent }) => {
                        reached_any |= !unsent;
                        is_behind |= error.code() == Some(REVISION_NOT_REACHED);
                        let repeatable = request.repeat == Repeat::Safe || !error.may_have_been_applied();
                        if !(repeatable && may_succeed_elsewhere(&error)) {
                            return Err(error.after_unknown_outcome(failures.outcome_unknown));
                        }
                        tracing::debug!(%error, "trying the next endpoint");
                        failures.add(error);
                    }
                }
            }
            if is_behind && let Some(write) = own_write.take() {
                self.own_writes().forget(write);
                continue;
            }
            if left() < PAUSE_MIN || !(reached_any || can_find_others) {
                return Err(failures.into_error(self));
            }
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..=1.0)).min(left() / 2)).await;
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
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        self.find_nodes(timeout).await?;
        let (own_write, endpoint) = (self.own_write_for(request), self.endpoint(endpoint));
        let mut opened = self.attempt::<Response>(&endpoint, request, own_write, left(), left()).await;
        let is_behind = opened.as_ref().is_err_and(|failure| failure.error.code() == Some(REVISION_NOT_REACHED));
        if is_behind && let Some(write) = own_write {
            self.own_writes().forget(write);
            opened = self.attempt::<Response>(&endpoint, request, None, left(), left()).await;
        }
        opened.map_err(|failure| failure.error)
    }

    fn own_write_for(&self, request: &Request) -> Option<OwnWrite> {
        self.own_writes().last().filter(|_| request.after_own_writes)
    }

    /// Tries one endpoint. Waits up to `lookup_timeout` if its host name was never resolved.
    async fn attempt<A: ResponseKind>(
        &self,
        endpoint: &Url,
        request: &Request,
        own_write: Option<OwnWrite>,
        timeout: Duration,
        lookup_timeout: Duration,
    ) -> Result<A, Failure> {
        let started = Instant::now();
        if tokio::time::timeout(lookup_timeout, self.find_host(endpoint)).await.is_err() {
            let error = timed_out(endpoint, lookup_timeout, false);
            return Err(Failure { error, unsent: true });
        }
        let left = || timeout.saturating_sub(started.elapsed());
        let mut result = self.exchange::<A>(endpoint, request, own_write, left()).await;
        let refused = own_write.zip(result.as_ref().err());
        let instead = refused.and_then(|(write, failure)| self.own_writes().after_refusal(write, &failure.error));
        if let Some(instead) = instead {
            result = self.exchange::<A>(endpoint, request, instead, left()).await;
        }
        self.endpoints().count_connection(!result.as_ref().is_err_and(|failure| failure.unsent));
        result
    }

    /// Sends the request with the current token, and once more if that was replaced meanwhile. A node applies no
    /// request whose token it refuses.
    async fn exchange<A: ResponseKind>(
        &self,
        endpoint: &Url,
        request: &Request,
        own_write: Option<OwnWrite>,
        timeout: Duration,
    ) -> Result<A, Failure> {
        let started = Instant::now();
        let send = |token: Option<Arc<str>>| {
            let left = timeout.saturating_sub(started.elapsed());
            let built = self.build_request(endpoint, request, own_write, left);
            A::attempt(self, endpoint, request, token.into_iter().fold(built, RequestBuilder::bearer_auth), left)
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
        timeout: Duration,
    ) -> RequestBuilder {
        let mut url = request.url(endpoint);
        // The node gets less time, so that its own timeout response arrives before ours.
        let mut node_timeout = timeout - (timeout / 10).max(RESPONSE_TIME.min(timeout / 2));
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

/// A kind of response that a request can wait for.
trait ResponseKind: Sized {
    /// Sends the request to one endpoint.
    fn attempt(
        client: &Client,
        endpoint: &Url,
        request: &Request,
        built: RequestBuilder,
        timeout: Duration,
    ) -> impl Future<Output = Result<Self, Failure>> + Send;
}

/// A response that is read completely.
struct WholeBody {
    status: StatusCode,
    body: Bytes,
}

impl ResponseKind for WholeBody {
    async fn attempt(
        client: &Client,
        endpoint: &Url,
        request: &Request,
        built: RequestBuilder,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let in_vain = |source| transport_failure(endpoint, timeout, source);
        let response = built.timeout(timeout).send().await.map_err(in_vain)?;
        let status = response.status();
        client.own_writes().note(response.headers(), request.is_write && status.is_success());
        let cluster = response.headers().get(CLUSTER).cloned();
        let is_compressed = compression::is_compressed(response.headers());
        let body = response.bytes().await.map_err(in_vain)?;
        let body = if is_compressed { compression::decompress(&body) } else { Ok(body) };
        if !status.is_success() {
            // The status says enough to try another node.
            return Err(refused(status, &body.unwrap_or_default()));
        }
        let body = body.map_err(|source| undecodable(endpoint, status, &source))?;
        // Reads grant no lease.
        if let Some(granting) = client.granting_cluster().filter(|_| request.method != Method::GET) {
            granting.learn(cluster.as_ref());
        }
        Ok(Self { status, body })
    }
}

/// A response whose body is a stream, of events if the request accepts these. Reading the body has no timeout here.
impl ResponseKind for Response {
    async fn attempt(
        _client: &Client,
        endpoint: &Url,
        request: &Request,
        built: RequestBuilder,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let in_vain = |source| transport_failure(endpoint, timeout, source);
        let opened = async {
            let response = built.send().await.map_err(in_vain)?;
            let status = response.status();
            if !status.is_success() {
                return Err(refused(status, &response.bytes().await.map_err(in_vain)?));
            }
            let events_wanted = request.headers.get(ACCEPT).is_some_and(|wanted| wanted == EVENT_STREAM);
            let media_type = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
            if events_wanted && !media_type.starts_with(EVENT_STREAM.as_bytes()) {
                let error = Error::Watch { endpoint: endpoint.to_string(), source: WatchFault::NoStream };
                return Err(Failure { error, unsent: false });
            }
            Ok(response)
        };
        match tokio::time::timeout(timeout, opened).await {
            Ok(opened) => opened,
            Err(_) => Err(Failure { error: timed_out(endpoint, timeout, true), unsent: false }),
        }
    }
}

fn transport_failure(endpoint: &Url, timeout: Duration, source: reqwest::Error) -> Failure {
    let unsent = source.is_connect();
    let error = if source.is_timeout() && !unsent {
        timed_out(endpoint, timeout, true)
    } else {
        Error::Unreachable {
            endpoint: endpoint.to_string(),
            may_have_been_applied: !unsent,
            source: source.without_url(),
        }
    };
    Failure { error, unsent }
}

fn timed_out(endpoint: &Url, timeout: Duration, may_have_been_applied: bool) -> Error {
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    Error::Timeout { endpoint: endpoint.to_string(), timeout_ms, may_have_been_applied }
}

fn undecodable(endpoint: &Url, status: StatusCode, source: &std::io::Error) -> Failure {
    let source = serde::de::Error::custom(format_args!("decompress the body: {source}"));
    let error = Error::Answer { endpoint: endpoint.to_string(), status: status.as_u16(), source };
    Failure { error, unsent: false }
}

fn refused(status: StatusCode, body: &[u8]) -> Failure {
    let error = Error::Refused { status: status.as_u16(), problem: Box::new(problem(status, body)) };
    Failure { error, unsent: false }
}

/// The problem in a node's response. If something else responded, a problem that describes the status.
fn problem(status: StatusCode, body: &[u8]) -> Problem {
    serde_json::from_slice(body).unwrap_or_else(|_| Problem {
        status: status.as_u16(),
        title: status.canonical_reason().unwrap_or("unknown status").to_owned(),
        code: NOT_FROM_NODE.to_owned(),
        ..Problem::default()
    })
}

/// Returns why a node is not ready: the failed checks, if the response lists them.
pub(crate) async fn unready(response: Response) -> String {
    let status = response.status();
    let body = response.bytes().await.unwrap_or_default();
    let failed: Vec<_> = problem(status, &body).errors.into_iter().map(|check| check.message).collect();
    match failed.is_empty() {
        true => format!("answers {status}"),
        false => format!("answers {status}: {}", failed.join("; ")),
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
        Error::Watch { source: WatchFault::NoStream, .. } => true,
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
    use crate::client::CONNECT_TIMEOUT;

    #[tokio::test]
    async fn request_waits_for_lookups_slower_than_the_connect_timeout() {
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
        assert!(tokio::time::timeout(CONNECT_TIMEOUT * 11 / 10, &mut asked).await.is_err(), "it still waits");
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
