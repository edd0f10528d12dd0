//! Clients of several kinds at a queue whose entries take a millisecond, in paused time.

use parking_lot::Mutex;
use rollcall_registry::{
    ClusterTime, Condition, InstanceId, LeaseId, LeaseSet, Options, Proposal, Registration, ServiceName, State,
    Status, TenantId, Term, WallTime,
};
use tokio::time::sleep;

use super::*;
use crate::write::gathering::{WAIT_MAX, may_wait};

const MS: Duration = Duration::from_millis(1);
const RUN: Duration = Duration::from_secs(20);

fn tenant() -> TenantId {
    TenantId::parse("a").unwrap()
}

fn renewal(lease: u64) -> Command {
    Command::Renew { tenant: tenant(), leases: LeaseSet::new(vec![LeaseId(lease)]), by: None }
}

#[derive(Default)]
struct Counts {
    entries: usize,
    renewals: usize,
    slowest: Duration,
}

#[derive(Clone)]
struct Member {
    queue: Queue,
    gathers: bool,
    counts: Arc<Mutex<Counts>>,
}

impl Member {
    fn start(gathers: bool) -> Self {
        let (queue, mut waiting) = channel(false);
        let member = Self { queue, gathers, counts: Arc::default() };
        let counts = member.counts.clone();
        tokio::spawn(async move {
            let mut previous = PreviousBatch { clients: 0, took: MS, answered_at: Instant::now() };
            while let Some(batch) = waiting.next_batch(previous).await {
                sleep(MS).await;
                counts.lock().entries += 1;
                previous = PreviousBatch { clients: batch.len(), took: MS, answered_at: Instant::now() };
            }
        });
        member
    }

    /// Returns how long it took until the batch had ended.
    async fn renew(self, has_time: bool) -> Duration {
        let (begun, gathers) = (Instant::now(), has_time && self.gathers && self.queue.is_gathering());
        let haste = if gathers { Haste::GathersUntil(begun + WAIT_MAX) } else { Haste::AtOnce };
        let request = Request { commands: vec![renewal(1)], ..Request::default() };
        let _ = self.queue.submit_with(request, haste, begun + RUN).await;
        let mut counts = self.counts.lock();
        counts.renewals += 1;
        counts.slowest = counts.slowest.max(begun.elapsed());
        begun.elapsed()
    }

    /// Starts about 330 heartbeats a second at irregular times, and lets the queue get used to them.
    async fn add_agents(&self) {
        let member = self.clone();
        tokio::spawn(async move {
            let mut random = 1_u64;
            loop {
                sleep(MS).await;
                random = random * 48_271 % 0x7FFF_FFFF;
                if random.is_multiple_of(3) {
                    tokio::spawn(member.clone().renew(true));
                }
            }
        });
        sleep(RUN / 4).await;
        *self.counts.lock() = Counts::default();
    }

    async fn renew_in_turn(&self, pause: Duration) -> usize {
        let (begun, mut count) = (Instant::now(), 0);
        while begun.elapsed() < RUN {
            self.clone().renew(true).await;
            sleep(pause).await;
            count += 1;
        }
        count
    }
}

#[tokio::test(start_paused = true)]
async fn renewals_that_arrive_apart_share_entries() {
    let member = Member::start(true);
    member.add_agents().await;
    sleep(RUN).await;
    let Counts { entries, renewals, slowest } = *member.counts.lock();
    assert!(entries * 4 < renewals, "{entries} entries for {renewals} renewals");
    assert!(slowest <= WAIT_MAX + 2 * MS, "{slowest:?}");
}

#[tokio::test(start_paused = true)]
async fn clients_that_renew_in_turn_keep_their_rate() {
    for (clients, pause_ms, has_agents, percent_min) in
        [(1, 0, false, 99), (1, 5, false, 96), (1, 20, false, 100), (3, 1, false, 99), (1, 1, true, 92)]
    {
        let count = async |gathers| {
            let member = Member::start(gathers);
            if has_agents {
                member.add_agents().await;
            }
            let counts = futures_util::future::join_all((0..clients).map(|_| member.renew_in_turn(pause_ms * MS)));
            counts.await.into_iter().sum::<usize>()
        };
        let (with, without) = tokio::join!(count(true), count(false));
        assert!(with * 100 >= without * percent_min, "{with} of {without}: {clients} clients, {pause_ms} ms apart");
    }
}

#[tokio::test(start_paused = true)]
async fn request_in_a_hurry_ends_the_wait() {
    let member = Member::start(true);
    member.add_agents().await;
    for _ in 0..50 {
        sleep(37 * MS).await;
        assert!(member.clone().renew(false).await <= 2 * MS);
    }
}

#[test]
fn only_a_renewal_with_time_left_may_wait() {
    let id = |id| InstanceId::parse(id).unwrap();
    let register = |name, ttl_ms| {
        let registration = Registration::new(id(name), ServiceName::parse("web").unwrap(), "http://web", ttl_ms);
        Command::register(tenant(), registration.pack(), Condition::None)
    };
    let report = |name, status| {
        let status = Some(status);
        Command::Heartbeat { tenant: tenant(), id: id(name), lease: None, status, metadata: None, by: None }
    };
    let (mut state, commands) =
        (State::for_test(Options::default()), vec![register("a", 9_000), register("b", 1_000)]);
    state.apply(Term(1), &Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands, once: Vec::new() });
    assert!(may_wait(&state, &renewal(1)) && may_wait(&state, &report("a", Status::Active)));
    let news = [report("a", Status::Degraded), register("c", 9_000)];
    for command in [renewal(2), renewal(3), report("b", Status::Active)].iter().chain(&news) {
        assert!(!may_wait(&state, command), "{command:?}");
    }
}
