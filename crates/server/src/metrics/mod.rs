//! The metrics of a node as Prometheus text. Other modules register their metrics here.

mod description;
#[cfg(target_os = "linux")]
mod process;
mod tls;

use std::sync::{Arc, LazyLock, OnceLock};

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use rollcall_net::tls::Tls;

pub(crate) use description::Description;

/// The log belongs to the process, and outlives a node.
static LOG_LINES_DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);

/// For the program that writes the log.
pub fn count_dropped_log_lines(lines: u64) {
    LOG_LINES_DROPPED.inc_by(lines);
}

/// Collects all metrics of a node during its start.
#[derive(Default)]
pub(crate) struct Metrics(Registry);

impl Metrics {
    pub(crate) fn new(tls: Tls, description: Description) -> Self {
        let mut metrics = Self(Registry::default());
        #[cfg(target_os = "linux")]
        metrics.0.register_collector(Box::new(process::ProcessCollector));
        metrics.rollcall().register_collector(Box::new(tls::TlsCollector(tls)));
        metrics.rollcall().register_collector(Box::new(description));
        let help = "Lines that this node has dropped, because its log was not read in time";
        metrics.rollcall().register("log_lines_dropped", help, LOG_LINES_DROPPED.clone());
        metrics
    }

    /// The metrics whose names begin with `rollcall_`.
    pub(crate) fn rollcall(&mut self) -> &mut Registry {
        self.0.sub_registry_with_prefix("rollcall")
    }
}

/// Renders all metrics once they are published. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Exposition(Arc<OnceLock<Registry>>);

impl Exposition {
    /// Call this once.
    pub(crate) fn publish(&self, Metrics(registry): Metrics) {
        assert!(self.0.set(registry).is_ok(), "metrics were published twice");
    }

    /// The metrics in the OpenMetrics text format, which Prometheus reads. This reads files, so it blocks briefly.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        if let Some(registry) = self.0.get() {
            encode(&mut text, registry).expect("writing into memory does not fail");
        }
        text
    }
}

/// Converts OpenMetrics to the older format of Prometheus, which more programs read. That format declares a counter
/// by the name of its samples, and has neither units nor an end mark.
pub(crate) fn to_prometheus_text(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = None;
    for line in open_metrics.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' ')) {
            let name = if kind == "counter" { format!("{name}_total") } else { name.to_owned() };
            let help = help.take().map_or_else(String::new, |(_, help)| format!("# HELP {name} {help}\n"));
            text.extend([help.as_str(), "# TYPE ", name.as_str(), " ", kind, "\n"]);
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}
