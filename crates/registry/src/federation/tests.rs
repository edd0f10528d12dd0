//! Queries that include copies: which instance they show for an id, and pages while this cluster's instances change.

use super::*;
use crate::{
    Command, Condition, FederatedPage, Filter, Options, Outcome, PickStrategy, Proposal, Query, Ranking,
    Registration, ServiceName, Sort, State, Term, Viewer,
};

/// An offline instance stays registered for the whole test.
const REAP_AFTER_MS: u32 = 1 << 30;

/// A receiving cluster. Each peer has a higher priority than the one before.
struct Cluster {
    state: State,
    now: ClusterTime,
    told_at: u64,
}

fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}

fn key(peer: &str) -> ClusterKey {
    ClusterKey([peer.as_bytes()[0]; 32])
}

fn registration(id: &str, ttl_ms: u32) -> PackedRegistration {
    let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
    let registration = Registration::new(id, name, "http://a", ttl_ms);
    Registration { visibility: Visibility::Public, reap_after_ms: REAP_AFTER_MS, ..registration }.pack()
}

fn told(id: &str, status: Status) -> ReceivedInstance {
    ReceivedInstance {
        registration: registration(id, 1_000),
        status,
        revision: Revision(1),
        registered_at: WallTime(1),
    }
}

impl Cluster {
    fn new(peers: &[&str]) -> Self {
        let mut cluster = Self { state: State::for_test(Options::default()), now: ClusterTime(1), told_at: 0 };
        for (priority, peer) in (0..).zip(peers) {
            let terms = PeerTerms {
                name: PeerName::parse(peer).unwrap(),
                key: key(peer),
                urls: ["http://peer:1".into()].into(),
                ca: None,
                direction: Direction::Receive,
                tenants: [TenantPair { local: tenant(), remote: tenant() }].into(),
                offered: Offered::Public,
                selector: Selector::default(),
                trust: Trust::try_from(700).unwrap(),
                priority,
            };
            cluster.apply(Command::Federation(FederationCommand::Add(Box::new(terms))));
        }
        cluster
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let (stamp, wall) = (self.now, WallTime(self.now.0));
        let proposal = Proposal { stamp, wall, commands: vec![command], once: Vec::new() };
        self.state.apply(Term(1), &proposal).remove(0)
    }

    /// A peer sends a resync with these instances.
    fn send(&mut self, peer: &str, all: impl IntoIterator<Item = ReceivedInstance>) {
        self.told_at += 1;
        let at = Revision(self.told_at);
        let mut messages = vec![ForeignMessage::Begin { at }];
        for (number, told) in (0..).zip(all) {
            messages.push(ForeignMessage::Entry { at, number, tenant: tenant(), told: Ok(told) });
        }
        messages.push(ForeignMessage::End { at, count: messages.len() as u64 - 1 });
        let batch = ForeignBatch {
            peer: PeerName::parse(peer).unwrap(),
            key: key(peer),
            stream: StreamId { epoch: Epoch(1), since: ClusterTime(1) },
            told_at: WallTime(self.told_at),
            ttl_ms: 3_600_000,
            messages,
        };
        let Outcome::Federation(outcome) = self.apply(Command::Federation(FederationCommand::Receive(batch))) else {
            panic!("the batch is refused");
        };
        let FederationOutcome::Received { results, .. } = *outcome else { panic!("{outcome:?}") };
        assert!(results.iter().all(|result| *result == MessageResult::Applied), "{results:?}");
        self.state.assert_consistent();
    }

    fn register(&mut self, id: &str, ttl_ms: u32) {
        let (registration, condition) = (registration(id, ttl_ms), Condition::None);
        self.apply(Command::register(tenant(), registration, condition));
    }

    fn deregister(&mut self, id: &str) {
        let (id, condition) = (InstanceId::parse(id).unwrap(), Condition::None);
        self.apply(Command::deregister(tenant(), id, None, condition));
    }

    /// The shown ids with their origins. Count and lookup by id must agree with the query.
    fn shown(&self) -> Vec<(String, String)> {
        let found = self.state.query_federated(&query(100), None).unwrap();
        let shown = names(&found);
        assert_eq!(shown.len() as u64, found.page.total + found.foreign);
        for (id, whose) in &shown {
            let (_, origin) =
                self.state.get_federated(&tenant(), &InstanceId::from_checked(id), &Viewer::All).unwrap();
            assert_eq!(origin.map_or("own".to_owned(), |origin| origin.peer.as_str().to_owned()), *whose);
        }
        shown
    }
}

fn query(limit: usize) -> Query {
    let (tenant, filter, ranking) = (tenant(), Filter::default(), Ranking::default());
    Query { tenant, filter, sort: Sort::Id, ranking, after: None, limit }
}

fn names(found: &FederatedPage) -> Vec<(String, String)> {
    let both = found.page.found.iter().zip(&found.origins);
    let name = |origin: &Option<crate::ForeignOrigin>| {
        origin.as_ref().map_or("own".to_owned(), |origin| origin.peer.as_str().to_owned())
    };
    both.map(|(view, origin)| (view.instance.id().to_owned(), name(origin))).collect()
}

fn pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<(String, String)> {
    pairs.into_iter().map(|(id, whose)| (id.to_owned(), whose.to_owned())).collect()
}

#[test]
fn federated_query_prefers_live_peer() {
    let mut cluster = Cluster::new(&["near", "far"]);
    let i = |status| [told("i", status)];
    cluster.send("near", i(Status::Active));
    cluster.send("far", i(Status::Active));
    assert_eq!(cluster.shown(), pairs([("i", "far")]));
    cluster.send("far", i(Status::Offline));
    assert_eq!(cluster.shown(), pairs([("i", "near")]), "the instance has moved");
    cluster.send("far", i(Status::Active));
    cluster.now.0 += STALE_AFTER_MS + 1;
    let picked = cluster.state.select(&query(1), Some(cluster.now)).pick(&query(1), PickStrategy::Best).unwrap();
    assert_eq!(picked.1.unwrap().peer.as_str(), "far", "both peers are stale");
    cluster.send("near", i(Status::Active));
    assert_eq!(cluster.shown(), pairs([("i", "near")]));
    let (picked, origin) =
        cluster.state.select(&query(1), Some(cluster.now)).pick(&query(1), PickStrategy::Best).unwrap();
    assert_eq!((picked.candidates, origin.unwrap().peer.as_str()), (1, "near"));
    cluster.send("far", i(Status::Active));
    assert_eq!(cluster.shown(), pairs([("i", "far")]), "the instance is back");
}

#[test]
fn federated_get_prefers_live_remote_over_expired_local() {
    // A large result takes another path.
    for others in [0, 40] {
        let mut cluster = Cluster::new(&["far"]);
        let ids: Vec<_> = (0..others).map(|n| format!("j{n:02}")).chain(["i".to_owned()]).collect();
        let all = |status| ids.iter().map(move |id| told(id, status));
        let whose =
            |shown: Vec<(String, String)>| shown.into_iter().find(|(id, _)| id == "i").map(|(_, whose)| whose);
        cluster.send("far", all(Status::Active));
        cluster.register("i", 1_000);
        assert_eq!(whose(cluster.shown()).as_deref(), Some("own"));
        cluster.now.0 += 2_000;
        let up_to = cluster.now;
        cluster.apply(Command::Expire { term: Term(1), up_to, limit: 10 });
        assert_eq!(whose(cluster.shown()).as_deref(), Some("far"));
        // If offline instances match too, each id still comes once.
        let filter = Filter { statuses: Status::ALL.to_vec(), ..Filter::default() };
        let found = cluster.state.query_federated(&Query { filter, ..query(100) }, None).unwrap();
        assert_eq!((found.page.total, found.foreign), (1, others));
        assert_eq!(whose(names(&found)).as_deref(), Some("own"));
        cluster.send("far", all(Status::Offline));
        assert_eq!(whose(cluster.shown()), None);
        let own = cluster.state.get_federated(&tenant(), &InstanceId::from_checked("i"), &Viewer::All).unwrap();
        assert!(own.1.is_none(), "the own instance is shown if both are offline");
    }
}

#[test]
fn federated_pages_show_each_id_once() {
    for others in [3, 40] {
        let mut cluster = Cluster::new(&["far"]);
        let ids: Vec<_> = (0..others).map(|n| format!("i{n:02}")).collect();
        cluster.send("far", ids.iter().map(|id| told(id, Status::Active)));
        cluster.register("i01", 1 << 30);
        cluster.register("own", 1 << 30);
        let (shown, revision) = (cluster.shown(), cluster.state.revision());
        let mut query = query(1);
        let first = cluster.state.query_federated(&query, None).unwrap();
        let mut turned = names(&first);
        query.after = first.page.next;
        // Later pages must show the registry at the old revision.
        cluster.register("i02", 1 << 30);
        cluster.deregister("i01");
        cluster.deregister("own");
        cluster.register("own", 1 << 30);
        while query.after.is_some() {
            let found = cluster.state.query_federated(&query, Some(revision)).unwrap();
            assert_eq!((found.page.total, found.foreign), (2, others - 1));
            turned.extend(names(&found));
            query.after = found.page.next;
        }
        assert_eq!(turned, shown);
    }
}
