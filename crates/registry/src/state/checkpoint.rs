//! The header of a checkpoint, and the loader that builds a state from stored rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::loaded_instances::{LoadedInstance, LoadedInstances, check_order};
use super::stored_downs::DownFacts;
use super::stored_history::{LoadedHistory, StoredChange, TenantChanges};
use super::tables::{ListedRow, Row};
use super::tenants_loader::TenantsLoader;
use super::{ById, Options, Session, State};
use crate::digest::{self, Digest};
use crate::history::Floor;
use crate::ids::{ClusterTime, Edition, Epoch, InstanceId, LeaseId, Revision, TenantId, WallTime};
use crate::instance::{Instance, SUPERSEDED_MAX};
use crate::wall_clock::WallClock;

/// Identifies an instance.
pub type InstanceKey = (TenantId, InstanceId);

/// The parts of the state that are not rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub epoch: Epoch,
    pub revision: Revision,
    /// The number of changes of definitions.
    pub edition: Edition,
    pub now: ClusterTime,
    pub wall: WallTime,
    /// By node id.
    pub sessions: BTreeMap<u64, Session>,
    /// Covers everything except the epoch. The loader compares it with the digest of the loaded state.
    pub digest: Digest,
}

impl State {
    pub fn header(&self) -> Header {
        Header {
            epoch: self.epoch,
            revision: self.revision,
            edition: self.edition,
            now: self.now,
            wall: self.wall,
            sessions: self.sessions.clone(),
            digest: self.digest(),
        }
    }
}

/// Why the stored rows are no valid state: the stored data is not what the node wrote.
#[derive(Debug, thiserror::Error)]
pub enum StateLoadError {
    #[error("instance {id} of tenant {tenant} has no deadline for its lease {lease}")]
    DeadlineMissing { tenant: TenantId, id: InstanceId, lease: LeaseId },
    #[error("instance {id} of tenant {tenant} has two rows")]
    Twice { tenant: TenantId, id: InstanceId },
    #[error("instance {id} of tenant {tenant} is out of order")]
    Order { tenant: TenantId, id: InstanceId },
    #[error("lease {lease} belongs to two instances")]
    LeaseTwice { lease: LeaseId },
    #[error("instance {id} of tenant {tenant} is invalid: {fault}")]
    Impossible { tenant: TenantId, id: InstanceId, fault: &'static str },
    #[error("{deadlines} deadlines for {instances} instances")]
    DeadlineCount { deadlines: usize, instances: usize },
    #[error("the history has {changes} changes, but the revision is {revision}")]
    HistoryTooLong { changes: u64, revision: Revision },
    #[error("the history's change {revision} does not match the instance that it changed")]
    HistoryMismatch { revision: Revision },
    #[error("a row of table {table} is invalid: {fault}")]
    Row { table: &'static str, fault: Box<str> },
    #[error("the rows have the digest {found}, but {expected} was written")]
    Digest { found: Digest, expected: Digest },
}

impl StateLoadError {
    pub(crate) fn row<R: Row>(key: &R::Key, fault: &'static str) -> Self {
        Self::Row { table: R::FORMAT.table, fault: format!("{key:?}: {fault}").into() }
    }
}

/// Builds a state from stored rows. The caller first adds all deadlines, ordered by lease, and then all instances,
/// ordered by key. It adds the history in order, and the rows of other tables in any order.
#[derive(Debug)]
pub struct StateLoader {
    state: State,
    expected: Digest,
    deadlines: Vec<(LeaseId, ClusterTime)>,
    history: Vec<StoredChange>,
    /// The revision of the last change in `history`.
    history_end: Revision,
    /// The history by tenant. It counts instead of `history` if the checkpoint has a [`super::PastDelta`].
    past: LoadedHistory,
    downs: Vec<(Instance, DownFacts)>,
    tenants: TenantsLoader,
}

impl StateLoader {
    pub fn new(options: Options, header: Header) -> Self {
        let mut state = State::new(options);
        state.epoch = header.epoch;
        state.revision = header.revision;
        state.dirty.saved_revision = header.revision;
        state.edition = header.edition;
        state.now = header.now;
        state.wall = header.wall;
        state.wall_clock = WallClock::new(header.now, header.wall);
        state.sessions = header.sessions;
        Self {
            state,
            expected: header.digest,
            deadlines: Vec::new(),
            history: Vec::new(),
            history_end: Revision(0),
            past: LoadedHistory::default(),
            downs: Vec::new(),
            tenants: TenantsLoader::new(options),
        }
    }

    /// Adds the record of earlier wall clock times, if it matches the header. A program that does not know this record
    /// may have written a later header.
    pub fn wall_clock(&mut self, clock: WallClock) {
        if clock.shows(self.state.now, self.state.wall) {
            self.state.wall_clock = clock;
        }
    }

    pub fn deadline(&mut self, lease: LeaseId, deadline: ClusterTime) {
        // `finish` makes sure that each deadline belongs to an instance.
        self.state.rows.add(digest::hash_deadline(lease, deadline));
        self.deadlines.push((lease, deadline));
    }

    /// Adds the next instances.
    pub fn instances(&mut self, loaded: LoadedInstances) -> Result<(), StateLoadError> {
        if let (Some(Some(last)), Some(next)) = (self.state.entries.last(), loaded.first()) {
            check_order(&last.instance, next)?;
        }
        if self.state.entries.is_empty() {
            self.state.entries.reserve(self.deadlines.len());
            self.state.groups.reserve(self.deadlines.len());
            self.state.numbers.reserve(self.deadlines.len());
            self.state.leases.reserve(self.deadlines.len());
        }
        self.state.rows.add(loaded.rows.fingerprint());
        for tenant in loaded.tenants {
            self.tenants.open(&tenant);
            tenant.instances.into_iter().try_for_each(|instance| self.insert(instance))?;
        }
        Ok(())
    }

    fn insert(&mut self, loaded: LoadedInstance) -> Result<(), StateLoadError> {
        let LoadedInstance { mut instance, mut id, ttl_ms, numbers, is_sharing, text_hash, keys, content_key } =
            loaded;
        let lease = instance.lease;
        let Some(deadline) = self.deadline_of(lease) else {
            let (tenant, id) = instance.key();
            return Err(StateLoadError::DeadlineMissing { tenant, id, lease });
        };
        if self.state.lease_slot(lease).is_some() {
            return Err(StateLoadError::LeaseTwice { lease });
        }
        self.check(&instance, ttl_ms, deadline)?;
        let slot = self.state.new_slot();
        let last = self.state.replace_last_with_text(text_hash, slot);
        // Nearly all instances share their text already. Then this must not read it.
        let last = last.filter(|last| !is_sharing && last.tenant == instance.tenant);
        if let Some(shared) = last.and_then(|last| instance.registration.sharing(&last.registration)) {
            id = ById::new(&shared);
            Arc::make_mut(&mut instance).registration = shared;
        }
        self.tenants.add_keys(slot, &keys);
        self.state.groups[slot as usize] = self.tenants.add(slot, id, content_key, &instance);
        self.state.numbers[slot as usize] = numbers;
        self.state.fill_slot(slot, instance, ttl_ms, deadline);
        Ok(())
    }

    fn deadline_of(&self, lease: LeaseId) -> Option<ClusterTime> {
        // Leases are in order, so this one is no later than if there were no gaps. Without gaps it is right there.
        let (first, _) = self.deadlines.first()?;
        let distance = usize::try_from(lease.0.checked_sub(first.0)?).unwrap_or(usize::MAX);
        let end = distance.saturating_add(1).min(self.deadlines.len());
        let last = self.deadlines[end - 1];
        let found = if last.0 == lease {
            Some(last)
        } else {
            let at = self.deadlines[..end].binary_search_by_key(&lease, |(lease, _)| *lease).ok()?;
            Some(self.deadlines[at])
        };
        found.map(|(_, deadline)| deadline)
    }

    /// Checks what `apply` takes for granted. The digest alone proves only that the row was not damaged.
    fn check(&self, instance: &Instance, ttl_ms: u32, deadline: ClusterTime) -> Result<(), StateLoadError> {
        let (state, Instance { lease, revision, created_revision, .. }) = (&self.state, instance);
        let superseded = instance.rare.superseded();
        let fault = if *revision > state.revision {
            "its revision is ahead of the registry's"
        } else if lease.0 > revision.0 {
            "its lease is ahead of its revision"
        } else if created_revision.0 > superseded.first().unwrap_or(lease).0 {
            "it was created after its first lease"
        } else if superseded.len() > SUPERSEDED_MAX {
            "it has too many superseded leases"
        } else if !superseded.is_sorted_by(|a, b| a < b) || superseded.last() >= Some(lease) {
            "its leases are out of order"
        } else if superseded.iter().any(|lease| state.lease_slot(*lease).is_some()) {
            "a superseded lease belongs to another instance"
        } else if deadline > state.now.plus_ms(ttl_ms.into()) {
            "its deadline is later than its TTL allows"
        } else if instance.is_lapsed()
            && (deadline > state.now || instance.registration.reap_after_ms() == 0 && !instance.has_renewing_check())
        {
            "it is offline, but its lease has not run out"
        } else if !instance.has_lease() && deadline > state.now {
            "it is suspect, but its lease has not run out"
        } else if instance.registered_at > state.wall {
            "its registration time is in the future"
        } else if instance.rare.checks().unnamed().is_some_and(|check| check.since > state.wall) {
            "its health check time is in the future"
        } else {
            return Ok(());
        };
        let (tenant, id) = instance.key();
        Err(StateLoadError::Impossible { tenant, id, fault })
    }

    /// Adds the changes from revision `first` on. After a gap, the earlier changes are useless and dropped.
    pub fn history(&mut self, first: Revision, changes: Vec<StoredChange>) {
        if Some(first.0) != self.history_end.0.checked_add(1) {
            self.history.clear();
        }
        self.history_end = Revision(first.0.saturating_add(changes.len() as u64).saturating_sub(1));
        self.history.extend(changes);
    }

    /// Adds the next changes of a tenant. Only the floor of its first ones counts.
    pub fn tenant_history(&mut self, tenant: TenantId, TenantChanges { floor, changes }: TenantChanges) {
        self.past.floors.entry(tenant).or_insert(floor);
        self.past.changes.extend(changes);
    }

    /// Each checkpoint with a [`super::PastDelta`] has this.
    pub fn floor_of_others(&mut self, floor: Floor) {
        self.past.floor_of_others = floor;
        self.state.dirty.has_saved_past = true;
    }

    /// Adds a service that went down, with its last instance.
    pub fn down(&mut self, instance: Instance, facts: DownFacts) {
        self.downs.push((instance, facts));
    }

    pub fn row<R: ListedRow>(&mut self, row: R) -> Result<(), StateLoadError> {
        self.state.restore_row(row)
    }

    pub fn finish(mut self) -> Result<State, StateLoadError> {
        self.state.tenants = self.tenants.finish();
        let (deadlines, instances) = (self.deadlines.len(), self.state.len());
        let in_tenants: usize = self.state.tenants.values().map(|tenant| tenant.ids.len()).sum();
        assert_eq!(in_tenants, instances, "an instance is not among those of its tenant");
        if deadlines != instances {
            return Err(StateLoadError::DeadlineCount { deadlines, instances });
        }
        self.state.finish_settings()?;
        self.state.check_federation()?;
        self.state.verify_check_rows()?;
        self.state.finish_holds()?;
        let (found, expected) = (self.state.digest(), self.expected);
        if found != expected {
            return Err(StateLoadError::Digest { found, expected });
        }
        if self.history_end != self.state.revision {
            // A history that ends before the current revision is useless, because the later changes are missing.
            self.history.clear();
        }
        let has_past = self.state.dirty.has_saved_past;
        let history = if has_past { self.past } else { self.state.number_changes(self.history)? };
        self.state.restore_history(history)?;
        self.state.restore_status_starts();
        self.state.derive_down_services();
        if has_past {
            self.state.down.restore(self.downs);
        }
        self.state.restore_contested();
        Ok(self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::lifetime::Presence;
    use crate::instance::RareFields;
    use crate::state::Delta;
    use crate::{
        Command, Condition, Kind, Metadata, MetadataValue, PackedRegistration, Proposal, Registration, ServiceName,
        Term,
    };

    fn registration(n: u64) -> PackedRegistration {
        let number = n.to_string();
        let registration = Registration {
            kind: Kind::Agent,
            version: Some(if n.is_multiple_of(2) { "1.0.0" } else { "1.1.0" }.into()),
            // One tag that all instances have twice, one that some have, and one that few have.
            tags: ["all".into(), "all".into(), format!("of-{}", n % 5).into(), format!("few-{}", n / 3).into()]
                .into(),
            metadata: Metadata::new([("number", MetadataValue::Text(&number))]),
            ..Registration::new(
                InstanceId::parse(&format!("i{n}")).unwrap(),
                ServiceName::parse(&format!("s{}", n % 7)).unwrap(),
                "http://a",
                1_000 + n as u32,
            )
        };
        registration.pack()
    }

    fn tenant(name: &str) -> TenantId {
        TenantId::parse(name).unwrap()
    }

    /// Two tenants, with enough instances for postings of all sizes, and the first delta.
    fn filled() -> (State, Delta) {
        let mut state = State::for_test(Options::default());
        for n in 0..2_000 {
            let tenant = tenant(if n % 3 == 0 { "red" } else { "blue" });
            let command = Command::register(tenant, registration(n), Condition::None);
            let proposal =
                Proposal { stamp: ClusterTime(n), wall: WallTime(n), commands: vec![command], once: Vec::new() };
            state.apply(Term(1), &proposal);
        }
        let delta = state.take_delta();
        (state, delta)
    }

    /// Adds the instances to the loader in pieces of this length.
    fn restore(delta: &Delta, instances: &[Arc<Instance>], piece: usize) -> Result<State, StateLoadError> {
        let mut loader = StateLoader::new(Options::default(), delta.header.clone());
        delta.deadlines.iter().for_each(|(lease, deadline)| loader.deadline(*lease, *deadline));
        for piece in instances.chunks(piece) {
            let mut loaded = LoadedInstances::new(Options::default());
            piece.iter().try_for_each(|instance| loaded.push(Instance::clone(instance)))?;
            loader.instances(loaded)?;
            loader.instances(LoadedInstances::new(Options::default()))?;
        }
        delta.tables.rules.put.iter().try_for_each(|row| loader.row(*row))?;
        loader.finish()
    }

    /// A piece may have instances of both tenants, or end between them. The last one has all instances.
    const PIECES: [usize; 4] = [1, 3, 1_333, 2_000];

    #[test]
    fn p2_restored_state_has_the_same_indexes() {
        let (lived, delta) = filled();
        for piece in PIECES {
            let restored = restore(&delta, &delta.instances, piece).unwrap();
            restored.assert_consistent();
            assert_eq!(restored.digest(), lived.digest());
            for name in ["red", "blue"] {
                let versions =
                    |state: &State| state.index(&tenant(name)).unwrap().versions().collect::<Vec<_>>().join(" ");
                assert_eq!(versions(&restored), versions(&lived));
            }
        }
    }

    #[test]
    fn p13_rows_that_come_twice_or_out_of_order_are_refused() {
        let (_, delta) = filled();
        let rows = || delta.instances.clone();
        let mut twice = rows();
        twice.insert(5, twice[4].clone());
        let mut swapped = rows();
        swapped.swap(4, 5);
        let mut again = rows();
        let first = again.remove(0);
        again.push(first);
        let mut lacking = rows();
        lacking.pop();
        for piece in PIECES {
            let refused = |instances: &[Arc<Instance>]| restore(&delta, instances, piece).unwrap_err();
            assert!(matches!(refused(&twice), StateLoadError::Twice { .. }));
            assert!(matches!(refused(&swapped), StateLoadError::Order { .. }));
            assert!(matches!(refused(&again), StateLoadError::Order { .. }));
            assert!(matches!(refused(&lacking), StateLoadError::DeadlineCount { .. }));
        }
    }

    fn register(id: &str, url: &str) -> Command {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
        let registration = Registration::new(id, name, url, 1_000).pack();
        Command::register(tenant("t"), registration, Condition::None)
    }

    /// A state with two instances: `a` has leases 1 and 2, and `b` has lease 3. `change` alters `b` before it is
    /// loaded.
    fn restored(change: impl FnOnce(&mut Instance, &mut ClusterTime)) -> Result<State, StateLoadError> {
        let mut state = State::for_test(Options::default());
        let commands = vec![register("a", "http://1"), register("a", "http://2"), register("b", "http://3")];
        let proposal = Proposal { stamp: ClusterTime(5), wall: WallTime(7), commands, once: Vec::new() };
        state.apply(Term(1), &proposal);
        let Delta { header, instances, deadlines, tables, .. } = state.take_delta();
        let [a, b] = instances.try_into().expect("two instances");
        let (mut b, mut deadline) = (Instance::clone(&b), deadlines[1].1);
        change(&mut b, &mut deadline);
        let mut loader = StateLoader::new(Options::default(), header);
        let mut deadlines = [deadlines[0], (b.lease, deadline)];
        deadlines.sort();
        deadlines.into_iter().for_each(|(lease, deadline)| loader.deadline(lease, deadline));
        let mut loaded = LoadedInstances::new(Options::default());
        loaded.push(Instance::clone(&a))?;
        loaded.push(b)?;
        loader.instances(loaded)?;
        tables.rules.put.into_iter().try_for_each(|row| loader.row(row))?;
        loader.finish()
    }

    #[test]
    fn p13_a_row_that_no_state_can_hold_is_refused() {
        restored(|_, _| {}).unwrap().assert_consistent();
        let refused = |expected: &str, change: &dyn Fn(&mut Instance, &mut ClusterTime)| {
            let refused = restored(|instance, deadline| change(instance, deadline)).unwrap_err();
            assert_eq!(refused.to_string(), format!("instance b of tenant t is invalid: {expected}"));
        };
        let earlier = |leases: &[u64]| RareFields::new(None, leases.iter().copied().map(LeaseId).collect(), None);
        let remembers = |leases: &'static [u64]| {
            move |b: &mut Instance, _: &mut ClusterTime| (b.created_revision, b.rare) = (Revision(0), earlier(leases))
        };
        refused("its revision is ahead of the registry's", &|b, _| b.revision = Revision(4));
        refused("its lease is ahead of its revision", &|b, _| b.lease = LeaseId(4));
        refused("it was created after its first lease", &|b, _| b.created_revision = Revision(4));
        refused("it was created after its first lease", &|b, _| b.rare = earlier(&[0]));
        refused("it has too many superseded leases", &remembers(&[0; SUPERSEDED_MAX + 1]));
        refused("its leases are out of order", &remembers(&[0, 0]));
        refused("its leases are out of order", &remembers(&[3]));
        refused("a superseded lease belongs to another instance", &remembers(&[1]));
        refused("a superseded lease belongs to another instance", &remembers(&[0, 2]));
        refused("its deadline is later than its TTL allows", &|_, deadline| *deadline = ClusterTime(1_006));
        refused("it is offline, but its lease has not run out", &|b, _| b.presence = Presence::Lapsed);
        refused("it is offline, but its lease has not run out", &|b, deadline| {
            (b.presence, *deadline) = (Presence::Lapsed, ClusterTime(5))
        });
        refused("it is suspect, but its lease has not run out", &|b, _| b.presence = Presence::Suspect);
        refused("its registration time is in the future", &|b, _| b.registered_at = WallTime(8));
        // These rows are valid, but differ from what was written.
        assert!(matches!(restored(|_, at| *at = ClusterTime(1_004)), Err(StateLoadError::Digest { .. })));
        assert!(matches!(restored(|b, _| b.registered_at = WallTime(6)), Err(StateLoadError::Digest { .. })));
    }
}
