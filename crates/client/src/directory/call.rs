//! Calls an instance of a directory, and another one if the request did not arrive.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rollcall_api::Instance;
use tower::BoxError;
use tower::util::MapFutureLayer;

use super::avoidance::Failure;
use super::outcome::{blames_instance, is_error, is_unreached};
use super::view::{OpenCall, View};
use super::{Directory, Strategy};
use crate::error::Error;

/// How long an attempt may connect while another instance is left. TCP repeats a lost first packet after 1 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

tokio::task_local! {
    /// Set if the attempt that is being polled can go elsewhere. The connector, to which reqwest has no other way, says
    /// here whether it has given up.
    static GAVE_UP: Option<Arc<AtomicBool>>;
}

/// Settings for [`Directory::call_with`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct CallOptions {
    /// None for the default, which prefers the instances with the fewest unanswered calls.
    strategy: Option<Strategy>,
    attempts: usize,
    is_idempotent: bool,
}

impl Default for CallOptions {
    fn default() -> Self {
        Self { strategy: None, attempts: 3, is_idempotent: false }
    }
}

impl CallOptions {
    /// By default, instances get equal shares in a changing order, and one with more unanswered calls gets fewer.
    pub fn strategy(self, strategy: Strategy) -> Self {
        // Calls avoid failures under every strategy, and doing so twice would leave only a quarter.
        let strategy = if strategy == Strategy::LeastRecentlyFailed { Strategy::RoundRobin } else { strategy };
        Self { strategy: Some(strategy), ..self }
    }

    /// Chooses by [`Strategy::LeastLoaded`].
    pub fn least_loaded(self) -> Self {
        self.strategy(Strategy::LeastLoaded)
    }

    /// How many instances to try, and at least one. Default: 3.
    pub fn attempts(self, attempts: usize) -> Self {
        Self { attempts, ..self }
    }

    /// The request does no harm if it arrives twice. So it is also repeated after a timeout, a dropped connection, or
    /// a status from 502 to 504.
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
    Failed { instance: Arc<Instance>, source: E },
}

/// Reports its instance when it is dropped. A caller with a timeout of its own drops an attempt that hangs.
struct Attempt<'a> {
    directory: &'a Directory,
    /// The state at its start, so that a successor at the same address inherits no failure.
    view: Arc<View>,
    instance: Arc<Instance>,
    began: Duration,
    outcome: Outcome,
    open: Option<OpenCall>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Answered,
    Failed,
    Unreached,
}

impl Attempt<'_> {
    fn end<T: 'static, E: std::error::Error + 'static>(mut self, result: &Result<T, E>) -> Outcome {
        self.open.iter().for_each(|call| call.note_answer(is_error(result)));
        self.outcome = match result {
            Err(error) if is_unreached(error) => Outcome::Unreached,
            _ if blames_instance(result) => Outcome::Failed,
            _ => Outcome::Answered,
        };
        self.outcome
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.outcome == Outcome::Answered {
            self.view.succeeded(&self.instance.id, self.began);
        } else {
            let (at, is_unreachable) = (self.directory.started.elapsed(), self.outcome == Outcome::Unreached);
            self.view.failed(&self.instance.id, Failure { at, is_unreachable });
        }
    }
}

impl Directory {
    /// Begins an HTTP client for [`call`](Self::call). While another instance is left, it gives up connecting after 2 s.
    /// It follows no redirects, because a refused one would look as if the first request had not arrived.
    pub fn http_client() -> reqwest::ClientBuilder {
        reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .connector_layer(MapFutureLayer::new(connect))
    }

    /// Lets `send` call an instance, and another one if it got [no connection](is_unreached). So `send` should make one
    /// request, with [`http_client`](Self::http_client). Any other client needs a short timeout for connecting, and must
    /// follow no redirect after a write.
    ///
    /// For 30 s, later calls avoid an instance that was not reached, hung, dropped the connection, or answered 502 to 504 or
    /// `UNAVAILABLE`, but at most half of the reachable ones. A call that is dropped counts as hung.
    ///
    /// # Errors
    /// If the directory does not become ready, has no instance, or the last attempt fails.
    pub async fn call<T: 'static, E: std::error::Error + 'static, F: Future<Output = Result<T, E>>>(
        &self,
        send: impl FnMut(Arc<Instance>) -> F,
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
        mut send: impl FnMut(Arc<Instance>) -> F,
    ) -> Result<T, CallError<E>> {
        self.ready_in_time().await.map_err(CallError::NotReady)?;
        let (mut tried, mut attempts, mut hurried) = (Vec::new(), options.attempts, None);
        let mut attempt = self.begin(options).ok_or(CallError::NoInstance)?;
        loop {
            let instance = Arc::clone(&attempt.instance);
            tried.push(Arc::clone(&instance));
            let has_attempts = tried.len() < attempts;
            let has_another = has_attempts && attempt.view.offered().any(|it| is_untried(it, &tried));
            let gave_up = has_another.then(Arc::<AtomicBool>::default);
            let result = GAVE_UP.scope(gave_up.clone(), send(Arc::clone(&instance))).await;
            if gave_up.is_some_and(|it| it.load(Ordering::Relaxed)) {
                hurried.get_or_insert_with(|| Arc::clone(&instance));
            } else if self.started.elapsed() >= attempt.began + CONNECT_TIMEOUT {
                // The program's own time for connecting is spent only once.
                hurried = None;
            }
            let outcome = attempt.end(&result);
            let may_repeat = match outcome {
                Outcome::Answered => false,
                Outcome::Failed => options.is_idempotent,
                Outcome::Unreached => true,
            };
            let another = || {
                // A server that was reached may have another agent that works, as a gateway does.
                let is_left = |it: &Instance| tried.iter().all(|tried| tried.id != it.id);
                let at_same_server = || self.retry(options, is_left);
                self.retry(options, |it| is_untried(it, &tried))
                    .or_else(|| (outcome == Outcome::Failed).then(at_same_server).flatten())
            };
            let next = (may_repeat && has_attempts).then(another).flatten().or_else(|| {
                // No other instance took the call, and this one may only be slow.
                attempts = 0;
                hurried.take().filter(|_| may_repeat).map(|slow| self.attempt(self.view(), slow))
            });
            match next {
                Some(next) => attempt = next,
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

    fn begin(&self, options: CallOptions) -> Option<Attempt<'_>> {
        let (view, now) = (self.view(), self.started.elapsed());
        let turns = if options.strategy.is_none() { &self.call_turn } else { &self.turn };
        let turn = turns.fetch_add(1, Ordering::Relaxed);
        let instance = view.pick_unavoided(turn, now, |view, turn| self.choose(options, view, turn))?;
        Some(self.attempt(view, instance))
    }

    fn retry(&self, options: CallOptions, is_left: impl Fn(&Instance) -> bool) -> Option<Attempt<'_>> {
        let (view, now) = (self.view(), self.started.elapsed());
        let instance = self.choose(options, &view.for_retry(is_left, now), rand::random_range(0..usize::MAX))?;
        Some(self.attempt(view, instance))
    }

    fn choose(&self, options: CallOptions, view: &View, turn: usize) -> Option<Arc<Instance>> {
        match options.strategy {
            None => view.pick_least_busy(turn, &self.rounds),
            Some(strategy) => view.pick(strategy, turn, self.started.elapsed()),
        }
    }

    fn attempt(&self, view: Arc<View>, instance: Arc<Instance>) -> Attempt<'_> {
        let open = view.open_call(&instance.id);
        Attempt { directory: self, view, instance, began: self.started.elapsed(), outcome: Outcome::Failed, open }
    }
}

async fn connect<C>(connection: impl Future<Output = Result<C, BoxError>>) -> Result<C, BoxError> {
    let Ok(Some(gave_up)) = GAVE_UP.try_with(Clone::clone) else { return connection.await };
    let result = tokio::time::timeout(CONNECT_TIMEOUT, connection).await;
    gave_up.store(result.is_err(), Ordering::Relaxed);
    result.map_err(io::Error::from)?
}

fn is_untried(instance: &Instance, tried: &[Arc<Instance>]) -> bool {
    tried.iter().all(|tried| server(&tried.url) != server(&instance.url))
}

/// A URL without its path. The workers of a server share it, and so do its agents.
fn server(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or(url, |(at, _)| &url[..at])
}
