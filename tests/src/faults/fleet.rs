//! Instances that send no native heartbeats: clients of Consul and Eureka, and servers that only checks renew.
//!
//! These clients know no leases. In the call log, the revision of an instance stands for its lease. A busy machine may
//! delay their heartbeats, so they may expire, but never early. A server that answers its checks never expires.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::call_log::{CallLog, Change, Key};
use super::load::{REQUEST_TIMEOUT_MS, TIMEOUT};
use crate::agents::Agents;
use crate::api::{Answer, Api};
use crate::wait::{pace, wait_until};

pub(super) const KEYS: Range<Key> = 100..130;
const CONSUL: Range<Key> = 100..104;
const EUREKA: Range<Key> = 110..114;
const CHECKED: Range<Key> = 120..130;

/// About as long as the nodes take to notice that one of them is dead.
const TTL_S: u64 = 3;

#[derive(Debug)]
struct Shared {
    apis: Vec<Api>,
    call_log: Arc<CallLog>,
    /// For each key, how many renewals were acknowledged.
    renewals: Vec<AtomicU64>,
}

#[derive(Debug)]
pub(super) struct Fleet {
    shared: Arc<Shared>,
    servers: Agents,
    tasks: JoinSet<()>,
}

impl Fleet {
    /// The nodes reach this process at `host`.
    pub(super) fn start(apis: Vec<Api>, call_log: Arc<CallLog>, host: &str, seed: u64) -> Self {
        let listener = std::net::TcpListener::bind((host, 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a listener need not block");
        let servers = Agents::serve(listener.try_into().expect("a runtime"));
        let renewals = (0..KEYS.end).map(|_| AtomicU64::new(0)).collect();
        let (shared, mut tasks) = (Arc::new(Shared { apis, call_log, renewals }), JoinSet::new());
        for key in CONSUL.chain(EUREKA).chain(CHECKED) {
            let random = SmallRng::seed_from_u64(seed ^ (u64::from(key) << 32));
            tasks.spawn(client(shared.clone(), key, servers.url("server"), random));
        }
        Self { shared, servers, tasks }
    }

    /// Ends all clients and servers, and waits until none is offered. Returns a revision up to which the servers ran.
    pub(super) async fn stop(self, deadline: Duration) -> u64 {
        let Self { shared, servers, mut tasks } = self;
        wait_until("all servers are registered, and all clients have renewed their leases", deadline, || {
            while let Some(ended) = tasks.try_join_next() {
                ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
            }
            let count = |key: Key| shared.renewals[key as usize].load(Ordering::Relaxed);
            let is_done = CONSUL.chain(EUREKA).all(|key| count(key) > 1) && CHECKED.map(count).all(|count| count > 0);
            std::future::ready(is_done.then_some(()))
        })
        .await;
        tasks.shutdown().await;
        let api = &shared.apis[0];
        let revision = wait_until("a status", deadline, || async { api.status().await?["revision"].as_u64() }).await;
        drop(servers);
        wait_until("P4: silent clients and dead servers have expired", deadline, || async {
            let live = api.ids("consistency=linearizable&name=i&status=active,degraded,error").await.ok()?;
            live.is_empty().then_some(())
        })
        .await;
        revision
    }
}

/// P5: no server expired up to this revision.
pub(super) fn assert_servers_stayed(changes: &[Change], revision: u64) {
    let is_early = |change: &&Change| change.expired && CHECKED.contains(&change.key) && change.revision <= revision;
    let early: Vec<_> = changes.iter().filter(is_early).collect();
    assert!(early.is_empty(), "P5: servers expired that would have passed their checks: {early:?}");
}

/// All belong to the service `i`, because an id of Eureka must contain that name.
fn register(api: &Api, key: Key, url: &str) -> RequestBuilder {
    let id = format!("i-{key}");
    if CONSUL.contains(&key) {
        let check = json!({"CheckID": format!("alive-{key}"), "TTL": format!("{TTL_S}s"), "Status": "passing"});
        let service = json!({"ID": id, "Name": "i", "Address": "h", "Port": 80, "Check": check});
        api.request(Method::PUT, "/v1/agent/service/register").json(&service)
    } else if EUREKA.contains(&key) {
        api.request(Method::POST, "/eureka/apps/I").json(&json!({"instance": {
            "instanceId": id, "app": "I", "hostName": "h", "ipAddr": "127.0.0.1", "status": "UP",
            "port": {"$": 80, "@enabled": "true"}, "dataCenterInfo": {"name": "MyOwn"},
            "leaseInfo": {"durationInSecs": TTL_S},
        }}))
    } else {
        // The kernel answers a check by TCP, however busy the tasks of this process are.
        let check = json!({"type": "tcp", "interval_ms": 1_000, "renews": true});
        let server = json!({"id": id, "name": "i", "url": url, "ttl_ms": TTL_S * 1_000, "reap_after_ms": 0,
            "health_check": check});
        api.request(Method::POST, "/api/services/register").json(&server)
    }
}

fn heartbeat(api: &Api, key: Key) -> RequestBuilder {
    if CONSUL.contains(&key) {
        api.request(Method::PUT, &format!("/v1/agent/check/pass/alive-{key}"))
    } else {
        api.request(Method::PUT, &format!("/eureka/apps/I/i-{key}"))
    }
}

async fn send(api: &Api, request: RequestBuilder) -> Option<Answer> {
    api.send(request.header("x-request-timeout-ms", REQUEST_TIMEOUT_MS).timeout(TIMEOUT)).await.ok()
}

/// The revision of an instance in an answer, unless it is offline.
pub(super) fn live_revision(service: &Value) -> Option<u64> {
    service["revision"].as_u64().filter(|_| service["status"] != "offline")
}

/// Registers at a random node. Clients then send heartbeats, and register again if a node does not know them.
async fn client(shared: Arc<Shared>, key: Key, url: String, mut random: SmallRng) {
    let (call_log, mut tick) = (&shared.call_log, pace(Duration::from_secs(TTL_S) / 3));
    // Names the last acknowledged renewal, by a number that no revision has.
    let mut last = None;
    loop {
        tick.tick().await;
        let api = &shared.apis[random.random_range(0..shared.apis.len())];
        let request = if last.is_some() { heartbeat(api, key) } else { register(api, key, &url) };
        let sent_us = call_log.now_us();
        let Some(answer) = send(api, request).await else { continue };
        match (answer.status, last) {
            (200..=204, _) => {}
            (404, Some(renewal)) => {
                call_log.record_lost_lease(key, renewal);
                last = None;
                continue;
            }
            (500 | 503 | 504, _) => continue,
            (status, _) => panic!("a valid request of i-{key} was answered {status} {}", answer.body),
        }
        let renewal = *last.insert(u64::MAX - shared.renewals[key as usize].fetch_add(1, Ordering::Relaxed));
        if CHECKED.contains(&key) {
            return;
        }
        call_log.record_renewal(key, renewal, TTL_S * 1_000, sent_us);
        let read = api.request(Method::GET, &format!("/api/services/i-{key}?consistency=linearizable"));
        if let Some(Answer { status: 200 | 404, body, .. }) = send(api, read).await {
            match live_revision(&body) {
                Some(revision) => call_log.record_renewed_revision(key, revision, TTL_S * 1_000, sent_us),
                None => call_log.record_lost_lease(key, renewal),
            }
        }
    }
}
