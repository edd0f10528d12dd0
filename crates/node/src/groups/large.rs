//! Counts the instances of large tenants before a caller asks for the counts, and keeps them current. Otherwise the
//! first caller would wait until the node has read all instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::{Filter, State, Status, TenantId, Viewer};
use rollcall_replica::Replica;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Reader;
use super::kept::{KeptQuestions, KeptServices, READ_INSTANCES_MAX};
use crate::view::Search;

/// A smaller tenant is counted in some milliseconds, once a caller asks.
const INSTANCES_MIN: usize = READ_INSTANCES_MAX;

/// The size of all these counts. They take 20 MB, even if no caller ever asks for them. Tests have fewer services.
const SIZE_MAX: usize = if cfg!(test) { 20 } else { 1 << 16 };

/// So a caller waits at most for the changes of this time.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The node pauses this many times as long as an update took, so that requests get the processor.
const PAUSE_PER_UPDATE: u32 = 20;

/// The node reads changes for about this time, and then pauses for [`SLICE_PAUSE`]. Without these pauses, a mass expiry
/// would keep a core and the state busy for tens of milliseconds at a time, and other writes would wait. In tests it
/// pauses after each step.
const SLICE: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_micros(200) };

const SLICE_PAUSE: Duration = Duration::from_millis(1);

/// How many tenants to read under one lock.
const READ_TENANTS_MAX: usize = 1_000;

/// Updates the counts until the node shuts down. With `has_auth`, also those of clients that are no operators.
pub(crate) async fn keep_large_tenants(
    questions: Arc<KeptQuestions>,
    replica: Replica,
    has_auth: bool,
    draining: CancellationToken,
) {
    let viewers = if has_auth { vec![Viewer::All, Viewer::Unnamed] } else { vec![Viewer::All] };
    tokio::select! {
        () = draining.cancelled() => {}
        () = questions.update_repeatedly(&replica, &viewers) => unreachable!("the updates never end"),
    }
}

impl KeptQuestions {
    async fn update_repeatedly(&self, replica: &Replica, viewers: &[Viewer]) {
        // Subscribes before the first update, so that it misses no entry.
        let (mut applied, mut uncounted) = (replica.registry().subscribe(), BTreeMap::new());
        loop {
            let took = self.update_large(replica, viewers, &mut uncounted).await;
            tokio::time::sleep(PAUSE_MIN.max(PAUSE_PER_UPDATE * took)).await;
            // This fails only without a sender, and the replica has it.
            let _ = applied.changed().await;
        }
    }

    /// Reads the changes for the counts that the node has, a few at a time. A caller need not wait for the pauses: it
    /// reads the rest itself.
    async fn follow_large(&self, reader: &impl Reader) {
        let all: Vec<_> = self.large.lock().values().cloned().collect();
        let mut begun = Instant::now();
        for counts in all {
            while counts.step(reader).await {
                if begun.elapsed() >= SLICE {
                    tokio::time::sleep(SLICE_PAUSE).await;
                    begun = Instant::now();
                }
            }
        }
    }

    /// Counts what is new. `uncounted` has the tenants and viewers for which there is no room, with the size of their
    /// counts. These are counted when a caller asks. Returns how long the part without pauses took.
    pub(super) async fn update_large(
        &self,
        reader: &impl Reader,
        viewers: &[Viewer],
        uncounted: &mut BTreeMap<(TenantId, Viewer), usize>,
    ) -> Duration {
        self.follow_large(reader).await;
        let (begun, mut wanted, mut room) = (Instant::now(), BTreeSet::new(), SIZE_MAX);
        for tenant in large_tenants(reader).await {
            wanted.extend(viewers.iter().map(|viewer| (tenant.clone(), viewer.clone())));
        }
        uncounted.retain(|key, _| wanted.contains(key));
        self.large.lock().retain(|key, _| wanted.contains(key));
        for key in wanted {
            if uncounted.get(&key).is_some_and(|size| *size > room) {
                continue;
            }
            let (tenant, viewer) = key.clone();
            let all = Filter { statuses: Status::ALL.to_vec(), viewer, ..Filter::default() };
            let new = || Arc::new(KeptServices::new(Search::new(tenant, all)));
            let counts = self.large.lock().entry(key.clone()).or_insert_with(new).clone();
            // Without the earlier revisions that are kept for callers. They come and go with each reader of pages.
            let size = counts.current(reader).await.services.size();
            if size > room {
                self.large.lock().remove(&key);
                uncounted.insert(key, size);
            } else {
                room -= size;
                uncounted.remove(&key);
                counts.minutes(reader).await;
            }
        }
        begun.elapsed()
    }
}

async fn large_tenants(reader: &impl Reader) -> BTreeSet<TenantId> {
    let (mut large, mut last) = (BTreeSet::new(), None::<TenantId>);
    loop {
        last = reader.read(|state: &State| {
            let mut read = None;
            for (tenant, instances) in state.tenant_lens_after(last.as_ref()).take(READ_TENANTS_MAX) {
                if instances >= INSTANCES_MIN {
                    large.insert(tenant.clone());
                }
                read = Some(tenant);
            }
            read.cloned()
        });
        if last.is_none() {
            return large;
        }
        tokio::task::yield_now().await;
    }
}
