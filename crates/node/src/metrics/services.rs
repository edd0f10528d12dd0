//! How many instances each service offers, and which services are down.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use rollcall_registry::{State, TenantId, TextField, Viewer};
use rollcall_replica::Replica;

use super::encode::Writer;
use crate::caller::TENANT_DEFAULT;
use crate::node::Node;
use crate::read::Reader;

/// Each service adds series that the metrics database must store. Some fleets have a name for each job.
const SERVICES_MAX: usize = 1_000;
const DOWN_MAX: usize = 1_000;

/// How many names to read in search of visible services.
const NAMES_MAX: usize = 10 * SERVICES_MAX;

#[derive(Debug)]
pub(super) struct Collected(pub(super) Node);

/// What every client that may read the metrics could look up too.
struct Shown {
    /// Without tokens, the name of a tenant is all that protects it.
    has_all_tenants: bool,
    viewer: Viewer,
}

type Service = (TenantId, String);

impl Shown {
    fn tenants<'s>(&self, all: impl Iterator<Item = &'s TenantId>) -> Vec<TenantId> {
        match self.has_all_tenants {
            true => all.take(NAMES_MAX).cloned().collect(),
            false => Vec::from_iter(TenantId::parse(TENANT_DEFAULT)),
        }
    }

    fn down(&self, replica: &Replica) -> Vec<Service> {
        let (cluster_time, mut found) = (replica.cluster_time(), Vec::new());
        for tenant in replica.read(|state| self.tenants(state.tenants_with_downs().into_iter())) {
            replica.read(|state| {
                let now = state.wall_clock().at(cluster_time.max(state.now()));
                let shown = state
                    .downs_of(&tenant, now)
                    .into_iter()
                    .filter(|down| down.lasts(now) && self.viewer.sees(&down.instance));
                found.extend(shown.map(|down| (tenant.clone(), down.service().to_owned())));
            });
        }
        found
    }

    /// The first services by tenant and name, and whether those are all. Writes wait for one name at a time.
    fn offered(&self, replica: &Replica) -> (BTreeMap<Service, u64>, bool) {
        let (mut counts, mut names_left) = (BTreeMap::new(), NAMES_MAX);
        for tenant in replica.read(|state| self.tenants(state.tenants_with_instances())) {
            let next = |state: &State, last: &str| {
                state
                    .texts_from(&tenant, TextField::LowerCaseName, last)
                    .find(|name| *name != last)
                    .map(str::to_owned)
            };
            let mut last = String::new();
            while let Some(lower_case) = replica.read(|state| next(state, &last)) {
                if counts.len() >= SERVICES_MAX || names_left == 0 {
                    return (counts, false);
                }
                replica.read(|state| {
                    for name in state.spellings(&tenant, &lower_case, &self.viewer) {
                        counts.insert(
                            (tenant.clone(), name.to_owned()),
                            state.count_offered(&tenant, name, &self.viewer),
                        );
                    }
                });
                (last, names_left) = (lower_case, names_left - 1);
            }
        }
        (counts, true)
    }
}

fn labels((tenant, name): &Service) -> [(&'static str, String); 2] {
    [("tenant", tenant.as_str().to_owned()), ("service", name.clone())]
}

impl Collector for Collected {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        // A node that has not caught up would report the past (P14).
        let Ok(running) = self.0.check_caught_up().and(self.0.try_running()) else { return Ok(()) };
        let has_all_tenants = self.0.requires_auth();
        let shown = Shown { has_all_tenants, viewer: if has_all_tenants { Viewer::Unnamed } else { Viewer::All } };
        let (mut down, (mut offered, is_whole)) = (shown.down(&running.replica), shown.offered(&running.replica));
        let is_cut = !is_whole || down.len() > DOWN_MAX;
        down.truncate(DOWN_MAX);
        for service in &down {
            offered.entry(service.clone()).or_default();
        }
        let (mut writer, offered) = (Writer(encoder), offered.iter().map(|(it, count)| (labels(it), *count as f64)));
        writer.gauges(
            "service_instances_offered",
            "The active and degraded instances of a service.",
            None,
            offered,
        )?;
        let help = "1 for a service that is down: it has served, and none of its instances works.";
        writer.gauges("service_down", help, None, down.iter().map(|service| (labels(service), 1.0)))?;
        let help = "1 if there are too many services for all to have a series.";
        writer.gauge("service_series_truncated", help, None, f64::from(u8::from(is_cut)))
    }
}
