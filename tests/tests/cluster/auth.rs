//! Clusters that require tokens. Every node enforces the same rights.

use std::process::{Command, Output};
use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Cluster, Node, rollcall, succeeds, wait_for, wait_until};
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
    succeeds(user(&cluster, &admin, &["tenant", "create", "acme"]));
    let agent = create(&["--role", "agent", "--tenant", "acme", "--exact-service", "web"]);
    let other =
        create(&["--role", "agent", "--tenant", "acme", "--service", "*", "--ttl", "1h", "--description", "another"]);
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
async fn p10_one_node_turns_auth_on_and_only_an_administrator_ends_it() {
    let mut cluster = Cluster::start(3).await;
    let open = cluster.nodes[2].api.clone();
    let create =
        async |terms| open.post("/api/tokens", &terms).await.ok()["token"].as_str().expect("a token").to_owned();
    let admin = create(json!({ "role": "admin", "tenant": "*" })).await;
    let reader = create(json!({ "role": "reader" })).await;
    let agent = create(json!({ "role": "agent", "exact_services": ["web"] })).await;
    let web = json!({ "id": "web-1", "name": "web", "url": "http://a", "ttl_ms": 600_000 });
    open.post("/api/services/register", &web).await.ok();
    open.clone().with_tenant("shop").register("cart-1", 600_000).await;
    let watch = open.request(Method::GET, "/api/services/watch").timeout(DEADLINE).send().await.expect("a stream");
    let restart = async |node: &mut Node, auth: Option<&str>| {
        node.kill9();
        node.set_variable("ROLLCALL_AUTH", auth);
        node.start();
        node.ready(DEADLINE).await;
    };

    // The second node is frozen meanwhile, and the fourth one joins with default settings.
    cluster.nodes[1].stop();
    restart(&mut cluster.nodes[0], Some("true")).await;
    watch.text().await.expect("a stream that has no token ends");
    let (frozen, report) = (&cluster.nodes[1], json!({ "status": "error" }));
    let thaw = async {
        // The node cannot tell a shorter time from a pause between the leader's messages.
        wait_for(Duration::from_secs(2)).await;
        frozen.cont();
    };
    let (reported, ()) = tokio::join!(frozen.api.post("/api/services/web-1/heartbeat", &report), thaw);
    assert!([401, 503].contains(&reported.status), "{} {}", reported.status, reported.body);
    let mut fourth = Node::new(cluster.directory(), "fourth", vec!["--node-role=learner".to_owned()]);
    fourth.set_join(&cluster.nodes[0].peer_address());
    fourth.start();
    for node in cluster.nodes.iter().chain([&fourth]) {
        wait_until("the node asks for a token", DEADLINE, || async {
            let made = node.api.try_post("/api/tokens", &json!({ "role": "admin", "tenant": "*" })).await.ok()?;
            assert!([401, 503].contains(&made.status), "{} {}", made.status, made.body);
            (made.status == 401).then_some(())
        })
        .await;
        node.ready(DEADLINE).await;
        let api = |token: &str| node.api.clone().with_token(token);
        assert_eq!(api(&reader).ids("").await.expect("a list"), ["web-1"]);
        api(&agent).post("/api/services/web-1/heartbeat", &json!({})).await.ok();
        assert_eq!(api(&admin).with_tenant("shop").get("/api/access").await.ok()["mode"], "strict");
    }

    let endpoint = cluster.nodes[2].client_address();
    let end_auth = |token: &str| {
        let mut command = rollcall();
        command.args(["cluster", "end-auth", "--endpoint", &endpoint, "--token", token]);
        command
    };
    assert!(fails(end_auth(&admin), 4).contains("has the setting `auth`"));
    restart(&mut cluster.nodes[0], None).await;
    assert_eq!(cluster.nodes[0].api.get("/api/services").await.refused(401), "token_missing");
    fails(end_auth(&agent), 5);
    // On a busy machine, a member may not answer in time.
    wait_until("auth ends", DEADLINE, || async { end_auth(&admin).output().ok()?.status.success().then_some(()) })
        .await;
    assert_eq!(open.ids("").await.expect("a list"), ["web-1"]);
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
