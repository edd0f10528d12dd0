//! A node's metrics. Frequent events update atomics. All other values are read when a client asks for them.

mod encode;
mod member;
mod services;
mod tenants;
mod tokens;

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use crate::node::Node;

pub use encode::{NS_PER_SECOND, Writer};

/// Cheap to clone. Clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    pub(crate) watch: WatchMetrics,
    pub(crate) answers: AnswerMetrics,
    pub(crate) readers: ReaderMetrics,
    pub(crate) checks: CheckMetrics,
    pub(crate) alerts: AlertMetrics,
    pub(crate) backups: BackupMetrics,
    pub(crate) embeddings: EmbeddingMetrics,
    pub(crate) search: SearchMetrics,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SearchMetrics {
    pub(crate) bytes: Gauge,
    pub(crate) dropped: Counter,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct WatchMetrics {
    pub(crate) watchers: Gauge,
    pub(crate) feeds: Gauge,
    pub(crate) events: Counter,
    pub(crate) refused: Counter,
    pub(crate) resyncs: Counter,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AnswerMetrics {
    pub(crate) encoded: Counter,
    pub(crate) shared: Counter,
    pub(crate) shared_pages: Counter,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReaderMetrics {
    pub(crate) threads: Gauge,
    pub(crate) cpu_seconds: Counter<f64, AtomicU64>,
    pub(crate) waiting: Gauge,
    pub(crate) refused: Counter,
    pub(crate) abandoned: Counter,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CheckMetrics {
    pub(crate) checks: Family<CheckLabels, Counter>,
    pub(crate) targets: Gauge,
    pub(crate) in_work: Gauge,
    pub(crate) late: Counter,
    pub(crate) refused: Counter,
    pub(crate) verdicts: Counter,
    pub(crate) contradicted: Gauge,
    pub(crate) without_result: Gauge,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct CheckLabels {
    pub(crate) kind: &'static str,
    pub(crate) result: &'static str,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AlertMetrics {
    pub(crate) targets: Gauge,
    pub(crate) waiting: Gauge,
    pub(crate) failing: Gauge,
    pub(crate) sent: Counter,
    pub(crate) failures: Counter,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BackupMetrics {
    pub(crate) made: Counter,
    pub(crate) failures: Counter,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct EmbeddingMetrics {
    pub(crate) missing: Gauge,
    pub(crate) vectors: Gauge,
    pub(crate) failing: Gauge,
    pub(crate) failures: Counter,
    pub(crate) fallbacks: Counter,
}

impl Node {
    /// Registers all metrics of the node. Those that name other tenants than `default` appear only while their readers
    /// need a token.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let Counters { watch, answers, readers, checks, alerts, backups, embeddings, search } =
            self.counters().clone();
        let WatchMetrics { watchers, feeds, events, refused, resyncs } = watch;
        registry.register(
            "watchers",
            "Watchers: streams, waiting long polls, WebSocket connections and their subscriptions",
            watchers,
        );
        registry.register("watch_feeds", "Distinct queries of the watchers", feeds);
        registry.register("watch_events", "Changes encoded for watchers, once for all that share them", events);
        registry.register("watchers_refused", "Watchers refused because of a limit", refused);
        registry.register("watch_resyncs", "Watchers that the node cut off because they were too slow", resyncs);
        let AnswerMetrics { encoded, shared, shared_pages } = answers;
        registry.register(
            "answers_encoded",
            "Whole lists encoded, and short answers prepared, once for all clients that share them",
            encoded,
        );
        registry.register(
            "answers_shared",
            "Lists and short answers that clients got without another encoding or search",
            shared,
        );
        registry.register(
            "pages_shared",
            "Lookups answered with the page that another client had just got",
            shared_pages,
        );
        let ReaderMetrics { threads, cpu_seconds, waiting, refused, abandoned } = readers;
        registry.register("reader_threads", "Threads that long reads may use", threads);
        registry.register_with_unit(
            "reader_cpu",
            "CPU time of long reads on their threads",
            Unit::Seconds,
            cpu_seconds,
        );
        registry.register("readers_waiting", "Long reads that run or wait for their turn", waiting);
        registry.register("readers_refused", "Long reads refused because they waited or ran too long", refused);
        registry.register("readers_abandoned", "Long reads dropped because their client had left", abandoned);
        let CheckMetrics { checks, targets, in_work, late, refused, verdicts, contradicted, without_result } = checks;
        registry.register("checks", "Checks by this node, by kind and result", checks);
        registry.register("check_targets", "Instances that this node checks: its share", targets);
        registry.register("checks_in_work", "Checks in progress", in_work);
        registry.register("checks_late", "Checks that began more than a second late", late);
        registry.register(
            "check_targets_refused",
            "How often this node did not accept an instance because it checks too many already",
            refused,
        );
        registry.register("check_verdicts", "Changes of a verdict that this node wrote to the log", verdicts);
        registry.register(
            "checks_contradicted",
            "Checks that keep getting answers only at other nodes",
            contradicted,
        );
        registry.register(
            "checks_without_result",
            "Checks that are a minute overdue, or have no room",
            without_result,
        );
        let AlertMetrics { targets, waiting, failing, sent, failures } = alerts;
        registry.register("alert_targets", "At the leader: alert targets of all tenants", targets);
        registry.register("alerts_waiting", "At the leader: alerts that wait for a target", waiting);
        registry.register("alert_targets_failing", "At the leader: targets whose last request failed", failing);
        registry.register("alerts_sent", "Alerts that targets accepted, without repetitions", sent);
        registry.register("alert_failures", "Failed requests to targets. The leader repeats them", failures);
        let BackupMetrics { made, failures } = backups;
        registry.register("backups", "Backups that this node made by itself and verified", made);
        registry.register("backup_failures", "Backups that this node could not complete", failures);
        let EmbeddingMetrics { missing, vectors, failing, failures, fallbacks } = embeddings;
        registry.register("embeddings_missing", "Distinct texts of instances that have no vector", missing);
        registry.register("embeddings_cached", "Distinct texts of instances that have a vector", vectors);
        registry.register("embeddings_failing", "1 while searches do not ask the embeddings endpoint", failing);
        registry.register("embeddings_failures", "Failed attempts to get vectors from the endpoint", failures);
        registry.register("embeddings_fallbacks", "Searches by words because the task got no vector", fallbacks);
        let SearchMetrics { bytes, dropped } = search;
        registry.register_with_unit("search_index", "Memory of all tenants' search indexes", Unit::Bytes, bytes);
        registry.register("search_indexes_dropped", "Search indexes dropped because all were too large", dropped);
        registry.register_collector(Box::new(services::Collected(self.clone())));
        registry.register_collector(Box::new(tenants::Collected(self.clone())));
        registry.register_collector(Box::new(tokens::Collected(self.clone())));
        registry.register_collector(Box::new(member::Collected(self.clone())));
    }
}
