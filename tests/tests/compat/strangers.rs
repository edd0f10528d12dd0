//! The previous release took binding rules and `jwt_*` settings that admit strangers. The check before the upgrade names
//! them, and a current node admits nobody by them.

use std::path::Path;

use reqwest::Method;
use rollcall_tests::{Cluster, KeyServer, Node, SigningKey, rollcall};
use serde_json::{Value, json};

use crate::release::previous_program;
use crate::upgrade::restart;

const ISS: &str = "https://issuer.invalid";
const TOKEN: &str = "rctoken-0123456789abcdef-0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const CHECK: [&str; 4] = ["cluster", "upgrade", "--check", "--wait"];

/// Three nodes of the previous release, each with these arguments.
async fn start(old: &Path, arguments: &[&str]) -> Cluster {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["a", "b", "c"].map(|name| Node::new(directory.path(), name, Vec::new()));
    let join = format!("--join={}", nodes.each_ref().map(Node::peer_address).join(","));
    for node in &mut nodes {
        [&join, "--bootstrap-expect=3"].iter().chain(arguments).for_each(|argument| node.add_argument(argument));
        node.set_token(TOKEN);
        node.set_program(Some(old));
    }
    Cluster::resume(directory, nodes.into()).await
}

/// Runs the current program, checks its exit code, and returns all its output.
async fn run(node: &Node, variables: &[(&str, &str)], arguments: &[&str], code: i32) -> String {
    let mut command = tokio::process::Command::from(rollcall());
    command.args(arguments).args(["--endpoint", &node.client_address()]);
    command.env("ROLLCALL_TOKEN", TOKEN).envs(variables.iter().copied());
    let output = command.output().await.expect("the program starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {said}");
    said
}

async fn put(node: &Node, path: &str, body: Value) {
    node.api.send(node.api.request(Method::PUT, path).json(&body)).await.expect("an answer").ok();
}

#[tokio::test]
async fn stored_rule_without_a_condition_is_named_before_the_upgrade_and_admits_nobody_after_it() {
    let Some(old) = &previous_program("the upgrade of a rule without a condition") else { return };
    let key = SigningKey::new("key");
    let server = KeyServer::start(&[&key]).await;
    // These settings accept the stranger's token too, if the rule lets go of it.
    let (keys, issuer) = (format!("--jwt-jwks-url={}", server.url), format!("--jwt-issuer={ISS}"));
    let first_token = format!("--first-token={TOKEN}");
    let arguments = ["--auth", &first_token, &keys, &issuer, "--jwt-audience=rollcall", "--jwt-tenant=default"];
    let mut cluster = start(old, &arguments).await;
    let node = &cluster.nodes[0];
    put(node, "/api/issuers/ci", json!({ "url": ISS, "jwks_url": server.url })).await;
    let mut rule = json!({ "issuer": "ci", "audience": "rollcall", "tenant": "*", "role": "admin" });
    put(node, "/api/binding-rules/deploy", rule.clone()).await;
    let token = key.sign(json!({ "iss": ISS, "aud": "rollcall", "sub": "repo:stranger/x" }));
    let stranger = node.api.clone().with_token(&token);
    assert_eq!(stranger.get("/api/whoami").await.ok()["role"], "admin");

    let names_step = |said: &str| said.contains("`deploy`") && said.contains("--match 'sub=*'");
    let said = run(node, &[], &CHECK, 4).await;
    assert!(names_step(&said), "{said}");
    let operator = node.api.post("/api/tokens", &json!({ "role": "operator", "tenant": "*" })).await.ok();
    let said = run(node, &[("ROLLCALL_TOKEN", operator["token"].as_str().expect("a token"))], &CHECK, 4).await;
    assert!(said.contains("the binding rules are not checked"), "{said}");

    restart(&mut cluster.nodes[0], None).await;
    cluster.ready().await;
    let node = &cluster.nodes[0];
    let refused = stranger.get("/api/whoami").await;
    assert!(refused.status == 401 && names_step(&refused.body.to_string()), "{}", refused.body);
    assert!(node.api.get("/api/binding-rules").await.ok()["faults"]["deploy"].is_string());
    for (arguments, code) in [(["binding-rule", "list"], 0), (["cluster", "doctor"], 9)] {
        let said = run(node, &[], &arguments, code).await;
        assert!(names_step(&said), "{said}");
    }

    // A node of the previous release takes the step too.
    rule["match"] = json!({ "sub": "*" });
    put(&cluster.nodes[1], "/api/binding-rules/deploy", rule).await;
    assert_eq!(stranger.get("/api/whoami").await.ok()["role"], "admin");
    let said = run(node, &[], &CHECK, 0).await;
    assert!(said.contains("not checked") && said.contains("--config"), "{said}");
    assert_settings_are_checked(node).await;
}

async fn assert_settings_are_checked(node: &Node) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("node.toml").display().to_string();
    // Only the node may be able to read the keys.
    std::fs::write(&file, "data_dir = 'd'\nauth = true\njwt_jwks = 'keys.json'\njwt_issuer = 'i'").expect("a file");
    let with_file = [&CHECK[..], &["--config", &file]].concat();
    for (variables, arguments, code, expected) in [
        (&[][..], &with_file[..], 4, "jwt_jwks: needs jwt_audience"),
        (&[("ROLLCALL_CONFIG", &*file)], &CHECK, 4, "jwt_jwks: needs jwt_audience"),
        (&[("ROLLCALL_JWT_AUDIENCE", "a")], &with_file, 0, "this program accepts the settings in"),
        (&[("ROLLCALL_JWT_JWKS_URL", "http://issuer.invalid/keys")], &CHECK, 4, "must be an https URL"),
        (&[("ROLLCALL_SOORMA_ORIGINS", "http://a")], &CHECK, 4, "ROLLCALL_ALLOWED_ORIGINS"),
    ] {
        let said = run(node, variables, arguments, code).await;
        assert!(said.contains(expected), "{variables:?}: {said}");
    }
}

#[tokio::test]
async fn key_without_auth_is_named_by_the_answers_of_the_nodes() {
    let Some(old) = &previous_program("the upgrade of a key without auth") else { return };
    let cluster = start(old, &["--jwt-secret=dev-identity-signing-key"]).await;
    let said = run(&cluster.nodes[0], &[], &CHECK, 4).await;
    assert!(said.contains("set `auth`"), "{said}");
    assert!(cluster.nodes.iter().all(|node| said.contains(&node.client_address())), "{said}");
}
