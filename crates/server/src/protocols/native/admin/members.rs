//! Changes of the cluster's members and leader, by operators.

use std::fmt::Display;

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::node_name::NamedChange;
use rollcall_api::{
    AddMemberRequest, ClusterChangeResponse, Newcomer, Problem, RelocateMemberRequest, ReplaceMemberRequest, Role,
    TransferLeaderRequest,
};
use rollcall_net::address::split_address;
use rollcall_node::Node;
use rollcall_registry::NODE_ADDRESS_BYTES_MAX;
use rollcall_replica::{Operation, OperationOptions, OperationReport};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::http::{
    Failure, Faults, Fields, FromPathParam, MembershipRefusals, PathParam, RequestCaller, body_missing, json, object,
    parse_body,
};
use crate::protocols::native::params;

/// Add a node
///
/// The node must run with an empty data directory, and with neither `bootstrap` nor `join`. The cluster connects to
/// it first. Then the node gets an id and becomes a learner. When it has caught up, it becomes a voter.
#[utoipa::path(
    post, path = "/api/cluster/members", tag = "cluster", operation_id = "addMember",
    params(params::ChangeTerms),
    request_body = AddMemberRequest,
    responses(
        MembershipRefusals,
        (status = 200, description = "The result of a dry run", body = NamedChange),
        (status = 201, description = "Added; the node is catching up", body = NamedChange),
        (status = 409, description = "`already_member`, `foreign_node`, `node_unreachable`, `membership_changed`, `change_in_progress`", body = Problem),
    ),
)]
pub(crate) async fn add(State(node): State<Node>, by: RequestCaller, request: Request) -> Result<Response, Failure> {
    let terms = params::terms(request.uri(), false)?;
    let request = parse_body(request, by.deadline(), parse_add).await?.ok_or_else(body_missing)?;
    let AddMemberRequest { peer_address, api_address, role } = request;
    let add = Operation::Add { peer_address, api_address, learner: role == Some(Role::Learner) };
    operate(&node, &by, add, terms, if terms.dry_run { StatusCode::OK } else { StatusCode::CREATED }).await
}

/// Make a learner a voter
///
/// The learner must have caught up. A node that joined becomes a voter by itself, unless it must stay a learner.
#[utoipa::path(
    post, path = "/api/cluster/members/{id}/promote", tag = "cluster", operation_id = "promoteMember",
    params(("id" = String, Path, description = "The node's id, name or address"), params::ForcibleChangeTerms),
    responses(
        MembershipRefusals,
        (status = 200, description = "The node is a voter", body = NamedChange),
        (status = 404, description = "`node_not_found`", body = Problem),
        (status = 409, description = "`ambiguous_node`, `not_caught_up`, `quorum_at_risk`, `membership_changed`, `change_in_progress`", body = Problem),
    ),
)]
pub(crate) async fn promote(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(MemberId(member)): PathParam<MemberId>,
    uri: Uri,
) -> Result<Response, Failure> {
    let terms = params::terms(&uri, true)?;
    let node_id = find(&node, &by, &member)?;
    operate(&node, &by, Operation::Promote { node_id }, terms, StatusCode::OK).await
}

/// Make a voter a learner
///
/// The node stays a learner until an operator promotes it. If it leads, it transfers leadership first.
#[utoipa::path(
    post, path = "/api/cluster/members/{id}/demote", tag = "cluster", operation_id = "demoteMember",
    params(("id" = String, Path, description = "The node's id, name or address"), params::ForcibleChangeTerms),
    responses(
        MembershipRefusals,
        (status = 200, description = "The node is a learner", body = NamedChange),
        (status = 404, description = "`node_not_found`", body = Problem),
        (status = 409, description = "`ambiguous_node`, `quorum_at_risk`, `last_voter`, `membership_changed`, `change_in_progress`", body = Problem),
    ),
)]
pub(crate) async fn demote(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(MemberId(member)): PathParam<MemberId>,
    uri: Uri,
) -> Result<Response, Failure> {
    let terms = params::terms(&uri, true)?;
    let node_id = find(&node, &by, &member)?;
    operate(&node, &by, Operation::Demote { node_id }, terms, StatusCode::OK).await
}

/// Remove a node
///
/// The node marks its data directory as removed, and stops. Its id is never used again. If it leads, it transfers
/// leadership first.
#[utoipa::path(
    delete, path = "/api/cluster/members/{id}", tag = "cluster", operation_id = "removeMember",
    params(("id" = String, Path, description = "The node's id, name or address"), params::ForcibleChangeTerms),
    responses(
        MembershipRefusals,
        (status = 200, description = "Removed", body = NamedChange),
        (status = 404, description = "`node_not_found`", body = Problem),
        (status = 409, description = "`ambiguous_node`, `quorum_at_risk`, `last_voter`, `membership_changed`, `change_in_progress`", body = Problem),
    ),
)]
pub(crate) async fn remove(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(MemberId(member)): PathParam<MemberId>,
    uri: Uri,
) -> Result<Response, Failure> {
    let terms = params::terms(&uri, true)?;
    let node_id = find(&node, &by, &member)?;
    operate(&node, &by, Operation::Remove { node_id }, terms, StatusCode::OK).await
}

/// Replace a node
///
/// The node that waits at the address is added and catches up. Then it replaces the other node in one change. The
/// address may be that of the other node, if it has lost its disk. The empty node there gets a new id.
#[utoipa::path(
    post, path = "/api/cluster/members/{id}/replace", tag = "cluster", operation_id = "replaceMember",
    params(("id" = String, Path, description = "The id, name or address of the node to replace"), params::ForcibleChangeTerms),
    request_body = ReplaceMemberRequest,
    responses(
        MembershipRefusals,
        (status = 200, description = "The new node is catching up", body = NamedChange),
        (status = 404, description = "`node_not_found`", body = Problem),
        (status = 409, description = "`ambiguous_node`, `already_member`, `foreign_node`, `node_unreachable`, `not_a_voter`: the new node must stay a learner, `quorum_at_risk`, `membership_changed`, `change_in_progress`", body = Problem),
    ),
)]
pub(crate) async fn replace(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(MemberId(member)): PathParam<MemberId>,
    request: Request,
) -> Result<Response, Failure> {
    let terms = params::terms(request.uri(), true)?;
    let request = parse_body(request, by.deadline(), parse_replace).await?.ok_or_else(body_missing)?;
    let ReplaceMemberRequest { peer_address, api_address } = request;
    let node_id = find(&node, &by, &member)?;
    let replace = Operation::Replace { node_id, peer_address, api_address };
    operate(&node, &by, replace, terms, StatusCode::OK).await
}

/// Change the address of a node
///
/// A node that starts with another address reports it by itself. This is for a node that did not. It must answer at
/// the new address.
#[utoipa::path(
    post, path = "/api/cluster/members/{id}/address", tag = "cluster", operation_id = "relocateMember",
    params(("id" = String, Path, description = "The node's id, name or address"), params::ChangeTerms),
    request_body = RelocateMemberRequest,
    responses(
        MembershipRefusals,
        (status = 200, description = "All members know the new address", body = NamedChange),
        (status = 404, description = "`node_not_found`", body = Problem),
        (status = 409, description = "`ambiguous_node`, `already_member`: another node has the address, `foreign_node`, `node_unreachable`, `membership_changed`, `change_in_progress`", body = Problem),
    ),
)]
pub(crate) async fn relocate(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(MemberId(member)): PathParam<MemberId>,
    request: Request,
) -> Result<Response, Failure> {
    let terms = params::terms(request.uri(), false)?;
    let request = parse_body(request, by.deadline(), parse_relocate).await?.ok_or_else(body_missing)?;
    let RelocateMemberRequest { peer_address, api_address } = request;
    let node_id = find(&node, &by, &member)?;
    let relocate = Operation::Relocate { node_id, peer_address, api_address };
    operate(&node, &by, relocate, terms, StatusCode::OK).await
}

/// Transfer leadership
///
/// The new leader is the given voter or, by default, the voter whose log reaches furthest.
#[utoipa::path(
    post, path = "/api/cluster/leader", tag = "cluster", operation_id = "transferLeader",
    params(params::ChangeTerms),
    request_body(content = Option<NextLeader>),
    responses(
        MembershipRefusals,
        (status = 200, description = "`leader_id` is the new leader", body = NamedChange),
        (status = 404, description = "`node_not_found`", body = Problem),
        (status = 409, description = "`ambiguous_node`, `not_a_voter`, `node_unreachable`, `membership_changed`", body = Problem),
    ),
)]
pub(crate) async fn transfer(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let terms = params::terms(request.uri(), false)?;
    let request = parse_body(request, by.deadline(), parse_transfer).await?;
    let NextLeader { by_id, node: member } = request.unwrap_or_default();
    let named = member.map(|member| find(&node, &by, &member)).transpose()?;
    let transfer = Operation::Transfer { to: named.or(by_id.node_id) };
    operate(&node, &by, transfer, terms, StatusCode::OK).await
}

/// `POST /api/cluster/leader`: the next leader, by its id or its name.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct NextLeader {
    #[serde(flatten)]
    by_id: TransferLeaderRequest,
    /// Its name or address, in place of `node_id`.
    node: Option<String>,
}

fn find(node: &Node, by: &RequestCaller, member: &str) -> Result<u64, Failure> {
    node.find_member(by, member)?.map_err(|error| match error.is_ambiguous() {
        true => Failure::new(StatusCode::CONFLICT, "ambiguous_node", error.to_string()),
        false => Failure::new(StatusCode::NOT_FOUND, "node_not_found", error.to_string()),
    })
}

async fn operate(
    node: &Node,
    by: &RequestCaller,
    operation: Operation,
    terms: OperationOptions,
    status: StatusCode,
) -> Result<Response, Failure> {
    let replaced = if let Operation::Replace { node_id, .. } = operation { Some(node_id) } else { None };
    let before = node.named_members(by);
    let operated = node.operate(by, operation, terms).await?;
    let nodes = [node.named_members(by), before].concat();
    Ok(json(status, &NamedChange::new(answer(operated, terms.dry_run), replaced, &nodes)))
}

fn answer(operated: OperationReport, dry_run: bool) -> ClusterChangeResponse {
    let newcomer = operated.newcomer.map(|newcomer| Newcomer {
        peer_address: newcomer.peer_address,
        role: if newcomer.learner { Role::Learner } else { Role::Voter },
    });
    ClusterChangeResponse {
        node_id: operated.node_id,
        leader_id: operated.leader_id,
        membership_index: operated.membership_index,
        voters: operated.voters.into_iter().collect(),
        learners: operated.learners.into_iter().collect(),
        newcomer,
        quorum_before: operated.quorum_before as u64,
        quorum: operated.quorum as u64,
        warnings: operated.warnings,
        dry_run,
    }
}

/// A node's id, name or address in a path.
pub(crate) struct MemberId(String);

impl FromPathParam for MemberId {
    const PARAMETER: &'static str = "id";

    fn parse(text: &str) -> Result<Self, impl Display> {
        check_member(text).map(|()| Self(text.to_owned()))
    }
}

fn check_member(text: &str) -> Result<(), &'static str> {
    let fits = (1..=NODE_ADDRESS_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
    if fits { Ok(()) } else { Err("must be a node's id, name or address") }
}

fn parse_add(body: Value) -> Result<AddMemberRequest, Faults> {
    object(body, |fields| {
        let (peer_address, api_address) = parse_addresses(fields);
        let role = parse_role(fields);
        Some(AddMemberRequest { peer_address: peer_address?, api_address, role })
    })
}

fn parse_replace(body: Value) -> Result<ReplaceMemberRequest, Faults> {
    object(body, |fields| {
        let (peer_address, api_address) = parse_addresses(fields);
        Some(ReplaceMemberRequest { peer_address: peer_address?, api_address })
    })
}

fn parse_relocate(body: Value) -> Result<RelocateMemberRequest, Faults> {
    let ReplaceMemberRequest { peer_address, api_address } = parse_replace(body)?;
    Ok(RelocateMemberRequest { peer_address, api_address })
}

fn parse_transfer(body: Value) -> Result<NextLeader, Faults> {
    object(body, |fields| {
        let (node_id, node) = (fields.whole("node_id"), fields.checked("node", check_member));
        if node_id.is_some() && node.is_some() {
            fields.fault("node", "cannot be combined with node_id");
        }
        Some(NextLeader { by_id: TransferLeaderRequest { node_id }, node })
    })
}

pub(super) fn parse_role(fields: &mut Fields<'_>) -> Option<Role> {
    let role = fields.text("role")?;
    let found = match role.as_str() {
        "voter" => Some(Role::Voter),
        "learner" => Some(Role::Learner),
        _ => None,
    };
    if found.is_none() {
        fields.fault("role", "must be one of voter, learner");
    }
    found
}

fn parse_addresses(fields: &mut Fields<'_>) -> (Option<String>, Option<String>) {
    let check = |text: &str| match split_address(text) {
        Some((host, port)) if port != 0 && !host.contains(char::is_control) => Ok(()),
        _ => Err("must be HOST:PORT that the members can connect to"),
    };
    (fields.required("peer_address", check), fields.checked("api_address", check))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn add_request_reports_every_fault() {
        let faults = parse_add(json!({"api_address": "nowhere", "role": "boss", "x": 1})).unwrap_err().into_vec();
        let fields: Vec<_> = faults.into_iter().map(|fault| fault.field).collect();
        assert_eq!(fields, ["peer_address", "api_address", "role", "x"]);
    }
}
