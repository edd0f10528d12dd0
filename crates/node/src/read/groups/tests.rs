//! Groups of a registry without a node.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use rollcall_registry::{
    ClusterTime, Command, Condition, HistoryLimits, InstanceId, Options, Proposal, Registration, ServiceName, State,
    TenantId, Term, VersionRange, Viewer, Visibility,
};

use super::*;

/// An instance with its service, version, weight and status.
type Row = (&'static str, &'static str, &'static str, u32, Status);

const ROWS: [Row; 9] = [
    ("a1", "Accounts", "1.0", 1, Status::Active),
    ("a2", "Accounts", "1.0", 3, Status::Active),
    ("m1", "mailer", "2.0", 1, Status::Maintenance),
    ("m2", "mailer", "2.0", 1, Status::Active),
    ("p1", "payments", "2.5", 1, Status::Error),
    ("p2", "payments", "2.4", 5, Status::Active),
    ("p3", "payments", "2.4", 5, Status::Degraded),
    ("s1", "search", "9.1", 2, Status::Degraded),
    ("s2", "search", "9.2", 7, Status::Degraded),
];

fn apply(state: &mut State, commands: Vec<Command>) {
    let wall = WallTime(1_000 + 10 * state.revision().0);
    state.apply(Term(1), &Proposal { stamp: ClusterTime(0), wall, commands, once: Vec::new() });
}

fn tenant() -> TenantId {
    TenantId::parse("default").unwrap()
}

fn id(id: &str) -> InstanceId {
    InstanceId::parse(id).unwrap()
}

fn register(id: &str, (_, name, version, weight, _): Row) -> Command {
    let registration = Registration {
        version: Some(version.into()),
        weight,
        visibility: if name == "search" { Visibility::Private } else { Visibility::Internal },
        ..Registration::new(self::id(id), ServiceName::parse(name).unwrap(), "http://a", 10_000)
    };
    Command::register(tenant(), registration.pack(), Condition::None)
}

fn report(id: &str, status: Status) -> Command {
    let (tenant, id, status) = (tenant(), self::id(id), Some(status));
    Command::Heartbeat { tenant, id, lease: None, status, metadata: None, by: None }
}

fn state() -> State {
    let mut state = State::for_test(Options::default());
    for row in ROWS {
        apply(&mut state, vec![register(row.0, row)]);
        apply(&mut state, vec![report(row.0, row.4)]);
    }
    state
}

fn deregister(id: &str) -> Command {
    Command::deregister(tenant(), self::id(id), None, Condition::None)
}

/// A registry that may change between two reads, and what a node keeps of it.
struct World {
    state: RefCell<State>,
    cached: GroupCache,
    by: Caller,
    /// The number of the next random change. None while the registry stands still.
    next_change: Cell<Option<u64>>,
    /// How often the node has read the registry.
    reads: Cell<usize>,
}

impl Reader for World {
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.reads.set(self.reads.get() + 1);
        if let Some(n) = self.next_change.get() {
            self.next_change.set(Some(n + 1));
            // Some steps change several instances, and others none.
            let random = |n: u64| n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 33;
            let changes = (0..random(n) % 4).map(|k| random(100 * n + k));
            changes.for_each(|random| self.change(random));
        }
        read(&self.state.borrow())
    }
}

impl World {
    fn new(state: State, viewer: Viewer) -> Self {
        let by = Caller::for_test("default", viewer);
        let (cached, next_change, reads) = (GroupCache::default(), Cell::new(None), Cell::new(0));
        Self { state: RefCell::new(state), cached, by, next_change, reads }
    }

    fn apply(&self, command: Command) {
        apply(&mut self.state.borrow_mut(), vec![command]);
    }

    fn change(&self, random: u64) {
        let (id, row) = (format!("{}{}", ["a", "m", "z"][random as usize % 3], random / 3 % 40), random / 120);
        self.apply(match random % 7 {
            0 | 1 => deregister(&id),
            2 => report(&id, Status::ALL[row as usize % Status::ALL.len()]),
            _ => register(&id, ROWS[row as usize % ROWS.len()]),
        });
    }

    async fn find_in(
        &self,
        cached: &GroupCache,
        search: &GroupSearch,
        at: Option<Revision>,
    ) -> Result<GroupPage, Forgotten> {
        find(self, cached, all_instances(&self.by, search), search, at).await
    }

    async fn groups(&self, search: &GroupSearch) -> GroupPage {
        self.find_in(&self.cached, search, None).await.unwrap()
    }
}

fn search(sort: GroupSort) -> GroupSearch {
    GroupSearch { filter: Filter::default(), prefix: "".into(), sort, after: None, limit: 100 }
}

fn names(page: &GroupPage) -> Vec<&str> {
    page.groups.iter().map(|group| &*group.name).collect()
}

#[tokio::test]
async fn groups_are_sorted_and_selected() {
    let world = World::new(state(), Viewer::All);
    for (sort, expected) in [
        (GroupSort::Worst, ["payments", "search", "mailer", "Accounts"]),
        (GroupSort::Name, ["Accounts", "mailer", "payments", "search"]),
        (GroupSort::Size, ["payments", "Accounts", "mailer", "search"]),
        (GroupSort::Changed, ["search", "payments", "mailer", "Accounts"]),
    ] {
        let (mut search, mut found) = (GroupSearch { limit: 1, ..search(sort) }, Vec::new());
        loop {
            let page = world.groups(&search).await;
            assert_eq!((page.total, page.groups.len()), (4, 1), "{sort:?}");
            found.extend(page.groups.into_iter().map(|group| group.name));
            search.after = page.next;
            if search.after.is_none() {
                break;
            }
        }
        assert_eq!(found.iter().map(|name| &**name).collect::<Vec<_>>(), expected, "{sort:?}");
    }
    let named = GroupSearch { prefix: "aCC".into(), ..search(GroupSort::Name) };
    assert_eq!(names(&world.groups(&named).await), ["Accounts"]);
    let filter = Filter { statuses: vec![Status::Error, Status::Maintenance], ..Filter::default() };
    let selected = world.groups(&GroupSearch { filter, ..search(GroupSort::Name) }).await;
    assert_eq!(names(&selected), ["mailer", "payments"]);
    assert_eq!((selected.groups[1].instances, selected.total), (3, 2), "all its instances count");
    let by_status = |counts: StatusCounts| Status::ALL.iter().map(|status| counts.get(*status)).collect::<Vec<_>>();
    assert_eq!(by_status(selected.instances), [4, 3, 1, 1, 0], "whatever statuses the search names");
    assert_eq!(by_status(selected.services), [3, 2, 1, 1, 0]);
    let filter = Filter { suspect: Some(true), ..Filter::default() };
    assert_eq!(world.groups(&GroupSearch { filter, ..search(GroupSort::Name) }).await.total, 0);
}

#[tokio::test]
async fn share_of_new_work_follows_the_choice_of_clients() {
    let page = World::new(state(), Viewer::All).groups(&search(GroupSort::Name)).await;
    let shares = |group: &Group| {
        let shares = group.versions.iter().map(|share| (share.value.clone().unwrap(), share.instances, share.weight));
        shares.map(|(version, instances, weight)| format!("{version}: {instances}, {weight}")).collect::<Vec<_>>()
    };
    let expected = [&["1.0: 2, 4"][..], &["2.0: 2, 1"], &["2.4: 2, 5", "2.5: 1, 0"], &["9.1: 1, 2", "9.2: 1, 7"]];
    assert_eq!(page.groups.iter().map(shares).collect::<Vec<_>>(), expected);
    let zones = &page.groups[0].zones;
    assert_eq!((zones.len(), &zones[0].value, zones[0].instances), (1, &None, 2));
}

#[tokio::test]
async fn p10_hidden_instances_count_nowhere() {
    let page = World::new(state(), Viewer::named("eve")).groups(&search(GroupSort::Name)).await;
    assert_eq!(names(&page), ["Accounts", "mailer", "payments"]);
    assert_eq!((page.total, page.instances.get(Status::Degraded)), (3, 1));
}

#[tokio::test]
async fn removal_is_a_change_of_the_service() {
    let world = World::new(state(), Viewer::All);
    let before = world.groups(&search(GroupSort::Name)).await;
    // The second instance was registered at revision 2, because a heartbeat with the same status changes nothing.
    assert_eq!((before.groups[0].changed, before.groups[0].changed_at), (Revision(2), WallTime(1_010)));
    world.apply(deregister("a1"));
    let (revision, counted_again) = (world.state.borrow().revision(), GroupCache::default());
    for cached in [&world.cached, &counted_again] {
        let page = world.find_in(cached, &search(GroupSort::Changed), None).await.unwrap();
        assert_eq!((names(&page)[0], page.groups[0].changed), ("Accounts", revision));
        assert_eq!(page.groups[0].changed_at, WallTime(1_000 + 10 * (revision.0 - 1)));
    }
}

#[tokio::test]
async fn second_request_does_not_count_again() {
    let world = World::new(state(), Viewer::All);
    let first = world.groups(&search(GroupSort::Name)).await;
    let reads = world.reads.take();
    assert_eq!(world.groups(&search(GroupSort::Name)).await.groups, first.groups);
    assert!(world.reads.get() < reads, "{:?} after {reads}", world.reads);
}

#[test]
fn clients_that_see_the_same_share_their_counts() {
    let world = World::new(state(), Viewer::All);
    let question = |viewer| {
        let by = Caller::for_test("default", viewer);
        world.cached.open(&share(&world, &world.cached, all_instances(&by, &search(GroupSort::Name))))
    };
    let of_eve = question(Viewer::named("eve"));
    assert!(Arc::ptr_eq(&of_eve, &question(Viewer::named("bob"))));
    assert!(!Arc::ptr_eq(&of_eve, &question(Viewer::All)), "operators see hidden instances too");
}

#[tokio::test]
async fn client_sees_that_its_last_hidden_instance_has_left() {
    let world = World::new(state(), Viewer::named("eve"));
    let registration = Registration {
        owner: Some("eve".into()),
        visibility: Visibility::Private,
        ..Registration::new(id("own"), ServiceName::parse("zoo").unwrap(), "http://a", 10_000)
    };
    world.apply(Command::register(tenant(), registration.pack(), Condition::None));
    let mut search = GroupSearch { limit: 3, ..search(GroupSort::Name) };
    let first = world.groups(&search).await;
    world.apply(deregister("own"));
    let question = share(&world, &world.cached, all_instances(&world.by, &search));
    let minutes = world.cached.open(&question).minutes(&world).await.0.up_to(WallTime(0));
    assert_eq!(minutes[0].changes, 12, "10 of the other services, and 2 of its own");
    search.after = first.next;
    let second = world.find_in(&world.cached, &search, Some(first.revision)).await.unwrap();
    assert_eq!((names(&second), second.revision), (vec!["zoo"], first.revision));
}

#[tokio::test]
async fn changes_are_counted_by_minute() {
    let world = World::new(state(), Viewer::All);
    let all = all_instances(&world.by, &search(GroupSort::Name));
    let cached = world.cached.open(&all);
    let count = async |cached: &Arc<cached::CachedServices>| {
        let minutes = cached.minutes(&world).await.0.up_to(WallTime(150_000));
        minutes.iter().map(|minute| (minute.start.0, minute.changes, minute.problems)).collect::<Vec<_>>()
    };
    // Of the rows, four then report a problem, and one maintenance.
    let changes = world.state.borrow().revision().0;
    assert_eq!(count(&cached).await, [(0, changes, 4), (60_000, 0, 0), (120_000, 0, 0)]);
    let at = |wall, command| {
        let proposal =
            Proposal { stamp: ClusterTime(0), wall: WallTime(wall), commands: vec![command], once: Vec::new() };
        world.state.borrow_mut().apply(Term(1), &proposal);
    };
    at(130_000, report("a1", Status::Error));
    at(131_000, report("a1", Status::Active));
    let expected = [(0, changes, 4), (60_000, 0, 0), (120_000, 2, 1)];
    let again = GroupCache::default().open(&all);
    assert_eq!((count(&cached).await, count(&again).await), (expected.to_vec(), expected.to_vec()));
}

/// Counts that were updated by many changes must equal new ones.
#[tokio::test]
async fn kept_counts_follow_all_changes() {
    let of_version = Filter { versions: vec![VersionRange::parse("2.4").unwrap()], ..Filter::default() };
    for viewer in [Viewer::All, Viewer::named("eve")] {
        let world = World::new(state(), viewer);
        for round in 0..60 {
            let filter = if round % 3 == 0 { of_version.clone() } else { Filter::default() };
            let search = GroupSearch { filter, ..search(GroupSort::Size) };
            let new = GroupCache::default();
            for cached in [&world.cached, &new] {
                // The registry changes while the node counts.
                world.next_change.set(Some(1_000 * round));
                world.find_in(cached, &search, None).await.unwrap();
            }
            world.next_change.set(None);
            let counted = world.find_in(&GroupCache::default(), &search, None).await.unwrap();
            for cached in [&world.cached, &new] {
                let page = world.find_in(cached, &search, None).await.unwrap();
                assert_eq!((page.revision, page.total), (counted.revision, counted.total), "round {round}");
                assert_eq!(counts(&page), counts(&counted), "round {round}");
            }
        }
    }
}

/// The groups without their last changes. An instance that has left the filter is a change only for those who counted
/// it before.
fn counts(page: &GroupPage) -> Vec<Group> {
    let groups = page.groups.iter().cloned();
    groups.map(|group| Group { changed: Revision(0), changed_at: WallTime(0), ..group }).collect()
}

#[tokio::test]
async fn later_pages_show_the_revision_of_the_first() {
    let world = World::new(state(), Viewer::All);
    let mut search = GroupSearch { limit: 2, ..search(GroupSort::Name) };
    let first = world.groups(&search).await;
    for command in [deregister("p1"), report("s1", Status::Error), register("b1", ROWS[0])] {
        world.apply(command);
    }
    world.groups(&search).await;
    search.after = first.next;
    // Another node has cached nothing, and reads the history.
    for cached in [&world.cached, &GroupCache::default()] {
        let page = world.find_in(cached, &search, Some(first.revision)).await.unwrap();
        assert_eq!((names(&page), page.revision), (vec!["payments", "search"], first.revision));
        assert_eq!((page.groups[0].instances, page.groups[1].statuses.get(Status::Error)), (3, 0));
        assert!(page.next.is_none());
    }
}

#[tokio::test]
async fn forgotten_revision_has_no_groups() {
    let history = HistoryLimits { changes_max: 1, ..HistoryLimits::default() };
    let world = World::new(State::for_test(Options { history, ..Options::default() }), Viewer::All);
    world.apply(register("a", ROWS[0]));
    world.apply(register("b", ROWS[2]));
    let mut search = GroupSearch { limit: 1, ..search(GroupSort::Name) };
    let first = world.groups(&search).await;
    search.after = first.next;
    assert!(world.find_in(&world.cached, &search, Some(first.revision)).await.is_ok());
    world.apply(deregister("a"));
    world.apply(deregister("b"));
    assert_eq!(
        world.find_in(&world.cached, &search, Some(first.revision)).await.unwrap_err(),
        Forgotten(first.revision)
    );
}
