//! The order of [`Sort::Worst`](super::Sort::Worst).

use super::order::{Sorter, Source};
use crate::index::Slot;
use crate::index::property::Property;
use crate::instance::Instance;
use crate::query::matches::Matches;
use crate::registration::Status;

/// All severities, the highest first, with the property of their instances. If an instance has several of these
/// properties, the highest severity counts. The last one is that of all other instances.
const SEVERITIES: [(u32, Option<Property<'static>>); 6] = [
    (5, Some(Property::Status(Status::Error))),
    (4, Some(Property::Status(Status::Degraded))),
    (3, Some(Property::Status(Status::Offline))),
    (2, Some(Property::Suspect)),
    (1, Some(Property::Status(Status::Maintenance))),
    (0, None),
];

/// How much an instance needs an operator.
pub(super) fn severity(instance: &Instance) -> u32 {
    match instance.status() {
        Status::Error => 5,
        Status::Degraded => 4,
        Status::Offline => 3,
        Status::Maintenance | Status::Active if instance.is_suspect() => 2,
        Status::Maintenance => 1,
        Status::Active => 0,
    }
}

impl<S: Source> Sorter<'_, S> {
    /// The first of these instances after the query's position, worst first, and one more than its limit. Most
    /// instances are active, and it reads those only if the page reaches them.
    pub(super) fn worst(&self, found: &Matches<'_>) -> Vec<Slot> {
        let query = self.query;
        let (mut rest, mut first) = (found.clone(), Vec::new());
        for (severity, property) in SEVERITIES {
            let equals = property.map_or_else(|| rest.clone(), |property| rest.with([property]));
            rest = property.and_then(|property| rest.without(property)).unwrap_or(rest);
            let after = query.after.as_ref();
            if after.is_some_and(|after| after.score.0 < severity) {
                continue;
            }
            let equals = equals.slots();
            if equals.is_empty() {
                continue;
            }
            // The position is within the instances of its severity, and before all others.
            let after = after.filter(|after| after.score.0 == severity);
            first.extend(self.by_id(&equals, after.map(|after| after.id.as_str()), query.limit + 1 - first.len()));
            if first.len() > query.limit {
                break;
            }
        }
        first
    }
}
