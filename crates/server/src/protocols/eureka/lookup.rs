//! Finds the instance that a client means. In this protocol, an instance ID is unique only within its application,
//! and may be just a host name. In the registry, it is unique within the tenant.

use rollcall_node::{Caller, Node, View};
use rollcall_registry::{Condition, Instance, InstanceId, InstanceView, KeySource, Status};

use super::document::{instance_id, is_registered_here};
use super::render::application_name;
use crate::http::Failure;

/// The `ID` in a registry ID of the form `ID:app`.
pub(crate) static CLIENT_ID: KeySource = KeySource {
    name: "eureka/id",
    reads_only_registration: true,
    texts: |_, registration, each| {
        if registration.id.contains(':') {
            let beginning = registration.id.strip_suffix(&registration.name.to_lowercase());
            beginning.and_then(|beginning| beginning.strip_suffix(':')).into_iter().for_each(each);
        }
    },
};

/// Names in this protocol have no case.
pub(super) fn is_same_name(a: &str, b: &str) -> bool {
    a == b || a.to_lowercase() == b.to_lowercase()
}

/// The IDs that the registry may have for an instance, the usual one first. That is the client's ID if it contains
/// the application's name, and `ID:app` otherwise.
fn registry_ids(app: &str, id: &str) -> impl Iterator<Item = InstanceId> + use<> {
    let app = app.to_lowercase();
    let qualified = format!("{id}:{app}");
    let mut ids = [id, qualified.as_str()];
    if !id.to_lowercase().contains(&app) {
        ids.reverse();
    }
    ids.map(|id| InstanceId::parse(id).ok()).into_iter().flatten()
}

fn is_of(instance: &Instance, app: &str) -> bool {
    is_same_name(instance.registration().name, app)
}

fn is_known_as(instance: &Instance, id: &str) -> bool {
    instance_id(&instance.registration()).is_some_and(|known| known == id)
}

/// Finds an instance by its application and the client's ID. An offline one counts as gone, as in all responses.
pub(super) fn find(view: &View<'_>, app: &str, id: &str) -> Option<InstanceView> {
    let found = registry_ids(app, id).filter_map(|id| view.get(&id));
    let is_meant =
        |instance: &Instance| is_of(instance, app) || is_same_name(&application_name(&instance.registration()), app);
    let present = found.filter(|found| is_meant(&found.instance) && found.instance.status() != Status::Offline);
    present.min_by_key(|found| !is_known_as(&found.instance, id))
}

/// Looks first in what this node knows. Before it finds nothing, it waits for the latest state, and fails if it
/// cannot get that. Otherwise, all clients of a node that has just started would register again.
pub(super) async fn confirmed<T>(
    node: &Node,
    by: &Caller,
    find: impl Fn(&View<'_>) -> Option<T>,
) -> Result<T, Failure> {
    if let Some(found) = node.read(by, &find) {
        return Ok(found);
    }
    node.wait_for_latest(by).await?;
    node.read(by, &find).ok_or_else(Failure::not_found)
}

/// The registry ID for a registration, with the condition under which it replaces no other instance. None if other
/// instances have all possible IDs.
pub(super) fn free_id(view: &View<'_>, app: &str, id: &str) -> Option<(InstanceId, Condition)> {
    let mut free = None;
    for registry_id in registry_ids(app, id) {
        match view.get(&registry_id).map(|found| found.instance) {
            None => {
                free.get_or_insert((registry_id, Condition::Absent));
            }
            Some(instance) if is_of(&instance, app) && is_known_as(&instance, id) => {
                let same = (registry_id, Condition::Unchanged(instance.revision));
                // The client's earlier registration keeps its ID, even if a better one has become free.
                if is_registered_here(&instance.registration()) {
                    return Some(same);
                }
                free.get_or_insert(same);
            }
            Some(_) => {}
        }
    }
    free
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_id_contains_the_application() {
        let ids = |app, id| registry_ids(app, id).map(|id| id.as_str().to_owned()).collect::<Vec<_>>();
        assert_eq!(ids("ORDERS", "10.0.0.5:Orders:8080"), ["10.0.0.5:Orders:8080", "10.0.0.5:Orders:8080:orders"]);
        assert_eq!(ids("ORDERS", "10.0.0.5"), ["10.0.0.5:orders", "10.0.0.5"]);
        assert_eq!(ids("WATCH", "watch"), ["watch:watch"], "the plain ID is reserved");
    }
}
