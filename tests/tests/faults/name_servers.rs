//! Health checks of instances with host names, while name servers fail.

use std::net::Ipv4Addr;
use std::time::Duration;

use rollcall_tests::NameServerMode::{Answers, Refuses, ServFail, Silent};
use rollcall_tests::{Agents, Cluster, Missing, NameServers, rollcall, skip, wait_until};
use serde_json::{Value, json};
use tokio::net::TcpListener;

const DEADLINE: Duration = Duration::from_secs(60);

/// Longer than the timeout of the checks.
const RESOLVER_TIMEOUT_S: u32 = 3;

/// Enough for each node to have a share.
const LIVE: usize = 12;

struct World {
    servers: NameServers,
    cluster: Cluster,
    agents: Agents,
}

/// The test has a network of its own, so every port is free.
async fn agents_at(address: &str) -> Agents {
    Agents::serve(TcpListener::bind(address).await.expect("a free port"))
}

impl World {
    async fn start() -> Option<Self> {
        let servers = NameServers::enter(RESOLVER_TIMEOUT_S)
            .inspect_err(|error| skip("name servers that fail", Missing::Root(error.to_string())))
            .ok()?;
        let cluster = Cluster::start_with(3, &["--check-allow=127.0.0.0/24"]).await;
        let world = Self { servers, cluster, agents: agents_at("127.0.0.1:80").await };
        for n in 0..LIVE {
            world.register(&format!("live-{n}"), 80, n % 2 == 0).await;
        }
        wait_until("all instances are offered", DEADLINE, || async {
            (world.cluster.nodes[0].api.ids("status=active").await.ok()?.len() == LIVE).then_some(())
        })
        .await;
        Some(world)
    }

    /// With a check that renews the lease, or else with named checks by HTTP and TCP.
    async fn register(&self, id: &str, port: u16, renews: bool) {
        let url = format!("http://{id}.example:{port}/{id}");
        let check = |url: &str| json!({"url": url, "interval_ms": 1_000, "timeout_ms": 2_000});
        let mut body = json!({"id": id, "name": "web", "url": url, "ttl_ms": if renews { 3_000 } else { 600_000 }});
        if renews {
            body["health_check"] = check(&url);
            body["health_check"]["renews"] = true.into();
        } else {
            body["checks"] = json!([check(&url), check(&format!("tcp://{id}.example:{port}"))]);
        }
        self.cluster.nodes[0].api.post("/api/services/register", &body).await.ok();
    }

    /// Meanwhile, all live instances must be offered.
    async fn until(&self, what: &str, holds: impl AsyncFn(&[String]) -> bool) {
        wait_until(what, DEADLINE, || async {
            let offered = self.cluster.nodes[0].api.ids("status=active").await.ok()?;
            let live = offered.iter().filter(|id| id.starts_with("live-")).count();
            assert_eq!(live, LIVE, "live instances were hidden before {what}");
            holds(&offered).await.then_some(())
        })
        .await;
    }

    async fn until_others_are(&self, expected: &[&str]) {
        let what = format!("the other offered instances are {expected:?}");
        self.until(&what, async |ids| ids.iter().filter(|id| !id.starts_with("live-")).eq(expected)).await;
    }

    async fn until_checked(&self, times: u64) {
        let counts = || (0..LIVE).map(|n| self.agents.request_count(&format!("live-{n}")));
        let before: Vec<_> = counts().collect();
        self.until("all are checked again", async |_| counts().zip(&before).all(|(now, then)| now >= then + times))
            .await;
    }

    async fn run(&self, arguments: &[&str]) -> String {
        let mut command = tokio::process::Command::from(rollcall());
        command.args(arguments).args(["--endpoint", &self.cluster.nodes[0].client_address()]);
        String::from_utf8(command.output().await.expect("the program starts").stdout).expect("text")
    }

    /// `ending` is that of the finding about name servers, if there must be one.
    async fn until_doctor_says(&self, ending: Option<&str>) {
        self.until(&format!("the doctor says {ending:?}"), async |_| {
            let text = self.run(&["cluster", "doctor", "-o", "json"]).await;
            assert!(!text.contains(".example"), "P10: {text}");
            let report: Value = serde_json::from_str(&text).unwrap_or_default();
            let Some(findings) = report["findings"].as_array() else { return false };
            match (findings.iter().find(|it| it["name"] == "name_servers").and_then(|it| it["what"].as_str()), ending)
            {
                (Some(what), Some(ending)) => what.ends_with(ending),
                (what, ending) => what == ending,
            }
        })
        .await;
    }
}

#[tokio::test]
async fn p18_one_silent_name_server_hides_no_instance_and_is_named() {
    let Some(world) = World::start().await else { return };
    let (old_home, _new_home, barred) =
        (agents_at("127.0.0.1:81").await, agents_at("127.0.0.2:81").await, agents_at("127.0.1.1:80").await);
    for (id, port) in [("barred", 80), ("gone", 80), ("moved", 81)] {
        world.register(id, port, false).await;
    }
    world.until_others_are(&["barred", "gone", "moved"]).await;

    world.servers.set_modes([Silent, Answers]);
    world.servers.set_host("barred", Some(Ipv4Addr::new(127, 0, 1, 1)));
    world.servers.set_host("gone", None);
    world.servers.set_host("moved", Some(Ipv4Addr::new(127, 0, 0, 2)));
    drop(old_home);
    world.register("new", 80, false).await;
    world.until_checked(4).await;
    world.until_others_are(&["moved", "new"]).await;
    assert_eq!(barred.request_count("barred"), 0, "check_allow judges a late answer too");
    world.until_doctor_says(Some("the name server 127.0.53.1 does not answer")).await;

    world.servers.set_modes([Answers; 2]);
    world.until_doctor_says(None).await;
}

#[tokio::test]
async fn p16_p18_only_dead_instances_leave_while_no_name_server_answers() {
    let Some(world) = World::start().await else { return };
    let doomed = agents_at("127.0.0.1:81").await;
    world.register("named", 81, false).await;
    world.register("renewed", 81, true).await;
    world.until_others_are(&["named", "renewed"]).await;
    world.until_checked(2).await;

    world.servers.set_modes([Silent; 2]);
    world.until_checked(2).await;
    drop(doomed);
    world.until_others_are(&[]).await;
}

#[tokio::test]
async fn p18_nodes_that_restart_while_name_servers_fail_change_no_status() {
    let Some(mut world) = World::start().await else { return };
    world.until_checked(1).await;
    world.servers.set_modes([ServFail, Refuses]);
    world.until_checked(2).await;

    world.cluster.restart_all().await;
    world.register("new", 80, false).await;
    world.until_doctor_says(Some("127.0.53.1 answers SERVFAIL; the name server 127.0.53.2 answers REFUSED")).await;
    let spared = async || {
        world.cluster.nodes[world.cluster.leader().await].api.metric("rollcall_check_leases_spared_total").await
    };
    world.until("the leader has renewed the leases", async |_| spared().await >= Some(LIVE as u64 / 2)).await;
    let shown = world.run(&["get", "new"]).await;
    assert!(shown.contains("has no result") && !shown.contains("check_allow"), "{shown}");

    world.servers.set_modes([Answers; 2]);
    world.until_others_are(&["new"]).await;
}
