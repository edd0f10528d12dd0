//! The nodes that a client knows: the endpoints that the program gave, or the nodes that the client finds itself.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use reqwest::Url;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::BuildError;
use crate::node_search::{self, NodeSearch, SearchError};

/// With `secure`, plain http is refused.
fn parse_endpoint(text: &str, secure: bool) -> Result<Url, BuildError> {
    let invalid = |reason| BuildError::Endpoint { endpoint: text.to_owned(), reason };
    let scheme = if secure { "https" } else { "http" };
    let full = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
    let url = Url::parse(&full).map_err(|_| invalid("it cannot be parsed"))?;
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

/// Endpoints have numbers. A search can shorten the list, so a number counts modulo the length.
#[derive(Debug)]
pub(crate) struct Endpoints {
    /// Never empty. Before the first search it contains only `mdns:`.
    urls: RwLock<Arc<[Url]>>,
    /// The endpoint that responded last.
    preferred: AtomicUsize,
    /// None if the program gave the endpoints.
    search: Option<NodeSearch>,
    /// Failed connections since the last response or search.
    connect_failures: AtomicUsize,
    /// When and why a search failed last. Locked during a search, so that requests share one.
    search_failure: Mutex<Option<(Instant, SearchError)>>,
}

impl Endpoints {
    /// # Errors
    /// If there is none, or one is not the URL of a node.
    pub(crate) fn parse(endpoints: &[String], secure: bool) -> Result<Self, BuildError> {
        let urls = endpoints.iter().map(|text| parse_endpoint(text, secure)).collect::<Result<Vec<_>, _>>()?;
        if urls.is_empty() { Err(BuildError::NoEndpoint) } else { Ok(Self::new(urls, None)) }
    }

    pub(crate) fn found_by(search: NodeSearch) -> Self {
        Self::new(vec![Url::parse(node_search::ENDPOINT).expect("this is a URL")], Some(search))
    }

    fn new(urls: Vec<Url>, search: Option<NodeSearch>) -> Self {
        Self {
            urls: RwLock::new(urls.into()),
            preferred: AtomicUsize::new(0),
            search,
            connect_failures: AtomicUsize::new(usize::MAX / 2),
            search_failure: Mutex::default(),
        }
    }

    pub(crate) fn urls(&self) -> Arc<[Url]> {
        self.urls.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The endpoint with this number.
    pub(crate) fn get(&self, number: usize) -> Url {
        let urls = self.urls();
        urls[number % urls.len()].clone()
    }

    /// Numbers of the endpoints, beginning with the one that responded last.
    pub(crate) fn in_order(&self) -> Vec<usize> {
        let (count, first) = (self.urls().len(), self.preferred());
        (0..count).map(|step| (first + step) % count).collect()
    }

    /// Numbers of all other endpoints.
    pub(crate) fn except(&self, endpoint: usize) -> Vec<usize> {
        let count = self.urls().len();
        (1..count).map(|step| (endpoint + step) % count).collect()
    }

    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    pub(crate) fn prefer(&self, endpoint: usize) {
        self.preferred.store(endpoint, Ordering::Relaxed);
    }

    /// Whether the client searches for the nodes itself.
    pub(crate) fn are_searched(&self) -> bool {
        self.search.is_some()
    }

    /// Counts whether a connection to an endpoint succeeded.
    pub(crate) fn count_connection(&self, connected: bool) {
        let Some(search) = &self.search else { return };
        if connected {
            self.connect_failures.store(0, Ordering::Relaxed);
            search.confirm();
        } else {
            self.connect_failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Searches for nodes if the client can reach none that it knows. Returns whether a later call can find others.
    pub(crate) async fn refresh(&self, time_limit: Duration) -> Result<bool, SearchError> {
        let Some(search) = &self.search else { return Ok(false) };
        let is_due = || self.connect_failures.load(Ordering::Relaxed) >= self.urls().len();
        if !is_due() {
            return Ok(true);
        }
        let asked_at = Instant::now();
        let mut failure = self.search_failure.lock().await;
        if let Some((failed_at, error)) = &*failure
            && *failed_at >= asked_at
        {
            return Err(error.clone());
        }
        if is_due() {
            let found = search.run(time_limit).await;
            let found = found.inspect_err(|error| *failure = Some((Instant::now(), error.clone())))?;
            *self.urls.write().unwrap_or_else(PoisonError::into_inner) = found.into();
            self.connect_failures.store(0, Ordering::Relaxed);
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builder_refuses_plain_http_if_an_authority_is_given() {
        let endpoint = |text: &str| parse_endpoint(text, true).map(|url| url.to_string());
        assert_eq!(endpoint("node-1:7900").expect("a short one"), "https://node-1:7900/");
        let refused = endpoint("http://node-1:7900").expect_err("plain http");
        assert!(refused.to_string().contains("use https"), "{refused}");
    }

    #[test]
    fn number_of_an_endpoint_stays_valid_if_the_list_gets_shorter() {
        let urls = |hosts: &[&str]| -> Vec<Url> {
            hosts.iter().map(|host| parse_endpoint(host, false).expect("a URL")).collect()
        };
        let endpoints = Endpoints::new(urls(&["a", "b", "c"]), None);
        endpoints.prefer(2);
        assert_eq!(endpoints.in_order(), [2, 0, 1]);
        *endpoints.urls.write().expect("no panic") = urls(&["d"]).into();
        assert_eq!((endpoints.in_order(), endpoints.get(2).as_str()), (vec![0], "http://d/"));
    }
}
