//! Outages page once and recoveries end the page, with a real Alertmanager and the configuration in the guide.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{
    Api, Cluster, Missing, Port, Process, WebhookReceiver, rollcall, skip, succeeds, wait_until, workspace,
};
use rustix::process::Signal;
use serde_json::Value;

use crate::docker::mock::MockEngine;
use crate::syncing::Registry;

/// A start gets a minute, and Alertmanager waits before it notifies.
const DEADLINE: Duration = Duration::from_secs(180);

const NODE_FLAGS: [&str; 4] = ["--alert-allow", "127.0.0.0/8", "--check-allow", "127.0.0.0/8"];

pub(crate) struct Alertmanager {
    api: Api,
    url: String,
    pager: WebhookReceiver,
    chat: WebhookReceiver,
    _process: Process,
    _directory: tempfile::TempDir,
    _port: Port,
}

impl Alertmanager {
    pub(crate) async fn start() -> Option<Self> {
        const PROGRAM: &str = "prometheus-alertmanager";
        if Command::new(PROGRAM).arg("--version").output().is_err() {
            skip("paging", Missing::Tool(PROGRAM));
            return None;
        }
        let (pager, chat) = (WebhookReceiver::start(200).await, WebhookReceiver::start(200).await);
        let guide = std::fs::read_to_string(workspace().join("docs/guides/alerts.md")).expect("the guide");
        let configuration = guide.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
        let mut configuration = configuration.expect("a configuration in the guide").to_owned();
        for (example, receiver) in
            [("https://pager.example.org/hook", &pager), ("https://chat.example.org/hook", &chat)]
        {
            assert!(configuration.contains(example), "{configuration}");
            configuration = configuration.replace(example, &receiver.url());
        }
        let (directory, port) = (tempfile::tempdir().expect("a directory"), Port::reserve());
        std::fs::write(directory.path().join("alertmanager.yml"), configuration).expect("a file");
        let (mut command, mut process) = (Command::new(PROGRAM), Process::default());
        command.current_dir(&directory).args(["--config.file=alertmanager.yml", "--storage.path=."]);
        command.args(["--cluster.listen-address=", &format!("--web.listen-address={}", port.address())]);
        process.start(command, &directory.path().join("log"));
        let api = Api::new(&port.address());
        wait_until("Alertmanager answers", DEADLINE, || async { api.try_get("/api/v2/alerts").await.ok() }).await;
        let url = format!("http://{}/api/v2/alerts", port.address());
        Some(Self { api, url, pager, chat, _process: process, _directory: directory, _port: port })
    }

    pub(crate) fn listen_to(&self, cluster: &Cluster) {
        succeeds(command(cluster).args(["alerts", "set", "am", "--url", &self.url, "--format", "alertmanager"]));
    }

    async fn active(&self) -> Vec<Value> {
        self.api.get("/api/v2/alerts").await.body.as_array().expect("a list").clone()
    }

    /// What the pager was told about each service of each cluster, such as `firing resolved`.
    fn pages(&self) -> BTreeMap<String, String> {
        let mut pages = BTreeMap::<_, Vec<_>>::new();
        for request in self.pager.requests() {
            for alert in request.json()["alerts"].as_array().expect("alerts") {
                let text = |value: &Value| value.as_str().expect("a text").to_owned();
                let subject = format!("{}/{}", text(&alert["labels"]["cluster"]), text(&alert["labels"]["service"]));
                pages.entry(subject).or_default().push(text(&alert["status"]));
            }
        }
        pages.into_iter().map(|(subject, statuses)| (subject, statuses.join(" "))).collect()
    }

    /// Waits until the pager was told exactly this.
    async fn has_paged(&self, expected: &[(&str, &str)]) {
        self.has_paged_about("", expected).await;
    }

    /// The same for the services whose names have this part.
    pub(crate) async fn has_paged_about(&self, part: &str, expected: &[(&str, &str)]) {
        let expected = expected.iter().map(|(subject, told)| ((*subject).to_owned(), (*told).to_owned())).collect();
        wait_until(&format!("the pages are {expected:?}"), DEADLINE, || async {
            let mut pages = self.pages();
            pages.retain(|subject, _| subject.contains(part));
            let fits = |all: &BTreeMap<String, String>| {
                pages.iter().all(|(subject, told)| all.get(subject).is_some_and(|all| all.starts_with(told)))
            };
            assert!(fits(&expected), "the pages are {pages:?}, and not {expected:?}");
            (pages == expected).then_some(())
        })
        .await;
    }

    async fn has_no_alert(&self) {
        wait_until("no alert is active", DEADLINE, || async { self.active().await.is_empty().then_some(()) }).await;
    }
}

fn command(cluster: &Cluster) -> Command {
    let mut command = rollcall();
    command.args(["--endpoint", &cluster.endpoints()]);
    command
}

/// A program under `rollcall run`, each at an address of its own.
struct Replica {
    process: Process,
    url: String,
    _server: WebhookReceiver,
}

impl Replica {
    /// Its health check gets this status.
    async fn start(cluster: &Cluster, name: &str, health: u16) -> Self {
        let server = WebhookReceiver::start(health).await;
        Self::start_at(cluster, name, server.url().replace("/alerts", ""), server)
    }

    fn start_at(cluster: &Cluster, name: &str, url: String, server: WebhookReceiver) -> Self {
        let (mut run, mut process) = (command(cluster), Process::default());
        run.args(["run", "--name", name, "--url", &url, "--check", "/health", "--stop-pause", "200ms"]);
        run.args(["--", "sleep", "infinity"]);
        process.start(run, &cluster.directory().join(format!("{name}.log")));
        Self { process, url, _server: server }
    }

    async fn serving(cluster: &Cluster, name: &str) -> Self {
        let replica = Self::start(cluster, name, 200).await;
        wait_until(&format!("{name} serves at {}", replica.url), DEADLINE, || async {
            let api = &cluster.nodes[cluster.leader().await].api;
            let found = api.try_get(&format!("/api/services?name={name}&status=active")).await.ok()?.body;
            found["services"].as_array()?.iter().any(|it| it["url"] == *replica.url).then_some(())
        })
        .await;
        replica
    }

    async fn stop(mut self) {
        self.process.signal(Signal::TERM);
        self.process.wait_for_exit(DEADLINE).await;
    }
}

async fn named_cluster(name: &str, nodes: usize) -> Cluster {
    Cluster::start_with(nodes, &[&NODE_FLAGS[..], &["--cluster-name", name]].concat()).await
}

/// Returns the replicas that still run.
async fn work_in_order(cluster: &Cluster) -> [Replica; 2] {
    succeeds(command(cluster).args(["run", "--name", "job", "--no-wait", "--", "sleep", "1"]));
    Replica::serving(cluster, "scaled").await.stop().await;
    Replica::serving(cluster, "single").await.stop().await;
    let single = Replica::serving(cluster, "single").await;
    let mut rolled = Replica::serving(cluster, "rolled").await;
    for _ in 0..20 {
        let next = Replica::serving(cluster, "rolled").await;
        std::mem::replace(&mut rolled, next).stop().await;
    }
    [single, rolled]
}

#[tokio::test]
async fn each_outage_pages_once_and_ends_across_leaders_but_orderly_work_pages_nobody() {
    let Some(alertmanager) = Alertmanager::start().await else { return };
    let mut registry = Registry { cluster: named_cluster("eu", 3).await };
    alertmanager.listen_to(&registry.cluster);
    let engine = MockEngine::start();
    let _sync = registry.spawn(engine.sync(&registry));
    engine.run("crashed");
    registry.has_status("docker:here:crashed:80", "active").await;
    let _running = work_in_order(&registry.cluster).await;

    let cluster = &registry.cluster;
    for name in ["broken", "closed"] {
        Replica::serving(cluster, name).await.stop().await;
    }
    let (broken, closed_port) = (Replica::start(cluster, "broken", 500).await, Port::reserve());
    let unused = WebhookReceiver::start(200).await;
    let closed = Replica::start_at(cluster, "closed", format!("http://{}", closed_port.address()), unused);
    Replica::serving(cluster, "killed").await.process.kill9();
    engine.end("crashed", 137);
    registry.restart_leader().await;
    let outages = ["eu/broken", "eu/closed", "eu/crashed", "eu/killed"];
    alertmanager.has_paged(&outages.map(|service| (service, "firing"))).await;
    let active = alertmanager.active().await;
    assert!(active.iter().all(|alert| outages.iter().any(|it| alert["labels"]["service"] == it[3..])), "{active:#?}");

    registry.restart_leader().await;
    tokio::join!(broken.stop(), closed.stop());
    engine.run("crashed");
    let mut recovered = Vec::new();
    for name in ["broken", "closed", "killed"] {
        recovered.push(Replica::serving(&registry.cluster, name).await);
    }
    alertmanager.has_paged(&outages.map(|service| (service, "firing resolved"))).await;
    alertmanager.has_no_alert().await;
    let chat: String = alertmanager.chat.requests().iter().map(|request| request.json().to_string()).collect();
    assert!(chat.contains("killed at 127.0.0.1:") && chat.contains("view=service"), "{chat}");
}

#[tokio::test]
async fn clusters_with_the_same_service_have_separate_alerts_and_a_dismissal_ends_all_of_one() {
    let Some(alertmanager) = Alertmanager::start().await else { return };
    let (eu, us) = tokio::join!(named_cluster("eu", 1), named_cluster("us", 1));
    for cluster in [&eu, &us] {
        alertmanager.listen_to(cluster);
        for id in ["web-1", "web-2"] {
            succeeds(
                command(cluster).args(["register", "--id", id, "--name", "web", "--url", "http://a", "--ttl", "1s"]),
            );
        }
    }
    alertmanager.has_paged(&[("eu/web", "firing"), ("us/web", "firing")]).await;

    assert!(succeeds(command(&us).args(["dismiss", "web"])).contains("the alerts of 2 instances end"));
    alertmanager.has_paged(&[("eu/web", "firing"), ("us/web", "firing resolved")]).await;
    let active = alertmanager.active().await;
    assert!(active.len() == 3 && active.iter().all(|alert| alert["labels"]["cluster"] == "eu"), "{active:#?}");

    let _replicas = tokio::join!(Replica::serving(&eu, "web"), Replica::serving(&eu, "web"));
    alertmanager.has_no_alert().await;
}
