//! The end of an upgrade, by an operator.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{FinishUpgradeResponse, Problem};
use rollcall_node::Node;

use crate::http::{Failure, MembershipRefusals, RequestCaller, json};
use crate::protocols::native::params;

/// Finish an upgrade
///
/// The cluster's feature level rises to that of its programs, which must be the same at all nodes. From then on, the
/// cluster accepts requests that need it, and no node can go back to an earlier program. If the cluster has that level
/// already, nothing changes.
#[utoipa::path(
    post, path = "/api/cluster/upgrade", tag = "cluster", operation_id = "finishUpgrade",
    params(params::ChangeTerms),
    responses(
        MembershipRefusals,
        (status = 200, description = "The upgrade is finished", body = FinishUpgradeResponse),
        (status = 409, description = "`feature_level_too_low`: a node runs an older program, `node_unreachable`, `membership_changed`, `change_in_progress`", body = Problem),
    ),
)]
pub(crate) async fn finish(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let terms = params::terms(&uri, false)?;
    let (before, after) = node.finish_upgrade(&by, terms).await?;
    let answer =
        FinishUpgradeResponse { feature_level: after.0, feature_level_before: before.0, dry_run: terms.dry_run };
    Ok(json(StatusCode::OK, &answer))
}
