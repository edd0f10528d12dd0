//! The table of tenant settings. It also holds the maintenance orders of instances that have left.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::State;
use super::checkpoint::StateLoadError;
use super::tables::Table;
use crate::alerting::{AlertProgress, AlertTarget};
use crate::command::Refusal;
use crate::digest::{self, RowSum};
use crate::health::checks::TenantChecks;
use crate::health::orders::{Order, OrderKind, OrderTerms, Orders, REASON_BYTES_MAX};
use crate::health::protection::{Protection, ProtectionState};
use crate::history::ChangeKind;
use crate::ids::{InstanceId, OwnerName, TargetName, TenantId};
use crate::index::property::Property;
use crate::instance::Instance;
use crate::quota::{QUOTAS_MAX, Quota};
use crate::rank::{RankWeights, Ranker, Ranking, Trust};
use crate::registration::Status;
use crate::scopes::AccessMode;
use crate::tenant_setting::{
    Departed, SETTINGS_MAX, SettingChange, SettingContent, SettingKey, SettingOutcome, TenantSetting,
};
use crate::visibility::Viewer;

/// The settings of all tenants.
#[derive(Debug, Default)]
pub struct SettingsTable {
    tenants: BTreeMap<TenantId, TenantSettings>,
    /// The tenants with a [`ProtectionState`], so that expiries need not search all tenants.
    with_protection_state: BTreeSet<TenantId>,
    /// The tenants with alert targets.
    with_targets: BTreeSet<TenantId>,
    /// How many tenants have a stored access mode.
    access_modes: usize,
    /// How many tenants have a quota.
    quotas: usize,
    /// The sum over the hashes of all quotas.
    quotas_sum: RowSum,
}

#[derive(Debug, Default)]
struct TenantSettings {
    /// Maintenance orders of instances that have left. Only those known to be an operator's have the second part.
    absent: BTreeMap<InstanceId, (Order, Option<Departed>)>,
    /// How many ids are under maintenance, registered or not.
    in_maintenance: usize,
    trust: BTreeMap<OwnerName, Trust>,
    /// The sum over the hashes of all trust scores.
    trust_sum: RowSum,
    ranking: Option<RankWeights>,
    access: Option<AccessMode>,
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
            access,
            quota,
            checks,
            protection,
            protection_state,
            targets,
        } = self;
        let single = (ranking, access, quota, checks, protection, protection_state);
        let none = absent.is_empty() && *in_maintenance == 0 && trust.is_empty() && targets.is_empty();
        none && matches!(single, (None, None, None, None, None, None))
    }

    fn get(&self, key: &SettingKey) -> Option<SettingContent> {
        match key {
            SettingKey::Order(id) => {
                let (order, of) = self.absent.get(id)?;
                Some(SettingContent::order(id.clone(), order.clone(), of.clone()))
            }
            SettingKey::Trust(owner) => {
                self.trust.get(owner).map(|trust| SettingContent::Trust { owner: owner.clone(), trust: *trust })
            }
            SettingKey::Ranking => self.ranking.map(SettingContent::Ranking),
            SettingKey::Access => self.access.map(SettingContent::Access),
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
        orders
            .chain(trust)
            .chain(of_the_tenant)
            .chain(targets)
            .chain([SettingKey::Access])
            .filter_map(|key| self.get(&key))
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

    pub(super) fn access_mode(&self, tenant: &TenantId) -> Option<AccessMode> {
        self.tenants.get(tenant)?.access
    }

    pub(super) fn access_modes_len(&self) -> usize {
        self.access_modes
    }

    pub(super) fn has_any(&self, tenant: &TenantId) -> bool {
        self.tenants.contains_key(tenant)
    }

    pub(super) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }

    /// The tenants with a quota or a stored access mode after a name, in order.
    pub(super) fn listed_after(&self, after: Option<&TenantId>) -> impl Iterator<Item = &TenantId> + use<'_> {
        let later =
            self.tenants.range::<TenantId, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        later.filter(|(_, own)| own.quota.is_some() || own.access.is_some()).map(|(tenant, _)| tenant)
    }

    pub(super) fn contents_of(&self, tenant: &TenantId) -> Vec<SettingContent> {
        self.tenants.get(tenant).into_iter().flat_map(TenantSettings::contents).collect()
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

    pub(crate) fn protection_state(&self, tenant: &TenantId) -> Option<&ProtectionState> {
        self.tenants.get(tenant)?.protection_state.as_deref()
    }

    /// By tenant.
    pub(crate) fn protection_states(&self) -> impl Iterator<Item = (&TenantId, &ProtectionState)> {
        self.with_protection_state.iter().filter_map(|tenant| Some((tenant, self.protection_state(tenant)?)))
    }

    /// Maintenance orders of ids that are not registered, by id.
    pub fn absent_orders(&self, tenant: &TenantId) -> impl Iterator<Item = (&InstanceId, &Order)> {
        self.tenants.get(tenant).into_iter().flat_map(|own| own.absent.iter().map(|(id, (order, _))| (id, order)))
    }

    /// Whether all clients of the tenant are known to have seen the instance that left this order.
    pub fn is_absent_order_open(&self, tenant: &TenantId, id: &InstanceId) -> bool {
        self.departed(tenant, id.as_str()).is_some_and(|of| of.was_open)
    }

    pub(crate) fn departed(&self, tenant: &TenantId, id: &str) -> Option<&Departed> {
        self.tenants.get(tenant)?.absent.get(id)?.1.as_ref()
    }

    /// The only service that resumes the order of an id. Meanwhile, another one may have the id.
    pub(crate) fn awaited_service(&self, tenant: &TenantId, id: &str) -> Option<&str> {
        self.departed(tenant, id)?.service.as_deref()
    }

    pub(crate) fn orders_of_absent(&self, tenant: &TenantId, id: &str) -> Option<Orders> {
        let (order, of) = self.tenants.get(tenant)?.absent.get(id)?;
        Some(Orders::default().with(OrderTerms::of_id(of.is_some()), Some(order.clone())))
    }

    pub(crate) fn has_trusted_owners(&self, tenant: &TenantId) -> bool {
        self.tenants.get(tenant).is_some_and(|own| !own.trust.is_empty())
    }

    /// Changes whenever a trust score of the tenant changes.
    pub(crate) fn trust_fingerprint(&self, tenant: &TenantId) -> u64 {
        let sum = self.tenants.get(tenant).map(|own| own.trust_sum).unwrap_or_default();
        sum.with_scalars(std::iter::empty()).0 as u64
    }

    pub(crate) fn in_maintenance(&self, tenant: &TenantId) -> usize {
        self.tenants.get(tenant).map_or(0, |own| own.in_maintenance)
    }

    /// Counts an id whose maintenance begins or ends.
    pub(crate) fn count_maintenance(&mut self, tenant: &TenantId, begins: bool) {
        let own = self.tenants.entry(tenant.clone()).or_default();
        own.in_maintenance = if begins { own.in_maintenance + 1 } else { own.in_maintenance - 1 };
        self.remove_if_empty(tenant);
    }

    fn remove_if_empty(&mut self, tenant: &TenantId) {
        if self.tenants.get(tenant).is_some_and(TenantSettings::is_empty) {
            self.tenants.remove(tenant);
        }
    }

    pub(crate) fn get(&self, tenant: &TenantId, key: &SettingKey) -> Option<SettingContent> {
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
            SettingContent::Order { id, order } => drop(own.absent.insert(id, (order, None))),
            SettingContent::OperatorOrder { id, order, of } => drop(own.absent.insert(id, (order, Some(of)))),
            SettingContent::Access(mode) => {
                own.access = Some(mode);
                self.access_modes += 1;
            }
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
            SettingKey::Access => {
                own.access = None;
                self.access_modes -= 1;
            }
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
            if entry.instance.rare.orders().get(&OrderTerms::MAINTENANCE).is_some() {
                *in_maintenance.entry(&entry.instance.tenant).or_default() += 1;
            }
        }
        for (tenant, own) in &self.tenants {
            assert!(!own.is_empty(), "tenant {tenant} has no settings");
            for id in own.absent.keys() {
                assert!(!state.has_misplaced_order(tenant, id), "{id} is registered, but has an order here");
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
        assert_eq!(
            self.access_modes,
            with(|own| own.access.is_some()).count(),
            "the number of access modes is wrong"
        );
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
            SettingChange::GiveFilterOrder { filter, reason, orders_seen } => {
                self.give_filter_order(tenant, filter, reason.as_deref(), *orders_seen)
            }
            SettingChange::GuardedOrder(order) => self.give_guarded_order(tenant, order),
            SettingChange::LiftFilterOrder(filter) => Ok(self.lift_filter_order(tenant, filter)),
            SettingChange::CoverMachine(name) => Ok(self.cover_machine(tenant, name)),
            SettingChange::Dismiss { service: _, failure } => self.dismiss(tenant, *failure),
            SettingChange::DismissService(service) => self.dismiss_service(tenant, service),
            SettingChange::Trust { owner, trust: Some(trust) } => {
                let is_new = self.tables.settings.trust(tenant, owner.as_str()).is_none();
                if is_new && self.tables.settings.trusted(tenant).count() >= SETTINGS_MAX {
                    return Err(Refusal::TooManySettings { max: SETTINGS_MAX as u32 });
                }
                Ok(self.set(tenant, SettingContent::Trust { owner: owner.clone(), trust: *trust }))
            }
            SettingChange::Trust { owner, trust: None } => Ok(self.unset(tenant, &SettingKey::Trust(owner.clone()))),
            SettingChange::Access(AccessMode::Open) if !self.has_tenant_rules() => {
                Ok(self.unset(tenant, &SettingKey::Access))
            }
            SettingChange::Access(mode) => Ok(self.set(tenant, SettingContent::Access(*mode))),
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
            SettingChange::Checks(checks) => Ok(self.set_checks(tenant, *checks)),
            SettingChange::Protection(protection) => Ok(self.set_protection(tenant, *protection)),
            SettingChange::EndProtection => Ok(self.end_protection(tenant)),
            SettingChange::Target { name, target } => self.set_target(tenant, name, target.as_ref()),
            SettingChange::AlertProgress { name, told } => Ok(self.record_alert_progress(tenant, name, *told)),
        }
    }

    fn set_checks(&mut self, tenant: &TenantId, checks: Option<TenantChecks>) -> SettingOutcome {
        let were_off = self.has_checks_off(tenant);
        let outcome = match checks {
            Some(checks) => self.set(tenant, SettingContent::Checks(checks)),
            None => self.unset(tenant, &SettingKey::Checks),
        };
        if self.has_check_rules() && were_off != self.has_checks_off(tenant) {
            self.review_removals(tenant);
        }
        SettingOutcome { revision: self.revision, ..outcome }
    }

    pub(crate) fn set(&mut self, tenant: &TenantId, content: SettingContent) -> SettingOutcome {
        let changed = self.tables.settings.get(tenant, &content.key()).as_ref() != Some(&content);
        if changed {
            let tenant = self.intern_tenant(tenant.clone());
            self.tables.settings.put(TenantSetting { tenant, content });
        }
        SettingOutcome { changed, revision: self.revision }
    }

    pub(crate) fn unset(&mut self, tenant: &TenantId, key: &SettingKey) -> SettingOutcome {
        let changed = self.tables.settings.take(&(tenant.clone(), key.clone())).is_some();
        SettingOutcome { changed, revision: self.revision }
    }

    fn has_misplaced_order(&self, tenant: &TenantId, id: &InstanceId) -> bool {
        self.slot(tenant, id.as_str()).is_some()
            && self.tables.settings.awaited_service(tenant, id.as_str()).is_none()
    }

    /// Runs after all instances and settings are loaded.
    pub(super) fn finish_settings(&mut self) -> Result<(), StateLoadError> {
        let settings = &self.tables.settings;
        for (tenant, own) in &settings.tenants {
            if let Some(id) = own.absent.keys().find(|id| self.has_misplaced_order(tenant, id)) {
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
            if entry.instance.rare.orders().get(&OrderTerms::MAINTENANCE).is_some() {
                settings.count_maintenance(&entry.instance.tenant, true);
            }
        }
        Ok(())
    }
}

/// The kind of event for a change within an incarnation.
pub(crate) fn change_kind(before: &Instance, after: &Instance) -> ChangeKind {
    let same = before.status() == after.status() && before.is_suspect() == after.is_suspect();
    if same { ChangeKind::Updated } else { ChangeKind::StatusChanged }
}
