//! How many instances each service offers, and which services are down.
//!
//! The tenants take turns at the series. So at a limit, only the tenants with the most services lose some.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use rollcall_registry::{State, TENANT_DEFAULT, TenantId, TextField, Viewer};
use rollcall_replica::Replica;

use super::encode::Writer;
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
            true => all.cloned().collect(),
            false => Vec::from_iter(TenantId::parse(TENANT_DEFAULT)),
        }
    }

    /// In the order of the turns. A tenant's oldest outages come first, so that a later one ends no alert that fires.
    fn down(&self, replica: &Replica) -> Vec<Service> {
        let (cluster_time, mut found) = (replica.cluster_time(), Vec::new());
        for tenant in replica.read(|state| self.tenants(state.tenants_with_downs().into_iter())) {
            let mut downs = replica.read(|state| {
                let now = state.wall_clock().at(cluster_time.max(state.now()));
                let mut downs = state.downs_of(&tenant, now);
                downs.retain(|down| down.lasts(now) && self.viewer.sees(&down.instance));
                downs
            });
            downs.sort_unstable_by_key(|down| down.revision);
            for (turn, down) in downs.iter().enumerate() {
                found.push((turn, down.revision, (tenant.clone(), down.service().to_owned())));
            }
        }
        found.sort_unstable();
        found.into_iter().map(|(_, _, service)| service).collect()
    }

    /// The first services of each tenant by name, and whether those are all. Writes wait for one name at a time.
    fn offered(&self, replica: &Replica) -> (BTreeMap<Service, u64>, bool) {
        let (mut counts, mut names_left) = (BTreeMap::new(), NAMES_MAX);
        let tenants = replica.read(|state| self.tenants(state.tenants_with_instances().take(NAMES_MAX + 1)));
        let mut turns: VecDeque<_> = tenants.into_iter().map(|tenant| (tenant, String::new())).collect();
        while let Some((tenant, last_name)) = turns.pop_front() {
            let next_name = |state: &State| {
                let mut names = state.texts_from(&tenant, TextField::LowerCaseName, &last_name);
                names.find(|name| *name != last_name).map(str::to_owned)
            };
            let Some(lower_case) = replica.read(next_name) else { continue };
            if counts.len() >= SERVICES_MAX || names_left == 0 {
                return (counts, false);
            }
            replica.read(|state| {
                for name in state.spellings(&tenant, &lower_case, &self.viewer) {
                    let count = state.count_offered(&tenant, name, &self.viewer);
                    counts.insert((tenant.clone(), name.to_owned()), count);
                }
            });
            names_left -= 1;
            turns.push_back((tenant, lower_case));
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
        if has_all_tenants && self.0.config().metrics_open {
            return Ok(());
        }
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
