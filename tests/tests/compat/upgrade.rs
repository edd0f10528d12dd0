//! P1 to P4, P9: nodes of the release and of the current version can form one cluster, for any time. Operators replace
//! the nodes one by one, and can go back until they finish the upgrade.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use reqwest::Method;
use rollcall_tests::{
    Answer, Api, Cluster, Missing, Node, clean_command, rollcall, skip, wait_for, wait_until, workspace,
};
use serde_json::{Value, json};

use crate::answers;
use crate::backups;
use crate::clients::{Clients, TENANT};
use crate::command_line;
use crate::metrics;
use crate::release::{Release, ReleaseData};
use crate::releases::{V0_3, V0_4, V0_5};

const DEADLINE: Duration = Duration::from_secs(60);

const TTL_MS: u64 = 600_000;

/// Programs from this level on can finish an upgrade, and read a registration with a status.
const LEVEL_OF_0_2: u64 = 6;

/// The interval between two writes of a writer. There is always a write in progress, but other tests can run too.
const PAUSE: Duration = Duration::from_millis(15);

for_each_release!(p1_p2_p3_p4_p9_nodes_of_the_release_are_upgraded_one_after_the_other);
/// The stored data contains every kind of record, so nodes of both versions must agree about all of them.
async fn p1_p2_p3_p4_p9_nodes_of_the_release_are_upgraded_one_after_the_other(release: Release) {
    let data = ReleaseData::unpack(release).await;
    let old = release.program();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["trio-1", "trio-2", "trio-3"].map(|name| data.node_at_stored_address(name, directory.path()));
    match &old {
        Err(why) => skip("the upgrade of a cluster", Missing::Release(why.clone())),
        // The first node is already upgraded.
        Ok(old) => nodes[1..].iter_mut().for_each(|node| node.set_program(Some(old))),
    }
    let mut cluster = Cluster::resume(directory, nodes.into()).await;
    for node in &cluster.nodes {
        answers::assert_unchanged(&node.api, &data.expected, "trio").await;
    }
    if let Ok(old) = &old {
        upgrade(&mut cluster, &data, old).await;
        let mut expected = data.expected.clone();
        if release.level < V0_4.level {
            expected = with_machines_and_secrets_counted(expected);
        }
        for node in &cluster.nodes {
            answers::assert_unchanged(&node.api, &expected, "trio").await;
        }
    }
    cluster.assert_equal_digests().await;
    let leader = cluster.leader().await;
    metrics::assert_all_present(&cluster.nodes[leader].api, release, "said/metrics.txt").await;
}

/// From level 8, machines and the secrets of checks count towards a tenant's bytes.
fn with_machines_and_secrets_counted(mut expected: Value) -> Value {
    let answers = expected["clusters"]["trio"]["answers"].as_array_mut().expect("a list");
    for answer in answers.iter_mut().filter(|answer| answer["path"] == "/api/quota") {
        let more = match answer["tenant"].as_str() {
            Some("a-named" | "b-named") => 63,
            Some("a-machines" | "b-machines") => 10_519,
            _ => continue,
        };
        let used = &mut answer["body"]["used"]["bytes"];
        *used = json!(used.as_u64().expect("a number") + more);
    }
    expected
}

/// Upgrades the nodes one after the other, goes back, and upgrades them again. Clients of both versions must not be
/// disturbed.
async fn upgrade(cluster: &mut Cluster, data: &ReleaseData, old: &Path) {
    let release = data.release;
    let token = data.expected["clusters"]["trio"]["token"].as_str().expect("a token");
    let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api.clone().with_tenant(TENANT)).collect();
    let endpoints: Vec<String> = cluster.nodes.iter().map(Node::client_address).collect();
    let clients = Clients::start(cluster, token, old).await;
    let (written, stop) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let write = async |writer: usize| {
        for n in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            if let Some(id) = register_and_find(&apis, writer, n).await {
                written.lock().expect("no panic while locked").push(id);
            }
            wait_for(PAUSE).await;
        }
    };
    let operator = async {
        // First the current node leads those of the release, and then one of them leads.
        for leader in [0, 1] {
            transfer_leadership(cluster, leader).await;
            assert_silent_instance_expires(&apis).await;
        }
        let mut replacements = 0;
        let mut replace = async |index: usize, program: Option<&Path>| {
            // At times, the first endpoint is a node of the release. Its status must be enough for the check.
            let (code, said) = upgrade_command(&endpoints.join(","), token, &["--check", "--wait"]).await;
            assert_eq!(code, Some(0), "{said}");
            renew_checked_leases(&apis[index], data).await;
            restart(&mut cluster.nodes[index], program).await;
            cluster.ready().await;
            replacements += 1;
            clients.assert_connected(&apis[index], &format!("after-replacement-{replacements}")).await;
        };
        for index in [1, 2] {
            replace(index, None).await;
        }
        assert_can_go_back(&apis, release).await;
        // A majority goes back. The release must open the data that the current program wrote without it.
        for index in [0, 1] {
            replace(index, Some(old)).await;
        }
        assert_equal_digests_under_load(&apis).await;
        let by_current = format!("runs version {}", release.version);
        let by_release = if release.level < LEVEL_OF_0_2 { "runs an earlier version" } else { &by_current };
        for (endpoint, why) in [(&endpoints[2], by_current.as_str()), (&endpoints[0], by_release)] {
            // On a busy machine, a node may not answer in time. Then the command fails with another reason.
            wait_until("the refusal names the old version", DEADLINE, || async {
                let (code, said) = upgrade_command(endpoint, token, &["--finish"]).await;
                // If it is the only current node that is silent, a node of the release sees no upgrade to finish.
                assert!(code != Some(0) || said.contains(&format!("feature level {}", release.level)), "{said}");
                (code == Some(4) && said.contains(why)).then_some(())
            })
            .await;
        }
        for index in [0, 1] {
            replace(index, None).await;
        }
        // On a busy machine, a node may not answer in time. Then the command fails.
        wait_until("the upgrade is finished", DEADLINE, || async {
            (upgrade_command(&endpoints[0], token, &["--finish"]).await.0 == Some(0)).then_some(())
        })
        .await;
        assert_eq!(register_with_status(&apis[0]).await.status, 201, "the node knows the new level");
        wait_for_feature_level(&apis).await;
        assert_silent_instance_expires(&apis).await;
        stop.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all((0..3).map(write)), operator);

    let mut written = written.into_inner().expect("no panic while locked");
    written.sort_unstable();
    for api in &apis {
        let ids = api.ids("name=busy&consistency=linearizable").await.expect("a list");
        let lost = written.iter().find(|id| ids.binary_search(id).is_err());
        assert!(lost.is_none(), "{lost:?} was acknowledged and then lost");
    }
    clients.assert_undisturbed(&apis).await;
    command_line::assert_same_output(&cluster.nodes[0], token, release, old);
    let mut backup_job = clean_command(old);
    backup_job.env("ROLLCALL_TOKEN", token);
    backups::assert_takes_backup(backup_job, &cluster.nodes[0], &data.path("upgraded.backup"));
    renew_checked_leases(&apis[0], data).await;
    assert_federation_works(cluster, data, old).await;
    renew_checked_leases(&apis[0], data).await;
    assert_cannot_go_back(&mut cluster.nodes[2], old).await;
    cluster.ready().await;
}

/// Only health checks renew the published MCP servers. A node of a release delays its checks at each restart, so these
/// leases may not survive as many restarts as this test makes.
async fn renew_checked_leases(api: &Api, data: &ReleaseData) {
    let answers = data.expected["clusters"]["trio"]["answers"].as_array().expect("a list");
    let tenants: BTreeSet<&str> = answers.iter().filter_map(|answer| answer["tenant"].as_str()).collect();
    for tenant in tenants.into_iter().filter(|tenant| tenant.ends_with("-mcp")) {
        let api = api.clone().with_tenant(tenant);
        wait_until("the leases are renewed", DEADLINE, || async {
            let found = api.try_get("/api/services").await.ok()?.body;
            let checked = found["services"].as_array()?.iter().filter(|it| it["health_check"]["renews"] == true);
            let leases: Vec<_> = checked.map(|it| &it["lease"]["id"]).collect();
            let renewed = api.try_post("/api/heartbeats", &json!({ "leases": leases })).await.ok()?;
            (renewed.status == 200).then_some(())
        })
        .await;
    }
}

/// After the end of the upgrade, the release refuses to start. Its message can look like a damaged disk, so the manual
/// must list it.
pub(crate) async fn assert_cannot_go_back(node: &mut Node, old: &Path) {
    restart(node, Some(old)).await;
    assert!(!node.wait_for_exit(DEADLINE).await.success());
    let page = std::fs::read_to_string(workspace().join("docs/operate/upgrade.md")).expect("the page");
    let cells = page.lines().filter_map(|row| row.split('|').nth(1)).filter(|cell| cell.contains("starting a node"));
    let mut listed = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let log = node.log_tail();
    assert!(listed.any(|message| message.split('…').all(|part| log.contains(part))), "not in upgrade.md: {log}");
    node.set_program(None);
    node.start();
    node.ready(DEADLINE).await;
}

/// Checks the federation with a cluster of the release, because clusters are not upgraded at the same time.
async fn assert_federation_works(cluster: &Cluster, data: &ReleaseData, old: &Path) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut node = data.node_at_stored_address("solo", directory.path());
    node.set_program(Some(old));
    let solo = Cluster::resume(directory, vec![node]).await;
    let [one, other] = [&solo, cluster].map(|cluster| cluster.nodes[0].api.clone().with_tenant("shared"));
    for (from, to) in [(&one, &other), (&other, &one)] {
        let wait_for_ids = async |ids: &[&str]| {
            wait_until("the other cluster has the change", DEADLINE, || async {
                let found = to.ids("name=federated&include_federated=true").await.ok()?;
                (found == ids).then_some(())
            })
            .await;
        };
        let body = json!({ "id": "federated", "name": "federated", "url": "http://a", "visibility": "public" });
        from.post("/api/services/register", &body).await.ok();
        wait_for_ids(&["federated"]).await;
        from.delete("/api/services/federated").await.ok();
        wait_for_ids(&[]).await;
    }
}

/// Registers an instance at one node, and reads it at another. Returns `None` if the registration failed, because the
/// node may have been ending.
async fn register_and_find(apis: &[Api], writer: usize, n: usize) -> Option<String> {
    let (here, there) = (&apis[(writer + n) % apis.len()], &apis[(writer + n + 1) % apis.len()]);
    let id = format!("busy-{writer}-{n:05}");
    let body = json!({ "id": id, "name": "busy", "url": "http://a", "ttl_ms": TTL_MS });
    let registered = here.try_post("/api/services/register", &body).await.ok()?;
    if registered.status != 201 {
        assert!([503, 504].contains(&registered.status), "{id}: {} {}", registered.status, registered.body);
        return None;
    }
    let path = format!("/api/services/{id}?min_revision={}", registered.body["revision"]);
    if let Ok(found) = there.try_get(&path).await {
        assert!([200, 503, 504].contains(&found.status), "{id} was registered: {} {}", found.status, found.body);
    }
    Some(id)
}

/// Ends a node by SIGTERM, and starts it with this program. `None` is the current one.
pub(crate) async fn restart(node: &mut Node, program: Option<&Path>) {
    node.term();
    let status = node.wait_for_exit(DEADLINE).await;
    assert!(status.success(), "{status}");
    node.set_program(program);
    node.start();
}

/// Runs `rollcall cluster upgrade`, and returns its exit code and its output.
async fn upgrade_command(endpoints: &str, token: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = tokio::process::Command::from(rollcall());
    command.args(["cluster", "upgrade", "--endpoint", endpoints]).args(arguments).env("ROLLCALL_TOKEN", token);
    let output = command.output().await.expect("the program starts");
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&said).into_owned())
}

/// Nodes of 0.1 cannot read this registration.
async fn register_with_status(api: &Api) -> Answer {
    let body = json!({ "id": "newer", "name": "newer", "url": "http://a", "ttl_ms": TTL_MS, "status": "degraded" });
    api.post("/api/services/register", &body).await
}

/// Checks that the current program runs everywhere and the cluster still has the level of the release.
async fn assert_can_go_back(apis: &[Api], release: Release) {
    for api in apis {
        wait_until("only the operator has to finish the upgrade", DEADLINE, || async {
            let status = api.status().await?;
            assert_eq!(status["feature_level"], release.level, "the level rose by itself");
            (status["unfinished_upgrade"]["waits_for"] == json!([])).then_some(())
        })
        .await;
        // `level_9` has the other case.
        if release.level < V0_5.level {
            let order = api.request(Method::PUT, "/api/orders/maintenance").json(&json!({"name": "nobody"}));
            assert_eq!(api.send(order).await.expect("an answer").refused(409), "feature_level_too_low");
        }
        // `level_8` has the other case.
        if release.level < V0_4.level {
            let checked = json!({"name": "checked", "url": "urn:a", "checks": []});
            assert_eq!(api.post("/api/services/register", &checked).await.refused(409), "feature_level_too_low");
            let with_password = json!({"card_url": "http://ann:secret@127.0.0.1:9"});
            assert_eq!(api.post("/a2a/agents", &with_password).await.refused(409), "feature_level_too_low");
        }
        // `level_7` has the other case. Here a new token would change the recorded answers.
        if release.level < V0_3.level {
            let for_backups = json!({"role": "operator", "tenant": "*", "verbs": ["backup"]});
            assert_eq!(api.post("/api/tokens", &for_backups).await.refused(409), "feature_level_too_low");
        }
        if release.level >= LEVEL_OF_0_2 {
            // What the release accepted does not wait for the end of the upgrade.
            register_with_status(api).await.ok();
            api.delete("/api/services/newer").await.ok();
            continue;
        }
        let refused = register_with_status(api).await;
        assert_eq!(refused.refused(409), "feature_level_too_low");
        let detail = refused.body["detail"].as_str().expect("a detail");
        assert!(detail.contains("`rollcall cluster upgrade --finish`"), "{detail}");
    }
}

pub(crate) async fn transfer_leadership(cluster: &Cluster, index: usize) {
    let api = &cluster.nodes[index].api;
    wait_until("the node is the leader", DEADLINE, || async {
        let status = api.status().await?;
        if status["leader_id"] == status["node_id"] {
            return Some(());
        }
        // The leader refuses this as long as the node has not caught up.
        let _ = api.try_post("/api/cluster/leader", &json!({ "node_id": status["node_id"] })).await;
        None
    })
    .await;
}

async fn assert_silent_instance_expires(apis: &[Api]) {
    let ttl = Duration::from_secs(1);
    let sent = Instant::now();
    apis[0].register("silent", ttl.as_millis() as u64).await;
    for api in apis {
        wait_until("the silent instance expires", DEADLINE, || async {
            (api.get("/api/services/silent").await.status == 404).then_some(())
        })
        .await;
        assert!(sent.elapsed() >= ttl, "the instance expired after {:?}", sent.elapsed());
    }
}

/// Compares the digests of all nodes at one index, while clients write.
async fn assert_equal_digests_under_load(apis: &[Api]) {
    let digests = wait_until("all nodes have a digest at one index", DEADLINE, || async {
        let ahead = apis[0].status().await?["applied_index"].as_u64()? + 20;
        let path = format!("/api/cluster/digest?index={ahead}");
        let answers = join_all(apis.iter().map(|api| api.get(&path))).await;
        let digests = answers.into_iter().map(|answer| (answer.status == 200).then(|| answer.body["digest"].clone()));
        digests.collect::<Option<Vec<_>>>()
    })
    .await;
    assert!(digests.iter().all(|digest| *digest == digests[0]), "nodes differ at one index: {digests:?}");
}

/// Waits until every node knows that the upgrade is finished.
async fn wait_for_feature_level(apis: &[Api]) {
    for api in apis {
        wait_until("the cluster has the level of its nodes", DEADLINE, || async {
            let status = api.status().await?;
            let mut levels = status["members"].as_array()?.iter().map(|member| &member["feature_level"]);
            levels.all(|level| *level == status["feature_level"]).then_some(())
        })
        .await;
    }
}
