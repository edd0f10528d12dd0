//! Catalogs: the versions of services in order, each with its best instances and its last change.
//!
//! An entry is short however many instances it has. So the node indexes a tenant at its first request, and then follows
//! the history. All callers of the tenant share the index, and skip what they may not see. A page of an earlier revision
//! undoes only the changes of its own entries.
//!
//! Read in this order: `index`, `kept`.

mod index;
mod kept;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_registry::query::Forgotten;
use rollcall_registry::{Filter, Instance, InstanceView, Revision, State, WallTime};
use tokio::sync::OwnedMutexGuard;

use crate::caller::Caller;
use crate::node::Node;
use crate::read::readers::pause;
use index::{Index, Members, Side};
pub(crate) use kept::Catalogs;

/// Name and version, as a protocol spells them.
pub type CatalogKey = (String, String);

type KeyOf = dyn Fn(&Instance) -> Option<CatalogKey> + Send + Sync;

/// Which instances a catalog has, and in which entries.
#[derive(Clone)]
pub struct CatalogSource {
    /// Sources with the same name must be equal.
    pub name: &'static str,
    pub filter: Filter,
    /// None leaves an instance out.
    pub key_of: Arc<KeyOf>,
}

/// A catalog at one revision, as one caller sees it. Other callers of the tenant wait until it is dropped.
pub struct Catalog<'a> {
    node: &'a Node,
    by: &'a Caller,
    index: OwnedMutexGuard<Option<Index>>,
    revision: Revision,
}

/// The instances of an entry.
pub struct CatalogEntry {
    /// By rank. Never empty.
    pub best: Vec<InstanceView>,
    /// When the oldest of all its instances registered.
    pub registered_at: WallTime,
}

impl Node {
    /// Opens a catalog as it is now, or as it was at a revision. Call [`Self::wait_for`] first.
    pub async fn catalog<'a>(
        &'a self,
        by: &'a Caller,
        source: &CatalogSource,
        at: Option<Revision>,
    ) -> Result<Catalog<'a>, Forgotten> {
        let (index, latest) = self.current_index(by, source).await;
        let known = self.read(by, |view| view.history().oldest_known())..=latest;
        match at {
            Some(at) if !known.contains(&at) => Err(Forgotten(at)),
            _ => Ok(Catalog { node: self, by, index, revision: at.unwrap_or(latest) }),
        }
    }
}

impl Catalog<'_> {
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The keys from this one on. They include those of former and hidden instances, so a client may learn of a key
    /// only if [`Self::entry`] or [`Self::last_change`] has a result for it.
    pub fn keys_from(&self, first: CatalogKey) -> impl Iterator<Item = &CatalogKey> + Send {
        self.index().entries.range(first..).map(|(key, _)| key)
    }

    /// An entry with up to `count_max` of its instances. None if it has none.
    pub async fn entry(&self, key: &CatalogKey, count_max: usize) -> Result<Option<CatalogEntry>, Forgotten> {
        let Some(members) = self.index().entries.get(key) else { return Ok(None) };
        let is_shown = |instance: &Instance| instance.revision <= self.revision && self.by.viewer.sees(instance);
        let mut replaced = BTreeMap::new();
        for &(revision, side) in &members.changes[self.changes_shown(members)..] {
            if side == Side::Before {
                let (_, before) = self.changed(revision, side).ok_or(Forgotten(self.revision))?;
                if is_shown(&before) {
                    replaced.insert(self.read(|state| self.index().rank(state, &before)), before);
                }
                pause().await;
            }
        }
        let oldest = first(&members.by_age, 1, is_shown).await;
        let times = oldest.iter().map(|(age, _)| age.0).chain(replaced.values().map(|one| one.registered_at));
        let Some(registered_at) = times.min() else { return Ok(None) };
        let mut ranked = first(&members.by_rank, count_max, is_shown).await;
        ranked.extend(replaced.iter().take(count_max));
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.truncate(count_max);
        let mut best = Vec::with_capacity(ranked.len());
        for part in ranked.chunks(index::READ_MAX) {
            self.read(|state| best.extend(part.iter().map(|(_, instance)| view_of(state, instance))));
            pause().await;
        }
        Ok(Some(CatalogEntry { best, registered_at }))
    }

    /// When an instance of an entry last came, changed or left, and that instance. None if the history does not tell.
    pub async fn last_change(&self, key: &CatalogKey) -> Option<(WallTime, Arc<Instance>)> {
        let members = self.index().entries.get(key)?;
        for &(revision, side) in members.changes[..self.changes_shown(members)].iter().rev() {
            let (wall, instance) = self.changed(revision, side)?;
            if self.by.viewer.sees(&instance) {
                return Some((wall, instance));
            }
            pause().await;
        }
        None
    }

    fn index(&self) -> &Index {
        self.index.as_ref().expect("a catalog opens with an index")
    }

    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.node.running(self.by).replica.registry().read(read)
    }

    /// How many of an entry's changes were made up to the catalog's revision.
    fn changes_shown(&self, members: &Members) -> usize {
        members.changes.partition_point(|(revision, _)| *revision <= self.revision)
    }

    fn changed(&self, revision: Revision, side: Side) -> Option<(WallTime, Arc<Instance>)> {
        self.read(|state| {
            let change = state.history_of(&self.by.tenant).change(revision)?;
            let instance = side.of(&change).filter(|_| state.epoch() == self.index().cursor.epoch)?;
            Some((change.wall, instance.clone()))
        })
    }
}

async fn first<K>(
    sorted: &BTreeMap<K, Arc<Instance>>,
    count_max: usize,
    is_shown: impl Fn(&Instance) -> bool,
) -> Vec<(&K, &Arc<Instance>)> {
    let mut found = Vec::new();
    for (key, instance) in sorted {
        if is_shown(instance) {
            found.push((key, instance));
        }
        if found.len() >= count_max {
            break;
        }
        pause().await;
    }
    found
}

/// Searches the history only for a version that has been replaced.
pub(crate) fn view_of(state: &State, instance: &Arc<Instance>) -> InstanceView {
    let current = state.get_by_lease(instance.lease).filter(|view| Arc::ptr_eq(&view.instance, instance));
    current.unwrap_or_else(|| state.view_of_past(instance))
}
