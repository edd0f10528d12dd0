//! The registry API of Soorma, as its SDK uses it: `/v1/agents`, `/v1/events`, `/v1/schemas` and `/health`.
//!
//! Errors have the original server's form, `{"detail": …}`. Reads are linearizable, because the SDK expects every
//! node to show what it wrote through another one, and cannot ask for that.
//!
//! Read in this order: `wire`, `translate`, then the handlers.

mod agents;
mod events;
mod fields;
mod params;
mod schema;
mod schemas;
mod translate;
mod wire;

pub use schema::run_schema_worker_if_asked;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRef, FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use rollcall_node::{Load, Node};
use serde_json::{Value, json};

use super::{CommonSettings, ProtocolContext, SettingRules};
use crate::http::{
    Access, Endpoint, ErrorBody, ErrorForm, Failure, PathTexts, Protocol, RequestCaller, json as answer,
    read_json_body, routes, with,
};
use crate::limits::BODY_BYTES_MAX;
use crate::registration::{REAP_AFTER_MS_MAX, RegistrationLimits};
use crate::settings::settings;
use fields::Faults;
use schema::Validators;

/// The original server's TTL.
const TTL_MS: u32 = 300_000;

settings! {
    /// Settings for what the contract cannot express.
    pub struct Settings => Config {
        /// The TTL of agents that register by the Soorma protocol, which cannot name one.
        soorma_ttl_ms: u32, "MS" (TTL_MS);
        /// How long a heartbeat can still revive such an agent after its TTL.
        soorma_reap_after_ms: u32 = 60_000, "MS" in 0..=REAP_AFTER_MS_MAX;
    }
}

impl Config {
    /// Without its own setting, the TTL adapts to the operator's limits.
    fn ttl_ms(&self, CommonSettings { registrations, .. }: &CommonSettings) -> u32 {
        let (min, max) = (registrations.ttl_ms_min, registrations.ttl_ms_max);
        self.soorma_ttl_ms.unwrap_or(TTL_MS.clamp(min, max.max(min)))
    }
}

impl SettingRules for Config {
    fn faults(&self, common: &CommonSettings) -> Vec<(&'static str, String)> {
        let RegistrationLimits { ttl_ms_min, ttl_ms_max, .. } = common.registrations;
        let is_bounded = (ttl_ms_min..=ttl_ms_max).contains(&self.ttl_ms(common));
        if is_bounded { Vec::new() } else { vec![("soorma_ttl_ms", "must be ttl_ms_min to ttl_ms_max".to_owned())] }
    }
}

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct Soorma {
    node: Node,
    ttl_ms: u32,
    /// The contract calls this the cleanup interval.
    reap_after_ms: u32,
    validators: Arc<Validators>,
}

impl FromRef<Soorma> for Node {
    fn from_ref(soorma: &Soorma) -> Self {
        soorma.node.clone()
    }
}

pub(crate) fn protocol(config: &Config, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::{Heartbeat, Read, Write};
    let soorma = Soorma {
        node: context.node.clone(),
        ttl_ms: config.ttl_ms(context.common),
        reap_after_ms: config.soorma_reap_after_ms,
        validators: Arc::default(),
    };
    Protocol {
        path_prefixes: &["/v1", "/health"],
        service_members: &["agent.name"],
        endpoints: vec![
            Endpoint(Access::REGISTER, Write, with(&soorma, routes!(agents::register))),
            Endpoint(Access::READ, Read, routes!(agents::list)),
            Endpoint(Access::READ, Read, routes!(agents::discover)),
            Endpoint(Access::DEREGISTER, Write, routes!(agents::deregister_discover)),
            Endpoint(Access::HEARTBEAT, Heartbeat, routes!(agents::heartbeat)),
            Endpoint(Access::HEARTBEAT, Heartbeat, routes!(agents::heartbeat_by_post)),
            Endpoint(Access::DEREGISTER, Write, routes!(agents::deregister)),
            Endpoint(Access::DEFINE, Write, routes!(events::define)),
            Endpoint(Access::READ, Read, routes!(events::list)),
            Endpoint(Access::DEFINE, Write, routes!(events::remove)),
            Endpoint(Access::DEFINE, Write, with(&soorma, routes!(schemas::define))),
            Endpoint(Access::READ, Read, routes!(schemas::list)),
            Endpoint(Access::READ, Read, routes!(schemas::latest)),
            Endpoint(Access::READ, Read, routes!(schemas::version)),
            Endpoint(Access::DEFINE, Write, routes!(schemas::remove)),
            Endpoint(Access::READ, Read, with(&soorma, routes!(schemas::validate))),
            Endpoint(Access::READ, Read, routes!(schemas::compatibility)),
            Endpoint(Access::DEFINE, Write, routes!(schemas::set_compatibility)),
            Endpoint(Access::Probe, Read, routes!(health)),
        ],
        refuse: |failure| Some(error_body(failure)),
        tags: &[("soorma", "The registry protocol of Soorma: PROTOCOLS.md")],
        error_form: ErrorForm::Json,
        ..Protocol::default()
    }
}

/// An error in the original server's words.
fn error_body(failure: &Failure) -> ErrorBody {
    let body = |detail: &str| ErrorBody::json(json!({ "detail": detail }));
    match failure.code() {
        "token_missing" => body("Missing bearer token"),
        "token_invalid" if failure.detail().starts_with("Invalid JWT") => body("Invalid JWT"),
        "token_unverifiable" => body("JWT validation not configured"),
        // The original server has no route without the parameter.
        "no_such_route" | "parameter_missing" => body("Not Found").with_status(StatusCode::NOT_FOUND),
        "method_not_allowed" => body("Method Not Allowed"),
        _ => body(failure.detail()),
    }
}

/// Describes the service. The web console has the same path.
pub(crate) async fn root(_: RequestCaller) -> Response {
    let version = env!("CARGO_PKG_VERSION");
    answer(StatusCode::OK, &json!({ "service": "registry-service", "version": version, "status": "operational" }))
}

/// Whether this node can take requests
#[utoipa::path(
    get, path = "/health", tag = "soorma", operation_id = "soormaHealth",
    responses(
        (status = 200, description = "`{\"status\": \"healthy\"}`", body = Value),
        (status = 503, description = "`{\"status\": \"unhealthy\"}`", body = Value),
    ),
)]
async fn health(State(node): State<Node>) -> Response {
    let is_ready = node.readiness().iter().all(|check| check.ok);
    let (status, word) =
        if is_ready { (StatusCode::OK, "healthy") } else { (StatusCode::SERVICE_UNAVAILABLE, "unhealthy") };
    answer(status, &json!({ "status": word }))
}

/// The parameters of a path. If they cannot be decoded, the path names nothing, and the client gets 404.
struct PathParams<T>(T);

impl<T: PathTexts, S: Send + Sync> FromRequestParts<S> for PathParams<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        T::read(parts).map(Self).map_err(|_| Failure::new(StatusCode::NOT_FOUND, "not_found", "Not Found"))
    }
}

/// Reads the body of a request and parses it.
async fn read_body<T>(
    by: &RequestCaller,
    request: Request<Body>,
    parse: impl FnOnce(Value, &mut Faults) -> Option<T>,
) -> Result<T, Failure> {
    let mut faults = Faults::default();
    match read_json_body(request, BODY_BYTES_MAX, by.deadline()).await {
        Ok(Some(body)) => {
            let parsed = parse(body.value, &mut faults);
            parsed.filter(|_| faults.is_empty()).ok_or_else(|| faults.into_failure())
        }
        Ok(None) => {
            faults.push("missing", &["body".into()], "Field required", &Value::Null);
            Err(faults.into_failure())
        }
        // To the SDK, a body that is not JSON is one that fails validation.
        Err(failure) if matches!(failure.code(), "malformed_json" | "unsupported_media_type") => {
            faults.push("json_invalid", &["body".into()], failure.detail(), &Value::Null);
            Err(faults.into_failure())
        }
        Err(failure) => Err(failure),
    }
}
