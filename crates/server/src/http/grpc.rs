//! gRPC on the client port: requests and responses are streams of Protobuf messages by HTTP/2, and a status ends each
//! response.
//!
//! The statuses are tonic's. The framing is our own, because tonic bounds each request only, and copies each
//! response. Here all requests share the memory for bodies, and thousands of streams send one long message without a
//! copy.

#[cfg(any(test, fuzzing))]
pub mod fuzz;

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, BodyDataStream, HttpBody};
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, Version, header};
use axum::response::Response;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use hyper::body::Frame;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::active_request::ActiveRequest;
use super::body_budget::{BodyAccount, TextLength, TextShare};
use super::reply::Failure;
use crate::limits::BODY_TIMEOUT;

const CONTENT_TYPE: &str = "application/grpc";

/// Before each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// The most memory of a decoded field, apart from its text: an entry in a map of strings, while that map grows.
const FIELD_BYTES: usize = 168;

/// Whether the client calls a method by gRPC.
pub(super) fn is_grpc(request: &Request<Body>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    // `application/grpc-web` is another protocol.
    let encoding = content_type.and_then(|text| text.strip_prefix(CONTENT_TYPE));
    let is_call = encoding.is_some_and(|text| text.is_empty() || text.starts_with(['+', ';']));
    is_call && request.version() == Version::HTTP_2
}

/// The status that tells a client about an error.
pub(crate) fn grpc_status(error: impl Into<Failure>) -> Status {
    let failure = error.into();
    let code = match failure.status() {
        StatusCode::BAD_REQUEST => Code::InvalidArgument,
        StatusCode::UNAUTHORIZED => Code::Unauthenticated,
        StatusCode::FORBIDDEN => Code::PermissionDenied,
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED => Code::Unimplemented,
        StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => Code::DeadlineExceeded,
        StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS => Code::ResourceExhausted,
        StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
        _ => Code::Internal,
    };
    Status::new(code, failure.detail())
}

/// The response to a refused call. It has no body, and the client reads the status from the headers.
pub(super) fn error_response(failure: Failure) -> Response {
    grpc_status(failure).into_http()
}

/// Returns the messages of a call, each of at most `bytes_max`. They end when the client ends its side of the stream.
pub(crate) fn grpc_messages<M: Message + Default + 'static>(
    request: Request<Body>,
    bytes_max: usize,
) -> Result<impl Stream<Item = Result<M, Status>> + Send + 'static, Failure> {
    if !is_grpc(&request) {
        let detail = "this is a gRPC method: call it by HTTP/2, with the content type application/grpc";
        return Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported_media_type", detail));
    }
    let active = request.extensions().get::<ActiveRequest>().expect("the edge adds it to every request");
    let account = active.body_account();
    let body = request.into_body().into_data_stream();
    let reader = MessageReader { body, buffer: BytesMut::new(), bytes_max, account };
    Ok(stream::try_unfold(reader, |mut reader| async move {
        let message = reader.next::<M>().await;
        message.map(|message| message.map(|message| (message, reader)))
    }))
}

struct MessageReader {
    body: BodyDataStream,
    /// What has arrived after the last message. Empty while the client is idle, because most streams are.
    buffer: BytesMut,
    bytes_max: usize,
    account: BodyAccount,
}

/// The most memory that this message takes when it is decoded. That holds only while no message of a client has
/// repeated fields below its top level.
fn decoded_bytes(text: &[u8]) -> usize {
    let (mut rest, mut fields) = (text, 0);
    while let Ok((tag, wire_type)) = decode_key(&mut rest)
        && skip_field(wire_type, tag, &mut rest, DecodeContext::default()).is_ok()
    {
        fields += 1;
    }
    fields * FIELD_BYTES + text.len()
}

impl MessageReader {
    async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let mut due = (!self.buffer.is_empty()).then(|| Instant::now() + BODY_TIMEOUT);
        let mut share = TextShare::Free;
        loop {
            if let Some(text) = self.take_message()? {
                let reserving = self.account.reserve_tree(decoded_bytes(&text), Instant::now() + BODY_TIMEOUT);
                let _permit = reserving.await.map_err(grpc_status)?;
                let message = M::decode(text);
                if self.buffer.is_empty() {
                    self.buffer = BytesMut::new();
                }
                return message
                    .map(Some)
                    .map_err(|error| Status::invalid_argument(format!("a message does not parse: {error}")));
            }
            let chunk = match due {
                None => self.body.next().await,
                // A client that sends half of a message must not hold its memory.
                Some(due) => timeout_at(due, self.body.next())
                    .await
                    .map_err(|_| Status::deadline_exceeded("the rest of a message did not arrive in time"))?,
            };
            let Some(chunk) = chunk else {
                let is_complete = self.buffer.is_empty();
                return if is_complete { Ok(None) } else { Err(Status::invalid_argument("a message broke off")) };
            };
            let chunk = chunk.map_err(|error| Status::cancelled(format!("the request broke off: {error}")))?;
            let bytes = self.buffer.len() + chunk.len();
            if !self.account.try_cover(&mut share, bytes) {
                // As with any body by HTTP/2, waiting for its text would hold up the connection.
                let length = TextLength::AtMost(PREFIX_BYTES + self.bytes_max);
                share = self.account.reserve_text(bytes, length, Instant::now()).await.map_err(grpc_status)?;
            }
            self.buffer.extend_from_slice(&chunk);
            due.get_or_insert_with(|| Instant::now() + BODY_TIMEOUT);
        }
    }

    /// `None` if the next message has not arrived completely.
    fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let [compression, length @ ..] = *prefix;
        if compression != 0 {
            return Err(Status::unimplemented("this node reads no compressed messages"));
        }
        let bytes = u32::from_be_bytes(length) as usize;
        if bytes > self.bytes_max {
            let detail = format!("a message has {bytes} bytes, and {} are allowed", self.bytes_max);
            return Err(Status::resource_exhausted(detail));
        }
        if self.buffer.len() < PREFIX_BYTES + bytes {
            return Ok(None);
        }
        self.buffer.advance(PREFIX_BYTES);
        Ok(Some(self.buffer.split_to(bytes).freeze()))
    }
}

/// What precedes a message of this length.
pub(crate) fn grpc_prefix(bytes: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = u32::try_from(bytes).expect("no message has 4 GiB").to_be_bytes();
    [0, a, b, c, d]
}

/// A response that consists of these parts of messages, and of the status at their end.
pub(crate) fn grpc_response(parts: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Response {
    let mut response = Response::new(Body::new(ResponseBody { parts: Box::pin(parts), is_over: false }));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    response
}

struct ResponseBody<S> {
    parts: Pin<Box<S>>,
    is_over: bool,
}

impl<S: Stream<Item = Result<Bytes, Status>>> HttpBody for ResponseBody<S> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let status = match ready!(self.parts.as_mut().poll_next(context)) {
            Some(Ok(part)) => return Poll::Ready(Some(Ok(Frame::data(part)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.is_over = true;
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).expect("tonic encodes the detail");
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

#[cfg(test)]
mod tests {
    use super::fuzz::{check, framed, read, seeds};
    use super::*;

    #[tokio::test]
    async fn messages_are_read_however_they_are_cut() {
        let all = [framed("a"), framed(""), framed(&"b".repeat(300))].concat();
        let expected = (vec!["a".to_owned(), String::new(), "b".repeat(300)], None);
        for size in [1, 3, 7, 64, all.len()] {
            let chunks = all.chunks(size).map(<[u8]>::to_vec).collect();
            assert_eq!(read(chunks, 1_000, 64).await, expected, "in chunks of {size}");
            for seed in seeds() {
                check(&seed, size).await;
            }
        }
    }

    #[tokio::test]
    async fn p11_faulty_messages_end_the_call() {
        let compressed = [&[1][..], &framed("b")[1..]].concat();
        let cut = framed("b")[..6].to_vec();
        let long = framed(&"b".repeat(100));
        let malformed = [&grpc_prefix(2)[..], &[0x0a, 200]].concat();
        for (bad, code) in [
            (compressed, Code::Unimplemented),
            (cut, Code::InvalidArgument),
            (long, Code::ResourceExhausted),
            (malformed, Code::InvalidArgument),
        ] {
            assert_eq!(read(vec![framed("a"), bad], 50, 64).await, (vec!["a".to_owned()], Some(code)));
        }
        let large = framed(&"b".repeat(2_048)).chunks(1_024).map(<[u8]>::to_vec).collect();
        assert_eq!(read(large, 4_096, 1).await, (Vec::new(), Some(Code::Unavailable)));
    }

    #[test]
    fn only_calls_by_http2_are_grpc() {
        let request = |content_type: &str, version| {
            let request = Request::builder().version(version).header("content-type", content_type);
            is_grpc(&request.body(Body::empty()).unwrap())
        };
        for content_type in ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"] {
            assert!(request(content_type, Version::HTTP_2), "{content_type}");
            assert!(!request(content_type, Version::HTTP_11), "{content_type}");
        }
        for content_type in ["application/grpc-web", "application/json", ""] {
            assert!(!request(content_type, Version::HTTP_2), "{content_type}");
        }
    }
}
