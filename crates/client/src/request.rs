//! What to send, whichever endpoint gets it.

use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{ACCEPT, ACCEPT_ENCODING, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};
use rollcall_api::segment;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::compression;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::own_writes::REVISION_WAIT;
use crate::query::Consistency;
use crate::staleness::{STALE_AFTER, Shown};
use crate::turns::Lane;

/// The media type of a stream of events.
pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// The error code for a response that did not come from a node, but from a proxy or another program.
pub(crate) const NOT_FROM_NODE: &str = "not_a_rollcall_answer";

/// Whether a request may be repeated if its outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Yes: it changes nothing, or a second execution has no further effect.
    Safe,
    /// Only if it was certainly not applied.
    IfNotApplied,
}

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// Path segments before percent-encoding.
    path: Vec<String>,
    query: Vec<(&'static str, String)>,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Option<Bytes>,
    pub(crate) repeat: Repeat,
    pub(crate) lane: Lane,
    /// Whether the response names the revision of a change. Heartbeats that only renew leases change nothing.
    pub(crate) is_write: bool,
    /// Whether the response must include what this client wrote last.
    pub(crate) after_own_writes: bool,
    /// Whether a stale answer is compared with those of the other endpoints.
    pub(crate) is_compared: bool,
    /// A stream that starts behind this state counts as a failure.
    pub(crate) floor: Option<Shown>,
    /// The cluster that its resume point is from.
    pub(crate) resumes_in: Option<HeaderValue>,
    /// Fails unless a body is what a node answers to this request.
    pub(crate) check_body: fn(&[u8]) -> serde_json::Result<()>,
    reach: Reach,
    is_hedged: bool,
}

/// Which endpoints may get a request.
#[derive(Clone)]
enum Reach {
    All,
    Given,
    /// The addresses of one given URL.
    One(Url),
}

impl Request {
    pub(crate) fn new(method: Method, path: &[&str], repeat: Repeat) -> Self {
        let path = path.iter().map(|&segment| segment.to_owned()).collect();
        let is_write = method != Method::GET;
        let (query, headers) = (Vec::new(), HeaderMap::new());
        let lane = if is_write { Lane::Writes } else { Lane::Reads };
        Self {
            method,
            path,
            query,
            headers,
            body: None,
            repeat,
            lane,
            is_write,
            after_own_writes: false,
            is_compared: !is_write,
            floor: None,
            resumes_in: None,
            check_body: |_| Ok(()),
            reach: Reach::All,
            is_hedged: true,
        }
    }

    pub(crate) fn probe() -> Self {
        Self::new(Method::GET, &["readyz"], Repeat::Safe)
    }

    /// For requests that renew leases.
    pub(crate) fn heartbeat(path: &[&str]) -> Self {
        Self { lane: Lane::Heartbeats, ..Self::new(Method::POST, path, Repeat::Safe) }
    }

    /// For requests that change nothing although they are no reads.
    pub(crate) fn without_write(self) -> Self {
        Self { is_write: false, ..self }
    }

    /// Includes what this client wrote last, unless the read has requirements of its own.
    pub(crate) fn after_own_writes(self, consistency: Consistency) -> Self {
        Self { after_own_writes: consistency == Consistency::default(), ..self }
    }

    /// For reads that take the first answer, even a stale one.
    pub(crate) fn without_comparison(self) -> Self {
        Self { is_compared: false, ..self }
    }

    /// For reads that cost a node much, and take long for that reason.
    pub(crate) fn without_hedging(self) -> Self {
        Self { is_hedged: false, ..self }
    }

    pub(crate) fn not_behind(self, floor: Option<Shown>) -> Self {
        Self { floor, ..self }
    }

    pub(crate) fn resuming_in(self, cluster: Option<HeaderValue>) -> Self {
        Self { resumes_in: cluster, ..self }
    }

    pub(crate) fn expecting<T: DeserializeOwned>(self) -> Self {
        Self { check_body: |body| serde_json::from_slice::<T>(body).map(drop), ..self }
    }

    /// For questions about a node. A member that the program has not named would answer another question.
    pub(crate) fn only_at_given(self) -> Self {
        Self { reach: Reach::Given, ..self }
    }

    pub(crate) fn only_at(self, url: &Url) -> Self {
        // Only the first address that connects gets it.
        Self { reach: Reach::One(url.clone()), repeat: Repeat::IfNotApplied, ..self }
    }

    pub(crate) fn may_go_to(&self, endpoint: &Endpoint) -> bool {
        match &self.reach {
            Reach::All => true,
            Reach::Given => !endpoint.is_learned(),
            Reach::One(url) => endpoint.url() == url,
        }
    }

    pub(crate) fn is_probe(&self) -> bool {
        self.path == ["readyz"]
    }

    /// Whether it is a lookup, which goes to the next endpoint long before the last one has used its share. A read that
    /// takes even a stale answer is none, because a node that is cut off would often be the quickest.
    pub(crate) fn is_hedged(&self) -> bool {
        let is_for_any_node = self.is_compared && matches!(self.reach, Reach::All);
        self.is_hedged && is_for_any_node && !self.is_probe() && !self.wants_events()
    }

    pub(crate) fn wants_events(&self) -> bool {
        self.headers.get(ACCEPT).is_some_and(|wanted| wanted == EVENT_STREAM)
    }

    pub(crate) fn query(mut self, parameters: Vec<(&'static str, String)>) -> Self {
        self.query.extend(parameters);
        self
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// For [`Client::send`](crate::Client::send), if the response can be long.
    pub(crate) fn accept_compressed(self) -> Self {
        self.header(ACCEPT_ENCODING, compression::ZSTD)
    }

    pub(crate) fn json<T: Serialize>(mut self, body: &T) -> Result<Self, Error> {
        self.body = Some(serde_json::to_vec(body).map_err(|source| Error::Request { source })?.into());
        Ok(self)
    }

    /// How long a node may hold this request before the others were asked. A node that is cut off waits for a leader or
    /// a revision as long as it may.
    pub(crate) fn first_wait(&self, timeout: Duration, has_others: bool) -> Duration {
        // For these, a healthy node waits for other machines too.
        let is_slow = match self.path.get(1).map(String::as_str) {
            Some("cluster" | "federation" | "alerts" | "issuers") => true,
            // Only an agent that the client has read itself is registered repeatably.
            Some("sources") => self.repeat == Repeat::IfNotApplied,
            _ => self.query.iter().any(|(name, _)| ["federated", "task"].contains(name)),
        };
        match self.repeat {
            // Another cluster may never reach the resume point.
            _ if self.resumes_in.is_some() => REVISION_WAIT,
            _ if is_slow || !has_others => timeout,
            _ if self.method == Method::GET => REVISION_WAIT,
            // A write outlasts an ordinary failover.
            Repeat::Safe => STALE_AFTER,
            Repeat::IfNotApplied => timeout / 2,
        }
    }

    pub(crate) fn url(&self, endpoint: &Url) -> Url {
        let mut url = endpoint.clone();
        url.path_segments_mut()
            .expect("the builder accepts only http URLs, and those have a path")
            .pop_if_empty()
            .extend(self.path.iter().map(|name| segment::escape(name)));
        if !self.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&self.query);
        }
        url
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_encodes_an_id_as_one_path_segment() {
        let request = Request::new(Method::GET, &["api", "services", "a/b c?d"], Repeat::Safe);
        let url = request.url(&Url::parse("http://127.0.0.1:7900").expect("a URL"));
        assert_eq!(url.as_str(), "http://127.0.0.1:7900/api/services/a%2Fb%20c%3Fd");
    }

    #[test]
    fn url_keeps_the_path_of_an_endpoint() {
        let request = Request::new(Method::GET, &["readyz"], Repeat::Safe).query(vec![("verbose", String::new())]);
        for endpoint in ["http://gateway/rollcall", "http://gateway/rollcall/"] {
            let url = request.url(&Url::parse(endpoint).expect("a URL"));
            assert_eq!(url.as_str(), "http://gateway/rollcall/readyz?verbose=");
        }
    }
}
