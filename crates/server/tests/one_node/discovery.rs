//! Filters, paging and consistency of discovery.

use std::collections::BTreeSet;

use reqwest::Method;
use rollcall_client::{Client, DiscoverQuery, Filters};
use serde_json::{Value, json};

use crate::events::Events;
use crate::node::{Answer, Node, answer};
use crate::socket::Socket;

fn ids(answer: &Answer) -> Vec<&str> {
    let services = answer.body["services"].as_array().map(Vec::as_slice).unwrap_or_default();
    services.iter().filter_map(|service| service["id"].as_str()).collect()
}

async fn populated() -> Node {
    let node = Node::start().await;
    let bodies = [
        json!({"id": "a", "name": "web", "type": "agent", "version": "v1.2.0", "tags": ["x", "y"], "url": "http://a",
            "capabilities": ["ocr", {"capability_name": "translate", "capability_type": "processing"}],
            "metadata": {"env": "prod", "tier": 1}, "locality": {"region": "eu", "zone": "eu-1"}, "owner": "o"}),
        json!({"id": "b", "name": "web", "type": "agent", "version": "2.0.0", "tags": ["x"], "url": "https://b",
            "capabilities": ["ocr"], "metadata": {"env": "dev"}, "consumed_events": ["in"], "produced_events": ["out"]}),
        json!({"id": "c", "name": "db", "type": "service", "version": "2.0.0-next.1", "url": "grpc://c",
            "visibility": "public"}),
    ];
    for body in bodies {
        assert_eq!(node.register(body).await.status, 201);
    }
    node
}

#[tokio::test]
async fn discovery_filter_finds_matching_instances() {
    let node = populated().await;
    let heartbeat = node.post("/api/services/c/heartbeat", &json!({"status": "maintenance"})).await;
    assert_eq!(heartbeat.status, 200);
    let cases: [(&str, &[&str]); 27] = [
        ("", &["a", "b", "c"]),
        ("name=web", &["a", "b"]),
        ("name=web,db", &["a", "b", "c"]),
        ("type=agent&type=tool", &["a", "b"]),
        ("tags=x,y", &["a"]),
        ("capabilities=ocr", &["a", "b"]),
        ("capabilities=ocr&capabilities=translate", &["a"]),
        ("status=maintenance", &["c"]),
        ("status=active,maintenance", &["a", "b", "c"]),
        ("status=offline", &[]),
        ("visibility=public", &["c"]),
        ("owner=o", &["a"]),
        ("protocol=https,grpc", &["b", "c"]),
        ("version=%5E1.0", &["a"]),
        ("version=%3E%3D1.0,%3C2.0&version=2.x", &["a", "b"]),
        ("version=2.0.0-next.1", &["c"]),
        ("version=1.2.0", &["a"]),
        ("version=1.2.0.1&version=5e3f2a1", &[]),
        ("consumed_event=in", &["b"]),
        ("produced_event=out", &["b"]),
        ("region=eu&zone=eu-1", &["a"]),
        ("selector=env%3Dprod", &["a"]),
        ("selector=env%20in%20(prod,dev),!tier", &["b"]),
        ("selector=tier%3D1&selector=env", &["a"]),
        ("selector=env!%3Dprod", &["b", "c"]),
        ("include_federated=true&requester_id=me", &["a", "b", "c"]),
        ("consistency=linearizable&min_revision=1&max_staleness_ms=0", &["a", "b", "c"]),
    ];
    for (query, wanted) in cases {
        let found = node.get(&format!("/api/services?{query}")).await;
        assert_eq!((found.status, ids(&found).as_slice()), (200, wanted), "{query}: {found:?}");
        assert_eq!(found.body["total_count"], wanted.len(), "{query}");
        assert_eq!(found.body["local_count"], wanted.len(), "{query}");
        assert_eq!((&found.body["federated_results"], &found.body["federated_count"]), (&json!(false), &json!(0)));
        assert_eq!(found.body["revision"], found.revision());
        assert!(found.body["search_time_ms"].is_number());
    }
    let ranked = node.get("/api/services?sort=rank").await;
    assert_eq!(ids(&ranked), ["a", "b", "c"], "the instance in maintenance comes last");
    let linearizable = node.get("/api/services?consistency=linearizable").await;
    assert_eq!(linearizable.header("rollcall-staleness-ms"), "0");
}

/// Values that have another meaning in a filter unless they are escaped.
const ODD: [&str; 16] = [
    "Acme, Inc.",
    "Inc.",
    "a",
    " a",
    "a ",
    "\u{3000}",
    ",",
    r"\",
    r"a\",
    r"a\b",
    r"a\,b",
    "(a)",
    ":)",
    "=a",
    "!a=b==",
    "\"a\"",
];

#[tokio::test]
async fn escaped_value_works_in_every_query() {
    let node = Node::start().await;
    let id_of = |n: usize| format!("i{n:02}");
    for (n, odd) in ODD.into_iter().enumerate() {
        let body = json!({
            "id": id_of(n), "name": odd, "url": "http://a", "tags": [odd], "capabilities": [odd], "owner": odd,
            "consumed_events": [odd], "produced_events": [odd], "locality": {"region": odd, "zone": odd},
            "metadata": {"label": odd}, "ttl_ms": 600_000,
        });
        assert_eq!(node.register(body).await.status, 201, "{odd}");
    }
    let client = Client::builder().endpoint(&node.base).build().expect("a client");
    let mut socket = Socket::open(&node).await;
    for (n, odd) in ODD.into_iter().enumerate() {
        let (id, spelled) = (id_of(n), Filters::escape(odd));
        let get = |path: &str, name: &str, text: &str| node.request(Method::GET, path).query(&[(name, text)]);
        for name in ["name", "tags", "capabilities", "owner", "consumed_event", "produced_event", "region", "zone"] {
            let found = answer(get("/api/services", name, &spelled)).await;
            assert_eq!(ids(&found), [&id], "{name}={spelled}");
        }
        let selectors = [format!("label={spelled}"), format!("label in ({spelled})")];
        for selector in &selectors {
            let found = answer(get("/api/services", "selector", selector)).await;
            assert_eq!(ids(&found), [&id], "{selector}");
        }
        let picked = answer(get("/api/services/pick", "owner", &spelled)).await;
        assert_eq!(picked.body["service"]["id"], id, "{spelled}");

        let mut events = Events::open(get("/api/services/watch", "owner", &spelled)).await;
        let snapshot = format!("snapshot {id} r{}", ODD.len());
        assert_eq!(events.summaries(2).await, [snapshot.clone(), format!("synced r{}", ODD.len())], "{spelled}");

        socket.send_json(json!({"type": "subscribe", "filters": [{"owner": spelled}]})).await;
        let summaries = [socket.next_summary().await, socket.next_summary().await, socket.next_summary().await];
        assert_eq!(summaries[1], format!("{}: {snapshot}", n + 1), "{summaries:?}");
        assert!(summaries[2].contains("synced"), "{summaries:?}");

        let filters = Filters { owners: vec![spelled], selectors: selectors.into(), ..Filters::default() };
        let found = client.instances(&DiscoverQuery::from(filters)).await.expect("an answer").services;
        assert_eq!(found.iter().map(|service| &service.id).collect::<Vec<_>>(), [&id], "{odd}");
    }
    let several = answer(node.request(Method::GET, "/api/services").query(&[("owner", r"Acme\, Inc., a\b")])).await;
    assert_eq!(ids(&several), [id_of(0), id_of(9)], "an unescaped comma separates values");
}

#[tokio::test]
async fn all_pages_show_one_revision() {
    let node = Node::start().await;
    for n in 0..7 {
        let registered = node.register(json!({"id": format!("i{n}"), "name": "n", "url": "http://a"})).await;
        assert_eq!(registered.status, 201);
    }
    let first = node.get("/api/services?limit=3").await;
    let mut seen: BTreeSet<String> = ids(&first).iter().map(|id| id.to_string()).collect();
    // Changes between two pages appear on neither.
    assert_eq!(node.delete("/api/services/i5").await.status, 200);
    assert_eq!(node.register(json!({"id": "i55", "name": "n", "url": "http://a"})).await.status, 201);
    let mut cursor = first.body["next_cursor"].clone();
    while let Value::String(text) = cursor {
        let page = node.get(&format!("/api/services?limit=3&cursor={text}")).await;
        assert_eq!((page.status, page.revision()), (200, first.revision()), "{page:?}");
        assert_eq!(page.body["total_count"], 7);
        seen.extend(ids(&page).iter().map(|id| id.to_string()));
        cursor = page.body["next_cursor"].clone();
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), ["i0", "i1", "i2", "i3", "i4", "i5", "i6"]);
}

#[tokio::test]
async fn discovery_cursor_works_only_with_its_query() {
    let node = populated().await;
    let first = node.get("/api/services?limit=1").await;
    let cursor = first.body["next_cursor"].as_str().unwrap();
    for query in [
        format!("cursor={cursor}&name=web"),
        format!("cursor={cursor}&sort=rank"),
        format!("cursor={}", &cursor[1..]),
        "cursor=AAAA".to_owned(),
        "cursor=".to_owned(),
    ] {
        let refused = node.get(&format!("/api/services?{query}")).await;
        assert_eq!((refused.status, refused.code()), (400, "bad_cursor"), "{query}");
        assert_eq!(refused.faults(), ["cursor"], "{query}");
    }
    assert_eq!(node.get(&format!("/api/services?cursor={cursor}&limit=5")).await.status, 200);
}

#[tokio::test]
async fn read_waits_for_min_revision() {
    let node = Node::start().await;
    let registered = node.register(json!({"id": "a", "name": "n", "url": "http://a"})).await;
    let path = format!("/api/services/a?min_revision={}", registered.revision() + 1);
    let impatient = node.request(reqwest::Method::GET, &path).header("X-Request-Timeout-Ms", "50");
    let refused = crate::node::answer(impatient).await;
    assert_eq!((refused.status, refused.code()), (504, "revision_not_reached"));
    let (read, changed) =
        tokio::join!(node.get(&path), node.register(json!({"id": "a", "name": "n", "url": "http://b"})));
    assert_eq!((read.status, changed.status), (200, 200));
    assert_eq!(read.body["url"], "http://b");
}
