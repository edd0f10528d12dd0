//! A naive model of protection against a mass expiry. It records the time of each expiry that was not prevented.

use std::collections::BTreeMap;

use rollcall_registry::{
    ChangeKind, ClusterTime, Outcome, Presence, Protection, ProtectionState, SettingChange, SettingContent,
    SettingOutcome, TenantId, TenantSetting, WallTime,
};

use crate::model::{Entry, Key, Model};
use crate::random::Random;

#[derive(Default)]
pub(crate) struct Protections {
    settings: BTreeMap<TenantId, Protection>,
    records: BTreeMap<TenantId, Record>,
}

#[derive(Clone, Default)]
struct Record {
    begun: u64,
    since: Option<WallTime>,
    look: ClusterTime,
    release: ClusterTime,
    freed: bool,
    quiet_until: ClusterTime,
    /// Expiries that were not prevented. A new protection or new settings clear the list.
    lapses: Vec<ClusterTime>,
}

fn part(protection: Protection, at: ClusterTime) -> u64 {
    at.0 * 16 / u64::from(protection.window_ms())
}

fn after(now: ClusterTime, protection: Protection) -> ClusterTime {
    ClusterTime(now.0 + u64::from(60_000u32.div_ceil(protection.release_per_minute())))
}

impl Protections {
    /// How often protection began for the tenant, and whether it is in force.
    pub(crate) fn stands(&self, tenant: &TenantId) -> (u64, bool) {
        self.records.get(tenant).map_or((0, false), |record| (record.begun, record.since.is_some()))
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = TenantSetting> {
        let settings = self.settings.iter().map(|(tenant, protection)| TenantSetting {
            tenant: tenant.clone(),
            content: SettingContent::Protection(*protection),
        });
        let states = self.records.iter().map(|(tenant, record)| {
            let mut lapses: BTreeMap<u64, u32> = BTreeMap::new();
            if let Some(protection) = self.settings.get(tenant) {
                record.lapses.iter().for_each(|at| *lapses.entry(part(*protection, *at)).or_default() += 1);
            }
            // The state machine drops old parts only when a new one is added.
            let newest = lapses.keys().next_back().copied().unwrap_or(0);
            let vigil = ProtectionState {
                begun: record.begun,
                since: record.since,
                next_review: record.look,
                next_release: record.release,
                freed: record.freed,
                quiet_until: record.quiet_until,
                lapses: lapses.into_iter().filter(|(part, _)| part + 16 > newest).collect(),
            };
            TenantSetting { tenant: tenant.clone(), content: SettingContent::ProtectionState(vigil) }
        });
        settings.chain(states)
    }
}

impl Model {
    fn suspects(&self, tenant: &TenantId) -> Vec<Key> {
        let own =
            self.instances.iter().filter(|(key, entry)| key.0 == *tenant && entry.presence == Presence::Suspect);
        let mut own: Vec<_> = own.map(|(key, entry)| (self.deadlines[key], entry.lease, key.clone())).collect();
        own.sort();
        own.into_iter().map(|(_, _, key)| key).collect()
    }

    pub(crate) fn protect(&mut self, tenant: &TenantId, change: &SettingChange) -> Outcome {
        let (revision, now) = (self.revision(), self.now);
        let held = !self.suspects(tenant).is_empty();
        let protections = &mut self.protections;
        let before = protections.settings.get(tenant).copied();
        let record = protections.records.get_mut(tenant);
        let changed = match change {
            SettingChange::Protection(Some(protection)) => {
                protections.settings.insert(tenant.clone(), *protection);
                if let Some(record) = record.filter(|_| before != Some(*protection)) {
                    record.lapses.clear();
                    record.release = record.release.min(after(now, *protection));
                }
                before != Some(*protection)
            }
            SettingChange::Protection(None) => {
                protections.settings.remove(tenant);
                if let Some(record) = record.filter(|_| before.is_some()) {
                    record.lapses.clear();
                    (record.since, record.freed, record.release) = (None, true, record.release.min(now));
                    if !held {
                        protections.records.remove(tenant);
                    }
                }
                before.is_some()
            }
            _ => match record {
                Some(record) if record.since.is_some() || (held && !record.freed) => {
                    let window_ms = before.map_or(0, Protection::window_ms);
                    record.quiet_until = ClusterTime(now.0 + u64::from(window_ms));
                    (record.since, record.freed, record.release) = (None, true, record.release.min(now));
                    true
                }
                _ => false,
            },
        };
        Outcome::TenantSetting(SettingOutcome { changed, revision })
    }

    pub(crate) fn protection_due(&self) -> Option<ClusterTime> {
        let records = self.protections.records.iter();
        let due = records.flat_map(|(tenant, record)| {
            let release = (!self.suspects(tenant).is_empty()).then_some(record.release);
            [record.since.map(|_| record.look), release]
        });
        due.flatten().min()
    }

    /// The number of silent leases, and of all.
    fn silent(&self, tenant: &TenantId, protection: Protection) -> (u64, u64) {
        let own = self.instances.iter().filter(|(key, entry)| key.0 == *tenant && entry.presence != Presence::Lapsed);
        let leases: Vec<_> = own
            .map(|(key, entry)| (self.due(key, entry).0.saturating_sub(self.now.0), entry.registration.ttl_ms))
            .collect();
        let window_ms = u64::from(protection.window_ms());
        let silent = leases.iter().filter(|(left, ttl)| *left <= window_ms && *left <= u64::from(*ttl / 2)).count();
        (silent as u64, leases.len() as u64)
    }

    fn end_protections(&mut self, up_to: ClusterTime) {
        let tenants: Vec<_> = self.protections.records.keys().cloned().collect();
        for tenant in tenants {
            let nobody = self.suspects(&tenant).is_empty();
            let Some(protection) = self.protections.settings.get(&tenant).copied() else {
                if nobody {
                    self.protections.records.remove(&tenant);
                }
                continue;
            };
            let (silent, leases) = self.silent(&tenant, protection);
            let record = self.protections.records.get_mut(&tenant).expect("protection began before");
            if record.since.is_some() && record.look <= up_to {
                record.look = ClusterTime(self.now.0 + 1_000);
                if 2 * silent * 1_000 <= leases * u64::from(protection.share_permille()) {
                    record.since = None;
                }
            }
        }
    }

    /// Whether protection keeps the tenant's expired leases.
    fn holds(&mut self, tenant: &TenantId) -> bool {
        let Some(protection) = self.protections.settings.get(tenant).copied() else { return false };
        let (silent, leases) = self.silent(tenant, protection);
        let (now, wall) = (self.now, self.wall);
        let record = self.protections.records.get(tenant).cloned().unwrap_or_default();
        if record.since.is_some() || now < record.quiet_until {
            return record.since.is_some();
        }
        let lately = record.lapses.iter().filter(|at| part(protection, **at) + 16 > part(protection, now)).count();
        let (silent, leases) = (silent + lately as u64, leases + lately as u64);
        let begins = leases >= u64::from(protection.leases_min())
            && silent * 1_000 > leases * u64::from(protection.share_permille());
        if begins {
            let record = Record {
                begun: record.begun + 1,
                since: Some(wall),
                look: ClusterTime(now.0 + 1_000),
                release: after(now, protection),
                ..Record::default()
            };
            self.protections.records.insert(tenant.clone(), record);
        }
        begins
    }

    pub(crate) fn expire(&mut self, up_to: ClusterTime, limit: u32) -> Outcome {
        let up_to = up_to.min(self.now);
        self.end_protections(up_to);
        let (mut count, mut judged, mut lapses) = (0, BTreeMap::new(), Vec::new());
        let more = loop {
            let scheduled = self.instances.iter().filter(|(_, entry)| entry.presence != Presence::Suspect);
            let due = scheduled.map(|(key, entry)| (self.due(key, entry), entry.lease, key));
            let due = due.min().filter(|(due, ..)| *due <= up_to).map(|(_, _, key)| key.clone());
            let released = || {
                let records = self.protections.records.iter().filter(|(_, record)| record.release <= up_to);
                records.filter_map(|(tenant, _)| self.suspects(tenant).into_iter().next()).next()
            };
            let Some((key, is_due)) = due.map(|key| (key, true)).or_else(|| Some((released()?, false))) else {
                break false;
            };
            if count == limit {
                break true;
            }
            count += 1;
            let entry = self.instances[&key].clone();
            if !is_due {
                self.let_go(&key, entry, up_to);
            } else if entry.presence == Presence::Lapsed {
                self.remove(&key, ChangeKind::Expired);
            } else if *judged.entry(key.0.clone()).or_insert_with_key(|tenant| self.holds(tenant)) {
                if self.suspects(&key.0).is_empty() {
                    let protection = self.protections.settings[&key.0];
                    let record = self.protections.records.get_mut(&key.0).expect("it is in force");
                    record.release = record.release.max(after(self.now, protection));
                }
                let entry = Entry { presence: Presence::Suspect, ..entry };
                self.change(&key, entry, ChangeKind::StatusChanged);
            } else {
                lapses.push(key.0.clone());
                self.deadlines.insert(key.clone(), self.due(&key, &entry));
                self.lapse(&key, entry);
            }
        };
        for tenant in lapses.into_iter().filter(|tenant| self.protections.settings.contains_key(tenant)) {
            let quiet_until =
                self.protections.records.get(&tenant).map_or(ClusterTime(0), |record| record.quiet_until);
            if self.now >= quiet_until {
                self.protections.records.entry(tenant).or_default().lapses.push(self.now);
            }
        }
        Outcome::Expired { count, more }
    }

    fn let_go(&mut self, key: &Key, entry: Entry, up_to: ClusterTime) {
        let protection = self.protections.settings.get(&key.0).copied();
        self.deadlines.insert(key.clone(), self.now);
        self.lapse(key, entry);
        let is_last = self.suspects(&key.0).is_empty();
        let record = self.protections.records.get_mut(&key.0).expect("suspects have a record");
        match protection {
            Some(protection) if !record.freed => {
                record.release = after(record.release, protection).max(ClusterTime(up_to.0.saturating_sub(1_000)));
            }
            None if is_last => drop(self.protections.records.remove(&key.0)),
            _ => {}
        }
    }

    fn lapse(&mut self, key: &Key, entry: Entry) {
        if entry.registration.reap_after_ms == 0 {
            self.remove(key, ChangeKind::Expired);
        } else {
            self.change(key, Entry { presence: Presence::Lapsed, ..entry }, ChangeKind::StatusChanged);
        }
    }
}

pub(crate) fn change(random: &mut Random) -> SettingChange {
    match random.below(6) {
        0 => SettingChange::EndProtection,
        1 => SettingChange::Protection(None),
        _ => {
            let parts = [
                random.pick(&[1, 300, 600, 999]),
                random.pick(&[1_000, 3_000]),
                random.pick(&[40, 60, 600]),
                random.pick(&[1, 2, 3]),
            ];
            SettingChange::Protection(Some(Protection::try_from(parts).expect("within bounds")))
        }
    }
}
