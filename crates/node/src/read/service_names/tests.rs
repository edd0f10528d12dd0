use bytes::Bytes;
use rollcall_registry::{
    ClusterTime, Command, Condition, HistoryLimits, InstanceId, Options, Proposal, Registration, ServiceName, State,
    Term, Visibility, WallTime,
};
use rollcall_replica::{Autopilot, ByteStream, PeerRoute, Replica, SentFlag, StartMode, Transport, TransportError};
use tempfile::TempDir;

use super::*;
use crate::node::NodeConfig;
use crate::read::watch::WatcherLimits;

/// Much more than a node needs for any step, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

const NO_LIMITS: WatcherLimits = WatcherLimits { node_max: usize::MAX, tenant_max: usize::MAX };

fn register(id: &str, name: &str, url: &str, tags: &[&str]) -> Registration {
    let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(name).unwrap());
    let tags = tags.iter().map(|tag| Box::from(*tag)).collect();
    Registration { tags, ..Registration::new(id, name, url, 600_000) }
}

fn command(registration: &Registration) -> Command {
    Command::register(TenantId::parse("default").unwrap(), registration.pack(), Condition::None)
}

fn heartbeat(id: &str, status: Status) -> Command {
    let (tenant, id) = (TenantId::parse("default").unwrap(), InstanceId::parse(id).unwrap());
    Command::Heartbeat { tenant, id, lease: None, status: Some(status), metadata: None, by: None }
}

/// The naive rule.
fn names_of(state: &State, by: &Caller) -> BTreeMap<Box<str>, BTreeSet<Box<str>>> {
    let mut names: BTreeMap<Box<str>, BTreeSet<Box<str>>> = BTreeMap::new();
    let visible = state.instances_after(None).filter(|one| one.tenant == by.tenant && by.viewer.sees(one));
    for instance in visible.filter(|one| has_host(one)) {
        let registration = instance.registration();
        names.entry(registration.name.into()).or_default().extend(registration.tags.map(Box::<str>::from));
    }
    names
}

const TAGS: [&[&str]; 4] = [&[], &["x"], &["y", "x"], &["z"]];

/// Draws numbers below a bound, always the same ones.
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(0x1405_7B7E_F767_814F);
        (self.0 >> 33) % bound
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }

    /// A command that makes at most one change.
    fn command(&mut self, now: ClusterTime) -> Command {
        let tenant = TenantId::parse(self.pick(&["default", "default", "other"])).unwrap();
        let id = self.pick(&["a", "b", "c", "d"]);
        match self.below(8) {
            0 => Command::deregister(tenant, InstanceId::parse(id).unwrap(), None, Condition::None),
            1 => heartbeat(id, self.pick(Status::ALL)),
            2..4 => Command::Expire { term: Term(1), up_to: now, limit: 1 },
            _ => {
                let tags = self.pick(&TAGS);
                let url = self.pick(&["http://h", "http://h:1", "urn:none"]);
                let registration = Registration {
                    visibility: self.pick(Visibility::ALL),
                    owner: self.pick(&[None, Some("ann")]).map(Box::from),
                    ttl_ms: 1_000,
                    reap_after_ms: self.pick(&[0, 1_000]),
                    ..register(id, self.pick(&["web", "db"]), url, tags)
                };
                Command::register(tenant, registration.pack(), Condition::None)
            }
        }
    }
}

#[test]
fn list_changes_exactly_when_the_visible_names_do() {
    for viewer in [Viewer::All, Viewer::named("ann"), Viewer::Unnamed, Viewer::Anonymous] {
        let (by, mut draw, mut state) =
            (Caller::for_test("default", viewer), Draw(7), State::for_test(Options::default()));
        let names = Arc::new(ServiceNames { changed: Revision(0), services: BTreeMap::new() });
        let mut list = List {
            instances_changed: Revision(0),
            cursor: HistoryCursor::at_end(&state),
            counts: Counts::default(),
            changed: Revision(0),
            names,
        };
        let mut changes = 0;
        for n in 1..4_000 {
            let (before, changed) = (names_of(&state, &by), list.changed);
            let (stamp, wall) = (ClusterTime(100 * n), WallTime(100 * n));
            let commands = vec![draw.command(stamp)];
            state.apply(Term(1), &Proposal { stamp, wall, commands, once: Vec::new() });
            let view = View { state: &state, by: &by, cluster_time: stamp };
            assert_eq!(list.read_changes(&view), Progress::CaughtUp);
            let now = names_of(&state, &by);
            assert_eq!(list.counts.names(), now, "{by:?} at step {n}");
            let has_changed = now != before;
            assert_eq!(list.changed, if has_changed { state.revision() } else { changed }, "{by:?} at step {n}");
            changes += u32::from(has_changed);
        }
        assert!(changes > 100, "{by:?} saw {changes} changes");
    }
}

/// The node is alone, so it sends nothing.
struct Nowhere;

impl Transport for Nowhere {
    async fn call(
        &self,
        address: &str,
        _: PeerRoute,
        _: Bytes,
        _: Duration,
        _: &SentFlag,
    ) -> Result<Bytes, TransportError> {
        Err(TransportError::Unreachable { address: address.to_owned(), source: "nothing listens there".into() })
    }

    async fn is_gone(&self, _: &str) -> bool {
        false
    }

    async fn call_streaming(
        &self,
        address: &str,
        route: PeerRoute,
        _: ByteStream,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        self.call(address, route, Bytes::new(), timeout, &SentFlag::default()).await
    }
}

/// A cluster of one node.
struct Cluster {
    node: Node,
    by: Caller,
    _dir: TempDir,
}

impl Cluster {
    async fn start(changes_max: usize, watchers: WatcherLimits) -> Self {
        let dir = TempDir::new().unwrap();
        let options = rollcall_replica::Options {
            data_dir: dir.path().join("node"),
            api_address: "a:1".to_owned(),
            peer_address: "a:2".to_owned(),
            start: StartMode::Bootstrap,
            learner: false,
            feature_level: rollcall_registry::FEATURE_LEVEL,
            name: None,
            join_token_required: false,
            autopilot: Autopilot::default(),
            heartbeat_interval_ms: 100,
            election_timeout_ms_min: 400,
            election_timeout_ms_max: 800,
            drain_ms: 0,
            snapshot_entries: 1_000,
            log_entries_kept: 1_000,
            history: HistoryLimits { changes_max, ..HistoryLimits::default() },
            keys: &[],
            version: "test",
            trace: None,
        };
        let replica = Replica::start(options, Nowhere).await.expect("a member starts");
        let config = NodeConfig { data_dir: dir.path().to_owned(), watchers, ..NodeConfig::default() };
        let node = Node::new(config).expect("there are no keys to load");
        node.start(replica, None);
        let by = Caller::for_test("default", Viewer::All).with_deadline(Instant::now() + TIMEOUT);
        // Only a linearizable read waits for the first leader.
        let caught_up = Consistency { linearizable: true, ..Consistency::default() };
        node.wait_for(&by, caught_up).await.expect("the node catches up");
        Self { node, by, _dir: dir }
    }

    async fn apply(&self, command: Command) {
        let replica = &self.node.running(&self.by).replica;
        replica.submit(command, Instant::now() + TIMEOUT).await.expect("the command is applied");
    }

    async fn names(&self) -> Arc<ServiceNames> {
        self.node.service_names(&self.by).await
    }

    async fn stop(self) {
        self.node.drain();
        self.node.end().await;
        self.node.running(&self.by).replica.shutdown().await;
    }
}

#[tokio::test]
async fn all_that_wait_learn_of_a_new_tag() {
    let cluster = Cluster::start(1_000, NO_LIMITS).await;
    cluster.apply(command(&register("a", "web", "http://h", &["x"]))).await;
    let before = cluster.names().await;
    let waiting: Vec<_> = (0..200)
        .map(|_| {
            let (node, by, changed) = (cluster.node.clone(), cluster.by.clone(), before.changed);
            tokio::spawn(async move { node.wait_for_names(&by, changed, Instant::now() + TIMEOUT).await })
        })
        .collect();
    // Another status is a change, but not of the names.
    cluster.apply(heartbeat("a", Status::Degraded)).await;
    assert!(Arc::ptr_eq(&cluster.names().await, &before));
    assert!(!cluster.node.wait_for_names(&cluster.by, before.changed, Instant::now()).await.unwrap());
    cluster.apply(command(&register("b", "web", "http://h", &["y"]))).await;
    for waiting in waiting {
        assert!(waiting.await.unwrap().unwrap());
    }
    let after = cluster.names().await;
    assert_eq!(after.services, BTreeMap::from([("web".into(), BTreeSet::from(["x".into(), "y".into()]))]));
    assert!(after.changed > before.changed);
    assert!(cluster.node.wait_for_names(&cluster.by, before.changed, Instant::now()).await.unwrap());
    cluster.stop().await;
}

#[tokio::test]
async fn list_is_read_again_if_the_history_is_too_short() {
    let cluster = Cluster::start(2, NO_LIMITS).await;
    cluster.apply(command(&register("a", "web", "http://h", &[]))).await;
    let before = cluster.names().await;
    for status in [Status::Error, Status::Degraded, Status::Error, Status::Active] {
        cluster.apply(heartbeat("a", status)).await;
    }
    assert_eq!(cluster.names().await, before, "the names are the same");
    for id in ["b", "c", "d", "e"] {
        cluster.apply(command(&register(id, id, "http://h", &[]))).await;
    }
    let after = cluster.names().await;
    assert_eq!(after.services.keys().map(|name| &**name).collect::<Vec<_>>(), ["b", "c", "d", "e", "web"]);
    assert!(after.changed > before.changed);
    cluster.stop().await;
}

#[tokio::test]
async fn waiting_caller_is_a_watcher_and_ends_with_the_node() {
    let cluster = Cluster::start(1_000, WatcherLimits { node_max: 1, tenant_max: 1 }).await;
    cluster.apply(command(&register("a", "web", "http://h", &[]))).await;
    let changed = cluster.names().await.changed;
    let waiting = tokio::spawn({
        let (node, by) = (cluster.node.clone(), cluster.by.clone());
        async move { node.wait_for_names(&by, changed, Instant::now() + TIMEOUT).await }
    });
    while cluster.node.watchers(&cluster.by) == 0 {
        tokio::task::yield_now().await;
    }
    let refused = cluster.node.wait_for_names(&cluster.by, changed, Instant::now()).await;
    assert!(matches!(refused, Err(Error::TooManyWatchers(_))), "{refused:?}");
    cluster.node.drain();
    let ended = waiting.await.unwrap();
    assert!(matches!(ended, Err(Error::NotReady(_))), "{ended:?}");
    assert_eq!(cluster.node.watchers(&cluster.by), 0);
    cluster.stop().await;
}
