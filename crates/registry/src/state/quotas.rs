//! Checks quotas while an entry is applied, so two nodes cannot both use the last free place. A lower quota removes
//! no existing instance, and never refuses a request that needs no more space.

use std::ops::Bound;

use super::State;
use crate::command::Refusal;
use crate::health::changes::{NewCheck, Subject};
use crate::health::checks::Check;
use crate::ids::TenantId;
use crate::index::Slot;
use crate::quota::{Quota, QuotaKind, Usage, instance_bytes};
use crate::registration::Status;

impl State {
    /// None if no operator set one.
    pub fn quota(&self, tenant: &TenantId) -> Option<Quota> {
        self.tables.settings.quota(tenant)
    }

    pub fn usage(&self, tenant: &TenantId) -> Usage {
        let (registrations, mut bytes) =
            self.tenants.get(tenant).map_or((0, 0), |own| (own.ids.len() as u64, own.bytes));
        if self.has_check_rules() {
            bytes += self.tables.checks.secret_bytes.of(tenant) + self.tables.machines.bytes.of(tenant);
        }
        Usage { registrations, bytes }
    }

    /// The tenants with instances after a name, in order, and how many each has.
    pub fn tenant_lens_after(&self, after: Option<&TenantId>) -> impl Iterator<Item = (&TenantId, usize)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let tenants = self.tenants.range::<TenantId, _>((start, Bound::Unbounded));
        tenants.map(|(tenant, own)| (tenant, own.ids.len()))
    }

    /// The tenants with instances, a quota or a stored access mode after a name, in order.
    pub fn tenants_after(&self, after: Option<&TenantId>) -> impl Iterator<Item = &TenantId> {
        let mut present = self.tenant_lens_after(after).map(|(tenant, _)| tenant).peekable();
        let mut limited = self.tables.settings.listed_after(after).peekable();
        std::iter::from_fn(move || match (present.peek(), limited.peek()) {
            (Some(first), Some(second)) if first == second => {
                limited.next();
                present.next()
            }
            (Some(first), Some(second)) if first > second => limited.next(),
            (None, _) => limited.next(),
            (Some(_), _) => present.next(),
        })
    }

    /// The number of tenants that [`Self::tenants_after`] lists.
    pub fn tenants_len(&self) -> u64 {
        let listed = self.tables.settings.listed_after(None);
        (self.tenants.len() + listed.filter(|tenant| !self.tenants.contains_key(*tenant)).count()) as u64
    }

    /// The number of a tenant's instances with a status.
    pub fn count_status(&self, tenant: &TenantId, status: Status) -> u64 {
        self.index(tenant).map_or(0, |index| index.count(status))
    }

    /// Whether the instance at a slot, or a new one, may take `bytes`.
    pub(crate) fn check_quota(&self, tenant: &TenantId, before: Option<Slot>, bytes: u64) -> Result<(), Refusal> {
        let Some(quota) = self.quota(tenant) else { return Ok(()) };
        let used = self.usage(tenant);
        let exceeded = |kind, limit, used| Err(Refusal::QuotaExceeded { kind, limit, used });
        if let Some(limit) = quota.registrations.filter(|_| before.is_none())
            && used.registrations >= limit
        {
            return exceeded(QuotaKind::Registrations, limit, used.registrations);
        }
        self.check_growth(tenant, before.map_or(0, |slot| instance_bytes(self.instance(slot))), bytes)
    }

    /// Whether something that takes `before` bytes may take `after`.
    pub(crate) fn check_growth(&self, tenant: &TenantId, before: u64, after: u64) -> Result<(), Refusal> {
        let used = self.usage(tenant).bytes;
        match self.quota(tenant).and_then(|quota| quota.bytes) {
            Some(limit) if after > before && used - before + after > limit => {
                Err(Refusal::QuotaExceeded { kind: QuotaKind::Bytes, limit, used })
            }
            _ => Ok(()),
        }
    }

    /// By how many bytes a change of checks lets the subject's secrets grow. A client defines those in `put`.
    pub(crate) fn secrets_growth(
        &self,
        tenant: &TenantId,
        subject: &Subject,
        [before, after]: [&[Check]; 2],
        put: &[NewCheck],
    ) -> i64 {
        let stored = |check: &Check| self.check_secret(tenant, subject, check.id()).map_or(0, |it| it.expose().len());
        let next = |check: &Check| {
            let new = put.iter().rfind(|new| *new.definition.id == *check.id());
            new.map_or_else(|| stored(check), |new| new.secret_text().len())
        };
        let [before, after]: [usize; 2] = [before.iter().map(stored).sum(), after.iter().map(next).sum()];
        if self.has_check_rules() { after as i64 - before as i64 } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quota::QUOTAS_MAX;
    use crate::state::Options;
    use crate::tenant_setting::SettingChange;
    use crate::{ClusterTime, Command, Condition, InstanceId, Proposal, Registration, ServiceName, Term, WallTime};

    #[test]
    fn tenants_have_instances_or_quotas() {
        let mut state = State::for_test(Options::default());
        let tenant = |name: &str| TenantId::parse(name).unwrap();
        for name in ["b", "d"] {
            let (id, service) = (InstanceId::parse("i").unwrap(), ServiceName::parse("n").unwrap());
            let registration = Registration::new(id, service, "http://a", 1_000).pack();
            let commands = vec![Command::register(tenant(name), registration, Condition::None)];
            let (stamp, wall) = (ClusterTime(0), WallTime(0));
            state.apply(Term(1), &Proposal { stamp, wall, commands, once: Vec::new() });
        }
        for name in ["a", "b", "c"] {
            let quota = Quota { registrations: Some(1), ..Quota::default() };
            state.change_setting(&tenant(name), &SettingChange::Quota(Some(quota))).unwrap();
        }
        let after = |after: Option<&str>| {
            let after = after.map(tenant);
            state.tenants_after(after.as_ref()).map(TenantId::as_str).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            [None, Some("a"), Some("b"), Some("bb"), Some("d")].map(after),
            ["a b c d", "b c d", "c d", "c d", ""]
        );
        assert_eq!(state.tenants_len(), 4);
        let lens = |after: Option<&TenantId>| {
            let lens = state.tenant_lens_after(after).map(|(tenant, len)| format!("{tenant}: {len}"));
            lens.collect::<Vec<_>>().join(" ")
        };
        assert_eq!([lens(None), lens(Some(&tenant("b")))], ["b: 1 d: 1", "d: 1"]);
        assert_eq!(["b", "c"].map(|name| state.count_status(&tenant(name), Status::Active)), [1, 0]);
    }

    #[test]
    fn number_of_quotas_is_limited() {
        let mut state = State::for_test(Options::default());
        let tenant = |n: usize| TenantId::parse(&format!("t{n}")).unwrap();
        let quota = |registrations| {
            SettingChange::Quota(Some(Quota { registrations: Some(registrations), ..Quota::default() }))
        };
        for n in 0..QUOTAS_MAX {
            state.change_setting(&tenant(n), &quota(1)).unwrap();
        }
        let refused = state.change_setting(&tenant(QUOTAS_MAX), &quota(1)).unwrap_err();
        assert_eq!(refused, Refusal::TooManyQuotas { max: QUOTAS_MAX as u32 });
        // Replacing a quota adds none.
        state.change_setting(&tenant(0), &quota(2)).unwrap();
        state.change_setting(&tenant(0), &SettingChange::Quota(None)).unwrap();
        state.change_setting(&tenant(QUOTAS_MAX), &quota(1)).unwrap();
        state.assert_consistent();
    }
}
