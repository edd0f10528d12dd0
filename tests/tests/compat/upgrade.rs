//! P1 to P4, P9: nodes of the previous release and of the current version can form one cluster, for any time. Operators
//! replace the nodes one by one, and can go back until they finish the upgrade.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rollcall_tests::{Api, Cluster, Node, clean_command, rollcall, wait_for, wait_until, workspace};
use serde_json::json;

use crate::answers;
use crate::backups;
use crate::breaks;
use crate::clients::{Clients, TENANT};
use crate::command_line;
use crate::metrics;
use crate::release::{ReleaseData, previous_program};
use crate::releases::LAST_RELEASE;

const DEADLINE: Duration = Duration::from_secs(60);

const TTL_MS: u64 = 600_000;

/// The interval between two writes of a writer. There is always a write in progress, but other tests can run too.
const PAUSE: Duration = Duration::from_millis(15);

/// The stored data contains every kind of record, so nodes of both versions must agree about all of them.
#[tokio::test]
async fn p1_p2_p3_p4_p9_recorded_cluster_is_upgraded_node_by_node() {
    let Some(old) = &previous_program("the upgrade of the recorded cluster") else { return };
    let data = ReleaseData::unpack(LAST_RELEASE).await;
    let token = data.expected["clusters"]["trio"]["token"].as_str().expect("a token");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["trio-1", "trio-2", "trio-3"].map(|name| data.node_at_stored_address(name, directory.path()));
    // The first node starts with the current program, so both versions replay the log that the release left.
    nodes[1..].iter_mut().for_each(|node| node.set_program(Some(old)));
    let mut cluster = Cluster::resume(directory, nodes.into()).await;
    for node in &cluster.nodes {
        answers::assert_unchanged(&node.api, &data.expected, "trio").await;
    }
    command_line::assert_same_output(&cluster.nodes[1], token, old);

    upgrade(&mut cluster, token, token, old, async |api| renew_checked_leases(api, &data).await).await;

    command_line::assert_same_output(&cluster.nodes[0], token, old);
    let mut backup_job = clean_command(old);
    backup_job.env("ROLLCALL_TOKEN", token);
    backups::assert_takes_backup(backup_job, &cluster.nodes[0], &data.path("upgraded.backup"));
    renew_checked_leases(&cluster.nodes[0].api, &data).await;
    assert_federation_works(&cluster, &data, old).await;
    renew_checked_leases(&cluster.nodes[0].api, &data).await;
    assert_cannot_go_back(&mut cluster.nodes[2], old).await;
    cluster.ready().await;
    breaks::create_empty_tenants(&cluster.nodes[0].api, &data.expected["clusters"]["trio"]).await;
    for node in &cluster.nodes {
        for tenant in ["a-named-off", "b-named-off", "o-named-off"] {
            let api = node.api.clone().with_token(token).with_tenant(tenant);
            let is_offered = || async { api.ids("status=error").await.ok()?.is_empty().then_some(()) };
            wait_until("checks that are off no longer count", DEADLINE, is_offered).await;
        }
        answers::assert_unchanged(&node.api, &breaks::with_todays_health(&data.expected), "trio").await;
    }
    cluster.assert_equal_digests().await;
    let leader = cluster.leader().await;
    metrics::assert_all_present(&cluster.nodes[leader].api, "said/metrics.txt").await;
}

/// An older release founded the recorded cluster. This one has only entries of the previous release.
#[tokio::test]
async fn p1_p2_p3_p4_p9_cluster_that_the_previous_release_founded_is_upgraded_node_by_node() {
    let Some(old) = &previous_program("the upgrade of a new cluster") else { return };
    let token = format!("rctoken-0123456789abcdef-{}", "0123456789abcdef".repeat(4));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["a", "b", "c"].map(|name| Node::new(directory.path(), name, Vec::new()));
    let join = format!("--join={}", nodes.each_ref().map(Node::peer_address).join(","));
    for node in &mut nodes {
        for argument in [&join, "--bootstrap-expect=3", "--auth", &format!("--first-token={token}")] {
            node.add_argument(argument);
        }
        node.set_token(&token);
        node.set_program(Some(old));
    }
    let mut cluster = Cluster::resume(directory, nodes.into()).await;
    let without_scopes =
        cluster.nodes[0].api.post("/api/tokens", &json!({ "role": "agent", "tenant": TENANT })).await.ok();

    upgrade(&mut cluster, &token, without_scopes["token"].as_str().expect("a token"), old, async |_| {}).await;

    assert_cannot_go_back(&mut cluster.nodes[2], old).await;
    cluster.assert_equal_digests().await;
}

/// Upgrades the nodes one after the other, goes back, upgrades them again, and finishes. Clients of both versions must
/// not be disturbed.
async fn upgrade(
    cluster: &mut Cluster,
    token: &str,
    client_token: &str,
    old: &Path,
    before_each_restart: impl AsyncFn(&Api),
) {
    let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api.clone().with_tenant(TENANT)).collect();
    let endpoints: Vec<String> = cluster.nodes.iter().map(Node::client_address).collect();
    let clients = Clients::start(cluster, client_token, old).await;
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
        let mut replacements = 0;
        let mut replace = async |cluster: &mut Cluster, index: usize, program: Option<&Path>| {
            // At times, the first endpoint is a node of the release. Its status must be enough for the check.
            let (code, said) = upgrade_command(&endpoints.join(","), token, &["--check", "--wait"]).await;
            assert_eq!(code, Some(0), "{said}");
            before_each_restart(&apis[index]).await;
            restart(&mut cluster.nodes[index], program).await;
            cluster.ready().await;
            replacements += 1;
            clients.assert_connected(&apis[index], &format!("after-replacement-{replacements}")).await;
            assert_equal_digests_under_load(&apis).await;
        };
        replace(cluster, 0, None).await;
        // First the current node leads those of the release, and then one of them leads.
        for leader in [0, 1] {
            transfer_leadership(cluster, leader).await;
            assert_silent_instance_expires(&apis).await;
        }
        for index in [1, 2] {
            replace(cluster, index, None).await;
        }
        assert_can_go_back(&apis).await;
        // A majority goes back. The release must open the data that the current program wrote without it.
        for index in [0, 1] {
            replace(cluster, index, Some(old)).await;
        }
        for endpoint in [&endpoints[2], &endpoints[0]] {
            assert_cannot_finish(endpoint, token).await;
        }
        for index in [0, 1] {
            replace(cluster, index, None).await;
        }
        // On a busy machine, a node may not answer in time. Then the command fails.
        wait_until("the upgrade is finished", DEADLINE, || async {
            (upgrade_command(&endpoints[0], token, &["--finish"]).await.0 == Some(0)).then_some(())
        })
        .await;
        wait_for_feature_level(&apis).await;
        assert_only_new_tenants_are_strict(&apis[0]).await;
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
}

async fn assert_only_new_tenants_are_strict(api: &Api) {
    let mode = async |tenant: &str| api.clone().with_tenant(tenant).get("/api/access").await;
    assert_eq!(mode("new").await.refused(403), "unknown_tenant");
    api.post("/api/tenants", &json!({ "name": "new" })).await.ok();
    for (tenant, expected) in [(TENANT, "open"), ("default", "open"), ("new", "strict")] {
        assert_eq!(mode(tenant).await.ok()["mode"], expected, "{tenant}");
    }
}

/// Only health checks renew the published MCP servers. Each restart delays these checks, so the leases may not survive as
/// many restarts as this test makes.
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

/// Checks that a node refuses to finish the upgrade while members run the previous release.
async fn assert_cannot_finish(endpoint: &str, token: &str) {
    let reason = format!("runs version {}", LAST_RELEASE.version);
    // On a busy machine, a node may not answer in time. Then the command fails with another reason.
    wait_until("the refusal names the old version", DEADLINE, || async {
        let (code, said) = upgrade_command(endpoint, token, &["--finish"]).await;
        // If it is the only current node that is silent, a node of the release sees no upgrade to finish.
        assert!(code != Some(0) || said.contains(&format!("feature level {}", LAST_RELEASE.level)), "{said}");
        (code == Some(4) && said.contains(&reason)).then_some(())
    })
    .await;
}

/// Checks that the current program runs everywhere and the cluster still has the level of the release.
async fn assert_can_go_back(apis: &[Api]) {
    for api in apis {
        wait_until("only the operator has to finish the upgrade", DEADLINE, || async {
            let status = api.status().await?;
            assert_eq!(status["feature_level"], LAST_RELEASE.level, "the level rose by itself");
            (status["unfinished_upgrade"]["waits_for"] == json!([])).then_some(())
        })
        .await;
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
        wait_until("the cluster has the level of the current program", DEADLINE, || async {
            (api.status().await?["feature_level"] == LAST_RELEASE.level + 1).then_some(())
        })
        .await;
    }
}
