//! Client-side discovery: keeps matching instances in memory, and picks one for each call.
//!
//! [`Directory`] is the public type, with the task that updates it. `view` is one immutable state, and picks
//! instances.

mod view;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use rollcall_api::ServiceObject;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, with_sources};
use crate::query::{Filters, WatchQuery};
use crate::watch::{DataAge, Watch, WatchEvent};
use view::{Entry, View};

pub use view::Strategy;

/// How many events one new view may combine. Events that arrive together cause one update, but readers need not wait
/// for all of a long series.
const EVENTS_PER_VIEW_MAX: usize = 1_000;

/// How long a directory waits before it retries after a refusal, if it was ready before.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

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
    age: DataAge,
    task: JoinHandle<()>,
}

#[derive(Clone, Debug, Default)]
struct State {
    view: Arc<View>,
    /// Whether a complete state has been received.
    is_ready: bool,
    error: Option<Arc<Error>>,
}

impl State {
    fn is_same(&self, other: &Self) -> bool {
        let errors = [self, other].map(|state| state.error.as_ref().map(Arc::as_ptr));
        Arc::ptr_eq(&self.view, &other.view) && self.is_ready == other.is_ready && errors[0] == errors[1]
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
        Self::new(client, filters.into())
    }

    /// Starts the directory, and includes instances of other clusters. If several clusters have the same id, it shows
    /// one instance: this cluster's own, or else that of the peer whose name comes first.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start_federated(client: &Client, filters: Filters) -> Self {
        Self::new(client, WatchQuery { federated: true, ..filters.into() })
    }

    fn new(client: &Client, query: WatchQuery) -> Self {
        let (sender, state) = watch::channel(State::default());
        let age = DataAge::default();
        let task = tokio::spawn(update_state(client.with_monotonic_watches(), query, age.clone(), sender));
        // A random start, so that clients that start together do not all pick the same instance first.
        let turn = AtomicUsize::new(rand::random_range(0..usize::MAX / 2));
        Self { state, started: Instant::now(), turn, age, task }
    }

    /// Waits until all matching instances are known. Returns at once if they are.
    ///
    /// # Errors
    /// If a node refuses the filters or the credentials, or this client trusts none of the nodes.
    pub async fn ready(&self) -> Result<(), Arc<Error>> {
        let mut state = self.state.clone();
        // If the task ends early, the last state has the error.
        let _ = state.wait_for(|state| state.is_ready).await;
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
    pub fn services(&self) -> Arc<[Arc<ServiceObject>]> {
        self.view().services()
    }

    pub fn get(&self, id: &str) -> Option<Arc<ServiceObject>> {
        self.view().get(id)
    }

    /// Picks one of the matching instances. Returns none if there are none.
    ///
    /// It picks `active` and `degraded` instances, or those of the statuses that the filters name. It never picks an
    /// instance while an operator's order applies to it.
    pub fn pick(&self, strategy: Strategy) -> Option<Arc<ServiceObject>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.view().pick(strategy, turn, self.started.elapsed())
    }

    /// Picks the instance with the lowest `load`, a number from 0 to 1 that agents report in their metadata. Otherwise as
    /// [`pick`](Self::pick).
    ///
    /// Instances that report none count as half busy, and equals are picked in turn. Instances with weight 0 are picked
    /// only if all have weight 0.
    pub fn pick_least_loaded(&self) -> Option<Arc<ServiceObject>> {
        self.view().pick_least_loaded(self.turn.fetch_add(1, Ordering::Relaxed))
    }

    /// Reports a failed call to an instance, for [`Strategy::LeastRecentlyFailed`]. The failure is forgotten after a
    /// success, after 30 seconds, or when the instance registers again. It also counts for others with the same URL.
    pub fn report_failure(&self, id: &str) {
        self.view().set_failed(id, Some(self.started.elapsed()));
    }

    /// Reports a successful call to an instance.
    pub fn report_success(&self, id: &str) {
        self.view().set_failed(id, None);
    }

    /// Why the directory is not being updated. None while it is.
    pub fn error(&self) -> Option<Arc<Error>> {
        self.state.borrow().error.clone()
    }

    /// How old the instances may be, if that is more than 3 s: the directory has a stale node, or none. It grows with
    /// time. None while the directory is current.
    pub fn staleness(&self) -> Option<Duration> {
        self.age.staleness()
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

/// Keeps the state up to date. A refusal before the first complete state is the caller's mistake, and ends the task.
/// A later one may be temporary, such as an expired token, so the task retries.
async fn update_state(client: Client, query: WatchQuery, age: DataAge, sender: watch::Sender<State>) {
    let any_status = !query.filters.statuses.is_empty();
    let mut builder = StateBuilder { state: sender.borrow().clone(), any_status, ..StateBuilder::default() };
    loop {
        let mut watch = Watch::unopened(client.clone(), &query, age.clone());
        while let Some(event) = watch.next().await {
            builder.handle(event);
            for _ in 1..EVENTS_PER_VIEW_MAX {
                let Some(Some(event)) = watch.next().now_or_never() else { break };
                builder.handle(event);
            }
            let state = builder.state();
            sender.send_if_modified(|shown| !std::mem::replace(shown, state.clone()).is_same(&state));
        }
        if !builder.state.is_ready {
            return;
        }
        tokio::time::sleep(REFUSED_PAUSE.mul_f64(rand::random_range(0.5..=1.0))).await;
    }
}

/// Id and origin. This cluster's own instance sorts first.
type Key = (String, Option<String>);

/// The result of all events so far.
#[derive(Default)]
struct StateBuilder {
    entries: BTreeMap<Key, Entry>,
    /// The new snapshot, as far as it has arrived.
    snapshot: BTreeMap<Key, Entry>,
    state: State,
    /// Whether `state.view` no longer matches the entries.
    view_outdated: bool,
    /// Whether the filters name statuses.
    any_status: bool,
}

impl StateBuilder {
    fn handle(&mut self, event: Result<WatchEvent, Error>) {
        match event {
            Ok(WatchEvent::Init { .. }) => self.snapshot.clear(),
            Ok(WatchEvent::Present(service)) => {
                let (key, entry) = self.entry(*service);
                self.snapshot.insert(key, entry);
            }
            Ok(WatchEvent::Synced(_)) => {
                self.entries = std::mem::take(&mut self.snapshot);
                self.view_outdated = true;
                self.state.is_ready = true;
                self.state.error = None;
            }
            Ok(WatchEvent::Changed(update)) => {
                if update.update_type.is_gone() {
                    self.entries.remove(&(update.service.id, update.service.origin));
                } else {
                    let (key, entry) = self.entry(update.service);
                    self.entries.insert(key, entry);
                }
                self.view_outdated = true;
                self.state.error = None;
            }
            Ok(WatchEvent::Bookmark(_)) => self.state.error = None,
            Ok(WatchEvent::Resumed { endpoint }) => tracing::info!(endpoint, "a directory is connected again"),
            Ok(WatchEvent::Interrupted { error }) => {
                tracing::warn!(error = with_sources(&error), "a directory has no connection to a node");
                self.state.error = Some(Arc::new(error));
            }
            Err(error) => {
                tracing::warn!(error = with_sources(&error), "a directory was refused");
                self.state.error = Some(Arc::new(error));
            }
        }
    }

    fn entry(&self, service: ServiceObject) -> (Key, Entry) {
        let key = (service.id.clone(), service.origin.clone());
        let entry = Entry::new(service, self.entries.get(&key));
        (key, entry)
    }

    fn state(&mut self) -> State {
        if std::mem::take(&mut self.view_outdated) {
            let mut last = None;
            let first_of_id = self.entries.iter().filter(|((id, _), _)| last.replace(id) != Some(id));
            self.state.view = Arc::new(View::new(first_of_id.map(|(_, entry)| entry.clone()), self.any_status));
        }
        self.state.clone()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_api::ResumePoint;

    use super::*;
    use crate::watch::InitCause;
    use view::tests::service;

    #[test]
    fn directory_shows_a_new_snapshot_only_once_it_is_complete() {
        let mut builder = StateBuilder::default();
        let mut ids_after = |event| {
            builder.handle(Ok(event));
            let services = builder.state().view.services();
            services.iter().map(|service| service.id.clone()).collect::<Vec<_>>()
        };
        let present = |id| WatchEvent::Present(Box::new(service(id, 1, 1)));
        let synced = || WatchEvent::Synced(ResumePoint { epoch: 0, revision: 7 });
        let events = [
            (WatchEvent::Init { cause: InitCause::Start }, vec![]),
            (present("a"), vec![]),
            (present("b"), vec![]),
            (synced(), vec!["a", "b"]),
            (WatchEvent::Init { cause: InitCause::HistoryGone }, vec!["a", "b"]),
            (present("c"), vec!["a", "b"]),
            (WatchEvent::Init { cause: InitCause::Incomplete }, vec!["a", "b"]),
            (present("b"), vec!["a", "b"]),
            (synced(), vec!["b"]),
        ];
        for (at, (event, expected)) in events.into_iter().enumerate() {
            assert_eq!(ids_after(event), expected, "after event {at}");
        }
    }
}
