//! The headers and passwords of checks reach the checked server, and nothing else.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Api, Cluster, Collector, Events, wait_until};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

const DEADLINE: Duration = Duration::from_secs(120);

const SECRET: &str = "hunter2";

/// `me:hunter2` in Base64.
const BASIC: &str = "bWU6aHVudGVyMg";

/// Answers with `status` to requests that have both secrets, and repeats each request in its answer.
async fn serve(listener: &TcpListener, status: u16) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let (mut head, mut reader) = (String::new(), BufReader::new(&mut stream));
        while reader.read_line(&mut head).await.is_ok_and(|bytes| bytes > 2) {}
        let status = if head.contains(SECRET) && head.contains(BASIC) { status } else { 401 };
        let _ = stream.write_all(format!("HTTP/1.1 {status} {SECRET}\r\n\r\n{head}").as_bytes()).await;
    }
}

async fn until_both_are(api: &Api, status: &str) {
    let query = format!("status={status}");
    wait_until(&query, DEADLINE, || async { (api.ids(&query).await.ok()?.len() == 2).then_some(()) }).await;
}

async fn assert_no_secret_in_answer(request: reqwest::RequestBuilder, status: u16) {
    let answer = request.header("accept", "application/json").send().await.expect("an answer");
    let (place, found) = (answer.url().to_string(), answer.status());
    let text = answer.text().await.expect("a text");
    assert_eq!(found, status, "{place}: {text}");
    assert_no_secret(&place, &text);
}

fn assert_no_secret(place: &str, text: &str) {
    let as_bytes = format!("{:?}", SECRET.as_bytes());
    for form in [SECRET, BASIC, as_bytes.trim_matches(['[', ']'])] {
        assert_eq!(text.lines().find(|line| line.contains(form)), None, "in {place}");
    }
}

#[tokio::test]
async fn secret_of_a_check_survives_a_restart_and_is_shown_nowhere() {
    let (collector, audit) = (Collector::start().await, tempfile::NamedTempFile::new().unwrap());
    let environment = [
        ("ROLLCALL_CHECK_ALLOW", "127.0.0.1"),
        ("ROLLCALL_LOG_LEVEL", "trace"),
        ("ROLLCALL_AUDIT_FILE", audit.path().to_str().unwrap()),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.endpoint()),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
    ];
    let mut cluster = Cluster::start_with_environment(2, &environment).await;
    let api = cluster.nodes[cluster.follower().await].api.clone();
    let mut events = Events::open(&api, "", "").await.expect("a watch");
    let listener = std::sync::Arc::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
    let start_server = |status| {
        let listener = listener.clone();
        AbortOnDropHandle::new(tokio::spawn(async move { serve(&listener, status).await }))
    };
    let (server, port) = (start_server(429), listener.local_addr().unwrap().port());

    api.register("native", 600_000).await;
    let put = |path: &str, body: Value| {
        let sampled = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        api.request(Method::PUT, path).header("traceparent", sampled).json(&body)
    };
    for (scheme, by_consul, by_native) in [("ftp", 400, 400), ("http", 200, 204)] {
        let url = format!("{scheme}://me:{SECRET}@127.0.0.1:{port}/h");
        let check = json!({"HTTP": url, "Header": {"X-Key": [SECRET]}, "Interval": "1s"});
        let service = json!({"Name": "web", "Port": port, "Check": check});
        assert_no_secret_in_answer(put("/v1/agent/service/register", service), by_consul).await;
        let check = json!({"url": url, "headers": {"X-Key": SECRET}, "interval_ms": 1_000});
        assert_no_secret_in_answer(put("/api/services/native/checks/c", check), by_native).await;
    }
    until_both_are(&api, "degraded").await;

    let paths = "/api/services?status=degraded /api/services/web /api/services/native /api/services/web/checks \
        /api/services/native/checks/c /api/changes /metrics /v1/agent/checks /v1/agent/services /v1/agent/service/web \
        /v1/health/service/web /v1/health/state/any /v1/catalog/service/web /eureka/apps";
    for path in paths.split(' ') {
        assert_no_secret_in_answer(api.request(Method::GET, path), 200).await;
    }
    api.register("last-event", 600_000).await;
    let mut watched = String::new();
    while !watched.contains("last-event") {
        watched += &events.next().await.expect("the watch goes on").data.to_string();
    }
    api.delete("/api/services/last-event").await;
    collector.span("the request that added a check", |span| span.name.contains("/checks/")).await;

    cluster.nodes.iter_mut().for_each(|node| node.kill9());
    drop(server);
    let _server = start_server(200);
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.ready().await;
    until_both_are(&api, "active").await;

    for (place, text) in [
        ("the watch", watched),
        ("the traces", format!("{:#?}", collector.spans())),
        ("the audit log", std::fs::read_to_string(&audit).unwrap()),
        ("the logs", cluster.nodes.iter().map(|node| node.log()).collect()),
    ] {
        assert!(text.contains("check"), "no check appears in {place}");
        assert_no_secret(place, &text);
    }
}
