//! Writes services and checks to the registry.
//!
//! Two machines can register the same ID, and neither replaces the other's instance. The registry's id is then
//! `ID@ADDRESS` for one of them.

use std::sync::Arc;

use axum::http::StatusCode;
use rollcall_node::{Error, Host, NewRegistration, Report, View};
use rollcall_registry::{
    Condition, HealthChange, Instance, InstanceId, LifetimeChoice, NewCheck, Refusal, RegisteredChecks,
    RegisteredStatus, Revision, Status, Subject,
};

use super::agent::{self, ATTEMPTS_MAX, Kinship, MACHINE_SERVICES_MAX};
use super::caller::ConsulCaller;
use super::keys::{HOST, NODE, SERVICE_ID};
use super::registration::NewService;
use super::view::{ServiceView, host_text};
use super::{Consul, unnamed_checks};
use crate::http::Failure;

/// How many machines can register one ID for the same host, so that a registration still finds the right instance.
pub(super) const AT_HOST_MAX: usize = 8;

/// The instance with an ID on a node of `catalog/register`.
pub(super) fn external_with_id(view: &View<'_>, node: &str, id: &str) -> Option<Arc<Instance>> {
    let longer = view.with_keys(&[&SERVICE_ID.key(id), &NODE.key(&node.to_ascii_lowercase())], 1);
    let fits = |it: ServiceView<'_>| it.id() == id && it.external().is_some() && it.node().eq_ignore_ascii_case(node);
    longer.into_iter().chain(agent::get(view, id)).find(|known| ServiceView::new(known).is_some_and(fits))
}

pub(super) fn contended() -> Failure {
    let detail = "other requests keep changing this instance: register again";
    Failure::new(StatusCode::SERVICE_UNAVAILABLE, "contended", detail)
}

impl Consul {
    /// The instance that a registration replaces: that of the caller's machine, else one at the same host that came
    /// through another address of a load balancer.
    fn replaced(&self, view: &View<'_>, by: &ConsulCaller, service: &NewService) -> Option<Arc<Instance>> {
        let id = service.id();
        if let Some(node) = &service.document.node {
            return external_with_id(view, &node.name, id);
        }
        let host = HOST.key(&host_text(&service.host).to_ascii_lowercase());
        let mut at_host = view.with_keys(&[&SERVICE_ID.key(id), &host], AT_HOST_MAX);
        at_host.extend(agent::get(view, id));
        let at_host = |fits: &dyn Fn(&ServiceView<'_>) -> bool| {
            let fits = |it: ServiceView<'_>| {
                it.id() == id && it.host == service.host && it.external().is_none() && fits(&it)
            };
            at_host.iter().find(|known| ServiceView::new(known).is_some_and(fits)).cloned()
        };
        // Old data may have several instances of the caller, so the one at the same host comes first.
        at_host(&|known| known.machine() == Some(by.address))
            .or_else(|| {
                let mut own = agent::with_id(view, id, by.address);
                own.instances.pop().filter(|_| own.kinship <= Kinship::RegisteredFromThere)
            })
            .or_else(|| at_host(&|known| self.has_shared_ids || !known.is_for_itself()))
    }

    /// Registers a service, and returns its id in the registry. Never replaces an instance of another machine, although
    /// requests can arrive at once. Call `wait_for_latest` first.
    pub(super) async fn register(
        &self,
        by: &ConsulCaller,
        service: &NewService,
        checks: Vec<NewCheck>,
        replaces_checks: bool,
    ) -> Result<(InstanceId, Revision), Failure> {
        let node = &self.node;
        let (machine, lifetime, place) = match &service.document.node {
            Some(node) => (node.machine(), LifetimeChoice::Checks, node.name.clone()),
            None if self.rules.ttl_ms.is_none() => (by.machine(), LifetimeChoice::Undecided, by.address.to_string()),
            None => (by.machine(), LifetimeChoice::LeaseOrChecks, by.address.to_string()),
        };
        let id = service.id();
        let ids = [
            id.to_owned(),
            format!("{id}@{}", host_text(&service.host)),
            format!("{id}@{place}"),
            format!("{id}@{place}@2"),
        ];
        let mut ids: Vec<_> = ids.iter().filter_map(|id| InstanceId::parse(id).ok()).collect();
        // A machine adopts what `catalog/register` has put on its node, unless that belongs to another token.
        let mut may_adopt = service.document.node.is_none();
        let nodes = [place, host_text(&service.host)];
        for _ in 0..ATTEMPTS_MAX {
            let (known, free) = node.read(by, |view| {
                (self.replaced(view, by, service), ids.iter().find(|id| view.get(id).is_none()).cloned())
            });
            let external = |view: &View<'_>| {
                let is_same =
                    |it: &Arc<Instance>| ServiceView::new(it).is_some_and(|it| service.is_same_program(&it));
                nodes.iter().find_map(|node| external_with_id(view, node, id).filter(is_same))
            };
            let mut twin = may_adopt.then(|| node.read(by, external)).flatten();
            let (adopts, known) = (known.is_none() && twin.is_some(), known.or_else(|| twin.take()));
            let (id, condition) = match (&known, free) {
                // It keeps its id, even if a shorter one has become free.
                (Some(known), _) => (known.key().1, Condition::Unchanged(known.revision)),
                (None, Some(free)) => (free, Condition::Absent),
                (None, None) => {
                    let detail = format!(
                        "the ID {id:?} is registered at another address, and no longer ID is free: choose another one"
                    );
                    return Err(Failure::new(StatusCode::BAD_REQUEST, "id_taken", detail));
                }
            };
            let registration = service.registration(id.clone(), &self.rules);
            let mut checks = checks.clone();
            if let Some(known) = &known {
                unnamed_checks::keep_states(known, &mut checks);
            }
            let status = Some(RegisteredStatus::Now(Status::Active));
            let new = NewRegistration { registration: registration.pack(), condition, key: None, status };
            // Nobody would change the checks of `catalog/register` again.
            let replace = replaces_checks || adopts;
            let checks = RegisteredChecks { checks, replace, machine: Some(machine.clone()), lifetime };
            match node.register_with_checks(by, new, checks).await {
                Err(Error::Refused(Refusal::ConditionFailed { .. })) => {
                    // An instance that the caller cannot see has the id.
                    if condition == Condition::Absent && node.read(by, |view| view.get(&id)).is_none() {
                        ids.retain(|other| *other != id);
                    }
                }
                Err(Error::Refused(Refusal::RegisteredByOther)) if adopts => may_adopt = false,
                registered => {
                    let revision = registered?.revision;
                    self.remove_twin(by, twin).await;
                    return Ok((id, revision));
                }
            }
        }
        Err(contended())
    }

    /// The ID of a check is unique on its machine, so a check moves with its state. Gives new checks these states, and
    /// returns where they are now. Behind a load balancer, only the `host` tells machines apart.
    pub(super) fn take_over(
        &self,
        by: &ConsulCaller,
        host: &Host,
        checks: &mut [NewCheck],
    ) -> Vec<(Subject, Box<str>)> {
        let holder = |view: &View<'_>, new: &mut NewCheck| {
            let id = new.definition.id.clone();
            let found = agent::with_check(view, &id, by.address);
            let is_own = |it: ServiceView<'_>| it.machine() == Some(by.address) && it.host == *host;
            let own = found.instances.iter().filter(|known| ServiceView::new(known).is_some_and(is_own));
            let machine = view.machine(&by.machine()).map(|it| (Subject::Machine(by.machine()), it.checks()));
            let mut holders =
                own.map(|known| (Subject::Instance(known.key().1), known.rare.named_checks())).chain(machine);
            let (subject, known) =
                holders.find_map(|(subject, checks)| Some((subject, checks.iter().find(|it| it.id() == &*id)?)))?;
            if !known.definition.is_elsewhere_than(&new.definition) {
                (new.first, new.output) = (known.state, Box::from(&*known.output));
            }
            Some((subject, id))
        };
        self.node.read(by, |view| checks.iter_mut().filter_map(|new| holder(view, new)).collect())
    }

    /// Removes the checks that [`Self::take_over`] found, after they have moved to `subject`.
    pub(super) async fn remove_moved(
        &self,
        by: &ConsulCaller,
        moved: Vec<(Subject, Box<str>)>,
        subject: &Subject,
    ) -> Result<(), Failure> {
        for (former, id) in moved.into_iter().filter(|(former, _)| former != subject) {
            self.change_if_allowed(by, former, HealthChange::RemoveCheck { id }).await?;
        }
        Ok(())
    }

    /// Changes a check of an instance.
    pub(super) async fn change_check(
        &self,
        by: &ConsulCaller,
        instance: &Instance,
        change: HealthChange,
    ) -> Result<Revision, Error> {
        if let Some((new, checks)) = unnamed_checks::with_names(instance) {
            self.node.register_with_checks(by, new, checks).await?;
        }
        let (_, id) = instance.key();
        let revision = self.node.change_health(by, Subject::Instance(id.clone()), change).await?;
        let is_first =
            matches!(instance.rare.health().lifetime, LifetimeChoice::LeaseOrChecks | LifetimeChoice::Undecided);
        if instance.reported_status == Status::Active || !is_first {
            return Ok(revision);
        }
        // The first check replaces the one that stood for the lease, so no report could end that one's status.
        let report = Report { status: Some(Status::Active), ..Report::default() };
        Ok(self.node.heartbeat(by, &id, report).await?.revision)
    }

    /// Changes a check or the maintenance of the caller's machine.
    pub(super) async fn change_machine(&self, by: &ConsulCaller, change: HealthChange) -> Result<Revision, Failure> {
        // Services with unnamed checks name no machine.
        for instance in self.node.read(by, |view| agent::of_machine(view, by.address, MACHINE_SERVICES_MAX)) {
            if instance.rare.machine().is_none()
                && agent::kinship(&instance, by.address) <= Kinship::RegisteredFromThere
            {
                let subject = Subject::Instance(instance.key().1);
                self.change_if_allowed(by, subject, HealthChange::SetMachine(by.machine())).await?;
            }
        }
        Ok(match change {
            HealthChange::Order(order) => self.node.order_machine(by, by.machine(), order).await?,
            change => self.node.change_health(by, Subject::Machine(by.machine()), change).await?,
        })
    }

    /// For a subject that the request does not name. It may be gone, or belong to another token.
    async fn change_if_allowed(
        &self,
        by: &ConsulCaller,
        subject: Subject,
        change: HealthChange,
    ) -> Result<(), Failure> {
        match self.node.change_health(by, subject, change).await {
            Err(error @ Error::WriteFailed(_)) => Err(error.into()),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
