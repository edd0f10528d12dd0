//! Reads the response of one endpoint.

use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Response, StatusCode, Url};
use rollcall_api::header::{CLUSTER, NODE};
use rollcall_api::{Problem, WriteOutcome};
use serde::de::DeserializeOwned;

use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::error::{Error, WatchFault};
use crate::request::{EVENT_STREAM, NOT_FROM_NODE, Request};
use crate::staleness::Shown;
use crate::{body, compression};

/// How a peer port begins its answer to HTTP.
const PEER_PORT: &[u8] = b"This is the peer port";

/// A node takes 64 KiB for the URL and the headers together. The HTTP library cannot even send a longer URL.
const URL_BYTES_MAX: usize = 65_000;

/// More than any route of a node takes. A node discards so much before it answers 413. With a longer body, it would close
/// the connection, and the client would see only that.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// The result of one attempt.
pub(crate) struct Reply<A> {
    pub(crate) at: Endpoint,
    pub(crate) took: Duration,
    /// The cluster that the response named, and its list of members.
    pub(crate) cluster: Option<HeaderValue>,
    pub(crate) members: Option<HeaderValue>,
    pub(crate) result: Result<A, Failure>,
}

impl<A: ResponseKind> Reply<A> {
    /// None unless this answers a read. "Not found" is an answer too.
    pub(crate) fn shown(&self) -> Option<Shown> {
        self.result.as_ref().map_or_else(|failure| failure.shown.as_deref().cloned(), A::shown)
    }

    /// The code of a refusal.
    pub(crate) fn code(&self) -> Option<&str> {
        self.result.as_ref().err()?.error.code()
    }

    /// Marks a refusal if another attempt at the same write may have been applied.
    pub(crate) fn after_unknown_outcome(self, is_unknown: bool) -> Self {
        let mark = |failure: Failure| Failure { error: failure.error.after_unknown_outcome(is_unknown), ..failure };
        Self { result: self.result.map_err(mark), ..self }
    }

    pub(crate) fn into_result(self) -> Result<(Endpoint, A), Error> {
        self.result.map(|answer| (self.at, answer)).map_err(|failure| failure.error)
    }
}

impl Reply<WholeBody> {
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T, Error> {
        let (at, WholeBody { status, body, .. }) = self.into_result()?;
        serde_json::from_slice(&body).map_err(|source| unreadable(at.url(), status, source))
    }
}

/// Why one attempt at one endpoint failed.
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// Whether no node can have received the request.
    pub(crate) unsent: bool,
    /// Whether the response is from a proxy, another program or another cluster. The next endpoint may answer, but this
    /// one is not worth another round.
    pub(crate) is_foreign: bool,
    /// The state in which a read found nothing.
    shown: Option<Box<Shown>>,
}

impl Failure {
    fn sent(error: Error) -> Self {
        Self { error, unsent: false, is_foreign: false, shown: None }
    }

    /// A refusal that this client words itself.
    fn worded(status: StatusCode, code: &str, detail: String, outcome: WriteOutcome) -> Self {
        let problem = Problem { code: code.to_owned(), detail, outcome: Some(outcome), ..problem(status, &[]) };
        Self::sent(Error::Refused { status: status.as_u16(), problem: Box::new(problem) })
    }

    /// The refusal of a request that no node would read to its end.
    pub(crate) fn if_oversized(request: &Request, endpoint: &Url) -> Option<Self> {
        let body_bytes = request.body.as_ref().map_or(0, Bytes::len);
        if body_bytes > REQUEST_BYTES_MAX {
            let limit_mib = REQUEST_BYTES_MAX >> 20;
            let detail = format!(
                "the request has {body_bytes} bytes, but this client sends at most {limit_mib} MiB, and a node takes less"
            );
            let status = StatusCode::PAYLOAD_TOO_LARGE;
            return Some(Self::worded(status, "body_too_large", detail, WriteOutcome::NotApplied));
        }
        (request.url(endpoint).as_str().len() > URL_BYTES_MAX).then(|| Self::uri_too_long(StatusCode::URI_TOO_LONG))
    }

    fn uri_too_long(status: StatusCode) -> Self {
        let detail = "the request's URL and headers are too long: a node takes 64 KiB, and a proxy may take less; use \
                      fewer or shorter filters";
        Self::worded(status, "uri_too_long", detail.to_owned(), WriteOutcome::NotApplied)
    }

    pub(crate) fn foreign(self) -> Self {
        Self { is_foreign: true, shown: None, ..self }
    }

    /// A member's address that is of no use to this client.
    pub(crate) fn stranger(endpoint: &Endpoint, reason: &str) -> Self {
        let detail = format!("{endpoint} {reason}");
        Self::worded(StatusCode::BAD_GATEWAY, NOT_FROM_NODE, detail, WriteOutcome::NotApplied).foreign()
    }

    /// A resume point of one cluster means nothing in another.
    pub(crate) fn other_history(endpoint: &Endpoint) -> Self {
        let detail = format!("{endpoint} leads to another cluster");
        Self::worded(StatusCode::GONE, "revision_compacted", detail, WriteOutcome::NotApplied)
    }

    /// What a proxy without a node should have answered. No caller then takes its 404 or 403 for that of the registry.
    pub(crate) fn into_bad_gateway(self, endpoint: &Endpoint) -> Self {
        let (Error::Refused { status, .. } | Error::Answer { status, .. }) = self.error else { return self };
        let outcome =
            if self.error.may_have_been_applied() { WriteOutcome::Unknown } else { WriteOutcome::NotApplied };
        let detail = format!("{endpoint} answers with status {status}, but not like a node of Rollcall");
        Self::worded(StatusCode::BAD_GATEWAY, NOT_FROM_NODE, detail, outcome)
    }
}

/// A kind of response that a request can wait for.
pub(crate) trait ResponseKind: Sized + Send + 'static {
    /// Reads as much as the request waits for.
    fn read(
        client: &Client,
        endpoint: &Url,
        request: &Request,
        response: Response,
    ) -> impl Future<Output = Result<Self, Failure>> + Send;

    fn shown(&self) -> Option<Shown>;
}

/// A response that is read completely.
pub(crate) struct WholeBody {
    status: StatusCode,
    body: Bytes,
    shown: Option<Shown>,
}

impl ResponseKind for WholeBody {
    async fn read(client: &Client, endpoint: &Url, request: &Request, response: Response) -> Result<Self, Failure> {
        let (status, shown) = (response.status(), Shown::of(response.headers()));
        client.own_writes().note(response.headers(), request.is_write && status.is_success());
        let cluster = response.headers().get(CLUSTER).cloned();
        let names_node = response.headers().contains_key(NODE);
        let is_compressed = compression::is_compressed(response.headers());
        let body = body::read(response).await.map_err(|source| transport_failure(endpoint, source))?;
        let body = if is_compressed { body.and_then(|body| compression::decompress(&body)) } else { body };
        if !status.is_success() {
            // The status says enough to try another node.
            let failure = refused(status, &body.unwrap_or_default());
            let shown = shown.filter(|_| status == StatusCode::NOT_FOUND && !failure.is_foreign).map(Box::new);
            return Err(Failure { shown, ..failure });
        }
        let body = body.map_err(|source| Failure::sent(undecodable(endpoint, status, &source)))?;
        // A node's header spares parsing the body twice. Its absence says nothing, because a proxy may drop it.
        if !(names_node && body.starts_with(b"{")) {
            (request.check_body)(&body)
                .map_err(|source| Failure::sent(unreadable(endpoint, status, source)).foreign())?;
        }
        // Reads grant no lease.
        if let Some(granting) = client.granting_cluster().filter(|_| request.method != Method::GET) {
            granting.learn(cluster.as_ref());
        }
        Ok(Self { status, body, shown })
    }

    fn shown(&self) -> Option<Shown> {
        self.shown.clone()
    }
}

/// A response whose body is a stream, of events if the request accepts these. Reading the body has no timeout here.
impl ResponseKind for Response {
    async fn read(_client: &Client, endpoint: &Url, request: &Request, response: Response) -> Result<Self, Failure> {
        let status = response.status();
        if !status.is_success() {
            let body = body::read(response).await.map_err(|source| transport_failure(endpoint, source))?;
            return Err(refused(status, &body.unwrap_or_default()));
        }
        let fault = |source| Failure::sent(Error::Watch { endpoint: endpoint.to_string(), source });
        let media_type = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
        if request.wants_events() && !media_type.starts_with(EVENT_STREAM.as_bytes()) {
            return Err(fault(WatchFault::NoStream));
        }
        if media_type.starts_with(b"text/html") {
            let source = serde::de::Error::custom("it is a web page");
            return Err(Failure::sent(unreadable(endpoint, status, source)).foreign());
        }
        if response.shown().zip(request.floor.as_ref()).is_some_and(|(shown, floor)| shown.is_behind(floor)) {
            return Err(fault(WatchFault::Behind));
        }
        Ok(response)
    }

    fn shown(&self) -> Option<Shown> {
        Shown::of(self.headers())
    }
}

pub(crate) fn transport_failure(endpoint: &Url, source: reqwest::Error) -> Failure {
    unreached(endpoint, source.is_connect(), source)
}

/// For what fails before the request itself is sent.
pub(crate) fn unsent(endpoint: &Url, source: reqwest::Error) -> Failure {
    unreached(endpoint, true, source)
}

fn unreached(endpoint: &Url, unsent: bool, source: reqwest::Error) -> Failure {
    let (endpoint, source) = (endpoint.to_string(), source.without_url());
    Failure { unsent, ..Failure::sent(Error::Unreachable { endpoint, may_have_been_applied: !unsent, source }) }
}

pub(crate) fn timed_out(endpoint: &Url, timeout: Duration, may_have_been_applied: bool) -> Failure {
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let error = Error::Timeout { endpoint: endpoint.to_string(), timeout_ms, may_have_been_applied };
    Failure { unsent: !may_have_been_applied, ..Failure::sent(error) }
}

/// For a body that is too long, or that cannot be decompressed.
pub(crate) fn undecodable(endpoint: &Url, status: StatusCode, source: &std::io::Error) -> Error {
    unreadable(endpoint, status, serde::de::Error::custom(source))
}

fn unreadable(endpoint: &Url, status: StatusCode, source: serde_json::Error) -> Error {
    Error::Answer { endpoint: endpoint.to_string(), status: status.as_u16(), source }
}

fn refused(status: StatusCode, body: &[u8]) -> Failure {
    // A node sends these before it has read the request, so they have no problem document.
    if matches!(status, StatusCode::URI_TOO_LONG | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE) {
        return Failure::uri_too_long(status);
    }
    let error = Error::Refused { status: status.as_u16(), problem: Box::new(problem(status, body)) };
    // With these, a proxy says what a node would: the request is too large, or it should be repeated.
    let is_foreign = error.code() == Some(NOT_FROM_NODE) && !matches!(status.as_u16(), 413 | 502..=504);
    Failure { is_foreign, ..Failure::sent(error) }
}

/// The problem in a node's response. If something else responded, a problem that describes the status.
fn problem(status: StatusCode, body: &[u8]) -> Problem {
    serde_json::from_slice(body).unwrap_or_else(|_| Problem {
        detail: if body.starts_with(PEER_PORT) { "this is the peer port of a node" } else { "" }.to_owned(),
        status: status.as_u16(),
        title: status.canonical_reason().unwrap_or("unknown status").to_owned(),
        code: NOT_FROM_NODE.to_owned(),
        ..Problem::default()
    })
}
