//! `server.json`, with which clients publish a server.

use std::sync::LazyLock;

use jsonschema::Validator;
use rollcall_registry::ids::check_name;
use rollcall_registry::registration::Extras;
use rollcall_registry::{Instance, Kind, Metadata, MetadataValue, Registration, ServiceName};
use serde_json::{Map, Value};

use super::query::LATEST;
use crate::http::Faults;
use crate::registration::agent::{id_from, key};
use crate::registration::{Namespace, RegistrationLimits, check_url, json_text, protocol_of_url, source};

/// How long a published server stays listed after it stopped to answer, at most.
const TTL_MS: u32 = 30_000;

/// Marks a stored document as a `server.json`, because other protocols store theirs in the same field.
const PREFIX: &str = "mcp:";

/// The metadata that only registries write, and the exception.
const REGISTRY_META: &str = "io.modelcontextprotocol.registry/";
const PUBLISHER_META: &str = "io.modelcontextprotocol.registry/publisher-provided";

/// Clients check whole pages, so one wrong type in a document would hide all servers of its page.
///
/// `server.schema.json` is no copy of the official schema. It is a shorter one for the same members, and also allows an
/// empty `repository`. The official one is `internal/validators/schemas/2025-12-11.json` in
/// <https://github.com/modelcontextprotocol/registry>.
static SCHEMA: LazyLock<Validator> = LazyLock::new(|| {
    let schema: Value = serde_json::from_str(include_str!("server.schema.json")).expect("the schema is JSON");
    jsonschema::options().offline().build(&schema).expect("the schema is valid")
});

/// A checked `server.json`.
#[derive(Debug)]
pub(super) struct ServerDocument {
    pub(super) name: String,
    pub(super) version: String,
    /// The URL of the first remote.
    pub(super) url: String,
    service: ServiceName,
    description: String,
    transport: String,
    members: Map<String, Value>,
    ttl_ms: u32,
}

impl ServerDocument {
    pub(super) fn parse(mut body: Value, namespace: &Namespace, limits: RegistrationLimits) -> Result<Self, Faults> {
        let mut faults = Faults::default();
        for error in SCHEMA.iter_errors(&body) {
            // The message would quote the value, which can be long.
            faults.push(field(&error.instance_path().to_string()), error.masked_with("").to_string().trim());
        }
        if body.is_object() && body.pointer("/remotes/0").is_none() {
            let rule = "must have an entry, because the registry lists only servers that run";
            faults.push("remotes", rule);
        }
        if !faults.is_empty() {
            return Err(faults);
        }
        let text = |pointer: &str| body.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
        let (name, version, url) = (text("/name"), text("/version"), text("/remotes/0/url"));
        let (description, transport) = (text("/description"), text("/remotes/0/type"));
        if url.contains('{') {
            faults.push("remotes[0].url", "must have no variables, because the nodes check whether the server runs");
        } else if let Err(error) = check_url(&url) {
            faults.push("remotes[0].url", error.to_string());
        }
        if version == LATEST {
            faults.push("version", "must be another word, because `latest` means the highest version");
        } else if let Err(error) = check_name(&version, limits.name_bytes_max) {
            faults.push("version", error.to_string());
        }
        let service = namespace.service_name(&name).expect("the schema has the same rule");
        let service = check_name(service, limits.name_bytes_max).and_then(|()| ServiceName::parse(service));
        let service = service.map_err(|error| faults.push("name", error.to_string()));
        let (Ok(service), Value::Object(mut members), true) = (service, body.take(), faults.is_empty()) else {
            return Err(faults);
        };
        if let Some(Value::Object(meta)) = members.get_mut("_meta") {
            meta.retain(|key, _| !key.starts_with(REGISTRY_META) || key == PUBLISHER_META);
        }
        let ttl_ms = TTL_MS.clamp(limits.ttl_ms_min, limits.ttl_ms_max.max(limits.ttl_ms_min));
        Ok(Self { name, version, url, service, description, transport, members, ttl_ms })
    }

    pub(super) fn registration(self) -> Registration {
        let own_name = self.name.rsplit('/').next().unwrap_or_default();
        let id = id_from(own_name, &self.url);
        let metadata = [(key::DESCRIPTION, &self.description), (key::MCP_TRANSPORT, &self.transport)];
        let document = format!("{PREFIX}{}", Value::Object(self.members));
        Registration {
            kind: Kind::Tool,
            protocol: protocol_of_url(&self.url),
            version: Some(self.version.into()),
            metadata: Metadata::new(metadata.map(|(key, value)| (key, MetadataValue::Text(value)))),
            extras: Extras {
                document: Some(document.into()),
                health_check: Some(json_text(&source::health_check())),
                ..Extras::default()
            },
            ..Registration::new(id, self.service, &self.url, self.ttl_ms)
        }
    }
}

/// The document of an instance that was published.
pub(super) fn published(instance: &Instance) -> Option<Map<String, Value>> {
    let document = instance.registration().extras.document?.strip_prefix(PREFIX)?;
    rollcall_api::json::from_str(document).ok()
}

/// Writes a JSON pointer as other errors name fields: `remotes[0].url`.
fn field(pointer: &str) -> String {
    let mut field = String::new();
    for part in pointer.split('/').skip(1) {
        if part.bytes().all(|byte| byte.is_ascii_digit()) {
            field.push_str(&format!("[{part}]"));
            continue;
        }
        if !field.is_empty() {
            field.push('.');
        }
        field.push_str(&part.replace("~1", "/").replace("~0", "~"));
    }
    field
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    fn parse(body: Value) -> Result<ServerDocument, Faults> {
        ServerDocument::parse(body, &Namespace::new("rollcall.localhost"), RegistrationLimits::DEFAULT)
    }

    fn minimal() -> Value {
        let remotes = json!([{"type": "sse", "url": "http://10.0.0.9/sse"}]);
        json!({"name": "com.example/weather", "description": "Weather", "version": "1.0.0", "remotes": remotes})
    }

    #[test]
    fn every_fault_of_a_document_is_named() {
        let mut good = minimal();
        good["repository"] = json!({});
        good["icons"] = json!([{"src": "https://a/i.png", "sizes": ["any"], "newer": 1}]);
        good["remotes"][0]["headers"] = json!([{"name": "X-Key", "isSecret": true}]);
        assert!(parse(good).is_ok());
        for (member, value, field) in [
            ("name", json!("weather"), "name"),
            ("version", json!("latest"), "version"),
            ("description", json!("x".repeat(101)), "description"),
            ("title", json!(5), "title"),
            ("repository", json!({"url": "https://a"}), "repository"),
            ("icons", json!([{"src": "https://a"}, {"src": 1}]), "icons[1].src"),
            ("packages", json!([{"registryType": "npm", "identifier": "a"}]), "packages[0]"),
            ("remotes", json!([]), "remotes"),
            ("remotes", json!([{"type": "stdio", "url": "http://a"}]), "remotes[0].type"),
            ("remotes", json!([{"type": "sse", "url": "http://{host}/"}]), "remotes[0].url"),
            ("remotes", json!([{"type": "sse", "url": "http://a:port/"}]), "remotes[0].url"),
        ] {
            let mut body = minimal();
            body[member] = value;
            assert_eq!(faulty_fields(parse(body)), [field], "{member}");
        }
        assert_eq!(faulty_fields(parse(json!([]))), [""]);
    }

    #[test]
    fn publisher_cannot_speak_for_the_registry() {
        let mut body = minimal();
        let official = "io.modelcontextprotocol.registry/official";
        body["_meta"] = json!({official: {"status": "active"}, PUBLISHER_META: {"a": 1}, "com.example": {"b": 2}});
        let registration = parse(body).unwrap().registration();
        let document = registration.extras.document.unwrap();
        let document: Value = serde_json::from_str(document.strip_prefix(PREFIX).unwrap()).unwrap();
        assert_eq!(document["_meta"], json!({PUBLISHER_META: {"a": 1}, "com.example": {"b": 2}}));
    }
}
