//! Some messages of etcd's v3 API, with the field numbers of its public definition. Unused fields are left out,
//! because a decoder skips unknown fields.

use bytes::Bytes;
use prost::Message;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The end of the range, exclusive. If it is empty, the range is the one key.
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(int64, tag = "3")]
    pub limit: i64,
    /// The node answers from its own state, without asking the leader.
    #[prost(bool, tag = "7")]
    pub serializable: bool,
    #[prost(bool, tag = "9")]
    pub count_only: bool,
}

/// The node also sends the keys. Only their count is used.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RangeResponse {
    #[prost(int64, tag = "4")]
    pub count: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    #[prost(int64, tag = "3")]
    pub lease: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PutResponse {
    #[prost(message, required, tag = "1")]
    pub header: ResponseHeader,
}

/// Only the request that creates a watch.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WatchRequest {
    #[prost(message, required, tag = "1")]
    pub create: WatchCreateRequest,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct WatchCreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The end of the range, exclusive.
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct WatchResponse {
    #[prost(bool, tag = "3")]
    pub created: bool,
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<WatchEvent>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct WatchEvent {
    /// 0 is a put, and 1 is a deletion.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(message, required, tag = "2")]
    pub key_value: KeyValue,
}

/// Without the value, which is not used.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The revision of the change.
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseGrantRequest {
    #[prost(int64, tag = "1")]
    pub ttl_s: i64,
    /// If it is 0, the server chooses an id.
    #[prost(int64, tag = "2")]
    pub id: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseGrantResponse {
    #[prost(int64, tag = "2")]
    pub id: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseKeepAliveRequest {
    #[prost(int64, tag = "1")]
    pub id: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseKeepAliveResponse {
    #[prost(int64, tag = "2")]
    pub id: i64,
    /// Zero or less if the lease no longer exists.
    #[prost(int64, tag = "3")]
    pub ttl_s: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct StatusRequest {}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub member_id: u64,
    #[prost(int64, tag = "3")]
    pub revision: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct StatusResponse {
    /// Contains the id of the node that answers.
    #[prost(message, required, tag = "1")]
    pub header: ResponseHeader,
    #[prost(string, tag = "2")]
    pub version: String,
    /// 0 while there is no leader.
    #[prost(uint64, tag = "4")]
    pub leader: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_bytes_of_etcd() {
        let put = PutRequest { key: "k".into(), value: "vv".into(), lease: 300 };
        assert_eq!(put.encode_to_vec(), [0x0a, 1, b'k', 0x12, 2, b'v', b'v', 0x18, 0xac, 0x02]);
        assert_eq!(PutRequest::decode(&put.encode_to_vec()[..]), Ok(put));
        assert!(RangeRequest::default().encode_to_vec().is_empty());
        let range = RangeRequest { key: "a".into(), serializable: true, ..RangeRequest::default() };
        assert_eq!(range.encode_to_vec(), [0x0a, 1, b'a', 0x38, 1]);
        assert_eq!(LeaseGrantRequest { ttl_s: 30, id: 0 }.encode_to_vec(), [0x08, 30]);
    }

    #[test]
    fn watch_messages_have_the_bytes_of_etcd() {
        let event = |kind, key: &'static str, mod_revision| WatchEvent {
            kind,
            key_value: KeyValue { key: key.into(), mod_revision },
        };
        let response = WatchResponse { events: vec![event(0, "a", 7), event(1, "b", 8)], ..WatchResponse::default() };
        let bytes = [0x5a, 7, 0x12, 5, 0x0a, 1, b'a', 0x18, 7, 0x5a, 9, 0x08, 1, 0x12, 5, 0x0a, 1, b'b', 0x18, 8];
        assert_eq!(response.encode_to_vec(), bytes);
        assert_eq!(WatchResponse::decode(&bytes[..]), Ok(response));
        let request = WatchRequest { create: WatchCreateRequest { key: "a".into(), range_end: "b".into() } };
        assert_eq!(request.encode_to_vec(), [0x0a, 6, 0x0a, 1, b'a', 0x12, 1, b'b']);
    }

    #[test]
    fn unknown_fields_are_skipped() {
        // A header, two key-values and the count.
        let answer = [0x0a, 2, 0x10, 5, 0x12, 3, 0x0a, 1, b'x', 0x12, 0, 0x20, 2];
        assert_eq!(RangeResponse::decode(&answer[..]), Ok(RangeResponse { count: 2 }));
        let status = [0x0a, 4, 0x08, 1, 0x10, 7, 0x12, 1, b'3', 0x18, 9, 0x20, 7];
        let header = ResponseHeader { member_id: 7, revision: 0 };
        let expected = StatusResponse { header, version: "3".to_owned(), leader: 7 };
        assert_eq!(StatusResponse::decode(&status[..]), Ok(expected));
    }
}
