//! Builds the indexes of catalogs, and keeps them current while clients use them.

use std::time::{Duration, Instant};

use rollcall_registry::{Revision, State, TenantId, Viewer};
use rollcall_replica::Replica;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use super::CatalogSource;
use super::index::{Index, READ_MAX};
use crate::caller::Caller;
use crate::node::Node;
use crate::read::cache::BoundedCache;
use crate::read::history::{HistoryCursor, catch_up};
use crate::read::readers::{Share, WorkKind, behind_others, pause};

/// Each index looks at every change. Their memory needs no limit, because each has only the instances of its tenant.
const INDEXES_MAX: usize = 256;

/// Mirrors of a catalog ask about once an hour.
const IDLE_MAX: Duration = Duration::from_secs(2 * 60 * 60);

/// A request reads at most the changes of this time, and an index keeps no removed instance alive for longer.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

static UPDATES: WorkKind = WorkKind::new();

/// The indexes by tenant and source.
pub(crate) struct Catalogs(BoundedCache<(TenantId, &'static str), AsyncMutex<Option<Index>>>);

impl Default for Catalogs {
    fn default() -> Self {
        Self(BoundedCache::new(INDEXES_MAX))
    }
}

impl Node {
    /// The index with all changes that this node had applied at the call, and its revision. Safe to cancel.
    pub(super) async fn current_index(
        &self,
        by: &Caller,
        source: &CatalogSource,
    ) -> (OwnedMutexGuard<Option<Index>>, Revision) {
        let shared = self.catalogs().0.get_or_insert((by.tenant.clone(), source.name), |_| AsyncMutex::default());
        let mut index = behind_others(shared.lock_owned()).await;
        if let Some(index) = &mut *index {
            index.used_at = Instant::now();
        }
        loop {
            if let Some(revision) = update(&mut index, &self.running(by).replica).await {
                return (index, revision);
            }
            *index = self.build_index(by, source).await;
        }
    }

    /// None if the ranking changed meanwhile.
    async fn build_index(&self, by: &Caller, source: &CatalogSource) -> Option<Index> {
        self.counters().answers.encoded.inc();
        let by = &Caller { viewer: Viewer::All, ..by.clone() };
        let (search, epoch) = (by.search(source.filter.clone()), self.read(by, |view| view.epoch()));
        let (found, revision) = self.find_all(by, search.clone(), usize::MAX, |_| true).await?;
        let scanned = HistoryCursor { epoch, revision };
        let mut index = self.read(by, |view| Index::new(view.state, source.clone(), search.query, scanned));
        for part in found.chunks(READ_MAX) {
            self.read(by, |view| {
                part.iter().for_each(|found| index.add(view.state, &found.instance));
                index.has_ranking_of(view.state).then_some(())
            })?;
            pause().await;
        }
        Some(index)
    }

    /// Runs until the node shuts down.
    pub(crate) async fn keep_catalogs(self, replica: Replica) {
        while self.draining().run_until_cancelled(tokio::time::sleep(UPDATE_INTERVAL)).await.is_some() {
            let (indexes, replica) = (self.catalogs().0.values(), replica.clone());
            let updates = async move {
                for index in indexes {
                    // A caller that holds an index has just updated it.
                    if let Ok(mut index) = index.try_lock_owned() {
                        index.take_if(|index| index.used_at.elapsed() > IDLE_MAX);
                        update(&mut index, &replica).await;
                    }
                    pause().await;
                }
            };
            self.run_stream(&UPDATES, &Share::default(), Box::pin(updates)).await;
        }
    }
}

/// Returns the index's new revision. Drops an index that cannot follow the history.
async fn update(kept: &mut Option<Index>, replica: &Replica) -> Option<Revision> {
    let (index, registry) = (kept.as_mut()?, replica.registry());
    let needed = registry.read(State::revision).max(index.scanned_at);
    if !catch_up(needed, || (registry.read(|state| index.advance(state)), index.cursor.revision)).await {
        *kept = None;
        return None;
    }
    index.prune(registry.read(|state| index.oldest_known(state)));
    Some(index.cursor.revision)
}
