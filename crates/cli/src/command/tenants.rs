//! `rollcall tenants`: all tenants with their trouble, the worst first. Also their creation and removal,
//! and the hint that a tenant has nothing.

use std::collections::BTreeMap;

use rollcall_api::{AccessMode, DownService, StatusCounts, TenantInfo, TenantRequest, TenantTrouble, build};
use rollcall_client::{Client, Consistency, Error, Filters, GroupsQuery};
use serde::Serialize;

use super::token::word;
use super::{attempt, client_for_tenant, get};
use crate::args::Global;
use crate::failure::Failure;
use crate::output::{self, Table, shell_word};

#[derive(Default, Serialize)]
struct Row {
    tenant: String,
    instances: u64,
    statuses: StatusCounts,
    /// The last ten services that went down.
    down: Vec<DownService>,
    down_count: u64,
}

#[derive(Serialize)]
struct Overview {
    tenants: Vec<Row>,
}

pub(super) async fn run(global: &Global) -> Result<(), Failure> {
    let client = client_for_tenant(global, None)?;
    let listed = attempt("list the tenants", list(&client).await)?;
    let trouble = attempt("read the trouble of the tenants", client.tenants_trouble().await)?;
    let row = |TenantInfo { tenant, instances, statuses, .. }| {
        (tenant.clone(), Row { tenant, instances, statuses, down: Vec::new(), down_count: 0 })
    };
    let mut by_name: BTreeMap<String, Row> = listed.into_iter().map(row).collect();
    // A tenant whose last instance has failed is no longer in the list.
    for TenantTrouble { tenant, down, down_count, .. } in trouble.tenants {
        let row = by_name.entry(tenant.clone()).or_insert_with(|| Row { tenant, ..Row::default() });
        (row.down, row.down_count) = (down, down_count);
    }
    let mut tenants: Vec<_> = by_name.into_values().collect();
    let is_well = |StatusCounts { degraded, error, offline, .. }| degraded + error + offline == 0;
    tenants.sort_by_key(|row| (row.down.is_empty(), is_well(row.statuses)));
    output::show(global.output, &Overview { tenants }, describe)
}

pub(super) async fn create(global: &Global, name: String, is_open: bool) -> Result<(), Failure> {
    let request = build!(TenantRequest { name, mode: is_open.then_some(AccessMode::Open) });
    let created = client_for_tenant(global, None)?.create_tenant(&request).await;
    let created = attempt(format!("create the tenant `{}`", request.name), created)?;
    output::show(global.output, &created, |created| {
        let exists = if created.changed { "exists now" } else { "exists already" };
        format!("tenant {} {exists}, and is {}\n", created.name, word(&created.mode))
    })
}

pub(super) async fn remove(global: &Global, name: &str) -> Result<(), Failure> {
    let removed = client_for_tenant(global, None)?.remove_tenant(name).await;
    let removed = attempt(format!("remove the tenant `{name}`"), removed)?;
    output::show(global.output, &removed, |removed| match removed.changed {
        true => format!("tenant {name} was removed\n"),
        false => format!("there is no tenant {name}\n"),
    })
}

pub(super) async fn list(client: &Client) -> Result<Vec<TenantInfo>, Error> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page = client.tenants(after.as_deref()).await?;
        all.extend(page.tenants);
        after = page.next_after;
        if after.is_none() {
            return Ok(all);
        }
    }
}

fn describe(Overview { tenants }: &Overview) -> String {
    let head = ["TENANT", "INSTANCES", "ACTIVE", "DEGRADED", "MAINTENANCE", "ERROR", "OFFLINE", "SERVICES DOWN"];
    let mut table = Table::new(&head);
    for Row { tenant, instances, statuses, down, down_count } in tenants {
        let StatusCounts { active, degraded, maintenance, error, offline } = statuses;
        let counts = [instances, active, degraded, maintenance, error, offline].map(ToString::to_string);
        let down = name_down(down, *down_count);
        table.row([tenant.clone()].into_iter().chain(counts).chain([down]).collect());
    }
    let worst = tenants.first().filter(|row| !row.down.is_empty());
    let next = worst.map(|row| format!("; `rollcall --tenant {} services` says why", row.tenant)).unwrap_or_default();
    let word = if tenants.len() == 1 { "tenant" } else { "tenants" };
    format!("{}{} {word}{next}\n", table.render(), tenants.len())
}

/// `2: cart, stock`.
pub(super) fn name_down(down: &[DownService], count: u64) -> String {
    let names: Vec<_> = down.iter().map(|service| service.name.as_str()).collect();
    let further = if count > names.len() as u64 { ", …" } else { "" };
    if names.is_empty() { "0".to_owned() } else { format!("{count}: {}{further}", names.join(", ")) }
}

/// For a command that has found nothing. Without `auth`, a tenant exists as soon as a request names it, so a typing
/// error is no error.
pub(super) async fn note_if_empty(global: &Global) {
    let Some(tenant) = global.tenant.as_deref().filter(|tenant| *tenant != "default") else { return };
    let Ok(client) = client_for_tenant(global, Some(tenant)).map(|client| get::for_details(&client)) else { return };
    if client.caller_rights().await.is_ok_and(|caller| caller.auth) {
        return;
    }
    let (any, all) = (GroupsQuery { limit: Some(1), ..GroupsQuery::default() }, Filters::default());
    let (groups, down) = tokio::join!(client.groups(&any), client.down_services(&all, Consistency::default()));
    if groups.is_ok_and(|page| page.groups.is_empty()) && !down.is_ok_and(|down| !down.services.is_empty()) {
        output::warn(&format!(
            "the tenant {} has nothing; is its name right? `rollcall tenants` lists them",
            shell_word(tenant)
        ));
    }
}
