//! The clients: some write, remove and read, partly with conditions. Agents renew their leases and sometimes fall
//! silent. Watchers follow the changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{
    ChangeKind, Command, Condition, InstanceId, LeaseId, LeaseSet, Outcome, Refusal, Registration, Revision,
    ServiceName, TenantId,
};
use rollcall_replica::{Applied, Consistency, Replica, SubmitError};
use rollcall_sim::history::{Call, Key, Leases, Reply, Request};
use rollcall_sim::random::Random;
use tokio::time::Instant;

use crate::network::{Network, Process};
use crate::until;

const KEYS: u64 = 5;

/// Instances of agents have numbers from here on.
const AGENTS_FIRST: Key = 100;

pub(crate) const TTLS_MS: [u64; 3] = [1_000, 1_500, 3_000];

/// Instances without heartbeats outlive the run.
pub(crate) const LONG_TTL_MS: u32 = 3_600_000;

pub(crate) const LINEARIZABLE: Consistency =
    Consistency { linearizable: true, min_revision: None, epoch: None, max_staleness_ms: None };

/// A change of the registry: its revision, its kind, the instance, and the URL afterwards.
type VisibleChange = (u64, ChangeKind, String, Option<String>);

#[derive(Default)]
pub(crate) struct Records {
    pub calls: Vec<Call>,
    pub leases: Leases,
    pub renewals: u64,
    pub silences: u64,
    /// All changes that any node has reported so far.
    pub changes: Vec<VisibleChange>,
    pub faults: Vec<String>,
}

pub(crate) struct Workload {
    pub network: Network,
    pub names: Mutex<Vec<String>>,
    removed: Mutex<BTreeSet<String>>,
    pub records: Mutex<Records>,
    pub stop: AtomicBool,
    started: Instant,
    values: AtomicU64,
}

pub(crate) fn tenant() -> TenantId {
    TenantId::parse("default").expect("a tenant")
}

pub(crate) fn id(key: Key) -> InstanceId {
    InstanceId::parse(&format!("i-{key}")).expect("an id")
}

pub(crate) fn register(key: Key, value: u64, ttl_ms: u32, condition: Condition) -> Command {
    let name = ServiceName::parse("web").expect("a name");
    let registration = Registration::new(id(key), name, &format!("http://{value}"), ttl_ms);
    Command::register(tenant(), registration.pack(), condition)
}

impl Workload {
    pub(crate) fn new(network: Network) -> Arc<Self> {
        Arc::new(Self {
            network,
            names: Mutex::default(),
            removed: Mutex::default(),
            records: Mutex::default(),
            stop: AtomicBool::new(false),
            started: Instant::now(),
            values: AtomicU64::new(1),
        })
    }

    pub(crate) fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).expect("a run ends some day")
    }

    fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    pub(crate) fn note_removed(&self, name: String) {
        self.removed.lock().insert(name);
    }

    pub(crate) fn removed(&self) -> BTreeSet<String> {
        self.removed.lock().clone()
    }

    fn value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed)
    }

    fn random_process(&self, random: &mut Random) -> Option<Process> {
        let names = self.names.lock().clone();
        let place = random.below(names.len() as u64) as usize;
        self.network.process(names.get(place)?)
    }

    fn fail(&self, what: String) {
        self.records.lock().faults.push(what);
    }
}

/// Waits for a node's answer. None if its process ends first.
pub(crate) async fn answer<T>(process: &Process, asked: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = process.stop.cancelled() => None,
        answer = asked => Some(answer),
    }
}

fn reply_from(answer: Option<Result<Applied, SubmitError>>) -> Reply {
    match answer {
        None | Some(Err(SubmitError::Unknown)) => Reply::Unknown,
        Some(Err(_)) => Reply::NotApplied,
        Some(Ok(applied)) => match applied.outcome {
            Outcome::Registered(registered) => Reply::Done { revision: registered.revision.0 },
            Outcome::Deregistered { revision } => Reply::Done { revision: revision.0 },
            Outcome::Refused(Refusal::ConditionFailed { .. } | Refusal::NotRegistered) => Reply::Refused,
            other => panic!("a good write was answered {other:?}"),
        },
    }
}

fn shown(replica: &Replica, key: Key) -> Reply {
    let view = replica.registry().read(|state| state.get(&tenant(), &id(key)));
    Reply::Shown(view.map(|view| {
        let url = view.instance.registration().url.to_owned();
        (view.instance.revision.0, url.strip_prefix("http://").and_then(|value| value.parse().ok()).expect("a value"))
    }))
}

pub(crate) async fn client(workload: Arc<Workload>, mut random: Random) {
    let mut seen = [0; KEYS as usize];
    while workload.is_running() {
        until(Duration::from_millis(random.between(1, 50))).await;
        let Some(process) = workload.random_process(&mut random) else { continue };
        let key = random.below(KEYS);
        let expected = seen[key as usize];
        let request = match random.below(20) {
            0..=4 => Request::Write { value: workload.value() },
            5..=8 if expected > 0 => Request::Replace { value: workload.value(), expected },
            5..=9 => Request::Create { value: workload.value() },
            10..=11 => Request::Remove,
            _ => Request::Read,
        };
        let patience = Duration::from_millis([300, 1_000, 3_000][random.below(3) as usize]);
        let (sent_us, deadline) = (workload.now_us(), Instant::now() + patience);
        let command = match request {
            Request::Write { value } => register(key, value, LONG_TTL_MS, Condition::None),
            Request::Create { value } => register(key, value, LONG_TTL_MS, Condition::Absent),
            Request::Replace { value, expected } => {
                register(key, value, LONG_TTL_MS, Condition::Unchanged(Revision(expected)))
            }
            Request::Remove | Request::Read => Command::deregister(tenant(), id(key), None, Condition::None),
        };
        let reply = if request == Request::Read {
            let read = answer(&process, process.replica.barrier(LINEARIZABLE, deadline)).await;
            read.and_then(Result::ok).map_or(Reply::Unknown, |_| shown(&process.replica, key))
        } else {
            reply_from(answer(&process, process.replica.submit(command, deadline)).await)
        };
        if let Reply::Shown(shown) = reply {
            seen[key as usize] = shown.map_or(0, |(revision, _)| revision);
        }
        let answered_us = workload.now_us();
        workload.records.lock().calls.push(Call { key, sent_us, answered_us, request, reply });
    }
}

pub(crate) async fn agent(workload: Arc<Workload>, number: u64, mut random: Random) {
    let key = AGENTS_FIRST + number;
    while workload.is_running() {
        let ttl_ms = TTLS_MS[random.below(TTLS_MS.len() as u64) as usize];
        let mut lease = None;
        while workload.is_running() {
            if lease.is_some() && random.permille(40) {
                workload.records.lock().silences += 1;
                until(Duration::from_millis(2 * ttl_ms)).await;
                break;
            }
            lease = workload.heartbeat(key, lease, ttl_ms, &mut random).await;
            until(Duration::from_millis(ttl_ms / 3)).await;
        }
    }
}

impl Workload {
    /// Registers the instance or renews its lease. Returns the lease that the agent now has, as far as it knows.
    async fn heartbeat(&self, key: Key, lease: Option<u64>, ttl_ms: u64, random: &mut Random) -> Option<u64> {
        let Some(process) = self.random_process(random) else { return lease };
        let command = match lease {
            Some(lease) => Command::Renew { tenant: tenant(), leases: LeaseSet::new(vec![LeaseId(lease)]), by: None },
            None => register(key, self.value(), u32::try_from(ttl_ms).expect("a short TTL"), Condition::None),
        };
        let (sent_us, deadline) = (self.now_us(), Instant::now() + Duration::from_millis(ttl_ms / 2));
        let answer = answer(&process, process.replica.submit(command, deadline)).await;
        let Some(Ok(Applied { outcome, .. })) = answer else { return lease };
        let answered_us = self.now_us();
        let mut records = self.records.lock();
        match (outcome, lease) {
            (Outcome::Registered(registered), _) => {
                records.renewals += 1;
                records.leases.record_renewal((key, registered.lease.0), ttl_ms * 1_000, sent_us);
                Some(registered.lease.0)
            }
            (Outcome::Renewed { not_found, superseded }, Some(lease)) => {
                if not_found.contains(LeaseId(lease)) {
                    records.leases.record_end((key, lease), answered_us);
                    return None;
                }
                // An earlier registration of this agent took effect, but its answer was lost.
                if superseded.contains(LeaseId(lease)) {
                    return None;
                }
                records.renewals += 1;
                records.leases.record_renewal((key, lease), ttl_ms * 1_000, sent_us);
                Some(lease)
            }
            (other, _) => panic!("a good heartbeat was answered {other:?}"),
        }
    }
}

/// Follows the changes at changing nodes.
pub(crate) async fn watcher(workload: Arc<Workload>, mut random: Random) {
    let mut reached = 0;
    while workload.is_running() {
        until(Duration::from_millis(random.between(20, 150))).await;
        let Some(process) = workload.random_process(&mut random) else { continue };
        let fresh = process.replica.barrier(Consistency::default(), Instant::now()).await.is_ok();
        if fresh && !process.stop.is_cancelled() {
            reached = workload.follow(&process.replica, reached);
        }
    }
}

impl Workload {
    /// Reads the changes that a node reports since `reached`, and checks them (P9). Returns the last revision.
    pub(crate) fn follow(&self, replica: &Replica, reached: u64) -> u64 {
        let now_us = self.now_us();
        let (seen, ended): (Vec<VisibleChange>, Vec<_>) = replica.registry().read(|state| {
            if state.revision().0 <= reached {
                return Default::default();
            }
            let changes = state.changes_after(Revision(reached)).expect("all history is kept");
            let seen = |change: rollcall_registry::Change<'_>| {
                let instance = change.instance();
                let url = change.after.map(|after| after.registration().url.to_owned());
                let name = instance.id().to_owned();
                let key: Key =
                    name.strip_prefix("i-").and_then(|key| key.parse().ok()).expect("an instance of this run");
                let ended = (change.kind == ChangeKind::Expired).then_some((key, instance.lease.0));
                ((change.revision.0, change.kind, name, url), ended)
            };
            changes.map(seen).unzip()
        });
        let mut records = self.records.lock();
        let mut reached = reached;
        for (change, ended) in seen.into_iter().zip(ended) {
            reached += 1;
            if change.0 != reached {
                records.faults.push(format!("P9: revision {} was reported instead of {reached}", change.0));
                return reached;
            }
            match records.changes.get(reached as usize - 1) {
                Some(known) if *known == change => {}
                Some(known) => {
                    let known = known.clone();
                    records.faults.push(format!("P2: revision {reached} is {known:?} and is {change:?}"));
                }
                None => {
                    records.changes.push(change);
                    if let Some(lease) = ended {
                        records.leases.record_end(lease, now_us);
                    }
                }
            }
        }
        reached
    }
}

pub(crate) fn agents_on(replica: &Replica) -> Vec<Key> {
    let listed = |key: &Key| replica.registry().read(|state| state.get(&tenant(), &id(*key)).is_some());
    (AGENTS_FIRST..AGENTS_FIRST + 100).filter(listed).collect()
}

/// Checks that a node's state never goes back, across restarts too (P6).
pub(crate) async fn observer(workload: Arc<Workload>, name: String) {
    let mut shown = (Revision(0), rollcall_registry::ClusterTime(0));
    while workload.is_running() {
        until(Duration::from_millis(40)).await;
        let Some(process) = workload.network.process(&name) else { continue };
        if process.replica.barrier(Consistency::default(), Instant::now()).await.is_err() {
            continue;
        }
        let now = process.replica.registry().read(|state| (state.revision(), state.now()));
        if now.0 < shown.0 || now.1 < shown.1 {
            workload.fail(format!("P6: {name} showed {shown:?} and then {now:?}"));
        }
        shown = now;
    }
}
