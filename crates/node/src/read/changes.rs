//! The latest changes of the registry, as a caller may see them.

use std::sync::Arc;

use rollcall_api::UpdateType;
use rollcall_registry::{
    Change, ChangeKind, Epoch, Filter, Instance, InstanceId, InstanceView, PrincipalId, Revision, Status,
    TenantHistory, WallTime,
};

use crate::caller::Caller;
use crate::node::Node;
use crate::read::Reader;
use crate::read::history::{HistoryCursor, Progress, READ_CHANGES_MAX};
use crate::read::readers::{assert_measured, pause};
use crate::read::view::View;
use crate::read::watch::classify;

/// A change of one instance that the caller may see. A side that the caller may not see is absent.
#[derive(Clone, Debug)]
pub struct RecentChange {
    pub revision: Revision,
    pub kind: ChangeKind,
    pub wall: WallTime,
    pub before: Option<Arc<Instance>>,
    pub after: Option<Arc<Instance>>,
}

impl RecentChange {
    /// None if the instance matched neither before nor after the change. The caller must be the filter's viewer.
    fn new(change: &Change<'_>, by: &Caller, filter: &Filter) -> Option<Self> {
        let Change { revision, kind, wall, before, after, .. } = *change;
        let matches = |side: Option<&Arc<Instance>>| side.is_some_and(|instance| filter.matches(instance));
        if change.instance().tenant != by.tenant || !(matches(before) || matches(after)) {
            return None;
        }
        let visible = |side: Option<&Arc<Instance>>| side.filter(|instance| by.viewer.sees(instance)).cloned();
        Some(Self { revision, kind, wall, before: visible(before), after: visible(after) })
    }

    /// The type of the change for a watcher of all instances. An instance that the caller may no longer see has left.
    pub fn update_type(&self) -> UpdateType {
        let update = classify(self.kind, self.before.is_some(), self.after.is_some());
        update.expect("the caller may see one side")
    }
}

impl View<'_> {
    /// The leader's time at the last entry that this node has applied. No later change has an earlier time.
    pub fn wall(&self) -> WallTime {
        self.state.wall()
    }

    /// The history has all changes after this time. None if it has all changes since the registry began.
    pub fn changes_known_since(&self) -> Option<WallTime> {
        self.history().known_since()
    }

    pub(crate) fn history(&self) -> TenantHistory<'_> {
        self.state.history_of(&self.by.tenant)
    }

    /// When an instance got its revision. If the history no longer has this change, the latest time that it can have
    /// had.
    pub fn changed_at(&self, instance: &Instance) -> WallTime {
        if instance.revision == instance.created_revision {
            return instance.registered_at;
        }
        let change = self.history().change(instance.revision);
        change.map(|change| change.wall).or(self.changes_known_since()).unwrap_or(instance.registered_at)
    }
}

/// Which of the latest changes to list.
#[derive(Clone, Debug)]
pub struct ChangeSearch {
    /// An instance must match before or after the change. Without statuses, all match.
    pub filter: Filter,
    /// Only changes of this instance.
    pub id: Option<InstanceId>,
    /// Only changes after this time of the leader's clock.
    pub since: Option<WallTime>,
    /// Only changes up to this time.
    pub until: Option<WallTime>,
    /// Only changes before this revision.
    pub before: Option<Revision>,
    pub count_max: usize,
}

/// A change with what people want to know about it.
#[derive(Clone, Debug)]
pub struct ListedChange {
    pub change: RecentChange,
    /// The instance after the change. If it is gone or hidden, the instance before.
    pub view: InstanceView,
    /// The instance before the change, if there is one after it too.
    pub earlier: Option<InstanceView>,
    /// The principal that made the change. None if it is unknown, or if the caller is not an operator.
    pub principal: Option<PrincipalId>,
    /// Why an operator ended maintenance or a drain by this change, if the node knows it.
    pub reason: Option<Box<str>>,
}

#[derive(Clone, Debug)]
pub struct LatestChanges {
    /// Newest first.
    pub changes: Vec<ListedChange>,
    /// The registry's revision when the search began.
    pub revision: Revision,
    /// The history has all changes after this time. None if it has all changes since the registry began.
    pub known_since: Option<WallTime>,
    epoch: Epoch,
    /// The changes up to this revision have not been read.
    unread: Revision,
}

async fn changes_between(
    reader: &impl Reader,
    by: &Caller,
    (since, up_to): (WallTime, Revision),
    filter: &Filter,
    count_max: usize,
) -> Option<Vec<RecentChange>> {
    assert_measured();
    let (search, mut found) = (by.search(filter.clone()), Vec::new());
    let mut cursor =
        reader.read(|state| Some(HistoryCursor::at(state, state.history_of(&by.tenant).revision_at(since)?)))?;
    loop {
        let add = |change: &Change<'_>| {
            found.extend(RecentChange::new(change, by, search.filter()).filter(|change| change.revision <= up_to));
        };
        match reader.read(|state| cursor.advance_matching(state, search.scope(), READ_CHANGES_MAX, add)) {
            Progress::Lost => return None,
            _ if found.len() > count_max => return None,
            Progress::More if cursor.revision < up_to => pause().await,
            Progress::More | Progress::CaughtUp => return Some(found),
        }
    }
}

impl Node {
    /// The changes after a time and up to a revision, oldest first: those of instances that matched before or after,
    /// except changes of the load alone. The filter's viewer is the caller, whatever it says. None if the history no
    /// longer reaches back to this time, or if more than `count_max` match.
    ///
    /// The time is that of the leader's clock: use [`View::moment`] to derive it from cluster time. If that clock has
    /// stepped back, the result may include earlier changes. It never lacks a change.
    pub async fn changes_since(
        &self,
        by: &Caller,
        since: WallTime,
        up_to: Revision,
        filter: &Filter,
        count_max: usize,
    ) -> Option<Vec<RecentChange>> {
        changes_between(&self.running(by).replica, by, (since, up_to), filter, count_max).await
    }

    /// Lists the latest changes that the caller may see. Call [`Self::wait_for`] first.
    pub async fn latest_changes(&self, by: &Caller, mut search: ChangeSearch) -> LatestChanges {
        assert_measured();
        search.filter.viewer = by.viewer.clone();
        if search.filter.statuses.is_empty() {
            search.filter.statuses = Status::ALL.to_vec();
        }
        let mut latest = self.read(by, |view| LatestChanges::new(view, &search));
        while self.read(by, |view| latest.read_earlier(view, &search)) {
            pause().await;
        }
        latest
    }
}

impl LatestChanges {
    fn new(view: &View<'_>, search: &ChangeSearch) -> Self {
        let (revision, epoch) = (view.revision(), view.epoch());
        let unread = search.before.map_or(revision, |before| revision.min(Revision(before.0.saturating_sub(1))));
        let unread =
            search.until.map_or(unread, |until| unread.min(view.history().revision_at(until).unwrap_or_default()));
        Self { changes: Vec::new(), revision, known_since: view.changes_known_since(), epoch, unread }
    }

    /// Reads the next earlier changes. Returns whether the search must go on.
    fn read_earlier(&mut self, view: &View<'_>, search: &ChangeSearch) -> bool {
        let history = view.history();
        let end = search.since.and_then(|since| history.revision_at(since)).unwrap_or(history.oldest_known());
        let start = history.step_back(self.unread, READ_CHANGES_MAX).max(end);
        // A snapshot may have replaced the registry.
        if view.epoch() != self.epoch || start >= self.unread {
            return false;
        }
        let Some(changes) = history.changes_after(start) else { return false };
        let changes: Vec<_> = changes.take_while(|change| change.revision <= self.unread).collect();
        // An expiry takes an instance offline, whichever status it had last.
        let any_status = Filter { statuses: Status::ALL.to_vec(), ..search.filter.clone() };
        let found = changes.iter().rev().filter_map(|change| {
            let is_offline = change.kind == ChangeKind::Expired && search.filter.statuses.contains(&Status::Offline);
            ListedChange::new(view, change, search.id.as_ref(), if is_offline { &any_status } else { &search.filter })
        });
        let missing = search.count_max - self.changes.len();
        self.changes.extend(found.take(missing));
        self.unread = start;
        start > end && self.changes.len() < search.count_max
    }
}

impl ListedChange {
    fn new(view: &View<'_>, change: &Change<'_>, id: Option<&InstanceId>, filter: &Filter) -> Option<Self> {
        if id.is_some_and(|id| id.as_str() != change.instance().id()) {
            return None;
        }
        let recent = RecentChange::new(change, view.by, filter)?;
        let shown = recent.after.as_ref().or(recent.before.as_ref())?;
        let principal = view.state.principal_of(change).filter(|_| view.by.is_operator());
        let earlier = recent.before.as_ref().filter(|_| recent.after.is_some());
        let earlier = earlier.map(|before| view.state.view_of_past(before));
        let reason = view.state.lift_reason_of(change).map(Box::from);
        let (shown, principal) = (view.state.view_of_past(shown), principal.cloned());
        Some(Self { view: shown, earlier, principal, reason, change: recent })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use rollcall_registry::{
        ClusterTime, Command, Condition, HistoryLimits, Options, Proposal, Registration, ServiceName, State,
        TenantId, Term, Viewer, Visibility,
    };

    use super::*;

    fn register(tenant: &str, id: &str, name: &str, visibility: Visibility) -> Command {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(name).unwrap());
        let registration = Registration { visibility, ..Registration::new(id, name, "http://a", 10_000) };
        Command::register(TenantId::parse(tenant).unwrap(), registration.pack(), Condition::None)
    }

    fn heartbeat(id: &str, status: Status) -> Command {
        let (tenant, id) = (TenantId::parse("red").unwrap(), InstanceId::parse(id).unwrap());
        Command::Heartbeat { tenant, id, lease: None, status: Some(status), metadata: None, by: None }
    }

    /// Applies each command 10 ms after the one before. The first is at 10 ms.
    fn state(changes_max: usize, commands: Vec<Command>) -> State {
        let history = HistoryLimits { changes_max, ..HistoryLimits::default() };
        let mut state = State::for_test(Options { history, ..Options::default() });
        for (n, command) in (1..).zip(commands) {
            let (stamp, wall) = (ClusterTime(10 * n), WallTime(10 * n));
            state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
        }
        state
    }

    fn commands() -> Vec<Command> {
        use Visibility::{Internal, Private};
        vec![
            register("red", "a", "web", Internal),
            register("blue", "a", "web", Internal),
            register("red", "b", "db", Private),
            heartbeat("a", Status::Error),
            register("red", "a", "web", Private),
            register("red", "b", "db", Internal),
            Command::deregister(
                TenantId::parse("red").unwrap(),
                InstanceId::parse("b").unwrap(),
                None,
                Condition::None,
            ),
        ]
    }

    fn view<'s>(state: &'s State, by: &'s Caller) -> View<'s> {
        View { state, by, cluster_time: ClusterTime(0) }
    }

    impl Reader for State {
        fn read<T>(&self, read: impl FnOnce(&Self) -> T) -> T {
            read(self)
        }
    }

    fn between(
        state: &State,
        by: &Caller,
        (since, up_to): (u64, u64),
        filter: &Filter,
        count_max: usize,
    ) -> Option<Vec<RecentChange>> {
        changes_between(state, by, (WallTime(since), Revision(up_to)), filter, count_max).now_or_never().unwrap()
    }

    /// The revision and type of a change, and the statuses that the caller may see.
    fn describe(change: &RecentChange) -> String {
        let status = |side: &Option<Arc<Instance>>| {
            side.as_ref().map_or("-".to_owned(), |instance| instance.status().to_string())
        };
        format!("{} {}: {} {}", change.revision, change.update_type(), status(&change.before), status(&change.after))
    }

    #[test]
    fn p10_changes_have_only_the_sides_that_the_caller_may_see() {
        let state = state(100, commands());
        let since = |viewer, since| {
            let by = Caller::for_test("red", viewer);
            let found = between(&state, &by, (since, 7), &Filter::default(), 9).unwrap();
            found.iter().map(describe).collect::<Vec<_>>()
        };
        let all = [
            "1 registered: - active",
            "3 registered: - active",
            "4 status_changed: active error",
            "5 updated: error active",
            "6 updated: active active",
            "7 deregistered: active -",
        ];
        assert_eq!(since(Viewer::All, 0), all);
        assert_eq!(since(Viewer::All, 40), all[3..]);
        assert_eq!(since(Viewer::All, 70), [""; 0]);
        let visible = [
            "1 registered: - active",
            "4 status_changed: active error",
            "5 left: error -",
            "6 updated: - active",
            "7 deregistered: active -",
        ];
        assert_eq!(since(Viewer::named("eve"), 0), visible);
    }

    #[test]
    fn changes_since_says_when_it_cannot_answer() {
        let (by, filter) =
            (Caller::for_test("red", Viewer::All), Filter { names: vec!["db".into()], ..Filter::default() });
        let whole = state(100, commands());
        let count = |state: &State, since, count_max| {
            let found = between(state, &by, (since, 7), &filter, count_max);
            found.map(|found| found.len())
        };
        assert_eq!((count(&whole, 0, 3), count(&whole, 0, 2)), (Some(3), None));
        assert_eq!(between(&whole, &by, (0, 6), &filter, 2).unwrap().len(), 2, "later changes do not count");
        let short = state(3, commands());
        assert_eq!([39, 40, 60].map(|since| count(&short, since, 9)), [None, Some(2), Some(1)]);
    }

    #[test]
    fn instance_changed_when_it_got_its_revision() {
        let changed_at = |state: &State, tenant: &str| {
            let by = Caller::for_test(tenant, Viewer::All);
            let view = view(state, &by);
            view.get(&InstanceId::parse("a").unwrap()).map(|found| view.changed_at(&found.instance).0)
        };
        for (changes_max, red) in [(100, 50), (1, 60)] {
            let state = state(changes_max, commands());
            assert_eq!(changed_at(&state, "red"), Some(red), "with {changes_max} changes");
            assert_eq!(changed_at(&state, "blue"), Some(20), "it has only registered");
        }
    }

    fn latest(state: &State, by: &Caller, mut search: ChangeSearch) -> LatestChanges {
        (search.filter.viewer, search.filter.statuses) = (by.viewer.clone(), Status::ALL.to_vec());
        let view = view(state, by);
        let mut latest = LatestChanges::new(&view, &search);
        while latest.read_earlier(&view, &search) {}
        latest
    }

    #[test]
    fn latest_changes_come_newest_first() {
        let mut commands = commands();
        // More than one batch.
        commands
            .extend((0..3_000).map(|n| heartbeat("a", if n % 2 == 0 { Status::Degraded } else { Status::Active })));
        let (state, by) = (state(10_000, commands), Caller::for_test("red", Viewer::All));
        let all = ChangeSearch {
            filter: Filter::default(),
            id: None,
            since: None,
            until: None,
            before: None,
            count_max: 9_999,
        };
        let revisions = |search| {
            let found = latest(&state, &by, search).changes;
            found.iter().map(|listed| listed.change.revision.0).collect::<Vec<_>>()
        };
        let newest_first: Vec<u64> = (3..=3_007).rev().chain([1]).collect();
        assert_eq!(revisions(all.clone()), newest_first);
        assert_eq!(revisions(ChangeSearch { count_max: 2_500, ..all.clone() }), newest_first[..2_500]);
        let of_b = ChangeSearch { id: Some(InstanceId::parse("b").unwrap()), ..all.clone() };
        assert_eq!(revisions(of_b.clone()), [7, 6, 3]);
        assert_eq!(revisions(ChangeSearch { before: Some(Revision(7)), ..of_b.clone() }), [6, 3]);
        assert_eq!(revisions(ChangeSearch { since: Some(WallTime(30)), ..of_b }), [7, 6]);
        assert_eq!(revisions(ChangeSearch { before: Some(Revision(0)), ..all }), [0_u64; 0]);
    }
}
