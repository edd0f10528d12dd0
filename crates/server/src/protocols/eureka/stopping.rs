//! An instance that has begun to stop is `OUT_OF_SERVICE` while its application has an active one.
//!
//! Such an instance is `degraded`, and goes on serving for a while. The callers of other protocols prefer the active
//! instances meanwhile. This protocol has no word for that, so the node chooses for its callers. If all instances stop
//! together, they stay `UP`, because callers have no better choice.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_node::{Caller, Node};
use rollcall_registry::{Filter, FoldedText, Instance, Lookup, Revision, Status};

use super::document::listed_id;
use super::render::application_name;
use super::status::EurekaStatus;

/// The status of one instance at a revision, or else now. None if the history no longer has that revision.
pub(super) async fn status_of(
    node: &Node,
    by: &Caller,
    instance: &Instance,
    revision: Option<Revision>,
) -> Option<EurekaStatus> {
    if !instance.is_serving_its_pause() {
        return Some(EurekaStatus::from_instance(instance));
    }
    let registration = instance.registration();
    let application = application_name(&registration);
    let is_listed_beside =
        |other: &Instance| listed_id(other).is_some() && application_name(&other.registration()) == application;
    let folded = vec![FoldedText::name_in_any_case(registration.name)];
    let active = by.search(Filter { folded, statuses: vec![Status::Active], ..Filter::default() });
    // With a limit of 0, the search gives up soon after the first match.
    let has_active = node.find_all_at(by, active, revision, 0, is_listed_beside).await.ok()?.is_none();
    Some(if has_active { EurekaStatus::OutOfService } else { EurekaStatus::Up })
}

/// The listed instances that serve their pause at a revision, with their statuses. None if there are more than
/// `count_max`, or if the history no longer has that revision.
pub(super) async fn all_at(
    node: &Node,
    by: &Caller,
    revision: Revision,
    count_max: usize,
) -> Option<Vec<(Arc<Instance>, EurekaStatus)>> {
    let lookup = Some(Lookup::LabelKey(rollcall_api::stop::STOPPING.into()));
    let marked = by.search(Filter { lookup, statuses: vec![Status::Degraded], ..Filter::default() });
    let fits = |instance: &Instance| instance.is_serving_its_pause() && listed_id(instance).is_some();
    let (found, _) = node.find_all_at(by, marked, Some(revision), count_max, fits).await.ok()??;
    let mut by_application = BTreeMap::new();
    let mut stopping = Vec::with_capacity(found.len());
    for view in found {
        let application = application_name(&view.instance.registration());
        let status = match by_application.get(&application) {
            Some(known) => *known,
            None => status_of(node, by, &view.instance, Some(revision)).await?,
        };
        by_application.insert(application, status);
        stopping.push((view.instance, status));
    }
    Some(stopping)
}
