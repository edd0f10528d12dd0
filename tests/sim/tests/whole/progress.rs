//! Judges progress: whenever a majority can exchange and flush entries, a write succeeds in bounded time, while the
//! faults last. The cluster then keeps its leader.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use rollcall_registry::{Command, Condition, Outcome, Registration, ServiceName};
use rollcall_replica::{Operation, OperationOptions, Replica};
use rollcall_sim::history::Key;
use rollcall_sim::random::Random;
use rollcall_sim::seeds;
use tokio::time::Instant;

use crate::clients::{LINEARIZABLE, LONG_TTL_MS, id, register, tenant};
use crate::cluster::{Cluster, FLUSH};
use crate::network::{LinkFault, PACKET_BYTES};
use crate::{simulate, until};

const SEEDS: u64 = 6;

/// How long one faulty node may stop writes, if no flush takes more than a second.
const BOUND: Duration = Duration::from_secs(15);

/// Longer than any test of a link takes to come to its verdict.
const OBSERVED: Duration = Duration::from_secs(12);

const SLOW_MS: [u64; 4] = [150, 450, 700, 1_000];
const HANGING_MS: u64 = 120_000;

/// Nodes have the numbers of [`Scene::names`].
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill(usize),
    /// Neither answers nor refuses.
    Vanish(usize),
    FlushMs(usize, u64),
    Link(usize, usize, LinkFault),
}

struct Scene {
    cluster: Arc<Cluster>,
    /// The first leader comes first.
    names: Vec<String>,
    faults: Vec<Fault>,
    written: Key,
    acknowledged: Vec<Key>,
}

impl Scene {
    async fn start(nodes: usize, mut random: Random) -> Self {
        let cluster = Cluster::start(nodes, 0, random.fork()).await;
        // A fault may begin at any point of the members' intervals.
        until(Duration::from_millis(random.between(100, 4_100))).await;
        let leader = cluster.leader().expect("a leader").0.to_owned();
        let mut names: Vec<_> = cluster.running().into_iter().map(|(name, _)| name.to_owned()).collect();
        names.sort_by_cached_key(|name| (*name != leader, random.draw()));
        Self { cluster, names, faults: Vec::new(), written: 0, acknowledged: Vec::new() }
    }

    fn replica(&self, node: usize) -> Replica {
        self.cluster.network.process(&self.names[node]).expect("it runs").replica
    }

    fn is_ready(&self, node: usize) -> bool {
        self.replica(node).readiness().iter().all(|check| check.ok)
    }

    async fn inject(&mut self, faults: impl IntoIterator<Item = Fault>) {
        let (cluster, names) = (&self.cluster, &self.names);
        for fault in faults {
            self.faults.push(fault);
            match fault {
                Fault::Kill(node) => cluster.kill(&names[node]).await,
                Fault::Vanish(node) => names.iter().for_each(|other| {
                    cluster.network.cut(&names[node], other);
                    cluster.network.cut(other, &names[node]);
                }),
                Fault::FlushMs(node, ms) => cluster.set_flush(&names[node], Duration::from_millis(ms)),
                Fault::Link(from, to, fault) => cluster.network.impair(&names[from], &names[to], fault),
            }
        }
    }

    fn describe(&self) -> String {
        let nodes = self.cluster.running().into_iter().map(|(name, process)| {
            let (seen, checks) = (process.replica.observe(), process.replica.readiness());
            let details: Vec<_> = checks.into_iter().map(|check| check.detail).collect();
            format!("\n{name}: term {}, commit {}, {}", seen.term, seen.committed_index, details.join(", "))
        });
        format!("{:?} among {:?}{}", self.faults, self.names, nodes.collect::<String>())
    }

    /// Sends each of these nodes a write that is larger than a packet. Returns how long the first one took.
    async fn write(&mut self, nodes: &[usize], within: Duration) -> Duration {
        let began_at = Instant::now();
        let writes = nodes.iter().zip(self.written..).map(|(node, key)| {
            let (replica, url) = (self.replica(*node), format!("http://web/{}", "x".repeat(PACKET_BYTES)));
            let instance = Registration::new(id(key), ServiceName::parse("web").unwrap(), &url, LONG_TTL_MS);
            Box::pin(async move {
                let command = Command::register(tenant(), instance.pack(), Condition::None);
                replica.submit(command, began_at + within).await.map(|applied| (key, applied.outcome))
            })
        });
        let Ok(((key, Outcome::Registered(_)), _)) = select_ok(writes).await else {
            panic!("no write at {nodes:?} within {within:?} under {}", self.describe());
        };
        self.acknowledged.push(key);
        self.written += nodes.len() as Key;
        began_at.elapsed()
    }

    /// Writes for a while, and returns whether these nodes kept their terms.
    async fn keeps_leader(&mut self, nodes: &[usize], within: Duration) -> bool {
        let terms = |scene: &Self| nodes.iter().map(|node| scene.replica(*node).observe().term).max();
        let (before, began_at) = (terms(self), Instant::now());
        while began_at.elapsed() < OBSERVED {
            self.write(nodes, within).await;
            until(Duration::from_secs(1)).await;
        }
        terms(self) == before
    }

    /// Checks that no acknowledged write was lost (P1).
    async fn end(self, healthy: usize) {
        self.cluster.network.heal();
        self.names.iter().for_each(|name| self.cluster.set_flush(name, FLUSH));
        let replica = self.replica(healthy);
        replica.barrier(LINEARIZABLE, Instant::now() + 4 * BOUND).await.expect("the cluster is whole again");
        for key in &self.acknowledged {
            let is_kept = replica.registry().read(|state| state.get(&tenant(), &id(*key)).is_some());
            assert!(is_kept, "i-{key} is lost after {}", self.describe());
        }
        self.cluster.stop().await;
    }
}

/// Chooses a majority whose links are whole and whose disks may be slow. Anything can happen to the others.
fn draw(nodes: usize, random: &mut Random) -> (Vec<usize>, Vec<Fault>) {
    let first = usize::from(random.permille(200));
    let faulty = first..first + random.between(1, nodes as u64 / 2) as usize;
    let (mut faults, slow_permille) = (Vec::new(), random.pick(&[0, 400, 1_000]));
    for node in 0..nodes {
        if random.permille(slow_permille) {
            faults.push(Fault::FlushMs(node, random.pick(&SLOW_MS)));
        }
    }
    for node in faulty.clone() {
        match random.below(10) {
            0..=1 => faults.push(Fault::Kill(node)),
            2 => faults.push(Fault::Vanish(node)),
            3 => faults.push(Fault::FlushMs(node, HANGING_MS)),
            _ => {
                let fault = random.pick(&[LinkFault::LosesLarge, LinkFault::LosesLargeCalls, LinkFault::DoesNotOpen]);
                let (outward, inward) = random.pick(&[(1_000, 0), (0, 1_000), (1_000, 1_000), (500, 500)]);
                for other in (0..nodes).filter(|other| *other != node) {
                    faults.extend(random.permille(outward).then_some(Fault::Link(node, other, fault)));
                    faults.extend(random.permille(inward).then_some(Fault::Link(other, node, fault)));
                }
            }
        }
    }
    ((0..nodes).filter(|node| !faulty.contains(node)).collect(), faults)
}

/// Returns the longest time from a fault to the next write.
async fn run(seed: u64) -> Duration {
    let mut random = Random::new(seed);
    let nodes = random.pick(&[3, 3, 5]);
    let mut scene = Scene::start(nodes, random.fork()).await;
    let (majority, faults) = draw(nodes, &mut random);
    // Each faulty node may lead once, and each election waits for the disks.
    let has_slow_disks = faults.iter().any(|fault| matches!(fault, Fault::FlushMs(..)));
    let faulty = (nodes - majority.len()) as u32;
    let bound = BOUND * faulty * if has_slow_disks { 2 } else { 1 };
    // Later faults meet nodes whose logs differ.
    let later_permille = random.pick(&[0, 0, 500]);
    let (later, first): (Vec<_>, Vec<_>) = faults.into_iter().partition(|_| random.permille(later_permille));
    let mut took = Duration::ZERO;
    for faults in [first, later] {
        scene.inject(faults).await;
        took = took.max(scene.write(&majority, bound).await);
    }
    let mut changes = 0;
    while !scene.keeps_leader(&majority, bound).await {
        changes += 1;
        assert!(changes <= faulty, "the leader changes again and again under {}", scene.describe());
    }
    assert!(majority.iter().any(|node| scene.is_ready(*node)), "no node is ready under {}", scene.describe());
    scene.end(majority[0]).await;
    took
}

#[test]
fn p1_p18_majority_takes_writes_in_many_seeds() {
    let (first, count) = seeds::replayed().map_or_else(|| (seeds::base(), seeds::count(SEEDS)), |seed| (seed, 1));
    let (mut times, mut failed) = (Vec::new(), Vec::new());
    for seed in first..first + count {
        match std::panic::catch_unwind(|| simulate(run(seed))) {
            Ok(took) => times.push((took, seed)),
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "replay these with ROLLCALL_SIM_SEED: {failed:?}");
    times.sort();
    let ((median, _), (longest, seed)) = (times[times.len() / 2], times[times.len() - 1]);
    writeln!(std::io::stderr(), "{count} seeds: a write after {median:?} (median), {longest:?} (seed {seed})")
        .unwrap();
}

/// In this seed, two of five nodes lose their large calls and have the longest logs, and the others have slow disks.
#[test]
fn two_bad_leaders_do_not_take_turns() {
    simulate(run(356_932_611_104_844_410));
}

/// The two followers of three nodes must take writes under these faults, be ready, and keep their new leader.
fn followers_go_on(faults: &[Fault], within: Duration) {
    simulate(async {
        let mut scene = Scene::start(3, Random::new(1)).await;
        scene.inject(faults.iter().copied()).await;
        scene.write(&[1, 2], within).await;
        assert!(scene.keeps_leader(&[1, 2], within).await, "{}", scene.describe());
        assert!(scene.is_ready(1) && scene.is_ready(2), "{}", scene.describe());
        scene.end(1).await;
    });
}

#[test]
fn quorum_with_slow_disks_elects() {
    for loss in [Fault::Kill(0), Fault::Vanish(0)] {
        for (ms, within) in [
            ([0, 450], BOUND),
            ([450, 450], BOUND),
            ([1_000, 1_000], BOUND),
            ([2_000, 2_000], 2 * BOUND),
            ([0, 4_000], 3 * BOUND),
            ([4_000, 4_000], 4 * BOUND),
        ] {
            followers_go_on(&[Fault::FlushMs(1, ms[0]), Fault::FlushMs(2, ms[1]), loss], within);
        }
    }
}

#[test]
fn fast_disks_delay_no_election() {
    followers_go_on(&[Fault::Kill(0)], Duration::from_millis(100));
    followers_go_on(&[Fault::Vanish(0)], Duration::from_millis(1_000));
}

#[test]
fn leader_that_is_silent_for_less_than_its_lease_stays() {
    for seed in 0..SEEDS {
        simulate(async {
            let mut scene = Scene::start(3, Random::new(seed)).await;
            scene.write(&[0], BOUND).await;
            let term = scene.replica(0).observe().term;
            scene.inject([Fault::Vanish(0)]).await;
            until(Duration::from_millis(700)).await;
            scene.cluster.network.heal();
            scene.write(&[1], BOUND).await;
            assert_eq!(scene.replica(1).observe().term, term, "seed {seed}: {}", scene.describe());
            scene.end(1).await;
        });
    }
}

#[test]
fn hanging_disk_makes_no_quorum_and_its_leader_hands_over_only_to_one() {
    for (faults, hands_over) in [(&[][..], true), (&[Fault::Kill(2)], false)] {
        simulate(async {
            let mut scene = Scene::start(3, Random::new(1)).await;
            scene.inject([Fault::FlushMs(0, HANGING_MS)]).await;
            scene.write(&[1], BOUND).await;
            scene.inject(faults.iter().copied()).await;
            until(Duration::from_secs(5)).await;
            let (hanging, follower) = (scene.replica(0).node_id(), scene.replica(1));
            assert_eq!(follower.leader() != Some(hanging), hands_over, "{}", scene.describe());
            assert!(!scene.is_ready(0), "{}", scene.describe());
            if hands_over {
                assert!(scene.keeps_leader(&[1, 2], BOUND).await, "{}", scene.describe());
                assert!(scene.is_ready(1) && scene.is_ready(2), "{}", scene.describe());
            }
            let members = follower.status().await.members;
            assert!(members.iter().any(|member| member.node_id == hanging && !member.reachable), "{members:?}");
            let removal = Operation::Remove { node_id: follower.node_id() };
            assert!(follower.operate(removal, OperationOptions::default(), Instant::now() + BOUND).await.is_err());
            scene.cluster.set_flush(&scene.names[0], FLUSH);
            until(Duration::from_millis(HANGING_MS)).await;
            scene.end(1).await;
        });
    }
}

#[test]
fn p18_leader_gives_way_if_writes_cannot_pass() {
    for fault in [LinkFault::LosesLarge, LinkFault::LosesLargeCalls] {
        followers_go_on(&[Fault::Link(0, 1, fault), Fault::Link(0, 2, fault)], BOUND);
    }
    for fault in [LinkFault::LosesLarge, LinkFault::DoesNotOpen] {
        followers_go_on(&[Fault::Link(1, 0, fault), Fault::Link(2, 0, fault)], BOUND);
    }
}

#[test]
fn p18_follower_that_does_not_hear_the_leader_helps_to_replace_it() {
    followers_go_on(&[Fault::Link(0, 1, LinkFault::DoesNotOpen), Fault::Link(2, 0, LinkFault::DoesNotOpen)], BOUND);
    // Here it has the longer log, so only it can win.
    simulate(async {
        let mut scene = Scene::start(3, Random::new(1)).await;
        scene.inject([Fault::Link(0, 2, LinkFault::LosesLarge)]).await;
        scene.write(&[1], BOUND).await;
        scene.inject([Fault::Link(0, 1, LinkFault::DoesNotOpen)]).await;
        scene.write(&[1, 2], BOUND).await;
        scene.end(1).await;
    });
}

#[test]
fn p18_follower_that_gets_no_entries_helps_to_replace_a_leader_that_commits() {
    followers_go_on(
        &[Fault::Link(0, 1, LinkFault::LosesLargeCalls), Fault::Link(2, 0, LinkFault::DoesNotOpen)],
        BOUND,
    );
}

#[test]
fn leader_stays_if_all_disks_are_slow() {
    simulate(async {
        let mut scene = Scene::start(3, Random::new(1)).await;
        for ms in [450, 2_000, 12_000] {
            scene.inject((0..3).map(|node| Fault::FlushMs(node, ms))).await;
            assert!(scene.keeps_leader(&[1], 4 * BOUND).await, "{}", scene.describe());
        }
        scene.end(1).await;
    });
}

#[test]
fn p18_follower_that_cannot_call_is_not_ready_and_disturbs_nothing() {
    simulate(async {
        let mut scene = Scene::start(3, Random::new(1)).await;
        let log_end = scene.replica(0).observe().committed_index;
        for fault in [LinkFault::DoesNotOpen, LinkFault::LosesLarge] {
            scene.inject([Fault::Link(1, 0, fault), Fault::Link(1, 2, fault)]).await;
            until(Duration::from_secs(2)).await;
            assert!(scene.is_ready(1), "a short fault does not count: {}", scene.describe());
            until(Duration::from_secs(8)).await;
            assert_eq!([0, 1, 2].map(|node| scene.is_ready(node)), [true, false, true], "{}", scene.describe());
            scene.cluster.network.heal();
            until(Duration::from_secs(6)).await;
            assert!(scene.is_ready(1), "{}", scene.describe());
        }
        assert_eq!(scene.replica(0).observe().committed_index, log_end, "neither a write nor an election");
        scene.end(1).await;
    });
}

#[test]
fn learner_that_cannot_call_a_voter_is_promoted_only_by_force() {
    simulate(async {
        let cluster = Cluster::start(3, 1, Random::new(1)).await;
        let replica = |name| cluster.network.process(name).expect("it runs").replica;
        let (leader, voter, node_id) = (replica("n0"), replica("n1").node_id(), replica("n3").node_id());
        let promote = |force| {
            let options = OperationOptions { force, ..OperationOptions::default() };
            leader.operate(Operation::Promote { node_id }, options, Instant::now() + BOUND)
        };
        for (fault, cause) in [(LinkFault::LosesLarge, "MTU"), (LinkFault::DoesNotOpen, "does not open")] {
            cluster.network.impair("n3", "n1", fault);
            let refusal = promote(false).await.expect_err("it gets no vote").to_string();
            let direction = format!("node {node_id} cannot call node {voter}");
            assert!(refusal.contains(&direction) && refusal.contains(cause), "{refusal}");
        }
        assert!(promote(true).await.expect("it is forced").voters.contains(&node_id));
        cluster.stop().await;
    });
}

#[test]
fn p4_p18_leader_that_nobody_can_call_holds_expiries_back_for_a_while() {
    // In the second case no other node can take over.
    for other in [Fault::Link(2, 0, LinkFault::DoesNotOpen), Fault::Kill(2)] {
        simulate(async {
            let mut scene = Scene::start(3, Random::new(1)).await;
            let follower = scene.replica(1);
            let is_listed = || follower.registry().read(|state| state.get(&tenant(), &id(0)).is_some());
            follower.submit(register(0, 0, 2_000, Condition::None), Instant::now() + BOUND).await.unwrap();
            scene.inject([Fault::Link(1, 0, LinkFault::DoesNotOpen), other]).await;
            until(Duration::from_secs(5)).await;
            assert!(is_listed(), "no heartbeat could pass: {}", scene.describe());
            until(Duration::from_secs(8)).await;
            assert!(!is_listed(), "{}", scene.describe());
            scene.end(1).await;
        });
    }
}

#[test]
fn leader_does_not_hand_over_to_a_node_whose_link_fails() {
    for (faulty, sound) in [(1, 2), (2, 1)] {
        for fault in [LinkFault::DoesNotOpen, LinkFault::LosesLarge] {
            simulate(async {
                let mut scene = Scene::start(3, Random::new(1)).await;
                scene.inject([Fault::Link(faulty, 0, fault), Fault::Link(faulty, sound, fault)]).await;
                until(OBSERVED).await;
                let leader = scene.replica(0);
                let transfer = |to| {
                    leader.operate(Operation::Transfer { to }, OperationOptions::default(), Instant::now() + BOUND)
                };
                let refusal = transfer(Some(scene.replica(faulty).node_id())).await.unwrap_err();
                assert!(refusal.to_string().contains("could not lead"), "{refusal}");
                assert_eq!(transfer(None).await.unwrap().leader_id, scene.replica(sound).node_id());
                scene.end(0).await;
            });
        }
    }
}
