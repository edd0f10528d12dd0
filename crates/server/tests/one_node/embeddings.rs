//! The search by meaning, with a mock of the embeddings endpoint.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use futures_util::future::join_all;
use parking_lot::Mutex;
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::node::{Node, answer, reserve_address, until};

/// The mock's model has a dimension for each topic, and one for all other texts.
const TOPICS: [[&str; 2]; 2] = [["invoices", "bill"], ["forecasts", "rain"]];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Status(u16),
    Body(&'static str),
    RetryInTenMinutes,
    Silence,
    /// Answers with this status to more than 4 texts, to more than 300 bytes, and to the word "poison".
    Limits(u16),
    /// Answers 400 to this word.
    Refuses(&'static str),
}

#[derive(Default)]
struct Behaviour {
    fault: Option<Fault>,
    key: Option<&'static str>,
    /// Both make another model.
    rotation: usize,
    more_dimensions: usize,
    /// Is in every dimension, so that unrelated texts are similar.
    offset: f64,
    requests: Vec<Vec<String>>,
}

#[derive(Clone, Default)]
struct Mock(Arc<Mutex<Behaviour>>);

impl Mock {
    async fn listen(&self, address: &str) -> Settings {
        let listener = TcpListener::bind(address).await.expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let routes = Router::new().route("/v1/embeddings", axum::routing::post(embed)).with_state(self.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await.expect("the server runs") });
        settings(&address)
    }

    async fn with_node(fault: Option<Fault>) -> (Self, Node) {
        let mock = Self::default();
        mock.0.lock().fault = fault;
        let node = Node::start_with(mock.listen("127.0.0.1:0").await).await;
        (mock, node)
    }

    /// How many texts with this word it got.
    fn got(&self, word: &str) -> usize {
        self.0.lock().requests.iter().flatten().filter(|text| text.contains(word)).count()
    }
}

async fn embed(State(mock): State<Mock>, headers: HeaderMap, Json(request): Json<Value>) -> Response {
    let response = respond(&mut mock.0.lock(), &headers, &request);
    match response {
        Some(response) => response,
        None => std::future::pending().await,
    }
}

fn respond(mock: &mut Behaviour, headers: &HeaderMap, request: &Value) -> Option<Response> {
    let texts: Vec<String> = serde_json::from_value(request["input"].clone()).expect("a list of texts");
    mock.requests.push(texts.clone());
    let status = |status| Some(StatusCode::from_u16(status).expect("a status").into_response());
    let key = headers.get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    if key != mock.key || request["model"] != "topics" {
        return status(401);
    }
    let is_beyond_limits = texts.len() > 4 || texts.iter().any(|text| text.len() > 300 || text.contains("poison"));
    match mock.fault {
        Some(Fault::Status(code)) => return status(code),
        Some(Fault::Limits(code)) if is_beyond_limits => return status(code),
        Some(Fault::Body(body)) => return Some(body.into_response()),
        Some(Fault::RetryInTenMinutes) => {
            return Some((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "600")]).into_response());
        }
        Some(Fault::Silence) => return None,
        Some(Fault::Refuses(word)) if texts.iter().any(|text| text.contains(word)) => return status(400),
        Some(Fault::Limits(_) | Fault::Refuses(_)) | None => {}
    }
    let item = |(index, text): (usize, &String)| {
        let topic = TOPICS.iter().position(|words| words.iter().any(|word| text.contains(word)));
        let mut vector = vec![mock.offset; TOPICS.len() + 1 + mock.more_dimensions];
        vector[topic.unwrap_or(TOPICS.len())] = 7.5;
        vector.rotate_right(mock.rotation);
        json!({"index": index, "embedding": vector})
    };
    // Only the index says to which text a vector belongs.
    let data: Vec<Value> = texts.iter().enumerate().rev().map(item).collect();
    Some(Json(json!({"model": "topics", "data": data})).into_response())
}

fn settings(address: &str) -> Settings {
    Settings {
        embeddings_url: Some(format!("http://{address}/v1")),
        embeddings_model: Some("topics".to_owned()),
        ..Node::founder()
    }
}

fn agent(id: &str, name: &str, description: &str) -> Value {
    let metadata = json!({"description": description, "owner": "unsent"});
    json!({"id": id, "name": name, "url": "http://127.0.0.1:9/unsent", "ttl_ms": 600_000, "metadata": metadata})
}

async fn register(node: &Node, name: &str, description: &str) {
    assert_eq!(node.register(agent(name, name, description)).await.status, 201);
}

async fn register_both(node: &Node) {
    register(node, "ledger", "Books invoices").await;
    register(node, "skye", "Weather forecasts").await;
}

/// The best instance, and why the search went by words. Each is empty if there is none.
async fn search(node: &Node, task: &str) -> [String; 2] {
    let found = answer(node.request(Method::GET, "/api/services").query(&[("task", task)])).await;
    assert_eq!(found.status, 200, "{found:?}");
    [&found.body["services"][0]["name"], &found.body["search"]["reason"]]
        .map(|value| value.as_str().unwrap_or_default().to_owned())
}

async fn until_found_by_meaning(node: &Node) {
    until("the search goes by meaning", async || {
        search(node, "pay a bill").await == ["ledger", ""] && search(node, "will it rain").await == ["skye", ""]
    })
    .await;
}

async fn until_metric(node: &Node, name: &str, value: u64) {
    let line = format!("\nrollcall_embeddings_{name} {value}\n");
    until(&line, async || node.get("/metrics").await.body.as_str().is_some_and(|text| text.contains(&line))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p10_each_tenant_has_one_vector_for_each_distinct_text() {
    let (mock, node) = Mock::with_node(None).await;
    register_both(&node).await;
    let replica = agent("unsent-2", "ledger", "Books invoices");
    assert_eq!(node.register(replica.clone()).await.status, 201);
    until_metric(&node, "cached", 2).await;
    until_found_by_meaning(&node).await;
    let tasks = mock.got("bill");
    until_found_by_meaning(&node).await;
    assert_eq!((mock.got("invoices"), mock.got("bill")), (1, tasks));

    let other = node.request(Method::POST, "/api/services/register").header("x-tenant-id", "unsent");
    assert_eq!(answer(other.json(&replica)).await.status, 201);
    until_metric(&node, "cached", 3).await;
    assert_eq!((mock.got("invoices"), mock.got("unsent")), (2, 0));

    node.delete("/api/services/skye").await;
    until_metric(&node, "cached", 2).await;
    register(&node, "skye", "Weather forecasts").await;
    until_metric(&node, "cached", 3).await;
    assert_eq!(mock.got("forecasts"), 1, "an instance that returns has its vector");
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn endpoint_that_starts_late_gets_the_texts_in_batches() {
    let (address, _reserved) = reserve_address();
    let node = Node::start_with(settings(&address)).await;
    register_both(&node).await;
    for number in 0..40 {
        register(&node, &format!("other-{number}"), "Sorts mail").await;
    }
    until_metric(&node, "missing", 42).await;
    until("the search goes by words", async || search(&node, "invoices").await == ["ledger", "unreachable"]).await;
    let ready = node.get("/readyz?verbose").await;
    assert!(ready.status == 200 && ready.body["warnings"].to_string().contains("embeddings"), "{ready:?}");

    let mock = Mock::default();
    mock.listen(&address).await;
    until_metric(&node, "missing", 0).await;
    until_found_by_meaning(&node).await;
    assert_eq!(mock.0.lock().requests.iter().map(Vec::len).max(), Some(32));
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn search_goes_by_words_while_the_endpoint_is_wrong() {
    let (mock, node) = Mock::with_node(None).await;
    register_both(&node).await;
    until_found_by_meaning(&node).await;
    for (fault, reason) in [
        (Fault::Status(500), "refused"),
        (Fault::Status(503), "busy"),
        (Fault::Body("<html>"), "invalid_answer"),
        (Fault::Body(r#"{"model": "topics", "data": []}"#), "invalid_answer"),
        (Fault::Body(r#"{"model": "topics", "data": [{"index": 1, "embedding": [1, 0, 0]}]}"#), "invalid_answer"),
        (Fault::Body(r#"{"model": "topics", "data": [{"embedding": [NaN, 0, 0]}]}"#), "invalid_answer"),
        (Fault::Body(r#"{"model": "topics", "data": [{"embedding": [1e99, 0, 0]}]}"#), "invalid_answer"),
        (Fault::Body(r#"{"model": "topics", "data": [{"embedding": [0, 0, 0]}]}"#), "invalid_answer"),
    ] {
        mock.0.lock().fault = Some(fault);
        until(&format!("{fault:?}"), async || search(&node, "invoices").await == ["ledger", reason]).await;
        mock.0.lock().fault = None;
        until_found_by_meaning(&node).await;
    }
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn searches_do_not_ask_an_endpoint_that_is_silent_or_wants_a_pause() {
    let case = async |fault: Fault, reason: &str| {
        let (mock, node) = Mock::with_node(None).await;
        register_both(&node).await;
        until_found_by_meaning(&node).await;
        mock.0.lock().fault = Some(fault);
        until(reason, async || search(&node, "invoices").await == ["ledger", reason]).await;
        until_metric(&node, "failing", 1).await;
        register(&node, "post", "Sorts mail").await;
        assert_eq!(search(&node, "unasked mail").await, ["post", reason]);
        assert_eq!((mock.got("unasked"), mock.got("Sorts")), (0, 0));
        node.stop().await.unwrap();
    };
    tokio::join!(case(Fault::Silence, "slow"), case(Fault::RetryInTenMinutes, "busy"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn limits_and_a_refused_text_keep_no_other_text_from_its_vector() {
    let case = async |status: u16| {
        // The texts gather while the model loads.
        let (mock, node) = Mock::with_node(Some(Fault::Status(503))).await;
        register(&node, "apple", "Has poison").await;
        register(&node, "ledger", &format!("Books invoices {}", "账".repeat(300))).await;
        register(&node, "skye", "Weather forecasts").await;
        for number in 0..12 {
            register(&node, &format!("other-{number}"), "Sorts mail").await;
        }
        mock.0.lock().fault = Some(Fault::Limits(status));
        until_metric(&node, "cached", 14).await;
        until_metric(&node, "missing", 1).await;
        until("one task is refused", async || search(&node, "poison").await == ["apple", "refused"]).await;
        until_found_by_meaning(&node).await;
        let long = format!("pay a bill {}", "é".repeat(400));
        until("a long task is cut", async || search(&node, &long).await == ["ledger", ""]).await;
        node.stop().await.unwrap();
    };
    join_all([case(400), case(413), case(500)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn another_model_replaces_all_vectors() {
    let (mock, node) = Mock::with_node(None).await;
    register_both(&node).await;
    until_found_by_meaning(&node).await;
    mock.0.lock().more_dimensions = 2;
    until("other dimensions", async || search(&node, "one bill").await == ["ledger", ""]).await;
    // Among the old vectors, a bill is now like the weather.
    mock.0.lock().rotation = 1;
    until("the same dimensions", async || search(&node, "another bill").await == ["ledger", ""]).await;
    until_found_by_meaning(&node).await;
    assert_eq!(mock.got("invoices"), 3);
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn scores_begin_at_the_cosine_of_unrelated_texts() {
    // Unrelated texts have 0 and 0.86.
    for offset in [0.0, 4.0] {
        let mock = Mock::default();
        mock.0.lock().offset = offset;
        let node = Node::start_with(mock.listen("127.0.0.1:0").await).await;
        register(&node, "post", "Sorts mail").await;
        register_both(&node).await;
        until_found_by_meaning(&node).await;
        // The model knows nothing of mail, so there the words decide.
        for (task, weak) in
            [("qzx+vbnm", &[][..]), ("pay+a+bill", &[false]), ("delete+invoices", &[true]), ("sort+mail", &[false])]
        {
            let found = node.get(&format!("/api/services?task={task}")).await.body;
            let all: Vec<_> = found["services"].as_array().unwrap().iter().map(|one| one["weak"] == true).collect();
            assert_eq!(all, weak, "{offset}, {task}: {found}");
        }
        node.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn search_goes_by_words_until_the_model_is_measured() {
    let (mock, node) = Mock::with_node(Some(Fault::Refuses("Lighthouse"))).await;
    register_both(&node).await;
    until_metric(&node, "failing", 1).await;
    assert_eq!(search(&node, "invoices").await, ["ledger", "refused"]);
    mock.0.lock().fault = None;
    until_found_by_meaning(&node).await;
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn key_file_is_read_again() {
    let (mock, file) = (Mock::default(), tempfile::NamedTempFile::new().unwrap());
    mock.0.lock().key = Some("new-key");
    std::fs::write(&file, "old-key").unwrap();
    let settings = mock.listen("127.0.0.1:0").await;
    let node = Node::start_with(Settings { embeddings_key_file: Some(file.path().to_owned()), ..settings }).await;
    register_both(&node).await;
    until("the key is refused", async || search(&node, "invoices").await == ["ledger", "refused"]).await;
    std::fs::write(&file, "\u{feff}new-key\r\n").unwrap();
    until_found_by_meaning(&node).await;
    node.stop().await.unwrap();
}

#[test]
fn faulty_settings_are_named_without_their_secrets() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "Bearer hidden").unwrap();
    let settings = Settings {
        data_dir: Some("data".into()),
        embeddings_model: None,
        embeddings_key_file: Some(file.path().to_owned()),
        ..settings("me:hidden@127.0.0.1:9")
    };
    let Err(error) = settings.resolve() else { panic!("the settings were accepted") };
    let error = format!("{error:?}");
    for fault in ["embeddings_url: must have no user", "embeddings_url: needs", "must have only the key"] {
        assert!(error.contains(fault) && !error.contains("hidden"), "{error}");
    }
}

#[tokio::test]
async fn endpoint_may_need_azures_header_and_refuse_the_format() {
    let hosted = async |mock: State<Mock>, headers: HeaderMap, request: Json<Value>| match headers.get("api-key") {
        Some(key) if key == "k" && request.get("encoding_format").is_none() => embed(mock, headers, request).await,
        _ => StatusCode::BAD_REQUEST.into_response(),
    };
    let (mock, key_file) = (Mock::default(), tempfile::NamedTempFile::new().expect("a file"));
    mock.0.lock().key = Some("k");
    std::fs::write(&key_file, "k").expect("a file");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = format!("{}/openai/deployments", listener.local_addr().expect("an address"));
    tokio::spawn(axum::serve(listener, Router::new().fallback(hosted).with_state(mock)).into_future());
    let node =
        Node::start_with(Settings { embeddings_key_file: Some(key_file.path().into()), ..settings(&address) }).await;
    register_both(&node).await;
    until_found_by_meaning(&node).await;
}
