//! The API's document, which every node serves.

use std::path::{Path, PathBuf};

use reqwest::Method;
use serde_json::Value;

use crate::node::Node;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/openapi.json")
}

/// The document in `docs`.
pub(crate) fn document() -> Value {
    let text = std::fs::read_to_string(golden()).expect("the API document");
    serde_json::from_str(&text).expect("JSON")
}

/// `UPDATE_GOLDEN=1` writes the file.
#[tokio::test]
async fn docs_openapi_json_is_current() {
    let node = Node::start().await;
    let answer = node.request(Method::GET, "/openapi.json").send().await.expect("an answer");
    assert_eq!(answer.status(), 200);
    assert_eq!(answer.headers()["content-type"], "application/json");
    let served = answer.text().await.expect("it is text");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(golden(), &served).expect("written");
    }
    let golden = std::fs::read_to_string(golden()).expect("the API document");
    assert!(golden == served, "docs/openapi.json differs from the code; UPDATE_GOLDEN=1 writes it");
}

/// The document can have only one type of each name, and would use it in both places.
#[test]
fn health_and_readiness_checks_have_separate_schemas() {
    let document = document();
    let schemas = &document["components"]["schemas"];
    assert!(schemas["HealthCheck"]["properties"]["interval_ms"].is_object());
    assert!(schemas["ReadinessCheck"]["properties"]["ok"].is_object());
}

/// `scripts/tools/generated-clients` shows that these names are enough for oapi-codegen.
#[test]
fn names_that_collide_in_go_have_another_one_there() {
    let document = document();
    assert_eq!(document["components"]["responses"]["quota_exceeded"]["x-go-name"], "QuotaExceededResponse");
    let parameters = document["paths"]["/v1/agents"]["get"]["parameters"].as_array().expect("parameters");
    let go_name =
        |name: &str| &parameters.iter().find(|parameter| parameter["name"] == name).expect(name)["x-go-name"];
    assert_eq!((go_name("agent_id").as_str(), go_name("agentId").as_str()), (None, Some("AgentIdAlias")));
}

/// `/docs` shows the operations of the tags that the document lists, and no others.
#[test]
fn each_operation_has_a_listed_tag() {
    let document = document();
    let listed: Vec<_> = document["tags"].as_array().expect("tags").iter().map(|tag| &tag["name"]).collect();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("operations") {
            assert!(listed.contains(&&operation["tags"][0]), "{method} {path} has the tags {}", operation["tags"]);
        }
    }
}

/// Any body can arrive too late, be too large, be compressed, or find the node's memory for bodies full.
#[test]
fn each_operation_with_a_body_names_the_errors_of_reading_it() {
    let document = document();
    for (path, item) in document["paths"].as_object().expect("paths") {
        let operations = item.as_object().expect("operations").iter();
        for (method, operation) in operations.filter(|(_, operation)| operation["requestBody"].is_object()) {
            let names = |status: &str| operation["responses"][status].is_object();
            assert!(names("408") && names("413") && names("503"), "{method} {path}");
            assert!(names("415") || names("422"), "{method} {path}");
        }
    }
}

/// Generated clients name their functions after the operation ids.
#[test]
fn operation_ids_are_unique() {
    let document = document();
    let items = document["paths"].as_object().expect("paths").values();
    let mut names: Vec<_> = items
        .flat_map(|item| item.as_object().expect("operations").values())
        .map(|operation| operation["operationId"].as_str().expect("each operation has an id"))
        .collect();
    names.sort_unstable();
    let count = names.len();
    names.dedup();
    assert_eq!(names.len(), count);
}
