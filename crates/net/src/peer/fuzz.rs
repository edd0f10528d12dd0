//! What holds for every stream of frames from a peer. For unit tests and `scripts/long/fuzz`.

use std::pin::pin;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use rollcall_replica::{ByteStream, PeerRefusal, PeerRoute};
use tokio_util::codec::Decoder;

use super::receive::RequestReader;
use super::{Member, PeerService, codec, decode_frame, encode_frame};
use crate::fuzz::in_parts;
use crate::limits::{PEER_BODIES_KIB_MAX, PEER_SMALL_BYTES_MAX};

/// Takes the sender of an append for a member, and every other one for a stranger.
#[derive(Clone)]
struct Follower;

impl Member for Follower {
    fn is_addressed(&self, route: PeerRoute, _: &[u8]) -> bool {
        route == PeerRoute::Append
    }

    fn sender_address(&self, _: PeerRoute, _: &[u8]) -> Option<String> {
        None
    }

    async fn handle_peer(&self, _: PeerRoute, _: Bytes) -> Result<Bytes, PeerRefusal> {
        unreachable!("the reader handles no request")
    }

    async fn handle_snapshot(&self, _: ByteStream) -> Result<Bytes, PeerRefusal> {
        unreachable!("the reader handles no request")
    }

    fn contact_lost(&self) {}
}

/// Small and large requests, first of a stranger and then of a member.
pub fn seeds() -> Vec<Vec<u8>> {
    let frame = |route: PeerRoute, bytes: usize| {
        let mut frame = encode_frame(7, route.number(), vec![1; bytes].into());
        frame.copy_to_bytes(frame.remaining())
    };
    let stream = |bytes| [frame(PeerRoute::Info, bytes), frame(PeerRoute::Append, bytes)].concat();
    [0, 10, PEER_SMALL_BYTES_MAX + 1].map(stream).to_vec()
}

/// In parts of any sizes, the reader of requests finds the same frames as the reader of responses, which is tokio's.
/// It keeps no large request of a stranger, and its budget counts those of a member. The runtime's clock must be
/// paused, because strangers have little time.
pub async fn check(sent: &[u8], sizes: &[usize]) {
    let service = PeerService::default();
    service.set_member(Follower);
    let used_kib = || PEER_BODIES_KIB_MAX - service.budget().available_permits();
    let mut requests = pin!(RequestReader::new(in_parts(sent, sizes), service.clone()).into_stream());
    let (mut rest, mut from_member) = (BytesMut::from(sent), false);
    while let Some((number, tag, body)) = codec().decode(&mut rest).ok().flatten().and_then(decode_frame) {
        let request = requests.next().await.expect("a request").expect("a valid frame");
        from_member |= tag == PeerRoute::Append.number();
        let is_small = body.len() <= PEER_SMALL_BYTES_MAX;
        assert_eq!((request.number, request.tag, request.from_member), (number, tag, from_member));
        assert_eq!(request.body.as_ref(), (is_small || from_member).then_some(&body));
        assert_eq!(used_kib(), if is_small || !from_member { 0 } else { body.len().div_ceil(1 << 10) });
    }
    while let Some(Ok(request)) = requests.next().await {
        assert_eq!(request.body, None, "the frame is incomplete");
    }
    assert_eq!(used_kib(), 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p11_frames_are_read_however_they_are_cut() {
        for seed in seeds() {
            for sizes in [&[1][..], &[3, 200], &[seed.len()]] {
                check(&seed, sizes).await;
                check(&seed[..seed.len() - 1], sizes).await;
            }
        }
    }
}
