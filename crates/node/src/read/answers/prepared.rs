//! What protocols prepare for short answers to questions that clients repeat, such as the addresses of a service.
//!
//! It takes longer to find the instances and to read their URLs than to write such an answer. So the node keeps what a
//! protocol made of them, until a match changes. The registry's history tells whether one did.
//!
//! Only callers without a token share these answers, because all of them may see the same instances.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use rollcall_registry::{ClusterTime, Epoch, Filter, Revision, State, TenantId, Viewer};
use rollcall_replica::Replica;

use crate::access::Identity;
use crate::admin::quotas::RequestKind;
use crate::caller::Caller;
use crate::error::Error;
use crate::limits::PREPARED_BYTES_MAX;
use crate::node::{Node, Running};
use crate::read::history::{HistoryCursor, Progress};
use crate::read::view::Search;

/// What an entry takes besides its question and the answer: the filter, and the allocator's overhead.
const ENTRY_BYTES: usize = size_of::<KeptAnswer>() + 256;

/// The usual size of an entry, for an estimate.
const USUAL_BYTES: usize = 4_096;

/// After more changes, a new search is cheaper than to compare them with the filter.
pub(super) const CHANGES_READ_MAX: usize = 64;

/// How long the node uses one reading of the cluster's clock. Each reading takes longer than a short answer.
const CLOCK_AGE_MS_MAX: u64 = 10;

/// What a protocol made of the instances that a search found.
#[derive(Debug)]
pub struct Prepared<T> {
    pub answer: T,
    /// The memory that the answer takes.
    pub bytes: usize,
    /// The registry when the search ran.
    pub read_at: (Epoch, Revision),
    /// Until when the answer is right if no match changes. For answers that depend on the time left of a lease.
    pub until: ClusterTime,
}

pub(super) struct PreparedAnswers {
    by_question: Cache<Box<[u8]>, Arc<KeptAnswer>, EntryBytes>,
    /// The last reading. None before the first.
    clock: Mutex<Option<ClockReading>>,
}

struct KeptAnswer {
    answer: Arc<dyn Any + Send + Sync>,
    bytes: usize,
    tenant: TenantId,
    allowance: RequestKind,
    filter: Filter,
    epoch: Epoch,
    /// No match has changed from the search up to this revision.
    unchanged_up_to: AtomicU64,
    until: ClusterTime,
}

#[derive(Clone, Copy)]
struct ClockReading {
    read_at: Instant,
    /// Cluster time is not later than this while the reading is used. None if the node did not know the registry's
    /// state.
    latest: Option<ClusterTime>,
}

#[derive(Clone)]
struct EntryBytes;

impl Weighter<Box<[u8]>, Arc<KeptAnswer>> for EntryBytes {
    fn weight(&self, question: &Box<[u8]>, kept: &Arc<KeptAnswer>) -> u64 {
        (question.len() + kept.bytes + ENTRY_BYTES) as u64
    }
}

impl Default for PreparedAnswers {
    fn default() -> Self {
        let entries = PREPARED_BYTES_MAX / USUAL_BYTES;
        Self {
            by_question: Cache::with_weighter(entries, PREPARED_BYTES_MAX as u64, EntryBytes),
            clock: Mutex::default(),
        }
    }
}

impl PreparedAnswers {
    /// The latest that cluster time can be now. None if the node does not know the registry's state.
    fn latest_time(&self, replica: &Replica) -> Option<ClusterTime> {
        let mut clock = self.clock.lock();
        if let Some(reading) = *clock
            && reading.read_at.elapsed() < Duration::from_millis(CLOCK_AGE_MS_MAX)
        {
            return reading.latest;
        }
        let read_at = Instant::now();
        let latest = replica.has_caught_up().then(|| replica.cluster_time().plus_ms(CLOCK_AGE_MS_MAX));
        *clock = Some(ClockReading { read_at, latest });
        latest
    }
}

impl KeptAnswer {
    /// Whether no match has changed since the search. Also false if that would take long to find out.
    fn is_unchanged(&self, state: &State) -> bool {
        let known = Revision(self.unchanged_up_to.load(Ordering::Relaxed));
        let (mut cursor, mut has_changed) = (HistoryCursor { epoch: self.epoch, revision: known }, false);
        if cursor == HistoryCursor::at_end(state) {
            return true;
        }
        let progress =
            cursor.advance_matching(state, (&self.tenant, &self.filter), CHANGES_READ_MAX, |_| has_changed = true);
        if has_changed || progress != Progress::CaughtUp {
            return false;
        }
        self.unchanged_up_to.fetch_max(cursor.revision.0, Ordering::Relaxed);
        true
    }
}

impl Node {
    /// Returns what [`Self::keep_prepared`] kept for a question, if it is still right. The request then counts to the
    /// quota of its tenant. None if the protocol must admit the caller and search.
    ///
    /// For ports whose clients cannot send a token. An answer of another type counts as none.
    pub fn prepared<T: Send + Sync + 'static>(&self, question: &[u8]) -> Result<Option<Arc<T>>, Error> {
        let prepared = &self.answers().prepared;
        let Some(kept) = prepared.by_question.get(question) else { return Ok(None) };
        let Running { replica, quotas, .. } = self.try_running()?;
        let is_in_time = prepared.latest_time(replica).is_some_and(|latest| latest <= kept.until);
        // An answer from the time before `auth` may show more than such a client may see now.
        let is_for_such_clients = kept.allowance == self.allowance(&Identity::anonymous());
        if !is_in_time || !is_for_such_clients || !replica.registry().read(|state| kept.is_unchanged(state)) {
            prepared.by_question.remove(question);
            return Ok(None);
        }
        let Ok(answer) = kept.answer.clone().downcast::<T>() else { return Ok(None) };
        quotas.count_request(&kept.tenant, kept.allowance)?;
        self.counters().answers.shared.inc();
        Ok(Some(answer))
    }

    /// Keeps what a protocol prepared for a question. `question` must name everything else on which the answer
    /// depends, also the tenant. Does nothing if the caller may see more than others.
    pub fn keep_prepared<T: Send + Sync + 'static>(
        &self,
        by: &Caller,
        question: &[u8],
        search: Search,
        prepared: Prepared<T>,
    ) {
        let has_rights = by.principal().is_some() || matches!(by.viewer, Viewer::One { .. });
        // Other clusters' instances change without a revision of this cluster.
        if has_rights || search.is_federated() {
            return;
        }
        let Prepared { answer, bytes, read_at: (epoch, revision), until } = prepared;
        let kept = KeptAnswer {
            answer: Arc::new(answer),
            bytes,
            tenant: search.query.tenant,
            allowance: self.allowance(&by.identity),
            filter: search.query.filter,
            epoch,
            unchanged_up_to: AtomicU64::new(revision.0),
            until,
        };
        self.counters().answers.encoded.inc();
        self.answers().prepared.by_question.insert(question.into(), Arc::new(kept));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p11_prepared_answers_take_limited_memory() {
        let prepared = PreparedAnswers::default();
        for n in 0..5_000_u32 {
            let kept = KeptAnswer {
                answer: Arc::new(()),
                bytes: PREPARED_BYTES_MAX / 1_000,
                tenant: TenantId::parse("default").unwrap(),
                allowance: RequestKind::Other,
                filter: Filter::default(),
                epoch: Epoch(0),
                unchanged_up_to: AtomicU64::new(0),
                until: ClusterTime(0),
            };
            prepared.by_question.insert(n.to_be_bytes().into(), Arc::new(kept));
        }
        let bytes = prepared.by_question.weight();
        assert!((1..=PREPARED_BYTES_MAX as u64).contains(&bytes), "{bytes}");
    }
}
