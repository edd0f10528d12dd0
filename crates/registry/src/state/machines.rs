//! Checks and maintenance of whole machines.
//!
//! Each instance on a machine has a copy of them. So its status depends on the instance alone, and watchers, indexes
//! and peer clusters need not know machines.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::State;
use super::check_rows::{CheckKey, WHOLE_MACHINE};
use super::checks::{defined_by, repeated_report};
use super::tables::{Row, RowFormat, Table};
use crate::access::{Actor, WriteScope};
use crate::checks::{self, CHECKS_MAX, Check, CheckState, HealthChange, Subject};
use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::health::Order;
use crate::ids::{Revision, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::quota::QuotaKind;
use crate::tenant_setting::SETTINGS_MAX;

/// Most instances on a machine that has checks or maintenance. One command changes them all.
const INSTANCES_MAX: usize = 4_096;

/// A machine is forgotten after this time without instances, and without a request of a client about it.
const IDLE_MS: u64 = 3 * 24 * 3_600_000;

/// How much of a check's output the instances get.
const COPIED_OUTPUT_BYTES_MAX: usize = 512;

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

    fn is_empty(&self) -> bool {
        self.checks.is_empty() && self.maintenance.is_none()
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
}

fn machine_key(instance: &Instance) -> Option<MachineKey> {
    instance.rare.machine().map(|name| (instance.tenant.clone(), name.into()))
}

impl Machines {
    pub(super) fn add_instance(&mut self, slot: Slot, instance: &Instance) {
        if let Some(key) = machine_key(instance) {
            self.instances.entry(key).or_default().insert(instance.created_revision, slot);
        }
    }

    fn count_instances(&self, tenant: &TenantId, name: &str) -> usize {
        self.instances.get(&(tenant.clone(), name.into())).map_or(0, BTreeMap::len)
    }
}

impl Table for Machines {
    type Row = Machine;

    fn row(&self, (tenant, name): &MachineKey) -> Option<Machine> {
        self.tenants.get(tenant)?.get(name).cloned()
    }

    fn insert(&mut self, (tenant, name): MachineKey, row: Machine) {
        self.tenants.entry(tenant).or_default().insert(name, row);
    }

    fn remove(&mut self, (tenant, name): &MachineKey) -> Option<Machine> {
        let own = self.tenants.get_mut(tenant)?;
        let row = own.remove(name);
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
            assert_eq!(state.on_its_machine(instance.clone()).rare, instance.rare, "a copy of a machine is outdated");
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
        self.tables.machines.fingerprint()
    }

    pub(super) fn change_machine(
        &mut self,
        tenant: &TenantId,
        subject: &Subject,
        change: &HealthChange,
        by: Option<&Actor>,
    ) -> Result<(), Refusal> {
        let (name, id) = (subject.name(), change.check_id().unwrap_or(WHOLE_MACHINE));
        let mut machine = self.machine(tenant, name).cloned().unwrap_or_else(|| Machine::empty(tenant, name));
        if !machine.may_change(id, by) {
            return Err(Refusal::RegisteredByOther);
        }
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
        match repeated_report(&before, change) {
            Some(check) => self.renew_check(tenant, subject, check),
            None => self.update_check_rows(tenant, subject, [&before, &machine.checks], defined_by(change)),
        }
        self.store_machine(machine);
        if !matches!(change, HealthChange::Observe { .. }) {
            self.restart_idle_time(tenant, name);
        }
        Ok(())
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
    pub(super) fn check_room_on_machine(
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

    /// Stores a machine, and updates the copies of its instances.
    fn store_machine(&mut self, machine: Machine) {
        let (key, after) = (machine.key(), Some(machine).filter(|machine| !machine.is_empty()));
        if self.machine(&key.0, &key.1) == after.as_ref() {
            return;
        }
        match after {
            Some(machine) => self.tables.machines.put(machine),
            None => self.tables.machines.take(&key),
        };
        for slot in self.tables.machines.instances.get(&key).cloned().unwrap_or_default().into_values() {
            self.change_within(slot, self.on_its_machine(Instance::clone(self.instance(slot))));
        }
    }

    /// The instance with the present checks and maintenance of its machine.
    pub(super) fn on_its_machine(&self, instance: Instance) -> Instance {
        let machine = instance.rare.machine().and_then(|name| self.machine(&instance.tenant, name));
        if machine.is_none() && instance.rare.machine_checks().is_empty() && instance.rare.orders().machine.is_none()
        {
            return instance;
        }
        let counts = |id: &str| machine.is_some_and(|machine| machine.counts_for(id, &instance));
        let copy = |check: &Check| {
            let output = check.output[..check.output.floor_char_boundary(COPIED_OUTPUT_BYTES_MAX)].into();
            Check { definition: check.definition.clone(), output, ..*check }
        };
        let mut health = instance.rare.health().clone();
        let checks = machine.into_iter().flat_map(Machine::checks);
        health.machine_checks = checks.filter(|check| counts(check.id())).map(copy).collect();
        health.orders.machine = machine.and_then(Machine::maintenance).filter(|_| counts(WHOLE_MACHINE)).cloned();
        Instance { rare: instance.rare.with_health(health), ..instance }
    }

    pub(super) fn leave_machine(&mut self, instance: &Instance) {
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
    pub(super) fn forget_idle_machine(&mut self, tenant: &TenantId, name: &str) {
        if self.tables.machines.count_instances(tenant, name) == 0
            && let Some(machine) = self.tables.machines.take(&(tenant.clone(), name.into()))
        {
            self.update_check_rows(tenant, &Subject::Machine(name.into()), [&machine.checks, &[]], &[]);
        }
        self.restart_idle_time(tenant, name);
    }

    pub(super) fn expire_machine_check(&mut self, tenant: &TenantId, name: &str, id: &str) {
        let mut machine = self.machine(tenant, name).expect("a check has its machine").clone();
        let before = machine.checks.clone();
        for check in machine.checks.iter_mut().filter(|check| check.id() == id) {
            check.set(CheckState::Expired, "", self.wall);
        }
        self.update_check_rows(tenant, &Subject::Machine(name.into()), [&before, &machine.checks], &[]);
        self.store_machine(machine);
    }
}
