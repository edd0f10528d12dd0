//! AI Catalog and ARD: the manifest, search, counts and lists.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{ask, make_token, start_with_auth_and};
use crate::node::{Answer, Node, answer};

const A2A_CARD: &str = "application/a2a-agent-card+json";
const MCP_CARD: &str = "application/mcp-server-card+json";
const SERVICE: &str = "application/vnd.rollcall.service+json";

fn settings() -> Settings {
    Settings { ard_publisher: Some("Agents.example.com".to_owned()), ..Node::founder() }
}

/// Four agents of different protocols.
async fn populated() -> Node {
    let node = Node::start_with(settings()).await;
    let examples = ["Translate this letter", "What does Brot mean?"];
    let hans = json!({
        "name": "Hans", "description": "Translates letters", "version": "1.2.0", "url": "http://hans",
        "skills": [{"id": "translate", "tags": ["language"], "examples": examples}],
    });
    assert_eq!(node.post("/a2a/agents?id=hans&visibility=public", &hans).await.status, 201);
    for body in [
        json!({
            "id": "lingua", "name": "lingua", "type": "tool", "url": "http://lingua/mcp", "visibility": "public",
            "tags": ["language", "fast"],
            "metadata": {"mcp.transport": "streamable-http", "description": "Translation of any text", "cores": 4},
        }),
        json!({"id": "http://scale", "name": "scale", "url": "http://scale", "capabilities": ["weighParcel"]}),
        json!({
            "id": "weather", "name": "weather", "url": "http://weather", "visibility": "public",
            "metadata": {"description": "Forecasts for a letter of credit"},
        }),
    ] {
        assert_eq!(node.register(body).await.status, 201);
    }
    node
}

fn members<'a>(list: &'a Value, member: &str) -> Vec<&'a str> {
    let list = list.as_array().unwrap_or_else(|| panic!("{list} is no list"));
    list.iter().map(|item| item[member].as_str().unwrap_or_else(|| panic!("{item} has no {member}"))).collect()
}

impl Node {
    async fn search(&self, query: Value) -> Answer {
        self.post("/ard/search", &json!({ "query": query })).await
    }

    /// The ids that a search finds.
    async fn found(&self, query: Value) -> Vec<String> {
        let found = self.search(query).await;
        assert_eq!(found.status, 200, "{found:?}");
        let results = found.body["results"].as_array().expect("results").clone();
        results.iter().map(|entry| entry["metadata"]["rollcall.id"].as_str().expect("an id").to_owned()).collect()
    }
}

#[tokio::test]
async fn manifest_leads_to_the_registry_and_lists_public_instances() {
    let node = populated().await;
    let manifest = node.get("/.well-known/ard.json").await;
    assert_eq!((manifest.status, manifest.header("content-type")), (200, "application/json"));
    assert_eq!(manifest.header("cache-control"), "no-cache");
    let former = node.get("/.well-known/ai-catalog.json").await;
    assert_eq!(former.header("content-type"), "application/ai-catalog+json");
    assert_eq!(
        (&manifest.body["specVersion"], &manifest.body["host"]),
        (&json!("1.0"), &json!({"displayName": "Rollcall"}))
    );
    let entries = &manifest.body["entries"];
    assert_eq!(
        members(entries, "identifier"),
        ["rollcall:registry", "rollcall:tools", "hans", "lingua", "weather"]
            .map(|name| format!("urn:air:agents.example.com:{name}"))
    );
    assert_eq!(entries[0]["type"], "application/ai-registry+json");
    assert_eq!(entries[0]["url"], format!("{}/ard/", node.base));
    assert_eq!(
        (&entries[1]["type"], &entries[1]["data"]["name"]),
        (&json!(MCP_CARD), &json!("com.example.agents/registry"))
    );
    let remote = json!([{"type": "streamable-http", "url": format!("{}/mcp", node.base)}]);
    assert_eq!((&entries[1]["data"]["remotes"], entries[1].get("url")), (&remote, None));

    let hans = &entries[2];
    assert_eq!(
        (&hans["displayName"], &hans["version"], &hans["type"]),
        (&json!("Hans"), &json!("1.2.0"), &json!(A2A_CARD))
    );
    assert_eq!(hans["representativeQueries"], json!(["Translate this letter", "What does Brot mean?"]));
    assert_eq!(hans["metadata"]["rollcall.status"], "active");
    let card = hans["url"].as_str().and_then(|url| url.strip_prefix(&node.base)).expect("a URL of this node");
    assert_eq!(node.get(card).await.body["name"], "Hans");
    let server = json!({
        "$schema": "https://static.modelcontextprotocol.io/schemas/v1/server-card.schema.json",
        "name": "com.example.agents/lingua", "version": "1.0.0", "description": "Translation of any text",
        "remotes": [{"type": "streamable-http", "url": "http://lingua/mcp"}],
    });
    assert_eq!((&entries[3]["data"], entries[3].get("url")), (&server, None));
    assert!(!manifest.body.to_string().contains("null"), "{}", manifest.body);
}

#[tokio::test]
async fn manifest_shows_instances_only_with_a_token() {
    let (node, admin) = start_with_auth_and(settings()).await;
    for (id, visibility) in [("pub", "public"), ("int", "internal")] {
        let body = json!({"id": id, "name": "web", "url": "http://a", "visibility": visibility});
        let request = node.request(Method::POST, "/api/services/register").bearer_auth(&admin);
        assert_eq!(answer(request.json(&body)).await.status, 201);
    }
    let path = "/.well-known/ard.json";
    assert_eq!(node.get(path).await.body["entries"].as_array().map(Vec::len), Some(2));
    let reader = make_token(&node, &admin, json!({"role": "reader", "tenant": "default"})).await;
    let shown = ask(&node, &reader, Method::GET, path).await;
    assert_eq!(members(&shown.body["entries"], "displayName")[2..], ["web"]);
    let elsewhere = ask(&node, &reader, Method::GET, "/ns/other/.well-known/ard.json").await;
    assert_eq!((elsewhere.status, &elsewhere.body["errorCode"]), (403, &json!("PERMISSION_DENIED")));
    let refused = ask(&node, "rctoken-0000000000000001-00", Method::GET, path).await;
    assert_eq!((refused.status, &refused.body["errorCode"]), (401, &json!("UNAUTHENTICATED")));
    let search = node.search(json!({"text": "web"})).await;
    assert_eq!((search.status, &search.body["errorCode"]), (401, &json!("UNAUTHENTICATED")));
}

#[tokio::test]
async fn urls_and_identifiers_name_the_tenant() {
    let node = Node::start_with(settings()).await;
    let register = node.request(Method::POST, "/api/services/register").header("X-Tenant-ID", "Team_a");
    let body = json!({"id": "a b", "name": "web", "url": "http://a", "visibility": "public"});
    assert_eq!(answer(register.json(&body)).await.status, 201);
    let manifest = node.get("/ns/Team_a/.well-known/ard.json").await.body;
    assert_eq!(manifest["entries"][0]["identifier"], "urn:air:team-a.agents.example.com:rollcall:registry");
    assert_eq!(manifest["entries"][0]["url"], format!("{}/ns/Team_a/ard/", node.base));
    let service = manifest["entries"][2]["url"].as_str().expect("a URL");
    assert_eq!(service, format!("{}/ns/Team_a/api/services/a%20b", node.base));
    assert_eq!(node.get(service.strip_prefix(&node.base).unwrap()).await.body["id"], "a b");
    assert_eq!(node.get("/.well-known/ard.json").await.body["entries"].as_array().map(Vec::len), Some(2));
}

#[tokio::test]
async fn search_finds_agents_by_what_they_can_do() {
    let node = populated().await;
    let found = node.search(json!({"text": "who can translate a letter into English?"})).await;
    let results = &found.body["results"];
    // `letter` and `translate` are rare here, and no agent knows `English`.
    let mut names = members(results, "displayName");
    // The others have one of the two words each.
    names[1..].sort_unstable();
    assert_eq!(names, ["Hans", "lingua", "weather"]);
    let scores: Vec<_> = results.as_array().unwrap().iter().map(|entry| entry["score"].as_u64().unwrap()).collect();
    assert!(scores.is_sorted_by(|a, b| a >= b) && (1..100).contains(&scores[0]), "{scores:?}");
    let hans = &results[0];
    assert_eq!(hans["metadata"]["rollcall.matched_skills"], "translate");
    assert_eq!(hans["metadata"]["rollcall.search"], "words; reason=no_model");
    assert_eq!(found.header("rollcall-search"), "words; reason=no_model");
    assert_eq!(hans["source"], format!("{}/ard/", node.base));
    assert_eq!((&hans["capabilities"], &hans["tags"]), (&json!(["translate"]), &json!(["language"])));
    assert_eq!((hans.get("representativeQueries"), &hans["metadata"]["rollcall.rank"]), (None, &json!(0.85)));
    assert!(hans["metadata"]["rollcall.expires_in_ms"].as_u64() > Some(0));
    assert_eq!(found.body.get("pageToken"), None);

    assert_eq!(node.found(json!({"text": "weigh parcels"})).await, ["http://scale"], "a compound word has parts");
    assert_eq!(node.found(json!({"text": "TRANSLATIONS"})).await, ["hans", "lingua"]);
    for nothing in ["", "find agents", "\"; drop table"] {
        assert_eq!(node.found(json!({"text": nothing})).await, [""; 0], "{nothing}");
    }
    for (filter, expected) in [
        (json!({"type": [A2A_CARD]}), vec!["hans"]),
        (json!({"type": [A2A_CARD, MCP_CARD]}), vec!["hans", "lingua"]),
        (json!({"tags": ["fast", "slow"]}), vec!["lingua"]),
        (json!({"tags": "language", "displayName": "Hans"}), vec!["hans"]),
        (json!({"capabilities": "translate"}), vec!["hans"]),
        (json!({"version": "1.2.0"}), vec!["hans"]),
        (json!({"publisher": "AGENTS.example.com"}), vec!["hans", "lingua"]),
        (json!({"identifier": "urn:air:agents.example.com:lingua"}), vec!["lingua"]),
        (json!({"metadata.cores": 4}), vec!["lingua"]),
        (json!({"metadata.mcp.transport": "streamable-http"}), vec!["lingua"]),
        (json!({"tags": []}), vec![]),
    ] {
        assert_eq!(node.found(json!({"text": "translate", "filter": filter})).await, expected, "{filter}");
    }
    let body = json!({"query": {"text": "translate"}, "federation": "referrals"});
    assert_eq!(node.post("/ard/search", &body).await.body["referrals"], json!([]));
}

#[tokio::test]
async fn pages_of_a_search_show_the_revision_of_the_first() {
    let node = Node::start_with(Settings { history_changes_max: Some(5), ..settings() }).await;
    for n in 0..5 {
        node.register(json!({"id": format!("a-{n}"), "name": "letters", "url": "http://a"})).await;
    }
    let page = async |size: u32, token: Value| {
        node.post("/ard/search", &json!({"query": {"text": "letter"}, "pageSize": size, "pageToken": token})).await
    };
    let first = page(2, Value::Null).await;
    node.delete("/api/services/a-2").await;
    node.register(json!({"id": "a-20", "name": "letters", "url": "http://a"})).await;
    let second = page(2, first.body["pageToken"].clone()).await;
    let third = page(2, second.body["pageToken"].clone()).await;
    let ids: Vec<_> = [&first, &second, &third]
        .into_iter()
        .flat_map(|page| page.body["results"].as_array().expect("results"))
        .map(|entry| entry["metadata"]["rollcall.id"].clone())
        .collect();
    assert_eq!(ids, ["a-0", "a-1", "a-2", "a-3", "a-4"]);
    assert_ne!(first.body["pageToken"], second.body["pageToken"]);
    assert_eq!((third.body.get("pageToken"), third.revision()), (None, first.revision()));

    let other = json!({"query": {"text": "parcel"}, "pageToken": first.body["pageToken"]});
    let refused = node.post("/ard/search", &other).await;
    assert_eq!((refused.status, &refused.body["errorCode"]), (400, &json!("INVALID_ARGUMENT")));
    for n in 0..6 {
        node.register(json!({"id": "b", "name": format!("b-{n}"), "url": "http://a"})).await;
    }
    let expired = page(2, first.body["pageToken"].clone()).await;
    assert_eq!((expired.status, &expired.body["errorCode"]), (410, &json!("CURSOR_EXPIRED")), "{expired:?}");
}

#[tokio::test]
async fn explore_counts_what_search_would_find() {
    let node = populated().await;
    let counts = async |query: Option<Value>, facet: Value| {
        let mut body = json!({"resultType": {"facets": [facet]}});
        if let Some(query) = query {
            body["query"] = query;
        }
        let counted = node.post("/ard/explore", &body).await;
        assert_eq!((counted.status, &counted.body["resultType"]), (200, &json!("facets")), "{counted:?}");
        counted.body["facets"].clone()
    };
    let bucket = |value: &str, count: u64| json!({"value": value, "count": count});
    let all = counts(None, json!({"field": "type"})).await;
    let expected = [bucket(SERVICE, 2), bucket(A2A_CARD, 1), bucket(MCP_CARD, 1)];
    assert_eq!(all, json!({"type": {"buckets": expected, "otherCount": 0}}));
    let tags = counts(None, json!({"field": "tags", "limit": 1})).await;
    assert_eq!(tags, json!({"tags": {"buckets": [bucket("language", 2)], "otherCount": 1}}));
    let found = counts(Some(json!({"text": "parcel"})), json!({"field": "capabilities"})).await;
    assert_eq!(found["capabilities"]["buckets"], json!([bucket("weighParcel", 1)]));
    let filtered = counts(Some(json!({"filter": {"tags": "fast"}})), json!({"field": "metadata.cores"})).await;
    assert_eq!(filtered["metadata.cores"]["buckets"], json!([bucket("4", 1)]));
}

#[tokio::test]
async fn list_has_every_instance_in_the_order_of_ids() {
    let node = populated().await;
    let first = node.get("/ard/agents?pageSize=3").await.body;
    assert_eq!(
        (&first["total"], members(&first["items"], "displayName")),
        (&json!(4), vec!["Hans", "scale", "lingua"])
    );
    let token = first["pageToken"].as_str().expect("a token");
    let second = node.get(&format!("/ard/agents?pageSize=3&pageToken={token}")).await.body;
    assert_eq!((members(&second["items"], "displayName"), second.get("pageToken")), (vec!["weather"], None));
    for query in ["pageSize=0", "pageToken=x", "filter=a", "orderBy=displayName"] {
        let refused = node.get(&format!("/ard/agents?{query}")).await;
        assert_eq!((refused.status, &refused.body["errorCode"]), (400, &json!("INVALID_ARGUMENT")), "{query}");
        assert!(refused.body["message"].as_str().is_some_and(|text| text.contains(query.split('=').next().unwrap())));
    }

    // An identifier leads back to its entry, although the name in it may be a hash.
    for item in first["items"].as_array().unwrap() {
        let identifier = item["identifier"].as_str().unwrap();
        let shown = node.get(&format!("/ard/agents/{}", identifier.replace(':', "%3A"))).await.body;
        assert_eq!((&shown["url"], &shown["identifier"]), (&item["url"], &item["identifier"]));
    }
    assert!(first["items"][1]["identifier"].as_str().unwrap().contains(":sha256-"), "{first}");
    for (unknown, status, code) in [
        ("urn:air:agents.example.com:gone", 404, "NOT_FOUND"),
        ("urn:air:example.com:hans", 404, "NOT_FOUND"),
        ("hans", 400, "INVALID_ARGUMENT"),
    ] {
        let missing = node.get(&format!("/ard/agents/{unknown}")).await;
        assert_eq!((missing.status, &missing.body["errorCode"]), (status, &json!(code)), "{unknown}");
    }
    assert_eq!(node.get("/ard/nowhere").await.body["errorCode"], "NOT_FOUND");
}

/// Clients append paths to the registry's URL, and not all remove the slash at its end first.
#[tokio::test]
async fn registry_url_is_a_base_with_a_slash() {
    let node = populated().await;
    for prefix in ["", "/ns/default"] {
        let manifest = node.get(&format!("{prefix}/.well-known/ard.json")).await.body;
        let url = manifest["entries"][0]["url"].as_str().expect("a URL");
        let base = format!("{prefix}{}", url.strip_prefix(&node.base).expect("a URL of this node"));
        let found = node.post(&format!("{base}/search"), &json!({"query": {"text": "letters"}})).await;
        assert_eq!((found.status, found.body["results"].as_array().map(Vec::len)), (200, Some(2)), "{found:?}");
        let counted = node.post(&format!("{base}/explore"), &json!({"resultType": {"facets": []}})).await;
        assert_eq!((counted.status, &counted.body["facets"]), (200, &json!({})));
        assert_eq!(node.get(&format!("{base}/agents")).await.body["total"], 4);
        let one = node.get(&format!("{base}/agents/urn:air:agents.example.com:hans")).await;
        assert_eq!(one.body["displayName"], "Hans");
    }
}

#[tokio::test]
async fn entry_has_the_time_of_its_last_change() {
    let (node, n) = (populated().await, AtomicU32::new(0));
    let updated = async || node.get("/ard/agents/urn:air:agents.example.com:hans").await.body["updatedAt"].clone();
    let heartbeat = async |report: Value| {
        assert_eq!(node.post("/api/services/hans/heartbeat", &report).await.status, 200);
    };
    let registered = updated().await;
    node.until("a change shows", async || {
        heartbeat(json!({"metadata": {"n": n.fetch_add(1, Relaxed)}})).await;
        updated().await != registered
    })
    .await;
    let changed = updated().await;
    assert!(changed.as_str() > registered.as_str(), "{changed} {registered}");
    heartbeat(json!({})).await;
    assert_eq!(updated().await, changed, "a mere renewal changes nothing");
}

#[tokio::test]
async fn suspects_come_last_in_every_list() {
    let node = Node::start().await;
    let protection = json!({"share": 0.4, "window_ms": 5_000, "release_per_minute": 1, "leases_min": 2});
    answer(node.request(Method::PUT, "/api/protection").json(&protection)).await;
    for (id, ttl_ms) in [("a", 3_000), ("b", 3_000), ("c", 600_000), ("d", 600_000)] {
        // By relevance alone, `a` would be the first.
        let capabilities = if id == "a" { json!(["letters"]) } else { json!([]) };
        let body = json!({
            "id": id, "name": "web", "url": "http://a", "ttl_ms": ttl_ms, "visibility": "public",
            "capabilities": capabilities, "metadata": {"description": "letters"},
        });
        assert_eq!(node.register(body).await.status, 201);
    }
    node.until("two leases expire", async || node.get("/api/protection").await.body["suspects"] == 2).await;
    assert_eq!(node.found(json!({"text": "letter"})).await, ["c", "d", "a", "b"]);
    let ids = |list: &Value| -> Vec<String> {
        let list = list.as_array().expect("a list").iter();
        list.filter_map(|item| item["metadata"]["rollcall.id"].as_str().map(str::to_owned)).collect()
    };
    assert_eq!(ids(&node.get("/.well-known/ard.json").await.body["entries"]), ["c", "d", "a", "b"]);
    let (mut listed, mut query) = (Vec::new(), "pageSize=3".to_owned());
    loop {
        let page = node.get(&format!("/ard/agents?{query}")).await.body;
        listed.extend(ids(&page["items"]));
        let Some(token) = page["pageToken"].as_str() else { break };
        query = format!("pageSize=3&pageToken={token}");
    }
    assert_eq!(listed, ["c", "d", "a", "b"]);
}
