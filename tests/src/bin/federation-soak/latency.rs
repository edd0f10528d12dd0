//! Measures how soon other clusters know a new instance, and how much a full resync slows down local requests.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rollcall_tests::mesh::{Mesh, NAMES, public_instance};
use rollcall_tests::{ClientStats, Clients, wait_for, wait_until};

use crate::DEADLINE;

/// How many registrations are measured.
const SAMPLES: u64 = 201;

/// The longest pause between two registrations. Its length is random, so that registrations do not follow the
/// intervals of the nodes.
const PAUSE_MS_MAX: u64 = 40;

/// How many resyncs are measured. Before each comes a measurement without one.
const ROUNDS: usize = 4;

/// The length of one measurement. A resync that ends earlier ends it too.
const WINDOW: Duration = Duration::from_secs(10);

/// The interval between two writes of a client.
const CLIENT_PAUSE: Duration = Duration::from_millis(20);

const SENDER: usize = 0;
const RECEIVER: usize = 1;

#[derive(Debug)]
pub(crate) struct LatencyTest {
    random: SmallRng,
    registered: u64,
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

/// The quantile `part` of the times: 0.5 is the median.
fn quantile(times: &mut [Duration], part: f64) -> Duration {
    times.sort_unstable();
    let index = (times.len() as f64 * part) as usize;
    times.get(index).copied().unwrap_or_default()
}

impl LatencyTest {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: SmallRng::seed_from_u64(seed), registered: 0 }
    }

    /// How many instances this test has registered.
    pub(crate) fn registered(&self) -> u64 {
        self.registered
    }

    /// Measures the time from the answer to a registration until another cluster lists the instance. The test polls
    /// for it.
    pub(crate) async fn measure_delivery(&mut self, mesh: &Mesh, when: &str, out: &mut impl Write) -> io::Result<()> {
        let mut times = Vec::new();
        for n in 0..SAMPLES {
            let id = format!("seen-{}", self.registered);
            self.registered += 1;
            let from = &mesh.clusters[SENDER].nodes[n as usize % 3].api;
            let to = &mesh.clusters[1 + n as usize % 2].nodes[n as usize / 2 % 3].api;
            let mut body = public_instance(&id, "http://1");
            body["name"] = id.as_str().into();
            from.post("/api/services/register", &body).await.ok();
            let started = Instant::now();
            let path = format!("/api/services?include_federated=true&name={id}");
            while to.get(&path).await.ok()["federated_count"] != 1 {
                assert!(started.elapsed() < DEADLINE, "the other cluster does not list {id}");
            }
            times.push(started.elapsed());
            wait_for(Duration::from_millis(self.random.random_range(0..PAUSE_MS_MAX))).await;
        }
        let [median, p99] = [0.5, 0.99].map(|part| ms(quantile(&mut times, part)));
        writeln!(out, "delivery to another cluster, {when}: median {median:.1} ms, p99 {p99:.1} ms of {SAMPLES}")
    }

    /// Measures local reads and writes at the sender and at the receiver, with and without a full resync.
    pub(crate) async fn measure_during_resync(&self, mesh: &Mesh, out: &mut impl Write) -> io::Result<()> {
        let (mut without, mut with): ([ClientStats; 2], [ClientStats; 2]) = Default::default();
        let (mut resyncs, mut measured_s) = (Vec::new(), 0.0);
        for _ in 0..ROUNDS {
            add(&mut without, measure_clients(mesh, async || true).await);
            mesh.remove_peer(SENDER, RECEIVER).await;
            mesh.add_peer(SENDER, RECEIVER).await;
            let leader = mesh.clusters[SENDER].leader().await;
            let is_resyncing = async || {
                let status = mesh.clusters[SENDER].nodes[leader].api.get("/api/federation").await.ok();
                let peers = status["peers"].as_array().expect("a list").clone();
                peers.iter().any(|peer| peer["name"] == NAMES[RECEIVER] && peer["sending"]["state"] == "resyncing")
            };
            wait_until("the resync begins", DEADLINE, || async { is_resyncing().await.then_some(()) }).await;
            let started = Instant::now();
            add(&mut with, measure_clients(mesh, &is_resyncing).await);
            measured_s += started.elapsed().min(WINDOW).as_secs_f64();
            wait_until("the resync ends", DEADLINE, || async { (!is_resyncing().await).then_some(()) }).await;
            resyncs.push(started.elapsed());
            // The receiver now deletes old instances that were not sent again.
            mesh.wait_until_all_synced(DEADLINE).await;
        }
        let median = quantile(&mut resyncs, 0.5);
        writeln!(out, "a resync takes {median:.1?} (median of {ROUNDS}); {measured_s:.0} s of them were measured")?;
        for (index, cluster) in [SENDER, RECEIVER].into_iter().zip(["sender", "receiver"]) {
            let (without, with) = (&mut without[index], &mut with[index]);
            let failures = without.failures.len() + with.failures.len();
            assert_eq!(failures, 0, "{:?} {:?}", without.failures, with.failures);
            let kinds =
                [("read", &mut without.reads, &mut with.reads), ("write", &mut without.writes, &mut with.writes)];
            for (kind, without, with) in kinds {
                let [median, median_during] = [&mut *without, &mut *with].map(|times| ms(quantile(times, 0.5)));
                let [p99, p99_during] = [without, with].map(|times| ms(quantile(times, 0.99)));
                writeln!(
                    out,
                    "local {kind} at the {cluster}: median {median:.2} ms, {median_during:.2} ms during a resync: \
                     {:.2} times; p99 {p99:.1} ms, {p99_during:.1} ms",
                    median_during / median
                )?;
            }
        }
        Ok(())
    }
}

fn add(to: &mut [ClientStats; 2], more: [ClientStats; 2]) {
    to.iter_mut().zip(more).for_each(|(to, more)| to.add(more));
}

/// Runs clients at the sender and at the receiver for [`WINDOW`], or until `is_active` returns false.
async fn measure_clients(mesh: &Mesh, is_active: impl AsyncFn() -> bool) -> [ClientStats; 2] {
    let clients =
        [SENDER, RECEIVER].map(|index| Clients::start(&mesh.clusters[index], NAMES[index], "private", CLIENT_PAUSE));
    let started = Instant::now();
    while started.elapsed() < WINDOW && is_active().await {
        wait_for(Duration::from_millis(250)).await;
    }
    let [sender, receiver] = clients;
    [sender.stop().await, receiver.stop().await]
}
