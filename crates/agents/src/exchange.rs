//! Carries the messages of rmcp's client over the caller's [`Http`], by either transport of MCP.
//!
//! The client gets only the responses to its own requests. So a server cannot make it send or keep anything else.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Method, Request, Response};
use parking_lot::Mutex;
use rmcp::model::{ClientJsonRpcMessage, ClientRequest, JsonRpcMessage};
use rmcp::transport::streamable_http_client::{
    SseError, StreamableHttpClient, StreamableHttpError, StreamableHttpPostResponse,
};
use sse_stream::{Sse, SseStream};
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::message::{Parsed, parse_response};
use crate::{Body, Http, ReadError, Transport, collect, parse, request};

/// All answers of one session. A hundred tools with schemas and icons take a tenth of this.
const BYTES_MAX: usize = 2 << 20;

const SESSION: &str = "mcp-session-id";
const EVENT_STREAM: &str = "text/event-stream";

type Events = BoxStream<'static, Result<Sse, SseError>>;
type Headers = HashMap<HeaderName, HeaderValue>;
type Failure = StreamableHttpError<ReadError>;

/// One session. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Exchange {
    http: Arc<dyn Http>,
    /// Where messages go.
    url: Url,
    /// With [`Transport::Sse`], all responses come here.
    events: Option<Arc<tokio::sync::Mutex<Events>>>,
    bytes: Arc<AtomicUsize>,
    /// Those of the last response. The client gets it without them.
    tools: Arc<Mutex<Vec<String>>>,
    first_error: Arc<Mutex<Option<ReadError>>>,
    /// Ends the requests that rmcp's task still makes after the caller has given up.
    ended: CancellationToken,
}

impl Exchange {
    pub(crate) async fn open(
        http: Arc<dyn Http>,
        url: &Url,
        transport: Transport,
        ended: CancellationToken,
    ) -> Result<Self, ReadError> {
        let (bytes, tools, first_error) = Default::default();
        let exchange = Self { http, url: url.clone(), events: None, bytes, tools, first_error, ended };
        if transport == Transport::StreamableHttp {
            return Ok(exchange);
        }
        let mut events = events_of(exchange.send(request(Method::GET, url, EVENT_STREAM)?).await?);
        let endpoint = next_data(&mut events, "endpoint").await?;
        let endpoint = url.join(endpoint.trim()).ok().filter(|endpoint| endpoint.origin() == url.origin());
        Ok(Self { url: endpoint.ok_or(ReadError::Unusable)?, events: Some(Arc::new(events.into())), ..exchange })
    }

    /// Why the client has failed. Its own errors quote the server.
    pub(crate) fn cause(&self) -> ReadError {
        match self.bytes.load(Ordering::Relaxed) > BYTES_MAX {
            true => ReadError::TooLarge,
            false => self.first_error.lock().take().unwrap_or(ReadError::Unusable),
        }
    }

    pub(crate) fn take_tools(&self) -> Vec<String> {
        std::mem::take(&mut self.tools.lock())
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Response<Body>, ReadError> {
        let response = self.http.send(request).await.map_err(ReadError::Connection)?;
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

    fn request(&self, method: Method, session: Option<&str>, headers: Headers) -> Result<Request<Bytes>, ReadError> {
        let mut request = request(method, &self.url, "application/json, text/event-stream")?;
        request.headers_mut().extend(headers);
        if let Some(session) = session {
            request.headers_mut().insert(SESSION, session.parse().map_err(|_| ReadError::Unusable)?);
        }
        Ok(request)
    }

    async fn post(
        &self,
        message: ClientJsonRpcMessage,
        session: Option<Arc<str>>,
        headers: Headers,
    ) -> Result<StreamableHttpPostResponse, ReadError> {
        let mut request = self.request(Method::POST, session.as_deref(), headers)?;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        *request.body_mut() = serde_json::to_vec(&message).expect("a message has no failing serializer").into();
        let response = self.send(request).await?;
        let JsonRpcMessage::Request(asked) = message else { return Ok(StreamableHttpPostResponse::Accepted) };
        let has_tools = matches!(asked.request, ClientRequest::ListToolsRequest(_));
        let [session, media_type] =
            [SESSION, "content-type"].map(|name| Some(response.headers().get(name)?.to_str().ok()?.to_owned()));
        let answer = if let Some(events) = &self.events {
            self.next_response(&mut *events.lock().await, has_tools).await?
        } else if media_type.is_some_and(|text| text.to_ascii_lowercase().starts_with(EVENT_STREAM)) {
            self.next_response(&mut events_of(response), has_tools).await?
        } else {
            self.parse(collect(response.into_body(), BYTES_MAX).await?, has_tools)
                .await?
                .ok_or(ReadError::NoAnswer)?
        };
        *self.tools.lock() = answer.tools;
        Ok(StreamableHttpPostResponse::Json(answer.message, session))
    }

    async fn next_response(&self, events: &mut Events, has_tools: bool) -> Result<Parsed, ReadError> {
        loop {
            if let Some(response) = self.parse(next_data(events, "message").await?.into(), has_tools).await? {
                return Ok(response);
            }
        }
    }

    async fn parse(&self, text: Vec<u8>, has_tools: bool) -> Result<Option<Parsed>, ReadError> {
        parse(&*self.http, text, move |text| parse_response(&text, has_tools)).await?
    }
}

fn events_of(response: Response<Body>) -> Events {
    SseStream::from_bytes_stream(response.into_body()).boxed()
}

async fn next_data(events: &mut Events, kind: &str) -> Result<String, ReadError> {
    while let Some(Ok(event)) = events.next().await {
        // One chunk can have thousands of events.
        tokio::task::coop::consume_budget().await;
        if event.event.as_deref().unwrap_or("message") == kind {
            return Ok(event.data.unwrap_or_default());
        }
    }
    Err(ReadError::NoAnswer)
}

impl StreamableHttpClient for Exchange {
    type Error = ReadError;

    async fn post_message(
        &self,
        _: Arc<str>,
        message: ClientJsonRpcMessage,
        session: Option<Arc<str>>,
        _: Option<String>,
        headers: Headers,
    ) -> Result<StreamableHttpPostResponse, Failure> {
        let posted = self.ended.run_until_cancelled(self.post(message, session, headers)).await;
        posted.unwrap_or(Err(ReadError::NoAnswer)).map_err(|error| {
            self.first_error.lock().get_or_insert(error);
            Failure::TransportChannelClosed
        })
    }

    async fn delete_session(
        &self,
        _: Arc<str>,
        session: Arc<str>,
        _: Option<String>,
        headers: Headers,
    ) -> Result<(), Failure> {
        let request = self.request(Method::DELETE, Some(&session), headers).map_err(Failure::Client)?;
        self.send(request).await.map(drop).map_err(|_| Failure::ServerDoesNotSupportDeleteSession)
    }

    /// The session is too short for notifications.
    async fn get_stream(
        &self,
        _: Arc<str>,
        _: Option<Arc<str>>,
        _: Option<String>,
        _: Option<String>,
        _: Headers,
    ) -> Result<Events, Failure> {
        Err(Failure::ServerDoesNotSupportSse)
    }
}
