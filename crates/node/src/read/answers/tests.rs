//! Shared and prepared answers, and long polls, of a node with a real member.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use rollcall_registry::{
    ClusterTime, Command, Condition, FEATURE_LEVEL, Filter, HistoryLimits, InstanceId, Metadata, MetadataValue,
    Registration, ServiceName, Status, TenantId, Visibility,
};
use rollcall_replica::{
    Autopilot, ByteStream, Consistency, Options, PeerRoute, Replica, SentFlag, StartMode, Transport, TransportError,
};
use tempfile::TempDir;
use tokio::time::Instant;

use super::*;
use crate::access::{Identity, Load, RequiredReach};
use crate::caller::{RequestContext, RequestTrace};
use crate::error::Error;
use crate::node::NodeConfig;

/// Much more than a node needs for any step, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The founder has no peers.
struct NoPeers;

fn unreachable(address: &str) -> TransportError {
    TransportError::Unreachable { address: address.to_owned(), source: "there are no peers".into() }
}

impl Transport for NoPeers {
    async fn call(
        &self,
        address: &str,
        _: PeerRoute,
        _: Bytes,
        _: Duration,
        _: &SentFlag,
    ) -> Result<Bytes, TransportError> {
        Err(unreachable(address))
    }

    async fn is_gone(&self, _: &str) -> bool {
        true
    }

    async fn call_streaming(
        &self,
        address: &str,
        _: PeerRoute,
        _: ByteStream,
        _: Duration,
    ) -> Result<Bytes, TransportError> {
        Err(unreachable(address))
    }
}

/// Encodes the URLs of the instances.
async fn urls(found: Vec<InstanceView>, bytes_max: usize) -> Option<Bytes> {
    // Other callers arrive meanwhile.
    tokio::task::yield_now().await;
    let urls: Vec<_> = found.iter().map(|view| view.instance.registration().url).collect();
    Some(urls.join(" ").into()).filter(|text: &Bytes| text.len() <= bytes_max)
}

struct Member {
    node: Node,
    replica: Replica,
    by: Caller,
    _dir: TempDir,
}

impl Member {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = Options {
            data_dir: dir.path().join("member"),
            api_address: "a:7900".to_owned(),
            peer_address: "a:7901".to_owned(),
            start: StartMode::Bootstrap,
            learner: false,
            feature_level: FEATURE_LEVEL,
            name: None,
            join_token_required: false,
            autopilot: Autopilot::default(),
            heartbeat_interval_ms: 100,
            election_timeout_ms_min: 400,
            election_timeout_ms_max: 800,
            drain_ms: 0,
            snapshot_entries: 10_000,
            log_entries_kept: 1_000,
            history: HistoryLimits::default(),
            keys: &[],
            version: "test",
            trace: None,
        };
        let replica = Replica::start(options, NoPeers).await.unwrap();
        let config = NodeConfig { data_dir: dir.path().to_owned(), ..NodeConfig::default() };
        let node = Node::new(config).unwrap();
        node.start(replica.clone(), None);
        let context = RequestContext {
            tenant: None,
            reach: RequiredReach::Tenant,
            load: Load::Read,
            timeout: TIMEOUT,
            request: RequestTrace::new("test".to_owned()),
        };
        let by = node.accept(Identity::anonymous(), context).unwrap();
        node.wait_for(&by, Consistency { linearizable: true, ..Consistency::default() }).await.unwrap();
        Self { node, replica, by, _dir: dir }
    }

    async fn submit(&self, command: Command) -> Revision {
        self.replica.submit(command, Instant::now() + TIMEOUT).await.unwrap().revision
    }

    /// Registers an instance that all clients may see, or only its owner.
    async fn register(&self, id: &str, name: &str, url: &str, owner: Option<&str>) -> Revision {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(name).unwrap());
        let registration = Registration {
            visibility: if owner.is_some() { Visibility::Private } else { Visibility::Internal },
            owner: owner.map(Into::into),
            ..Registration::new(id, name, url, 600_000)
        };
        self.submit(Command::register(tenant(), registration.pack(), Condition::None)).await
    }

    /// A caller that sees the instances that a client with this name may see.
    fn named(&self, name: &str) -> Caller {
        Caller { viewer: Viewer::named(name), ..self.by.clone() }
    }

    async fn answer(&self, by: &Caller, name: &str) -> Answer {
        self.answer_to(by, named(name)).await
    }

    async fn answer_to(&self, by: &Caller, filter: Filter) -> Answer {
        let (search, key) = (by.search(filter), AnswerKey::new(&"urls"));
        self.node.answer(by, search, key, 1_000, |_| true, |found, _| urls(found, usize::MAX)).await.unwrap().unwrap()
    }

    /// The revisions of all changes of `web`, as a shared answer. None if there are more than five.
    async fn delta(&self, by: &Caller) -> Option<Bytes> {
        let make = |by: Caller| async move {
            let revision = self.node.read(&by, |view| view.revision());
            let changes = self.node.changes_since(&by, WallTime(0), revision, &named("web"), 5).await?;
            let revisions: Vec<_> = changes.iter().map(|change| change.revision.to_string()).collect();
            Some((revisions.join(" ").into(), revision))
        };
        let key = AnswerKey::new(&"delta").with_changes_since(WallTime(0));
        Some(self.node.answer_with(by, named("web"), key, make).await.unwrap()?.body)
    }

    async fn report(&self, id: &str, status: Status, load: &str) -> Revision {
        let (id, metadata) =
            (InstanceId::parse(id).unwrap(), Some(Metadata::new([("load", MetadataValue::Json(load))])));
        self.submit(Command::Heartbeat {
            tenant: tenant(),
            id,
            lease: None,
            status: Some(status),
            metadata,
            by: None,
        })
        .await
    }

    async fn remove(&self, id: &str) -> Revision {
        self.submit(Command::deregister(tenant(), InstanceId::parse(id).unwrap(), None, Condition::None)).await
    }

    async fn text(&self, by: &Caller, name: &str) -> String {
        String::from_utf8(self.answer(by, name).await.body.to_vec()).unwrap()
    }

    /// Keeps an answer to a question about a service until a time.
    fn keep(&self, by: &Caller, name: &str, until: ClusterTime) {
        let read_at = self.node.read(by, |view| (view.epoch(), view.revision()));
        let prepared = Prepared { answer: name.to_owned(), bytes: name.len(), read_at, until };
        self.node.keep_prepared(by, name.as_bytes(), by.search(named(name)), prepared);
    }

    fn has_prepared(&self, name: &str) -> bool {
        let prepared = self.node.prepared::<String>(name.as_bytes()).unwrap();
        assert!(prepared.as_ref().is_none_or(|answer| **answer == name), "{prepared:?}");
        prepared.is_some()
    }

    fn encoded(&self) -> u64 {
        self.node.counters().answers.encoded.get()
    }

    async fn wait(&self, by: &Caller, name: &str, after: Revision, timeout: Duration) -> Result<bool, Error> {
        self.node.wait_for_change(by, named(name), after, Instant::now() + timeout).await
    }
}

/// Polls a condition until it holds.
async fn until(holds: impl Fn() -> bool) {
    let poll = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.expect("the condition holds in time");
}

fn tenant() -> TenantId {
    TenantId::parse("default").unwrap()
}

fn named(name: &str) -> Filter {
    Filter { names: vec![name.into()], ..Filter::default() }
}

#[tokio::test]
async fn answer_is_encoded_again_only_after_a_match_changed() {
    let member = Member::start().await;
    let by = &member.by;
    for n in 0..3 {
        member.register(&format!("web-{n:03}"), "web", "http://a", None).await;
    }
    let answers = join_all((0..200).map(|_| member.answer(by, "web"))).await;
    let first = &answers[0];
    assert_eq!((member.encoded(), member.node.counters().answers.shared.get()), (1, 199));
    assert_eq!(first.body.len(), 3 * "http://a ".len() - 1);
    assert!(answers.iter().all(|answer| answer.body == first.body && answer.encoded_at == first.encoded_at));

    let revision = member.register("db", "db", "http://a", None).await;
    let later = member.answer(by, "web").await;
    assert_eq!((later.revision, later.encoded_at, member.encoded()), (revision, first.encoded_at, 1));

    let revision = member.register("web-000", "web", "http://b", None).await;
    let changed = member.answer(by, "web").await;
    assert_eq!((changed.revision, changed.encoded_at, member.encoded()), (revision, revision, 2));
    assert!(changed.body.starts_with(b"http://b http://a"));
}

#[tokio::test]
async fn too_large_answers_are_refused_without_another_encoding() {
    let member = Member::start().await;
    let by = &member.by;
    for id in ["a", "b", "c"] {
        member.register(id, "web", "http://a", None).await;
    }
    let answer = async |count_max, bytes_max: usize| {
        let (search, key) = (by.search(named("web")), AnswerKey::new(&("urls", bytes_max)));
        member.node.answer(by, search, key, count_max, |_| true, |found, _| urls(found, bytes_max)).await.unwrap()
    };
    for _ in 0..2 {
        assert!(answer(2, 99).await.is_none());
        assert!(answer(3, 8).await.is_none());
        assert!(answer(3, 99).await.is_some());
    }
    assert_eq!(member.encoded(), 2, "one for each format");
}

#[tokio::test]
async fn p10_shared_answers_show_no_hidden_instance() {
    let member = Member::start().await;
    let [ann, bob] = ["ann", "bob"].map(|name| member.named(name));
    member.register("a", "web", "http://a", None).await;
    for by in [&ann, &bob, &member.by] {
        assert_eq!(member.text(by, "web").await, "http://a");
    }
    assert_eq!(member.encoded(), 1, "all of them may see all instances");
    member.register("b", "web", "http://hidden", Some("ann")).await;
    for _ in 0..2 {
        assert_eq!(member.text(&bob, "web").await, "http://a");
        assert_eq!(member.text(&ann, "web").await, "http://a http://hidden");
        assert_eq!(member.text(&member.by, "web").await, "http://a http://hidden");
    }
    assert_eq!(member.encoded(), 4, "one more for all instances, and one for each name");
}

#[tokio::test]
async fn prepared_answer_is_kept_until_a_match_changes() {
    const ALWAYS: ClusterTime = ClusterTime(u64::MAX);
    let member = Member::start().await;
    assert!(!member.has_prepared("web"));
    member.keep(&member.by, "web", ALWAYS);
    member.register("db", "db", "http://a", None).await;
    assert!(member.has_prepared("web") && member.has_prepared("web"), "another service does not matter");
    assert!(member.node.prepared::<u32>(b"web").unwrap().is_none(), "it has another type");

    member.register("a", "web", "http://a", None).await;
    assert!(!member.has_prepared("web"));
    member.keep(&member.by, "web", ALWAYS);
    // An instance that leaves the service was a match.
    member.register("a", "db", "http://a", None).await;
    assert!(!member.has_prepared("web"));
    member.keep(&member.by, "db", ALWAYS);
    assert!(member.has_prepared("db"));
    let removal = Command::deregister(tenant(), InstanceId::parse("a").unwrap(), None, Condition::None);
    member.submit(removal).await;
    assert!(!member.has_prepared("db"));
}

#[tokio::test]
async fn prepared_answer_ends_in_time_and_is_not_compared_with_many_changes() {
    let member = Member::start().await;
    member.keep(&member.by, "web", ClusterTime(0));
    assert!(!member.has_prepared("web"), "cluster time has passed its end");
    let now = member.node.read(&member.by, |view| view.now());
    member.keep(&member.by, "web", now.plus_ms(600_000));
    assert!(member.has_prepared("web"));
    for n in 0..=prepared::CHANGES_READ_MAX {
        member.register(&format!("db-{n}"), "db", "http://a", None).await;
    }
    assert!(!member.has_prepared("web"), "a new search is cheaper");
}

#[tokio::test]
async fn p10_caller_with_a_name_leaves_no_prepared_answer() {
    let member = Member::start().await;
    member.keep(&member.named("ann"), "web", ClusterTime(u64::MAX));
    assert!(!member.has_prepared("web"));
}

#[tokio::test]
async fn change_wakes_all_waiting_clients_of_its_service() {
    let member = Member::start().await;
    let by = &member.by;
    let known = member.register("a", "web", "http://a", None).await;
    assert!(member.wait(by, "web", Revision(0), TIMEOUT).await.unwrap(), "the change is older than the wait");
    assert!(!member.wait(by, "web", known, Duration::from_millis(10)).await.unwrap(), "there is no change");

    let watch = &member.node.counters().watch;
    let callers: Vec<_> = (0..50).map(|n| member.named(&format!("client-{n}"))).collect();
    let has_ended = AtomicBool::new(false);
    let waiting = join_all(callers.iter().map(async |by| {
        let changed = member.wait(by, "web", known, TIMEOUT).await;
        has_ended.store(true, SeqCst);
        changed.unwrap()
    }));
    let changing = async {
        until(|| watch.watchers.get() >= 50 && watch.feeds.get() > 0).await;
        assert_eq!(watch.feeds.get(), 1, "they share one feed");
        member.register("b", "db", "http://a", None).await;
        // None of them may see this instance.
        member.register("c", "web", "http://a", Some("ann")).await;
        assert!(!member.wait(&callers[0], "web", known, Duration::from_millis(10)).await.unwrap());
        assert!(!has_ended.load(SeqCst));
        member.register("a", "web", "http://b", None).await;
    };
    let (changed, ()) = tokio::join!(waiting, changing);
    assert!(changed.into_iter().all(|changed| changed));
    assert_eq!((watch.watchers.get(), watch.feeds.get()), (0, 0));
}

#[tokio::test]
async fn wait_ends_with_the_node() {
    let member = Member::start().await;
    let known = member.register("a", "web", "http://a", None).await;
    assert!(member.wait(&member.by, "web", Revision(known.0 + 9), TIMEOUT).await.unwrap(), "as after a restore");
    let draining = async {
        until(|| member.node.counters().watch.feeds.get() > 0).await;
        member.node.drain();
    };
    let (ended, ()) = tokio::join!(member.wait(&member.by, "web", known, TIMEOUT), draining);
    assert!(matches!(ended, Err(Error::NotReady(_))), "{ended:?}");
}

#[tokio::test]
async fn callers_share_an_answer_if_their_own_filters_are_equal() {
    let member = Member::start().await;
    for id in ["a", "b"] {
        member.register(id, "web", &format!("http://{id}"), None).await;
    }
    for id in ["a", "b", "a", "b"] {
        let (search, key) = (member.by.search(named("web")), AnswerKey::new(&("urls", id)));
        let answer = member.node.answer(&member.by, search, key, 1, |one| one.id() == id, |found, _| urls(found, 99));
        assert_eq!(answer.await.unwrap().unwrap().body, format!("http://{id}"));
    }
    assert_eq!(member.encoded(), 2);
}

#[tokio::test]
async fn p10_shared_changes_show_a_hidden_instance_to_its_owner_alone() {
    let member = Member::start().await;
    let [ann, bob] = ["ann", "bob"].map(|name| member.named(name));
    let deltas = async || [member.delta(&ann).await.unwrap(), member.delta(&bob).await.unwrap()];
    member.register("a", "web", "http://a", None).await;
    assert_eq!(deltas().await, ["1", "1"]);
    assert_eq!(member.encoded(), 1);
    member.register("b", "web", "http://hidden", Some("ann")).await;
    assert_eq!(deltas().await, ["1 2", "1"]);
    member.remove("b").await;
    assert_eq!(deltas().await, ["1 2 3", "1"], "only the history has the hidden instance");
}

#[tokio::test]
async fn load_alone_outdates_no_answer_and_wakes_no_client() {
    let member = Member::start().await;
    let (by, watch) = (&member.by, &member.node.counters().watch);
    let known = member.register("a", "web", "http://a", None).await;
    member.answer(by, "web").await;
    member.keep(by, "web", ClusterTime(u64::MAX));
    let reporting = async {
        until(|| watch.feeds.get() > 0).await;
        for n in 0..=prepared::CHANGES_READ_MAX {
            let revision = member.report("a", Status::Active, &format!("0.{n:02}")).await;
            let answer = member.answer(by, "web").await;
            assert!(revision > known);
            assert_eq!((answer.encoded_at, answer.revision), (known, revision));
        }
        assert!(member.has_prepared("web"));
        assert!(!member.wait(by, "web", known, Duration::from_millis(10)).await.unwrap());
        assert_eq!(member.delta(by).await.unwrap(), "1");
        member.report("a", Status::Degraded, "0.9").await
    };
    let (has_changed, revision) = tokio::join!(member.wait(by, "web", known, TIMEOUT), reporting);
    assert_eq!((has_changed.unwrap(), watch.events.get()), (true, 1), "only the status reached the feed");
    assert_eq!(member.answer(by, "web").await.encoded_at, revision);
    assert!(!member.has_prepared("web"));
}

#[tokio::test]
async fn load_is_a_change_for_clients_that_select_by_it() {
    let member = Member::start().await;
    let (by, busy) = (&member.by, Filter { selector: "load=1".parse().unwrap(), ..Filter::default() });
    member.register("a", "web", "http://a", None).await;
    let known = member.report("a", Status::Active, "0").await;
    assert_eq!(member.answer_to(by, busy.clone()).await.body, "");
    let reporting = async {
        until(|| member.node.counters().watch.feeds.get() > 0).await;
        member.report("a", Status::Active, "1").await;
    };
    let waiting = member.node.wait_for_change(by, busy.clone(), known, Instant::now() + TIMEOUT);
    assert!(tokio::join!(waiting, reporting).0.unwrap());
    assert_eq!(member.answer_to(by, busy).await.body, "http://a");
}

#[tokio::test]
async fn names_are_encoded_again_only_after_one_changed() {
    let member = Member::start().await;
    let encode = |names: Arc<ServiceNames>| async move { Some(Bytes::from(names.services.len().to_string())) };
    for (id, name, count) in [("a", "web", 1), ("b", "web", 1), ("c", "db", 2)] {
        let revision = member.register(id, name, "http://a", None).await;
        let answer = member.node.names_answer(&member.by, AnswerKey::new(&"count"), encode).await.unwrap().unwrap();
        assert_eq!((answer.revision, member.encoded()), (revision, count));
        assert_eq!(answer.body, count.to_string());
    }
}

#[tokio::test]
async fn tally_follows_the_visible_matches() {
    let member = Member::start().await;
    let (bob, key) = (member.named("bob"), AnswerKey::new(&"statuses"));
    let tally = || {
        member
            .node
            .tally(&bob, named("web"), key, |instance| Some(Counted::new(instance.status().as_str(), &instance.id())))
    };
    member.register("a", "web", "http://a", None).await;
    let revision = member.register("b", "web", "http://a", None).await;
    assert_eq!(tally().await, ([("active", 2)].into(), revision));
    member.register("c", "web", "http://a", Some("ann")).await;
    member.report("a", Status::Error, "0").await;
    let revision = member.report("a", Status::Error, "1").await;
    assert_eq!(tally().await, ([("active", 1), ("error", 1)].into(), revision));
    member.register("b", "db", "http://a", None).await;
    let revision = member.remove("a").await;
    assert_eq!(tally().await, ([].into(), revision));
}
