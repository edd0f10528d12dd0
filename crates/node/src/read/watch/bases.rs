//! Chooses the base of a short event: an instance that the watcher has, and that the event need not repeat.
//!
//! A watcher has every instance that matched its query just before a change. So the base is the changed instance in its
//! earlier state, or a replica with equal tools that an earlier event has brought and that still matches.

use std::sync::Arc;

use rollcall_registry::{ForeignOrigin, Instance, PeerName};

/// A smaller instance has no base, because naming one would save too little.
const LARGE_BYTES_MIN: usize = 1 << 10;

/// How many different sets of tools to remember. Each new large instance is compared with all of them.
const REPLICAS_MAX: usize = 16;

/// Follows one sequence of events, and must see all of them.
#[derive(Default)]
pub struct Bases {
    /// For each set of tools, the instance that came last, because a rolling deploy removes the older ones first.
    replicas: Vec<Replica>,
}

struct Replica {
    /// In its latest state.
    instance: Arc<Instance>,
    peer: Option<PeerName>,
}

impl Bases {
    /// The base of an instance that is new or has changed. `before` is its earlier state, if the watcher has that.
    pub fn of_present(
        &mut self,
        instance: &Arc<Instance>,
        origin: Option<&ForeignOrigin>,
        before: Option<&Arc<Instance>>,
    ) -> Option<Arc<Instance>> {
        if instance.bytes() < LARGE_BYTES_MIN {
            self.forget(instance, origin);
            return None;
        }
        let peer = origin.map(|origin| &origin.peer);
        if let Some(before) = before.filter(|before| are_replicas(before, instance)) {
            if let Some(known) = self.replicas.iter_mut().find(|known| known.is(instance, peer)) {
                known.instance = instance.clone();
            }
            return Some(before.clone());
        }
        self.forget(instance, origin);
        let is_alike = |known: &Replica| known.peer.as_ref() == peer && are_replicas(&known.instance, instance);
        let alike = self.replicas.iter().position(is_alike).map(|at| self.replicas.remove(at).instance);
        self.replicas.truncate(REPLICAS_MAX - 1);
        self.replicas.insert(0, Replica { instance: instance.clone(), peer: peer.cloned() });
        alike.or_else(|| before.cloned())
    }

    /// The base of an instance that was removed or no longer matches. Its event shows the state that the watcher has.
    pub(super) fn of_gone(&mut self, last: &Arc<Instance>, origin: Option<&ForeignOrigin>) -> Option<Arc<Instance>> {
        self.forget(last, origin);
        (last.bytes() >= LARGE_BYTES_MIN).then(|| last.clone())
    }

    fn forget(&mut self, instance: &Instance, origin: Option<&ForeignOrigin>) {
        self.replicas.retain(|known| !known.is(instance, origin.map(|origin| &origin.peer)));
    }
}

impl Replica {
    fn is(&self, instance: &Instance, peer: Option<&PeerName>) -> bool {
        self.instance.id() == instance.id() && self.peer.as_ref() == peer
    }
}

fn are_replicas(one: &Instance, other: &Instance) -> bool {
    let [one, other] = [one, other].map(Instance::registration);
    one.name == other.name && is_same_text(one.capabilities.as_packed(), other.capabilities.as_packed())
}

/// Compares parts of two registrations. Those of one instance, or of replicas, usually share their memory, and then
/// this takes no time.
pub fn is_same_text(one: &str, other: &str) -> bool {
    std::ptr::eq(one, other) || one == other
}
