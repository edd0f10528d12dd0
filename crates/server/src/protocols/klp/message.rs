//! The messages that clusters exchange: encoding, parsing and signatures.
//!
//! The signature covers the whole message except itself. So no other party can change the target, the order or any
//! content. It also covers members that this version does not know. The receiver ignores these, because another
//! version may send more.

use rollcall_node::{parse_rfc3339, rfc3339};
use rollcall_registry::federation::sender::{Batch, OutgoingMessage, PutReason};
use rollcall_registry::{
    ClusterSeed, ClusterTime, Epoch, ForeignChange, ForeignMessage, Instance, InstanceId, ReceivedInstance, Revision,
    Status, StreamId, TenantId, Unreadable, WallTime,
};
use rollcall_signature::{NotCanonical, PublicKey, Signature, SigningKey, canonical};
use serde_json::{Value, json};

use crate::http::{Faults, Fields, READABLE_LEVELS_MAX, parse_strict_json};
use crate::limits::CARD_PACKED_BYTES_MAX;
use crate::registration::{self, RegistrationLimits, name_rule, registration_json};

const DID_BEGINNING: &str = "kind:did:";
const DID_END: &str = "#ed25519";

/// How long the content of a message is valid without another message, in seconds.
const TTL_S: u64 = 3_600;

/// Receivers do not pass messages on.
const HOPS: u32 = 1;

/// The least trust that the receiver must have in this cluster to accept a message.
const TRUST_MIN: f64 = 6.0;

const REGISTRATION: &str = "SERVICE_REGISTRATION";
const STATUS_UPDATE: &str = "SERVICE_STATUS_UPDATE";
const DEREGISTRATION: &str = "SERVICE_DEREGISTRATION";
const SYNC: &str = "REGISTRY_SYNC";

/// The lists and objects around an instance: a request, its messages, one message, and its payload.
const LEVELS_AROUND: usize = 4;

/// The members of an instance that are read from a message. All others are ignored.
const MEMBERS: &[&str] = &[
    "id",
    "name",
    "type",
    "version",
    "tags",
    "url",
    "protocol",
    "endpoints",
    "auth",
    "owner",
    "visibility",
    "capabilities",
    "consumed_events",
    "produced_events",
    "metadata",
    "locality",
    "weight",
    "ttl_ms",
    "reap_after_ms",
    "signature",
    "public_key",
];

/// The identifier of a cluster in messages.
pub(super) fn did(key: &PublicKey) -> String {
    format!("{DID_BEGINNING}{key}{DID_END}")
}

/// The key in a cluster's identifier.
fn key_of(did: &str) -> Option<PublicKey> {
    PublicKey::parse(did.strip_prefix(DID_BEGINNING)?.strip_suffix(DID_END)?).ok()
}

/// The key and identifier by which this cluster signs messages.
#[derive(Clone)]
pub(super) struct ClusterIdentity {
    key: SigningKey,
    pub(super) public_key: PublicKey,
    pub(super) did: String,
}

impl ClusterIdentity {
    pub(super) fn new(ClusterSeed(seed): &ClusterSeed) -> Self {
        let key = SigningKey::from_seed(seed);
        let public_key = key.public_key();
        Self { key, public_key, did: did(&public_key) }
    }
}

/// A batch as signed messages.
pub(super) struct EncodedBatch {
    /// As text, because a tree can take 150 times as much.
    pub(super) messages: Vec<String>,
    /// Instances that messages cannot represent.
    pub(super) unsendable: u64,
}

/// Encodes a batch for another cluster.
pub(super) fn encode(batch: &Batch, own: &ClusterIdentity, target: &str, told_at: WallTime) -> EncodedBatch {
    let mut unsendable = 0;
    let messages = batch
        .messages
        .iter()
        .map(|message| {
            let (kind, payload, bare) = payload(batch.stream, message, told_at);
            let sign = |payload| sign(kind, payload, own, target, told_at, &nonce()).map(|signed| signed.to_string());
            payload.and_then(|payload| sign(payload).ok()).unwrap_or_else(|| {
                // The instance has a number that readers round differently, or is nested too deeply for them. The
                // receiver learns that it does not know the present state.
                unsendable += 1;
                sign(bare).expect("a message with the id alone can be signed")
            })
        })
        .collect();
    EncodedBatch { messages, unsendable }
}

/// Asks another cluster for its changes since its last message. Its answer must use the timestamp of that message, so
/// that later messages on their way stay valid.
pub(super) fn encode_request(
    stream: StreamId,
    request: ChangesRequest,
    own: &ClusterIdentity,
    target: &str,
    now: WallTime,
    nonce: &str,
) -> Value {
    let ChangesRequest { after, told_at } = request;
    let payload = json!({
        "action": "ask", "stream": stream_to_json(stream), "after": after.0, "told_at_ms": told_at.0,
    });
    sign(SYNC, payload, own, target, now, nonce).expect("whole numbers below 2^53 are canonical")
}

/// Ends an answer. It says up to which revision the answer goes, and the registry's current revision.
pub(super) fn encode_closing(
    stream: StreamId,
    closing: Closing,
    own: &ClusterIdentity,
    target: &str,
    now: WallTime,
    nonce: &str,
) -> Value {
    let Closing { after, at, present, count } = closing;
    let payload = json!({
        "action": "answer", "stream": stream_to_json(stream), "after": after.0, "at": at.0, "present": present.0,
        "count": count,
    });
    sign(SYNC, payload, own, target, now, nonce).expect("whole numbers below 2^53 are canonical")
}

fn stream_to_json(stream: StreamId) -> Value {
    json!({ "epoch": stream.epoch.0, "since": stream.since.0 })
}

/// Makes a random text that identifies one message.
pub(super) fn nonce() -> String {
    let nonce: [u8; 16] = rand::random();
    nonce.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn sign(
    kind: &str,
    payload: Value,
    own: &ClusterIdentity,
    target: &str,
    told_at: WallTime,
    nonce: &str,
) -> Result<Value, NotCanonical> {
    let mut message = json!({
        "type": kind,
        "source": own.did,
        "target": target,
        "payload": null,
        "metadata": {
            "priority": "NORMAL",
            "ttl": TTL_S,
            "hop_count": HOPS,
            "trust_requirements": { "minimum_trust_score": TRUST_MIN, "verification_level": "basic" },
        },
        "nonce": nonce,
        "timestamp": rfc3339(told_at),
    });
    // `json!` would copy the tree.
    message["payload"] = payload;
    let signature = own.key.sign(canonical(&message)?.as_bytes());
    message["signature"] = signature.to_string().into();
    Ok(message)
}

/// Returns the type of a message, its payload, and a payload with the instance's id alone. The first payload is
/// `None` if some readers could not parse it. The second one replaces it then, or if it cannot be signed.
fn payload(stream: StreamId, message: &OutgoingMessage, told_at: WallTime) -> (&'static str, Option<Value>, Value) {
    let stream = stream_to_json(stream);
    let timestamp = rfc3339(told_at);
    match message {
        OutgoingMessage::Put { after, revision, instance, reason } => {
            let (kind, action) = match reason {
                PutReason::Registered => (REGISTRATION, "register"),
                PutReason::StatusChanged => (STATUS_UPDATE, "status_update"),
            };
            let payload = |service: Value| {
                let signature = service.get("signature").cloned().unwrap_or_default();
                let mut payload = json!({
                    "action": action, "stream": stream, "after": after.0, "revision": revision.0,
                    "tenant": instance.tenant.as_str(), "timestamp": timestamp, "signature": signature,
                });
                payload["service"] = service;
                payload
            };
            (kind, document(instance).map(payload), payload(json!({ "id": instance.id() })))
        }
        OutgoingMessage::Remove { after, revision, tenant, id } => {
            let payload = json!({
                "action": "deregister", "stream": stream, "after": after.0, "revision": revision.0,
                "tenant": tenant.as_str(), "service_id": id.as_str(), "timestamp": timestamp,
            });
            (DEREGISTRATION, Some(payload.clone()), payload)
        }
        OutgoingMessage::Entry { at, number, instance } => {
            let payload = |service: Value| {
                let mut payload = json!({
                    "action": "resync_entry", "stream": stream, "at": at.0, "number": number,
                    "tenant": instance.tenant.as_str(),
                });
                payload["service"] = service;
                payload
            };
            (SYNC, document(instance).map(payload), payload(json!({ "id": instance.id() })))
        }
        OutgoingMessage::Begin { at } => {
            let payload = json!({ "action": "resync_begin", "stream": stream, "at": at.0 });
            (SYNC, Some(payload.clone()), payload)
        }
        OutgoingMessage::End { at, count } => {
            let payload = json!({ "action": "resync_end", "stream": stream, "at": at.0, "count": count });
            (SYNC, Some(payload.clone()), payload)
        }
        OutgoingMessage::Bookmark { after, at } => {
            let payload = json!({ "action": "bookmark", "stream": stream, "after": after.0, "at": at.0 });
            (SYNC, Some(payload.clone()), payload)
        }
    }
}

/// An instance for another cluster: its registration, status and revision. Returns `None` if some receivers could not
/// parse a message with it.
fn document(instance: &Instance) -> Option<Value> {
    let read = parse_strict_json(&registration_json(instance), READABLE_LEVELS_MAX - LEVELS_AROUND).ok()?;
    let Value::Object(mut document) = read else { return None };
    document.shift_remove("tenant");
    // Consul's clients register long and empty tags, for which receivers would drop the whole instance.
    if let Some(Value::Array(tags)) = document.get_mut("tags") {
        tags.retain(|tag| tag.as_str().is_some_and(|tag| name_rule(tag).is_ok()));
    }
    document.insert("status".to_owned(), instance.status().as_str().into());
    document.insert("revision".to_owned(), instance.revision.0.into());
    document.insert("registered_at".to_owned(), rfc3339(instance.registered_at).into());
    Some(Value::Object(document))
}

/// A parsed message of another cluster. Its signature is not verified yet.
#[derive(Debug)]
pub(super) struct SignedMessage<T = ForeignMessage> {
    pub(super) source: PublicKey,
    pub(super) target: String,
    pub(super) nonce: String,
    pub(super) told_at: WallTime,
    pub(super) ttl_ms: u64,
    pub(super) hop_count: u32,
    /// How much the receiver must trust the sender, from 0 to 10.
    pub(super) trust_min: f64,
    pub(super) stream: StreamId,
    pub(super) content: T,
    signature: Signature,
    signed: String,
}

/// A request for the changes after a revision.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChangesRequest {
    /// The last revision that the sender of the request has.
    pub(super) after: Revision,
    /// The timestamp of the last message that the sender of the request received.
    pub(super) told_at: WallTime,
}

/// The end of an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Closing {
    /// As in the request.
    pub(super) after: Revision,
    /// The answer has all changes up to this revision.
    pub(super) at: Revision,
    /// The registry's revision when it got the request.
    pub(super) present: Revision,
    /// How many messages the answer has.
    pub(super) count: u64,
}

impl SignedMessage {
    /// Returns `None` if the message has faults.
    pub(super) fn parse(path: &str, value: Value, faults: &mut Faults) -> Option<Self> {
        Self::parse_as(path, value, faults, parse_change)
    }

    /// The approximate size of the message in the log.
    pub(super) fn bytes(&self) -> usize {
        match &self.content {
            ForeignMessage::Change { change: ForeignChange::Put(told), .. }
            | ForeignMessage::Entry { told: Ok(told), .. } => told.registration.bytes(),
            _ => 0,
        }
    }
}

impl SignedMessage<ChangesRequest> {
    pub(super) fn parse_request(value: Value, faults: &mut Faults) -> Option<Self> {
        Self::parse_as("", value, faults, |mut fields| {
            let (action, stream) = (fields.required("action", one_of(&["ask"]))?, parse_stream(&mut fields));
            let (after, told_at) = (revision(&mut fields, "after"), required_number(&mut fields, "told_at_ms"));
            Some((action, stream?, ChangesRequest { after: after?, told_at: WallTime(told_at?) }))
        })
    }
}

impl SignedMessage<Closing> {
    pub(super) fn parse_closing(value: Value, faults: &mut Faults) -> Option<Self> {
        Self::parse_as("closing", value, faults, |mut fields| {
            let (action, stream) = (fields.required("action", one_of(&["answer"]))?, parse_stream(&mut fields));
            let (after, at) = (revision(&mut fields, "after"), revision(&mut fields, "at"));
            let (present, count) = (revision(&mut fields, "present"), required_number(&mut fields, "count"));
            Some((action, stream?, Closing { after: after?, at: at?, present: present?, count: count? }))
        })
    }
}

impl<T> SignedMessage<T> {
    fn parse_as(
        path: &str,
        mut value: Value,
        faults: &mut Faults,
        parse_payload: impl FnOnce(Fields<'_>) -> Option<(String, StreamId, T)>,
    ) -> Option<Self> {
        // The signature is taken out for a moment, because a copy of the tree without it could be large.
        let signature = value.as_object_mut().and_then(|members| members.shift_remove("signature"));
        let signed = value.is_object().then(|| canonical(&value));
        if let Some(signature) = signature {
            value["signature"] = signature;
        }
        let mut fields = Fields::open(path, value, faults)?;
        let signed = match signed? {
            Ok(signed) => Some(signed),
            Err(error) => {
                fields.fault(&error.path, error.to_string());
                None
            }
        };
        let kind = fields.required("type", one_of(&[REGISTRATION, STATUS_UPDATE, DEREGISTRATION, SYNC]));
        let source = fields.required("source", |text| key_of(text).map(drop).ok_or("must be `kind:did:KEY#ed25519`"));
        let target = fields.required("target", name_rule);
        let nonce = fields.required("nonce", |text| {
            let is_nonce = (16..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
            is_nonce.then_some(()).ok_or("must be 16 to 64 visible ASCII characters")
        });
        let told_at = fields.required("timestamp", |text| parse_rfc3339(text).map(drop).ok_or("must be RFC 3339"));
        let signature = fields.required("signature", |text| Signature::parse(text).map(drop));
        let metadata = fields.open_member("metadata").and_then(metadata);
        let payload = match fields.take("payload") {
            Some(payload) => Fields::open(fields.path("payload"), payload, fields.faults).and_then(parse_payload),
            None => {
                fields.fault("payload", "is required");
                None
            }
        };
        if metadata.is_none() {
            fields.fault("metadata", "is required, with ttl, hop_count and trust_requirements");
        }
        let (ttl_s, hop_count, trust_min) = metadata?;
        let (action, stream, content) = payload?;
        let kind = kind?;
        if type_of_action(&action) != kind {
            fields.fault("type", format!("must be {} with that action", type_of_action(&action)));
            return None;
        }
        Some(Self {
            source: key_of(&source?)?,
            target: target?,
            nonce: nonce?,
            told_at: parse_rfc3339(&told_at?)?,
            ttl_ms: ttl_s.saturating_mul(1_000),
            hop_count,
            trust_min,
            stream,
            content,
            signature: Signature::parse(&signature?).ok()?,
            signed: signed?,
        })
    }

    /// Whether the key in `source` signed this message.
    pub(super) fn is_signed(&self) -> bool {
        self.source.verifies(self.signed.as_bytes(), &self.signature)
    }
}

fn one_of<'a>(words: &'a [&'a str]) -> impl FnOnce(&str) -> Result<(), String> + 'a {
    move |text| {
        let is_known = words.contains(&text);
        is_known.then_some(()).ok_or_else(|| format!("must be one of {}", words.join(", ")))
    }
}

fn type_of_action(action: &str) -> &'static str {
    match action {
        "register" => REGISTRATION,
        "status_update" => STATUS_UPDATE,
        "deregister" => DEREGISTRATION,
        _ => SYNC,
    }
}

/// Returns the TTL in seconds, the hops, and the least trust.
fn metadata(mut fields: Fields<'_>) -> Option<(u64, u32, f64)> {
    let ttl = fields.whole("ttl");
    let hop_count = fields.number("hop_count", 0, u32::MAX);
    let trust = fields.open_member("trust_requirements").and_then(|mut fields| {
        fields.checked("verification_level", |word| {
            let known = ["none", "basic", "strong", "cryptographic"];
            let is_known = known.contains(&word.to_ascii_lowercase().as_str());
            is_known.then_some(()).ok_or_else(|| format!("must be one of {}", known.join(", ")))
        });
        match fields.take("minimum_trust_score").as_ref().map(Value::as_f64) {
            Some(Some(score)) if (0.0..=10.0).contains(&score) => Some(score),
            _ => {
                fields.fault("minimum_trust_score", "must be a number from 0 to 10");
                None
            }
        }
    });
    Some((ttl?, hop_count?, trust?))
}

fn parse_stream(fields: &mut Fields<'_>) -> Option<StreamId> {
    let stream = fields.open_member("stream").and_then(|mut fields| {
        let (epoch, since) = (required_number(&mut fields, "epoch"), required_number(&mut fields, "since"));
        Some(StreamId { epoch: Epoch(epoch?), since: ClusterTime(since?) })
    });
    if stream.is_none() {
        fields.fault("stream", "is required, with epoch and since");
    }
    stream
}

fn parse_change(mut fields: Fields<'_>) -> Option<(String, StreamId, ForeignMessage)> {
    let actions =
        ["register", "status_update", "deregister", "resync_begin", "resync_entry", "resync_end", "bookmark"];
    let action = fields.required("action", one_of(&actions))?;
    let stream = parse_stream(&mut fields);
    let message = match action.as_str() {
        "register" | "status_update" | "deregister" => {
            let (after, revision) = (revision(&mut fields, "after"), revision(&mut fields, "revision"));
            let tenant = tenant(&mut fields);
            let change = match action.as_str() {
                "deregister" => {
                    let id = fields.required("service_id", |text| InstanceId::parse(text).map(drop));
                    id.and_then(|id| InstanceId::parse(&id).ok()).map(ForeignChange::Remove)
                }
                _ => service(&mut fields).map(|told| told.map_or_else(ForeignChange::Unreadable, ForeignChange::Put)),
            };
            ForeignMessage::Change { after: after?, revision: revision?, tenant: tenant?, change: change? }
        }
        "resync_begin" => ForeignMessage::Begin { at: revision(&mut fields, "at")? },
        "resync_entry" => {
            let (at, number) = (revision(&mut fields, "at"), required_number(&mut fields, "number"));
            let (tenant, told) = (tenant(&mut fields), service(&mut fields));
            ForeignMessage::Entry { at: at?, number: number?, tenant: tenant?, told: told? }
        }
        "resync_end" => {
            let (at, count) = (revision(&mut fields, "at"), required_number(&mut fields, "count"));
            ForeignMessage::End { at: at?, count: count? }
        }
        _ => {
            let (after, at) = (revision(&mut fields, "after"), revision(&mut fields, "at"));
            ForeignMessage::Bookmark { after: after?, at: at? }
        }
    };
    Some((action, stream?, message))
}

fn required_number(fields: &mut Fields<'_>, member: &str) -> Option<u64> {
    let number = fields.whole(member);
    if number.is_none() {
        fields.fault(member, "is required: a whole number");
    }
    number
}

fn revision(fields: &mut Fields<'_>, member: &str) -> Option<Revision> {
    required_number(fields, member).map(Revision)
}

fn tenant(fields: &mut Fields<'_>) -> Option<TenantId> {
    let name = fields.required("tenant", |text| TenantId::parse(text).map(drop))?;
    TenantId::parse(&name).ok()
}

/// The instance in a message. If this cluster cannot represent it, the message is still valid, because another
/// version may support more.
fn service(fields: &mut Fields<'_>) -> Option<Result<ReceivedInstance, Unreadable>> {
    let Some(mut document) = fields.object("service") else {
        fields.fault("service", "is required: an object");
        return None;
    };
    let id = document.get("id").and_then(Value::as_str).and_then(|id| InstanceId::parse(id).ok());
    let told = (|| {
        let text = |member: &str| document.get(member).and_then(Value::as_str);
        let status: Status = text("status")?.parse().ok()?;
        let registered_at = parse_rfc3339(text("registered_at")?)?;
        let revision = Revision(document.get("revision")?.as_u64()?);
        document.retain(|member, _| MEMBERS.contains(&member.as_str()));
        id.as_ref()?;
        let request =
            registration::parse(Value::Object(std::mem::take(&mut document)), RegistrationLimits::WIDEST).ok()?;
        let registration =
            registration::to_registry(request, RegistrationLimits::WIDEST, || unreachable!("it has an id")).pack();
        let told = ReceivedInstance { registration, status, revision, registered_at };
        Some(told).filter(|told| told.registration.bytes() <= CARD_PACKED_BYTES_MAX)
    })();
    Some(told.ok_or(Unreadable { id }))
}

#[cfg(test)]
mod tests;
