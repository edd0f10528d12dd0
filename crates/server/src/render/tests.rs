//! The text that `render` writes equals what a serializer makes of the wire types.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use rollcall_api as api;
use rollcall_registry::{
    Check, CheckDefinition, CheckSource, CheckState, Checks, ClusterTime, Coordinates, Epoch, Health,
    HeartbeatOutcome, Instance, InstanceId, InstanceView, LeaseId, Metadata, MetadataValue, Order, OrderTerms,
    Orders, Page, Presence, RareFields, Registered, Registration, Revision, Score, ServiceName, Status, StatusStart,
    TenantId, Verdict, WallClock, WallTime,
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{Moment, OtherClusters, Renderer, finish_discovery, heartbeat_interval_ms, heartbeat_response, rfc3339};
use crate::registration::{self, RegistrationLimits};

const LIMITS: RegistrationLimits = RegistrationLimits::DEFAULT;

/// An instance as its wire type.
fn service_object(view: &InstanceView, moment: Moment) -> api::Instance {
    let instance = &*view.instance;
    let registration = instance.registration();
    let extras = registration.extras;
    let text = |text: Option<&str>| text.map(str::to_owned);
    let json = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let degrees = extras.coordinates.map(Coordinates::degrees);
    let locality = api::Locality {
        region: text(extras.region),
        zone: text(extras.zone),
        latitude: degrees.map(|[latitude, _]| latitude),
        longitude: degrees.map(|[_, longitude]| longitude),
    };
    let observed = instance.rare.checks().unnamed().filter(|check| check.state != CheckState::NoAddress);
    let orders = instance.rare.orders();
    let is_worked_out = !orders.is_empty() || observed.is_some();
    let ttl_ms = u64::from(registration.ttl_ms);
    let renewed_at = view.deadline.0.checked_sub(ttl_ms);
    let heartbeat = renewed_at.map_or(instance.registered_at, |at| moment.wall_clock.at(ClusterTime(at)));
    let is_lapsed = instance.is_lapsed() && view.deadline > ClusterTime(0) && view.deadline <= moment.cluster_time;
    let removed_at = is_lapsed.then(|| view.deadline.plus_ms(registration.reap_after_ms.into()));
    api::build!(api::Instance {
        id: registration.id.to_owned(),
        tenant: instance.tenant.as_str().to_owned(),
        name: registration.name.to_owned(),
        kind: registration.kind.as_str().parse().unwrap(),
        version: text(registration.version),
        tags: registration.tags.map(str::to_owned).collect(),
        url: registration.url.to_owned(),
        protocol: registration.protocol.as_str().parse().unwrap(),
        endpoints: extras.endpoints.map_or_else(Vec::new, |list| json(list).as_array().unwrap().clone()),
        auth: extras.auth.map(json),
        owner: text(registration.owner),
        visibility: registration.visibility.as_str().parse().unwrap(),
        capabilities: registration
            .capabilities
            .map(|capability| capability.detail.map_or_else(|| capability.name.into(), json))
            .collect(),
        consumed_events: registration.consumed_events.map(str::to_owned).collect(),
        produced_events: registration.produced_events.map(str::to_owned).collect(),
        metadata: instance
            .metadata()
            .map(|(key, value)| match value {
                MetadataValue::Text(text) => (key.to_owned(), text.into()),
                MetadataValue::Json(text) => (key.to_owned(), json(text)),
            })
            .collect(),
        locality: (locality != api::Locality::default()).then_some(locality),
        weight: registration.weight,
        ttl_ms: registration.ttl_ms,
        reap_after_ms: registration.reap_after_ms,
        health_check: extras.health_check.map(json),
        signature: text(extras.signature),
        public_key: text(extras.public_key),
        status: instance.status().as_str().parse().unwrap(),
        suspect: instance.is_suspect(),
        status_since: view.status_since.map(|start| rfc3339(start.at)),
        status_since_or_earlier: view.status_since.is_some_and(|start| start.or_earlier),
        reported_status: is_worked_out.then(|| instance.reported_status.as_str().parse().unwrap()),
        operator: (!orders.is_empty()).then(|| rollcall_node::to_api_orders(orders)),
        health: observed.map(|observed| api::HealthInfo {
            verdict: observed.state.verdict().unwrap().as_str().parse().unwrap(),
            since: rfc3339(observed.since),
        }),
        lease: api::LeaseInfo {
            id: instance.lease.0,
            ttl_ms: registration.ttl_ms,
            expires_in_ms: view.deadline.0.saturating_sub(moment.cluster_time.0),
        },
        revision: instance.revision.0,
        created_revision: instance.created_revision.0,
        registered_at: rfc3339(instance.registered_at),
        heartbeat: rfc3339(heartbeat),
        removed_at: removed_at.map(|at| rfc3339(moment.wall_clock.at(at))),
    })
}

/// The text, and the value that it parses to.
fn read<T: DeserializeOwned>(text: &[u8]) -> (String, T) {
    let value = serde_json::from_slice(text).expect("it is JSON");
    (String::from_utf8(text.to_vec()).expect("it is text"), value)
}

fn written(renderer: &Renderer, view: &InstanceView, moment: Moment) -> String {
    let mut text = Vec::new();
    renderer.at(moment).write_own(view, &mut text);
    String::from_utf8(text).expect("it is text")
}

/// Numbers are whole, because readers may round others.
fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any_text().prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            vec((any_text(), inner), 0..4).prop_map(|members| members.into_iter().collect::<Map<_, _>>().into()),
        ]
    })
}

fn any_text() -> impl Strategy<Value = String> {
    "(\\PC|[\\x00-\\x22\\x5c\\x7f]){0,12}"
}

fn any_name() -> impl Strategy<Value = String> {
    "[a-z\"\\\\é/ ]{1,12}"
}

fn any_capability() -> impl Strategy<Value = Value> {
    (any_name(), option::of((any_text(), any_json()))).prop_map(|(name, detail)| match detail {
        None => name.into(),
        Some((description, schema)) => {
            json!({"capability_name": name, "description": description, "input_schema": schema})
        }
    })
}

fn any_metadata() -> impl Strategy<Value = Map<String, Value>> {
    vec((any_name(), any_json()), 0..5).prop_map(|pairs| pairs.into_iter().collect())
}

/// The body of a registration. Each optional member may be absent.
fn any_body() -> impl Strategy<Value = Value> {
    let names = || vec(any_name(), 0..4).prop_map(Value::from);
    let text = || any_text().prop_map(Value::from);
    let words = |words: &'static [&'static str]| select(words).prop_map(Value::from);
    let endpoint = (any_name(), any_json())
        .prop_map(|(path, schema)| json!({"path": path, "method": "POST", "input_schema": schema}));
    let first = (
        any_name().prop_map(Value::from),
        words(&["agent", "tool", "service", "api", "device", "node", "gateway", "validator"]),
        any_name().prop_map(Value::from),
        names(),
        words(&["http", "https", "ws", "klp", "grpc", "mqtt"]),
        vec(endpoint, 0..3).prop_map(Value::from),
        text().prop_map(|token| json!({"type": "jwt", "token": token})),
        any_name().prop_map(Value::from),
        words(&["private", "internal", "restricted", "public"]),
    );
    let second = (
        vec(any_capability(), 0..3).prop_map(Value::from),
        names(),
        names(),
        any_metadata().prop_map(Value::from),
        any_name().prop_map(|region| json!({"region": region})),
        (any_name(), option::of((-90.0..=90.0, -180.0..=180.0))).prop_map(|(zone, place)| match place {
            None => json!({"zone": zone}),
            Some((latitude, longitude)) => json!({"zone": zone, "latitude": latitude, "longitude": longitude}),
        }),
        (0..1_000_000u32, 1_000..86_400_000u32, any::<u16>()),
        text(),
        text(),
    );
    (first, second, any::<u32>()).prop_map(|(first, second, there)| {
        let (name, kind, version, tags, protocol, endpoints, auth, owner, visibility) = first;
        let (capabilities, consumed, produced, metadata, region, zone, numbers, signature, public_key) = second;
        let members = [
            ("version", version),
            ("tags", tags),
            ("type", kind),
            ("protocol", protocol),
            ("endpoints", endpoints),
            ("auth", auth),
            ("owner", owner),
            ("visibility", visibility),
            ("capabilities", capabilities),
            ("consumed_events", consumed),
            ("produced_events", produced),
            ("metadata", metadata),
            ("locality", region),
            ("locality", zone),
            ("weight", numbers.0.into()),
            ("ttl_ms", numbers.1.into()),
            ("reap_after_ms", numbers.2.into()),
            ("signature", signature),
            ("public_key", public_key),
            ("health_check", json!({"type": "tcp", "interval_ms": numbers.1.clamp(1_000, 3_600_000)})),
        ];
        let members = members.into_iter().enumerate().filter(|(n, _)| there >> n & 1 == 1);
        let mut body: Map<_, _> = members.map(|(_, (name, value))| (name.to_owned(), value)).collect();
        body.insert("name".to_owned(), name);
        body.insert("url".to_owned(), "http://a/\"quoted\"".into());
        body.into()
    })
}

fn registration(body: Value) -> Option<Registration> {
    // Some bodies are invalid, for example with the same capability twice.
    let request = registration::parse(body, LIMITS).ok()?;
    Some(registration::to_registry(request, LIMITS, || InstanceId::parse("made-\"up\"").unwrap()))
}

/// An instance in any state.
fn view(
    registration: &Registration,
    reported: Map<String, Value>,
    numbers: [u64; 6],
    status: Status,
) -> InstanceView {
    let [lease, revision, created, registered_at, deadline, flags] = numbers;
    let reason = (flags & 32 == 32).then(|| format!("\"{lease}\"").into());
    let order = |flag| (flags & flag == flag).then(|| Order { reason: reason.clone(), since: WallTime(revision) });
    let verdict = match flags & 64 {
        64 => Verdict::Healthy,
        _ if lease % 2 == 1 => Verdict::NoAddress,
        _ => Verdict::Error,
    };
    let unnamed = (flags & 16 == 16).then(|| Check::unnamed(verdict.into(), WallTime(registered_at)));
    let instance = Instance {
        tenant: TenantId::parse("default").unwrap(),
        registration: registration.pack(),
        rare: RareFields::new((flags & 1 == 1).then(|| registration::metadata_in(reported)), Vec::new(), None)
            .with_orders(Orders::default().with(OrderTerms::MAINTENANCE, order(4)).with(OrderTerms::DRAIN, order(8)))
            .with_checks(|all| *all = Checks::new(unnamed, Vec::new(), Vec::new())),
        reported_status: status,
        presence: match flags & (2 | 128) {
            0 => Presence::Present,
            2 => Presence::Lapsed,
            _ => Presence::Suspect,
        },
        lease: LeaseId(lease),
        revision: Revision(revision),
        created_revision: Revision(created),
        registered_at: WallTime(registered_at),
    };
    let start = StatusStart { at: WallTime(registered_at), or_earlier: flags & 512 == 512 };
    let status_since = (flags & 256 == 0).then_some(start);
    InstanceView { status_since, ..InstanceView::until(instance.into(), ClusterTime(deadline)) }
}

fn moment(now: u64, wall: u64, ahead: u64) -> Moment {
    let wall_clock = WallClock::new(ClusterTime(now), WallTime(wall));
    Moment { epoch: Epoch(1), wall_clock, cluster_time: ClusterTime(now + ahead) }
}

/// Realistic times, and any others.
fn any_wall() -> impl Strategy<Value = u64> {
    prop_oneof![1_600_000_000_000..1_900_000_000_000u64, any::<u64>()]
}

proptest! {
    #[test]
    fn service_objects_equal_their_serialized_type(
        body in any_body(),
        reported in any_metadata(),
        (lease, revision, created) in any::<(u64, u64, u64)>(),
        (registered_at, wall) in (any_wall(), any_wall()),
        (deadline, now, ahead) in (0..200_000_000u64, 0..200_000_000u64, 0..100_000u64),
        flags in 0..1_024u64,
        status in select(Status::ALL),
    ) {
        if let Some(registration) = registration(body) {
            let view = view(&registration, reported, [lease, revision, created, registered_at, deadline, flags], status);
            let (renderer, moment) = (Renderer::default(), moment(now, wall, ahead));
            let expected = service_object(&view, moment);
            let text = written(&renderer, &view, moment);
            prop_assert_eq!(&text, &serde_json::to_string(&expected).unwrap());
            prop_assert_eq!(&text, &written(&renderer, &view, moment), "from the cache");
            prop_assert_eq!(read::<api::Instance>(text.as_bytes()).1, expected);
        }
    }

    #[test]
    fn heartbeat_response_equals_its_serialized_type(
        id in r#"[a-c"\\é]{1,20}"#,
        (lease, ttl_ms) in any::<(u64, u32)>(),
        now in any_wall(),
    ) {
        let interval_ms = heartbeat_interval_ms(ttl_ms);
        let renewed = HeartbeatOutcome { lease: LeaseId(lease), ttl_ms, revision: Revision(1) };
        let text = heartbeat_response(&InstanceId::parse(&id).unwrap(), &renewed, WallTime(now));
        let expected = api::HeartbeatResponse {
            service_id: id,
            heartbeat_updated: true,
            next_heartbeat_due: rfc3339(WallTime(now.saturating_add(interval_ms.into()))),
            next_heartbeat_in_ms: interval_ms,
            lease: api::RenewedLease { id: lease, ttl_ms },
        };
        prop_assert_eq!(String::from_utf8(text).unwrap(), serde_json::to_string(&expected).unwrap());
    }

    #[test]
    fn responses_equal_their_serialized_types(
        bodies in vec(any_body(), 0..4),
        total in any::<u64>(),
        revision in any::<u64>(),
        micros in 0..10_000_000u64,
        next in option::of("[0-9a-f]{1,20}"),
    ) {
        let (renderer, moment) = (Renderer::default(), moment(6_000, 1_700_000_001_000, 500));
        let registrations: Vec<_> = bodies.into_iter().filter_map(registration).collect();
        let view = |(n, registration)| {
            view(registration, Map::new(), [n as u64; 6], Status::Active)
        };
        let found: Vec<_> = registrations.iter().enumerate().map(view).collect();

        if let Some(view) = found.first() {
            let registered = Registered {
                created: true,
                lease: view.instance.lease,
                revision: view.instance.revision,
                created_revision: view.instance.created_revision,
                registered_at: view.instance.registered_at,
                deadline: view.deadline,
            };
            let ttl_ms = view.instance.registration.ttl_ms();
            let expected = api::build!(api::Registered {
                success: true,
                registration_id: view.instance.id().to_owned(),
                service: service_object(view, moment),
                lease: api::LeaseGrant {
                    id: registered.lease.0,
                    ttl_ms,
                    heartbeat_interval_ms: heartbeat_interval_ms(ttl_ms),
                },
                revision: registered.revision.0,
            });
            let text = renderer.at(moment).registration_response(view, &registered);
            let (text, answer) = read::<api::Registered>(&text);
            prop_assert_eq!(text, serde_json::to_string(&expected).unwrap());
            prop_assert_eq!(answer, expected);
        }

        let score = |n: u32| Score { total: n * 123_456, suspect: false, capability: n, health: 500, proximity: 200, trust: 1_000 };
        let scores: Vec<_> = if total % 2 == 0 { (0..4).map(score).collect() } else { Vec::new() };
        let (mut text, shown) = renderer.at(moment).found(&found, &scores, usize::MAX);
        prop_assert_eq!(shown, found.len());
        let services = found.iter().enumerate().map(|(n, view)| {
            let rank = scores.get(n).map(|score| api::RankInfo {
                score: f64::from(score.total) / 1e6,
                capability: f64::from(score.capability) / 1e3,
                health: 0.5,
                proximity: 0.2,
                trust: 1.0,
            });
            let mut service = service_object(view, moment);
            service.rank = rank;
            service
        }).collect();
        let page = Page { found, total, revision: Revision(revision), ..Page::default() };
        let others = OtherClusters::default();
        finish_discovery(&mut text, &page, others, std::time::Duration::from_micros(micros), next.as_deref());
        let expected = api::build!(api::InstancePage {
            services,
            total_count: total,
            search_time_ms: micros as f64 / 1_000.0,
            federated_results: false,
            local_count: total,
            federated_count: 0,
            federated_sources: None,
            revision,
            next_cursor: next,
        });
        let (text, answer) = read::<api::InstancePage>(&text);
        prop_assert_eq!(text, serde_json::to_string(&expected).unwrap());
        prop_assert_eq!(answer, expected);
    }
}

fn view_of(body: Value) -> InstanceView {
    view(&registration(body).unwrap(), Map::new(), [7, 7, 7, 1_700_000_000_000, 35_000, 0], Status::Active)
}

fn now() -> Moment {
    moment(6_000, 1_700_000_001_000, 500)
}

fn object(view: &InstanceView, moment: Moment) -> Value {
    serde_json::from_str(&written(&Renderer::default(), view, moment)).unwrap()
}

#[test]
fn registrations_are_returned_unchanged() {
    let body = json!({
        "id": "web-1", "name": "web", "type": "tool", "version": "1.2.3", "tags": ["b", "a"], "url": "http://a:1",
        "protocol": "grpc",
        "endpoints": [{"path": "/x", "method": "POST", "input_schema": {"z": 1, "a": [2]}, "auth_required": false}],
        "auth": {"type": "jwt", "auth_endpoint": "/login"}, "owner": "o", "visibility": "internal",
        "capabilities": ["plain", {"capability_name": "rich", "performance_metrics": {"p99_ms": 1.5}}],
        "consumed_events": ["c"], "produced_events": ["p"],
        "metadata": {"a": "text", "b": 1, "c": null, "d": {"e": [true]}, "f": "{\"not\": \"an object\"}"},
        "locality": {"region": "eu"}, "weight": 0, "ttl_ms": 5000, "reap_after_ms": 9, "signature": "s",
        "public_key": "k"
    });
    let object = object(&view_of(body.clone()), now());
    for (member, value) in body.as_object().unwrap() {
        assert_eq!(&object[member], value, "{member}");
    }
    assert_eq!(object["lease"], json!({"id": 7, "ttl_ms": 5000, "expires_in_ms": 28_500}));
    assert_eq!(object["status"], "active");
    assert_eq!(object["registered_at"], "2023-11-14T22:13:20.000Z");
}

#[test]
fn defaults_are_shown() {
    let object = object(&view_of(json!({"id": "i", "name": "n", "url": "wss://a"})), now());
    for (member, value) in [("type", "service"), ("protocol", "ws"), ("visibility", "internal")] {
        assert_eq!(object[member], value, "{member}");
    }
    assert_eq!((&object["weight"], &object["ttl_ms"]), (&json!(1), &json!(30_000)));
    // Renewed at 5,000 of cluster time, one second before the registry's last entry.
    assert_eq!(object["heartbeat"], "2023-11-14T22:13:20.000Z");
}

#[test]
fn empty_and_absent_members_are_equal() {
    let absent = view_of(json!({"id": "i", "name": "n", "url": "http://a"}));
    let empty = view_of(json!({
        "id": "i", "name": "n", "url": "http://a", "endpoints": [], "locality": {}, "tags": [], "metadata": {},
        "type": "service", "weight": 1, "ttl_ms": 30_000, "version": null
    }));
    assert_eq!(absent.instance, empty.instance);
}

#[test]
fn expired_leases_have_no_time_left() {
    let late = moment(6_000, 0, 93_000);
    let object = object(&view_of(json!({"id": "i", "name": "n", "url": "http://a"})), late);
    assert_eq!(object["lease"]["expires_in_ms"], 0);
}

#[test]
fn cache_distinguishes_revisions_and_epochs() {
    let (renderer, view) = (Renderer::default(), view_of(json!({"id": "i", "name": "n", "url": "http://a"})));
    let changed = Instance {
        revision: Revision(8),
        rare: RareFields::new(Some(Metadata::new([("a", MetadataValue::Text("b"))])), Vec::new(), None),
        ..Instance::clone(&view.instance)
    };
    let changed = InstanceView { instance: changed.into(), ..view.clone() };
    let elsewhere = InstanceView {
        instance: view_of(json!({"id": "j", "name": "n", "url": "http://a"})).instance,
        ..view.clone()
    };
    let restored = Moment { epoch: Epoch(2), ..now() };
    let all = [(&view, now()), (&changed, now()), (&elsewhere, restored), (&view, now())];
    // The later rounds read from the cache.
    for (view, moment) in all.into_iter().cycle().take(3 * all.len()) {
        let expected = serde_json::to_string(&service_object(view, moment)).unwrap();
        assert_eq!(written(&renderer, view, moment), expected);
    }
}

/// A snapshot that is sent in parts is written several times, and cut by the number of bytes.
#[test]
fn text_of_a_view_does_not_depend_on_the_view_that_filled_the_cache() {
    let (renderer, exact) = (Renderer::default(), view_of(json!({"id": "i", "name": "n", "url": "http://a"})));
    let status_since = Some(StatusStart { at: WallTime(1_700_000_000_500), or_earlier: true });
    let vague = InstanceView { status_since, ..exact.clone() };
    for view in [&exact, &exact, &vague, &vague, &exact] {
        assert_eq!(written(&renderer, view, now()), serde_json::to_string(&service_object(view, now())).unwrap());
    }
}

#[test]
fn p11_page_ends_before_it_is_too_large() {
    let (renderer, view) = (Renderer::default(), view_of(json!({"id": "i", "name": "n", "url": "http://a"})));
    let one = written(&renderer, &view, now()).len();
    let found = vec![view; 4];
    let shown = |bytes_max| renderer.at(now()).found(&found, &[], bytes_max).1;
    let rest = "{\"services\":[".len();
    assert_eq!(shown(0), 1, "so that the next page makes progress");
    assert_eq!(shown(rest + one), 1);
    assert_eq!(shown(rest + 2 * one + 1), 2);
    assert_eq!(shown(usize::MAX), 4);
}

#[test]
fn named_checks_and_the_author_of_an_order_explain_the_status() {
    let check = |id: &str, state, output: &str| {
        let (id, source) = (id.into(), CheckSource::Nodes { spec: "{}".to_owned().into() });
        let definition = CheckDefinition { id, name: "n".into(), notes: "".into(), source, remove_after_ms: None };
        Check::new(definition.into(), state, output, WallTime(0))
    };
    let rare = RareFields::default().with_health(Health {
        orders: Orders::default().with(OrderTerms::OF_CLIENT, Some(Order { reason: None, since: WallTime(0) })),
        checks: Checks::new(
            None,
            vec![check("open", CheckState::Unchecked, "")],
            vec![check("disk", CheckState::Warning, "\"91%\"")],
        ),
        machine: Some("10.0.0.5".into()),
        ..Health::default()
    });
    let (id, name) = (InstanceId::parse("a").unwrap(), ServiceName::parse("web").unwrap());
    let plain = view(&Registration::new(id, name, "http://a", 1_000), Map::new(), [0; 6], Status::Active);
    let mut text = br#"{"id":"a""#.to_vec();
    super::write_status_parts(
        &mut super::JsonWriter(&mut text),
        &Instance { rare, ..Instance::clone(&plain.instance) },
        None,
    );
    text.push(b'}');
    let since = "1970-01-01T00:00:00.000Z";
    let expected = serde_json::json!({
        "id": "a",
        "reported_status": "active",
        "operator": {"maintenance": {"by": "client", "since": since}},
        "health": {"verdict": "error", "since": since},
        "checks": [
            {"id": "open", "name": "n", "state": "unchecked", "output": "", "since": since},
            {"id": "disk", "name": "n", "state": "warning", "output": "\"91%\"", "machine": "10.0.0.5", "since": since},
        ],
    });
    assert_eq!(read::<Value>(&text).1, expected);
}
