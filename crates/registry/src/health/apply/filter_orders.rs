//! Maintenance for all instances of a host or a service, including future ones.
//!
//! Each covered instance has a copy of the order, so its status depends on the instance alone. A registration gets its
//! copy at once. Registered instances get or lose theirs by a sweep through the tenant's ids. The command makes the first
//! step of that, and expiries make the others, so heartbeats never wait for more than one step.

use crate::visibility::Viewer;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::health::checks;
use crate::health::order_filter::{FilterOrder, GuardedOrder, OrderFilter, hosts_of};
use crate::health::orders::{Order, OrderKind, OrderTerms, REASON_BYTES_MAX};
use crate::ids::{ServiceName, TenantId};
use crate::index::property::Property;
use crate::instance::Instance;
use crate::registration::Status;
use crate::state::State;
use crate::state::tables::{Row, RowFormat, Table};
use crate::tenant_setting::SettingOutcome;

/// Most orders of operators in one tenant. Their list counts the instances of each.
const ORDERS_MAX: usize = 1_000;

/// How many instances one step of a sweep reads and changes: about as much work as an expiry. All nodes must agree on it.
const STEP_READS_MAX: usize = 4_096;
const STEP_CHANGES_MAX: usize = 256;

/// The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    Filter(OrderFilter),
    /// The maintenance of this machine also covers the instances that only have its address.
    Machine(Box<str>),
}

impl Scope {
    fn matches(&self, instance: &Instance) -> bool {
        match self {
            Self::Filter(filter) => filter.matches(instance),
            Self::Machine(name) => hosts_of(instance).any(|host| host == *name),
        }
    }
}

type OrderKey = (TenantId, Scope);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderRow {
    key: OrderKey,
    /// None after it was lifted, until the sweep has ended.
    order: Option<Order>,
    /// The last id that an unfinished sweep has read.
    swept: Option<Box<str>>,
}

impl OrderRow {
    fn in_force(&self) -> Option<FilterOrder> {
        let Scope::Filter(filter) = &self.key.1 else { return None };
        Some(FilterOrder { order: self.order.clone()?, filter: filter.clone() })
    }
}

impl Row for OrderRow {
    const FORMAT: RowFormat = RowFormat { table: "filter_orders", kind: 99, bytes_max: 4 << 10 };

    type Key = OrderKey;

    fn key(&self) -> OrderKey {
        self.key.clone()
    }

    /// No text is empty or has a zero byte.
    fn key_bytes((tenant, scope): &OrderKey) -> Vec<u8> {
        let scope = match scope {
            Scope::Filter(filter) => filter.texts().map(Option::unwrap_or_default).join("\0"),
            Scope::Machine(name) => name.to_string(),
        };
        [tenant.as_str(), &scope].join("\0").into_bytes()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { key: (tenant, scope), order, swept } = self;
        match scope {
            Scope::Filter(filter) => {
                fields.text("filter order");
                filter.digest(fields);
            }
            Scope::Machine(name) => fields.texts(["covering machine", name]),
        }
        fields.text(tenant.as_str());
        fields.order(order.as_ref());
        fields.optional_text(swept.as_deref());
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        let is_good = match &self.key.1 {
            Scope::Filter(filter) => filter.is_within_bounds(),
            Scope::Machine(name) => checks::is_id(name),
        };
        (!is_good || self.order.is_none() && self.swept.is_none()).then_some("it is out of bounds")
    }
}

#[derive(Debug, Default)]
pub struct FilterOrders {
    tenants: BTreeMap<TenantId, BTreeMap<Scope, OrderRow>>,
    sweeping: BTreeSet<OrderKey>,
}

impl FilterOrders {
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }
}

impl Table for FilterOrders {
    type Row = OrderRow;

    fn row(&self, (tenant, scope): &OrderKey) -> Option<OrderRow> {
        self.tenants.get(tenant)?.get(scope).cloned()
    }

    fn insert(&mut self, (tenant, scope): OrderKey, row: OrderRow) {
        self.sweeping.extend(row.swept.is_some().then(|| row.key()));
        self.tenants.entry(tenant).or_default().insert(scope, row);
    }

    fn remove(&mut self, key: &OrderKey) -> Option<OrderRow> {
        self.sweeping.remove(key);
        let own = self.tenants.get_mut(&key.0)?;
        let row = own.remove(&key.1);
        if own.is_empty() {
            self.tenants.remove(&key.0);
        }
        row
    }

    fn rows(&self) -> impl Iterator<Item = OrderRow> {
        self.tenants.values().flat_map(BTreeMap::values).cloned()
    }
}

impl State {
    pub fn filter_orders(&self, tenant: &TenantId) -> impl Iterator<Item = FilterOrder> + use<'_> {
        let own = self.tables.filter_orders.tenants.get(tenant);
        own.into_iter().flat_map(BTreeMap::values).filter_map(OrderRow::in_force)
    }

    /// The maintenance that clients of Consul have ordered for their machines, as orders for those hosts.
    pub fn machine_orders(&self, tenant: &TenantId) -> impl Iterator<Item = FilterOrder> + use<'_> {
        self.tables.filter_orders.tenants.get(tenant).into_iter().flatten().filter_map(|(scope, row)| {
            let Scope::Machine(host) = scope else { return None };
            let filter = OrderFilter { host: Some(host.clone()), name: None, version: None };
            Some(FilterOrder { order: row.order.clone()?, filter })
        })
    }

    /// Whether some instances may not show yet that an order was given or lifted.
    pub fn is_sweeping(&self, tenant: &TenantId) -> bool {
        self.tables.filter_orders.sweeping.iter().any(|key| key.0 == *tenant)
    }

    pub(crate) fn has_sweeps(&self) -> bool {
        !self.tables.filter_orders.sweeping.is_empty()
    }

    pub(crate) fn has_filter_orders(&self, tenant: &TenantId) -> bool {
        self.tables.filter_orders.tenants.contains_key(tenant)
    }

    pub(crate) fn give_filter_order(
        &mut self,
        tenant: &TenantId,
        filter: &OrderFilter,
        reason: Option<&str>,
        orders_seen: Option<u32>,
    ) -> Result<SettingOutcome, Refusal> {
        if !filter.is_within_bounds() || reason.is_some_and(|reason| reason.len() > REASON_BYTES_MAX) {
            return Err(Refusal::SettingOutOfBounds);
        }
        let (key, count) = ((tenant.clone(), Scope::Filter(filter.clone())), self.filter_orders(tenant).count());
        if orders_seen.is_some_and(|seen| seen as usize != count) {
            return Err(Refusal::ConditionFailed { current: None });
        }
        let since = match self.order_at(&key) {
            Some(known) => known.since,
            None if count >= ORDERS_MAX => return Err(Refusal::TooManySettings { max: ORDERS_MAX as u32 }),
            None => self.wall,
        };
        Ok(self.set_order(key, Some(Order { reason: reason.map(Box::from), since })))
    }

    pub(crate) fn give_guarded_order(
        &mut self,
        tenant: &TenantId,
        GuardedOrder { filter, reason, services, drained }: &GuardedOrder,
    ) -> Result<SettingOutcome, Refusal> {
        // An instance may not show an earlier order yet.
        let goes_on = |it: &Instance| !filter.matches(it) && self.on_its_machine(it.clone()).serves();
        let keeps_one = |name: &ServiceName| {
            self.offered(tenant, name.as_str(), &Viewer::All).slots().iter().any(|slot| goes_on(self.instance(slot)))
        };
        if !services.iter().all(keeps_one) {
            return Err(Refusal::ConditionFailed { current: None });
        }
        let Some(drained) = drained else { return self.give_filter_order(tenant, filter, reason.as_deref(), None) };
        let mut changed = false;
        for id in drained {
            match self.give_order(tenant, id, OrderKind::Drain, reason.as_deref(), false) {
                Err(Refusal::NotRegistered) => {}
                outcome => changed |= outcome?.changed,
            }
        }
        Ok(SettingOutcome { changed, revision: self.revision })
    }

    pub(crate) fn lift_filter_order(&mut self, tenant: &TenantId, filter: &OrderFilter) -> SettingOutcome {
        self.set_order((tenant.clone(), Scope::Filter(filter.clone())), None)
    }

    /// Lets the present maintenance of a machine cover its address.
    pub(crate) fn cover_machine(&mut self, tenant: &TenantId, name: &str) -> SettingOutcome {
        let order = self.machine(tenant, name).and_then(|machine| machine.maintenance().cloned());
        self.set_order((tenant.clone(), Scope::Machine(name.into())), order)
    }

    /// Must follow each change of a machine's maintenance, or of its author.
    pub(crate) fn update_cover(&mut self, tenant: &TenantId, name: &str) {
        if self.covers_address(tenant, name) {
            let order = self.machine(tenant, name).and_then(|machine| machine.maintenance().cloned());
            self.sweep_order(OrderRow { key: (tenant.clone(), Scope::Machine(name.into())), order, swept: None });
        }
    }

    /// Whether a machine is in a maintenance that covers all instances at its address.
    pub fn covers_address(&self, tenant: &TenantId, machine: &str) -> bool {
        self.order_at(&(tenant.clone(), Scope::Machine(machine.into()))).is_some()
    }

    /// Whether the maintenance of a machine keeps instances at its address out of service.
    pub(crate) fn covers_instances(&self, tenant: &TenantId, machine: &str) -> bool {
        let (index, scope) = (self.index(tenant), Scope::Machine(machine.into()));
        index.filter(|_| self.covers_address(tenant, machine)).is_some_and(|index| {
            index.with(Property::Status(Status::Maintenance)).iter().any(|slot| scope.matches(self.instance(slot)))
        })
    }

    fn order_at(&self, (tenant, scope): &OrderKey) -> Option<&Order> {
        self.tables.filter_orders.tenants.get(tenant)?.get(scope)?.order.as_ref()
    }

    fn set_order(&mut self, key: OrderKey, order: Option<Order>) -> SettingOutcome {
        let changed = self.order_at(&key) != order.as_ref();
        if changed {
            self.sweep_order(OrderRow { key, order, swept: None });
        }
        SettingOutcome { changed, revision: self.revision }
    }

    pub(crate) fn continue_sweep(&mut self) {
        let table = &self.tables.filter_orders;
        if let Some(row) = table.sweeping.first().and_then(|key| table.row(key)) {
            self.sweep_order(row);
        }
    }

    /// Stores a row, and makes the next step of its sweep.
    fn sweep_order(&mut self, mut row: OrderRow) {
        let (after, mut slots) = (row.swept.take().unwrap_or_default(), Vec::new());
        let rest =
            self.ids(&row.key.0).into_iter().flat_map(|ids| ids.range::<str, _>((Excluded(&*after), Unbounded)));
        for (read, (_, &slot)) in (1..).zip(rest) {
            slots.extend(row.key.1.matches(self.instance(slot)).then_some(slot));
            if read == STEP_READS_MAX || slots.len() == STEP_CHANGES_MAX {
                row.swept = Some(self.instance(slot).id().into());
                break;
            }
        }
        match row.order.is_some() || row.swept.is_some() {
            true => self.tables.filter_orders.put(row),
            false => self.tables.filter_orders.take(&row.key),
        };
        for slot in slots {
            self.change_within(slot, self.on_its_machine(Instance::clone(self.instance(slot))));
        }
    }

    /// The instance with a copy of the first order that matches it.
    pub(crate) fn with_filter_order(&self, instance: Instance) -> Instance {
        let mut orders = instance.rare.orders().clone();
        orders.lift(|terms| terms.filter().is_some());
        if let Some(FilterOrder { filter, order }) = self.filter_order_for(&instance) {
            orders.set(OrderTerms::of_filter(filter), Some(order));
        }
        if orders == *instance.rare.orders() {
            return instance;
        }
        Instance { rare: instance.rare.with_orders(orders), ..instance }
    }

    /// Each registration asks this, so it reads only the orders for the instance's own hosts and name.
    fn filter_order_for(&self, instance: &Instance) -> Option<FilterOrder> {
        let own = self.tables.filter_orders.tenants.get(&instance.tenant)?;
        let name = Some(ServiceName::from_checked(instance.registration().name));
        let of_hosts = hosts_of(instance).flat_map(|host| [(Some(host.clone()), None), (Some(host), name.clone())]);
        of_hosts.chain([(None, name.clone())]).find_map(|(host, name)| {
            let first = Scope::Filter(OrderFilter { host: host.clone(), name: name.clone(), version: None });
            let is_alike = |scope: &Scope| matches!(scope, Scope::Filter(it) if it.host == host && it.name == name);
            let alike = own.range(first..).take_while(|(scope, _)| is_alike(scope));
            alike.filter(|(scope, _)| scope.matches(instance)).find_map(|(_, row)| row.in_force())
        })
    }
}
