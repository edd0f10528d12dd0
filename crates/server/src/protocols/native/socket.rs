//! Changes of the registry by WebSocket, with many subscriptions on one connection.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::time::Duration;

use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::extract::{Extension, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{SinkExt, StreamExt};
use rollcall_api::Problem;
use rollcall_api::watch::SocketMessage;
use rollcall_node::watch::{Changes, StreamEnd, Watch, WatchConnection, WatchEvent, WatchRequest};
use rollcall_node::{Caller, SILENCE_MAX, WorkKind, pause};
use rollcall_registry::Revision;
use rollcall_replica::Consistency;
use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::parse::{self, SocketRequest, Subscribe};
use super::watch::start;
use super::{Native, frame, params};
use crate::http::{ActiveRequest, BodyAccount, Failure, LEVELS_MAX, RequestCaller, parse_strict_json, parsed_bytes};
use crate::limits::{DRAIN_TIMEOUT, QUERY_BYTES_MAX, REQUEST_TIMEOUT, WS_MESSAGE_BYTES_MAX, WS_SUBSCRIPTIONS_MAX};

/// The read buffer of a connection. Clients send short messages, and there can be many clients.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// The buffer for messages that are written together.
const WRITE_BUFFER_BYTES: usize = 16 << 10;

/// How long a client has to read why its message ends the connection. The node leaves the rest of the message unread,
/// so closing resets the connection, and the client's system may then drop what it has received.
const LINGER: Duration = Duration::from_secs(1);

static SOCKETS: WorkKind = WorkKind::new();

/// Watch for changes by WebSocket
///
/// `{"type": "subscribe", "filters": [{…}], "from_revision"?}` starts a subscription. The answer is `subscribed` with
/// a `subscription_id`. Then the events of the event stream follow, each with the `subscription_id`, until
/// `unsubscribe`.
///
/// A filter is an object with the event stream's parameters. An instance must match one of the filters. With
/// `"include_federated": true` beside the filters, instances of other clusters match too.
///
/// The answer to a refused message is `{"type": "error", "problem": {…}}`. The connection and its subscriptions
/// continue.
#[utoipa::path(
    get, path = "/ws/registry", tag = "services", operation_id = "watchByWebSocket",
    responses(
        (status = 101, description = "A WebSocket. The client sends WsRequest, the node WsResponse"),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
        (status = 403, description = "`foreign_origin`: a web page of another site sent the request", body = Problem),
        (status = 426, description = "`upgrade_required`: not a WebSocket handshake", body = Problem),
        (status = 429, description = "`too_many_watchers`: this node or this tenant has no room for another one; another node may have some", body = Problem),
        (status = 503, description = "`not_ready`", body = Problem),
    ),
)]
pub(super) async fn socket(
    State(native): State<Native>,
    RequestCaller(by): RequestCaller,
    Extension(active): Extension<ActiveRequest>,
    uri: Uri,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let upgrade = upgrade
        .map_err(|rejection| Failure::new(StatusCode::UPGRADE_REQUIRED, "upgrade_required", rejection.body_text()))?;
    let watcher = native.node.open_watch_connection(&by)?;
    native.node.wait_for(&by, Consistency::default()).await?;
    let upgrade = upgrade
        .max_message_size(WS_MESSAGE_BYTES_MAX)
        .max_frame_size(WS_MESSAGE_BYTES_MAX)
        .read_buffer_size(READ_BUFFER_BYTES)
        .write_buffer_size(WRITE_BUFFER_BYTES);
    // The HTTP server does not wait for a connection after its upgrade, so `streams` tracks it.
    let streams = native.node.streams().clone();
    let account = active.body_account();
    Ok(upgrade.on_upgrade(move |socket| {
        let (node, share) = (native.node.clone(), native.node.share_of(&by));
        let connection = Connection {
            native,
            by,
            account,
            watcher,
            subscriptions: HashMap::new(),
            last_id: 0,
            waiting: FuturesUnordered::new(),
            steps: VecDeque::new(),
        };
        streams.track_future(async move {
            let overdue = async {
                node.draining().cancelled().await;
                tokio::time::sleep(DRAIN_TIMEOUT).await;
            };
            tokio::select! {
                () = node.run_stream(&SOCKETS, &share, Box::pin(connection.serve(socket))) => {}
                () = overdue => {}
            }
        })
    }))
}

/// The connection must end.
struct Closed;

impl From<axum::Error> for Closed {
    fn from(_: axum::Error) -> Self {
        Self
    }
}

struct Connection {
    native: Native,
    by: Caller,
    account: BodyAccount,
    watcher: WatchConnection,
    /// The open subscriptions, each with a token that ends it.
    subscriptions: HashMap<u64, CancellationToken>,
    last_id: u64,
    /// The next step of each subscription.
    waiting: FuturesUnordered<Pin<Box<dyn Future<Output = Step> + Send>>>,
    /// Steps that were completed while messages were being sent.
    steps: VecDeque<Step>,
}

/// A step of a subscription.
enum Step {
    Started { id: u64, request_id: Option<String>, started: Result<Box<Watch>, Failure> },
    News { id: u64, watch: Box<Watch>, news: Option<WatchEvent> },
}

async fn wait_for_news(id: u64, mut watch: Box<Watch>) -> Step {
    let news = watch.next().await;
    Step::News { id, watch, news }
}

impl Connection {
    async fn serve(mut self, mut socket: WebSocket) {
        let stop = self.watcher.stop().clone();
        // Keeps proxies from closing the connection, and detects clients that are gone.
        let mut ping = tokio::time::interval_at(Instant::now() + SILENCE_MAX, SILENCE_MAX);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pause().await;
            let messages = tokio::select! {
                received = socket.recv() => match received {
                    Some(Ok(message)) => self.handle(message).await,
                    Some(Err(error)) => {
                        self.waiting.clear();
                        let frame = close_frame(&error);
                        let has_rest = frame.code == close_code::SIZE;
                        if socket.send(Message::Close(Some(frame))).await.is_ok() && has_rest {
                            tokio::time::sleep(LINGER).await;
                        }
                        return;
                    }
                    None => Err(Closed),
                },
                Some(step) = self.next() => Ok(self.messages(step)),
                _ = ping.tick() => Ok(vec![Message::Ping(Default::default())]),
                () = stop.cancelled() => {
                    let (code, reason) = match self.watcher.ended().await {
                        StreamEnd::Shutdown => (close_code::AWAY, "this node shuts down"),
                        StreamEnd::NoLeader => (close_code::AWAY, "this node has no leader: try another one"),
                        StreamEnd::AuthBegan => (close_code::AWAY, "the cluster now requires tokens: connect again"),
                        StreamEnd::Revoked => (close_code::POLICY, "the token of this connection is no longer valid"),
                    };
                    let frame = CloseFrame { code, reason: reason.into() };
                    self.waiting.clear();
                    // The client may be gone already.
                    let _ = socket.send(Message::Close(Some(frame))).await;
                    return;
                }
            };
            let sent = match messages {
                Ok(messages) => {
                    if !messages.is_empty() {
                        ping.reset();
                    }
                    self.send(messages, &mut socket).await
                }
                Err(closed) => Err(closed),
            };
            if let Err(Closed) = sent {
                self.waiting.clear();
                // Completes the closing handshake, if the client is still there.
                let _ = socket.close().await;
                return;
            }
        }
    }

    /// Waits for the next step of a subscription. Returns `None` if there is no subscription.
    async fn next(&mut self) -> Option<Step> {
        match self.steps.pop_front() {
            Some(step) => Some(step),
            None => self.waiting.next().await,
        }
    }

    /// Sends messages, however long the client takes to read them.
    async fn send(&mut self, messages: Vec<Message>, socket: &mut WebSocket) -> Result<(), Closed> {
        let sent = async {
            for message in messages {
                socket.feed(message).await?;
            }
            socket.flush().await
        };
        Ok(self.wait_for(sent).await?)
    }

    /// Waits for `work`. Meanwhile each subscription can complete one step, because other watchers of the node may be
    /// waiting for it.
    async fn wait_for<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                Some(step) = self.waiting.next() => self.steps.push_back(step),
            }
        }
    }

    /// Handles a message. Returns the immediate answer.
    async fn handle(&mut self, message: Message) -> Result<Vec<Message>, Closed> {
        let text = match &message {
            Message::Text(text) => text.as_bytes(),
            Message::Binary(bytes) => bytes,
            Message::Ping(_) | Message::Pong(_) => return Ok(Vec::new()),
            Message::Close(_) => return Err(Closed),
        };
        let account = self.account.clone();
        let reserving = Box::pin(account.reserve_tree(parsed_bytes(text), Instant::now() + REQUEST_TIMEOUT));
        let _permit = match self.wait_for(reserving).await {
            Ok(permit) => permit,
            Err(failure) => return Ok(vec![encode(&error_response(failure, None))]),
        };
        let (request, request_id) = match parse_strict_json(text, LEVELS_MAX) {
            Ok(value) => {
                let request_id = value.get("request_id").and_then(Value::as_str).map(str::to_owned);
                (parse::socket_request(value).map_err(Failure::from_faults), request_id)
            }
            Err(error) => (Err(Failure::fault("", format!("is not JSON: {error}"))), None),
        };
        let answer = match request {
            Ok(SocketRequest::Subscribe(_)) if text.len() > QUERY_BYTES_MAX => {
                error_response(Failure::fault("filters", params::query_too_long()), request_id)
            }
            Ok(SocketRequest::Subscribe(wanted)) => match self.subscribe(wanted, request_id.clone()) {
                // The answer follows when the subscription has started.
                Ok(()) => return Ok(Vec::new()),
                Err(failure) => error_response(failure, request_id),
            },
            Ok(SocketRequest::Unsubscribe { subscription_id }) => match self.subscriptions.remove(&subscription_id) {
                Some(token) => {
                    token.cancel();
                    SocketMessage::Unsubscribed { subscription_id, request_id }
                }
                None => {
                    let detail = format!("this connection has no subscription {subscription_id}");
                    error_response(Failure::new(StatusCode::NOT_FOUND, "subscription_not_found", detail), request_id)
                }
            },
            Ok(SocketRequest::Ping) => SocketMessage::Pong,
            Err(failure) => error_response(failure, request_id),
        };
        Ok(vec![encode(&answer)])
    }

    fn subscribe(&mut self, wanted: Subscribe, request_id: Option<String>) -> Result<(), Failure> {
        if self.subscriptions.len() >= WS_SUBSCRIPTIONS_MAX {
            let detail = format!("a connection has at most {WS_SUBSCRIPTIONS_MAX} subscriptions");
            return Err(Failure::too_many_watchers(detail));
        }
        self.last_id += 1;
        let id = self.last_id;
        let token = self.watcher.stop().child_token();
        self.subscriptions.insert(id, token.clone());
        let after = wanted.from_revision.map(|revision| (wanted.epoch, revision));
        let wanted = WatchRequest {
            filters: wanted.filters,
            start: start(after),
            consistency: Consistency::default(),
            federated: wanted.federated,
            encoding: Some(self.native.encoding.clone()),
            client_stream: None,
        };
        let (node, by) = (self.native.node.clone(), self.by.clone().with_deadline(Instant::now() + REQUEST_TIMEOUT));
        self.waiting.push(Box::pin(async move {
            let started = tokio::select! {
                started = node.watch_within(&by, wanted, token.clone()) => started.map(Box::new).map_err(Failure::from),
                () = token.cancelled() => Err(Failure::not_found()),
            };
            Step::Started { id, request_id, started }
        }));
        Ok(())
    }

    /// Returns the messages of a step, and begins the subscription's next one.
    fn messages(&mut self, step: Step) -> Vec<Message> {
        match step {
            // The client has ended the subscription meanwhile.
            Step::Started { id, .. } | Step::News { id, .. } if !self.subscriptions.contains_key(&id) => Vec::new(),
            Step::Started { id: subscription_id, request_id, started: Ok(watch) } => {
                let (epoch, revision) = (watch.epoch().0, watch.start_revision().0);
                let answer = SocketMessage::Subscribed { subscription_id, epoch, revision, request_id };
                self.waiting.push(Box::pin(wait_for_news(subscription_id, watch)));
                vec![encode(&answer)]
            }
            Step::Started { id, request_id, started: Err(failure) } => {
                self.subscriptions.remove(&id);
                vec![encode(&error_response(failure, request_id))]
            }
            // The watch ends with the node.
            Step::News { news: None, .. } => Vec::new(),
            Step::News { id, watch, news: Some(news) } => {
                if matches!(news, WatchEvent::Resync(_)) {
                    self.subscriptions.remove(&id);
                } else {
                    self.waiting.push(Box::pin(wait_for_news(id, watch)));
                }
                self.encode_news(id, news)
            }
        }
    }

    fn encode_news(&self, subscription_id: u64, news: WatchEvent) -> Vec<Message> {
        let one = |response: SocketMessage| vec![encode(&response)];
        match news {
            WatchEvent::Snapshot { found, revision, moment } => {
                let mut rendering = self.native.renderer.at(moment);
                let mut message = |present| {
                    let mut text = start_message("snapshot", subscription_id);
                    frame::write_snapshot_members(&mut text, &mut rendering, present, None, revision);
                    text_message(text)
                };
                found.iter().map(&mut message).collect()
            }
            WatchEvent::Changes(commits) => {
                let message = |frame: Bytes| {
                    let mut text = start_message("service_update", subscription_id);
                    text.extend_from_slice(frame::change_members(&frame));
                    text_message(text)
                };
                commits.iter().flat_map(Changes::each).map(message).collect()
            }
            WatchEvent::Synced(Revision(revision)) => one(SocketMessage::Synced { subscription_id, revision }),
            WatchEvent::Bookmark(Revision(revision)) => one(SocketMessage::Bookmark { subscription_id, revision }),
            WatchEvent::Resync(Revision(revision)) => one(SocketMessage::Resync { subscription_id, revision }),
        }
    }
}

/// Says why the node could not read a message. axum does not export the type of its cause, so the text decides.
fn close_frame(error: &axum::Error) -> CloseFrame {
    let cause = error.to_string();
    let (code, reason) = if cause.contains("Message too long") {
        (close_code::SIZE, format!("a message has at most {WS_MESSAGE_BYTES_MAX} bytes").into())
    } else if cause.starts_with("UTF-8") {
        (close_code::INVALID, "a text message must be UTF-8".into())
    } else {
        (close_code::PROTOCOL, "a frame violates the WebSocket protocol".into())
    };
    CloseFrame { code, reason }
}

fn error_response(failure: Failure, request_id: Option<String>) -> SocketMessage {
    let problem = Box::new(failure.problem(request_id.as_deref().unwrap_or_default(), false));
    SocketMessage::Error { problem, request_id }
}

fn encode(response: &SocketMessage) -> Message {
    text_message(serde_json::to_vec(response).expect("a response has no failing serializer"))
}

/// The start of a message whose other members are already JSON text.
fn start_message(message_type: &str, subscription_id: u64) -> Vec<u8> {
    format!(r#"{{"type":"{message_type}","subscription_id":{subscription_id},"#).into_bytes()
}

fn text_message(text: Vec<u8>) -> Message {
    Message::Text(String::from_utf8(text).expect("JSON is UTF-8").into())
}
