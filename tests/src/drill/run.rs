//! Sets a drill up, and plays its faults.

use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::FutureExt;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;

use super::faults::{DEADLINE, OPEN_FILES, Stage};
use super::fleet::{Fleet, Group};
use super::issuer::{self, Issuer};
use super::judge::{judge, unproved};
use super::observers::{call_instances, start_proxies};
use super::record::{Ms, NODES, Play, Record, State};
use super::reference::{follow_cluster, notice_stalls};
use super::verdict::{clock, heading};
use super::world::{CALLERS, INSTANCES, MACHINES, PROXIES, TOKEN, World, dns_address, millis};
use super::{KINDS, OBSERVERS, Plan, Scene};
use crate::faults::{FaultInjector, HostNames, Network, Testbed};
use crate::typescript::find_typescript_node;
use crate::{Missing, Node, python_tool, wait_for};

/// After a repair, so that a lease that the fault has cost expires before the next fault.
const REST_MS: Ms = 15_000;

/// Between the beginnings of the two faults of a pair, and how long each lasts at most.
const PAIR_GAP_MS: Ms = 3_000;
const PAIR_MS_MAX: Ms = 32_000;

/// Plays the plan, and writes a line to `progress` for each fault. The calling thread moves to a network of its own.
pub fn run(plan: &Plan, seed: u64, progress: &mut impl Write) -> Result<Record, Missing<'static>> {
    let python = python_tool("python-sdk", "python").ok_or(Missing::Tool("the Python SDK's environment"))?;
    let node_js = find_typescript_node().ok_or(Missing::Tool("node and tsc"))?;
    Command::new("haproxy").arg("-v").output().map_err(|_| Missing::Tool("haproxy"))?;
    let network = Network::with_machines(NODES, MACHINES, seed).map_err(|error| Missing::Root(error.to_string()))?;
    let host_names = HostNames::enter(&network).map_err(|error| Missing::Root(error.to_string()))?;
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).expect("the hard limit is allowed");
    let directory = tempfile::Builder::new().prefix("rollcall-drill-").tempdir().expect("a temporary directory");
    let [callers, instances] = [CALLERS, INSTANCES].map(|machine| {
        let machine = network.machines[machine].clone();
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).on_thread_start(move || machine.join()).enable_all().build().expect("a runtime")
    });
    Ok(callers.block_on(async {
        let stage = set_up(network, host_names, directory.path(), seed).await;
        let world = Arc::new(World {
            nodes: stage.testbed.cluster.nodes.iter().map(Node::client_address).collect(),
            machines: stage.network().machines.iter().map(|machine| machine.address.clone()).collect(),
            directory: directory.path().to_owned(),
            python,
            node_js,
            jwt: stage.issuer.token.clone(),
            started: Instant::now(),
            record: Mutex::default(),
        });
        let drill = Drill { world: world.clone(), stage };
        let ended = AssertUnwindSafe(drill.play_all(plan, seed, instances.handle(), progress)).catch_unwind().await;
        // Tasks that still run find their rows in the record.
        let mut record = world.record().clone();
        if ended.is_err() {
            record.failures.push("the run broke off: see the panic above".to_owned());
        }
        if !judge(&record).passed() {
            let _ =
                writeln!(progress, "The logs of nodes, agents and callers stay in {}", directory.keep().display());
        }
        record
    }))
}

async fn set_up(network: Network, host_names: HostNames, directory: &Path, seed: u64) -> Stage {
    let issuer = Issuer::start(&network.namespaces);
    let token_file = directory.join("first.token");
    std::fs::write(&token_file, TOKEN).expect("a writable file");
    let instances = network.machines[INSTANCES].address.clone();
    let testbed = Testbed::new(NODES, Ok(network), |mut node| {
        for argument in [
            "--auth",
            &format!("--first-token-file={}", token_file.display()),
            &format!("--check-allow={instances}/32"),
            &format!("--dns-listen={}", dns_address(&node.client_address())),
            "--dns-tenants=default",
            "--dns-udp-bytes-max=16384",
        ] {
            node.add_argument(argument);
        }
        node.set_token(TOKEN);
        host_names.advertise(&mut node);
        node.with_open_files(OPEN_FILES).with_log_pipe()
    })
    .await;
    let stage = Stage {
        injector: FaultInjector::new(seed, &[], &testbed),
        testbed,
        issuer,
        host_names,
        idle_connections: Vec::new(),
    };
    stage.configure("/api/issuers/drill", Some(json!({"url": issuer::URL}))).await;
    let rule = json!({"issuer": "drill", "audience": issuer::AUDIENCE, "match": {"sub": "*"},
        "tenant": "default", "role": "agent", "services": ["*"]});
    stage.configure("/api/binding-rules/drill", Some(rule)).await;
    stage
}

struct Drill {
    world: Arc<World>,
    stage: Stage,
}

impl Drill {
    async fn play_all(mut self, plan: &Plan, seed: u64, instances: &Handle, progress: &mut impl Write) {
        let (world, mut random) = (self.world.clone(), SmallRng::seed_from_u64(seed));
        let _proxies = start_proxies(&world, &self.stage.network().machines[PROXIES]);
        let mut tasks = JoinSet::new();
        tasks.spawn(follow_cluster(world.clone()));
        tasks.spawn(notice_stalls(world.clone()));
        tasks.spawn_on(notice_stalls(world.clone()), instances);
        let mut new_fleet = || Fleet::new(world.clone(), instances.clone(), random.random());
        for kind in KINDS {
            tasks.spawn(new_fleet().churn(kind));
        }
        for observer in OBSERVERS.iter().filter(|observer| observer.keeps_state) {
            tasks.spawn(observer.start(&world, 0));
        }
        tasks.spawn(call_instances(world.clone()));
        let mut fleet = new_fleet();
        let steady = fleet.start(0, |kind| kind.steady);
        let (mut doomed, mut callers) = (fleet.start(0, |_| 1), JoinSet::new());

        for scene in (0..).map_while(|number| plan.scene(seed, number, world.started.elapsed())) {
            let nodes = scene.choose_nodes(self.stage.testbed.cluster.leader().await, &mut random);
            // Clients stay away from a node that has failed. So each fault gets new ones, which begin at its node.
            let first = nodes.concat().first().copied().unwrap_or_default();
            let exposed = fleet.start(first, |_| 1);
            callers.shutdown().await;
            callers.extend(OBSERVERS.iter().map(|observer| observer.start(&world, first)));
            self.wait_for_none(|record| unready(record, [&steady, &doomed, &exposed])).await;
            // One instance of each kind dies as the fault begins, so a stale node is wrong at once.
            doomed = exposed;
            self.play(scene, &nodes, progress).await;
            self.recover().await;
            if let Some(ended) = tasks.try_join_next().or_else(|| callers.try_join_next()) {
                panic!("a task of the drill has ended: {ended:?}");
            }
        }
        self.wait_for_none(|record| [unproved(record), unready(record, [&steady, &doomed])].concat()).await;
        for (number, node) in (1..).zip(&self.stage.testbed.cluster.nodes) {
            std::fs::write(world.directory.join(format!("node-{number}.log")), node.log()).expect("a writable file");
        }
    }

    async fn play(&mut self, scene: Scene, nodes: &[Vec<usize>; 2], progress: &mut impl Write) {
        let (world, start) = (&self.world, self.world.now());
        let play = Play { scene, nodes: nodes.concat().into_iter().collect(), span: start..start, inner_span: None };
        // The drill can go on without its output.
        let _ = writeln!(progress, "{} {}", clock(start), heading(&play));
        world.record().plays.push(play);
        let hold = async |stage: &mut Stage| {
            let Some(inner) = scene.inner else { return wait_for(millis(scene.outer.lasts_ms)).await };
            wait_for(millis(PAIR_GAP_MS)).await;
            let (inner_start, inner_ms) = (world.now(), inner.lasts_ms.min(PAIR_MS_MAX));
            inner.during(stage, &nodes[1], async |_| wait_for(millis(inner_ms)).await).await;
            world.record().plays.last_mut().expect("this play").inner_span = Some(inner_start..world.now());
            wait_for(millis((scene.outer.lasts_ms.min(PAIR_MS_MAX) - PAIR_GAP_MS - inner_ms).max(0))).await;
        };
        scene.outer.during(&mut self.stage, &nodes[0], hold).await;
        world.record().plays.last_mut().expect("this play").span.end = world.now();
    }

    async fn recover(&mut self) {
        self.stage.injector.wait_for_starved(&mut self.stage.testbed).await;
        self.restart_ended().await;
        wait_for(millis(REST_MS)).await;
        self.restart_ended().await;
        self.world.record().end = self.world.now();
    }

    async fn restart_ended(&mut self) {
        for (number, node) in (1..).zip(&mut self.stage.testbed.cluster.nodes) {
            if let Some(status) = node.exit_status() {
                let (time, log) = (clock(self.world.now()), node.log_tail());
                let last = log.lines().last().unwrap_or_default();
                self.world
                    .record()
                    .failures
                    .push(format!("{time} P11: node {number} has ended with {status}: {last}"));
            }
        }
        self.stage.testbed.heal().await;
    }

    /// What is still missing at the deadline fails the run, which goes on.
    async fn wait_for_none(&self, missing: impl Fn(&Record) -> Vec<String>) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            wait_for(millis(200)).await;
            let (now, mut record) = (self.world.now(), self.world.record());
            record.end = now;
            let missing = missing(&record);
            if missing.is_empty() || Instant::now() > deadline {
                return record
                    .failures
                    .extend(missing.iter().map(|what| format!("{} without a fault, {what}", clock(now))));
            }
        }
    }
}

/// The instances of these groups that the cluster does not offer, and their agents and the newest callers that have no
/// answer yet. An agent learns the other nodes only from an answer (P20).
fn unready<const N: usize>(record: &Record, groups: [&Group; N]) -> Vec<String> {
    let instances = groups.iter().flat_map(|group| &group.ports).map(|port| (port, &record.instances[port]));
    let instances = instances.filter(|(_, instance)| instance.state() != State::Offered || instance.awaits_answer);
    let callers = record.callers.iter().rev().take(OBSERVERS.len());
    let callers = callers.filter(|caller| caller.looks.iter().all(|look| look.answer.is_err()));
    let instances = instances
        .map(|(port, instance)| format!("{} {port} is not offered, or its agent has no answer", instance.kind.name));
    instances.chain(callers.map(|caller| format!("{} has no answer", caller.observer.name))).collect()
}
