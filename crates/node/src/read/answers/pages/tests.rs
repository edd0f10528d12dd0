//! Shared pages of a state whose clock the test sets.

use rollcall_registry::{
    Command, Condition, InstanceId, LeaseSet, Options, Proposal, Registration, ServiceName, Term, Viewer, WallTime,
};

use super::*;

const FORMAT: &str = "test";

struct Registry {
    state: State,
    now: ClusterTime,
    pages: RecentPages,
    /// How many pages were written.
    written: u8,
    encode: fn(Vec<u8>) -> Vec<u8>,
}

fn tenant(name: &str) -> TenantId {
    TenantId::parse(name).unwrap()
}

fn search(name: &str) -> Search {
    Search::new(tenant("default"), Filter { names: vec![name.into()], ..Filter::default() }).page(None, 10)
}

impl Registry {
    /// Has two instances of `web` with the leases 1 and 2, and one of `db` with the lease 3.
    fn new(bytes_max: usize) -> Self {
        let (state, pages) = (State::for_test(Options::default()), RecentPages::new(bytes_max));
        let mut registry = Self { state, now: ClusterTime(100), pages, written: 0, encode: |text| text };
        for (id, name) in [("a", "web"), ("b", "web"), ("c", "db")] {
            registry.register(id, name);
        }
        registry
    }

    fn apply(&mut self, command: Command) {
        let proposal = Proposal { stamp: self.now, wall: WallTime(0), commands: vec![command], once: Vec::new() };
        self.state.apply(Term(1), &proposal);
    }

    fn register(&mut self, id: &str, name: &str) {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(name).unwrap());
        let registration = Registration::new(id, name, "http://a", 10_000).pack();
        self.apply(Command::register(tenant("default"), registration, Condition::None));
    }

    fn renew(&mut self, lease: u64) {
        self.apply(Command::Renew {
            tenant: tenant("default"),
            leases: LeaseSet::new(vec![LeaseId(lease)]),
            by: None,
        });
    }

    fn pass(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
    }

    fn shared(&self, format: &str, search: &Search) -> Option<SharedPage> {
        self.pages.get(format, search, |kept| kept.is_current(&self.state, self.now).then_some(self.now))
    }

    fn has(&self, search: &Search) -> bool {
        self.shared(FORMAT, search).is_some()
    }

    /// Searches, and offers a text that differs from all earlier ones.
    fn write(&mut self, search: &Search, bytes: usize) -> Bytes {
        self.written += 1;
        let (page, moment) = (self.state.query(&search.query), Moment::new(&self.state, self.now));
        self.pages.offer(FORMAT, search.clone(), &page, moment, vec![self.written; bytes], self.encode)
    }

    /// Two clients ask at once. Returns the body of the second.
    fn write_twice(&mut self, search: &Search) -> Bytes {
        self.write(search, TEXT_BYTES_MIN);
        self.write(search, TEXT_BYTES_MIN)
    }
}

#[test]
fn page_is_shared_only_if_it_is_long_and_asked_for_twice_at_once() {
    let (mut registry, web) = (Registry::new(PAGES_BYTES_MAX), search("web"));
    for _ in 0..3 {
        assert!(registry.write(&web, TEXT_BYTES_MIN - 1).is_unique() && !registry.has(&web));
    }
    for _ in 0..3 {
        registry.pass(AGE_MS_MAX);
        assert!(registry.write(&web, TEXT_BYTES_MIN).is_unique() && !registry.has(&web));
    }
    let body = registry.write(&web, TEXT_BYTES_MIN);
    let shared = registry.shared(FORMAT, &web).expect("the question was repeated");
    assert_eq!((shared.body, shared.revision), (body, Revision(3)));
}

#[test]
fn long_page_is_shared_although_its_encoded_body_is_short() {
    let (mut registry, web) = (Registry { encode: |text| text[..3].to_vec(), ..Registry::new(3) }, search("web"));
    assert_eq!(registry.write_twice(&web)[..], [2; 3]);
    assert_eq!(registry.shared(FORMAT, &web).expect("only the body takes room").body[..], [2; 3]);
}

#[test]
fn page_ends_with_its_age_and_the_next_one_is_shared_at_once() {
    let (mut registry, web) = (Registry::new(PAGES_BYTES_MAX), search("web"));
    registry.write_twice(&web);
    registry.pass(AGE_MS_MAX - 1);
    assert!(registry.has(&web));
    registry.pass(1);
    assert!(!registry.has(&web));
    registry.write(&web, TEXT_BYTES_MIN);
    assert!(registry.has(&web));
    registry.now.0 -= 1;
    assert!(!registry.has(&web), "the clock stepped back");
}

#[test]
fn p8_page_ends_with_each_write_that_it_would_show() {
    let (mut registry, web) = (Registry::new(PAGES_BYTES_MAX), search("web"));
    registry.write_twice(&web);
    registry.pass(1);
    registry.renew(3);
    assert!(registry.has(&web), "the page does not show this lease");
    registry.renew(2);
    assert!(!registry.has(&web), "it shows the last heartbeat of this one");

    registry.write_twice(&web);
    assert!(registry.has(&web));
    registry.register("d", "db");
    assert!(!registry.has(&web), "it shows the revision");

    registry.write_twice(&web);
    assert!(registry.has(&web));
    registry.state.begin_epoch(Epoch(1));
    assert!(!registry.has(&web), "the revision is of another epoch");
}

#[test]
fn p10_page_is_only_for_the_same_question() {
    let (mut registry, web) = (Registry::new(PAGES_BYTES_MAX), search("web"));
    // With these, each slot has many other questions.
    let names = (0..20 * SLOTS).map(|n| format!("other-{n}"));
    let changed = |change: &dyn Fn(&mut Query)| {
        let mut other = web.clone();
        change(&mut other.query);
        other
    };
    registry.write_twice(&web);
    for (n, name) in names.enumerate() {
        assert!(!registry.has(&changed(&|query| query.tenant = tenant(&name))));
        assert!(!registry.has(&changed(&|query| query.filter.viewer = Viewer::named(&name))));
        assert!(!registry.has(&changed(&|query| query.limit += n + 1)));
        assert!(!registry.has(&search(&name)));
        assert!(registry.shared(&name, &web).is_none());
    }
    assert!(!registry.has(&web.clone().sorted(Sort::Lease)));
    assert!(registry.has(&web));
}

#[test]
fn ranks_later_pages_and_other_clusters_are_not_shared() {
    let (mut registry, web) = (Registry::new(PAGES_BYTES_MAX), search("web").page(None, 1));
    let next = registry.state.query(&web.query).next;
    assert!(next.is_some());
    for other in [web.clone().sorted(Sort::Rank), web.clone().federated(true), web.clone().page(next, 1)] {
        registry.pass(AGE_MS_MAX);
        assert!(registry.write_twice(&other).is_unique());
        assert!(!registry.has(&other) && !registry.has(&web), "{other:?}");
        registry.write_twice(&web);
        assert!(!registry.has(&other) && registry.has(&web), "{other:?}");
    }
}

#[test]
fn p11_pages_are_bounded_until_clients_have_read_them() {
    let (mut registry, web, db) = (Registry::new(TEXT_BYTES_MIN), search("web"), search("db"));
    let being_read = registry.write_twice(&web);
    registry.pass(AGE_MS_MAX);
    assert!(registry.write_twice(&db).is_unique(), "the protocol counts this body itself");
    assert!(!registry.has(&db));
    drop(being_read);
    registry.write_twice(&web);
    assert!(registry.has(&web));
    registry.pass(AGE_MS_MAX);
    registry.write_twice(&db);
    assert!(registry.has(&db), "a page that is out of date makes room");
}
