//! Generates the API document (OpenAPI) from the endpoints.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rollcall_api::header as names;
use rollcall_api::watch::{Bookmark, InstanceSnapshot, InstanceUpdate, Reached, SocketMessage, WsRequest};
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::tag::TagBuilder;
use utoipa::openapi::{Components, ContentBuilder, PathItem, Paths, Ref, RefOr, Required, Response, ResponseBuilder};
use utoipa::{IntoResponses, OpenApi};

use super::endpoint::{Access, Endpoint, ErrorForm, Protocol, WithoutToken};
use super::endpoint_table::in_namespace;
use super::go_names;
use super::routes::Routes;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Rollcall",
        description = "A replicated service registry for agents and services.\n\n\
            Responses have the headers `Rollcall-Node`, `Rollcall-Cluster`, `Rollcall-Revision` and `Rollcall-Epoch`. \
            Reads also have `Rollcall-Staleness-Ms`.",
        license(name = "Apache-2.0", identifier = "Apache-2.0"),
    ),
    components(schemas(InstanceUpdate, InstanceSnapshot, Reached, Bookmark, WsRequest, SocketMessage))
)]
struct Document;

/// Returns the document of all endpoints. This module adds what many endpoints have in common.
pub(crate) fn document(protocols: Vec<Protocol>) -> String {
    let mut document = Document::openapi();
    let bearer = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(BEARER)).build();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("bearer", SecurityScheme::Http(bearer));
    components.parameters = common_parameters();
    for mut protocol in protocols {
        let tags =
            protocol.tags.iter().map(|&(name, text)| TagBuilder::new().name(name).description(Some(text)).build());
        document.tags.get_or_insert_default().extend(tags);
        for Endpoint(access, _, Routes { path, describe, .. }) in std::mem::take(&mut protocol.endpoints) {
            let (mut item, schemas) = describe();
            components.schemas.extend(schemas);
            // A path with two slashes is another form of one with a single slash.
            if path.contains("//") {
                continue;
            }
            // OpenAPI does not know `{*name}`.
            let template = path.replace("{*", "{");
            operations(&mut item).for_each(|operation| complete(operation, access, &protocol));
            let is_namespaced = protocol.is_in_namespaces(&template);
            let namespaced = is_namespaced.then(|| (in_namespace(&template), namespaced(item.clone())));
            for (template, item) in [(template, item)].into_iter().chain(namespaced) {
                match document.paths.paths.get_mut(&template) {
                    Some(known) => known.merge_operations(item),
                    None => drop(document.paths.paths.insert(template, item)),
                }
            }
        }
    }
    share_errors(&mut document.paths, components);
    go_names::name_responses(components);
    document.to_pretty_json().expect("an OpenAPI document has no failing serializer") + "\n"
}

pub(super) fn operations(item: &mut PathItem) -> impl Iterator<Item = &mut Operation> {
    let PathItem { get, post, put, delete, patch, .. } = item;
    [get, post, put, delete, patch].into_iter().flatten()
}

/// The same operations below `/ns/{tenant}`.
fn namespaced(mut item: PathItem) -> PathItem {
    for operation in operations(&mut item) {
        if let Some(id) = &mut operation.operation_id {
            id.push_str("InNamespace");
        }
        operation.parameters.get_or_insert_default().insert(0, common_parameter(TENANT));
        // The body depends on the protocol.
        let faulty = ResponseBuilder::new().description("The tenant is invalid, or not the one in `X-Tenant-ID`");
        operation.responses.responses.entry("400".to_owned()).or_insert_with(|| faulty.build().into());
    }
    item
}

fn complete(operation: &mut Operation, access: Access, protocol: &Protocol) {
    go_names::name_parameters(operation);
    if let Access::Token(_) = access {
        require_token(operation, protocol);
        operation.parameters.get_or_insert_default().extend(HEADERS.map(|(name, ..)| common_parameter(name)));
    }
    if operation.request_body.is_some() {
        add_body_errors(operation, protocol);
    }
    if protocol.error_form == ErrorForm::Json {
        return;
    }
    for (status, response) in &mut operation.responses.responses {
        let RefOr::T(response) = response else { continue };
        // A problem document has one form, so a response with several is an answer that the status only sums up.
        if status.starts_with(['4', '5'])
            && response.content.len() == 1
            && let Some(problem) = response.content.shift_remove("application/json")
        {
            response.content.insert(names::PROBLEM_JSON.to_owned(), problem);
        }
    }
}

const BEARER: &str = "A token of the cluster (`rctoken-…`) or a JSON Web Token, if `auth` is set.";

const NO_VALID_TOKEN: &str =
    "`token_missing`, `token_invalid`, `token_expired`, `token_revoked`: the request has no valid token";

/// Adds the token and the errors that the edge returns before the handler runs.
fn require_token(operation: &mut Operation, protocol: &Protocol) {
    let bearer = SecurityRequirement::new::<_, [String; 0], String>("bearer", []);
    operation.security = Some(vec![bearer, SecurityRequirement::default()]);
    let error = |description| documented_error(protocol, description);
    let without_token = match protocol.without_token {
        WithoutToken::Unauthorized => Some(error(NO_VALID_TOKEN)),
        WithoutToken::OwnBody(description) => Some(Response::new(description)),
        WithoutToken::Forbidden => None,
    };
    let errors = [
        ("400", error("A header is invalid")),
        ("403", error("`forbidden`: the caller may not do this. The detail names what it needs")),
        ("421", error("`other_cluster`: the node does not belong to the cluster in `Rollcall-Cluster`")),
        ("429", error("`quota_exceeded`: the tenant has used up a quota")),
    ];
    for (status, response) in errors.into_iter().chain(without_token.map(|response| ("401", response))) {
        match operation.responses.responses.entry(status.to_owned()) {
            Entry::Vacant(entry) => {
                entry.insert(RefOr::T(response));
            }
            // The endpoint's own description covers headers too.
            Entry::Occupied(_) if status == "400" => {}
            Entry::Occupied(mut entry) => {
                if let RefOr::T(own) = entry.get_mut() {
                    own.description = format!("{}; {}", own.description, response.description);
                }
            }
        }
    }
}

/// Adds the errors that can occur while the node reads a body. An endpoint's own description of a status wins.
fn add_body_errors(operation: &mut Operation, protocol: &Protocol) {
    let responses = &mut operation.responses.responses;
    let mut errors = vec![
        ("408", "`body_timeout`: the body did not arrive in time"),
        ("413", "The body is larger than the node accepts"),
        ("503", "`overloaded`: the node has too much to do"),
    ];
    // An endpoint with status 422 uses it for every body that it cannot understand.
    if !responses.contains_key("422") {
        errors.push(("415", "`unsupported_media_type`: the node does not read this type or encoding of a body"));
    }
    for (status, description) in errors {
        responses.entry(status.to_owned()).or_insert_with(|| documented_error(protocol, description).into());
    }
}

/// An error that is common to all protocols. Its body is described only if it is a problem document.
fn documented_error(protocol: &Protocol, description: &str) -> Response {
    match protocol.error_form {
        ErrorForm::Problem => documented_answer("Problem", description),
        ErrorForm::Json | ErrorForm::Other => Response::new(description),
    }
}

/// A response whose body has this schema.
pub(crate) fn documented_answer(schema: &str, description: &str) -> Response {
    let body = ContentBuilder::new().schema(Some(Ref::from_schema_name(schema))).build();
    ResponseBuilder::new().description(description).content("application/json", body).build()
}

/// Defines groups of errors for `responses(…)`. An endpoint lists a group first, so that its own description of a
/// status wins.
macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident = $($status:literal: $description:literal),+;)+) => {$(
        $(#[$doc])*
        pub(crate) struct $name;

        impl IntoResponses for $name {
            fn responses() -> BTreeMap<String, RefOr<Response>> {
                let refusals = [("400", "The request is faulty. The response names every fault"), $(($status, $description)),+];
                refusals.map(|(status, description)| (status.to_owned(), documented_answer("Problem", description).into())).into()
            }
        }
    )+};
}

refusals! {
    /// For reads that always show the latest write.
    LatestRefusals = "503": "`no_leader`, `not_ready`";
    /// For reads whose client chooses the consistency.
    ReadRefusals = "503": "`not_ready`, `no_leader`, `too_stale`", "504": "`revision_not_reached`";
    /// For writes.
    WriteRefusals = "503": "`no_leader`, `overloaded`: not applied", "504": "`outcome_unknown`: possibly applied";
    /// For changes of the cluster's membership.
    MembershipRefusals = "503": "`no_leader`: not applied", "504": "`outcome_unknown`: check the cluster's status";
}

/// The parameter of paths that name a tenant.
const TENANT: &str = "tenant";

/// The headers of requests that need a token.
const HEADERS: [(&str, Type, &str); 6] = [
    ("X-Tenant-ID", Type::String, "The tenant. Default: the token's tenant, otherwise `default`"),
    ("X-Request-Timeout-Ms", Type::Integer, "How long the response may take, 1 to 60000. Default: 8000"),
    ("X-Request-ID", Type::String, "Names the request in logs. If absent, the node makes an id"),
    ("Rollcall-Cluster", Type::String, "The cluster that may answer, as a response named it. Default: any"),
    (
        "Rollcall-Members",
        Type::String,
        "Asks for the members' addresses: `none`, or `CLUSTER-INDEX` of the last list",
    ),
    ("traceparent", Type::String, "W3C trace context"),
];

/// The parameters of most operations. The document describes each once.
fn common_parameters() -> BTreeMap<String, RefOr<Parameter>> {
    let parameter = |name: &str, place, required, schema_type, description: &str| {
        let parameter = ParameterBuilder::new()
            .name(name)
            .parameter_in(place)
            .required(required)
            .schema(Some(ObjectBuilder::new().schema_type(schema_type)))
            .description(Some(description));
        (name.to_owned(), RefOr::T(parameter.build()))
    };
    let header = |(name, schema_type, description)| {
        parameter(name, ParameterIn::Header, Required::False, schema_type, description)
    };
    let tenant =
        parameter(TENANT, ParameterIn::Path, Required::True, Type::String, "The tenant, as in `X-Tenant-ID`");
    HEADERS.into_iter().map(header).chain([tenant]).collect()
}

fn common_parameter(name: &str) -> RefOr<Parameter> {
    RefOr::Ref(Ref::new(format!("#/components/parameters/{name}")))
}

/// An error is common if so many operations return it.
const COMMON_MIN: u32 = 10;

/// Lets operations refer to the common errors. So the document describes each once.
fn share_errors(paths: &mut Paths, components: &mut Components) {
    let text = |error: &RefOr<Response>| serde_json::to_string(error).expect("a response has no failing serializer");
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for (_, error) in errors(paths) {
        *counts.entry(text(error)).or_default() += 1;
    }
    let mut names: BTreeMap<String, String> = BTreeMap::new();
    for (status, error) in errors(paths) {
        let key = text(error);
        if counts[&key] < COMMON_MIN {
            continue;
        }
        let name = names.entry(key).or_insert_with(|| {
            let name = error_name(status, error, components);
            components.responses.insert(name.clone(), error.clone());
            name
        });
        *error = RefOr::Ref(Ref::from_response_name(name.as_str()));
    }
}

fn errors(paths: &mut Paths) -> impl Iterator<Item = (&String, &mut RefOr<Response>)> {
    let responses =
        paths.paths.values_mut().flat_map(operations).flat_map(|each| each.responses.responses.iter_mut());
    responses.filter(|(status, _)| status.starts_with(['4', '5']))
}

/// The first code of an error, or else its status. A number follows if another error has this name.
fn error_name(status: &str, error: &RefOr<Response>, known: &Components) -> String {
    let description = if let RefOr::T(error) = error { error.description.as_str() } else { "" };
    let is_code = |text: &&str| text.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    let name =
        description.split('`').nth(1).filter(is_code).map_or_else(|| format!("status_{status}"), str::to_owned);
    let mut numbered = name.clone();
    for number in 2.. {
        if !known.responses.contains_key(&numbered) {
            break;
        }
        numbered = format!("{name}_{number}");
    }
    numbered
}
