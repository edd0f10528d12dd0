//! Carries the messages of one read over the caller's [`Http`], by either transport of MCP.
//!
//! It returns only responses. So a server cannot make the reader send or keep anything else.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use serde_json::Value;
use sse_stream::{Sse, SseStream};
use url::Url;

use crate::message::{Answer, parse_response};
use crate::{Body, Http, ReadError, collect, parse, request, send};

/// All answers of one read. A hundred tools with schemas and icons take a tenth of this.
const BYTES_MAX: usize = 2 << 20;

/// A server that closes each stream at once must not keep the reader busy.
const RESUME_PAUSE_MS_MIN: u64 = 100;

pub(crate) const SESSION: &str = "mcp-session-id";
const EVENT_STREAM: &str = "text/event-stream";
const ANY_ANSWER: &str = "application/json, text/event-stream";

pub(crate) struct Exchange<'h> {
    http: &'h dyn Http,
    /// Where messages go.
    url: Url,
    was_redirected: bool,
    /// With the transport SSE, all responses come here.
    events: Option<Events>,
    bytes: Arc<AtomicUsize>,
}

impl<'h> Exchange<'h> {
    pub(crate) fn new(http: &'h dyn Http, url: &Url) -> Self {
        Self { http, url: url.clone(), was_redirected: false, events: None, bytes: Arc::default() }
    }

    /// Changes to the transport SSE, whose session lasts as long as this exchange.
    pub(crate) async fn listen(&mut self) -> Result<(), ReadError> {
        let mut events = Events::of(self.send(request(Method::GET, EVENT_STREAM), &HeaderMap::new()).await?);
        let endpoint = events.next_data("endpoint").await.ok_or(ReadError::NoAnswer)?;
        let endpoint = self.url.join(endpoint.trim()).ok().filter(|it| it.origin() == self.url.origin());
        (self.url, self.events) = (endpoint.ok_or(ReadError::Unusable)?, Some(events));
        Ok(())
    }

    pub(crate) async fn post(&mut self, message: &Value, headers: &HeaderMap) -> Result<Response<Body>, ReadError> {
        let mut request = request(Method::POST, ANY_ANSWER);
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        *request.body_mut() = message.to_string().into();
        self.send(request, headers).await
    }

    pub(crate) async fn delete(&mut self, headers: &HeaderMap) -> Result<(), ReadError> {
        self.send(request(Method::DELETE, ANY_ANSWER), headers).await.map(drop)
    }

    /// Waits for the answer to the request that got this response.
    pub(crate) async fn answer(
        &mut self,
        response: Response<Body>,
        headers: &HeaderMap,
    ) -> Result<Answer, ReadError> {
        let media_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let answer = if let Some(events) = &mut self.events {
            events.next_answer(self.http).await?
        } else if media_type.is_some_and(|text| text.to_ascii_lowercase().starts_with(EVENT_STREAM)) {
            self.streamed_answer(Events::of(response), headers).await?
        } else if let Ok(text) = collect(response.into_body(), BYTES_MAX).await {
            match parse(self.http, text, |text| parse_response(&text)).await?? {
                // Such as a login page, behind which the server may well run.
                None if self.was_redirected => return Err(ReadError::Unusable),
                answer => answer,
            }
        } else {
            None
        };
        answer.ok_or(if self.is_full() { ReadError::TooLarge } else { ReadError::NoAnswer })
    }

    /// A server may close the stream after an event with an id, and continue it on request.
    async fn streamed_answer(
        &mut self,
        mut events: Events,
        headers: &HeaderMap,
    ) -> Result<Option<Answer>, ReadError> {
        loop {
            let answer = events.next_answer(self.http).await?;
            let Some(id) = events.last_id.clone().filter(|_| answer.is_none() && !self.is_full()) else {
                return Ok(answer);
            };
            tokio::time::sleep(Duration::from_millis(events.retry_ms.max(RESUME_PAUSE_MS_MIN))).await;
            let mut request = request(Method::GET, EVENT_STREAM);
            request.headers_mut().insert("last-event-id", id);
            let Ok(response) = self.send(request, headers).await else { return Ok(None) };
            events.stream = Events::of(response).stream;
        }
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > BYTES_MAX
    }

    async fn send(&mut self, mut request: Request<Bytes>, headers: &HeaderMap) -> Result<Response<Body>, ReadError> {
        request.headers_mut().extend(headers.clone());
        let asked = self.url.clone();
        let response = send(self.http, &mut self.url, request).await?;
        self.was_redirected |= self.url != asked;
        if !response.status().is_success() {
            return Err(ReadError::Status(response.status().as_u16()));
        }
        let bytes = self.bytes.clone();
        let count = move |chunk: io::Result<Bytes>| -> io::Result<Bytes> {
            let chunk = chunk?;
            let total = bytes.fetch_add(chunk.len(), Ordering::Relaxed) + chunk.len();
            if total > BYTES_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(chunk) }
        };
        Ok(response.map(|body| body.map(count).boxed()))
    }
}

struct Events {
    stream: BoxStream<'static, Result<Sse, sse_stream::Error>>,
    last_id: Option<HeaderValue>,
    retry_ms: u64,
}

impl Events {
    fn of(response: Response<Body>) -> Self {
        Self { stream: SseStream::from_bytes_stream(response.into_body()).boxed(), last_id: None, retry_ms: 0 }
    }

    async fn next_answer(&mut self, http: &dyn Http) -> Result<Option<Answer>, ReadError> {
        while let Some(data) = self.next_data("message").await {
            if let Some(answer) = parse(http, data.into(), |text| parse_response(&text)).await?? {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    async fn next_data(&mut self, kind: &str) -> Option<String> {
        loop {
            let event = self.stream.next().await?.ok()?;
            // One chunk can have thousands of events.
            tokio::task::coop::consume_budget().await;
            self.retry_ms = event.retry.unwrap_or(self.retry_ms);
            if let Some(id) = event.id {
                self.last_id = id.parse().ok().filter(|_| !id.is_empty());
            }
            if event.event.as_deref().unwrap_or("message") == kind {
                return Some(event.data.unwrap_or_default());
            }
        }
    }
}
