//! Consistency requirements of reads, and how a node meets them.

use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::{Digest, Epoch, Revision};
use tokio::time::Instant;

use crate::core::Core;

/// What a read must show. By default, a read shows what this node has applied, and does not wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consistency {
    /// Show everything that was acknowledged anywhere before the read began.
    pub linearizable: bool,
    /// Show at least this revision, for example the client's own write at another node.
    pub min_revision: Option<Revision>,
    /// The epoch of `min_revision`. If it has ended, the read fails at once, because its revisions will never come.
    pub epoch: Option<Epoch>,
    /// Show nothing older than this.
    pub max_staleness_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Freshness {
    /// The time since the leader confirmed that this node was current. 0 for a linearizable read.
    pub staleness_ms: u64,
}

/// Why a read could not meet its requirement in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    #[error("this node has not caught up with the cluster since it started")]
    NotReady,
    #[error("no leader confirmed the read in time")]
    NoLeader,
    #[error("this node may be {staleness_ms} ms behind, and no leader answered in time")]
    TooStale { staleness_ms: u64 },
    #[error("this node is at revision {at} and did not reach the requested one in time")]
    RevisionNotReached { at: Revision },
    #[error("the registry was restored: epoch {epoch} has ended, and the current epoch is {current}")]
    EpochEnded { epoch: Epoch, current: Epoch },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DigestError {
    #[error("this node is at index {applied} and no longer keeps the requested digest")]
    Gone { applied: u64 },
    #[error("this node is at index {applied} and did not reach the requested one in time")]
    NotReached { applied: u64 },
}

/// How long a starting member waits for the leader's read index. After that, it relies on appends.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the leader once which index makes a starting member current. Appends tell this too, but only from the second
/// one on: the first one cannot return a stamp of this process yet.
pub(crate) async fn catch_up(core: Arc<Core>) {
    let asked_at = Instant::now();
    let index = tokio::select! {
        () = core.stop.cancelled() => return,
        index = core.read_index_queue.read_index(asked_at + CATCH_UP_TIMEOUT) => index,
    };
    if let Some(index) = index {
        core.freshness.lock().note(asked_at, index, core.registry.applied_index());
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The leader's read index, applied at this node.
    Confirmation,
    Revision(Revision),
    Nothing(Freshness),
}

impl Consistency {
    /// What a read still needs, given whether the leader has confirmed it, and this node's staleness and revision.
    /// A `staleness` of none means that this node was never current since its start. It does not know what it lacks.
    pub fn need(&self, confirmed: bool, staleness: Option<Duration>, at: Revision) -> Result<Need, BarrierError> {
        if self.linearizable && !confirmed {
            return Ok(Need::Confirmation);
        }
        let staleness_ms = match staleness {
            _ if confirmed => 0,
            Some(staleness) => to_ms(staleness),
            None => return Err(BarrierError::NotReady),
        };
        if let Some(revision) = self.min_revision.filter(|revision| at < *revision) {
            return Ok(Need::Revision(revision));
        }
        match self.max_staleness_ms {
            Some(max) if staleness_ms > max => Ok(Need::Confirmation),
            _ => Ok(Need::Nothing(Freshness { staleness_ms })),
        }
    }
}

fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Core {
    pub(crate) async fn barrier(&self, wanted: Consistency, deadline: Instant) -> Result<Freshness, BarrierError> {
        let mut confirmed = false;
        loop {
            if self.quarantine.initialized() {
                return Err(BarrierError::NotReady);
            }
            let staleness = self.staleness();
            let (current, at) = self.registry.read(|state| (state.epoch(), state.revision()));
            let need = wanted.need(confirmed, staleness, at)?;
            // Before the confirmation, a node that joins a restored cluster may not know its epoch yet.
            if need != Need::Confirmation
                && let Some(epoch) = wanted.epoch.filter(|epoch| *epoch != current)
            {
                return Err(BarrierError::EpochEnded { epoch, current });
            }
            match need {
                Need::Nothing(freshness) => return Ok(freshness),
                Need::Revision(revision) => self.wait_revision(revision, deadline).await?,
                Need::Confirmation if wanted.linearizable => {
                    self.confirm(deadline).await?;
                    confirmed = true;
                }
                Need::Confirmation => {
                    // The leader may only be idle, so this node asks it, but for no longer than an election takes.
                    let latest = Instant::now() + Duration::from_millis(self.options.election_timeout_ms_max);
                    if self.confirm(deadline.min(latest)).await.is_err() {
                        let staleness_ms = staleness.map_or(u64::MAX, to_ms);
                        return Err(BarrierError::TooStale { staleness_ms });
                    }
                    confirmed = true;
                }
            }
        }
    }

    /// Gets a read index and waits until this node has applied it.
    async fn confirm(&self, deadline: Instant) -> Result<(), BarrierError> {
        let index = self.read_index_queue.read_index(deadline).await.ok_or(BarrierError::NoLeader)?;
        if self.wait_applied(index, deadline).await { Ok(()) } else { Err(BarrierError::NotReady) }
    }

    async fn wait_revision(&self, revision: Revision, deadline: Instant) -> Result<(), BarrierError> {
        let at = || self.registry.read(|state| state.revision());
        let mut applied = self.registry.subscribe();
        let reached = applied.wait_for(|_| at() >= revision);
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(BarrierError::RevisionNotReached { at: at() }),
        }
    }

    pub(crate) async fn digest(&self, index: Option<u64>, deadline: Instant) -> Result<(u64, Digest), DigestError> {
        let applied = || self.registry.applied_index();
        let Some(index) = index else {
            // The node may apply an entry between the two reads. Then the loop tries again.
            loop {
                let at = applied();
                if let Some(digest) = self.registry.digest_at(at) {
                    return Ok((at, digest));
                }
                if applied() == at {
                    return Err(DigestError::Gone { applied: at });
                }
            }
        };
        if !self.wait_applied(index, deadline).await {
            return Err(DigestError::NotReached { applied: applied() });
        }
        self.registry.digest_at(index).map(|digest| (index, digest)).ok_or(DigestError::Gone { applied: applied() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRESH: Option<Duration> = Some(Duration::from_millis(30));

    fn wanted(linearizable: bool, min_revision: Option<u64>, max_staleness_ms: Option<u64>) -> Consistency {
        let min_revision = min_revision.map(Revision);
        Consistency { linearizable, min_revision, max_staleness_ms, ..Consistency::default() }
    }

    #[test]
    fn p8_a_node_that_was_never_current_answers_nothing() {
        for wanted in [wanted(false, None, None), wanted(false, Some(1), None), wanted(false, None, Some(1_000))] {
            assert_eq!(wanted.need(false, None, Revision(7)), Err(BarrierError::NotReady));
        }
        // The leader's confirmation counts more than this node's own knowledge.
        assert_eq!(wanted(true, None, None).need(false, None, Revision(7)), Ok(Need::Confirmation));
        let confirmed = wanted(true, None, None).need(true, None, Revision(7));
        assert_eq!(confirmed, Ok(Need::Nothing(Freshness { staleness_ms: 0 })));
    }

    #[test]
    fn p8_read_waits_only_for_what_it_requires() {
        let at_once = Ok(Need::Nothing(Freshness { staleness_ms: 30 }));
        for (wanted, need) in [
            (wanted(false, None, None), at_once),
            (wanted(true, None, None), Ok(Need::Confirmation)),
            (wanted(false, Some(7), None), at_once),
            (wanted(false, Some(8), None), Ok(Need::Revision(Revision(8)))),
            (wanted(false, None, Some(30)), at_once),
            (wanted(false, None, Some(29)), Ok(Need::Confirmation)),
            (wanted(false, Some(8), Some(29)), Ok(Need::Revision(Revision(8)))),
        ] {
            assert_eq!(wanted.need(false, FRESH, Revision(7)), need, "{wanted:?}");
        }
        let confirmed = wanted(true, Some(8), Some(0)).need(true, FRESH, Revision(7));
        assert_eq!(confirmed, Ok(Need::Revision(Revision(8))), "a read index does not imply a revision");
    }
}
