//! Encoded messages are parsed correctly, and the signature reveals every change to them.

use std::sync::Arc;

use rollcall_registry::{
    LeaseId, Metadata, MetadataValue, RareFields, Registration, ServiceName, TenantPair, Visibility,
};

use super::*;

fn identity(byte: u8) -> ClusterIdentity {
    ClusterIdentity::new(&ClusterSeed([byte; 32]))
}

fn instance(metadata: MetadataValue<'_>) -> Arc<Instance> {
    let mut registration = Registration {
        visibility: Visibility::Public,
        owner: Some("ann".into()),
        tags: ["a".into(), "b".into()].into(),
        metadata: Metadata::new([("m", metadata)]),
        ..Registration::new(InstanceId::parse("i").unwrap(), ServiceName::parse("s").unwrap(), "http://a", 7)
    };
    let auth: rollcall_api::Auth =
        serde_json::from_value(json!({"type": "api_key", "token": "hush!", "auth_endpoint": "http://a"})).unwrap();
    registration.extras.auth = Some(registration::json_text(&auth));
    registration.extras.region = Some("eu".into());
    Arc::new(Instance {
        tenant: TenantId::parse("t").unwrap(),
        registration: registration.pack(),
        rare: RareFields::default(),
        reported_status: Status::Degraded,
        presence: rollcall_registry::Presence::Present,
        lease: LeaseId(5),
        revision: Revision(9),
        created_revision: Revision(5),
        registered_at: WallTime(1_700_000_000_123),
    })
}

fn encode_one(message: OutgoingMessage) -> (Vec<u8>, u64) {
    let (mut state, mut peer) = (rollcall_registry::State::for_test(Default::default()), None);
    let terms = rollcall_registry::PeerTerms {
        name: rollcall_registry::PeerName::parse("p").unwrap(),
        key: rollcall_registry::ClusterKey([1; 32]),
        urls: ["http://p".into()].into(),
        ca: None,
        direction: rollcall_registry::Direction::Both,
        tenants: [TenantPair { local: TenantId::parse("t").unwrap(), remote: TenantId::parse("t").unwrap() }].into(),
        offered: rollcall_registry::Offered::Public,
        selector: Default::default(),
        trust: rollcall_registry::Trust::try_from(600).unwrap(),
        priority: 0,
    };
    let command = rollcall_registry::Command::Federation(rollcall_registry::FederationCommand::Add(Box::new(terms)));
    let proposal = rollcall_registry::Proposal {
        stamp: ClusterTime(3),
        wall: WallTime(3),
        commands: vec![command],
        once: Vec::new(),
    };
    state.apply(rollcall_registry::Term(1), &proposal);
    let mut sender = rollcall_registry::federation::sender::Sender::default();
    let next = sender.next(&state, peer.get_or_insert_with(|| state.peers().next().unwrap().clone()), false);
    let rollcall_registry::federation::sender::Next::Send(batch) = next else { panic!("the first message asks") };
    let mut batch = Batch::clone(&batch);
    batch.messages = vec![message];
    let encoded = encode(&batch, &identity(1), &identity(2).did, WallTime(1_700_000_000_999));
    (super::super::batch::request_text(&encoded.messages), encoded.unsendable)
}

fn parse(body: &[u8]) -> Result<SignedMessage, String> {
    let mut faults = Faults::default();
    let body: Value = serde_json::from_slice(body).unwrap();
    let message = SignedMessage::parse("messages[0]", body["messages"][0].clone(), &mut faults);
    let faults: Vec<_> = faults.into_vec().into_iter().map(|f| format!("{} {}", f.field, f.message)).collect();
    message.filter(|_| faults.is_empty()).ok_or(faults.join("; "))
}

#[test]
fn instances_survive_encoding_except_their_token() {
    let sent = instance(MetadataValue::Json(r#"{"deep":[1,null,"x"]}"#));
    let put = OutgoingMessage::Put {
        after: Revision(4),
        revision: Revision(9),
        instance: sent.clone(),
        reason: PutReason::StatusChanged,
    };
    let (body, unsendable) = encode_one(put);
    // The random signature could contain any letters, but no `!`.
    assert!(!String::from_utf8_lossy(&body).contains("hush!"));
    let message = parse(&body).unwrap();
    assert!(message.is_signed());
    assert_eq!((unsendable, message.source, message.target), (0, identity(1).public_key, identity(2).did));
    assert_eq!((message.told_at, message.ttl_ms, message.hop_count), (WallTime(1_700_000_000_999), 3_600_000, 1));
    let ForeignMessage::Change { after, revision, tenant, change: ForeignChange::Put(put) } = message.content else {
        panic!("it is a change");
    };
    assert_eq!((after, revision, tenant.as_str()), (Revision(4), Revision(9), "t"));
    assert_eq!((put.status, put.revision, put.registered_at), (Status::Degraded, Revision(9), sent.registered_at));
    let theirs = put.registration.stored_view().to_registration();
    assert_eq!(sent.registration().to_registration(), theirs);
    assert_eq!(&*theirs.extras.auth.unwrap().0, r#"{"type":"api_key","auth_endpoint":"http://a"}"#);
}

#[test]
fn every_message_without_an_instance_survives_encoding() {
    let (tenant, id) = (TenantId::parse("t").unwrap(), InstanceId::parse("i").unwrap());
    let (after, revision, at) = (Revision(1), Revision(2), Revision(3));
    let change = ForeignChange::Remove(id.clone());
    let table = [
        (
            OutgoingMessage::Remove { after, revision, tenant: tenant.clone(), id },
            ForeignMessage::Change { after, revision, tenant, change },
        ),
        (OutgoingMessage::Begin { at }, ForeignMessage::Begin { at }),
        (OutgoingMessage::End { at, count: 4 }, ForeignMessage::End { at, count: 4 }),
        (OutgoingMessage::Bookmark { after, at }, ForeignMessage::Bookmark { after, at }),
    ];
    for (message, content) in table {
        let message = parse(&encode_one(message).0).unwrap();
        assert!(message.is_signed());
        assert_eq!(message.content, content);
    }
}

#[test]
fn instances_that_cannot_be_signed_arrive_as_unreadable() {
    let instance = instance(MetadataValue::Json("9007199254740993"));
    let (body, unsendable) = encode_one(OutgoingMessage::Entry { at: Revision(1), number: 0, instance });
    assert_eq!(unsendable, 1);
    let message = parse(&body).unwrap();
    let ForeignMessage::Entry { told, .. } = message.content else { panic!("it is an entry") };
    assert_eq!(told, Err(Unreadable { id: InstanceId::parse("i").ok() }));
}

#[test]
fn instance_with_very_many_values_is_sent() {
    let lists = format!("[{}]", vec!["[[[0]]]"; 30_000].join(","));
    let instance = instance(MetadataValue::Json(&lists));
    let (body, unsendable) = encode_one(OutgoingMessage::Entry { at: Revision(1), number: 0, instance });
    assert_eq!(unsendable, 0);
    assert!(parse(&body).unwrap().is_signed());
}

#[test]
fn deeply_nested_instances_arrive_as_unreadable() {
    // Two levels of the instance are around the nested lists.
    let most = READABLE_LEVELS_MAX - LEVELS_AROUND - 2;
    for (levels, is_sent) in [(most, true), (most + 1, false), (READABLE_LEVELS_MAX + 1, false)] {
        let nested = ["[".repeat(levels), "]".repeat(levels)].concat();
        let instance = instance(MetadataValue::Json(&nested));
        let (body, unsendable) = encode_one(OutgoingMessage::Entry { at: Revision(1), number: 0, instance });
        let ForeignMessage::Entry { told, .. } = parse(&body).unwrap().content else { panic!("it is an entry") };
        assert_eq!((told.is_ok(), unsendable), (is_sent, u64::from(!is_sent)), "{levels} levels");
    }
}

#[test]
fn urls_of_other_protocols_can_be_any_text() {
    for url in ["10.0.0.7:9000", "weather"] {
        let mut sent = Instance::clone(&instance(MetadataValue::Text("x")));
        let mut registration = sent.registration().to_registration();
        registration.url = url.into();
        sent.registration = registration.pack();
        let (body, _) = encode_one(OutgoingMessage::Entry { at: Revision(1), number: 0, instance: Arc::new(sent) });
        let ForeignMessage::Entry { told, .. } = parse(&body).unwrap().content else { panic!("it is an entry") };
        assert_eq!(told.unwrap().registration.view().url, url);
    }
}

#[test]
fn every_change_breaks_the_signature() {
    let instance = instance(MetadataValue::Text("x"));
    let (body, _) = encode_one(OutgoingMessage::Entry { at: Revision(1), number: 0, instance });
    let good: Value = serde_json::from_slice(&body).unwrap();
    let changes: [(&str, Value); 8] = [
        ("/messages/0/payload/number", json!(1)),
        ("/messages/0/payload/tenant", json!("other")),
        ("/messages/0/payload/service/url", json!("http://evil")),
        ("/messages/0/payload/stream/epoch", json!(7)),
        ("/messages/0/metadata/hop_count", json!(0)),
        ("/messages/0/target", json!(identity(3).did)),
        ("/messages/0/source", json!(identity(3).did)),
        ("/messages/0/timestamp", json!("2023-11-14T22:13:21.000Z")),
    ];
    for (at, value) in changes {
        let mut bad = good.clone();
        *bad.pointer_mut(at).unwrap() = value;
        assert!(!parse(bad.to_string().as_bytes()).unwrap().is_signed(), "{at}");
    }
    // The signature covers members that this version does not know.
    let mut more = good.clone();
    more["messages"][0]["payload"]["more"] = json!(1);
    assert!(!parse(more.to_string().as_bytes()).unwrap().is_signed());
    assert!(parse(good.to_string().as_bytes()).unwrap().is_signed());
}

#[test]
fn every_fault_is_named() {
    let body = json!({"messages": [{
        "type": "X", "source": "me", "target": "", "nonce": "short", "timestamp": "soon", "signature": "?",
        "payload": {"action": "register", "after": -1}, "metadata": {"ttl": "x"},
    }]});
    let faults = parse(body.to_string().as_bytes()).unwrap_err();
    for part in [
        "messages[0].type must be one of",
        "messages[0].source must be",
        "messages[0].nonce must be",
        "messages[0].timestamp must be",
        "messages[0].signature must be",
        "messages[0].payload.after",
        "messages[0].payload.stream is required",
        "messages[0].metadata.ttl",
    ] {
        assert!(faults.contains(part), "{part} in {faults}");
    }
}

#[test]
fn tags_that_receivers_refuse_are_left_out() {
    let known = instance(MetadataValue::Text("m"));
    let tags = ["".into(), "a".into(), "x".repeat(300).into()].into();
    let registration = Registration { tags, ..known.registration().to_registration() }.pack();
    assert_eq!(document(&Instance { registration, ..Instance::clone(&known) }).unwrap()["tags"], json!(["a"]));
}
