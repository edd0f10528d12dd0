//! `catalog/register` for a service that its machine has registered: Consul's way to mark a primary from outside.
//!
//! In Consul, the machine's agent soon restores all but the tags. Here nobody would, so a request is refused if it
//! would part the service from its checks.

use std::sync::Arc;

use axum::http::StatusCode;
use rollcall_node::{Error, View};
use rollcall_registry::{CheckState, Condition, Instance, MetadataValue, NewCheck, PackedRegistration, Refusal};

use super::Consul;
use super::agent::{self, ATTEMPTS_MAX, Kinship};
use super::caller::ConsulCaller;
use super::keys::{CALLER, HOST, SERVICE_ID};
use super::registration::NewService;
use super::store::{AT_HOST_MAX, contended};
use super::view::ServiceView;
use crate::http::Failure;

/// Requests add keys, so the limit of a body is none for their sum (P11). Consul allows 40 KiB.
const META_BYTES_MAX: usize = 64 << 10;

fn meta_bytes(registration: &PackedRegistration) -> usize {
    let pairs = registration.view().metadata;
    pairs.map(|(key, MetadataValue::Text(text) | MetadataValue::Json(text))| key.len() + text.len()).sum()
}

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
    // To ignore a reported failure would offer what the caller knows to be dead (P16).
    let is_repeated = |given: &NewCheck| {
        let check = known.checks.iter().find(|check| check.id == *given.definition.id);
        let state = check
            .map(|it| it.status.to_state())
            .or((&*given.definition.id == "serfHealth").then_some(CheckState::Passing));
        state.is_some_and(|state| [state, CheckState::Passing].contains(&given.first))
    };
    if known.machine().is_none() {
        Some("is registered on this node by another protocol: change it there")
    } else if !service.is_same_program(known) {
        Some("is registered by its machine with another name, address or port: use agent/service/register there")
    } else if !checks.iter().all(is_repeated) {
        Some("is registered by its machine: add and change checks by agent/check there")
    } else {
        None
    }
}

impl Consul {
    /// Old data may have a second instance for the service. One of another token stays, and must not fail the request.
    pub(super) async fn remove_twin(&self, by: &ConsulCaller, twin: Option<Arc<Instance>>) {
        if let Some(twin) = twin {
            let _ = self.node.deregister(by, twin.key().1, Some(twin.lease), Condition::None, None).await;
        }
    }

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
            if meta_bytes(&registration) > META_BYTES_MAX.max(meta_bytes(&instance.registration)) {
                let rule =
                    format!("must take at most {META_BYTES_MAX} bytes together with the keys that the service has");
                return Err(Failure::fault("Service.Meta", rule));
            }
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
