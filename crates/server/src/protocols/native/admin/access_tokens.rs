//! Access tokens: creation, list, rotation and revocation.

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use rollcall_api as api;
use rollcall_api::{
    AccessTokens, IssuedToken, Problem, RevokeTokenResponse, RotateTokenRequest, TokenRequest, TokenStatus, build,
};
use rollcall_node::{Node, TokenTerms, TokenWithSecret, rfc3339};
use rollcall_registry::access::{
    ACCESS_TOKEN_DESCRIPTION_BYTES_MAX, ACCESS_TOKEN_OVERLAP_MS_MAX, ACCESS_TOKEN_TTL_MS_MAX, SCOPE_CAPABILITIES_MAX,
    SCOPE_SERVICE_BYTES_MAX, SCOPE_SERVICES_MAX,
};
use rollcall_registry::{
    AccessRole, AccessToken, AccessTokenId, ClusterTime, Names, Reach, Scopes, TenantId, Verb, WallTime,
};
use serde_json::Value;

use crate::http::{
    Failure, Faults, LatestRefusals, PathParam, RequestCaller, WriteRefusals, json, object, parse_body,
    with_read_headers, within_budget,
};
use crate::protocols::native::{params, read_body};

/// A token with a shorter TTL would expire before a client could use it.
const TTL_MS_MIN: u64 = 1_000;

/// Stands for all tenants.
const EVERY_TENANT: &str = "*";

/// Create a token
///
/// Only this answer has the secret, because the cluster stores only a digest of it. A token cannot have more rights
/// than its creator, but stays valid when its creator expires or is revoked. With `auth`, its tenant must exist.
#[utoipa::path(
    post, path = "/api/tokens", tag = "tokens", operation_id = "createToken",
    request_body = TokenRequest,
    responses(
        WriteRefusals,
        (status = 201, description = "Created", body = IssuedToken),
        (status = 409, description = "`too_many_tokens`", body = Problem),
        (status = 504, description = "`outcome_unknown`: the token may exist, but its secret is lost", body = Problem),
    ),
)]
pub(crate) async fn create(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let terms = read_body(request, &by, parse).await?;
    let minted = node.create_token(&by, terms).await?;
    Ok(secret_response(&node, &by, StatusCode::CREATED, &minted))
}

/// List the tokens
///
/// An administrator of one tenant gets the tokens of that tenant. Expired and revoked tokens stay in the list until
/// the cluster needs the room. The list has no secrets.
#[utoipa::path(
    get, path = "/api/tokens", tag = "tokens", operation_id = "listTokens",
    responses(LatestRefusals, (status = 200, description = "Sorted by id", body = AccessTokens)),
)]
pub(crate) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    let respond = || async {
        let in_use = node.tokens_in_use(&by);
        let tokens = node.read(&by, |view| {
            view.access_tokens().map(|token| info(token, view.now(), Some(in_use.contains(&token.id)))).collect()
        });
        Ok(with_read_headers(shown, json(StatusCode::OK, &build!(AccessTokens { tokens }))))
    };
    within_budget(&node, &by, respond).await
}

/// Give a token a new secret
///
/// The token keeps its rights, and still owns what it registered. The previous secret can stay valid for a while.
#[utoipa::path(
    post, path = "/api/tokens/{id}/rotate", tag = "tokens", operation_id = "rotateToken",
    params(("id" = String, Path, description = "The token's id: the part between the hyphens")),
    request_body(content = Option<RotateTokenRequest>),
    responses(
        WriteRefusals,
        (status = 200, description = "The token with its new secret", body = IssuedToken),
        (status = 404, description = "`token_not_found`", body = Problem),
        (status = 409, description = "`token_over`: the token was revoked or has expired", body = Problem),
        (status = 504, description = "`outcome_unknown`: the token may have a new secret, which is lost", body = Problem),
    ),
)]
pub(crate) async fn rotate(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<AccessTokenId>,
    request: Request,
) -> Result<Response, Failure> {
    params::none(request.uri())?;
    let request = parse_body(request, by.deadline(), parse_rotation).await?.unwrap_or_default();
    let minted = node.rotate_token(&by, id, request.overlap_ms.unwrap_or(0)).await?;
    Ok(secret_response(&node, &by, StatusCode::OK, &minted))
}

/// Revoke a token
///
/// Each node refuses the token as soon as it has applied this. Instances that the token registered stay.
#[utoipa::path(
    delete, path = "/api/tokens/{id}", tag = "tokens", operation_id = "revokeToken",
    params(
        ("id" = String, Path, description = "The token's id: the part between the hyphens"),
        ("force" = Option<bool>, Query, description = "Also revoke the last token that administers the whole cluster"),
    ),
    responses(
        WriteRefusals,
        (status = 200, description = "Revoked", body = RevokeTokenResponse),
        (status = 404, description = "`token_not_found`", body = Problem),
        (status = 409, description = "`last_administrator`", body = Problem),
        (status = 504, description = "`outcome_unknown`: the token may have been revoked", body = Problem),
    ),
)]
pub(crate) async fn revoke(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<AccessTokenId>,
    uri: Uri,
) -> Result<Response, Failure> {
    let token = node.revoke_token(&by, id, params::force(&uri)?).await?;
    Ok(json(StatusCode::OK, &RevokeTokenResponse { id: token.id.to_string(), revoked: true }))
}

/// A response with a token's secret. Caches must not store it.
fn secret_response(
    node: &Node,
    by: &RequestCaller,
    status: StatusCode,
    TokenWithSecret { token, secret }: &TokenWithSecret<AccessToken>,
) -> Response {
    let info = info(token, node.read(by, |view| view.now()), None);
    let created = build!(IssuedToken { token: secret.to_string(), info });
    let mut response = json(status, &created);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn info(token: &AccessToken, now: ClusterTime, in_use: Option<bool>) -> api::AccessToken {
    let status = if token.revoked_at.is_some() {
        TokenStatus::Revoked
    } else if token.is_over(now) {
        TokenStatus::Expired
    } else {
        TokenStatus::Active
    };
    let time = |at: Option<WallTime>| at.map(rfc3339);
    build!(api::AccessToken {
        id: token.id.to_string(),
        tenant: token.reach.to_string(),
        role: role_out(token.role),
        services: services_out(&token.scopes),
        verbs: token.scopes.verbs.iter().copied().filter_map(verb_out).collect(),
        status,
        expires_in_ms: token.expires_at.map(|at| now.ms_until(at)),
        description: String::from(&*token.description),
        created_by: token.created_by.as_ref().map(ToString::to_string),
        created_at: rfc3339(token.created_at),
        rotated_at: time(token.rotated_at),
        last_used_at: time(token.used_at),
        revoked_at: time(token.revoked_at),
        more_verbs: more_verbs_out(&token.scopes.verbs),
        exact_services: exact_services_out(&token.scopes),
        capabilities: token.scopes.capabilities.patterns(),
        in_use,
    })
}

pub(crate) fn role_out(role: AccessRole) -> api::AccessRole {
    match role {
        AccessRole::Reader => api::AccessRole::Reader,
        AccessRole::Agent => api::AccessRole::Agent,
        AccessRole::Operator => api::AccessRole::Operator,
        AccessRole::Admin => api::AccessRole::Admin,
    }
}

/// Also has the exact names, because released clients take an empty list for no limit.
pub(crate) fn services_out(scopes: &Scopes) -> Vec<String> {
    scopes.services.texts().map(String::from).collect()
}

pub(crate) fn exact_services_out(scopes: &Scopes) -> Vec<String> {
    scopes.services.exact.iter().map(ToString::to_string).collect()
}

pub(crate) fn more_verbs_out(verbs: &[Verb]) -> Vec<String> {
    verbs.iter().filter(|verb| verb_out(**verb).is_none()).map(ToString::to_string).collect()
}

/// None for a verb that the SDK of 0.6 cannot parse.
pub(crate) fn verb_out(verb: Verb) -> Option<api::Verb> {
    Some(match verb {
        Verb::Read => api::Verb::Read,
        Verb::Watch => api::Verb::Watch,
        Verb::Register => api::Verb::Register,
        Verb::Heartbeat => api::Verb::Heartbeat,
        Verb::Deregister => api::Verb::Deregister,
        Verb::Define => api::Verb::Define,
        Verb::Operate => api::Verb::Operate,
        Verb::Administer => api::Verb::Administer,
        Verb::Backup => return None,
    })
}

fn parse(body: Value) -> Result<TokenTerms, Faults> {
    object(body, |fields| {
        let reach = fields.text("tenant").and_then(|text| match &*text {
            EVERY_TENANT => Some(Reach::All),
            tenant => match TenantId::parse(tenant) {
                Ok(tenant) => Some(Reach::Tenant(tenant)),
                Err(error) => {
                    fields.fault("tenant", error.to_string());
                    None
                }
            },
        });
        let role = match fields.take("role") {
            None => Err("is required: reader, agent, operator or admin".to_owned()),
            Some(Value::String(word)) => word.parse::<AccessRole>().map_err(|error| error.to_string()),
            Some(_) => Err("must be a string".to_owned()),
        };
        let role = role.map_err(|message| fields.fault("role", message)).ok();
        let check_prefix = |prefix: &str| match prefix.len() {
            0 => Err("must not be empty; `*` stands for every name".to_owned()),
            bytes if bytes > SCOPE_SERVICE_BYTES_MAX => {
                Err(format!("is {bytes} bytes long, at most {SCOPE_SERVICE_BYTES_MAX} are allowed"))
            }
            _ => Ok(()),
        };
        // `web-*` means the same as `web-`.
        let prefixes = fields.texts("services", SCOPE_SERVICES_MAX, check_prefix).unwrap_or_default();
        let prefixes = prefixes.iter().map(|prefix| prefix.strip_suffix('*').unwrap_or(prefix));
        let check_name = |name: &str| match name.is_empty() || name.ends_with('*') {
            true => Err("must be a whole name; prefixes belong in `services`".to_owned()),
            false => check_prefix(name),
        };
        let exact = fields.texts("exact_services", SCOPE_SERVICES_MAX, check_name).unwrap_or_default();
        let services = Names::new(exact, prefixes);
        if services.len() > SCOPE_SERVICES_MAX {
            fields.fault("exact_services", format!("and `services` may have {SCOPE_SERVICES_MAX} entries together"));
        }
        if role == Some(AccessRole::Agent) && services.is_empty() {
            let flags = "give `--exact-service NAME`, `--service PREFIX`, or `--service '*'` for every name";
            fields.fault("services", format!("or `exact_services` must name what an agent may register: {flags}"));
        }
        let capabilities = fields.texts("capabilities", SCOPE_CAPABILITIES_MAX, check_prefix).unwrap_or_default();
        let check_verb = |verb: &str| verb.parse::<Verb>().map(drop);
        let verbs = fields.texts("verbs", Verb::ALL.len(), check_verb).unwrap_or_default();
        let mut verbs: Vec<Verb> = verbs.iter().filter_map(|verb| verb.parse().ok()).collect();
        verbs.sort_unstable();
        verbs.dedup();
        let ttl_ms = fields.whole("ttl_ms");
        if ttl_ms.is_some_and(|ttl_ms| !(TTL_MS_MIN..=ACCESS_TOKEN_TTL_MS_MAX).contains(&ttl_ms)) {
            fields.fault("ttl_ms", format!("must be from {TTL_MS_MIN} to {ACCESS_TOKEN_TTL_MS_MAX}"));
        }
        let description = fields.checked("description", |text| {
            if text.len() > ACCESS_TOKEN_DESCRIPTION_BYTES_MAX {
                let bytes = text.len();
                return Err(format!(
                    "is {bytes} bytes long, at most {ACCESS_TOKEN_DESCRIPTION_BYTES_MAX} are allowed"
                ));
            }
            if text.chars().any(char::is_control) { Err("must be one line".to_owned()) } else { Ok(()) }
        });
        let scopes = Scopes { services, capabilities: Names::from_patterns(capabilities), verbs: verbs.into() };
        let is_for_all = reach == Some(Reach::All) && scopes.services.is_empty();
        if scopes.verbs.contains(&Verb::Backup) && !(is_for_all && role >= Some(AccessRole::Operator)) {
            let needs = "the tenant `*`, no services, and the role operator or admin";
            fields.fault("verbs", format!("a backup holds all tenants, so `backup` needs {needs}"));
        }
        let description = description.unwrap_or_default().into();
        // A missing role is a fault already, so this value is never used.
        let role = role.unwrap_or(AccessRole::Reader);
        Some(TokenTerms { reach, role, scopes, ttl_ms, description })
    })
}

fn parse_rotation(body: Value) -> Result<RotateTokenRequest, Faults> {
    object(body, |fields| {
        let overlap_ms = fields.whole("overlap_ms");
        if overlap_ms.is_some_and(|overlap_ms| overlap_ms > ACCESS_TOKEN_OVERLAP_MS_MAX) {
            fields.fault("overlap_ms", format!("must be at most {ACCESS_TOKEN_OVERLAP_MS_MAX}"));
        }
        Some(RotateTokenRequest { overlap_ms })
    })
}
