//! Fetches a key set: from its URL, or from where the issuer's discovery document (OpenID Connect) says.

use std::time::Duration;

use reqwest::{Certificate, Client, ClientBuilder, StatusCode, Url, redirect};
use rollcall_net::outbound::{http_client_for, is_local_url};
use rollcall_net::tls::machine_authorities;
use rollcall_registry::binding::Issuer;
use rollcall_registry::state::KEY_SET_BYTES_MAX;
use rollcall_text_file::{self as text_file, NotText};
use serde::Deserialize;

use super::keys::{self, SetError};
use crate::error::with_sources;

/// For each request of a fetch.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Shared by all addresses of the server, which the client tries in turn.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(6);

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// A Kubernetes API server has its keys here. It announces them under its address within its own cluster, which a node
/// may not reach, and which its certificate may not name.
const KUBERNETES_KEYS_PATH: &str = "/openid/v1/jwks";

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("request the key set")]
    Ask(#[source] reqwest::Error),
    #[error("{url} answered {status}")]
    Status { url: String, status: StatusCode },
    #[error("{url} answered {status}: it needs a valid token (`rollcall issuer set --issuer-token-file`)")]
    Denied { url: String, status: StatusCode },
    #[error("the answer is larger than {KEY_SET_BYTES_MAX} bytes")]
    TooLarge,
    #[error("read the answer")]
    Text(#[source] NotText),
    #[error("read the key set")]
    KeySet(#[from] SetError),
    #[error("read the discovery document")]
    Document(#[source] serde_json::Error),
    #[error("the discovery document is that of the issuer {0:?}")]
    OtherIssuer(String),
    #[error("`jwks_uri` of the discovery document {0}")]
    KeysUrl(&'static str),
}

pub(super) struct KeyServer {
    /// That of the set, or with `discovers` that of the issuer's server or of its discovery document.
    url: String,
    /// The issuer that the discovery document must name.
    discovers: Option<String>,
    /// Sent only to the origin of `url`.
    token: Option<String>,
    client: Client,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

fn client_for(url: &str) -> ClientBuilder {
    http_client_for(url).timeout(TIMEOUT).connect_timeout(CONNECT_TIMEOUT)
}

impl KeyServer {
    pub(super) fn at(url: String) -> Result<Self, reqwest::Error> {
        let client =
            client_for(&url).tls_certs_only(machine_authorities()).redirect(protected_redirects()).build()?;
        Ok(Self { url, discovers: None, token: None, client })
    }

    pub(super) fn of(issuer: &Issuer) -> Result<Self, reqwest::Error> {
        let url = issuer.jwks_url.as_ref().or(issuer.discovery_url.as_ref()).unwrap_or(&issuer.url).clone();
        let authorities = match &issuer.ca_pem {
            Some(pem) => Certificate::from_pem_bundle(pem.as_bytes())?,
            None => machine_authorities().collect(),
        };
        let client = client_for(&url).tls_certs_only(authorities).redirect(redirect::Policy::none()).build()?;
        let discovers = issuer.jwks_url.is_none().then(|| issuer.url.clone());
        Ok(Self { url, discovers, token: issuer.token.clone(), client })
    }

    pub(super) fn shown_url(&self) -> String {
        without_login(&self.url)
    }

    /// Returns the text of the set.
    pub(super) async fn fetch(&self) -> Result<String, FetchError> {
        match &self.discovers {
            Some(issuer) => self.discover(issuer).await,
            None => self.get(&self.url).await,
        }
    }

    /// A path at the issuer's server. The query stays, because it can select the keys.
    fn url_of(&self, path: &str) -> String {
        let (server, query) = self.url.split_at(self.url.find(['?', '#']).unwrap_or(self.url.len()));
        format!("{}{path}{query}", server.trim_end_matches('/').trim_end_matches(DISCOVERY_PATH))
    }

    async fn discover(&self, wanted: &str) -> Result<String, FetchError> {
        let document = self.get(&self.url_of(DISCOVERY_PATH)).await?;
        let Discovery { issuer, jwks_uri } = serde_json::from_str(&document).map_err(FetchError::Document)?;
        if issuer != wanted {
            return Err(FetchError::OtherIssuer(issuer));
        }
        if jwks_uri.ends_with(KUBERNETES_KEYS_PATH) {
            match self.get(&self.url_of(KUBERNETES_KEYS_PATH)).await {
                Err(FetchError::Status { .. }) => {}
                answer => return answer,
            }
        }
        check_url(&jwks_uri).map_err(FetchError::KeysUrl)?;
        self.get(&jwks_uri).await
    }

    async fn get(&self, url: &str) -> Result<String, FetchError> {
        let origin = |url: &str| Url::parse(url).ok().map(|url| url.origin());
        let mut request = self.client.get(url);
        if let Some(token) = self.token.as_ref().filter(|_| origin(url) == origin(&self.url)) {
            request = request.bearer_auth(token);
        }
        let mut answer = request.send().await.map_err(FetchError::Ask)?;
        match answer.status() {
            status if status.is_success() => {}
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                return Err(FetchError::Denied { url: without_login(url), status });
            }
            status => return Err(FetchError::Status { url: without_login(url), status }),
        }
        let mut text = Vec::new();
        while let Some(chunk) = answer.chunk().await.map_err(FetchError::Ask)? {
            text.extend_from_slice(&chunk);
            if text.len() > KEY_SET_BYTES_MAX {
                return Err(FetchError::TooLarge);
            }
        }
        // A text in UTF-16 can grow.
        let text = text_file::decode(text).map_err(FetchError::Text)?;
        if text.len() > KEY_SET_BYTES_MAX { Err(FetchError::TooLarge) } else { Ok(text) }
    }
}

/// For the log: `jwt_jwks_url` may have a user and a password.
fn without_login(text: &str) -> String {
    let Ok(mut url) = Url::parse(text) else { return text.to_owned() };
    // These fail only for URLs that can have neither.
    let _ = (url.set_username(""), url.set_password(None));
    url.into()
}

/// Whether keys may come from this URL. Without TLS, an attacker on the network path could add a key.
pub(super) fn is_protected(url: &Url) -> bool {
    url.scheme() == "https" || url.scheme() == "http" && is_local_url(url)
}

/// The client of an https URL stays with https by itself, but a server on loopback could redirect to any host.
fn protected_redirects() -> redirect::Policy {
    redirect::Policy::custom(|attempt| match is_protected(attempt.url()) {
        true => redirect::Policy::default().redirect(attempt),
        false => attempt.error("the server redirects to plain HTTP beyond loopback"),
    })
}

fn check_url(text: &str) -> Result<(), &'static str> {
    let url = Url::parse(text).ok().filter(is_protected).ok_or("must be an https URL, or an http URL on loopback")?;
    if url.username().is_empty() && url.password().is_none() { Ok(()) } else { Err("must have no user or password") }
}

/// Names each faulty field of an issuer with its fault.
pub fn issuer_faults(issuer: &Issuer) -> Vec<(&'static str, String)> {
    let Issuer { url, discovery_url, jwks_url, jwks, ca_pem, token } = issuer;
    let reachable = |field, url: &str| check_url(url).err().map(|fault| (field, fault.to_owned()));
    let mut faults = Vec::from_iter(match (discovery_url, jwks_url, jwks) {
        (None, None, None) => reachable("url", url),
        (Some(url), None, None) => reachable("discovery_url", url),
        (None, Some(url), None) => reachable("jwks_url", url),
        (None, None, Some(set)) => keys::parse(set).err().map(|error| ("jwks", with_sources(&error))),
        _ => Some(("", "give only one of discovery_url, jwks_url and jwks".to_owned())),
    });
    if let Some(pem) = ca_pem {
        let has_any = Certificate::from_pem_bundle(pem.as_bytes()).is_ok_and(|all| !all.is_empty());
        if !has_any || pem.contains("PRIVATE KEY") || KeyServer::of(issuer).is_err() {
            faults.push(("ca_pem", "must have certificates in PEM, and no private key".to_owned()));
        }
    }
    if token.as_ref().is_some_and(|token| !token.bytes().all(|byte| byte.is_ascii_graphic())) {
        faults.push(("token", "must be one word of ASCII".to_owned()));
    }
    faults
}
