//! Client-side discovery: keeps matching instances in memory, and picks one for each call.
//!
//! [`Directory`] is the public type. `follow` is the task that updates it, and `view` is one immutable state, which picks
//! instances. `call` tries several, and `avoidance` learns from their failures.

mod avoidance;
mod cache_file;
mod call;
mod changes;
mod follow;
mod outcome;
mod replicas;
mod task;
mod view;

use std::hash::RandomState;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rollcall_api::Instance;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::query::{Filters, WatchQuery};
use crate::staleness::Age;
use crate::watch::DataAge;
use avoidance::Failure;
use cache_file::CacheFile;
use follow::{State, StateBuilder, update_state};
use replicas::Followed;
use view::View;

pub use call::{CallError, CallOptions};
pub use changes::Change;
pub use outcome::is_unreached;
pub use view::Strategy;

/// The instances that match some filters, in memory. A background task keeps them up to date until this is dropped.
///
/// Reads need no
/// `await`, and lock only to copy a pointer. While the cluster is down, the last known state stays, and [`error`](Self::error)
/// says why it is not updated. The state is always complete: during a new snapshot, the old state stays until the new
/// one is whole. It never goes back to an older revision, unless the registry was restored.
#[derive(Debug)]
pub struct Directory {
    state: watch::Receiver<State>,
    /// Failures are timed relative to this.
    started: Instant,
    /// Counts the picks, for round robin.
    turn: AtomicUsize,
    /// Counts the calls without a strategy, from 0, so that the first round is whole.
    call_turn: AtomicUsize,
    /// Gives each round of these calls its first instance.
    rounds: RandomState,
    age: DataAge,
    /// The client's.
    timeout: Duration,
    task: JoinHandle<()>,
}

/// Settings for a [`Directory`].
#[derive(Debug)]
#[must_use]
pub struct DirectoryBuilder {
    client: Client,
    query: WatchQuery,
    followed: Option<Followed>,
    cache_file: Option<PathBuf>,
}

impl DirectoryBuilder {
    /// Includes instances of other clusters. If several clusters have the same id, the directory shows one instance:
    /// this cluster's own, or else that of the peer whose name comes first.
    pub fn federated(mut self) -> Self {
        self.query.federated = true;
        self
    }

    /// See [`Directory::start_replicas`]. The filters apply too, except their names.
    pub fn replicas_of(self, found: &Instance) -> Self {
        self.follow(Followed::Release(found.clone()))
    }

    fn follow(mut self, followed: Followed) -> Self {
        let found = followed.found();
        self.query.filters.names = vec![Filters::escape(&found.name)];
        self.query.federated |= found.origin.is_some();
        Self { followed: Some(followed), ..self }
    }

    /// Keeps the last state in this file, and starts from it if no node answers. [`Directory::staleness`] then says how
    /// old it is.
    ///
    /// A damaged file is ignored with a warning. So is one of other filters or another tenant, and one of another token
    /// unless the client has a tenant and a token file. A directory that a node refuses does not use the file.
    pub fn cache_file(self, path: impl Into<PathBuf>) -> Self {
        Self { cache_file: Some(path.into()), ..self }
    }

    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(self) -> Directory {
        let file = self.file(&json!(self.followed.as_ref().map(|followed| replicas::describe(followed.found()))));
        self.start_with(file)
    }

    /// `wanted` is what selects the instances besides the filters.
    fn file(&self, wanted: &Value) -> Option<Arc<CacheFile>> {
        let path = self.cache_file.clone()?;
        let mut parameters = self.query.parameters();
        // A cache file has a digest of the parameters in a fixed order, in which the hosts come last.
        parameters.sort_by_key(|(name, _)| *name == "host");
        Some(Arc::new(CacheFile::new(path, self.client.clone(), &json!([parameters, wanted]))))
    }

    fn start_with(self, file: Option<Arc<CacheFile>>) -> Directory {
        self.spawn(file, Self::keep_current)
    }

    /// `update` becomes the directory's task.
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        self,
        file: Option<Arc<CacheFile>>,
        update: impl FnOnce(Self, Option<Arc<CacheFile>>, DataAge, watch::Sender<State>) -> F,
    ) -> Directory {
        let (sender, state) = watch::channel(State::default());
        if let Some(file) = &file {
            // It outlives the directory by its last write.
            tokio::spawn(Arc::clone(file).keep(state.clone()));
        }
        let age = DataAge::default();
        Directory {
            state,
            started: Instant::now(),
            // A random start, so that clients that start together do not all pick the same instance first.
            turn: AtomicUsize::new(rand::random_range(0..usize::MAX / 2)),
            call_turn: AtomicUsize::new(0),
            rounds: RandomState::new(),
            age: age.clone(),
            timeout: self.client.timeout(),
            task: tokio::spawn(update(self, file, age, sender)),
        }
    }

    fn keep_current(
        self,
        file: Option<Arc<CacheFile>>,
        age: DataAge,
        sender: watch::Sender<State>,
    ) -> impl Future<Output = ()> {
        let builder = StateBuilder::new(&self.query.filters, self.followed, age);
        update_state(self.client.with_monotonic_watches(), self.query, builder, file, sender)
    }
}

/// Reports when a [`Directory`] changes. Made by [`Directory::updates`].
#[derive(Debug)]
pub struct Updates(watch::Receiver<State>);

impl Updates {
    /// Waits until the directory has changed since the last call: its instances, or its error. Several changes may
    /// count as one. False if no more changes can come, because the directory was dropped or refused at its start.
    pub async fn next(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

impl Directory {
    /// Starts the directory. It waits for the cluster if necessary.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(client: &Client, filters: Filters) -> Self {
        Self::builder(client, filters).start()
    }

    /// Starts the directory of an instance that a search has found, and of its replicas. These have the same name, owner,
    /// cluster, transport, version and description, and all of its skills.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start_replicas(client: &Client, found: &Instance) -> Self {
        Self::builder(client, Filters::default()).replicas_of(found).start()
    }

    /// Searches for a task once, and starts the directory of the best match's provider: the instances with its name,
    /// owner, cluster and transport, and with the skill that matched. It follows them through new versions, texts and
    /// other skills, and never moves on to the next-best agent.
    ///
    /// # Errors
    /// 404 `nobody_fits` if the best match is weak, or there is none. Otherwise as [`Client::instances_for`].
    pub async fn start_for(client: &Client, task: &str) -> Result<Self, Error> {
        Self::builder(client, Filters::default()).start_for(task).await
    }

    /// As [`start_for`](Self::start_for), but returns at once. The directory is empty, and its [`error`](Self::error)
    /// says why, until a node answers and an agent fits the task.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start_waiting_for(client: &Client, task: &str) -> Self {
        Self::builder(client, Filters::default()).start_waiting_for(task)
    }

    pub fn builder(client: &Client, filters: Filters) -> DirectoryBuilder {
        DirectoryBuilder { client: client.clone(), query: filters.into(), followed: None, cache_file: None }
    }

    /// Waits until all matching instances are known. Returns at once if they are.
    ///
    /// # Errors
    /// If a node refuses the filters or the credentials, or this client trusts none of the nodes.
    pub async fn ready(&self) -> Result<(), Arc<Error>> {
        self.ready_unless(|state| state.is_withdrawn).await
    }

    async fn ready_unless(&self, gives_up: fn(&State) -> bool) -> Result<(), Arc<Error>> {
        let mut state = self.state.clone();
        // If the task ends early, the last state has the error.
        let _ = state.wait_for(|state| state.is_ready || gives_up(state)).await;
        let state = state.borrow();
        match &state.error {
            Some(error) if !state.is_ready => Err(Arc::clone(error)),
            _ => Ok(()),
        }
    }

    /// Whether all matching instances are known, or were before the last interruption.
    pub fn is_ready(&self) -> bool {
        self.state.borrow().is_ready
    }

    /// All matching instances, sorted by id.
    pub fn services(&self) -> Arc<[Arc<Instance>]> {
        self.view().services()
    }

    pub fn get(&self, id: &str) -> Option<Arc<Instance>> {
        self.view().get(id)
    }

    /// Picks one of the matching instances. Returns none if there are none.
    ///
    /// It picks `active` instances, or `degraded` ones if there are none, unless the filters name statuses. It never
    /// picks an instance while an operator's order applies to it. Weight 0 and unusable addresses, such as `0.0.0.0`,
    /// are not picked beside others.
    pub fn pick(&self, strategy: Strategy) -> Option<Arc<Instance>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.view().pick(strategy, turn, self.started.elapsed())
    }

    /// As [`pick`](Self::pick), but none of the instances with these ids.
    pub fn pick_except(&self, strategy: Strategy, ids: &[&str]) -> Option<Arc<Instance>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.view().without(|it| ids.contains(&&*it.id)).pick(strategy, turn, self.started.elapsed())
    }

    /// Reports a failed call to an instance, for [`call`](Self::call) and [`Strategy::LeastRecentlyFailed`]. The failure
    /// is forgotten after a success, after 30 seconds, or when the instance registers again. It also counts
    /// for others with the same URL.
    pub fn report_failure(&self, id: &str) {
        self.view().failed(id, Failure { at: self.started.elapsed(), is_unreachable: true });
    }

    /// Reports a successful call to an instance.
    pub fn report_success(&self, id: &str) {
        self.view().succeeded(id, self.started.elapsed());
    }

    /// Why the directory is not being updated. None while it is.
    pub fn error(&self) -> Option<Arc<Error>> {
        self.state.borrow().error.clone()
    }

    /// How old the instances may be, if that is more than 3 s: the directory has a stale node, or none. It grows with
    /// time. None while the directory is current, and never while it shows its cache file.
    pub fn staleness(&self) -> Option<Duration> {
        self.state.borrow().file_age.map(Age::get).or_else(|| self.age.staleness())
    }

    /// Reports the changes of this directory, beginning with those since its start.
    pub fn updates(&self) -> Updates {
        Updates(self.state.clone())
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.state.borrow().view)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.task.abort();
    }
}
