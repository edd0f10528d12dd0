//! Reads what running agents say about themselves: the tools of an MCP server, and the card of an A2A agent.
//!
//! It opens no connection and knows no registration. The caller supplies [`Http`], and limits the time.
//!
//! - All requests go to one server, and no redirect is followed.
//! - It calls no tool, and answers no request of the server.
//! - Errors contain no text from the server.
//!
//! Read in this order: `card`, `mcp`, `exchange`, `message`.

mod card;
mod exchange;
mod mcp;
mod message;

use std::io;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use http::{Method, Request, Response};
use url::{Position, Url};

pub use card::{FoundCard, NoCard, agent_address, card_content, read_card};
pub use mcp::{McpServer, Transport, read_server};
pub use message::is_huge_tool;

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
    /// The answer broke off, or is of another protocol.
    #[error("no valid answer")]
    NoAnswer,
    #[error("the answer has no valid card or list of tools")]
    Unusable,
    #[error("the document is too large")]
    TooLarge,
}

fn request(method: Method, url: &Url, accept: &'static str) -> Result<Request<Bytes>, ReadError> {
    let request = Request::builder().method(method).uri(&url[Position::BeforePath..Position::AfterQuery]);
    let request = request.header(http::header::ACCEPT, accept).body(Bytes::new());
    request.map_err(|error| ReadError::Connection(error.into()))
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
