//! What a resolver remembers, and what it forgets for lack of room.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// A host that was not asked for so long may well have moved unnoticed.
pub(crate) const UNUSED_MAX: Duration = Duration::from_secs(600);

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// What the resolver knows about one host.
#[derive(Debug, Default)]
pub(crate) struct HostState {
    /// The latest addresses that a name server returned, with port 0. Empty before the first success.
    pub(crate) addresses: Arc<[SocketAddr]>,
    /// Whether a name server has said since that the name has no address.
    pub(crate) is_gone: bool,
    /// When the latest lookup ended.
    pub(crate) ended_at: Option<Instant>,
    /// How long it took, with the wait for its turn.
    pub(crate) took: Duration,
    /// Why it found no address.
    pub(crate) error: Option<Arc<io::Error>>,
    /// Set while a lookup runs or waits for its turn.
    pub(crate) asked_at: Option<Instant>,
    pub(crate) awaits_turn: bool,
}

impl HostState {
    pub(crate) fn ended_within(&self, time: Duration) -> bool {
        self.ended_at.is_some_and(|at| at.elapsed() < time)
    }

    pub(crate) fn end(&mut self, found: io::Result<Vec<SocketAddr>>) {
        self.ended_at = Some(Instant::now());
        self.took = self.asked_at.map_or(Duration::ZERO, |at| at.elapsed());
        let error = match found {
            Ok(found) if found.is_empty() => io::Error::new(io::ErrorKind::NotFound, "the name has no address"),
            Ok(found) => {
                (self.addresses, self.is_gone, self.error) = (found.into(), false, None);
                return;
            }
            Err(error) => error,
        };
        self.is_gone |= error.kind() == io::ErrorKind::NotFound;
        self.error = Some(Arc::new(error));
    }
}

pub(crate) struct Host {
    pub(crate) state: watch::Sender<HostState>,
    /// A lookup waits for its turn only while the state has a receiver. This one lasts until the host is forgotten.
    pub(crate) interest: Option<watch::Receiver<HostState>>,
    used_at: Instant,
}

/// Tenants share no entry, because a remembered answer would tell one of another's host names (P10).
pub(crate) struct Hosts {
    by_tenant: HashMap<Box<str>, HashMap<Box<str>, Host>>,
    count: usize,
    max: usize,
    swept_at: Instant,
}

impl Hosts {
    pub(crate) fn new(max: usize) -> Self {
        Self { by_tenant: HashMap::new(), count: 0, max, swept_at: Instant::now() }
    }

    pub(crate) fn get(&self, tenant: &str, host: &str) -> Option<&Host> {
        self.by_tenant.get(tenant)?.get(host)
    }

    pub(crate) fn entry(&mut self, tenant: &str, host: &str) -> &mut Host {
        if self.get(tenant, host).is_none() {
            if self.count >= self.max {
                self.evict();
            }
            self.count += 1;
        }
        let used_at = Instant::now();
        let entry = self.by_tenant.entry(tenant.into()).or_default().entry(host.into());
        let new = || Host { state: watch::Sender::default(), interest: None, used_at };
        entry.and_modify(|host| host.used_at = used_at).or_insert_with(new)
    }

    /// The tenant with the most hosts loses one.
    fn evict(&mut self) {
        if let Some(hosts) = self.by_tenant.values_mut().max_by_key(|hosts| hosts.len())
            && hosts.extract_if(|_, _| true).next().is_some()
        {
            self.count -= 1;
        }
    }

    pub(crate) fn forget_unused(&mut self) {
        let now = Instant::now();
        if now < self.swept_at + SWEEP_INTERVAL {
            return;
        }
        self.by_tenant.retain(|_, hosts| {
            hosts.retain(|_, host| now < host.used_at + UNUSED_MAX);
            hosts.shrink_to(2 * hosts.len());
            !hosts.is_empty()
        });
        (self.count, self.swept_at) = (self.by_tenant.values().map(HashMap::len).sum(), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p11_tenant_with_ever_new_names_evicts_only_its_own() {
        let mut hosts = Hosts::new(10);
        hosts.entry("a", "db");
        for number in 0..100 {
            hosts.entry("b", &format!("host-{number}"));
        }
        assert_eq!(["a", "b"].map(|tenant| hosts.by_tenant[tenant].len()), [1, 9]);
    }
}
