//! The series of single services, which the tenants share.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;

use crate::auth::{create_tenant, get, start_with_auth};
use crate::node::{answer, until};

#[tokio::test]
async fn p10_tenants_with_many_services_take_no_series_from_a_small_one() {
    let (node, admin) = start_with_auth().await;
    let register = async |tenant: &str, name: String, ttl_ms: u64| {
        let body = json!({"name": name, "url": "http://a", "visibility": "internal", "ttl_ms": ttl_ms});
        let request = node.request(Method::POST, "/api/services/register").header("x-tenant-id", tenant);
        let registered = answer(request.bearer_auth(&admin).json(&body)).await;
        assert!(registered.status < 300, "{registered:?}");
    };
    let metrics = async || get(&node, &admin, "/metrics").await.body.as_str().expect("text").to_owned();
    for tenant in ["ci", "lab", "prod"] {
        create_tenant(&node, &admin, json!({ "name": tenant })).await;
    }

    for (tenant, batch) in ["ci", "lab"].into_iter().flat_map(|tenant| (0..11).map(move |batch| (tenant, batch))) {
        join_all((0..50).map(|n| register(tenant, format!("job-{batch}-{n}"), 1_000))).await;
    }
    register("prod", "orders".to_owned(), 1_000).await;
    let outage = r#"rollcall_service_down{tenant="prod",service="orders"} 1"#;
    until("the latest outage has its series", async || metrics().await.contains(outage)).await;
    let text = metrics().await;
    assert_eq!(text.matches("\nrollcall_service_down{").count(), 1_000);
    assert!(text.contains("\nrollcall_service_series_truncated 1"));

    for batch in 0..21 {
        join_all((0..50).map(|n| register("ci", format!("live-{batch}-{n}"), 600_000))).await;
    }
    register("prod", "web".to_owned(), 600_000).await;
    assert!(metrics().await.contains(r#"rollcall_service_instances_offered{tenant="prod",service="web"} 1"#));
}
