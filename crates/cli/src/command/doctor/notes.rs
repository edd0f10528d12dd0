//! What an operator should know, although it may be harmless. Any client can cause a note, so none fails the command.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use rollcall_client::api::{RefusedRegistration, TenantTrouble};

use super::facts::{Facts, name_nodes};
use crate::command::tenants::name_down;

/// More would bury the findings.
const REFUSED_SERVICES_MAX: usize = 10;
const TENANTS_MAX: usize = 10;

pub(super) fn notes(facts: &Facts) -> Vec<String> {
    down_services(facts).into_iter().chain(unsupported_requests(facts)).chain(refused_registrations(facts)).collect()
}

fn down_services(facts: &Facts) -> Vec<String> {
    let tenants: Vec<_> = facts.trouble.iter().filter(|tenant| tenant.down_count > 0).collect();
    let describe = |TenantTrouble { tenant, down, down_count, .. }: &TenantTrouble| {
        let names = name_down(down, *down_count);
        format!("the tenant {tenant} has services that are down ({names}): see `rollcall --tenant {tenant} services`")
    };
    let further: Vec<_> = tenants.iter().skip(TENANTS_MAX).map(|it| it.tenant.as_str()).collect();
    let further = (!further.is_empty())
        .then(|| format!("so have further tenants ({}): see `rollcall tenants`", further.join(", ")));
    tenants.into_iter().take(TENANTS_MAX).map(describe).chain(further).collect()
}

fn unsupported_requests(facts: &Facts) -> Option<String> {
    let refused = facts.nodes.iter().filter_map(|(id, node)| {
        let mut codes = node.metrics.by_label("rollcall_refusals_total", "code");
        codes.find(|(code, _)| *code == "not_supported").map(|(_, count)| (*id, count))
    });
    let (nodes, counts): (Vec<u64>, Vec<f64>) = refused.unzip();
    if nodes.is_empty() {
        return None;
    }
    Some(format!(
        "{} refused requests for what Rollcall lacks, such as Consul's keys and sessions ({} since the start). Without \
         these, RabbitMQ starts as separate brokers, and Patroni does not start: docs/protocols/CONSUL.md",
        name_nodes(&nodes),
        counts.iter().sum::<f64>()
    ))
}

/// The refusals of one service with one error code, from all its clients and at all nodes.
struct RefusedService<'f> {
    last: &'f RefusedRegistration,
    count: u64,
    clients: BTreeSet<Option<&'f str>>,
    nodes: BTreeSet<u64>,
}

/// The latest first, but the tenants take turns.
fn refused_registrations(facts: &Facts) -> Vec<String> {
    let mut by_service = BTreeMap::new();
    for (node_id, node) in &facts.nodes {
        for refusal in &node.refused_registrations {
            let new = || RefusedService { last: refusal, count: 0, clients: BTreeSet::new(), nodes: BTreeSet::new() };
            let service = by_service.entry((&refusal.tenant, &refusal.service, &refusal.code)).or_insert_with(new);
            // These times have one format, in which their order is that of their texts.
            if refusal.last_at > service.last.last_at {
                service.last = refusal;
            }
            service.count += refusal.count;
            service.clients.insert(refusal.client.as_deref());
            service.nodes.insert(*node_id);
        }
    }
    let mut services: Vec<_> = by_service.into_values().collect();
    services.sort_by_key(|service| Reverse(&service.last.last_at));
    let mut turns = BTreeMap::<Option<String>, usize>::new();
    services.sort_by_cached_key(|service| {
        *turns.entry(service.last.tenant.clone()).and_modify(|turn| *turn += 1).or_default()
    });
    let mut notes: Vec<_> = services.iter().take(REFUSED_SERVICES_MAX).map(RefusedService::describe).collect();
    if services.len() > REFUSED_SERVICES_MAX {
        let further = services.len() - REFUSED_SERVICES_MAX;
        notes.push(format!("the nodes refused {further} more: see `a registration was refused` in their logs"));
    }
    notes
}

impl RefusedService<'_> {
    fn describe(&self) -> String {
        let RefusedRegistration { tenant, service, client, route, reason, last_at, .. } = self.last;
        let nodes = name_nodes(&self.nodes.iter().copied().collect::<Vec<_>>());
        let service = service.as_ref().map_or_else(|| format!("an instance by {route}"), |name| format!("`{name}`"));
        let tenant = tenant.as_ref().filter(|tenant| *tenant != "default");
        let tenant = tenant.map(|tenant| format!(" in the tenant {tenant}")).unwrap_or_default();
        let client = client.as_deref().unwrap_or("a client");
        let other_clients = match self.clients.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let times = match self.count {
            1 => "at".to_owned(),
            count => format!("{count} times, last at"),
        };
        format!(
            "{nodes} refused to register {service}{tenant} from {client}{other_clients} ({times} {last_at}): {reason}"
        )
    }
}
