//! Translates an MCP server and its tools into a registration.

use reqwest::Url;
use rmcp::model::ToolAnnotations;
use rollcall_agents::{McpServer, is_huge_document, service_name};
use rollcall_api::CapabilityDetail;
use rollcall_registry::registration::Capability;
use rollcall_registry::{Kind, Metadata, MetadataValue, Registration, ServiceName};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::agent::key;
use super::terms::Terms;
use super::{RegistrationLimits, json_text, name_rule};
use crate::http::{LEVELS_MAX, parse_json};
use crate::limits::CARD_PACKED_BYTES_MAX;

/// Instructions can be pages long, and lists show the description.
const TEXT_BYTES_MAX: usize = 2_048;

/// The lengths before the texts of a packed capability take no more.
const LENGTHS_BYTES: usize = 8;

/// Room for the labels that count what was left out.
const LABELS_BYTES: usize = 256;

const HINTS: [&str; 4] = ["readOnlyHint", "destructiveHint", "idempotentHint", "openWorldHint"];

/// A tool as `tools/list` has it. None without a valid name.
pub(super) fn capability(mut tool: Value) -> Option<CapabilityDetail> {
    let capability_name = tool["name"].as_str().filter(|name| name_rule(name).is_ok())?.to_owned();
    let title = tool["title"].as_str().or(tool["annotations"]["title"].as_str());
    let mut texts: Vec<_> = title.into_iter().chain(tool["description"].as_str()).map(str::trim).collect();
    texts.retain(|text| !text.is_empty());
    texts.dedup();
    let description = (!texts.is_empty()).then(|| texts.join(" — "));
    tool.sort_all_objects();
    let [input_schema, output_schema] =
        ["inputSchema", "outputSchema"].map(|member| Some(tool[member].take()).filter(|schema| !schema.is_null()));
    let mut annotations = tool["annotations"].as_object_mut().map(std::mem::take).unwrap_or_default();
    annotations.retain(|name, value| {
        if name == "title" { value.is_string() } else { HINTS.contains(&name.as_str()) && value.is_boolean() }
    });
    // Clients and peer clusters may refuse unknown members of a capability. This one takes any object.
    let performance_metrics =
        (!annotations.is_empty()).then(|| Map::from_iter([("annotations".to_owned(), annotations.into())]));
    Some(CapabilityDetail {
        capability_name,
        description,
        input_schema,
        output_schema,
        performance_metrics,
        ..Default::default()
    })
}

/// The registration of a server, without its tools.
pub(super) fn registration(server: &McpServer, url: &Url, terms: &Terms, limits: RegistrationLimits) -> Registration {
    let mut name = service_name(server, url);
    name.truncate(limits.name_bytes_max);
    let name = ServiceName::parse(&name).expect("it is short, plain and not empty");
    let title = if server.title.is_empty() && server.name != name.as_str() { &server.name } else { &server.title };
    let texts = [
        (key::MCP_TRANSPORT, server.transport.as_str()),
        (key::TITLE, title.trim()),
        (key::DESCRIPTION, server.description.trim()),
    ];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let labels =
        texts.map(|(key, text)| (key, MetadataValue::Text(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)])));
    Registration {
        kind: Kind::Tool,
        version: name_rule(&server.version).is_ok().then(|| server.version.as_str().into()),
        metadata: Metadata::new(labels),
        ..terms.registration(name, url.as_str())
    }
}

/// What [`capability`] reads of a tool, but for its schemas.
#[derive(Serialize, Deserialize)]
struct Summary {
    name: String,
    title: Option<String>,
    description: Option<String>,
    annotations: Option<ToolAnnotations>,
}

/// Also returns whether the capability has the tool's schemas.
fn parse_tool(tool: &str) -> Option<(CapabilityDetail, bool)> {
    let is_huge = is_huge_document(tool.as_bytes());
    let tool = match is_huge {
        true => serde_json::from_str::<Summary>(tool).and_then(serde_json::to_value).ok(),
        // In a registration, a capability is two levels deep.
        false => parse_json(tool.as_bytes(), LEVELS_MAX - 2).ok(),
    };
    Some((capability(tool?)?, !is_huge))
}

/// Replaces the capabilities by as many tools as fit, and then adds as many schemas as fit. Labels count the rest.
pub(super) fn set_tools(
    registration: &mut Registration,
    tools: &[String],
    annotates: bool,
    limits: RegistrationLimits,
) {
    let own = registration.metadata.pairs().filter(|(name, _)| !key::MCP_LEFT_OUT.contains(name));
    (registration.metadata, registration.capabilities) = (Metadata::new(own), Box::default());
    let details = tools.iter().filter_map(|tool| parse_tool(tool));
    let mut forms: Vec<_> = details
        .map(|(mut detail, is_whole)| {
            detail.performance_metrics.take_if(|_| !annotates);
            let whole = is_whole.then(|| json_text(&detail));
            (detail.input_schema, detail.output_schema) = (None, None);
            let short = json_text(&detail);
            (detail.capability_name, short, whole)
        })
        .collect();
    // Some servers list their tools in another order each time.
    forms.sort_by(|a, b| a.0.cmp(&b.0));
    forms.dedup_by(|a, b| a.0 == b.0);
    forms.truncate(limits.capabilities_max);
    let mut room = CARD_PACKED_BYTES_MAX.saturating_sub(registration.pack().bytes() + LABELS_BYTES);
    let mut fits = |bytes: usize| room.checked_sub(bytes).inspect(|left| room = *left).is_some();
    forms.retain(|(name, short, _)| fits(name.len() + short.0.len() + LENGTHS_BYTES));
    let (tools_left_out, mut schemas_left_out) = (tools.len() - forms.len(), 0);
    let capabilities = forms.into_iter().map(|(name, short, whole)| {
        let whole = whole.filter(|whole| fits(whole.0.len() - short.0.len()));
        schemas_left_out += usize::from(whole.is_none());
        Capability { name: name.into(), detail: Some(whole.unwrap_or(short)) }
    });
    registration.capabilities = capabilities.collect();
    let counts = [tools_left_out, schemas_left_out].map(|count| count.to_string());
    let counts = key::MCP_LEFT_OUT.into_iter().zip(&counts).filter(|(_, count)| *count != "0");
    let labels = Metadata::new(counts.map(|(key, count)| (key, MetadataValue::Json(count))));
    registration.metadata = registration.metadata.merged(&labels);
}
