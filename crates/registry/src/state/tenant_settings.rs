//! The table of tenant settings, and the maintenance and drain orders of instances.
//!
//! A registered instance holds its own orders, and changing them is a visible change. A maintenance order outlives
//! its instance: it moves into the table when the instance is removed, and back when the id is registered again. So
//! it is in one place at a time. A drain ends with its instance, and so does a client's order.

use std::collections::{BTreeMap, BTreeSet};

use super::State;
use super::checkpoint::StateLoadError;
use super::tables::Table;
use crate::alerting::{AlertProgress, AlertTarget};
use crate::command::Refusal;
use crate::digest::{self, RowSum};
use crate::health::{Health, Order, OrderKind, Orders, REASON_BYTES_MAX, TenantChecks};
use crate::history::ChangeKind;
use crate::ids::{InstanceId, OwnerName, TargetName, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::property::Property;
use crate::protection::{Protection, ProtectionState};
use crate::quota::{QUOTAS_MAX, Quota};
use crate::rank::{RankWeights, Ranker, Ranking, Trust};
use crate::registration::Status;
use crate::tenant_setting::{SETTINGS_MAX, SettingChange, SettingContent, SettingKey, SettingOutcome, TenantSetting};
use crate::visibility::Viewer;

/// The settings of all tenants.
#[derive(Debug, Default)]
pub struct SettingsTable {
    tenants: BTreeMap<TenantId, TenantSettings>,
    /// The tenants with a [`ProtectionState`], so that expiries need not search all tenants.
    with_protection_state: BTreeSet<TenantId>,
    /// The tenants with alert targets.
    with_targets: BTreeSet<TenantId>,
    /// How many tenants have a quota.
    quotas: usize,
    /// The sum over the hashes of all quotas.
    quotas_sum: RowSum,
}

#[derive(Debug, Default)]
struct TenantSettings {
    /// Maintenance orders of ids that are not registered, and whether each is known to be an operator's.
    absent: BTreeMap<InstanceId, (Order, bool)>,
    /// How many ids are under maintenance, registered or not.
    in_maintenance: usize,
    trust: BTreeMap<OwnerName, Trust>,
    /// The sum over the hashes of all trust scores.
    trust_sum: RowSum,
    ranking: Option<RankWeights>,
    quota: Option<Quota>,
    checks: Option<TenantChecks>,
    protection: Option<Protection>,
    protection_state: Option<Box<ProtectionState>>,
    targets: BTreeMap<TargetName, (AlertTarget, AlertProgress)>,
}

impl TenantSettings {
    fn is_empty(&self) -> bool {
        let Self {
            absent,
            in_maintenance,
            trust,
            trust_sum: _,
            ranking,
            quota,
            checks,
            protection,
            protection_state,
            targets,
        } = self;
        let single = (ranking, quota, checks, protection, protection_state);
        let none = absent.is_empty() && *in_maintenance == 0 && trust.is_empty() && targets.is_empty();
        none && matches!(single, (None, None, None, None, None))
    }

    fn get(&self, key: &SettingKey) -> Option<SettingContent> {
        match key {
            SettingKey::Order(id) => {
                let (order, by_operator) = self.absent.get(id)?;
                Some(SettingContent::order(id.clone(), order.clone(), *by_operator))
            }
            SettingKey::Trust(owner) => {
                self.trust.get(owner).map(|trust| SettingContent::Trust { owner: owner.clone(), trust: *trust })
            }
            SettingKey::Ranking => self.ranking.map(SettingContent::Ranking),
            SettingKey::Quota => self.quota.map(SettingContent::Quota),
            SettingKey::Checks => self.checks.map(SettingContent::Checks),
            SettingKey::Protection => self.protection.map(SettingContent::Protection),
            SettingKey::ProtectionState => {
                self.protection_state.as_deref().cloned().map(SettingContent::ProtectionState)
            }
            SettingKey::Target(name) => self.targets.get(name).map(|(target, told)| SettingContent::Target {
                name: name.clone(),
                target: target.clone(),
                told: *told,
            }),
        }
    }

    fn contents(&self) -> impl Iterator<Item = SettingContent> {
        let orders = self.absent.keys().cloned().map(SettingKey::Order);
        let trust = self.trust.keys().cloned().map(SettingKey::Trust);
        let of_the_tenant = [
            SettingKey::Ranking,
            SettingKey::Quota,
            SettingKey::Checks,
            SettingKey::Protection,
            SettingKey::ProtectionState,
        ];
        let targets = self.targets.keys().cloned().map(SettingKey::Target);
        orders.chain(trust).chain(of_the_tenant).chain(targets).filter_map(|key| self.get(&key))
    }
}

impl SettingsTable {
    pub fn trust(&self, tenant: &TenantId, owner: &str) -> Option<Trust> {
        self.tenants.get(tenant)?.trust.get(owner).copied()
    }

    /// All owners with a trust score, by name.
    pub fn trusted(&self, tenant: &TenantId) -> impl Iterator<Item = (&OwnerName, Trust)> {
        self.tenants.get(tenant).into_iter().flat_map(|own| own.trust.iter().map(|(owner, trust)| (owner, *trust)))
    }

    pub fn ranking(&self, tenant: &TenantId) -> Option<RankWeights> {
        self.tenants.get(tenant)?.ranking
    }

    pub fn quota(&self, tenant: &TenantId) -> Option<Quota> {
        self.tenants.get(tenant)?.quota
    }

    /// All quotas, by tenant.
    pub fn quotas(&self) -> impl Iterator<Item = (&TenantId, Quota)> {
        self.tenants.iter().filter_map(|(tenant, own)| Some((tenant, own.quota?)))
    }

    /// Changes whenever a quota changes.
    pub fn quotas_fingerprint(&self) -> u128 {
        self.quotas_sum.fingerprint()
    }

    pub fn checks(&self, tenant: &TenantId) -> Option<TenantChecks> {
        self.tenants.get(tenant)?.checks
    }

    /// By tenant.
    pub fn all_checks(&self) -> impl Iterator<Item = (&TenantId, TenantChecks)> {
        self.tenants.iter().filter_map(|(tenant, own)| Some((tenant, own.checks?)))
    }

    /// None: protection is switched off.
    pub fn protection(&self, tenant: &TenantId) -> Option<Protection> {
        self.tenants.get(tenant)?.protection
    }

    /// A tenant's alert targets by name, and how far alerts to them have got.
    pub fn targets(&self, tenant: &TenantId) -> impl Iterator<Item = (&TargetName, &AlertTarget, AlertProgress)> {
        let own = self.tenants.get(tenant).into_iter().flat_map(|own| own.targets.iter());
        own.map(|(name, (target, told))| (name, target, *told))
    }

    pub fn target(&self, tenant: &TenantId, name: &TargetName) -> Option<&AlertTarget> {
        self.target_row(tenant, name).map(|(target, _)| target)
    }

    pub(super) fn target_row(&self, tenant: &TenantId, name: &TargetName) -> Option<&(AlertTarget, AlertProgress)> {
        self.tenants.get(tenant)?.targets.get(name)
    }

    /// By name.
    pub fn tenants_with_targets(&self) -> impl Iterator<Item = &TenantId> {
        self.with_targets.iter()
    }

    pub(super) fn protection_state(&self, tenant: &TenantId) -> Option<&ProtectionState> {
        self.tenants.get(tenant)?.protection_state.as_deref()
    }

    /// By tenant.
    pub(super) fn protection_states(&self) -> impl Iterator<Item = (&TenantId, &ProtectionState)> {
        self.with_protection_state.iter().filter_map(|tenant| Some((tenant, self.protection_state(tenant)?)))
    }

    /// Maintenance orders of ids that are not registered, by id.
    pub fn absent_orders(&self, tenant: &TenantId) -> impl Iterator<Item = (&InstanceId, &Order)> {
        self.tenants.get(tenant).into_iter().flat_map(|own| own.absent.iter().map(|(id, (order, _))| (id, order)))
    }

    fn orders_of_absent(&self, tenant: &TenantId, id: &str) -> Option<Orders> {
        let (order, by_operator) = self.tenants.get(tenant)?.absent.get(id)?;
        Some(Orders { by_operator: *by_operator, ..Orders::for_unregistered(order.clone()) })
    }

    pub(crate) fn has_trusted_owners(&self, tenant: &TenantId) -> bool {
        self.tenants.get(tenant).is_some_and(|own| !own.trust.is_empty())
    }

    /// Changes whenever a trust score of the tenant changes.
    pub(crate) fn trust_fingerprint(&self, tenant: &TenantId) -> u64 {
        let sum = self.tenants.get(tenant).map(|own| own.trust_sum).unwrap_or_default();
        sum.with_scalars(std::iter::empty()).0 as u64
    }

    fn in_maintenance(&self, tenant: &TenantId) -> usize {
        self.tenants.get(tenant).map_or(0, |own| own.in_maintenance)
    }

    /// Counts an id whose maintenance begins or ends.
    pub(super) fn count_maintenance(&mut self, tenant: &TenantId, begins: bool) {
        let own = self.tenants.entry(tenant.clone()).or_default();
        own.in_maintenance = if begins { own.in_maintenance + 1 } else { own.in_maintenance - 1 };
        self.remove_if_empty(tenant);
    }

    fn remove_if_empty(&mut self, tenant: &TenantId) {
        if self.tenants.get(tenant).is_some_and(TenantSettings::is_empty) {
            self.tenants.remove(tenant);
        }
    }

    fn get(&self, tenant: &TenantId, key: &SettingKey) -> Option<SettingContent> {
        self.tenants.get(tenant)?.get(key)
    }
}

impl Table for SettingsTable {
    type Row = TenantSetting;

    fn row(&self, (tenant, key): &(TenantId, SettingKey)) -> Option<TenantSetting> {
        Some(TenantSetting { tenant: tenant.clone(), content: self.get(tenant, key)? })
    }

    fn insert(&mut self, (tenant, _): (TenantId, SettingKey), row: TenantSetting) {
        let own = self.tenants.entry(tenant.clone()).or_default();
        match row.content {
            SettingContent::Trust { .. } => own.trust_sum.add(digest::hash_row(&row)),
            SettingContent::Quota(_) => self.quotas_sum.add(digest::hash_row(&row)),
            _ => {}
        }
        match row.content {
            SettingContent::Order { id, order } => drop(own.absent.insert(id, (order, false))),
            SettingContent::OperatorOrder { id, order } => drop(own.absent.insert(id, (order, true))),
            SettingContent::Trust { owner, trust } => drop(own.trust.insert(owner, trust)),
            SettingContent::Ranking(weights) => own.ranking = Some(weights),
            SettingContent::Quota(quota) => {
                own.quota = Some(quota);
                self.quotas += 1;
            }
            SettingContent::Checks(checks) => own.checks = Some(checks),
            SettingContent::Protection(protection) => own.protection = Some(protection),
            SettingContent::ProtectionState(protection_state) => {
                own.protection_state = Some(Box::new(protection_state));
                self.with_protection_state.insert(tenant);
            }
            SettingContent::Target { name, target, told } => {
                own.targets.insert(name, (target, told));
                self.with_targets.insert(tenant);
            }
        }
    }

    fn remove(&mut self, key: &(TenantId, SettingKey)) -> Option<TenantSetting> {
        let row = self.row(key)?;
        let (tenant, key) = key;
        let own = self.tenants.get_mut(tenant)?;
        match key {
            SettingKey::Order(id) => drop(own.absent.remove(id)),
            SettingKey::Trust(owner) => {
                own.trust_sum.remove(digest::hash_row(&row));
                own.trust.remove(owner);
            }
            SettingKey::Ranking => own.ranking = None,
            SettingKey::Quota => {
                own.quota = None;
                self.quotas -= 1;
                self.quotas_sum.remove(digest::hash_row(&row));
            }
            SettingKey::Checks => own.checks = None,
            SettingKey::Protection => own.protection = None,
            SettingKey::ProtectionState => {
                own.protection_state = None;
                self.with_protection_state.remove(tenant);
            }
            SettingKey::Target(name) => {
                own.targets.remove(name);
                if own.targets.is_empty() {
                    self.with_targets.remove(tenant);
                }
            }
        }
        self.remove_if_empty(tenant);
        Some(row)
    }

    fn rows(&self) -> impl Iterator<Item = TenantSetting> {
        let tenants = self.tenants.iter();
        tenants
            .flat_map(|(tenant, own)| own.contents().map(|content| TenantSetting { tenant: tenant.clone(), content }))
    }

    fn assert_consistent(&self, state: &State) {
        let mut in_maintenance: BTreeMap<&TenantId, usize> = BTreeMap::new();
        for entry in state.entries.iter().flatten() {
            if entry.instance.rare.orders().maintenance.is_some() {
                *in_maintenance.entry(&entry.instance.tenant).or_default() += 1;
            }
        }
        for (tenant, own) in &self.tenants {
            assert!(!own.is_empty(), "tenant {tenant} has no settings");
            for id in own.absent.keys() {
                assert_eq!(state.slot(tenant, id.as_str()), None, "{id} is registered, but has an order here");
                *in_maintenance.entry(tenant).or_default() += 1;
            }
            let counted = in_maintenance.remove(tenant).unwrap_or(0);
            assert_eq!(own.in_maintenance, counted, "tenant {tenant}: the number of ids under maintenance is wrong");
        }
        assert!(in_maintenance.is_empty(), "ids under maintenance are not counted");
        let (mut trust_sums, mut quotas_sum) = (BTreeMap::<_, RowSum>::new(), RowSum::default());
        for row in self.rows() {
            match row.content {
                SettingContent::Trust { .. } => {
                    trust_sums.entry(row.tenant.clone()).or_default().add(digest::hash_row(&row));
                }
                SettingContent::Quota(_) => quotas_sum.add(digest::hash_row(&row)),
                _ => {}
            }
        }
        for (tenant, own) in &self.tenants {
            let trust_sum = trust_sums.remove(tenant).unwrap_or_default();
            assert_eq!(own.trust_sum, trust_sum, "tenant {tenant}: the sum of trust scores is wrong");
        }
        assert_eq!(self.quotas_sum, quotas_sum, "the sum of quotas is wrong");
        assert_eq!(self.quotas, self.quotas().count(), "the number of quotas is wrong");
        let with = |has: fn(&TenantSettings) -> bool| self.tenants.iter().filter(move |(_, own)| has(own));
        let with_protection_state = with(|own| own.protection_state.is_some()).map(|(tenant, _)| tenant);
        assert!(with_protection_state.eq(&self.with_protection_state), "a protection state is not listed");
        let with_targets = with(|own| !own.targets.is_empty()).map(|(tenant, _)| tenant);
        assert!(with_targets.eq(&self.with_targets), "a tenant with targets is not listed");
        for tenant in state.suspects.tenants() {
            assert!(self.with_protection_state.contains(tenant), "{tenant} has suspects, but no protection state");
        }
    }
}

impl State {
    pub fn tenant_settings(&self) -> &SettingsTable {
        &self.tables.settings
    }

    /// All rows of the table, by tenant.
    pub fn all_tenant_settings(&self) -> impl Iterator<Item = TenantSetting> {
        self.tables.settings.rows()
    }

    /// Changes whenever a setting changes how this query ranks. Different rankings have different fingerprints.
    pub fn ranking_fingerprint(&self, tenant: &TenantId, ranking: &Ranking) -> u64 {
        Ranker::new(ranking, tenant, self.tenant_settings()).fingerprint()
    }

    /// The orders of registered instances that the viewer can see, by id.
    pub fn orders<'a>(
        &'a self,
        tenant: &TenantId,
        viewer: &Viewer,
    ) -> impl Iterator<Item = (&'a str, &'a Orders)> + use<'a> {
        let shown_as = [Status::Maintenance, Status::Offline];
        let found = self
            .index(tenant)
            .into_iter()
            .flat_map(move |index| shown_as.into_iter().map(|status| index.with(Property::Status(status))));
        let slots = found.flat_map(|slots| slots.iter().collect::<Vec<_>>());
        let ordered = slots.map(|slot| self.instance(slot)).filter(|instance| !instance.rare.orders().is_empty());
        let seen = ordered.filter(|instance| viewer.sees(instance));
        let by_id: BTreeMap<_, _> = seen.map(|instance| (instance.id(), instance.rare.orders())).collect();
        by_id.into_iter()
    }

    /// The orders of one id, registered or not.
    pub fn orders_for(&self, tenant: &TenantId, id: &InstanceId) -> Orders {
        match self.slot(tenant, id.as_str()) {
            Some(slot) => self.instance(slot).rare.orders().clone(),
            None => self.tables.settings.orders_of_absent(tenant, id.as_str()).unwrap_or_default(),
        }
    }

    pub(super) fn change_setting(
        &mut self,
        tenant: &TenantId,
        change: &SettingChange,
    ) -> Result<SettingOutcome, Refusal> {
        match change {
            SettingChange::GiveOrder { id, kind, reason } => {
                self.give_order(tenant, id, *kind, reason.as_deref(), false)
            }
            SettingChange::OperatorMaintenance { id, reason } => {
                self.give_order(tenant, id, OrderKind::Maintenance, reason.as_deref(), true)
            }
            SettingChange::LiftOrder { id, kind } => self.lift_order(tenant, id, *kind),
            SettingChange::LiftOrderBecause { reason, .. } if reason.len() > REASON_BYTES_MAX => {
                Err(Refusal::SettingOutOfBounds)
            }
            SettingChange::LiftOrderBecause { id, kind, .. } => self.lift_order(tenant, id, *kind),
            SettingChange::Trust { owner, trust: Some(trust) } => {
                let is_new = self.tables.settings.trust(tenant, owner.as_str()).is_none();
                if is_new && self.tables.settings.trusted(tenant).count() >= SETTINGS_MAX {
                    return Err(Refusal::TooManySettings { max: SETTINGS_MAX as u32 });
                }
                Ok(self.set(tenant, SettingContent::Trust { owner: owner.clone(), trust: *trust }))
            }
            SettingChange::Trust { owner, trust: None } => Ok(self.unset(tenant, &SettingKey::Trust(owner.clone()))),
            SettingChange::Ranking(Some(weights)) => Ok(self.set(tenant, SettingContent::Ranking(*weights))),
            SettingChange::Ranking(None) => Ok(self.unset(tenant, &SettingKey::Ranking)),
            SettingChange::Quota(Some(quota)) => {
                let is_new = self.quota(tenant).is_none();
                if is_new && self.tables.settings.quotas >= QUOTAS_MAX {
                    return Err(Refusal::TooManyQuotas { max: QUOTAS_MAX as u32 });
                }
                Ok(self.set(tenant, SettingContent::Quota(*quota)))
            }
            SettingChange::Quota(None) => Ok(self.unset(tenant, &SettingKey::Quota)),
            SettingChange::Checks(Some(checks)) => Ok(self.set(tenant, SettingContent::Checks(*checks))),
            SettingChange::Checks(None) => Ok(self.unset(tenant, &SettingKey::Checks)),
            SettingChange::Protection(protection) => Ok(self.set_protection(tenant, *protection)),
            SettingChange::EndProtection => Ok(self.end_protection(tenant)),
            SettingChange::Target { name, target } => self.set_target(tenant, name, target.as_ref()),
            SettingChange::AlertProgress { name, told } => Ok(self.record_alert_progress(tenant, name, *told)),
        }
    }

    pub(super) fn set(&mut self, tenant: &TenantId, content: SettingContent) -> SettingOutcome {
        let changed = self.tables.settings.get(tenant, &content.key()).as_ref() != Some(&content);
        if changed {
            let tenant = self.intern_tenant(tenant.clone());
            self.tables.settings.put(TenantSetting { tenant, content });
        }
        SettingOutcome { changed, revision: self.revision }
    }

    pub(super) fn unset(&mut self, tenant: &TenantId, key: &SettingKey) -> SettingOutcome {
        let changed = self.tables.settings.take(&(tenant.clone(), key.clone())).is_some();
        SettingOutcome { changed, revision: self.revision }
    }

    pub(super) fn give_order(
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
        let order = |standing: Option<&Order>| Order {
            reason: reason.map(Box::from),
            since: standing.map_or(self.wall, |standing| standing.since),
        };
        let Some(slot) = self.slot(tenant, id.as_str()) else {
            let orders = self.orders_for(tenant, id);
            let order = order(Some(orders.get(kind).ok_or(Refusal::NotRegistered)?));
            let content = SettingContent::order(id.clone(), order, by_operator || orders.by_operator);
            return Ok(self.set(tenant, content));
        };
        let orders = self.instance(slot).rare.orders();
        let (standing, order) = (orders.get(kind), order(orders.get(kind)));
        let by_operator = by_operator || orders.by_operator;
        if standing == Some(&order) && by_operator == orders.by_operator {
            return Ok(SettingOutcome { changed: false, revision: self.instance(slot).revision });
        }
        if kind == OrderKind::Maintenance && standing.is_none() {
            if self.tables.settings.in_maintenance(tenant) >= SETTINGS_MAX {
                return Err(Refusal::TooManySettings { max: SETTINGS_MAX as u32 });
            }
            let tenant = self.instance(slot).tenant.clone();
            self.tables.settings.table_mut().count_maintenance(&tenant, true);
        }
        let health = self.instance(slot).rare.health().clone();
        let orders = Orders { by_operator, ..health.orders.with(kind, Some(order)) };
        Ok(self.change_orders(slot, Health { orders, ..health }))
    }

    pub(super) fn lift_order(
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
        if kind == OrderKind::Maintenance {
            if health.orders.maintenance.is_some() {
                self.tables.settings.table_mut().count_maintenance(tenant, false);
            }
            health.orders.by_operator = false;
            // An operator also ends the maintenance that a client ordered.
            if health.orders.client.take().is_some() {
                health.order_label = None;
            }
        }
        Ok(self.change_orders(slot, Health { orders: health.orders.with(kind, None), ..health }))
    }

    /// Other orders are a visible change, even if the displayed status stays the same.
    fn change_orders(&mut self, slot: Slot, health: Health) -> SettingOutcome {
        let before = self.instance(slot);
        let changed = *before.rare.health() != health;
        self.change_within(slot, Instance { rare: before.rare.with_health(health), ..Instance::clone(before) });
        SettingOutcome { changed, revision: self.instance(slot).revision }
    }

    /// Returns the maintenance order that an id had when it was last registered, and removes it from the table.
    pub(super) fn resume_orders(&mut self, tenant: &TenantId, id: &str) -> Orders {
        let Some(orders) = self.tables.settings.orders_of_absent(tenant, id) else { return Orders::default() };
        self.unset(tenant, &SettingKey::Order(InstanceId::from_checked(id)));
        orders
    }

    /// Saves the maintenance order of an instance that is being removed.
    pub(super) fn keep_orders(&mut self, instance: &Instance) {
        if let Some(order) = &instance.rare.orders().maintenance {
            let (tenant, id) = instance.key();
            let content = SettingContent::order(id, order.clone(), instance.rare.orders().by_operator);
            self.tables.settings.put(TenantSetting { tenant, content });
        }
    }

    /// Runs after all instances and settings are loaded.
    pub(super) fn finish_settings(&mut self) -> Result<(), StateLoadError> {
        let settings = &self.tables.settings;
        for (tenant, own) in &settings.tenants {
            if let Some(id) = own.absent.keys().find(|id| self.slot(tenant, id.as_str()).is_some()) {
                let key = (tenant.clone(), SettingKey::Order(id.clone()));
                return Err(StateLoadError::row::<TenantSetting>(&key, "the instance is registered"));
            }
        }
        if let Some(tenant) = self.suspects.tenants().find(|tenant| settings.protection_state(tenant).is_none()) {
            let key = (tenant.clone(), SettingKey::ProtectionState);
            return Err(StateLoadError::row::<TenantSetting>(&key, "it is missing, but there are suspects"));
        }
        let settings = self.tables.settings.table_mut();
        settings.tenants.values_mut().for_each(|own| own.in_maintenance = own.absent.len());
        for entry in self.entries.iter().flatten() {
            if entry.instance.rare.orders().maintenance.is_some() {
                settings.count_maintenance(&entry.instance.tenant, true);
            }
        }
        Ok(())
    }
}

/// The kind of event for a change within an incarnation.
pub(super) fn change_kind(before: &Instance, after: &Instance) -> ChangeKind {
    let same = before.status() == after.status() && before.is_suspect() == after.is_suspect();
    if same { ChangeKind::Updated } else { ChangeKind::StatusChanged }
}
