//! The maintenance and drain orders of instances.
//!
//! A registered instance holds its own orders, and changing them is a visible change. A maintenance order outlives
//! its instance: it moves into the table when the instance is removed, and back when the instance returns. So
//! it is in one place at a time. A drain ends with its instance, and so does a client's order.

use crate::access::Actor;
use crate::command::Refusal;
use crate::health::Health;
use crate::health::orders::{Order, OrderKind, OrderScope, OrderTerms, Orders, REASON_BYTES_MAX};
use crate::ids::{InstanceId, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::registration::PackedRegistration;
use crate::state::State;
use crate::tenant_setting::{Departed, SETTINGS_MAX, SettingContent, SettingKey, SettingOutcome, TenantSetting};
use crate::visibility::Viewer;

impl State {
    pub(crate) fn give_order(
        &mut self,
        tenant: &TenantId,
        id: &InstanceId,
        kind: OrderKind,
        reason: Option<&str>,
        by_operator: bool,
    ) -> Result<SettingOutcome, Refusal> {
        if reason.is_some_and(|reason| reason.len() > REASON_BYTES_MAX) {
            return Err(Refusal::SettingOutOfBounds);
        }
        let known = self.orders_for(tenant, id);
        let terms = match kind {
            OrderKind::Maintenance => OrderTerms::of_id(by_operator || known.has_operator_maintenance()),
            OrderKind::Drain => OrderTerms::DRAIN,
        };
        let standing = known.get(&terms);
        let order = Order { reason: reason.map(Box::from), since: standing.map_or(self.wall, |it| it.since) };
        let Some(slot) = self.slot(tenant, id.as_str()) else {
            standing.ok_or(Refusal::NotRegistered)?;
            let of = self.tables.settings.departed(tenant, id.as_str()).cloned();
            let content = SettingContent::order(id.clone(), order, of.or(by_operator.then(Departed::default)));
            return Ok(self.set(tenant, content));
        };
        let begins_maintenance = kind == OrderKind::Maintenance && standing.is_none();
        if begins_maintenance && self.tables.settings.in_maintenance(tenant) >= SETTINGS_MAX {
            return Err(Refusal::TooManySettings { max: SETTINGS_MAX as u32 });
        }
        let health = Health { orders: known.with(terms, Some(order)), ..self.instance(slot).rare.health().clone() };
        Ok(self.change_orders(slot, health))
    }

    /// Starts or ends the maintenance of a registered instance that the actor may change. Without `maintenance`, it
    /// ends.
    pub(crate) fn set_maintenance(
        &mut self,
        tenant: &TenantId,
        id: &InstanceId,
        maintenance: Option<&Option<Box<str>>>,
        by: Option<&Actor>,
    ) -> Result<SettingOutcome, Refusal> {
        let slot = self.slot(tenant, id.as_str()).ok_or(Refusal::NotRegistered)?;
        self.check_actor(slot, by)?;
        match maintenance {
            Some(reason) => self.give_order(tenant, id, OrderKind::Maintenance, reason.as_deref(), false),
            None => self.lift_order(tenant, id, OrderKind::Maintenance),
        }
    }

    pub(crate) fn lift_order(
        &mut self,
        tenant: &TenantId,
        id: &InstanceId,
        kind: OrderKind,
    ) -> Result<SettingOutcome, Refusal> {
        let Some(slot) = self.slot(tenant, id.as_str()) else {
            let key = SettingKey::Order(id.clone());
            if kind != OrderKind::Maintenance || self.tables.settings.get(tenant, &key).is_none() {
                return Err(Refusal::NotRegistered);
            }
            let outcome = self.unset(tenant, &key);
            self.tables.settings.table_mut().count_maintenance(tenant, false);
            return Ok(outcome);
        };
        let mut health = self.instance(slot).rare.health().clone();
        if kind == OrderKind::Maintenance && health.orders.get(&OrderTerms::OF_CLIENT).is_some() {
            health.order_label = None;
        }
        // An operator also ends the maintenance that a client ordered.
        health.orders.lift(|terms| terms.kind() == kind && terms.scope == OrderScope::Instance);
        Ok(self.change_orders(slot, health))
    }

    /// The maintenance of an id never expires, so each tenant has a limit for it.
    pub(super) fn count_maintenance(&mut self, tenant: &TenantId, orders: [&Orders; 2]) {
        let [had, has] = orders.map(|orders| orders.get(&OrderTerms::MAINTENANCE).is_some());
        if had != has {
            self.tables.settings.table_mut().count_maintenance(tenant, has);
        }
    }

    /// Other orders are a visible change, even if the displayed status stays the same.
    fn change_orders(&mut self, slot: Slot, health: Health) -> SettingOutcome {
        let before = self.instance(slot).clone();
        let changed = *before.rare.health() != health;
        self.count_maintenance(&before.tenant, [before.rare.orders(), &health.orders]);
        self.change_within(slot, Instance { rare: before.rare.with_health(health), ..Instance::clone(&before) });
        SettingOutcome { changed, revision: self.instance(slot).revision }
    }

    /// Returns the maintenance order that an id had when it was last registered, and removes it from the table.
    pub(crate) fn resume_orders(&mut self, tenant: &TenantId, registration: &PackedRegistration) -> Orders {
        let id = registration.id();
        let Some(orders) = self.tables.settings.orders_of_absent(tenant, id) else { return Orders::default() };
        if self.tables.settings.awaited_service(tenant, id).is_some_and(|name| name != registration.view().name) {
            return Orders::default();
        }
        self.unset(tenant, &SettingKey::Order(InstanceId::from_checked(id)));
        orders
    }

    /// Saves the maintenance order of an instance that is being removed.
    pub(crate) fn keep_orders(&mut self, instance: &Instance) {
        if let Some(order) = instance.rare.orders().get(&OrderTerms::MAINTENANCE) {
            let (tenant, id) = instance.key();
            let of = instance.rare.orders().has_operator_maintenance().then(|| Departed {
                service: Some(instance.registration().name.into()),
                was_open: Viewer::Unnamed.sees(instance),
            });
            let content = SettingContent::order(id, order.clone(), of);
            // An id keeps one order. The replaced one waited for another service.
            if self.tables.settings.put(TenantSetting { tenant, content }).is_some() {
                self.tables.settings.table_mut().count_maintenance(&instance.tenant, false);
            }
        }
    }
}
