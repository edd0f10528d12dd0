//! Schemas of event payloads. Each version is defined once, and the latest one is the version that was defined last.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_node::{Error, Node, ReadPoint};
use rollcall_registry::{
    Compared, Compatibility, Definition, DefinitionChange, DefinitionContent, DefinitionKey, DefinitionName,
    DefinitionRefusal, Refusal, SchemaDefinition,
};
use serde_json::{Value, json};

use super::events::removal_response;
use super::fields::Faults;
use super::params::QueryParams;
use super::schema::{Incompatibility, SchemaError, Validators};
use super::wire::{PayloadSchema, Validation};
use super::{PathParams, Soorma, read_body, translate, wire};
use crate::http::{Failure, RequestCaller, json as answer, json_text, set_read_headers, with_read_headers};
use crate::render::list_object;

/// How often a new version is compared again because another version was defined meanwhile.
const COMPARISONS_MAX: usize = 8;

fn not_found(what: &str) -> Failure {
    Failure::new(StatusCode::NOT_FOUND, "not_defined", format!("Schema '{what}' not found"))
}

/// Define a version of a schema
///
/// If the schema has a compatibility rule, the node compares the new version with the latest one.
#[utoipa::path(
    post, path = "/v1/schemas", tag = "soorma", operation_id = "soormaDefineSchema",
    request_body(content = PayloadSchema, description = "In the member `schema`. The server sets the times"),
    responses(
        (status = 200, description = "`{schemaName, version, success, message}`", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 409, description = "The version is already defined", body = Value),
        (status = 413, description = "The tenant has too many definitions, or they take too much space", body = Value),
        (status = 422, description = "The schema is faulty or incompatible. The response names every fault", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn define(
    State(Soorma { node, validators, .. }): State<Soorma>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let schema = translate::schema(read_body(&by, request, wire::schema).await?);
    let (name, version) = (schema.name.clone(), schema.version.clone());
    for _ in 0..COMPARISONS_MAX {
        let compared = compare(&node, &validators, &by, &schema).await?;
        let change = DefinitionChange::Schema { schema: schema.clone(), compared };
        match node.define(&by, change).await {
            Ok(_) => {
                let message = format!("Schema '{name}@{version}' registered successfully.");
                let body = json!({
                    "schemaName": name.as_str(), "version": version.as_str(), "success": true, "message": message,
                });
                return Ok(answer(StatusCode::OK, &body));
            }
            Err(Error::Refused(Refusal::Definition(DefinitionRefusal::Exists { .. }))) => {
                let detail = format!("Schema '{name}@{version}' already exists for this tenant");
                return Err(Failure::new(StatusCode::CONFLICT, "already_defined", detail));
            }
            Err(Error::Refused(Refusal::Definition(DefinitionRefusal::Outdated))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Refusal::Definition(DefinitionRefusal::Outdated).into())
}

/// Compares a new version with the latest one, if the schema has a compatibility rule.
///
/// If this node is behind, the comparison may be outdated. The registry then refuses the definition.
async fn compare(
    node: &Node,
    validators: &Validators,
    by: &RequestCaller,
    new: &SchemaDefinition,
) -> Result<Compared, Failure> {
    let read = || {
        node.read(by, |view| {
            let latest = view.latest_schema(&new.name).cloned();
            let key = DefinitionKey::Schema(new.name.clone(), new.version.clone());
            (view.compatibility(&new.name), latest, view.definition(&key).is_some())
        })
    };
    // Most schemas have no rule. If this node does not know a new rule yet, the registry refuses the definition.
    let (mut mode, mut latest, mut exists) = read();
    if mode != Compatibility::None {
        node.wait_for_latest(by).await?;
        (mode, latest, exists) = read();
    }
    let compared = Compared { mode, latest: latest.as_ref().map(|latest| latest.edition) };
    let Some(previous) = latest.as_deref().and_then(schema_of) else { return Ok(compared) };
    if mode == Compatibility::None || exists {
        return Ok(compared);
    }
    let incompatibilities = match validators.compare(by.tenant(), &previous.schema, &new.schema, mode).await {
        Ok(incompatibilities) => incompatibilities,
        Err(SchemaError::Busy) => return Err(Failure::overloaded("running validations")),
        Err(_) => {
            vec![Incompatibility { path: Vec::new(), message: "the schemas are too complex to compare".to_owned() }]
        }
    };
    if incompatibilities.is_empty() {
        return Ok(compared);
    }
    let mut faults = Faults::default();
    for fault in incompatibilities {
        let mut location = vec!["body".into(), "schema".into(), "jsonSchema".into()];
        location.extend(fault.path.into_iter().map(Value::from));
        let message = format!("not {mode} compatible with {}@{}: {}", previous.name, previous.version, fault.message);
        faults.push("incompatible_schema", &location, &message, &Value::Null);
    }
    Err(faults.into_failure())
}

fn schema_of(definition: &Definition) -> Option<&SchemaDefinition> {
    match &definition.content {
        DefinitionContent::Schema(schema) => Some(schema),
        DefinitionContent::Event(_) | DefinitionContent::Compatibility { .. } => None,
    }
}

/// Find schemas
#[utoipa::path(
    get, path = "/v1/schemas", tag = "soorma", operation_id = "soormaSchemas",
    params(
        ("owner_agent_id" = Option<String>, Query, description = "Schemas of this agent"),
        ("ownerAgentId" = Option<String>, Query, description = "The same as `owner_agent_id`"),
    ),
    responses(
        (status = 200, description = "`{schemas: […], count}`: all versions, sorted by name and then in the order of their definition", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let owner = QueryParams::parse(&uri).first_of(&[&["owner_agent_id", "ownerAgentId"]]).map(|(_, owner)| owner);
    let shown = node.wait_for_latest(&by).await?;
    let mut found: Vec<_> = node.read(&by, |view| view.schemas().cloned().collect());
    let is_wanted = |definition: &Arc<Definition>| {
        let schema_owner = schema_of(definition).and_then(|schema| schema.owner.as_deref());
        owner.is_none() || schema_owner == owner.as_deref()
    };
    found.retain(is_wanted);
    found.sort_by_cached_key(|definition| {
        (schema_of(definition).map(|schema| schema.name.clone()), definition.edition)
    });
    let write = |definition: &Arc<Definition>, text: &mut Vec<u8>| {
        text.extend_from_slice(translate::schema_text(definition).as_bytes());
    };
    let text = list_object(&node, &by, ("schemas", &found), write, &json!({ "count": found.len() })).await?;
    Ok(with_read_headers(shown, json_text(StatusCode::OK, text)))
}

/// Finds a version of a schema, or its latest version. `name` and `version` are as in the path.
async fn find(
    node: &Node,
    by: &RequestCaller,
    name: &str,
    version: Option<&str>,
) -> Result<(Arc<Definition>, ReadPoint), Failure> {
    let what = version.map_or(name.to_owned(), |version| format!("{name}@{version}"));
    let name = wire::definition_name(name).ok_or_else(|| not_found(&what))?;
    let version =
        version.map(|version| wire::definition_name(version).ok_or_else(|| not_found(&what))).transpose()?;
    let shown = node.wait_for_latest(by).await?;
    let found = node.read(by, |view| match version {
        Some(version) => view.definition(&DefinitionKey::Schema(name, version)).cloned(),
        None => view.latest_schema(&name).cloned(),
    });
    found.map(|found| (found, shown)).ok_or_else(|| not_found(&what).with_read_headers(shown))
}

async fn schema_response(
    node: &Node,
    by: &RequestCaller,
    name: &str,
    version: Option<&str>,
) -> Result<Response, Failure> {
    let (definition, shown) = find(node, by, name, version).await?;
    Ok(with_read_headers(shown, json_text(StatusCode::OK, translate::schema_text(&definition).into_bytes())))
}

/// Read the latest version of a schema
///
/// This is the version that was defined last.
#[utoipa::path(
    get, path = "/v1/schemas/{id}", tag = "soorma", operation_id = "soormaSchema",
    params(("id" = String, Path, description = "The schema's name")),
    responses(
        (status = 200, description = "The schema", body = PayloadSchema),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such schema", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn latest(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams(name): PathParams<String>,
) -> Result<Response, Failure> {
    schema_response(&node, &by, &name, None).await
}

/// Read one version of a schema
#[utoipa::path(
    get, path = "/v1/schemas/{id}/versions/{version}", tag = "soorma", operation_id = "soormaSchemaVersion",
    params(("id" = String, Path, description = "The schema's name"), ("version" = String, Path, description = "Its version")),
    responses(
        (status = 200, description = "The schema", body = PayloadSchema),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such version", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn version(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams((name, version)): PathParams<(String, String)>,
) -> Result<Response, Failure> {
    schema_response(&node, &by, &name, Some(&version)).await
}

/// Remove one version of a schema
///
/// The original server cannot do this. Here definitions do not expire, and their number is limited.
#[utoipa::path(
    delete, path = "/v1/schemas/{id}/versions/{version}", tag = "soorma", operation_id = "soormaRemoveSchema",
    params(("id" = String, Path, description = "The schema's name"), ("version" = String, Path, description = "Its version")),
    responses(
        (status = 204, description = "Removed"),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such version", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn remove(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams((name, version)): PathParams<(String, String)>,
) -> Result<Response, Failure> {
    let unknown = || not_found(&format!("{name}@{version}"));
    let key = wire::definition_name(&name).zip(wire::definition_name(&version));
    let (name, version) = key.ok_or_else(unknown)?;
    let change = DefinitionChange::Remove(DefinitionKey::Schema(name.clone(), version.clone()));
    removal_response(node.define(&by, change).await, || not_found(&format!("{name}@{version}")))
}

/// Validate a payload against a schema
///
/// The node uses the JSON Schema draft that the schema names, or 2020-12. Without `version`, the latest version
/// counts.
#[utoipa::path(
    post, path = "/v1/schemas/{id}/validate", tag = "soorma", operation_id = "soormaValidate",
    params(("id" = String, Path, description = "The schema's name")),
    request_body = Validation,
    responses(
        (status = 200, description = "`{schemaName, version, valid, errors: [{path, message, schemaPath}]}`", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such schema", body = Value),
        (status = 409, description = "The schema cannot be used for validation; `detail` says why", body = Value),
        (status = 422, description = "The body is faulty. The response names every fault", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn validate(
    State(soorma): State<Soorma>,
    by: RequestCaller,
    PathParams(name): PathParams<String>,
    request: Request,
) -> Result<Response, Failure> {
    let Validation { payload, version } = read_body(&by, request, wire::validation).await?;
    let (definition, shown) = find(&soorma.node, &by, &name, version.as_deref()).await?;
    let schema = schema_of(&definition).expect("only schemas are searched");
    let violations =
        soorma.validators.validate(by.tenant(), &schema.schema, payload).await.map_err(|error| match error {
            SchemaError::Busy => Failure::overloaded("running validations"),
            SchemaError::PayloadTooDeep { .. } | SchemaError::TooMuchWork => {
                let mut faults = Faults::default();
                faults.push("too_complex", &["body".into(), "payload".into()], &error.to_string(), &Value::Null);
                faults.into_failure()
            }
            SchemaError::Unusable { .. } => {
                let detail = format!("Schema '{}@{}' {error}", schema.name, schema.version);
                Failure::new(StatusCode::CONFLICT, "schema_unusable", detail)
            }
        })?;
    let body = json!({
        "schemaName": schema.name.as_str(),
        "version": schema.version.as_str(),
        "valid": violations.is_empty(),
        "errors": violations,
    });
    let mut response = answer(StatusCode::OK, &body);
    set_read_headers(&mut response, shown);
    Ok(response)
}

fn parse_schema_name(name: &str) -> Result<DefinitionName, Failure> {
    wire::definition_name(name).ok_or_else(|| not_found(name))
}

fn compatibility_response(name: &DefinitionName, mode: Compatibility) -> Response {
    answer(StatusCode::OK, &json!({ "schemaName": name.as_str(), "compatibility": mode.as_str() }))
}

/// Read the compatibility rule of a schema
#[utoipa::path(
    get, path = "/v1/schemas/{id}/compatibility", tag = "soorma", operation_id = "soormaCompatibility",
    params(("id" = String, Path, description = "The schema's name")),
    responses(
        (status = 200, description = "`{schemaName, compatibility}`: none, backward, forward or full", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No schema can have this name", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn compatibility(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams(name): PathParams<String>,
) -> Result<Response, Failure> {
    let name = parse_schema_name(&name)?;
    let shown = node.wait_for_latest(&by).await?;
    let mode = node.read(&by, |view| view.compatibility(&name));
    Ok(with_read_headers(shown, compatibility_response(&name, mode)))
}

/// Set the compatibility rule of a schema
///
/// It applies to every new version.
#[utoipa::path(
    put, path = "/v1/schemas/{id}/compatibility", tag = "soorma", operation_id = "soormaSetCompatibility",
    params(("id" = String, Path, description = "The schema's name")),
    request_body(content = Value, description = "`{compatibility}`: none, backward, forward or full"),
    responses(
        (status = 200, description = "`{schemaName, compatibility}`", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No schema can have this name", body = Value),
        (status = 413, description = "The tenant has too many definitions, or they take too much space", body = Value),
        (status = 422, description = "The body is faulty. The response names every fault", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn set_compatibility(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams(name): PathParams<String>,
    request: Request,
) -> Result<Response, Failure> {
    let name = parse_schema_name(&name)?;
    let mode = read_body(&by, request, wire::compatibility).await?;
    let change = DefinitionChange::Compatibility { name: name.clone(), mode };
    node.define(&by, change).await?;
    Ok(compatibility_response(&name, mode))
}
