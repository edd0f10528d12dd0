//! The names of the services that a caller can see, with the tags of their instances.
//!
//! Clients of some protocols list these names, and wait until the list changes. So the node keeps one list for each
//! tenant and viewer. It counts the instances with each name and tag, and updates the counts from the history. The
//! list changes exactly when a count rises from 0 or falls to 0. An update reads no other instances than the changed
//! ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::{Change, Epoch, Filter, HostKind, Instance, Revision, Status, TenantId, Viewer};
use rollcall_replica::Consistency;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, watch};
use tokio::time::Instant;

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::cache::{BoundedCache, Weight};
use crate::read::history::{HistoryCursor, Progress, READ_CHANGES_MAX, catch_up};
use crate::read::readers::{assert_measured, behind_others, pause};
use crate::read::view::View;

/// The shortest time between two updates for waiting callers. A tenant may have thousands of changes in a second.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// How many lists the node caches.
const LISTS_MAX: usize = 1_024;

/// How many names and tags all lists have together. Each takes some 100 bytes, in the list and in the counts.
const TEXTS_MAX: usize = 1 << 20;

/// The services that a caller can see, with the tags of their instances. Only instances whose URL has a host count.
/// `offline` ones count too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceNames {
    /// The last revision at which a service or a tag appeared or disappeared, as far as this node knows. At most the
    /// state's revision. For a list that the node has just begun to keep, it is the state's revision.
    pub changed: Revision,
    pub services: BTreeMap<Box<str>, BTreeSet<Box<str>>>,
}

/// The number of instances with each name.
#[derive(Debug, Default)]
struct Counts(BTreeMap<Box<str>, ServiceCounts>);

#[derive(Debug, Default)]
struct ServiceCounts {
    instances: usize,
    tags: BTreeMap<Box<str>, usize>,
}

const COUNTED: &str = "an instance is counted before it is removed";

impl Counts {
    /// Returns whether the name or a tag is new.
    fn add(&mut self, instance: &Instance) -> bool {
        let registration = instance.registration();
        if !self.0.contains_key(registration.name) {
            self.0.insert(registration.name.into(), ServiceCounts::default());
        }
        let service = self.0.get_mut(registration.name).expect("the name has just been added");
        service.instances += 1;
        let mut has_appeared = service.instances == 1;
        for tag in registration.tags {
            match service.tags.get_mut(tag) {
                Some(count) => *count += 1,
                None => {
                    service.tags.insert(tag.into(), 1);
                    has_appeared = true;
                }
            }
        }
        has_appeared
    }

    /// Returns whether no other instance has the name or a tag.
    fn remove(&mut self, instance: &Instance) -> bool {
        let registration = instance.registration();
        let service = self.0.get_mut(registration.name).expect(COUNTED);
        let mut has_disappeared = false;
        for tag in registration.tags {
            let count = service.tags.get_mut(tag).expect(COUNTED);
            *count -= 1;
            if *count == 0 {
                service.tags.remove(tag);
                has_disappeared = true;
            }
        }
        service.instances -= 1;
        if service.instances == 0 {
            self.0.remove(registration.name);
            has_disappeared = true;
        }
        has_disappeared
    }

    /// Returns whether a name or a tag appeared or disappeared. None if no counted instance was registered or removed.
    fn change(&mut self, change: &Change<'_>, viewer: &Viewer) -> Option<bool> {
        // Names, tags, hosts and visibility change only by a registration, which grants a new lease.
        if let (Some(before), Some(after)) = (change.before, change.after)
            && before.lease == after.lease
        {
            return None;
        }
        let is_listed = |instance: &Instance| has_host(instance) && viewer.sees(instance);
        // Adds first, so that a name that stays does not seem to disappear.
        let has_appeared = change.after.filter(|after| is_listed(after)).map(|after| self.add(after));
        let has_disappeared = change.before.filter(|before| is_listed(before)).map(|before| self.remove(before));
        has_appeared.max(has_disappeared)
    }

    fn names(&self) -> BTreeMap<Box<str>, BTreeSet<Box<str>>> {
        self.0.iter().map(|(name, service)| (name.clone(), service.tags.keys().cloned().collect())).collect()
    }
}

fn has_host(instance: &Instance) -> bool {
    HostKind::from_url(instance.registration().url).is_some()
}

/// The list of one viewer.
#[derive(Debug)]
struct List {
    /// The counts include all changes up to here.
    cursor: HistoryCursor,
    counts: Counts,
    /// The last revision at which a name or a tag appeared or disappeared.
    changed: Revision,
    /// The last revision at which an instance of the list was registered or removed.
    instances_changed: Revision,
    /// Made from the counts after a change.
    names: Arc<ServiceNames>,
}

impl List {
    fn read_changes(&mut self, view: &View<'_>) -> Progress {
        let View { state, by, .. } = *view;
        self.cursor.advance(state, READ_CHANGES_MAX, |change| {
            if change.instance().tenant == by.tenant
                && let Some(has_other_names) = self.counts.change(change, &by.viewer)
            {
                self.instances_changed = change.revision;
                if has_other_names {
                    self.changed = change.revision;
                }
            }
        })
    }
}

/// A list, with what its callers share.
#[derive(Debug)]
struct SharedList {
    /// None before its first use.
    list: AsyncMutex<Option<List>>,
    /// The epoch of the list, and the last revision at which one of its instances was registered or removed.
    newest: watch::Sender<(Epoch, Revision)>,
    /// Held by the caller that updates the list for all that wait.
    updater: AsyncMutex<()>,
    /// The number of names and tags.
    texts: Weight,
}

impl SharedList {
    fn new(texts: Weight) -> Self {
        Self {
            list: AsyncMutex::new(None),
            newest: watch::Sender::new((Epoch(0), Revision(0))),
            updater: AsyncMutex::new(()),
            texts,
        }
    }
}

/// The lists of all tenants and viewers that this node has served lately.
pub(crate) struct ServiceLists(BoundedCache<(TenantId, Viewer), SharedList>);

impl Default for ServiceLists {
    fn default() -> Self {
        Self(BoundedCache::with_weight_max(LISTS_MAX, TEXTS_MAX))
    }
}

impl ServiceLists {
    fn get(&self, tenant: &TenantId, viewer: &Viewer) -> Arc<SharedList> {
        self.0.get_or_insert((tenant.clone(), viewer.clone()), SharedList::new)
    }
}

impl Node {
    /// The services that the caller can see, with their tags. Call [`Self::wait_for`] first. The node keeps the list,
    /// and updates it by what has changed since the last call.
    pub async fn service_names(&self, by: &Caller) -> Arc<ServiceNames> {
        let shared = self.service_lists().get(&by.tenant, &by.viewer);
        self.update_list(by, &shared, behind_others(shared.list.lock()).await).await
    }

    /// Waits until an instance is registered or removed after `after`, at most until `until`. Returns whether one was.
    /// The names may be the same then: gateways read all services again at this sign. The caller counts as a watcher
    /// while it waits.
    pub async fn wait_for_names(&self, by: &Caller, after: Revision, until: Instant) -> Result<bool, Error> {
        let connection = self.open_watch_connection(by)?;
        self.wait_for_unless_draining(&by.clone().with_deadline(until), Consistency::default()).await?;
        let shared = self.service_lists().get(&by.tenant, &by.viewer);
        self.update_list(by, &shared, behind_others(shared.list.lock()).await).await;
        let mut newest = shared.newest.subscribe();
        let begun_in = newest.borrow().0;
        let changed = async {
            // This fails only without a sender, and `shared` has it.
            let _ = newest.wait_for(|(epoch, changed)| *epoch != begun_in || *changed > after).await;
        };
        tokio::select! {
            // A change counts even if the time is up.
            biased;
            () = changed => Ok(true),
            () = self.keep_updated(by, &shared) => unreachable!("the updates never end"),
            () = tokio::time::sleep_until(until) => Ok(false),
            ended = connection.poll_ended() => ended,
        }
    }

    /// Updates a list until the caller stops waiting. One waiting caller does this for all, and the next one goes on
    /// when it leaves.
    async fn keep_updated(&self, by: &Caller, shared: &SharedList) {
        let _turn = shared.updater.lock().await;
        // Subscribes before the first update, so that it misses no entry.
        let mut applied = self.running(by).replica.registry().subscribe();
        loop {
            // The caller waits anyway, so this is no reason to refuse it.
            self.update_list(by, shared, shared.list.lock().await).await;
            tokio::time::sleep(UPDATE_INTERVAL).await;
            // This fails only without a sender, and the replica has it.
            let _ = applied.changed().await;
        }
    }

    /// Returns the names after all changes that this node had applied at the call. Safe to cancel.
    async fn update_list(
        &self,
        by: &Caller,
        shared: &SharedList,
        mut cached: MutexGuard<'_, Option<List>>,
    ) -> Arc<ServiceNames> {
        assert_measured();
        let needed = self.read(by, |view| view.revision());
        let step = |list: &mut List| (self.read(by, |view| list.read_changes(view)), list.cursor.revision);
        if !catch_up(needed, || cached.as_mut().map_or((Progress::Lost, needed), step)).await {
            *cached = Some(self.read_list(by, cached.as_ref()).await);
        }
        let list = cached.as_mut().expect("a list that was lost is read again");
        if list.names.changed != list.changed {
            list.names = Arc::new(ServiceNames { changed: list.changed, services: list.counts.names() });
        }
        let (newest, services) = ((list.cursor.epoch, list.instances_changed), &list.names.services);
        if shared.newest.send_if_modified(|known| std::mem::replace(known, newest) != newest) {
            let texts = services.len() + services.values().map(BTreeSet::len).sum::<usize>();
            shared.texts.set(texts);
        }
        list.names.clone()
    }

    /// Reads the list from all instances. If it equals the one before, it has not changed.
    async fn read_list(&self, by: &Caller, before: Option<&List>) -> List {
        let epoch = self.read(by, |view| view.epoch());
        let search = by.search(Filter { statuses: Status::ALL.to_vec(), ..Filter::default() });
        let (found, revision) =
            self.find_all(by, search, usize::MAX, has_host).await.expect("the number of instances has no limit");
        let mut counts = Counts::default();
        for view in found {
            counts.add(&view.instance);
            pause().await;
        }
        let services = counts.names();
        let is_same = |before: &&List| {
            let is_current = before.cursor.epoch == epoch && before.names.changed == before.changed;
            is_current && before.names.services == services
        };
        let names = match before.filter(is_same) {
            Some(before) => before.names.clone(),
            None => Arc::new(ServiceNames { changed: revision, services }),
        };
        let cursor = HistoryCursor { epoch, revision };
        List { cursor, counts, changed: names.changed, instances_changed: revision, names }
    }
}

#[cfg(test)]
mod tests;
