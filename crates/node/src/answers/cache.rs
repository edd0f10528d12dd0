//! Keeps the answers to the latest questions, within limits.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use rollcall_registry::{Revision, State};
use rollcall_replica::Replica;

use super::AnswerEncoding;
use super::bodies::SharedBodies;
use super::pages::RecentPages;
use super::prepared::PreparedAnswers;
use super::question::{Question, QuestionKey, Unchanged};
use super::shared::{Encoded, SharedAnswer};
use crate::limits::{ANSWER_FORMATS_MAX, ANSWERS_BYTES_MAX, QUESTIONS_MAX};

/// Drops the least recently used questions first.
pub(crate) struct AnswerCache {
    latest: Mutex<LatestQuestions>,
    bodies: SharedBodies,
    pub(super) prepared: PreparedAnswers,
    pub(super) pages: RecentPages,
}

impl Default for AnswerCache {
    fn default() -> Self {
        let (latest, prepared, pages) = Default::default();
        Self { latest, bodies: SharedBodies::new(ANSWERS_BYTES_MAX), prepared, pages }
    }
}

#[derive(Default)]
struct LatestQuestions {
    /// Each with the number of its last use.
    by_key: HashMap<QuestionKey, (u64, Arc<KnownQuestion>)>,
    by_use: BTreeMap<u64, QuestionKey>,
    uses: u64,
}

/// A question that clients asked, and its answer in each format.
#[derive(Default)]
pub(super) struct KnownQuestion {
    pub(super) unchanged: Mutex<Unchanged>,
    answers: Mutex<Vec<Arc<SharedAnswer>>>,
}

impl LatestQuestions {
    fn get(&mut self, key: &QuestionKey) -> Option<Arc<KnownQuestion>> {
        let (used, known) = self.by_key.get_mut(key)?;
        self.by_use.remove(used);
        self.uses += 1;
        self.by_use.insert(self.uses, *key);
        *used = self.uses;
        Some(known.clone())
    }

    fn insert(&mut self, key: QuestionKey) -> Arc<KnownQuestion> {
        while self.by_key.len() >= QUESTIONS_MAX {
            self.drop_oldest();
        }
        let known = Arc::<KnownQuestion>::default();
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        self.by_key.insert(key, (self.uses, known.clone()));
        known
    }

    /// Returns false if there is none.
    fn drop_oldest(&mut self) -> bool {
        let oldest = self.by_use.pop_first();
        oldest.is_some_and(|(_, key)| self.by_key.remove(&key).is_some())
    }
}

impl AnswerCache {
    pub(super) fn open(&self, question: &Question) -> Arc<KnownQuestion> {
        let mut latest = self.latest.lock();
        latest.get(&question.key).unwrap_or_else(|| latest.insert(question.key))
    }

    /// Makes the body of an answer one that many clients share. None if there is no room for it, because clients have
    /// not read enough earlier ones yet.
    pub(super) fn share(&self, encoded: &Encoded) -> Option<Encoded> {
        let Some(text) = &encoded.body else { return Some(encoded.clone()) };
        if text.len() > ANSWERS_BYTES_MAX {
            return None;
        }
        let mut latest = self.latest.lock();
        loop {
            if let Some(body) = self.bodies.share(text, text.len()) {
                return Some(Encoded { body: Some(body), ..encoded.clone() });
            }
            if !latest.drop_oldest() {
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
            let known = self.latest.lock().get(&question.key).unwrap_or_default();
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

    /// The answer in a format, for callers with the same maximum.
    pub(super) fn shared(&self, encoding: &Arc<dyn AnswerEncoding>, count_max: usize) -> Arc<SharedAnswer> {
        let mut answers = self.answers.lock();
        if let Some(known) = answers.iter().find(|answer| answer.is_for(encoding, count_max)) {
            return known.clone();
        }
        if answers.len() == ANSWER_FORMATS_MAX {
            answers.remove(0);
        }
        let shared = Arc::new(SharedAnswer::new(encoding.clone(), count_max));
        answers.push(shared.clone());
        shared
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

    impl AnswerCache {
        fn has(&self, question: &Question) -> bool {
            self.latest.lock().by_key.contains_key(&question.key)
        }
    }

    #[test]
    fn cache_drops_least_recently_used_questions() {
        let (cache, first, second) = (AnswerCache::default(), question("first"), question("second"));
        cache.open(&first);
        cache.open(&second);
        for n in 2..QUESTIONS_MAX {
            cache.open(&question(&format!("other-{n}")));
        }
        assert!(cache.has(&first) && cache.has(&second));
        cache.open(&first);
        cache.open(&question("last"));
        assert!(cache.has(&first) && !cache.has(&second) && cache.has(&question("last")));
        let latest = cache.latest.lock();
        assert_eq!((latest.by_key.len(), latest.by_use.len()), (QUESTIONS_MAX, QUESTIONS_MAX));
    }

    #[test]
    fn p11_shared_bodies_are_bounded_until_clients_have_read_them() {
        let (cache, web) = (AnswerCache::default(), question("web"));
        cache.open(&web);
        let half = ANSWERS_BYTES_MAX / 2;
        let being_read = [cache.share(&encoded(half)), cache.share(&encoded(half))];
        assert!(being_read.iter().all(Option::is_some) && cache.has(&web));
        let alone = encoded(1);
        assert!(cache.share(&alone).is_none(), "clients still read the others");
        assert!(alone.body.is_some_and(|body| body.is_unique()), "the protocol counts this body itself");
        assert!(!cache.has(&web), "the node made as much room as it could");
        drop(being_read);
        assert_eq!(cache.bodies.bytes(), 0);
        assert!(cache.share(&encoded(ANSWERS_BYTES_MAX)).is_some());
        assert!(cache.share(&encoded(ANSWERS_BYTES_MAX + 1)).is_none());
    }
}
