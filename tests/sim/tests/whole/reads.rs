//! How many lookups a cluster answers if each node has a processor of its own. One machine cannot measure that.
//!
//! The members are the product's, so they decide which messages a lookup causes and what it waits for. The processors
//! are simulated: each lookup, and each message between members, takes a fixed time of its node's processor.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::Condition;
use rollcall_replica::{Consistency, Replica};
use rollcall_sim::random::Random;
use rollcall_sim::seeds;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::clients::{LINEARIZABLE, LONG_TTL_MS, id, register, tenant};
use crate::cluster::Cluster;
use crate::network::Network;
use crate::{simulate, until};

/// Voters and learners. The first is the cluster with which the others are compared.
const SIZES: [(usize, usize); 6] = [(1, 0), (3, 0), (5, 0), (3, 2), (3, 6), (3, 12)];

const LOOKUP: Duration = Duration::from_micros(100);

/// For the sender, and again for the receiver. It includes the message's share of flushing and applying an entry.
const MESSAGE: Duration = Duration::from_micros(50);

/// The clients of each node. They keep it busy, also while some of them wait for the leader.
const SESSIONS: usize = 256;

/// A client writes after each such pause, so the leader has entries to send to all members.
const WRITE_PAUSE: Duration = Duration::from_millis(10);

const WARM_UP: Duration = Duration::from_millis(50);
const WINDOW: Duration = Duration::from_millis(250);

/// The processor of one node.
struct Processor {
    network: Network,
    address: String,
    /// When it has done all its work so far, and for how many messages.
    work: Mutex<(Instant, u64)>,
}

impl Processor {
    fn new(network: &Network, address: &str) -> Self {
        let work = Mutex::new((Instant::now(), network.messages(address)));
        Self { network: network.clone(), address: address.to_owned(), work }
    }

    /// Waits for the lookups before this one, and for the messages since the last. A message itself never waits, because
    /// consensus has its own thread.
    async fn look_up(&self) {
        let done_at = {
            let (done_at, counted) = &mut *self.work.lock();
            let messages = self.network.messages(&self.address);
            let new = u32::try_from(messages - std::mem::replace(counted, messages)).unwrap();
            *done_at = Instant::now().max(*done_at) + MESSAGE * new + LOOKUP;
            *done_at
        };
        sleep_until(done_at).await;
    }
}

/// Returns how many lookups were answered from `begin` until `end`.
async fn session(replica: Replica, processor: Arc<Processor>, wanted: Consistency, begin: Instant) -> u32 {
    let (end, mut answered) = (begin + WINDOW, 0);
    while Instant::now() < end {
        replica.barrier(wanted, end + Duration::from_secs(5)).await.expect("the node is current");
        processor.look_up().await;
        assert!(replica.registry().read(|state| state.get(&tenant(), &id(0))).is_some());
        answered += u32::from((begin..end).contains(&Instant::now()));
    }
    answered
}

async fn lookups_per_s(cluster: &Cluster, wanted: Consistency) -> f64 {
    let (begin, mut sessions) = (Instant::now() + WARM_UP, JoinSet::new());
    for (name, process) in cluster.running() {
        let processor = Arc::new(Processor::new(&cluster.network, name));
        for _ in 0..SESSIONS {
            sessions.spawn(session(process.replica.clone(), processor.clone(), wanted, begin));
        }
    }
    f64::from(sessions.join_all().await.into_iter().sum::<u32>()) / WINDOW.as_secs_f64()
}

/// Linearizable and local lookups per second.
async fn measure((voters, learners): (usize, usize), seed: u64) -> [f64; 2] {
    let mut random = Random::new(seed);
    let cluster = Cluster::start(voters, learners, random.fork()).await;
    let mut write = async |value| {
        let written = cluster.submit(register(0, value, LONG_TTL_MS, Condition::None), &mut random).await;
        written.expect("lookups hold up no write");
    };
    write(0).await;
    let writes = async {
        for value in 1..=u64::MAX {
            until(WRITE_PAUSE).await;
            write(value).await;
        }
    };
    // After the linearizable lookups, every node has the instance.
    let lookups = async {
        [lookups_per_s(&cluster, LINEARIZABLE).await, lookups_per_s(&cluster, Consistency::default()).await]
    };
    let measured = tokio::select! {
        measured = lookups => measured,
        () = writes => unreachable!("the writes never end"),
    };
    cluster.stop().await;
    measured
}

#[test]
fn lookups_grow_with_the_nodes() {
    let seed = seeds::replayed().unwrap_or_else(seeds::base);
    let all = SIZES.map(|size| simulate(measure(size, seed)));
    for ((voters, learners), [linearizable, local]) in SIZES.into_iter().zip(all) {
        let (linearizable, local) = (linearizable / all[0][0], local / all[0][1]);
        let line =
            format!("{voters} voters, {learners} learners: local {local:.1}×, linearizable {linearizable:.1}×");
        writeln!(std::io::stderr(), "{line}").expect("stderr is open");
        let nodes = (voters + learners) as f64;
        assert!(local >= 0.9 * nodes && linearizable >= 0.7 * nodes, "ROLLCALL_SIM_SEED={seed}: {line}");
    }
}
