//! Moves a tenant's agents from one cluster to another, as in `docs/operate/move-tenant.md`. Meanwhile the leaders of both
//! clusters lose power, and messages between the clusters get lost. No lookup at any node may miss an agent.
//!
//! The product's [`Sender`] decides what the clusters send to each other, and its state machine stores the copies. The
//! agents do what the SDKs do: they register again when another cluster answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rollcall_registry::federation::sender::{Batch, Next, OutgoingMessage, Sender};
use rollcall_registry::{
    ClusterKey, Command, Condition, Direction, FederationCommand, FederationOutcome, Filter, ForeignBatch,
    ForeignChange, ForeignMessage, Instance, LeaseSet, Offered, Outcome, PeerName, PeerTerms, Query, Ranking,
    ReceivedInstance, Registration, ServiceName, Sort, State, TenantPair, Trust, Visibility, WallTime,
};
use rollcall_replica::Consistency;
use rollcall_sim::random::Random;
use rollcall_sim::seeds;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clients::{answer, id, tenant};
use crate::cluster::Cluster;
use crate::{simulate, until};

const SEEDS: u64 = 3;
const AGENTS: u64 = 12;
const TTL_MS: u32 = 9_000;
const TTL: Duration = Duration::from_millis(TTL_MS as u64);

/// Each agent gets the new address at some moment of this time.
const MOVE_MS: u64 = 10_000;

/// After the last agent has moved, its old lease expires within this time. Changes of the leader prolong it.
const AFTERWARDS: Duration = Duration::from_secs(25);

const PAUSE: Duration = Duration::from_millis(100);

/// The same for both clusters, because only the server checks signatures.
const KEY: ClusterKey = ClusterKey([7; 32]);

/// What each cluster calls the other.
fn peer_name() -> PeerName {
    PeerName::parse("other").unwrap()
}

async fn add_peer(cluster: &Cluster, random: &mut Random) {
    let terms = PeerTerms {
        name: peer_name(),
        key: KEY,
        urls: ["http://other:7900".into()].into(),
        ca: None,
        direction: Direction::Both,
        tenants: [TenantPair { local: tenant(), remote: tenant() }].into(),
        offered: Offered::Internal,
        selector: Default::default(),
        trust: Trust::try_from(700).unwrap(),
        priority: 0,
    };
    let added = cluster.submit(Command::Federation(FederationCommand::Add(Box::new(terms))), random).await;
    assert!(matches!(added, Some(Outcome::Federation(_))), "{added:?}");
}

/// A batch as it arrives at the other cluster.
fn received(batch: &Batch, told_at: WallTime) -> Command {
    let copy = |instance: &Instance| ReceivedInstance {
        registration: instance.registration.clone(),
        status: instance.status(),
        revision: instance.revision,
        registered_at: instance.registered_at,
    };
    let message = |message: &OutgoingMessage| match message.clone() {
        OutgoingMessage::Put { after, revision, instance, .. } => {
            ForeignMessage::Change { after, revision, tenant: tenant(), change: ForeignChange::Put(copy(&instance)) }
        }
        OutgoingMessage::Remove { after, revision, tenant, id } => {
            ForeignMessage::Change { after, revision, tenant, change: ForeignChange::Remove(id) }
        }
        OutgoingMessage::Begin { at } => ForeignMessage::Begin { at },
        OutgoingMessage::Entry { at, number, instance } => {
            ForeignMessage::Entry { at, number, tenant: tenant(), told: Ok(copy(&instance)) }
        }
        OutgoingMessage::End { at, count } => ForeignMessage::End { at, count },
        OutgoingMessage::Bookmark { after, at } => ForeignMessage::Bookmark { after, at },
    };
    let (stream, messages) = (batch.stream, batch.messages.iter().map(message).collect());
    let batch = ForeignBatch { peer: peer_name(), key: KEY, stream, told_at, ttl_ms: 3_600_000, messages };
    Command::Federation(FederationCommand::Receive(batch))
}

/// Sends the changes of one cluster to the other. A tenth of the requests and of the answers is lost, and all of them
/// while `is_cut`.
async fn link(from: Arc<Cluster>, to: Arc<Cluster>, is_cut: Arc<AtomicBool>, mut random: Random) {
    let (mut sender, mut term, mut told_at) = (Sender::default(), None, WallTime(0));
    loop {
        until(Duration::from_millis(random.between(10, 60))).await;
        let Some((_, leader)) = from.leader() else { continue };
        // A new leader knows nothing of what the last one has sent.
        if std::mem::replace(&mut term, leader.replica.leader_term()) != term {
            sender = Sender::default();
        }
        let registry = leader.replica.registry().clone();
        drop(leader);
        let peer = registry.read(|state| state.peer(&peer_name()).cloned()).expect("a leader has all writes");
        let Next::Send(batch) = registry.read(|state| sender.next(state, &peer, false)) else { continue };
        if is_cut.load(Ordering::Relaxed) || random.permille(100) {
            continue;
        }
        told_at.0 += 1;
        let answer = to.submit(received(&batch, told_at), &mut random).await;
        let Some(answer) = answer.filter(|_| !random.permille(100)) else { continue };
        let Outcome::Federation(outcome) = answer else { panic!("the other cluster refuses a batch: {answer:?}") };
        if let FederationOutcome::Received { received, .. } = *outcome {
            registry.read(|state| sender.on_answer(state, &peer, &batch, &received));
        }
    }
}

/// Keeps an instance registered at a cluster, without end.
async fn keep_alive(cluster: &Cluster, number: u64, random: &mut Random) {
    let plain = Registration::new(id(number), ServiceName::parse("web").unwrap(), "http://agent", TTL_MS);
    let registration = Registration { visibility: Visibility::Internal, ..plain }.pack();
    let lease = loop {
        let register = Command::register(tenant(), registration.clone(), Condition::None);
        match cluster.submit(register, random).await {
            Some(Outcome::Registered(registered)) => break registered.lease,
            _ => until(PAUSE).await,
        }
    };
    let renew = Command::Renew { tenant: tenant(), leases: LeaseSet::new(vec![lease]), by: None };
    loop {
        match cluster.submit(renew.clone(), random).await {
            Some(Outcome::Renewed { not_found, .. }) if not_found.as_slice().is_empty() => until(TTL / 3).await,
            Some(other) => panic!("agent {number} has lost its lease: {other:?}"),
            None => until(PAUSE).await,
        }
    }
}

/// The agent learns of the new cluster by its next heartbeat, so its old lease may have run for a third already.
async fn agent([old, new]: [Arc<Cluster>; 2], number: u64, moves_at: Instant, mut random: Random) {
    let _ = tokio::time::timeout_at(moves_at, keep_alive(&old, number, &mut random)).await;
    keep_alive(&new, number, &mut random).await;
}

/// The ids that a lookup with `include_federated` returns, and how many of them are this cluster's own.
fn look_up(state: &State) -> (BTreeSet<String>, u64) {
    let (filter, ranking) = (Filter::default(), Ranking::default());
    let query = Query { tenant: tenant(), filter, sort: Sort::Id, ranking, after: None, limit: 1_000 };
    let page = state.query_federated(&query, None).unwrap().page;
    let ids: BTreeSet<_> = page.found.iter().map(|view| view.instance.registration().id.to_owned()).collect();
    assert_eq!(ids.len(), page.found.len(), "a lookup shows an agent twice");
    (ids, page.total)
}

/// The first lookup that misses an agent. It asks each node that answers.
async fn first_miss(clusters: &[Arc<Cluster>; 2]) -> Option<String> {
    for (cluster, kind) in clusters.iter().zip(["old", "new"]) {
        for (name, process) in cluster.running() {
            let is_ready = answer(&process, process.replica.barrier(Consistency::default(), Instant::now())).await;
            let (ids, _) = process.replica.registry().read(look_up);
            if is_ready.is_some_and(|ready| ready.is_ok()) && ids.len() as u64 != AGENTS {
                return Some(format!("{name} of the {kind} cluster finds only {ids:?}"));
            }
        }
    }
    None
}

/// Interrupts one leader after the other until `end`. Returns how many.
async fn interrupt_leaders(cluster: &Cluster, end: Instant, mut random: Random) -> u32 {
    let mut count = 0;
    while Instant::now() < end {
        until(Duration::from_millis(random.between(2_000, 6_000))).await;
        count += u32::from(cluster.interrupt_leader(Duration::from_millis(random.between(100, 2_000))).await);
    }
    count
}

/// Returns the first lookup that has missed an agent. With `cuts_link`, the clusters cannot reach each other during
/// the move.
async fn move_tenant(seed: u64, cuts_link: bool) -> Option<String> {
    let mut random = Random::new(seed);
    let clusters = [Cluster::start(3, 0, random.fork()).await, Cluster::start(3, 0, random.fork()).await];
    let ([old, new], is_cut, mut tasks) = (&clusters, Arc::new(AtomicBool::new(false)), JoinSet::new());
    for cluster in &clusters {
        add_peer(cluster, &mut random).await;
    }
    for (from, to) in [(old, new), (new, old)] {
        tasks.spawn(link(from.clone(), to.clone(), is_cut.clone(), random.fork()));
    }
    let begin = Instant::now() + TTL;
    for number in 0..AGENTS {
        let moves_at = begin + Duration::from_millis(random.below(MOVE_MS));
        tasks.spawn(agent(clusters.clone(), number, moves_at, random.fork()));
    }
    until(TTL).await;
    is_cut.store(cuts_link, Ordering::Relaxed);

    let moved = begin + Duration::from_millis(MOVE_MS);
    let lookups = async {
        let mut miss = None;
        while Instant::now() < moved + AFTERWARDS {
            miss = miss.or(first_miss(&clusters).await);
            until(PAUSE).await;
        }
        miss
    };
    let (at_old, at_new) =
        (interrupt_leaders(old, moved, random.fork()), interrupt_leaders(new, moved, random.fork()));
    let (miss, at_old, at_new) = tokio::join!(lookups, at_old, at_new);
    assert!(at_old > 0 && at_new > 0, "seed {seed} proves little: a cluster kept its leader");
    assert!(tasks.try_join_next().is_none(), "seed {seed}: an agent or a link has failed");
    tasks.shutdown().await;
    for (cluster, expected) in [(old, 0), (new, AGENTS)] {
        for (name, process) in cluster.running() {
            let (_, own) = process.replica.registry().read(look_up);
            assert_eq!(own, expected, "seed {seed}: the instances of {name} after the move");
        }
        cluster.stop().await;
    }
    miss
}

#[test]
fn tenant_moves_without_a_lost_lease_in_many_seeds() {
    let (first, count) = seeds::replayed().map_or_else(|| (seeds::base(), seeds::count(SEEDS)), |seed| (seed, 1));
    for seed in (0..count).map(|n| first.wrapping_add(n)) {
        let miss = simulate(move_tenant(seed, false));
        assert_eq!(
            miss, None,
            "replay it with\n    ROLLCALL_SIM_SEED={seed} cargo test --workspace --test whole moves"
        );
    }
}

/// Proves that a run can fail, and shows why an operator must not move agents between clusters without contact.
#[test]
fn old_cluster_misses_moved_agents_without_contact_to_the_new_one() {
    let miss = simulate(move_tenant(1, true)).expect("the old leases have expired, and no copies arrived");
    assert!(miss.contains("of the old cluster"), "{miss}");
}
