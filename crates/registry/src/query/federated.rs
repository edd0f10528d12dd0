//! Discovery over this cluster's own instances and the copies of its peers' instances.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::selection::Candidate;
use super::{Forgotten, InstanceView, Page, Query, Sorter, Source};
use crate::federation::{ForeignInstance, Peer, Received};
use crate::ids::{ClusterTime, InstanceId, PeerName, Revision, TenantId, WallTime};
use crate::index::Slot;
use crate::index::slots::Posting;
use crate::instance::Instance;
use crate::query::matches::Matches;
use crate::registration::Status;
use crate::state::State;
use crate::visibility::Viewer;

/// The peer that an instance comes from.
#[derive(Clone, Debug)]
pub struct ForeignOrigin {
    pub peer: PeerName,
    /// The copy is stale after this time. The state cannot say so itself, because its time stands still while nothing
    /// is written.
    pub stale_after: ClusterTime,
    /// When the peer's last message came.
    pub heard_at: WallTime,
}

impl ForeignOrigin {
    fn new(peer: &Peer) -> Self {
        let Received { heard_wall, .. } = peer.received;
        Self { peer: peer.name().clone(), stale_after: peer.stale_after(), heard_at: heard_wall }
    }
}

/// A page with both. The totals in `page` count only this cluster's own instances.
#[derive(Clone, Debug, Default)]
pub struct FederatedPage {
    pub page: Page,
    /// For each instance on the page: its peer, or `None` for an own instance.
    pub origins: Vec<Option<ForeignOrigin>>,
    /// The number of matching copies.
    pub foreign: u64,
}

/// A page without copies.
impl From<Page> for FederatedPage {
    fn from(page: Page) -> Self {
        Self { page, origins: Vec::new(), foreign: 0 }
    }
}

pub(super) fn view_with_origin(peer: &Peer, instance: &Arc<Instance>) -> (InstanceView, ForeignOrigin) {
    let view = InstanceView::until(instance.clone(), peer.expires_at());
    (view, ForeignOrigin::new(peer))
}

impl State {
    /// Like [`Self::query`], or [`Self::query_at`] with a revision, but with the copies of peers' instances. Only
    /// their current versions are known, whatever the revision.
    ///
    /// Each id comes once: this cluster's own instance, or else the copy of the peer with the highest priority. An
    /// instance that is not alive gives way to a live one with the same id.
    pub fn query_federated(&self, query: &Query, revision: Option<Revision>) -> Result<FederatedPage, Forgotten> {
        let local = match revision {
            None => self.query(query),
            Some(revision) => self.query_at(query, revision)?,
        };
        let ranker = self.ranker(query);
        let copies = self.shown_copies(query, local.revision, self.now());
        let (found, foreign) = Sorter { source: self.foreign(), query, ranker: &ranker }.first(&copies);

        let more = local.next.is_some();
        let own = local.found.iter().map(|view| (query.sort_key(&ranker, &view.instance), (view.clone(), None)));
        let others = found.into_iter().map(|slot| {
            (query.sort_key(&ranker, self.foreign().instance_at(slot)), Candidate::Copy(slot).view(self))
        });
        let mut merged: Vec<_> = own.chain(others).collect();
        merged.sort_by_key(|(key, _)| *key);
        // The local page ends at the limit, so copies after its last instance belong to the next page.
        let wanted = query.limit + usize::from(!more);
        merged.truncate(wanted);
        let (views, mut origins): (Vec<_>, Vec<_>) = merged.into_iter().map(|(_, each)| each).unzip();
        let mut page = Page::new(query, &ranker, views, local.total, local.revision);
        if more && page.next.is_none() {
            page.next = page.end(query.sort);
        }
        origins.truncate(page.found.len());
        Ok(FederatedPage { page, origins, foreign })
    }

    /// Returns this cluster's own instance if its lease is valid and `viewer` may see it. Otherwise a peer's copy may
    /// replace it. The copy must be alive, unless there is no own instance to show.
    pub fn get_federated(
        &self,
        tenant: &TenantId,
        id: &InstanceId,
        viewer: &Viewer,
    ) -> Option<(InstanceView, Option<ForeignOrigin>)> {
        let own = self.get(tenant, id).filter(|view| viewer.sees(&view.instance));
        if own.as_ref().is_some_and(|view| !view.instance.is_lapsed()) {
            return own.map(|view| (view, None));
        }
        let now = self.now();
        let known = self.foreign().instances_with_id(tenant, id.as_str());
        let mut known = known.filter_map(|entry| Some((entry, self.peer_of(entry)?)));
        let known = known.find(|(entry, peer)| viewer.sees(&entry.instance) && self.is_first(entry, peer, now));
        match known.filter(|(entry, peer)| own.is_none() || is_alive(entry, peer, now)) {
            Some((entry, peer)) => {
                let (view, origin) = view_with_origin(peer, &entry.instance);
                Some((view, Some(origin)))
            }
            None => own.map(|view| (view, None)),
        }
    }

    /// The copies that a query shows beside this cluster's own instances at a revision. It reads only those whose id
    /// another instance has too.
    pub(super) fn shown_copies(&self, query: &Query, revision: Revision, now: ClusterTime) -> Matches<'_> {
        let (foreign, history, tenant) = (self.foreign(), self.history(), &query.tenant);
        let found = foreign.matches(tenant, &query.filter);
        let mut slots = found.slots();
        if slots.is_empty() {
            return found;
        }
        let leaving = self.peers().filter(|peer| peer.leaving).filter_map(|peer| foreign.slots_of(peer.name()));
        leaving.for_each(|leaving| slots.subtract(Posting::List(leaving)));

        let (mut contested, mut removed) = (slots.clone(), BTreeMap::new());
        contested.intersect(&[Posting::List(foreign.contested())]);
        for own in history.of(tenant).removed_after(revision).filter(|own| own.tenant == *tenant) {
            for slot in foreign.slots_with_id(tenant, own.id()).filter(|slot| slots.contains(*slot)) {
                contested.insert(slot);
                removed.extend(history.version_at(own, revision).map(|then| (own.id(), then)));
            }
        }
        let contest = Contest { state: self, query, revision, removed, now };
        contested.iter().filter(|slot| !contest.shows(*slot)).for_each(|slot| slots.remove(slot));
        found.within(slots)
    }

    /// The peer of a copy, unless an operator has removed the peer.
    fn peer_of(&self, entry: &ForeignInstance) -> Option<&Peer> {
        self.peer(&entry.peer).filter(|peer| !peer.leaving)
    }

    /// Whether queries prefer this copy to those of other peers with the same id. A live copy comes first, and then
    /// the peer's priority decides.
    fn is_first(&self, entry: &ForeignInstance, peer: &Peer, now: ClusterTime) -> bool {
        let order =
            |entry, peer: &Peer| (!is_alive(entry, peer, now), Reverse(peer.terms.priority), peer.terms.name.clone());
        let own = order(entry, peer);
        let mut others = self.foreign().instances_with_id(&entry.instance.tenant, entry.instance.id());
        others.all(|other| self.peer_of(other).is_none_or(|peer| order(other, peer) >= own))
    }
}

/// Whether the peer is not stale, and shows the instance as alive.
///
/// The state's own time is good enough for `now`. It stands still while nothing is written, but a reachable peer
/// sends a message every few seconds.
fn is_alive(entry: &ForeignInstance, peer: &Peer, now: ClusterTime) -> bool {
    !peer.is_stale(now) && entry.instance.status() != Status::Offline
}

/// Decides which instance a query shows, if several have the same id.
struct Contest<'a> {
    state: &'a State,
    query: &'a Query,
    revision: Revision,
    /// Own instances at that revision that were removed since.
    removed: BTreeMap<&'a str, &'a Arc<Instance>>,
    now: ClusterTime,
}

impl<'a> Contest<'a> {
    /// Whether the query shows the copy in this slot.
    fn shows(&self, slot: Slot) -> bool {
        let entry = self.state.foreign().at(slot);
        self.state.peer_of(entry).is_some_and(|peer| {
            let is_hidden = self.own(entry.instance.id()).is_some_and(|own| self.is_hidden(entry, peer, own));
            !is_hidden && self.state.is_first(entry, peer, self.now)
        })
    }

    /// This cluster's own instance with this id at the revision.
    fn own(&self, id: &str) -> Option<&'a Arc<Instance>> {
        self.removed.get(id).copied().or_else(|| {
            let slot = self.state.slot(&self.query.tenant, id)?;
            self.state.history().version_at(self.state.instance(slot), self.revision)
        })
    }

    /// Whether this cluster's own instance hides the copy. If its lease has expired, it does not hide a live copy,
    /// unless the query finds both: no id may come twice. An own instance that the viewer may not see hides nothing.
    /// Otherwise the viewer could infer it from the missing copy.
    fn is_hidden(&self, entry: &ForeignInstance, peer: &Peer, own: &Instance) -> bool {
        let filter = &self.query.filter;
        let counts = || !own.is_lapsed() || !is_alive(entry, peer, self.now) || filter.matches(own);
        filter.viewer.sees(own) && counts()
    }
}
