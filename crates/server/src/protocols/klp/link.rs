//! A link sends this cluster's changes to one peer, at any of the peer's nodes, while this node leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_api::{
    KlpReceived, KlpResponse, KlpStream, PropagationRecord, PropagationResult, ResyncInfo, SendingInfo, SendingState,
};
use rollcall_node::{Clusters, PeerTermsId, rfc3339, wall, with_sources};
use rollcall_registry::federation::sender::{Batch, Next, ResyncProgress, Sender};
use rollcall_registry::{ClusterTime, Epoch, PeerName, PeerTerms, Received, Resync, Revision, StreamId, WallTime};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::BOOKMARK_INTERVAL;
use super::batch::request_text;
use super::message::{self, ClusterIdentity, did};
use super::nodes::{MESSAGES, PeerNodes, PeerNodesError, parse_answer};
use crate::blocking;

/// The answer to a batch has some 60 bytes for each message.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// The pause after a round that reached no node or made no progress. It doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// After a change, the link waits this long before it looks for something to send. Of thousands of log entries in a
/// second, nearly all are heartbeats, which are not sent.
const SETTLE: Duration = Duration::from_millis(10);

/// An earlier timestamp that is further ahead came from a wrong clock, and does not count. Receivers accept five
/// minutes of difference; this leaves one minute for differences between the clocks.
const AHEAD_MS_MAX: u64 = 240_000;

/// The states of this node's links, while it leads. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct LinkStates(Arc<Mutex<BTreeMap<PeerName, LinkState>>>);

/// The state of one link.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkState {
    pub(super) acknowledged: Option<Revision>,
    progress: Option<ResyncProgress>,
    pub(super) successes: u64,
    pub(super) failures: u64,
    unsendable: u64,
    refused: u64,
    /// When the last request ended, and how long it took or why it failed.
    last: Option<(WallTime, Result<Duration, String>)>,
}

impl LinkStates {
    pub(super) fn add(&self, peer: &PeerName) {
        self.0.lock().insert(peer.clone(), LinkState::default());
    }

    pub(super) fn remove(&self, peer: &PeerName) {
        self.0.lock().remove(peer);
    }

    fn update(&self, peer: &PeerName, update: impl FnOnce(&mut LinkState)) {
        if let Some(state) = self.0.lock().get_mut(peer) {
            update(state);
        }
    }

    pub(super) fn all(&self) -> BTreeMap<PeerName, LinkState> {
        self.0.lock().clone()
    }
}

impl LinkState {
    pub(super) fn info(&self, revision: Revision) -> SendingInfo {
        let state = match (&self.last, self.progress, self.acknowledged) {
            (Some((_, Err(_))), ..) => SendingState::Failing,
            (_, Some(_), _) => SendingState::Resyncing,
            (_, None, Some(_)) => SendingState::Following,
            (_, None, None) => SendingState::Asking,
        };
        SendingInfo {
            state,
            acknowledged: self.acknowledged.map(|revision| revision.0),
            lag: self.lag(revision),
            resync: self.progress.map(|ResyncProgress { told, total }| ResyncInfo { told, total }),
            successes: self.successes,
            failures: self.failures,
            unsendable: self.unsendable,
            refused: self.refused,
        }
    }

    /// How many revisions the peer is behind.
    pub(super) fn lag(&self, revision: Revision) -> Option<u64> {
        self.acknowledged.map(|acknowledged| revision.0.saturating_sub(acknowledged.0))
    }
}

/// The result of the last request to each peer.
pub(super) fn propagation(links: &BTreeMap<PeerName, LinkState>) -> PropagationRecord {
    let results = links.iter().filter_map(|(peer, state)| {
        let (at, result) = state.last.as_ref()?;
        Some(PropagationResult {
            peer_id: peer.as_str().to_owned(),
            success: result.is_ok(),
            at: rfc3339(*at),
            response_time_ms: result.as_ref().ok().map(|took| took.as_micros() as f64 / 1_000.0),
            error: result.as_ref().err().cloned(),
        })
    });
    let propagation_results: Vec<_> = results.collect();
    let successes = propagation_results.iter().filter(|result| result.success).count() as u64;
    PropagationRecord {
        peers_contacted: propagation_results.len() as u64,
        successful_propagations: successes,
        failed_propagations: propagation_results.len() as u64 - successes,
        propagation_results,
    }
}

/// Sends changes to one peer.
pub(super) struct Link {
    pub(super) clusters: Clusters,
    pub(super) own: Arc<ClusterIdentity>,
    pub(super) terms: Arc<PeerTerms>,
    pub(super) peer: PeerTermsId,
    pub(super) states: LinkStates,
}

impl Link {
    /// Runs until it is stopped, or the peer's terms end.
    pub(super) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.send_changes() => {}
        }
    }

    async fn send_changes(&self) {
        let peer = &self.terms.name;
        let mut nodes = loop {
            match PeerNodes::new(&self.terms) {
                Ok(nodes) => break nodes,
                Err(error) => {
                    self.record_failure(&error);
                    tokio::time::sleep(PAUSE_MAX).await;
                }
            }
        };
        let mut applied = self.clusters.subscribe();
        let (mut sender, mut told_at, mut pause) = (Sender::default(), WallTime(0), PAUSE_MIN);
        let mut sign_due = Instant::now();
        loop {
            let is_due = Instant::now() >= sign_due;
            let Some(next) = self.clusters.next_batch(&self.peer, &mut sender, is_due) else { return };
            let batch = match next {
                Next::More => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Next::Idle => {
                    tokio::select! {
                        moved = applied.changed() => {
                            if moved.is_err() {
                                return;
                            }
                            tokio::time::sleep(SETTLE).await;
                        }
                        () = tokio::time::sleep_until(sign_due) => {}
                    }
                    continue;
                }
                Next::Send(batch) => batch,
            };
            if !self.clusters.is_confirmed_leader() {
                // Another node may lead by now, and may have sent later changes.
                tokio::time::sleep(PAUSE_MIN).await;
                continue;
            }
            told_at = next_timestamp(wall(), [self.clusters.wall(), WallTime(told_at.0 + 1)]);
            let begun = Instant::now();
            let sent = self.send(&mut nodes, &batch, told_at).await;
            match sent {
                Ok((answer, unsendable)) => {
                    told_at = told_at.max(WallTime(answer.received.told_at_ms));
                    let received = received(&answer.received);
                    let settled = self.clusters.acknowledge(&self.peer, &mut sender, &batch, &received);
                    let Some(has_advanced) = settled else { return };
                    let codes = ["tenant_not_mapped", "unreadable", "not_offered", "foreign_full"];
                    let refused = answer.results.iter().filter(|result| codes.contains(&&*result.code)).count();
                    let (acknowledged, progress) = (sender.acknowledged(), sender.progress());
                    self.states.update(peer, |link| {
                        (link.acknowledged, link.progress) = (acknowledged, progress);
                        link.successes += 1;
                        link.unsendable += unsendable;
                        link.refused += refused as u64;
                        link.last = Some((wall(), Ok(begun.elapsed())));
                    });
                    sign_due = Instant::now() + BOOKMARK_INTERVAL;
                    if has_advanced {
                        pause = PAUSE_MIN;
                        continue;
                    }
                }
                Err(error) => {
                    if error.is_replay() {
                        told_at = skip_ahead(told_at, pause);
                    }
                    self.record_failure(&error);
                }
            }
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Encodes and sends a batch. The encoding runs apart from the threads that answer clients.
    async fn send(
        &self,
        nodes: &mut PeerNodes,
        batch: &Arc<Batch>,
        told_at: WallTime,
    ) -> Result<(KlpResponse, u64), PeerNodesError> {
        let (batch, own, key) = (batch.clone(), self.own.clone(), self.terms.key);
        let encode = move || {
            let target = rollcall_signature::PublicKey::from_bytes(key.0).map(|key| did(&key)).unwrap_or_default();
            let encoded = message::encode(&batch, &own, &target, told_at);
            (request_text(&encoded.messages), encoded.unsendable)
        };
        let (body, unsendable) = blocking::FEDERATION.run(encode).await;
        Ok((nodes.post(MESSAGES, body, ANSWER_BYTES_MAX, parse_answer).await?, unsendable))
    }

    fn record_failure(&self, error: &PeerNodesError) {
        let error = with_sources(error);
        let peer = &self.terms.name;
        tracing::debug!(%peer, error, "cannot send changes to a peer");
        self.states.update(peer, |link| {
            if !matches!(link.last, Some((_, Err(_)))) {
                tracing::warn!(%peer, error, "cannot send changes to a peer; trying again");
            }
            link.failures += 1;
            link.last = Some((wall(), Err(error)));
        });
    }
}

/// The timestamp of the next message. It is never before earlier timestamps of this leader or the previous one,
/// because the peer refuses a message that is older than the last.
fn next_timestamp(clock: WallTime, earlier: [WallTime; 2]) -> WallTime {
    let plausible = earlier.into_iter().filter(|time| time.0 <= clock.0.saturating_add(AHEAD_MS_MAX));
    plausible.fold(clock, WallTime::max)
}

/// If the previous leader's clock was ahead of this one, the peer refuses new messages as older than its last one.
/// This node does not know by how much, so it adds more each time. It makes up for a minute within seconds.
fn skip_ahead(told_at: WallTime, pause: Duration) -> WallTime {
    WallTime(told_at.0 + 16 * pause.as_millis() as u64)
}

/// How far the receiver has come, by its answer.
fn received(answer: &KlpReceived) -> Received {
    Received {
        stream: answer
            .stream
            .map(|KlpStream { epoch, since }| StreamId { epoch: Epoch(epoch), since: ClusterTime(since) }),
        position: Revision(answer.revision),
        resync: answer.resync.map(|resync| Resync { at: Revision(resync.at), next: resync.next }),
        ..Received::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_ignore_a_clock_that_was_far_ahead() {
        let at = |clock: u64, earlier: [u64; 2]| next_timestamp(WallTime(clock), earlier.map(WallTime)).0;
        assert_eq!(at(1_000, [900, 950]), 1_000);
        assert_eq!(at(1_000, [1_200, 950]), 1_200, "the previous leader was a little ahead");
        assert_eq!(at(1_000, [900, 1_001]), 1_001);
        assert_eq!(at(1_000, [86_400_000, 1_001]), 1_001);
        assert_eq!(at(1_000, [86_400_000, 86_400_001]), 1_000);
    }
}
