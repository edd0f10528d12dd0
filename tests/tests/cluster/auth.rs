//! Clusters that require tokens. Every node enforces the same rights.

use std::process::{Command, Output};
use std::time::Duration;

use rollcall_tests::{Cluster, rollcall, succeeds, wait_until};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

/// A command of a user, with the additional flags `--token` and `--ca`.
fn user(cluster: &Cluster, token: &str, arguments: &[&str]) -> Command {
    let mut command = rollcall();
    command.args(arguments).args(["--endpoint", &cluster.endpoints(), "--token", token]);
    command.arg("--ca").arg(cluster.certificates().join("client-ca.pem"));
    command
}

fn fails(mut command: Command, code: i32) -> String {
    let Output { status, stderr, .. } = command.output().expect("the program starts");
    let error = String::from_utf8_lossy(&stderr).into_owned();
    assert_eq!(status.code(), Some(code), "{command:?}: {error}");
    error
}

const WEB: [&str; 8] = ["--name", "web", "--url", "http://a", "--ttl", "10m", "--type", "service"];

#[tokio::test]
async fn cluster_with_tokens_works() {
    let mut cluster = Cluster::start_with_auth(3).await;
    let admin = cluster.token().to_owned();
    succeeds(user(&cluster, &admin, &["cluster", "wait", "--ready", "--voters", "3"]));
    let create = |arguments: &[&str]| {
        let arguments = [&["token", "create"], arguments].concat();
        succeeds(user(&cluster, &admin, &arguments)).trim().to_owned()
    };
    let agent = create(&["--role", "agent", "--tenant", "acme"]);
    let other = create(&["--role", "agent", "--tenant", "acme", "--ttl", "1h", "--description", "another"]);
    let reader = create(&["--role", "reader", "--tenant", "acme"]);
    let register = |id: &str| [&["register", "--id", id][..], &WEB].concat().join(" ");
    let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let run = |token: &str, line: &str| {
        let words = words(line);
        user(&cluster, token, &words.iter().map(String::as_str).collect::<Vec<_>>())
    };
    succeeds(run(&agent, &register("a")));
    succeeds(run(&agent, "heartbeat a"));
    assert!(succeeds(run(&reader, "discover --consistency linearizable")).contains("1 of 1"));
    // Exit code 5 means that the request is not allowed.
    assert!(fails(run("rctoken-x", "discover"), 5).contains("token_invalid"));
    assert!(fails(run(&reader, &register("b")), 5).contains("this needs the role `agent`"));
    assert!(fails(run(&other, "deregister a"), 5).contains("another client registered"));
    assert!(fails(run(&agent, "discover --tenant umbrella"), 5).contains("for tenant `acme`"));
    assert!(fails(run(&agent, "token list"), 5).contains("this needs the role `admin`"));

    // The leader is killed. No write is lost, and the other nodes accept the tokens.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    let again = [&["register", "--id", "b"][..], &WEB].concat();
    succeeds(user(&cluster, &agent, &again));
    cluster.nodes[leader].start();
    cluster.ready().await;
    cluster.assert_equal_digests().await;

    // A revoked token is refused at every node, also after all have restarted.
    let id = agent.split('-').nth(1).expect("an id");
    succeeds(user(&cluster, &admin, &["token", "revoke", id]));
    let wait_for_refusal = async |cluster: &Cluster| {
        for node in &cluster.nodes {
            let api = node.api.clone().with_token(&agent);
            wait_until("the token is refused", DEADLINE, || async {
                let answer = api.try_get("/api/services").await.ok()?;
                (answer.status == 401 && answer.body["code"] == "token_revoked").then_some(())
            })
            .await;
        }
    };
    wait_for_refusal(&cluster).await;
    cluster.restart_all().await;
    wait_for_refusal(&cluster).await;
    let list = succeeds(user(&cluster, &admin, &["token", "list"]));
    assert!(list.contains("revoked") && list.contains("another"), "{list}");
    assert!(!list.contains(agent.rsplit('-').next().expect("a secret")), "{list}");

    // No log contains a secret.
    for token in [&admin, &agent, &other, &reader] {
        let secret = token.rsplit('-').next().expect("a secret");
        for node in &cluster.nodes {
            assert!(!node.log().contains(secret), "a token is in the log of {}", node.client_address());
        }
    }
    node_asks_the_leader_about_an_unknown_token(cluster).await;
}

#[tokio::test]
async fn token_reset_creates_an_administrator_token() {
    let cluster = Cluster::start_with_auth(1).await;
    let data_dir = cluster.nodes[0].data_dir();
    let mut command = rollcall();
    command.args(["token", "reset", "--data-dir"]).arg(&data_dir);
    let token = succeeds(command).trim().to_owned();
    let answer = cluster.nodes[0].api.get("/api/tokens").await;
    assert_eq!(answer.refused(401), "token_revoked");
    let answer = cluster.nodes[0].api.clone().with_token(&token).get("/api/tokens").await;
    assert_eq!(answer.ok()["tokens"].as_array().map(Vec::len), Some(2));
    assert!(!data_dir.join("admin-token").exists(), "the file with the token is still there");

    // If no node runs, the command leaves no file that a later start would find.
    let elsewhere = cluster.directory().join("elsewhere");
    std::fs::create_dir(&elsewhere).expect("a directory");
    let mut command = rollcall();
    command.args(["token", "reset", "--timeout", "200ms", "--data-dir"]).arg(&elsewhere);
    assert!(fails(command, 7).contains("no node answered"));
    assert_eq!(std::fs::read_dir(&elsewhere).expect("a directory").count(), 0);
}

/// A new token is valid at all nodes at once. If a node cannot find out whether a token is valid, it answers 503.
async fn node_asks_the_leader_about_an_unknown_token(mut cluster: Cluster) {
    for index in [1, 2, 0] {
        let created = cluster.nodes[index].api.post("/api/tokens", &json!({ "role": "reader" })).await.ok();
        let token = created["token"].as_str().expect("a token");
        for node in &cluster.nodes {
            node.api.clone().with_token(token).get("/api/services").await.ok();
        }
    }
    let follower = cluster.follower().await;
    for index in (0..3).filter(|index| *index != follower) {
        cluster.nodes[index].kill9();
    }
    let unknown = "rctoken-0000000000000001-0000000000000000000000000000000000000000000000000000000000000000";
    let api = cluster.nodes[follower].api.clone();
    wait_until("the node notices that it is alone", DEADLINE, || async {
        let answer = api.clone().with_token(unknown).try_get("/api/services").await.ok()?;
        (answer.status == 503).then_some(())
    })
    .await;
    // It still accepts the token that it knows.
    api.get("/api/services").await.ok();
    let answer = api.without_token().get("/api/services").await;
    assert_eq!(answer.refused(401), "token_missing");
}
