use std::time::Duration;

use rollcall_client::{Client, Condition, Consistency, DiscoverQuery, Error, Federated};
use serde_json::{Value, json};

use crate::stub::{Reaction, Stub, closed_endpoint, problem, registered};

fn client(endpoints: &[&str]) -> Client {
    let endpoints = endpoints.iter().map(|endpoint| (*endpoint).to_owned());
    Client::builder()
        .fixed_endpoints(true)
        .endpoints(endpoints)
        .timeout(Duration::from_secs(60))
        .build()
        .expect("a client")
}

fn empty_registry() -> Value {
    json!({
        "services": [], "total_count": 0, "search_time_ms": 0.1, "federated_results": false, "local_count": 0,
        "federated_count": 0, "revision": 7,
    })
}

#[tokio::test]
async fn timeout_error_states_the_whole_timeout_if_every_node_hangs() {
    let hung = [Stub::start(|_, _| Reaction::Hang).await, Stub::start(|_, _| Reaction::Hang).await];
    let client = client(&[&hung[0].endpoint, &hung[1].endpoint]).with_timeout(Duration::from_millis(300));
    let error = client.instances(&DiscoverQuery::default()).await.expect_err("no node responded");
    assert!(matches!(error, Error::Timeout { timeout_ms: 300, .. }), "{error:?}");
}

#[tokio::test]
async fn refusal_takes_precedence_over_missing_responses_at_the_timeout() {
    let (busy, hung) =
        (Stub::answering(503, problem(503, "no_leader", None)).await, Stub::start(|_, _| Reaction::Hang).await);
    let client = client(&[&busy.endpoint, &hung.endpoint]).with_timeout(Duration::from_secs(4));
    let error = client.instances(&DiscoverQuery::default()).await.expect_err("no node responded");
    assert_eq!(error.code(), Some("no_leader"));
}

#[tokio::test]
async fn client_fails_at_once_if_no_endpoint_has_a_listener() {
    let client = client(&[&closed_endpoint(), &closed_endpoint()]).with_timeout(Duration::from_secs(3_600));
    let error = client.instances(&DiscoverQuery::default()).await.expect_err("no endpoint has a listener");
    assert!(matches!(error, Error::Unreachable { may_have_been_applied: false, .. }), "{error:?}");
}

#[tokio::test]
async fn refusal_is_final_and_keeps_its_details() {
    let mut body = problem(400, "invalid_request", None);
    body["errors"] = json!([{"field": "ttl_ms", "message": "must be 1000 to 86400000"}]);
    let (stub, other) = (Stub::answering(400, body).await, Stub::answering(200, empty_registry()).await);
    let client = client(&[&stub.endpoint, &other.endpoint]);
    let error = client.register_instance(&json!({"name": "web", "ttl_ms": 0})).await.expect_err("refused");
    assert_eq!(error.to_string(), "ttl_ms: must be 1000 to 86400000 (400 invalid_request)");
    assert_eq!((error.code(), error.status()), (Some("invalid_request"), Some(400)));
    assert!(!error.may_have_been_applied());
    assert!(other.seen().is_empty());
}

#[tokio::test]
async fn deregistration_is_not_repeated_if_its_outcome_would_be_unknown() {
    let busy = Stub::answering(503, problem(503, "no_leader", Some("not_applied"))).await;
    let client = client(&[&busy.endpoint]).with_timeout(Duration::from_secs(3));
    let error = client.deregister("web-1", None).await.expect_err("no leader");
    assert!(error.code() == Some("no_leader") && !error.may_have_been_applied(), "{error:?}");
    for request in busy.seen() {
        let timeout_ms = request.header("x-request-timeout-ms").and_then(|text| text.parse::<u64>().ok());
        assert!(timeout_ms.is_some_and(|timeout_ms| timeout_ms > 40), "no node answers within {timeout_ms:?} ms");
    }
}

#[tokio::test]
async fn registration_is_repeated_with_the_same_id_unless_it_has_a_condition() {
    let disconnecting = Stub::start(|_, _| Reaction::Disconnect).await;
    let other = Stub::answering(201, registered("web-1", 3, 30_000)).await;
    let client = client(&[&disconnecting.endpoint, &other.endpoint]);
    let error = client
        .register_instance_if(&json!({"id": "web-1", "name": "web", "url": "http://a"}), Condition::Absent)
        .await;
    assert!(error.expect_err("the second would be refused").may_have_been_applied());
    assert!(other.seen().is_empty());

    let client = self::client(&[&disconnecting.endpoint, &other.endpoint]);
    client.register_instance(&json!({"name": "web", "url": "http://a"})).await.expect("the client repeats it");
    let ids = [&disconnecting, &other].map(|stub| stub.seen().pop().expect("a registration").body["id"].clone());
    assert!(ids[0].is_string() && ids[0] == ids[1], "{ids:?}");
}

#[tokio::test]
async fn condition_is_sent_as_a_precondition_header() {
    let stub = Stub::answering(201, registered("web-1", 3, 30_000)).await;
    let client = client(&[&stub.endpoint]);
    let registration = json!({"id": "web-1", "name": "web", "url": "http://a"});
    client.register_instance_if(&registration, Condition::Absent).await.expect("an answer");
    client.register_instance_if(&registration, Condition::Revision(7)).await.expect("an answer");
    let seen = stub.seen();
    assert_eq!(seen[0].header("if-none-match"), Some("*"));
    assert_eq!(seen[1].header("if-match"), Some("\"7\""));
}

#[tokio::test]
async fn request_carries_token_tenant_and_timeout() {
    let stub = Stub::answering(404, problem(404, "not_found", None)).await;
    let client = Client::builder()
        .endpoint(&stub.endpoint)
        .token("Zürich")
        .tenant("acme")
        .timeout(Duration::from_secs(50))
        .build()
        .expect("a client");
    client.instance("web-1", Consistency::default(), Federated::No).await.expect_err("not found");
    let seen = stub.seen();
    assert_eq!(seen[0].header("authorization"), Some("Bearer Zürich"));
    assert_eq!(seen[0].header("x-tenant-id"), Some("acme"));
    let node_timeout_ms: u64 = seen[0].header("x-request-timeout-ms").expect("a deadline").parse().expect("a number");
    assert!((10_000..50_000).contains(&node_timeout_ms), "{node_timeout_ms}");
}

#[tokio::test]
async fn response_that_is_not_from_a_node_is_reported_by_its_status() {
    let stub = Stub::answering(418, json!("a teapot")).await;
    let error = client(&[&stub.endpoint]).cluster_view().await.expect_err("no node");
    assert_eq!((error.status(), error.code()), (Some(418), Some("not_a_rollcall_answer")));

    let stub = Stub::answering(200, json!("a teapot")).await;
    let error = client(&[&stub.endpoint]).cluster_view().await.expect_err("no node");
    assert!(matches!(error, Error::Answer { status: 200, .. }), "{error:?}");
}

#[tokio::test]
async fn ready_asks_every_endpoint() {
    let (ready, busy) = (Stub::probed(200, json!({})).await, Stub::probed(503, json!({})).await);
    let mut lacks = problem(503, "not_ready", None);
    lacks["errors"] = json!([
        {"field": "leader", "message": "no leader is known"},
        {"field": "caught_up", "message": "not current since it started"},
    ]);
    let (alone, closed_endpoint) = (Stub::probed(503, lacks).await, closed_endpoint());
    let answers = client(&[&ready.endpoint, &busy.endpoint, &alone.endpoint, &closed_endpoint]).ready().await;
    let faults: Vec<_> = answers.iter().map(|node| node.fault.as_deref()).collect();
    let expected = [
        None,
        Some("answers 503 Service Unavailable"),
        Some("answers 503 Service Unavailable: no leader is known; not current since it started"),
        Some("nothing listens there"),
    ];
    assert_eq!(faults, expected);
}
