//! Blocking queries: Consul's clients wait for a change after an index.

use futures_util::future::join_all;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::consul::Machine;
use crate::node::{Answer, Node, until};

fn index(answer: &Answer) -> u64 {
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.header("x-consul-index").parse().expect("an answer has an index")
}

async fn register(node: &Node, id: &str, name: &str, more: Value) {
    let mut instance = json!({"id": id, "name": name, "url": "http://10.0.0.7", "ttl_ms": 600_000});
    instance.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    let registered = node.register(instance).await;
    assert!([200, 201].contains(&registered.status), "{registered:?}");
}

async fn watchers(node: &Node) -> u64 {
    node.metric("rollcall_watchers").await
}

/// Asks for what has changed since, and waits only briefly.
async fn changes(machine: &Machine, path: &str, index: u64) -> Answer {
    machine.get(&format!("{path}?index={index}&wait=50ms")).await
}

#[tokio::test]
async fn index_is_never_zero_and_never_falls() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let paths =
        ["/health/service/web", "/catalog/service/web", "/catalog/services", "/catalog/nodes", "/health/state/any"];
    for path in paths {
        let found = machine.get(path).await;
        assert_eq!(index(&found), 1, "{path}");
        assert_eq!(found.body.to_string().len(), 2, "{path} is empty: {found:?}");
        for (header, expected) in [
            ("x-consul-knownleader", "true"),
            ("x-consul-lastcontact", "0"),
            ("x-consul-effective-consistency", "leader"),
        ] {
            assert_eq!(found.header(header), expected, "{path}");
        }
    }
    register(&node, "a", "web", json!({})).await;
    let before = index(&machine.get("/health/service/web").await);
    assert_eq!(node.delete("/api/services/a").await.status, 200);
    let after = machine.get("/health/service/web").await;
    assert_eq!((after.body.clone(), index(&after)), (json!([]), before + 1));
    let stale = machine.get("/health/service/web?stale").await;
    assert_eq!((stale.header("x-consul-effective-consistency"), index(&stale)), ("stale", before + 1));
}

#[tokio::test]
async fn query_waits_for_its_own_subject() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    register(&node, "a", "web", json!({})).await;
    let known = index(&machine.get("/health/service/web").await);

    // Another service changes, and the status of an instance.
    register(&node, "b", "db", json!({})).await;
    let names = index(&machine.get("/catalog/services").await);
    assert_eq!(node.post("/api/services/b/heartbeat", &json!({"status": "degraded"})).await.status, 200);
    for (path, known) in
        [("/health/service/web", known), ("/catalog/service/web", known), ("/catalog/services", names)]
    {
        assert_eq!(index(&changes(&machine, path, known).await), known, "{path}: nothing has changed");
    }
    for path in ["/health/state/any", "/health/service/db"] {
        assert!(index(&changes(&machine, path, names).await) > names, "{path}");
    }
    // A new tag is a change of the catalog.
    register(&node, "b", "db", json!({"tags": ["new"]})).await;
    let changed = changes(&machine, "/catalog/services", names).await;
    assert!(index(&changed) > names && changed.body["db"] == json!(["new"]), "{changed:?}");
    // So is another instance of a known service.
    register(&node, "c", "db", json!({})).await;
    let grown = index(&changes(&machine, "/catalog/services", index(&changed)).await);
    assert!(grown > index(&changed));
    assert_eq!(index(&changes(&machine, "/catalog/services", grown).await), grown);
}

#[tokio::test]
async fn change_ends_every_wait() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    register(&node, "a", "web", json!({})).await;
    let known = index(&machine.get("/health/service/web").await);
    let paths = ["/health/service/web", "/health/service/web?passing", "/catalog/service/web", "/catalog/services"];
    let waits = paths.into_iter().cycle().take(32).map(|path| {
        let sign = if path.contains('?') { '&' } else { '?' };
        let (machine, path) = (&machine, format!("{path}{sign}index={known}&wait=5m"));
        async move { machine.get(&path).await }
    });
    let change = async {
        node.until("all clients wait", async || watchers(&node).await == 32).await;
        register(&node, "b", "web", json!({"tags": ["new"]})).await;
    };
    let (answers, ()) = tokio::join!(join_all(waits), change);
    for answer in answers {
        assert!(index(&answer) > known && answer.body.to_string().contains("new"), "{answer:?}");
    }
}

#[tokio::test]
async fn unknown_index_is_answered_at_once() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    register(&node, "a", "web", json!({})).await;
    for path in ["/health/service/web", "/catalog/services"] {
        // After a restore, clients have a higher index than the registry.
        let found = machine.get(&format!("{path}?index=1000&wait=5m")).await;
        assert_eq!(index(&found), 2, "{path}");
        let found = machine.get(&format!("{path}?index=1&wait=5m")).await;
        assert_eq!(index(&found), 2, "{path}: it has already changed");
    }
}

#[tokio::test]
async fn waiting_clients_are_limited() {
    let node = Node::start_with(Settings { watchers_max: Some(1), ..Node::founder() }).await;
    let machine = Machine::new(&node, 2);
    register(&node, "a", "web", json!({})).await;
    let path = "/health/service/web?index=2&wait=5m";
    let second = async {
        node.until("the first client waits", async || watchers(&node).await == 1).await;
        let refused = machine.get(path).await;
        assert!(refused.status == 429 && refused.body.is_string(), "{refused:?}");
        register(&node, "b", "web", json!({})).await;
    };
    let (first, ()) = tokio::join!(machine.get(path), second);
    assert_eq!(index(&first), 3);
}

#[tokio::test]
async fn query_for_one_service_waits_until_its_definition_changes() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let web = |tag: &str| json!({"Name": "web", "Port": 80, "Tags": [tag], "Check": {"TTL": "10m"}});
    machine.register(web("blue")).await;
    let first = machine.get("/agent/service/web").await;
    let hash = first.header("x-consul-contenthash");
    assert_eq!(first.body["ContentHash"], hash);
    assert_eq!(machine.get(&format!("/agent/service/web?hash={hash}&wait=50ms")).await.body, first.body);

    let changes = async {
        node.until("the query waits", async || watchers(&node).await == 1).await;
        assert_eq!(machine.put("/agent/check/pass/service:web").await.status, 200);
        machine.register(web("blue")).await;
        machine.register(web("green")).await;
    };
    let path = format!("/agent/service/web?hash={hash}");
    let (second, ()) = tokio::join!(machine.get(&path), changes);
    assert_eq!(second.body["Tags"], json!(["green"]), "neither its health nor the same registration ends the wait");
    assert_ne!(second.header("x-consul-contenthash"), hash);

    let removal = async {
        node.until("the query waits", async || watchers(&node).await == 1).await;
        machine.put("/agent/service/deregister/web").await
    };
    let path = format!("/agent/service/web?hash={}", second.header("x-consul-contenthash"));
    assert_eq!(tokio::join!(machine.get(&path), removal).0.status, 404);
}

/// In a quick rolling restart, the proxy may know no other node that is ready.
#[tokio::test]
async fn p21_query_that_comes_back_to_a_stopping_node_gets_an_answer() {
    let node = Node::start_with(Settings { drain_ms: Some(20_000), ..Node::founder() }).await;
    let machine = Machine::new(&node, 2);
    register(&node, "web-1", "web", json!({})).await;
    let last = index(&machine.get("/health/service/web").await);
    let [instances, names] = ["/health/service/web", "/catalog/services"].map(|path| format!("{path}?index={last}"));
    let stop = async {
        until("the query waits", async || watchers(&node).await == 1).await;
        node.begin_stop();
    };
    assert_eq!(tokio::join!(machine.get(&instances), stop).0.status, 503);
    assert_eq!(machine.get(&instances).await.body[0]["Service"]["ID"], "web-1");
    assert_eq!(index(&machine.get(&names).await), last);
}
