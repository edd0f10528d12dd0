//! What callers learn about themselves and about the tenants.

use reqwest::Method;
use rollcall_client::Client;
use rollcall_client::api::{AccessRole, MemberList, Verb};
use serde_json::json;

use crate::auth::{ask, make_token, post, start_with_auth};
use crate::node::{Node, answer};

fn client(node: &Node, token: &str) -> Client {
    Client::builder().endpoint(&node.base).token(token).build().expect("a client")
}

#[tokio::test]
async fn every_token_learns_its_rights() {
    let (node, admin) = start_with_auth().await;
    let rights = client(&node, &admin).caller_rights().await.expect("the rights");
    assert!(rights.auth && rights.verbs.contains(&Verb::Administer), "{rights:?}");
    assert_eq!((rights.role, &*rights.tenant, rights.expires_in_ms), (AccessRole::Admin, "*", None));

    // A token needs no verb for this.
    let properties =
        json!({"role": "operator", "tenant": "red", "services": ["pay"], "verbs": ["watch"], "ttl_ms": 600_000});
    let watcher = make_token(&node, &admin, properties).await;
    let rights = ask(&node, &watcher, Method::GET, "/api/whoami").await;
    let principal = format!("token:{}", watcher.split('-').nth(1).expect("the token's id"));
    assert_eq!((rights.status, &rights.body["principal"]), (200, &json!(principal)), "{rights:?}");
    assert_eq!(
        (&rights.body["tenant"], &rights.body["verbs"], &rights.body["services"]),
        (&json!("red"), &json!(["watch"]), &json!(["pay"]))
    );
    let expires_in_ms = rights.body["expires_in_ms"].as_u64();
    assert!(expires_in_ms.is_some_and(|ms| (1..=600_000).contains(&ms)), "{rights:?}");
    // Without verbs of its own, a token has all that its role allows.
    let reader = make_token(&node, &admin, json!({"role": "reader", "tenant": "red"})).await;
    assert_eq!(ask(&node, &reader, Method::GET, "/api/whoami").await.body["verbs"], json!(["read", "watch"]));
}

#[tokio::test]
async fn p20_only_a_caller_with_a_token_learns_the_members_and_only_once() {
    let (node, admin) = start_with_auth().await;
    let reader = make_token(&node, &admin, json!({"role": "reader", "tenant": "red"})).await;
    let members = async |path: &str, token: &str, known: &str| {
        let request = node.request(Method::GET, path).bearer_auth(token).header("rollcall-members", known);
        serde_json::from_str::<MemberList>(answer(request).await.header("rollcall-members")).ok()
    };
    node.until("the node has a list", async || members("/api/services", &reader, "none").await.is_some()).await;
    let list = members("/ns/red/api/services/missing", &reader, "none").await.expect("also with a refusal");
    assert_eq!(list.addresses, [node.base.trim_start_matches("http://")]);
    assert_eq!(list.tenant.as_deref(), Some("red"));
    assert_ne!(members("/api/services", &reader, &list.version()).await.map(|it| it.index), Some(list.index));
    assert_eq!(members("/api/services", "wrong", "none").await, None);
    assert_eq!(members("/readyz", "wrong", "none").await, None);
    assert_eq!(ask(&node, &reader, Method::GET, "/api/services").await.header("rollcall-members"), "");

    let probe = node.get("/readyz").await;
    assert_eq!((probe.header("rollcall-cluster"), probe.header("rollcall-epoch")), (&*list.cluster, "0"));
    assert!(probe.header("rollcall-staleness-ms").parse::<u64>().is_ok(), "{probe:?}");
}

#[tokio::test]
async fn p10_only_a_token_for_all_tenants_lists_them() {
    let (node, admin) = start_with_auth().await;
    for (tenant, count) in [("red", 2), ("blue", 1)] {
        crate::auth::create_tenant(&node, &admin, json!({"name": tenant})).await;
        for n in 0..count {
            let body = json!({"id": n.to_string(), "name": "web", "url": "http://a", "ttl_ms": 600_000});
            let request = node.request(Method::POST, "/api/services/register").header("x-tenant-id", tenant);
            assert_eq!(answer(request.bearer_auth(&admin).json(&body)).await.status, 201);
        }
    }
    let limits = node.request(Method::PUT, "/api/quota").header("x-tenant-id", "red").bearer_auth(&admin);
    assert_eq!(answer(limits.json(&json!({"registrations": 5}))).await.status, 200);
    let first = ask(&node, &admin, Method::GET, "/api/tenants?limit=1").await;
    assert_eq!((first.status, &first.body["total_count"]), (200, &json!(2)), "{first:?}");
    assert_eq!(first.body["revision"], first.revision());
    assert_eq!((&first.body["tenants"][0]["tenant"], &first.body["next_after"]), (&json!("blue"), &json!("blue")));
    let rest = client(&node, &admin).tenants(Some("blue")).await.expect("the next page");
    let [red] = &rest.tenants[..] else { panic!("{rest:?}") };
    assert_eq!((&*red.tenant, red.instances, red.statuses.active), ("red", 2, 2));
    assert_eq!((red.limits.registrations, red.used.registrations, rest.next_after), (Some(5), 2, None));

    let operator = make_token(&node, &admin, json!({"role": "operator", "tenant": "red"})).await;
    let refused = ask(&node, &operator, Method::GET, "/api/tenants").await;
    assert_eq!((refused.status, refused.code()), (403, "forbidden"));
    assert_eq!(ask(&node, &admin, Method::GET, "/api/tenants?after=/&x=1").await.faults(), ["after", "x"]);
}

#[tokio::test]
async fn p10_a_token_for_backups_is_for_all_tenants_and_can_do_nothing_else() {
    let (node, admin) = start_with_auth().await;
    for (role, verbs, status) in [
        ("operator", &["backup"][..], 200),
        ("admin", &["backup"], 200),
        ("admin", &["administer"], 200),
        ("admin", &["read"], 403),
        ("operator", &["administer"], 403),
        ("operator", &[], 403),
    ] {
        let token = make_token(&node, &admin, json!({"role": role, "tenant": "*", "verbs": verbs})).await;
        assert_eq!(ask(&node, &token, Method::GET, "/api/cluster/backup").await.status, status, "{role} {verbs:?}");
        let rights = ask(&node, &token, Method::GET, "/api/whoami").await;
        assert_eq!(rights.body["more_verbs"] == json!(["backup"]), status == 200, "{rights:?}");
        if verbs == ["backup"] {
            assert_eq!(client(&node, &token).caller_rights().await.expect("the rights").verbs, []);
            for path in ["/api/tokens", "/api/services"] {
                assert_eq!(ask(&node, &token, Method::GET, path).await.status, 403, "{path}");
            }
        }
    }
    let listed = client(&node, &admin).access_tokens().await.expect("the tokens");
    assert_eq!(listed.tokens.len(), 7);
    assert_eq!(listed.tokens.iter().filter(|token| token.more_verbs == ["backup"]).count(), 2);

    for (role, tenant, services) in [("admin", "red", &[][..]), ("reader", "*", &[]), ("operator", "*", &["web"])] {
        let terms = json!({"role": role, "tenant": tenant, "services": services, "verbs": ["backup"]});
        assert_eq!(post(&node, &admin, "/api/tokens", &terms).await.faults(), ["verbs"], "{terms}");
    }
    let of_tenant = make_token(&node, &admin, json!({"role": "admin", "tenant": "red"})).await;
    let terms = json!({"role": "operator", "tenant": "*", "verbs": ["backup"]});
    assert_eq!(post(&node, &of_tenant, "/api/tokens", &terms).await.status, 403);
    assert_eq!(ask(&node, &of_tenant, Method::GET, "/api/cluster/backup").await.status, 403);
}
