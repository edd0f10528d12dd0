//! The copies of peers' instances for watches: first all of them in pages, and then each change.

use super::federated::view_with_origin;
use super::{ForeignOrigin, InstanceView, Source};
use crate::ids::{ClusterTime, InstanceId, TenantId};
use crate::index::Slot;
use crate::index::slots::{Posting, Slots};
use crate::query::filter::Filter;
use crate::state::{PeerChange, State};

/// Most copies that are checked for one page. A page may therefore end before it is full.
const SCANNED_MAX: usize = 2_048;

/// One page of copies.
#[derive(Clone, Debug, Default)]
pub struct ForeignPage {
    /// In the order of ids. If several peers have an id, each copy is included.
    pub found: Vec<(InstanceView, ForeignOrigin)>,
    /// The last id that was checked, if there are more.
    pub end: Option<InstanceId>,
    /// The number of the latest change that the page includes.
    pub sequence: u64,
}

impl State {
    /// The copies of a tenant after an id that match any of the filters. The page has about `limit` copies and
    /// `bytes_max` bytes. Copies with the same id are always on one page. This cluster's own instances hide none of
    /// them.
    pub fn foreign_page(
        &self,
        tenant: &TenantId,
        filters: &[Filter],
        after: Option<&InstanceId>,
        limit: usize,
        bytes_max: usize,
    ) -> ForeignPage {
        let mut page = ForeignPage { sequence: self.foreign_sequence(), ..ForeignPage::default() };
        let foreign = self.foreign();
        let each: Vec<Slots> = filters.iter().map(|filter| foreign.matches(tenant, filter).slots()).collect();
        let slots = Slots::union(&each.iter().map(Posting::List).collect::<Vec<_>>());
        let (mut bytes, mut last) = (0, None::<&str>);
        for (scanned, slot) in self.foreign_slots_after(tenant, &slots, after, limit).enumerate() {
            let entry = foreign.at(slot);
            let id = entry.instance.id();
            let is_full = page.found.len() >= limit || bytes >= bytes_max || scanned >= SCANNED_MAX;
            if is_full && last.is_some_and(|last| last != id) {
                page.end = last.map(InstanceId::from_checked);
                break;
            }
            last = Some(id);
            let peer = self.peer(&entry.peer).filter(|peer| !peer.leaving);
            if let Some(peer) = peer.filter(|_| slots.contains(slot)) {
                bytes += entry.instance.bytes();
                page.found.push(view_with_origin(peer, &entry.instance));
            }
        }
        page
    }

    /// All copies in `slots` after an id, in the order of ids. The result may have other copies in between.
    fn foreign_slots_after<'a>(
        &'a self,
        tenant: &'a TenantId,
        slots: &Slots,
        after: Option<&'a InstanceId>,
        limit: usize,
    ) -> Box<dyn Iterator<Item = Slot> + 'a> {
        let foreign = self.foreign();
        let after = after.map(InstanceId::as_str);
        // The same estimate as for queries: going through the ids costs ids/slots ids for each match.
        let ids = foreign.ids_len(tenant) as u128;
        if u128::from(slots.len()).pow(2) > limit as u128 * ids {
            return Box::new(foreign.walk(tenant, after));
        }
        let with_id = slots.iter().map(|slot| (foreign.at(slot).instance.id(), slot));
        let mut sorted: Vec<_> = with_id.filter(|(id, _)| after.is_none_or(|after| *id > after)).collect();
        sorted.sort_unstable();
        Box::new(sorted.into_iter().map(|(_, slot)| slot))
    }

    /// The changed copy, or its last version if it was removed.
    pub fn foreign_changed(&self, change: &PeerChange<'_>) -> (InstanceView, ForeignOrigin) {
        let instance = change.instance();
        self.peer(change.peer).map_or_else(
            // The peer's row is already deleted.
            || {
                let (peer, never) = (change.peer.clone(), ClusterTime(0));
                let view = InstanceView::until(instance.clone(), never);
                (view, ForeignOrigin { peer, stale_after: never, heard_at: change.wall })
            },
            |peer| view_with_origin(peer, instance),
        )
    }
}
