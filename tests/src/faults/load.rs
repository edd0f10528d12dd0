//! Clients and agents that send requests to random nodes, and record every reply. They never repeat a request.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::call_log::{CallLog, Key, Reply, Request};
use crate::api::{Answer, Api};

/// Instances that all clients write and read. There are few, so that clients often use the same one.
const SHARED: Key = 16;

/// Agents have the keys from here.
const AGENTS_FIRST: Key = 1_000;

/// Instances that are registered once, and never removed, have the keys from here.
const PERMANENT_FIRST: Key = 1_000_000;

/// Whether the instance never expires during a run.
pub(super) fn is_permanent(key: Key) -> bool {
    !(AGENTS_FIRST..PERMANENT_FIRST).contains(&key)
}

/// TTLs of agents, from the shortest that a node allows to the length of several elections.
const AGENT_TTL_MS: [u64; 3] = [1_500, 3_000, 6_000];

/// After each heartbeat, an agent falls silent with a probability of 1 to this.
const SILENT_ONE_IN: u32 = 60;

/// Longer than any run, so these instances need no heartbeats.
const LONG_TTL_MS: u64 = 86_400_000;

/// How long a node may hold a request. The client waits a little longer.
pub(super) const REQUEST_TIMEOUT_MS: &str = "3000";
pub(super) const TIMEOUT: Duration = Duration::from_secs(4);

/// How much load there is.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub clients: u32,
    pub agents: u32,
    /// Interval between two requests of a client, if it gets its replies at once.
    pub pause: Duration,
}

impl Pace {
    /// About 350 calls per second, most of the time.
    pub const STEADY: Self = Self { clients: 16, agents: 24, pause: Duration::from_millis(40) };

    /// About 500 calls per second, most of the time. That is a million in an hour of faults.
    pub const BRISK: Self = Self { clients: 16, agents: 24, pause: Duration::from_millis(25) };
}

/// What all clients and agents share.
#[derive(Debug)]
struct Shared {
    apis: Vec<Api>,
    call_log: Arc<CallLog>,
    stop: AtomicBool,
    /// The next value. Each write has another one.
    next_value: AtomicU64,
    /// How many registrations of permanent instances were acknowledged.
    permanent: AtomicU64,
    /// The two newest acknowledged revisions of each shared instance. Each is also the id of a lease.
    leases: Mutex<Vec<(u64, u64)>>,
}

#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Load {
    pub fn start(apis: Vec<Api>, call_log: Arc<CallLog>, pace: Pace, seed: u64) -> Self {
        let shared = Arc::new(Shared {
            apis,
            call_log,
            stop: AtomicBool::new(false),
            next_value: AtomicU64::new(1),
            permanent: AtomicU64::new(0),
            leases: Mutex::new(vec![(0, 0); SHARED as usize]),
        });
        let mut tasks = JoinSet::new();
        let random = |number: u32| SmallRng::seed_from_u64(seed ^ (u64::from(number) << 32));
        for number in 0..pace.clients {
            tasks.spawn(client(shared.clone(), pace.pause, random(number)));
        }
        for number in 0..pace.agents {
            tasks.spawn(agent(shared.clone(), AGENTS_FIRST + number, random(1_000 + number)));
        }
        Self { shared, tasks }
    }

    /// Ends all clients and agents. Returns how many permanent instances must be in the registry now.
    pub async fn stop(self) -> u64 {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
        self.shared.permanent.load(Ordering::Relaxed)
    }
}

fn path(key: Key) -> String {
    format!("/api/services/i-{key}")
}

async fn client(shared: Arc<Shared>, pause: Duration, mut random: SmallRng) {
    let mut tick = interval(pause);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    // The revision of each instance that this client has read last, for conditional writes.
    let mut seen = vec![0; SHARED as usize];
    while !shared.stop.load(Ordering::Relaxed) {
        tick.tick().await;
        let key = random.random_range(0..SHARED);
        let value = || shared.next_value.fetch_add(1, Ordering::Relaxed);
        match random.random_range(0..100) {
            0..20 => shared.write(&mut random, key, Request::Write { value: value() }).await,
            20..35 => {
                let expected = seen[key as usize];
                let request = if expected == 0 {
                    Request::Create { value: value() }
                } else {
                    Request::Replace { value: value(), expected }
                };
                shared.write(&mut random, key, request).await;
            }
            35..40 => shared.write(&mut random, key, Request::Remove).await,
            40..45 => {
                let key = PERMANENT_FIRST + value() as Key;
                shared.write(&mut random, key, Request::Create { value: u64::from(key) << 32 }).await;
            }
            45..50 => shared.renew_replaced_lease(&mut random, key).await,
            50..85 => {
                if let Some(revision) = shared.read(&mut random, key, Request::Read).await {
                    seen[key as usize] = revision;
                }
            }
            _ => drop(shared.read(&mut random, key, Request::ReadLocally).await),
        }
    }
}

impl Shared {
    fn api(&self, random: &mut SmallRng) -> &Api {
        &self.apis[random.random_range(0..self.apis.len())]
    }

    async fn send(&self, api: &Api, request: RequestBuilder) -> Option<Answer> {
        api.send(request.header("x-request-timeout-ms", REQUEST_TIMEOUT_MS).timeout(TIMEOUT)).await.ok()
    }

    async fn write(&self, random: &mut SmallRng, key: Key, request: Request) {
        let api = self.api(random);
        let http_request = match request {
            Request::Write { value } => register(api, key, value, LONG_TTL_MS),
            Request::Create { value } => register(api, key, value, LONG_TTL_MS).header("if-none-match", "*"),
            Request::Replace { value, expected } => {
                register(api, key, value, LONG_TTL_MS).header("if-match", format!("\"{expected}\""))
            }
            Request::Remove | Request::Read | Request::ReadLocally => api.request(Method::DELETE, &path(key)),
        };
        let sent_us = self.call_log.now_us();
        let reply = write_reply(self.send(api, http_request).await);
        self.call_log.record_call(sent_us, key, request, reply);
        let Reply::Done { revision } = reply else { return };
        if key >= PERMANENT_FIRST {
            self.permanent.fetch_add(1, Ordering::Relaxed);
        } else if request != Request::Remove {
            let mut leases = self.leases.lock().expect("no panic while the leases are locked");
            let (newest, previous) = &mut leases[key as usize];
            if revision > *newest {
                (*newest, *previous) = (revision, *newest);
            }
        }
    }

    /// P7: a node must refuse a heartbeat for a replaced lease.
    async fn renew_replaced_lease(&self, random: &mut SmallRng, key: Key) {
        let (newer, old) = self.leases.lock().expect("no panic while the leases are locked")[key as usize];
        if old == 0 {
            return;
        }
        let api = self.api(random);
        if self.send(api, heartbeat(api, key, old)).await.is_some_and(|answer| answer.status == 200) {
            self.call_log.record_stale_renewal(key, old, newer);
        }
    }

    /// Returns the instance's own revision, or 0 if it does not exist.
    async fn read(&self, random: &mut SmallRng, key: Key, request: Request) -> Option<u64> {
        let api = self.api(random);
        let consistency = if request == Request::Read { "linearizable" } else { "local" };
        let http_request = api.request(Method::GET, &format!("{}?consistency={consistency}", path(key)));
        let sent_us = self.call_log.now_us();
        let reply = read_reply(self.send(api, http_request).await);
        self.call_log.record_call(sent_us, key, request, reply);
        match reply {
            Reply::Shown { instance, .. } => Some(instance.map_or(0, |(revision, _)| revision)),
            _ => None,
        }
    }
}

fn register(api: &Api, key: Key, value: u64, ttl_ms: u64) -> RequestBuilder {
    let body = json!({
        "id": format!("i-{key}"), "name": format!("svc-{}", key % 4), "url": format!("http://h/{value}"), "ttl_ms": ttl_ms,
        "capabilities": [format!("c{}", value % 5)],
    });
    api.request(Method::POST, "/api/services/register").json(&body)
}

fn heartbeat(api: &Api, key: Key, lease: u64) -> RequestBuilder {
    api.request(Method::POST, &format!("{}/heartbeat", path(key))).json(&json!({ "lease_id": lease }))
}

/// The value of an instance in an answer.
pub(super) fn value_of(service: &Value) -> Option<u64> {
    service["url"].as_str()?.strip_prefix("http://h/")?.parse().ok()
}

/// The number of an instance in an answer.
pub(super) fn key_of(service: &Value) -> Option<Key> {
    service["id"].as_str()?.strip_prefix("i-")?.parse().ok()
}

fn write_reply(answer: Option<Answer>) -> Reply {
    let Some(answer) = answer else { return Reply::Unknown };
    match answer.status {
        200 | 201 => answer.body["revision"].as_u64().map_or(Reply::Unknown, |revision| Reply::Done { revision }),
        404 | 412 => Reply::Refused,
        503 | 504 if answer.body["outcome"] == "not_applied" => Reply::NotApplied,
        503 | 504 if answer.body["outcome"] == "unknown" => Reply::Unknown,
        status => panic!("a valid write was answered {status} {}", answer.body),
    }
}

fn read_reply(answer: Option<Answer>) -> Reply {
    let Some(answer) = answer else { return Reply::Unknown };
    let instance = match answer.status {
        200 => {
            let revision = answer.body["revision"].as_u64().expect("an instance has a revision");
            Some((revision, value_of(&answer.body).expect("an instance has a value")))
        }
        404 => None,
        503 | 504 => return Reply::Unknown,
        status => panic!("a valid read was answered {status} {}", answer.body),
    };
    let (at, staleness_ms) =
        (answer.header_number("rollcall-revision"), answer.header_number("rollcall-staleness-ms"));
    Reply::Shown { at, instance, staleness_ms }
}

/// An agent registers, and sends three heartbeats per TTL to random nodes. At some time it falls silent, and later it
/// registers again.
async fn agent(shared: Arc<Shared>, key: Key, mut random: SmallRng) {
    while !shared.stop.load(Ordering::Relaxed) {
        let ttl_ms = AGENT_TTL_MS[random.random_range(0..AGENT_TTL_MS.len())];
        let value = shared.next_value.fetch_add(1, Ordering::Relaxed);
        let api = shared.api(&mut random);
        let sent_us = shared.call_log.now_us();
        let reply = write_reply(shared.send(api, register(api, key, value, ttl_ms)).await);
        shared.call_log.record_call(sent_us, key, Request::Write { value }, reply);
        let mut tick = interval(Duration::from_millis(ttl_ms / 3));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tick.tick().await;
        if let Reply::Done { revision: lease } = reply {
            shared.call_log.record_renewal(key, lease, ttl_ms, sent_us);
            while shared.renew(&mut random, key, lease, ttl_ms).await && !random.random_ratio(1, SILENT_ONE_IN) {
                tick.tick().await;
            }
        }
        tick.tick().await;
    }
}

impl Shared {
    /// Sends a heartbeat. Returns whether the agent should send more for this lease.
    async fn renew(&self, random: &mut SmallRng, key: Key, lease: u64, ttl_ms: u64) -> bool {
        let api = self.api(random);
        let request = heartbeat(api, key, lease);
        let sent_us = self.call_log.now_us();
        let answer = self.send(api, request).await;
        match answer.as_ref().map(|answer| answer.status) {
            Some(200) => self.call_log.record_renewal(key, lease, ttl_ms, sent_us),
            Some(404) => {
                self.call_log.record_lost_lease(key, lease);
                return false;
            }
            // An earlier registration of this agent, whose answer was lost, took effect late and replaced the lease.
            Some(409) => return false,
            None | Some(503 | 504) => {}
            Some(status) => panic!("a valid heartbeat was answered {status} {:?}", answer.map(|it| it.body)),
        }
        !self.stop.load(Ordering::Relaxed)
    }
}
