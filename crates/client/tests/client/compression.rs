//! Lookups ask for compressed pages, and read what a node or a proxy makes of that.

use rollcall_client::{Client, DiscoverQuery, Error};
use serde_json::json;

use crate::stub::{Reaction, Stub, problem, service};

fn page() -> Vec<u8> {
    let page = json!({
        "services": [service("a", 1, 30_000)], "total_count": 1, "local_count": 1, "federated_count": 0,
        "federated_results": false, "search_time_ms": 0.1, "revision": 1,
    });
    page.to_string().into_bytes()
}

/// A frame that states its length, as those of a node do.
fn frame(text: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(text, 1).expect("a frame")
}

/// Looks up the ids of all instances, at one endpoint for each of these responses.
async fn discover(responses: Vec<(u16, Vec<u8>)>) -> Result<Vec<String>, Error> {
    let mut stubs = Vec::new();
    for (status, body) in responses {
        stubs.push(Stub::start(move |_, _| Reaction::Compressed(status, body.clone())).await);
    }
    let client = Client::builder()
        .fixed_endpoints(true)
        .endpoints(stubs.iter().map(|stub| &stub.endpoint))
        .build()
        .expect("a client");
    let found = client.instances(&DiscoverQuery::default()).await;
    assert_eq!(stubs[0].seen()[0].header("accept-encoding"), Some("zstd"));
    Ok(found?.services.into_iter().map(|service| service.id).collect())
}

#[tokio::test]
async fn page_is_read_from_one_frame_or_from_a_stream_of_frames() {
    let streamed = page().chunks(100).flat_map(|part| zstd::encode_all(part, 1).expect("a frame")).collect();
    for body in [frame(&page()), streamed] {
        assert_eq!(discover(vec![(200, body)]).await.expect("a page"), ["a"]);
    }
}

#[tokio::test]
async fn compressed_refusal_keeps_its_meaning() {
    let refusal = frame(problem(410, "cursor_expired", None).to_string().as_bytes());
    assert_eq!(discover(vec![(410, refusal)]).await.expect_err("a refusal").code(), Some("cursor_expired"));
    let found = discover(vec![(502, b"no frame".to_vec()), (200, frame(&page()))]).await;
    assert_eq!(found.expect("the second endpoint answers"), ["a"]);
}

#[tokio::test]
async fn broken_or_endless_body_is_an_error_that_names_the_cause() {
    let (cut, endless) = (frame(&page())[..50].to_vec(), frame(&vec![b' '; 1 << 20]).repeat(65));
    for (body, cause) in [(page(), "Unknown frame"), (cut, "incomplete frame"), (endless, "longer than 64 MiB")] {
        let error = discover(vec![(200, body)]).await.expect_err(cause);
        let Error::Answer { source, .. } = &error else { panic!("{error:?}") };
        assert!(source.to_string().contains(cause), "{source}");
    }
}
