//! What the search by task finds, and with which scores. The cases are model-labelled.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rollcall_node::relevance::WEAK_BELOW;
use serde_json::{Value, json};

use crate::auth::{make_token, post, start_with_auth};
use crate::federation::{add_peer, expected, found, until_found};
use crate::node::Node;

async fn add_card(node: &Node, name: &str, description: &str, skills: Value) {
    let card = json!({"name": name, "description": description, "url": "http://127.0.0.1:9", "skills": skills});
    let added = node.post("/a2a/agents?ttl_ms=600000", &card).await;
    assert_eq!(added.status, 201, "{added:?}");
}

fn agent(id: &str, description: &str) -> Value {
    json!({
        "id": id, "name": "web", "url": "http://127.0.0.1:9", "ttl_ms": 600_000, "visibility": "public",
        "metadata": {"description": description},
    })
}

/// A member of each result of ARD, and its score.
fn scored(page: &Value, pointer: &str) -> Vec<(String, u64)> {
    let one = |entry: &Value| Some((entry.pointer(pointer)?.as_str()?.to_owned(), entry["score"].as_u64()?));
    page["results"].as_array().and_then(|all| all.iter().map(one).collect()).unwrap_or_else(|| panic!("{page}"))
}

async fn search(node: &Node, task: &str) -> Vec<(String, u64)> {
    scored(&node.post("/ard/search", &json!({"query": {"text": task}})).await.body, "/displayName")
}

#[tokio::test]
async fn best_skill_and_exact_name_decide() {
    let node = Node::start().await;
    for (name, description, skills) in [
        ("Ledger", "Books invoices and payments", ""),
        ("Allround", "", "resize_disk list_images send_mail"),
        ("Thumbs", "Resizes an image", ""),
        ("Alpha", "", "get_user list_orders getOrder"),
        ("Beta", "", "get_order"),
        ("IT Agent", "Repairs laptops", ""),
        ("The Agent", "Knows all", ""),
        ("Gitea", "", "create_issue"),
        ("Jira", "", "create_issue"),
    ] {
        add_card(&node, name, description, skills.split_whitespace().map(|id| json!({"id": id})).collect()).await;
    }
    let weak = u64::from(WEAK_BELOW);
    for (task, name, scores) in [
        ("resize an image", "Thumbs", weak..100),
        ("create an issue in Jira", "Jira", weak..100),
        ("book a flight", "Ledger", 1..weak),
        ("get_order", "Beta", 100..101),
        ("it agent", "IT Agent", 100..101),
        ("The Agent", "The Agent", 100..101),
    ] {
        let found = search(&node, task).await;
        assert!(found[0].0 == name && scores.contains(&found[0].1), "{task}: {found:?}");
    }
}

#[tokio::test]
async fn half_of_a_short_task_is_weak() {
    let node = Node::start().await;
    let skills = json!([{"id": "create_invoice"}, {"id": "delete_customer"}, {"id": "search_github"}]);
    add_card(&node, "Acme", "Has customers and invoices", skills).await;
    for (task, is_weak) in [
        ("create a customer", true),
        ("createCustomer", true),
        ("please delete an invoice", true),
        ("get a customer", true),
        ("look up a customer", true),
        ("tell me about a customer", true),
        ("create invoice INV-42", false),
        ("delete a customer's last order", true),
        ("please help me create an invoice", false),
        ("delete the customer Smith", false),
        ("search Acme", false),
        ("search in GitHub", false),
    ] {
        let found = search(&node, task).await;
        assert_eq!(found[0].1 < u64::from(WEAK_BELOW), is_weak, "{task}: {found:?}");
    }
}

#[tokio::test]
async fn words_of_all_scripts_are_found() {
    let node = Node::start().await;
    let cases = [
        ("天气", "查询城市的天气预报"),
        ("猫", "识别猫和狗"),
        ("翻訳", "英語を日本語に翻訳します"),
        ("ﾃﾞｰﾀ", "データベースを検索"),
        ("pdf", "解析PDF文件"),
        ("날씨", "도시의 날씨를 알려줍니다"),
        ("อากาศ", "พยากรณ์อากาศวันนี้"),
        ("मौसम", "शहर का मौसम बताता है"),
        ("طقس", "توقعات الطَّقس"),
        ("погода", "Прогноз ПОГОДЫ"),
        ("ΚΑΙΡΟΣ", "ο καιρός"),
        ("previsions", "Prévisions pour la région"),
        ("cafe\u{301}", "Cafés"),
        ("STRASSE", "Stra\u{ad}ße"),
        ("lodz", "Łódź"),
        ("acme", "Acme™"),
        ("sql", "SQLRunner"),
        ("github", "GitHub"),
    ];
    for (n, (_, text)) in cases.iter().enumerate() {
        add_card(&node, &n.to_string(), text, json!([])).await;
    }
    for (n, (task, _)) in cases.iter().enumerate() {
        let names: Vec<_> = search(&node, task).await.into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, [n.to_string()], "{task}");
    }
}

#[tokio::test]
async fn all_examples_and_titles_are_searched() {
    let node = Node::start().await;
    add_card(&node, "Desk", "", json!([{"id": "s", "name": "First aid", "examples": ["reset my password"]}])).await;
    add_card(&node, "Many", "", json!([{"id": "s", "examples": ["1", "2", "3", "4", "5", "order toner"]}])).await;
    let mut titled = agent("titled", "");
    titled["metadata"]["title"] = "Zephyr Accounts".into();
    node.register(titled).await;
    for (task, name) in [("reset my password", "Desk"), ("toner", "Many"), ("Zephyr", "web")] {
        assert_eq!(search(&node, task).await[0].0, name, "{task}");
    }
    assert_eq!(search(&node, "first aid").await, [("Desk".to_owned(), 100)]);
}

#[tokio::test]
async fn p10_scores_ignore_other_tenants_and_hidden_instances() {
    let (node, admin) = start_with_auth().await;
    let token = async |role, tenant| make_token(&node, &admin, json!({"role": role, "tenant": tenant})).await;
    let (red, blue) = (token("operator", "red").await, token("operator", "blue").await);
    let (reader, query) = (token("reader", "red").await, json!({"query": {"text": "merger invoices"}}));
    let scores = async |token: &str| scored(&post(&node, token, "/ard/search", &query).await.body, "/displayName");
    post(&node, &red, "/api/services/register", &agent("own", "Sends invoices")).await;
    let before = scores(&reader).await;
    for n in 0..8 {
        let mut other = agent(&format!("other-{n}"), &format!("Plans merger {n}"));
        assert_eq!(post(&node, &blue, "/api/services/register", &other).await.status, 201);
        other["visibility"] = "private".into();
        assert_eq!(post(&node, &red, "/api/services/register", &other).await.status, 201);
    }
    assert_eq!(scores(&reader).await, before);
    assert_ne!(scores(&red).await[0], before[0], "visible texts count");
}

#[tokio::test]
async fn search_follows_every_change_and_later_pages_follow_none() {
    const WORDS: [&str; 4] = ["parcel", "letter", "parcel post", "parcel and letter post"];
    let (node, mut random) = (Node::start().await, StdRng::seed_from_u64(1));
    let page = async |size: usize, token: &Value| {
        node.post("/ard/search", &json!({"query": {"text": "parcel"}, "pageSize": size, "pageToken": token}))
            .await
            .body
    };
    let (ids, mut earlier) = (|page: &Value| scored(page, "/metadata/rollcall.id"), Vec::new());
    for _ in 0..60 {
        let (id, text) = (random.random_range(0..10).to_string(), WORDS[random.random_range(0..WORDS.len())]);
        let heartbeat = format!("/api/services/{id}/heartbeat");
        match random.random_range(0..7) {
            0 => node.delete(&format!("/api/services/{id}")).await,
            1 => node.post(&heartbeat, &json!({"metadata": {"description": text}})).await,
            2 => node.post(&heartbeat, &json!({"metadata": {"load": text.len()}})).await,
            3 => node.post(&heartbeat, &json!({"status": "error"})).await,
            _ => node.register(agent(&id, text)).await,
        };
        let list = node.get("/api/services?status=active").await.body;
        let listed = list["services"].as_array().unwrap().iter();
        let listed =
            listed.filter(|one| one["metadata"]["description"] != "letter").map(|one| one["id"].as_str().unwrap());
        let all = ids(&page(100, &Value::Null).await);
        let mut found: Vec<_> = all.iter().map(|(id, _)| id.as_str()).collect();
        found.sort_unstable();
        assert_eq!(found, listed.collect::<Vec<_>>());
        if all.len() > 1 {
            earlier.push((page(1, &Value::Null).await["pageToken"].take(), all));
        }
    }
    assert!(earlier.len() > 20);
    while !earlier.is_empty() {
        let (token, all) = earlier.swap_remove(random.random_range(0..earlier.len()));
        assert_eq!(ids(&page(100, &token).await), all[1..]);
    }
}

#[tokio::test]
async fn other_clusters_are_searched_on_request() {
    let (east, west) = (Node::start().await, Node::start().await);
    for (node, id, text) in
        [(&east, "a", "letters"), (&east, "b", "parcels"), (&east, "c", "parcels"), (&west, "b", "x")]
    {
        node.register(agent(id, text)).await;
    }
    add_peer(&east, "west", &west, json!({})).await;
    add_peer(&west, "east", &east, json!({})).await;
    until_found(&west, &[("a", Some("east")), ("b", None), ("c", Some("east"))]).await;
    assert_eq!(found(&west, "&task=parcel").await, expected(&[("c", Some("east"))]));
    assert!(search(&west, "parcel").await.is_empty());
    let picked = west.get("/api/services/pick?include_federated=true&task=parcel&strategy=rank").await;
    assert_eq!(picked.body["service"]["id"], "c", "{picked:?}");
    east.register(agent("a", "parcels")).await;
    west.until("the copy has changed", async || found(&west, "&task=parcel").await.len() == 2).await;
}
