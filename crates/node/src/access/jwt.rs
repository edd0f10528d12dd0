//! JSON Web Tokens: verifies them, and reads the principal from their claims as the `jwt_*` settings say.
//!
//! - The configuration determines the algorithms of each key. The algorithm in a token only selects among
//!   these keys. So a public key never serves as a secret, and `none` is refused.
//! - `exp` is required. `iss` and `aud` are required if the configuration names an issuer or audience, as it must
//!   with public keys.
//! - `exp` and `nbf` have a leeway, because clocks differ ([`LEEWAY_S`]).
//! - A claim of an unexpected type is ignored (RFC 7519, section 4).
//! - The tenant is in the claim that the operator configured; by default in `tenant_id`, else `platform_tenant_id`.
//!   `*` means all tenants, but not in a claim that a JSON pointer names.
//! - The role is in the claim that the operator configured, by default `role`. Otherwise it follows from the kind of
//!   principal.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::HeaderMap;
use jsonwebtoken::Algorithm::{ES256, ES384, HS256, PS256, PS384, PS512, RS256, RS384, RS512};
use jsonwebtoken::crypto::verify;
use jsonwebtoken::{Algorithm, DecodingKey};
use reqwest::Url;
use rollcall_registry::{AccessRole, PrincipalId, Reach, Scopes, TenantId};
use serde_json::Value;

use super::claims::{Claims, check_claim};
use super::key_server::is_protected;
use super::keys::{self, JwtConfigError, KeySet, Keys, WantedKey};
use super::remote_keys::Later;
use super::{Credential, Principal, PrincipalKind};
use crate::error::with_sources;
use crate::secret::Secret;

/// No issuer makes larger tokens, and the size of headers is limited.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Allowed difference between the clocks of issuer and node. RFC 7519 suggests a few minutes at most.
pub(super) const LEEWAY_S: u64 = 60;

const ALGORITHMS: [Algorithm; 9] = [RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, HS256];

/// How much of an unknown algorithm a refusal quotes.
const ALGORITHM_CHARS_MAX: usize = 32;

/// Shorter secrets can be found by trial.
const SECRET_BYTES_MIN: usize = 16;

/// At these issuers, anybody can get a token with any audience. Nothing in a token says that its issuer is of this kind.
const SHARED_ISSUERS: [&str; 4] = [
    "https://token.actions.githubusercontent.com",
    "https://gitlab.com",
    "https://accounts.google.com",
    "accounts.google.com",
];

/// The keys for JSON Web Tokens, and what their claims must say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JwtConfig {
    /// For HS256.
    pub secret: Option<Secret>,
    /// An RSA, P-256 or P-384 key in PEM.
    pub public_key_file: Option<PathBuf>,
    /// A key set, or a file with one.
    pub jwks: Option<String>,
    /// The URL of a key set.
    pub jwks_url: Option<String>,
    pub issuer: Option<String>,
    pub audience: Option<String>,
    /// The tenant of all tokens, whatever they claim.
    pub tenant: Option<String>,
    /// The claim with the tenant, if it is not a default one.
    pub tenant_claim: Option<String>,
    /// The claim with the role, if it is not `role`.
    pub role_claim: Option<String>,
    /// The role of tokens that name none. `reader` if absent.
    pub role_default: Option<AccessRole>,
}

impl JwtConfig {
    pub fn has_keys(&self) -> bool {
        self.key_settings().next().is_some()
    }

    /// The names of the given settings that have keys.
    fn key_settings(&self) -> impl Iterator<Item = &'static str> + use<> {
        let settings = [
            ("jwt_secret", self.secret.is_some()),
            ("jwt_public_key_file", self.public_key_file.is_some()),
            ("jwt_jwks", self.jwks.is_some()),
            ("jwt_jwks_url", self.jwks_url.is_some()),
        ];
        settings.into_iter().filter_map(|(key, is_given)| is_given.then_some(key))
    }

    /// Names each setting that would let strangers in, with the step that keeps them out. Opens no file.
    pub fn gaps(&self, has_auth: bool) -> Vec<(&'static str, String)> {
        let mut gaps = Vec::new();
        if !has_auth && let Some(key) = self.key_settings().next() {
            gaps.push((key, "protects nothing while requests need no token: set auth, or remove it".to_owned()));
        }
        // A secret belongs to one application, but an issuer signs the tokens of all applications with the same keys.
        if let Some(key) = self.key_settings().find(|key| *key != "jwt_secret") {
            if self.issuer.is_none() {
                gaps.push((key, "needs jwt_issuer: set it to the claim `iss` of your callers' tokens".to_owned()));
            }
            if self.audience.is_none() {
                let gap = "needs jwt_audience, or tokens for other applications pass: set it to the claim `aud` of \
                           your callers' tokens";
                gaps.push((key, gap.to_owned()));
            }
        }
        if self.tenant.is_some() && self.issuer.as_deref().is_some_and(|issuer| SHARED_ISSUERS.contains(&issuer)) {
            let gap = "admits every customer of this issuer: replace the `jwt_*` settings by `rollcall issuer set` \
                       and `rollcall binding-rule set` with `--match`";
            gaps.push(("jwt_tenant", gap.to_owned()));
        }
        gaps
    }

    /// Names each faulty setting with its fault.
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        let is_short = |secret: &Secret| secret.expose().len() < SECRET_BYTES_MIN;
        if self.secret.as_ref().is_some_and(is_short) {
            faults.push(("jwt_secret", format!("must be at least {SECRET_BYTES_MIN} bytes long")));
        }
        if self.secret.as_ref().is_some_and(|secret| secret.expose().trim_start().starts_with("-----BEGIN")) {
            let detail = "is a key in PEM, which may be public: use jwt_public_key_file for a public key";
            faults.push(("jwt_secret", detail.to_owned()));
        }
        if self.jwks.is_some() && self.jwks_url.is_some() {
            faults.push(("jwt_jwks_url", "cannot be combined with jwt_jwks".to_owned()));
        }
        if self.jwks_url.as_ref().is_some_and(|url| !Url::parse(url).is_ok_and(|url| is_protected(&url))) {
            let detail = "must be an https URL, or an http URL on loopback: without TLS, others on the network can add \
                          a key";
            faults.push(("jwt_jwks_url", detail.to_owned()));
        }
        if let Some(Err(error)) = self.tenant.as_deref().map(TenantId::parse) {
            faults.push(("jwt_tenant", error.to_string()));
        }
        if self.tenant.is_some() && self.tenant_claim.is_some() {
            faults.push(("jwt_tenant", "cannot be combined with jwt_tenant_claim".to_owned()));
        }
        for (key, claim) in [("jwt_tenant_claim", &self.tenant_claim), ("jwt_role_claim", &self.role_claim)] {
            if let Some(Err(fault)) = claim.as_deref().filter(|claim| claim.starts_with('/')).map(check_claim) {
                faults.push((key, fault));
            }
        }
        if !self.has_keys() {
            for (key, is_set) in [
                ("jwt_issuer", self.issuer.is_some()),
                ("jwt_audience", self.audience.is_some()),
                ("jwt_tenant", self.tenant.is_some()),
                ("jwt_tenant_claim", self.tenant_claim.is_some()),
                ("jwt_role_claim", self.role_claim.is_some()),
                ("jwt_role_default", self.role_default.is_some()),
            ] {
                if is_set {
                    faults.push((key, "has no effect without a key for JSON Web Tokens".to_owned()));
                }
            }
        }
        if faults.is_empty()
            && let Err(error) = Keys::load(self)
        {
            faults.push((error.key(), with_sources(&error)));
        }
        faults
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum JwtError {
    #[error("the token is {bytes} bytes long, at most {TOKEN_BYTES_MAX} are allowed")]
    TooLong { bytes: usize },
    #[error("the token uses the algorithm {algorithm:?}, and not one of {ALGORITHMS:?}")]
    Algorithm { algorithm: String },
    #[error("no key is configured for {algorithm:?}")]
    NotConfigured { algorithm: Algorithm },
    #[error("no key has the token's `kid` and allows {algorithm:?}")]
    UnknownKey { algorithm: Algorithm },
    #[error("the key set cannot be fetched")]
    KeysUnavailable,
    #[error("the signature does not fit the issuer's key")]
    WrongKey,
    #[error("the token is not a signed JSON object")]
    Malformed,
    #[error("claim `{claim}` {fault}")]
    Claim { claim: String, fault: String },
    #[error("{0}")]
    Unbound(String),
    #[error("the token's header has critical extensions (`crit`), which are not supported")]
    Critical,
    #[error("{header} contradicts the token")]
    Contradicted { header: &'static str },
}

impl JwtError {
    pub(super) fn claim(claim: &str, fault: impl Into<String>) -> Self {
        Self::Claim { claim: claim.to_owned(), fault: fault.into() }
    }
}

/// A token that is not verified yet.
pub(super) struct Jwt<'t> {
    algorithm: Algorithm,
    kid: Option<String>,
    claims: Claims,
    message: &'t str,
    signature: &'t str,
}

impl<'t> Jwt<'t> {
    pub(super) fn parse(token: &'t str) -> Result<Self, JwtError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(JwtError::TooLong { bytes: token.len() });
        }
        let (message, signature) = token.rsplit_once('.').ok_or(JwtError::Malformed)?;
        let (header, payload) = message.split_once('.').ok_or(JwtError::Malformed)?;
        let object = |part: &str| {
            let bytes = BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| JwtError::Malformed)?;
            let text = str::from_utf8(&bytes).map_err(|_| JwtError::Malformed)?;
            rollcall_api::json::from_str(text).map(Value::Object).map_err(|_| JwtError::Malformed)
        };
        let (header, claims) = (object(header)?, Claims(object(payload)?));
        // RFC 7515, section 4.1.11.
        if header.get("crit").is_some() {
            return Err(JwtError::Critical);
        }
        let name = header["alg"].as_str().ok_or(JwtError::Malformed)?;
        let Some(algorithm) = name.parse().ok().filter(|algorithm| ALGORITHMS.contains(algorithm)) else {
            return Err(JwtError::Algorithm { algorithm: name.chars().take(ALGORITHM_CHARS_MAX).collect() });
        };
        Ok(Self { algorithm, kid: header["kid"].as_str().map(str::to_owned), claims, message, signature })
    }

    /// Whether a claim is this text. A token may have several audiences, but only one issuer.
    pub(super) fn names(&self, claim: &str, wanted: &str) -> bool {
        match self.claims.get(claim) {
            Some(Value::Array(all)) if claim != "iss" => all.iter().any(|one| one.as_str() == Some(wanted)),
            one => one.and_then(Value::as_str) == Some(wanted) || self.claims.words(claim).any(|word| word == wanted),
        }
    }

    /// Checks signature and lifetime.
    pub(super) async fn verify(&self, keys: &Keys) -> Result<&Claims, JwtError> {
        let algorithm = self.algorithm;
        if algorithm == HS256 {
            let secret = keys.secret().ok_or(JwtError::NotConfigured { algorithm })?;
            self.check_signature(std::slice::from_ref(secret))?;
        } else {
            self.check_public(keys).await?;
        }
        self.claims.check_time(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64())?;
        Ok(&self.claims)
    }

    async fn check_public(&self, keys: &Keys) -> Result<(), JwtError> {
        let mut set = keys.public().ok_or(JwtError::NotConfigured { algorithm: self.algorithm })?;
        loop {
            let checked = self.check_signature(&self.keys_in(&set));
            // The issuer may have a new key, also under the same name, or without a name.
            let Some(remote) = keys.remote().filter(|_| checked.is_err()) else { return checked };
            match remote.after(&set).await {
                Later::Set(later) => set = later,
                Later::Unchanged => return checked,
                // Issuers rarely give a new key the name of an old one.
                Later::Unknown if self.kid.is_some() && matches!(checked, Err(JwtError::WrongKey)) => return checked,
                Later::Unknown => return Err(JwtError::KeysUnavailable),
            }
        }
    }

    /// The keys that may have signed the token.
    pub(super) fn keys_in(&self, set: &KeySet) -> Vec<DecodingKey> {
        keys::find(set, WantedKey { kid: self.kid.as_deref(), algorithm: self.algorithm })
    }

    /// The library would refuse tokens for claims that it does not understand, so it verifies only the signature.
    fn check_signature(&self, keys: &[DecodingKey]) -> Result<(), JwtError> {
        if keys.is_empty() {
            return Err(JwtError::UnknownKey { algorithm: self.algorithm });
        }
        let fits = |key| verify(self.signature, self.message.as_bytes(), key, self.algorithm).unwrap_or(false);
        if keys.iter().any(fits) { Ok(()) } else { Err(JwtError::WrongKey) }
    }
}

pub(super) struct Verifier {
    pub(super) keys: Keys,
    issuer: Option<String>,
    audience: Option<String>,
    names: ClaimNames,
}

/// Where a token has the tenant and the role.
struct ClaimNames {
    tenant: Option<String>,
    tenant_claim: Option<String>,
    role_claim: String,
    role_default: AccessRole,
}

const ROLE_CLAIM: &str = "role";

impl Verifier {
    pub(super) fn new(config: &JwtConfig) -> Result<Self, JwtConfigError> {
        let JwtConfig { issuer, audience, tenant, tenant_claim, role_claim, role_default, .. } = config.clone();
        let names = ClaimNames {
            tenant,
            tenant_claim,
            role_claim: role_claim.unwrap_or_else(|| ROLE_CLAIM.to_owned()),
            role_default: role_default.unwrap_or(AccessRole::Reader),
        };
        Ok(Self { keys: Keys::load(config)?, issuer, audience, names })
    }

    /// Returns the principal of a valid token. Refuses the token if the request's headers contradict it.
    pub(super) async fn verify(&self, jwt: &Jwt<'_>, headers: &HeaderMap) -> Result<Principal, JwtError> {
        let claims = jwt.verify(&self.keys).await?;
        for (claim, wanted) in [("iss", &self.issuer), ("aud", &self.audience)] {
            if let Some(wanted) = wanted.as_ref().filter(|wanted| !jwt.names(claim, wanted)) {
                return Err(JwtError::claim(claim, format!("does not name {wanted}")));
            }
        }
        claims.principal(headers, &self.names)
    }
}

impl Claims {
    /// Checks the lifetime at a time in seconds since 1970. Unlike other claims, these must be understood.
    fn check_time(&self, now_s: f64) -> Result<(), JwtError> {
        let fault = |claim: &str, fault: &str| Err(JwtError::claim(claim, fault));
        let leeway_s = LEEWAY_S as f64;
        match self.0.get("exp").and_then(Value::as_f64) {
            None => return fault("exp", "is not a time"),
            Some(expires_s) if expires_s + leeway_s <= now_s => return fault("exp", "has passed"),
            Some(_) => {}
        }
        match self.0.get("nbf").filter(|begins| !begins.is_null()).map(Value::as_f64) {
            Some(None) => fault("nbf", "is not a time"),
            Some(Some(begins_s)) if begins_s > now_s + leeway_s => fault("nbf", "is in the future"),
            Some(Some(_)) | None => Ok(()),
        }
    }

    /// Whole seconds are precise enough.
    pub(super) fn expires_at_s(&self) -> u64 {
        self.get("exp").and_then(Value::as_f64).unwrap_or(0.0) as u64
    }

    /// The first of these claims that is a text, else the first that is a whole number. Some issuers number their
    /// users, and two users must not share a subject.
    fn subject(&self) -> Option<String> {
        const CLAIMS: [&str; 4] = ["service_user_id", "user_id", "principal_id", "sub"];
        let text = CLAIMS.iter().find_map(|claim| self.text(claim)).map(str::to_owned);
        let number = |claim: &&str| self.0.get(*claim).filter(|value| value.is_i64() || value.is_u64());
        text.or_else(|| CLAIMS.iter().find_map(number).map(Value::to_string))
    }

    fn principal(&self, headers: &HeaderMap, names: &ClaimNames) -> Result<Principal, JwtError> {
        let fault = |claim: &str, fault: String| JwtError::claim(claim, fault);
        let default = || ["tenant_id", "platform_tenant_id"].into_iter().find(|claim| self.text(claim).is_some());
        let tenant_claim = names.tenant_claim.as_deref().unwrap_or_else(|| default().unwrap_or("tenant_id"));
        let tenant = names.tenant.as_deref().or_else(|| self.text(tenant_claim));
        let tenant = tenant.ok_or_else(|| fault(tenant_claim, "is missing: it must name the tenant".to_owned()))?;
        let service_tenant = self.text("service_tenant_id").unwrap_or(tenant);
        let subject = self.subject();
        for (header, claimed) in [("X-Service-Tenant-ID", Some(service_tenant)), ("X-User-ID", subject.as_deref())] {
            let mut values = headers.get_all(header).iter().filter(|value| !value.is_empty());
            if values.any(|value| Some(value.as_bytes()) != claimed.map(str::as_bytes)) {
                return Err(JwtError::Contradicted { header });
            }
        }
        let reach = match tenant.trim() {
            "*" if !tenant_claim.starts_with('/') => Reach::All,
            tenant => {
                let tenant = TenantId::parse(tenant);
                Reach::Tenant(tenant.map_err(|error| fault(tenant_claim, error.to_string()))?)
            }
        };
        let kind = self.text("principal_type").map(str::parse::<PrincipalKind>).transpose();
        let kind = kind.map_err(|()| fault("principal_type", "is not a known type".to_owned()))?;
        let named = self.get(&names.role_claim);
        // A token that names only roles of another system gets the lowest role, not the configured default.
        let role_default = if named.is_some() { AccessRole::Reader } else { names.role_default };
        let role = named.and_then(highest_role).or(kind.map(PrincipalKind::role)).unwrap_or(role_default);
        let id = subject.as_ref().map_or_else(|| "jwt".to_owned(), |subject| format!("jwt:{subject}"));
        let id = PrincipalId::parse(&id)
            .map_err(|error| fault("sub", format!("or its substitute gives a principal that {error}")))?;
        let roles = self.0.get("roles").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        Ok(Principal {
            id,
            reach,
            role,
            scopes: Scopes::default(),
            kind,
            roles: roles.map(str::to_owned).collect(),
            rule: None,
            credential: Credential::Jwt { expires_at_s: self.expires_at_s() },
            subject,
        })
    }
}

/// The highest known role in a text or list. Ignores unknown roles.
fn highest_role(claim: &Value) -> Option<AccessRole> {
    match claim {
        Value::String(text) => text.parse().ok(),
        Value::Array(texts) => texts.iter().filter_map(Value::as_str).filter_map(|text| text.parse().ok()).max(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rollcall_api::json::RESERVED_NAME;
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_read_as_the_issuer_wrote_them() {
        let claims = json!({ "role": { RESERVED_NAME: "\"admin\"" } });
        let encode = |part: &Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
        let token = format!("{}.{}.AA", encode(&json!({ "alg": "HS256" })), encode(&claims));
        assert_eq!(Jwt::parse(&token).unwrap().claims.0, claims);
    }
}
