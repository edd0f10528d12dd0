//! Federation: clusters send each other their shared instances as signed messages (`/klp`), and operators add the
//! other clusters as peers (`/api/federation`).
//!
//! `rollcall_registry::federation::sender` decides what to send next. This module encodes, signs and sends it, at the
//! leader only.
//!
//! Read in this order: `message`, `batch`, `nodes`, `link`, `leader`; then `receive`, and `pull`, by which a node asks a peer
//! for its latest changes; then `peers` and `metrics`.

mod batch;
mod leader;
mod link;
mod message;
mod metrics;
mod nodes;
mod peers;
mod pull;
mod receive;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRef, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use rollcall_api::{
    KlpChanges, KlpMessage, KlpReceived, KlpRequest, KlpResponse, KlpResult, KlpResync, KlpStream, Problem,
};
use rollcall_node::{Clusters, Load, Node, SILENCE_MAX, wall};
use rollcall_registry::federation::sender::{self, OutgoingMessage};
use rollcall_registry::federation::{FOREIGN_MESSAGES_MAX, TRUST_MIN_HUNDREDTHS};
use rollcall_registry::{ClusterKey, MessageResult, Peer, Received};
use tokio::time::Instant;

use super::{NoSettings, ProtocolContext};
use crate::blocking;
use crate::http::{
    Access, ActiveRequest, BackgroundTask, BodyLimits, Endpoint, Failure, Faults, Fields, Protocol,
    READABLE_LEVELS_MAX, TextBody, WriteRefusals, body_missing, json, json_text, parse_json, queue_deadline,
    read_json_text, reject_parameters, routes, with,
};
use crate::limits::{BATCH_BYTES_MAX, MESSAGES_PARSED_BYTES_MAX, REQUEST_TIMEOUT};
use batch::Changes;
use link::LinkStates;
use message::{ChangesRequest, Closing, ClusterIdentity, SignedMessage};
use pull::PeerRefresher;
use receive::{receive_messages, unknown_peer};

pub(crate) type Settings = NoSettings;

/// How often a link without changes sends a message. It also keeps proxies from closing the connection.
const BOOKMARK_INTERVAL: Duration = SILENCE_MAX;

/// How much the timestamp of a message can differ from this node's clock.
const CLOCK_WINDOW_MS: u64 = 300_000;

/// The largest request for changes.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The memory for the answer to that: a batch of the largest size, with the signatures of its messages.
const CHANGES_BYTES_MAX: usize = 2 << 20;

/// How many sections of the history one answer searches: some tens of thousands of changes.
const SECTIONS_MAX: usize = 16;

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct Klp {
    node: Node,
    /// The links to peers, while this node leads.
    links: LinkStates,
}

impl FromRef<Klp> for Node {
    fn from_ref(klp: &Klp) -> Self {
        klp.node.clone()
    }
}

pub(crate) fn protocol(_: &Settings, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::{Read, Write};
    let (node, links) = (context.node.clone(), LinkStates::default());
    let klp = Klp { node: node.clone(), links: links.clone() };
    node.set_refresher(Arc::new(PeerRefresher::default()));
    let collector = metrics::FederationCollector { node, links: links.clone() };
    context.metrics.rollcall().register_collector(Box::new(collector));
    let lead: BackgroundTask = Box::new(|node, stop| Box::pin(leader::run(node, links, stop)));
    Protocol {
        path_prefixes: &["/klp", "/api/federation"],
        endpoints: vec![
            Endpoint(Access::OPERATE_CLUSTER, Read, with(&klp, routes!(peers::status))),
            Endpoint(Access::OPERATE_CLUSTER, Write, routes!(peers::key)),
            Endpoint(Access::ADMINISTER_CLUSTER, Write, routes!(peers::add)),
            Endpoint(Access::ADMINISTER_CLUSTER, Write, routes!(peers::remove)),
            Endpoint(Access::OPERATE_CLUSTER, Write, routes!(peers::pause)),
            Endpoint(Access::OPERATE_CLUSTER, Write, routes!(peers::resume)),
            // The signature of a message proves which cluster sent it.
            Endpoint(Access::Open, Write, with(&klp, routes!(messages))),
            Endpoint(Access::Open, Write, with(&klp, routes!(changes))),
        ],
        background_tasks: vec![lead],
        tags: &[("federation", "Instances of other clusters: docs/guides/federation.md")],
        ..Protocol::default()
    }
}

/// Accept messages of another cluster
///
/// The signature of a message proves its sender, so no token is needed. The node accepts all messages in their order,
/// or none if one of them is invalid. The answer says what this cluster has received, so that the sender knows where
/// to continue.
#[utoipa::path(
    post, path = "/klp/messages", tag = "federation", operation_id = "klpMessages",
    request_body = KlpRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The result for each message", body = KlpResponse),
        (status = 401, description = "`invalid_signature`", body = Problem),
        (status = 403, description = "`unknown_peer`; `own_message`: the message came back to its sender; `wrong_target`: it is for another cluster; `hop_count_exceeded`: it was passed on; `not_trusted`; `not_received`; `peer_paused`; `timestamp_out_of_window`", body = Problem),
        (status = 409, description = "`message_replayed`: older than the sender's last message", body = Problem),
        (status = 413, description = "`body_too_large`: more than 4 MiB", body = Problem),
        (status = 415, description = "`unsupported_media_type`: not JSON", body = Problem),
    ),
)]
async fn messages(State(klp): State<Klp>, request: Request) -> Result<Response, Failure> {
    reject_parameters(request.uri())?;
    let clusters = klp.node.clusters()?;
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let wait_until = queue_deadline(deadline);
    let TextBody { text, memory } = read_body(&clusters, request, BATCH_BYTES_MAX, deadline).await?;
    // Parsing and verifying a full batch takes some milliseconds, so it runs apart from the threads that answer
    // clients.
    let reader = clusters.clone();
    let read = move || {
        let _memory = memory;
        let messages = parse(&text)?;
        let peer = authorize(&reader, &messages)?;
        match messages.iter().position(|message| !message.is_signed()) {
            None => Ok((messages, peer)),
            Some(n) => {
                let detail = format!("messages[{n}].signature is not a signature of this message by its source");
                Err(Failure::new(StatusCode::UNAUTHORIZED, "invalid_signature", detail))
            }
        }
    };
    let (messages, peer) = blocking::FEDERATION.start_by(wait_until, read).await??;
    let nonces: Vec<String> = messages.iter().map(|message| message.nonce.clone()).collect();
    let (results, received) = receive_messages(&clusters, &peer, messages, deadline).await?;
    let results = nonces.into_iter().zip(results).map(|(nonce, reception)| KlpResult {
        nonce,
        accepted: matches!(reception, MessageResult::Applied | MessageResult::Already),
        code: reception.as_str().to_owned(),
    });
    Ok(json(StatusCode::OK, &KlpResponse { results: results.collect(), received: received_out(&received) }))
}

/// Parses one message, or a list of them.
fn parse(text: &[u8]) -> Result<Vec<SignedMessage>, Failure> {
    let mut faults = Faults::default();
    let mut messages = Vec::new();
    if let Some(items) = batch::split_request(text) {
        for (n, item) in items.into_iter().enumerate() {
            let message = batch::parse_message(item)?;
            messages.extend(SignedMessage::parse(&format!("messages[{n}]"), message, &mut faults));
        }
    } else {
        let body = parse_json(text, READABLE_LEVELS_MAX)?;
        if body.as_object().is_some_and(|members| !members.contains_key("messages")) {
            messages.extend(SignedMessage::parse("", body, &mut faults));
        } else if let Some(mut fields) = Fields::open("", body, &mut faults) {
            // The request is no valid list, so only its faults remain to be named.
            if fields.list("messages", FOREIGN_MESSAGES_MAX).is_some_and(|items| items.is_empty()) {
                fields.fault("messages", "must not be empty");
            }
            fields.finish();
        }
    }
    let header = |message: &SignedMessage| (message.source, message.target.clone(), message.stream, message.ttl_ms);
    if messages.windows(2).any(|pair| header(&pair[0]) != header(&pair[1])) {
        faults.push("messages", "must all have the same source, target, stream and ttl");
    }
    if faults.is_empty() { Ok(messages) } else { Err(Failure::from_faults(faults)) }
}

/// Send another cluster the changes that it asks for
///
/// The body is one signed message that asks for the changes after a revision. The answer includes every change that
/// this cluster acknowledged before the request. Its messages are signed, and the last one has the request's nonce.
#[utoipa::path(
    post, path = "/klp/changes", tag = "federation", operation_id = "klpChanges",
    request_body = KlpMessage,
    responses(
        (status = 200, description = "The changes as messages, and up to which revision they go", body = KlpChanges),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
        (status = 401, description = "`invalid_signature`", body = Problem),
        (status = 403, description = "`unknown_peer`; `own_message`; `wrong_target`; `hop_count_exceeded`; `not_trusted`; `not_sent`: this cluster does not send to the peer; `peer_paused`; `timestamp_out_of_window`", body = Problem),
        (status = 409, description = "`resync_needed`: the stream has changed, or the history does not reach back far enough; this cluster will send everything again", body = Problem),
        (status = 413, description = "`body_too_large`: more than 16 KiB", body = Problem),
        (status = 415, description = "`unsupported_media_type`: not JSON", body = Problem),
        (status = 503, description = "`no_leader`: another node may have one", body = Problem),
    ),
)]
async fn changes(State(klp): State<Klp>, request: Request) -> Result<Response, Failure> {
    reject_parameters(request.uri())?;
    let clusters = klp.node.clusters()?;
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let trace = request.extensions().get::<ActiveRequest>().expect("the edge adds it to every request").request();
    let body = read_body(&clusters, request, REQUEST_BYTES_MAX, deadline).await?;
    let mut faults = Faults::default();
    let request = SignedMessage::parse_request(parse_json(&body.text, READABLE_LEVELS_MAX)?, &mut faults);
    let request = request.filter(|_| faults.is_empty()).ok_or_else(|| Failure::from_faults(faults))?;
    let peer = authorize(&clusters, std::slice::from_ref(&request))?;
    if !request.is_signed() {
        return Err(Failure::new(StatusCode::UNAUTHORIZED, "invalid_signature", "the signature is not its source's"));
    }
    clusters.wait_for_latest(deadline).await?;

    let ChangesRequest { after, told_at } = request.content;
    let present = clusters.revision();
    let (mut found, mut at) = (None, after);
    for _ in 0..SECTIONS_MAX {
        let peer = clusters.find_unchanged(peer.name(), peer.since).ok_or_else(unknown_peer)?;
        if peer.paused {
            return Err(forbidden("peer_paused", "an operator has paused the peer here"));
        }
        if !sender::sends_to(&peer) {
            return Err(forbidden("not_sent", "this cluster does not send to the peer"));
        }
        let batch = clusters.batch_after(&peer, after, at).filter(|batch| batch.stream == request.stream);
        let batch = batch.ok_or_else(|| {
            let detail = "the changes after this revision are not available; this cluster will send everything again";
            Failure::new(StatusCode::CONFLICT, "resync_needed", detail)
        })?;
        at = batch.scanned_to();
        let has_messages = !batch.messages.is_empty();
        found = Some(batch);
        if has_messages || at >= present {
            break;
        }
        tokio::task::yield_now().await;
    }
    let mut batch = found.expect("at least one section is searched");
    if batch.messages.is_empty() && at < present {
        // None of these changes is for the peer. The bookmark moves it past them, so that it can ask again from
        // there.
        batch.messages.push(OutgoingMessage::Bookmark { after, at });
    }
    if batch.messages.iter().any(|message| !matches!(message, OutgoingMessage::Bookmark { .. })) {
        klp.node.reserve_for(&trace, None, CHANGES_BYTES_MAX, deadline).await?;
    }
    let own = clusters.seed().map(|seed| ClusterIdentity::new(&seed)).ok_or_else(unknown_peer)?;
    let encode = move || {
        let target = message::did(&request.source);
        let encoded = message::encode(&batch, &own, &target, told_at);
        let closing = Closing { after, at, present, count: encoded.messages.len() as u64 };
        let closing =
            message::encode_closing(request.stream, closing, &own, &target, request.told_at, &request.nonce);
        json_text(StatusCode::OK, Changes::text(&encoded.messages, &closing))
    };
    blocking::FEDERATION.start_by(deadline, encode).await
}

fn received_out(received: &Received) -> KlpReceived {
    KlpReceived {
        stream: received.stream.map(|stream| KlpStream { epoch: stream.epoch.0, since: stream.since.0 }),
        revision: received.position.0,
        resync: received.resync.map(|resync| KlpResync { at: resync.at.0, next: resync.next }),
        told_at_ms: received.told_at.0,
    }
}

fn forbidden(code: &'static str, detail: impl Into<String>) -> Failure {
    Failure::new(StatusCode::FORBIDDEN, code, detail)
}

/// Reads a body that may come from another cluster. Without peers the node reads nothing, because anyone can send here.
async fn read_body(
    clusters: &Clusters,
    request: Request,
    bytes_max: usize,
    deadline: Instant,
) -> Result<TextBody, Failure> {
    if !clusters.has_peers() {
        return Err(unknown_peer());
    }
    let limits = BodyLimits {
        parsed_bytes: batch::parsed_bytes,
        parsed_bytes_max: MESSAGES_PARSED_BYTES_MAX,
        ..BodyLimits::up_to(bytes_max)
    };
    read_json_text(request, limits, deadline).await?.ok_or_else(body_missing)
}

/// Finds the peer that sent the messages, and checks whether this cluster accepts messages from it. Does not check
/// signatures.
fn authorize<T>(clusters: &Clusters, messages: &[SignedMessage<T>]) -> Result<Peer, Failure> {
    let first = messages.first().ok_or_else(body_missing)?;
    let own = clusters.seed().map(|seed| ClusterIdentity::new(&seed));
    let peer = clusters.by_key(ClusterKey(*first.source.as_bytes()));
    if own.as_ref().is_some_and(|own| own.public_key == first.source) {
        return Err(forbidden("own_message", "this cluster sent the message itself, and another one passed it on"));
    }
    let peer = peer.ok_or_else(unknown_peer)?;
    if own.as_ref().is_none_or(|own| own.did != first.target) {
        return Err(forbidden("wrong_target", "the message is for another cluster"));
    }
    let now = wall().0;
    for message in messages {
        if message.hop_count > 1 {
            return Err(forbidden(
                "hop_count_exceeded",
                "the message was passed on, and only direct ones are accepted",
            ));
        }
        let trust = f64::from(peer.terms.trust.hundredths()) / 100.0;
        let wanted = message.trust_min.max(f64::from(TRUST_MIN_HUNDREDTHS) / 100.0);
        if trust < wanted {
            let detail = format!("the peer has trust {trust}, and the message needs {wanted}");
            return Err(forbidden("not_trusted", detail));
        }
        if message.told_at.0.abs_diff(now) > CLOCK_WINDOW_MS {
            let detail = format!(
                "the timestamp {} ms differs from this node's clock by {} ms; at most {CLOCK_WINDOW_MS} are allowed",
                message.told_at,
                message.told_at.0.abs_diff(now)
            );
            return Err(forbidden("timestamp_out_of_window", detail));
        }
    }
    Ok(peer)
}
