//! Runs work that would hold up the threads that answer clients.

use std::any::Any;
use std::panic::resume_unwind;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::http::Failure;

/// All work has this type, because the compiler would otherwise build a task of tokio for each piece of work.
type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Turns for one kind of work. A thread goes on after its client has left, so the thread holds the turn. Otherwise
/// clients that leave could pile up work without bound (P11).
pub(crate) struct Blocking {
    turns: Semaphore,
    /// What the node has too many of if a request gets no turn.
    what: &'static str,
}

/// Signs and verifies messages of federated clusters.
pub(crate) static FEDERATION: Blocking = Blocking::new(4, "messages of other clusters to check");

/// Asks the file system for metrics and warnings. It may hang.
pub(crate) static REPORTS: Blocking = Blocking::new(4, "reports that wait for the file system");

/// Translates the tools or the card that a client has sent, which can take megabytes.
pub(crate) static DESCRIPTIONS: Blocking = Blocking::new(2, "tools and cards to translate");

impl Blocking {
    const fn new(turns: usize, what: &'static str) -> Self {
        Self { turns: Semaphore::const_new(turns), what }
    }

    /// Runs `work` apart from the threads that answer clients. Panics if it panics.
    pub(crate) async fn run<T: Send + 'static>(&'static self, work: impl FnOnce() -> T + Send + 'static) -> T {
        Self::run_in(self.turn().await, work).await
    }

    /// As [`Self::run`], for the work of a request. Fails with `overloaded` if its turn has not come by `deadline`.
    pub(crate) async fn start_by<T: Send + 'static>(
        &'static self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let turn = timeout_at(deadline, self.turn()).await.map_err(|_| Failure::overloaded(self.what))?;
        Ok(Self::run_in(turn, work).await)
    }

    async fn turn(&'static self) -> SemaphorePermit<'static> {
        self.turns.acquire().await.expect("the semaphore is never closed")
    }

    async fn run_in<T: Send + 'static>(
        turn: SemaphorePermit<'static>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let work: Work = Box::new(move || {
            let _turn = turn;
            Box::new(work())
        });
        let ended = tokio::task::spawn_blocking(work).await;
        let result = ended.unwrap_or_else(|panicked| resume_unwind(panicked.into_panic()));
        *result.downcast::<T>().expect("the work returns this type")
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn p11_work_keeps_its_turn_after_its_client_has_left() {
        static ONE: Blocking = Blocking::new(1, "tests");
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(ONE.run(move || ended.recv()).now_or_never().is_none());
        assert_eq!(ONE.turns.available_permits(), 0);
        drop(end);
        assert_eq!(ONE.run(|| 1).await, 1);
    }

    #[tokio::test]
    async fn work_returns_its_result_or_its_panic() {
        assert_eq!(REPORTS.run(|| "done".to_owned()).await, "done");
        let panicked = std::panic::AssertUnwindSafe(REPORTS.run(|| panic!("boom"))).catch_unwind().await;
        let panic: Box<dyn Any + Send> = panicked.map(|()| "no panic").unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"boom"));
    }

    #[tokio::test]
    async fn request_waits_for_its_turn_only_until_its_deadline() {
        static ONE: Blocking = Blocking::new(1, "tests");
        let turn = ONE.turn().await;
        let failure = ONE.start_by(Instant::now(), || ()).await.unwrap_err();
        assert_eq!(failure.code(), "overloaded");
        drop(turn);
        assert_eq!(ONE.start_by(Instant::now() + crate::limits::REQUEST_TIMEOUT, || 7).await.unwrap(), 7);
    }
}
