//! The requests of one session with an MCP server. Between them, a session is only data: it has no task and no
//! connection.

use std::collections::HashSet;
use std::time::Duration;

use http::{HeaderMap, HeaderValue};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::exchange::{Exchange, SESSION};
use crate::message::{Answer, TOOLS_MAX};
use crate::{McpServer, ReadError, Transport};

/// The first version of MCP without `initialize`, `ping` and sessions at the server, and the one before it.
const STATELESS_VERSION: &str = "2026-07-28";
const HANDSHAKE_VERSION: &str = "2025-11-25";

const DISCOVER: &str = "server/discover";
const INITIALIZE: &str = "initialize";
const METHOD_NOT_FOUND: i32 = -32_601;
const INTERNAL_ERROR: i32 = -32_603;

/// Ends a list that has ever new cursors.
const PAGES_MAX: usize = 256;

/// Of each text that a session keeps. A registration takes at most half as much.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// Some older servers never answer a method that they do not know.
const DISCOVER_WAIT: Duration = Duration::from_millis(1_500);

/// The server has got the request by then, and its answer changes nothing.
const END_WAIT: Duration = Duration::from_millis(500);

/// Leaves a check the time for a new session.
const PING_WAIT: Duration = Duration::from_secs(3);

/// What working servers answer to a ping. Broken ones can answer so too, except for the first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pong {
    Proper,
    Status(u16),
    Rpc(i32),
    Empty,
}

pub(crate) struct Session {
    /// Without its tools.
    server: McpServer,
    pub(crate) announces_tools: bool,
    /// None before the handshake.
    version: Option<HeaderValue>,
    id: Option<HeaderValue>,
    requests: u64,
    pub(crate) opened_at: Instant,
}

impl Session {
    /// Without a transport, it tries both. The handshake comes first, because some older servers crash at a method
    /// that they do not know.
    pub(crate) async fn open(exchange: &mut Exchange<'_>, transport: Option<Transport>) -> Result<Self, ReadError> {
        if transport == Some(Transport::Sse) {
            return Self::initialize(exchange, Transport::Sse).await;
        }
        let error = match Self::initialize(exchange, Transport::StreamableHttp).await {
            Err(error) if error.is_refusal() => error,
            result => return result,
        };
        let mut session = Self::discover(exchange).await;
        if session.is_err() && transport.is_none() && matches!(error, ReadError::Status(_)) {
            session = Self::initialize(exchange, Transport::Sse).await;
        }
        session.map_err(|_| error)
    }

    /// A session for which the server keeps nothing, if it is recent enough and introduces itself as it did here.
    pub(crate) async fn stateless(&self, exchange: &mut Exchange<'_>) -> Option<Self> {
        self.version.as_ref().filter(|it| *it >= HANDSHAKE_VERSION && self.server.transport != Transport::Sse)?;
        timeout(DISCOVER_WAIT, Self::discover(exchange)).await.ok()?.ok().filter(|it| it.server == self.server)
    }

    /// Whether this session leaves the server open to its clients.
    pub(crate) async fn admits_others(&self, exchange: &mut Exchange<'_>) -> bool {
        if self.has_id() {
            let Ok(mut other) = Self::initialize(exchange, self.server.transport).await else { return false };
            other.end(exchange).await;
        }
        true
    }

    fn new(transport: Transport, version: Option<HeaderValue>) -> Self {
        let server = describe(transport, &Value::Null);
        Self { server, announces_tools: false, version, id: None, requests: 0, opened_at: Instant::now() }
    }

    async fn discover(exchange: &mut Exchange<'_>) -> Result<Self, ReadError> {
        let mut session = Self::new(Transport::StreamableHttp, Some(HeaderValue::from_static(STATELESS_VERSION)));
        let result = session.introduce(exchange, DISCOVER, json!({})).await?;
        let mut versions = result["supportedVersions"].as_array().into_iter().flatten();
        versions.any(|version| version == STATELESS_VERSION).then_some(session).ok_or(ReadError::Unusable)
    }

    async fn initialize(exchange: &mut Exchange<'_>, transport: Transport) -> Result<Self, ReadError> {
        if transport == Transport::Sse {
            exchange.listen().await?;
        }
        let mut session = Self::new(transport, None);
        let handshake = async {
            let params = json!({"protocolVersion": HANDSHAKE_VERSION, "capabilities": {}, "clientInfo": program()});
            let result = session.introduce(exchange, INITIALIZE, params).await?;
            let version = result["protocolVersion"].as_str().ok_or(ReadError::Unusable)?;
            session.version = Some(kept_header(version.as_bytes())?);
            let method = "notifications/initialized";
            exchange.post(&json!({"jsonrpc": "2.0", "method": method}), &session.headers(method)).await.map(drop)
        };
        if let Err(error) = handshake.await {
            session.end(exchange).await;
            return Err(error);
        }
        Ok(session)
    }

    async fn introduce(
        &mut self,
        exchange: &mut Exchange<'_>,
        method: &'static str,
        params: Value,
    ) -> Result<Value, ReadError> {
        let result = self.ask(exchange, method, params).await?.result;
        self.server = describe(self.server.transport, &result);
        self.announces_tools = !result["capabilities"]["tools"].is_null();
        Ok(result)
    }

    pub(crate) fn is_old(&self) -> bool {
        self.version.as_ref().is_none_or(|version| version != STATELESS_VERSION)
    }

    /// Whether the server keeps something for this session, which it loses in a restart.
    pub(crate) fn has_id(&self) -> bool {
        self.id.is_some()
    }

    /// One cheap request. None if it does not find the server and the session as they were.
    pub(crate) async fn ping(&mut self, exchange: &mut Exchange<'_>) -> Option<Pong> {
        if !self.is_old() {
            let now = timeout(PING_WAIT, Self::discover(exchange)).await.ok()?.ok()?;
            return (now.server == self.server).then_some(Pong::Proper);
        }
        match timeout(PING_WAIT, self.ask(exchange, "ping", json!({}))).await.ok()? {
            Ok(_) | Err(ReadError::Rpc(METHOD_NOT_FOUND)) => Some(Pong::Proper),
            // As from a server with SSE, at which each `GET` would open a session.
            Err(ReadError::Status(code @ (400 | 404 | 405))) if !self.has_id() => Some(Pong::Status(code)),
            Err(ReadError::Rpc(code)) if code != INTERNAL_ERROR => Some(Pong::Rpc(code)),
            Err(ReadError::NoAnswer | ReadError::Unusable) => Some(Pong::Empty),
            Err(_) => None,
        }
    }

    /// Also returns for how long the server calls the list fresh.
    pub(crate) async fn list(&mut self, exchange: &mut Exchange<'_>) -> Result<(McpServer, Duration), ReadError> {
        let (mut server, mut params, mut cursors) = (self.server.clone(), json!({}), HashSet::new());
        let mut ttls_ms = Vec::new();
        loop {
            // Some servers have tools without announcing them, so all are asked.
            let may_refuse = cursors.is_empty() && !self.announces_tools;
            let page = self.ask(exchange, "tools/list", params.clone()).await;
            let (mut tools, result) = match page.and_then(|it| Ok((it.tools.ok_or(ReadError::Unusable)?, it.result)))
            {
                Ok(page) => page,
                Err(error) if may_refuse && error.is_refusal() => break,
                // Some mean an empty cursor as the end, and fail or begin again when they get it.
                Err(error) if params["cursor"] == "" && !matches!(error, ReadError::Connection(_)) => break,
                // A server that has introduced itself may well serve its clients.
                Err(ReadError::Rpc(_)) => return Err(ReadError::Unusable),
                Err(error) => return Err(error),
            };
            ttls_ms.push(result["ttlMs"].as_u64().unwrap_or(0));
            let cursor = &result["nextCursor"];
            let is_last = cursor.is_null() || !cursors.insert(cursor.to_string());
            if is_last && !cursor.is_null() {
                // Where cursors go round in a circle, a page may come twice.
                let known: HashSet<_> = server.tools.iter().collect();
                tools.retain(|tool| !known.contains(tool));
            }
            server.tools.append(&mut tools);
            if is_last {
                break;
            }
            if cursors.len() == PAGES_MAX || server.tools.len() > TOOLS_MAX {
                return Err(ReadError::TooLarge);
            }
            params["cursor"] = cursor.clone();
        }
        if !server.tools.is_empty() && server.tools.iter().all(String::is_empty) {
            return Err(ReadError::Unusable);
        }
        Ok((server, Duration::from_millis(ttls_ms.into_iter().min().unwrap_or(0))))
    }

    pub(crate) async fn end(&mut self, exchange: &mut Exchange<'_>) {
        if self.has_id() {
            let _ = timeout(END_WAIT, exchange.delete(&self.headers(""))).await;
            self.id = None;
        }
    }

    async fn ask(
        &mut self,
        exchange: &mut Exchange<'_>,
        method: &'static str,
        mut params: Value,
    ) -> Result<Answer, ReadError> {
        if !self.is_old() {
            params["_meta"] = json!({
                "io.modelcontextprotocol/protocolVersion": STATELESS_VERSION,
                "io.modelcontextprotocol/clientInfo": program(),
                "io.modelcontextprotocol/clientCapabilities": {},
            });
        }
        self.requests += 1;
        let message = json!({"jsonrpc": "2.0", "id": self.requests, "method": method, "params": params});
        let response = exchange.post(&message, &self.headers(method)).await?;
        if method == INITIALIZE && self.server.transport == Transport::StreamableHttp {
            self.id = response.headers().get(SESSION).map(|id| kept_header(id.as_bytes())).transpose()?;
        }
        exchange.answer(response, &self.headers(method)).await
    }

    fn headers(&self, method: &'static str) -> HeaderMap {
        let method = (!self.is_old()).then(|| HeaderValue::from_static(method));
        let all =
            [("mcp-protocol-version", self.version.clone()), (SESSION, self.id.clone()), ("mcp-method", method)];
        all.into_iter().filter_map(|(name, value)| Some((http::HeaderName::from_static(name), value?))).collect()
    }
}

fn program() -> Value {
    json!({"name": "rollcall", "version": env!("CARGO_PKG_VERSION")})
}

/// A copy, because a received header shares the whole buffer of its connection.
fn kept_header(bytes: &[u8]) -> Result<HeaderValue, ReadError> {
    HeaderValue::from_bytes(bytes).ok().filter(|_| bytes.len() <= TEXT_BYTES_MAX).ok_or(ReadError::Unusable)
}

/// From the result of `initialize` or `server/discover`.
fn describe(transport: Transport, result: &Value) -> McpServer {
    let info = result.get("serverInfo").unwrap_or(&result["_meta"]["io.modelcontextprotocol/serverInfo"]);
    let text = |value: &Value| {
        let text = value.as_str().unwrap_or_default();
        text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
    };
    let [name, title, version, description] = ["name", "title", "version", "description"].map(|it| text(&info[it]));
    let description = if description.is_empty() { text(&result["instructions"]) } else { description };
    McpServer { transport, name, title, version, description, tools: Vec::new() }
}
