//! Adds to a registration the tools or the card that the client has read itself, where the nodes may not connect.
//!
//! What the registration says comes before what the agent says.

use rollcall_agents::{McpServer, Transport};
use rollcall_registry::Registration;
use serde::Deserialize;
use serde_json::Value;
use url::Url;

use super::agent::distinct_capabilities;
use super::card::Card;
use super::local_card::is_local;
use super::terms::Terms;
use super::{RegistrationLimits, distinct, tools};
use crate::http::{Failure, Fields};

/// What an agent says about itself.
pub(crate) enum Description {
    Server(McpServer),
    /// As text, because a signature covers it.
    Card(String),
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Server {
    transport: String,
    name: String,
    title: String,
    version: String,
    description: String,
    tools: Vec<String>,
}

impl Description {
    /// Takes the member `mcp` or `a2a`.
    pub(crate) fn take(fields: &mut Fields<'_>) -> Option<Self> {
        let (member, taken) = match (fields.take("mcp"), fields.take("a2a")) {
            (Some(server), None) => ("mcp", parse_server(server).map(Self::Server)),
            (None, Some(Value::String(card))) => ("a2a", Ok(Self::Card(card))),
            (None, Some(_)) => ("a2a", Err("must be the text of a card".to_owned())),
            _ => ("mcp", Err("or `a2a` is required, but not both".to_owned())),
        };
        taken.map_err(|message| fields.fault(member, message)).ok()
    }

    pub(crate) fn add_to(&self, own: &mut Registration, limits: RegistrationLimits) -> Result<(), Failure> {
        let mut url = Url::parse(&own.url).map_err(|error| Failure::fault("url", error.to_string()))?;
        let said = match self {
            Self::Server(server) => tools::registration(server, &url, &Terms::of(own), limits),
            Self::Card(text) => Card::parse(text.as_bytes(), limits)?.registration(&Terms::of(own), limits),
        };
        own.version = own.version.take().or(said.version);
        own.metadata = said.metadata.merged(&own.metadata);
        let tags = distinct(own.tags.iter().chain(&said.tags).map(ToString::to_string).collect());
        own.tags = tags.into_iter().take(limits.tags_max).map(Into::into).collect();
        let named = std::mem::replace(&mut own.capabilities, said.capabilities);
        match (self, Url::parse(&said.url)) {
            (Self::Server(server), _) => tools::set_tools(own, &server.tools, true, limits),
            // An agent in a container names `localhost`. Without its card, the node makes one with the instance's URL.
            (Self::Card(_), Ok(named)) if is_local(&named) && named.origin() != url.origin() => {
                if url.path() == "/" && named.path() != "/" {
                    url.set_path(named.path());
                    own.url = url.as_str().into();
                }
            }
            (Self::Card(_), _) => own.extras.document = said.extras.document,
        }
        let all = distinct_capabilities(std::mem::take(&mut own.capabilities).into_iter().chain(named));
        own.capabilities = all.into_iter().take(limits.capabilities_max).collect();
        Ok(())
    }
}

fn parse_server(server: Value) -> Result<McpServer, String> {
    let Server { transport, name, title, version, description, tools } =
        serde_json::from_value(server).map_err(|error| format!("is no description of a server: {error}"))?;
    let transport = Transport::parse(&transport).ok_or("needs the transport `streamable-http` or `sse`")?;
    Ok(McpServer { transport, name, title, version, description, tools })
}
