//! The bytes of private types. They may only change with the version of their kind.

use rollcall_registry::state::{Header, StoredChange, WholeChange};
use rollcall_registry::{ChangeKind, ClusterTime, Digest, Edition, Epoch, Revision, WallClock, WallTime};

use super::backup::BackupHead;
use super::frames::{Frame, LAST_NUMBERED_TABLE, Row, Rows};
use super::rows::{StateHeader, Table, family_and_prefix};
use crate::codec::{self, Kind};
use crate::data_dir::{ClusterId, OfflineOperation};
use crate::types::{StoredMembership, TypeConfig};

#[test]
fn later_table_adds_no_column_family() {
    assert_eq!(family_and_prefix("foreign"), ("foreign", Vec::new()));
    assert_eq!(family_and_prefix("later"), ("default", b"later\0".to_vec()));
}

fn one_row() -> Rows {
    [Row { key: &[1, 2], record: &[3] }].into_iter().collect()
}

#[test]
fn p13_rows_of_a_frame_follow_each_other() {
    let all = [Row { key: &[1, 2], record: &[3] }, Row { key: &[4], record: &[] }, Row { key: &[], record: &[5, 6] }];
    let frame = Frame::Rows { table: Table::Deadlines, rows: all.into_iter().collect() };
    let encoded = codec::encode(Kind::SnapshotFrame, &frame);
    assert_eq!(encoded, [7, 1, 1, 0, 3, 2, 1, 2, 1, 3, 1, 4, 0, 0, 2, 5, 6]);
    assert_eq!(codec::decode::<Frame>(Kind::SnapshotFrame, &encoded).unwrap(), frame);
    assert!(codec::decode::<Frame>(Kind::SnapshotFrame, &encoded[..encoded.len() - 1]).is_err());
}

#[test]
fn p13_tables_have_their_positions_in_snapshots() {
    let names: Vec<_> = Table::all().map(Table::name).collect();
    let release = ["deadlines", "instances", "history", "join_tokens", "definitions", "access_tokens", "rulings"];
    assert!(names.starts_with(&[&release[..], &["signatures", "federation", "foreign"]].concat()), "{names:?}");
    for (position, table) in Table::all().enumerate() {
        assert_eq!(u32::from(table), position as u32);
        let frame = codec::encode(Kind::SnapshotFrame, &Frame::Rows { table, rows: one_row() });
        assert_eq!(frame, [7, 1, 1, position as u8, 1, 2, 1, 2, 1, 3]);
    }
    let unknown = [7, 1, 1, names.len() as u8, 0];
    assert!(codec::decode::<Frame>(Kind::SnapshotFrame, &unknown).is_err());
}

#[test]
fn later_tables_are_sent_under_a_position_that_all_releases_know() {
    assert_eq!((LAST_NUMBERED_TABLE.name(), u32::from(LAST_NUMBERED_TABLE)), ("foreign", 9));
    for last in Table::all() {
        for table in Table::all() {
            let record = codec::encode_record(table.kind(), b"key", &());
            let frame = Frame::Rows { table, rows: [Row { key: b"key", record: &record }].into_iter().collect() };
            let sent = frame.clone().hide_table_after(last);
            assert!(matches!(sent, Frame::Rows { table, .. } if table <= last), "{sent:?}");
            assert_eq!(sent.find_table_after(last), frame);
        }
    }
}

#[test]
fn p13_private_kinds_have_their_bytes() {
    let header = StateHeader {
        applied: Some(openraft::testing::log_id::<TypeConfig>(3, 1, 300)),
        membership: StoredMembership::default(),
        header: Header {
            epoch: Epoch(1),
            revision: Revision(2),
            edition: Edition(6),
            now: ClusterTime(3),
            wall: WallTime(4),
            sessions: Default::default(),
            digest: Digest(5),
        },
    };
    let frames = [
        codec::encode(Kind::StateHeader, &header),
        codec::encode(Kind::SnapshotFrame, &Frame::Head(header)),
        codec::encode(Kind::SnapshotFrame, &Frame::Rows { table: Table::Instances, rows: one_row() }),
        codec::encode(Kind::SnapshotFrame, &Frame::End { rows: 7, digest: Digest(8) }),
        codec::encode(Kind::SnapshotFrame, &Frame::WallClock(WallClock::new(ClusterTime(3), WallTime(4)))),
        codec::encode(Kind::Generation, &9u64),
        codec::encode(
            Kind::BackupHead,
            &BackupHead { cluster_id: ClusterId(11), node_id: 12, version: "1.2.3".to_owned() },
        ),
        codec::encode(Kind::Unfinished, &OfflineOperation::Restore),
        codec::encode(Kind::Unfinished, &OfflineOperation::Recovery { cluster_id: ClusterId(13), epoch: Epoch(14) }),
        codec::encode(Kind::Starts, &300u64),
        codec::encode(
            Kind::History,
            &vec![WholeChange { kind: ChangeKind::Expired, wall: WallTime(10), before: None }],
        ),
        codec::encode(
            Kind::HistoryWithLoads,
            &vec![
                StoredChange::Whole(WholeChange { kind: ChangeKind::Expired, wall: WallTime(10), before: None }),
                StoredChange::Load { wall: WallTime(11), revision: Revision(12), reported: None },
            ],
        ),
    ];
    let hex = frames.map(|frame| frame.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
    assert_eq!(
        hex,
        [
            "0601010301fb2c0100000001020603040005",
            "070100010301fb2c0100000001020603040005",
            "07010101010201020103",
            "0701020708",
            "070103030403040000000000000000000000000000000000",
            "0b0109",
            "0e010b0c05312e322e33",
            "0f0100",
            "0f01010d0e",
            "1301fb2c01",
            "0d0101040a00",
            "38010200040a00010b0c00",
        ]
    );
}
