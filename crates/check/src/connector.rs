//! Requests to servers that clients refer to. The node connects as for a check: only to an allowed address, and without
//! a proxy.

use std::{fmt, io};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rollcall_limiter::Priority;
use rollcall_registry::TenantId;
use tokio_util::task::AbortOnDropHandle;

use crate::dial::{Dialer, ResolvedTarget};
use crate::finding::{Failure, Fault, Obstacle};
use crate::headers::ProbeHeaders;
use crate::plan::{Options, Target, TargetError};

const AGENT: &str = concat!("rollcall/", env!("CARGO_PKG_VERSION"));

/// Limits the headers, and what a connection reads ahead while its caller waits for room.
const BUFFER_BYTES_MAX: usize = 32 << 10;

/// Why a server was not read. Its text contains nothing from that server, and no address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    #[error("the URL {0}")]
    Url(#[from] TargetError),
    #[error("the nodes fetch nothing: their setting `checks` is off")]
    Off,
    /// The node's log has the reason. A client must not learn which names and addresses exist in private networks.
    #[error("the nodes cannot connect to this URL")]
    NotConnected,
    #[error("the nodes cannot connect to this URL; with headers, their setting check_allow must name its address")]
    NotConnectedWithHeaders,
    #[error(transparent)]
    Faulty(#[from] RequestError),
}

/// A request got no usable answer. The text is that of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestError(pub Failure);

impl RequestError {
    pub const NO_ANSWER: Self = Self(Failure::Fault(Fault::NoAnswer));
    pub const TOO_LARGE: Self = Self(Failure::Fault(Fault::TooLarge));
    pub const UNUSABLE: Self = Self(Failure::Fault(Fault::Unusable));
    /// It says nothing about the server.
    pub const BUSY: Self = Self(Failure::Obstacle(Obstacle::Exhausted));

    pub fn http_code(code: u16) -> Self {
        Self(Fault::HttpCode(code).into())
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Failure::Fault(fault @ Fault::HttpCode(300..=399)) => {
                write!(f, "{fault}, and nodes follow no redirect to another scheme, host or port")
            }
            Failure::Fault(fault @ Fault::HttpCode(401)) => {
                write!(f, "{fault}, so it needs `headers` with valid credentials")
            }
            Failure::Fault(fault) => write!(f, "{fault}"),
            Failure::Obstacle(Obstacle::Exhausted) => f.write_str("too many reads of agents are in progress"),
            Failure::Obstacle(obstacle @ Obstacle::NoNameServer) => f.write_str(obstacle.reason()),
            Failure::Obstacle(obstacle) => write!(f, "{}", Fault::Blocked(obstacle.verdict())),
        }
    }
}

impl std::error::Error for RequestError {}

/// Reaches one server, at addresses that the node has resolved and judged once.
pub struct Connector {
    pub resolved: ResolvedTarget<'static>,
    authority: HeaderValue,
}

impl Connector {
    /// Sends a request on a new connection. The caller must limit how much of the body it reads.
    pub async fn send(
        &self,
        mut request: Request<Bytes>,
    ) -> Result<Response<BoxStream<'static, io::Result<Bytes>>>, RequestError> {
        let stream = self.resolved.connect(b"http/1.1").await.map_err(RequestError)?;
        let handshake = http1::Builder::new().max_buf_size(BUFFER_BYTES_MAX).handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.map_err(|_| RequestError::NO_ANSWER)?;
        let connection = AbortOnDropHandle::new(tokio::spawn(connection));
        // As in a check, the client's headers replace these two. Those of the protocol replace the client's.
        let mut headers = self.resolved.options.headers.to_map();
        headers.entry(HOST).or_insert(self.authority.clone());
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        headers.extend(std::mem::take(request.headers_mut()));
        *request.headers_mut() = headers;
        let response = sender.send_request(request.map(Full::new)).await.map_err(|_| RequestError::NO_ANSWER)?;
        let read = move |chunk: hyper::Result<Bytes>| {
            let _lives_as_long_as_the_body = &connection;
            chunk.map_err(io::Error::other)
        };
        Ok(response.map(|body| body.into_data_stream().map(read).boxed()))
    }
}

impl Dialer {
    pub async fn connector(
        &self,
        tenant: &TenantId,
        priority: Priority,
        to: &Target,
        headers: ProbeHeaders,
        timeout_ms: u32,
    ) -> Result<Connector, Failure> {
        let options = Options { headers, ..Options::default() };
        let resolved = self.prepare(tenant, priority, to, &options, timeout_ms).await?.into_owned();
        Ok(Connector { resolved, authority: to.authority.parse().map_err(|_| Fault::Unreachable)? })
    }
}
