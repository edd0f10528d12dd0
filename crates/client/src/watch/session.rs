//! Keeps one watch going over many connections.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use reqwest::header::{ACCEPT, HeaderName, HeaderValue};
use reqwest::{Method, Response};
use rollcall_api::header::{CLUSTER, EVENTS, SHORT_EVENTS};
use rollcall_api::watch::{Bookmark, EventBase, InstanceSnapshot};
use rollcall_api::{Instance, InstanceUpdate, ResumePoint};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::bases::Bases;
use super::better_node::{Better, Search};
use super::federated::FederatedInstances;
use super::progress::{DataAge, Floor};
use super::sse::{Decoder, EVENT_SIZE_MAX, Frame, TooLarge};
use super::{InitCause, InstanceEvent};
use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::error::{Error, WatchFault, with_sources};
use crate::query::{Consistency, WatchQuery, WatchStart};
use crate::request::{EVENT_STREAM, NOT_FROM_NODE, Repeat, Request};
use crate::staleness::{Age, STALE_AFTER, Shown};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The longest pause after a stale node has ended a stream.
const SENT_AWAY_PAUSE: Duration = Duration::from_secs(1);

/// Silence is counted in this many waits. A pause of this process, however long, uses up only one.
const SILENCE_STEPS: u32 = 5;

/// Reads events from one node, and connects to another when that fails.
pub(super) struct Session {
    client: Client,
    parameters: Vec<(&'static str, String)>,
    /// The delivered instances of other clusters. None unless the query asks for them.
    federated: Option<FederatedInstances>,
    /// None unless the watch asks for short events.
    bases: Option<Bases>,
    /// Where the next connection starts: after the last delivered change. `Snapshot` until one snapshot is complete.
    start: WatchStart,
    /// The reason for the next snapshot.
    init_cause: InitCause,
    /// The endpoint of the last connection.
    endpoint: Endpoint,
    connection: Option<Connection>,
    /// Runs beside the connection to a stale node.
    search: Option<BoxFuture<'static, Option<Better>>>,
    /// The last complete state of this watch, or else the floor at its start.
    delivered: Option<Shown>,
    floor: Floor,
    age: DataAge,
    /// The cluster of the last connection, if its node named one.
    cluster: Option<HeaderValue>,
    /// Upper bound of the next pause. The actual pause is random, so that the watchers of a dead node do not reach
    /// the next one all at once.
    pause_max: Duration,
    /// When to try the next connection.
    retry_at: Instant,
    /// Whether an interruption has been reported and has not ended.
    interrupted: bool,
    /// Whether it was reported that this interruption lasts until the token is renewed.
    awaits_token: bool,
    /// Whether a node has ever accepted this watch. Its credentials are then valid.
    was_accepted: bool,
    /// Events to deliver before more is read from the connection.
    queued: VecDeque<InstanceEvent>,
    ended: bool,
}

struct Connection {
    endpoint: String,
    response: Response,
    decoder: Decoder,
    /// None while the node is current.
    staleness: Option<Age>,
    /// The waits without a message since the last one.
    silent_steps: u32,
}

impl Session {
    pub(super) fn new(client: Client, query: &WatchQuery, age: DataAge) -> Self {
        let endpoint = client.endpoints().in_order().swap_remove(0);
        Self {
            parameters: query.parameters(),
            federated: query.federated.then(FederatedInstances::default),
            bases: None,
            start: query.start,
            init_cause: InitCause::Start,
            endpoint,
            delivered: client.floor().get(),
            floor: client.floor(),
            age,
            client,
            search: None,
            connection: None,
            cluster: None,
            pause_max: PAUSE_MIN,
            retry_at: Instant::now(),
            interrupted: false,
            awaits_token: false,
            was_accepted: false,
            queued: VecDeque::new(),
            ended: false,
        }
    }

    pub(super) fn with_short_events(self) -> Self {
        Self { bases: Some(Bases::default()), ..self }
    }

    pub(super) fn resume_point(&self) -> Option<ResumePoint> {
        match self.start {
            WatchStart::After(point) => Some(point),
            WatchStart::Snapshot | WatchStart::AfterRevision(_) => None,
        }
    }

    /// Opens the first connection with the retries of a normal request. If no node accepts it for now, this queues
    /// the interruption as the first event.
    pub(super) async fn open(&mut self) -> Result<(), Error> {
        let opened = match self.client.open(&self.request(self.start)).await {
            Err(error) if self.is_start_over(&error) => {
                self.start_over();
                self.client.open(&self.request(self.start)).await
            }
            opened => opened,
        };
        match opened {
            Ok((endpoint, response)) => {
                self.endpoint = endpoint;
                self.connected(response);
            }
            Err(error) if error.is_transient() && !self.client.is_rejected_everywhere(&error).await => {
                let interrupted = self.lost(error).transpose()?;
                self.queued.extend(interrupted);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the next event. None after an error.
    pub(super) async fn next(&mut self) -> Option<Result<InstanceEvent, Error>> {
        while !self.ended {
            if let Some(event) = self.queued.pop_front() {
                return Some(Ok(event));
            }
            let event = match self.read().await {
                Ok(event) => event.map(Ok),
                Err(error) if !self.was_accepted && self.client.is_rejected_everywhere(&error).await => {
                    self.ended = true;
                    Some(Err(error))
                }
                Err(error) => self.lost(error),
            };
            if event.is_some() {
                return event;
            }
        }
        None
    }

    /// Reads one event, or tries once to connect. Returns none if there is nothing to deliver.
    async fn read(&mut self) -> Result<Option<InstanceEvent>, Error> {
        let Some(connection) = &mut self.connection else {
            self.connect().await?;
            return Ok(None);
        };
        tokio::select! {
            frame = connection.next(self.client.watch_silence_max()) => {
                let event = self.handle(&frame?)?;
                if let Some(point) = self.resume_point() {
                    self.pause_max = PAUSE_MIN;
                    self.delivered = Some(self.shown(point));
                    self.floor.raise(self.shown(point));
                }
                // At a bookmark, no snapshot is under way.
                let may_move = matches!(event, Some(InstanceEvent::Bookmark(_)));
                if may_move && self.client.endpoints().has_left(&self.endpoint) {
                    (self.connection, self.search) = (None, None);
                    self.age.lose_node(Duration::ZERO);
                }
                Ok(event)
            }
            Some(better) = OptionFuture::from(self.search.as_mut()) => {
                self.searched(better);
                Ok(None)
            }
        }
    }

    async fn connect(&mut self) -> Result<(), Error> {
        tokio::time::sleep_until(self.retry_at).await;
        let (endpoint, response) = self.client.open_in_one_round(&self.request(self.start)).await?;
        let last = std::mem::replace(&mut self.endpoint, endpoint);
        if last.is_learned() && last != self.endpoint && !self.interrupted {
            self.queued.push_back(InstanceEvent::Resumed { endpoint: self.endpoint_name() });
        }
        let clusters = self.cluster.as_ref().zip(response.headers().get(CLUSTER));
        if clusters.is_some_and(|(last, now)| last != now) && self.start != WatchStart::Snapshot {
            // Revisions of the last cluster mean nothing here. The next connection starts with a snapshot.
            self.start_over();
            return Ok(());
        }
        self.connected(response);
        Ok(())
    }

    fn connected(&mut self, response: Response) {
        self.was_accepted = true;
        self.awaits_token = false;
        self.cluster = response.headers().get(CLUSTER).cloned().or(self.cluster.take());
        let endpoint = self.endpoint_name();
        if std::mem::take(&mut self.interrupted) {
            self.queued.push_back(InstanceEvent::Resumed { endpoint: endpoint.clone() });
        }
        if self.start == WatchStart::Snapshot {
            let cause = std::mem::replace(&mut self.init_cause, InitCause::Incomplete);
            self.queued.push_back(InstanceEvent::Init { cause });
            self.bases.iter_mut().for_each(Bases::clear);
        }
        if let Some(federated) = &mut self.federated {
            match self.start {
                WatchStart::Snapshot => federated.clear(),
                WatchStart::After(_) | WatchStart::AfterRevision(_) => federated.restart_snapshot(),
            }
        }
        let staleness = Shown::of(response.headers()).filter(Shown::is_stale).map(|shown| Age::new(shown.staleness));
        let decoder = Decoder::default();
        self.connection = Some(Connection { endpoint, response, decoder, staleness, silent_steps: 0 });
        // A snapshot was compared with those of other nodes, and counts only once it is complete.
        if self.start != WatchStart::Snapshot {
            self.judge_node();
        }
    }

    /// Handles what a bookmark says about its node.
    fn note_staleness(&mut self, staleness: Option<Duration>) {
        let Some(connection) = &mut self.connection else { return };
        if staleness.is_some() || connection.staleness.is_some() {
            connection.staleness = staleness.map(Age::new);
            self.judge_node();
        }
    }

    /// Stays at a current node. At a stale one, looks for a better one.
    fn judge_node(&mut self) {
        self.age.set(self.staleness());
        if self.staleness().is_none() {
            self.search = None;
            self.client.settle_at(&self.endpoint, Duration::ZERO);
        } else if self.search.is_none() {
            let endpoints = self.client.endpoints().except(&self.endpoint);
            let opened = || Shown::of(self.connection.as_ref()?.response.headers());
            let stale = self.resume_point().map(|point| self.shown(point)).or_else(opened).unwrap_or_default();
            let (resume, snapshot) = (self.request(self.start), self.request(WatchStart::Snapshot));
            let search = Search { client: self.client.clone(), endpoints, stale, resume, snapshot };
            self.search = Some(Box::pin(search.run()));
        }
    }

    /// Moves to the better node, if there is one. Changes that the old stream has delivered meanwhile come again, and
    /// are skipped.
    fn searched(&mut self, better: Option<Better>) {
        self.search = None;
        if let Some(Better { endpoint, response, is_snapshot }) = better {
            if is_snapshot {
                self.start_over();
            }
            if std::mem::replace(&mut self.endpoint, endpoint) != self.endpoint {
                self.queued.push_back(InstanceEvent::Resumed { endpoint: self.endpoint_name() });
            }
            self.connected(response);
            // All others were just asked.
            self.search = None;
        }
        self.client.settle_at(&self.endpoint, self.staleness().map_or(Duration::ZERO, Age::get));
    }

    /// None unless the watch is connected to a stale node.
    fn staleness(&self) -> Option<Age> {
        self.connection.as_ref()?.staleness
    }

    /// The state of the connected node at a point.
    fn shown(&self, ResumePoint { epoch, revision }: ResumePoint) -> Shown {
        let staleness = self.staleness().map_or(Duration::ZERO, Age::get);
        Shown { cluster: self.cluster.clone(), epoch, revision, staleness }
    }

    /// Handles a lost connection. Returns the final error, or the start of an interruption, or none if that was
    /// reported already.
    fn lost(&mut self, error: Error) -> Option<Result<InstanceEvent, Error>> {
        let (was_connected, was_stale) = (self.connection.is_some(), self.staleness().is_some());
        (self.connection, self.search) = (None, None);
        let was_silent = matches!(error, Error::Watch { source: WatchFault::Silent { .. }, .. });
        self.age.lose_node(if was_silent { self.client.watch_silence_max() } else { Duration::ZERO });
        // A node without a leader ends its streams for clients that do not compare. It accepts new ones.
        if was_stale && matches!(error, Error::Watch { source: WatchFault::Ended, .. }) {
            self.retry_at = Instant::now() + SENT_AWAY_PAUSE.mul_f64(rand::random_range(0.5..=1.0));
            return None;
        }
        if self.is_start_over(&error) {
            self.start_over();
            return None;
        }
        if is_final(&error) {
            self.ended = true;
            return Some(Err(error));
        }
        let pause = self.pause_max.mul_f64(rand::random_range(0.0..=1.0));
        self.pause_max = (self.pause_max * 2).min(PAUSE_MAX);
        self.retry_at = Instant::now() + pause.max(error.retry_after());
        if was_connected {
            self.client.endpoints().avoid(&self.endpoint);
        }
        // A stream ends with its token, and only the next attempt shows that reason.
        let has_new_reason = error.awaits_token() && !std::mem::replace(&mut self.awaits_token, true);
        if std::mem::replace(&mut self.interrupted, true) && !has_new_reason {
            tracing::debug!(error = with_sources(&error), "a watch is still without a node");
            return None;
        }
        Some(Ok(InstanceEvent::Interrupted { error }))
    }

    /// Converts a message into an event. Returns none for a message that was already delivered.
    fn handle(&mut self, frame: &Frame) -> Result<Option<InstanceEvent>, Error> {
        let in_snapshot = self.start == WatchStart::Snapshot;
        match frame.event.as_str() {
            "snapshot" if in_snapshot || self.federated.is_some() => {
                let InstanceSnapshot { mut service, base, .. } = self.parse(frame)?;
                self.complete(&mut service, base)?;
                let federated = self.federated.as_mut().filter(|_| service.origin.is_some());
                match (federated.map(|federated| federated.present(&service)), in_snapshot) {
                    (_, true) => Ok(Some(InstanceEvent::Present(Box::new(service)))),
                    (Some(update), false) => Ok(update.map(changed)),
                    (None, false) => Err(self.out_of_place(frame)),
                }
            }
            "synced" if in_snapshot || self.federated.is_some() => {
                let point = self.point(frame)?;
                let mut gone = self.federated.as_mut().map(FederatedInstances::synced).unwrap_or_default();
                gone.iter_mut().try_for_each(|update| self.complete_update(update))?;
                if in_snapshot {
                    // A proxy may have dropped the headers, or the old stream has gone on since the request.
                    if self.delivered.as_ref().is_some_and(|delivered| self.shown(point).is_behind(delivered)) {
                        return Err(self.fault(WatchFault::Behind));
                    }
                    self.age.set(self.staleness());
                    self.start = WatchStart::After(point);
                    return Ok(Some(InstanceEvent::Synced(point)));
                }
                let bookmark = self.advance(point);
                self.queued.extend(gone.into_iter().map(changed).chain(bookmark));
                Ok(None)
            }
            "change" if !in_snapshot => {
                let mut update = self.parse::<InstanceUpdate>(frame)?;
                if self.federated.is_some() && update.service.origin.is_some() {
                    self.complete_update(&mut update)?;
                    return Ok(self.federated.as_mut().and_then(|federated| federated.changed(update)).map(changed));
                }
                let point = self.point(frame)?;
                if Some(point.revision) <= self.last_revision() {
                    return Ok(None);
                }
                self.complete_update(&mut update)?;
                self.start = WatchStart::After(point);
                Ok(Some(changed(update)))
            }
            "bookmark" if !in_snapshot => {
                let point = self.point(frame)?;
                let Bookmark { staleness_ms, .. } = self.parse(frame)?;
                let bookmark = self.advance(point);
                self.note_staleness(staleness_ms.map(Duration::from_millis).filter(|age| *age > STALE_AFTER));
                Ok(bookmark)
            }
            "members" => {
                self.client.learn_members(&self.endpoint, &frame.data);
                Ok(None)
            }
            "resync" => Err(self.fault(WatchFault::TooSlow)),
            "snapshot" | "synced" | "change" => Err(self.out_of_place(frame)),
            // Later versions may add messages.
            _ => Ok(None),
        }
    }

    /// Adds what a short event has left out. If the base is missing, the watch starts again with a snapshot.
    fn complete(&mut self, service: &mut Instance, base: Option<EventBase>) -> Result<(), Error> {
        if self.bases.as_mut().is_some_and(|bases| bases.put(service, base).is_none()) {
            self.start_over();
            return Err(self.fault(WatchFault::NoBase));
        }
        Ok(())
    }

    fn complete_update(&mut self, update: &mut InstanceUpdate) -> Result<(), Error> {
        let base = update.base.take();
        if !update.update_type.is_gone() {
            return self.complete(&mut update.service, base);
        }
        if let Some(bases) = &mut self.bases {
            bases.remove(&mut update.service, base);
        }
        Ok(())
    }

    /// Handles the message that everything up to a point was sent.
    fn advance(&mut self, point: ResumePoint) -> Option<InstanceEvent> {
        if Some(point.revision) < self.last_revision() {
            return None;
        }
        self.start = WatchStart::After(point);
        Some(InstanceEvent::Bookmark(point))
    }

    fn parse<T: DeserializeOwned>(&self, frame: &Frame) -> Result<T, Error> {
        serde_json::from_slice(&frame.data).map_err(|source| Error::Answer {
            endpoint: self.endpoint_name(),
            status: 200,
            source,
        })
    }

    /// Parses the resume point of a message. If its epoch has changed, earlier revisions no longer apply.
    fn point(&mut self, frame: &Frame) -> Result<ResumePoint, Error> {
        let Some(point) = frame.id.as_deref().and_then(|id| id.parse::<ResumePoint>().ok()) else {
            return Err(self.fault(WatchFault::NoResumePoint { event: frame.event.clone() }));
        };
        match self.start {
            WatchStart::After(last) if last.epoch != point.epoch => {
                self.start_over();
                Err(self.fault(WatchFault::Restored))
            }
            _ => Ok(point),
        }
    }

    fn last_revision(&self) -> Option<u64> {
        match self.start {
            WatchStart::Snapshot => None,
            WatchStart::After(point) => Some(point.revision),
            WatchStart::AfterRevision(revision) => Some(revision),
        }
    }

    /// A resumed stream is not compared before it is read, because its changes are news at any node.
    fn request(&self, start: WatchStart) -> Request {
        let mut request = Request::new(Method::GET, &["api", "services", "watch"], Repeat::Safe)
            .query(self.parameters.clone())
            .header(ACCEPT, HeaderValue::from_static(EVENT_STREAM));
        if self.bases.is_some() {
            request.headers.insert(EVENTS, HeaderValue::from_static(SHORT_EVENTS));
        }
        match start {
            WatchStart::Snapshot => request.after_own_writes(Consistency::default()).not_behind(self.floor.get()),
            WatchStart::AfterRevision(revision) => {
                request.query(vec![("from_revision", revision.to_string())]).without_comparison()
            }
            WatchStart::After(point) => {
                let point = HeaderValue::from_str(&point.to_string()).expect("digits and a dash are a header value");
                request.header(LAST_EVENT_ID, point).resuming_in(self.cluster.clone()).without_comparison()
            }
        }
    }

    /// Whether the changes after the last revision are no longer in the history.
    fn is_start_over(&self, error: &Error) -> bool {
        error.code() == Some("revision_compacted") && self.start != WatchStart::Snapshot
    }

    fn start_over(&mut self) {
        self.start = WatchStart::Snapshot;
        self.init_cause = InitCause::HistoryGone;
    }

    fn out_of_place(&self, frame: &Frame) -> Error {
        self.fault(WatchFault::OutOfPlace { event: frame.event.clone() })
    }

    fn fault(&self, source: WatchFault) -> Error {
        Error::Watch { endpoint: self.endpoint_name(), source }
    }

    fn endpoint_name(&self) -> String {
        self.endpoint.to_string()
    }
}

impl Connection {
    /// Returns the next message. Only the time spent waiting here counts as silence, not the time between calls.
    async fn next(&mut self, silence_max: Duration) -> Result<Frame, Error> {
        let mut deadline = Instant::now() + silence_max / SILENCE_STEPS;
        loop {
            match self.decoder.next() {
                Ok(Some(frame)) => {
                    self.silent_steps = 0;
                    return Ok(frame);
                }
                Ok(None) => {}
                Err(TooLarge) => return Err(self.fault(WatchFault::TooLarge { size_max: EVENT_SIZE_MAX })),
            }
            match tokio::time::timeout_at(deadline, self.response.chunk()).await {
                Ok(Ok(Some(piece))) => self.decoder.push(&piece),
                Ok(Ok(None)) => return Err(self.fault(WatchFault::Ended)),
                Ok(Err(source)) => return Err(self.fault(WatchFault::Broken { source: source.without_url() })),
                Err(_) if self.silent_steps + 1 < SILENCE_STEPS => {
                    self.silent_steps += 1;
                    deadline = Instant::now() + silence_max / SILENCE_STEPS;
                }
                Err(_) => {
                    let silence_ms = u64::try_from(silence_max.as_millis()).unwrap_or(u64::MAX);
                    return Err(self.fault(WatchFault::Silent { silence_ms }));
                }
            }
        }
    }

    fn fault(&self, source: WatchFault) -> Error {
        Error::Watch { endpoint: self.endpoint.clone(), source }
    }
}

fn changed(update: InstanceUpdate) -> InstanceEvent {
    InstanceEvent::Changed(Box::new(update))
}

/// Whether a retry at any node would return the same error.
fn is_final(error: &Error) -> bool {
    match error {
        Error::Refused { .. } if error.awaits_token() => false,
        Error::Refused { status: 408 | 410 | 429, .. } => false,
        Error::Refused { status, problem } => (400..500).contains(status) && problem.code != NOT_FROM_NODE,
        Error::Unreachable { .. } | Error::Timeout { .. } | Error::Search { .. } => false,
        Error::Watch { source, .. } => !source.is_healed(),
        Error::Answer { .. } | Error::Request { .. } | Error::Sign { .. } | Error::Id { .. } => true,
    }
}
