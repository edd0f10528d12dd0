//! Renews leases once, lets them expire, and measures how late a watcher at each node receives the deletion of their
//! keys. `rollcall bench watch-expiry` does the same. etcd renews leases one by one, so each has its own deadline.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rollcall_bench::args::{Common, ExpiringInstances, Node, Sessions};
use rollcall_bench::{Done, Expiries, Load, Processes, Report, Session, Span};
use rollcall_comparison::etcd::{EtcdClient, EtcdError, KeepAlive, Watch, range_of_prefix};
use rollcall_comparison::generator::{Target, documents, ms, run_name};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::target::connect;
use crate::work::{key_prefix, register_all};

/// How many sessions register and renew, as in `rollcall bench`.
const SESSIONS: Sessions = Sessions { sessions: 16, node: Node::Any };

/// How long after the last deadline the watchers wait.
const LATENESS_MAX: Duration = Duration::from_secs(60);

/// The kind of an event for a deleted key.
const DELETED: i32 = 1;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    expiring: ExpiringInstances,
    #[command(flatten)]
    pub(crate) common: Common,
}

impl Args {
    pub(crate) async fn run(&self, target: &Target, processes: &Processes) -> Result<Report, Box<dyn Error>> {
        let ExpiringInstances { instances, ttl } = self.expiring;
        let documents = documents(&format!("watch-expiry-{}", run_name()), 300, ms(ttl));
        let leases = register_all(target, &SESSIONS, &documents, instances.into(), ttl).await?;
        let mut streams = Vec::new();
        for address in &target.endpoints {
            let client = EtcdClient::connect(address, target.timeout).await?;
            streams.push(client.watch(range_of_prefix(&key_prefix(&documents))).await?);
        }

        let mut renewing = Vec::new();
        for client in connect(target, &SESSIONS).await? {
            let stream = client.keep_alive(leases[0]).await?;
            renewing.push(Renew { stream, leases: leases.clone(), sent: Vec::new() });
        }
        let span = Span::Count(instances.into());
        let load = Load { title: "watch-expiry", kinds: &["renewal"], span, rate_per_s: None };
        let (measured, renewed) = rollcall_bench::run(&load, renewing, processes).await;
        let deadline =
            |(number, sent): (u64, Instant)| (Bytes::from(format!("{}{number}", key_prefix(&documents))), sent + ttl);
        let deadlines = Arc::new(Deadlines {
            by_key: renewed.into_iter().flat_map(|session| session.sent).map(deadline).collect(),
        });

        let mut watchers = JoinSet::new();
        for stream in streams {
            watchers.spawn(watch_deletions(stream, deadlines.clone(), instances.into()));
        }
        let watched: Result<Vec<_>, EtcdError> = watchers.join_all().await.into_iter().collect();
        let parameters = json!({
            "endpoints": target.endpoints, "leader": target.leader, "version": target.version,
            "instances": instances, "ttl_ms": ms(ttl),
        });
        Ok(Expiries::add_to_report(watched?, Report::new("watch-expiry", "etcd", parameters, &measured)))
    }
}

/// The earliest time at which each key may be deleted.
struct Deadlines {
    by_key: HashMap<Bytes, Instant>,
}

impl Deadlines {
    fn last(&self) -> Instant {
        self.by_key.values().copied().max().unwrap_or_else(Instant::now)
    }
}

async fn watch_deletions(
    mut stream: Watch,
    deadlines: Arc<Deadlines>,
    instances: u64,
) -> Result<Expiries, EtcdError> {
    let mut expiries = Expiries::new(stream.address(), instances);
    let until = deadlines.last() + LATENESS_MAX;
    while expiries.remaining() > 0 {
        // The report shows how many keys are left.
        let Ok(events) = tokio::time::timeout_at(until, stream.next()).await else { break };
        for event in events?.iter().filter(|event| event.kind == DELETED) {
            if let Some(deadline) = deadlines.by_key.get(&event.key_value.key) {
                expiries.record(*deadline, 1);
            }
        }
    }
    Ok(expiries)
}

/// A session that renews each lease once.
struct Renew {
    stream: KeepAlive,
    leases: Arc<Vec<i64>>,
    /// The number of each lease, and when its renewal was sent.
    sent: Vec<(u64, Instant)>,
}

impl Session for Renew {
    type Error = EtcdError;

    async fn operate(&mut self, number: u64) -> Result<Done, EtcdError> {
        let sent = Instant::now();
        self.stream.renew(self.leases[number as usize]).await?;
        self.sent.push((number, sent));
        Ok(Done::items(1))
    }
}
