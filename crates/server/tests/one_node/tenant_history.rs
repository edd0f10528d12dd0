//! P9, P10: a busy tenant leaves another its history and its outages.

use reqwest::{Method, RequestBuilder};
use rollcall_server::Settings;
use serde_json::json;

use crate::events::Events;
use crate::node::{Node, answer, until};

const CHANGES_MAX: usize = 20;

fn as_tenant(node: &Node, tenant: &str, method: Method, path: &str) -> RequestBuilder {
    node.request(method, path).header("x-tenant-id", tenant)
}

async fn is_payments_down(node: &Node) -> bool {
    let metrics = node.get("/metrics").await.body;
    metrics.as_str().expect("text").contains(r#"rollcall_service_down{tenant="default",service="payments"} 1"#)
}

async fn report_often(node: &Node, tenant: &str) {
    let agent = json!({"id": "busy", "name": "busy", "url": "http://busy", "ttl_ms": 600_000});
    answer(as_tenant(node, tenant, Method::POST, "/api/services/register").json(&agent)).await;
    for queue in 0..3 * CHANGES_MAX {
        let heartbeat = as_tenant(node, tenant, Method::POST, "/api/services/busy/heartbeat");
        assert_eq!(answer(heartbeat.json(&json!({"metadata": {"queue": queue}}))).await.status, 200);
    }
}

#[tokio::test]
async fn p9_p10_reports_of_one_tenant_leave_the_watch_and_the_outage_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Node::serve(dir.path(), Settings { history_changes_max: Some(CHANGES_MAX), ..Node::founder() });
    let restart = async |node: Node| {
        // A backup writes a checkpoint, so the start does not replay the log.
        node.request(Method::GET, "/api/cluster/backup").send().await.unwrap().bytes().await.unwrap();
        node.stop().await.unwrap();
        start().await
    };
    let resume = |node: &Node, tenant| as_tenant(node, tenant, Method::GET, "/api/services/watch?from_revision=0");
    let mut node = start().await;
    let payments = json!({"id": "p", "name": "payments", "url": "http://p", "ttl_ms": 1_000});
    answer(as_tenant(&node, "default", Method::POST, "/api/services/register").json(&payments)).await;
    until("the service is down", async || is_payments_down(&node).await).await;

    report_often(&node, "ci").await;
    for _ in 0..2 {
        assert_eq!(answer(resume(&node, "ci")).await.status, 410);
        let mut events = Events::open(resume(&node, "default")).await;
        assert_eq!(events.summaries(2).await, ["registered p r1", "expired p r2"]);
        assert_eq!(events.next().await.unwrap().event, "bookmark");
        let listed = answer(as_tenant(&node, "default", Method::GET, "/api/changes")).await.body;
        assert_eq!((listed["changes"].as_array().unwrap().len(), listed.get("known_since")), (2, None));
        node = restart(node).await;
    }

    report_often(&node, "default").await;
    let node = restart(node).await;
    assert_eq!(answer(resume(&node, "default")).await.status, 410);
    assert!(is_payments_down(&node).await, "the outage outlasts the tenant's own history too");
}
