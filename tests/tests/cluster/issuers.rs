//! Logins outlast their issuer.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Cluster, KeyServer, Node, SigningKey, rollcall, wait_for, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(60);
const ISS: &str = "https://issuer.invalid";

async fn start(arguments: &[&str]) -> Cluster {
    Cluster::start_with_auth_in(&std::env::temp_dir(), 3, arguments, false).await
}

async fn put(node: &Node, path: &str, body: Value) -> Value {
    node.api.send(node.api.request(Method::PUT, path).json(&body)).await.expect("an answer").ok()
}

async fn set_issuer(node: &Node, jwks_url: &str) -> Value {
    put(node, "/api/issuers/i", json!({ "url": ISS, "jwks_url": jwks_url })).await
}

async fn start_with_issuer(server: &KeyServer) -> Cluster {
    let cluster = start(&[]).await;
    assert_eq!(set_issuer(&cluster.nodes[0], &server.url).await, json!({ "changed": true }));
    let rule = json!({ "issuer": "i", "audience": "rollcall", "match": { "sub": "cart" }, "tenant": "shop", "role": "agent" });
    put(&cluster.nodes[0], "/api/binding-rules/r", rule).await;
    cluster
}

async fn login(node: &Node, key: &SigningKey) -> u16 {
    let token = key.sign(json!({ "iss": ISS, "aud": "rollcall", "sub": "cart", "tenant_id": "shop" }));
    node.api.clone().with_token(&token).get("/api/whoami").await.status
}

async fn until_logins_get(nodes: &[Node], key: &SigningKey, status: u16) {
    for node in nodes {
        let what = format!("a login gets {status}");
        wait_until(&what, DEADLINE, || async { (login(node, key).await == status).then_some(()) }).await;
    }
}

async fn until_failing(cluster: &Cluster, count: u64) {
    for node in &cluster.nodes {
        let failing = || async { node.api.metric("rollcall_issuers_failing").await.filter(|now| *now == count) };
        wait_until("the metric shows the state of the fetches", DEADLINE, failing).await;
    }
}

fn output_of(cluster: &Cluster, arguments: [&str; 2]) -> String {
    let mut command = rollcall();
    command.args(arguments).args(["--endpoint", &cluster.nodes[0].client_address(), "--token", cluster.token()]);
    let output = command.output().expect("the program starts");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Only the first node sees the new key at the server. The server fails afterwards.
async fn rotate_and_restart(cluster: &mut Cluster, server: &KeyServer, [old, new]: [&SigningKey; 2]) {
    until_logins_get(&cluster.nodes, old, 200).await;
    server.publish(&[new]);
    until_logins_get(&cluster.nodes[..1], new, 200).await;
    server.fail();
    until_logins_get(&cluster.nodes, new, 200).await;
    cluster.restart_all().await;
    until_logins_get(&cluster.nodes, new, 200).await;
    for node in &cluster.nodes {
        assert_eq!(login(node, old).await, 503, "the key was withdrawn, and the node cannot ask for it");
    }
    until_failing(cluster, 1).await;
}

#[tokio::test]
async fn p18_keys_of_an_issuer_reach_every_node_and_survive_restarts() {
    let (old, new) = (SigningKey::new("old"), SigningKey::new("new"));
    let server = KeyServer::start(&[&old]).await;
    let mut cluster = start_with_issuer(&server).await;
    rotate_and_restart(&mut cluster, &server, [&old, &new]).await;
    let doctor = output_of(&cluster, ["cluster", "doctor"]);
    assert!(doctor.contains("cannot fetch the keys of issuer `i`: it uses the last ones"), "{doctor}");
    let list = output_of(&cluster, ["issuer", "list"]);
    assert!(list.contains("warning: issuer i: ") && list.contains("answered 503"), "{list}");

    assert!(set_issuer(&cluster.nodes[0], &format!("{}/other", server.url)).await["warning"].is_string());
    until_logins_get(&cluster.nodes, &new, 503).await;
    server.publish(&[&old]);
    until_failing(&cluster, 0).await;
    until_logins_get(&cluster.nodes, &old, 200).await;
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn p18_keys_of_the_setting_survive_restarts_and_count_only_for_their_url() {
    let (old, new) = (SigningKey::new("old"), SigningKey::new("new"));
    let server = KeyServer::start(&[&old]).await;
    let mut cluster = start(&["--snapshot-entries", "2"]).await;
    for node in &mut cluster.nodes {
        node.set_variable("ROLLCALL_JWT_JWKS_URL", Some(&server.url));
        node.set_variable("ROLLCALL_JWT_ISSUER", Some(ISS));
        node.set_variable("ROLLCALL_JWT_AUDIENCE", Some("rollcall"));
    }
    cluster.restart_all().await;
    rotate_and_restart(&mut cluster, &server, [&old, &new]).await;

    cluster.nodes[0].set_variable("ROLLCALL_JWT_JWKS_URL", Some(&format!("{}?secret", server.url)));
    cluster.restart_all().await;
    until_logins_get(&cluster.nodes[1..], &new, 200).await;
    assert_eq!(login(&cluster.nodes[0], &new).await, 503);
    let warnings = cluster.nodes[0].api.get("/readyz?verbose").await.ok()["warnings"].to_string();
    assert!(warnings.contains("jwt_jwks_url: it has none") && !warnings.contains("secret"), "{warnings}");
}

#[tokio::test]
async fn slow_fetch_counts_unless_a_later_one_has_overtaken_it() {
    let [first, withdrawn, last] = ["first", "withdrawn", "last"].map(SigningKey::new);
    let server = KeyServer::start(&[&first]).await;
    let cluster = start_with_issuer(&server).await;
    // Each node's own first fetch ends before one is held.
    for node in &cluster.nodes {
        set_issuer(node, &server.url).await;
    }
    server.publish(&[&withdrawn]);
    let held = server.hold_next();
    tokio::join!(set_issuer(&cluster.nodes[0], &server.url), async {
        let _answer = held.await.expect("a request");
        server.fail();
        wait_for(Duration::from_millis(2_300)).await;
    });
    until_logins_get(&cluster.nodes, &withdrawn, 200).await;

    server.publish(&[&withdrawn]);
    for node in &cluster.nodes {
        set_issuer(node, &server.url).await;
    }
    let held = server.hold_next();
    tokio::join!(set_issuer(&cluster.nodes[0], &server.url), async {
        let _answer = held.await.expect("a request");
        server.publish(&[&last]);
        set_issuer(&cluster.nodes[1], &server.url).await;
        server.fail();
        until_logins_get(&cluster.nodes[2..], &last, 200).await;
    });
    until_logins_get(&cluster.nodes, &last, 200).await;
    for node in &cluster.nodes {
        assert_ne!(login(node, &withdrawn).await, 200);
    }
}
