//! Counts instances by a protocol's own classes, and updates the counts by each change.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, LazyLock};

use rollcall_registry::{Filter, Instance, LeaseId, Revision, State};
use tokio::sync::Mutex as AsyncMutex;

use super::{AnswerKey, Question};
use crate::caller::Caller;
use crate::node::Node;
use crate::read::cache::Weight;
use crate::read::history::{HistoryCursor, Progress, READ_CHANGES_MAX, catch_up};
use crate::read::readers::{assert_measured, behind_others, pause};
use crate::read::view::Search;

/// How many instances all tallies have together. Each takes some 60 bytes.
pub(super) const COUNTED_MAX: usize = 1 << 20;

type Classify = fn(&Instance) -> Option<Counted>;

/// How an instance counts.
pub struct Counted {
    class: &'static str,
    identity: u64,
}

impl Counted {
    /// Clients take instances with the same `identity` for one. Only that with the longest id counts.
    pub fn new(class: &'static str, identity: &impl Hash) -> Self {
        static SECRET: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self { class, identity: SECRET.hash_one(identity) }
    }
}

pub(super) struct SharedTally {
    tally: AsyncMutex<Option<Tally>>,
    weight: Weight,
}

impl SharedTally {
    pub(super) fn new(weight: Weight) -> Self {
        Self { tally: AsyncMutex::default(), weight }
    }
}

struct Tally {
    cursor: HistoryCursor,
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    by_class: BTreeMap<&'static str, u64>,
    /// The class of each instance, by its identity and the length of its id.
    classes: BTreeMap<(u64, usize, LeaseId), &'static str>,
}

impl Counts {
    fn set(&mut self, instance: &Instance, classify: Classify, is_present: bool) {
        let Some(Counted { class, identity }) = classify(instance) else { return };
        if let Some(before) = self.class_of(identity) {
            *self.by_class.get_mut(before).expect("each identity is counted") -= 1;
        }
        let key = (identity, instance.id().len(), instance.lease);
        if is_present {
            self.classes.insert(key, class);
        } else {
            self.classes.remove(&key);
        }
        if let Some(after) = self.class_of(identity) {
            *self.by_class.entry(after).or_default() += 1;
        }
        self.by_class.retain(|_, count| *count > 0);
    }

    fn class_of(&self, identity: u64) -> Option<&'static str> {
        let (key, class) = self.classes.range(..(identity, usize::MAX, LeaseId(0))).next_back()?;
        (key.0 == identity).then_some(*class)
    }
}

impl Tally {
    fn read_changes(&mut self, state: &State, search: &Search, classify: Classify) -> Progress {
        let matches = |side: &&Arc<Instance>| search.filter().matches(side);
        self.cursor.advance_matching(state, search.scope(), READ_CHANGES_MAX, |change| {
            for (side, is_present) in [(change.before, false), (change.after, true)] {
                if let Some(instance) = side.filter(matches) {
                    self.counts.set(instance, classify, is_present);
                }
            }
        })
    }
}

impl Node {
    /// Counts the matching instances in each class that has some. Also returns the revision of the counts. `key`
    /// names `classify`, which must not depend on the load. Call [`Self::wait_for`] first.
    pub async fn tally(
        &self,
        by: &Caller,
        filter: Filter,
        key: AnswerKey,
        classify: fn(&Instance) -> Option<Counted>,
    ) -> (BTreeMap<&'static str, u64>, Revision) {
        assert_measured();
        let (search, registry) = (by.search(filter), self.running(by).replica.registry());
        let (shared, needed) = (self.answers().tally(&Question::of(&search), key), registry.read(State::revision));
        let mut cached = behind_others(shared.tally.lock()).await;
        if let Some(tally) = cached.as_mut() {
            let step = || {
                let progress = registry.read(|state| tally.read_changes(state, &search, classify));
                shared.weight.set(tally.counts.classes.len());
                (progress, tally.cursor.revision)
            };
            if catch_up(needed, step).await {
                return (tally.counts.by_class.clone(), tally.cursor.revision);
            }
        }
        let (epoch, mut counts) = (registry.read(State::epoch), Counts::default());
        let found = self.find_all(by, search, usize::MAX, |_| true).await;
        let (found, revision) = found.expect("the number of instances has no limit");
        for view in found {
            counts.set(&view.instance, classify, true);
            pause().await;
        }
        shared.weight.set(counts.classes.len());
        let tally = cached.insert(Tally { cursor: HistoryCursor { epoch, revision }, counts });
        (tally.counts.by_class.clone(), revision)
    }
}
