use std::time::Duration;

use rollcall_client::api::Status;
use rollcall_client::{Client, KeepAliveError, Registration, build};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::stub::{Reaction, ReceivedRequest, Stub, problem, registered};

/// Short, to keep the tests fast. A heartbeat is due every 30 ms.
const TTL_MS: u32 = 90;

pub(crate) const HEARTBEAT: &str = "POST /api/services/web-1/heartbeat";
pub(crate) const REGISTER: &str = "POST /api/services/register";

pub(crate) fn client(stub: &Stub) -> Client {
    Client::builder().endpoint(&stub.endpoint).timeout(Duration::from_secs(60)).build().expect("a client")
}

pub(crate) fn web() -> Value {
    json!({"name": "web", "url": "http://a"})
}

fn count(seen: &[ReceivedRequest], line: &str) -> usize {
    seen.iter().filter(|request| request.line == line).count()
}

/// A node that grants leases 1, 2, … in turn. `react` answers heartbeats, given the number of registrations so far.
async fn node(react: impl Fn(usize) -> Reaction + Send + Sync + 'static) -> Stub {
    let registrations = std::sync::atomic::AtomicUsize::new(0);
    Stub::start(move |request, _| {
        let method = request.line.split(' ').next().expect("a method");
        match (request.line.as_str(), method) {
            (REGISTER, _) => {
                let lease = registrations.fetch_add(1, std::sync::atomic::Ordering::SeqCst) + 1;
                Reaction::Answer(201, registered("web-1", lease as u64, TTL_MS))
            }
            (HEARTBEAT, _) => react(registrations.load(std::sync::atomic::Ordering::SeqCst)),
            (_, "DELETE") => {
                Reaction::Answer(200, json!({"service_id": "web-1", "deregistered": true, "revision": 9}))
            }
            (line, _) => panic!("unexpected {line}"),
        }
    })
    .await
}

pub(crate) fn renewed() -> Reaction {
    Reaction::Answer(
        200,
        json!({
            "service_id": "web-1", "heartbeat_updated": true, "next_heartbeat_due": "2026-01-01T00:00:00Z",
            "next_heartbeat_in_ms": TTL_MS / 3, "lease": {"id": 1, "ttl_ms": TTL_MS},
        }),
    )
}

#[tokio::test]
async fn keep_alive_renews_its_lease_and_deregisters_at_shutdown() {
    let stub = node(|_| renewed()).await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    assert_eq!((presence.instance().id.as_str(), presence.lease().id), ("web-1", 1));
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(presence.run(async {
        let _ = stopped.await;
    }));
    let seen = stub.until(|seen| count(seen, HEARTBEAT) >= 3).await;
    assert!(seen.iter().filter(|request| request.line == HEARTBEAT).all(|request| request.body["lease_id"] == 1));
    stop.send(()).expect("it still runs");
    running.await.expect("no panic").expect("deregistered");
    assert_eq!(stub.lines().last().map(String::as_str), Some("DELETE /api/services/web-1?lease_id=1"));
}

#[tokio::test]
async fn keep_alive_ends_without_a_request_if_a_newer_registration_exists() {
    let stub = node(|_| Reaction::Answer(409, problem(409, "lease_superseded", None))).await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    let error = presence.run(std::future::pending()).await.expect_err("superseded");
    assert!(matches!(&error, KeepAliveError::Superseded { id, .. } if id == "web-1"), "{error:?}");
    assert_eq!(stub.lines(), [REGISTER, HEARTBEAT], "it neither registers again nor deregisters");
}

#[tokio::test]
async fn keep_alive_survives_a_cluster_that_is_down() {
    let stub = node(|_| Reaction::Answer(500, problem(500, "internal", Some("unknown")))).await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(presence.run(async {
        let _ = stopped.await;
    }));
    stub.until(|seen| count(seen, HEARTBEAT) >= 4).await;
    assert!(!running.is_finished());
    stop.send(()).expect("it still runs");
    running.await.expect("no panic").expect("deregistered");
}

#[tokio::test]
async fn keep_alive_repeats_a_registration_with_an_unknown_outcome() {
    let registrations = std::sync::atomic::AtomicUsize::new(0);
    let stub = Stub::start(move |request, _| match request.line.as_str() {
        REGISTER => match registrations.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
            // The registration is made, but its response is lost.
            1 => Reaction::Answer(500, problem(500, "internal", Some("unknown"))),
            before => Reaction::Answer(201, registered("web-1", before.min(1) as u64 + 1, TTL_MS)),
        },
        _ if request.body["lease_id"] == 2 => renewed(),
        _ if registrations.load(std::sync::atomic::Ordering::SeqCst) == 1 => {
            Reaction::Answer(404, problem(404, "lease_not_found", None))
        }
        _ => Reaction::Answer(409, problem(409, "lease_superseded", None)),
    })
    .await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    let running = tokio::spawn(presence.run(std::future::pending()));
    let seen = stub.until(|seen| seen.last().is_some_and(|r| r.line == HEARTBEAT && r.body["lease_id"] == 2)).await;
    let lines: Vec<_> = seen.iter().map(|request| request.line.as_str()).collect();
    assert_eq!(lines[..5], [REGISTER, HEARTBEAT, REGISTER, REGISTER, HEARTBEAT]);
    assert!(!running.is_finished());
}

#[tokio::test]
async fn keep_alive_withdraws_a_registration_whose_response_never_came() {
    let registrations = std::sync::atomic::AtomicUsize::new(0);
    let stub = Stub::start(move |request, _| match request.line.as_str() {
        REGISTER => match registrations.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
            0 => Reaction::Answer(201, registered("web-1", 1, TTL_MS)),
            // The registration is made, but the program ends before the response.
            1 => Reaction::Hang,
            _ => Reaction::Answer(200, registered("web-1", 2, TTL_MS)),
        },
        HEARTBEAT => Reaction::Answer(404, problem(404, "lease_not_found", None)),
        "DELETE /api/services/web-1?lease_id=2" => {
            Reaction::Answer(200, json!({"service_id": "web-1", "deregistered": true, "revision": 9}))
        }
        _ => Reaction::Answer(409, problem(409, "lease_superseded", None)),
    })
    .await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(presence.run(async {
        let _ = stopped.await;
    }));
    stub.until(|seen| count(seen, REGISTER) == 2).await;
    stop.send(()).expect("it still runs");
    running.await.expect("no panic").expect("deregistered");
    assert_eq!(stub.lines().last().map(String::as_str), Some("DELETE /api/services/web-1?lease_id=2"));
}

#[tokio::test]
async fn keep_alive_waits_for_the_cluster_and_always_sends_the_same_id() {
    let stub = Stub::start(|_, before| match before {
        // The response of a proxy without a node behind it.
        0 => Reaction::Answer(404, json!("no such page")),
        1 => Reaction::Answer(500, problem(500, "internal", Some("unknown"))),
        2 => Reaction::Answer(429, problem(429, "quota_exceeded", None)),
        _ => Reaction::Answer(201, registered("web-1", 1, TTL_MS)),
    })
    .await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    assert_eq!(presence.lease().id, 1);
    let ids: Vec<_> = stub.seen().into_iter().map(|request| request.body["id"].clone()).collect();
    assert!(ids.len() == 4 && ids[0].is_string() && ids.iter().all(|id| *id == ids[0]), "{ids:?}");
}

#[tokio::test]
async fn keep_alive_fails_at_once_on_an_error_that_no_retry_can_fix() {
    for (status, code) in [(400, "invalid_request"), (401, "unauthenticated"), (403, "unknown_tenant")] {
        let stub = Stub::answering(status, problem(status, code, None)).await;
        let error = client(&stub).keep_alive(&web()).await.expect_err("refused");
        assert_eq!((error.code(), stub.seen().len()), (Some(code), 1));
    }
}

#[tokio::test]
async fn keep_alive_withdraws_a_possible_registration_if_stopped_while_waiting() {
    let stub = Stub::start(|request, before| match (request.line.as_str(), before) {
        // The registration is made, but the program ends before the response.
        (REGISTER, 0) => Reaction::Hang,
        (REGISTER, _) => Reaction::Answer(200, registered("web-1", 1, TTL_MS)),
        _ => Reaction::Answer(200, json!({"service_id": "web-1", "deregistered": true, "revision": 9})),
    })
    .await;
    let sent = async {
        stub.until(|seen| !seen.is_empty()).await;
    };
    let client = Client::builder().endpoint(&stub.endpoint).build().expect("a client");
    assert!(client.keep_alive_unless(&web(), sent).await.expect("taken back").is_none());
    assert_eq!(stub.lines(), [REGISTER, REGISTER, "DELETE /api/services/web-1?lease_id=1"]);
}

#[tokio::test]
async fn instances_of_one_client_are_deregistered_together() {
    let together = ["DELETE /api/services/web-0?lease_id=1", "POST /api/deregistrations"];
    let one_by_one = [
        "DELETE /api/services/web-0?lease_id=1",
        "DELETE /api/services/web-1?lease_id=2",
        "DELETE /api/services/web-2?lease_id=3",
        "POST /api/deregistrations",
    ];
    for (refusal, expected) in [
        (None, &together[..]),
        // An operator may allow only small requests.
        (Some((413, "body_too_large")), &one_by_one[..]),
        // These leases belong to other instances there, which must stay.
        (Some((421, "other_cluster")), &together[..]),
    ] {
        let stub = Stub::start(move |request, before| match (request.line.as_str(), refusal) {
            (REGISTER, _) => {
                let id = request.body["id"].as_str().expect("an id");
                let mut answer = registered(id, before as u64 + 1, 600_000);
                answer["headers"] = json!({"rollcall-cluster": 7});
                Reaction::Answer(201, answer)
            }
            ("POST /api/deregistrations", Some((status, code))) | (_, Some((status @ 421, code))) => {
                Reaction::Answer(status, problem(status, code, None))
            }
            ("POST /api/deregistrations", None) => {
                assert_eq!(request.body, json!({"leases": [2, 3]}));
                Reaction::Answer(200, json!({"deregistered": 2, "not_found": [], "superseded": []}))
            }
            _ => Reaction::Answer(200, json!({"service_id": "web", "deregistered": true, "revision": 9})),
        })
        .await;
        let client = client(&stub);
        let mut kept = Vec::new();
        for n in 0..3 {
            let registration = json!({"id": format!("web-{n}"), "name": "web", "url": "http://a"});
            kept.push(client.keep_alive(&registration).await.expect("registered"));
        }
        let ended =
            futures_util::future::join_all(kept.into_iter().map(|kept| kept.run(std::future::ready(())))).await;
        assert!(ended.iter().all(Result::is_ok), "{ended:?}");
        let removals = stub.seen().split_off(3);
        assert!(removals.iter().all(|request| request.header("rollcall-cluster") == Some("7")), "{removals:?}");
        let mut lines: Vec<_> = removals.iter().map(|request| request.line.as_str()).collect();
        lines.sort_unstable();
        assert_eq!(lines, expected);
    }
}

#[tokio::test]
async fn reports_are_sent_at_once_and_again_after_the_lease_was_lost() {
    let stub = node(|registrations| match registrations {
        1 => Reaction::Answer(404, problem(404, "lease_not_found", None)),
        _ => renewed(),
    })
    .await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    let reporter = presence.reporter();
    let running = tokio::spawn(presence.run(std::future::pending()));
    reporter.set_status(Status::Degraded);
    reporter.set_metadata("load", 0.7);
    let has_report = |request: &ReceivedRequest, lease: u64| {
        let report = json!({"lease_id": lease, "status": "degraded", "metadata": {"load": 0.7}});
        request.line == HEARTBEAT && request.body == report
    };
    stub.until(|seen| seen.iter().any(|request| has_report(request, 2))).await;
    reporter.set_metadata("queue", 3);
    let news = |seen: &[ReceivedRequest]| seen.iter().any(|request| request.body["metadata"]["queue"] == 3);
    stub.until(news).await;
    // A heartbeat without news only renews the lease.
    stub.until(|seen| seen.last().is_some_and(|request| request.body == json!({"lease_id": 2}))).await;
    running.abort();
}

#[tokio::test]
async fn refused_report_does_not_end_the_lease() {
    let stub = Stub::start(|request, _| match request.line.as_str() {
        REGISTER => Reaction::Answer(201, registered("web-1", 1, TTL_MS)),
        _ if request.body.get("metadata").is_some() => {
            Reaction::Answer(413, problem(413, "metadata_too_large", None))
        }
        _ => renewed(),
    })
    .await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    presence.reporter().set_metadata("load", 0.7);
    let running = tokio::spawn(presence.run(std::future::pending()));
    let seen = stub.until(|seen| count(seen, HEARTBEAT) >= 4).await;
    let reports = seen.iter().filter(|request| request.body.get("metadata").is_some());
    assert_eq!((reports.count(), running.is_finished()), (1, false));
    running.abort();
}

#[tokio::test]
async fn report_is_repeated_after_a_rate_limit() {
    let stub = Stub::start(|request, before| match request.line.as_str() {
        REGISTER => Reaction::Answer(201, registered("web-1", 1, TTL_MS)),
        _ if before == 1 => Reaction::Answer(429, problem(429, "quota_exceeded", None)),
        _ => renewed(),
    })
    .await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    presence.reporter().set_metadata("load", 0.7);
    let running = tokio::spawn(presence.run(std::future::pending()));
    let seen = stub.until(|seen| seen.len() > 2).await;
    assert_eq!((&seen[1].body, &seen[2].body["metadata"]), (&seen[2].body, &json!({"load": 0.7})));
    running.abort();
}

#[tokio::test]
async fn overdue_heartbeat_carries_the_report() {
    let stub = node(|_| renewed()).await;
    let presence = client(&stub).keep_alive(&web()).await.expect("registered");
    let registered_at = std::time::Instant::now();
    crate::directory::until("a heartbeat is overdue", || registered_at.elapsed().as_millis() > TTL_MS.into()).await;
    presence.reporter().set_metadata("load", 0.7);
    let running = tokio::spawn(presence.run(std::future::pending()));
    let seen = stub.until(|seen| seen.len() > 1).await;
    assert_eq!(seen[1].body["metadata"], json!({"load": 0.7}));
    running.abort();
}

#[tokio::test]
async fn registration_after_a_lost_lease_has_the_checks() {
    let stub = node(|_| Reaction::Answer(404, problem(404, "lease_not_found", None))).await;
    let request = build!(Registration { name: "web".into(), url: "http://a".into() });
    let registration = request.with_check("/health").with_check("tcp://a:1");
    let presence = client(&stub).keep_alive(&registration).await.expect("registered");
    presence.run(async { drop(stub.until(|seen| count(seen, REGISTER) >= 2).await) }).await.expect("deregistered");
    for request in stub.seen().iter().filter(|request| request.line == REGISTER) {
        assert_eq!(request.body["checks"], json!([{"path": "/health"}, {"url": "tcp://a:1"}]));
    }
}
