//! When the next token ends that clients use. Its instances then expire together, although their programs work.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::Unit;
use rollcall_api::TOKEN_IN_USE_MS;
use rollcall_registry::AccessToken;

use super::encode::Writer;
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
        let is_in_use = |token: &&AccessToken| {
            !token.is_over(now) && token.use_noted_at.is_some_and(|at| at.ms_until(now) < TOKEN_IN_USE_MS)
        };
        let first_end = running
            .replica
            .read(|state| state.access_tokens().filter(is_in_use).filter_map(|it| it.expires_at).min());
        let seconds = first_end.map(|end| ([], (wall().0 + now.ms_until(end)) as f64 / 1_000.0));
        let help = "When the first token ends that a client has used within a week, since the Unix epoch.";
        Writer(encoder).gauges("token_expiry_timestamp", help, Some(Unit::Seconds), seconds)
    }
}
