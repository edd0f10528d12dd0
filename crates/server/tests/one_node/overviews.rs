//! Services with their counts, and the latest changes.

use reqwest::Method;
use rollcall_client::api::{Status, UpdateType};
use rollcall_client::{ChangesQuery, Client, Filters, GroupSort, GroupsQuery};
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{ask, make_token, start_with_auth};
use crate::node::{Answer, Node, answer};

async fn register(node: &Node, id: &str, name: &str, with: Value) {
    let mut body = json!({"id": id, "name": name, "url": "http://a", "ttl_ms": 600_000});
    body.as_object_mut().expect("an object").extend(with.as_object().cloned().expect("an object"));
    let registered = node.register(body).await;
    assert!(matches!(registered.status, 200 | 201), "{registered:?}");
}

async fn report(node: &Node, id: &str, status: &str) {
    let reported = node.post(&format!("/api/services/{id}/heartbeat"), &json!({ "status": status })).await;
    assert_eq!(reported.status, 200, "{reported:?}");
}

fn names(answer: &Answer) -> Vec<&str> {
    let groups = answer.body["groups"].as_array().unwrap_or_else(|| panic!("{answer:?}"));
    groups.iter().map(|group| group["name"].as_str().expect("a name")).collect()
}

/// The counts of a group or of an answer.
fn counts(active: u64, error: u64) -> Value {
    json!({"active": active, "degraded": 0, "maintenance": 0, "error": error, "offline": 0})
}

async fn populated() -> Node {
    let node = Node::start().await;
    for (id, name, version, zone) in [
        ("a1", "accounts", "5.11.0", "eu-1"),
        ("p1", "payments", "2.5.0", "eu-1"),
        ("p2", "payments", "2.4.1", "eu-1"),
        ("p3", "payments", "2.4.1", "eu-2"),
    ] {
        register(&node, id, name, json!({"version": version, "weight": 4, "locality": {"zone": zone}})).await;
    }
    report(&node, "p1", "error").await;
    node
}

#[tokio::test]
async fn groups_count_the_instances_of_each_service() {
    let node = populated().await;
    let found = node.get("/api/groups").await;
    assert_eq!((found.status, names(&found)), (200, vec!["payments", "accounts"]), "the worst comes first");
    let payments = &found.body["groups"][0];
    assert_eq!((&payments["instances"], &payments["suspects"]), (&json!(3), &json!(0)));
    assert_eq!(payments["statuses"], counts(2, 1));
    let versions = json!([
        {"name": "2.4.1", "instances": 2, "statuses": counts(2, 0), "weight": 8},
        {"name": "2.5.0", "instances": 1, "statuses": counts(0, 1), "weight": 0},
    ]);
    assert_eq!(payments["versions"], versions);
    assert_eq!(payments["zones"][1], json!({"name": "eu-2", "instances": 1, "statuses": counts(1, 0), "weight": 4}));
    assert_eq!(payments["changed_revision"], 5);
    assert_eq!((&found.body["services"], &found.body["instances"]), (&counts(2, 1), &counts(3, 1)));
    assert_eq!((&found.body["total_count"], found.revision()), (&json!(2), 5));

    for (query, expected) in [
        ("sort=name", vec!["accounts", "payments"]),
        ("sort=size", vec!["payments", "accounts"]),
        ("q=PAY", vec!["payments"]),
        ("q=", vec!["payments", "accounts"]),
        ("q=ayments", vec![]),
        ("status=error", vec!["payments"]),
        ("version=%5E5", vec!["accounts"]),
        ("zone=eu-2&name=accounts,payments", vec!["payments"]),
    ] {
        assert_eq!(names(&node.get(&format!("/api/groups?{query}")).await), expected, "{query}");
    }
    let in_error = node.get("/api/groups?status=error").await.body;
    assert_eq!(in_error["groups"][0]["statuses"], counts(2, 1), "`status` selects whole services");
    assert_eq!(node.get("/api/groups?sort=rank&limit=0&x=1").await.faults(), ["sort", "limit", "x"]);
}

#[tokio::test]
async fn instances_are_found_by_a_beginning_and_the_worst_come_first() {
    let node = populated().await;
    report(&node, "p3", "degraded").await;
    for (query, expected) in [
        ("sort=worst", vec!["p1", "p3", "a1", "p2"]),
        ("q=PAY", vec!["p1", "p2", "p3"]),
        ("q=a", vec!["a1"]),
        ("q=p2", vec!["p2"]),
        ("q=ayments", vec![]),
        ("q=p&sort=worst&limit=1", vec!["p1"]),
        ("suspect=true", vec![]),
        ("suspect=false&status=degraded", vec!["p3"]),
    ] {
        let found = node.get(&format!("/api/services?{query}")).await;
        let services = found.body["services"].as_array().unwrap_or_else(|| panic!("{found:?}"));
        let ids: Vec<_> = services.iter().map(|service| service["id"].as_str().expect("an id")).collect();
        assert_eq!(ids, expected, "{query}");
    }
    // A change of the metadata does not begin the status again.
    let change = node.get("/api/changes?id=p3&limit=1").await.body["changes"][0].clone();
    let changed = node.post("/api/services/p3/heartbeat", &json!({"metadata": {"load": "1"}})).await;
    assert_eq!(changed.status, 200, "{changed:?}");
    let shown = node.get("/api/services/p3").await.body;
    assert_ne!(shown["revision"], change["revision"]);
    assert_eq!((&shown["status_since"], shown.get("removed_at")), (&change["timestamp"], None));
}

#[tokio::test]
async fn all_pages_of_groups_show_one_revision() {
    let node = populated().await;
    let client = Client::builder().endpoint(&node.base).build().expect("a client");
    let mut query = GroupsQuery { sort: GroupSort::Name, limit: Some(1), ..GroupsQuery::default() };
    let first = client.groups(&query).await.expect("a page");
    register(&node, "b1", "basket", json!({})).await;
    report(&node, "p2", "error").await;
    query.cursor = first.next_cursor;
    let second = client.groups(&query).await.expect("a page");
    assert_eq!((&*first.groups[0].name, &*second.groups[0].name), ("accounts", "payments"));
    assert_eq!((second.revision, second.total_count, second.groups[0].statuses.error), (first.revision, 2, 1));
    assert_eq!(second.next_cursor, None);

    let cursor = query.cursor.expect("the first page is not the last");
    for path in [format!("/api/groups?cursor={cursor}"), format!("/api/groups?sort=name&q=a&cursor={cursor}")] {
        let refused = node.get(&path).await;
        assert_eq!((refused.status, refused.code()), (400, "bad_cursor"), "{path}");
    }
    let forgetful = Node::start_with(Settings { history_changes_max: Some(1), ..Node::founder() }).await;
    for id in ["a", "b"] {
        register(&forgetful, id, id, json!({})).await;
    }
    let page = forgetful.get("/api/groups?limit=1").await;
    let cursor = page.body["next_cursor"].as_str().expect("another page").to_owned();
    for id in ["c", "d"] {
        register(&forgetful, id, id, json!({})).await;
    }
    let expired = forgetful.get(&format!("/api/groups?limit=1&cursor={cursor}")).await;
    assert_eq!((expired.status, expired.code()), (410, "cursor_expired"), "{expired:?}");
}

#[tokio::test]
async fn changes_have_what_was_before() {
    let node = Node::start().await;
    register(&node, "a", "web", json!({})).await;
    report(&node, "a", "degraded").await;
    register(&node, "a", "web", json!({"version": "2"})).await;
    register(&node, "b", "db", json!({})).await;
    assert_eq!(node.delete("/api/services/a").await.status, 200);
    let client = Client::builder().endpoint(&node.base).build().expect("a client");
    let all = client.history(&ChangesQuery::default()).await.expect("the changes");
    let summaries: Vec<_> = all
        .changes
        .iter()
        .map(|change| (change.revision, change.update_type, change.previous_status, json!(change.changed)))
        .collect();
    let expected = [
        (5, UpdateType::Deregistered, Some(Status::Active), json!({})),
        (4, UpdateType::Registered, None, json!({})),
        (3, UpdateType::Updated, Some(Status::Degraded), json!({"status": "degraded", "version": null})),
        (2, UpdateType::StatusChanged, Some(Status::Active), json!({"status": "active"})),
        (1, UpdateType::Registered, None, json!({})),
    ];
    assert_eq!(summaries, expected);
    assert_eq!((all.revision, all.known_since, all.next_before_revision), (5, None, None));
    assert_eq!((&*all.changes[0].service.id, all.changes[0].service.version.as_deref()), ("a", Some("2")));

    let counts = async |name: Option<&str>| {
        let filters = Filters { names: name.into_iter().map(str::to_owned).collect(), ..Filters::default() };
        let minutes = client.change_minutes(&filters).await.expect("the counts").minutes;
        minutes.iter().fold((0, 0), |sum, minute| (sum.0 + minute.changes, sum.1 + minute.problems))
    };
    assert_eq!((counts(None).await, counts(Some("db")).await), ((5, 1), (1, 0)));

    let revisions = async |query: &str| {
        let found = node.get(&format!("/api/changes?{query}")).await;
        assert_eq!(found.status, 200, "{found:?}");
        let changes = found.body["changes"].as_array().expect("a list").iter();
        let revisions = changes.map(|change| change["revision"].as_u64().expect("a number")).collect::<Vec<_>>();
        (revisions, found.body["next_before_revision"].as_u64())
    };
    assert_eq!(revisions("id=a&limit=3").await, (vec![5, 3, 2], Some(2)));
    assert_eq!(revisions("id=a&limit=3&before_revision=2").await, (vec![1], None));
    assert_eq!(revisions("name=db").await, (vec![4], None));
    assert_eq!(revisions("status=degraded").await, (vec![3, 2], None));
    let newest = &all.changes[0].timestamp;
    assert_eq!(revisions(&format!("since={newest}")).await, (vec![], None));
    assert_eq!(revisions("since=2001-01-01T00:00:00Z&limit=1000").await, (vec![5, 4, 3, 2, 1], None));
    assert_eq!(node.get("/api/changes?since=yesterday&cursor=1").await.faults(), ["since", "cursor"]);
}

#[tokio::test]
async fn p10_overviews_show_only_what_the_caller_may_see() {
    let (node, admin) = start_with_auth().await;
    let token = async |role: &str| make_token(&node, &admin, json!({"role": role, "tenant": "red"})).await;
    let (operator, one, two) = (token("operator").await, token("agent").await, token("agent").await);
    let stranger = make_token(&node, &admin, json!({"role": "operator", "tenant": "blue"})).await;
    for (id, visibility) in [("open", "internal"), ("secret", "private"), ("open", "private")] {
        let body = json!({"id": id, "name": "web", "url": "http://a", "ttl_ms": 600_000, "visibility": visibility});
        let request = node.request(Method::POST, "/api/services/register").bearer_auth(&one);
        assert!(matches!(answer(request.json(&body)).await.status, 200 | 201));
        if id == "secret" {
            for (token, count) in [(&operator, 2), (&one, 2), (&two, 1)] {
                let found = ask(&node, token, Method::GET, "/api/groups").await;
                assert_eq!(found.body["groups"][0]["instances"], count, "{found:?}");
                assert_eq!(found.body["instances"]["active"], count, "{found:?}");
            }
        }
    }
    assert_eq!(names(&ask(&node, &two, Method::GET, "/api/groups").await), [""; 0]);
    let changes = async |token: &str| {
        let found = ask(&node, token, Method::GET, "/api/changes").await;
        let changes = found.body["changes"].as_array().unwrap_or_else(|| panic!("{found:?}")).iter();
        let describe = |change: &Value| {
            let service = &change["service"];
            json!([change["update_type"], service["id"], service["visibility"], change["principal"]])
        };
        changes.map(describe).collect::<Vec<_>>()
    };
    let principal = |token: &str| format!("token:{}", token.split('-').nth(1).expect("the token's id"));
    let by_one = principal(&one);
    let all =
        [("updated", "open", "private"), ("registered", "secret", "private"), ("registered", "open", "internal")];
    assert_eq!(changes(&operator).await, all.map(|(update, id, seen)| json!([update, id, seen, by_one])));
    assert_eq!(changes(&one).await, all.map(|(update, id, seen)| json!([update, id, seen, null])));
    // For the other client, the instance that became private has left, as it was before.
    let visible = [json!(["left", "open", "internal", null]), json!(["registered", "open", "internal", null])];
    assert_eq!(changes(&two).await, visible);
    assert!(changes(&stranger).await.is_empty());
    let order = node.request(Method::PUT, "/api/services/secret/maintenance").bearer_auth(&operator);
    assert_eq!(answer(order).await.status, 200);
    let ordered = ask(&node, &operator, Method::GET, "/api/changes?limit=1").await;
    let ordered = &ordered.body["changes"][0];
    assert_eq!(ordered["principal"], principal(&operator));
    assert_eq!(ordered["changed"], json!({"status": "active", "operator": null}));
    let end = node.request(Method::DELETE, "/api/services/secret/maintenance").bearer_auth(&operator);
    assert_eq!(answer(end.json(&json!({"reason": "the disk is in"}))).await.status, 200);
    let ended = ask(&node, &operator, Method::GET, "/api/changes?limit=1").await;
    let ended = &ended.body["changes"][0];
    assert_eq!((&ended["principal"], &ended["reason"]), (&json!(principal(&operator)), &json!("the disk is in")));
    assert_eq!(names(&ask(&node, &stranger, Method::GET, "/api/groups").await), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p14_node_that_has_not_caught_up_shows_no_overview() {
    let node = Node::start().await;
    register(&node, "a", "web", json!({})).await;
    let dir = tempfile::tempdir().expect("a directory");
    let joins = Settings { join: Some(vec![node.peer_address.clone()]), ..Settings::default() };
    Node::serve(dir.path(), joins).await.stop().await.expect("the node stops cleanly");
    node.stop().await.expect("the node stops cleanly");
    let alone = Node::serve_unready(dir.path()).await;
    for path in ["/api/groups", "/api/changes"] {
        let refused = answer(alone.request(Method::GET, path).header("X-Request-Timeout-Ms", "200")).await;
        assert_eq!((refused.status, refused.code()), (503, "not_ready"), "{path}: {refused:?}");
    }
    alone.stop().await.expect("the node stops cleanly");
}
