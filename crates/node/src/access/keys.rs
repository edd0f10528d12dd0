//! The keys that verify JSON Web Tokens. A key's type, and its `alg` if it has one, limit its algorithms.
//!
//! If there is a key set, only its public keys count. Otherwise a single key in PEM can be configured. A node fetches
//! a set from a URL when it first needs a key, and again after a few minutes. It fetches early if no key fits a
//! token, but at most every few seconds, however many such tokens arrive.
//!
//! While the server is unavailable, the node uses the last set. It cannot judge a token whose key is not in that set.
//! If the server returns a set without keys, the previous keys become invalid.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use parking_lot::RwLock;
use reqwest::Url;
use rollcall_net::outbound::is_local_url;
use rollcall_registry::binding::Issuer;
use rollcall_text_file as text_file;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::jwt::JwtConfig;
use super::key_server::{FetchError, KeyServer};

/// The node fetches a set again after this time.
const JWKS_AGE_MAX: Duration = Duration::from_secs(300);

/// Limits requests to the issuer, because clients can invent key names.
const JWKS_INTERVAL_MIN: Duration = Duration::from_secs(5);

const OF_RSA: &[Algorithm] = &[Algorithm::RS256, Algorithm::PS256];
const OF_P256: &[Algorithm] = &[Algorithm::ES256];

/// A mark and two coordinates.
const P256_KEY_BYTES: usize = 65;

/// More than any issuer rotates through.
const JWKS_KEYS_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum JwtConfigError {
    #[error("read the key file {path}")]
    ReadPem {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the key file {path} has no RSA or P-256 public key in PEM")]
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
    #[error("it has no key for signatures by RS256, PS256 or ES256: {keys}")]
    Empty { keys: String },
}

pub(super) struct PublicKey {
    name: Option<String>,
    algorithms: &'static [Algorithm],
    key: DecodingKey,
}

pub(super) type KeySet = Vec<PublicKey>;

/// What the header of a token says about its key.
#[derive(Clone, Copy)]
pub(super) struct WantedKey<'a> {
    pub(super) kid: Option<&'a str>,
    pub(super) algorithm: Algorithm,
}

/// The keys that may have signed a token.
pub(super) struct MatchingKeys {
    pub(super) keys: Vec<DecodingKey>,
    /// When the node fetched their set. None for keys from the configuration.
    pub(super) fetched_at: Option<Instant>,
}

pub(super) struct Keys {
    secret: Option<DecodingKey>,
    set: Option<KeySet>,
    fetched: Option<RemoteKeySet>,
}

/// A key set behind a URL.
struct RemoteKeySet {
    server: KeyServer,
    current: RwLock<RemoteState>,
    /// Locked during a fetch, so that many requests wait for one fetch.
    fetching: Mutex<()>,
}

#[derive(Default)]
struct RemoteState {
    set: Option<Arc<KeySet>>,
    fetched_at: Option<Instant>,
    attempted_at: Option<Instant>,
    /// The last fetch failed or was cancelled.
    is_unavailable: bool,
}

impl Keys {
    pub(super) fn load(config: &JwtConfig) -> Result<Self, JwtConfigError> {
        let secret = config.secret.as_ref().map(|secret| DecodingKey::from_secret(secret.expose().as_bytes()));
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
        let fetched = config.jwks_url.clone().map(|url| {
            if Url::parse(&url).is_ok_and(|url| url.scheme() == "http" && !is_local_url(&url)) {
                tracing::warn!(
                    url,
                    "the key set for tokens is fetched without TLS: an attacker on the network path can add a key; use https"
                );
            }
            KeyServer::at(url).map(RemoteKeySet::new).map_err(JwtConfigError::Client)
        });
        let (pem, set) = (pem.transpose()?, set.transpose()?);
        Ok(Self { secret, set: set.or(pem), fetched: fetched.transpose()? })
    }

    /// None for an issuer with [faults](super::issuer_faults).
    pub(super) fn of(issuer: &Issuer) -> Option<Self> {
        let (set, fetched) = match &issuer.jwks {
            Some(set) => (Some(parse(set).ok()?), None),
            None => (None, Some(RemoteKeySet::new(KeyServer::of(issuer).ok()?))),
        };
        Some(Self { secret: None, set, fetched })
    }

    /// The key for HS256.
    pub(super) fn secret(&self) -> Option<&DecodingKey> {
        self.secret.as_ref()
    }

    pub(super) fn has_public(&self) -> bool {
        self.set.is_some() || self.fetched.is_some()
    }

    /// The public keys that may have signed a token. None if the node needs a set that it cannot fetch now.
    /// `failed_set` is the fetch time of a set whose keys did not verify the token, so the node looks for a newer
    /// one.
    pub(super) async fn public(&self, wanted: WantedKey<'_>, failed_set: Option<Instant>) -> Option<MatchingKeys> {
        let fixed = |keys| Some(MatchingKeys { keys, fetched_at: None });
        match (&self.fetched, &self.set) {
            (Some(fetched), _) => fetched.find(wanted, failed_set).await,
            (None, Some(set)) => fixed(find(set, wanted)),
            (None, None) => fixed(Vec::new()),
        }
    }
}

/// The keys with this name, and those without a name. A token without a key name can come from any key (RFC 7515,
/// section 4.1.4).
fn find(set: &KeySet, wanted: WantedKey<'_>) -> Vec<DecodingKey> {
    let named =
        set.iter().filter(|key| key.name.is_none() || wanted.kid.is_none() || key.name.as_deref() == wanted.kid);
    named.filter(|key| key.algorithms.contains(&wanted.algorithm)).map(|key| key.key.clone()).collect()
}

fn is_p256(key: &DecodingKey) -> bool {
    key.try_get_as_bytes().is_ok_and(|bytes| bytes.len() == P256_KEY_BYTES)
}

fn parse_pem(pem: &[u8]) -> Result<KeySet, jsonwebtoken::errors::Error> {
    let (algorithms, key) = match DecodingKey::from_ec_pem(pem).ok().filter(is_p256) {
        Some(key) => (OF_P256, key),
        None => (OF_RSA, DecodingKey::from_rsa_pem(pem)?),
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
        let is_for_signing = common.public_key_use.as_ref().is_none_or(|wanted| *wanted == PublicKeyUse::Signature);
        let may_verify = common.key_operations.as_ref().is_none_or(|all| all.contains(&KeyOperations::Verify));
        let decoding = DecodingKey::from_jwk(&key).ok().filter(|_| is_for_signing && may_verify)?;
        let algorithms: &'static [Algorithm] = match (&key.algorithm, &common.key_algorithm) {
            (AlgorithmParameters::RSA(_), None) => OF_RSA,
            (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::RS256)) => &[Algorithm::RS256],
            (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::PS256)) => &[Algorithm::PS256],
            (AlgorithmParameters::EllipticCurve(point), None | Some(KeyAlgorithm::ES256))
                if point.curve == EllipticCurve::P256 && is_p256(&decoding) =>
            {
                OF_P256
            }
            _ => return None,
        };
        Some(PublicKey { name: common.key_id.clone(), algorithms, key: decoding })
    });
    let set: KeySet = usable.collect();
    if set.is_empty() { Err(SetError::Empty { keys: described }) } else { Ok(set) }
}

/// The members that decide whether a key is usable. Their spelling matters (RFC 7517 and 7518).
fn describe(key: &Value) -> String {
    let member = |name| format!("{name} {}", key.get(name).unwrap_or(&Value::Null));
    ["kty", "use", "alg"].map(member).join(", ")
}

impl RemoteKeySet {
    fn new(server: KeyServer) -> Self {
        Self { server, current: RwLock::default(), fetching: Mutex::new(()) }
    }

    async fn find(&self, wanted: WantedKey<'_>, failed_set: Option<Instant>) -> Option<MatchingKeys> {
        let is_enough =
            |cached: &MatchingKeys| !cached.keys.is_empty() && !self.is_old() && cached.fetched_at != failed_set;
        let cached = self.cached(wanted);
        if is_enough(&cached) {
            return Some(cached);
        }
        let _fetching = match self.fetching.try_lock() {
            Ok(fetching) => fetching,
            // Another request is fetching. An old key is better than a wait.
            Err(_) if !cached.keys.is_empty() && failed_set.is_none() => return Some(cached),
            Err(_) => self.fetching.lock().await,
        };
        // The request that held the lock may have fetched the right set.
        let cached = self.cached(wanted);
        if is_enough(&cached) {
            return Some(cached);
        }
        if self.may_fetch() {
            self.refresh().await;
        }
        let cached = self.cached(wanted);
        let is_certain = !cached.keys.is_empty() || !self.current.read().is_unavailable;
        is_certain.then_some(cached)
    }

    async fn refresh(&self) {
        {
            let mut current = self.current.write();
            // This stays if the request is cancelled during the fetch.
            (current.attempted_at, current.is_unavailable) = (Some(Instant::now()), true);
        }
        let fetched = Box::pin(self.server.fetch()).await;
        let mut current = self.current.write();
        let url = self.server.url.as_str();
        match fetched {
            Ok(set) => {
                (current.set, current.fetched_at) = (Some(Arc::new(set)), Some(Instant::now()));
                current.is_unavailable = false;
            }
            Err(FetchError::KeySet(SetError::Empty { .. })) => {
                current.set = None;
                tracing::warn!(
                    url,
                    "the key set has no usable key for signatures: no token can be verified until it has one"
                );
            }
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(url, error, "cannot fetch the key set for tokens; the node uses the last one");
            }
        }
    }

    fn cached(&self, wanted: WantedKey<'_>) -> MatchingKeys {
        let current = self.current.read();
        let keys = current.set.as_ref().map_or_else(Vec::new, |set| find(set, wanted));
        MatchingKeys { keys, fetched_at: current.fetched_at }
    }

    fn is_old(&self) -> bool {
        self.current.read().fetched_at.is_none_or(|at| at.elapsed() > JWKS_AGE_MAX)
    }

    fn may_fetch(&self) -> bool {
        self.current.read().attempted_at.is_none_or(|at| at.elapsed() >= JWKS_INTERVAL_MIN)
    }
}
