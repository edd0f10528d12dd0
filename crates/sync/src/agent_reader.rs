//! Reads the tools of an MCP server or the card of an A2A agent from this machine, where the nodes may have no route.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use reqwest::Url;
use rollcall_agents::{
    Body, ConnectionError, Http, McpServer, Sessions, Transport, Visit, card_content, read_card, service_name,
};
pub use rollcall_check::ProbeHeaders;
use rollcall_check::{Connector, LocalProber};
use rollcall_client::{Description, McpDescription, api, build};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::causes;
use crate::platform::snapshot::digest;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// As much as a node accepts.
const CARD_BYTES_MAX: usize = 256 << 10;

/// A workload must not lead this program to another address, or to a cloud's metadata service.
static PROBER: LazyLock<LocalProber> = LazyLock::new(LocalProber::default);

/// How a program says what it can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agent {
    Mcp,
    A2a,
}

impl Agent {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        match text.to_ascii_lowercase().as_str() {
            "mcp" => Ok(Self::Mcp),
            "a2a" => Ok(Self::A2a),
            _ => Err("must be mcp or a2a"),
        }
    }

    /// What is read of it, for messages.
    pub fn content(self) -> &'static str {
        match self {
            Self::Mcp => "tools",
            Self::A2a => "card",
        }
    }
}

/// What to read.
#[derive(Clone, PartialEq, Eq)]
pub struct Question {
    pub url: String,
    pub agent: Agent,
    /// None if the server must show it.
    pub transport: Option<Transport>,
    pub headers: ProbeHeaders,
}

/// What an agent says about itself.
#[derive(Debug)]
pub struct Answer {
    pub description: Description,
    /// The name that the agent would get if it were registered by its address.
    pub name: String,
    /// Equal for equal content, in whichever order the agent lists it.
    pub digest: u64,
}

/// Keeps one session with each MCP server between its reads.
pub struct AgentReader {
    sessions: Arc<Sessions>,
    interval: Duration,
    _ending_sessions: JoinSet<()>,
}

impl AgentReader {
    /// `interval` is the time between two reads of one agent.
    pub fn new(interval: Duration) -> Self {
        let sessions = Arc::<Sessions>::default();
        let kept = sessions.clone();
        let ending = JoinSet::from_iter([async move { kept.end_unused().await }]);
        Self { sessions, interval, _ending_sessions: ending }
    }

    /// `id` tells the agents of this reader apart, and `known` is the digest of the answer that the caller has. Returns
    /// none if the server says that this answer still counts.
    ///
    /// # Errors
    /// The reason, which contains no text from the agent.
    pub async fn read(&self, id: &str, question: &Question, known: Option<u64>) -> Result<Option<Answer>, String> {
        let answer = timeout(READ_TIMEOUT, self.ask(id, question, known)).await;
        answer.unwrap_or_else(|_| Err("no answer in time".to_owned()))
    }

    async fn ask(&self, id: &str, question: &Question, known: Option<u64>) -> Result<Option<Answer>, String> {
        let url = Url::parse(&question.url).map_err(|error| error.to_string())?;
        let connector = PROBER.connector(url.as_str(), question.headers.clone(), READ_TIMEOUT).await;
        let server = Arc::new(Server(connector.map_err(|error| error.to_string())?));
        if question.agent == Agent::A2a {
            let card = read_card(&*server, &url, CARD_BYTES_MAX).await.map_err(|missing| causes(&missing.cause))?;
            return Ok(Some(describe_card(&card.text)));
        }
        let headers_digest = digest(question.headers.to_text().into());
        let visit = Visit {
            key: &format!("{:?}", (id, &question.url, question.transport, headers_digest)),
            http: &*server,
            lasting_http: server.clone(),
            url: &url,
            transport: question.transport,
            stored: known,
            list_after: self.interval / 2,
            end_after: 2 * self.interval,
        };
        let listed = self.sessions.check(&visit).await.map_err(|error| causes(&error))?;
        let answer = listed.map(|server| describe_server(server, &url));
        if let Some(answer) = &answer {
            self.sessions.confirm(visit.key, answer.digest);
        }
        Ok(answer)
    }
}

fn describe_card(text: &[u8]) -> Answer {
    let content = card_content(text).unwrap_or_default();
    Answer {
        description: Description::A2a(String::from_utf8_lossy(text).into_owned()),
        name: content["name"].as_str().unwrap_or_default().to_owned(),
        digest: digest(content),
    }
}

fn describe_server(server: McpServer, url: &Url) -> Answer {
    let own_name = service_name(&server, url);
    let McpServer { transport, name, title, version, description, tools } = server;
    let transport = transport.as_str().to_owned();
    // Some servers list their tools in another order each time.
    let mut tool_digests: Vec<_> =
        tools.iter().map(|tool| digest(api::json::from_str(tool).unwrap_or_default())).collect();
    tool_digests.sort_unstable();
    // Copies store this digest, so another form would register all of them again.
    let texts =
        json!({"transport": transport, "name": name, "title": title, "version": version, "description": description});
    Answer {
        description: Description::Mcp(build!(McpDescription { transport, name, title, version, description, tools })),
        name: own_name,
        digest: digest(json!([texts, tool_digests])),
    }
}

struct Server(Connector);

impl Http for Server {
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<http::Response<Body>, ConnectionError>> {
        Box::pin(async move { Ok(self.0.send(request).await?) })
    }
}
