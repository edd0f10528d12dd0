//! Pages that many clients ask for at the same moment, for example when one change ends all their long polls.
//!
//! A page shows the time left of each lease, so its text is soon out of date. The node shares it for [`AGE_MS_MAX`],
//! and only while the revision and all its deadlines are the same. A client thus gets what its own search would have
//! returned, if that answer had been on its way a little longer.
//!
//! The node keeps a page only if clients asked for it twice within that time. Other searches cost no memory.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_registry::{ClusterTime, Epoch, Filter, LeaseId, Page, Query, Revision, Sort, State, TenantId};

use super::bodies::SharedBodies;
use crate::caller::Caller;
use crate::limits::PAGES_BYTES_MAX;
use crate::node::Node;
use crate::read::view::Search;
use crate::time::Moment;

/// For how long clients share a page. By so much it can overstate the time left of a lease.
pub(super) const AGE_MS_MAX: u64 = 5;

/// Sharing saves the search and the writing of the text, and both are little work for a shorter page.
pub(super) const TEXT_BYTES_MIN: usize = 8 << 10;

/// Each question has one slot, which it shares with others. Few are repeated within [`AGE_MS_MAX`].
const SLOTS: usize = 256;

/// A page that another client got a moment ago.
#[derive(Clone, Debug)]
pub struct SharedPage {
    pub revision: Revision,
    pub body: Bytes,
}

pub(super) struct RecentPages {
    slots: Box<[Mutex<Slot>]>,
    hasher: RandomState,
    bodies: SharedBodies,
    bytes_max: usize,
}

#[derive(Default)]
struct Slot {
    /// The hash of the last question, and when a client asked it.
    asked: Option<(u64, ClusterTime)>,
    kept: Option<Arc<KeptPage>>,
}

/// Everything besides the state on which the text of a page depends. The filter says what the caller may see.
#[derive(PartialEq, Eq, Hash)]
struct PageQuestion<'a> {
    format: &'a str,
    tenant: &'a TenantId,
    filter: &'a Filter,
    sort: Sort,
    limit: usize,
}

struct KeptPage {
    format: &'static str,
    query: Query,
    epoch: Epoch,
    written_at: ClusterTime,
    deadlines: Box<[(LeaseId, ClusterTime)]>,
    page: SharedPage,
}

impl<'a> PageQuestion<'a> {
    fn new(format: &'a str, query: &'a Query) -> Self {
        Self { format, tenant: &query.tenant, filter: &query.filter, sort: query.sort, limit: query.limit }
    }

    /// None for later pages, which show an earlier revision. Also none for ranks and for other clusters' instances,
    /// which change without a revision.
    fn if_shareable(format: &'a str, search: &'a Search) -> Option<Self> {
        let Search { query, federated } = search;
        (!federated && query.sort != Sort::Rank && query.after.is_none()).then(|| Self::new(format, query))
    }
}

/// A follower's estimate of cluster time can step back. Then the age is unknown.
fn is_recent(then: ClusterTime, now: ClusterTime) -> bool {
    (then..then.plus_ms(AGE_MS_MAX)).contains(&now)
}

impl KeptPage {
    fn is_current(&self, state: &State, now: ClusterTime) -> bool {
        (state.epoch(), state.revision()) == (self.epoch, self.page.revision)
            && is_recent(self.written_at, now)
            && self.deadlines.iter().all(|(lease, deadline)| state.deadline(*lease) == Some(*deadline))
    }
}

impl RecentPages {
    pub(super) fn new(bytes_max: usize) -> Self {
        let slots = (0..SLOTS).map(|_| Mutex::default()).collect();
        Self { slots, hasher: RandomState::new(), bodies: SharedBodies::default(), bytes_max }
    }

    fn slot(&self, question: &PageQuestion<'_>) -> (u64, &Mutex<Slot>) {
        let hash = self.hasher.hash_one(question);
        (hash, &self.slots[hash as usize % SLOTS])
    }

    /// Returns the page for a search. `check` gets it if there is one, and returns the time if it is still right.
    fn get(
        &self,
        format: &str,
        search: &Search,
        check: impl FnOnce(&KeptPage) -> Option<ClusterTime>,
    ) -> Option<SharedPage> {
        let question = PageQuestion::if_shareable(format, search)?;
        let (hash, slot) = self.slot(&question);
        let kept = slot.lock().kept.clone().filter(|kept| PageQuestion::new(kept.format, &kept.query) == question)?;
        let now = check(&kept)?;
        slot.lock().asked = Some((hash, now));
        Some(kept.page.clone())
    }

    /// Returns the body for the caller, and keeps it if its question was just asked already.
    fn offer(
        &self,
        format: &'static str,
        search: Search,
        page: &Page,
        moment: Moment,
        text: Vec<u8>,
        encode: impl FnOnce(Vec<u8>) -> Vec<u8>,
    ) -> Bytes {
        let question = PageQuestion::if_shareable(format, &search).filter(|_| text.len() >= TEXT_BYTES_MIN);
        let encoded = encode(text);
        let Some(question) = question else { return encoded.into() };
        let ((hash, slot), now) = (self.slot(&question), moment.cluster_time);
        let before = std::mem::replace(&mut *slot.lock(), Slot { asked: Some((hash, now)), kept: None }).asked;
        // Threads can come here in another order than they read the clock.
        let is_repeated = before.is_some_and(|(asked, at)| asked == hash && now < at.plus_ms(AGE_MS_MAX));
        let (bytes, encoded) = (encoded.capacity(), Bytes::from(encoded));
        let Some(body) = is_repeated.then(|| self.share(&encoded, bytes, now)).flatten() else { return encoded };
        slot.lock().kept = Some(Arc::new(KeptPage {
            format,
            query: search.query,
            epoch: moment.epoch,
            written_at: now,
            deadlines: page.found.iter().map(|view| (view.instance.lease, view.deadline)).collect(),
            page: SharedPage { revision: page.revision, body: body.clone() },
        }));
        body
    }

    /// None if there is no room, even without the pages that are out of date.
    fn share(&self, text: &Bytes, bytes: usize, now: ClusterTime) -> Option<Bytes> {
        self.bodies.share(text, bytes, self.bytes_max).or_else(|| {
            for slot in &self.slots {
                slot.lock().kept.take_if(|kept| !is_recent(kept.written_at, now));
            }
            self.bodies.share(text, bytes, self.bytes_max)
        })
    }
}

impl Default for RecentPages {
    fn default() -> Self {
        Self::new(PAGES_BYTES_MAX)
    }
}

impl Node {
    /// Returns the page that [`Self::share_page`] got for the same search a moment ago, if it is still right. Call
    /// [`Self::wait_for`] first.
    pub fn shared_page(&self, by: &Caller, format: &str, search: &Search) -> Option<SharedPage> {
        let check =
            |kept: &KeptPage| self.read(by, |view| Some(view.now()).filter(|now| kept.is_current(view.state, *now)));
        let shared = self.answers().pages.get(format, search, check)?;
        self.counters().answers.shared_pages.inc();
        Some(shared)
    }

    /// Offers the text of a page to other clients with the same search, and returns the body for this one. `encode`
    /// makes the body of the text, for example by compressing it. `format` must name everything else on which the body
    /// depends. `moment` is that of the view that found the page.
    pub fn share_page(
        &self,
        format: &'static str,
        search: Search,
        page: &Page,
        moment: Moment,
        text: Vec<u8>,
        encode: impl FnOnce(Vec<u8>) -> Vec<u8>,
    ) -> Bytes {
        self.answers().pages.offer(format, search, page, moment, text, encode)
    }
}

#[cfg(test)]
mod tests;
