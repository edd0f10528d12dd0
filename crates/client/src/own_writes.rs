//! A client finds its own writes at any node.
//!
//! Each response to a write names a revision and its epoch. The client sends both with its next reads, so that a node
//! which has not applied the write yet waits for it. If the registry was restored since, the node says so at once.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use reqwest::header::HeaderMap;
use rollcall_api::header::{EPOCH, REVISION};

/// If no node reaches the revision in this time, the registry was restored from a backup.
pub(crate) const REVISION_WAIT: Duration = Duration::from_secs(1);

/// The code of a node that did not reach a revision in time.
pub(crate) const REVISION_NOT_REACHED: &str = "revision_not_reached";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnWrite {
    revision: u64,
    epoch: u64,
}

impl OwnWrite {
    pub(crate) fn parameters(self) -> Vec<(&'static str, String)> {
        vec![("min_revision", self.revision.to_string()), ("epoch", self.epoch.to_string())]
    }
}

/// The last write of a client.
#[derive(Debug, Default)]
pub(crate) struct OwnWrites(Mutex<Option<OwnWrite>>);

impl OwnWrites {
    pub(crate) fn last(&self) -> Option<OwnWrite> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers the write of a response, if it is one, and notices a restore by any response.
    pub(crate) fn note(&self, headers: &HeaderMap, is_write: bool) {
        let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
        let Some(epoch) = number(EPOCH) else { return };
        let written = number(REVISION).filter(|_| is_write);
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = last.filter(|last| last.epoch == epoch).map(|last| last.revision);
        *last = known.max(written).map(|revision| OwnWrite { revision, epoch });
    }

    /// Forgets a write that the registry no longer has.
    pub(crate) fn forget(&self, write: OwnWrite) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if *last == Some(write) {
            *last = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderValue;

    use super::*;

    fn headers(revision: u64, epoch: u64) -> HeaderMap {
        let numbers = [(REVISION, revision), (EPOCH, epoch)].into_iter();
        numbers.map(|(name, number)| (name.parse().expect("a header name"), HeaderValue::from(number))).collect()
    }

    #[test]
    fn last_write_counts_until_the_epoch_changes() {
        let writes = OwnWrites::default();
        let after = |revision, epoch, is_write| {
            writes.note(&headers(revision, epoch), is_write);
            writes.last().map(|last| (last.revision, last.epoch))
        };
        assert_eq!(after(9, 0, false), None, "it was a read");
        assert_eq!(after(7, 0, true), Some((7, 0)));
        assert_eq!(after(5, 0, true), Some((7, 0)), "an older write was answered late");
        assert_eq!(after(3, 1, false), None, "the registry was restored");
        assert_eq!(after(4, 1, true), Some((4, 1)));
    }
}
