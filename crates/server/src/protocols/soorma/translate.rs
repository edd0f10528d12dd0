//! Converts between the SDK's types and those of the registry.

use std::collections::HashSet;

use rollcall_node::rfc3339;
use rollcall_registry::registration::{Capability, CapabilityView, Extras, JsonText};
use rollcall_registry::{
    Definition, DefinitionContent, Instance, InstanceId, Kind, Metadata, MetadataValue, Registration,
    RegistrationView, ServiceName,
};
use serde::Serialize;
use serde_json::Value;

use super::Soorma;
use super::wire::{AgentCapability, AgentDefinition, EventDefinition, PayloadSchema};
use crate::registration::distinct;

/// The topic of capabilities that other protocols registered. The SDK uses it for capabilities that are only names.
const TOPIC_DEFAULT: &str = "action-requests";
const EVENT_UNKNOWN: &str = "unknown";

/// The metadata key of an agent's description.
const DESCRIPTION: &str = "description";

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("wire types have text keys and no failing serializer")
}

/// Converts an agent into a registration. If the agent lists no events, those of its capabilities count.
pub(super) fn registration(mut agent: AgentDefinition, soorma: &Soorma) -> Registration {
    let consumed = agent.capabilities.iter().map(|capability| &capability.consumed_event);
    let consumed = event_names(agent.consumed_events.take(), consumed);
    let produced = agent.capabilities.iter().flat_map(|capability| &capability.produced_events);
    let produced = event_names(agent.produced_events.take(), produced);
    (agent.consumed_events, agent.produced_events) = (Some(consumed.clone()), Some(produced.clone()));
    let (name, version) = split_name(&agent.name);
    // The registry allows each capability once. The stored document keeps all of them.
    let mut seen = HashSet::new();
    let capabilities = agent.capabilities.iter().filter(|capability| seen.insert(&capability.task_name));
    let boxed = |texts: Vec<String>| distinct(texts).into_iter().map(Into::into).collect();
    let id = InstanceId::parse(&agent.agent_id).expect("a parsed request has a valid id");
    Registration {
        kind: Kind::Agent,
        reap_after_ms: soorma.reap_after_ms,
        version: version.map(Into::into),
        capabilities: capabilities.map(capability_in).collect(),
        consumed_events: boxed(consumed),
        produced_events: boxed(produced),
        metadata: Metadata::new([(DESCRIPTION, MetadataValue::Text(&agent.description))]),
        extras: Extras { document: Some(json(&agent).into()), ..Extras::default() },
        ..Registration::new(
            id,
            ServiceName::parse(name).expect("a part of a valid name that is not empty is valid"),
            // Agents are reached by events, so they have no address.
            &format!("soorma:{}", agent.agent_id),
            soorma.ttl_ms,
        )
    }
}

/// Returns the given names or, without any, the names of the capabilities' events, each once.
fn event_names<'a>(given: Option<Vec<String>>, events: impl Iterator<Item = &'a EventDefinition>) -> Vec<String> {
    let given = given.filter(|names| !names.is_empty());
    given.unwrap_or_else(|| distinct(events.map(|event| event.event_name.clone()).collect()))
}

/// Splits `name:version` at the first colon, as the SDK does.
fn split_name(name: &str) -> (&str, Option<&str>) {
    match name.split_once(':') {
        Some((name, version)) if !name.is_empty() && !version.is_empty() => (name, Some(version)),
        _ => (name, None),
    }
}

/// The reverse of [`split_name`].
pub(super) fn wire_name(registration: &RegistrationView<'_>) -> String {
    match registration.version {
        Some(version) => format!("{}:{version}", registration.name),
        None => registration.name.to_owned(),
    }
}

fn capability_in(capability: &AgentCapability) -> Capability {
    let produced: Vec<_> = capability.produced_events.iter().map(|event| event.event_name.clone()).collect();
    let detail = rollcall_api::CapabilityDetail {
        capability_name: capability.task_name.clone(),
        description: Some(capability.description.clone()).filter(|text| !text.is_empty()),
        input_types: Some(vec![capability.consumed_event.event_name.clone()]),
        output_types: Some(produced).filter(|types| !types.is_empty()),
        input_schema: capability.consumed_event.payload_schema.clone().map(Value::Object),
        ..rollcall_api::CapabilityDetail::default()
    };
    Capability { name: capability.task_name.as_str().into(), detail: Some(JsonText(json(&detail).into())) }
}

/// An agent as the SDK reads it: the document that it registered, or one made from another protocol's registration.
pub(super) fn agent_text(instance: &Instance) -> String {
    let registration = instance.registration();
    match registration.extras.document {
        Some(document) if is_own(document, registration.id) => document.to_owned(),
        _ => json(&foreign_agent(instance, &registration)),
    }
}

/// Whether this protocol wrote a document. Other protocols store theirs in the same field.
fn is_own(document: &str, id: &str) -> bool {
    // Only this protocol's documents begin like this. The check saves parsing the others.
    document.starts_with("{\"agentId\":")
        && serde_json::from_str::<AgentDefinition>(document).is_ok_and(|agent| agent.agent_id == id)
}

fn foreign_agent(instance: &Instance, registration: &RegistrationView<'_>) -> AgentDefinition {
    let texts = |texts: rollcall_registry::Texts<'_>| Some(texts.map(str::to_owned).collect());
    let description = match instance.metadata_value(DESCRIPTION) {
        Some(MetadataValue::Text(text)) => text.to_owned(),
        Some(MetadataValue::Json(_)) | None => String::new(),
    };
    AgentDefinition {
        agent_id: registration.id.to_owned(),
        name: wire_name(registration),
        description,
        capabilities: registration.capabilities.map(foreign_capability).collect(),
        consumed_events: texts(registration.consumed_events),
        produced_events: texts(registration.produced_events),
    }
}

fn foreign_capability(capability: CapabilityView<'_>) -> AgentCapability {
    let detail: Value =
        capability.detail.and_then(|json| rollcall_api::json::from_str(json).ok()).unwrap_or_default();
    let description = detail["description"].as_str().unwrap_or_default().to_owned();
    AgentCapability {
        task_name: capability.name.to_owned(),
        consumed_event: EventDefinition {
            event_name: EVENT_UNKNOWN.to_owned(),
            topic: TOPIC_DEFAULT.to_owned(),
            description: description.clone(),
            payload_schema_name: None,
            response_schema_name: None,
            payload_schema: detail["input_schema"].as_object().cloned(),
            response_schema: detail["output_schema"].as_object().cloned(),
        },
        description,
        produced_events: Vec::new(),
    }
}

/// Converts an event's definition into its stored form.
pub(super) fn event(event: EventDefinition) -> rollcall_registry::EventDefinition {
    let document = json(&event).into();
    let name = super::wire::definition_name(&event.event_name).expect("a parsed request has a valid name");
    rollcall_registry::EventDefinition { name, topic: event.topic.into(), document }
}

pub(super) fn schema(schema: PayloadSchema) -> rollcall_registry::SchemaDefinition {
    let name = |text: &str| super::wire::definition_name(text).expect("a parsed request has valid names");
    rollcall_registry::SchemaDefinition {
        name: name(&schema.schema_name),
        version: name(&schema.version),
        owner: schema.owner_agent_id.map(Into::into),
        description: schema.description.map(Into::into),
        schema: json(&schema.json_schema).into(),
    }
}

/// A version of a schema as the SDK reads it. Empty if the definition is not a schema.
pub(super) fn schema_text(definition: &Definition) -> String {
    let DefinitionContent::Schema(schema) = &definition.content else { return String::new() };
    // The schema is already JSON text.
    format!(
        r#"{{"schemaName":{},"version":{},"jsonSchema":{},"description":{},"ownerAgentId":{},"createdAt":"{}","updatedAt":"{}"}}"#,
        json(&schema.name.as_str()),
        json(&schema.version.as_str()),
        schema.schema,
        json(&schema.description),
        json(&schema.owner),
        rfc3339(definition.defined_at),
        rfc3339(definition.updated_at),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn names(texts: &[Box<str>]) -> Vec<&str> {
        texts.iter().map(|text| &**text).collect()
    }

    #[test]
    fn agent_names_survive_splitting() {
        for name in ["a:1.0.0", "a:b:c", "a", ":1", "a:", ":"] {
            let (part, version) = split_name(name);
            let registration = Registration {
                version: version.map(Into::into),
                ..Registration::new(
                    InstanceId::parse("i").unwrap(),
                    ServiceName::parse(part).unwrap(),
                    "http://a",
                    1_000,
                )
            };
            assert_eq!(wire_name(&registration.pack().view()), name);
        }
        assert_eq!(split_name("worker:2.0.0"), ("worker", Some("2.0.0")));
    }

    #[test]
    fn missing_events_default_to_those_of_capabilities() {
        let event = |name: &str| {
            json!({ "eventName": name, "topic": "t", "description": "", "payloadSchemaName": null,
                "responseSchemaName": null, "payloadSchema": null, "responseSchema": null })
        };
        let agent = |consumed: Value| -> AgentDefinition {
            serde_json::from_value(json!({ "agentId": "a", "name": "n:1", "description": "d", "capabilities": [
                { "taskName": "x", "description": "", "consumedEvent": event("in"), "producedEvents": [event("out"), event("out")] },
                { "taskName": "y", "description": "", "consumedEvent": event("in"), "producedEvents": [event("more")] },
            ], "consumedEvents": consumed, "producedEvents": null }))
            .unwrap()
        };
        let (node, validators) = (rollcall_node::Node::default(), Default::default());
        let soorma = Soorma { node, ttl_ms: 300_000, reap_after_ms: 60_000, validators };
        let derived = registration(agent(json!([])), &soorma);
        assert_eq!(names(&derived.consumed_events), ["in"]);
        assert_eq!(names(&derived.produced_events), ["out", "more"]);
        let given = registration(agent(json!(["only", "only"])), &soorma);
        assert_eq!(names(&given.consumed_events), ["only"]);
        let document = given.extras.document.as_deref().unwrap();
        assert!(
            document.contains(r#""consumedEvents":["only","only"]"#),
            "the document keeps repetitions: {document}"
        );
        assert_eq!(given.name.as_str(), "n");
    }
}
