//! Registration of an MCP server or an A2A agent by its address.

use axum::extract::{Request, State};
use axum::response::Response;
use reqwest::Url;
use rollcall_agents::DOCUMENT_VALUES_MAX;
use rollcall_api::copy_keys::COPIED_FROM;
use rollcall_api::json::TreeSize;
use rollcall_api::{Problem, Registered, Registration};
use rollcall_check::{NamedCheck, ProbeHeaders, take_credentials};
use rollcall_node::NewRegistration;
use rollcall_registry::{REAP_AFTER_MS, RegisteredStatus};
use serde_json::{Map, Value};
use tokio::time::Instant;

use super::services::new_id;
use super::{Native, named_checks, params, translate};
use crate::blocking::DESCRIPTIONS;
use crate::http::{
    BodyLimits, BodyMemory, Failure, Faults, RequestCaller, WriteRefusals, body_missing, object, parsed_bytes,
    queue_deadline, read_json_within,
};
use crate::registration::agent::pack_card;
use crate::registration::described::Description;
use crate::registration::source::{self, ByAddress, Content, Recipe};
use crate::registration::terms::Terms;
use crate::registration::{self, RegistrationLimits, URL_BYTES_MAX};
use crate::render::registered_response;

/// The members of a registration that a client can add to an address.
const MEMBERS: [&str; 11] = [
    "id",
    "name",
    "version",
    "owner",
    "visibility",
    "tags",
    "metadata",
    "locality",
    "weight",
    "ttl_ms",
    "reap_after_ms",
];

/// Room for the 2 MiB of tools that a node would read by address, with their quotes escaped.
const BODY_BYTES_MAX: usize = 3 << 20;

/// A card or the tools are JSON inside strings. One of them is a tree at a time, which may be copied once.
fn parsed_bytes_with_description(text: &[u8]) -> usize {
    parsed_bytes(text) + (2 * largest_tree_in_a_string(text)).min(DOCUMENT_VALUES_MAX * TreeSize::CONTAINER_BYTES)
}

/// The most memory that one string of this JSON takes if it is parsed as JSON too. Each sign in it counts.
fn largest_tree_in_a_string(mut text: &[u8]) -> usize {
    let (mut largest, mut bytes) = (0, 0);
    loop {
        let sign;
        (sign, text) = match text {
            [] => return largest,
            [b'\\', b'u', b'0', b'0', high, low, after @ ..] => {
                let code = str::from_utf8(&[*high, *low]).ok().and_then(|hex| u8::from_str_radix(hex, 16).ok());
                (code.unwrap_or_default(), after)
            }
            [b'\\', _, after @ ..] => (0, after),
            [b'"', after @ ..] => {
                bytes = 0;
                (0, after)
            }
            [byte, after @ ..] => (*byte, after),
        };
        if sign.is_ascii_punctuation() {
            bytes += TreeSize::of(&[sign]).bytes;
            largest = largest.max(bytes);
        }
    }
}

/// Register an MCP server or an A2A agent by its address
///
/// The body is `{"mcp": URL}` or `{"a2a": URL}`. The nodes read the tools or the card, follow their changes, and hide
/// the instance while it does not answer. It needs no heartbeats. The body can also have these members of a
/// registration: `id`, `name`, `version`, `owner`, `visibility`, `tags`, `metadata`, `locality`, `weight`, `ttl_ms` and
/// `reap_after_ms`. The nodes send `headers`, an object of strings, with each read, and never show them. `check_allow` must
/// name the address then. A key in the query of the URL is refused.
///
/// A client that has read the agent itself sends an unsigned `registration`, and renews its lease. Then `a2a` is the
/// text of the card, or `mcp` is an object with `transport`, `name`, `title`, `version`, `description`, and in `tools`
/// the JSON text of each tool. The nodes do not connect to such an agent, but its entry is the same as by address.
#[utoipa::path(
    post, path = "/api/sources", tag = "services", operation_id = "registerByAddress",
    request_body = Value,
    responses(
        WriteRefusals,
        (status = 201, description = "Created", body = Registered),
        (status = 200, description = "Replaced or renewed", body = Registered),
        (status = 400, description = "The request is faulty. `tools_not_read`, `card_not_fetched`: the address gave no usable answer", body = Problem),
        (status = 403, description = "`signature_required`, `owner_mismatch`: the tenant or the owner requires signatures", body = Problem),
        (status = 413, description = "`body_too_large`, `card_too_large`", body = Problem),
        (status = 415, description = "`unsupported_media_type`: not JSON", body = Problem),
    ),
)]
pub(super) async fn register(
    State(native): State<Native>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    params::none(request.uri())?;
    let (node, limits) = (&native.node, native.limits);
    let wait_until = queue_deadline(by.deadline());
    let body_limits = BodyLimits { parsed_bytes: parsed_bytes_with_description, ..BodyLimits::up_to(BODY_BYTES_MAX) };
    let body = read_json_within(request, body_limits, by.deadline()).await?;
    let mut body = body.filter(|body| !body.value.is_null()).ok_or_else(body_missing)?;
    if body.value.get("registration").is_some() {
        let (mut request, checks, description) =
            parse_described(body.value.take(), limits).map_err(Failure::from_faults)?;
        request.kind.get_or_insert(description.kind());
        return register_described(&native, &by, request, checks, description, body.memory, wait_until).await;
    }
    let request = parse(body.value.take(), limits).map_err(Failure::from_faults)?;
    drop(body);
    if let Some(obstacle) = node.check_obstacle(&source::health_check(), request.url.as_str()) {
        return Err(Failure::fault(request.member, format!("cannot be read: {obstacle}")));
    }
    let (registration, registered) = request.register(node, &by, limits).await?;
    let text = native.renderer.registered(node, &by, registration, registered, None);
    Ok(registered_response(text, registered))
}

async fn register_described(
    Native { node, limits, renderer, .. }: &Native,
    by: &RequestCaller,
    request: Registration,
    mut checks: Option<Vec<NamedCheck>>,
    description: Description,
    memory: BodyMemory,
    wait_until: Instant,
) -> Result<Response, Failure> {
    if request.signature.is_some() || request.public_key.is_some() {
        return Err(Failure::fault("signature", "cannot cover what the node adds to the registration"));
    }
    let (status, expires) = (request.status.map(translate::status_in), request.expires);
    let (is_copy, given_url, limits) = (is_copy(&request), request.url.clone(), *limits);
    let mut registration = registration::to_registry(request, limits, new_id);
    let translation = DESCRIPTIONS.start_by(wait_until, move || {
        let _memory = memory;
        description.add_to(&mut registration, is_copy, limits)?;
        pack_card(&registration)
    });
    let registration = translation.await??;
    // The client means a path below its own URL, and not below the endpoint that its card names.
    if registration.stored_view().url != given_url {
        for check in checks.iter_mut().flatten() {
            check.probe =
                check.probe_at(&given_url).map_err(|fault| Failure::from_faults(Faults::from_iter([fault])))?;
        }
    }
    let new = NewRegistration { status: status.map(RegisteredStatus::Now), ..registration.clone().into() };
    let registered = named_checks::register(node, by, new, checks, expires).await.map_err(|failure| {
        // A write that runs out of time in the queue blames the leader. Here the translation has taken that time.
        let was_too_late = failure.code() == "no_leader" && node.check_leader().is_ok();
        if was_too_late { Failure::overloaded("large registrations in progress") } else { failure }
    })?;
    let text = renderer.registered(node, by, registration, registered, status);
    Ok(registered_response(text, registered))
}

fn is_copy(request: &Registration) -> bool {
    request.metadata.as_ref().is_some_and(|metadata| metadata.contains_key(COPIED_FROM))
}

fn parse_described(
    body: Value,
    limits: RegistrationLimits,
) -> Result<(Registration, Option<Vec<NamedCheck>>, Description), Faults> {
    let (request, description) = object(body, |fields| {
        let request = fields.take("registration").unwrap_or_default();
        if request.to_string().len() > limits.bytes_max {
            fields.fault("registration", format!("must take at most {} bytes", limits.bytes_max));
        }
        Some((request, Description::take(fields)?))
    })?;
    let (request, checks) = registration::parse_with_checks(request, limits)?;
    Ok((request, checks, description))
}

fn parse(body: Value, limits: RegistrationLimits) -> Result<ByAddress, Faults> {
    let (member, content, url, headers, mut members) = object(body, |fields| {
        let members: Map<_, _> =
            MEMBERS.iter().filter_map(|name| Some(((*name).to_owned(), fields.take(name)?))).collect();
        let headers = ProbeHeaders::from_json(fields.take("headers").unwrap_or_default());
        let headers = headers.map_err(|error| fields.fault("headers", error.to_string())).ok();
        let (member, content, url) = match (fields.take("mcp"), fields.take("a2a")) {
            (Some(url), None) => ("mcp", Content::Server, url),
            (None, Some(url)) => ("a2a", Content::Card, url),
            _ => {
                fields.fault("mcp", "or `a2a` is required, but not both");
                return None;
            }
        };
        let url = url.as_str().and_then(|url| Url::parse(url).ok());
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && url.as_str().len() <= URL_BYTES_MAX);
        if url.is_none() {
            fields.fault(member, format!("must be an http:// or https:// URL of at most {URL_BYTES_MAX} bytes"));
        }
        // Before any fault can quote the URL.
        let (mut url, mut headers) = (url?, headers?);
        take_credentials(&mut url, &mut headers).map_err(|error| fields.fault(member, error.to_string())).ok()?;
        Some((member, content, url, headers, members))
    })?;
    // The rules are those of any registration, which needs a name and a URL.
    let [has_id, has_name] = ["id", "name"].map(|name| members.contains_key(name));
    members.entry("name").or_insert(member.into());
    members.insert("url".to_owned(), url.as_str().into());
    let mut request = registration::parse(members.into(), limits)?;
    request.reap_after_ms.get_or_insert(REAP_AFTER_MS);
    request.metadata.iter_mut().for_each(Map::sort_keys);
    let recipe = Recipe {
        name: has_name.then(|| request.name.clone()),
        version: request.version.take(),
        tags: request.tags.take().unwrap_or_default(),
        metadata: request.metadata.take(),
        ..Recipe::new(content)
    };
    let terms = Terms::of(&registration::to_registry(request, limits, new_id));
    Ok(ByAddress { member, url, headers, recipe, terms: Terms { id: terms.id.filter(|_| has_id), ..terms } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::BODY_TREES;
    use serde_json::json;

    #[test]
    fn signs_in_strings_count_also_as_escapes() {
        let tree_bytes = TreeSize::of(br#"{"a":[0,0]}"#).bytes;
        for text in [r#"["[0]","{\"a\":[0,0]}"]"#, r#"["\\","\u007b\u0022a\u0022\u003A\u005b0\u002c0]}"]"#] {
            assert_eq!(largest_tree_in_a_string(text.as_bytes()), tree_bytes, "{text}");
        }
    }

    #[test]
    fn server_with_a_hundred_usual_tools_is_a_small_body() {
        let schema = json!({"type": "object", "properties": {"city": {"type": "string"}}});
        let tool =
            json!({"name": "t", "description": "Finds a city, by its name. ".repeat(20), "inputSchema": schema});
        let body = json!({"mcp": {"tools": vec![tool.to_string(); 100]}}).to_string();
        assert!(parsed_bytes_with_description(body.as_bytes()) <= BODY_TREES.small.bytes_max);
    }
}
