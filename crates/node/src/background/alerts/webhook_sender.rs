//! The alerts that wait for one target, and the task that sends them. A slow target delays only its own alerts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{AlertTarget, Revision, TenantId, WallTime};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::deliveries::Delivery;
use super::webhook_client::WebhookClient;
use super::{ProtectionPhase, message};
use crate::background::metrics::AlertMetrics;
use crate::time::wall;

/// Further changes stay in the history until there is room.
const QUEUE_MAX: usize = 1_000;

/// One alert has about 300 bytes.
const BATCH_MAX: usize = 100;

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct QueuedAlerts {
    /// One or more alerts, encoded as part of a JSON list.
    alerts: Vec<u8>,
    /// Until this is sent, the saved position stays before this revision. None for repetitions.
    revision: Option<Revision>,
    /// The phase of protection after this is sent.
    protection: ProtectionPhase,
}

/// Counts the items that are not repetitions.
fn count_new<'a>(items: impl IntoIterator<Item = &'a QueuedAlerts>) -> u64 {
    items.into_iter().filter(|item| item.revision.is_some()).count() as u64
}

#[derive(Debug)]
struct SendQueue {
    items: VecDeque<QueuedAlerts>,
    /// Of the last alerts that were sent.
    protection: ProtectionPhase,
    /// How often the target accepted new alerts.
    deliveries: u64,
    last_success: Option<WallTime>,
    last_error: Option<(WallTime, String)>,
}

/// How far the target has received alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SendProgress {
    /// The saved position must stay before this revision, because an alert still waits.
    pub(super) first_unsent: Option<Revision>,
    pub(super) protection: ProtectionPhase,
    pub(super) deliveries: u64,
}

/// Dropping it ends the task.
#[derive(Debug)]
pub(super) struct WebhookSender {
    shared: Arc<SendState>,
    metrics: AlertMetrics,
    _task: AbortOnDropHandle<()>,
}

/// What the task and others share.
#[derive(Debug)]
pub(super) struct SendState {
    queue: Mutex<SendQueue>,
    added: Notify,
}

impl SendState {
    pub(super) fn delivery(&self) -> Delivery {
        let queue = self.queue.lock();
        let (waiting, last_success) = (count_new(&queue.items), queue.last_success);
        Delivery { waiting, last_success, last_error: queue.last_error.clone() }
    }
}

#[derive(Clone, Debug)]
pub(super) struct NamedTarget {
    pub(super) tenant: TenantId,
    pub(super) name: String,
    pub(super) target: AlertTarget,
}

impl WebhookSender {
    pub(super) fn start(
        target: NamedTarget,
        protection: ProtectionPhase,
        webhook_client: WebhookClient,
        metrics: AlertMetrics,
    ) -> Self {
        let queue =
            SendQueue { items: VecDeque::new(), protection, deliveries: 0, last_success: None, last_error: None };
        let shared = Arc::new(SendState { queue: Mutex::new(queue), added: Notify::new() });
        let task = tokio::spawn(send_all(shared.clone(), target, webhook_client, metrics.clone()));
        Self { shared, metrics, _task: AbortOnDropHandle::new(task) }
    }

    pub(super) fn state(&self) -> &Arc<SendState> {
        &self.shared
    }

    /// How many more alerts fit into the queue.
    pub(super) fn room(&self) -> usize {
        QUEUE_MAX.saturating_sub(self.shared.queue.lock().items.len())
    }

    pub(super) fn push(&self, alerts: Vec<u8>, revision: Option<Revision>, protection: ProtectionPhase) {
        self.metrics.waiting.inc_by(i64::from(revision.is_some()));
        self.shared.queue.lock().items.push_back(QueuedAlerts { alerts, revision, protection });
        self.shared.added.notify_one();
    }

    /// Whether the target has received everything.
    pub(super) fn is_idle(&self) -> bool {
        self.shared.queue.lock().items.is_empty()
    }

    pub(super) fn progress(&self) -> SendProgress {
        let queue = self.shared.queue.lock();
        SendProgress {
            first_unsent: queue.items.iter().filter_map(|item| item.revision).min(),
            protection: queue.protection,
            deliveries: queue.deliveries,
        }
    }
}

impl Drop for WebhookSender {
    fn drop(&mut self) {
        // The next leader sends these alerts.
        let left = std::mem::take(&mut self.shared.queue.lock().items);
        self.metrics.waiting.dec_by(count_new(&left) as i64);
    }
}

/// Counts a target as failing until it is dropped.
struct FailingGauge(AlertMetrics);

impl FailingGauge {
    fn begin(metrics: &AlertMetrics) -> Self {
        metrics.failing.inc();
        Self(metrics.clone())
    }
}

impl Drop for FailingGauge {
    fn drop(&mut self) {
        self.0.failing.dec();
    }
}

async fn send_all(shared: Arc<SendState>, target: NamedTarget, webhook_client: WebhookClient, metrics: AlertMetrics) {
    let NamedTarget { tenant, name, target } = target;
    let mut backoff = BACKOFF_MIN;
    let mut failing = None;
    loop {
        // After a failure, one alert at a time: the target may not accept large requests.
        let batch_max = if failing.is_some() { 1 } else { BATCH_MAX };
        let (body, count) = {
            let queue = shared.queue.lock();
            let batch = queue.items.iter().take(batch_max);
            (message::body(target.form, batch.clone().map(|item| &*item.alerts)), batch.count())
        };
        if count == 0 {
            shared.added.notified().await;
            continue;
        }
        match webhook_client.post(&tenant, &target, body).await {
            Ok(_) => {
                let mut queue = shared.queue.lock();
                // The queue is empty if this node has just stopped leading.
                let sent = count.min(queue.items.len());
                let sent: Vec<_> = queue.items.drain(..sent).collect();
                if let Some(last) = sent.last() {
                    queue.protection = last.protection;
                }
                let count = count_new(&sent);
                queue.last_success = Some(wall());
                queue.deliveries += u64::from(count > 0);
                metrics.waiting.dec_by(count as i64);
                metrics.sent.inc_by(count);
                (backoff, failing) = (BACKOFF_MIN, None);
            }
            Err(error) => {
                metrics.failures.inc();
                shared.queue.lock().last_error = Some((wall(), error.to_string()));
                if failing.is_none() {
                    tracing::warn!(%tenant, target = name, %error, "cannot send alerts to a target; the leader tries again");
                }
                failing.get_or_insert_with(|| FailingGauge::begin(&metrics));
                tokio::time::sleep(backoff.mul_f64(rand::random_range(0.8..1.2))).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        }
    }
}
