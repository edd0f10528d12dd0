//! Backups, restores and recoveries.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Membership, RaftLogReader};
use rollcall_registry::{Epoch, FEATURE_LEVEL, FeatureLevel, Options};
use rollcall_storage::{
    BackupError, BackupSummary, ClusterId, DataDir, DataDirError, Identity, LogEntry, Member, OfflineOperation,
    Recovery, RecoveryError, RestoreError, RestoreStateError, Stores, Vote, receive_backup, restore, verify_backup,
};

use crate::common::{
    IDENTITY, TERM, append, apply, checkpoint, copy_dir, digest, digest_after, lock, log_id, memory_dir, open, replay,
};
use crate::skip::{Missing, skip};

pub(crate) const NEW: Identity = Identity { cluster_id: ClusterId(0xC2), node_id: 1, removed: false };

pub(crate) fn member() -> Member {
    let (api_address, peer_address) = ("new:1".to_owned(), "new:2".to_owned());
    Member { name: None, api_address, peer_address, learner: false, replaces: None, feature_level: FEATURE_LEVEL }
}

/// A backup in its wire format.
pub(crate) async fn backup(stores: &Stores) -> Vec<u8> {
    let backup = stores.backups.take(IDENTITY.cluster_id, IDENTITY.node_id, "0.0.0").await.unwrap();
    let chunks: Vec<Bytes> = backup.into_stream().try_collect().await.unwrap();
    chunks.concat()
}

/// The backup of a node after the log entry `index`.
pub(crate) async fn backup_at(index: u64) -> Vec<u8> {
    let dir = memory_dir();
    let mut stores = open(dir.path());
    apply(&mut stores, 0..index + 1).await;
    backup(&stores).await
}

pub(crate) fn restore_to(bytes: &[u8], path: &Path) -> Result<(BackupSummary, Epoch), RestoreError> {
    restore(bytes, path, NEW, member(), None, Options::default())
}

/// Checks that the directory belongs to the only node of a new cluster. It must have the old cluster's feature level,
/// and the state after its log entry `index`.
pub(crate) async fn check_new_cluster(path: &Path, identity: Identity, epoch: Epoch, index: u64) {
    let dir = lock(path);
    assert_eq!(dir.identity(), Some(identity));
    let mut stores = rollcall_storage::open(&dir, Options::default()).unwrap();
    assert_eq!(stores.state.applied(), Some(log_id(index)));
    assert_eq!(digest(&stores), digest_after(index));
    assert_eq!(stores.state.read(|state| state.epoch()), epoch);
    let stored = stores.state.membership();
    assert_eq!(*stored.log_id(), Some(log_id(index)));
    assert_eq!(stored.membership().voter_ids().collect::<Vec<_>>(), [identity.node_id]);
    assert_eq!(stored.membership().nodes().count(), 1);
    let expected = Member { feature_level: FeatureLevel(1), ..member() };
    assert_eq!(stored.membership().get_node(&identity.node_id), Some(&expected));

    let mut log = stores.log.get_log_reader().await;
    let position = stores.log.get_log_state().await.unwrap();
    assert_eq!((position.last_purged_log_id, position.last_log_id), (Some(log_id(index)), Some(log_id(index))));
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), []);
    let vote = log.read_vote().await.unwrap().unwrap();
    assert!(vote.leader_id.term > TERM && !vote.committed && vote.leader_id.node_id == identity.node_id, "{vote:?}");
    // The new cluster can continue, and survives a restart.
    append(&mut stores, index + 1..index + 20).await;
    replay(&mut stores).await;
    checkpoint(&mut stores).await;
    drop((stores, log, dir));
    assert_eq!(digest(&rollcall_storage::open(&lock(path), Options::default()).unwrap()), digest_after(index + 19));
}

#[tokio::test]
async fn p2_p6_restored_state_equals_the_backup() {
    let source = memory_dir();
    let mut stores = open(source.path());
    apply(&mut stores, 0..200).await;
    checkpoint(&mut stores).await;
    // Not yet in a checkpoint.
    apply(&mut stores, 200..301).await;
    let taken = stores.backups.take(IDENTITY.cluster_id, IDENTITY.node_id, "0.0.0").await.unwrap();
    let state = taken.state().clone();
    // Later changes must not affect the backup.
    apply(&mut stores, 301..400).await;
    checkpoint(&mut stores).await;
    let chunks: Vec<_> = taken.into_stream().try_collect().await.unwrap();
    assert_eq!((state.applied_index, state.digest), (300, digest_after(300)));

    let received = chunks.iter().cloned().map(Ok);
    let (summary, bytes) = receive_backup(stream::iter(received), Vec::new()).await.unwrap();
    assert_eq!(bytes, chunks.concat(), "the copy differs from the stream");
    assert_eq!((summary.cluster_id, summary.node_id), (IDENTITY.cluster_id, IDENTITY.node_id));
    assert_eq!((&summary.state, summary.bytes), (&state, bytes.len() as u64));
    assert_eq!(verify_backup(&bytes[..], Options::default()).unwrap(), summary);

    let dir = memory_dir();
    let path = dir.path().join("not/there/yet");
    let (again, epoch) = restore_to(&bytes, &path).unwrap();
    assert_eq!((again, epoch), (summary, Epoch(1)));
    check_new_cluster(&path, NEW, Epoch(1), 300).await;
}

#[tokio::test]
async fn restore_accepts_only_a_later_epoch() {
    let bytes = backup_at(30).await;
    let dir = memory_dir();
    let named = |epoch| restore(&bytes[..], dir.path(), NEW, member(), Some(Epoch(epoch)), Options::default());
    assert!(matches!(named(0), Err(RestoreError::Epoch { backup: Epoch(0) })));
    assert_eq!(named(7).unwrap().1, Epoch(7));
    check_new_cluster(dir.path(), NEW, Epoch(7), 30).await;
}

/// Opens a new directory, and applies a membership of this feature level there.
async fn open_at_level(path: &Path, feature_level: FeatureLevel) -> Stores {
    let mut stores = open(path);
    let nodes = BTreeMap::from([(1, Member { feature_level, ..member() })]);
    let membership = Membership::new(vec![[1].into()], nodes).expect("the voter is a member");
    let entry = LogEntry::new_membership(log_id(0), membership);
    stores.state_machine.apply(stream::iter([Ok((entry, None))])).await.unwrap();
    stores
}

#[tokio::test]
async fn p13_data_of_a_newer_feature_level_is_refused() {
    let dir = memory_dir();
    let newer = FeatureLevel(FEATURE_LEVEL.0 + 1);
    let (restored, lost) = (dir.path().join("restored"), dir.path().join("lost"));
    let bytes = backup(&open_at_level(&dir.path().join("source"), newer).await).await;
    let refused = restore_to(&bytes, &restored).unwrap_err();
    let RestoreError::Backup { source: RestoreStateError::Backup(refused), .. } = refused else {
        panic!("{refused}")
    };
    assert!(matches!(refused, BackupError::TooOld { own: FEATURE_LEVEL, level } if level == newer), "{refused}");
    assert!(!restored.exists(), "a refused backup makes no directory");

    let mut stores = open_at_level(&lost, newer).await;
    checkpoint(&mut stores).await;
    drop(stores);
    let refused = Recovery::open(&lost, Options::default()).map(drop).unwrap_err();
    assert!(matches!(refused, RecoveryError::TooOld { own: FEATURE_LEVEL, .. }), "{refused}");
}

/// Splits a backup into its first bytes and its frames.
fn parts(backup: &[u8]) -> Vec<&[u8]> {
    let (magic, mut rest) = backup.split_at(16);
    let mut parts = vec![magic];
    while let Some(length) = rest.first_chunk::<4>() {
        let (frame, after) = rest.split_at(8 + u32::from_le_bytes(*length) as usize);
        parts.push(frame);
        rest = after;
    }
    parts
}

/// Adds what a later program might write: more in the header, and frames of a new variant, table and version.
fn with_unknown_content(backup: &[u8]) -> Vec<u8> {
    let parts = parts(backup);
    let mut payloads: Vec<Vec<u8>> = parts[1..].iter().map(|frame| frame[8..].to_vec()).collect();
    payloads[1].extend([1, 2, 3]);
    payloads.splice(2..2, [vec![7, 1, 99, 5], vec![7, 1, 1, 99, 0], vec![7, 2, 2, 0, 0]]);
    let (mut bytes, mut checksum) = (parts[0].to_vec(), 0);
    for payload in payloads {
        let length = (payload.len() as u32).to_le_bytes();
        checksum = crc32c::crc32c_append(crc32c::crc32c_append(checksum, &length), &payload);
        bytes.extend([&length[..], &checksum.to_le_bytes(), &payload].concat());
    }
    bytes
}

#[tokio::test]
async fn backup_of_a_newer_program_is_copied_and_not_called_damaged() {
    let receive =
        async |bytes: &[u8]| receive_backup(stream::iter([Ok(Bytes::copy_from_slice(bytes))]), Vec::new()).await;
    let dir = memory_dir();
    let stores = open_at_level(dir.path(), FeatureLevel(FEATURE_LEVEL.0 + 1)).await;
    let bytes = with_unknown_content(&backup(&stores).await);
    let (summary, copy) = receive(&bytes).await.unwrap();
    assert_eq!(copy, bytes);
    assert_eq!((summary.bytes, summary.state.digest), (bytes.len() as u64, digest(&stores)));
    let refused = verify_backup(&bytes[..], Options::default()).unwrap_err();
    assert!(matches!(refused, BackupError::TooOld { .. }), "{refused}");

    let is_damaged = async |bytes: &[u8]| matches!(receive(bytes).await, Err(BackupError::Damaged(_)));
    for at in 16..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(is_damaged(&changed).await, "changed at {at}");
        assert!(is_damaged(&bytes[..at]).await, "cut at {at}");
    }
    assert!(is_damaged(&[&bytes[..], &[0]].concat()).await, "a byte after the end");
    assert!(is_damaged(&with_unknown_content(&backup_at(5).await)).await, "unknown content at a known level");
}

#[tokio::test]
async fn p12_p13_a_backup_that_is_cut_changed_or_reordered_is_refused() {
    let bytes = backup_at(60).await;
    let dir = memory_dir();
    let refused = async |bytes: Vec<u8>, what: String| {
        let verified = verify_backup(&bytes[..], Options::default());
        assert!(matches!(verified, Err(BackupError::Damaged(_) | BackupError::Foreign)), "{what}: {verified:?}");
        let received = receive_backup(stream::iter([Ok(Bytes::from(bytes))]), Vec::new()).await;
        let received = received.map(|(summary, _)| summary);
        assert!(matches!(received, Err(BackupError::Damaged(_) | BackupError::Foreign)), "{what}: {received:?}");
    };
    // A restore writes files, so this does not try every byte.
    let restore_refused = |bytes: &[u8], what: &str| {
        let restored = restore_to(bytes, dir.path());
        assert!(matches!(restored, Err(RestoreError::Backup { .. })), "{what}: {restored:?}");
        let left = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().file_name());
        assert!(left.eq(["LOCK"]) || fs::read_dir(dir.path()).unwrap().next().is_none(), "{what}: something is left");
    };
    for end in (0..bytes.len()).step_by(61).chain([bytes.len() - 1]) {
        refused(bytes[..end].to_vec(), format!("cut at {end}")).await;
    }
    for at in (0..bytes.len()).step_by(53) {
        let mut changed = bytes.clone();
        changed[at] ^= 0x20;
        refused(changed, format!("changed at {at}")).await;
    }
    let parts = parts(&bytes);
    assert!(parts.len() >= 7, "magic, backup head, snapshot head, deadlines, instances, history, end");
    let mut offset = 0;
    for (at, part) in parts.iter().enumerate() {
        let without = |but: &[&[u8]]| [&parts[..at], but, &parts[at + 1..]].concat().concat();
        for (what, changed) in [("lost", without(&[])), ("twice", without(&[part, part]))] {
            restore_refused(&changed, &format!("part {at} {what}"));
            refused(changed, format!("part {at} {what}")).await;
        }
        restore_refused(&bytes[..offset], &format!("cut before part {at}"));
        let mut flipped = bytes.clone();
        flipped[offset + part.len() / 2] ^= 1;
        restore_refused(&flipped, &format!("part {at} changed"));
        offset += part.len();
        if at > 0 {
            let mut swapped = parts.clone();
            swapped.swap(at - 1, at);
            refused(swapped.concat(), format!("part {at} moved")).await;
        }
    }
    refused([&bytes[..], b"x"].concat(), "something after the end".to_owned()).await;
    let broken = stream::iter([Ok(Bytes::from(bytes.clone())), Err(std::io::Error::other("reset"))]);
    assert!(matches!(receive_backup(broken, Vec::new()).await, Err(BackupError::Stream(_))));
    // A valid backup is accepted after all these refusals.
    restore_to(&bytes, dir.path()).unwrap();
}

#[tokio::test]
async fn p13_other_files_are_refused_as_backups() {
    for foreign in [&b"years of work, and no backup"[..], b"{}", b"rollcall"] {
        let refused = verify_backup(foreign, Options::default()).unwrap_err();
        let expected = foreign == b"rollcall";
        assert_eq!(matches!(refused, BackupError::Damaged(_)), expected, "{refused}");
        assert_eq!(matches!(refused, BackupError::Foreign), !expected, "{refused}");
    }
    let dir = memory_dir();
    let path = dir.path().join("new");
    assert!(matches!(
        restore_to(b"years of work", &path),
        Err(RestoreError::Backup { source: RestoreStateError::Backup(BackupError::Foreign), .. })
    ));
    assert!(!path.exists(), "the wrong file makes no directory");
}

#[tokio::test]
async fn p13_a_restore_takes_no_directory_that_holds_anything() {
    let bytes = backup_at(30).await;
    let dir = memory_dir();
    let taken = dir.path().join("taken");
    drop(open(&taken));
    assert!(matches!(
        restore_to(&bytes, &taken),
        Err(RestoreError::DataDir(DataDirError::Taken { cluster_id, node_id: 7, .. })) if cluster_id == IDENTITY.cluster_id
    ));
    let foreign = dir.path().join("foreign");
    fs::create_dir(&foreign).unwrap();
    fs::write(foreign.join("thesis.tex"), "years of work").unwrap();
    assert!(matches!(restore_to(&bytes, &foreign), Err(RestoreError::DataDir(DataDirError::Foreign { .. }))));
    let used = dir.path().join("used");
    let _lock = lock(&used);
    assert!(matches!(restore_to(&bytes, &used), Err(RestoreError::DataDir(DataDirError::InUse { .. }))));
}

/// Creates a directory with entries 0 to 59 in the log. The first 40 are known to be committed, and the first 20 are
/// in the state.
pub(crate) async fn create_lost_member(path: &Path, node_id: u64) {
    let dir = lock(path);
    dir.write_identity(Identity { node_id, ..IDENTITY }).unwrap();
    let mut stores = rollcall_storage::open(&dir, Options::default()).unwrap();
    append(&mut stores, 0..40).await;
    apply(&mut stores, 0..20).await;
    checkpoint(&mut stores).await;
    stores.log.purge(log_id(10)).await.unwrap();
    stores.log.save_committed(Some(log_id(39))).await.unwrap();
    append(&mut stores, 40..60).await;
    stores.log.save_vote(&Vote::new_committed(9, 3)).await.unwrap();
}

fn snapshot_of_files(path: &Path) -> Vec<(String, Vec<u8>)> {
    let mut files = Vec::new();
    let mut open = vec![path.to_owned()];
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(fs::read_dir(path).unwrap().map(|file| file.unwrap().path()));
        } else {
            files.push((path.display().to_string(), fs::read(&path).unwrap()));
        }
    }
    files.sort();
    files
}

#[tokio::test]
async fn p1_p6_a_recovery_keeps_the_whole_log_and_counts_what_is_uncertain() {
    let dir = memory_dir();
    create_lost_member(dir.path(), 1).await;
    let recovery = Recovery::open(dir.path(), Options::default()).unwrap();
    let plan = recovery.plan().clone();
    assert_eq!((plan.cluster_id, plan.node_id), (IDENTITY.cluster_id, 1));
    assert!(plan.epoch > plan.state.epoch);
    assert_eq!((plan.state.applied_index, plan.state.digest), (59, digest_after(59)));
    assert_eq!(plan.unknown_entries, 20);
    assert!(plan.unknown_commands > 20, "an entry has commands");
    assert_eq!(plan.member.as_ref().map(|member| member.peer_address.as_str()), Some("p"));
    assert_eq!((plan.dropped.len(), plan.continues_earlier), (0, false));
    let other = DataDir::lock(dir.path());
    assert!(matches!(other, Err(DataDirError::InUse { .. })), "a node must not start meanwhile");
    let cluster_id = recovery.finish(NEW.cluster_id, Some(member())).unwrap();
    assert_eq!(cluster_id, NEW.cluster_id);
    check_new_cluster(dir.path(), NEW, plan.epoch, 59).await;

    // The second recovery gets another epoch and another cluster.
    let recovery = Recovery::open(dir.path(), Options::default()).unwrap();
    let again = recovery.plan().clone();
    assert_eq!((again.state.epoch, again.unknown_entries), (plan.epoch, 0));
    assert!(again.epoch > plan.epoch);
    recovery.finish(ClusterId(0xC3), None).unwrap();
    check_new_cluster(dir.path(), Identity { cluster_id: ClusterId(0xC3), ..NEW }, again.epoch, 78).await;
}

/// Both clusters continue at the same revision. A watcher of the first must not mistake the second for it.
#[tokio::test]
async fn p6_survivors_that_are_recovered_one_after_the_other_have_epochs_of_their_own() {
    let dir = memory_dir();
    let mut epochs = Vec::new();
    for node_id in [1, 2] {
        let path = dir.path().join(node_id.to_string());
        create_lost_member(&path, node_id).await;
        let recovery = Recovery::open(&path, Options::default()).unwrap();
        epochs.push(recovery.plan().epoch);
        recovery.finish(NEW.cluster_id, Some(member())).unwrap();
    }
    assert_ne!(epochs[0], epochs[1]);
}

#[tokio::test]
async fn recovery_without_confirmation_changes_nothing() {
    let dir = memory_dir();
    create_lost_member(dir.path(), 1).await;
    // Opening a database changes its files, but not the content of the stores.
    drop(Recovery::open(dir.path(), Options::default()).unwrap());
    assert!(!dir.path().join("UNFINISHED").exists());
    let identity = fs::read(dir.path().join("IDENTITY")).unwrap();
    drop(Recovery::open(dir.path(), Options::default()).unwrap());
    assert_eq!(fs::read(dir.path().join("IDENTITY")).unwrap(), identity);
    let mut stores = open_existing(dir.path());
    assert_eq!(stores.state.applied_index(), 19);
    assert_eq!(stores.state.read(|state| state.epoch()), Epoch(0));
    let position = stores.log.get_log_state().await.unwrap();
    assert_eq!((position.last_purged_log_id, position.last_log_id), (Some(log_id(10)), Some(log_id(59))));
    assert_eq!(stores.log.get_log_reader().await.read_vote().await.unwrap(), Some(Vote::new_committed(9, 3)));
}

pub(crate) fn open_existing(path: &Path) -> Stores {
    rollcall_storage::open(&lock(path), Options::default()).unwrap()
}

#[tokio::test]
async fn recovery_lists_dropped_members_and_needs_an_address() {
    let dir = memory_dir();
    // The only voter is node 1. This node never received a membership that contains itself.
    create_lost_member(dir.path(), 7).await;
    let copy = memory_dir();
    copy_dir(dir.path(), copy.path());
    let recovery = Recovery::open(dir.path(), Options::default()).unwrap();
    let plan = recovery.plan();
    assert_eq!(plan.member, None);
    let dropped: Vec<_> = plan.dropped.iter().map(|dropped| (dropped.node_id, dropped.is_voter)).collect();
    assert_eq!(dropped, [(1, true)]);
    let refused = recovery.finish(NEW.cluster_id, None).unwrap_err();
    assert!(matches!(refused, RecoveryError::NoAddress { node_id: 7, .. }), "{refused}");
    assert!(!dir.path().join("UNFINISHED").exists(), "nothing was begun");
    let recovery = Recovery::open(copy.path(), Options::default()).unwrap();
    let epoch = recovery.plan().epoch;
    recovery.finish(NEW.cluster_id, Some(member())).unwrap();
    check_new_cluster(copy.path(), Identity { node_id: 7, ..NEW }, epoch, 59).await;
}

#[tokio::test]
async fn p13_unrecoverable_directories_are_refused() {
    let dir = memory_dir();
    let missing = dir.path().join("missing");
    let recover = |path: &Path| Recovery::open(path, Options::default()).map(drop).unwrap_err();
    assert!(matches!(recover(&missing), RecoveryError::NoDirectory { .. }));
    assert!(!missing.exists());
    let new = dir.path().join("new");
    fs::create_dir(&new).unwrap();
    assert!(matches!(recover(&new), RecoveryError::DataDir(DataDirError::NoIdentity { .. })));
    let unused = dir.path().join("unused");
    drop(open(&unused));
    assert!(matches!(recover(&unused), RecoveryError::Empty { .. }));
    let running = dir.path().join("running");
    let _stores = open(&running);
    assert!(matches!(recover(&running), RecoveryError::DataDir(DataDirError::InUse { .. })));
    let removed = dir.path().join("removed");
    let removed_dir = lock(&removed);
    removed_dir.write_identity(IDENTITY).unwrap();
    removed_dir.mark_removed().unwrap();
    drop(removed_dir);
    assert!(matches!(recover(&removed), RecoveryError::DataDir(DataDirError::Removed { .. })));
    let damaged = dir.path().join("damaged");
    create_lost_member(&damaged, 1).await;
    fs::write(damaged.join("state/CURRENT"), "no generation").unwrap();
    assert!(matches!(recover(&damaged), RecoveryError::Open { .. }));
}

/// The owner of every file below a directory.
fn owners(path: &Path) -> Vec<(String, u32)> {
    let owner = |(file, _): (String, Vec<u8>)| (file.clone(), fs::metadata(file).unwrap().uid());
    snapshot_of_files(path).into_iter().map(owner).collect()
}

#[tokio::test]
async fn files_written_by_root_get_the_directory_owner() {
    const NODE_UID: u32 = 1_234;
    let bytes = backup_at(30).await;
    let dir = memory_dir();
    let (data, foreign) = (dir.path().join("data"), dir.path().join("foreign"));
    for path in [&data, &foreign] {
        fs::create_dir(path).unwrap();
        if let Err(error) = chown(path, Some(NODE_UID), Some(NODE_UID)) {
            return skip("the owners of files", Missing::Root(format!("only root can change an owner: {error}")));
        }
    }
    restore_to(&bytes, &data).unwrap();
    let wrongly_owned = || owners(&data).into_iter().filter(|(_, owner)| *owner != NODE_UID).collect::<Vec<_>>();
    assert_eq!(wrongly_owned(), []);
    // Opening a database creates files.
    drop(Recovery::open(&data, Options::default()).unwrap());
    assert_eq!(wrongly_owned(), []);
    Recovery::open(&data, Options::default()).unwrap().finish(NEW.cluster_id, None).unwrap();
    assert_eq!(wrongly_owned(), []);

    fs::write(foreign.join("thesis.tex"), "years of work").unwrap();
    let before = owners(&foreign);
    restore_to(&bytes, &foreign).unwrap_err();
    assert_eq!(owners(&foreign), before);
}

#[tokio::test]
async fn unfinished_operation_allows_only_its_repetition() {
    let bytes = backup_at(30).await;
    let dir = memory_dir();
    create_lost_member(dir.path(), 1).await;
    let encode = |unfinished: &OfflineOperation| {
        rollcall_storage::codec::encode_record(rollcall_storage::codec::Kind::Unfinished, b"UNFINISHED", unfinished)
    };
    let write_operation =
        |unfinished: &OfflineOperation| fs::write(dir.path().join("UNFINISHED"), encode(unfinished)).unwrap();

    let operation = OfflineOperation::Recovery { cluster_id: ClusterId(0xC9), epoch: Epoch(5) };
    write_operation(&operation);
    let refused = DataDir::lock(dir.path()).unwrap_err();
    let expected = format!("a recovery in data directory {} was cut short: run it again", dir.path().display());
    assert_eq!(refused.to_string(), expected);
    let before = snapshot_of_files(dir.path());
    assert!(matches!(
        restore_to(&bytes, dir.path()),
        Err(RestoreError::DataDir(DataDirError::Unfinished { unfinished: OfflineOperation::Recovery { .. }, .. }))
    ));
    assert_eq!(snapshot_of_files(dir.path()), before);
    let recovery = Recovery::open(dir.path(), Options::default()).unwrap();
    assert!(recovery.plan().continues_earlier);
    let cluster_id = recovery.finish(NEW.cluster_id, Some(member())).unwrap();
    assert_eq!(cluster_id, ClusterId(0xC9), "the id that was begun with");
    check_new_cluster(dir.path(), Identity { cluster_id, ..NEW }, Epoch(5), 59).await;

    write_operation(&OfflineOperation::Restore);
    let refused = DataDir::lock(dir.path()).unwrap_err().to_string();
    assert!(refused.starts_with("a restore from a backup in data directory"), "{refused}");
    assert!(matches!(
        Recovery::open(dir.path(), Options::default()).map(drop),
        Err(RecoveryError::DataDir(DataDirError::Unfinished { unfinished: OfflineOperation::Restore, .. }))
    ));
    restore_to(&bytes, dir.path()).unwrap();
    check_new_cluster(dir.path(), NEW, Epoch(1), 30).await;

    fs::write(dir.path().join("UNFINISHED"), "something").unwrap();
    assert!(matches!(DataDir::lock(dir.path()), Err(DataDirError::Damaged { .. })));
}
