//! What holds for every stream of gRPC messages. For unit tests and `scripts/long/fuzz`.

use super::*;

/// Small, so that short inputs exceed it.
const MESSAGE_BYTES_MAX: usize = 1_500;

#[derive(Clone, PartialEq, Message)]
struct Text {
    #[prost(string, tag = "1")]
    text: String,
}

pub(super) fn framed(text: &str) -> Vec<u8> {
    let message = Text { text: text.to_owned() }.encode_to_vec();
    [&grpc_prefix(message.len())[..], &message].concat()
}

/// The texts of all messages that arrive in these chunks, and the status if reading fails.
pub(super) async fn read(chunks: Vec<Vec<u8>>, bytes_max: usize, kib_max: usize) -> (Vec<String>, Option<Code>) {
    let chunks = stream::iter(chunks.into_iter().map(|chunk| Ok::<_, Infallible>(Bytes::from(chunk))));
    let mut reader = MessageReader {
        body: Body::from_stream(chunks).into_data_stream(),
        buffer: BytesMut::new(),
        bytes_max,
        account: BodyAccount::with_text_kib(kib_max),
    };
    let mut texts = Vec::new();
    loop {
        match reader.next::<Text>().await {
            Ok(Some(message)) => texts.push(message.text),
            Ok(None) => return (texts, None),
            Err(status) => return (texts, Some(status.code())),
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    [1, 1_200, MESSAGE_BYTES_MAX].map(|bytes| [framed("a"), framed(""), framed(&"b".repeat(bytes))].concat()).to_vec()
}

/// Chunks of any size give the same messages and status. The reader needs memory for one message and one chunk. With
/// less, it may refuse the rest, but skips no message.
pub async fn check(sent: &[u8], size: usize) {
    let at_once = |bytes: Vec<u8>| read(vec![bytes], MESSAGE_BYTES_MAX, 1 << 20);
    let in_chunks = |kib_max| read(sent.chunks(size).map(<[u8]>::to_vec).collect(), MESSAGE_BYTES_MAX, kib_max);
    let whole = at_once(sent.to_vec()).await;
    assert_eq!(in_chunks((PREFIX_BYTES + MESSAGE_BYTES_MAX + size).div_ceil(1 << 10)).await, whole);
    match in_chunks(1).await {
        (texts, Some(Code::Unavailable)) => assert!(whole.0.starts_with(&texts)),
        all => assert_eq!(all, whole),
    }
    let written = whole.0.iter().flat_map(|text| framed(text)).collect();
    assert_eq!(at_once(written).await, (whole.0, None));
}
