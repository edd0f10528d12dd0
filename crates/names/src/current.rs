//! Lookups for callers that judge a host by its name, as health checks do.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout_at;

use crate::hosts::HostState;
use crate::{Resolver, SLOW, STALE_AFTER};

/// With the final dot. DNS allows no more.
const NAME_BYTES_MAX: usize = 254;

/// For so long, a late "no such name" serves further callers. The name may be created at any time.
pub const GONE_FOR: Duration = Duration::from_secs(15);

/// What is known of a name.
#[derive(Clone, Debug)]
pub enum Resolution {
    /// A name server has just returned these addresses, with port 0.
    Current(Arc<[SocketAddr]>),
    /// No name server has answered in time. This was their last answer.
    Remembered(Arc<[SocketAddr]>),
    NoSuchName,
    /// With the error of the lookup, if it has ended. SERVFAIL and REFUSED say no more than silence.
    Unknown(Option<Arc<io::Error>>),
}

impl Resolver {
    /// Asks the name servers anew, and waits up to `patience`. It waits less if their answer would come too late anyway.
    ///
    /// A new lookup awaits `turn`, and holds its result until it ends. So the caller limits the lookups in progress.
    /// The argument of `turn` says that the last lookup of this host was slow.
    ///
    /// This forgets unused hosts. Do not call it on a resolver that also serves [`Self::lookup`].
    pub async fn resolve_for<T: Send, F: Future<Output = Option<T>> + Send + 'static>(
        &self,
        tenant: &str,
        host: &str,
        patience: Duration,
        turn: impl FnOnce(bool) -> F,
    ) -> Resolution {
        if host.len() > NAME_BYTES_MAX {
            return Resolution::NoSuchName;
        }
        let sender = {
            let mut hosts = self.0.hosts.lock();
            hosts.forget_unused();
            let host = hosts.entry(tenant, host);
            // Each host keeps its place in the queue, so that slow name servers get to all of them.
            host.interest = Some(host.state.subscribe());
            host.state.clone()
        };
        let took = sender.borrow().took;
        let mut state = self.start(sender, host, Duration::ZERO, turn(took >= SLOW));
        let asked_at = state.borrow().asked_at;
        let wait = if took < patience { patience } else { patience.min(STALE_AFTER) };
        // Turns are scarce only while lookups hang. Callers that all waited then would hold up other work.
        if let Some(at) = asked_at
            && timeout_at(at + wait.min(SLOW), state.wait_for(|state| !state.awaits_turn)).await.is_ok()
        {
            let _ = timeout_at(at + wait, state.wait_for(|state| state.asked_at != asked_at)).await;
        }
        let state = state.borrow();
        state.resolution(asked_at.is_none() || state.asked_at != asked_at)
    }
}

impl HostState {
    fn resolution(&self, has_ended: bool) -> Resolution {
        match &self.error {
            Some(error) if error.kind() == ErrorKind::NotFound && self.ended_within(GONE_FOR) => {
                Resolution::NoSuchName
            }
            error if self.is_gone || self.addresses.is_empty() => {
                Resolution::Unknown(error.clone().filter(|_| has_ended))
            }
            None if has_ended => Resolution::Current(self.addresses.clone()),
            _ => Resolution::Remembered(self.addresses.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use parking_lot::Mutex;
    use tokio::sync::Semaphore;
    use tokio::time::Instant;

    use super::*;
    use crate::hosts::UNUSED_MAX;

    /// After how many milliseconds the servers answer, and the last byte of the address.
    type Behavior = (u64, Result<u8, ErrorKind>);

    const SERVFAIL: Behavior = (0, Err(ErrorKind::Other));

    struct Servers {
        resolver: Resolver,
        behavior: Arc<Mutex<Behavior>>,
        turns: Arc<Semaphore>,
    }

    async fn wait_for(ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    impl Servers {
        fn new() -> Self {
            let behavior = Arc::new(Mutex::new(SERVFAIL));
            let shared = behavior.clone();
            let resolver = Resolver::with_lookup(move |_| {
                let (ms, answer) = *shared.lock();
                async move {
                    wait_for(ms).await;
                    Ok(vec![([192, 0, 2, answer?], 0).into()])
                }
            });
            Self { resolver: resolver.with_room_for(10_000), behavior, turns: Arc::new(Semaphore::new(64)) }
        }

        async fn ask(&self, tenant: &str, host: &str, behavior: Behavior) -> String {
            *self.behavior.lock() = behavior;
            let (started_at, turns) = (Instant::now(), self.turns.clone());
            let turn = |_| async { turns.acquire_owned().await.ok() };
            let found = match self.resolver.resolve_for(tenant, host, Duration::from_secs(3), turn).await {
                Resolution::Current(found) => found[0].ip().to_string(),
                Resolution::Remembered(found) => format!("remembered {}", found[0].ip()),
                Resolution::NoSuchName => "gone".to_owned(),
                Resolution::Unknown(_) => "unknown".to_owned(),
            };
            format!("{found} after {} ms", started_at.elapsed().as_millis())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_answer_changes_what_is_known_of_a_name() {
        let (servers, gone) = (Servers::new(), Err(ErrorKind::NotFound));
        for (pause_ms, behavior, expected) in [
            (0, SERVFAIL, "unknown after 0 ms"),
            (0, (0, Ok(1)), "192.0.2.1 after 0 ms"),
            (0, (2_000, Ok(2)), "192.0.2.2 after 2000 ms"),
            (0, SERVFAIL, "remembered 192.0.2.2 after 0 ms"),
            (0, (5_000, Ok(3)), "remembered 192.0.2.2 after 3000 ms"),
            (10_000, (5_000, gone), "remembered 192.0.2.3 after 200 ms"),
            (10_000, (5_000, gone), "gone after 200 ms"),
            (60_000, (5_000, gone), "unknown after 200 ms"),
            (10_000, SERVFAIL, "unknown after 0 ms"),
            (0, (0, Ok(4)), "192.0.2.4 after 0 ms"),
            (UNUSED_MAX.as_millis() as u64, SERVFAIL, "unknown after 0 ms"),
        ] {
            wait_for(pause_ms).await;
            assert_eq!(servers.ask("a", "db", behavior).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn p10_tenant_gets_no_address_that_another_has_asked_for() {
        let servers = Servers::new();
        servers.ask("a", "db", (0, Ok(1))).await;
        assert_eq!(servers.ask("b", "db", SERVFAIL).await, "unknown after 0 ms");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_servers_get_to_thousands_of_hosts_and_few_callers_wait() {
        let (servers, hosts) = (Servers::new(), Vec::from_iter((0..3_200).map(|number| format!("host-{number}"))));
        let count = async |expected: &str| {
            let found = join_all(hosts.iter().map(|host| servers.ask("a", host, (5_000, Ok(1))))).await;
            found.iter().filter(|found| *found == expected).count()
        };
        assert_eq!(count("unknown after 900 ms").await, hosts.len() - 64);
        wait_for(250_000).await;
        assert_eq!(count("remembered 192.0.2.1 after 200 ms").await, hosts.len());
    }
}
