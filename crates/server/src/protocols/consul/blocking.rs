//! How a client wants to read: how fresh the answer must be, and whether to wait for a change (a blocking query).
//!
//! The index is the registry's revision plus one, so it is never 0. Clients ignore an answer with the index 0, or ask
//! again without a pause.

use std::time::Duration;

use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use rollcall_check::go_duration;
use rollcall_node::{Error, Node, ReadPoint};
use rollcall_registry::{Filter, Revision};
use rollcall_replica::{Consistency, Freshness};
use tokio::time::Instant;
use utoipa::IntoParams;

use super::caller::ConsulCaller;
use super::params::Parameters;
use super::{NO_PARTITIONS, NO_PEERS};
use crate::http::{ActiveRequest, Failure, set_read_headers, text_response};
use crate::limits::POLL_MS_MAX;

pub(super) const INDEX_NAME: &str = "x-consul-index";
const INDEX: HeaderName = HeaderName::from_static(INDEX_NAME);
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const CACHE: HeaderName = HeaderName::from_static("x-cache");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");

/// Consul's default, and the longest wait here.
const WAIT_MAX: Duration = Duration::from_millis(POLL_MS_MAX);

/// How long a blocking query waits at a node that shuts down. It keeps a client that asks again at once from spinning.
const WAIT_WHILE_DRAINING: Duration = Duration::from_millis(250);

/// How a client wants to read.
pub(super) struct Reading {
    /// The index of the client's last answer. None if it wants an answer at once.
    index: Option<u64>,
    wait: Duration,
    /// Whether the client takes what a Consul agent has in its cache, which needs no leader.
    is_cached: bool,
    consistency: Consistency,
    /// What the response calls it.
    consistency_name: &'static str,
    is_other_datacenter: bool,
}

/// The parameters of a [`Reading`], for the API's document.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its documentation is used")]
pub(super) struct ReadingTerms {
    /// `X-Consul-Index` of the last answer: wait for a change after it
    index: Option<u64>,
    /// The longest wait, such as `2s`. Default and maximum: `5m`
    wait: Option<String>,
    /// Answer from this node's own state, even without a leader
    stale: Option<bool>,
    /// Show the latest write, as the node does anyway without `stale`
    consistent: Option<bool>,
    /// Like `stale`, but only once this node has had no leader for 3 s
    cached: Option<bool>,
    /// The name of this cluster's datacenter. Others get 500
    dc: Option<String>,
}

/// What a client waits for.
pub(super) enum Subject<'f> {
    /// A change of one of these instances.
    Instances(&'f Filter),
    /// An instance is registered or removed.
    Names,
}

/// How fresh an answer is, and what it says about changes.
pub(super) struct Shown {
    freshness: Freshness,
    consistency_name: &'static str,
    knows_leader: bool,
    /// For a client that takes a cached answer: whether the node is stale.
    is_cache_hit: Option<bool>,
    /// The client's own index, if nothing has changed since.
    unchanged: Option<u64>,
}

/// The longest time for which a client waits for a change.
pub(super) fn take_wait(params: &mut Parameters) -> Duration {
    let wait = params
        .text("wait")
        .and_then(|text| go_duration::parse(&text).map_err(|error| params.fault("wait", error.to_string())).ok());
    wait.filter(|wait| !wait.is_zero()).unwrap_or(WAIT_MAX).min(WAIT_MAX)
}

/// Lets a blocking query that arrives at a node that shuts down wait only briefly. Returns whether it did.
///
/// Queries that were already waiting get 503, so that a proxy moves them. But one that comes back may have no other
/// node: a proxy needs a second to learn that the node before this one has restarted.
pub(super) async fn wait_briefly_if_draining(node: &Node, until: Instant) -> bool {
    let is_draining = node.draining().is_cancelled();
    if is_draining {
        tokio::time::sleep_until(until.min(Instant::now() + WAIT_WHILE_DRAINING)).await;
    }
    is_draining
}

impl Reading {
    pub(super) fn take(params: &mut Parameters, datacenter: &str) -> Self {
        let index = params.text("index").and_then(|text| {
            let index = text.parse().ok();
            if index.is_none() {
                params.fault("index", "must be a whole number: the X-Consul-Index of an earlier answer");
            }
            index
        });
        let wait = take_wait(params);
        let (is_stale, is_consistent) = (params.flag("stale"), params.flag("consistent"));
        if is_stale && is_consistent {
            params.fault("stale", "contradicts consistent");
        }
        // Without this fault, a client would get the instances of all nodes.
        if params.text("node-meta").is_some() {
            params.fault("node-meta", "is not supported: nodes have no metadata here");
        }
        // Without these faults, a client would take the local instances for those of another place.
        if params.text("peer").is_some() {
            params.fault("peer", format!("is not supported: {NO_PEERS}"));
        }
        if params.text("partition").is_some_and(|partition| partition != "default") {
            params.fault("partition", format!("must be `default`: {NO_PARTITIONS}"));
        }
        Self {
            index: index.filter(|index| *index > 0),
            wait,
            is_cached: !is_consistent && params.is_given("cached"),
            consistency: Consistency { linearizable: !is_stale, ..Consistency::default() },
            consistency_name: match (is_stale, is_consistent) {
                (true, _) => "stale",
                (false, true) => "consistent",
                (false, false) => "leader",
            },
            is_other_datacenter: params.text("dc").is_some_and(|dc| !dc.eq_ignore_ascii_case(datacenter)),
        }
    }

    /// Waits until this node's state is fresh enough, and then for a change, if the client asks for that.
    pub(super) async fn wait(
        self,
        node: &Node,
        work: &ActiveRequest,
        by: &mut ConsulCaller,
        subject: Subject<'_>,
    ) -> Result<Shown, Failure> {
        if self.is_other_datacenter {
            return Err(no_such_datacenter());
        }
        let mut freshness = self.wait_for_state(node, by).await?;
        let mut unchanged = None;
        if let Some(index) = self.index {
            let (after, until) = (Revision(index - 1), Instant::now() + self.wait);
            // After a restore, the registry's revision can be lower than before. The client then starts again.
            if after <= node.read(by, |view| view.revision()) {
                // A waiting request does not count as one in progress.
                work.release_slot();
                let has_changed = match subject {
                    _ if wait_briefly_if_draining(node, until).await => true,
                    Subject::Instances(filter) => node.wait_for_change(by, filter.clone(), after, until).await?,
                    Subject::Names => node.wait_for_names(by, after, until).await?,
                };
                work.reclaim_slot()?;
                by.reset_deadline();
                // Meanwhile, this node may have lost its cluster.
                freshness = self.wait_for_state(node, by).await?;
                unchanged = (!has_changed).then_some(index);
            }
        }
        let is_from_cache = self.is_cached && node.stale_for().is_some();
        let is_confirmed = self.consistency.linearizable && !is_from_cache;
        let knows_leader = is_confirmed || node.client_addresses()?.0.is_some();
        let consistency_name = if is_from_cache { "stale" } else { self.consistency_name };
        let is_cache_hit = self.is_cached.then_some(is_from_cache);
        Ok(Shown { freshness, consistency_name, knows_leader, is_cache_hit, unchanged })
    }

    async fn wait_for_state(&self, node: &Node, by: &ConsulCaller) -> Result<Freshness, Error> {
        if self.is_cached && self.consistency.linearizable {
            node.wait_for_latest_or_local(by).await
        } else {
            node.wait_for(by, self.consistency).await
        }
    }
}

pub(super) fn no_such_datacenter() -> Failure {
    Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "no_such_datacenter", "No path to datacenter")
}

impl Shown {
    /// A response with this JSON, which may be compressed. It shows all changes up to `revision`.
    pub(super) fn response(&self, json: Bytes, revision: Revision) -> Response {
        let mut response = text_response(json, "application/json");
        let headers = response.headers_mut();
        headers.insert(INDEX, HeaderValue::from(self.unchanged.unwrap_or(revision.0 + 1)));
        headers.insert(KNOWN_LEADER, HeaderValue::from_static(if self.knows_leader { "true" } else { "false" }));
        headers.insert(LAST_CONTACT, HeaderValue::from(self.freshness.staleness_ms));
        headers.insert(CONSISTENCY, HeaderValue::from_static(self.consistency_name));
        if let Some(is_hit) = self.is_cache_hit {
            headers.insert(CACHE, HeaderValue::from_static(if is_hit { "HIT" } else { "MISS" }));
            headers.extend(is_hit.then(|| (header::AGE, HeaderValue::from(self.freshness.staleness_ms / 1_000))));
        }
        set_read_headers(&mut response, ReadPoint { revision, freshness: self.freshness });
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_has_consuls_defaults() {
        let take = |query: &str| {
            let uri = format!("/v1/x?{query}").parse().unwrap();
            let mut params = Parameters::parse(&uri);
            let reading = Reading::take(&mut params, "dc1");
            params.check().map(|()| reading).map_err(|failure| failure.detail().to_owned())
        };
        let wait = |query: &str| take(query).map(|reading| (reading.index, reading.wait.as_secs())).unwrap();
        assert_eq!(wait(""), (None, 300));
        assert_eq!(wait("index=&wait="), (None, 300));
        assert_eq!(wait("index=0&wait=0s"), (None, 300));
        assert_eq!(wait("index=7&wait=2s&near=_agent&cached"), (Some(7), 2));
        assert_eq!(wait("index=7&wait=10m"), (Some(7), 300));
        let how =
            |query: &str| take(query).map(|reading| (reading.consistency_name, reading.is_other_datacenter)).unwrap();
        assert_eq!(how("dc=DC1&partition=default&peer="), ("leader", false));
        assert_eq!(how("stale&dc=dc2"), ("stale", true));
        assert_eq!(how("consistent="), ("consistent", false));
        for (query, parameter) in [
            ("index=x", "index"),
            ("index=-1", "index"),
            ("wait=5", "wait"),
            ("stale&consistent", "stale"),
            ("node-meta=a:b", "node-meta"),
            ("peer=other", "peer"),
            ("partition=eu", "partition"),
        ] {
            let detail = take(query).err().expect("the query is faulty");
            assert!(detail.starts_with(parameter), "{query}: {detail}");
        }
    }
}
