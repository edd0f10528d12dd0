//! Instances as entries of a catalog.

use rollcall_node::{Caller, Moment, Node, Relevant, rfc3339};
use rollcall_registry::{Instance, InstanceView, MetadataValue};
use serde::Serialize;
use serde_json::{Value, json};

use super::identifier::{self, Publisher};
use crate::registration::Namespace;
use crate::registration::agent::{AgentProtocol, a2a_card_url, key, path_segment};

const REGISTRY: &str = "application/ai-registry+json";
const A2A_CARD: &str = "application/a2a-agent-card+json";
const MCP_CARD: &str = "application/mcp-server-card+json";
const SERVICE: &str = "application/vnd.rollcall.service+json";

const MCP_SCHEMA: &str = "https://static.modelcontextprotocol.io/schemas/v1/server-card.schema.json";

/// The version of a server that names none. Clients need one.
const SERVER_VERSION: &str = "1.0.0";

/// The longest description of an MCP server.
const SERVER_DESCRIPTION_CHARS_MAX: usize = 100;

/// How many representative queries an entry may have.
const QUERIES: std::ops::RangeInclusive<usize> = 2..=5;

/// One entry. Members that it lacks are omitted, never `null`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry<'a> {
    pub(super) identifier: String,
    pub(super) display_name: &'a str,
    #[serde(rename = "type")]
    pub(super) media_type: &'static str,
    #[serde(flatten)]
    pub(super) artifact: Artifact,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) description: Option<&'a str>,
    #[serde(flatten)]
    pub(super) details: Option<Details<'a>>,
    #[serde(flatten)]
    pub(super) relevance: Option<Relevance<'a>>,
}

/// Where the description of the agent is. An entry has exactly one of the two members.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Artifact {
    Url(String),
    Data(Value),
}

/// What only entries of instances have.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Details<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    capabilities: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    representative_queries: Vec<String>,
    updated_at: String,
    metadata: Metadata<'a>,
}

/// Only numbers, texts and booleans, because older schemas allow no others.
#[derive(Serialize)]
struct Metadata<'a> {
    #[serde(rename = "rollcall.id")]
    id: &'a str,
    #[serde(rename = "rollcall.status")]
    status: &'static str,
    #[serde(rename = "rollcall.ttl_ms")]
    ttl_ms: u32,
    #[serde(rename = "rollcall.expires_in_ms")]
    expires_in_ms: u64,
    #[serde(rename = "rollcall.rank", skip_serializing_if = "Option::is_none")]
    rank: Option<f64>,
    /// The capabilities that matched a search, the best first, with commas between them.
    #[serde(rename = "rollcall.matched_skills", skip_serializing_if = "String::is_empty")]
    matched_skills: String,
    /// Whether the search went by words or by meaning.
    #[serde(rename = "rollcall.search", skip_serializing_if = "Option::is_none")]
    search: Option<&'a str>,
}

/// What only results of a search have.
#[derive(Serialize)]
pub(super) struct Relevance<'a> {
    score: u8,
    /// The registry that has the entry.
    source: &'a str,
}

/// Writes the entries of one response.
pub(super) struct Entries<'r> {
    node: &'r Node,
    by: &'r Caller,
    /// The URL of this registry for clients of ARD.
    pub(super) registry_url: String,
    base: String,
    publisher: Publisher,
    namespace: Namespace,
    moment: Moment,
}

impl<'r> Entries<'r> {
    /// `base` is the node's URL for the tenant. `domain` is the registry's.
    pub(super) fn new(
        node: &'r Node,
        by: &'r Caller,
        base: String,
        domain: &str,
        publisher: Publisher,
        moment: Moment,
    ) -> Self {
        let (registry_url, namespace) = (format!("{base}/ard/"), Namespace::new(domain));
        Self { node, by, registry_url, base, publisher, namespace, moment }
    }

    pub(super) fn entry<'e>(&'e self, view: &'e InstanceView) -> Entry<'e> {
        let instance = &*view.instance;
        let registration = instance.registration();
        let changed_at = self.node.read(self.by, |view| view.changed_at(instance));
        let metadata = Metadata {
            id: registration.id,
            status: instance.status().as_str(),
            ttl_ms: registration.ttl_ms,
            expires_in_ms: self.moment.cluster_time.ms_until(view.expires_at),
            rank: None,
            matched_skills: String::new(),
            search: None,
        };
        Entry {
            identifier: self.publisher.identifier(registration.id),
            display_name: registration.name,
            media_type: media_type(instance),
            artifact: self.artifact(instance),
            description: instance.metadata_text(key::DESCRIPTION),
            details: Some(Details {
                version: registration.version,
                tags: registration.tags.collect(),
                capabilities: registration.capabilities.map(|capability| capability.name).collect(),
                representative_queries: queries(instance),
                updated_at: rfc3339(changed_at),
                metadata,
            }),
            relevance: None,
        }
    }

    /// The entry of a search result.
    pub(super) fn result<'e>(&'e self, found: &'e Relevant, method: &'e str) -> Entry<'e> {
        let mut entry = self.entry(&found.view);
        if let Some(details) = &mut entry.details {
            details.representative_queries.clear();
            details.metadata.rank = Some(f64::from(found.score.total) / 1e6);
            details.metadata.matched_skills = found.skills.join(",");
            details.metadata.search = Some(method);
        }
        Entry { relevance: Some(Relevance { score: found.relevance, source: &self.registry_url }), ..entry }
    }

    fn artifact(&self, instance: &Instance) -> Artifact {
        match AgentProtocol::from_instance(instance) {
            Some(AgentProtocol::A2a) => Artifact::Url(a2a_card_url(&self.base, instance.id())),
            Some(AgentProtocol::Mcp(transport)) => Artifact::Data(self.server_card(instance, transport)),
            None => Artifact::Url(format!("{}/api/services/{}", self.base, path_segment(instance.id()))),
        }
    }

    fn server_card(&self, instance: &Instance, transport: &str) -> Value {
        let registration = instance.registration();
        let name = self.namespace.server_name(registration.name);
        let description = instance.metadata_text(key::DESCRIPTION).unwrap_or(registration.name);
        server_card(
            &name.unwrap_or_else(|| self.namespace.with(&identifier::name(registration.id))),
            registration.version.unwrap_or(SERVER_VERSION),
            &description.chars().take(SERVER_DESCRIPTION_CHARS_MAX).collect::<String>(),
            (transport, registration.url),
        )
    }

    /// The entries that lead to everything else: this registry, and its tools for models.
    pub(super) fn pointers(&self) -> [Entry<'_>; 2] {
        let pointer = |name, display_name, media_type, artifact, description| Entry {
            identifier: self.publisher.with(name),
            display_name,
            media_type,
            artifact,
            description: Some(description),
            details: None,
            relevance: None,
        };
        let tools = "Search the agents and tools that are running right now";
        let tools_url = format!("{}/mcp", self.base);
        let remote = ("streamable-http", &*tools_url);
        let card = server_card(&self.namespace.with("registry"), env!("CARGO_PKG_VERSION"), tools, remote);
        [
            pointer(
                "rollcall:registry",
                "Who is here now",
                REGISTRY,
                Artifact::Url(self.registry_url.clone()),
                "A registry of the agents, tools and services that are running right now. An entry leaves it when \
                 its agent stops.",
            ),
            pointer("rollcall:tools", "Find running agents", MCP_CARD, Artifact::Data(card), tools),
        ]
    }
}

fn server_card(name: &str, version: &str, description: &str, (transport, url): (&str, &str)) -> Value {
    json!({
        "$schema": MCP_SCHEMA, "name": name, "version": version, "description": description,
        "remotes": [{"type": transport, "url": url}],
    })
}

/// What the artifact of an instance's entry is.
pub(super) fn media_type(instance: &Instance) -> &'static str {
    match AgentProtocol::from_instance(instance) {
        Some(AgentProtocol::A2a) => A2A_CARD,
        Some(AgentProtocol::Mcp(_)) => MCP_CARD,
        None => SERVICE,
    }
}

fn queries(instance: &Instance) -> Vec<String> {
    let Some(MetadataValue::Json(list)) = instance.metadata_value(key::QUERIES) else { return Vec::new() };
    let queries: Vec<String> = serde_json::from_str(list).unwrap_or_default();
    if QUERIES.contains(&queries.len()) { queries } else { Vec::new() }
}
