//! What a change of the registry means for alerts.

use std::sync::Arc;

use rollcall_registry::{Change, ChangeKind, Instance, Revision, State, Status, WallTime, marks};

use super::tracker::{Alert, Ending};

/// The condition of an instance in alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InstanceCondition {
    /// Also for maintenance, because an operator took the instance out of service.
    Fine,
    Degraded,
    Error,
    /// Its program has failed. That outlasts the deregistration, which follows at once.
    Crashed,
    /// The instance reports this, or its lease has expired.
    Offline,
    /// The registry removed the instance because it sent no heartbeats.
    Expired,
    /// The instance was deregistered.
    Removed,
}

impl InstanceCondition {
    pub(crate) fn for_instance(instance: &Instance) -> Self {
        match instance.known_status() {
            Status::Active | Status::Maintenance => Self::Fine,
            _ if is_excused(instance) => Self::Fine,
            _ if instance.crash().is_some() => Self::Crashed,
            Status::Degraded => Self::Degraded,
            Status::Error if instance.metadata_text(marks::STARTING).is_some() => Self::Fine,
            Status::Error => Self::Error,
            Status::Offline => Self::Offline,
        }
    }

    /// Whether the registry will say no more about the instance, unless its id returns.
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Expired | Self::Crashed)
    }

    /// Whether no operator needs to act.
    pub(crate) fn is_harmless(self) -> bool {
        matches!(self, Self::Fine | Self::Removed)
    }

    /// Whether a change between the two conditions causes no alert.
    pub(super) fn is_equivalent(self, other: Self) -> bool {
        self == other || (self.is_harmless() && other.is_harmless())
    }
}

/// Whether an operator or the program itself has taken the instance out of service.
fn is_excused(instance: &Instance) -> bool {
    !instance.rare.orders().is_empty() || instance.is_stopping()
}

/// A change of the registry that may cause an alert.
#[derive(Clone, Debug)]
pub(super) struct ConditionChange {
    pub(super) revision: Revision,
    pub(super) wall: WallTime,
    pub(super) before: InstanceCondition,
    pub(super) now: InstanceCondition,
    /// The instance after the change, or before its removal.
    pub(super) instance: Arc<Instance>,
    /// The instance may be starting or stopping, so its condition is trouble only if it lasts until then. Otherwise 0.
    pub(super) quiet_until: u64,
    pub(super) begins_to_serve: bool,
    /// Whether the instance served until this change.
    pub(super) has_served: bool,
    /// Set if no change of the instance has caused this one.
    pub(super) ending: Option<Ending>,
}

impl ConditionChange {
    /// None if the change cannot cause an alert.
    pub(super) fn from_registry(state: &State, change: &Change<'_>) -> Option<Self> {
        let before = change.before.map_or(InstanceCondition::Fine, |before| InstanceCondition::for_instance(before));
        let now = match change.after {
            // A stop is no recovery. The deregistration ends the alert.
            Some(after) if after.is_stopping() => before,
            Some(after) => InstanceCondition::for_instance(after),
            None if before == InstanceCondition::Crashed => before,
            None if change.kind == ChangeKind::Expired && !is_excused(change.instance()) => {
                InstanceCondition::Expired
            }
            None => InstanceCondition::Removed,
        };
        let has_served = change.before.is_some_and(|it| it.serves());
        let begins_to_serve = change.after.is_some_and(|it| it.serves()) && !has_served;
        // Later changes no longer show the problem, and the history may have lost its beginning.
        let stops_with_problem = !before.is_harmless() && change.after.is_some_and(|it| it.is_stopping());
        // A new instance may have expired before, and so recover now.
        if before == now && change.kind != ChangeKind::Registered && !begins_to_serve && !stops_with_problem {
            return None;
        }
        let grace_ends_at = change.after.filter(|_| !now.is_harmless()).and_then(|after| state.grace_ends_at(after));
        let (revision, wall, instance) = (change.revision, change.wall, change.instance().clone());
        let quiet_until = grace_ends_at.map_or(0, |end| end.0);
        Some(Self { revision, wall, before, now, instance, quiet_until, begins_to_serve, has_served, ending: None })
    }

    /// Stands in for the change by which an instance got its problem, if the history no longer has that.
    pub(super) fn of_existing(instance: &Arc<Instance>, wall: WallTime) -> Self {
        Self {
            revision: instance.revision,
            wall,
            before: InstanceCondition::Fine,
            now: InstanceCondition::for_instance(instance),
            instance: instance.clone(),
            quiet_until: 0,
            begins_to_serve: false,
            has_served: true,
            ending: None,
        }
    }

    /// The new condition, if very many instances can get it at once: those whose leases expire, and those that return
    /// after that.
    pub(super) fn mass_condition(&self) -> Option<InstanceCondition> {
        let Self { before, now, .. } = *self;
        let has_expired = matches!(now, InstanceCondition::Offline | InstanceCondition::Expired);
        let returns = before == InstanceCondition::Offline && now.is_harmless();
        (before != now && (has_expired || returns)).then_some(now)
    }

    /// `before` is the condition of the last alert.
    pub(super) fn into_alert(self, before: InstanceCondition) -> Alert {
        let Self { revision, wall, now, instance, ending, .. } = self;
        Alert { before, now, revision, wall, instance, ending }
    }
}
