//! Keeps the answers to the latest questions, within limits.

use std::sync::Arc;

use parking_lot::Mutex;
use rollcall_registry::{Revision, State};
use rollcall_replica::Replica;

use super::bodies::SharedBodies;
use super::key::{AnswerKey, Fingerprint};
use super::large_pages::Lines;
use super::memory::ResponseMemory;
use super::pages::RecentPages;
use super::prepared::PreparedAnswers;
use super::question::{Question, Unchanged};
use super::shared::{Encoded, SharedAnswer};
use super::tally::{COUNTED_MAX, SharedTally};
use crate::limits::{ANSWERS_BYTES_MAX, ANSWERS_BYTES_PER_INSTANCE, ANSWERS_MAX, QUESTIONS_MAX};
use crate::read::cache::BoundedCache;

/// The fingerprints of a question and of an [`AnswerKey`].
type Key = (Fingerprint, Fingerprint);

pub(crate) struct AnswerCache {
    questions: BoundedCache<Fingerprint, KnownQuestion>,
    answers: BoundedCache<Key, SharedAnswer>,
    tallies: BoundedCache<Key, SharedTally>,
    bodies: SharedBodies,
    pub(super) prepared: PreparedAnswers,
    pub(super) pages: RecentPages,
    pub(super) lines: Lines,
    pub(super) memory: ResponseMemory,
}

impl Default for AnswerCache {
    fn default() -> Self {
        Self {
            questions: BoundedCache::new(QUESTIONS_MAX),
            answers: BoundedCache::new(ANSWERS_MAX),
            tallies: BoundedCache::with_weight_max(QUESTIONS_MAX, COUNTED_MAX),
            bodies: SharedBodies::default(),
            prepared: PreparedAnswers::default(),
            pages: RecentPages::default(),
            lines: Lines::default(),
            memory: ResponseMemory::default(),
        }
    }
}

/// What all answers to a question, and all clients that wait with it, know about its changes.
#[derive(Default)]
pub(super) struct KnownQuestion {
    pub(super) unchanged: Mutex<Unchanged>,
}

impl AnswerCache {
    pub(super) fn open(&self, question: &Question) -> Arc<KnownQuestion> {
        self.questions.get_or_insert(question.key, |_| KnownQuestion::default())
    }

    pub(super) fn answer(&self, question: &Question, key: AnswerKey) -> Arc<SharedAnswer> {
        self.answers.get_or_insert((question.key, key.description), |_| SharedAnswer::new(key.age_max))
    }

    pub(super) fn tally(&self, question: &Question, key: AnswerKey) -> Arc<SharedTally> {
        self.tallies.get_or_insert((question.key, key.description), SharedTally::new)
    }

    /// Makes the body of an answer one that many clients share. None if there is no room for it, because clients have
    /// not read enough earlier ones yet. `instances` counts those of the whole registry.
    pub(super) fn share(&self, encoded: &Encoded, instances: usize) -> Option<Encoded> {
        let Some(text) = &encoded.body else { return Some(encoded.clone()) };
        let bytes_max = ANSWERS_BYTES_MAX.max(instances * ANSWERS_BYTES_PER_INSTANCE);
        if text.len() > bytes_max {
            return None;
        }
        loop {
            if let Some(body) = self.bodies.share_copy(text, bytes_max) {
                return Some(Encoded { body: Some(body), ..encoded.clone() });
            }
            if !self.answers.evict_oldest() {
                return None;
            }
        }
    }

    /// Whether a match changed after a revision. True if the history no longer tells. `of_all` is the same question
    /// from a client that may see all instances.
    pub(crate) fn has_changed(
        &self,
        replica: &Replica,
        question: &Question,
        of_all: &Question,
        after: Revision,
    ) -> bool {
        // Clients with different names share this search.
        let Some(last) = self.open(of_all).last_change(replica, of_all, after) else { return false };
        if question.key == of_all.key {
            return true;
        }
        // The client may see most changes, so the last one usually decides.
        let before = Revision(last.0.saturating_sub(1));
        let sees_last = |state: &State| question.last_change(state, before) > before;
        replica.registry().read(sees_last) || {
            let known = self.questions.get(&question.key).unwrap_or_default();
            known.last_change(replica, question, after).is_some()
        }
    }
}

impl KnownQuestion {
    /// Learns what has changed until now.
    pub(super) fn update(&self, replica: &Replica, question: &Question) -> Unchanged {
        let mut unchanged = self.unchanged.lock();
        replica.registry().read(|state| unchanged.update(state, question));
        *unchanged
    }

    fn last_change(&self, replica: &Replica, question: &Question, after: Revision) -> Option<Revision> {
        let mut unchanged = self.unchanged.lock();
        replica.registry().read(|state| unchanged.last_change(state, question, after))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rollcall_registry::{Epoch, Filter, TenantId};

    use super::*;

    fn question(name: &str) -> Question {
        let filter = Filter { names: vec![name.into()], ..Filter::default() };
        Question::new(TenantId::parse("default").unwrap(), filter)
    }

    fn encoded(bytes: usize) -> Encoded {
        let body = Some(Bytes::from(vec![0; bytes]));
        Encoded { epoch: Epoch(0), at: Revision(0), body, is_open: true }
    }

    #[test]
    fn p11_shared_list_does_not_keep_the_buffer_in_which_it_grew() {
        let grown = encoded(100);
        let shared = AnswerCache::default().share(&grown, 0).unwrap();
        assert_eq!(shared.body, grown.body);
        assert!(grown.body.is_some_and(|body| body.is_unique()));
    }

    #[test]
    fn p11_shared_bodies_are_bounded_until_clients_have_read_them() {
        let (cache, web) = (AnswerCache::default(), question("web"));
        let answer = Arc::downgrade(&cache.answer(&web, AnswerKey::new(&"list")));
        let half = ANSWERS_BYTES_MAX / 2;
        let being_read = [cache.share(&encoded(half), 0), cache.share(&encoded(half), 0)];
        assert!(being_read.iter().all(Option::is_some) && answer.upgrade().is_some());
        let alone = encoded(1);
        assert!(cache.share(&alone, 0).is_none(), "clients still read the others");
        assert!(alone.body.is_some_and(|body| body.is_unique()), "the budget for responses counts this body");
        assert!(answer.upgrade().is_none(), "the node made as much room as it could");
        drop(being_read);
        assert_eq!(cache.bodies.bytes(), 0);
        assert!(cache.share(&encoded(ANSWERS_BYTES_MAX), 0).is_some());
        assert!(cache.share(&encoded(ANSWERS_BYTES_MAX + 1), 0).is_none());
        assert!(cache.share(&encoded(ANSWERS_BYTES_MAX + 1), 100_000).is_some());
    }
}
