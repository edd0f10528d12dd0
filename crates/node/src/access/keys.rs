//! The keys that verify JSON Web Tokens. A key's type, and its `alg` if it has one, limit its algorithms.
//!
//! If there is a key set, only its public keys count. Otherwise a single key in PEM can be configured.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use rollcall_registry::BindingName;
use rollcall_registry::binding::Issuer;
use rollcall_registry::state::KeyOrigin;
use rollcall_text_file as text_file;
use serde_json::Value;

use super::jwt::JwtConfig;
use super::key_server::KeyServer;
use super::remote_keys::RemoteKeySet;

const OF_RSA: &[Algorithm] =
    &[Algorithm::RS256, Algorithm::RS384, Algorithm::RS512, Algorithm::PS256, Algorithm::PS384, Algorithm::PS512];

/// The `use` of the keys for tokens in a SPIFFE bundle. Its other keys sign certificates.
const SPIFFE_USE: &str = "jwt-svid";

/// More than any issuer rotates through.
const JWKS_KEYS_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum JwtConfigError {
    #[error("the secret is no key for HS256")]
    Secret(#[source] jsonwebtoken::errors::Error),
    #[error("read the key file {path}")]
    ReadPem {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the key file {path} has no RSA, P-256 or P-384 public key in PEM")]
    Pem {
        path: PathBuf,
        #[source]
        source: jsonwebtoken::errors::Error,
    },
    #[error("read the key set {path}")]
    ReadSet {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("parse the key set")]
    KeySet(#[source] SetError),
    #[error("parse the key set {path}")]
    SetFile {
        path: PathBuf,
        #[source]
        source: SetError,
    },
    #[error("create the client for the key set")]
    Client(#[source] reqwest::Error),
}

impl JwtConfigError {
    /// The faulty setting.
    pub(super) fn key(&self) -> &'static str {
        match self {
            Self::Secret(_) => "jwt_secret",
            Self::ReadPem { .. } | Self::Pem { .. } => "jwt_public_key_file",
            Self::ReadSet { .. } | Self::KeySet(_) | Self::SetFile { .. } => "jwt_jwks",
            Self::Client(_) => "jwt_jwks_url",
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SetError {
    #[error("it is not JSON")]
    Json(#[source] serde_json::Error),
    #[error("it is not a JSON object with a list `keys`")]
    Malformed,
    #[error("it has {count} keys, at most {JWKS_KEYS_MAX} are allowed")]
    TooMany { count: usize },
    #[error("it has no RSA, P-256 or P-384 key for signatures: {keys}")]
    Empty { keys: String },
}

pub(super) struct PublicKey {
    name: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

pub(super) type KeySet = Vec<PublicKey>;

/// What the header of a token says about its key.
#[derive(Clone, Copy)]
pub(super) struct WantedKey<'a> {
    pub(super) kid: Option<&'a str>,
    pub(super) algorithm: Algorithm,
}

pub(super) struct Keys {
    secret: Option<DecodingKey>,
    set: Option<Arc<KeySet>>,
    remote: Option<Arc<RemoteKeySet>>,
}

impl Keys {
    pub(super) fn load(config: &JwtConfig) -> Result<Self, JwtConfigError> {
        let secret = config.secret.as_ref().map(|secret| DecodingKey::from_secret(secret.expose().as_bytes()));
        let secret = secret.transpose().map_err(JwtConfigError::Secret)?;
        let pem = config.public_key_file.clone().map(|path| match text_file::read_pem(&path) {
            Ok(pem) => parse_pem(&pem).map_err(|source| JwtConfigError::Pem { path, source }),
            Err(source) => Err(JwtConfigError::ReadPem { path, source }),
        });
        let set = config.jwks.as_ref().map(|jwks| match jwks.trim_start().starts_with('{') {
            true => parse(jwks).map_err(JwtConfigError::KeySet),
            false => {
                let path = PathBuf::from(jwks);
                let text = text_file::read(&path);
                let text = text.map_err(|source| JwtConfigError::ReadSet { path: path.clone(), source })?;
                parse(&text).map_err(|source| JwtConfigError::SetFile { path, source })
            }
        });
        let remote = config.jwks_url.clone().map(|url| {
            let digest = digest(&SHA256, url.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes");
            Ok(RemoteKeySet::new(KeyOrigin::Setting(digest), KeyServer::at(url).map_err(JwtConfigError::Client)?))
        });
        let (pem, set) = (pem.transpose()?, set.transpose()?);
        Ok(Self { secret, set: set.or(pem).map(Arc::new), remote: remote.transpose()? })
    }

    /// None for an issuer with [faults](super::issuer_faults).
    pub(super) fn of(name: &BindingName, issuer: &Issuer) -> Option<Self> {
        let (set, remote) = match KeyOrigin::of(name, issuer) {
            Some(origin) => (None, Some(RemoteKeySet::new(origin, KeyServer::of(issuer).ok()?))),
            None => (Some(Arc::new(parse(issuer.jwks.as_ref()?).ok()?)), None),
        };
        Some(Self { secret: None, set, remote })
    }

    /// The key for HS256.
    pub(super) fn secret(&self) -> Option<&DecodingKey> {
        self.secret.as_ref()
    }

    /// The public keys in use. None if no source of them is configured.
    pub(super) fn public(&self) -> Option<Arc<KeySet>> {
        self.remote.as_ref().map(|remote| remote.current()).or_else(|| self.set.clone())
    }

    pub(super) fn remote(&self) -> Option<&Arc<RemoteKeySet>> {
        self.remote.as_ref()
    }
}

/// The keys with this name, and those without a name. A token without a key name can come from any key (RFC 7515,
/// section 4.1.4).
pub(super) fn find(set: &KeySet, wanted: WantedKey<'_>) -> Vec<DecodingKey> {
    let named =
        set.iter().filter(|key| key.name.is_none() || wanted.kid.is_none() || key.name.as_deref() == wanted.kid);
    named.filter(|key| key.algorithms.contains(&wanted.algorithm)).map(|key| key.key.clone()).collect()
}

/// The curve of an elliptic key, and its only algorithm. A key is a mark and two coordinates.
fn curve_of(key: &DecodingKey) -> Option<(EllipticCurve, Algorithm)> {
    match key.try_get_as_bytes().ok()?.len() {
        65 => Some((EllipticCurve::P256, Algorithm::ES256)),
        97 => Some((EllipticCurve::P384, Algorithm::ES384)),
        _ => None,
    }
}

fn parse_pem(pem: &[u8]) -> Result<KeySet, jsonwebtoken::errors::Error> {
    let (algorithms, key) = match DecodingKey::from_ec_pem(pem).ok().and_then(|key| Some((curve_of(&key)?, key))) {
        Some(((_, algorithm), key)) => (vec![algorithm], key),
        None => (OF_RSA.to_vec(), DecodingKey::from_rsa_pem(pem)?),
    };
    Ok(vec![PublicKey { name: None, algorithms, key }])
}

pub(super) fn parse(text: &str) -> Result<KeySet, SetError> {
    let mut value: Value = serde_json::from_str(text).map_err(SetError::Json)?;
    let Some(Value::Array(keys)) = value.get_mut("keys").map(Value::take) else { return Err(SetError::Malformed) };
    if keys.len() > JWKS_KEYS_MAX {
        return Err(SetError::TooMany { count: keys.len() });
    }
    let described = if keys.is_empty() {
        "it is empty".to_owned()
    } else {
        keys.iter().map(describe).collect::<Vec<_>>().join("; ")
    };
    // A set may also have keys of other types, and keys for encryption.
    let parsed = keys.into_iter().filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
    let usable = parsed.filter_map(|key| {
        let common = &key.common;
        let is_for_signing = match &common.public_key_use {
            None | Some(PublicKeyUse::Signature) => true,
            Some(PublicKeyUse::Other(other)) => other == SPIFFE_USE,
            Some(PublicKeyUse::Encryption) => false,
        };
        let may_verify = common.key_operations.as_ref().is_none_or(|all| all.contains(&KeyOperations::Verify));
        let decoding = DecodingKey::from_jwk(&key).ok().filter(|_| is_for_signing && may_verify)?;
        let mut algorithms = match (&key.algorithm, curve_of(&decoding)) {
            (AlgorithmParameters::RSA(_), _) => OF_RSA.to_vec(),
            (AlgorithmParameters::EllipticCurve(point), Some((curve, only))) if point.curve == curve => vec![only],
            _ => return None,
        };
        algorithms.retain(|it| common.key_algorithm.is_none_or(|only| only == KeyAlgorithm::from(*it)));
        (!algorithms.is_empty()).then(|| PublicKey { name: common.key_id.clone(), algorithms, key: decoding })
    });
    let set: KeySet = usable.collect();
    if set.is_empty() { Err(SetError::Empty { keys: described }) } else { Ok(set) }
}

/// A set with only what verifies signatures. A secret that its server shows by mistake must not reach disks and backups.
pub(super) fn public_part(text: &str) -> String {
    const PUBLIC: [&str; 10] = ["kty", "use", "key_ops", "alg", "kid", "crv", "n", "e", "x", "y"];
    let set: Value = serde_json::from_str(text).unwrap_or_default();
    let public = |key: &Value| PUBLIC.into_iter().filter_map(|name| Some((name, key.get(name)?.clone()))).collect();
    let keys: Vec<Value> = set["keys"].as_array().into_iter().flatten().map(public).collect();
    serde_json::json!({ "keys": keys }).to_string()
}

/// The members that decide whether a key is usable. Their spelling matters (RFC 7517 and 7518).
fn describe(key: &Value) -> String {
    let member = |name| format!("{name} {}", key.get(name).unwrap_or(&Value::Null));
    ["kty", "use", "alg"].map(member).join(", ")
}
