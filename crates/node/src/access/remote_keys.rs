//! A key set behind a URL. Each node fetches it in the background, and stores it in the registry for all nodes.
//!
//! A node fetches early if no key fits a token, but at most every few seconds, however many such tokens arrive. While
//! the server is unavailable, the node uses the last set. It cannot judge a token whose key is not in that set. If the
//! server returns a set without keys, the previous keys become invalid.
//!
//! The registry decides which fetch is the latest. Until it has, as without a quorum, a node uses its own.

use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::state::{FetchedKeys, KeyFetch, KeyOrigin};
use rollcall_registry::{Command, State, WallTime};
use rollcall_replica::Replica;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::key_server::{FetchError, KeyServer};
use super::keys::{self, KeySet, SetError};
use super::token_tasks::COMMAND_TIMEOUT;
use crate::error::with_sources;

const FETCH_INTERVAL: Duration = Duration::from_secs(300);

/// The interval after a failed fetch.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Limits requests to the issuer, because clients can invent key names.
const DEMAND_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// How long after a demand requests still wait for its fetch. The fetch goes on without them.
const DEMAND_WAIT_MAX: Duration = Duration::from_secs(3);

const STORE_RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct RemoteKeySet {
    origin: KeyOrigin,
    server: KeyServer,
    known: watch::Sender<Known>,
}

#[derive(Default)]
struct Known {
    /// The keys in use.
    set: Arc<KeySet>,
    /// What the registry has.
    stored: Option<Arc<FetchedKeys>>,
    /// This node's last fetch, until the registry has judged it.
    unstored: Option<Arc<Fetch>>,
    /// Why the last fetch failed.
    failure: Option<String>,
    /// The numbers of the last fetch that a caller wants, that began, and that ended.
    wanted: u64,
    begun: u64,
    ended: u64,
    /// When a token last made the node fetch.
    demanded_at: Option<Instant>,
}

struct Fetch {
    jwks: String,
    began_at: Instant,
    /// As in [`KeyFetch`].
    after: Option<WallTime>,
    /// Whether another set was stored meanwhile, which may be newer. Then this one is not in use.
    is_contested: bool,
}

/// What the operator must know while fetches fail.
pub(super) struct FetchFailure {
    pub(super) cause: String,
    pub(super) has_keys: bool,
}

impl Known {
    fn stored_at(&self) -> Option<WallTime> {
        self.stored.as_ref().map(|stored| stored.began_at)
    }

    /// A fetch in progress may have missed a new key. But the first one is what a new issuer waits for.
    fn want_fetch(&mut self) {
        self.wanted = if self.ended == 0 { 1 } else { self.begun + 1 };
    }

    /// Whether the keys in use are no older than the wanted fetch, or that has failed.
    fn has_result(&self) -> bool {
        self.ended >= self.wanted && !self.unstored.as_ref().is_some_and(|fetch| fetch.is_contested)
    }

    fn use_stored(&mut self) {
        if let Some(stored) = self.stored.as_ref().filter(|_| self.unstored.as_ref().is_none_or(|it| it.is_contested))
        {
            self.set = Arc::new(keys::parse(&stored.jwks).unwrap_or_default());
        }
    }
}

impl RemoteKeySet {
    pub(super) fn new(origin: KeyOrigin, server: KeyServer) -> Arc<Self> {
        Arc::new(Self { origin, server, known: watch::Sender::default() })
    }

    pub(super) fn origin(&self) -> &KeyOrigin {
        &self.origin
    }

    pub(super) fn current(&self) -> Arc<KeySet> {
        self.known.borrow().set.clone()
    }

    pub(super) fn failure(&self) -> Option<FetchFailure> {
        let known = self.known.borrow();
        known.failure.clone().map(|cause| FetchFailure { cause, has_keys: !known.set.is_empty() })
    }

    /// For a token that the set `tried` did not verify. Waits a short time for another set, or for the issuer's answer.
    pub(super) async fn after(&self, tried: &Arc<KeySet>) -> Later {
        let mut demanded_at = Instant::now();
        self.known.send_if_modified(|known| {
            let recent = known.demanded_at.filter(|at| at.elapsed() < DEMAND_INTERVAL_MIN);
            demanded_at = *known.demanded_at.insert(recent.unwrap_or(demanded_at));
            if recent.is_none() {
                known.want_fetch();
            }
            recent.is_none()
        });
        let mut changes = self.known.subscribe();
        let news = changes.wait_for(|known| known.has_result() || !Arc::ptr_eq(&known.set, tried));
        match timeout_at(demanded_at + DEMAND_WAIT_MAX, news).await {
            Ok(Ok(known)) if !Arc::ptr_eq(&known.set, tried) => Later::Set(known.set.clone()),
            Ok(Ok(known)) if known.failure.is_none() => Later::Unchanged,
            _ => Later::Unknown,
        }
    }

    /// Fetches at once, for an administrator. Returns why that failed.
    pub(super) async fn fetch_now(&self, deadline: Instant) -> Option<String> {
        self.known.send_modify(Known::want_fetch);
        match timeout_at(deadline, self.known.subscribe().wait_for(Known::has_result)).await {
            Ok(Ok(known)) => known.failure.clone(),
            _ => Some("the issuer has not answered yet".to_owned()),
        }
    }

    /// Takes over the set of the registry.
    pub(super) fn follow(&self, replica: &Replica) {
        self.known.send_if_modified(|known| {
            let stored = replica.registry().read(|state| self.stored_in(state));
            let has_changed = stored != known.stored;
            if has_changed {
                known.stored = stored;
                known.use_stored();
            }
            has_changed
        });
    }

    fn stored_in(&self, state: &State) -> Option<Arc<FetchedKeys>> {
        state.fetched_keys(&self.origin).cloned()
    }

    /// Never ends.
    pub(super) async fn keep_fetching(&self) {
        loop {
            self.fetch().await;
            let interval = if self.failure().is_some() { RETRY_INTERVAL } else { FETCH_INTERVAL };
            drop(timeout(interval, self.known.subscribe().wait_for(|known| known.wanted > known.begun)).await);
        }
    }

    async fn fetch(&self) {
        self.known.send_modify(|known| known.begun += 1);
        let (after, began_at) = (self.known.borrow().stored_at(), Instant::now());
        let (fetched, error) =
            match self.server.fetch().await.map(|jwks| (keys::parse(&jwks), keys::public_part(&jwks))) {
                Ok((Ok(set), jwks)) => (Some((set, jwks)), None),
                Ok((Err(error @ SetError::Empty { .. }), jwks)) => (Some((KeySet::new(), jwks)), Some(error.into())),
                Ok((Err(error), _)) => (None, Some(FetchError::from(error))),
                Err(error) => (None, Some(error)),
            };
        self.known.send_modify(|known| {
            if let Some((set, jwks)) = fetched {
                let is_contested = known.stored_at() != after;
                known.unstored = Some(Arc::new(Fetch { jwks, began_at, after, is_contested }));
                known.set = Arc::new(set);
                known.use_stored();
            }
            let (url, keys, failure) =
                (self.server.shown_url(), known.set.len(), error.map(|error| with_sources(&error)));
            match &failure {
                _ if failure == known.failure => {}
                Some(error) => tracing::warn!(url, error, keys, "cannot fetch the key set for tokens"),
                None => tracing::info!(url, keys, "fetched the key set for tokens again"),
            }
            (known.failure, known.ended) = (failure, known.begun);
        });
    }

    /// Never ends. An unchanged set is stored too, so that a slower fetch of another node cannot undo it.
    pub(super) async fn keep_storing(&self, replica: &Replica) {
        let mut changes = self.known.subscribe();
        loop {
            let unstored = changes.borrow_and_update().unstored.clone();
            match unstored {
                Some(fetch) if self.store(&fetch, replica).await => self.known.send_modify(|known| {
                    known.unstored.take_if(|latest| Arc::ptr_eq(latest, &fetch));
                    known.stored = replica.registry().read(|state| self.stored_in(state));
                    known.use_stored();
                    // A jump of the leader's clock can make the newer fetch lose. The issuer knows which is right.
                    let winner = known.stored.as_ref().filter(|stored| Some(stored.began_at) != fetch.after);
                    if winner.is_some_and(|winner| *winner.jwks != fetch.jwks) {
                        known.want_fetch();
                    }
                }),
                Some(_) => sleep(STORE_RETRY_INTERVAL).await,
                None => drop(changes.changed().await),
            }
        }
    }

    /// Whether the registry has judged the fetch. It cannot without a leader.
    async fn store(&self, fetch: &Fetch, replica: &Replica) -> bool {
        // Only a node with a leader knows cluster time.
        if replica.is_leaderless() {
            return false;
        }
        let report = KeyFetch {
            origin: self.origin.clone(),
            jwks: fetch.jwks.as_str().into(),
            reported_at: replica.cluster_time(),
            age_ms: u64::try_from(fetch.began_at.elapsed().as_millis()).unwrap_or(u64::MAX),
            after: fetch.after,
        };
        replica.submit(Command::StoreKeys(report.into()), Instant::now() + COMMAND_TIMEOUT).await.is_ok()
    }
}

/// What follows a set that did not verify a token.
pub(super) enum Later {
    Set(Arc<KeySet>),
    /// The issuer has just shown that it has no other keys.
    Unchanged,
    Unknown,
}
