//! Shared by the tests: log entries that only depend on their index, and the stores of one node.

use std::path::Path;

use futures_util::stream;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{Membership, RaftLogReader};
use rollcall_registry::{
    AccessRole, AccessTokenCommand, AccessTokenId, Admission, CheckDefinition, CheckScope, CheckSecret, CheckSource,
    CheckState, ClusterKey, ClusterSeed, ClusterTime, Command, Condition, DefinitionChange, DefinitionName, Digest,
    Direction, Epoch, EventDefinition, FeatureLevel, FederationCommand, ForeignBatch, ForeignChange, ForeignMessage,
    Grant, HealthChange, InstanceId, JoinTokenCommand, JoinTokenId, LeaseId, LeaseSet, Metadata, MetadataValue,
    Names, NewAccessToken, NewCheck, Offered, Options, OrderKind, OwnerKey, OwnerName, PackedRegistration, PeerName,
    PeerTerms, PrincipalId, Proposal, Quota, RankWeights, Reach, ReceivedInstance, Registration, Revision, Scopes,
    SecretDigest, ServiceName, SettingChange, SignatureCommand, SignatureMode, Signing, State, Status, StreamId,
    Subject, TenantChecks, TenantId, TenantPair, Term, Trust, Verb, Visibility, WallTime,
};
use rollcall_storage::{
    ClusterId, DataDir, Identity, LogEntry, LogId, Member, Payload, Snapshot, Stores, TypeConfig,
};

pub(crate) const IDENTITY: Identity = Identity { cluster_id: ClusterId(0xC1), node_id: 7, removed: false };
pub(crate) const TERM: u64 = 3;

pub(crate) fn log_id(index: u64) -> LogId {
    openraft::testing::log_id::<TypeConfig>(TERM, 1, index)
}

/// The log entry with this index. The first one is a membership, some are blank, and the others have commands of all
/// kinds.
pub(crate) fn entry(index: u64) -> LogEntry {
    match index {
        0 => {
            let (api_address, peer_address) = ("a".to_owned(), "p".to_owned());
            let member = Member {
                name: None,
                api_address,
                peer_address,
                learner: false,
                replaces: None,
                feature_level: FeatureLevel(1),
            };
            let membership = Membership::new(vec![[1].into()], std::collections::BTreeMap::from([(1, member)]));
            LogEntry::new_membership(log_id(0), membership.expect("the voter is a member"))
        }
        index if index % 23 == 0 => LogEntry::new_blank(log_id(index)),
        index => LogEntry::new_normal(log_id(index), Payload::new(proposal(index))),
    }
}

pub(crate) fn entries(range: std::ops::Range<u64>) -> Vec<LogEntry> {
    range.map(entry).collect()
}

pub(crate) fn proposal(n: u64) -> Proposal {
    let tenant = TenantId::parse(if n.is_multiple_of(5) { "t1" } else { "t2" }).expect("a valid tenant");
    let id = InstanceId::parse(&format!("i{}", n % 37)).expect("a valid id");
    let register = Command::register(tenant.clone(), registration(&id, n), Condition::None);
    let mut commands = vec![register];
    if n.is_multiple_of(3) {
        let leases = LeaseSet::new((n.saturating_sub(20)..n).map(LeaseId).collect());
        commands.push(Command::Renew { tenant: tenant.clone(), leases, by: None });
    }
    if n.is_multiple_of(11) {
        commands.push(Command::deregister(tenant, id, None, Condition::None));
    }
    if n.is_multiple_of(13) {
        commands.push(Command::Expire { term: Term(TERM), up_to: ClusterTime(n * 100), limit: 3 });
    }
    commands.extend(join_token_command(n).map(Command::JoinToken));
    commands.extend(access_token_command(n).map(Command::AccessToken));
    commands.extend(ruling_commands(n, n.saturating_sub(40)));
    if n % 30 == 29 {
        let name = DefinitionName::parse(&format!("event-{n}")).unwrap();
        let event = EventDefinition { name, topic: "facts".into(), document: "{}".into() };
        commands.push(Command::Define {
            tenant: TenantId::parse("default").unwrap(),
            change: DefinitionChange::Event(event),
            within: None,
        });
    }
    commands.extend(signature_command(n));
    commands.extend(check_command(n));
    commands.extend(federation_command(n).map(Command::Federation));
    Proposal { stamp: ClusterTime(n * 100), wall: WallTime(1_700_000_000_000 + n), commands, once: Vec::new() }
}

/// Orders for registered and unknown instances, trust in owners, quotas, and findings of checks.
fn ruling_commands(n: u64, earlier: u64) -> Vec<Command> {
    let tenant = TenantId::parse(if n.is_multiple_of(5) { "t1" } else { "t2" }).expect("a valid tenant");
    let id = |n: u64| InstanceId::parse(&format!("i{}", n % 37)).expect("a valid id");
    let owner = OwnerName::parse(&format!("o{}", n % 3)).expect("a valid name");
    let rule = |change| Command::ChangeSetting { tenant: tenant.clone(), change, by: None };
    let reason = n.is_multiple_of(2).then(|| format!("because of {n}").into());
    let kind = if n.is_multiple_of(4) { OrderKind::Drain } else { OrderKind::Maintenance };
    match n % 9 {
        1 | 4 => vec![rule(SettingChange::GiveOrder { id: id(n), kind, reason })],
        3 => vec![rule(SettingChange::LiftOrder { id: id(earlier), kind: OrderKind::Maintenance })],
        5 => vec![rule(SettingChange::Trust { owner, trust: Trust::try_from(n as u16).ok() })],
        7 if n.is_multiple_of(2) => vec![rule(SettingChange::Ranking(Some(RankWeights::default())))],
        // Never reached.
        6 => vec![rule(SettingChange::Quota(
            (!n.is_multiple_of(4)).then(|| Quota { registrations: Some(n + 1_000), ..Quota::default() }),
        ))],
        7 => vec![rule(SettingChange::Checks(Some(TenantChecks {
            scope: CheckScope::All,
            interval_ms: Some(n as u32),
        })))],
        8 => {
            // The lease may not exist.
            let lease = LeaseId(n.saturating_sub(1));
            vec![Command::observe_unnamed(tenant, id(n), lease, CheckState::Warning)]
        }
        _ => Vec::new(),
    }
}

/// Named checks of instances and machines, with deadlines and secrets.
fn check_command(n: u64) -> Option<Command> {
    let subject = match n % 10 {
        2 => Subject::Instance(InstanceId::parse(&format!("i{}", n % 37)).expect("a valid id")),
        7 => Subject::Machine(format!("m{}", n % 3).into()),
        _ => return None,
    };
    let (id, source) = ("c".into(), CheckSource::Reports { ttl_ms: 2_000 });
    let definition = CheckDefinition { id, name: "".into(), notes: "".into(), source, remove_after_ms: None };
    let secret = Some(CheckSecret::new(&n.to_string()));
    let check = NewCheck { definition, secret, first: CheckState::Passing, output: "".into() };
    let tenant = TenantId::parse("t2").expect("a valid tenant");
    Some(Command::Health { tenant, subject, change: HealthChange::PutCheck(check.into()), by: None })
}

/// Signed registrations, and operators who add and remove owners' keys.
fn signature_command(n: u64) -> Option<Command> {
    let tenant = TenantId::parse("t3").expect("a valid tenant");
    let mode = SignatureMode::Accepted;
    Some(match n % 19 {
        3 => Command::Signatures(SignatureCommand::SetMode { tenant, mode: Some(mode) }),
        5 => Command::Signatures(SignatureCommand::RemoveKey { tenant, owner: "o2".into() }),
        7 => Command::Signatures(SignatureCommand::PutKey { tenant, owner: "o2".into(), key: OwnerKey([2; 32]) }),
        11 | 13 => {
            let id = InstanceId::parse("signed").expect("a valid id");
            let mut registration = registration(&id, n).view().to_registration();
            registration.owner = Some("o1".into());
            registration.extras.set_signed_document(&format!("{n}"));
            Command::register(tenant, registration.pack(), Condition::None)
                .signed(Signing { mode, key: Some(OwnerKey([1; 32])) })
        }
        _ => return None,
    })
}

/// A peer cluster that sends and removes instances. Sometimes the peer itself is removed.
fn federation_command(n: u64) -> Option<FederationCommand> {
    let name = PeerName::parse("east").expect("a valid name");
    let tenant = TenantId::parse("t1").expect("a valid tenant");
    let (key, at) = (ClusterKey([5; 32]), Revision(1));
    let receive = |messages| {
        let stream = StreamId { epoch: Epoch(1), since: ClusterTime(1) };
        let peer = name.clone();
        let batch = ForeignBatch { peer, key, stream, told_at: WallTime(n), ttl_ms: 3_600_000, messages };
        Some(FederationCommand::Receive(batch))
    };
    let message = |change| {
        let (after, revision, tenant) = (Revision(0), Revision(n + 1), tenant.clone());
        receive(vec![ForeignMessage::Change { after, revision, tenant, change }])
    };
    let id = InstanceId::parse(&format!("f{}", n % 7)).expect("a valid id");
    match n % 29 {
        1 => Some(FederationCommand::CreateKey(ClusterSeed([4; 32]))),
        2 => Some(FederationCommand::Add(Box::new(PeerTerms {
            name,
            key,
            urls: ["http://east:7900".into()].into(),
            ca: Some("-----BEGIN CERTIFICATE-----".into()),
            direction: Direction::Both,
            tenants: [TenantPair { local: tenant.clone(), remote: tenant }].into(),
            offered: Offered::Internal,
            selector: "env in (a,b),!c".parse().expect("a valid selector"),
            trust: Trust::try_from(700).expect("a valid trust"),
            priority: 3,
        }))),
        3 => receive(vec![ForeignMessage::Begin { at }, ForeignMessage::End { at, count: 0 }]),
        11 => message(ForeignChange::Remove(id)),
        28 if n > 100 => Some(FederationCommand::Remove { name }),
        27 => Some(FederationCommand::Sweep { limit: 2 }),
        5.. => message(ForeignChange::Put(ReceivedInstance {
            registration: registration(&id, n),
            status: Status::Active,
            revision: Revision(n + 1),
            registered_at: WallTime(n),
        })),
        _ => None,
    }
}

/// Join tokens that are created, used and revoked, and that expire.
fn join_token_command(n: u64) -> Option<JoinTokenCommand> {
    let (id, secret) = (JoinTokenId(n % 3), SecretDigest([7; 32]));
    if n.is_multiple_of(17) {
        let uses_max = (!n.is_multiple_of(2)).then_some(2);
        return Some(JoinTokenCommand::Create { id, secret, learners_only: false, ttl_ms: n * 20, uses_max });
    }
    if n.is_multiple_of(31) {
        return Some(JoinTokenCommand::Revoke { id });
    }
    let admission = Admission { id, secret, address: format!("n{n}:1").into(), learner: false };
    n.is_multiple_of(4).then_some(JoinTokenCommand::Spend(admission))
}

/// Access tokens that are created, used, rotated and revoked.
fn access_token_command(n: u64) -> Option<AccessTokenCommand> {
    let (id, secret) = (AccessTokenId(n / 20), SecretDigest([9; 32]));
    let token = || NewAccessToken {
        id,
        secret,
        reach: Reach::Tenant(TenantId::parse("t1").expect("a valid tenant")),
        role: AccessRole::Agent,
        scopes: Scopes { services: Names::from_patterns(["web*"]), verbs: [Verb::Read].into(), ..Scopes::default() },
        ttl_ms: Some(60_000),
        description: "a token".into(),
        created_by: Some(PrincipalId::parse("jwt:me").expect("a valid name")),
    };
    match n % 20 {
        3 => Some(AccessTokenCommand::Create { token: token(), first: false }),
        7 => Some(AccessTokenCommand::Used { ids: vec![id] }),
        9 => Some(AccessTokenCommand::Rotate { id, secret, overlap_ms: 500, within: Grant::all() }),
        15 if n % 40 > 20 => Some(AccessTokenCommand::Revoke { id, within: Reach::All }),
        _ => None,
    }
}

/// A registration for 0, and a heartbeat that reports 60 KB for every other number.
pub(crate) fn large_report(n: u64) -> Proposal {
    let tenant = TenantId::parse("t1").expect("a valid tenant");
    let id = InstanceId::parse("i").expect("a valid id");
    let command = match n {
        0 => Command::register(tenant, registration(&id, 1), Condition::None),
        n => {
            let text = format!("{n}{}", "x".repeat(60_000));
            let metadata = Some(Metadata::new([("p", MetadataValue::Text(&text))]));
            Command::Heartbeat { tenant, id, lease: None, status: None, metadata, by: None }
        }
    };
    Proposal { stamp: ClusterTime(n), wall: WallTime(n), commands: vec![command], once: Vec::new() }
}

pub(crate) fn registration(id: &InstanceId, n: u64) -> PackedRegistration {
    let registration = Registration {
        visibility: Visibility::Public,
        reap_after_ms: if n.is_multiple_of(2) { 500 } else { 0 },
        metadata: Metadata::new([("n", MetadataValue::Text(if n.is_multiple_of(2) { "0" } else { "1" }))]),
        ..Registration::new(
            id.clone(),
            ServiceName::parse("web").expect("a valid name"),
            &format!("http://h/{}", n % 3),
            1000 + (n % 7) as u32 * 300,
        )
    };
    registration.pack()
}

/// The digest after the log entry `index`, computed without storage.
pub(crate) fn digest_after(index: u64) -> Digest {
    let mut state = State::new(Options::default());
    for index in (1..=index).filter(|index| index % 23 != 0) {
        state.apply(Term(TERM), &proposal(index));
    }
    state.digest()
}

pub(crate) fn lock(path: &Path) -> DataDir {
    DataDir::lock(path).expect("the directory is free and ours")
}

/// Creates a node in a new directory, or opens the existing one.
pub(crate) fn open(path: &Path) -> Stores {
    let dir = lock(path);
    dir.write_identity(IDENTITY).expect("the directory is new or ours");
    rollcall_storage::open(&dir, Options::default()).expect("the stores are whole")
}

/// Appends entries, and waits until they are durable.
pub(crate) async fn append(stores: &mut Stores, range: std::ops::Range<u64>) {
    stores.log.blocking_append(entries(range)).await.expect("append");
}

pub(crate) async fn apply(stores: &mut Stores, range: std::ops::Range<u64>) {
    let entries = entries(range).into_iter().map(|entry| Ok((entry, None)));
    stores.state_machine.apply(stream::iter(entries)).await.expect("apply");
}

pub(crate) async fn apply_proposals(stores: &mut Stores, proposals: impl Iterator<Item = Proposal>) {
    let entries =
        (1..).zip(proposals).map(|(index, proposal)| LogEntry::new_normal(log_id(index), Payload::new(proposal)));
    let entries: Vec<_> = entries.map(|entry| Ok((entry, None))).collect();
    stores.state_machine.apply(stream::iter(entries)).await.expect("apply");
}

/// Applies the log entries after the state, as a restart does.
pub(crate) async fn replay(stores: &mut Stores) {
    let start = stores.state.applied().map_or(0, |applied| applied.index + 1);
    let mut reader = stores.log.get_log_reader().await;
    let remaining = reader.try_get_log_entries(start..).await.expect("read the log");
    let remaining = remaining.into_iter().map(|entry| Ok((entry, None)));
    stores.state_machine.apply(stream::iter(remaining)).await.expect("apply");
}

pub(crate) async fn checkpoint(stores: &mut Stores) -> Snapshot {
    let builder = stores.state_machine.try_create_snapshot_builder(true).await;
    builder.expect("a forced checkpoint").build_snapshot().await.expect("write a checkpoint")
}

pub(crate) async fn last_index(stores: &mut Stores) -> Option<u64> {
    let state = stores.log.get_log_state().await.expect("read the log's state");
    state.last_log_id.map(|last| last.index)
}

pub(crate) fn digest(stores: &Stores) -> Digest {
    stores.state.read(|state| {
        state.assert_consistent();
        state.digest()
    })
}

/// A directory in memory if possible, for tests that would otherwise wait for the disk.
pub(crate) fn memory_dir() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    dir.expect("a directory")
}

/// Copies the files from the page cache, as a killed process leaves them.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("create a directory");
    for file in std::fs::read_dir(from).expect("read a directory") {
        let file = file.expect("read a directory");
        let target = to.join(file.file_name());
        if file.file_type().expect("a file's type").is_dir() {
            copy_dir(&file.path(), &target);
        } else {
            std::fs::copy(file.path(), target).expect("copy a file");
        }
    }
}
