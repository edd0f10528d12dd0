//! Calls an instance of a directory, and another one if the request did not arrive.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rollcall_api::ServiceObject;

use super::outcome::{blames_instance, is_unreached};
use super::view::View;
use super::{Directory, Strategy};
use crate::error::Error;

/// Settings for [`Directory::call_with`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct CallOptions {
    /// None for the least loaded instance.
    strategy: Option<Strategy>,
    attempts: usize,
    is_idempotent: bool,
}

impl Default for CallOptions {
    fn default() -> Self {
        Self { strategy: Some(Strategy::RoundRobin), attempts: 3, is_idempotent: false }
    }
}

impl CallOptions {
    /// Default: in turn.
    pub fn strategy(self, strategy: Strategy) -> Self {
        Self { strategy: Some(strategy), ..self }
    }

    /// Chooses as [`Directory::pick_least_loaded`] does.
    pub fn least_loaded(self) -> Self {
        Self { strategy: None, ..self }
    }

    /// How many instances to try, and at least one. Default: 3.
    pub fn attempts(self, attempts: usize) -> Self {
        Self { attempts, ..self }
    }

    /// The request does no harm if it arrives twice. So it is also repeated after a timeout, a dropped connection or 503.
    pub fn idempotent(self) -> Self {
        Self { is_idempotent: true, ..self }
    }
}

/// Why [`Directory::call`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError<E> {
    /// No node has answered within the client's timeout, or one has refused the directory.
    #[error("find out which instances there are")]
    NotReady(#[source] Arc<Error>),
    #[error("no instance of the directory can take calls")]
    NoInstance,
    /// The error of the last attempt.
    #[error("call the instance `{}`", instance.id)]
    Failed { instance: Arc<ServiceObject>, source: E },
}

/// Reports its instance when it is dropped. A caller with a timeout of its own drops an attempt that hangs.
struct Attempt<'a> {
    directory: &'a Directory,
    id: &'a str,
    began: Duration,
    has_failed: bool,
}

impl Attempt<'_> {
    fn end(mut self, has_failed: bool) {
        self.has_failed = has_failed;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.directory.report_failure(self.id);
        } else if !self.directory.view().has_failed_since(self.id, self.began) {
            self.directory.report_success(self.id);
        }
    }
}

impl Directory {
    /// Lets `send` call an instance, and another one if it got [no connection](is_unreached). So `send` should make one
    /// request, and follow no redirect after a write.
    ///
    /// For 30 s, later calls avoid an instance that was not reached, hung, dropped the connection, or answered 503 or
    /// `UNAVAILABLE`, unless no other is left. A call that is dropped counts as hung.
    ///
    /// # Errors
    /// If the directory does not become ready, has no instance, or the last attempt fails.
    pub async fn call<T: 'static, E: std::error::Error + 'static, F: Future<Output = Result<T, E>>>(
        &self,
        send: impl FnMut(Arc<ServiceObject>) -> F,
    ) -> Result<T, CallError<E>> {
        self.call_with(CallOptions::default(), send).await
    }

    /// As [`call`](Self::call), with other settings.
    ///
    /// # Errors
    /// The same.
    pub async fn call_with<T: 'static, E: std::error::Error + 'static, F: Future<Output = Result<T, E>>>(
        &self,
        options: CallOptions,
        mut send: impl FnMut(Arc<ServiceObject>) -> F,
    ) -> Result<T, CallError<E>> {
        self.ready_in_time().await.map_err(CallError::NotReady)?;
        let mut tried = Vec::new();
        let mut instance = self.choose(options, &tried).ok_or(CallError::NoInstance)?;
        loop {
            let attempt =
                Attempt { directory: self, id: &instance.id, began: self.started.elapsed(), has_failed: true };
            let result = send(Arc::clone(&instance)).await;
            let has_failed = blames_instance(&result);
            attempt.end(has_failed);
            tried.push(Arc::clone(&instance));
            let may_repeat = has_failed && options.is_idempotent || result.as_ref().is_err_and(|it| is_unreached(it));
            match (may_repeat && tried.len() < options.attempts).then(|| self.choose(options, &tried)).flatten() {
                Some(other) => instance = other,
                None => return result.map_err(|source| CallError::Failed { instance, source }),
            }
        }
    }

    async fn ready_in_time(&self) -> Result<(), Arc<Error>> {
        match tokio::time::timeout(self.timeout, self.ready()).await {
            Ok(result) => result,
            // Nodes that hang cause their error only now.
            Err(_) => self.ready_unless(|state| state.error.is_some()).await,
        }
    }

    fn choose(&self, options: CallOptions, tried: &[Arc<ServiceObject>]) -> Option<Arc<ServiceObject>> {
        let (mut view, now) = (self.view(), self.started.elapsed());
        let mut turn = self.turn.fetch_add(usize::from(tried.is_empty()), Ordering::Relaxed);
        if !tried.is_empty() {
            view = Arc::new(view.without(|it| tried.iter().any(|tried| server(&tried.url) == server(&it.url))));
            turn = rand::random_range(0..usize::MAX);
        }
        view.pick_unfailed(turn, now, |view: &View, turn| match options.strategy {
            Some(strategy) => view.pick(strategy, turn, now),
            None => view.pick_least_loaded(turn),
        })
    }
}

/// A URL without its path. The workers of a server share it, and so do its agents.
fn server(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or(url, |(at, _)| &url[..at])
}
