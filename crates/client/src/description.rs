//! Registration of an agent with its tools or its card. The node translates them, so that all clients get the same entry.

use reqwest::Method;
use rollcall_api::{Kind, Registered};
use serde::Serialize;
use serde_json::{Value, json};

use crate::client::Client;
use crate::error::Error;
use crate::request::{Repeat, Request};

/// Nodes before 0.6 take no larger body.
const FORMER_BODY_BYTES_MAX: usize = 1 << 20;

/// What an agent says about itself. See [`Client::keep_agent_alive`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Description {
    Mcp(McpDescription),
    /// The JSON text of a card. The nodes serve it byte for byte, unless it names a local address.
    A2a(String),
}

/// An MCP server. A text is empty if the server has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct McpDescription {
    /// `streamable-http`, which is the default, or `sse`.
    pub transport: String,
    pub name: String,
    pub title: String,
    pub version: String,
    pub description: String,
    /// The JSON text of each tool, as `tools/list` has it.
    pub tools: Vec<String>,
}

impl Default for McpDescription {
    fn default() -> Self {
        Self {
            transport: "streamable-http".to_owned(),
            name: String::new(),
            title: String::new(),
            version: String::new(),
            description: String::new(),
            tools: Vec::new(),
        }
    }
}

impl Description {
    /// An MCP server with these tools. Each must serialize as in `tools/list`.
    ///
    /// # Errors
    /// If a tool cannot be serialized as JSON.
    pub fn tools(tools: impl IntoIterator<Item = impl Serialize>) -> Result<Self, Error> {
        let tools = tools.into_iter().map(|tool| json_text(&tool)).collect::<Result<_, _>>()?;
        Ok(Self::Mcp(McpDescription { tools, ..McpDescription::default() }))
    }

    /// An A2A agent with this card.
    ///
    /// # Errors
    /// If the card cannot be serialized as JSON.
    pub fn card(card: &impl Serialize) -> Result<Self, Error> {
        json_text(card).map(Self::A2a)
    }

    fn kind(&self) -> Kind {
        match self {
            Self::Mcp(_) => Kind::Tool,
            Self::A2a(_) => Kind::Agent,
        }
    }
}

fn json_text(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|source| Error::Request { source })
}

impl Client {
    /// Registers an MCP server with its tools, or an A2A agent with its card, once. The caller must renew the lease.
    /// What the registration says comes before what the description says.
    ///
    /// # Errors
    /// As [`register_instance`](Self::register_instance). A client with a signing key gets 400, because no signature
    /// can cover what the node adds.
    pub async fn register_agent(
        &self,
        registration: &impl Serialize,
        description: &Description,
    ) -> Result<Registered, Error> {
        let mut document = serde_json::to_value(registration).map_err(|source| Error::Request { source })?;
        self.choose_id(&mut document);
        // The node says why it takes no signature. Leaving it out would hide that the instance is unsigned.
        let mut document = self.sign_if_possible(document)?;
        // Nodes before 0.6 would call it a service.
        if let Value::Object(fields) = &mut document
            && fields.get("type").is_none_or(Value::is_null)
        {
            fields.insert("type".to_owned(), json!(description.kind()));
        }
        let mut body = json!(description);
        body["registration"] = document;
        let request = Request::new(Method::POST, &["api", "sources"], Repeat::Safe).json(&body)?;
        let body_bytes = request.body.as_ref().map_or(0, |body| body.len());
        let answer = self.send(&request).await;
        let registered: Registered = answer.map_err(|error| explain_old_nodes(error, body_bytes))?;
        if let Some(warning) = &registered.warning {
            tracing::warn!("{}", warning.escape_debug());
        }
        Ok(registered)
    }
}

/// An old node names a route or a limit that the user has never heard of.
fn explain_old_nodes(mut error: Error, body_bytes: usize) -> Error {
    let Error::Refused { problem, .. } = &mut error else { return error };
    let former_limit = FORMER_BODY_BYTES_MAX.to_string();
    if problem.code == "no_such_route" {
        problem.detail = "the nodes are too old to take tools or a card: upgrade them to 0.3 or later".to_owned();
    } else if problem.code == "body_too_large" && problem.detail.contains(&former_limit) {
        problem.detail = format!(
            "the nodes are too old for a description of {body_bytes} bytes: before 0.6, they take at most {former_limit}"
        );
    }
    error
}
