//! Quotas apply at every node, also after a change of leader or a restart. One test uses all security features
//! together: TLS, tokens, signatures and quotas.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use reqwest::Method;
use rollcall_tests::{Api, Cluster, Node, pace, rollcall, succeeds, wait_until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

const DEADLINE: Duration = Duration::from_secs(120);

/// How often a tenant floods each node. This is ten times its quota.
const FLOOD_INTERVAL: Duration = Duration::from_millis(20);

/// A command of a user, with the additional flags `--token` and `--ca`.
fn user(cluster: &Cluster, token: &str, line: &str) -> Command {
    let mut command = rollcall();
    command.args(line.split(' ')).env("ROLLCALL_ENDPOINTS", cluster.endpoints());
    command.args(["--token", token, "--ca"]).arg(cluster.certificates().join("client-ca.pem"));
    command
}

fn fails(mut command: Command, code: i32) -> String {
    let Output { status, stderr, .. } = command.output().expect("the program starts");
    let error = String::from_utf8_lossy(&stderr).into_owned();
    assert_eq!(status.code(), Some(code), "{command:?}: {error}");
    error
}

fn create_token(cluster: &Cluster, tenant: &str, line: &str) -> String {
    succeeds(user(cluster, cluster.token(), &format!("tenant create {tenant}")));
    succeeds(user(cluster, cluster.token(), &format!("token create --tenant {tenant} {line}"))).trim().to_owned()
}

fn registration(id: &str) -> Value {
    json!({ "id": id, "name": "web", "url": format!("http://{id}"), "ttl_ms": 600_000 })
}

async fn register(api: &Api, body: &Value) -> rollcall_tests::Answer {
    api.post("/api/services/register", body).await
}

/// The last function kills nodes.
#[tokio::test]
async fn quotas_hold_at_every_node() {
    let cluster = Cluster::start_with_auth(3).await;
    p3_a_tenant_that_floods_every_node_keeps_its_leases_and_disturbs_nobody(&cluster).await;
    p2_a_quota_is_counted_exactly_by_all_nodes_together_and_outlives_them(cluster).await;
}

async fn p2_a_quota_is_counted_exactly_by_all_nodes_together_and_outlives_them(mut cluster: Cluster) {
    let admin = cluster.token().to_owned();
    let acme = create_token(&cluster, "acme", "--role agent --service *");
    let other = create_token(&cluster, "umbrella", "--role agent --service *");
    let quota = "--tenant acme tenant quota set --registrations 5 --requests-per-second 1000000";
    assert!(succeeds(user(&cluster, &admin, quota)).contains("registrations         5"));
    let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api.clone().with_token(&acme)).collect();

    // Of thirty concurrent registrations at three nodes, five succeed.
    let bodies: Vec<Value> = (0..30).map(|n| registration(&format!("web-{n}"))).collect();
    let requests = bodies.iter().enumerate().map(|(n, body)| register(&apis[n % 3], body));
    let answers = futures_util::future::join_all(requests).await;
    let own: Vec<&Value> =
        bodies.iter().zip(&answers).filter(|(_, answer)| answer.status == 201).map(|(body, _)| body).collect();
    assert_eq!(own.len(), 5, "{answers:?}");
    for refused in answers.iter().filter(|answer| answer.status != 201) {
        assert_eq!(refused.refused(429), "quota_exceeded");
        assert_eq!(refused.body["quota"], json!({"quota": "registrations", "limit": 5, "used": 5}));
        assert_eq!(refused.header_number("retry-after"), 10);
    }
    assert!(fails(user(&cluster, &acme, "register --name web --url http://a"), 6).contains("5 of 5 are in use"));

    // At every node, existing instances can continue, other tenants can register, and further registrations are
    // refused.
    let assert_enforced = async |cluster: &Cluster, round: &str| {
        for (n, node) in cluster.nodes.iter().enumerate().filter(|(_, node)| node.is_running()) {
            let (api, umbrella) = (node.api.clone().with_token(&acme), node.api.clone().with_token(&other));
            assert_eq!(register(&api, &registration("one-more")).await.refused(429), "quota_exceeded", "{round}");
            for body in &own {
                let id = body["id"].as_str().expect("an id");
                api.post(&format!("/api/services/{id}/heartbeat"), &json!({})).await.ok();
                register(&api, body).await.ok();
            }
            register(&umbrella, &registration(&format!("{round}-{n}"))).await.ok();
            assert_eq!(api.ids("consistency=linearizable").await.expect("a list").len(), 5);
        }
    };
    assert_enforced(&cluster, "first").await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    cluster.follower().await;
    assert_enforced(&cluster, "after-the-leader").await;
    cluster.nodes[leader].start();
    cluster.ready().await;
    cluster.restart_all().await;
    assert_enforced(&cluster, "after-all").await;
    cluster.assert_equal_digests().await;

    // After a deregistration, one more registration succeeds.
    let removed = own[0]["id"].as_str().expect("an id");
    succeeds(user(&cluster, &acme, &format!("deregister {removed}")));
    succeeds(user(&cluster, &acme, "register --id late --name web --url http://a --ttl 10m"));
    fails(user(&cluster, &acme, "register --id later --name web --url http://a --ttl 10m"), 6);
    let shown: Value =
        serde_json::from_str(&succeeds(user(&cluster, &admin, "--tenant acme tenant quota show -o json")))
            .expect("JSON");
    assert_eq!((&shown["limits"]["registrations"], &shown["used"]["registrations"]), (&json!(5), &json!(5)));
    // A tenant cannot remove its own quota.
    assert!(fails(user(&cluster, &acme, "tenant quota clear"), 5).contains("over all tenants"));
    succeeds(user(&cluster, &admin, "--tenant acme tenant quota clear"));
    succeeds(user(&cluster, &acme, "register --id later --name web --url http://a --ttl 10m"));
}

async fn p3_a_tenant_that_floods_every_node_keeps_its_leases_and_disturbs_nobody(cluster: &Cluster) {
    let loud = create_token(cluster, "loud", "--role agent --service *");
    let other = create_token(cluster, "quiet", "--role agent --service *");
    let quota = "--tenant loud tenant quota set --requests-per-second 5";
    succeeds(user(cluster, cluster.token(), quota));
    cluster.catch_up().await;
    // Nothing slow may come between the registrations and their first heartbeats.
    let ttl_ms = 8_000;
    for (token, id) in [(&loud, "a"), (&other, "u")] {
        cluster.nodes[1].api.clone().with_token(token).register(id, ttl_ms).await;
    }

    let end = Instant::now() + Duration::from_millis(2 * ttl_ms);
    let flood = |node: &Node| {
        let api = node.api.clone().with_token(&loud);
        async move {
            let (mut refused, mut served, mut tick) = (0, 0, pace(FLOOD_INTERVAL));
            // The quota allows five requests per second, and a burst of five.
            while Instant::now() < end || refused <= served || served < 5 {
                assert!(Instant::now() < end + DEADLINE, "{refused} refused, {served} served");
                tick.tick().await;
                let answer = api.get("/api/services").await;
                match answer.status {
                    429 => {
                        assert_eq!(answer.body["quota"]["quota"], "requests_per_second", "{answer:?}");
                        refused += 1;
                    }
                    _ => served += 1,
                }
            }
        }
    };
    let send_heartbeats = |token: &str, id: &'static str| {
        let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api.clone().with_token(token)).collect();
        AbortOnDropHandle::new(tokio::spawn(async move {
            for api in apis.iter().cycle() {
                api.post(&format!("/api/services/{id}/heartbeat"), &json!({})).await.ok();
                rollcall_tests::wait_for(Duration::from_millis(500)).await;
            }
        }))
    };
    // The heartbeats continue until the end of the test.
    let heartbeats = [send_heartbeats(&loud, "a"), send_heartbeats(&other, "u")];
    let neighbour = {
        let api = cluster.nodes[1].api.clone().with_token(&other);
        async move {
            let mut tick = pace(FLOOD_INTERVAL);
            while Instant::now() < end {
                tick.tick().await;
                assert_eq!(api.ids("").await.expect("another tenant is served"), ["u"]);
            }
        }
    };
    let floods = futures_util::future::join_all(cluster.nodes.iter().map(flood));
    tokio::join!(floods, neighbour);
    // No instance has expired: each still has its first registration.
    let admin = &cluster.nodes[2].api;
    for tenant in ["loud", "quiet"] {
        let request =
            admin.request(Method::GET, "/api/services?consistency=linearizable").header("x-tenant-id", tenant);
        let found = wait_until("the tenant is served again", DEADLINE, || async {
            let answer = admin.send(request.try_clone().expect("no body")).await.ok()?;
            (answer.status == 200).then_some(answer.body)
        })
        .await;
        assert_eq!(
            (&found["total_count"], &found["services"][0]["status"]),
            (&json!(1), &json!("active")),
            "{found}"
        );
        assert_eq!(found["services"][0]["revision"], found["services"][0]["created_revision"], "{found}");
    }
    assert!(heartbeats.iter().all(|task| !task.is_finished()), "a heartbeat was refused");
}

#[tokio::test]
async fn cluster_works_with_all_security_features() {
    let mut cluster = Cluster::start_with_auth(3).await;
    let admin = cluster.token().to_owned();
    succeeds(user(&cluster, &admin, "cluster wait --ready --voters 3"));
    succeeds(user(&cluster, &admin, "tenant create acme"));
    succeeds(user(&cluster, &admin, "--tenant acme signatures accepted"));
    succeeds(user(&cluster, &admin, "--tenant acme tenant quota set --registrations 4 --bytes 100000 --watchers 8"));
    let agent = create_token(&cluster, "acme", "--role agent --service *");
    let other = create_token(&cluster, "acme", "--role agent --service *");
    let reader = create_token(&cluster, "acme", "--role reader");
    let narrow = create_token(&cluster, "acme", "--role agent --service mail-");
    let stranger = create_token(&cluster, "umbrella", "--role agent --service *");
    let short = create_token(&cluster, "acme", "--role reader --ttl 1s");
    let revoked = create_token(&cluster, "acme", "--role reader");
    succeeds(user(&cluster, &admin, &format!("token revoke {}", revoked.split('-').nth(1).expect("an id"))));

    let key = cluster.directory().join("ann.pem").display().to_string();
    succeeds(user(&cluster, &agent, &format!("sign keygen {key}")));
    let signed = format!("--name web --owner ann --ttl 10m --sign-key {key}");
    let mut register = user(&cluster, &agent, &format!("register --id signed --url http://old {signed}"));
    register.arg("-o").arg("json");
    succeeds(register);
    cluster.catch_up().await;
    let old = cluster.nodes[0].api.clone().with_token(&agent).get("/api/services/signed/signature").await.ok();
    succeeds(user(&cluster, &agent, &format!("register --id signed --url http://new {signed}")));
    succeeds(user(&cluster, &agent, "register --id plain --name web --url http://plain --ttl 10m"));
    succeeds(user(&cluster, &agent, "heartbeat plain"));
    assert!(succeeds(user(&cluster, &reader, "discover --name web --consistency linearizable")).contains("2 of 2"));
    cluster.catch_up().await;
    assert!(succeeds(user(&cluster, &reader, "get signed")).contains("http://new"));
    succeeds(user(&cluster, &reader, "pick --name web"));

    // The leader is killed. No write is lost, and the other nodes accept writes.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    succeeds(user(&cluster, &agent, "register --id third --name web --url http://third --ttl 10m"));
    cluster.nodes[leader].start();
    cluster.ready().await;
    // A silent instance expires.
    succeeds(user(&cluster, &agent, "register --id brief --name web --url http://brief --ttl 1s"));
    wait_until("the silent instance has expired", DEADLINE, || async {
        let api = cluster.nodes[leader].api.clone().with_token(&agent);
        (api.ids("consistency=linearizable").await.ok()? == ["plain", "signed", "third"]).then_some(())
    })
    .await;
    succeeds(user(&cluster, &agent, "register --id fourth --name web --url http://fourth --ttl 10m"));
    let page = cluster.nodes[0].api.clone().with_token(&agent).get("/api/services?limit=1").await.ok();
    let cursor = page["next_cursor"].as_str().expect("more pages").to_owned();
    let resume = page["revision"].as_u64().expect("a revision");

    // Every node refuses requests that are not allowed.
    for node in &cluster.nodes {
        let by = |token: &str| node.api.clone().with_token(token);
        let services = "/api/services";
        assert_eq!(node.api.clone().without_token().get(services).await.refused(401), "token_missing");
        assert_eq!(by("rctoken-x").get(services).await.refused(401), "token_invalid");
        // {"alg":"none"} and a payload, without a signature.
        let stripped = "eyJhbGciOiJub25lIn0.eyJ0ZW5hbnRfaWQiOiJhY21lIn0.";
        assert_eq!(by(stripped).get(services).await.refused(401), "token_invalid");
        wait_until("the short token has expired", DEADLINE, || async {
            let answer = by(&short).get(services).await;
            (answer.status == 401 && answer.body["code"] == "token_expired").then_some(())
        })
        .await;
        assert_eq!(by(&revoked).get(services).await.refused(401), "token_revoked");
        let foreign = by(&stranger);
        let elsewhere = foreign.request(Method::GET, services).header("x-tenant-id", "acme");
        assert_eq!(foreign.send(elsewhere).await.expect("an answer").refused(403), "forbidden");
        assert_eq!(foreign.get(&format!("{services}?cursor={cursor}")).await.refused(400), "bad_cursor");
        assert_eq!(foreign.ids("").await.expect("a list"), [""; 0]);
        let since = foreign.get(&format!("{services}?after_revision={}&wait_ms=1", resume - 1)).await.ok();
        assert_eq!(since["total_count"], 0, "{since}");
        let new = |id: &str| json!({ "id": id, "name": "web", "url": "http://evil", "ttl_ms": 600_000 });
        let write = async |token: &str, body: &Value| by(token).post("/api/services/register", body).await;
        assert_eq!(write(&reader, &new("r")).await.refused(403), "forbidden");
        assert_eq!(write(&narrow, &new("n")).await.refused(403), "forbidden");
        assert_eq!(write(&other, &new("plain")).await.refused(403), "forbidden");
        assert_eq!(by(&other).delete("/api/services/plain").await.refused(403), "forbidden");
        // Another owner, no signature, and a signature of another document.
        assert_eq!(write(&agent, &new("signed")).await.refused(403), "owner_mismatch");
        let mut tampered = new("signed");
        tampered["owner"] = json!("ann");
        assert_eq!(write(&agent, &tampered).await.refused(403), "signature_required");
        for field in ["signature", "public_key"] {
            tampered[field] = old[field].clone();
        }
        assert_eq!(write(&agent, &tampered).await.refused(401), "invalid_signature");
        // The quota is used up, but existing instances can send heartbeats.
        assert_eq!(write(&agent, &new("fifth")).await.refused(429), "quota_exceeded");
        by(&agent).post("/api/services/plain/heartbeat", &json!({})).await.ok();
        // A request by plain HTTP gets an error that names TLS.
        let mut plain = TcpStream::connect(node.client_address()).await.expect("a connection");
        plain.write_all(b"GET /livez HTTP/1.1\r\nhost: h\r\n\r\n").await.expect("it is sent");
        let mut answer = String::new();
        plain.read_to_string(&mut answer).await.expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains("tls_required"), "{answer}");
    }
    assert!(fails(user(&cluster, &agent, "register --name web --url http://a"), 6).contains("4 of 4 are in use"));
    cluster.assert_equal_digests().await;
}
