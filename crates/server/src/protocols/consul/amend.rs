//! `catalog/register` for a service that its machine has registered: Consul's way to mark a primary from outside.
//!
//! In Consul, the machine's agent soon restores all but the tags. Here nobody would, so a request is refused if it
//! would part the service from its checks.

use std::sync::Arc;

use axum::http::StatusCode;
use rollcall_node::{Error, View};
use rollcall_registry::{Instance, NewCheck, Refusal};

use super::Consul;
use super::agent::{self, ATTEMPTS_MAX, Kinship};
use super::caller::ConsulCaller;
use super::keys::{CALLER, HOST, SERVICE_ID};
use super::registration::NewService;
use super::store::{AT_HOST_MAX, contended};
use super::view::ServiceView;
use crate::http::Failure;

/// The instance with an ID on a node, unless `catalog/register` made it. Clients take the node's name from
/// `agent/self`, which has the machine, or from a list, which has the host.
fn find(view: &View<'_>, node: &str, id: &str) -> Option<Arc<Instance>> {
    let with = |key| view.with_keys(&[&SERVICE_ID.key(id), &key], AT_HOST_MAX);
    let longer = [&HOST, &CALLER].map(|source| with(source.key(&node.to_ascii_lowercase())));
    let ranked = longer.into_iter().flatten().chain(agent::get(view, id)).filter_map(|instance| {
        let known = ServiceView::new(&instance).filter(|it| it.id() == id && it.external().is_none())?;
        let is_of_machine = known.machine().is_some_and(|machine| node.parse() == Ok(machine));
        (is_of_machine || known.is_on(node)).then(|| (is_of_machine, instance.clone()))
    });
    ranked.max_by_key(|(is_of_machine, _)| *is_of_machine).map(|(_, instance)| instance)
}

/// Why the request cannot change `known`. It may repeat checks that it has read: they stay as they are.
fn obstacle(known: &ServiceView<'_>, service: &NewService, checks: &[NewCheck]) -> Option<&'static str> {
    if known.machine().is_none() {
        Some("is registered on this node by another protocol: change it there")
    } else if !service.is_same_program(known) {
        Some("is registered by its machine with another name, address or port: use agent/service/register there")
    } else if checks.iter().any(|check| known.own_check(&check.definition.id).is_none()) {
        Some("is registered by its machine: add checks by agent/check/register there")
    } else {
        None
    }
}

impl Consul {
    /// Returns whether the node has such a service. Call `wait_for_latest` first.
    pub(super) async fn amend(
        &self,
        by: &ConsulCaller,
        node: &str,
        service: &NewService,
        checks: &[NewCheck],
    ) -> Result<bool, Failure> {
        let id = service.id();
        for _ in 0..ATTEMPTS_MAX {
            let Some(instance) = self.node.read(by, |view| find(view, node, id)) else { return Ok(false) };
            let known = ServiceView::new(&instance).expect("`find` has read it");
            if let Some(obstacle) = obstacle(&known, service, checks) {
                return Err(Failure::fault("Service", format!("{id:?} {obstacle}")));
            }
            let is_other = agent::kinship(&instance, by.address) == Kinship::None;
            if is_other && !known.enable_tag_override() && self.is_bound(by, &instance).await {
                let detail = format!(
                    "the machine {node} has registered {id:?} without EnableTagOverride: send the request from there, \
                     or set consul_shared_ids"
                );
                return Err(Failure::new(StatusCode::FORBIDDEN, "other_machine", detail));
            }
            let registration = service.amended(&known, &self.rules).pack();
            // A tool that repeats its request must not renew the lease of a dead service.
            if registration == instance.registration {
                return Ok(true);
            }
            match self.node.amend(by, &instance, registration).await {
                Err(Error::Refused(Refusal::ConditionFailed { .. })) => {}
                amended => return Ok(amended.map(|()| true)?),
            }
        }
        Err(contended())
    }
}
