//! Metrics about tenants: their quotas, and how much they use. These reveal the tenants' names, so only readers that
//! may know all tenants get them.

use std::cmp::Reverse;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use rollcall_registry::{Quota, QuotaKind, Usage};

use super::encode::Writer;
use crate::node::Node;

/// Each tenant adds series that the metrics database must store. Those that are nearest to their quota are shown.
const TENANTS_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct Collected(pub(super) Node);

fn used_per_mille(quota: &Quota, usage: &Usage) -> Option<u64> {
    let share = |kind, used: u64| quota.limit(kind).map(|limit| used * 1_000 / limit.max(1));
    share(QuotaKind::Registrations, usage.registrations).max(share(QuotaKind::Bytes, usage.bytes))
}

impl Collector for Collected {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        if !self.0.requires_auth() || self.0.config().metrics_open {
            return Ok(());
        }
        let mut writer = Writer(encoder);
        // These metrics need the replica.
        let Ok(running) = self.0.try_running() else { return Ok(()) };
        let mut tenants: Vec<_> = running.replica.registry().read(|state| {
            let quotas = state.tenant_settings().quotas();
            quotas.map(|(tenant, quota)| (tenant.as_str().to_owned(), quota, state.usage(tenant))).collect()
        });
        tenants.sort_by_key(|(_, quota, usage)| Reverse(used_per_mille(quota, usage)));
        tenants.truncate(TENANTS_MAX);
        let labels =
            |tenant: &str, kind: QuotaKind| [("tenant", tenant.to_owned()), ("quota", kind.as_str().to_owned())];
        let limits = tenants.iter().flat_map(|(tenant, quota, _)| {
            let limits = QuotaKind::ALL.iter().filter_map(|kind| Some((*kind, quota.limit(*kind)?)));
            limits.map(|(kind, limit)| (labels(tenant, kind), limit as f64))
        });
        let help = "A tenant's quota, for the 100 that are nearest to it. Those for watchers and requests apply to each node.";
        writer.gauges("tenant_quota", help, None, limits)?;
        let used = tenants.iter().flat_map(|(tenant, _, Usage { registrations, bytes })| {
            let used = [(QuotaKind::Registrations, registrations), (QuotaKind::Bytes, bytes)];
            used.map(|(kind, used)| (labels(tenant, kind), *used as f64))
        });
        writer.gauges("tenant_quota_used", "How much of its quota a tenant uses.", None, used)
    }
}
