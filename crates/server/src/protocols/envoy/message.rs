//! The messages of xDS, as far as this protocol reads or writes them. Readers skip fields that they do not know.

use std::collections::HashMap;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use crate::http::grpc_prefix;

/// Shorter ends of messages are copied, because a frame costs more.
const SHARED_BYTES_MIN: usize = 4 << 10;

#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct ClientNode {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    /// The client's library.
    #[prost(string, tag = "6")]
    pub(super) user_agent_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ErrorDetail {
    #[prost(string, tag = "2")]
    pub(super) message: String,
}

/// A request of the variant "state of the world".
#[derive(Clone, PartialEq, Message)]
pub(super) struct DiscoveryRequest {
    #[prost(string, tag = "1")]
    pub(super) version_info: String,
    #[prost(message, optional, tag = "2")]
    pub(super) node: Option<ClientNode>,
    #[prost(string, repeated, tag = "3")]
    pub(super) resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    pub(super) type_url: String,
    #[prost(string, tag = "5")]
    pub(super) response_nonce: String,
    #[prost(message, optional, tag = "6")]
    pub(super) error_detail: Option<ErrorDetail>,
}

/// A request of the variant "delta".
#[derive(Clone, PartialEq, Message)]
pub(super) struct DeltaDiscoveryRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) node: Option<ClientNode>,
    #[prost(string, tag = "2")]
    pub(super) type_url: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) resource_names_subscribe: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(super) resource_names_unsubscribe: Vec<String>,
    #[prost(map = "string, string", tag = "5")]
    pub(super) initial_resource_versions: HashMap<String, String>,
    #[prost(string, tag = "6")]
    pub(super) response_nonce: String,
    #[prost(message, optional, tag = "7")]
    pub(super) error_detail: Option<ErrorDetail>,
}

/// A response of either variant, without its resources.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ResponseHead {
    /// Of all resources.
    #[prost(string, tag = "1")]
    pub(super) version: String,
    #[prost(string, tag = "4")]
    pub(super) type_url: String,
    #[prost(string, tag = "5")]
    pub(super) nonce: String,
}

/// A resource in a delta response, without its content.
#[derive(Clone, PartialEq, Message)]
struct ResourceHead {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(string, tag = "3")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Any {
    #[prost(string, tag = "1")]
    pub(super) type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
}

/// A `ClusterLoadAssignment` without its endpoints, which many streams share.
#[derive(Clone, PartialEq, Message)]
pub(super) struct AssignmentHead {
    #[prost(string, tag = "1")]
    pub(super) cluster_name: String,
}

/// An encoded message. Many streams can share its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Encoded {
    pub(super) head: Vec<u8>,
    pub(super) tail: Bytes,
}

impl Encoded {
    fn len(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    /// Puts this message into a field of another one, after its other fields. Readers accept fields in any order.
    fn within(self, message: &impl Message, field: u32) -> Self {
        let mut head = message.encode_to_vec();
        encode_key(field, WireType::LengthDelimited, &mut head);
        encode_varint(self.len() as u64, &mut head);
        head.extend(self.head);
        Self { head, tail: self.tail }
    }
}

/// What a client can ask for by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resource {
    pub(super) name: String,
    /// Equal for equal content, at every node.
    pub(super) version: String,
    pub(super) content: Encoded,
}

/// Encodes a response with the prefix of gRPC. Returns its parts.
pub(super) fn encode_response(head: &ResponseHead, resources: Vec<Resource>, is_delta: bool) -> Vec<Bytes> {
    let (mut parts, mut text) = (Vec::new(), head.encode_to_vec());
    for Resource { name, version, content } in resources {
        let mut resource = content.within(&Any { type_url: head.type_url.clone(), value: Vec::new() }, 2);
        if is_delta {
            resource = resource.within(&ResourceHead { version, name }, 2);
        }
        let Encoded { head, tail } = resource.within(&(), 2);
        text.extend(head);
        if tail.len() < SHARED_BYTES_MIN {
            text.extend_from_slice(&tail);
        } else {
            parts.extend([std::mem::take(&mut text).into(), tail]);
        }
    }
    parts.push(Bytes::from(text));
    let bytes = parts.iter().map(Bytes::len).sum();
    parts.insert(0, Bytes::copy_from_slice(&grpc_prefix(bytes)));
    parts.retain(|part| !part.is_empty());
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, PartialEq, Message)]
    struct Response {
        #[prost(string, tag = "1")]
        version: String,
        #[prost(message, repeated, tag = "2")]
        resources: Vec<Any>,
        #[prost(string, tag = "4")]
        type_url: String,
        #[prost(string, tag = "5")]
        nonce: String,
    }

    #[derive(Clone, PartialEq, Message)]
    struct DeltaResponse {
        #[prost(message, repeated, tag = "2")]
        resources: Vec<DeltaResource>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct DeltaResource {
        #[prost(string, tag = "1")]
        version: String,
        #[prost(message, optional, tag = "2")]
        resource: Option<Any>,
        #[prost(string, tag = "3")]
        name: String,
    }

    fn decode<M: Message + Default>(parts: &[Bytes]) -> M {
        let text: Vec<u8> = parts.concat();
        assert_eq!(text[..5], grpc_prefix(text.len() - 5));
        M::decode(&text[5..]).expect("a message")
    }

    #[test]
    fn long_ends_are_shared_and_short_ones_copied() {
        let head = ResponseHead { version: "7".to_owned(), type_url: "t".to_owned(), nonce: "1".to_owned() };
        let tails = [Bytes::from(vec![1; 3]), Bytes::from(vec![2; SHARED_BYTES_MIN]), Bytes::new()];
        let resources: Vec<_> = (0..)
            .zip(&tails)
            .map(|(n, tail)| Resource {
                name: format!("n{n}"),
                version: format!("v{n}"),
                content: Encoded { head: vec![n], tail: tail.clone() },
            })
            .collect();
        let content = |n: u8| [&[n][..], &tails[usize::from(n)]].concat();
        let any = |n| Any { type_url: "t".to_owned(), value: content(n) };

        let parts = encode_response(&head, resources.clone(), false);
        assert!(parts.iter().any(|part| part.as_ptr() == tails[1].as_ptr()), "the long end is not copied");
        assert_eq!(parts.len(), 4);
        let expected = Response {
            version: "7".to_owned(),
            resources: vec![any(0), any(1), any(2)],
            type_url: "t".to_owned(),
            nonce: "1".to_owned(),
        };
        assert_eq!(decode::<Response>(&parts), expected);

        let delta: DeltaResponse = decode(&encode_response(&head, resources, true));
        let named = |n| DeltaResource { version: format!("v{n}"), resource: Some(any(n)), name: format!("n{n}") };
        assert_eq!(delta.resources, [named(0), named(1), named(2)]);
    }
}
