//! When the next token ends that clients use. Its instances then expire together, although their programs work.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::Unit;

use super::encode::Writer;
use crate::access::tokens_in_use;
use crate::node::Node;
use crate::read::Reader;
use crate::time::wall;

#[derive(Debug)]
pub(super) struct Collected(pub(super) Node);

impl Collector for Collected {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        // A node that has not caught up would report the past (P14).
        let Ok(running) = self.0.check_caught_up().and(self.0.try_running()) else { return Ok(()) };
        let now = running.replica.cluster_time();
        let in_use = tokens_in_use(&running.replica);
        let first_end =
            running.replica.read(|state| in_use.iter().filter_map(|id| state.access_token(*id)?.expires_at).min());
        let seconds = first_end.map(|end| ([], (wall().0 + now.ms_until(end)) as f64 / 1_000.0));
        let help = "When the first token ends that clients still use, since the Unix epoch.";
        Writer(encoder).gauges("token_expiry_timestamp", help, Some(Unit::Seconds), seconds)
    }
}
