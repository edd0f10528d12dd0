//! Tells the operator of name servers that fail. Checks and peers go on with remembered addresses, so nothing else would.

use std::sync::Arc;
use std::time::Duration;

use rollcall_names::name_server_trouble;
use rollcall_net::Warning;
use rollcall_net::log_limit::LogLimiter;

use super::{Shared, ticks};

/// While lookups have trouble, each name server gets a few more queries in this time.
const INTERVAL: Duration = Duration::from_secs(2);

impl Shared {
    pub(super) async fn watch_name_servers(self: Arc<Self>) {
        let (mut ticks, log) = (ticks(INTERVAL), LogLimiter::default());
        loop {
            ticks.tick().await;
            let trouble = name_server_trouble().await;
            let is_new = std::mem::replace(&mut *self.name_servers.lock(), trouble.clone()) != trouble;
            if let Some(trouble) = trouble.filter(|_| is_new && log.admit(std::time::Instant::now()).is_some()) {
                tracing::warn!(%trouble, "the node uses the last known addresses of hosts");
            }
        }
    }

    pub(super) fn name_server_warning(&self) -> Option<Warning> {
        self.name_servers.lock().as_ref().map(|trouble| Warning { name: "name_servers", detail: trouble.to_string() })
    }
}
