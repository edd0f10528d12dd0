//! Reads request bodies. Size, time, and the memory of all bodies together are bounded.

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use bytes::{Buf, BytesMut};
use futures_util::StreamExt;

use serde_json::Value;
use tokio::time::Instant;

use super::active_request::ActiveRequest;
use super::byte_budget::{ByteBudget, Permit};
use super::fault::Faults;
use super::json::{self, LEVELS_MAX};
use super::reply::{self, Failure};
use crate::limits::{BODY_BYTES_MAX, BODY_TIMEOUT, DISCARDED_BYTES_MAX};

/// A parsed body with its part of the memory budget. Keep it until the value has become something smaller.
pub(crate) struct JsonBody {
    pub(crate) value: Value,
    _permit: Permit,
}

/// The bytes of a body with their part of the memory budget.
pub(crate) struct TextBody {
    pub(crate) text: BytesMut,
    permit: Permit,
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

/// As [`parse_body`], with another limit. The permit ends when this returns.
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
    let budget = shared_budget(&request);
    read_json_within(request, bytes_max, LEVELS_MAX, deadline, &budget).await
}

/// Reads a body of at most `bytes_max`, with any content type.
pub(crate) async fn read_text_body(
    request: Request<Body>,
    bytes_max: usize,
    deadline: Instant,
) -> Result<Option<TextBody>, Failure> {
    let budget = shared_budget(&request);
    read_text_within(request, bytes_max, deadline, &budget).await
}

/// The budget that the bodies of all protocols share.
fn shared_budget(request: &Request<Body>) -> ByteBudget {
    let active = request.extensions().get::<ActiveRequest>().expect("the edge adds it to every request");
    active.body_budget().clone()
}

/// Reads JSON of at most `bytes_max` and `levels_max`, within a budget.
pub(crate) async fn read_json_within(
    request: Request<Body>,
    bytes_max: usize,
    levels_max: usize,
    deadline: Instant,
    budget: &ByteBudget,
) -> Result<Option<JsonBody>, Failure> {
    let content_type = request.headers().get(header::CONTENT_TYPE).cloned();
    let Some(body) = read_text_within(request, bytes_max, deadline, budget).await? else { return Ok(None) };
    check_content_type(content_type.as_ref())?;
    let value = parse(&body.text, levels_max)?;
    Ok(Some(JsonBody { value, _permit: body.permit }))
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
    bytes_max: usize,
    deadline: Instant,
    budget: &ByteBudget,
) -> Result<Option<TextBody>, Failure> {
    if request.body().is_end_stream() {
        return Ok(None);
    }
    let (parts, body) = request.into_parts();
    let declared = content_length(&parts.headers);
    let asks_first = parts.headers.contains_key(header::EXPECT);
    if declared.is_some_and(|bytes| bytes > DISCARDED_BYTES_MAX || (asks_first && bytes > bytes_max)) {
        // Either the client waits for permission to send the body, or the body is too large even to be discarded.
        return Err(too_large(bytes_max));
    }
    let tenant = parts.extensions.get::<ActiveRequest>().and_then(ActiveRequest::tenant);
    let mut permit = budget.take(0, tenant).ok_or_else(budget_exceeded)?;

    let begun = Instant::now();
    let until = deadline.min(begun + BODY_TIMEOUT);
    let mut text = tokio::time::timeout_at(until, collect(body, bytes_max, &mut permit))
        .await
        .map_err(|_| reply::body_timeout(until - begun))??;
    // Not every parser of the protocols skips the byte order mark that some libraries write.
    text.advance(text.len() - json::strip_bom(&text).len());
    if text.is_empty() {
        return Ok(None);
    }
    check_content_encoding(&parts.headers)?;
    Ok(Some(TextBody { text, permit }))
}

/// Takes from the budget what has arrived, not what `Content-Length` announces. Otherwise a client that sends nothing
/// could block the others.
async fn collect(body: Body, bytes_max: usize, permit: &mut Permit) -> Result<BytesMut, Failure> {
    let mut chunks = body.into_data_stream();
    let mut text = BytesMut::new();
    let mut seen = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk
            .map_err(|error| Failure::coded_fault("incomplete_body", "", format!("the body broke off: {error}")))?;
        seen += chunk.len();
        if seen > bytes_max {
            text = BytesMut::new();
        } else if permit.grow(seen) {
            text.extend_from_slice(&chunk);
        } else {
            return Err(budget_exceeded());
        }
        if seen > DISCARDED_BYTES_MAX {
            break;
        }
    }
    if seen > bytes_max { Err(too_large(bytes_max)) } else { Ok(text) }
}

fn content_length(headers: &HeaderMap) -> Option<usize> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn budget_exceeded() -> Failure {
    Failure::overloaded("request bodies in memory")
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
    use futures_util::FutureExt;
    use std::pin::pin;
    use std::time::Duration;

    async fn read(
        builder: axum::http::request::Builder,
        body: Body,
        bytes_max: usize,
    ) -> Result<Option<Value>, Failure> {
        let deadline = Instant::now() + Duration::from_secs(5);
        let budget = ByteBudget::new(1024, 1024);
        read_json_within(builder.body(body).unwrap(), bytes_max, LEVELS_MAX, deadline, &budget)
            .await
            .map(|body| body.map(|body| body.value))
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
        let (request, budget) = (Request::new(Body::from("\u{feff}{}")), ByteBudget::new(1, 1));
        let deadline = Instant::now() + Duration::from_secs(5);
        let body = read_text_within(request, 10, deadline, &budget).await.unwrap().expect("there is a body");
        assert_eq!(body.text, "{}");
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
    async fn all_bodies_share_one_budget() {
        let deadline = Instant::now() + Duration::from_secs(5);
        let budget = ByteBudget::new(1, 1);
        let request = || Request::new(Body::from("{}"));
        let first = read_json_within(request(), 1024, LEVELS_MAX, deadline, &budget).await.unwrap();
        let failure = read_json_within(request(), 1024, LEVELS_MAX, deadline, &budget).await;
        let failure = failure.err().expect("the budget is used up");
        assert_eq!((failure.status().as_u16(), failure.code()), (503, "overloaded"));
        drop(first);
        assert!(read_json_within(request(), 1024, LEVELS_MAX, deadline, &budget).await.is_ok());
    }

    #[tokio::test]
    async fn announced_bytes_do_not_count_before_they_arrive() {
        let deadline = Instant::now() + Duration::from_secs(5);
        let budget = ByteBudget::new(4, 4);
        let never = Body::from_stream(futures_util::stream::pending::<Result<bytes::Bytes, std::io::Error>>());
        let announced = Request::builder().header("content-length", "4096").body(never).unwrap();
        let mut announced = pin!(read_text_within(announced, 4096, deadline, &budget));
        assert!(announced.as_mut().now_or_never().is_none(), "the node waits for the body");
        let read = async |bytes| {
            let request = Request::new(Body::from(vec![b' '; bytes]));
            read_text_within(request, 4096, deadline, &budget).await
        };
        let first = read(3072).await.unwrap();
        let failure = read(1).await.err().expect("the budget is used up");
        assert_eq!(failure.code(), "overloaded");
        drop(first);
        let failure = read(4096).await.err().expect("the budget is too small");
        assert_eq!(failure.code(), "overloaded");
    }

    #[tokio::test]
    async fn missing_body_ends_at_the_deadline() {
        let never = Body::from_stream(futures_util::stream::pending::<Result<bytes::Bytes, std::io::Error>>());
        let deadline = Instant::now() + Duration::from_millis(20);
        let budget = ByteBudget::new(1, 1);
        let failure = read_json_within(Request::new(never), 10, LEVELS_MAX, deadline, &budget).await.err();
        assert_eq!(failure.expect("the body is missing").status(), 408);
    }
}
