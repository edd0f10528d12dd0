//! Resolves host names and connects to the first address that answers.
//!
//! A slow or dead name server must not cut a connection to a host that is well. With the usual resolver settings, a
//! lookup takes five seconds if the first of two name servers is dead. That is longer than a connection may take. This
//! crate handles that in two ways:
//!
//! - A lookup goes on after its caller has given up, and the next caller gets its result.
//! - [`Resolver`] remembers the last addresses of a host, and returns them while name servers do not answer.
//!
//! The resolver still asks name servers for each connection, at most once in [`FRESH`], so it soon finds a host that
//! has moved. A remembered address may belong to another machine by now: callers must authenticate their peer. The
//! crate knows no wire protocol, and does not decide which addresses are allowed.
//!
//! [`Resolver::lookup`] is for callers that want to reach a host, so it keeps the addresses also of a name that has
//! vanished. [`Resolver::resolve_for`] is for callers that judge a host, and tells "no such name" from "no answer". Each
//! use has its own `Resolver`, so the names of tenants neither delay nor evict those of peers.
//!
//! Read in this order: `hosts`, this file, `current`, `system`, `servers`. `connect` tries the addresses of one host,
//! each with a head start over the next (RFC 8305).

mod connect;
mod current;
mod hosts;
mod servers;
mod system;

use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

pub use connect::{ATTEMPT_DELAY, connect_any};
pub use current::{GONE_FOR, Resolution};
use hosts::{HostState, Hosts};
pub use system::{NameServerTrouble, name_server_trouble};

/// A result this young is not looked up again: many connections that are made at once cause one lookup.
const FRESH: Duration = Duration::from_secs(1);

/// How long a caller waits for name servers if earlier addresses are known. A near name server takes some
/// milliseconds.
const STALE_AFTER: Duration = Duration::from_millis(200);

/// Just below the shortest time that the system's resolver waits for a silent name server.
const SLOW: Duration = Duration::from_millis(900);

/// Long enough for an operator to repeat a command.
const LATE_SUCCESS_LASTS: Duration = Duration::from_secs(60);

/// The hosts of [`Resolver::lookup`] belong to no tenant.
const NO_TENANT: &str = "";

/// Remembered hosts by default: far more than a cluster has nodes. Tenants can cause lookups of new names all the time.
const HOSTS_MAX: usize = 1_024;

/// Lookups that run at once. Each blocks a thread until the name servers answer, also after its caller has given up.
const LOOKUPS_MAX: usize = 64;

type LookupFn = Box<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync>;

/// Resolves host names and remembers the results. Cheap to clone; clones share what they remember.
#[derive(Clone)]
pub struct Resolver(Arc<Inner>);

struct Inner {
    lookup: LookupFn,
    turns: Arc<Semaphore>,
    hosts: Mutex<Hosts>,
}

/// Marks a lookup as running. If the lookup's runtime is shut down, dropping this guard lets the next caller start
/// another one.
struct LookupGuard(watch::Sender<HostState>);

impl Drop for LookupGuard {
    fn drop(&mut self) {
        self.0.send_modify(|state| (state.asked_at, state.awaits_turn) = (None, false));
    }
}

impl Default for Resolver {
    /// Asks the name servers that the machine is configured with.
    fn default() -> Self {
        Self::with_lookup(system::lookup)
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    /// Resolves names by a function, for tests and other sources. [`io::ErrorKind::NotFound`] means that the name does
    /// not exist.
    pub fn with_lookup<F>(lookup: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    {
        let lookup: LookupFn = Box::new(move |host| Box::pin(lookup(host)));
        let hosts = Mutex::new(Hosts::new(HOSTS_MAX));
        Self(Arc::new(Inner { lookup, turns: Arc::new(Semaphore::new(LOOKUPS_MAX)), hosts }))
    }

    /// Sets how many hosts a new resolver remembers. Each takes about 700 bytes.
    #[must_use]
    pub fn with_room_for(self, hosts: usize) -> Self {
        *self.0.hosts.lock() = Hosts::new(hosts);
        self
    }

    /// Starts a lookup whose result serves the next caller. Needs a runtime.
    pub fn prefetch(&self, host: &str) {
        if address(host).is_none() {
            self.refresh(host, FRESH);
        }
    }

    /// Returns the addresses of a host, with port 0: the name servers' current answer, or else their last one.
    ///
    /// # Errors
    /// If the host has never been found.
    pub async fn lookup(&self, host: &str) -> io::Result<Arc<[SocketAddr]>> {
        if let Some(address) = address(host) {
            return Ok(Arc::new([SocketAddr::new(address, 0)]));
        }
        let mut state = self.refresh(host, FRESH);
        let is_known = !state.borrow().addresses.is_empty();
        let ended = state.wait_for(|state| state.asked_at.is_none());
        // Also ends if the entry is evicted.
        if is_known {
            let _ = timeout(STALE_AFTER, ended).await;
        } else {
            let _ = ended.await;
        }
        let state = state.borrow();
        match &state.error {
            _ if !state.addresses.is_empty() => Ok(state.addresses.clone()),
            Some(error) => Err(io::Error::other(error.to_string())),
            None => Err(io::Error::other("the lookup was cancelled")),
        }
    }

    /// Checks that a new process, which remembers nothing, would find the host. A slow lookup goes on after its caller
    /// has given up, and its success counts for the next ones.
    ///
    /// # Errors
    /// If the lookup fails, also for a host that is remembered.
    pub async fn confirm(&self, host: &str) -> io::Result<()> {
        if address(host).is_some() {
            return Ok(());
        }
        let is_late_success =
            |state: &HostState| state.error.is_none() && state.took >= SLOW && state.ended_within(LATE_SUCCESS_LASTS);
        let mut state = self.refresh(host, Duration::ZERO);
        // Also ends if the entry is evicted.
        let _ = state.wait_for(|state| state.asked_at.is_none() || is_late_success(state)).await;
        state.borrow().error.as_ref().map_or(Ok(()), |error| Err(io::Error::other(error.to_string())))
    }

    fn refresh(&self, host: &str, fresh: Duration) -> watch::Receiver<HostState> {
        let (state, turns) = (self.0.hosts.lock().entry(NO_TENANT, host).state.clone(), self.0.turns.clone());
        self.start(state, host, fresh, async { turns.acquire_owned().await.ok() })
    }

    /// Starts a lookup, unless one is running or has ended within `fresh`.
    fn start<T: Send>(
        &self,
        state: watch::Sender<HostState>,
        host: &str,
        fresh: Duration,
        turn: impl Future<Output = Option<T>> + Send + 'static,
    ) -> watch::Receiver<HostState> {
        let starts = state.send_if_modified(|state| {
            let starts = state.asked_at.is_none() && !state.ended_within(fresh);
            if starts {
                (state.asked_at, state.awaits_turn) = (Some(Instant::now()), true);
            }
            starts
        });
        let receiver = state.subscribe();
        if starts {
            let (guard, lookup) = (LookupGuard(state), (self.0.lookup)(host.to_owned()));
            tokio::spawn(async move {
                let turn = tokio::select! {
                    biased;
                    turn = turn => turn,
                    () = guard.0.closed() => None,
                };
                let Some(_turn) = turn else { return };
                guard.0.send_modify(|state| state.awaits_turn = false);
                let found = lookup.await;
                guard.0.send_modify(|state| state.end(found));
            });
        }
        receiver
    }
}

/// The address, if the host is given as one.
fn address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let found = resolver.lookup(name.as_str()).await?;
            Ok(Box::new(found.iter().copied().collect::<Vec<_>>().into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::mpsc;
    use tokio::time::advance;

    use super::*;

    const HOST: &str = "node-1.example";

    impl Resolver {
        /// Whether the resolver has ever found this host. Always true for an IP address.
        fn is_known(&self, host: &str) -> bool {
            address(host).is_some()
                || self
                    .0
                    .hosts
                    .lock()
                    .get(NO_TENANT, host)
                    .is_some_and(|host| !host.state.borrow().addresses.is_empty())
        }
    }

    /// Name servers that give the answers that the test sends them.
    struct Servers {
        resolver: Resolver,
        asked: Arc<AtomicUsize>,
        answers: mpsc::UnboundedSender<Option<&'static str>>,
    }

    impl Servers {
        fn new() -> Self {
            let (answers, replies) = mpsc::unbounded_channel::<Option<&'static str>>();
            let (asked, replies) = (Arc::<AtomicUsize>::default(), Arc::new(tokio::sync::Mutex::new(replies)));
            let counted = asked.clone();
            let resolver = Resolver::with_lookup(move |host| {
                assert_eq!(host, HOST);
                counted.fetch_add(1, Ordering::Relaxed);
                let replies = replies.clone();
                async move {
                    let address = replies.lock().await.recv().await.expect("the test sends an answer");
                    let address = address.ok_or_else(|| io::Error::other("no server answers"))?;
                    Ok(vec![SocketAddr::new(address.parse().expect("an address"), 0)])
                }
            });
            Self { resolver, asked, answers }
        }

        fn respond(&self, address: Option<&'static str>) {
            self.answers.send(address).expect("a lookup is waiting");
        }

        fn asked(&self) -> usize {
            self.asked.load(Ordering::Relaxed)
        }

        async fn found(&self) -> Result<String, String> {
            let found = self.resolver.lookup(HOST).await;
            found.map(|found| found[0].ip().to_string()).map_err(|error| error.to_string())
        }
    }

    fn at(address: &str) -> Result<String, String> {
        Ok(address.to_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn lookup_that_outlives_its_caller_serves_the_next_caller() {
        let servers = Servers::new();
        for _ in 0..5 {
            assert!(!servers.resolver.is_known(HOST));
            assert!(timeout(Duration::from_secs(1), servers.found()).await.is_err());
        }
        servers.respond(Some("192.0.2.1"));
        assert_eq!(servers.found().await, at("192.0.2.1"));
        assert_eq!(servers.asked(), 1, "all callers shared one lookup");
        // The resolver asks again, but waits less than the first time.
        advance(FRESH).await;
        let started = Instant::now();
        assert_eq!(servers.found().await, at("192.0.2.1"));
        assert!((STALE_AFTER..STALE_AFTER * 2).contains(&started.elapsed()));
        servers.respond(Some("192.0.2.2"));
        assert_eq!(servers.found().await, at("192.0.2.2"));
        assert_eq!(servers.asked(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn resolver_follows_a_host_that_moves_and_keeps_its_address_when_servers_fail() {
        let servers = Servers::new();
        servers.respond(Some("192.0.2.1"));
        assert_eq!(servers.found().await, at("192.0.2.1"));
        assert_eq!(servers.found().await, at("192.0.2.1"));
        assert_eq!(servers.asked(), 1, "a fresh result is not looked up again");
        for answer in [Some("192.0.2.2"), None] {
            advance(FRESH).await;
            servers.respond(answer);
            assert_eq!(servers.found().await, at("192.0.2.2"));
        }
        assert_eq!(servers.asked(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_name_servers_confirm_a_host_but_memory_does_not() {
        let servers = Servers::new();
        let confirm = async || timeout(2 * SLOW, servers.resolver.confirm(HOST)).await.ok().map(|it| it.is_ok());
        for answer in [Some("192.0.2.1"), None, Some("192.0.2.1")] {
            servers.respond(answer);
            assert_eq!(confirm().await, Some(answer.is_some()));
        }
        assert_eq!(confirm().await, None);
        servers.respond(Some("192.0.2.1"));
        assert_eq!([confirm().await, confirm().await], [Some(true); 2]);
    }

    #[tokio::test]
    async fn lookup_fails_for_a_host_that_was_never_found() {
        let servers = Servers::new();
        servers.respond(None);
        assert_eq!(servers.found().await, Err("no server answers".to_owned()));
        assert!(!servers.resolver.is_known(HOST));
        for ip_address in ["192.0.2.7", "::1", "[::1]"] {
            assert!(servers.resolver.is_known(ip_address));
            assert_eq!(servers.resolver.lookup(ip_address).await.expect("it is an address").len(), 1);
        }
    }

    #[tokio::test]
    async fn resolver_remembers_a_bounded_number_of_names() {
        let resolver = Resolver::with_lookup(|_| async { Ok(vec![SocketAddr::from(([192, 0, 2, 1], 0))]) });
        for host in 0..HOSTS_MAX + 10 {
            resolver.lookup(&format!("{host}.example")).await.expect("it has an address");
        }
        let known = (0..HOSTS_MAX + 10).filter(|host| resolver.is_known(&format!("{host}.example")));
        assert_eq!(known.count(), HOSTS_MAX);
    }

    #[test]
    fn lookup_cancelled_with_its_runtime_does_not_block_the_next() {
        let servers = Servers::new();
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime().block_on(async { servers.resolver.prefetch(HOST) });
        servers.respond(Some("192.0.2.1"));
        assert_eq!(runtime().block_on(servers.found()), at("192.0.2.1"));
    }

    #[tokio::test]
    async fn p11_lookups_without_a_caller_do_not_pile_up() {
        let running = Arc::new(());
        let counted = Arc::downgrade(&running);
        let resolver = Resolver::with_lookup(move |_| {
            let running = counted.upgrade();
            async move {
                let _running = running;
                std::future::pending().await
            }
        });
        for number in 0..2 * LOOKUPS_MAX {
            resolver.prefetch(&format!("host-{number}"));
            tokio::task::yield_now().await;
        }
        assert_eq!(Arc::strong_count(&running) - 1, LOOKUPS_MAX);
    }
}
