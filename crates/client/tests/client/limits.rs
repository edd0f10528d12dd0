//! What is too long gets an error that names the limit, and no other endpoint is tried.

use rollcall_client::api::{Registration, build};
use rollcall_client::{Client, Directory, DiscoverQuery, Filters, with_sources};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::stub::Stub;

fn client(endpoint: &str) -> Client {
    Client::builder().endpoint(endpoint).fixed_endpoints(true).build().expect("a client")
}

/// Answers with this head, and then with blanks for as long as the client reads.
async fn endless(head: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        let blanks = vec![b' '; 1 << 20];
        while let Ok((mut stream, _)) = listener.accept().await {
            drop(stream.readable().await);
            drop(stream.write_all(head.as_bytes()).await);
            while stream.write_all(&blanks).await.is_ok() {}
        }
    });
    endpoint
}

#[tokio::test]
async fn response_of_any_length_ends_at_the_limit() {
    for head in ["HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\ncontent-length: 400000000\r\n\r\n"] {
        let client = client(&endless(head).await).with_timeout(std::time::Duration::from_secs(60));
        let page = client.instances(&DiscoverQuery::default()).await.expect_err("no page");
        let metrics = client.metrics().await.expect_err("no metrics");
        for error in [page, metrics] {
            assert!(with_sources(&error).contains("longer than 64 MiB"), "{error:?}");
        }
    }
}

#[tokio::test]
async fn oversized_request_is_refused_without_being_sent() {
    let stub = Stub::answering(500, Value::Null).await;
    let client = client(&stub.endpoint);
    let filters = Filters { tags: vec!["ü".repeat(12_000)], ..Filters::default() };
    let query = DiscoverQuery { filters: filters.clone(), ..DiscoverQuery::default() };
    let error = client.instances(&query).await.expect_err("a refusal");
    assert!(error.status() == Some(414) && error.to_string().contains("64 KiB"), "{error:?}");
    let error = Directory::start(&client, filters).ready().await.expect_err("a refusal");
    assert_eq!(error.code(), Some("uri_too_long"));

    let metadata = serde_json::from_value(json!({"text": "x".repeat(17 << 20)})).expect("metadata");
    let registration = build!(Registration { name: "web".to_owned(), url: "http://a".to_owned(), metadata });
    let error = client.register_instance(&registration).await.expect_err("a refusal");
    assert!(error.status() == Some(413) && error.to_string().contains("16 MiB"), "{error:?}");
    assert!(!error.may_have_been_applied() && stub.seen().is_empty());
}

#[tokio::test]
async fn refusal_of_a_long_url_is_final_without_a_problem_document() {
    for status in [414, 431] {
        let stub = Stub::answering(status, Value::Null).await;
        let error = Directory::start(&client(&stub.endpoint), Filters::default()).ready().await.expect_err("no");
        assert_eq!((error.code(), stub.seen().len()), (Some("uri_too_long"), 1));
    }
}
