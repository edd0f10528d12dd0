//! xDS, the discovery protocol of Envoy: proxies and gRPC clients balance over the live instances of a service. Envoy
//! polls one route by REST, or a stream by gRPC brings each change.
//!
//! - The endpoints are those of the instances from which `pick` chooses.
//! - Envoy drops all its endpoints if it gets none, and keeps them after an error. So a node that does not know the
//!   registry's state answers with an error.
//! - The name of a resource is a query. Its answer has the same name, byte for byte, or else Envoy refuses it.
//! - All clients that ask for the same endpoints share their encoded text, which has no name.
//!
//! Read in this order: `name`, `endpoints`, `rest`. Then for gRPC: `message`, `resource`, `subscription`, `stream`,
//! `methods`.

mod endpoints;
mod message;
mod methods;
mod name;
mod resource;
mod rest;
mod stream;
mod subscription;

use std::sync::Arc;

use axum::extract::FromRef;
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use rollcall_net::log_limit::LogLimiter;
use rollcall_node::{AnswerKey, Caller, Error, Load, Node};
use rollcall_registry::{Filter, Revision};
use xxhash_rust::xxh3::xxh3_128;

use self::endpoints::{Format, VERSION_BYTES};
use self::name::{InvalidNames, NamedQuery};
use super::{NoSettings, ProtocolContext};
use crate::http::{Access, Endpoint, Failure, Protocol, routes, with};

pub(crate) type Settings = NoSettings;

/// Envoy lists its extensions in each request, which takes about 77 KB and grows with each of its versions.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// How many names a request or a stream may have. Each costs a search, or a watch.
const NAMES_MAX: usize = 256;

/// Instances behind one name.
const INSTANCES_MAX: usize = 100_000;

/// The state that the handlers share. Cheap to clone.
#[derive(Clone)]
struct Envoy {
    node: Node,
    /// Counts the instances that have a host name instead of an address.
    unaddressed: Counter,
    invalid_names: Arc<InvalidNames>,
    /// For log lines that the streams of clients cause.
    log_limiter: Arc<LogLimiter>,
}

impl FromRef<Envoy> for Node {
    fn from_ref(envoy: &Envoy) -> Self {
        envoy.node.clone()
    }
}

pub(crate) fn protocol(_: &Settings, context: &mut ProtocolContext<'_>) -> Protocol {
    let unaddressed: Counter = Counter::default();
    context.metrics.rollcall().register(
        "eds_unaddressed",
        "Instances that encoded answers to Envoy and gRPC clients lack, because their URL has a host name",
        unaddressed.clone(),
    );
    let envoy =
        Envoy { node: context.node.clone(), unaddressed, invalid_names: Arc::default(), log_limiter: Arc::default() };
    Protocol {
        endpoints: vec![
            Endpoint(Access::READ, Load::Read, with(&envoy, routes!(rest::endpoints))),
            Endpoint(Access::WATCH, Load::Read, with(&envoy, routes!(methods::stream_aggregated_resources))),
            Endpoint(Access::WATCH, Load::Read, with(&envoy, routes!(methods::delta_aggregated_resources))),
            Endpoint(Access::WATCH, Load::Read, with(&envoy, routes!(methods::stream_endpoints))),
            Endpoint(Access::WATCH, Load::Read, with(&envoy, routes!(methods::delta_endpoints))),
        ],
        tags: &[("envoy", "Endpoints for Envoy and gRPC clients: PROTOCOLS.md")],
        ..Protocol::default()
    }
}

/// The instances behind a name, for a caller in their tenant.
struct EndpointQuery {
    by: Caller,
    filter: Filter,
}

/// The encoded endpoints of a query.
struct FoundEndpoints {
    /// Equal for equal endpoints, at every node.
    version: String,
    text: Bytes,
    revision: Revision,
}

impl Envoy {
    /// Returns the query that a name describes. None if the name is invalid, or if the caller may not use it. The log
    /// then has the reason.
    fn query(&self, by: &Caller, client: &str, name: &str) -> Result<Option<EndpointQuery>, Error> {
        let reason = match NamedQuery::parse(name) {
            Ok(NamedQuery { tenant, filter }) => {
                let by = match tenant.filter(|tenant| tenant != by.tenant()) {
                    Some(tenant) => self.node.in_tenant(by, tenant),
                    None => Ok(by.clone()),
                };
                match by {
                    Ok(by) => return Ok(Some(EndpointQuery { by, filter })),
                    Err(error @ (Error::Forbidden(_) | Error::UnknownTenant { .. })) => Failure::from(error),
                    Err(error) => return Err(error),
                }
            }
            Err(reason) => reason,
        };
        self.invalid_names.log(client, name, &reason);
        Ok(None)
    }

    /// Returns None if there are more endpoints than a client can get.
    async fn find(&self, query: &EndpointQuery, format: Format) -> Result<Option<FoundEndpoints>, Error> {
        let search = query.by.search(query.filter.clone());
        let key = AnswerKey::new(&("envoy/endpoints", format));
        let encode = |found: Vec<_>, _| async move { Some(format.encode(&found, &self.unaddressed).await) };
        let answer = self.node.answer(&query.by, search, key, INSTANCES_MAX, |_| true, encode).await?;
        let Some(mut answer) = answer else { return Ok(None) };
        let version = answer.body.split_to(VERSION_BYTES);
        let version = str::from_utf8(&version).expect("a version consists of digits").to_owned();
        Ok(Some(FoundEndpoints { version, text: answer.body, revision: answer.revision }))
    }
}

/// A version for a text: its hash, so that all nodes have the same.
fn version_of(text: &[u8]) -> String {
    format!("{:032x}", xxh3_128(text))
}

/// The version of several resources together.
fn version_of_all<'a>(resources: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let versions: String = resources.map(|(name, version)| format!("{version} {name}\n")).collect();
    version_of(versions.as_bytes())
}
