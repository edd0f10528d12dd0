//! Large registrations in checkpoints: each text is stored once, and for exactly as long as a row needs it.

use futures_util::stream;
use openraft::entry::RaftEntry;
use openraft::storage::RaftStateMachine;
use rollcall_registry::registration::{Capability, JsonText};
use rollcall_registry::{
    ClusterTime, Command, Condition, HistoryLimits, InstanceId, Metadata, MetadataValue, Options, Proposal,
    Registration, ServiceName, Status, TenancyCommand, TenantId, Term, WallTime,
};
use rollcall_storage::{LogEntry, Payload, Stores};
use tempfile::TempDir;

use crate::common::{IDENTITY, TERM, checkpoint, digest, lock, log_id};
use crate::state::{bytes, install};

const TOOL_BYTES: usize = 100_000;
const CHANGES_MAX: usize = 50;
const ADOPT: Command = Command::Tenancy(TenancyCommand::AdoptRules);
const EXPIRE: Command = Command::Expire { term: Term(TERM), up_to: ClusterTime(u64::MAX), limit: u32::MAX };

struct Node {
    stores: Stores,
    dir: TempDir,
}

impl Node {
    fn open(dir: TempDir) -> Self {
        let history = HistoryLimits { changes_max: CHANGES_MAX, ..HistoryLimits::default() };
        let locked = lock(dir.path());
        locked.write_identity(IDENTITY).unwrap();
        let stores = rollcall_storage::open(&locked, Options { history, ..Options::default() }).unwrap();
        Self { stores, dir }
    }

    fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    async fn apply(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            let index = self.stores.state.applied_index() + 1;
            let (stamp, wall) = (ClusterTime(index * 1_000), WallTime(index * 1_000));
            let proposal = Proposal { stamp, wall, commands: vec![command], once: Vec::new() };
            let entry = LogEntry::new_normal(log_id(index), Payload::new(proposal));
            self.stores.state_machine.apply(stream::iter([Ok((entry, None))])).await.unwrap();
        }
    }

    async fn snapshot(&mut self) -> Vec<u8> {
        bytes(checkpoint(&mut self.stores).await).await
    }

    /// How many copies of the tools a checkpoint has.
    async fn stored_copies(&mut self) -> usize {
        self.snapshot().await.len() / TOOL_BYTES
    }

    /// Also sends the checkpoint to another node. Both must know all that this one knew.
    async fn restart(mut self) -> Self {
        let (snapshot, expected) = (self.snapshot().await, self.knowledge());
        drop(self.stores);
        let (restarted, mut follower) = (Self::open(self.dir), Self::new());
        install(&mut follower.stores, &snapshot).await;
        for node in [&restarted, &follower] {
            node.stores.state.read(|state| state.assert_consistent());
            assert!(node.knowledge() == expected, "a node has another state, history or outage");
        }
        restarted
    }

    fn knowledge(&self) -> String {
        let of_tenant = |name| {
            self.stores.state.read(|state| {
                let history = state.history_of(&tenant(name));
                let changes = history.changes_after(history.oldest_known()).unwrap();
                let own: Vec<_> = changes.filter(|change| change.instance().tenant == tenant(name)).collect();
                format!("{own:?} {:?}", state.downs_of(&tenant(name), state.wall()))
            })
        };
        format!("{} {:?}", digest(&self.stores), ["ci", "shop"].map(of_tenant))
    }

    fn written_bytes(&self) -> u64 {
        fn of_dir(path: &std::path::Path) -> u64 {
            let entries = std::fs::read_dir(path).unwrap().map(Result::unwrap);
            let of_entry = |entry: std::fs::DirEntry| match entry.path() {
                path if path.is_dir() => of_dir(&path),
                path if path.extension().is_some_and(|it| it == "log") => entry.metadata().unwrap().len(),
                _ => 0,
            };
            entries.map(of_entry).sum()
        }
        of_dir(self.dir.path())
    }
}

fn tenant(name: &str) -> TenantId {
    TenantId::parse(name).unwrap()
}

fn register(name: &str, id: &str, tool: &str, ttl_ms: u32) -> Command {
    let (url, id) = (format!("http://{id}"), InstanceId::parse(id).unwrap());
    let mut agent = Registration::new(id, ServiceName::parse("agent").unwrap(), &url, ttl_ms);
    let detail = Some(JsonText(format!("\"{}\"", tool.repeat(TOOL_BYTES)).into()));
    agent.capabilities = [Capability { name: "tool".into(), detail }].into();
    Command::register(tenant(name), agent.pack(), Condition::None)
}

fn replicas(count: usize) -> impl Iterator<Item = Command> {
    (0..count).map(|n| register("ci", &format!("r{n}"), "x", u32::MAX))
}

fn reports(id: &str, count: usize) -> impl Iterator<Item = Command> {
    (0..count).map(move |n| Command::Heartbeat {
        tenant: tenant("ci"),
        id: InstanceId::parse(id).unwrap(),
        lease: None,
        status: Some([Status::Degraded, Status::Active][n % 2]),
        metadata: Some(Metadata::new([("queue", MetadataValue::Json(&n.to_string()))])),
        by: None,
    })
}

fn remove(id: &str) -> Command {
    Command::deregister(tenant("ci"), InstanceId::parse(id).unwrap(), None, Condition::None)
}

#[tokio::test]
async fn p1_p9_reports_and_removals_write_no_registration_again() {
    let mut node = Node::new();
    node.apply([ADOPT].into_iter().chain(replicas(10))).await;
    assert_eq!(node.stored_copies().await, 1);
    let before = node.written_bytes();
    for id in ["r0", "r1", "r2"] {
        node.apply(reports(id, 5)).await;
        checkpoint(&mut node.stores).await;
        node.apply([remove(id)]).await;
        checkpoint(&mut node.stores).await;
    }
    let written = node.written_bytes() - before;
    assert!((1..TOOL_BYTES as u64 / 4).contains(&written), "{written} bytes");
    assert_eq!(node.restart().await.stored_copies().await, 1);
}

#[tokio::test]
async fn p1_p11_text_stays_until_its_last_row_is_gone() {
    let mut node = Node::new();
    node.apply([ADOPT].into_iter().chain(replicas(3))).await;
    node = node.restart().await;
    node.apply([remove("r0"), remove("r1"), register("ci", "other", "y", u32::MAX)]).await;
    node.apply(reports("other", CHANGES_MAX)).await;
    node = node.restart().await;
    assert_eq!(node.stored_copies().await, 2, "the last replica has the shared text");

    node.apply([remove("r2")]).await;
    node = node.restart().await;
    assert_eq!(node.stored_copies().await, 2, "the history has it");

    node.apply(reports("other", CHANGES_MAX)).await;
    assert_eq!(node.stored_copies().await, 1);
    node.apply(replicas(3)).await;
    assert_eq!(node.restart().await.stored_copies().await, 2, "a deleted text comes back");
}

#[tokio::test]
async fn p11_text_of_an_outage_goes_with_it() {
    let mut node = Node::new();
    node.apply([ADOPT, register("ci", "lost", "z", 500), EXPIRE].into_iter().chain(replicas(1))).await;
    node.apply(reports("r0", CHANGES_MAX)).await;
    node = node.restart().await;
    assert_eq!(node.stored_copies().await, 2, "only the outage has the first text");

    node.apply([remove("r0"), register("ci", "r0", "x", 500), EXPIRE].into_iter().chain(replicas(1))).await;
    assert_eq!(node.restart().await.stored_copies().await, 1, "the next outage has replaced it");
}

#[tokio::test]
async fn p9_p10_upgrade_keeps_history_and_outages_beside_a_busy_tenant() {
    let mut node = Node::new();
    node.apply([register("shop", "lost", "z", 500), EXPIRE].into_iter().chain(replicas(1))).await;
    node.apply(reports("r0", 4)).await;
    assert_eq!(node.stored_copies().await, 6, "the previous release reads only whole instances");

    node = node.restart().await;
    node.apply([ADOPT].into_iter().chain(reports("r0", 3 * CHANGES_MAX))).await;
    node = node.restart().await;
    assert_eq!(node.stored_copies().await, 2);
    node.stores.state.read(|state| {
        assert!(state.oldest_known().0 > 2 && state.history_of(&tenant("shop")).oldest_known().0 == 0);
        assert!(state.downs_of(&tenant("shop"), state.wall())[0].lasts(state.wall()));
    });
}

/// These bytes are the stored format, and never change.
#[tokio::test]
async fn p13_rows_with_texts_and_outages_have_their_bytes() {
    let mut node = Node::new();
    node.apply([ADOPT, register("shop", "lost", "z", 500), EXPIRE].into_iter().chain(replicas(2))).await;
    node.apply(reports("r1", 2)).await;
    let snapshot = node.snapshot().await;
    assert_eq!((snapshot.len(), crc32c::crc32c(&snapshot)), (200_951, 2_027_013_247));
}
