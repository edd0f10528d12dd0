//! One address at which a node may answer.

use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use reqwest::Url;
use reqwest::header::HeaderValue;
use rollcall_api::scheme::DefaultScheme;
use tokio::time::Instant;

use crate::error::BuildError;
use crate::hedging::WAIT_MIN;

/// For so long, an answer stands in for a probe. No other program takes over an address that quickly, and a client that
/// sends one request after the other pays for no probes.
const ANSWER_LASTS: Duration = Duration::from_millis(250);

/// After this time, a lookup waits again for an endpoint that hung. It may be back, behind a slow connection.
const HANG_LASTS: Duration = Duration::from_secs(60);

/// Where https is the default for every address, plain http is refused.
pub(crate) fn parse_url(text: &str, scheme: DefaultScheme) -> Result<Url, BuildError> {
    let invalid = |reason| BuildError::Endpoint { endpoint: text.to_owned(), reason };
    let secure = scheme == DefaultScheme::Https;
    let url = Url::parse(&scheme.complete(text)).map_err(|_| invalid("it cannot be parsed"))?;
    match url.scheme() {
        "https" => {}
        // Otherwise a missing `s` would send the token in clear text.
        "http" if secure => return Err(invalid("it is plain http, but a certificate authority is given: use https")),
        "http" => {}
        _ => return Err(invalid("the scheme is neither https nor http")),
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("it has a query or a fragment"));
    }
    Ok(url)
}

/// A URL with one address of its host. Cheap to clone, and equal only to its clones.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    url: Url,
    learned_from: Option<HeaderValue>,
    address: OnceLock<IpAddr>,
    connections: OnceLock<reqwest::Client>,
    answered_at: Mutex<Option<Instant>>,
    hung_at: Mutex<Option<Instant>>,
    /// When any response last came from here.
    heard_at: Mutex<Option<Instant>>,
    /// When another endpoint last answered a lookup that still waited for this one.
    overtaken_at: Mutex<Option<Instant>>,
    was_member: AtomicBool,
}

impl Endpoint {
    pub(crate) fn new(url: Url, learned_from: Option<HeaderValue>) -> Self {
        let address = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
        Self(Arc::new(Inner {
            url,
            was_member: learned_from.is_some().into(),
            learned_from,
            address: address.map_or_else(OnceLock::new, OnceLock::from),
            connections: OnceLock::new(),
            answered_at: Mutex::default(),
            hung_at: Mutex::default(),
            heard_at: Mutex::default(),
            overtaken_at: Mutex::default(),
        }))
    }

    /// The endpoint for this address of the same name. An endpoint without an address takes it itself.
    pub(crate) fn at(&self, address: IpAddr) -> Self {
        match *self.0.address.get_or_init(|| address) == address {
            true => self.clone(),
            false => Self::new(self.0.url.clone(), self.0.learned_from.clone()).at(address),
        }
    }

    pub(crate) fn url(&self) -> &Url {
        &self.0.url
    }

    /// None until its name is resolved.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.0.address.get().copied()
    }

    /// The cluster that named it as a member. None for a given endpoint.
    pub(crate) fn learned_from(&self) -> Option<&HeaderValue> {
        self.0.learned_from.as_ref()
    }

    pub(crate) fn is_learned(&self) -> bool {
        self.0.learned_from.is_some()
    }

    /// The HTTP library keeps connections by name, so each address of a name needs a pool of its own.
    pub(crate) fn connections(&self) -> &OnceLock<reqwest::Client> {
        &self.0.connections
    }

    pub(crate) fn has_host_of(&self, other: &Self) -> bool {
        self.has_port_of(other) && self.url().host() == other.url().host()
    }

    pub(crate) fn has_address_of(&self, other: &Self) -> bool {
        self.has_port_of(other) && self.address().is_some() && self.address() == other.address()
    }

    /// Whether trying the other one too would gain nothing. A certificate may be valid for only one of two names.
    pub(crate) fn stands_for(&self, other: &Self) -> bool {
        self.has_host_of(other) || self.url().scheme() == "http" && self.has_address_of(other)
    }

    fn has_port_of(&self, other: &Self) -> bool {
        self.url().port_or_known_default() == other.url().port_or_known_default()
    }

    /// Whether a list of members has ever named it. It is then a node's own address, and not that of a proxy.
    pub(crate) fn was_member(&self) -> bool {
        self.0.was_member.load(Ordering::Relaxed)
    }

    pub(crate) fn note_member(&self) {
        self.0.was_member.store(true, Ordering::Relaxed);
    }

    /// Whether a current node has answered here a moment ago.
    pub(crate) fn has_just_answered(&self) -> bool {
        let answered_at = *self.0.answered_at.lock().unwrap_or_else(PoisonError::into_inner);
        answered_at.is_some_and(|at| at.elapsed() < ANSWER_LASTS)
    }

    /// Whether it is a learned endpoint whose last probe, not long ago, has waited in vain.
    pub(crate) fn hangs(&self) -> bool {
        let hung_at = *self.0.hung_at.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_learned() && hung_at.is_some_and(|at| at.elapsed() < HANG_LASTS)
    }

    /// Whether it is silent, and a lookup has passed it since this time.
    pub(crate) fn was_left_behind(&self, since: Instant) -> bool {
        let heard_at = *self.0.heard_at.lock().unwrap_or_else(PoisonError::into_inner);
        let overtaken_at = *self.0.overtaken_at.lock().unwrap_or_else(PoisonError::into_inner);
        overtaken_at.is_some_and(|at| at > since) && heard_at.is_none_or(|at| at.elapsed() >= WAIT_MIN)
    }

    pub(crate) fn note_response(&self) {
        *self.0.heard_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(crate) fn note_overtaken(&self) {
        *self.0.overtaken_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(crate) fn note_probe(&self, has_hung: bool) {
        *self.0.hung_at.lock().unwrap_or_else(PoisonError::into_inner) = has_hung.then(Instant::now);
    }

    pub(crate) fn note_attempt(&self, has_answered: bool) {
        *self.0.answered_at.lock().unwrap_or_else(PoisonError::into_inner) = has_answered.then(Instant::now);
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builder_refuses_plain_http_if_an_authority_is_given() {
        let endpoint = |text: &str| parse_url(text, DefaultScheme::Https).map(|url| url.to_string());
        assert_eq!(endpoint("node-1:7900").expect("a short one"), "https://node-1:7900/");
        let refused = endpoint("http://node-1:7900").expect_err("plain http");
        assert!(refused.to_string().contains("use https"), "{refused}");
    }
}
