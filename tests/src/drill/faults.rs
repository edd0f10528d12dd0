//! The faults.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use self::Effect::{
    CutsInstances, CutsPeers, HoldsRequests, LosesPackets, NeedsPeers, Protects, StopsChecks, TakesOut,
};
use self::Target::{All, Any, Follower, Leader, NoNode, Two};
use super::issuer::Issuer;
use super::kinds::try_each;
use super::record::{Ms, NODES};
use super::world::{CALLERS, INSTANCES, MACHINES, TOKEN};
use crate::faults::{Fault as Storm, FaultInjector, Flush, HostNames, Link, Network, Testbed};
use crate::{wait_for, wait_until};

/// The limit of each node. It is low, so that few idle connections reach it.
pub(super) const OPEN_FILES: u64 = 1_024;

/// For anything that a healthy cluster does in seconds.
pub(super) const DEADLINE: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub struct Fault {
    pub name: &'static str,
    pub(super) target: Target,
    pub(super) lasts_ms: Ms,
    effects: &'static [Effect],
    how: How,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    NoNode,
    Leader,
    Follower,
    Any,
    Two,
    All,
}

/// What the judge and the choice of pairs must know about a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The node is out of the quorum all the time. So two such faults are an outage.
    TakesOut,
    CutsPeers,
    CutsInstances,
    /// Every node is faulty, but there is no outage.
    LosesPackets,
    /// A heartbeat can arrive after the repair, when its sender is long dead.
    HoldsRequests,
    /// The fault ends only if the node gets writes.
    NeedsPeers,
    StopsChecks,
    Protects,
}

#[derive(Debug)]
enum How {
    Storm(Storm),
    /// Gets the node, and `true` at the beginning or `false` at the end.
    Switch(for<'a> fn(&'a mut Stage, usize, bool) -> LocalBoxFuture<'a, ()>),
}

const fn fault(name: &'static str, target: Target, lasts_s: Ms, effects: &'static [Effect], how: How) -> Fault {
    Fault { name, target, lasts_ms: lasts_s * 1_000, effects, how }
}

/// A fault lasts long enough for its harm: a TTL, P19's 15 s after a death, or the minute before Consul's removal.
/// Outages of all nodes are short, because long ones cost a fixed period no lease.
#[rustfmt::skip]
pub static FAULTS: &[Fault] = &[
    fault("kill", Follower, 18, &[TakesOut], How::Storm(Storm::Kill)),
    fault("kill-leader", Leader, 18, &[TakesOut], How::Storm(Storm::KillLeader)),
    fault("kill-all", All, 4, &[TakesOut], How::Storm(Storm::KillAll)),
    fault("kill-at-step", Any, 5, &[], How::Storm(Storm::KillAtStep)),
    fault("hand-over", Leader, 8, &[TakesOut], How::Storm(Storm::HandOver)),
    fault("rolling-restart", All, 0, &[], How::Switch(|it, _, on| it.restart_each(on).boxed_local())),
    fault("replace-node", Any, 18, &[TakesOut, NeedsPeers], How::Switch(|it, node, on| it.replace(node, on).boxed_local())),
    fault("no-quorum", Two, 25, &[TakesOut], How::Storm(Storm::Kill)),
    fault("freeze", Follower, 30, &[TakesOut, HoldsRequests], How::Storm(Storm::Freeze)),
    fault("freeze-leader", Leader, 30, &[TakesOut, HoldsRequests], How::Storm(Storm::FreezeLeader)),
    fault("power-loss", Any, 8, &[TakesOut], How::Storm(Storm::PowerLoss)),
    fault("power-loss-of-all", All, 4, &[TakesOut], How::Storm(Storm::PowerLossOfAll)),
    fault("failing-flush", Any, 5, &[NeedsPeers], How::Storm(Storm::FailingFlush)),
    fault("hanging-flush", Leader, 25, &[TakesOut, HoldsRequests], How::Switch(hang_flush)),
    fault("unread-logs", NoNode, 25, &[], How::Switch(hang_logs)),
    fault("exchanged-addresses", All, 8, &[TakesOut, CutsPeers], How::Switch(exchange_addresses)),
    fault("clock-jump", Leader, 5, &[], How::Storm(Storm::ClockJump)),
    fault("no-descriptors", Any, 15, &[HoldsRequests], How::Storm(Storm::NoDescriptors)),
    fault("cut-from-peers", Follower, 32, &[TakesOut, CutsPeers], How::Storm(Storm::Isolate)),
    fault("cut-leader-from-peers", Leader, 32, &[TakesOut, CutsPeers], How::Storm(Storm::IsolateLeader)),
    fault("one-way", Any, 25, &[TakesOut, CutsPeers], How::Storm(Storm::OneWay)),
    fault("one-link", Leader, 25, &[CutsPeers], How::Storm(Storm::Partial)),
    fault("lossy", All, 15, &[LosesPackets, CutsPeers], How::Storm(Storm::Lossy)),
    fault("cut-from-instances", Follower, 25, &[CutsInstances, HoldsRequests], How::Switch(cut_instances)),
    fault("cut-leader-from-instances", Leader, 75, &[CutsInstances, HoldsRequests], How::Switch(cut_instances)),
    fault("cut-from-all", Any, 25, &[TakesOut, CutsPeers, CutsInstances, HoldsRequests], How::Switch(cut_all)),
    fault("idle-connections", Any, 18, &[HoldsRequests], How::Switch(|it, node, on| it.idle(node, on).boxed_local())),
    fault("slow-connections", NoNode, 25, &[], How::Switch(slow_connections)),
    fault("issuer-down", NoNode, 30, &[], How::Switch(|it, _, on| async move { it.issuer.set_down(on) }.boxed_local())),
    fault("checks-off", NoNode, 65, &[StopsChecks], How::Switch(checks_off)),
    fault("protection", NoNode, 25, &[Protects], How::Switch(protection)),
];

/// What faults act on.
pub(super) struct Stage {
    pub(super) testbed: Testbed,
    pub(super) injector: FaultInjector,
    pub(super) issuer: Issuer,
    pub(super) host_names: HostNames,
    pub(super) idle_connections: Vec<TcpStream>,
}

impl Fault {
    pub(super) fn has(&self, effect: Effect) -> bool {
        self.effects.contains(&effect)
    }

    /// The fault of the storms that this one injects.
    pub fn storm(&self) -> Option<Storm> {
        if let How::Storm(storm) = self.how { Some(storm) } else { None }
    }

    /// Keeps the fault active at these nodes while `body` runs.
    pub(super) async fn during(&self, stage: &mut Stage, nodes: &[usize], body: impl AsyncFnOnce(&mut Stage)) {
        match self.how {
            How::Storm(storm) => {
                let active = stage.injector.begin(&mut stage.testbed, storm, nodes.to_vec()).await;
                body(stage).await;
                stage.injector.repair(&mut stage.testbed, active).await;
            }
            How::Switch(switch) => {
                let node = nodes.first().copied().unwrap_or_default();
                switch(stage, node, true).await;
                body(stage).await;
                switch(stage, node, false).await;
            }
        }
    }
}

impl Stage {
    pub(super) fn network(&self) -> &Network {
        self.testbed.network.as_ref().expect("the drill runs only with a network")
    }

    /// Sets or deletes a setting, as an operator.
    pub(super) async fn configure(&self, path: &str, value: Option<Value>) {
        let method = if value.is_some() { Method::PUT } else { Method::DELETE };
        let (nodes, call) = (self.testbed.apis(), (method, path.to_owned(), value.unwrap_or_default()));
        let status = wait_until(path, DEADLINE, || try_each(&nodes, &call)).await;
        assert!(status < 300, "{call:?} was answered {status}");
    }

    async fn restart_each(&mut self, on: bool) {
        for node in (0..NODES).filter(|_| on) {
            let active = self.injector.begin(&mut self.testbed, Storm::HandOver, vec![node]).await;
            self.injector.repair(&mut self.testbed, active).await;
            self.testbed.cluster.ready().await;
        }
    }

    /// The machine is lost with its disk, and an operator removes its node. Later an empty node joins at its address.
    async fn replace(&mut self, node: usize, on: bool) {
        let nodes = &mut self.testbed.cluster.nodes;
        if on {
            let status = wait_until("the node names itself", DEADLINE, || nodes[node].api.status()).await;
            nodes[node].kill9();
            self.testbed.disks[node].erase();
            let removal = (Method::DELETE, format!("/api/cluster/members/{}", status["node_id"]), Value::Null);
            let apis = self.testbed.apis();
            // An attempt without an answer may have removed it.
            let remove = || async { try_each(&apis, &removal).await.filter(|status| matches!(status, 200 | 404)) };
            wait_until("the lost node is removed", DEADLINE, remove).await;
        } else {
            let member = nodes[(node + 1) % NODES].peer_address();
            nodes[node].set_join(&member);
            nodes[node].start();
            self.testbed.cluster.ready().await;
        }
    }

    /// More clients than the node has files make one lookup each, and keep their connections.
    async fn idle(&mut self, node: usize, on: bool) {
        if !on {
            return self.idle_connections.clear();
        }
        let address = self.testbed.cluster.nodes[node].client_address();
        let request = format!(
            "GET /api/services?name=none HTTP/1.1\r\nhost: {address}\r\nauthorization: Bearer {TOKEN}\r\n\r\n"
        );
        let patience = Duration::from_secs(2);
        let clients = stream::iter(0..OPEN_FILES + 50).map(|_| async {
            let mut connection = timeout(patience, TcpStream::connect(&address)).await.ok()?.ok()?;
            connection.write_all(request.as_bytes()).await.ok()?;
            // A node without files does not answer.
            let _ = timeout(patience, connection.read_u8()).await;
            Some(connection)
        });
        self.idle_connections = clients.buffer_unordered(100).filter_map(std::future::ready).collect().await;
        assert!(!self.idle_connections.is_empty(), "no idle connection was opened");
    }
}

/// After the flushes of a cloud's volume, a leader goes on leading. A faster disk would freeze it.
fn hang_flush(stage: &mut Stage, node: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        let disk = &stage.testbed.disks[node];
        if on {
            disk.set_flush(Flush::Slow { delay_ms: 3 });
            wait_for(Duration::from_secs(1)).await;
        }
        disk.set_flush(if on { Flush::Hangs } else { Flush::Works });
    })
}

/// Nodes usually share a collector.
fn hang_logs(stage: &mut Stage, _: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move { stage.testbed.cluster.nodes.iter().for_each(|node| node.set_log_hanging(on)) })
}

/// All nodes restart, and each name leads to another node until the fault ends.
fn exchange_addresses(stage: &mut Stage, _: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        let nodes = &mut stage.testbed.cluster.nodes;
        nodes.iter_mut().filter(|_| on).for_each(|node| node.kill9());
        stage.host_names.shift(usize::from(on));
        for node in nodes.iter_mut().filter(|_| on) {
            stage.host_names.join_all(node);
            node.start();
        }
    })
}

fn cut_instances(stage: &mut Stage, node: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move { stage.network().change(node, INSTANCES, |link| link.cut = on) })
}

fn cut_all(stage: &mut Stage, node: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        stage.network().set(|from, to| Link { cut: on && (from == node || to == node), ..Link::default() });
        (0..MACHINES).for_each(|machine| stage.network().change(node, machine, |link| link.cut = on));
    })
}

/// Callers need 1.2 s to connect to any node.
fn slow_connections(stage: &mut Stage, _: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    let delay = move |link: &mut Link| link.connect_delay_ms = if on { 1_200 } else { 0 };
    Box::pin(async move { (0..NODES).for_each(|node| stage.network().change(node, CALLERS, delay)) })
}

fn checks_off(stage: &mut Stage, _: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    Box::pin(stage.configure("/api/checks", on.then(|| json!({"scope": "none"}))))
}

/// The share is so low that the usual deaths begin protection.
fn protection(stage: &mut Stage, _: usize, on: bool) -> LocalBoxFuture<'_, ()> {
    Box::pin(stage.configure("/api/protection", on.then(|| json!({"share": 0.05, "release_per_minute": 6}))))
}
