//! Peers, for operators: the clusters that this one sends to, and accepts changes from.

use std::collections::BTreeMap;

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{
    AddPeerRequest, Direction as ApiDirection, FederationKeyResponse, FederationResponse, Offered as ApiOffered,
    PeerInfo, Problem, ReceivingInfo, RemovePeerResponse,
};
use rollcall_node::{Node, PeerUsage, rfc3339};
use rollcall_registry::federation::{PEER_CA_BYTES_MAX, PEER_TENANTS_MAX, PEER_URL_BYTES_MAX, PEER_URLS_MAX};
use rollcall_registry::selector::Selector;
use rollcall_registry::{
    ClusterKey, ClusterTime, Direction, FederationCommand, FederationOutcome, Offered, Peer, PeerName, PeerTerms,
    TenantId, TenantPair, Trust,
};
use rollcall_signature::PublicKey;
use serde_json::Value;

use super::message::ClusterIdentity;
use super::{Klp, link, nodes};
use crate::http::{
    Failure, Faults, Fields, LatestRefusals, PathParam, RequestCaller, WriteRefusals, body_missing, json, object,
    read_json_body, reject_parameters, with_read_headers,
};
use crate::limits::CARD_BYTES_MAX;
use crate::registration::check_url;

const TENANT_DEFAULT: &str = "default";

/// Just enough for sharing.
const TRUST_DEFAULT: f64 = 6.0;

/// Show the peers and the state of each
#[utoipa::path(
    get, path = "/api/federation", tag = "federation", operation_id = "federation",
    responses(
        LatestRefusals,
        (status = 200, description = "The peers, sorted by name. Only the leader knows how far it has sent changes to each", body = FederationResponse),
    ),
)]
pub(super) async fn status(State(klp): State<Klp>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    reject_parameters(&uri)?;
    let (node, links) = (&klp.node, klp.links.all());
    let (shown, clusters) = (node.wait_for_latest(&by).await?, node.clusters()?);
    let (node_id, leader_id) = (node.id().unwrap_or_default(), clusters.leader());
    let now = clusters.now();
    let peers = clusters.peers().into_iter().map(|known| {
        let sending = links.get(known.peer.name()).map(|link| link.info(clusters.revision()));
        PeerInfo { sending, ..info(&known, now) }
    });
    let own = clusters.seed().map(|seed| ClusterIdentity::new(&seed));
    let answer = FederationResponse {
        peers: peers.collect(),
        public_key: own.as_ref().map(|own| own.public_key.to_string()),
        did: own.map(|own| own.did),
        node_id,
        leader_id,
        propagation: (leader_id == Some(node_id)).then(|| link::propagation(&links)),
    };
    Ok(with_read_headers(shown, json(StatusCode::OK, &answer)))
}

/// Get this cluster's public key
///
/// The first request creates the key. It never changes. Other clusters need it to add this cluster.
#[utoipa::path(
    post, path = "/api/federation/key", tag = "federation", operation_id = "federationKey",
    responses(
        WriteRefusals,
        (status = 200, description = "The public key", body = FederationKeyResponse),
        (status = 504, description = "`outcome_unknown`: the key may have been created", body = Problem),
    ),
)]
pub(super) async fn key(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    reject_parameters(&uri)?;
    let own = ClusterIdentity::new(&node.cluster_seed(&by).await?);
    Ok(json(StatusCode::OK, &FederationKeyResponse { public_key: own.public_key.to_string(), did: own.did }))
}

/// Add a peer
///
/// From then on, this cluster shares instances with the peer by these terms. You cannot change them: remove the peer
/// and add it again.
#[utoipa::path(
    post, path = "/api/federation/peers", tag = "federation", operation_id = "addPeer",
    request_body = AddPeerRequest,
    responses(
        WriteRefusals,
        (status = 201, description = "Added", body = PeerInfo),
        (status = 409, description = "`peer_exists`: a peer has this name or key; `peer_leaving`: its data is still being deleted; `too_many_peers`", body = Problem),
        (status = 413, description = "`body_too_large`", body = Problem),
        (status = 415, description = "`unsupported_media_type`: not JSON", body = Problem),
        (status = 504, description = "`outcome_unknown`: the peer may have been added", body = Problem),
    ),
)]
pub(super) async fn add(State(node): State<Node>, by: RequestCaller, request: Request) -> Result<Response, Failure> {
    reject_parameters(request.uri())?;
    let body = read_json_body(request, CARD_BYTES_MAX, by.deadline()).await?.ok_or_else(body_missing)?;
    let terms = terms(body.value).map_err(Failure::from_faults)?;
    let own = ClusterIdentity::new(&node.cluster_seed(&by).await?);
    if terms.key.0 == *own.public_key.as_bytes() {
        return Err(Failure::fault("public_key", "is this cluster's own"));
    }
    let peer = change(&node, &by, FederationCommand::Add(Box::new(terms))).await?;
    tracing::info!(peer = %peer.name(), "an operator added a peer");
    Ok(json(StatusCode::CREATED, &peer_info(&node, peer)?))
}

/// Remove a peer
///
/// This cluster deletes its copies of the peer's instances.
#[utoipa::path(
    delete, path = "/api/federation/peers/{name}", tag = "federation", operation_id = "removePeer",
    params(("name" = String, Path, description = "The peer's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "Removed", body = RemovePeerResponse),
        (status = 404, description = "`peer_not_found`", body = Problem),
        (status = 504, description = "`outcome_unknown`: the peer may have been removed", body = Problem),
    ),
)]
pub(super) async fn remove(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<PeerName>,
    uri: Uri,
) -> Result<Response, Failure> {
    reject_parameters(&uri)?;
    let peer = change(&node, &by, FederationCommand::Remove { name }).await?;
    tracing::info!(peer = %peer.name(), "an operator removed a peer");
    Ok(json(StatusCode::OK, &RemovePeerResponse { name: peer.name().to_string(), removed: true }))
}

/// Pause a peer
///
/// This cluster then sends nothing to the peer, and accepts nothing from it. Copies of its instances stay until they
/// expire.
#[utoipa::path(
    post, path = "/api/federation/peers/{name}/pause", tag = "federation", operation_id = "pausePeer",
    params(("name" = String, Path, description = "The peer's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "Paused", body = PeerInfo),
        (status = 404, description = "`peer_not_found`", body = Problem),
        (status = 504, description = "`outcome_unknown`: the peer may have been paused", body = Problem),
    ),
)]
pub(super) async fn pause(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<PeerName>,
    uri: Uri,
) -> Result<Response, Failure> {
    set_paused(&node, &by, name, &uri, true).await
}

/// Resume a peer
///
/// Both clusters then get the changes that they missed.
#[utoipa::path(
    post, path = "/api/federation/peers/{name}/resume", tag = "federation", operation_id = "resumePeer",
    params(("name" = String, Path, description = "The peer's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "Resumed", body = PeerInfo),
        (status = 404, description = "`peer_not_found`", body = Problem),
        (status = 504, description = "`outcome_unknown`: the peer may have been resumed", body = Problem),
    ),
)]
pub(super) async fn resume(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<PeerName>,
    uri: Uri,
) -> Result<Response, Failure> {
    set_paused(&node, &by, name, &uri, false).await
}

async fn set_paused(
    node: &Node,
    by: &RequestCaller,
    name: PeerName,
    uri: &Uri,
    paused: bool,
) -> Result<Response, Failure> {
    reject_parameters(uri)?;
    let peer = change(node, by, FederationCommand::Pause { name, paused }).await?;
    tracing::info!(peer = %peer.name(), paused, "an operator paused or resumed a peer");
    Ok(json(StatusCode::OK, &peer_info(node, peer)?))
}

async fn change(node: &Node, by: &RequestCaller, command: FederationCommand) -> Result<Peer, Failure> {
    match node.change_peers(by, command).await? {
        FederationOutcome::Peer(peer) => Ok(*peer),
        other => unreachable!("a change of peers returned {other:?}"),
    }
}

fn peer_info(node: &Node, peer: Peer) -> Result<PeerInfo, Failure> {
    let clusters = node.clusters()?;
    Ok(info(&clusters.usage_of(peer), clusters.now()))
}

fn info(PeerUsage { peer, instances, bytes }: &PeerUsage, now: ClusterTime) -> PeerInfo {
    let (instances, bytes) = (*instances, *bytes);
    let Peer { terms, since: _, added_at, paused, leaving, received } = peer;
    let key = PublicKey::from_bytes(terms.key.0).map_or_else(|error| error.to_string(), |key| key.to_string());
    let receives = terms.direction.receives() || instances > 0;
    let heard = received.heard_at > ClusterTime(0);
    PeerInfo {
        name: terms.name.to_string(),
        public_key: key,
        urls: terms.urls.iter().map(|url| String::from(&**url)).collect(),
        ca: terms.ca.is_some(),
        direction: match terms.direction {
            Direction::Send => ApiDirection::Send,
            Direction::Receive => ApiDirection::Receive,
            Direction::Both => ApiDirection::Both,
        },
        tenants: terms.tenants.iter().map(|pair| (pair.local.to_string(), pair.remote.to_string())).collect(),
        offered: match terms.offered {
            Offered::Public => ApiOffered::Public,
            Offered::Internal => ApiOffered::Internal,
        },
        selector: (!terms.selector.0.is_empty()).then(|| terms.selector.to_string()),
        trust: f64::from(terms.trust.hundredths()) / 1e2,
        priority: terms.priority,
        paused: *paused,
        leaving: *leaving,
        added_at: rfc3339(*added_at),
        receiving: receives.then(|| ReceivingInfo {
            instances: instances as u64,
            bytes: bytes as u64,
            revision: received.stream.filter(|_| received.resync.is_none()).map(|_| received.position.0),
            resync_received: received.resync.map(|resync| resync.next),
            lacking: received.lacking,
            heard_at: heard.then(|| rfc3339(received.heard_wall)),
            stale: peer.is_stale(now),
            expires_in_ms: now.ms_until(peer.expires_at()),
        }),
        sending: None,
    }
}

/// Parses the request to add a peer, and fills in the defaults.
fn terms(body: Value) -> Result<PeerTerms, Faults> {
    object(body, |fields| {
        let name = fields.required("name", |text| PeerName::parse(text).map(drop));
        let key = fields.required("public_key", |text| PublicKey::parse(text).map(drop));
        let urls = fields.texts("urls", PEER_URLS_MAX, |text| {
            let is_short = text.len() <= PEER_URL_BYTES_MAX;
            let is_url = is_short && check_url(text).is_ok() && nodes::klp_url(text).is_some();
            is_url.then_some(()).ok_or("must be the http or https URL of a node, such as `https://host:7900`")
        });
        if urls.as_ref().is_none_or(Vec::is_empty) {
            fields.fault("urls", "is required: at least one URL");
        }
        let ca = fields.checked("ca", |pem| {
            if pem.len() > PEER_CA_BYTES_MAX {
                return Err(format!("is longer than {PEER_CA_BYTES_MAX} bytes"));
            }
            nodes::check_authorities(pem).map_err(|error| format!("must be certificates in PEM: {error}"))
        });
        let direction = fields.word::<ApiDirection>("direction").unwrap_or(ApiDirection::Both);
        let tenants = tenants(fields);
        let offered = fields.word::<ApiOffered>("offered").unwrap_or(ApiOffered::Public);
        let selector = fields.checked("selector", |text| text.parse::<Selector>().map(drop));
        let trust = fields.stepped("trust", 10, 100).unwrap_or(Some(TRUST_DEFAULT));
        let priority = fields.number("priority", 0, u32::MAX).unwrap_or(0);
        Some(PeerTerms {
            name: PeerName::parse(&name?).ok()?,
            key: ClusterKey(*PublicKey::parse(&key?).ok()?.as_bytes()),
            urls: urls?.into_iter().map(Into::into).collect(),
            ca: ca.map(Into::into),
            direction: match direction {
                ApiDirection::Send => Direction::Send,
                ApiDirection::Receive => Direction::Receive,
                ApiDirection::Both => Direction::Both,
            },
            tenants: tenants?,
            offered: match offered {
                ApiOffered::Public => Offered::Public,
                ApiOffered::Internal => Offered::Internal,
            },
            selector: selector.map_or(Some(Selector::default()), |text| text.parse().ok())?,
            trust: Trust::try_from((trust? * 100.0).round() as u16).ok()?,
            priority,
        })
    })
}

/// Parses the map from this cluster's tenants to their names in the other cluster. Two tenants cannot share a name
/// there.
fn tenants(fields: &mut Fields<'_>) -> Option<Box<[TenantPair]>> {
    let tenant = |name: &str| TenantId::parse(name);
    let Some(members) = fields.object("tenants") else {
        let default = tenant(TENANT_DEFAULT).ok()?;
        return Some([TenantPair { local: default.clone(), remote: default }].into());
    };
    if members.is_empty() || members.len() > PEER_TENANTS_MAX {
        fields.fault("tenants", format!("must have 1 to {PEER_TENANTS_MAX} members"));
    }
    let mut pairs = BTreeMap::new();
    for (local, remote) in members {
        let member = format!("tenants.{}", local.escape_debug());
        match (tenant(&local), remote.as_str().map(tenant)) {
            (Ok(local), Some(Ok(remote))) => {
                if pairs.insert(remote.clone(), local).is_some() {
                    fields.fault(&member, format!("is `{remote}` in the other cluster, like another tenant"));
                }
            }
            (Err(error), _) => fields.fault(&member, format!("name {error}")),
            (_, Some(Err(error))) => fields.fault(&member, error.to_string()),
            (_, None) => fields.fault(&member, "must be the tenant's name in the other cluster"),
        }
    }
    let mut pairs: Vec<_> = pairs.into_iter().map(|(remote, local)| TenantPair { local, remote }).collect();
    pairs.sort_by(|a, b| a.local.cmp(&b.local));
    Some(pairs.into())
}
