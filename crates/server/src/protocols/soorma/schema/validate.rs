//! Validates payloads by JSON Schema 2020-12, or by the draft that the schema names.
//!
//! Schemas and payloads come from clients, and the validator recurses over both. So there are limits:
//!
//! - A [worker process](super::worker) validates, with enough stack for the largest accepted schema and payload.
//! - References must stay within the schema, because the node fetches nothing.
//! - Patterns match in linear time.

use std::sync::Arc;

use jsonschema::{PatternOptions, Validator};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::worker::{CPU_TIME_MAX, MEMORY_BYTES_MAX};

/// The deepest nesting of a payload. With [`OBJECTS_MAX`], it limits the validator's recursion.
const PAYLOAD_DEPTH_MAX: usize = 32;

/// The deepest nesting of a schema.
const SCHEMA_DEPTH_MAX: usize = 64;

/// The most objects in a schema. At every level of a payload, references can lead through all of them.
const OBJECTS_MAX: usize = 2_000;

/// 4 KiB for each step of the deepest recursion that these limits allow. Only the part that is used takes memory.
pub(super) const STACK_BYTES: usize = PAYLOAD_DEPTH_MAX * OBJECTS_MAX * (4 << 10);

/// The most violations that an answer lists.
const VIOLATIONS_MAX: usize = 100;

/// The list ends once its paths have this size. Each can repeat a key as long as the whole payload.
const PATHS_BYTES_MAX: usize = 1 << 20;

/// The longest message of a violation. It may quote the payload.
const MESSAGE_BYTES_MAX: usize = 512;

/// The largest compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// Memory for compiled schemas. Each one takes about twenty times as much as its text.
const COMPILED_BYTES_MAX: u64 = 32 << 20;
const COMPILED_FACTOR: u64 = 20;

/// A place where a payload does not match its schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::protocols::soorma) struct Violation {
    /// JSON pointer into the payload.
    pub(in crate::protocols::soorma) path: String,
    pub(in crate::protocols::soorma) message: String,
    /// JSON pointer into the schema.
    pub(in crate::protocols::soorma) schema_path: String,
}

impl Violation {
    /// Stands for all violations of a payload.
    pub(super) fn unexplained() -> Self {
        let message = "the payload does not match the schema, and listing its violations takes too much work";
        Self { path: String::new(), message: message.to_owned(), schema_path: String::new() }
    }
}

/// Why a payload was not validated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(in crate::protocols::soorma) enum SchemaError {
    #[error("cannot be used for validation: {reason}")]
    Unusable { reason: String },
    #[error("is nested deeper than {depth_max} levels")]
    PayloadTooDeep { depth_max: usize },
    #[error("cannot be validated within {} ms and {} MiB", CPU_TIME_MAX.as_millis(), MEMORY_BYTES_MAX >> 20)]
    TooMuchWork,
    #[error("too many validations are running")]
    Busy,
}

#[derive(Clone, Debug)]
struct CompiledBytes;

impl Weighter<Arc<str>, Arc<Validator>> for CompiledBytes {
    fn weight(&self, schema: &Arc<str>, _: &Arc<Validator>) -> u64 {
        schema.len() as u64 * COMPILED_FACTOR
    }
}

/// Caches compiled schemas by their text.
pub(super) struct CompiledSchemas(Cache<Arc<str>, Arc<Validator>, CompiledBytes>);

impl Default for CompiledSchemas {
    fn default() -> Self {
        Self(Cache::with_weighter(1_000, COMPILED_BYTES_MAX, CompiledBytes))
    }
}

impl CompiledSchemas {
    pub(super) fn get(&self, schema: &str) -> Result<Arc<Validator>, SchemaError> {
        self.0.get_or_insert_with(&Arc::<str>::from(schema), || compile(schema).map(Arc::new))
    }
}

pub(super) fn check_depth(payload: &Value) -> Result<(), SchemaError> {
    if depth(payload) > PAYLOAD_DEPTH_MAX {
        return Err(SchemaError::PayloadTooDeep { depth_max: PAYLOAD_DEPTH_MAX });
    }
    Ok(())
}

pub(super) fn unusable(reason: impl Into<String>) -> SchemaError {
    SchemaError::Unusable { reason: reason.into() }
}

pub(super) fn violations(validator: &Validator, payload: &Value) -> Vec<Violation> {
    let violation = |error: jsonschema::ValidationError<'_>| Violation {
        path: error.instance_path().to_string(),
        message: truncated(error.to_string()),
        schema_path: error.schema_path().to_string(),
    };
    let mut bytes = 0;
    let fits = |violation: &Violation| {
        let before = bytes;
        bytes += violation.path.len() + violation.schema_path.len();
        before < PATHS_BYTES_MAX
    };
    validator.iter_errors(payload).take(VIOLATIONS_MAX).map(violation).take_while(fits).collect()
}

fn compile(schema: &str) -> Result<Validator, SchemaError> {
    let schema: Value = rollcall_api::json::from_str(schema).map_err(|error| unusable(error.to_string()))?;
    if depth(&schema) > SCHEMA_DEPTH_MAX {
        return Err(unusable(format!("it is nested deeper than {SCHEMA_DEPTH_MAX} levels")));
    }
    let objects = objects(&schema);
    if objects > OBJECTS_MAX {
        return Err(unusable(format!("it has {objects} objects, and at most {OBJECTS_MAX} are allowed")));
    }
    let options = jsonschema::options().offline();
    let options = options.with_pattern_options(PatternOptions::regex().size_limit(PATTERN_BYTES_MAX));
    options.build(&schema).map_err(|error| unusable(truncated(format!("at {}: {error}", error.instance_path()))))
}

fn truncated(mut text: String) -> String {
    if text.len() > MESSAGE_BYTES_MAX {
        let end = (0..=MESSAGE_BYTES_MAX).rev().find(|at| text.is_char_boundary(*at));
        text.truncate(end.unwrap_or_default());
        text.push('…');
    }
    text
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

fn objects(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(objects).sum(),
        Value::Object(members) => 1 + members.values().map(objects).sum::<usize>(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::TenantId;
    use serde_json::json;

    use super::super::{Validators, run_schema_worker_if_asked};
    use super::*;

    fn tenant() -> TenantId {
        TenantId::parse("a").unwrap()
    }

    async fn validate(schema: &Value, payload: Value) -> Result<Vec<Violation>, SchemaError> {
        Validators::default().validate(&tenant(), &schema.to_string(), payload).await
    }

    fn reason(error: SchemaError) -> String {
        match error {
            SchemaError::Unusable { reason } => reason,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn schema_worker_reports_every_violation_with_its_path() {
        run_schema_worker_if_asked();
        let schema = json!({
            "type": "object", "required": ["id"], "unevaluatedProperties": false,
            "properties": { "id": { "type": "integer" }, "tags": { "type": "array", "prefixItems": [{ "type": "string" }] } },
        });
        assert_eq!(validate(&schema, json!({ "id": 1, "tags": ["a", 2] })).await, Ok(Vec::new()));
        let violations = validate(&schema, json!({ "id": "x", "tags": [1], "more": true })).await.unwrap();
        let mut paths: Vec<_> = violations.iter().map(|violation| violation.path.as_str()).collect();
        paths.sort_unstable();
        assert_eq!(paths, ["", "/id", "/tags/0"], "{violations:?}");
    }

    #[tokio::test]
    async fn p11_nothing_is_fetched() {
        for reference in ["http://127.0.0.1:1/x.json", "file:///etc/passwd", "other.json"] {
            let error = validate(&json!({ "$ref": reference }), json!(1)).await.unwrap_err();
            assert!(!reason(error).is_empty(), "{reference}");
        }
    }

    #[tokio::test]
    async fn p11_invalid_schema_is_refused_with_a_reason() {
        let error = validate(&json!({ "type": "no such type" }), json!(1)).await.unwrap_err();
        assert!(reason(error).contains("no such type"));
        let error = validate(&json!({ "pattern": "(?=a)" }), json!("a")).await.unwrap_err();
        assert!(!reason(error).is_empty());
    }

    #[tokio::test]
    async fn p11_references_in_circles_end() {
        for schema in [
            json!({ "$ref": "#" }),
            json!({ "allOf": [{ "$ref": "#" }] }),
            json!({ "anyOf": [{ "$ref": "#/$defs/a" }], "$defs": { "a": { "not": { "$ref": "#" } } } }),
            json!({ "$dynamicAnchor": "n", "allOf": [{ "$dynamicRef": "#n" }] }),
        ] {
            let validated = validate(&schema, json!({ "a": [1] })).await;
            assert!(!matches!(validated, Err(SchemaError::TooMuchWork)), "{schema}: {validated:?}");
        }
    }

    /// The deepest recursion that the limits allow: through every object at every level of the payload.
    #[tokio::test]
    async fn p11_the_deepest_recursion_fits_its_stack() {
        let links = OBJECTS_MAX - 6;
        let mut definitions = serde_json::Map::new();
        for n in 0..links {
            definitions.insert(format!("a{n}"), json!({ "$ref": format!("#/$defs/a{}", n + 1) }));
        }
        definitions.insert(format!("a{links}"), json!({ "properties": { "x": { "$ref": "#/$defs/a0" } } }));
        let schema = json!({ "$ref": "#/$defs/a0", "$defs": definitions });
        assert!((OBJECTS_MAX - 5..=OBJECTS_MAX).contains(&objects(&schema)), "almost the most that is allowed");
        let mut payload = json!(1);
        for _ in 0..PAYLOAD_DEPTH_MAX {
            payload = json!({ "x": payload });
        }
        let validated = validate(&schema, payload).await;
        assert!(matches!(validated, Ok(_) | Err(SchemaError::TooMuchWork)), "{validated:?}");
    }

    #[tokio::test]
    async fn p11_validation_that_takes_too_long_is_stopped() {
        let mut definitions = serde_json::Map::new();
        for n in 0..40 {
            let next = json!({ "$ref": format!("#/$defs/a{}", n + 1) });
            definitions.insert(format!("a{n}"), json!({ "anyOf": [next, { "allOf": [next] }] }));
        }
        definitions.insert("a40".to_owned(), json!({ "type": "string" }));
        let schema = json!({ "$ref": "#/$defs/a0", "$defs": definitions });
        let validators = Validators::default();
        assert_eq!(
            validators.validate(&tenant(), &schema.to_string(), json!(1)).await,
            Ok(vec![Violation::unexplained()]),
            "the validator remembers the verdict of each reference, but not its violations"
        );
        let bounds: Vec<_> = (0..OBJECTS_MAX / 2 - 1).map(|n| json!({ "items": { "maximum": n } })).collect();
        assert_eq!(
            validators.validate(&tenant(), &json!({ "allOf": bounds }).to_string(), json!(vec![0; 300_000])).await,
            Err(SchemaError::TooMuchWork)
        );
        assert_eq!(
            validators.validate(&tenant(), "true", json!(1)).await,
            Ok(Vec::new()),
            "another worker takes over"
        );
    }

    #[tokio::test]
    async fn p11_sizes_are_bounded() {
        let mut deep = json!(1);
        for _ in 0..=PAYLOAD_DEPTH_MAX {
            deep = json!([deep]);
        }
        assert!(matches!(validate(&json!(true), deep).await, Err(SchemaError::PayloadTooDeep { .. })));
        let many: Vec<_> = (0..OBJECTS_MAX).map(|_| json!({})).collect();
        assert!(reason(validate(&json!({ "anyOf": many }), json!(1)).await.unwrap_err()).contains("objects"));
    }
}
