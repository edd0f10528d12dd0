//! Reads request bodies. Size, time, and the memory of all bodies together are bounded.

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, Version, header};
use futures_util::StreamExt;
use rollcall_node::Load;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::active_request::ActiveRequest;
use super::body_budget::{BodyAccount, Permit, TextLength, TextShare, overloaded, parsed_bytes, queue_deadline};
use super::fault::Faults;
use super::json::{self, LEVELS_MAX};
use super::reply::{self, Failure};
use crate::limits::{BODY_BYTES_MAX, BODY_TIMEOUT, DISCARDED_BYTES_MAX, PARSED_BYTES_MAX};

/// What a route accepts.
#[derive(Clone, Copy)]
pub(crate) struct BodyLimits {
    pub(crate) bytes_max: usize,
    pub(crate) levels_max: usize,
    /// The most memory that the route's handler needs to work on this text.
    pub(crate) parsed_bytes: fn(&[u8]) -> usize,
    pub(crate) parsed_bytes_max: usize,
}

impl BodyLimits {
    pub(crate) fn up_to(bytes_max: usize) -> Self {
        Self { bytes_max, levels_max: LEVELS_MAX, parsed_bytes, parsed_bytes_max: PARSED_BYTES_MAX }
    }
}

/// A write's part of the memory for trees. The request itself keeps the part for its text.
pub(crate) struct BodyMemory {
    _permit: Option<Permit>,
}

/// A parsed body. Keep its memory until the value has become something smaller.
pub(crate) struct JsonBody {
    pub(crate) value: Value,
    pub(crate) memory: BodyMemory,
}

/// The bytes of a body. Its memory also covers parsing them.
pub(crate) struct TextBody {
    pub(crate) text: Vec<u8>,
    pub(crate) memory: BodyMemory,
}

/// The error for a request without its required body.
pub(crate) fn body_missing() -> Failure {
    Failure::fault("", "a JSON body is required")
}

/// Parses a body of the usual size. Returns `None` if the request has no body, like all functions here.
/// The body `null` counts as none.
pub(crate) fn parse_body<T>(
    request: Request<Body>,
    deadline: Instant,
    parse: impl FnOnce(Value) -> Result<T, Faults>,
) -> impl Future<Output = Result<Option<T>, Failure>> {
    parse_body_up_to(request, BODY_BYTES_MAX, deadline, parse)
}

/// As [`parse_body`], with another limit. Only the text of a write still counts when this returns, so the caller must
/// pack or drop any tree in the result before it waits.
pub(crate) async fn parse_body_up_to<T>(
    request: Request<Body>,
    bytes_max: usize,
    deadline: Instant,
    parse: impl FnOnce(Value) -> Result<T, Faults>,
) -> Result<Option<T>, Failure> {
    // Generated clients send `null` for an optional body that their caller leaves out.
    let body = read_json_body(request, bytes_max, deadline).await?.filter(|body| !body.value.is_null());
    body.map(|body| parse(body.value).map_err(Failure::from_faults)).transpose()
}

/// Reads JSON of at most `bytes_max`.
pub(crate) async fn read_json_body(
    request: Request<Body>,
    bytes_max: usize,
    deadline: Instant,
) -> Result<Option<JsonBody>, Failure> {
    read_json_within(request, BodyLimits::up_to(bytes_max), deadline).await
}

/// Reads a body of at most `bytes_max`, with any content type.
pub(crate) async fn read_text_body(
    request: Request<Body>,
    bytes_max: usize,
    deadline: Instant,
) -> Result<Option<TextBody>, Failure> {
    read_text_within(request, BodyLimits::up_to(bytes_max), deadline).await
}

/// Reads JSON within these limits.
pub(crate) async fn read_json_within(
    request: Request<Body>,
    limits: BodyLimits,
    deadline: Instant,
) -> Result<Option<JsonBody>, Failure> {
    let Some(body) = read_json_text(request, limits, deadline).await? else { return Ok(None) };
    let value = parse(&body.text, limits.levels_max)?;
    Ok(Some(JsonBody { value, memory: body.memory }))
}

/// As [`read_json_within`], for a caller that parses the text itself.
pub(crate) async fn read_json_text(
    request: Request<Body>,
    limits: BodyLimits,
    deadline: Instant,
) -> Result<Option<TextBody>, Failure> {
    let content_type = request.headers().get(header::CONTENT_TYPE).cloned();
    let Some(body) = read_text_within(request, limits, deadline).await? else { return Ok(None) };
    check_content_type(content_type.as_ref())?;
    Ok(Some(body))
}

/// Parses the text of a body.
pub(crate) fn parse(text: &[u8], levels_max: usize) -> Result<Value, Failure> {
    json::parse(text, levels_max).map_err(|error| {
        // The parser names only a position. Windows PowerShell, for example, saves files in UTF-16.
        let cause = match str::from_utf8(text) {
            Err(_) => ": the body is not UTF-8",
            // JSON that breaks a rule of the node, which the error names.
            Ok(_) if error.is_data() => "",
            Ok(_) => ": the body is not JSON",
        };
        Failure::coded_fault("malformed_json", "", format!("{error}{cause}"))
    })
}

async fn read_text_within(
    request: Request<Body>,
    limits: BodyLimits,
    deadline: Instant,
) -> Result<Option<TextBody>, Failure> {
    if request.body().is_end_stream() {
        return Ok(None);
    }
    let (parts, body) = request.into_parts();
    let bytes_max = limits.bytes_max;
    let declared = content_length(&parts.headers);
    let asks_first = parts.headers.contains_key(header::EXPECT);
    if declared.is_some_and(|bytes| bytes > DISCARDED_BYTES_MAX || (asks_first && bytes > bytes_max)) {
        // Either the client waits for permission to send the body, or the body is too large even to be discarded.
        return Err(too_large(bytes_max));
    }
    let active = parts.extensions.get::<ActiveRequest>().expect("the edge adds it to every request");
    let (account, wait_until) = (active.body_account(), queue_deadline(deadline));
    // The streams of HTTP/2 share their connection's window. The unread text of one that waits would hold up all others,
    // also heartbeats and those for which it waits.
    let wait_for_text_until = if parts.version == Version::HTTP_2 { Instant::now() } else { wait_until };
    let arrival = Arrival { account: &account, declared, bytes_max, deadline, wait_until: wait_for_text_until };
    let (mut text, share) = arrival.collect(body).await?;
    // Not every parser of the protocols skips the byte order mark that some libraries write.
    text.drain(..text.len() - json::strip_bom(&text).len());
    if text.is_empty() {
        return Ok(None);
    }
    check_content_encoding(&parts.headers)?;
    let tree_bytes = (limits.parsed_bytes)(&text);
    let mut tree = account.reserve_tree_up_to(tree_bytes, limits.parsed_bytes_max, wait_until).await?;
    // A read needs its query until it ends. A write becomes commands of about the size of its text, and it may wait
    // with them long before the queue of commands counts them.
    active.keep_until_end(share, tree.take_if(|_| account.load == Load::Read));
    Ok(Some(TextBody { text, memory: BodyMemory { _permit: tree } }))
}

/// The terms on which the text of a body arrives.
struct Arrival<'a> {
    account: &'a BodyAccount,
    declared: Option<usize>,
    bytes_max: usize,
    deadline: Instant,
    /// How long the request may wait for memory.
    wait_until: Instant,
}

impl Arrival<'_> {
    async fn collect(&self, body: Body) -> Result<(Vec<u8>, TextShare), Failure> {
        let Self { account, declared, bytes_max, deadline, wait_until } = *self;
        let mut chunks = body.into_data_stream();
        let (mut text, mut share) = (Vec::new(), TextShare::Free);
        let (mut seen, mut begun, mut has_waited) = (0, Instant::now(), false);
        while seen <= DISCARDED_BYTES_MAX {
            let until = deadline.min(begun + BODY_TIMEOUT);
            let chunk = match timeout_at(until, chunks.next()).await {
                Ok(Some(chunk)) => chunk.map_err(broke_off)?,
                Ok(None) => break,
                // The node has used up the client's time.
                Err(_) if has_waited => return Err(overloaded()),
                Err(_) => return Err(reply::body_timeout(until.saturating_duration_since(begun))),
            };
            seen += chunk.len();
            if seen.max(declared.unwrap_or_default()) > bytes_max {
                (text, share) = (Vec::new(), TextShare::Free);
                continue;
            }
            if seen > text.capacity() {
                let capacity = (2 * text.capacity()).min(declared.unwrap_or(bytes_max)).max(seen);
                if !account.try_cover(&mut share, capacity) {
                    let length = declared.map_or(TextLength::AtMost(bytes_max), TextLength::Declared);
                    share = Box::pin(account.reserve_text(capacity, length, wait_until)).await?;
                    (begun, has_waited) = (Instant::now(), true);
                }
                text.reserve_exact(capacity - text.len());
            }
            text.extend_from_slice(&chunk);
        }
        if seen > bytes_max { Err(too_large(bytes_max)) } else { Ok((text, share)) }
    }
}

fn broke_off(error: axum::Error) -> Failure {
    Failure::coded_fault("incomplete_body", "", format!("the body broke off: {error}"))
}

fn content_length(headers: &HeaderMap) -> Option<usize> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn too_large(bytes_max: usize) -> Failure {
    let detail = format!("the body is larger than {bytes_max} bytes");
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", detail)
}

fn unsupported(detail: String) -> Failure {
    Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported_media_type", detail)
}

fn check_content_encoding(headers: &HeaderMap) -> Result<(), Failure> {
    match headers.get(header::CONTENT_ENCODING).filter(|encoding| *encoding != "identity") {
        Some(encoding) => Err(unsupported(format!("the content encoding {encoding:?} is not understood"))),
        None => Ok(()),
    }
}

/// A body without a content type counts as JSON.
fn check_content_type(content_type: Option<&HeaderValue>) -> Result<(), Failure> {
    let Some(content_type) = content_type else { return Ok(()) };
    let text = content_type.to_str().unwrap_or_default();
    let media_type = text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_json = media_type == "application/json" || (media_type.contains('/') && media_type.ends_with("+json"));
    if is_json {
        Ok(())
    } else {
        Err(unsupported(format!("the content type must be application/json, is {content_type:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::tests::sample;
    use crate::http::{EdgeContext, EndpointTable};
    use crate::limits::BATCH_BYTES_MAX;
    use futures_util::{FutureExt, stream};
    use rollcall_node::RequestTrace;
    use std::pin::pin;
    use std::sync::Arc;
    use std::time::Duration;

    fn edge_context() -> Arc<EdgeContext> {
        Arc::new(EdgeContext::new(String::new(), false, Arc::new(EndpointTable::new(sample::protocols()).0)))
    }

    fn request_in(context: &Arc<EdgeContext>) -> ActiveRequest {
        let endpoint = context.table.find(&axum::http::Method::POST, "/api/services/register");
        let trace = RequestTrace::on_connection(crate::http::request::request_id(&HeaderMap::new()), None);
        ActiveRequest::new(context.clone(), &endpoint, trace)
    }

    /// A request of a node that has no other requests.
    fn active_request() -> ActiveRequest {
        request_in(&edge_context())
    }

    fn later() -> Instant {
        Instant::now() + Duration::from_secs(5)
    }

    async fn read(
        builder: axum::http::request::Builder,
        body: Body,
        bytes_max: usize,
    ) -> Result<Option<Value>, Failure> {
        let request = builder.extension(active_request()).body(body).unwrap();
        Ok(read_json_body(request, bytes_max, later()).await?.map(|body| body.value))
    }

    #[tokio::test]
    async fn content_type_is_json_or_missing() {
        let with = |content_type: &str| Request::builder().header("content-type", content_type);
        assert_eq!(read(Request::builder(), Body::from("{}"), 10).await.unwrap(), Some(serde_json::json!({})));
        assert!(read(with("application/json; charset=utf-8"), Body::from("1"), 10).await.is_ok());
        assert!(read(with("application/merge-patch+json"), Body::from("1"), 10).await.is_ok());
        assert_eq!(read(with("text/plain"), Body::from("1"), 10).await.unwrap_err().status(), 415);
        assert_eq!(read(with("text/plain"), Body::empty(), 10).await.unwrap(), None);
    }

    #[tokio::test]
    async fn text_begins_after_the_byte_order_mark() {
        let request = Request::builder().extension(active_request()).body(Body::from("\u{feff}{}")).unwrap();
        let body = read_text_body(request, 10, later()).await.unwrap().expect("there is a body");
        assert_eq!(body.text, b"{}");
    }

    #[tokio::test]
    async fn body_is_bounded_and_must_be_json() {
        let failure = read(Request::builder(), Body::from("[1,2,3,4]"), 8).await.unwrap_err();
        assert_eq!((failure.status().as_u16(), failure.code()), (413, "body_too_large"));
        let never = Body::from_stream(futures_util::stream::pending::<Result<bytes::Bytes, std::io::Error>>());
        let failure = read(Request::builder().header("content-length", "10000000000"), never, 8).await.unwrap_err();
        assert_eq!(failure.status().as_u16(), 413, "the node does not wait for 10 GB");
        let failure = read(Request::builder(), Body::from("{\"a\":"), 8).await.unwrap_err();
        assert_eq!((failure.status().as_u16(), failure.code()), (400, "malformed_json"));
        assert!(failure.detail().contains("line 1 column 5"), "{}", failure.detail());
    }

    #[tokio::test]
    async fn body_whose_tree_could_never_fit_is_refused() {
        let leases = vec!["[[[[[[[[0]]]]]]]]"; 230_000].join(",");
        let body = Body::from(format!(r#"{{"leases":[{leases}]}}"#));
        let failure = read(Request::builder(), body, BATCH_BYTES_MAX).await.unwrap_err();
        assert_eq!((failure.status().as_u16(), failure.code()), (413, "body_too_large"));
        assert!(failure.detail().ends_with("at most 48 MiB are allowed"), "{}", failure.detail());
    }

    /// Reads a body that announces 4 MiB, and stops after so many bytes.
    async fn read_stalled(active: &ActiveRequest, bytes: usize) -> Failure {
        let sent = stream::iter([Ok::<_, std::io::Error>(vec![b' '; bytes])]).chain(stream::pending());
        let request = Request::builder().extension(active.clone()).header("content-length", BATCH_BYTES_MAX);
        let read = read_text_body(request.body(Body::from_stream(sent)).unwrap(), BATCH_BYTES_MAX, later());
        read.await.err().expect("the body never ends")
    }

    #[tokio::test(start_paused = true)]
    async fn large_body_waits_for_others_and_small_one_does_not() {
        let active = active_request();
        let read = async |bytes: usize, version| {
            let request = Request::builder().extension(active.clone()).version(version);
            let request = request.header("content-length", bytes).body(Body::from(vec![b' '; bytes])).unwrap();
            let read = read_text_body(request, BATCH_BYTES_MAX, later()).await;
            active.finish();
            read.map(drop).map_err(|failure| failure.code())
        };
        let stall = |bytes| {
            let mut stalled = Box::pin(read_stalled(&active, bytes));
            assert!(stalled.as_mut().now_or_never().is_none(), "the node waits for the body");
            stalled
        };
        let _announced = [1; 20].map(stall);
        let at_once = read(1 << 20, Version::HTTP_11).now_or_never();
        assert_eq!(at_once, Some(Ok(())), "announced bytes do not count before they arrive");

        let stalled = [BATCH_BYTES_MAX - 1; 8].map(stall);
        assert_eq!(read(BODY_BYTES_MAX, Version::HTTP_11).now_or_never(), Some(Ok(())));
        assert_eq!(read(1 << 20, Version::HTTP_2).await, Err("overloaded"));
        assert_eq!(read(1 << 20, Version::HTTP_11).await, Err("overloaded"));
        let mut waiting = pin!(read(1 << 20, Version::HTTP_11));
        assert_eq!(waiting.as_mut().now_or_never(), None);
        drop(stalled);
        assert_eq!(waiting.await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn p11_text_of_a_write_counts_until_its_request_ends() {
        let context = edge_context();
        let read = async |active: &ActiveRequest| {
            let text = format!("0{}", " ".repeat(BATCH_BYTES_MAX - 1));
            let request = Request::builder().extension(active.clone()).body(Body::from(text)).unwrap();
            parse_body_up_to(request, BATCH_BYTES_MAX, later(), |_| Ok(())).await.map_err(|failure| failure.code())
        };
        let mut others = Vec::from([(); 16].map(|()| request_in(&context)));
        let mut last = Ok(None);
        for active in &others {
            last = read(active).await;
        }
        assert_eq!(last, Err("overloaded"));
        others.clear();
        assert_eq!(read(&request_in(&context)).await, Ok(Some(())));
    }

    #[tokio::test(start_paused = true)]
    async fn missing_body_ends_at_the_deadline() {
        assert_eq!(read_stalled(&active_request(), 1).await.status(), 408);
    }
}
