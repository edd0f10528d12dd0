//! The ways to look.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::Arc;

use domain::base::Message;
use domain::base::iana::Rcode;
use domain::rdata::Srv;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use reqwest::Method;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::judge::LAG_MS_MAX;
use super::record::{Call, Caller, Instance, Look, Ms, Offer, Port, State};
use super::world::{Given, PROXIES, SERVICE, World, api, dns_address, millis, port_of, tree};
use super::xds;
use crate::faults::Namespace;
use crate::{Process, dns_query, pace, wait_for};

/// Between two looks at memory or DNS. Lists and processes cost more, so they get twice as long.
pub(super) const LOOK_MS: Ms = 1_000;

/// A lookup that takes longer has waited for a leader, and counts as failed.
const HTTP_TIMEOUT_MS: Ms = 2_500;
const DNS_TIMEOUT_MS: Ms = 1_000;

const AGENT_PROXY: Port = 8510;
const NATIVE_PROXY: Port = 7990;

#[derive(Debug)]
pub struct Observer {
    pub name: &'static str,
    /// P19 covers only our own clients.
    pub(super) is_ours: bool,
    /// Each fault gets a new caller, which begins at the faulty node. If the observer keeps state, another one also
    /// lives through the whole run.
    pub(super) keeps_state: bool,
    /// Records looks until the future is dropped.
    watch: fn(Lookout) -> BoxFuture<'static, ()>,
}

const fn theirs(name: &'static str, watch: fn(Lookout) -> BoxFuture<'static, ()>) -> Observer {
    Observer { name, is_ours: false, keeps_state: false, watch }
}

const fn ours(name: &'static str, watch: fn(Lookout) -> BoxFuture<'static, ()>) -> Observer {
    Observer { is_ours: true, ..theirs(name, watch) }
}

const fn directory(name: &'static str, watch: fn(Lookout) -> BoxFuture<'static, ()>) -> Observer {
    Observer { keeps_state: true, ..ours(name, watch) }
}

pub static OBSERVERS: &[Observer] = &[
    directory("Rust directory", |it| it.rust_directory(Given::AllFrom).boxed()),
    directory("Python directory", |it| it.script("directory.py", Given::AllFrom).boxed()),
    directory("Rust directory, one address", |it| it.rust_directory(Given::Only).boxed()),
    directory("Python directory, one address", |it| it.script("directory.py", Given::Only).boxed()),
    directory("TypeScript directory, one address", |it| it.script("directory.mjs", Given::Only).boxed()),
    ours("command line", |it| it.command_line().boxed()),
    theirs("DNS", |it| it.dns(|_| Some(SERVICE.to_owned())).boxed()),
    theirs("DNS for a new service", |it| it.dns(new_service).boxed()),
    theirs("Consul behind HAProxy", |it| {
        it.http(AGENT_PROXY, "/v1/health/service/web?passing&stale", consul).boxed()
    }),
    theirs("Eureka behind HAProxy", |it| it.http(AGENT_PROXY, "/eureka/apps", eureka).boxed()),
    theirs("HTTP behind HAProxy", |it| {
        it.http(NATIVE_PROXY, "/api/services?name=web&status=active&limit=1000", native).boxed()
    }),
    Observer { keeps_state: true, ..theirs("xDS", |it| xds::watch(it).boxed()) },
];

impl Observer {
    /// Adds a caller to the record, which tries the node `first` first.
    pub(super) fn start(&'static self, world: &Arc<World>, first: usize) -> BoxFuture<'static, ()> {
        let mut record = world.record();
        record.callers.push(Caller { observer: self, looks: Vec::new() });
        (self.watch)(Lookout { world: world.clone(), first, caller: record.callers.len() - 1 })
    }
}

pub(super) struct Lookout {
    pub(super) world: Arc<World>,
    pub(super) first: usize,
    caller: usize,
}

impl Lookout {
    pub(super) fn note(&self, service: &str, asked: Ms, answer: Result<Offer, String>) {
        let look = Look { service: service.to_owned(), span: asked..self.world.now(), answer };
        self.world.record().callers[self.caller].looks.push(look);
    }

    async fn poll<F: Future<Output = Result<Offer, String>>>(&self, look: impl Fn() -> F) {
        let mut ticks = pace(millis(2 * LOOK_MS));
        loop {
            ticks.tick().await;
            self.note(SERVICE, self.world.now(), look().await);
        }
    }

    /// `rollcall template` writes what a `Directory` holds.
    async fn rust_directory(self, given: fn(usize) -> Given) {
        let [source, file, log] =
            ["j2", "txt", "log"].map(|end| self.world.directory.join(format!("caller-{}.{end}", self.caller)));
        fs::write(&source, format!("ports {{{{ services('{SERVICE}') | map(attribute='port') | join(' ') }}}}"))
            .expect("a writable file");
        let (mut command, mut process) = (self.world.rollcall(given(self.first)), Process::default());
        command.args(["template", "--settle", "50ms", &format!("{}:{}", source.display(), file.display())]);
        process.start(command, &log);
        while process.exit_status().is_none() {
            let asked = self.world.now();
            if let Ok(text) = fs::read_to_string(&file) {
                self.note(SERVICE, asked, Ok(text.split_whitespace().filter_map(|port| port.parse().ok()).collect()));
            }
            wait_for(millis(LOOK_MS)).await;
        }
        panic!("`rollcall template` has ended: {:?}", fs::read_to_string(log));
    }

    async fn script(self, script: &str, given: fn(usize) -> Given) {
        let log = format!("caller-{}.log", self.caller);
        follow_script(&self.world, script, given(self.first), &log, |line| {
            let line: Value = serde_json::from_str(&line).expect("a line of JSON");
            self.note(SERVICE, self.world.now(), Ok(Offer { says_stale: line["stale"].as_bool(), ..native(&line) }));
        })
        .await;
    }

    async fn command_line(self) {
        self.poll(|| async {
            let mut command = tokio::process::Command::from(self.world.rollcall(Given::AllFrom(self.first)));
            command.args(["discover", "--name", SERVICE, "--status", "active", "--limit", "1000", "-o", "json"]);
            let output = command.kill_on_drop(true).output().await.expect("the program starts");
            let errors = String::from_utf8_lossy(&output.stderr);
            if !output.status.success() {
                return Err(errors.split_whitespace().collect::<Vec<_>>().join(" "));
            }
            let says_stale = Some(errors.lines().any(|line| line.starts_with("warning:") && line.contains("stale")));
            Ok(Offer { says_stale, ..native(&serde_json::from_slice(&output.stdout).expect("output in JSON")) })
        })
        .await;
    }

    async fn http(self, proxy: Port, path: &'static str, read: fn(&Value) -> Offer) {
        let api = api(&format!("{}:{proxy}", self.world.machines[PROXIES]));
        self.poll(|| async {
            let request = api.request(Method::GET, path).header("accept", "application/json");
            match api.send(request.timeout(millis(HTTP_TIMEOUT_MS))).await {
                Ok(answer) if answer.status == 200 => Ok(read(&answer.body)),
                Ok(answer) => Err(format!("status {}", answer.status)),
                Err(error) if error.is_timeout() => Err(format!("no answer within {HTTP_TIMEOUT_MS} ms")),
                Err(error) => Err(error.to_string()),
            }
        })
        .await;
    }

    /// Goes to the next node after REFUSED or a timeout, and believes NXDOMAIN, as a resolver does.
    async fn dns(self, service: fn(&World) -> Option<String>) {
        let mut ticks = pace(millis(LOOK_MS));
        loop {
            ticks.tick().await;
            let Some(service) = service(&self.world) else { continue };
            let (asked, mut offer) = (self.world.now(), None);
            for node in self.world.nodes_from(self.first) {
                if offer.is_none() {
                    offer = timeout(millis(DNS_TIMEOUT_MS), resolve(node, &service)).await.ok().flatten();
                }
            }
            self.note(&service, asked, offer.ok_or_else(|| "each node refuses, or is silent".to_owned()));
        }
    }
}

/// Records calls until the future is dropped.
pub(super) async fn call_instances(world: Arc<World>) {
    follow_script(&world, "calls.py", Given::All, "calls.log", |line| {
        let call = Call { ended: world.now(), failure: Some(line).filter(|line| line != "ok") };
        world.record().calls.push(call);
    })
    .await;
}

async fn follow_script(world: &World, script: &str, given: Given, log: &str, each_line: impl Fn(String)) {
    let (log, mut command) = (world.directory.join(log), tokio::process::Command::from(world.script(script, given)));
    command.arg(SERVICE).stdout(Stdio::piped()).stderr(fs::File::create(&log).expect("a log file"));
    let mut child = command.kill_on_drop(true).spawn().expect("the interpreter starts");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        each_line(line);
    }
    panic!("{script} has ended: {:?}", fs::read_to_string(log));
}

/// The newest service that no node may deny any more.
fn new_service(world: &World) -> Option<String> {
    let since = world.now() - LAG_MS_MAX;
    let is_due = |it: &&Instance| it.kind.has_own_service && it.state() == State::Offered && it.states[0].0 < since;
    world.record().instances.values().rfind(is_due).map(|instance| instance.service.clone())
}

async fn resolve(node: &str, service: &str) -> Option<Offer> {
    const SRV: u8 = 33;
    /// An OPT record, which allows answers of 16 KiB.
    const EDNS: [u8; 11] = [0, 0, 41, 64, 0, 0, 0, 0, 0, 0, 0];
    let mut query = [&dns_query(&format!("{service}.service"), SRV)[..], &EDNS].concat();
    // The number of additional records.
    query[11] = 1;
    let (socket, mut buffer) = (UdpSocket::bind("0.0.0.0:0").await.expect("a free port"), vec![0; 16 << 10]);
    socket.connect(dns_address(node)).await.ok()?;
    socket.send(&query).await.ok()?;
    let length = socket.recv(&mut buffer).await.ok()?;
    let message = Message::from_octets(&buffer[..length]).ok()?;
    let records = message.answer().ok()?.limit_to::<Srv<_>>();
    let is_answer = [Rcode::NOERROR, Rcode::NXDOMAIN].contains(&message.header().rcode()) && !message.header().tc();
    is_answer.then(|| records.flatten().map(|record| record.data().port()).collect())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn native(body: &Value) -> Offer {
    items(&body["services"]).filter_map(port_of).collect()
}

fn consul(body: &Value) -> Offer {
    items(body).filter_map(|entry| entry["Service"]["Port"].as_u64()?.try_into().ok()).collect()
}

fn eureka(body: &Value) -> Offer {
    let apps = items(&body["applications"]["application"]).filter(|app| app["name"] == SERVICE.to_uppercase());
    let up = apps.flat_map(|app| items(&app["instance"])).filter(|instance| instance["status"] == "UP");
    up.filter_map(|instance| instance["port"]["$"].as_u64()?.try_into().ok()).collect()
}

/// Runs HAProxy with the shipped files, in which only addresses change.
pub(super) fn start_proxies(world: &World, machine: &Namespace) -> [Process; 2] {
    [("consul.cfg", 8500, AGENT_PROXY), ("haproxy.cfg", 7980, NATIVE_PROXY)].map(|(name, shipped, port)| {
        let mut text = fs::read_to_string(tree().join("cluster/proxy").join(name)).expect("a shipped file");
        let own = format!("{}:{port}", machine.address);
        for (shipped, address) in [7900, 7910, 7920].into_iter().zip(&world.nodes).chain([(shipped, &own)]) {
            let shipped = format!("127.0.0.1:{shipped}");
            assert!(text.contains(&shipped), "{name} lacks {shipped}");
            text = text.replace(&shipped, address);
        }
        let file = world.directory.join(name);
        fs::write(&file, text).expect("a writable file");
        let (mut command, mut process) = (Command::new("haproxy"), Process::default());
        command.args(["-db", "-n", "200", "-f"]).arg(&file);
        machine.enter(&mut command);
        process.start(command, &file.with_extension("log"));
        process
    })
}
