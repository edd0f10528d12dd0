//! Teams that share a tenant: each protocol that writes, with each case, in both access modes.

mod cases;
mod writers;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use axum::Json;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use self::cases::CASES;
use self::writers::{Instance, Operation, READ_ONLY, WRITERS, Writer};
use crate::auth::{ask, make_token, start_with_auth_and};
use crate::node::{Node, answer};

const JWT_SECRET: &str = "a secret of this test, long enough";

#[tokio::test]
async fn each_protocol_that_writes_keeps_teams_apart() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let serving = axum::serve(listener, axum::Router::new().fallback(describe_agent)).into_future();
    let _serving = AbortOnDropHandle::new(tokio::spawn(serving));
    let (node, admin) = start_with_auth_and(Settings {
        jwt_secret: Some(JWT_SECRET.to_owned().into()),
        check_allow: Some(vec!["127.0.0.1/32".parse().expect("a network")]),
        ..Settings::default()
    })
    .await;
    let (node, admin, results) = (&node, admin.as_str(), &RefCell::default());

    join_all(WRITERS.iter().enumerate().map(|(row, writer)| async move {
        for (case, _, run) in CASES.iter().filter(|(_, only, _)| only.is_none_or(|only| only == writer.protocol)) {
            for (mode, is_strict) in [("open", false), ("strict", true)] {
                let tenant = format!("{row}-{}-{case}-{mode}", writer.protocol);
                let trial = Trial { node, admin, port, writer, tenant, is_strict, results };
                let tenant = json!({"name": trial.tenant, "mode": mode});
                trial.ask(admin, "POST /api/tenants", "", tenant, Expected::Accepted).await;
                run(&trial).await;
            }
        }
    }))
    .await;

    let Results { mut faults, routes } = results.take();
    let operations = writing_operations(node, admin).await;
    assert!(operations.len() > WRITERS.len(), "only these operations write: {operations:?}");
    let untried = operations.iter().filter(|aliases| !aliases.iter().any(|route| routes.contains(route)));
    faults.extend(untried.map(|aliases| format!("{aliases:?} writes, but has no row in writers.rs")));
    // The API's document lacks protocols with a port of their own.
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/protocols")).expect("the sources") {
        let path = entry.expect("an entry").path();
        let mut known = WRITERS.iter().map(|writer| &writer.protocol).chain(READ_ONLY);
        if !path.ends_with("mod.rs") && !known.any(|protocol| path.ends_with(protocol)) {
            faults.push(format!("{} has no row in writers.rs", path.display()));
        }
    }
    faults.sort();
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

/// The operations that the node allows an agent and refuses a reader, each with all its routes.
async fn writing_operations(node: &Node, admin: &str) -> Vec<Vec<String>> {
    let token = async |role: &str| make_token(node, admin, json!({"role": role, "tenant": "default"})).await;
    let (reader, agent) = (token("reader").await, token("agent").await);
    let document = node.get("/openapi.json").await.body;
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for (template, item) in document["paths"].as_object().expect("paths") {
        let path = template.replace("{tenant}", "default").replace(['{', '}'], "");
        for (method, operation) in item.as_object().expect("operations").iter().filter(|(name, _)| *name != "get") {
            let method: Method = method.to_uppercase().parse().expect("a method");
            let status = async |token: &str| ask(node, token, method.clone(), &path).await.status;
            if status(&reader).await == 403 && !matches!(status(&agent).await, 403 | 501) {
                let key = format!("{method} {} {}", operation["tags"], operation["summary"]);
                found.entry(key).or_default().push(format!("{method} {template}"));
            }
        }
    }
    found.into_values().collect()
}

/// Serves MCP and a card below `/NAME/CAPABILITY`, for registrations by address.
async fn describe_agent(uri: Uri, headers: HeaderMap, body: String) -> Response {
    let mut segments = uri.path().split('/').skip(1);
    let (name, capability) = (segments.next(), segments.next().filter(|capability| *capability != "-"));
    if uri.path().ends_with("/card.json") {
        let tags = Vec::from_iter(segments.filter(|segment| segment.starts_with("vip:")));
        let id = capability.or(name.filter(|_| !tags.is_empty()));
        let skill = id.map(|id| json!({"id": id, "tags": tags}));
        let url = format!("http://{}/rpc", headers["host"].to_str().expect("a text"));
        return Json(json!({"name": name, "url": url, "skills": skill.as_slice()})).into_response();
    }
    let request: Value = serde_json::from_str(&body).unwrap_or_default();
    let tool = capability.map(|name| json!({"name": name, "inputSchema": {"type": "object"}}));
    let result = match request["method"].as_str() {
        Some("initialize") => json!({"protocolVersion": "2025-06-18", "capabilities": {"tools": {}},
            "serverInfo": {"name": name, "version": "1"}}),
        Some("tools/list") => json!({"tools": tool.as_slice()}),
        _ => return StatusCode::ACCEPTED.into_response(),
    };
    Json(json!({"jsonrpc": "2.0", "id": request["id"], "result": result})).into_response()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Accepted,
    /// 403, and no instance changes.
    Refused,
}

impl Expected {
    fn refused_if(is_refused: bool) -> Self {
        if is_refused { Self::Refused } else { Self::Accepted }
    }
}

#[derive(Default)]
struct Results {
    /// The test goes on after a fault, to show in which protocols a rule is broken.
    faults: Vec<String>,
    /// The routes that the cases have tried.
    routes: BTreeSet<String>,
}

/// One case with one protocol, in a tenant of its own.
struct Trial<'t> {
    node: &'t Node,
    admin: &'t str,
    port: u16,
    writer: &'t Writer,
    tenant: String,
    is_strict: bool,
    results: &'t RefCell<Results>,
}

impl Trial<'_> {
    fn check(&self, holds: bool, fault: impl Display) {
        if !holds {
            self.results.borrow_mut().faults.push(format!("{}: {fault}", self.tenant));
        }
    }

    /// A token of the tenant, by default an agent's.
    async fn token(&self, mut properties: Value) -> String {
        properties["tenant"] = json!(self.tenant);
        properties.as_object_mut().expect("an object").entry("role").or_insert(json!("agent"));
        make_token(self.node, self.admin, properties).await
    }

    /// An agent's token for exactly this service.
    async fn team(&self, service: &str) -> String {
        self.token(json!({"exact_services": [service]})).await
    }

    fn jwt(&self) -> String {
        let claims = json!({"exp": jsonwebtoken::get_current_timestamp() + 600, "sub": "ann", "role": "agent",
            "platform_tenant_id": self.tenant});
        let key = jsonwebtoken::EncodingKey::from_secret(JWT_SECRET.as_bytes()).expect("a secret");
        jsonwebtoken::encode(&jsonwebtoken::Header::default(), &claims, &key).expect("a token")
    }

    fn instance(&self, name: &str, number: u8) -> Instance {
        Instance { id: format!("{name}-{number}"), name: name.to_owned(), port: self.port, ..Instance::default() }
    }

    async fn instances(&self) -> Vec<Value> {
        let request = self.node.request(Method::GET, "/api/services?consistency=linearizable");
        let found = answer(request.bearer_auth(self.admin).header("x-tenant-id", &self.tenant)).await;
        found.body["services"].as_array().unwrap_or_else(|| panic!("{found:?}")).clone()
    }

    /// The members of each instance that only a client changes.
    async fn registry(&self) -> Vec<Value> {
        let members = ["id", "name", "url", "tags", "capabilities", "metadata", "operator"];
        let stable = |found: &Value| {
            let checks: Vec<_> = found["checks"].as_array().into_iter().flatten().map(|check| &check["id"]).collect();
            json!([members.map(|member| &found[member]), checks])
        };
        self.instances().await.iter().map(stable).collect()
    }

    /// The only instance of a service, with the id and lease that the node gave it.
    async fn registered(&self, new: &Instance) -> Instance {
        let found = self.instances().await.into_iter().find(|found| found["name"] == new.name).unwrap_or_default();
        self.check(found.is_object(), format_args!("{} is not registered", new.id));
        let id = found["id"].as_str().unwrap_or(&new.id).to_owned();
        Instance { id, lease: found["lease"]["id"].clone(), ..new.clone() }
    }

    async fn register(&self, token: &str, instance: &Instance, expected: Expected) {
        self.send(token, &self.writer.register, instance, expected).await;
    }

    async fn send(&self, token: &str, operation: &Operation, instance: &Instance, expected: Expected) {
        self.request(token, operation.route, instance, (operation.body)(instance), expected).await;
    }

    /// A request whose path has no other parameter than an id.
    async fn ask(&self, token: &str, route: &str, id: &str, body: Value, expected: Expected) -> Value {
        self.request(token, route, &Instance { id: id.to_owned(), ..Instance::default() }, body, expected).await
    }

    async fn request(&self, token: &str, route: &str, of: &Instance, body: Value, expected: Expected) -> Value {
        self.results.borrow_mut().routes.extend(route.split('?').next().map(str::to_owned));
        let (method, path) = route.split_once(' ').expect("a method and a path");
        let path = path
            .replace("{id}", &utf8_percent_encode(&of.id, NON_ALPHANUMERIC).to_string())
            .replace("{app}", &of.name.to_uppercase())
            .replace("{name}", &format!("localhost.rollcall%2F{}", of.name))
            .replace("{check}", "disk")
            .replace("{version}", "1");
        let request = self.node.request(method.parse().expect("a method"), &path);
        let request = request.bearer_auth(token).header("x-tenant-id", &self.tenant);
        let before = if expected == Expected::Refused { Some(self.registry().await) } else { None };
        let got = answer(if body.is_null() { request } else { request.json(&body) }).await;
        let holds = match before {
            Some(before) => got.status == 403 && self.registry().await == before,
            None => (200..300).contains(&got.status),
        };
        self.check(holds, format_args!("not {expected:?}: {method} {path} {body}: {} {}", got.status, got.body));
        got.body
    }
}
