//! Starts, hangs and kills backends with their agents, and records that.

use std::future::pending;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::select;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::backend;
use super::kinds::{Agent, Checker, KINDS, Kind};
use super::record::{Instance, Ms, NODES, Port};
use super::world::{INSTANCES, SERVICE, World, millis};
use crate::wait_for;

/// No port is used twice. The machine has no other servers, and its outgoing connections begin at 32,768.
const FIRST_PORT: Port = 10_000;

/// A backend hangs for this much longer than it may be offered. Then it is killed.
const HANG_MS: Ms = 10_000;

pub(super) struct Fleet {
    world: Arc<World>,
    /// Its threads are on the machine of the instances.
    runtime: Handle,
    random: SmallRng,
    tasks: JoinSet<()>,
}

/// Instances that die when this is dropped.
pub(super) struct Group {
    pub(super) ports: Vec<Port>,
    _death: DropGuard,
}

impl Fleet {
    pub(super) fn new(world: Arc<World>, runtime: Handle, seed: u64) -> Self {
        Self { world, runtime, random: SmallRng::seed_from_u64(seed), tasks: JoinSet::new() }
    }

    /// Starts `count` instances of each kind. The first of each begins at the node `first`.
    pub(super) fn start(&mut self, first: usize, count: impl Fn(&Kind) -> usize) -> Group {
        while let Some(ended) = self.tasks.try_join_next() {
            ended.expect("no panic in a backend or an agent");
        }
        let (death, mut ports) = (CancellationToken::new(), Vec::new());
        for (kind, number) in KINDS.iter().flat_map(|kind| (0..count(kind)).map(move |number| (kind, number))) {
            let port = {
                let mut record = self.world.record();
                let port = FIRST_PORT + record.instances.len() as Port;
                let service = if kind.has_own_service { format!("new{port}") } else { SERVICE.to_owned() };
                record.instances.insert(
                    port,
                    Instance {
                        kind,
                        service,
                        awaits_answer: false,
                        knew_one_node_until: None,
                        died: None,
                        gone: None,
                        states: Vec::new(),
                    },
                );
                port
            };
            let service = self.world.record().instances[&port].service.clone();
            let phase = (number as f64 + 0.5) / count(kind) as f64;
            let agent = Agent { world: self.world.clone(), service, port, first: first + number, phase };
            self.tasks.spawn_on(live(kind, agent, death.clone(), self.random.random()), &self.runtime);
            ports.push(port);
        }
        Group { ports, _death: death.drop_guard() }
    }

    /// Lets one instance of a kind after another live and die, whatever the cluster does.
    pub(super) async fn churn(mut self, kind: &Kind) {
        loop {
            let first = self.random.random_range(0..NODES);
            let _instance = self.start(first, |other| usize::from(other.name == kind.name));
            wait_for(millis(self.random.random_range(kind.life_ms.clone()))).await;
        }
    }
}

async fn live(kind: &Kind, agent: Agent, death: CancellationToken, hangs: bool) {
    let (world, port) = (agent.world.clone(), agent.port);
    let listener = TcpListener::bind((world.machines[INSTANCES].as_str(), port)).await.expect("a free port");
    let mut agent = (kind.keep)(agent);
    select! {
        () = backend::serve(&listener, backend::answer) => {}
        () = &mut agent => {}
        () = death.cancelled() => {}
    }
    if kind.checker != Checker::Agent {
        agent = Box::pin(pending());
    }
    world.record().instances.entry(port).and_modify(|instance| instance.died = Some(world.now()));
    // Only a check can tell a backend that hangs from a dead one.
    let hang_ms = if hangs && kind.checker != Checker::None { kind.offered_ms_max + HANG_MS } else { 0 };
    select! {
        () = agent => {}
        () = wait_for(millis(hang_ms)) => {}
    }
    world.record().instances.entry(port).and_modify(|instance| instance.gone = Some(world.now()));
}
