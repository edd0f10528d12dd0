//! Which tenants have an index: those that search, or all if there is a model, whose vectors take long to fetch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{Change, Revision, State, TenantId};
use rollcall_replica::Replica;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout_at};

use super::follow::Follower;
use super::index::Index;
use super::room::Room;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::Reader;
use crate::read::history::{HistoryCursor, READ_CHANGES_MAX, catch_up};
use crate::read::readers::{Share, WorkKind, behind_others, pause, step_aside};

/// A tenant that searches once a day keeps its index.
const IDLE_MAX: Duration = Duration::from_secs(25 * 60 * 60);

/// A search reads at most the changes of this time.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// With a model, a new text counts as missing so soon.
const ROUND_INTERVAL: Duration = Duration::from_millis(5);

const NO_ROOM: &str = "words in its search indexes, and this tenant has more than its share: use filters instead of \
    a task, or register fewer or shorter descriptions";

static UPDATES: WorkKind = WorkKind::new();

type Shared = Arc<AsyncMutex<Follower>>;

#[derive(Default)]
pub(crate) struct TextIndexes(Mutex<Room<Shared>>);

impl Node {
    /// A tenant's searches take turns, which also bounds the memory of their candidates.
    pub(super) async fn lock_index(&self, by: &Caller) -> Result<OwnedMutexGuard<Follower>, Error> {
        let shared = self.index_of(&self.running(by).replica, &by.tenant).ok_or(Error::Overloaded(NO_ROOM))?;
        let turn = timeout_at(by.deadline, behind_others(shared.lock_owned())).await;
        turn.map_err(|_| Error::Overloaded("searches by task"))
    }

    /// [`Follower::seek`] within the node's limit. Fails if the node has dropped this index.
    pub(super) async fn seek_index(
        &self,
        follower: &mut OwnedMutexGuard<Follower>,
        replica: &Replica,
        at: Option<Revision>,
    ) -> Result<Revision, Error> {
        loop {
            // Before each part, because a search that is cancelled does not get to its end.
            self.make_room(follower, replica).await?;
            if let Some(revision) = follower.seek(replica, at).await? {
                return Ok(revision);
            }
            pause().await;
        }
    }

    async fn make_room(&self, follower: &OwnedMutexGuard<Follower>, replica: &Replica) -> Result<(), Error> {
        let (instances, metrics) = (replica.read(State::len), &self.counters().search);
        loop {
            let evicted = {
                let mut room = self.text_indexes().0.lock();
                if !is_kept(&room, follower) {
                    return Err(Error::Overloaded(NO_ROOM));
                }
                room.resize(&follower.tenant, follower.index.bytes());
                room.evict(instances, Instant::now())
            };
            let Some((tenant, kept)) = evicted else { return Ok(()) };
            metrics.dropped.inc();
            tracing::warn!(%tenant, bytes = kept.bytes, "the search indexes are too large, so the node dropped this one");
            // It takes long to free.
            step_aside().await;
            drop(kept);
        }
    }

    /// None if there is no room for it.
    fn index_of(&self, replica: &Replica, tenant: &TenantId) -> Option<Shared> {
        let index = Index::new(self.config().documents, self.embeddings().cloned());
        let new = replica.read(|state| Follower::new(state, tenant.clone(), index));
        self.text_indexes().0.lock().open(tenant, Instant::now(), || Arc::new(new.into())).cloned()
    }

    /// Runs until the node shuts down.
    pub(crate) async fn keep_text_indexes(self, replica: Replica) {
        let (mut applied, share) = (replica.registry().subscribe(), Share::default());
        let (node, changed) = (self.clone(), BTreeSet::new());
        let mut keeper = Keeper { node, replica, read: None, changed, sweep_at: Instant::now() };
        let rounds = async {
            loop {
                keeper = self.run_stream(&UPDATES, &share, Box::pin(keeper.round())).await;
                let bytes = self.text_indexes().0.lock().bytes();
                self.counters().search.bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
                sleep(if self.embeddings().is_some() { ROUND_INTERVAL } else { SWEEP_INTERVAL }).await;
                let _ = timeout_at(keeper.sweep_at, applied.changed()).await;
            }
        };
        self.draining().run_until_cancelled(Box::pin(rounds)).await;
    }
}

fn is_kept(room: &Room<Shared>, follower: &OwnedMutexGuard<Follower>) -> bool {
    room.kept().get(&follower.tenant).is_some_and(|kept| Arc::ptr_eq(&kept.index, OwnedMutexGuard::mutex(follower)))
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
        if !has_model && self.node.text_indexes().0.lock().kept().is_empty() {
            self.read = None;
            return self;
        }
        for tenant in self.read_history().await {
            if has_model
                && let Some(shared) = self.node.index_of(&self.replica, &tenant)
                && let Ok(mut follower) = shared.try_lock_owned()
            {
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

    async fn update(&self, follower: &mut OwnedMutexGuard<Follower>) {
        // This fails only if the index was dropped, which the log tells.
        let _ = self.node.seek_index(follower, &self.replica, None).await;
    }

    /// The tenants with new changes, or all if the history does not tell.
    async fn read_history(&mut self) -> BTreeSet<TenantId> {
        let (mut tenants, needed) = (BTreeSet::new(), self.replica.read(State::revision));
        if let Some((_, cursor)) = &mut self.read {
            let mut note = |change: &Change<'_>| tenants.extend([change.instance().tenant.clone()]);
            let step =
                || (self.replica.read(|state| cursor.advance(state, READ_CHANGES_MAX, &mut note)), cursor.revision);
            if catch_up(needed, step).await {
                return tenants;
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
        let room = &self.node.text_indexes().0;
        let tenants: Vec<_> = room.lock().kept().keys().cloned().collect();
        for tenant in tenants {
            let kept = room.lock().kept().get(&tenant).map(|kept| (kept.index.clone(), kept.used_at));
            let Some((shared, used_at)) = kept else { continue };
            // A search that holds an index has just updated it.
            let Ok(mut follower) = shared.try_lock_owned() else { continue };
            if let Some((from, to)) = self.read.filter(|_| !self.changed.contains(&tenant)) {
                follower.skip(from, to);
            }
            self.update(&mut follower).await;
            if follower.index.is_empty() || !has_model && used_at.elapsed() > IDLE_MAX {
                step_aside().await;
                let mut room = room.lock();
                // A search that waits for this index would take its removal for a lack of room.
                if is_kept(&room, &follower) && Arc::strong_count(OwnedMutexGuard::mutex(&follower)) == 2 {
                    room.remove(&tenant);
                }
            }
            drop(follower);
            pause().await;
        }
        self.changed.clear();
        self.read = self.read.map(|(_, to)| (to, to));
        self.sweep_at = Instant::now() + SWEEP_INTERVAL;
    }
}
