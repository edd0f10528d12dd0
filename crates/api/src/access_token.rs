//! Access tokens, which identify callers and limit what they may do.

use serde::{Deserialize, Serialize};
use utoipa::openapi::schema::{ArrayBuilder, ObjectBuilder, SchemaType};
use utoipa::openapi::{RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

/// What a caller may do. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum AccessRole {
    /// Discovers, reads and watches instances.
    #[default]
    Reader,
    /// Registers instances, and renews and removes its own.
    Agent,
    /// Manages all instances of the tenant. With tenant `*`, also the nodes of the cluster.
    Operator,
    /// Creates and revokes tokens.
    Admin,
}

/// An action that a token can be limited to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Verb {
    Read,
    Watch,
    Register,
    Heartbeat,
    Deregister,
    /// Change event definitions and schemas.
    Define,
    Operate,
    Administer,
    /// Download a backup. A response has it in `more_verbs`, because the SDK of 0.6 cannot read it in `verbs`.
    Backup,
    /// A verb of a later release.
    #[serde(other)]
    Other,
}

/// The words that `verbs` has in a response. A request can also have `backup`.
const RESPONSE_VERBS: [&str; 8] =
    ["read", "watch", "register", "heartbeat", "deregister", "define", "operate", "administer"];

impl PartialSchema for Verb {
    fn schema() -> RefOr<Schema> {
        let verb = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(RESPONSE_VERBS));
        verb.description(Some("An action that a token can be limited to.")).into()
    }
}

impl ToSchema for Verb {}

fn requested_verbs_schema() -> ArrayBuilder {
    let words = RESPONSE_VERBS.into_iter().chain(["backup"]);
    let verb =
        ObjectBuilder::new().schema_type(Type::String).enum_values(Some(words)).description(Some("An action."));
    ArrayBuilder::new().schema_type(SchemaType::from_iter([Type::Array, Type::Null])).items(verb).description(Some(
        "The actions that the token allows. Default: all of its role; for an operator, not `backup`.",
    ))
}

/// `GET /api/whoami`: who the caller is, and what it may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = WhoAmIResponse)]
#[non_exhaustive]
pub struct CallerRights {
    /// Whether requests need a token. If not, every client may do everything.
    pub auth: bool,
    /// `token:ID`, `jwt:SUBJECT`, `oidc:ISSUER:SUBJECT` or `cert:NAME`. `null` without `auth`.
    #[schema(required)]
    pub principal: Option<String>,
    pub role: AccessRole,
    /// The tenant that the token is for; `*` for all.
    pub tenant: String,
    /// Everything that the caller may do.
    pub verbs: Vec<Verb>,
    /// Prefixes of the services that it may write, and its `exact_services`. With such a scope, it cannot
    /// change settings of the whole tenant.
    pub services: Vec<String>,
    /// How long the token is still valid. `null` if it does not expire.
    #[schema(required)]
    pub expires_in_ms: Option<u64>,
    /// The verbs that `verbs` cannot hold, such as `backup`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_verbs: Vec<String>,
    /// The whole names of services that the token may write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exact_services: Vec<String>,
    /// What its instances may offer: names, and prefixes followed by `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<String>,
    /// The binding rule that gave these rights.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub rule: Option<String>,
    /// `open` or `strict`, of the tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub access_mode: Option<String>,
}

impl CallerRights {
    /// The `services`, with `*` after each prefix.
    pub fn service_patterns(&self) -> Vec<String> {
        patterns(&self.services, &self.exact_services)
    }
}

/// What a tenant allows where a caller's scopes say nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum AccessMode {
    /// Every service and capability.
    Open,
    /// None, except to operators of the whole tenant.
    #[default]
    Strict,
}

/// `GET` and `PUT /api/access`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TenantAccess {
    pub mode: AccessMode,
}

impl TenantAccess {
    pub fn new(mode: AccessMode) -> Self {
        Self { mode }
    }
}

/// Whether a token can be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum TokenStatus {
    #[default]
    Active,
    Expired,
    Revoked,
}

/// `POST /api/tokens`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = CreateTokenRequest)]
#[non_exhaustive]
pub struct TokenRequest {
    /// The tenant that the token is for; `*` for all tenants and the cluster itself. Default: the tenant of the
    /// request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    pub role: AccessRole,
    /// Prefixes of the service names that the token may write, at most 16. `*` allows every name. An agent needs
    /// these or `exact_services`. Default for other roles: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<String>>,
    /// The actions that the token allows. Default: all of its role; for an operator, not `backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = requested_verbs_schema)]
    pub verbs: Option<Vec<Verb>>,
    /// How long the token is valid, 1,000 ms to ten years of cluster time. Default: until it is revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// A note for people, at most 256 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The whole names of services that the token may write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exact_services: Vec<String>,
    /// What its instances may offer: names, and prefixes followed by `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<String>,
}

/// A new token, or one with a new secret. Only this response shows the secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = CreatedToken)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The value for `Authorization: Bearer`.
    pub token: String,
    #[serde(flatten)]
    pub info: AccessToken,
}

/// A token without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = TokenInfo)]
#[non_exhaustive]
pub struct AccessToken {
    pub id: String,
    /// `*` for all tenants.
    pub tenant: String,
    pub role: AccessRole,
    /// Prefixes of the services that it may write, and its `exact_services`. Empty if it has no such scope.
    pub services: Vec<String>,
    /// If it is empty and there are no `more_verbs`, the token allows everything that its role allows.
    pub verbs: Vec<Verb>,
    pub status: TokenStatus,
    /// In cluster time, which stops while there is no leader. `null` if the token does not expire.
    #[schema(required)]
    pub expires_in_ms: Option<u64>,
    pub description: String,
    /// `token:ID` or `jwt:SUBJECT`. `null` if it was created while authentication was off.
    #[schema(required)]
    pub created_by: Option<String>,
    /// RFC 3339, like the other times.
    pub created_at: String,
    #[schema(required)]
    pub rotated_at: Option<String>,
    /// Updated about once an hour. `null` if the token was never used.
    #[schema(required)]
    pub last_used_at: Option<String>,
    #[schema(required)]
    pub revoked_at: Option<String>,
    /// The verbs that `verbs` cannot hold, such as `backup`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_verbs: Vec<String>,
    /// The whole names of services that the token may write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exact_services: Vec<String>,
    /// What its instances may offer: names, and prefixes followed by `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<String>,
    /// Whether the token is valid, and a client has used it within a week. A token with a lifetime of at most a week must
    /// also have an instance, or be in use after its first hour. Only the list of tokens has this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_use: Option<bool>,
}

impl AccessToken {
    /// The `services`, with `*` after each prefix.
    pub fn service_patterns(&self) -> Vec<String> {
        patterns(&self.services, &self.exact_services)
    }
}

/// `GET /api/tokens`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = TokensResponse)]
#[non_exhaustive]
pub struct AccessTokens {
    pub tokens: Vec<AccessToken>,
}

/// `POST /api/tokens/{id}/rotate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RotateTokenRequest {
    /// How long the previous secret stays valid, at most 7 days of cluster time. Default: not at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap_ms: Option<u64>,
}

/// `DELETE /api/tokens/{id}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokeTokenResponse {
    pub id: String,
    pub revoked: bool,
}

fn patterns(services: &[String], exact: &[String]) -> Vec<String> {
    services.iter().map(|text| if exact.contains(text) { text.clone() } else { format!("{text}*") }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verb_of_a_later_release_can_be_read() {
        let verbs: Vec<Verb> = serde_json::from_str(r#"["read", "backup", "audit"]"#).expect("verbs");
        assert_eq!(verbs, [Verb::Read, Verb::Backup, Verb::Other]);
    }
}
