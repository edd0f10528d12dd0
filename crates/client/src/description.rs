//! Registration of an agent with its tools or its card. The node translates them, so that all clients get the same entry.

use reqwest::Method;
use rollcall_api::Registered;
use serde::Serialize;
use serde_json::json;

use crate::client::Client;
use crate::error::Error;
use crate::request::{Repeat, Request};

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
        let document = self.sign_if_possible(document)?;
        let mut body = json!(description);
        body["registration"] = document;
        let request = Request::new(Method::POST, &["api", "sources"], Repeat::Safe).json(&body)?;
        self.send(&request).await
    }
}
