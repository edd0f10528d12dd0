//! Checks and maintenance of whole machines.
//!
//! Each instance on a machine has a copy of them. So its status depends on the instance alone, and watchers, indexes
//! and peer clusters need not know machines. A copy keeps the output with which its state began.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::check_rows::{CheckKey, WHOLE_MACHINE};
use super::checks::repeated_report;
use super::holds::Stage;
use super::silence::Silence;
use crate::access::{Actor, WriteScope};
use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::health::changes::{HealthChange, Subject};
use crate::health::checks::{self, CHECKS_MAX, Check, OUTPUT_BYTES_MAX};
use crate::health::order_filter::hosts_of;
use crate::health::orders::{Order, OrderTerms};
use crate::ids::{Revision, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::quota::{QuotaKind, TenantBytes};
use crate::state::tables::{Row, RowFormat, Table};
use crate::state::{SignatureMode, SignatureRefusal, State};
use crate::tenant_setting::SETTINGS_MAX;

/// Most instances on a machine that has checks or maintenance. One command changes them all.
const INSTANCES_MAX: usize = 4_096;

/// A machine is forgotten after this time without instances, and without a request of a client about it.
const IDLE_MS: u64 = 3 * 24 * 3_600_000;

/// How much of a check's output the instances get.
const COPIED_OUTPUT_BYTES_MAX: usize = 512;

/// What a machine takes beside its name and checks: its rows, its indexes, and the reason for maintenance.
const MACHINE_BYTES: usize = 1_024;

/// A machine that has checks or is in maintenance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    pub tenant: TenantId,
    pub name: Box<str>,
    checks: Vec<Check>,
    maintenance: Option<Order>,
    /// By the id of a check, or [`WHOLE_MACHINE`] for the maintenance. Teams share machines, so each of these counts
    /// only for the instances that its author may change.
    authors: BTreeMap<Box<str>, Actor>,
}

impl Machine {
    fn empty(tenant: &TenantId, name: &str) -> Self {
        let (tenant, name) = (tenant.clone(), name.into());
        Self { tenant, name, checks: Vec::new(), maintenance: None, authors: BTreeMap::new() }
    }

    pub fn checks(&self) -> &[Check] {
        &self.checks
    }

    pub fn maintenance(&self) -> Option<&Order> {
        self.maintenance.as_ref()
    }

    #[must_use]
    pub fn without_maintenance(&self) -> Self {
        Self { maintenance: None, ..self.clone() }
    }

    fn is_empty(&self) -> bool {
        self.checks.is_empty() && self.maintenance.is_none()
    }

    /// Each check counts with the longest output, because no result may be refused.
    fn quota_bytes(&self) -> u64 {
        let checks: usize = self.checks.iter().map(|check| check.definition.bytes() + OUTPUT_BYTES_MAX).sum();
        if self.is_empty() { 0 } else { (MACHINE_BYTES + self.name.len() + checks) as u64 }
    }

    fn differs_at_most_in_outputs(&self, other: &Self) -> bool {
        (&self.maintenance, &self.authors, self.checks.len())
            == (&other.maintenance, &other.authors, other.checks.len())
            && self.checks.iter().zip(&other.checks).all(|(own, other)| own.differs_at_most_in_output(other))
    }

    fn counts_for(&self, id: &str, instance: &Instance) -> bool {
        self.authors.get(id).is_none_or(|author| author.may_change(instance))
    }

    fn may_change(&self, id: &str, by: Option<&Actor>) -> bool {
        self.authors.get(id).zip(by).is_none_or(|(author, by)| match (&by.scope, &author.scope) {
            (WriteScope::Tenant, _) => true,
            (WriteScope::Services(own), WriteScope::Services(other)) if own == other => true,
            (WriteScope::Visible { services, .. }, WriteScope::Visible { services: other, .. }) => {
                services.cover(other)
            }
            _ => by.principal == author.principal,
        })
    }

    fn set_author(&mut self, id: &str, by: Option<&Actor>) {
        self.authors.remove(id);
        self.authors.extend(by.map(|by| (id.into(), by.clone())));
    }
}

type MachineKey = (TenantId, Box<str>);

impl Row for Machine {
    const FORMAT: RowFormat = RowFormat { table: "machines", kind: 58, bytes_max: 512 << 10 };

    type Key = MachineKey;

    fn key(&self) -> MachineKey {
        (self.tenant.clone(), self.name.clone())
    }

    fn key_bytes((tenant, name): &MachineKey) -> Vec<u8> {
        [tenant.as_str().as_bytes(), &[0], name.as_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { tenant, name, checks, maintenance, authors } = self;
        fields.texts(["machine", tenant.as_str(), name]);
        fields.checks(checks);
        fields.order(maintenance.as_ref());
        for (id, Actor { principal, scope }) in authors {
            fields.texts([id, principal.as_str()]);
            match scope {
                WriteScope::Own => fields.number(0),
                WriteScope::Tenant => fields.number(1),
                WriteScope::Visible { services, viewer } => {
                    fields.number(3);
                    services.digest(fields);
                    fields.optional_text(viewer.as_deref());
                }
                WriteScope::Services(prefixes) => {
                    fields.numbers([2, prefixes.len() as u64]);
                    fields.texts(prefixes.iter().map(|prefix| &**prefix));
                }
            }
        }
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        let is_good = checks::is_id(&self.name) && !self.is_empty() && self.checks.len() <= CHECKS_MAX;
        (!is_good).then_some("it is out of bounds")
    }

    fn bytes(&self) -> usize {
        2_048 * (1 + self.authors.len()) + self.checks.iter().map(Check::bytes).sum::<usize>()
    }
}

#[derive(Debug, Default)]
pub struct Machines {
    tenants: BTreeMap<TenantId, BTreeMap<Box<str>, Machine>>,
    /// Also for machines without a row. Slots differ between nodes, so the order is that of creation.
    instances: BTreeMap<MachineKey, BTreeMap<Revision, Slot>>,
    pub(crate) bytes: TenantBytes,
}

fn machine_key(instance: &Instance) -> Option<MachineKey> {
    instance.rare.machine().map(|name| (instance.tenant.clone(), name.into()))
}

impl Instance {
    /// Whether its machine is not known by an address, such as an external node of Consul.
    pub fn has_named_machine(&self) -> bool {
        self.rare.machine().is_some_and(|name| name.parse::<IpAddr>().is_err())
    }
}

impl Machines {
    pub(crate) fn add_instance(&mut self, slot: Slot, instance: &Instance) {
        if let Some(key) = machine_key(instance) {
            self.instances.entry(key).or_default().insert(instance.created_revision, slot);
        }
    }

    fn slots<'a>(&'a self, key: &MachineKey) -> impl Iterator<Item = Slot> + use<'a> {
        self.instances.get(key).into_iter().flat_map(BTreeMap::values).copied()
    }

    fn count_instances(&self, tenant: &TenantId, name: &str) -> usize {
        self.instances.get(&(tenant.clone(), name.into())).map_or(0, BTreeMap::len)
    }
}

impl Machines {
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }
}

impl Table for Machines {
    type Row = Machine;

    fn row(&self, (tenant, name): &MachineKey) -> Option<Machine> {
        self.tenants.get(tenant)?.get(name).cloned()
    }

    fn insert(&mut self, (tenant, name): MachineKey, row: Machine) {
        self.bytes.add(&tenant, row.quota_bytes());
        self.tenants.entry(tenant).or_default().insert(name, row);
    }

    fn remove(&mut self, (tenant, name): &MachineKey) -> Option<Machine> {
        let own = self.tenants.get_mut(tenant)?;
        let row = own.remove(name);
        self.bytes.subtract(tenant, row.as_ref().map_or(0, Machine::quota_bytes));
        if own.is_empty() {
            self.tenants.remove(tenant);
        }
        row
    }

    fn rows(&self) -> impl Iterator<Item = Machine> {
        self.tenants.values().flat_map(BTreeMap::values).cloned()
    }

    fn assert_consistent(&self, state: &State) {
        let mut expected = Self::default();
        for (slot, entry) in (0..).zip(&state.entries) {
            let Some(instance) = entry.as_ref().map(|entry| &*entry.instance) else { continue };
            expected.add_instance(slot, instance);
            if !state.is_sweeping(&instance.tenant) {
                assert_eq!(state.on_its_machine(instance.clone()).rare, instance.rare, "a copy is outdated");
            }
        }
        assert_eq!(self.instances, expected.instances, "a machine lists other instances than those that name it");
    }
}

impl State {
    pub fn machine(&self, tenant: &TenantId, name: &str) -> Option<&Machine> {
        self.tables.machines.tenants.get(tenant)?.get(name)
    }

    /// By tenant and name.
    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.tables.machines.tenants.values().flat_map(BTreeMap::values)
    }

    /// By name.
    pub fn machines_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Machine> + use<'a> {
        self.tables.machines.tenants.get(tenant).into_iter().flat_map(BTreeMap::values)
    }

    /// Changes whenever a machine changes. That alone takes no revision.
    pub fn machines_fingerprint(&self) -> u128 {
        self.tables.machines.fingerprint().wrapping_add(self.tables.filter_orders.fingerprint())
    }

    pub(crate) fn change_machine(
        &mut self,
        tenant: &TenantId,
        subject: &Subject,
        change: &HealthChange,
        by: Option<&Actor>,
        mode: SignatureMode,
    ) -> Result<(), Refusal> {
        let (name, id) = (subject.name(), change.check_id().unwrap_or(WHOLE_MACHINE));
        let mut machine = self.machine(tenant, name).cloned().unwrap_or_else(|| Machine::empty(tenant, name));
        if !machine.may_change(id, by) {
            return Err(Refusal::RegisteredByOther);
        }
        if self.has_check_rules() {
            self.check_instances_allow(&machine, change, by, mode)?;
        }
        let bytes_before = machine.quota_bytes();
        let (is_new, before) = (machine.is_empty(), machine.checks.clone());
        self.change_checks(tenant, subject, &mut machine.checks, change)?;
        match change {
            HealthChange::PutCheck(_) => machine.set_author(id, by),
            HealthChange::RemoveCheck { .. } => machine.set_author(id, None),
            HealthChange::Order(order) => {
                machine.maintenance = self.ordered_maintenance(machine.maintenance(), order);
                machine.set_author(id, by.filter(|_| order.maintenance.is_some()));
            }
            HealthChange::Report { .. } | HealthChange::Observe { .. } => {}
            HealthChange::SetMachine(_) => return Err(Refusal::NotRegistered),
        }
        if is_new && !machine.is_empty() {
            self.check_room_for_machine(tenant, name)?;
        }
        // No quota may keep instances in service.
        let is_maintenance = change.check_id().is_none() && self.tables.machines.count_instances(tenant, name) > 0;
        if self.has_check_rules() && !is_maintenance {
            let secrets = self.secrets_growth(tenant, subject, [&before, &machine.checks], change.defined());
            self.check_growth(tenant, bytes_before, machine.quota_bytes().saturating_add_signed(secrets))?;
        }
        let is_answer = matches!(change, HealthChange::Observe { .. });
        let was_silent = is_answer && self.end_silence(&CheckKey::new(tenant, subject, id));
        match repeated_report(&before, change) {
            Some(check) => self.renew_check(tenant, subject, check),
            None => self.update_check_rows(tenant, subject, [&before, &machine.checks], change.defined()),
        }
        if self.store_machine(machine) || was_silent {
            self.update_copies(&(tenant.clone(), name.into()));
        }
        if let HealthChange::Order(_) = change {
            self.update_cover(tenant, name);
        }
        if !is_answer {
            self.restart_idle_time(tenant, name);
        }
        Ok(())
    }

    /// A machine's check is a check of each instance for which it counts.
    fn check_instances_allow(
        &self,
        machine: &Machine,
        change: &HealthChange,
        by: Option<&Actor>,
        mode: SignatureMode,
    ) -> Result<(), Refusal> {
        let slots = || self.tables.machines.slots(&machine.key());
        let known = change.check_id().and_then(|id| checks::find(&machine.checks, id));
        let reports_news =
            matches!(change, HealthChange::Report { state, .. } if known.is_some_and(|it| it.state != *state));
        // A check from the time before `auth` counts for all instances.
        if (change.redefines() || reports_news) && known.is_some_and(|it| !machine.authors.contains_key(it.id())) {
            slots().try_for_each(|slot| self.check_actor(slot, by))?;
        }
        if !change.redefines() {
            return Ok(());
        }
        let is_judged = |slot: &Slot| {
            known.is_some_and(|known| machine.counts_for(known.id(), self.instance(*slot)))
                || !change.defined().is_empty() && self.check_actor(*slot, by).is_ok()
        };
        match self.check_unsigned_checks(&machine.tenant, slots().filter(is_judged), mode) {
            // This is how a machine is deregistered, which an unsigned instance can be too.
            Err(SignatureRefusal::Required) if change.defined().is_empty() => Ok(()),
            checked => Ok(checked?),
        }
    }

    fn check_room_for_machine(&self, tenant: &TenantId, name: &str) -> Result<(), Refusal> {
        let used = self.tables.machines.tenants.get(tenant).map_or(0, BTreeMap::len) as u64;
        // A tenant needs no more machines than it may have instances.
        if let Some(limit) = self.quota(tenant).and_then(|quota| quota.registrations).filter(|limit| used >= *limit) {
            Err(Refusal::QuotaExceeded { kind: QuotaKind::Registrations, limit, used })
        } else if used >= SETTINGS_MAX as u64 {
            Err(Refusal::TooManySettings { max: SETTINGS_MAX as u32 })
        } else if self.tables.machines.count_instances(tenant, name) > INSTANCES_MAX {
            Err(Refusal::TooManySettings { max: INSTANCES_MAX as u32 })
        } else {
            Ok(())
        }
    }

    /// Whether an instance may move from one machine, or none, to another.
    pub(crate) fn check_room_on_machine(
        &self,
        tenant: &TenantId,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<(), Refusal> {
        let joined = to.filter(|name| from != to && self.machine(tenant, name).is_some());
        match joined.is_some_and(|name| self.tables.machines.count_instances(tenant, name) >= INSTANCES_MAX) {
            true => Err(Refusal::TooManySettings { max: INSTANCES_MAX as u32 }),
            false => Ok(()),
        }
    }

    /// Stores a machine, and returns whether the copies of its instances are outdated.
    fn store_machine(&mut self, machine: Machine) -> bool {
        let (key, after) = (machine.key(), Some(machine).filter(|machine| !machine.is_empty()));
        let before = self.machine(&key.0, &key.1);
        if before == after.as_ref() {
            return false;
        }
        let is_output = before.zip(after.as_ref()).is_some_and(|(before, it)| before.differs_at_most_in_outputs(it));
        match after {
            Some(machine) => self.tables.machines.put(machine),
            None => self.tables.machines.take(&key),
        };
        !(is_output && self.has_check_rules())
    }

    fn update_copies(&mut self, key: &MachineKey) {
        for slot in self.tables.machines.slots(key).collect::<Vec<_>>() {
            self.change_within(slot, self.on_its_machine(Instance::clone(self.instance(slot))));
        }
    }

    /// The maintenance of the machine at the instance's address.
    fn maintenance_at_address(&self, instance: &Instance) -> Option<&Order> {
        let tenant = &instance.tenant;
        if !self.has_filter_orders(tenant) || instance.has_named_machine() {
            return None;
        }
        hosts_of(instance).filter(|host| self.covers_address(tenant, host)).find_map(|host| {
            self.machine(tenant, &host).filter(|machine| machine.counts_for(WHOLE_MACHINE, instance))?.maintenance()
        })
    }

    /// The instance with the present checks and maintenance of its machine, and the order for its host or service.
    pub(crate) fn on_its_machine(&self, instance: Instance) -> Instance {
        let instance = self.with_filter_order(instance);
        let machine = instance.rare.machine().and_then(|name| self.machine(&instance.tenant, name));
        let at_address = self.maintenance_at_address(&instance);
        if machine.is_none()
            && instance.rare.checks().of_machine().is_empty()
            && instance.rare.orders().get(&OrderTerms::OF_MACHINE) == at_address
        {
            return instance;
        }
        let counts = |id: &str| machine.is_some_and(|machine| machine.counts_for(id, &instance));
        let is_held = |copy: &Check, check: &Check| {
            let subject = || Subject::Machine(instance.rare.machine().unwrap_or_default().into());
            !copy.state.is_failing()
                && copy.version == check.version
                && self.stage(&instance).is_some_and(Stage::is_pending)
                && self.shows_silence(&instance.tenant, &subject(), check)
        };
        let copy = |check: &Check| {
            let known =
                checks::find(instance.rare.checks().of_machine(), check.id()).filter(|_| self.has_check_rules());
            if let Some(known) = known.filter(|it| it.differs_at_most_in_output(check) || is_held(it, check)) {
                return known.clone();
            }
            let output = check.output[..check.output.floor_char_boundary(COPIED_OUTPUT_BYTES_MAX)].into();
            Check { definition: check.definition.clone(), output, ..*check }
        };
        let mut health = instance.rare.health().clone();
        let checks = machine.into_iter().flat_map(Machine::checks);
        health.checks.set_of_machine(checks.filter(|check| counts(check.id())).map(copy).collect());
        let maintenance = machine.and_then(Machine::maintenance).filter(|_| counts(WHOLE_MACHINE)).or(at_address);
        health.orders.set(OrderTerms::OF_MACHINE, maintenance.cloned());
        Instance { rare: instance.rare.with_health(health), ..instance }
    }

    /// Whether protection keeps a failure of the machine from the instance.
    pub(crate) fn lags_behind_machine(&self, instance: &Instance) -> bool {
        let machine = instance.rare.machine().and_then(|name| self.machine(&instance.tenant, name));
        machine.into_iter().flat_map(Machine::checks).any(|check| {
            checks::find(instance.rare.checks().of_machine(), check.id())
                .is_some_and(|copy| copy.state != check.state)
        })
    }

    pub(crate) fn leave_machine(&mut self, instance: &Instance) {
        let Some(key) = machine_key(instance) else { return };
        let instances = &mut self.tables.machines.table_mut().instances;
        let own = instances.get_mut(&key).expect("a machine lists its instances");
        own.remove(&instance.created_revision);
        if own.is_empty() {
            instances.remove(&key);
            self.restart_idle_time(&key.0, &key.1);
        }
    }

    fn restart_idle_time(&mut self, tenant: &TenantId, name: &str) {
        let is_idle = self.machine(tenant, name).is_some() && self.tables.machines.count_instances(tenant, name) == 0;
        let key = CheckKey::new(tenant, &Subject::Machine(name.into()), WHOLE_MACHINE);
        self.set_removal(key, is_idle.then(|| self.now.plus_ms(IDLE_MS)));
    }

    /// The machine stays if it has got an instance meanwhile.
    pub(crate) fn forget_idle_machine(&mut self, tenant: &TenantId, name: &str) {
        if self.tables.machines.count_instances(tenant, name) == 0
            && !self.covers_instances(tenant, name)
            && let Some(machine) = self.tables.machines.take(&(tenant.clone(), name.into()))
        {
            self.update_check_rows(tenant, &Subject::Machine(name.into()), [&machine.checks, &[]], &[]);
            self.update_cover(tenant, name);
        }
        self.restart_idle_time(tenant, name);
    }

    pub(crate) fn fail_machine_check(&mut self, silence: Silence, wait_ms: u32) {
        let CheckKey { tenant, subject, id } = silence.key.clone();
        let mut machine = self.machine(&tenant, subject.name()).expect("a check has its machine").clone();
        let key = machine.key();
        self.show_state(&mut machine.checks, silence);
        if !self.store_machine(machine) {
            return;
        }
        for slot in self.tables.machines.slots(&key).collect::<Vec<_>>() {
            if checks::find(self.instance(slot).rare.checks().of_machine(), &id)
                .is_some_and(|it| !it.state.is_failing())
            {
                self.begin_hold(slot, wait_ms);
            }
        }
        self.update_copies(&key);
    }
}
