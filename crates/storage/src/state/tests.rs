//! The bytes of private types. They may only change with the version of their kind.

use rollcall_registry::state::{Header, StoredChange, WholeChange};
use rollcall_registry::{ChangeKind, ClusterTime, Digest, Edition, Epoch, Revision, WallClock, WallTime};

use super::backup::BackupHead;
use super::frames::{Frame, Row, Rows};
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
fn p13_tables_are_sent_under_numbers_that_all_releases_know() {
    let own = ["deadlines", "instances", "history"];
    let generic = ["join_tokens", "definitions", "access_tokens", "rulings", "signatures", "federation", "foreign"];
    for table in Table::all() {
        let number = own.iter().chain(&generic).position(|name| *name == table.name()).unwrap_or(9);
        let frame = codec::encode(Kind::SnapshotFrame, &Frame::Rows { table, rows: one_row() });
        assert_eq!(frame, [7, 1, 1, number as u8, 1, 2, 1, 2, 1, 3]);

        let record = codec::encode_record(table.kind(), b"key", &());
        let frame = Frame::Rows { table, rows: [Row { key: b"key", record: &record }].into_iter().collect() };
        let sent = codec::encode(Kind::SnapshotFrame, &frame);
        assert_eq!(codec::decode::<Frame>(Kind::SnapshotFrame, &sent).unwrap().with_true_table(), frame);
    }
    assert!(codec::decode::<Frame>(Kind::SnapshotFrame, &[7, 1, 1, Table::all().count() as u8, 0]).is_err());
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
