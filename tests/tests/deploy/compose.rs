//! The Compose files: their clusters survive crashes, network cuts, lost volumes and removed nodes, and the recipes of
//! their page work.

use std::fs;
use std::time::Duration;

use rollcall_tests::{Api, Compose, Docker, wait_until, workspace};

const DEADLINE: Duration = Compose::DEADLINE;

const NODES: [&str; 3] = Compose::NODES;

/// Longer than a test runs.
const TTL_MS: u64 = 600_000;

/// All instances that the test of faults registers.
const ALL: [&str; 4] = ["at-node1", "while-crashed", "while-cut-off", "still-cut-off"];

/// The block of shell lines in the manual that contains this text.
fn recipe(text: &str) -> String {
    recipe_in("docs/operate/containers.md", text)
}

fn recipe_in(page: &str, text: &str) -> String {
    let page = fs::read_to_string(workspace().join(page)).expect("the page");
    let mut blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.contains(text)).unwrap_or_else(|| panic!("no recipe has `{text}`")).to_owned()
}

/// P17: creates all containers again, the first one with an empty volume and before the others.
async fn lose_the_first_volume(fleet: &Compose, ids: &[&str]) {
    let first = &fleet.apis[0];
    let before = first.status().await.expect("a status");
    fleet.run("docker compose down; docker volume rm rollcall_node1; docker compose up -d node1");
    let container = fleet.container(0);
    wait_until("node1 has asked the others in vain", DEADLINE, || async {
        assert!(!first.is_ready().await, "node1 is ready alone");
        fleet.docker.logs(&container).contains("cannot reach peer").then_some(())
    })
    .await;
    assert_eq!(first.get("/api/services").await.status, 503);

    fleet.run("docker compose up -d");
    wait_until("node1 is ready", DEADLINE, || async { first.is_ready().await.then_some(()) }).await;
    let found = first.ids("").await.expect("a list");
    assert!(ids.iter().all(|id| found.iter().any(|found| found == id)), "node1 is ready with {found:?}");
    fleet.ready().await;
    let after = first.status().await.expect("a status");
    assert_eq!(after["cluster_id"], before["cluster_id"]);
    assert_ne!(after["node_id"], before["node_id"], "an empty node votes under its old identity");
}

/// Waits for a scheduled backup, and returns its name.
async fn scheduled_backup(fleet: &Compose) -> String {
    let container = fleet.container(0);
    Docker::wait_until("a node has made a backup", DEADLINE, || {
        let files = fleet.docker.docker(&["exec", &container, "ls", "/backups"]);
        files.lines().find(|name| name.ends_with(".backup")).map(str::to_owned)
    })
    .await
}

#[tokio::test]
async fn p17_compose_cluster_survives_faults() {
    let Some(fleet) = Compose::prepare("compose", "docker-compose.yml") else { return };
    fleet.check_health_of(&NODES);
    fleet.run("docker compose up -d");
    fleet.ready().await;
    fleet.apis[0].register("at-node1", TTL_MS).await;
    for index in 0..3 {
        fleet.wait_for_instances(index, &["at-node1"]).await;
        let container = fleet.container(index);
        fleet.wait_for_health(&container, "healthy").await;
        assert_ne!(fleet.docker.docker(&["exec", &container, "id", "-u"]).trim(), "0", "the container runs as root");
    }

    // The leader's process dies. The other nodes take over, and the engine starts it again.
    let crashed = fleet.leader().await;
    let container = fleet.container(crashed);
    fleet.docker.crash(&container);
    fleet.apis[(crashed + 1) % 3].register("while-crashed", TTL_MS).await;
    fleet.ready().await;
    fleet.wait_for_instances(crashed, &["at-node1", "while-crashed"]).await;

    // The leader is cut off. It is no longer ready, and the other nodes continue without it.
    let cut = fleet.leader().await;
    let container = fleet.container(cut);
    fleet.docker.docker(&["network", "disconnect", &fleet.network(), &container]);
    fleet.apis[(cut + 1) % 3].register("while-cut-off", TTL_MS).await;
    wait_until("the cut-off node is not ready", DEADLINE, || async {
        (!fleet.is_ready_inside(&container)).then_some(())
    })
    .await;
    fleet.wait_for_health(&container, "unhealthy").await;
    fleet.apis[(cut + 2) % 3].register("still-cut-off", TTL_MS).await;
    fleet.docker.docker(&["network", "connect", "--alias", NODES[cut], &fleet.network(), &container]);
    fleet.ready().await;
    fleet.wait_for_instances(cut, &ALL).await;
    fleet.wait_for_health(&container, "healthy").await;

    // From here on, only the health of the last node matters.
    fleet.check_health_of(&NODES[2..]);
    fleet.run(recipe(">>.env").lines().next().expect("the line that turns on backups"));
    lose_the_first_volume(&fleet, &ALL).await;

    let backup = scheduled_backup(&fleet).await;
    fleet.apis[0].register("after-the-backup", TTL_MS).await;
    fleet.run(&recipe("cluster restore").replace("FILE", &backup));
    fleet.ready().await;
    for index in 0..3 {
        fleet.wait_for_instances(index, &ALL).await;
        assert_eq!(fleet.apis[index].ids("").await.expect("a list").len(), ALL.len());
    }

    let fourth = format!("{}-node4", fleet.docker.name());
    let (label, network) = (fleet.docker.label(), fleet.network());
    let run = ["run", "-d", "--no-healthcheck", "--name", &fourth, "--label", &label];
    let networks = ["--network", &network, "--network-alias", "node4"];
    let serve = ["serve", "--insecure", "--join", "node1:7901,node2:7901,node3:7901"];
    let addresses = ["--listen", "0.0.0.0:7900", "--peer-listen", "0.0.0.0:7901", "--advertise", "node4:7900"];
    let peer_address = ["--peer-advertise", "node4:7901"];
    let image = [fleet.docker.image()];
    fleet.docker.docker(&[&run[..], &networks, &image, &serve, &addresses, &peer_address].concat());
    let inside = |command: &[&str]| fleet.docker.docker(&[&["exec", &fourth, "rollcall"], command].concat());
    inside(&["cluster", "wait", "--ready", "--voters", "4", "--timeout", "180s"]);
    let found = inside(&["discover", "--consistency", "linearizable"]);
    assert!(ALL.iter().all(|id| found.contains(id)), "{found}");

    // The engine must not restart a removed node again and again. Its container keeps running, and its log says why.
    let removed = fleet.container(2);
    fleet.docker.change_members(&fourth, &["remove", NODES[2]]).await;
    for starts in 1..=2 {
        if starts > 1 {
            fleet.docker.docker(&["restart", "--time", "30", &removed]);
        }
        let is_waiting =
            || (fleet.docker.logs(&removed).matches("waiting to be stopped").count() >= starts).then_some(());
        Docker::wait_until("the removed node waits", DEADLINE, is_waiting).await;
        fleet.wait_for_health(&removed, "unhealthy").await;
        assert_eq!(fleet.docker.inspect(&removed, "{{.RestartCount}} {{.State.Running}}"), "0 true");
    }

    let logs: String = (0..3).map(|index| fleet.docker.logs(&fleet.container(index))).collect();
    let warning =
        logs.lines().find(|line| line.contains("unknown environment variable") || line.contains("panicked"));
    assert!(warning.is_none(), "{warning:?}");
    assert_eq!(fleet.docker.remove(), "", "the engine still has resources of this test");
}

#[tokio::test]
async fn p17_secure_compose_cluster_follows_the_manual() {
    let Some(mut fleet) = Compose::prepare("secure", "cluster/compose/secure.yml") else { return };
    fleet.check_health_of(&NODES[..1]);
    let printed = fleet.run(&recipe("chmod"));
    let token = fs::read_to_string(fleet.path("secure/first.token")).expect("the first token");
    let (token, authority) = (token.trim(), fleet.path("secure/client-ca.pem"));
    let stranger = Api::with_ca(&fleet.ports[0].address(), &authority);
    fleet.apis = fleet.ports.each_ref().map(|port| Api::with_ca(&port.address(), &authority).with_token(token));
    fleet.ready().await;
    fleet.apis[0].register("web-1", TTL_MS).await;
    assert_eq!(stranger.get("/api/services").await.status, 401);
    fleet.wait_for_health(&fleet.container(0), "healthy").await;
    scheduled_backup(&fleet).await;
    let logs: String = (0..3).map(|index| fleet.docker.logs(&fleet.container(index))).collect();
    assert!(!logs.contains(token) && !printed.contains(token), "the token is in a log");

    // The next containers start with the renewed files.
    let certificate = || fs::read(fleet.path("secure/node1/tls.pem")).expect("a certificate");
    let before = certificate();
    fleet.run(&recipe("tls renew"));
    assert_ne!(certificate(), before);
    fleet.check_health_of(&[]);
    lose_the_first_volume(&fleet, &["web-1"]).await;

    fleet.run(&recipe("cluster recover"));
    fleet.ready().await;
    fleet.wait_for_instances(0, &["web-1"]).await;
}

#[tokio::test]
async fn sync_example_registers_the_containers_of_a_service() {
    const EXAMPLE: &str = "cluster/compose/sync.yml";
    const WEB: &str = r#"
services:
  web:
    image: ${ROLLCALL_IMAGE}
    entrypoint: [sleep, infinity]
    healthcheck: {disable: true}
    stop_grace_period: 10m
    labels: {rollcall/register: "true", rollcall/port: "80", rollcall/network: default}
"#;
    let Some(fleet) = Compose::prepare("sync", "docker-compose.yml") else { return };
    let Some(socket) = fleet.docker.socket("sync") else { return };
    let socket = socket.to_string_lossy();
    fs::create_dir_all(fleet.path("cluster/compose")).expect("a directory");
    fs::copy(workspace().join(EXAMPLE), fleet.path(EXAMPLE)).expect("a copy");
    fs::write(fleet.path("web.yml"), WEB).expect("a file");
    fs::write(fleet.path(".env"), format!("DOCKER_SOCKET={socket}\n")).expect("a file");
    fleet.run(&recipe_in("docs/guides/sync-docker.md", EXAMPLE).replace("/var/run/docker.sock", &socket));
    fleet.run("docker compose -f web.yml run -d web; docker compose -f web.yml up -d --scale web=2");
    fleet.ready().await;

    let has = async |status: &str, count: usize| {
        let query = format!("name=web.{}&status={status}", fleet.docker.name());
        wait_until(&format!("{count} instances are {status}"), DEADLINE, || async {
            fleet.apis[0].ids(&query).await.ok().filter(|ids| ids.len() == count)
        })
        .await
    };
    let ids = has("active", 2).await;
    let container = ids[0].trim_start_matches("docker:local:").trim_end_matches(":80");
    fleet.docker.docker(&["kill", "-s", "TERM", container]);
    has("maintenance", 1).await;
    fleet.docker.docker(&["kill", container]);
    has("maintenance", 0).await;
    assert_eq!(has("active", 1).await, ids[1..]);

    let sync = fleet.docker.container("sync");
    let log = fleet.docker.logs(&sync);
    assert!(log.contains("it is a command of `docker compose run`"), "{log}");
    fleet.docker.docker(&["stop", &sync]);
    let state = "{{.Config.User}} {{.Config.Healthcheck.Test}} {{.RestartCount}} {{.State.ExitCode}}";
    assert_eq!(fleet.docker.inspect(&sync, state), "10001:10001 [NONE] 0 0");
}
