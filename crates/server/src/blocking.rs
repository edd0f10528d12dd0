//! Runs work that would hold up the threads that answer clients.

use std::any::Any;
use std::panic::resume_unwind;

use tokio::sync::Semaphore;

/// All work has this type, because the compiler would otherwise build a task of tokio for each piece of work.
type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Turns for one kind of work. A thread goes on after its client has left, so the thread holds the turn. Otherwise
/// clients that leave could pile up work without bound (P11).
pub(crate) struct Blocking(Semaphore);

/// Signs and verifies messages of federated clusters.
pub(crate) static FEDERATION: Blocking = Blocking(Semaphore::const_new(4));

/// Asks the file system for metrics and warnings. It may hang.
pub(crate) static REPORTS: Blocking = Blocking(Semaphore::const_new(4));

/// Translates the tools or the card that a client has sent, which can take megabytes.
pub(crate) static DESCRIPTIONS: Blocking = Blocking(Semaphore::const_new(2));

impl Blocking {
    /// Runs `work` apart from the threads that answer clients. Panics if it panics.
    pub(crate) async fn run<T: Send + 'static>(&'static self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.0.acquire().await.expect("the semaphore is never closed");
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
        static ONE: Blocking = Blocking(Semaphore::const_new(1));
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(ONE.run(move || ended.recv()).now_or_never().is_none());
        assert_eq!(ONE.0.available_permits(), 0);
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
}
