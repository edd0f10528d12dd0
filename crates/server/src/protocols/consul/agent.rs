//! Finds the instance that a client means by an ID.
//!
//! In Consul, an ID is unique within one Consul agent, and each machine has its own. Here the address of a request takes
//! the agent's place. A caller means the instance that its address registered, else the one at its address.
//!
//! Behind a load balancer, the requests of one client come from several addresses. So any caller can mean the only
//! instance with an ID, unless that is bound to its machine.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use rollcall_node::{Address, Host, View};
use rollcall_registry::{Instance, InstanceId, Key};

use super::Consul;
use super::caller::ConsulCaller;
use super::document::Names;
use super::keys::{CALLER, CHECK_ID, HOST, SERVICE_ID};
use super::params::without_last_slashes;
use super::view::ServiceView;
use crate::http::Failure;

/// How often to repeat a write that another request has outrun. Each time, that request has succeeded.
pub(super) const ATTEMPTS_MAX: usize = 16;

/// The beginning of the checks' IDs that clients do not choose themselves.
pub(super) const SERVICE_CHECK: &str = "service:";

/// Thousands of machines can have an ID, and a few of them show that it is not unique.
const CANDIDATES_MAX: usize = 8;

/// How many services of one machine a request reads. Writes wait meanwhile.
pub(super) const MACHINE_SERVICES_MAX: usize = 16_384;

/// How closely an instance belongs to a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kinship {
    RegisteredForItself,
    RegisteredFromThere,
    SameAddress,
    None,
}

/// This runs for each instance of some lists, so it needs no [`ServiceView`].
pub(super) fn kinship(instance: &Instance, caller: IpAddr) -> Kinship {
    let registration = instance.registration();
    let is_there = Address::parse(registration.url).is_some_and(|address| address.host == Host::Ip(caller));
    match Names::from_registration(&registration) {
        Some(Names { node: Some(_), .. }) => Kinship::None,
        Some(Names { caller: None, .. }) if is_there => Kinship::RegisteredForItself,
        Some(Names { caller: Some(known), .. }) if known.parse() == Ok(caller) => Kinship::RegisteredFromThere,
        _ if is_there => Kinship::SameAddress,
        _ => Kinship::None,
    }
}

/// The instances that fit a caller's ID best, and equally well.
pub(super) struct Closest {
    pub(super) kinship: Kinship,
    pub(super) instances: Vec<Arc<Instance>>,
}

/// Searches the instance with the registry's id `plain`, and those with a key.
fn closest(
    view: &View<'_>,
    plain: Option<&str>,
    key: &Key,
    caller: IpAddr,
    fits: impl Fn(&ServiceView<'_>) -> bool,
) -> Closest {
    let address = caller.to_string();
    let own = [&HOST, &CALLER].map(|source| view.with_keys(&[key, &source.key(&address)], CANDIDATES_MAX));
    let ranked = |instance: Arc<Instance>| {
        let is_meant = ServiceView::new(&instance).is_some_and(|it| it.external().is_none() && fits(&it));
        is_meant.then(|| (kinship(&instance, caller), instance))
    };
    let plain = plain.and_then(|id| get(view, id));
    let mut found: Vec<_> = own.into_iter().flatten().chain(plain).filter_map(ranked).collect();
    let kinship = found.iter().map(|(kinship, _)| *kinship).min().unwrap_or(Kinship::None);
    if kinship == Kinship::None {
        found.extend(view.with_keys(&[key], CANDIDATES_MAX).into_iter().filter_map(ranked));
    }
    let instances = found.into_iter().filter(|(own, _)| *own == kinship).map(|(_, instance)| instance).collect();
    Closest { kinship, instances }
}

/// The instance with this id of the registry.
pub(super) fn get(view: &View<'_>, id: &str) -> Option<Arc<Instance>> {
    Some(view.get(&InstanceId::parse(id).ok()?)?.instance)
}

pub(super) fn with_id(view: &View<'_>, id: &str, caller: IpAddr) -> Closest {
    closest(view, Some(id), &SERVICE_ID.key(id), caller, |service| service.id() == id)
}

pub(super) fn with_check(view: &View<'_>, id: &str, caller: IpAddr) -> Closest {
    let fits = |service: &ServiceView<'_>| service.own_check(id).is_some();
    let mut found = closest(view, id.strip_prefix(SERVICE_CHECK), &CHECK_ID.key(id), caller, fits);
    if found.kinship == Kinship::None {
        // If the caller's own service lacks the check, the caller does not mean that of its replica.
        let has_own = |service: ServiceView<'_>| with_id(view, service.id(), caller).kinship != Kinship::None;
        found.instances.retain(|instance| !ServiceView::new(instance).is_some_and(has_own));
    }
    found
}

/// The instances that are at an address, and those that it registered. At most `limit` of each.
pub(super) fn of_machine(view: &View<'_>, caller: IpAddr, limit: usize) -> Vec<Arc<Instance>> {
    let address = caller.to_string();
    [&HOST, &CALLER].into_iter().flat_map(|source| view.with_keys(&[&source.key(&address)], limit)).collect()
}

type Search = fn(&View<'_>, &str, IpAddr) -> Closest;

impl Consul {
    /// Whether only its own machine may change an instance.
    pub(super) async fn is_bound(&self, by: &ConsulCaller, instance: &Instance) -> bool {
        let Some(service) = ServiceView::new(instance).filter(|_| !self.has_shared_ids) else { return false };
        match (&service.host, service.machine()) {
            (_, None) => false,
            _ if service.is_for_itself() || service.has_repeated_id() => true,
            (Host::Name(name), Some(machine)) => self.node.resolve_host(by, name).await.contains(&machine),
            (Host::Ip(_), Some(_)) => false,
        }
    }

    fn search(&self, by: &ConsulCaller, id: &str, search: Search) -> Closest {
        self.node.read(by, |view| {
            let found = search(view, id, by.address);
            let shorter = without_last_slashes(id).filter(|_| found.instances.is_empty());
            shorter.map_or(found, |id| search(view, id, by.address))
        })
    }

    async fn choose(
        &self,
        by: &ConsulCaller,
        what: &str,
        id: &str,
        found: Closest,
    ) -> Result<Option<Arc<Instance>>, Failure> {
        let is_own = found.kinship != Kinship::None;
        match &found.instances[..] {
            [only] => Ok((is_own || !self.is_bound(by, only).await).then(|| only.clone())),
            [_, _, ..] if is_own || self.has_shared_ids => {
                let detail = format!(
                    "several machines have registered the {what} ID {id:?}, and none of them has the address of this \
                     request, {}: send the request from the machine, or give each instance its own ID",
                    by.address
                );
                Err(Failure::new(StatusCode::BAD_REQUEST, "ambiguous_id", detail))
            }
            _ => Ok(None),
        }
    }

    async fn find(
        &self,
        by: &ConsulCaller,
        what: &str,
        id: &str,
        search: Search,
    ) -> Result<Option<Arc<Instance>>, Failure> {
        let mut found = self.search(by, id, search);
        // Another node may have registered the caller's own instance a moment ago.
        if found.kinship == Kinship::None || found.instances.len() > 1 {
            self.node.wait_for_latest(by).await?;
            found = self.search(by, id, search);
        }
        self.choose(by, what, id, found).await
    }

    /// Finds the instance that a caller means by the ID of a service.
    pub(super) async fn find_service(&self, by: &ConsulCaller, id: &str) -> Result<Option<Arc<Instance>>, Failure> {
        self.find(by, "service", id, with_id).await
    }

    /// Like [`Self::find_service`], for a caller that only reads. An instance that this node knows is enough, so it needs
    /// no leader.
    pub(super) async fn read_service(&self, by: &ConsulCaller, id: &str) -> Result<Arc<Instance>, Failure> {
        self.node.wait_for_latest_or_local(by).await?;
        match self.choose(by, "service", id, self.search(by, id, with_id)).await? {
            Some(known) => Ok(known),
            None => self.find_service(by, id).await?.ok_or_else(|| unknown("service", id)),
        }
    }

    /// Finds the instance that a caller means by the ID of a check.
    pub(super) async fn find_check(&self, by: &ConsulCaller, id: &str) -> Result<Option<Arc<Instance>>, Failure> {
        self.find(by, "check", id, with_check).await
    }
}

/// Whether another machine may come first with an ID of the caller's services, or also of their checks. All other
/// callers can share a list by IDs.
pub(super) fn may_share_ids(view: &View<'_>, caller: IpAddr, of_checks: bool) -> bool {
    /// Few machines have more services, so each of those can have its own list.
    const READ_MAX: usize = 64;
    let own = of_machine(view, caller, READ_MAX + 1);
    let is_shared = |service: ServiceView<'_>| {
        let has_other = |id: &str| {
            let plain = id.strip_prefix(SERVICE_CHECK).and_then(|rest| get(view, rest));
            let others = view.with_keys(&[&CHECK_ID.key(id)], 2);
            others.iter().chain(&plain).any(|other| other.id() != service.registration.id)
        };
        service.id() != service.registration.id || of_checks && service.checks.iter().any(|it| has_other(&it.id))
    };
    own.len() > READ_MAX
        || of_checks && view.machine(&caller.to_string()).is_some()
        || own.iter().filter_map(|instance| ServiceView::new(instance)).any(is_shared)
}

pub(super) fn unknown(what: &str, id: &str) -> Failure {
    let detail = format!(
        "Unknown {what} ID {id:?}. Ensure that you pass the ID of a registered {what}, and not its name. Without the \
         setting consul_shared_ids, the request must come from its machine"
    );
    Failure::new(StatusCode::NOT_FOUND, "not_found", detail)
}

/// A check names a service that its machine lacks. Consul answers 500.
pub(super) fn no_service_for_check(id: &str) -> Failure {
    let detail = format!("ServiceID {id:?} does not exist");
    Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "no_such_service", detail)
}
