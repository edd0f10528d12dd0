//! The replicated state.
//!
//! Invariants, which [`State::assert_consistent`] checks together:
//! - The revision rises by one with each visible change, and with nothing else.
//! - A lease id is the revision that granted the lease, so each id is used once.
//! - Each instance is scheduled no later than it is due, so no due lease is missed. Suspects wait in a separate
//!   queue, and are scheduled only while their lease is valid.
//! - The sum in the digest equals the sum over all rows.

mod access_tokens;
mod alert_targets;
mod bindings;
mod by_id;
mod census;
mod changes;
pub(crate) mod checkpoint;
mod consistency;
mod definition_authors;
mod definitions;
mod delta;
mod dismissals;
mod down;
mod down_table;
mod expire;
mod federation;
mod foreign;
mod join_tokens;
mod key_sets;
mod lease_table;
mod loaded_instances;
mod long_lists;
mod lookup;
mod memory_checkpoint;
mod outages;
mod peer_changes;
mod quotas;
pub(crate) mod rules;
pub(crate) mod schedule;
mod served;
mod sessions;
mod shared_texts;
mod signatures;
mod status_starts;
mod stored_downs;
mod stored_history;
pub(crate) mod tables;
mod tenancy;
pub(crate) mod tenant_settings;
mod tenants_loader;
mod write;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

pub(crate) use by_id::ById;
pub use checkpoint::{Header, InstanceKey, StateLoadError, StateLoader};
pub use definitions::Definitions;
pub use delta::{Delta, UnsortedDelta};
pub use dismissals::ServiceDismissal;
pub use down::{DOWN_MS_MAX, Down, DownEnd, DownsVersion, EndedBy};
pub use join_tokens::{
    Admission, JOIN_TOKEN_TTL_MS_MAX, JOIN_TOKEN_USES_MAX, JOIN_TOKENS_MAX, JoinToken, JoinTokenCommand, JoinTokenId,
    JoinTokenRefusal, NODE_ADDRESS_BYTES_MAX,
};
pub use key_sets::{FetchedKeys, KEY_SET_BYTES_MAX, KeyFetch, KeyOrigin};
pub use loaded_instances::LoadedInstances;
pub use lookup::Lookup;
pub use memory_checkpoint::MemoryCheckpoint;
pub use outages::{OUTAGE_GRACE_MS_MAX, Outage};
pub use peer_changes::PeerChange;
pub use sessions::Session;
pub use signatures::{
    OWNER_KEYS_MAX, OwnerKey, PinnedKey, RETIRED_MAX, SIGNATURE_MODES_MAX, SignatureCommand, SignatureKey,
    SignatureMode, SignatureRefusal, SignatureRow, Signing, TENANT_OWNER_KEYS_MAX,
};
pub use status_starts::StatusStart;
pub use stored_downs::{DownFacts, DownKey};
pub use stored_history::{HistoryDelta, PastDelta, StoredChange, TenantChanges, WholeChange};
pub use tables::{
    ListedRow, ROW_FORMATS, Row, RowFormat, StoredTables, TableDelta, TableVisitor, TablesDelta, visit_table,
};
pub use tenancy::{ClusterSwitch, TENANT_DEFAULT, TENANTS_MAX, TenancyCommand, TenantRefusal};
pub use tenant_settings::SettingsTable;
pub use write::check_reported_size;

use crate::command::{Command, Outcome, Proposal};
use crate::digest::{self, Digest, RowSum};
use crate::health::apply::checked_leases::CheckedLeases;
use crate::health::apply::suspects::Suspects;
use crate::history::{ChangeKind, Floor, Form, History, HistoryLimits, Record};
use crate::ids::{ClusterTime, Edition, Epoch, InstanceId, LeaseId, Revision, TenantId, Term, WallTime};
use crate::index::keys::{KeyIndex, KeySource, key_hashes};
use crate::index::numbers::Numbers;
use crate::index::{GroupNumber, Index, Slot};
use crate::instance::Instance;
use crate::query::InstanceView;
use crate::query::mark::Mark;
use crate::quota::instance_bytes;
use crate::tally::Tally;
use crate::wall_clock::WallClock;
use lease_table::LeaseTable;
use long_lists::push_for_instance;
use schedule::Schedule;

/// Options that may differ between nodes. They never change an outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Seeds the hashes of the index. It is secret, so that no client can register terms that collide.
    pub seed: u64,
    pub history: HistoryLimits,
    pub keys: &'static [&'static KeySource],
}

/// Equal proposals in equal order lead to equal states on all nodes.
#[derive(Debug)]
pub struct State {
    options: Options,
    epoch: Epoch,
    pub(crate) revision: Revision,
    pub(crate) now: ClusterTime,
    pub(crate) wall: WallTime,
    wall_clock: WallClock,

    tenants: BTreeMap<TenantId, Tenant>,
    pub(crate) entries: Vec<Option<Entry>>,
    /// For each slot, its group in the tenant's index. It is no part of the entry, which each renewal loads.
    groups: Vec<GroupNumber>,
    /// By slot.
    pub(crate) numbers: Vec<Numbers>,
    free: Vec<Slot>,
    leases: LeaseTable,
    /// Never iterated, because its order differs between nodes.
    shared_texts: shared_texts::SharedTexts,
    schedule: Schedule,
    pub(crate) checked_leases: CheckedLeases,
    /// Instances that protection keeps although they are silent.
    pub(crate) suspects: Suspects,

    /// By node id.
    sessions: BTreeMap<u64, Session>,
    /// The number of changes of definitions.
    edition: Edition,
    pub(crate) tables: tables::Tables,

    /// The sum over the hashes of all instances and deadlines.
    rows: RowSum,
    history: History,
    status_starts: status_starts::StatusStarts,
    down: down::DownServices,
    dirty: delta::Dirty,
    pub(crate) tally: Tally,
}

#[derive(Debug)]
struct Tenant {
    ids: BTreeMap<ById, Slot>,
    index: Index,
    keys: KeyIndex,
    /// The size of all instances, for the tenant's quota.
    bytes: u64,
}

/// One registered instance, with the values that a renewal changes.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) instance: Arc<Instance>,
    /// When the lease runs out, apart from a grace after an outage.
    pub(crate) deadline: ClusterTime,
    scheduled: ClusterTime,
    /// A copy from the registration, for fast renewals.
    pub(crate) ttl_ms: u32,
    deadline_position: delta::DeadlinePosition,
}

impl State {
    pub fn new(options: Options) -> Self {
        let mut tables = tables::Tables::default();
        tables.foreign.table_mut().index_seed = options.seed;
        Self {
            options,
            epoch: Epoch(0),
            revision: Revision(0),
            now: ClusterTime(0),
            wall: WallTime(0),
            wall_clock: WallClock::default(),
            tenants: BTreeMap::new(),
            entries: Vec::new(),
            groups: Vec::new(),
            numbers: Vec::new(),
            free: Vec::new(),
            leases: LeaseTable::default(),
            shared_texts: shared_texts::SharedTexts::default(),
            schedule: Schedule::default(),
            checked_leases: CheckedLeases::new(),
            suspects: Suspects::default(),
            sessions: BTreeMap::new(),
            edition: Edition(0),
            tables,
            rows: RowSum::default(),
            history: History::new(options.history, Form::Whole, BTreeMap::new(), Floor::default()),
            status_starts: status_starts::StatusStarts::default(),
            down: down::DownServices::new(options.seed),
            dirty: delta::Dirty::default(),
            tally: Tally::default(),
        }
    }

    /// Applies one log entry, which was proposed and committed in `term`.
    ///
    /// Returns one outcome for each command: first for `commands`, then for each batch of `once`, in the order of the
    /// proposal.
    ///
    /// An expiry and the commands after it run last. So an instance never expires by an entry that also contains its
    /// heartbeat.
    pub fn apply(&mut self, term: Term, proposal: &Proposal) -> Vec<Outcome> {
        self.now = self.now.max(proposal.stamp);
        self.wall = self.wall.max(proposal.wall);
        self.wall_clock.read(self.now, self.wall);
        let expiry = proposal.commands.iter().position(|command| matches!(command, Command::Expire { .. }));
        let (first, last) = proposal.commands.split_at(expiry.unwrap_or(proposal.commands.len()));
        let before = self.revision;
        let mut outcomes: Vec<Outcome> = first.iter().map(|command| self.apply_command(term, command)).collect();
        let mut of_batches = Vec::new();
        for once in &proposal.once {
            self.apply_once(term, once, &mut of_batches);
        }
        outcomes.extend(last.iter().map(|command| self.apply_command(term, command)));
        outcomes.append(&mut of_batches);
        self.note_down_services(before);
        self.history.drop_oldest();
        outcomes
    }

    fn apply_command(&mut self, term: Term, command: &Command) -> Outcome {
        let before = self.revision;
        let answer = match command {
            Command::Register { tenant, registration, condition, by, signing, status, checks } => self
                .register(tenant, registration, *condition, by.as_ref(), *signing, (*status, checks.as_deref()))
                .inspect(|_| self.keep_tenant(tenant))
                .map(Outcome::Registered),
            Command::Renew { tenant, leases, by } => Ok(self.renew(tenant, leases, by.as_ref())),
            Command::Heartbeat { tenant, id, lease, status, metadata, by } => {
                self.heartbeat(tenant, id, *lease, *status, metadata.as_ref(), by.as_ref()).map(Outcome::Heartbeat)
            }
            Command::Deregister { tenant, id, lease, condition, by, signing } => {
                self.deregister(tenant, id, *lease, *condition, by.as_ref(), *signing)
            }
            Command::Expire { term: proposed, up_to, limit } => self.expire(*proposed, term, *up_to, *limit),
            Command::EndOutage => Ok(Outcome::TenantSetting(self.end_outage())),
            Command::JoinToken(command) => self.apply_join_token(command),
            Command::Define { tenant, change, within } => {
                self.define_within(tenant, change, within.as_ref()).map(Outcome::Defined)
            }
            Command::AccessToken(command) => self.apply_access_token(command),
            Command::ChangeSetting { tenant, change, by: _ } => {
                self.change_setting(tenant, change).map(Outcome::TenantSetting)
            }
            Command::Unanswered { tenant, subject, finding } => {
                self.unanswered(tenant, subject, finding).map(|revision| Outcome::Observed { revision })
            }
            Command::Binding(command) => self.change_binding(command).map(Outcome::TenantSetting),
            Command::StoreKeys(fetch) => self.store_keys(fetch).map(Outcome::TenantSetting),
            Command::Signatures(command) => self.change_signatures(command),
            Command::Federation(command) => self.apply_federation(command),
            Command::SetMaintenance { tenant, id, maintenance, by } => {
                self.set_maintenance(tenant, id, maintenance.as_ref(), by.as_ref()).map(Outcome::TenantSetting)
            }
            Command::AdoptCheckRules => Ok(Outcome::TenantSetting(self.adopt_check_rules())),
            Command::Tenancy(command) => self.change_tenancy(command).map(Outcome::TenantSetting),
            Command::HealthInMode { tenant, subject, change, by, mode } => self
                .change_health(tenant, subject, change, by.as_ref(), *mode)
                .map(|revision| Outcome::Observed { revision }),
            Command::Health { tenant, subject, change, by } => self
                .change_health(tenant, subject, change, by.as_ref(), SignatureMode::default())
                .map(|revision| Outcome::Observed { revision }),
        };
        self.note_cause(before, command);
        answer.unwrap_or_else(Outcome::Refused)
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Starts a later epoch, which invalidates all older resume points and cursors. Only restore and recovery call
    /// this, never a log entry.
    pub fn begin_epoch(&mut self, epoch: Epoch) {
        assert!(self.epoch < epoch, "epoch {epoch} begins after epoch {}", self.epoch);
        self.epoch = epoch;
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn now(&self) -> ClusterTime {
        self.now
    }

    /// The leader's wall clock at the last entry.
    pub fn wall(&self) -> WallTime {
        self.wall
    }

    /// Converts cluster time to wall clock time.
    pub fn wall_clock(&self) -> WallClock {
        self.wall_clock
    }

    /// Counts the instances of all tenants, including offline ones.
    pub fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Counts the instances of one tenant, including offline ones.
    pub fn tenant_len(&self, tenant: &TenantId) -> usize {
        self.tenants.get(tenant).map_or(0, |t| t.ids.len())
    }

    /// Covers everything except the epoch, so a restored state has the digest of its backup.
    pub fn digest(&self) -> Digest {
        let scalars = [self.revision.0, self.now.0, self.wall.0, self.len() as u64, self.edition.0];
        let sessions = self.sessions.iter().flat_map(|(node, session)| [*node, session.start, session.batch]);
        let mut rows = self.rows;
        rows.add(self.tables.fingerprint());
        rows.with_scalars(scalars.into_iter().chain(sessions))
    }

    /// Counts what this process has applied since the last [`Self::reset_tally`].
    pub fn tally(&self) -> Tally {
        self.tally
    }

    pub fn reset_tally(&mut self) {
        self.tally = Tally::default();
    }

    /// Prepares this state to replace another one in the same process. It takes over the tally, and continues the
    /// numbers of foreign changes, so that no number is used twice.
    pub fn continue_from(&mut self, before: &Self) {
        self.tally = before.tally;
        self.tables.foreign.table_mut().changes_mut().continue_from(before.foreign().changes());
    }

    /// The instances of all tenants after the given one, by tenant and id. With this, callers can process the
    /// registry in steps.
    pub fn instances_after<'a>(
        &'a self,
        after: Option<&(TenantId, InstanceId)>,
    ) -> impl Iterator<Item = &'a Arc<Instance>> + use<'a> {
        let rest = after.and_then(|(tenant, id)| {
            let ids = &self.tenants.get(tenant)?.ids;
            Some(ids.range::<str, _>((Bound::Excluded(id.as_str()), Bound::Unbounded)))
        });
        let others = match after {
            Some((tenant, _)) => self.tenants.range::<TenantId, _>((Bound::Excluded(tenant), Bound::Unbounded)),
            None => self.tenants.range::<TenantId, _>(..),
        };
        let others = others.flat_map(|(_, tenant)| tenant.ids.iter());
        rest.into_iter().flatten().chain(others).map(|(_, slot)| self.instance(*slot))
    }

    pub fn get(&self, tenant: &TenantId, id: &InstanceId) -> Option<InstanceView> {
        self.slot(tenant, id.as_str()).map(|slot| self.view(slot))
    }

    /// Like [`Self::get`], for the instance that has or had a lease. This is faster, because it compares no ids.
    pub fn get_by_lease(&self, lease: LeaseId) -> Option<InstanceView> {
        self.lease_slot(lease).map(|slot| self.view(slot))
    }

    /// The instance with this id. With a `lease`, only if that is its current one. Then it is found faster, because
    /// this compares only one id.
    pub fn named(&self, tenant: &TenantId, id: &InstanceId, lease: Option<LeaseId>) -> Option<&Arc<Instance>> {
        match lease {
            Some(lease) => self.holder(lease).filter(|holder| holder.tenant == *tenant && holder.id() == id.as_str()),
            None => self.slot(tenant, id.as_str()).map(|slot| self.instance(slot)),
        }
    }

    /// The instance whose current lease this is.
    pub fn holder(&self, lease: LeaseId) -> Option<&Arc<Instance>> {
        self.owner(lease).filter(|instance| instance.lease == lease)
    }

    /// The instance that has this lease, or had it until it was registered again.
    pub fn owner(&self, lease: LeaseId) -> Option<&Arc<Instance>> {
        self.lease_slot(lease).map(|slot| &self.entry(slot).instance)
    }

    /// The deadline of the instance that has or had this lease.
    pub fn deadline(&self, lease: LeaseId) -> Option<ClusterTime> {
        self.lease_slot(lease).map(|slot| self.entry(slot).deadline)
    }

    pub(crate) fn lease_slot(&self, lease: LeaseId) -> Option<Slot> {
        self.leases.slot(lease)
    }

    pub(crate) fn entry(&self, slot: Slot) -> &Entry {
        self.entries[slot as usize].as_ref().expect("an indexed slot has an entry")
    }

    fn entry_mut(&mut self, slot: Slot) -> &mut Entry {
        self.entries[slot as usize].as_mut().expect("an indexed slot has an entry")
    }

    pub(crate) fn slot(&self, tenant: &TenantId, id: &str) -> Option<Slot> {
        self.tenants.get(tenant)?.ids.get(id).copied()
    }

    pub(crate) fn ids(&self, tenant: &TenantId) -> Option<&BTreeMap<ById, Slot>> {
        Some(&self.tenants.get(tenant)?.ids)
    }

    pub(crate) fn index(&self, tenant: &TenantId) -> Option<&Index> {
        Some(&self.tenants.get(tenant)?.index)
    }

    pub(crate) fn index_seed(&self) -> u64 {
        self.options.seed
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn instance(&self, slot: Slot) -> &Arc<Instance> {
        &self.entry(slot).instance
    }

    pub(crate) fn view(&self, slot: Slot) -> InstanceView {
        let entry = self.entry(slot);
        let (expires_at, status_since) = (self.expires_at(entry), Some(self.status_start(slot)));
        let phase = self.history.phase_of(&entry.instance);
        InstanceView { instance: entry.instance.clone(), deadline: entry.deadline, expires_at, status_since, phase }
    }

    /// An instance as it was at an earlier revision. The deadline is 0 if its lease is no longer current.
    pub fn view_of_past(&self, instance: &Arc<Instance>) -> InstanceView {
        let entry = self.lease_slot(instance.lease).map(|slot| self.entry(slot));
        let current = entry.filter(|entry| entry.instance.lease == instance.lease);
        let [deadline, expires_at] = current.map_or([ClusterTime(0); 2], |it| [it.deadline, self.expires_at(it)]);
        let status_since = Some(self.status_start_of_past(instance));
        InstanceView {
            instance: instance.clone(),
            deadline,
            expires_at,
            status_since,
            phase: self.history.phase_of(instance),
        }
    }

    /// Returns the copy of the tenant's name that is already in memory, so that all instances of the tenant share it.
    pub(crate) fn intern_tenant(&self, tenant: TenantId) -> TenantId {
        self.tenants.get_key_value(&tenant).map_or(tenant, |(known, _)| known.clone())
    }

    pub(crate) fn next_revision(&mut self) -> Revision {
        self.revision.0 += 1;
        self.revision
    }

    fn record(&mut self, kind: ChangeKind, before: Option<(Arc<Instance>, Mark)>, after: Option<Arc<Instance>>) {
        let (before, mark) = before.map_or((None, Mark::default()), |(before, mark)| (Some(before), mark));
        self.history.push(self.revision, Record::new(kind, self.wall, [before, after], mark));
    }

    /// The slot that the next new instance gets.
    fn next_slot(&self) -> Slot {
        self.free.last().copied().unwrap_or(self.entries.len() as Slot)
    }

    /// Adds a free slot.
    fn new_slot(&mut self) -> Slot {
        self.entries.push(None);
        self.groups.push(0);
        self.numbers.push(Numbers::UNUSED);
        Slot::try_from(self.entries.len() - 1).expect("fewer than 2^32 instances")
    }

    /// Adds an instance. The caller has already taken its revision.
    fn insert(&mut self, instance: Arc<Instance>, deadline: ClusterTime) -> Slot {
        let slot = self.free.pop().unwrap_or_else(|| self.new_slot());
        let seed = self.options.seed;
        let tenant = self.tenants.entry(instance.tenant.clone()).or_insert_with(|| Tenant {
            ids: BTreeMap::new(),
            index: Index::new(seed),
            keys: KeyIndex::default(),
            bytes: 0,
        });
        tenant.bytes += instance_bytes(&instance);
        tenant.keys.insert(slot, &key_hashes(&self.options, &instance));
        tenant.ids.insert(ById::new(&instance.registration), slot);
        self.groups[slot as usize] = tenant.index.insert(slot, &instance);
        self.numbers[slot as usize] = Numbers::new(seed, &instance);
        self.tables.foreign.table_mut().note_own(&instance, true);
        self.rows.add(digest::hash_instance(&instance));
        self.rows.add(digest::hash_deadline(instance.lease, deadline));
        let ttl_ms = instance.registration.ttl_ms();
        self.fill_slot(slot, instance, ttl_ms, deadline);
        slot
    }

    /// Fills a slot, but updates neither the digest nor the tenant's ids and index.
    fn fill_slot(&mut self, slot: Slot, instance: Arc<Instance>, ttl_ms: u32, deadline: ClusterTime) {
        for lease in instance.rare.superseded().iter().chain([&instance.lease]) {
            self.leases.insert(*lease, slot);
        }
        self.tables.machines.table_mut().add_instance(slot, &instance);
        self.note_lease(&instance, deadline);
        let (scheduled, deadline_position) = (ClusterTime(0), delta::DeadlinePosition::default());
        self.entries[slot as usize] = Some(Entry { instance, deadline, scheduled, ttl_ms, deadline_position });
        self.schedule(slot);
    }

    /// Replaces the instance at a slot, and returns the previous one with its mark. The caller has already taken the
    /// revision.
    fn replace(&mut self, slot: Slot, instance: Instance, deadline: ClusterTime) -> (Arc<Instance>, Mark) {
        let instance = Arc::new(instance);
        let entry = self.entries[slot as usize].as_mut().expect("an indexed slot has an entry");
        let before = std::mem::replace(&mut entry.instance, instance.clone());
        let deadline_before = std::mem::replace(&mut entry.deadline, deadline);
        entry.ttl_ms = instance.registration.ttl_ms();
        let scheduled = entry.scheduled;
        if instance.status() != before.status() {
            self.begin_status(slot);
        }
        if instance.rare.machine() != before.rare.machine() {
            self.leave_machine(&before);
            self.tables.machines.table_mut().add_instance(slot, &instance);
        }
        self.unschedule(slot, &before, scheduled);
        self.schedule(slot);

        self.rows.remove(digest::hash_instance(&before));
        self.rows.remove(digest::hash_deadline(before.lease, deadline_before));
        self.rows.add(digest::hash_instance(&instance));
        self.rows.add(digest::hash_deadline(instance.lease, deadline));

        if instance.lease != before.lease {
            self.leases.insert(instance.lease, slot);
            self.note_lease(&instance, deadline);
            let kept = instance.rare.superseded();
            let forgotten = before.rare.superseded().iter().filter(|lease| !kept.contains(lease));
            forgotten.for_each(|lease| self.leases.remove(*lease));
        }
        let tenant = self.tenants.get_mut(&instance.tenant).expect("an instance has a tenant");
        tenant.bytes = tenant.bytes - instance_bytes(&before) + instance_bytes(&instance);
        if !instance.registration.is_same(&before.registration) {
            // The old key would keep the old registration in memory.
            tenant.ids.remove(before.id());
            tenant.ids.insert(ById::new(&instance.registration), slot);
        }
        tenant.keys.replace(&self.options, slot, [&before, &instance]);
        let mark = tenant.index.replace(slot, &mut self.groups[slot as usize], [&before, &instance]);
        self.numbers[slot as usize].update(self.options.seed, [&before, &instance]);
        (before, mark)
    }

    fn remove(&mut self, slot: Slot) -> (Arc<Instance>, Mark) {
        let entry = self.entries[slot as usize].take().expect("an indexed slot has an entry");
        let instance = entry.instance;
        let instances = self.len();
        push_for_instance(&mut self.free, slot, instances);
        self.forget_status(slot);
        self.leave_machine(&instance);
        self.remove_check_rows(&instance);
        self.tables.foreign.table_mut().note_own(&instance, false);
        self.unschedule(slot, &instance, entry.scheduled);
        self.rows.remove(digest::hash_instance(&instance));
        self.rows.remove(digest::hash_deadline(instance.lease, entry.deadline));
        for lease in instance.rare.superseded().iter().chain([&instance.lease]) {
            self.leases.remove(*lease);
        }
        let tenant = self.tenants.get_mut(&instance.tenant).expect("an instance has a tenant");
        tenant.bytes -= instance_bytes(&instance);
        let mark = tenant.index.remove(slot, self.groups[slot as usize], &instance);
        tenant.keys.remove(slot, &key_hashes(&self.options, &instance));
        tenant.ids.remove(instance.id());
        if tenant.ids.is_empty() {
            assert_eq!(tenant.index.property_count(), 0, "an empty tenant has terms left");
            self.tenants.remove(&instance.tenant);
        }
        (instance, mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_that_exist_per_instance_are_small() {
        assert_eq!(size_of::<Instance>(), 72);
        assert_eq!(size_of::<Option<Entry>>(), 32);
        assert_eq!(size_of::<ById>(), 8);
    }
}
