//! Each response of the native API keeps all its members on the way through its type.

use std::collections::BTreeSet;

use axum::{Json, Router};
use reqwest::Method;
use rollcall_server::Settings;
use rollcall_signature::SigningKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use utoipa::ToSchema;

use crate::auth::start_with_auth;
use crate::consul::Machine;
use crate::events::Events;
use crate::node::{Node, answer, reserve_address, until};
use crate::socket::Socket;
use crate::sources::until_has;
use crate::{federation, openapi, signatures};

/// Sends requests, and remembers their operations.
struct Api {
    document: Value,
    node: Node,
    token: Option<String>,
    covered: BTreeSet<String>,
}

impl Api {
    fn keeps<T: DeserializeOwned + Serialize + ToSchema>(&self, body: &Value) {
        let name = T::name();
        assert_eq!(json!(T::schema()), self.document["components"]["schemas"][&*name], "the schema {name}");
        let parsed: T = serde_json::from_str(&body.to_string()).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(json!(parsed), *body, "{name} changes the response");
    }

    fn round_trip(&self, schema: &str, body: &Value) {
        macro_rules! find_among {
            ($($($type:ident)::+),+) => {$(
                if <rollcall_api::$($type)::+ as ToSchema>::name() == schema {
                    return self.keeps::<rollcall_api::$($type)::+>(body);
                }
            )+};
        }
        find_among! {
            AccessTokens, AlertTargetsResponse, AuthEnded, CreatedTenant, RemovedTenant,
            BindingChange, BindingRuleList, CallerRights, ChangeMinutesResponse,
            CheckHistory, ChecksSetting, Cluster, ConnectionsResponse, CreatedJoinToken, DeregisterResponse,
            DeregistrationsResponse, DigestResponse, Dismissed, DownServices, FilterOrderOutcome,
            FederationKeyResponse, FederationResponse,
            FinishUpgradeResponse, GroupsResponse, HeartbeatResponse, HeartbeatsResponse, History, Instance,
            InstancePage, InstanceSnapshot, InstanceUpdate, IssuedToken, IssuerList, JoinTokensResponse, OrderList,
            OrderOutcome, OwnerKeyInfo, OwnerKeysResponse, PeerInfo, PickedInstance, Problem, ProtectionResponse,
            QuotaResponse, RankingResponse, Reached, RefusedRegistrations, Registered,
            RemoveAlertTargetResponse, RemoveOwnerKeyResponse,
            RemovePeerResponse, RevokeJoinTokenResponse, RevokeTokenResponse, ServiceSignatureResponse,
            SetAlertTargetResponse, SignaturesResponse, SocketMessage, TenantAccess, TenantsResponse,
            TenantsTrouble, TestAlertResponse, TrustInfo, TrustsResponse, node_name::NamedChange, watch::Bookmark
        }
        panic!("the list lacks the type of the schema {schema}");
    }

    /// `line` is a method and a path. The request must succeed.
    async fn send(&mut self, line: &str, body: Value) -> Value {
        let (method, target) = line.split_once(' ').expect("a method and a path");
        let mut request = self.node.request(method.parse::<Method>().expect("a method"), target);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let answer = answer(if body.is_null() { request } else { request.json(&body) }).await;
        assert!(answer.status < 300, "{line}: {answer:?}");
        let path: Vec<_> = target.split('?').next().expect("a path").split('/').collect();
        let fits = |template: &&String| {
            template.split('/').count() == path.len()
                && template.split('/').zip(&path).all(|(wanted, given)| wanted == *given || wanted.starts_with('{'))
        };
        let paths = self.document["paths"].as_object().expect("paths");
        let template = paths.keys().filter(fits).min_by_key(|it| it.matches('{').count()).expect(line);
        let operation = &paths[template][method.to_lowercase()];
        let schema = &operation["responses"][answer.status.to_string()]["content"]["application/json"]["schema"];
        self.round_trip(schema["$ref"].as_str().and_then(|it| it.rsplit('/').next()).expect(line), &answer.body);
        self.covered.insert(operation["operationId"].to_string());
        answer.body
    }

    async fn ask(&mut self, line: &str) -> Value {
        self.send(line, Value::Null).await
    }

    fn uncovered(&self) -> Vec<String> {
        fn members(value: &Value) -> &serde_json::Map<String, Value> {
            value.as_object().expect("an object")
        }
        let is_json = |(status, response): (&String, &Value)| {
            status.starts_with('2') && response["content"]["application/json"].is_object()
        };
        let native = members(&self.document["paths"]).iter().filter(|(path, _)| path.starts_with("/api/"));
        let operations = native.flat_map(|(_, item)| members(item).values());
        let with_json = operations.filter(|operation| members(&operation["responses"]).iter().any(is_json));
        with_json
            .map(|operation| operation["operationId"].to_string())
            .filter(|id| !self.covered.contains(id))
            .collect()
    }
}

/// Answers each request with the card of an agent.
pub(crate) async fn serve_card() -> (String, AbortOnDropHandle<std::io::Result<()>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let skills = json!([{"id": "sum", "name": "sum", "description": "Adds numbers", "tags": []}]);
    let card = json!({"name": "adder", "description": "Adds", "version": "1.0.0", "url": url, "skills": skills});
    let router = Router::new().fallback(move || std::future::ready(Json(card.clone())));
    (url, AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, router).into_future())))
}

#[tokio::test]
async fn every_response_keeps_its_members_in_its_type() {
    let (url, _serving) = serve_card().await;
    let allow = Some(vec!["127.0.0.1/32".parse().expect("a network")]);
    let node = Node::start_with(Settings { check_allow: allow.clone(), alert_allow: allow, ..Node::founder() }).await;
    let mut api = Api { document: openapi::document(), node, token: None, covered: BTreeSet::new() };
    let leases = register(&mut api, &url).await;
    read(&mut api).await;
    watch(&api).await;
    federate(&mut api).await;
    change_settings(&mut api, &url).await;
    api.ask("DELETE /api/services/rich").await;
    api.send("POST /api/deregistrations", json!({"leases": leases})).await;
    api.ask("GET /api/changes").await;
    change_members(&mut api).await;
    let (node, admin) = start_with_auth().await;
    (api.node, api.token) = (node, Some(admin));
    manage_access(&mut api).await;
    assert_eq!(api.uncovered(), [""; 0], "this test must call each operation");
}

/// Returns some leases.
async fn register(api: &mut Api, url: &str) -> Value {
    let rich = json!({
        "id": "rich", "name": "ocr", "type": "agent", "version": "1.2.3", "tags": ["a"], "url": url, "owner": "o",
        "endpoints": [{"path": "/x", "method": "POST", "rate_limit": {"rps": 5}}], "auth": {"type": "api_key"},
        "capabilities": ["scan", {"capability_name": "read", "description": "Reads invoices"}], "visibility": "public",
        "consumed_events": ["c"], "produced_events": ["p"], "metadata": {"load": 0.5}, "weight": 5, "ttl_ms": 600_000,
        "locality": {"region": "eu", "zone": "eu-1", "latitude": 1.5, "longitude": 2.5}, "reap_after_ms": 1_000,
        "health_check": {"path": "/", "interval_ms": 1_000}, "checks": [{"path": "/health", "interval_ms": 1_000}],
    });
    let lease = api.send("POST /api/services/register", rich).await["lease"]["id"].take();
    let followed = api.send("POST /api/sources", json!({"id": "adder", "a2a": url})).await;
    let unusable = api.send("POST /a2a/agents", json!({"name": "unusable", "url": "http://0.0.0.0:9"})).await;
    assert!(unusable["warning"].is_string(), "{unusable}");
    api.send("POST /a2a/agents", json!({"card_url": format!("{url}/other.json")})).await;
    let owned = json!({"id": "signed", "name": "signed", "url": url, "owner": "ann", "ttl_ms": 600_000});
    let signed = api.send("POST /api/services/register", signatures::signed(owned, &SigningKey::generate())).await;
    api.ask("GET /api/services/signed/signature").await;

    let machine = Machine::new(&api.node, 2);
    machine.register(json!({"Name": "web", "Port": 80, "Check": {"TTL": "10m"}})).await;
    assert_eq!(machine.send("/agent/check/register", &json!({"Name": "disk", "TTL": "10m"})).await.status, 200);
    assert_eq!(machine.put("/agent/maintenance?enable=true&reason=disk").await.status, 200);
    for order in ["maintenance", "drain"] {
        api.send(&format!("PUT /api/services/rich/{order}"), json!({"reason": "a new disk"})).await;
        assert_eq!(api.ask("GET /api/orders").await["orders"][1]["operator"]["maintenance"]["by"], "machine");
        api.send(&format!("DELETE /api/services/rich/{order}"), json!({"reason": "done"})).await;
        let filter = json!({"host": "127.0.0.2", "name": "web", "reason": "a new disk", "force": true});
        api.send(&format!("PUT /api/orders/{order}"), filter.clone()).await;
        api.ask("GET /api/orders").await;
        api.send(&format!("DELETE /api/orders/{order}"), filter).await;
    }
    api.node.register(json!({"id": "last", "name": "last", "url": "http://a"})).await;
    api.send("POST /api/services/last/heartbeat", json!({"status": "error"})).await;
    assert_eq!(api.ask("GET /api/down?name=last").await["services"][0]["cause"], "report");
    assert_eq!(api.ask("GET /api/tenants/trouble").await["tenants"][0]["down"][0]["name"], "last");
    api.ask("DELETE /api/down/last").await;
    api.ask("DELETE /api/services/last").await;
    api.ask("POST /api/services/rich/heartbeat").await;
    let leases = json!([lease, followed["lease"]["id"], signed["lease"]["id"], 9_999]);
    api.send("POST /api/heartbeats", json!({"leases": leases})).await;
    until_has(&api.node, "rich", "/status", "active").await;
    until_has(&api.node, "rich", "/check/latest/result", "healthy").await;
    leases
}

async fn read(api: &mut Api) {
    for instance in api.ask("GET /api/services").await["services"].as_array().expect("instances") {
        api.ask(&format!("GET /api/services/{}", instance["id"].as_str().expect("an id"))).await;
    }
    for path in [
        "services?limit=1&sort=rank&explain=true",
        "services?task=read+invoices",
        "services/pick?name=ocr&strategy=least_loaded",
        "services/pick?task=read+invoices",
        "services/rich/checks",
        "services/rich/checks/health",
        "groups?limit=1",
        "changes?limit=1",
        "changes/minutes",
        "tenants",
    ] {
        api.ask(&format!("GET /api/{path}")).await;
    }
    api.round_trip("Problem", &api.node.register(json!({"weight": -1})).await.body);
}

async fn watch(api: &Api) {
    let mut events = Events::watch(&api.node, "?name=web").await;
    for schema in ["Snapshot", "Reached"] {
        api.round_trip(schema, &events.next().await.expect("an event").data);
    }
    let mut socket = Socket::open(&api.node).await;
    socket.send_json(json!({"type": "subscribe", "filters": [{"name": "web"}], "request_id": "r"})).await;
    for _ in ["subscribed", "snapshot", "synced"] {
        api.round_trip("WsResponse", &socket.receive().await.expect("a message"));
    }
    assert_eq!(Machine::new(&api.node, 2).put("/agent/check/fail/disk?note=full").await.status, 200);
    api.round_trip("WsResponse", &socket.receive().await.expect("a message"));
    let mut missing = BTreeSet::from(["Bookmark", "ServiceUpdate"]);
    while !missing.is_empty() {
        let event = events.next().await.expect("an event");
        let schema = if event.event == "bookmark" { "Bookmark" } else { "ServiceUpdate" };
        api.round_trip(schema, &event.data);
        missing.remove(schema);
    }
}

async fn federate(api: &mut Api) {
    let west = Node::start().await;
    west.register(federation::web("far", "public")).await;
    api.ask("POST /api/federation/key").await;
    federation::add_peer(&west, "east", &api.node, json!({})).await;
    let peer = json!({"name": "west", "public_key": federation::key(&west).await, "urls": [west.base]});
    api.send("POST /api/federation/peers", peer).await;
    until("the copy arrives", async || api.node.get("/api/services/far?federated=copy").await.status == 200).await;
    for line in [
        "GET /api/services/far?federated=copy",
        "GET /api/services?federated=live",
        "GET /api/services/pick?name=web&federated=live",
        "GET /api/federation",
        "POST /api/federation/peers/west/pause",
        "POST /api/federation/peers/west/resume",
        "DELETE /api/federation/peers/west",
    ] {
        api.ask(line).await;
    }
}

async fn change_settings(api: &mut Api, url: &str) {
    api.send("POST /api/tenants", json!({"name": "shop", "mode": "open"})).await;
    api.ask("DELETE /api/tenants?name=shop").await;
    api.ask("DELETE /api/cluster/auth").await;
    let settings = [
        ("trust/o", json!({"trust": 7.5})),
        ("ranking", json!({"weights": {"health": 0.5}})),
        ("quota", json!({"registrations": 100, "watchers": 100})),
        ("access", json!({"mode": "strict"})),
        ("checks", json!({"scope": "none", "interval_ms": 5_000})),
        ("alerts/hook", json!({"url": url})),
        ("protection", json!({"share": 0.5})),
        ("signatures", json!({"mode": "accepted"})),
        ("owner-keys/p", json!({"public_key": federation::key(&api.node).await})),
    ];
    for (path, value) in &settings {
        api.send(&format!("PUT /api/{path}"), value.clone()).await;
    }
    api.ask("POST /api/alerts/hook/test").await;
    api.ask("POST /api/protection/release").await;
    for (path, _) in settings {
        api.ask(&format!("GET /api/{}", path.split('/').next().expect("a segment"))).await;
        api.ask(&format!("DELETE /api/{path}")).await;
    }
}

async fn change_members(api: &mut Api) {
    let directories = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let second = Node::spawn(directories[0].path(), Settings::default()).await;
    let third = Node::spawn(directories[1].path(), Settings::default()).await;
    let token = api.send("POST /api/cluster/tokens", json!({"uses": 2})).await;
    api.ask("GET /api/cluster/tokens").await;
    api.ask(&format!("DELETE /api/cluster/tokens/{}", token["id"].as_str().expect("an id"))).await;
    api.ask("POST /api/cluster/upgrade").await;
    let learner = json!({"peer_address": second.peer_address, "role": "learner"});
    let member = format!("/api/cluster/members/{}", change(api, "/api/cluster/members", learner).await["node_id"]);
    change(api, &format!("{member}/address"), json!({"peer_address": second.peer_address})).await;
    change(api, &format!("{member}/promote"), json!({})).await;
    api.send(&format!("POST {member}/replace?dry_run=true"), json!({"peer_address": third.peer_address})).await;
    api.ask("POST /api/cluster/leader?dry_run=true").await;
    change(api, &format!("{member}/demote"), json!({})).await;
    api.ask("GET /api/cluster/connections").await;
    api.ask("GET /api/cluster/digest").await;
    api.ask("GET /api/cluster/refused-registrations").await;
    second.stop().await.expect("a clean stop");
    let has_error = async || api.node.get("/api/cluster/status").await.body["members"][1]["last_error"].is_object();
    until("the leader misses the learner", has_error).await;
    api.ask("GET /api/cluster/status").await;
    api.ask(&format!("DELETE {member}")).await;
}

/// Changes the members as soon as the cluster allows it.
async fn change(api: &mut Api, path: &str, body: Value) -> Value {
    until(path, async || api.node.post(&format!("{path}?dry_run=true"), &body).await.status == 200).await;
    api.send(&format!("POST {path}"), body).await
}

async fn manage_access(api: &mut Api) {
    let (closed, _reserved) = reserve_address();
    api.send("PUT /api/issuers/ci", json!({"url": format!("https://{closed}")})).await;
    let rule = json!({"issuer": "ci", "audience": "rollcall", "tenant": "default", "role": "agent", "services": ["a*"],
        "match": {"sub": "ci"}});
    api.send("PUT /api/binding-rules/ci", rule).await;
    for list in ["binding-rules", "issuers"] {
        api.ask(&format!("GET /api/{list}")).await;
        api.ask(&format!("DELETE /api/{list}/ci")).await;
    }
    api.send("POST /api/services/register", federation::web("own", "public")).await;
    api.ask("GET /api/changes").await;
    let scoped = json!({
        "role": "agent", "tenant": "default", "services": ["a-"], "exact_services": ["b"], "capabilities": ["c*"],
        "ttl_ms": 600_000, "description": "for tests",
    });
    for terms in [scoped, json!({"role": "operator", "tenant": "*", "verbs": ["read", "backup"]})] {
        api.keeps::<rollcall_api::TokenRequest>(&terms);
        let created = api.send("POST /api/tokens", terms).await;
        let admin = api.token.replace(created["token"].as_str().expect("a secret").to_owned());
        api.ask("GET /api/whoami").await;
        api.token = admin;
        let path = format!("/api/tokens/{}", created["id"].as_str().expect("an id"));
        api.ask(&format!("POST {path}/rotate")).await;
        api.ask(&format!("DELETE {path}")).await;
    }
    api.ask("GET /api/tokens").await;
}
