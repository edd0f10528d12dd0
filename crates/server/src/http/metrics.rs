//! Metrics of requests. Counting a request by route, method and status, with its duration, costs
//! three atomic additions.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::counter::Counter as Total;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use rollcall_node::metrics::{NS_PER_SECOND, Writer};
use rollcall_replica::meter::{Counter, Counts, Histogram};

use super::endpoint_table::{EndpointTable, Route};

const CLASSES: &[&str] = &["1xx", "2xx", "3xx", "4xx", "5xx"];

/// Cheap to clone; clones count together.
#[derive(Clone, Debug)]
pub(crate) struct EdgeMetrics {
    pub(crate) http: Arc<RequestMetrics>,
    pub(crate) refusals: Family<RefusalLabel, Total>,
    pub(crate) quota_refusals: Family<QuotaLabel, Total>,
    pub(super) refused_registrations: Total,
    pub(crate) active_requests: Gauge,
}

impl EdgeMetrics {
    pub(crate) fn new(table: Arc<EndpointTable>) -> Self {
        Self {
            http: Arc::new(RequestMetrics::new(table)),
            refusals: Family::default(),
            quota_refusals: Family::default(),
            refused_registrations: Total::default(),
            active_requests: Gauge::default(),
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let Self { http, refusals, quota_refusals, refused_registrations, active_requests } = self.clone();
        registry.register("refusals", "Error responses, by error code", refusals);
        registry.register(
            "quota_refusals",
            "Responses with status 429 because a tenant had used up a quota",
            quota_refusals,
        );
        registry.register(
            "refused_registrations",
            "Registrations that were refused because of their content, their token or a quota",
            refused_registrations,
        );
        registry.register("http_requests_in_work", "Active requests, without waiting long polls", active_requests);
        registry.register_collector(Box::new(RequestCollector(http)));
    }
}

/// The `code` of a problem document. There are about thirty codes.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct RefusalLabel {
    pub(crate) code: &'static str,
}

/// The quota that was used up. The tenant is no label, because other tenants may read the metrics.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct QuotaLabel {
    pub(crate) quota: &'static str,
}

#[derive(Debug)]
struct RouteMetrics {
    by_class: [Counter; CLASSES.len()],
    durations: Histogram,
}

/// Metrics of all responses.
pub(crate) struct RequestMetrics {
    table: Arc<EndpointTable>,
    /// Indexed by [`Route::number`].
    by_route: Box<[RouteMetrics]>,
}

impl fmt::Debug for RequestMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestMetrics").finish_non_exhaustive()
    }
}

impl RequestMetrics {
    fn new(table: Arc<EndpointTable>) -> Self {
        let empty = |_| RouteMetrics { by_class: Default::default(), durations: Histogram::for_durations() };
        Self { by_route: table.routes().map(empty).collect(), table }
    }

    /// `took` is `None` for a request that waited because the client asked for it.
    pub(crate) fn count(&self, route: Route, status: StatusCode, took: Option<Duration>) {
        let metrics = &self.by_route[route.number()];
        let class = usize::from(status.as_u16() / 100).clamp(1, CLASSES.len());
        metrics.by_class[class - 1].add(1);
        if let Some(took) = took {
            metrics.durations.observe_duration(took);
        }
    }

    /// How many requests succeeded, and how many got a 4xx or 5xx response.
    pub(crate) fn succeeded_and_failed(&self) -> (u64, u64) {
        let sum = |classes: std::ops::Range<usize>| {
            self.by_route.iter().flat_map(|route| &route.by_class[classes.clone()]).map(Counter::get).sum()
        };
        (sum(0..3), sum(3..CLASSES.len()))
    }

    /// The metrics of each route with its labels.
    fn labelled(&self) -> impl Iterator<Item = ([(&'static str, &str); 2], &RouteMetrics)> {
        self.table.routes().zip(&self.by_route).map(|(route, metrics)| {
            ([("route", self.table.template(route)), ("method", EndpointTable::method(route))], metrics)
        })
    }
}

struct RequestCollector(Arc<RequestMetrics>);

impl fmt::Debug for RequestCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RequestCollector")
    }
}

impl Collector for RequestCollector {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let mut writer = Writer(encoder);
        let requests = self.0.labelled().flat_map(|([route, method], metrics)| {
            let classes = CLASSES.iter().zip(&metrics.by_class).filter(|(_, count)| count.get() > 0);
            classes.map(move |(class, count)| ([route, method, ("status", *class)], count.get()))
        });
        writer.counters("http_requests", "Responses, by route, method and class of status.", requests)?;
        let durations: Vec<([(&str, &str); 2], Counts)> = self
            .0
            .labelled()
            .map(|(labels, metrics)| (labels, metrics.durations.counts()))
            .filter(|(_, counts)| counts.counts.iter().any(|count| *count > 0))
            .collect();
        writer.histograms(
            "http_request_duration",
            "Time from a request's head to its response's, by route and method, without long polls that waited.",
            Some(Unit::Seconds),
            NS_PER_SECOND,
            durations.iter().map(|(labels, counts)| (*labels, counts)),
        )
    }
}
