//! Maintenance and drains for all instances of a host or a service.

use crate::write::has_finished_upgrade;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::{
    ClientOrder, Command, Filter, FilterOrder, GuardedOrder, HealthChange, Instance, OrderFilter, OrderKind,
    OrderTerms, Outcome, Refusal, Revision, ServiceName, SettingChange, Status, Subject, TenantId, Viewer, marks,
    plain_host,
};
use rollcall_replica::{Applied, SubmitError};
use tokio::time::Instant;

use crate::access::forbidden;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::hosts;
use crate::read::readers::pause;

/// How many instances one log entry drains. Heartbeats wait for it.
const DRAINED_TOGETHER: usize = 256;

/// How many services an answer names.
const NAMED_MAX: usize = 100;

/// After so many refusals, the guard sees a match that this node's index does not, such as an address in another spelling.
const REFUSALS_MAX: u32 = 3;

const SWEEP_PAUSE: Duration = Duration::from_millis(10);

/// The registered instances that a filter matches.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    pub instances: u64,
    /// Those that have any order.
    pub out_of_service: u64,
    /// Their first services that have no offered instance.
    pub hidden_services: Vec<String>,
}

/// The instances of another tenant that a filter matches.
#[derive(Clone, Debug)]
pub struct Neighbour {
    pub tenant: TenantId,
    pub instances: u64,
    /// Those that have any order.
    pub out_of_service: u64,
    pub services: Vec<String>,
}

impl Node {
    /// Returns whether anything changed. Without `force`, it refuses to take the last instances of a service.
    pub async fn give_filter_order(
        &self,
        by: &Caller,
        (kind, filter): (OrderKind, &OrderFilter),
        reason: Option<Box<str>>,
        force: bool,
    ) -> Result<bool, Error> {
        by.check_service(filter.name.as_ref())?;
        let mut refusals = 0;
        loop {
            self.wait_for_latest(by).await?;
            let orders_seen =
                (!force).then(|| self.read(by, |view| view.state.filter_orders(&by.tenant).count() as u32));
            self.finish_sweeps(by).await?;
            let found = self.matching(by, filter).await;
            if !force {
                self.check_others_serve(by, &found).await?;
            }
            let is_guarded = !force && has_finished_upgrade(&self.running(by).replica);
            let guarded = |taken: &[Arc<Instance>]| {
                let names: BTreeSet<_> =
                    taken.iter().filter(|it| it.serves()).map(|it| it.registration().name).collect();
                let names = names.into_iter().take(GuardedOrder::SERVICES_MAX);
                let services = names.filter_map(|name| ServiceName::parse(name).ok()).collect();
                let drained = (kind == OrderKind::Drain).then(|| taken.iter().map(|it| it.key().1).collect());
                let (filter, reason) = (filter.clone(), reason.clone());
                SettingChange::GuardedOrder(Box::new(GuardedOrder { filter, reason, services, drained }))
            };
            let drain =
                |it: &Arc<Instance>| SettingChange::GiveOrder { id: it.key().1, kind, reason: reason.clone() };
            let given = match (kind, is_guarded) {
                (OrderKind::Drain, true) => self.order_in_parts(by, &found, |part| vec![guarded(part)]).await,
                (OrderKind::Drain, false) => {
                    self.order_in_parts(by, &found, |part| part.iter().map(drain).collect()).await
                }
                (OrderKind::Maintenance, true) => self.submit_setting(by, guarded(&found)).await.map(|it| it.changed),
                (OrderKind::Maintenance, false) => {
                    let (filter, reason) = (Box::new(filter.clone()), reason.clone());
                    let change = SettingChange::GiveFilterOrder { filter, reason, orders_seen };
                    self.submit_setting(by, change).await.map(|it| it.changed)
                }
            };
            match given {
                // Another change came first. The next round names the services that this order would take.
                Err(Error::Refused(Refusal::ConditionFailed { .. })) if !is_guarded || refusals < REFUSALS_MAX => {
                    refusals += 1
                }
                Err(Error::Refused(Refusal::ConditionFailed { .. })) => {
                    let services = count_by_service(&found, Instance::serves).await.into_keys().take(NAMED_MAX);
                    return Err(Error::LastInstances {
                        instances: found.len(),
                        services: services.map(str::to_owned).collect(),
                    });
                }
                Ok(changed) => return self.finish_sweeps(by).await.map(|_| changed),
                Err(error) => return Err(error),
            }
        }
    }

    /// Ends the maintenance with this very filter, also a client's for that machine, or the drains of all matches.
    /// Returns whether anything changed.
    pub async fn lift_filter_order(
        &self,
        by: &Caller,
        (kind, filter): (OrderKind, &OrderFilter),
    ) -> Result<bool, Error> {
        by.check_service(filter.name.as_ref())?;
        if kind == OrderKind::Drain {
            self.wait_for_latest(by).await?;
            let mut found = self.matching(by, filter).await;
            found.retain(|instance| instance.rare.orders().get(&OrderTerms::DRAIN).is_some());
            let lift = |it: &Arc<Instance>| SettingChange::LiftOrder { id: it.key().1, kind };
            return self.order_in_parts(by, &found, |part| part.iter().map(lift).collect()).await;
        }
        let outcome = self.submit_setting(by, SettingChange::LiftFilterOrder(Box::new(filter.clone()))).await?;
        let is_of_machine =
            self.read(by, |view| view.state.machine_orders(&by.tenant).any(|it| it.filter == *filter));
        if let Some(host) = filter.host.clone().filter(|_| is_of_machine) {
            self.change_health(by, Subject::Machine(host), HealthChange::Order(ClientOrder::default())).await?;
        }
        self.finish_sweeps(by).await.map(|_| outcome.changed || is_of_machine)
    }

    /// Gives or ends a client's maintenance for the machine with this address. It covers all instances at that address,
    /// so it is refused if the caller sees one of that machine which would stay in service.
    pub async fn order_machine(&self, by: &Caller, address: Box<str>, order: ClientOrder) -> Result<Revision, Error> {
        let covers = order.maintenance.is_some();
        if covers {
            self.wait_for_latest(by).await?;
            self.check_covers_machine(by, &address).await?;
        }
        self.change_health(by, Subject::Machine(address.clone()), HealthChange::Order(order)).await?;
        if covers {
            self.submit_setting(by, SettingChange::CoverMachine(address)).await?;
        }
        self.finish_sweeps(by).await
    }

    async fn check_covers_machine(&self, by: &Caller, address: &str) -> Result<(), Error> {
        let on = |host: &str| OrderFilter { host: Some(host.into()), name: None, version: None };
        let found = self.matching(by, &on(address)).await;
        if let Some(actor) = by.actor()
            && let Some(other) = found.iter().find(|it| !it.has_named_machine() && !actor.may_change(it))
        {
            return Err(forbidden(format!(
                "the token's scope lacks the instance `{}` of this machine, which would stay in service: use an \
                 operator's token, or order maintenance for single services",
                other.id()
            )));
        }
        // The catalog lists copies under the name of their machine, whichever address they have.
        for name in
            found.iter().filter_map(|it| it.metadata_text(marks::MACHINE)).map(plain_host).collect::<BTreeSet<_>>()
        {
            let listed = self.matching(by, &on(&name)).await;
            if let Some(other) = listed.iter().find(|it| it.serves() && !on(address).matches(it)) {
                return Err(forbidden(format!(
                    "the instance `{}` of this machine has another address, and would stay in service: use \
                     `rollcall maintenance on --host {name}`",
                    other.id()
                )));
            }
        }
        Ok(())
    }

    /// The maintenance of hosts and services. A caller that cannot see all instances gets the orders that cover one it sees.
    pub async fn filter_orders(&self, by: &Caller) -> Vec<(FilterOrder, Coverage)> {
        let mut shown = Vec::new();
        let (mut orders, of_machines): (Vec<_>, Vec<_>) = self.read(by, |view| {
            (view.state.filter_orders(&by.tenant).collect(), view.state.machine_orders(&by.tenant).collect())
        });
        let filters: BTreeSet<_> = orders.iter().map(|it| it.filter.clone()).collect();
        orders.extend(of_machines.into_iter().filter(|it| !filters.contains(&it.filter)));
        for order in orders {
            let coverage = self.coverage(by, &order.filter).await;
            shown.extend((by.viewer == Viewer::All || coverage.instances > 0).then_some((order, coverage)));
            pause().await;
        }
        shown
    }

    pub async fn coverage(&self, by: &Caller, filter: &OrderFilter) -> Coverage {
        let mut found = self.matching(by, filter).await;
        let mut coverage = Coverage { instances: found.len() as u64, ..Coverage::default() };
        found.retain(|instance| !instance.rare.orders().is_empty());
        coverage.out_of_service = found.len() as u64;
        for name in count_by_service(&found, |_| true).await.into_keys() {
            if self.read(by, |view| view.state.count_offered(&by.tenant, name, &by.viewer)) == 0 {
                coverage.hidden_services.push(name.to_owned());
            }
            pause().await;
        }
        coverage.hidden_services.truncate(NAMED_MAX);
        coverage
    }

    /// An order belongs to one tenant, but a host may serve several. Empty unless the caller may operate all of them.
    pub async fn neighbours(&self, by: &Caller, filter: &OrderFilter) -> Vec<Neighbour> {
        let mut neighbours = Vec::new();
        if filter.host.is_none() {
            return neighbours;
        }
        let others = self.tenants_where(by, |_, tenant| *tenant != by.tenant).await;
        for caller in others.iter().filter_map(|tenant| by.in_tenant(tenant)) {
            let found = self.matching(&caller, filter).await;
            let services = count_by_service(&found, |_| true).await.into_keys().take(NAMED_MAX);
            neighbours.extend((!found.is_empty()).then(|| Neighbour {
                tenant: caller.tenant,
                instances: found.len() as u64,
                out_of_service: found.iter().filter(|it| !it.rare.orders().is_empty()).count() as u64,
                services: services.map(str::to_owned).collect(),
            }));
            if neighbours.len() == NAMED_MAX {
                break;
            }
            pause().await;
        }
        neighbours
    }

    async fn check_others_serve(&self, by: &Caller, found: &[Arc<Instance>]) -> Result<(), Error> {
        let mut services = Vec::new();
        for (name, taken) in count_by_service(found, Instance::serves).await {
            if self.read(by, |view| view.state.count_serving(&by.tenant, name, &by.viewer)) <= taken {
                services.push(name.to_owned());
            }
            pause().await;
        }
        services.truncate(NAMED_MAX);
        if services.is_empty() { Ok(()) } else { Err(Error::LastInstances { instances: found.len(), services }) }
    }

    async fn matching(&self, by: &Caller, filter: &OrderFilter) -> Vec<Arc<Instance>> {
        let search = by.search(Filter {
            names: filter.name.iter().map(|name| name.as_str().into()).collect(),
            lookup: hosts::lookup(filter.host.as_slice()),
            statuses: Status::ALL.to_vec(),
            ..Filter::default()
        });
        let found = self.find_all(by, search, usize::MAX, |instance| filter.matches(instance)).await;
        found.into_iter().flat_map(|(found, _)| found).map(|view| view.instance).collect()
    }

    /// Passes over instances that have left meanwhile.
    async fn order_in_parts(
        &self,
        by: &Caller,
        instances: &[Arc<Instance>],
        changes: impl Fn(&[Arc<Instance>]) -> Vec<SettingChange>,
    ) -> Result<bool, Error> {
        let mut changed = false;
        for part in instances.chunks(DRAINED_TOGETHER) {
            let command = |change| Command::ChangeSetting { tenant: by.tenant.clone(), change, by: None };
            // The client must not think that nothing was changed.
            let partly = |error| if changed { SubmitError::Unknown.into() } else { error };
            let applied =
                self.submit_all(by, changes(part).into_iter().map(command).collect()).await.map_err(partly)?;
            if let [Applied { outcome: Outcome::Refused(refusal @ Refusal::ConditionFailed { .. }), .. }] =
                applied[..]
            {
                return Err(partly(refusal.into()));
            }
            changed |=
                applied.iter().any(|it| matches!(it.outcome, Outcome::TenantSetting(outcome) if outcome.changed));
        }
        Ok(changed)
    }

    /// Waits until each instance of the tenant shows its orders. That goes on after the caller's deadline.
    async fn finish_sweeps(&self, by: &Caller) -> Result<Revision, Error> {
        while self.read(by, |view| view.state.is_sweeping(&by.tenant)) {
            if Instant::now() + SWEEP_PAUSE >= by.deadline {
                return Err(SubmitError::Unknown.into());
            }
            tokio::time::sleep(SWEEP_PAUSE).await;
        }
        Ok(self.read(by, |view| view.revision()))
    }
}

async fn count_by_service(instances: &[Arc<Instance>], counts: fn(&Instance) -> bool) -> BTreeMap<&str, u64> {
    let mut services = BTreeMap::new();
    for instance in instances {
        if counts(instance) {
            *services.entry(instance.registration().name).or_default() += 1;
        }
        pause().await;
    }
    services
}
