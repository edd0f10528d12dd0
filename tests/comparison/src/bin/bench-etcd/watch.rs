//! Changes keys of one service, and measures how long it takes until all watchers have seen each change. `rollcall
//! bench watch` does the same.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rollcall_bench::args::{Common, Rate, Watchers, Window};
use rollcall_bench::documents::Documents;
use rollcall_bench::{ChangeTracker, Delays, Done, NotSeen, Processes, Report, Session, chain};
use rollcall_comparison::etcd::{EtcdClient, EtcdError, Watch, range_of_prefix};
use rollcall_comparison::generator::{LASTING_TTL, Target, documents, load, ms, run_name};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::target::connect;
use crate::work::{key_prefix, register_all};

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    watching: Watchers,
    #[command(flatten)]
    window: Window,
    #[command(flatten)]
    rate: Rate,
    #[command(flatten)]
    pub(crate) common: Common,
}

impl Args {
    pub(crate) async fn run(&self, target: &Target, processes: &Processes) -> Result<Report, Box<dyn Error>> {
        let documents = documents(&format!("watch-{}", run_name()), 300, ms(LASTING_TTL));
        let (Watchers { watchers, at, instances, .. }, sessions) = (self.watching, self.watching.sessions());
        let leases = register_all(target, &sessions, &documents, instances.into(), LASTING_TTL).await?;

        let watched = target.first(at).ok_or("the cluster has no node of the kind that `--at` names")?;
        let tracker = Arc::new(ChangeTracker::new(watchers.into()));
        // The watchers run until this set is dropped.
        let mut watches = JoinSet::new();
        for _ in 0..watchers {
            let client = EtcdClient::connect(watched, target.timeout).await?;
            let stream = client.watch(range_of_prefix(&key_prefix(&documents))).await?;
            watches.spawn(watch(stream, tracker.clone()));
        }

        let change = |client| Change {
            client,
            documents: documents.clone(),
            key_prefix: key_prefix(&documents),
            leases: leases.clone(),
            tracker: tracker.clone(),
            timeout: target.timeout,
            delays: Delays::default(),
        };
        let changing = connect(target, &sessions).await?.into_iter().map(change).collect();
        let load = load("watch", &self.window, &self.rate);
        let (measured, changed) = rollcall_bench::run(&load, changing, processes).await;

        let own = json!({ "watchers": watchers, "watched": watched, "instances": instances });
        let parameters = target.loop_parameters(&sessions, &self.window, &self.rate, own);
        let delays = Delays::report(changed.iter().map(|session| &session.delays));
        let mut report = Report::new("watch", "etcd", parameters, &measured).with_extra(delays);
        if let Some(why) = tracker.failure() {
            report.add_error(format!("a watcher was lost: {why}"));
        }
        Ok(report)
    }
}

/// Reports each change to the tracker.
async fn watch(mut stream: Watch, tracker: Arc<ChangeTracker>) {
    let error = loop {
        match stream.next().await {
            Ok(events) => events.iter().for_each(|event| tracker.record(event.key_value.mod_revision as u64)),
            Err(error) => break chain(&error),
        }
    };
    tracker.fail_watcher(error);
}

/// A session that writes a changed document, and waits until all watchers have seen it. The report counts one item
/// for each watcher.
struct Change {
    client: EtcdClient,
    documents: Arc<Documents>,
    key_prefix: String,
    leases: Arc<Vec<i64>>,
    tracker: Arc<ChangeTracker>,
    timeout: Duration,
    delays: Delays,
}

#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error("put the key")]
    Put(#[from] EtcdError),
    #[error(transparent)]
    NotSeen(#[from] NotSeen),
}

impl Session for Change {
    type Error = ChangeError;

    async fn operate(&mut self, number: u64) -> Result<Done, ChangeError> {
        let instance = number % self.leases.len() as u64;
        let key = Bytes::from(format!("{}{instance}", self.key_prefix));
        let document = self.documents.render_version(instance, number);
        let sent = Instant::now();
        let revision = self.client.put(key, document, self.leases[instance as usize]).await?;
        let seen = self.tracker.wait_until_seen(revision as u64, self.timeout).await?;
        self.delays.record(sent, seen);
        Ok(Done::items(self.tracker.watchers()))
    }

    fn warmed_up(&mut self) {
        self.delays.reset();
    }
}
