//! The entries of a delta: the last change of each instance, in an order that all clients can apply.
//!
//! The original lists an application's entries in the order of their last changes. Two clients need more than that:
//!
//! - Netflix's client drops an application that has become empty, and takes the delta's over whole at the next entry,
//!   with all that was deleted before. Its count is then wrong, and it fetches everything. So deletions come last.
//! - eureka-js-client knows an instance by its address. A deletion would take the successor at that address with it,
//!   and this client never notices. So such a deletion comes first.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_node::{RecentChange, pause};
use rollcall_registry::{Filter, Instance, Revision};

use super::applications::Applications;
use super::document::{Document, listed_id};
use super::render::{ActionType, Entry, application_name};
use super::status::EurekaStatus;

/// An entry, with the revision of its last change.
type Change<'a> = (Revision, Entry<'a>);

/// Where an entry stands within its application.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Replaced,
    Registered,
    Deleted,
}

/// Clients keep one instance for each application and ID.
pub(super) fn identity(instance: &Instance) -> Option<(String, Cow<'_, str>)> {
    Some((application_name(&instance.registration()), listed_id(instance)?))
}

/// The status of a `stopping` instance also changes when another instance does, so the delta always has it.
pub(super) async fn last_changes<'a>(
    changes: &'a [RecentChange],
    filter: &Filter,
    stopping: &'a [(Arc<Instance>, EurekaStatus)],
) -> Applications<'a> {
    let mut by_name = BTreeMap::<String, BTreeMap<Cow<'a, str>, Change<'a>>>::new();
    let listed = |side: &'a Option<Arc<Instance>>| {
        let instance = side.as_deref().filter(|instance| filter.matches(instance))?;
        Some((identity(instance)?, instance))
    };
    for change in changes {
        pause().await;
        let before = listed(&change.before);
        let after = listed(&change.after);
        let is_known = before.as_ref().zip(after.as_ref()).is_some_and(|((before, _), (after, _))| before == after);
        let action = if is_known { ActionType::Modified } else { ActionType::Added };
        // If the application and the ID stay, the second entry replaces the first.
        for (side, action) in [(before, ActionType::Deleted), (after, action)] {
            if let Some(((name, id), instance)) = side {
                by_name.entry(name).or_default().insert(id, (change.revision, Entry::new(instance, action)));
            }
        }
    }
    for (instance, status) in stopping {
        pause().await;
        if let Some((name, id)) = identity(instance) {
            let entry = Entry { instance, status: *status, action: ActionType::Modified };
            by_name.entry(name).or_default().insert(id, (instance.revision, entry));
        }
    }
    let mut applications = Applications::default();
    for (name, changes) in by_name {
        applications.0.insert(name, in_order(changes.into_values().collect()).await);
    }
    applications
}

async fn in_order(changes: Vec<Change<'_>>) -> Vec<Entry<'_>> {
    let is_deleted = |entry: &Entry<'_>| entry.action == ActionType::Deleted;
    let mut addresses_in_use = BTreeSet::new();
    for (_, entry) in changes.iter().filter(|(_, entry)| !is_deleted(entry)) {
        addresses_in_use.extend(address(entry.instance));
        pause().await;
    }
    let mut placed = Vec::with_capacity(changes.len());
    for (revision, entry) in changes {
        let place = if !is_deleted(&entry) {
            Place::Registered
        } else if address(entry.instance).is_some_and(|address| addresses_in_use.contains(&address)) {
            Place::Replaced
        } else {
            Place::Deleted
        };
        placed.push(((place, revision), entry));
        pause().await;
    }
    placed.sort_by(|(first, _), (second, _)| first.cmp(second));
    placed.into_iter().map(|(_, entry)| entry).collect()
}

/// The members by which eureka-js-client tells instances apart.
fn address(instance: &Instance) -> Option<(String, u16)> {
    let document = Document::from_registration(&instance.registration())?;
    Some((document.host_name, document.port.number))
}
