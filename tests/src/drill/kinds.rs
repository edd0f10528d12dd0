//! The ways to stay registered.

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::record::{Ms, Port, State};
use super::world::{Given, INSTANCES, TOKEN, World, api, millis};
use crate::{Api, Process, wait_for};

/// These times leave a busy machine several seconds for each heartbeat and check.
const TTL_MS: Ms = 15_000;
const CHECK_INTERVAL_MS: Ms = 5_000;
const CHECK_TIMEOUT_MS: Ms = 4_000;

/// How long a client without an SDK waits for one node.
const ATTEMPT_MS: Ms = 3_000;

/// Until the other nodes run the checks of a node that has failed.
const TAKEOVER_MS: Ms = 4_000 + CHECK_INTERVAL_MS;
const FAILED_CHECK_MS: Ms = TAKEOVER_MS + CHECK_INTERVAL_MS + CHECK_TIMEOUT_MS;

/// The shortest `DeregisterCriticalServiceAfter`.
const REAP_MS: Ms = 60_000;

#[derive(Debug)]
pub struct Kind {
    pub name: &'static str,
    /// How long a healthy cluster may offer a dead instance: its TTL, its checks' thresholds, or `--keep`.
    pub offered_ms_max: Ms,
    /// How long it may list an instance that is gone.
    pub listed_ms_max: Ms,
    pub(super) checker: Checker,
    /// How many instances live through the whole run.
    pub(super) steady: usize,
    /// Beside them, one instance after another lives for this time.
    pub(super) life_ms: Range<Ms>,
    /// Each instance is a service that no node has seen before.
    pub(super) has_own_service: bool,
    /// Keeps the instance registered until the future is dropped.
    pub(super) keep: fn(Agent) -> BoxFuture<'static, ()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Checker {
    None,
    Nodes,
    /// The agent checks the backend, and so goes on while the backend hangs.
    Agent,
}

const fn kind(name: &'static str, keep: fn(Agent) -> BoxFuture<'static, ()>) -> Kind {
    Kind {
        name,
        offered_ms_max: TTL_MS,
        listed_ms_max: TTL_MS,
        checker: Checker::None,
        steady: 1,
        life_ms: 20_000..70_000,
        has_own_service: false,
        keep,
    }
}

/// With so many instances, each node probably checks one.
const fn checked(name: &'static str, keep: fn(Agent) -> BoxFuture<'static, ()>) -> Kind {
    Kind { checker: Checker::Nodes, steady: 4, ..kind(name, keep) }
}

pub static KINDS: &[Kind] = &[
    kind("Rust SDK", |agent| agent.keep_alive(Given::AllFrom, TOKEN.to_owned()).boxed()),
    kind("Python SDK", |agent| agent.script("agent.py", Given::AllFrom).boxed()),
    kind("Rust SDK, one address", |agent| agent.keep_alive(Given::Only, TOKEN.to_owned()).boxed()),
    kind("Python SDK, one address", |agent| agent.script("agent.py", Given::Only).boxed()),
    kind("TypeScript SDK, one address", |agent| agent.script("agent.mjs", Given::Only).boxed()),
    // With its default lease, and one instance for each node's address.
    Kind {
        offered_ms_max: 10_000,
        listed_ms_max: 10_000,
        steady: 3,
        ..kind("rollcall run", |agent| agent.run().boxed())
    },
    kind("JWT", |agent| agent.clone().keep_alive(Given::AllFrom, agent.world.jwt.clone()).boxed()),
    // The rhythm of Spring Cloud Consul: one lost heartbeat is one too many. One is due in any outage of 3 s.
    Kind {
        offered_ms_max: 30_000,
        listed_ms_max: 30_000,
        steady: 8,
        ..kind("fixed period", |agent| agent.native(30_000, 20_000).boxed())
    },
    Kind {
        steady: 0,
        life_ms: 5_000..8_000,
        has_own_service: true,
        ..kind("new service", |agent| agent.native(TTL_MS, TTL_MS / 3).boxed())
    },
    kind("Eureka", |agent| agent.eureka().boxed()),
    Kind { listed_ms_max: TTL_MS + REAP_MS, ..kind("Consul TTL", |agent| agent.consul_ttl().boxed()) },
    Kind {
        offered_ms_max: FAILED_CHECK_MS,
        listed_ms_max: FAILED_CHECK_MS + REAP_MS,
        ..checked("Consul HTTP", |agent| agent.consul_http().boxed())
    },
    checked("renews", |agent| agent.renews().boxed()),
    // Two reads must fail, and each may take 10 s.
    Kind {
        offered_ms_max: TAKEOVER_MS + 2 * (TTL_MS / 3 + 10_000),
        listed_ms_max: TTL_MS + REAP_MS,
        ..checked("MCP by address", |agent| agent.mcp().boxed())
    },
    Kind { checker: Checker::Agent, ..kind("sync files", |agent| agent.sync_files().boxed()) },
];

/// Registers one backend.
#[derive(Clone)]
pub(super) struct Agent {
    pub(super) world: Arc<World>,
    pub(super) service: String,
    pub(super) port: Port,
    /// The node that it tries first.
    pub(super) first: usize,
    /// The share of a period before its first heartbeat.
    pub(super) phase: f64,
}

/// A method, a path, and a body or null.
type Call = (Method, String, Value);

impl Agent {
    fn id(&self) -> String {
        format!("{}-{}", self.service, self.port)
    }

    fn host(&self) -> &str {
        &self.world.machines[INSTANCES]
    }

    fn url(&self) -> String {
        format!("http://{}:{}", self.host(), self.port)
    }

    fn is_removed(&self) -> bool {
        self.world.record().instances[&self.port].state() == State::Removed
    }

    async fn keep_alive(self, given: fn(usize) -> Given, token: String) {
        self.supervise(given(self.first), |given| {
            let mut command = self.world.rollcall(given);
            command.args(["register", "--keep-alive", "--visibility", "internal", "--ttl", &format!("{TTL_MS}ms")]);
            command.args(["--id", &self.id(), "--name", &self.service, "--url", &self.url()]);
            command.env("ROLLCALL_TOKEN", &token);
            command
        })
        .await;
    }

    /// The backend is not a process, so a program that does nothing stands for it.
    async fn run(self) {
        self.supervise(Given::Only(self.first), |given| {
            let mut command = self.world.rollcall(given);
            command.args(["run", "--id", &self.id(), "--name", &self.service, "--url", &self.url()]);
            command.args(["--visibility", "internal", "--", "sleep", "infinity"]);
            command
        })
        .await;
    }

    async fn script(self, script: &str, given: fn(usize) -> Given) {
        self.supervise(given(self.first), |given| {
            let mut command = self.world.script(script, given);
            command.args([self.id(), self.service.clone(), self.url(), TTL_MS.to_string()]);
            command
        })
        .await;
    }

    /// Each instance stands for a machine. Its check finds a backend that hangs, and `--keep` a dead machine.
    async fn sync_files(self) {
        let file = self.world.directory.join(format!("{}.json", self.id()));
        let service = json!({"service": self.consul_service(self.http_check())});
        fs::write(&file, service.to_string()).expect("a writable file");
        self.supervise(Given::Only(self.first), |given| {
            let mut command = self.world.rollcall(given);
            command.args(["sync", "files", "--source", &self.id(), "--keep", &format!("{TTL_MS}ms")]).arg(&file);
            command
        })
        .await;
    }

    async fn native(self, ttl_ms: Ms, period_ms: Ms) {
        let register = self.registration("/api/services/register", json!({"url": self.url(), "ttl_ms": ttl_ms}));
        let heartbeat = (Method::POST, format!("/api/services/{}/heartbeat", self.id()), Value::Null);
        self.renew(register, heartbeat, period_ms).await;
    }

    async fn eureka(self) {
        let (id, app) = (self.id(), self.service.to_uppercase());
        let instance = json!({"instance": {
            "instanceId": id, "app": app, "hostName": self.host(), "ipAddr": self.host(), "status": "UP",
            "port": {"$": self.port, "@enabled": "true"}, "dataCenterInfo": {"name": "MyOwn"},
            "leaseInfo": {"durationInSecs": TTL_MS / 1_000},
        }});
        let heartbeat = (Method::PUT, format!("/eureka/apps/{app}/{id}"), Value::Null);
        self.renew((Method::POST, format!("/eureka/apps/{app}"), instance), heartbeat, TTL_MS / 3).await;
    }

    async fn consul_ttl(self) {
        let register = self.consul_registration(json!({"TTL": format!("{TTL_MS}ms"), "Status": "passing"}));
        let heartbeat = (Method::PUT, format!("/v1/agent/check/pass/service:{}", self.id()), Value::Null);
        self.renew(register, heartbeat, TTL_MS / 3).await;
    }

    async fn consul_http(self) {
        self.leave_to_checks(self.consul_registration(self.http_check())).await;
    }

    async fn renews(self) {
        let check = json!({"path": "/health", "interval_ms": CHECK_INTERVAL_MS, "timeout_ms": CHECK_TIMEOUT_MS, "renews": true});
        let body = json!({"url": self.url(), "ttl_ms": TTL_MS, "reap_after_ms": 0, "health_check": check});
        self.leave_to_checks(self.registration("/api/services/register", body)).await;
    }

    async fn mcp(self) {
        let body = json!({"mcp": self.url() + "/mcp", "ttl_ms": TTL_MS, "reap_after_ms": REAP_MS});
        self.leave_to_checks(self.registration("/api/sources", body)).await;
    }

    fn registration(&self, path: &str, mut body: Value) -> Call {
        body["id"] = self.id().into();
        body["name"] = self.service.as_str().into();
        body["visibility"] = "internal".into();
        (Method::POST, path.to_owned(), body)
    }

    fn http_check(&self) -> Value {
        let [interval, timeout] = [CHECK_INTERVAL_MS, CHECK_TIMEOUT_MS].map(|ms| format!("{ms}ms"));
        json!({"HTTP": self.url() + "/health", "Interval": interval, "Timeout": timeout})
    }

    fn consul_service(&self, check: Value) -> Value {
        json!({"ID": self.id(), "Name": self.service, "Address": self.host(), "Port": self.port, "Check": check})
    }

    fn consul_registration(&self, mut check: Value) -> Call {
        check["DeregisterCriticalServiceAfter"] = format!("{REAP_MS}ms").into();
        (Method::PUT, "/v1/agent/service/register".to_owned(), self.consul_service(check))
    }

    /// A program that has given up starts again only after the removal, which the judge must see.
    async fn supervise(&self, given: Given, command: impl Fn(Given) -> Command) {
        let (mut process, log) = (Process::default(), self.world.directory.join(format!("{}.log", self.id())));
        self.set_awaits_answer(true, given);
        process.start(command(given), &log);
        // Each of the programs prints such a line once a node has answered it.
        let is_answer = |line: &str| line.starts_with("registered ") || line.starts_with("copy ");
        while process.is_running() && !fs::read_to_string(&log).is_ok_and(|text| text.lines().any(is_answer)) {
            wait_for(millis(200)).await;
            process.exit_status();
        }
        self.set_awaits_answer(false, given);
        loop {
            wait_for(millis(ATTEMPT_MS)).await;
            process.exit_status();
            if !process.is_running() && self.is_removed() {
                process.start(command(given), &log);
            }
        }
    }

    fn set_awaits_answer(&self, awaits: bool, given: Given) {
        let until = if awaits { Ms::MAX } else { self.world.now() };
        self.world.record().instances.entry(self.port).and_modify(|instance| {
            instance.awaits_answer = awaits;
            instance.knew_one_node_until = if let Given::Only(node) = given { Some((node, until)) } else { None };
        });
    }

    /// Repeats no heartbeat that has failed, and registers again if the lease is lost.
    async fn renew(&self, register: Call, heartbeat: Call, period_ms: Ms) {
        let (nodes, period) = (self.nodes(), millis(period_ms));
        loop {
            insist(&nodes, &register).await;
            let mut ticks = interval_at(Instant::now() + period.mul_f64(self.phase), period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            ticks.tick().await;
            while try_each(&nodes, &heartbeat).await != Some(404) {
                ticks.tick().await;
            }
        }
    }

    /// Registers again after a removal, as an operator would, so that the next fault finds the instance.
    async fn leave_to_checks(&self, register: Call) {
        loop {
            if self.is_removed() {
                insist(&self.nodes(), &register).await;
            }
            wait_for(millis(ATTEMPT_MS)).await;
        }
    }

    fn nodes(&self) -> Vec<Api> {
        self.world.nodes_from(self.first).into_iter().map(api).collect()
    }
}

/// Tries each node once, and returns the first status that is no error of a node.
pub(super) async fn try_each(nodes: &[Api], (method, path, body): &Call) -> Option<u16> {
    for node in nodes {
        let request = node.request(method.clone(), path).timeout(millis(ATTEMPT_MS));
        match node.send(if body.is_null() { request } else { request.json(body) }).await {
            Ok(answer) if answer.status < 500 => return Some(answer.status),
            _ => {}
        }
    }
    None
}

async fn insist(nodes: &[Api], call: &Call) {
    while !matches!(try_each(nodes, call).await, Some(200..300)) {
        wait_for(millis(1_000)).await;
    }
}
