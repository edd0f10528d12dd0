//! Reads what running agents say about themselves: the tools of an MCP server, and the card of an A2A agent.
//!
//! It opens no connection and knows no registration. The caller supplies [`Http`], and limits the time.
//!
//! - All requests go to one server. A redirect to another scheme, host or port is an error.
//! - It calls no tool, and answers no request of the server.
//! - Errors contain no text from the server.
//!
//! Read in this order: `card`, `mcp`, `session`, `exchange`, `message`, `follow`, `name`.

mod card;
mod exchange;
mod follow;
mod mcp;
mod message;
mod name;
mod session;

use std::io;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use http::header::{ACCEPT, LOCATION};
use http::uri::InvalidUri;
use http::{HeaderValue, Method, Request, Response};
use url::{Position, Url};

pub use card::{FoundCard, NoCard, agent_address, card_content, read_card};
pub use follow::{Sessions, Visit};
pub use mcp::{McpServer, Transport, read_server};
pub use message::{DOCUMENT_VALUES_MAX, is_huge_document};
pub use name::{is_server_name, service_name};

/// As many as a health check follows.
const REDIRECTS_MAX: usize = 10;

pub type Body = BoxStream<'static, io::Result<Bytes>>;

pub type ConnectionError = Box<dyn std::error::Error + Send + Sync>;

/// Sends requests to one server. Their URIs have only a path and a query.
pub trait Http: Send + Sync {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, ConnectionError>>;

    /// Runs work that parses a text of so many bytes. A caller with urgent tasks moves it to another thread.
    fn parse(&self, _bytes: usize, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'_, Result<(), ConnectionError>> {
        work();
        Box::pin(async { Ok(()) })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// As [`Http`] returned it.
    #[error(transparent)]
    Connection(ConnectionError),
    #[error("HTTP code {0}")]
    Status(u16),
    #[error("JSON-RPC error {0}")]
    Rpc(i32),
    #[error("too many redirects")]
    Redirects,
    /// The answer broke off, or is of another protocol.
    #[error("no valid answer")]
    NoAnswer,
    #[error("the answer has no valid card or list of tools")]
    Unusable,
    #[error("the document is too large")]
    TooLarge,
}

impl ReadError {
    /// Whether the server runs, and may just not know this request.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Status(400 | 404 | 405) | Self::Rpc(_) | Self::Unusable)
    }
}

fn request(method: Method, accept: &'static str) -> Request<Bytes> {
    let mut request = Request::default();
    *request.method_mut() = method;
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static(accept));
    request
}

/// Follows redirects within the origin, with the same method and body. `url` becomes the one that has answered.
async fn send(http: &dyn Http, url: &mut Url, mut request: Request<Bytes>) -> Result<Response<Body>, ReadError> {
    for _ in 0..=REDIRECTS_MAX {
        let uri = url[Position::BeforePath..Position::AfterQuery].parse();
        *request.uri_mut() = uri.map_err(|error: InvalidUri| ReadError::Connection(error.into()))?;
        let response = http.send(request.clone()).await.map_err(ReadError::Connection)?;
        let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
        match location.and_then(|location| url.join(location.to_str().ok()?).ok()) {
            Some(next) if next.origin() == url.origin() => *url = next,
            _ => return Ok(response),
        }
    }
    Err(ReadError::Redirects)
}

async fn parse<T: Send + 'static>(
    http: &dyn Http,
    text: Vec<u8>,
    work: impl FnOnce(Vec<u8>) -> T + Send + 'static,
) -> Result<T, ReadError> {
    let (result, parsed) = tokio::sync::oneshot::channel();
    http.parse(text.len(), Box::new(move || drop(result.send(work(text))))).await.map_err(ReadError::Connection)?;
    parsed.await.map_err(|error| ReadError::Connection(error.into()))
}

async fn collect(mut body: Body, bytes_max: usize) -> Result<Vec<u8>, ReadError> {
    let mut text = Vec::new();
    while let Some(chunk) = body.next().await {
        text.extend_from_slice(&chunk.map_err(|_| ReadError::NoAnswer)?);
        if text.len() > bytes_max {
            return Err(ReadError::TooLarge);
        }
    }
    Ok(text)
}
