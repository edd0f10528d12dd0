//! Which tenants have an index: those that search, or all if there is a model, whose vectors take long to fetch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{State, TenantId};
use rollcall_replica::Replica;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::follow::Follower;
use super::index::Index;
use crate::caller::Caller;
use crate::error::Error;
use crate::history::{HistoryCursor, Progress, READ_CHANGES_MAX};
use crate::node::Node;
use crate::read::Reader;
use crate::readers::{Share, WorkKind, pause, step_aside};

/// A tenant that searches once a day keeps its index.
const IDLE_MAX: Duration = Duration::from_secs(25 * 60 * 60);

/// A search reads at most the changes of this time.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// With a model, a new text counts as missing so soon.
const ROUND_INTERVAL: Duration = Duration::from_millis(5);

static UPDATES: WorkKind = WorkKind::new();

type Shared = Arc<AsyncMutex<Follower>>;

/// Each tenant's index, and when it was last used.
#[derive(Default)]
pub(crate) struct TextIndexes(Mutex<BTreeMap<TenantId, (Shared, Instant)>>);

impl Node {
    /// A tenant's searches take turns, which also bounds the memory of their candidates.
    pub(super) async fn lock_index(&self, by: &Caller) -> Result<OwnedMutexGuard<Follower>, Error> {
        let shared = self.index_of(&self.running(by).replica, &by.tenant);
        let patience = by.deadline.saturating_duration_since(Instant::now()) / 2;
        timeout(patience, shared.lock_owned()).await.map_err(|_| Error::Overloaded("searches by task"))
    }

    fn index_of(&self, replica: &Replica, tenant: &TenantId) -> Shared {
        let index = Index::new(self.config().documents, self.embeddings().cloned());
        let new = replica.read(|state| Follower::new(state, tenant.clone(), index));
        let (mut all, now) = (self.text_indexes().0.lock(), Instant::now());
        let (shared, used_at) = all.entry(tenant.clone()).or_insert_with(|| (Arc::new(new.into()), now));
        *used_at = now;
        shared.clone()
    }

    /// Runs until the node shuts down.
    pub(crate) async fn keep_text_indexes(self, replica: Replica) {
        let (mut applied, share) = (replica.registry().subscribe(), Share::default());
        let (node, changed) = (self.clone(), BTreeSet::new());
        let mut keeper = Keeper { node, replica, read: None, changed, sweep_at: Instant::now() };
        let rounds = async {
            loop {
                keeper = self.run_stream(&UPDATES, &share, Box::pin(keeper.round())).await;
                sleep(if self.embeddings().is_some() { ROUND_INTERVAL } else { SWEEP_INTERVAL }).await;
                let _ = timeout_at(keeper.sweep_at, applied.changed()).await;
            }
        };
        self.draining().run_until_cancelled(Box::pin(rounds)).await;
    }
}

/// Reads the history once for all tenants, so that the index of a quiet tenant need not.
struct Keeper {
    node: Node,
    replica: Replica,
    /// The part of the history that was read since the last sweep, and the tenants that it changed.
    read: Option<(HistoryCursor, HistoryCursor)>,
    changed: BTreeSet<TenantId>,
    sweep_at: Instant,
}

impl Keeper {
    async fn round(mut self) -> Self {
        let has_model = self.node.embeddings().is_some();
        if !has_model && self.node.text_indexes().0.lock().is_empty() {
            self.read = None;
            return self;
        }
        for tenant in self.read_history().await {
            if has_model && let Ok(mut follower) = self.node.index_of(&self.replica, &tenant).try_lock_owned() {
                self.update(&mut follower).await;
            }
            self.changed.insert(tenant);
            pause().await;
        }
        if Instant::now() >= self.sweep_at {
            self.sweep(has_model).await;
        }
        self
    }

    async fn update(&self, follower: &mut Follower) {
        follower.seek(&self.replica, None).await.expect("only an earlier revision can be forgotten");
    }

    /// The tenants with new changes, or all if the history does not tell.
    async fn read_history(&mut self) -> BTreeSet<TenantId> {
        let (mut tenants, needed) = (BTreeSet::new(), self.replica.read(State::revision));
        while let Some((_, cursor)) = &mut self.read {
            let progress = self.replica.read(|state| {
                cursor.advance(state, READ_CHANGES_MAX, |change| tenants.extend([change.instance().tenant.clone()]))
            });
            match progress {
                Progress::Lost => break,
                Progress::More if cursor.revision < needed => pause().await,
                Progress::More | Progress::CaughtUp => return tenants,
            }
        }
        let (end, mut all) = (self.replica.read(HistoryCursor::at_end), BTreeSet::new());
        self.read = Some((end, end));
        while let Some(next) = self.replica.read(|state| Some(state.tenant_lens_after(all.last()).next()?.0.clone()))
        {
            all.insert(next);
            pause().await;
        }
        all
    }

    /// Updates all indexes, and drops those that are empty or idle.
    async fn sweep(&mut self, has_model: bool) {
        let all = self.node.text_indexes().0.lock().clone();
        for (tenant, (shared, used_at)) in all {
            // A search that holds an index has just updated it.
            let Ok(mut follower) = shared.try_lock_owned() else { continue };
            if let Some((from, to)) = self.read.filter(|_| !self.changed.contains(&tenant)) {
                follower.skip(from, to);
            }
            self.update(&mut follower).await;
            if follower.index.is_empty() || !has_model && used_at.elapsed() > IDLE_MAX {
                step_aside().await;
                self.node.text_indexes().0.lock().remove(&tenant);
            }
            drop(follower);
            pause().await;
        }
        self.changed.clear();
        self.read = self.read.map(|(_, to)| (to, to));
        self.sweep_at = Instant::now() + SWEEP_INTERVAL;
    }
}
