//! Tokens with which nodes join the cluster: creation, list and revocation.

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use rollcall_api::{
    CreateJoinTokenRequest, CreatedJoinToken, JoinTokenInfo, JoinTokensResponse, Problem, RevokeJoinTokenResponse,
    Role,
};
use rollcall_node::{Node, TokenWithSecret, rfc3339};
use rollcall_registry::state::{JOIN_TOKEN_TTL_MS_MAX, JOIN_TOKEN_USES_MAX};
use rollcall_registry::{ClusterTime, JoinToken, JoinTokenId};
use serde_json::Value;

use crate::http::{
    Failure, Faults, LatestRefusals, PathParam, RequestCaller, WriteRefusals, json, object, parse_body,
    with_read_headers,
};
use crate::protocols::native::params;

/// Long enough to start several machines, and short enough that a forgotten token soon expires.
const TTL_MS_DEFAULT: u64 = 3_600_000;

/// A token with a shorter TTL would expire before a node could use it.
const TTL_MS_MIN: u64 = 1_000;

/// Create a join token
///
/// Only this answer has the secret, because the cluster stores only a digest of it.
#[utoipa::path(
    post, path = "/api/cluster/tokens", tag = "cluster", operation_id = "createJoinToken",
    request_body(content = Option<CreateJoinTokenRequest>),
    responses(
        WriteRefusals,
        (status = 201, description = "Created", body = CreatedJoinToken),
        (status = 409, description = "`too_many_join_tokens`: the cluster has 256 already", body = Problem),
        (status = 504, description = "`outcome_unknown`: the token may exist, but its secret is lost", body = Problem),
    ),
)]
pub(crate) async fn create(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    params::none(request.uri())?;
    let CreateJoinTokenRequest { ttl_ms, uses, role } =
        parse_body(request, by.deadline(), parse).await?.unwrap_or_default();
    let (learners_only, ttl_ms) = (role == Some(Role::Learner), ttl_ms.unwrap_or(TTL_MS_DEFAULT));
    let TokenWithSecret { token, secret } = node.create_join_token(&by, learners_only, ttl_ms, uses).await?;
    let info = info(&token, node.read(&by, |view| view.now()));
    let mut response = json(StatusCode::CREATED, &CreatedJoinToken { token: secret.to_string(), info });
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// List the join tokens
///
/// Expired tokens stay in the list until the next one is created. The list has no secrets.
#[utoipa::path(
    get, path = "/api/cluster/tokens", tag = "cluster", operation_id = "listJoinTokens",
    responses(LatestRefusals, (status = 200, description = "Sorted by id", body = JoinTokensResponse)),
)]
pub(crate) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    let tokens = node.read(&by, |view| view.join_tokens().map(|token| info(token, view.now())).collect());
    Ok(with_read_headers(shown, json(StatusCode::OK, &JoinTokensResponse { tokens })))
}

/// Revoke a join token
///
/// No node can join with it any more. Nodes that have joined stay members.
#[utoipa::path(
    delete, path = "/api/cluster/tokens/{id}", tag = "cluster", operation_id = "revokeJoinToken",
    params(("id" = String, Path, description = "The token's id: the part between the hyphens")),
    responses(
        WriteRefusals,
        (status = 200, description = "Revoked", body = RevokeJoinTokenResponse),
        (status = 404, description = "`join_token_not_found`", body = Problem),
        (status = 504, description = "`outcome_unknown`: the token may have been revoked", body = Problem),
    ),
)]
pub(crate) async fn revoke(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<JoinTokenId>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let token = node.revoke_join_token(&by, id).await?;
    Ok(json(StatusCode::OK, &RevokeJoinTokenResponse { id: token.id.to_string(), revoked: true }))
}

fn info(token: &JoinToken, now: ClusterTime) -> JoinTokenInfo {
    JoinTokenInfo {
        id: token.id.to_string(),
        role: if token.learners_only { Role::Learner } else { Role::Voter },
        expires_in_ms: now.ms_until(token.expires_at),
        uses_max: token.uses_max,
        uses: token.uses,
        admitted: token.admitted.iter().map(|address| String::from(&**address)).collect(),
        created_at: rfc3339(token.created_at),
    }
}

fn parse(body: Value) -> Result<CreateJoinTokenRequest, Faults> {
    object(body, |fields| {
        let ttl_ms = fields.whole("ttl_ms");
        if ttl_ms.is_some_and(|ttl_ms| !(TTL_MS_MIN..=JOIN_TOKEN_TTL_MS_MAX).contains(&ttl_ms)) {
            fields.fault("ttl_ms", format!("must be from {TTL_MS_MIN} to {JOIN_TOKEN_TTL_MS_MAX}"));
        }
        let uses = fields.number("uses", 1, JOIN_TOKEN_USES_MAX);
        let role = super::members::parse_role(fields);
        Some(CreateJoinTokenRequest { ttl_ms, uses, role })
    })
}
