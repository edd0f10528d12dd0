//! The task that keeps the state of a directory up to date.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use rollcall_api::Instance;
use tokio::sync::watch;

use super::cache_file::CacheFile;
use super::replicas::Followed;
use super::view::{Entry, View};
use crate::client::Client;
use crate::error::{Error, with_sources};
use crate::query::{Filters, WatchQuery};
use crate::staleness::Age;
use crate::watch::{DataAge, InstanceEvent, InstanceWatch};

/// How many events one new view may combine. Events that arrive together cause one update, but readers need not wait
/// for all of a long series.
const EVENTS_PER_VIEW_MAX: usize = 1_000;

/// How long a directory waits before it retries after a refusal, if it was ready before.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// A slow disk delays the first state at most so long.
const FIRST_SAVE_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) view: Arc<View>,
    /// Whether the view is complete.
    pub(super) is_ready: bool,
    pub(super) error: Option<Arc<Error>>,
    /// When the view was last known to be current. None unless it is from a node.
    pub(super) current_at: Option<SystemTime>,
    /// Set while the view is from the cache file.
    pub(super) file_age: Option<Age>,
    /// Whether a node has refused a directory that had started from its file.
    pub(super) is_withdrawn: bool,
    /// Whether the credentials were refused, and not accepted since.
    pub(super) is_denied: bool,
}

impl State {
    fn is_same(&self, other: &Self) -> bool {
        let errors = [self, other].map(|state| state.error.as_ref().map(Arc::as_ptr));
        Arc::ptr_eq(&self.view, &other.view) && self.is_ready == other.is_ready && errors[0] == errors[1]
    }
}

/// Keeps the state up to date. A refusal before the first complete state is the caller's mistake, and ends the task.
/// A later one may be temporary, such as an expired token, so the task retries.
pub(super) async fn update_state(
    client: Client,
    query: WatchQuery,
    mut builder: StateBuilder,
    mut file: Option<Arc<CacheFile>>,
    sender: watch::Sender<State>,
) {
    builder.state = sender.borrow().clone();
    let saved = OptionFuture::from(file.clone().map(CacheFile::load)).await.flatten();
    builder.cached = saved.map(|(services, current_at)| {
        // The last search for a task may have found another provider.
        let any_status = builder.any_status;
        let admitted = services.into_iter().filter(|it| builder.admits(it));
        let view = View::new(admitted.map(|it| Entry::new(it, None)), any_status);
        // If the clock went back, the age is unknown.
        (Arc::new(view), Age::new(current_at.elapsed().unwrap_or(Duration::MAX)))
    });
    loop {
        let mut watch = InstanceWatch::for_directory(client.clone(), &query, builder.age.clone());
        while let Some(event) = watch.next().await {
            builder.handle(event);
            for _ in 1..EVENTS_PER_VIEW_MAX {
                let Some(Some(event)) = watch.next().now_or_never() else { break };
                builder.handle(event);
            }
            let state = builder.state();
            // A program may end as soon as it has its first answer.
            if let Some(file) = file.take_if(|_| state.current_at.is_some() || state.is_denied) {
                let _ = tokio::time::timeout(FIRST_SAVE_WAIT, file.save(state.clone())).await;
            }
            sender.send_if_modified(|shown| !std::mem::replace(shown, state.clone()).is_same(&state));
        }
        if !builder.state.is_ready && !builder.state.is_withdrawn {
            return;
        }
        tokio::time::sleep(REFUSED_PAUSE.mul_f64(rand::random_range(0.5..=1.0))).await;
    }
}

/// Id and origin. This cluster's own instance sorts first.
type Key = (String, Option<String>);

/// The result of all events so far.
#[derive(Default)]
pub(super) struct StateBuilder {
    entries: BTreeMap<Key, Entry>,
    /// The new snapshot, as far as it has arrived.
    snapshot: BTreeMap<Key, Entry>,
    state: State,
    /// Whether `state.view` no longer matches the entries.
    view_outdated: bool,
    /// Whether the filters name statuses.
    any_status: bool,
    followed: Option<Followed>,
    /// The last instance that was not admitted. It may explain why the directory becomes empty.
    left_out: Option<String>,
    age: DataAge,
    /// The content of the cache file, until a node has newer instances or refuses.
    cached: Option<(Arc<View>, Age)>,
}

impl StateBuilder {
    pub(super) fn new(filters: &Filters, followed: Option<Followed>, age: DataAge) -> Self {
        Self { any_status: !filters.statuses.is_empty(), followed, age, ..Self::default() }
    }

    fn handle(&mut self, event: Result<InstanceEvent, Error>) {
        match event {
            Ok(InstanceEvent::Init { .. }) => self.snapshot.clear(),
            Ok(InstanceEvent::Present(service)) => {
                if self.admits(&service) {
                    let (key, entry) = self.entry(*service);
                    self.snapshot.insert(key, entry);
                }
            }
            Ok(InstanceEvent::Synced(_)) => {
                self.entries = std::mem::take(&mut self.snapshot);
                self.view_outdated = true;
                self.confirm();
            }
            Ok(InstanceEvent::Changed(update)) => {
                if update.update_type.is_gone() || !self.admits(&update.service) {
                    self.entries.remove(&(update.service.id, update.service.origin));
                } else {
                    let (key, entry) = self.entry(update.service);
                    self.entries.insert(key, entry);
                }
                self.view_outdated = true;
                self.confirm();
            }
            Ok(InstanceEvent::Bookmark(_)) => self.confirm(),
            Ok(InstanceEvent::Resumed { endpoint }) => tracing::info!(endpoint, "a directory is connected again"),
            Ok(InstanceEvent::Interrupted { error }) => {
                tracing::warn!(error = with_sources(&error), "a directory has no connection to a node");
                self.fail(error, false);
            }
            Err(error) => {
                tracing::warn!(error = with_sources(&error), "a directory was refused");
                self.fail(error, true);
            }
        }
    }

    fn admits(&mut self, service: &Instance) -> bool {
        let is_admitted = self.followed.as_ref().is_none_or(|followed| followed.admits(service));
        if !is_admitted {
            self.left_out = Some(service.id.clone());
        }
        is_admitted
    }

    /// A node has the same entries.
    fn confirm(&mut self) {
        (self.state.error, self.state.is_denied) = (None, false);
        (self.state.is_ready, self.state.is_withdrawn) = (true, false);
        let staleness = self.age.staleness().unwrap_or_default();
        if self.cached.as_ref().is_some_and(|(_, age)| age.get() < staleness) {
            return self.show_file();
        }
        (self.cached, self.state.file_age) = (None, None);
        self.state.current_at = SystemTime::now().checked_sub(staleness);
    }

    /// The cache file stands in for nodes that do not answer, and never for one that says no.
    fn fail(&mut self, error: Error, is_refusal: bool) {
        self.state.is_denied |= matches!(error.status(), Some(401 | 403));
        self.state.error = Some(Arc::new(error));
        if !is_refusal && !self.state.is_denied {
            return self.show_file();
        }
        self.cached = None;
        if self.state.file_age.take().is_some() {
            (self.view_outdated, self.state.is_ready, self.state.is_withdrawn) = (true, false, true);
        }
    }

    fn show_file(&mut self) {
        if let Some((view, age)) = self.cached.clone().filter(|_| self.state.file_age.is_none()) {
            tracing::warn!(
                age_s = age.get().as_secs(),
                "no current node answers, so a directory shows its cache file"
            );
            (self.state.view, self.state.is_ready, self.state.file_age) = (view, true, Some(age));
        }
    }

    fn entry(&self, service: Instance) -> (Key, Entry) {
        let key = (service.id.clone(), service.origin.clone());
        let entry = Entry::new(service, self.entries.get(&key));
        (key, entry)
    }

    fn state(&mut self) -> State {
        if self.state.file_age.is_none() && std::mem::take(&mut self.view_outdated) {
            let mut last = None;
            let first_of_id = self.entries.iter().filter(|((id, _), _)| last.replace(id) != Some(id));
            self.state.view = Arc::new(View::new(first_of_id.map(|(_, entry)| entry.clone()), self.any_status));
            if let Some(id) = self.left_out.take_if(|_| self.entries.is_empty()) {
                tracing::warn!(
                    id,
                    "a directory is empty, and has left out an instance whose provider, skills or release differ; \
                     open it again for a new search"
                );
            }
        }
        self.state.clone()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_api::ResumePoint;

    use super::super::view::tests::service;
    use super::*;
    use crate::watch::InitCause;

    #[test]
    fn directory_shows_a_new_snapshot_only_once_it_is_complete() {
        let mut builder = StateBuilder::default();
        let mut ids_after = |event| {
            builder.handle(Ok(event));
            let services = builder.state().view.services();
            services.iter().map(|service| service.id.clone()).collect::<Vec<_>>()
        };
        let present = |id| InstanceEvent::Present(Box::new(service(id, 1, 1)));
        let synced = || InstanceEvent::Synced(ResumePoint { epoch: 0, revision: 7 });
        let events = [
            (InstanceEvent::Init { cause: InitCause::Start }, vec![]),
            (present("a"), vec![]),
            (present("b"), vec![]),
            (synced(), vec!["a", "b"]),
            (InstanceEvent::Init { cause: InitCause::HistoryGone }, vec!["a", "b"]),
            (present("c"), vec!["a", "b"]),
            (InstanceEvent::Init { cause: InitCause::Incomplete }, vec!["a", "b"]),
            (present("b"), vec!["a", "b"]),
            (synced(), vec!["b"]),
        ];
        for (at, (event, expected)) in events.into_iter().enumerate() {
            assert_eq!(ids_after(event), expected, "after event {at}");
        }
    }
}
