//! Fair queuing: of several queues, the one that has used the least time goes next.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

pub(super) trait Queue: Default {
    fn waiting(&self) -> usize;
}

pub(super) struct FairQueues<K, Q> {
    /// Each with the time that it has used. An empty one stays until the others have caught up with it.
    queues: HashMap<K, (Duration, Q)>,
    /// What each would have used with equal shares. A new queue begins here, so it cannot save time up.
    level: Duration,
}

impl<K, Q> Default for FairQueues<K, Q> {
    fn default() -> Self {
        Self { queues: HashMap::new(), level: Duration::ZERO }
    }
}

impl<K, Q: Queue> Queue for FairQueues<K, Q> {
    fn waiting(&self) -> usize {
        self.queues.values().map(|(_, queue)| queue.waiting()).sum()
    }
}

impl<K: Clone + Eq + Hash, Q: Queue> FairQueues<K, Q> {
    pub(super) fn of(&mut self, key: &K) -> &mut Q {
        &mut self.entry(key).1
    }

    pub(super) fn get(&mut self, key: &K) -> Option<&mut Q> {
        self.queues.get_mut(key).map(|(_, queue)| queue)
    }

    /// The queue whose turn it is. None if all are empty.
    pub(super) fn next(&mut self) -> Option<&mut Q> {
        self.queues.retain(|_, (used, queue)| *used > self.level || queue.waiting() > 0);
        let waiting = self.queues.values_mut().filter(|(_, queue)| queue.waiting() > 0);
        let (used, queue) = waiting.min_by_key(|(used, _)| *used)?;
        self.level = self.level.max(*used);
        Some(queue)
    }

    /// Records that work from a queue has used this time.
    pub(super) fn charge(&mut self, key: &K, time: Duration) -> &mut Q {
        self.entry(key).0 += time;
        self.level += time / u32::try_from(self.queues.len()).unwrap_or(u32::MAX);
        self.of(key)
    }

    fn entry(&mut self, key: &K) -> &mut (Duration, Q) {
        self.queues.entry(key.clone()).or_insert_with(|| (self.level, Q::default()))
    }
}
