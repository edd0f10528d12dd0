//! Queries of an earlier revision, for the later pages of a result.
//!
//! No order depends on the load, and few filters do. So an instance that has only reported loads since the revision is
//! found and sorted as it is now. Its earlier version is read only if it is on the page.

use std::sync::Arc;

use super::{Forgotten, Page, Query, Sort, Sorter, Source};
use crate::history::Loads;
use crate::ids::Revision;
use crate::index::Slot;
use crate::index::slots::Slots;
use crate::instance::Instance;
use crate::query::matches::Matches;
use crate::state::State;

impl State {
    /// Answers from the state at `revision`, by undoing the changes since then. The ranking uses the current tenant
    /// settings. So between pages, the caller must check that [`Self::ranking_fingerprint`] is still the same.
    pub fn query_at(&self, query: &Query, revision: Revision) -> Result<Page, Forgotten> {
        if revision < self.history_of(&query.tenant).oldest_known() || revision > self.revision() {
            return Err(Forgotten(revision));
        }
        if revision == self.revision() {
            return Ok(self.query(query));
        }
        let (found, ranker) = (self.find(&query.tenant, &query.filter), self.ranker(query));
        let (slots, sorter) = (found.slots(), Sorter { source: self, query, ranker: &ranker });
        let (instances, total) = match &query.after {
            Some(after) if query.sort == Sort::Id && sorter.is_walked(&slots, query.limit + 1) => {
                (sorter.walk_at(revision, &slots, after.id.as_str()), after.total)
            }
            _ => sorter.undo(revision, found, &slots),
        };
        let first = query.first(&ranker, instances.into_iter().map(|each| (&**each, each)), query.limit + 1);
        let views = first.into_iter().map(|instance| self.view_of_past(instance)).collect();
        Ok(Page::new(query, &ranker, views, total, revision))
    }

    /// The last change of the instance at a slot.
    pub(super) fn last_change_of(&self, slot: Slot, loads: Loads) -> Revision {
        match loads {
            Loads::Included => self.instance(slot).revision,
            Loads::Skipped => self.numbers[slot as usize].changed,
        }
    }
}

impl<'a> Sorter<'a, State> {
    /// Matches at a revision, which include the first ones after an id. It goes through the current ids, and then adds
    /// instances that were removed since.
    fn walk_at(&self, revision: Revision, found: &Slots, after: &str) -> Vec<&'a Arc<Instance>> {
        let (state, query) = (self.source, self.query);
        let (history, loads) = (state.history(), query.filter.loads());
        let present = state.walk(&query.tenant, Some(after)).filter_map(|slot| {
            let then = || history.version_at(state.instance(slot), revision);
            match state.last_change_of(slot, loads) <= revision {
                true => found.contains(slot).then(then)?,
                false => then().filter(|then| query.filter.matches(then)),
            }
        });
        let mut matches: Vec<_> = present.take(query.limit + 1).collect();
        // Instances after the end of a full page do not matter.
        let last = matches.get(query.limit).copied().map(|instance| instance.id());
        let removed = history.of(&query.tenant).removed_after(revision).filter(|removed| {
            removed.tenant == query.tenant && removed.id() > after && last.is_none_or(|last| removed.id() < last)
        });
        let removed = removed.filter_map(|removed| history.version_at(removed, revision));
        matches.extend(removed.filter(|then| query.filter.matches(then)));
        matches
    }

    /// Matches at a revision, which include the first ones, and the number of all. All are the current matches that
    /// have not changed since, and the earlier versions of the others. `slots` are those of `found`.
    fn undo(&self, revision: Revision, found: Matches<'_>, slots: &Slots) -> (Vec<&'a Arc<Instance>>, u64) {
        let (state, query) = (self.source, self.query);
        let (history, loads) = (state.history(), query.filter.loads());
        let unchanged = slots.filter(|slot| state.last_change_of(slot, loads) <= revision);
        let (first, unchanged) = self.first(&found.within(unchanged));
        let marks = query.filter.mark_filter(state.index_seed());
        let replaced = history.of(&query.tenant).replaced_after(revision, loads, &marks);
        let mut matches: Vec<_> =
            replaced.filter(|then| then.tenant == query.tenant && query.filter.matches(then)).collect();
        let total = unchanged + matches.len() as u64;
        matches.extend(first.into_iter().filter_map(|slot| history.version_at(state.instance(slot), revision)));
        (matches, total)
    }
}
