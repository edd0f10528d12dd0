//! The pages of the MCP registry API come from an index. They show what a scan of the native API finds.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};

use crate::auth::{ask, get, make_token, post, start_with_auth};
use crate::node::{Node, answer};

/// Name and version, when the oldest instance registered, and the ids of the best ones.
type Server = ([String; 2], (String, Vec<String>));

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().expect("a list")
}

async fn change(node: &Node, admin: &str, random: &mut StdRng) {
    let id = random.random_range(0..80).to_string();
    let mut any = |words: &[&'static str]| *words.choose(random).expect("a word");
    let changed = match any(&["register", "register", "register", "register", "report", "remove"]) {
        "remove" => ask(node, admin, Method::DELETE, &format!("/api/services/{id}")).await,
        "report" => {
            let report = json!({"status": any(&["active", "degraded", "maintenance"]), "metadata": {"load": any(&["0", "1"])}});
            post(node, admin, &format!("/api/services/{id}/heartbeat"), &report).await
        }
        _ => {
            let body = json!({"id": id, "name": any(&["a/a", "b/b", "z/z", "z/z", "z/z", "z/z"]), "url": "http://a",
                "version": any(&["1.0.0", "2.0.0", "2.0.0", "2.0.0"]), "owner": any(&["ann", "bob"]), "ttl_ms": 600_000,
                "visibility": any(&["internal", "private"]), "metadata": {"mcp.transport": "sse"}});
            post(node, admin, "/api/services/register", &body).await
        }
    };
    assert!(changed.status < 300 || changed.status == 404, "{changed:?}");
}

async fn scanned(node: &Node, token: &str) -> Vec<Server> {
    let found = get(node, token, "/api/services?sort=rank&status=active,degraded&limit=1000").await;
    let mut servers = BTreeMap::new();
    for instance in items(&found.body["services"]) {
        let [name, version, since, id] = ["name", "version", "registered_at", "id"].map(|key| text(&instance[key]));
        let (oldest, ids) = servers.entry([name, version]).or_insert((since.clone(), Vec::new()));
        *oldest = since.min(oldest.clone());
        ids.push(id);
        ids.truncate(16);
    }
    servers.into_iter().collect()
}

fn listed(entry: &Value) -> Server {
    let ids = items(&entry["_meta"]["rollcall/live"]["instances"]).iter().map(|instance| text(&instance["id"]));
    let published = text(&entry["_meta"]["io.modelcontextprotocol.registry/official"]["publishedAt"]);
    (["name", "version"].map(|key| text(&entry["server"][key])), (published, ids.collect()))
}

#[tokio::test]
async fn pages_equal_a_scan_at_the_first_while_instances_change() {
    let ((node, admin), mut random) = (start_with_auth().await, StdRng::seed_from_u64(1));
    let reader = make_token(&node, &admin, json!({"role": "reader", "tenant": "default"})).await;
    let mut longest = 0;
    for round in 0..16 {
        if round == 8 {
            let request = node.request(Method::PUT, "/api/trust/bob").bearer_auth(&admin);
            assert_eq!(answer(request.json(&json!({"trust": 9}))).await.status, 200);
        }
        let token = [&reader, &admin][round % 2];
        let (expected, mut servers, mut next) = (scanned(&node, token).await, Vec::new(), Some(String::new()));
        while let Some(cursor) = next {
            let page = get(&node, token, &format!("/v0.1/servers?limit=2&cursor={cursor}")).await.body;
            servers.extend(items(&page["servers"]).iter().map(listed));
            next = page["metadata"].get("nextCursor").map(text);
            for _ in 0..6 {
                change(&node, &admin, &mut random).await;
            }
        }
        assert_eq!(servers, expected, "round {round}");
        longest = servers.iter().map(|(_, (_, ids))| ids.len()).fold(longest, usize::max);
    }
    assert_eq!(longest, 16);
    let metrics = text(&get(&node, &admin, "/metrics").await.body);
    assert!(metrics.contains("\nrollcall_answers_encoded_total 2\n"), "one scan for each ranking: {metrics}");
}
