//! Starts a session with an MCP server, lists its tools, and ends the session.

use url::Url;

use crate::exchange::Exchange;
use crate::session::Session;
use crate::{Http, ReadError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    StreamableHttp,
    /// That of MCP 2024-11-05.
    Sse,
}

impl Transport {
    /// As in a `server.json`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::StreamableHttp => "streamable-http",
            Self::Sse => "sse",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::StreamableHttp, Self::Sse].into_iter().find(|transport| transport.as_str() == text)
    }
}

/// What a server says about itself. A text is empty if the server has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct McpServer {
    pub transport: Transport,
    pub name: String,
    pub title: String,
    pub version: String,
    /// Or else its instructions.
    pub description: String,
    /// The JSON of each tool, which takes a tenth of the memory of a parsed one. Empty for an invalid tool.
    pub tools: Vec<String>,
}

/// Without a transport, it tries both.
pub async fn read_server(http: &dyn Http, url: &Url, transport: Option<Transport>) -> Result<McpServer, ReadError> {
    let mut exchange = Exchange::new(http, url);
    let mut session = Session::open(&mut exchange, transport).await?;
    let listed = session.list(&mut exchange).await;
    session.end(&mut exchange).await;
    Ok(listed?.0)
}
