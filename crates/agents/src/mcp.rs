//! Starts a session with an MCP server, lists its tools, and ends the session.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rmcp::model::{ClientCapabilities, ClientConfig, Implementation, PaginatedRequestParams, ProtocolVersion};
use rmcp::service::{ClientLifecycleMode, ClientServiceExt};
use rmcp::transport::streamable_http_client::{StreamableHttpClientTransport, StreamableHttpClientTransportConfig};
use rmcp::{Peer, RoleClient};
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::exchange::Exchange;
use crate::{Http, ReadError};

/// Ends a list whose cursors go round in a circle.
const PAGES_MAX: usize = 256;

/// After this time, rmcp ends the session in the background.
const CLOSE_WAIT: Duration = Duration::from_millis(500);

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
#[derive(Debug)]
pub struct McpServer {
    pub transport: Transport,
    pub name: String,
    pub title: String,
    pub version: String,
    /// Or else its instructions.
    pub description: String,
    /// The JSON of each tool, which takes a tenth of the memory of a parsed one.
    pub tools: Vec<String>,
}

/// Without a transport, it tries both.
pub fn read_server(
    http: Arc<dyn Http>,
    url: &Url,
    transport: Option<Transport>,
) -> BoxFuture<'_, Result<McpServer, ReadError>> {
    // Boxed, so that only this crate compiles rmcp's client.
    Box::pin(async move {
        let first = transport.unwrap_or(Transport::StreamableHttp);
        let error = match read(http.clone(), url, first, ClientLifecycleMode::Initialize).await {
            Ok(server) => return Ok(server),
            Err(error) => error,
        };
        let is_refused = matches!(error, ReadError::Status(400 | 404 | 405));
        // Since 2026-07-28, a server need not know `initialize`.
        let discover = ClientLifecycleMode::Discover { preferred_versions: vec![ProtocolVersion::LATEST] };
        if first == Transport::StreamableHttp
            && (is_refused || matches!(error, ReadError::Unusable))
            && let Ok(server) = read(http.clone(), url, first, discover).await
        {
            return Ok(server);
        }
        if is_refused && transport.is_none() {
            return read(http, url, Transport::Sse, ClientLifecycleMode::Initialize).await.map_err(|_| error);
        }
        Err(error)
    })
}

async fn read(
    http: Arc<dyn Http>,
    url: &Url,
    transport: Transport,
    lifecycle: ClientLifecycleMode,
) -> Result<McpServer, ReadError> {
    let ended = CancellationToken::new();
    let _end = ended.clone().drop_guard();
    let exchange = Exchange::open(http, url, transport, ended).await?;
    let config = StreamableHttpClientTransportConfig::with_uri(url.as_str());
    let channel = StreamableHttpClientTransport::with_client(exchange.clone(), config);
    let program = Implementation::new("rollcall", env!("CARGO_PKG_VERSION"));
    let client = ClientConfig::new(ClientCapabilities::default(), program)
        .with_protocol_version(ProtocolVersion::LATEST_WITH_INITIALIZE);
    let session = client.serve_with_lifecycle(channel, lifecycle).await.map_err(|_| exchange.cause())?;
    let info = session.peer_info().ok_or(ReadError::Unusable)?;
    let tools = match list_tools(session.peer(), &exchange).await {
        // Some servers have tools without announcing them, so all are asked.
        Err(ReadError::Unusable | ReadError::Status(400 | 404)) if info.capabilities.tools.is_none() => {
            Ok(Vec::new())
        }
        tools => tools,
    };
    let _ = tokio::time::timeout(CLOSE_WAIT, session.cancel()).await;
    let server = info.server_info.clone().unwrap_or_else(|| Implementation::new("", ""));
    let description = server.description.filter(|text| !text.is_empty()).or_else(|| info.instructions.clone());
    Ok(McpServer {
        transport,
        name: server.name,
        title: server.title.unwrap_or_default(),
        version: server.version,
        description: description.unwrap_or_default(),
        tools: tools?,
    })
}

async fn list_tools(server: &Peer<RoleClient>, exchange: &Exchange) -> Result<Vec<String>, ReadError> {
    let (mut tools, mut cursor) = (Vec::new(), None);
    for _ in 0..PAGES_MAX {
        let page = server.list_tools(Some(PaginatedRequestParams::default().with_cursor(cursor))).await;
        let page = page.map_err(|_| exchange.cause())?;
        tools.extend(exchange.take_tools());
        cursor = page.next_cursor.filter(|cursor| !cursor.is_empty());
        if cursor.is_none() {
            return Ok(tools);
        }
    }
    Err(ReadError::TooLarge)
}
