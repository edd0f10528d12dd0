//! `rollcall maintenance | drain`, for one id or for the instances that match a filter.

use rollcall_api::{
    FilterOrderOutcome, FilterOrderRequest, OrderFilter, OrderList, OrderOutcome, Orders, OtherTenant, build,
};
use rollcall_client::{Client, Consistency, Order, with_sources};

use super::{attempt, client};
use crate::args::{Drain, Global, Maintenance, OrderArgs, OrderTarget};
use crate::failure::Failure;
use crate::output::{self, Table, printable, shell_word};

/// An operator who checks an order must not see an outdated list.
const CURRENT: Consistency = Consistency { linearizable: true, min_revision: None, max_staleness_ms: None };

pub(super) async fn maintenance(global: &Global, args: Maintenance) -> Result<(), Failure> {
    match args {
        Maintenance::On(args) => give(global, Order::Maintenance, args).await,
        Maintenance::Off(target) => lift(global, Order::Maintenance, target).await,
        Maintenance::List => {
            let orders = attempt("list the orders", client(global)?.order_list(CURRENT).await)?;
            output::show(global.output, &orders, |orders| {
                let tables: Vec<_> = [filter_table(orders), id_table(orders)].into_iter().flatten().collect();
                if tables.is_empty() { "no orders\n".to_owned() } else { tables.join("\n") }
            })
        }
    }
}

pub(super) async fn drain(global: &Global, Drain { order, off }: Drain) -> Result<(), Failure> {
    if off { lift(global, Order::Drain, order.target).await } else { give(global, Order::Drain, order).await }
}

async fn give(global: &Global, kind: Order, args: OrderArgs) -> Result<(), Failure> {
    if let Some(id) = &args.target.id {
        return give_for_id(global, kind, id, args.reason.as_deref()).await;
    }
    let filter = OrderFilter::from(args.target);
    let what = printable(&format!("{} of {filter}", kind.as_str()));
    let request = build!(FilterOrderRequest { filter, reason: args.reason, force: args.force });
    let answer = attempt(format!("order {what}"), client(global)?.give_filter_order(kind, &request).await)?;
    output::show(global.output, &answer, |answer| {
        if kind == Order::Drain && answer.instances == 0 {
            return format!("{what} affects 0 instances\n");
        }
        let before = if answer.changed { "" } else { ", as before" };
        let later = if kind == Order::Maintenance { ", and all that register later" } else { "" };
        format!("{what} is ordered{before}; it affects {}{later}\n{}", instances(answer), hidden(answer))
    })?;
    let verb = if kind == Order::Maintenance { "maintenance on" } else { "drain" };
    let in_service = |other: &OtherTenant| other.instances - other.out_of_service;
    warn_of_other_tenants(&answer, in_service, "in service", &format!("{verb}{}", filter_flags(&request.filter)));
    if answer.instances == 0 && answer.other_tenants.is_empty() {
        output::warn("no registered instance matches; `rollcall discover` shows how names and hosts are spelled");
    }
    Ok(())
}

/// An order belongs to one tenant, but the operator is about to restart a whole machine, or has done so.
fn warn_of_other_tenants(
    answer: &FilterOrderOutcome,
    count: impl Fn(&OtherTenant) -> u64,
    state: &str,
    command: &str,
) {
    for other in answer.other_tenants.iter().filter(|other| count(other) > 0) {
        let OtherTenant { tenant, instances, services, .. } = other;
        output::warn(&format!(
            "the tenant {tenant} has {} on this host too, and {} of {instances} instances are still {state}: run \
             `rollcall --tenant {tenant} {command}`",
            services.join(", "),
            count(other),
        ));
    }
}

async fn give_for_id(global: &Global, kind: Order, id: &str, reason: Option<&str>) -> Result<(), Failure> {
    let what = kind.as_str();
    let answer = attempt(format!("order {what} of `{id}`"), client(global)?.give_order(id, kind, reason).await)?;
    output::show(global.output, &answer, |answer| {
        let before = if answer.changed { "" } else { ", as before" };
        format!("{what} of {} is ordered{before}{}\n", printable(&answer.service_id), status(answer))
    })?;
    if id.parse::<std::net::IpAddr>().is_ok() && !answer.present {
        output::warn(&format!("no instance has this id; for all instances at that address, write --host {id}"));
    }
    if kind == Order::Maintenance && looks_generated(id) {
        output::warn(
            "this id looks generated, and the order will not cover the new id after a restart; \
             `rollcall maintenance on --host HOST` does, and --name limits it to one service",
        );
    }
    Ok(())
}

fn looks_generated(id: &str) -> bool {
    if let Some(copy) = id.strip_prefix("kubernetes:") {
        // The name of a pod ends with five random characters, unless a StatefulSet numbers it.
        let end = copy.split(':').nth(3).and_then(|pod| pod.rsplit_once('-'));
        return end.is_some_and(|(_, end)| end.len() == 5 && !end.contains(['a', 'e', 'i', 'o', 'u']));
    }
    let is_hex =
        |text: &str, digits: usize| text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Both a UUID and an id such as `web-3dfad556fa65` end with 12 digits. A signed registration gets a hash that covers its time.
    id.rsplit_once('-').is_some_and(|(_, end)| is_hex(end, 12)) || is_hex(id, 32)
}

async fn lift(global: &Global, kind: Order, target: OrderTarget) -> Result<(), Failure> {
    if let Some(id) = &target.id {
        return lift_for_id(global, kind, id).await;
    }
    let (client, request) = (client(global)?, build!(FilterOrderRequest { filter: OrderFilter::from(target) }));
    let what = printable(&format!("{} of {}", kind.as_str(), request.filter));
    let answer = attempt(format!("lift {what}"), client.lift_filter_order(kind, &request).await)?;
    output::show(global.output, &answer, |answer| {
        let others = match answer.out_of_service {
            0 => String::new(),
            count => format!(", of which other orders still keep {count} out: see `rollcall maintenance list`"),
        };
        format!("{what} {}; it matches {}{others}\n{}", lifted(answer.changed), instances(answer), hidden(answer))
    })?;
    let verb = if kind == Order::Maintenance { "maintenance off" } else { "drain --off" };
    let command = format!("{verb}{}", filter_flags(&request.filter));
    warn_of_other_tenants(&answer, |other| other.out_of_service, "out of service", &command);
    if kind == Order::Maintenance && !answer.changed {
        note_filter_orders(&client).await;
    }
    Ok(())
}

async fn note_filter_orders(client: &Client) {
    output::note(&match client.order_list(CURRENT).await.map(|orders| filter_table(&orders)) {
        Ok(Some(table)) => format!("only the same filter lifts an order, and these exist:\n{}", table.trim_end()),
        Ok(None) => "there is no order for any host or service".to_owned(),
        Err(error) => format!("which orders exist is unknown: {}", with_sources(&error)),
    });
}

async fn lift_for_id(global: &Global, kind: Order, id: &str) -> Result<(), Failure> {
    let what = kind.as_str();
    let answer = attempt(format!("lift {what} of `{id}`"), client(global)?.lift_order(id, kind).await)?;
    output::show(global.output, &answer, |answer| {
        format!("{what} of {} {}{}\n", printable(&answer.service_id), lifted(answer.changed), status(answer))
    })?;
    if let Some(filter) = answer.operator.maintenance.and_then(|order| order.filter) {
        output::warn(&format!("the maintenance of {filter} still covers it; `{}` lifts that", lift_command(&filter)));
    }
    Ok(())
}

pub(super) fn lift_command(filter: &OrderFilter) -> String {
    format!("rollcall maintenance off{}", filter_flags(filter))
}

fn filter_flags(filter: &OrderFilter) -> String {
    let flags = [("host", &filter.host), ("name", &filter.name), ("version", &filter.version)];
    let flags =
        flags.into_iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", shell_word(value.as_deref()?))));
    flags.collect()
}

fn lifted(changed: bool) -> &'static str {
    if changed { "is lifted" } else { "was not ordered" }
}

fn status(answer: &OrderOutcome) -> String {
    match answer.status {
        Some(status) => format!("; it is shown as {status}"),
        None => "; it is not registered".to_owned(),
    }
}

fn instances(answer: &FilterOrderOutcome) -> String {
    format!("{} {}", answer.instances, if answer.instances == 1 { "instance" } else { "instances" })
}

fn hidden(answer: &FilterOrderOutcome) -> String {
    if answer.hidden_services.is_empty() {
        return String::new();
    }
    format!("these services have no offered instance now: {}\n", printable(&answer.hidden_services.join(", ")))
}

fn filter_table(answer: &OrderList) -> Option<String> {
    let mut table = Table::new(&["MAINTENANCE OF", "INSTANCES", "SINCE", "HIDES", "REASON"]);
    for order in &answer.filters {
        table.row(vec![
            order.filter.to_string(),
            order.instances.to_string(),
            order.since.clone(),
            order.hidden_services.join(", "),
            order.reason.clone().unwrap_or_default(),
        ]);
    }
    (!answer.filters.is_empty()).then(|| table.render())
}

fn id_table(answer: &OrderList) -> Option<String> {
    let mut table = None;
    for instance in &answer.orders {
        let Orders { maintenance, drain, .. } = &instance.operator;
        for (kind, order) in [("maintenance", maintenance), ("drain", drain)] {
            let Some(order) = order.as_ref().filter(|order| order.filter.is_none()) else { continue };
            let registered = if instance.present { "yes" } else { "no" };
            table.get_or_insert_with(|| Table::new(&["ID", "REGISTERED", "ORDER", "SINCE", "REASON"])).row(vec![
                instance.service_id.clone(),
                registered.to_owned(),
                kind.to_owned(),
                order.since.clone(),
                order.reason.clone().unwrap_or_default(),
            ]);
        }
    }
    table.as_ref().map(Table::render)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_ids_are_told_from_chosen_ones() {
        for id in
            ["0c373248-1e81-44ca-bb4e-3dfad556fa65", "web-3dfad556fa65", "kubernetes:k:shop:web:web-7d9f-x2v4q:80"]
        {
            assert!(looks_generated(id), "{id}");
        }
        for id in ["web-1", "files:m:web:10.0.0.7:80", "kubernetes:k:shop:db:db-0:5432"] {
            assert!(!looks_generated(id), "{id}");
        }
    }
}
