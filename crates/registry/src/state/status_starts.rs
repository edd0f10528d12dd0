//! Since when each instance has had its status, for people.
//!
//! This follows from the changes, so no digest and no checkpoint has it. A node that starts derives it from the
//! history. So nodes may know it more or less exactly.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::State;
use crate::ids::WallTime;
use crate::index::Slot;
use crate::instance::Instance;

/// How many earlier versions of an instance to read for an event or for a page of an earlier revision.
const VERSIONS_MAX: usize = 64;

/// When an instance got its status, by the leader's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusStart {
    pub at: WallTime,
    /// Whether it may also have been earlier, because the history does not reach back so far.
    pub or_earlier: bool,
}

impl StatusStart {
    fn exactly(at: WallTime) -> Self {
        Self { at, or_earlier: false }
    }
}

/// By slot. Most instances have had one status since they were registered. They know that time themselves, and take no
/// memory here.
#[derive(Debug, Default)]
pub(super) struct StatusStarts(BTreeMap<Slot, StatusStart>);

impl StatusStarts {
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.0.keys().copied()
    }
}

impl State {
    /// Since when the instance at a slot has had its status.
    pub(super) fn status_start(&self, slot: Slot) -> StatusStart {
        let changed = self.status_starts.0.get(&slot).copied();
        changed.unwrap_or_else(|| StatusStart::exactly(self.instance(slot).registered_at))
    }

    /// The instance at this slot has just changed its status.
    pub(super) fn begin_status(&mut self, slot: Slot) {
        self.status_starts.0.insert(slot, StatusStart::exactly(self.wall));
    }

    /// The slot is free again.
    pub(super) fn forget_status(&mut self, slot: Slot) {
        self.status_starts.0.remove(&slot);
    }

    /// Derives all from the restored history. Each change is read at most once.
    pub(super) fn restore_status_starts(&mut self) {
        let changed = self.entries.iter().enumerate().filter_map(|(slot, entry)| {
            let instance = &entry.as_ref()?.instance;
            let start = self.trace_status(instance, usize::MAX);
            (start != StatusStart::exactly(instance.registered_at)).then_some((slot as Slot, start))
        });
        self.status_starts = StatusStarts(changed.collect());
    }

    /// Since when an instance has had its status at one of its revisions.
    pub(super) fn status_start_of_past(&self, instance: &Arc<Instance>) -> StatusStart {
        let lasts = |slot: &Slot| {
            let present = self.instance(*slot);
            if present.revision == instance.revision {
                return true;
            }
            // If the present status began before that revision, the instance had no other since.
            let then = self.history.origin_of(instance).map(|(began, _)| began);
            present.status() == instance.status() && then.is_some_and(|then| self.status_start(*slot).at < then)
        };
        let slot = self.lease_slot(instance.lease).filter(lasts);
        slot.map_or_else(|| self.trace_status(instance, VERSIONS_MAX), |slot| self.status_start(slot))
    }

    /// Goes back through the versions of an instance, until one had another status.
    fn trace_status(&self, instance: &Arc<Instance>, versions_max: usize) -> StatusStart {
        let (status, mut version, mut known) = (instance.status(), instance, self.wall);
        for _ in 0..versions_max {
            let Some((at, before)) = self.history.origin_of(version) else {
                return match version.revision == version.created_revision {
                    true => StatusStart::exactly(version.registered_at),
                    // No change that the history has dropped is later than this.
                    false => StatusStart { at: self.history.of(&version.tenant).floor().wall, or_earlier: true },
                };
            };
            match before {
                Some(before) if before.status() == status => (version, known) = (before, at),
                _ => return StatusStart::exactly(at),
            }
        }
        StatusStart { at: known, or_earlier: true }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MemoryCheckpoint, Options};
    use super::*;
    use crate::{
        ClusterTime, Command, Condition, HistoryLimits, InstanceId, Metadata, MetadataValue, Proposal, Registration,
        ServiceName, Status, TenantId, Term,
    };

    fn tenant() -> TenantId {
        TenantId::parse("t").unwrap()
    }

    fn id(id: &str) -> InstanceId {
        InstanceId::parse(id).unwrap()
    }

    fn register(id: &str, url: &str) -> Command {
        let registration = Registration::new(self::id(id), ServiceName::parse("n").unwrap(), url, 600_000);
        Command::register(tenant(), registration.pack(), Condition::None)
    }

    fn report(id: &str, status: Status, queue: &str) -> Command {
        let metadata = Some(Metadata::new([("queue", MetadataValue::Text(queue))]));
        Command::Heartbeat {
            tenant: tenant(),
            id: self::id(id),
            lease: None,
            status: Some(status),
            metadata,
            by: None,
        }
    }

    /// The time, with a `-` if it may be earlier.
    fn describe(start: StatusStart) -> String {
        format!("{}{}", start.at.0, if start.or_earlier { "-" } else { "" })
    }

    fn starts(state: &State) -> Vec<String> {
        let views = ["a", "b", "c"].map(|name| state.get(&tenant(), &id(name)).expect("it is registered"));
        views.into_iter().map(|view| describe(view.status_since.expect("it is an own instance"))).collect()
    }

    fn apply(state: &mut State, n: u64, command: Command) {
        let (stamp, wall) = (ClusterTime(n), WallTime(10 * n));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
    }

    #[test]
    fn status_start_survives_a_restart_as_far_as_the_history_reaches() {
        let (mut state, mut kept) = (State::for_test(Options::default()), MemoryCheckpoint::default());
        for (n, command) in (1..).zip([
            register("a", "http://1"),
            register("b", "http://1"),
            register("c", "http://1"),
            report("a", Status::Error, "0.1"),
            register("b", "http://2"),
            report("a", Status::Error, "0.2"),
            report("c", Status::Degraded, "0.1"),
            report("a", Status::Error, "0.3"),
        ]) {
            apply(&mut state, n, command);
        }
        assert_eq!(starts(&state), ["40", "20", "70"]);
        let past: Vec<_> = state.changes_after(state.oldest_known()).unwrap().collect();
        let past = past.iter().map(|change| state.view_of_past(change.instance()).status_since.map(describe));
        let expected = ["10", "20", "30", "40", "20", "40", "70", "40"].map(|start| Some(start.to_owned()));
        assert_eq!(past.collect::<Vec<_>>(), expected);

        kept.write(state.take_delta());
        let restored = |changes_max| {
            let history = HistoryLimits { changes_max, ..HistoryLimits::default() };
            starts(&kept.restore(Options { history, ..Options::default() }).unwrap())
        };
        assert_eq!(restored(100), ["40", "20", "70"]);
        // Then it is known that the status began at the time of the last forgotten change or earlier.
        assert_eq!(restored(3), ["50-", "50-", "70"]);
        assert_eq!(restored(1), ["70-", "70-", "70-"]);
    }

    #[test]
    fn instance_registered_after_a_removal_has_its_own_start() {
        let mut state = State::for_test(Options::default());
        let removal = Command::deregister(tenant(), id("a"), None, Condition::None);
        let commands = ["a", "b", "c"].map(|id| register(id, "http://1")).into_iter();
        let commands = commands.chain([report("a", Status::Error, "0.1"), removal, register("a", "http://1")]);
        for (n, command) in (1..).zip(commands) {
            apply(&mut state, n, command);
        }
        state.assert_consistent();
        assert_eq!(starts(&state), ["60", "20", "30"]);
    }
}
