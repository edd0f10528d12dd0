//! The nodes of a peer, at the URLs that its terms name.

use std::sync::Arc;
use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, StatusCode, Url};
use rollcall_api::Problem;
use rollcall_names::Resolver;
use rollcall_net::tls::machine_authorities;
use rollcall_node::with_sources;
use rollcall_registry::PeerTerms;
use serde::de::DeserializeOwned;

use crate::http::parsed_bytes;
use crate::limits::PARSED_BYTES_MAX;

/// The route of a cluster that accepts messages.
pub(super) const MESSAGES: &str = "messages";

/// The route of a cluster that returns its latest changes.
pub(super) const CHANGES: &str = "changes";

/// The limit of one request with its complete answer. It is longer than the other cluster takes at most.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Why no node of a peer gave a usable answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerNodesError {
    #[error("cannot create an HTTP client for the peer")]
    Client(#[source] reqwest::Error),
    #[error("`{url}` is not an http or https URL")]
    Url { url: String },
    #[error("cannot reach {url}")]
    Reach {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("{url} refused: {code}: {detail}")]
    Refused { url: String, code: String, detail: String },
    #[error("{url} gave an unexpected answer with status {status}")]
    Answer { url: String, status: StatusCode },
}

impl PeerNodesError {
    /// Whether the peer has already received a later message.
    pub(super) fn is_replay(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code == "message_replayed")
    }
}

/// The nodes of a peer. Requests start at the one that answered last.
#[derive(Debug)]
pub(super) struct PeerNodes {
    http: Client,
    urls: Vec<Url>,
    /// The index of the URL to start at.
    at: usize,
}

/// Creates a client that follows no redirect. With `ca`, it trusts only the peer's own authorities.
fn client(ca: Option<&str>) -> Result<Client, reqwest::Error> {
    let client = Client::builder().redirect(Policy::none()).dns_resolver(Arc::new(Resolver::default()));
    let client = client.timeout(REQUEST_TIMEOUT).connect_timeout(CONNECT_TIMEOUT);
    match ca {
        Some(pem) => client.tls_certs_only(Certificate::from_pem_bundle(pem.as_bytes())?).build(),
        None => client.tls_certs_only(machine_authorities()).build(),
    }
}

/// Checks that a text has usable certificates in PEM.
pub(super) fn check_authorities(pem: &str) -> Result<(), String> {
    match Certificate::from_pem_bundle(pem.as_bytes()) {
        Ok(certificates) if certificates.is_empty() => Err("there is none".to_owned()),
        Ok(_) => client(Some(pem)).map(drop).map_err(|error| with_sources(&error)),
        Err(error) => Err(with_sources(&error)),
    }
}

/// The URL below which a node has the routes for other clusters.
pub(super) fn klp_url(url: &str) -> Option<Url> {
    let mut url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host())?;
    url.set_query(None);
    url.set_fragment(None);
    url.path_segments_mut().ok()?.pop_if_empty().extend(["klp", ""]);
    Some(url)
}

impl PeerNodes {
    pub(super) fn new(terms: &PeerTerms) -> Result<Self, PeerNodesError> {
        let url = |url: &str| klp_url(url).ok_or_else(|| PeerNodesError::Url { url: url.to_owned() });
        let urls = terms.urls.iter().map(|text| url(text)).collect::<Result<_, _>>()?;
        Ok(Self { http: client(terms.ca.as_deref()).map_err(PeerNodesError::Client)?, urls, at: 0 })
    }

    /// Tries one node after the other, until one answers. An answer can have up to `bytes_max` bytes.
    pub(super) async fn post<T>(
        &mut self,
        route: &str,
        body: Vec<u8>,
        bytes_max: usize,
        parse: fn(&[u8]) -> Option<T>,
    ) -> Result<T, PeerNodesError> {
        let (mut reported, begin) = (None, self.at);
        for step in 0..self.urls.len() {
            let at = (begin + step) % self.urls.len();
            // If the caller stops waiting for this node, its next request starts at the next one.
            self.at = (at + 1) % self.urls.len();
            let url = self.urls[at].join(route).expect("a route is a relative address");
            match post(&self.http, &url, body.clone(), bytes_max, parse).await {
                Err(error) if !error.is_replay() => {
                    // A refusal says more than an unreachable node.
                    if reported.is_none() || matches!(error, PeerNodesError::Refused { .. }) {
                        reported = Some(error);
                    }
                }
                // All nodes of the peer would refuse a replay, so trying them is no use.
                answered => {
                    self.at = at;
                    return answered;
                }
            }
        }
        Err(reported.expect("a peer has at least one URL"))
    }
}

/// Parses an answer as a whole. `None` if it has another form, or would take too much memory.
pub(super) fn parse_answer<T: DeserializeOwned>(text: &[u8]) -> Option<T> {
    if parsed_bytes(text) > PARSED_BYTES_MAX { None } else { serde_json::from_slice(text).ok() }
}

async fn post<T>(
    http: &Client,
    url: &Url,
    body: Vec<u8>,
    bytes_max: usize,
    parse: fn(&[u8]) -> Option<T>,
) -> Result<T, PeerNodesError> {
    let reach = |source| PeerNodesError::Reach { url: url.to_string(), source };
    let request = http.post(url.clone()).header(CONTENT_TYPE, "application/json").body(body);
    let mut response = request.send().await.map_err(reach)?;
    let status = response.status();
    let mut text = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(reach)? {
        text.extend_from_slice(&chunk);
        if text.len() > bytes_max {
            return Err(PeerNodesError::Answer { url: url.to_string(), status });
        }
    }
    if status.is_success() {
        return parse(&text).ok_or_else(|| PeerNodesError::Answer { url: url.to_string(), status });
    }
    match parse_answer(&text) {
        Some(Problem { code, detail, .. }) => Err(PeerNodesError::Refused { url: url.to_string(), code, detail }),
        None => Err(PeerNodesError::Answer { url: url.to_string(), status }),
    }
}
