//! Reads the Server-Sent Events of a watch: only their kind, revision, and whether they report an expiry.
//!
//! A thousand watchers receive each change at the same time, on the machine that is being measured. Parsing the JSON
//! of every event would distort the measurement.

use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use hyper::header::HeaderValue;
use memchr::{memchr, memmem};
use rollcall_api::ResumePoint;
use tokio::task::JoinSet;

use crate::error::{Error, RequestError};
use crate::http::{Call, Connection, Endpoint, Stream};

/// How many streams are opened concurrently.
const OPENERS: usize = 32;

/// How much of an incomplete line is kept. Everything that the scanner looks for is within this length.
const LINE_BYTES_KEPT: usize = 128;

/// Near the start of a change's data if the change is an expiry.
const EXPIRED: &[u8] = br#""update_type":"expired""#;

type Headers = &'static [(&'static str, &'static str)];

/// Asks for events that do not repeat what the watcher already has.
pub(crate) const SHORT_EVENTS: Headers = &[(rollcall_api::header::EVENTS, "short")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Synced,
    Bookmark,
    Change,
    Resync,
    /// A snapshot, or an event of a later version.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) kind: Kind,
    /// None if the event has no id.
    pub(crate) revision: Option<u64>,
    pub(crate) expired: bool,
}

const NO_EVENT: Event = Event { kind: Kind::Other, revision: None, expired: false };

/// A watch whose initial snapshot has been received.
pub(crate) struct EventStream {
    stream: Stream,
    scanner: Scanner,
    /// The stream ends with this token, and continues with the next one after `revision`.
    token: Option<HeaderValue>,
    revision: Option<u64>,
    filter: String,
    headers: Headers,
    timeout: Duration,
    pub(crate) received_bytes: u64,
}

impl EventStream {
    /// Watches the instances that match a filter, which must be percent-encoded. The snapshot includes everything
    /// that was written before.
    ///
    /// # Errors
    /// If the node refuses, or does not complete the snapshot in time.
    pub(crate) async fn open(endpoint: Arc<Endpoint>, timeout: Duration, filter: &str) -> Result<Self, RequestError> {
        Self::open_with(endpoint, timeout, filter, &[]).await
    }

    /// As [`Self::open`], with further headers.
    pub(crate) async fn open_with(
        endpoint: Arc<Endpoint>,
        timeout: Duration,
        filter: &str,
        headers: Headers,
    ) -> Result<Self, RequestError> {
        let uri = format!("/api/services/watch?{filter}&consistency=linearizable");
        let call = Call::get(Uri::try_from(uri).expect("filters are percent-encoded")).with_headers(headers);
        let late = || RequestError::Timeout { endpoint: endpoint.authority.clone(), timeout_ms: timeout.as_millis() };
        let open = async {
            let (token, filter) = (endpoint.authorization(), filter.to_owned());
            let stream = Connection::new(endpoint.clone(), timeout).stream(&call).await?;
            let mut opened = Self {
                stream,
                scanner: Scanner::default(),
                token,
                revision: None,
                filter,
                headers,
                timeout,
                received_bytes: 0,
            };
            let mut synced = false;
            while !synced {
                opened.next(|event| synced |= event.kind == Kind::Synced).await?;
            }
            Ok(opened)
        };
        tokio::time::timeout(timeout, open).await.map_err(|_| late())?
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        self.stream.endpoint()
    }

    /// Waits for more data, and passes each event in it to `on_event`.
    ///
    /// # Errors
    /// If the stream has ended.
    pub(crate) async fn next(&mut self, mut on_event: impl FnMut(Event)) -> Result<(), RequestError> {
        let ended = |why: &str| RequestError::Unexpected { what: format!("the watch has ended: {why}") };
        let Some(bytes) = self.stream.next_part().await? else {
            let revision = self.revision.filter(|_| self.endpoint().has_replaced(self.token.as_ref()));
            return Box::pin(self.resume(revision.ok_or_else(|| ended("the node closed it"))?)).await;
        };
        self.received_bytes += bytes.len() as u64;
        let mut too_slow = false;
        self.scanner.feed(&bytes, &mut |event| {
            too_slow |= event.kind == Kind::Resync;
            self.revision = event.revision.or(self.revision);
            on_event(event);
        });
        if too_slow { Err(ended("it was too slow")) } else { Ok(()) }
    }

    async fn resume(&mut self, revision: u64) -> Result<(), RequestError> {
        let uri = format!("/api/services/watch?{}&from_revision={revision}", self.filter);
        let call = Call::get(Uri::try_from(uri).expect("filters are percent-encoded")).with_headers(self.headers);
        let (token, endpoint) = (self.endpoint().authorization(), Arc::new(self.endpoint().clone()));
        self.stream = Connection::new(endpoint, self.timeout).stream(&call).await?;
        (self.token, self.scanner) = (token, Scanner::default());
        Ok(())
    }
}

/// Opens `count` watches at one node. `filter` returns the filter of each.
///
/// # Errors
/// If one of them cannot be opened.
pub(crate) async fn open_all(
    endpoint: &Arc<Endpoint>,
    timeout: Duration,
    count: u32,
    filter: impl Fn(u32) -> String + Clone + Send + 'static,
) -> Result<Vec<EventStream>, Error> {
    let mut opening = JoinSet::new();
    for first in 0..OPENERS {
        let (endpoint, filter) = (endpoint.clone(), filter.clone());
        opening.spawn(async move {
            let mut opened = Vec::new();
            for place in (0..count).skip(first).step_by(OPENERS) {
                opened.push(EventStream::open(endpoint.clone(), timeout, &filter(place)).await?);
            }
            Ok(opened)
        });
    }
    let opened: Result<Vec<_>, RequestError> = opening.join_all().await.into_iter().collect();
    let opened = opened.map_err(|source| Error::Request { action: "open the watches", source })?;
    Ok(opened.into_iter().flatten().collect())
}

/// Finds events in text that arrives in parts of any size.
#[derive(Debug)]
struct Scanner {
    /// The event that is being read.
    event: Event,
    /// The start of an incomplete line.
    partial_line: Vec<u8>,
}

impl Default for Scanner {
    fn default() -> Self {
        Self { event: NO_EVENT, partial_line: Vec::new() }
    }
}

impl Scanner {
    fn feed(&mut self, mut bytes: &[u8], on_event: &mut impl FnMut(Event)) {
        while let Some(end) = memchr(b'\n', bytes) {
            if self.partial_line.is_empty() {
                self.line(&bytes[..end], on_event);
            } else {
                self.keep_start(&bytes[..end]);
                let mut line = std::mem::take(&mut self.partial_line);
                self.line(&line, on_event);
                line.clear();
                self.partial_line = line;
            }
            bytes = &bytes[end + 1..];
        }
        self.keep_start(bytes);
    }

    fn keep_start(&mut self, bytes: &[u8]) {
        let room = LINE_BYTES_KEPT.saturating_sub(self.partial_line.len());
        self.partial_line.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    fn line(&mut self, line: &[u8], on_event: &mut impl FnMut(Event)) {
        if line.is_empty() {
            on_event(std::mem::replace(&mut self.event, NO_EVENT));
        } else if let Some(kind) = line.strip_prefix(b"event: ") {
            self.event.kind = match kind {
                b"synced" => Kind::Synced,
                b"bookmark" => Kind::Bookmark,
                b"change" => Kind::Change,
                b"resync" => Kind::Resync,
                _ => Kind::Other,
            };
        } else if let Some(id) = line.strip_prefix(b"id: ") {
            let point = std::str::from_utf8(id).ok().and_then(|id| id.parse::<ResumePoint>().ok());
            self.event.revision = point.map(|point| point.revision);
        } else if self.event.kind == Kind::Change {
            self.event.expired |= memmem::find(&line[..line.len().min(LINE_BYTES_KEPT)], EXPIRED).is_some();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "event: snapshot\ndata: {\"service\":{},\"revision\":7}\n\n\
        event: synced\nid: 1-7\ndata: {\"revision\":7}\n\n\
        event: change\nid: 1-8\ndata: {\"type\":\"service_update\",\"update_type\":\"updated\",\"service\":{}}\n\n\
        event: change\nid: 1-19\ndata: {\"type\":\"service_update\",\"update_type\":\"expired\",\"service\":{}}\n\n\
        event: bookmark\nid: 1-20\ndata: {\"revision\":20}\n\n\
        event: resync\ndata: {\"revision\":20}\n\n";

    #[test]
    fn scanner_finds_events_wherever_the_text_is_split() {
        let event = |kind, revision, expired| Event { kind, revision, expired };
        let expected = [
            event(Kind::Other, None, false),
            event(Kind::Synced, Some(7), false),
            event(Kind::Change, Some(8), false),
            event(Kind::Change, Some(19), true),
            event(Kind::Bookmark, Some(20), false),
            event(Kind::Resync, None, false),
        ];
        for size in 1..=TEXT.len() {
            let (mut scanner, mut events) = (Scanner::default(), Vec::new());
            for part in TEXT.as_bytes().chunks(size) {
                scanner.feed(part, &mut |event| events.push(event));
            }
            assert_eq!(events, expected, "in parts of {size}");
        }
    }

    #[test]
    fn scanner_keeps_only_the_start_of_an_endless_line() {
        let mut scanner = Scanner::default();
        for _ in 0..100 {
            scanner.feed(&[b'x'; 100], &mut |_| ());
        }
        assert_eq!(scanner.partial_line.len(), LINE_BYTES_KEPT);
    }
}
