//! The model's tenant settings, orders and check results.

use std::collections::BTreeMap;

use rollcall_registry::tenant_setting::Departed;
use rollcall_registry::{
    Actor, AlertForm, AlertProgress, AlertSecret, AlertTarget, ChangeKind, CheckScope, CheckState, ClientOrder,
    Command, InstanceId, LeaseId, Location, Order, OrderKind, OrderTerms, Orders, Outcome, OwnerName, Presence,
    Quota, QuotaKind, RankWeights, Ranking, Refusal, Registration, Revision, SettingChange, SettingContent,
    SettingOutcome, State, Status, TargetName, TenantChecks, TenantId, TenantSetting, Trust, Verdict, Visibility,
    WallTime,
};

use crate::model::{Entry, Key, Model, check_actor, check_lease};
use crate::protection::{self, Protections};
use crate::random::{CAPABILITIES, OWNERS, REGIONS, Random, ZONES, id, tenant};

/// All settings and the orders of unregistered ids.
#[derive(Default)]
pub(crate) struct TenantSettings {
    absent: BTreeMap<Key, (Order, Departed)>,
    trust: BTreeMap<(TenantId, OwnerName), Trust>,
    ranking: BTreeMap<TenantId, RankWeights>,
    quotas: BTreeMap<TenantId, Quota>,
    checks: BTreeMap<TenantId, TenantChecks>,
    targets: BTreeMap<(TenantId, TargetName), (AlertTarget, AlertProgress)>,
}

impl TenantSettings {
    pub(crate) fn agrees_with(&self, protections: &Protections, state: &State) {
        let orders = self.absent.iter().map(|((tenant, id), (order, of))| TenantSetting {
            tenant: tenant.clone(),
            content: SettingContent::OperatorOrder { id: id.clone(), order: order.clone(), of: of.clone() },
        });
        let trust = self.trust.iter().map(|((tenant, owner), trust)| TenantSetting {
            tenant: tenant.clone(),
            content: SettingContent::Trust { owner: owner.clone(), trust: *trust },
        });
        let ranking = self.ranking.iter().map(|(tenant, weights)| TenantSetting {
            tenant: tenant.clone(),
            content: SettingContent::Ranking(*weights),
        });
        let quotas = self
            .quotas
            .iter()
            .map(|(tenant, quota)| TenantSetting { tenant: tenant.clone(), content: SettingContent::Quota(*quota) });
        let checks = self.checks.iter().map(|(tenant, checks)| TenantSetting {
            tenant: tenant.clone(),
            content: SettingContent::Checks(*checks),
        });
        let targets = self.targets.iter().map(|((tenant, name), (target, told))| TenantSetting {
            tenant: tenant.clone(),
            content: SettingContent::Target { name: name.clone(), target: target.clone(), told: *told },
        });
        let of_tenants = ranking.chain(quotas).chain(checks).chain(targets).chain(protections.rows());
        let mut expected: Vec<_> = orders.chain(trust).chain(of_tenants).collect();
        let mut found: Vec<_> = state.all_tenant_settings().collect();
        let key = |ruling: &TenantSetting| (ruling.tenant.clone(), ruling.content.key());
        expected.sort_by_key(key);
        found.sort_by_key(key);
        assert_eq!(found, expected);
    }
}

/// The status that clients see. Unlike the state machine, it starts with the weakest rule, and each later rule
/// overwrites it.
pub(crate) fn shown_status(entry: &Entry) -> Status {
    let mut shown = match entry.observed {
        Some((CheckState::Warning, _)) => Status::Degraded,
        Some((CheckState::Critical, _)) => Status::Error,
        _ => Status::Active,
    };
    if entry.status != Status::Active && !(entry.status == Status::Degraded && shown == Status::Error) {
        shown = entry.status;
    }
    if !entry.orders.is_empty() {
        shown = Status::Maintenance;
    }
    if entry.presence == Presence::Lapsed { Status::Offline } else { shown }
}

/// A new order keeps the time of the one that it replaces.
fn renewed_order(before: Option<&Order>, reason: Option<Box<str>>, wall: WallTime) -> Order {
    Order { reason, since: before.map_or(wall, |before| before.since) }
}

fn terms(kind: OrderKind) -> OrderTerms {
    if kind == OrderKind::Drain { OrderTerms::DRAIN } else { OrderTerms::MAINTENANCE }
}

fn set(orders: &mut Orders, kind: OrderKind, order: Option<Order>) {
    // An operator ends the client's maintenance too.
    if kind == OrderKind::Maintenance && order.is_none() {
        orders.set(OrderTerms::OF_CLIENT, None);
    }
    orders.set(terms(kind), order);
}

impl Model {
    pub(crate) fn rule(&mut self, tenant: &TenantId, change: &SettingChange) -> Result<Outcome, Refusal> {
        let revision = self.revision();
        let unless_same = |same: bool| Outcome::TenantSetting(SettingOutcome { changed: !same, revision });
        let settings = &mut self.settings;
        match change {
            SettingChange::Trust { owner, trust } => {
                let key = (tenant.clone(), owner.clone());
                let before = settings.trust.remove(&key);
                trust.map(|trust| settings.trust.insert(key, trust));
                Ok(unless_same(before == *trust))
            }
            SettingChange::Ranking(weights) => {
                let before = settings.ranking.remove(tenant);
                weights.map(|weights| settings.ranking.insert(tenant.clone(), weights));
                Ok(unless_same(before == *weights))
            }
            SettingChange::Quota(quota) => {
                let before = settings.quotas.remove(tenant);
                quota.map(|quota| settings.quotas.insert(tenant.clone(), quota));
                Ok(unless_same(before == *quota))
            }
            SettingChange::Checks(checks) => {
                let before = settings.checks.remove(tenant);
                checks.map(|checks| settings.checks.insert(tenant.clone(), checks));
                Ok(unless_same(before == *checks))
            }
            SettingChange::Protection(_) | SettingChange::EndProtection => Ok(self.protect(tenant, change)),
            SettingChange::Target { name, target: None } => {
                Ok(unless_same(settings.targets.remove(&(tenant.clone(), name.clone())).is_none()))
            }
            SettingChange::Target { name, target: Some(target) } => {
                let (begun, in_force) = self.protections.stands(tenant);
                let key = (tenant.clone(), name.clone());
                let before = settings.targets.get(&key).cloned();
                let told = before.as_ref().map_or(AlertProgress { revision, begun, in_force }, |(_, told)| *told);
                settings.targets.insert(key, (target.clone(), told));
                Ok(unless_same(before.is_some_and(|(before, _)| before == *target)))
            }
            SettingChange::AlertProgress { name, told } => {
                let own = settings.targets.get_mut(&(tenant.clone(), name.clone()));
                let own = own.filter(|own| (own.1.revision..=revision).contains(&told.revision) && own.1 != *told);
                let same = own.is_none();
                own.into_iter().for_each(|own| own.1 = *told);
                Ok(unless_same(same))
            }
            SettingChange::Access(_) => unreachable!("random settings have no access mode"),
            SettingChange::GiveFilterOrder { .. }
            | SettingChange::LiftFilterOrder(_)
            | SettingChange::GuardedOrder(_)
            | SettingChange::CoverMachine(_)
            | SettingChange::DismissService(_) => unreachable!("`services` has its model"),
            SettingChange::Dismiss { .. } | SettingChange::GiveOrder { kind: OrderKind::Maintenance, .. } => {
                unreachable!("the scripts for old entries cover these changes")
            }
            SettingChange::OperatorMaintenance { id, reason } => {
                let give = |before: Option<&Order>, wall| Some(renewed_order(before, reason.clone(), wall));
                self.order(tenant, id, OrderKind::Maintenance, give)
            }
            SettingChange::GiveOrder { id, kind: OrderKind::Drain, reason } => {
                let give = |before: Option<&Order>, wall| Some(renewed_order(before, reason.clone(), wall));
                self.order(tenant, id, OrderKind::Drain, give)
            }
            SettingChange::LiftOrder { id, kind } | SettingChange::LiftOrderBecause { id, kind, .. } => {
                self.order(tenant, id, *kind, |_, _| None)
            }
        }
    }

    pub(crate) fn client_order(
        &mut self,
        key: &Key,
        order: &ClientOrder,
        by: Option<&Actor>,
    ) -> Result<Outcome, Refusal> {
        let entry = self.instances.get(key).ok_or(Refusal::NotRegistered)?.clone();
        check_actor(&entry, by)?;
        let mut after = entry.clone();
        after.status = order.reported.unwrap_or(entry.status);
        let given = |reason| renewed_order(entry.orders.get(&OrderTerms::OF_CLIENT), reason, self.wall);
        after.orders.set(OrderTerms::OF_CLIENT, order.maintenance.clone().map(given));
        if after != entry {
            self.change_within(key, &entry, after);
        }
        Ok(Outcome::Observed { revision: self.instances[key].revision })
    }

    fn order(
        &mut self,
        tenant: &TenantId,
        id: &InstanceId,
        kind: OrderKind,
        change: impl FnOnce(Option<&Order>, WallTime) -> Option<Order>,
    ) -> Result<Outcome, Refusal> {
        let (key, wall) = ((tenant.clone(), id.clone()), self.wall);
        let Some(entry) = self.instances.get(&key).cloned() else {
            let before = self.settings.absent.get(&key).filter(|_| kind == OrderKind::Maintenance).cloned();
            let (before, of) = before.ok_or(Refusal::NotRegistered)?;
            let after = change(Some(&before), wall);
            let changed = after.as_ref() != Some(&before);
            self.settings.absent.remove(&key);
            after.map(|after| self.settings.absent.insert(key, (after, of)));
            return Ok(Outcome::TenantSetting(SettingOutcome { changed, revision: self.revision() }));
        };
        let mut after = entry.clone();
        set(&mut after.orders, kind, change(entry.orders.get(&terms(kind)), wall));
        let changed = after.orders != entry.orders;
        if changed {
            self.change_within(&key, &entry, after);
        }
        Ok(Outcome::TenantSetting(SettingOutcome { changed, revision: self.instances[&key].revision }))
    }

    pub(crate) fn observe(
        &mut self,
        tenant: &TenantId,
        id: &InstanceId,
        lease: LeaseId,
        state: CheckState,
    ) -> Result<Outcome, Refusal> {
        let key = (tenant.clone(), id.clone());
        let entry = self.instances.get(&key).ok_or(Refusal::NotRegistered)?.clone();
        check_lease(&entry, Some(lease))?;
        if entry.observed.map_or(CheckState::NotRun, |(state, _)| state) != state {
            let observed = (state != CheckState::NotRun).then_some((state, self.wall));
            self.change_within(&key, &entry, Entry { observed, ..entry.clone() });
        }
        Ok(Outcome::Observed { revision: self.instances[&key].revision })
    }

    /// Whether the quota allows an entry of this size. It counts all entries of the tenant again.
    pub(crate) fn check_quota(&self, key: &Key, after: u64) -> Result<(), Refusal> {
        let Some(quota) = self.settings.quotas.get(&key.0) else { return Ok(()) };
        let own: Vec<_> = self.instances.iter().filter(|((tenant, _), _)| *tenant == key.0).collect();
        let before = self.instances.get(key).map_or(0, bytes);
        let (count, sum) = (own.len() as u64, own.into_iter().map(|(_, entry)| bytes(entry)).sum::<u64>());
        let is_new = !self.instances.contains_key(key);
        let judged = [
            (QuotaKind::Registrations, quota.registrations, count, count + u64::from(is_new), is_new),
            (QuotaKind::Bytes, quota.bytes, sum, sum + after - before, after > before),
        ];
        for (kind, limit, used, wanted, grows) in judged {
            if let Some(limit) = limit.filter(|limit| grows && wanted > *limit) {
                return Err(Refusal::QuotaExceeded { kind, limit, used });
            }
        }
        Ok(())
    }

    pub(crate) fn change_within(&mut self, key: &Key, before: &Entry, after: Entry) {
        let is_suspect = |entry: &Entry| entry.presence == Presence::Suspect;
        let same = before.shown_status() == after.shown_status() && is_suspect(before) == is_suspect(&after);
        self.change(key, after, if same { ChangeKind::Updated } else { ChangeKind::StatusChanged });
    }

    /// The orders of an id that is registered again. An order waits for the service that had it.
    pub(crate) fn resume_orders(&mut self, key: &Key, registration: &Registration) -> Orders {
        match self.settings.absent.get(key).cloned() {
            Some((order, of)) if of.service.as_deref() == Some(registration.name.as_str()) => {
                self.settings.absent.remove(key);
                Orders::default().with(OrderTerms::MAINTENANCE, Some(order))
            }
            _ => Orders::default(),
        }
    }

    pub(crate) fn keep_orders(&mut self, key: &Key, Entry { orders, registration, .. }: &Entry) {
        if let Some(order) = orders.get(&OrderTerms::MAINTENANCE).cloned() {
            let service = Some(registration.name.as_str().into());
            let was_open = matches!(registration.visibility, Visibility::Public | Visibility::Internal);
            self.settings.absent.insert(key.clone(), (order, Departed { service, was_open }));
        }
    }

    /// The score in millionths, computed as `docs/guides/picking.md` describes it.
    pub(crate) fn score(&self, tenant: &TenantId, ranking: &Ranking, entry: &Entry) -> u32 {
        let registration = &entry.registration;
        let weights = ranking.weights.or_else(|| self.settings.ranking.get(tenant).copied()).unwrap_or_default();
        let weights = <[u16; 4]>::from(weights).map(u64::from);
        let has = |name: &str| registration.capabilities.iter().any(|capability| *capability.name == *name);
        let there = ranking.preferred.iter().filter(|name| has(name)).count() as u64;
        let capability = (there * 1_000).checked_div(ranking.preferred.len() as u64).unwrap_or(1_000);
        let health = match entry.shown_status() {
            Status::Active => 1_000,
            Status::Degraded => 500,
            Status::Maintenance => 300,
            Status::Error => 100,
            Status::Offline => 0,
        };
        let proximity = proximity(&ranking.requester, entry);
        let owner = registration.owner.as_deref().and_then(|owner| OwnerName::parse(owner).ok());
        let trust = owner.and_then(|owner| self.settings.trust.get(&(tenant.clone(), owner)));
        let trust = trust.map_or(500, |trust| u64::from(trust.hundredths()));
        let parts = [capability, health, proximity, trust];
        let sum: u64 = weights.iter().zip(parts).map(|(weight, part)| weight * part).sum();
        (sum * 1_000 / weights.iter().sum::<u64>()) as u32
    }
}

pub(crate) fn proximity(requester: &Location, Entry { registration, .. }: &Entry) -> u64 {
    let Location { region, zone, .. } = requester;
    let same = |own: &Option<Box<str>>, other: &Option<Box<str>>| Some(own.as_ref()? == other.as_ref()?);
    let (region, zone) = (same(region, &registration.extras.region), same(zone, &registration.extras.zone));
    match (region, zone) {
        (Some(true) | None, Some(true)) => 1_000,
        (Some(true), _) => 800,
        (Some(false), _) | (None, Some(false)) => 200,
        (None, None) => 500,
    }
}

pub(crate) fn ranking(random: &mut Random) -> Ranking {
    if random.once_in(2) {
        return Ranking::default();
    }
    let requester = Location {
        region: random.once_in(2).then(|| random.pick(REGIONS).into()),
        zone: random.once_in(2).then(|| random.pick(ZONES).into()),
        coordinates: None,
    };
    let mut preferred: Vec<Box<str>> = random.some(CAPABILITIES, 0, 3).into_iter().map(Box::from).collect();
    preferred.sort();
    preferred.dedup();
    Ranking { weights: random.once_in(3).then(|| weights(random)), preferred, requester }
}

pub(crate) fn bytes(entry: &Entry) -> u64 {
    let reported = entry.reported.iter().map(|(key, (value, _))| key.len() + value.len()).sum::<usize>() as u64;
    registered_bytes(&entry.registration) + reported
}

pub(crate) fn registered_bytes(registration: &Registration) -> u64 {
    registration.pack().bytes() as u64
}

/// Limits so low that a few entries reach them.
fn quota(random: &mut Random) -> Quota {
    let registrations = random.once_in(2).then(|| random.below(8));
    let bytes = random.once_in(2).then(|| random.below(600));
    Quota { registrations, bytes, watchers: None, requests_per_second: random.once_in(3).then_some(7) }
}

fn weights(random: &mut Random) -> RankWeights {
    let each = [(); 4].map(|()| random.pick(&[0, 1, 500, 1_000]));
    RankWeights::try_from(each).unwrap_or_default()
}

fn target(random: &mut Random, revision: u64) -> SettingChange {
    let name = TargetName::parse(random.pick(&["pager", "chat"])).expect("a valid name");
    if random.once_in(2) {
        let revision = Revision((revision + 1).saturating_sub(random.below(12)));
        let told = AlertProgress { revision, begun: random.below(2), in_force: random.once_in(2) };
        return SettingChange::AlertProgress { name, told };
    }
    let target = AlertTarget {
        url: random.pick(&["http://a", "http://b"]).into(),
        form: random.pick(AlertForm::ALL),
        secret: AlertSecret::parse("a secret of some length").expect("long enough"),
        interval_ms: random.pick(&[0, 60_000]),
    };
    SettingChange::Target { name, target: (!random.once_in(4)).then_some(target) }
}

pub(crate) fn command(random: &mut Random, revision: u64) -> Command {
    let (tenant, kind) = (tenant(random), random.pick(OrderKind::ALL));
    let change = match random.below(14) {
        0 | 1 => {
            let lease = LeaseId((revision + 1).saturating_sub(random.below(12)));
            if random.once_in(4) {
                return Command::observe_unnamed(tenant, id(random), lease, CheckState::NotRun);
            }
            return Command::observe_unnamed(tenant, id(random), lease, random.pick(Verdict::ALL).into());
        }
        2 | 3 => {
            let reason = random.once_in(2).then(|| random.pick(&["a", "b"]).into());
            match kind {
                OrderKind::Maintenance => SettingChange::OperatorMaintenance { id: id(random), reason },
                OrderKind::Drain => SettingChange::GiveOrder { id: id(random), kind, reason },
            }
        }
        4 => SettingChange::LiftOrder { id: id(random), kind },
        5 => SettingChange::LiftOrderBecause { id: id(random), kind, reason: "a".into() },
        6 => SettingChange::Trust {
            owner: OwnerName::parse(random.pick(OWNERS)).expect("a valid name"),
            trust: random.once_in(3).then(|| Trust::try_from(random.pick(&[0, 400, 1_000])).expect("up to ten")),
        },
        // Removes the quota now and then.
        7 => SettingChange::Quota((!random.once_in(3)).then(|| quota(random))),
        8 => SettingChange::Checks(random.once_in(2).then(|| TenantChecks {
            scope: random.pick(CheckScope::ALL),
            interval_ms: random.pick(&[None, Some(1_000)]),
        })),
        9 | 10 => protection::change(random),
        11 => target(random, revision),
        _ => SettingChange::Ranking(random.once_in(2).then(|| weights(random))),
    };
    Command::ChangeSetting { tenant, change, by: None }
}
