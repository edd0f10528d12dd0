//! Tests of complete members in one process, with real stores and a network that a test can cut.

mod autopilot;
mod expiry;
mod join;
mod late_metrics;
mod migration;
mod moves;
mod operate;
mod raft;
mod restart;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_registry::*;
use rollcall_replica::{
    Applied, Autopilot, BarrierError, ByteStream, Consistency, Options, PeerRefusal, PeerRoute, PendingNode, Replica,
    SentFlag, StartMode, SubmitError, Transport, TransportError,
};
use tempfile::TempDir;
use tokio::time::Instant;

/// Calls the member at an address directly, unless a test has cut the connection.
#[derive(Clone, Default)]
struct Network {
    members: Arc<Mutex<BTreeMap<String, Replica>>>,
    cut: Arc<Mutex<BTreeSet<String>>>,
    /// Addresses that neither answer nor refuse, like that of a host that is down.
    unresponsive: Arc<Mutex<BTreeSet<String>>>,
    /// The number of answers to forwarded batches that will be lost.
    answers_to_lose: Arc<AtomicUsize>,
    /// These members receive only small appends. They answer their leader, but fall behind.
    small_appends_only: Arc<Mutex<BTreeSet<String>>>,
    /// These members receive no empty appends, so nothing tells them of the last commit.
    large_appends_only: Arc<Mutex<BTreeSet<String>>>,
    /// How long each append is on its way.
    append_delay: Arc<Mutex<Option<Duration>>>,
    /// The number of requests for a vote that will be lost.
    votes_to_lose: Arc<AtomicUsize>,
    /// Loses the request that makes a successor stand for election.
    loses_transfers: Arc<AtomicBool>,
    /// The comparisons between members get lost.
    loses_comparisons: Arc<AtomicBool>,
    /// The number of appends that each of these members will still receive.
    appends_left: Arc<Mutex<BTreeMap<String, usize>>>,
    /// Forwarded batches to this member wait forever, and those to other members fail.
    stalled_at: Arc<Mutex<Option<String>>>,
    election_timeout_ms: Option<u64>,
    join_token_required: bool,
    autopilot: Autopilot,
    /// The feature levels of members that simulate an older program.
    feature_levels: Arc<Mutex<BTreeMap<String, FeatureLevel>>>,
    /// The peer addresses of members that do not use their name.
    moved: Arc<Mutex<BTreeMap<String, String>>>,
    /// Nodes that wait to be added.
    pending_nodes: Arc<Mutex<BTreeMap<String, PendingNode>>>,
}

/// Larger than an empty append, and smaller than one with [`large`].
const SMALL_BYTES: usize = 500;

struct Endpoint {
    network: Network,
    from: String,
}

impl Endpoint {
    fn member(&self, address: &str) -> Result<Replica, TransportError> {
        let cut = self.network.cut.lock();
        let member = self.network.members.lock().get(address).cloned();
        match member {
            Some(member) if !cut.contains(address) && !cut.contains(&self.from) => Ok(member),
            _ => Err(TransportError::Unreachable { address: address.to_owned(), source: "cut".into() }),
        }
    }
}

impl Transport for Endpoint {
    async fn call(
        &self,
        address: &str,
        route: PeerRoute,
        body: Bytes,
        timeout: Duration,
        sent: &SentFlag,
    ) -> Result<Bytes, TransportError> {
        let lost = |source: String| TransportError::Lost { address: address.to_owned(), source: source.into() };
        let pending = self.network.pending_nodes.lock().get(address).cloned();
        if let Some(pending) = pending
            && let Some(answer) = pending.answer(route, body.clone()).await
        {
            return answer.map_err(|refusal| lost(refusal.to_string()));
        }
        let is_unresponsive = self.network.unresponsive.lock().contains(address);
        if is_unresponsive {
            wait_for(timeout).await;
            return Err(lost("timeout".to_owned()));
        }
        let member = self.member(address)?;
        if route == PeerRoute::Append
            && let Some(left) = self.network.appends_left.lock().get_mut(address)
        {
            let silent = || TransportError::Unreachable { address: address.to_owned(), source: "silent".into() };
            *left = left.checked_sub(1).ok_or_else(silent)?;
        }
        let refusing = if body.len() > SMALL_BYTES {
            &self.network.small_appends_only
        } else {
            &self.network.large_appends_only
        };
        if route == PeerRoute::Append && refusing.lock().contains(address) {
            return Err(TransportError::Unreachable { address: address.to_owned(), source: "narrow".into() });
        }
        if route == PeerRoute::TransferLeader && self.network.loses_transfers.load(SeqCst) {
            return Err(lost("the successor was not told".to_owned()));
        }
        if route == PeerRoute::Compare && self.network.loses_comparisons.load(SeqCst) {
            return Err(lost("the peer was not asked".to_owned()));
        }
        let lose = |left: usize| left.checked_sub(1);
        if route == PeerRoute::Vote && self.network.votes_to_lose.try_update(SeqCst, SeqCst, lose).is_ok() {
            return Err(lost("the voter was not asked".to_owned()));
        }
        let stalled_at = self.network.stalled_at.lock().clone().filter(|_| route == PeerRoute::Propose);
        match stalled_at {
            Some(stalled) if stalled == address => std::future::pending().await,
            Some(_) => {
                return Err(TransportError::Unreachable {
                    address: address.to_owned(),
                    source: "unreachable".into(),
                });
            }
            None => sent.set(),
        }
        let delay = self.network.append_delay.lock().filter(|_| route == PeerRoute::Append);
        let delivery = async {
            if let Some(delay) = delay {
                wait_for(delay).await;
            }
            member.handle_peer(route, body).await
        };
        let answer = tokio::time::timeout(timeout, delivery).await;
        self.member(address).map_err(|_| lost("the answer was lost".to_owned()))?;
        if route == PeerRoute::Propose && self.network.answers_to_lose.try_update(SeqCst, SeqCst, lose).is_ok() {
            return Err(lost("the answer was lost".to_owned()));
        }
        answer
            .map_err(|_| lost("timeout".to_owned()))?
            .map_err(|refusal| TransportError::Refused { address: address.to_owned(), reason: refusal.to_string() })
    }

    async fn is_gone(&self, address: &str) -> bool {
        !self.network.members.lock().contains_key(address)
    }

    async fn call_streaming(
        &self,
        address: &str,
        _route: PeerRoute,
        body: ByteStream,
        _timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let member = self.member(address)?;
        member
            .handle_snapshot(body)
            .await
            .map_err(|refusal| TransportError::Refused { address: address.to_owned(), reason: refusal.to_string() })
    }
}

impl Network {
    async fn start(&self, dir: &TempDir, name: &str, start: StartMode) -> Replica {
        self.start_as(dir, name, start, false).await
    }

    async fn start_as(&self, dir: &TempDir, name: &str, start: StartMode, learner: bool) -> Replica {
        let endpoint = Endpoint { network: self.clone(), from: name.to_owned() };
        let options = self.options(dir, name, start, learner);
        let address = options.peer_address.clone();
        let replica = Replica::start(options, endpoint).await.expect("a member starts");
        self.members.lock().insert(address, replica.clone());
        replica
    }

    fn options(&self, dir: &TempDir, name: &str, start: StartMode, learner: bool) -> Options {
        let election_timeout_ms = self.election_timeout_ms.unwrap_or(400);
        Options {
            data_dir: dir.path().join(name),
            api_address: format!("{name}:7900"),
            peer_address: self.moved.lock().get(name).unwrap_or(&name.to_owned()).clone(),
            start,
            learner,
            feature_level: self.feature_levels.lock().get(name).copied().unwrap_or(FEATURE_LEVEL),
            name: None,
            join_token_required: self.join_token_required,
            autopilot: self.autopilot,
            heartbeat_interval_ms: 100,
            election_timeout_ms_min: election_timeout_ms,
            election_timeout_ms_max: 2 * election_timeout_ms,
            drain_ms: 0,
            snapshot_entries: 20,
            log_entries_kept: 5,
            history: HistoryLimits::default(),
            keys: &[],
            version: "test",
            trace: None,
        }
    }

    /// Starts a node that waits until an operator adds it.
    async fn start_waiting(&self, dir: &TempDir, name: &str) -> Replica {
        let pending = PendingNode::default();
        self.pending_nodes.lock().insert(name.to_owned(), pending.clone());
        self.start(dir, name, StartMode::Wait(pending)).await
    }

    /// Restarts a member on its directory.
    async fn resume(&self, dir: &TempDir, name: &str) -> Replica {
        self.start(dir, name, StartMode::Wait(PendingNode::default())).await
    }

    /// Stops a member, and frees its directory.
    async fn end(&self, address: &str) {
        let member = self.members.lock().remove(address).expect("a member there");
        member.shutdown().await;
    }

    async fn start_three(&self, dir: &TempDir) -> [Replica; 3] {
        let a = self.start(dir, "a", StartMode::Bootstrap).await;
        let join = || StartMode::Join { peers: vec!["a".to_owned()], token: None };
        let b = self.start(dir, "b", join()).await;
        let c = self.start(dir, "c", join()).await;
        for member in [&a, &b, &c] {
            until("three voters", || async {
                let status = member.status().await;
                status.members.len() == 3 && status.members.iter().all(|m| m.voter && m.reachable)
            })
            .await;
            until("a member that is ready", || async { member.readiness().iter().all(|check| check.ok) }).await;
        }
        until("the founder to lead", || async {
            let leads = a.status().await.leader_id == Some(a.node_id());
            if !leads {
                // On a busy machine another member may have been elected.
                let back = rollcall_replica::Operation::Transfer { to: Some(a.node_id()) };
                let _ = a.operate(back, rollcall_replica::OperationOptions::default(), soon()).await;
            }
            leads
        })
        .await;
        [a, b, c]
    }

    fn cut(&self, name: &str) {
        self.cut.lock().insert(name.to_owned());
    }

    fn heal(&self) {
        self.cut.lock().clear();
    }
}

async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !holds().await {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

fn tenant() -> TenantId {
    TenantId::parse("default").expect("a tenant")
}

fn id(text: &str) -> InstanceId {
    InstanceId::parse(text).expect("an id")
}

fn register(name: &str, url: &str) -> Command {
    let registration = Registration::new(id(name), ServiceName::parse("web").expect("a name"), url, 60_000);
    Command::register(tenant(), registration.pack(), Condition::None)
}

/// Like [`register`], but larger.
fn large(name: &str) -> Command {
    register(name, &format!("http://x/{}", "x".repeat(2 * SMALL_BYTES)))
}

fn registered(applied: &Applied) -> Registered {
    match &applied.outcome {
        Outcome::Registered(registered) => *registered,
        other => panic!("not registered: {other:?}"),
    }
}

fn shows(member: &Replica, name: &str) -> bool {
    member.registry().read(|state| state.get(&tenant(), &id(name)).is_some())
}

async fn same_digests(members: &[&Replica]) {
    until("equal digests", || async {
        let mut seen = BTreeSet::new();
        for member in members {
            // A member has no digest before its first entry.
            let Ok((index, digest)) = member.digest(None, soon()).await else { return false };
            seen.insert((index, digest.0));
        }
        seen.len() == 1
    })
    .await;
}

const LINEARIZABLE: Consistency =
    Consistency { linearizable: true, min_revision: None, epoch: None, max_staleness_ms: None };

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn single_member_serves_and_resumes() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    let first = registered(&a.submit(register("x", "http://x"), soon()).await.unwrap());
    assert!(first.created);
    assert_eq!(first.revision, Revision(1));
    a.barrier(LINEARIZABLE, soon()).await.unwrap();
    assert!(shows(&a, "x"));
    let (index, digest) = a.digest(None, soon()).await.unwrap();
    a.shutdown().await;
    network.members.lock().clear();
    drop(a);

    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    a.barrier(LINEARIZABLE, soon()).await.unwrap();
    assert!(shows(&a, "x"), "p1: an acknowledged write is lost by a restart");
    let again = registered(&a.submit(register("x", "http://x"), soon()).await.unwrap());
    assert_eq!(again.lease, first.lease, "the same content again is a renewal");
    assert!(a.registry().applied_index() > index);
    assert_eq!(a.registry().read(|state| state.revision()), Revision(1));
    assert_ne!(a.digest(None, soon()).await.unwrap().1, digest, "the renewal moved the deadline");
    a.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p8_a_write_at_each_member_is_read_at_each_other() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let members = network.start_three(&dir).await;
    for (n, writer) in members.iter().enumerate() {
        let name = format!("x{n}");
        let applied = writer.submit(register(&name, "http://x"), soon()).await.unwrap();
        assert!(shows(writer, &name), "a member shows its own write at once");
        for reader in &members {
            let wanted = Consistency { min_revision: Some(applied.revision), ..Consistency::default() };
            reader.barrier(wanted, soon()).await.unwrap();
            assert!(shows(reader, &name));
        }
        let name = format!("y{n}");
        writer.submit(register(&name, "http://y"), soon()).await.unwrap();
        for reader in &members {
            assert_eq!(reader.barrier(LINEARIZABLE, soon()).await.unwrap().staleness_ms, 0);
            assert!(shows(reader, &name));
        }
    }
    same_digests(&members.each_ref()).await;
    for member in &members {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p1_a_write_is_held_through_an_election() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let members = network.start_three(&dir).await;
    let before = members[1].submit(register("before", "http://x"), soon()).await.unwrap();
    until("a leader that a quorum confirms", || async { members[0].is_confirmed_leader() }).await;
    network.cut("a");
    let during = members[1].submit(register("during", "http://x"), soon()).await.unwrap();
    assert!(during.revision > before.revision);
    until("another leader", || async { members[2].status().await.leader_id != Some(1) }).await;

    // The old leader is alone. It acknowledges no write and serves no fresh read.
    let alone = members[0].submit(register("alone", "http://x"), Instant::now() + Duration::from_millis(1_500)).await;
    assert!(alone.is_err());
    let wanted = Consistency { max_staleness_ms: Some(500), ..Consistency::default() };
    let stale = members[0].barrier(wanted, Instant::now() + Duration::from_millis(200)).await;
    assert!(matches!(stale, Err(BarrierError::TooStale { .. })), "{stale:?}");
    let cut_off = members[0].barrier(LINEARIZABLE, Instant::now() + Duration::from_millis(500)).await;
    assert_eq!(cut_off, Err(BarrierError::NoLeader));
    assert!(!members[0].is_confirmed_leader(), "another member leads");

    network.heal();
    until("the old leader to catch up", || async { shows(&members[0], "during") }).await;
    same_digests(&members.each_ref()).await;
    for member in &members {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn restarted_member_is_current_with_the_first_append() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    a.submit(register("x", "http://x"), soon()).await.unwrap();
    same_digests(&[&a, &b, &c]).await;
    c.shutdown().await;
    network.members.lock().remove("c");
    drop(c);

    network.appends_left.lock().insert("c".to_owned(), 1);
    let c = network.start(&dir, "c", StartMode::Wait(PendingNode::default())).await;
    until("a current member", || async { c.barrier(Consistency::default(), soon()).await.is_ok() }).await;
    assert!(shows(&c, "x"));
    for member in [&a, &b, &c] {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p2_a_member_far_behind_catches_up_by_snapshot() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let members = network.start_three(&dir).await;
    network.cut("c");
    for n in 0..200 {
        members[0].submit(register(&format!("x{n}"), "http://x"), soon()).await.unwrap();
    }
    network.heal();
    until("the last write", || async { shows(&members[2], "x199") }).await;
    same_digests(&members.each_ref()).await;
    assert_eq!(members[2].registry().read(|state| state.len()), 200);
    for member in &members {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p13_noise_is_refused_on_every_route() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    let garbage = a.handle_peer(PeerRoute::Append, Bytes::from_static(b"\xff\xff\xff")).await;
    assert!(matches!(garbage, Err(PeerRefusal::Malformed(_))), "{garbage:?}");
    for route in PeerRoute::ALL {
        let empty = a.handle_peer(*route, Bytes::new()).await;
        assert!(matches!(empty, Err(PeerRefusal::Malformed(_))), "{route:?}: {empty:?}");
    }
    a.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p1_write_with_a_lost_answer_is_applied_once() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let members = network.start_three(&dir).await;
    network.answers_to_lose.store(3, SeqCst);
    let first = registered(&members[1].submit(register("x", "http://x"), soon()).await.unwrap());
    assert_eq!(network.answers_to_lose.load(SeqCst), 0);
    assert!(first.created, "the answer is the first one");
    assert_eq!(members[1].registry().read(|state| state.revision()), first.revision);

    network.answers_to_lose.store(1, SeqCst);
    let gone = Command::deregister(tenant(), id("x"), None, Condition::None);
    let gone = members[2].submit(gone, soon()).await.unwrap();
    assert_eq!(gone.outcome, Outcome::Deregistered { revision: Revision(first.revision.0 + 1) });
    same_digests(&members.each_ref()).await;
    for member in &members {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p1_a_write_that_never_went_out_is_certainly_not_applied() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let members = network.start_three(&dir).await;
    let join = StartMode::Join { peers: vec!["a".to_owned()], token: None };
    // A learner never leads, so it forwards all its writes.
    let learner = network.start_as(&dir, "l", join, true).await;
    until("a learner that is ready", || async { learner.readiness().iter().all(|check| check.ok) }).await;
    *network.stalled_at.lock() = Some("a".to_owned());
    let submit = learner.submit(register("x", "http://x"), Instant::now() + Duration::from_secs(10));
    let (answer, ()) = tokio::join!(submit, async {
        network.cut("a");
        until("another leader", || async { learner.status().await.leader_id.is_some_and(|id| id != 1) }).await;
    });
    assert_eq!(answer.unwrap_err(), SubmitError::NoLeader);
    network.stalled_at.lock().take();
    learner.submit(register("y", "http://y"), soon()).await.unwrap();
    assert!(!shows(&learner, "x"), "the write was reported as not applied");
    network.heal();
    for member in members.iter().chain([&learner]) {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p1_of_two_successors_the_one_with_the_longer_log_is_elected() {
    for (successor, behind) in [(1, 2), (2, 1)] {
        // The timeout is longer than this test waits, so only the end of the leader's process can cause an election.
        let network = Network { election_timeout_ms: Some(150_000), ..Network::default() };
        let dir = TempDir::new().unwrap();
        let members = network.start_three(&dir).await;
        let names = ["a", "b", "c"];
        assert_eq!(members[0].status().await.leader_id, Some(1));
        network.cut(names[behind]);
        for n in 0..10 {
            members[successor].submit(register(&format!("x{n}"), "http://x"), soon()).await.unwrap();
        }
        assert!(!shows(&members[behind], "x0"));
        network.cut("a");
        network.members.lock().remove("a");
        network.cut.lock().remove(names[behind]);
        // Each member notices the closed connection once. The one that cannot win notices it first.
        members[behind].contact_lost();
        members[successor].contact_lost();
        let elected = Some(members[successor].node_id());
        until("the successor to lead", || async { members[behind].status().await.leader_id == elected }).await;
        members[behind].submit(register("after", "http://x"), soon()).await.unwrap();
        for member in &members[1..] {
            until("all acknowledged writes", || async { (0..10).all(|n| shows(member, &format!("x{n}"))) }).await;
        }
        // A transfer of leadership would take as long as an election here, so the members end with the test.
        same_digests(&[&members[1], &members[2]]).await;
    }
}

/// Lets real time pass, as for a peer that does not answer.
async fn wait_for(duration: Duration) {
    tokio::time::sleep(duration).await;
}
