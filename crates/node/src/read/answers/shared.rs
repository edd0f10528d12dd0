//! One encoding of an answer. The first caller that needs a new one encodes it, and the others wait.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_registry::{Epoch, Revision};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::memory::NO_MEMORY;
use super::question::Unchanged;
use crate::error::Error;

/// An answer as it was encoded.
#[derive(Clone, Debug)]
pub(super) struct Encoded {
    pub(super) epoch: Epoch,
    pub(super) at: Revision,
    /// None if there were too many matches, or the encoding was too large.
    pub(super) body: Option<Bytes>,
    /// Whether every client of the tenant that has a name gets this answer.
    pub(super) is_open: bool,
}

#[derive(Default)]
pub(super) struct SharedAnswer {
    age_max: Option<Duration>,
    progress: Mutex<Progress>,
    /// Wakes the waiting callers when an encoding ends.
    ended: Notify,
}

#[derive(Default)]
struct Progress {
    /// With the time at which its encoding ended.
    latest: Option<(Encoded, Instant)>,
    is_encoding: bool,
}

/// What a caller does next.
pub(super) enum Next<'a> {
    /// It takes this answer, which is known to be right at the revision.
    Ready(Encoded, Revision),
    /// It encodes a new one.
    Encode(Turn<'a>),
}

/// The right to encode. The next caller gets it when this is dropped, even if nothing was encoded.
pub(super) struct Turn<'a>(&'a SharedAnswer);

impl Turn<'_> {
    /// Frees the room of the previous answer.
    pub(super) fn drop_outdated(&self) {
        self.0.progress.lock().latest = None;
    }

    /// Gives the answer to the callers that wait, and to later ones.
    pub(super) fn finish(self, encoded: Encoded) {
        self.0.progress.lock().latest = Some((encoded, Instant::now()));
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.progress.lock().is_encoding = false;
        self.0.ended.notify_waiters();
    }
}

impl SharedAnswer {
    pub(super) fn new(age_max: Option<Duration>) -> Self {
        Self { age_max, ..Self::default() }
    }

    /// Like [`Self::next`], but fails at the deadline, because the caller that encodes may wait longer for memory.
    pub(super) async fn next_by(
        &self,
        deadline: Instant,
        unchanged: &Mutex<Unchanged>,
        present: Unchanged,
    ) -> Result<Next<'_>, Error> {
        timeout_at(deadline, self.next(unchanged, present)).await.map_err(|_| Error::Overloaded(NO_MEMORY))
    }

    /// Waits until there is an answer, or until it is the caller's turn to encode one. `present` ends when the caller
    /// asked, and the answer is never older.
    async fn next(&self, unchanged: &Mutex<Unchanged>, present: Unchanged) -> Next<'_> {
        let made_since = self.age_max.and_then(|age_max| Instant::now().checked_sub(age_max));
        loop {
            // This begins before the check, so that the caller misses no end.
            let ended = self.ended.notified();
            let known = *unchanged.lock();
            if let Some(next) = self.try_next(known, present, made_since) {
                return next;
            }
            ended.await;
        }
    }

    /// None if another caller is encoding.
    fn try_next(&self, known: Unchanged, present: Unchanged, made_since: Option<Instant>) -> Option<Next<'_>> {
        let mut progress = self.progress.lock();
        if let Some((latest, made_at)) = &progress.latest
            && latest.epoch == present.epoch
            && made_since.is_none_or(|since| since <= *made_at)
        {
            let revision = known.right_until(latest.epoch, latest.at);
            // An answer that was encoded after the caller asked is new enough, even if a match has changed since.
            if revision >= present.up_to {
                return Some(Next::Ready(latest.clone(), revision));
            }
        }
        if progress.is_encoding {
            return None;
        }
        progress.is_encoding = true;
        Some(Next::Encode(Turn(self)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn at(revision: u64) -> Encoded {
        Encoded { epoch: Epoch(0), at: Revision(revision), body: Some(Bytes::new()), is_open: true }
    }

    /// The node knows of no change, and this is the present revision.
    fn present(revision: u64) -> Unchanged {
        Unchanged { since: Revision(revision), up_to: Revision(revision), ..Unchanged::default() }
    }

    /// The revision at which the answer was encoded, and up to which it is right.
    fn revisions(next: Option<Next<'_>>) -> Option<(u64, u64)> {
        match next {
            Some(Next::Ready(encoded, revision)) => Some((encoded.at.0, revision.0)),
            Some(Next::Encode(_)) | None => None,
        }
    }

    fn turn(next: Option<Next<'_>>) -> Option<Turn<'_>> {
        match next {
            Some(Next::Encode(turn)) => Some(turn),
            Some(Next::Ready(..)) | None => None,
        }
    }

    #[test]
    fn waiting_caller_takes_over_from_a_cancelled_one() {
        let (shared, unchanged) = (SharedAnswer::new(None), Mutex::new(present(7)));
        let first = turn(shared.next(&unchanged, present(7)).now_or_never()).expect("it is the first caller");
        let mut second = Box::pin(shared.next(&unchanged, present(7)));
        let mut third = Box::pin(shared.next(&unchanged, present(7)));
        assert!((&mut second).now_or_never().is_none() && (&mut third).now_or_never().is_none());
        drop(first);
        let second = turn((&mut second).now_or_never()).expect("nobody else encodes");
        assert!((&mut third).now_or_never().is_none());
        second.finish(at(7));
        assert_eq!(revisions((&mut third).now_or_never()), Some((7, 7)));
    }

    #[tokio::test(start_paused = true)]
    async fn p11_caller_waits_for_another_one_only_until_its_own_deadline() {
        let (shared, unchanged) = (SharedAnswer::new(None), Mutex::new(present(7)));
        let next = || shared.next_by(Instant::now() + Duration::from_secs(1), &unchanged, present(7));
        let _first = turn(next().await.ok()).expect("it is the first caller");
        assert!(matches!(next().await, Err(Error::Overloaded(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn answer_is_made_again_at_its_maximum_age() {
        const AGE_MAX: Duration = Duration::from_secs(1);
        let (shared, unchanged) = (SharedAnswer::new(Some(AGE_MAX)), Mutex::new(present(7)));
        let next = || shared.next(&unchanged, present(7));
        let (first, mut waiting) = (turn(next().now_or_never()), Box::pin(next()));
        assert!((&mut waiting).now_or_never().is_none());
        first.expect("it is the first caller").finish(at(7));
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(revisions(next().now_or_never()), Some((7, 7)));
        tokio::time::advance(AGE_MAX).await;
        assert!(turn(next().now_or_never()).is_some());
        assert_eq!(revisions(waiting.now_or_never()), Some((7, 7)), "it asked before the answer was made");
    }

    #[test]
    fn answer_is_never_older_than_the_question() {
        let (shared, unchanged) = (SharedAnswer::new(None), Mutex::new(present(7)));
        let next = |revision| shared.next(&unchanged, present(revision)).now_or_never();
        turn(next(7)).expect("it is the first caller").finish(at(8));
        // These callers asked before it was encoded.
        assert_eq!(revisions(next(7)), Some((8, 8)));
        assert_eq!(revisions(next(8)), Some((8, 8)));
        // No match has changed from revision 7 to 9.
        unchanged.lock().up_to = Revision(9);
        assert_eq!(revisions(next(9)), Some((8, 9)));
        // A match changed at revision 10.
        *unchanged.lock() = present(10);
        assert_eq!(revisions(next(8)), Some((8, 8)));
        turn(next(10)).expect("the answer is too old").finish(at(10));
        let restored = Unchanged { epoch: Epoch(1), ..present(3) };
        let next = shared.next(&unchanged, restored).now_or_never();
        assert!(turn(next).is_some(), "the answer belongs to another epoch");
    }
}
