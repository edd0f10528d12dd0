//! Serves one stream. It waits for requests of the client and for changes of the registry, and answers both.

use std::collections::{BTreeMap, VecDeque};
use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::extract::Request as HttpRequest;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use prost::Message;
use rollcall_node::watch::WatchConnection;
use rollcall_node::{Caller, Error, Node, WorkKind, pause};
use rollcall_registry::Revision;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::endpoints::{Format, closed_endpoint};
use super::message::{
    AssignmentHead, DeltaDiscoveryRequest, DiscoveryRequest, Encoded, Resource, ResponseHead, encode_response,
};
use super::name::{NamedQuery, shortened};
use super::resource::{self, ResourceType};
use super::subscription::{Request, Subscription};
use super::{EndpointQuery, Envoy, FoundEndpoints, NAMES_MAX, REQUEST_BYTES_MAX, version_of, version_of_all};
use crate::http::{ActiveRequest, Failure, grpc_messages, grpc_response, grpc_status};

/// How long the node collects changes after the first one, so that a deployment is one update and not a hundred.
const COLLECTION: Duration = Duration::from_millis(100);

/// A wait for changes ends after this time, and another one begins.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// How often a stream that holds its endpoints back looks whether the node has a leader again.
const LEADER_INTERVAL: Duration = Duration::from_secs(1);

/// This library takes an empty list for a failed lookup, and goes on calling the instances of its last list.
const LIBRARY_THAT_IGNORES_EMPTY_LISTS: &str = "gRPC Java";

static SESSIONS: WorkKind = WorkKind::new();

/// The types that a method serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Types {
    All,
    /// Requests need not name the type.
    Endpoints,
}

/// The message of a client. It determines the variant of the protocol.
pub(super) trait ClientMessage: Message + Default + Into<Request> + 'static {
    const IS_DELTA: bool;
}

impl ClientMessage for DiscoveryRequest {
    const IS_DELTA: bool = false;
}

impl ClientMessage for DeltaDiscoveryRequest {
    const IS_DELTA: bool = true;
}

/// Starts a stream. Fails before any response if this node does not know the registry's state. Then the client asks
/// another node.
pub(super) async fn serve<M: ClientMessage>(
    envoy: Envoy,
    by: Caller,
    work: &ActiveRequest,
    request: HttpRequest,
    types: Types,
) -> Result<Response, Failure> {
    // A stream waits nearly all the time, which does not count as work.
    work.release_slot();
    let requests = grpc_messages::<M>(request, REQUEST_BYTES_MAX)?;
    envoy.node.check_caught_up()?;
    let connection = Arc::new(envoy.node.open_watch_connection(&by)?);
    let session = Session {
        envoy,
        by,
        client: String::new(),
        ignores_empty_lists: false,
        types,
        is_delta: M::IS_DELTA,
        requests: Some(Box::pin(requests.map(|request| request.map(Into::into)))),
        connections: vec![connection],
        subscriptions: BTreeMap::new(),
        watched: BTreeMap::new(),
        collected_at: None,
        brought: None,
    };
    let parts = (Box::new(session), VecDeque::<Bytes>::new());
    Ok(grpc_response(stream::try_unfold(parts, |(mut session, mut parts)| async move {
        while parts.is_empty() {
            let node = session.envoy.node.clone();
            let share = node.share_of(&session.by);
            let next = Box::pin(async { session.next_response().await.map(|parts| (session, parts.into())) });
            (session, parts) = node.run_stream(&SESSIONS, &share, next).await?;
        }
        let part = parts.pop_front();
        Ok::<_, Status>(part.map(|part| (part, (session, parts))))
    })))
}

type Requests = Pin<Box<dyn Stream<Item = Result<Request, Status>> + Send>>;

type Wait = Pin<Box<dyn Future<Output = Result<bool, Error>> + Send>>;

struct Session {
    envoy: Envoy,
    by: Caller,
    /// The id that the client gives itself, for the log.
    client: String,
    /// Such a client gets [`closed_endpoint`] instead of an empty list.
    ignores_empty_lists: bool,
    types: Types,
    is_delta: bool,
    /// None after the client has ended its side of the stream. It still gets updates.
    requests: Option<Requests>,
    /// One for each watched name, and at least one. So the stream counts as so many watchers.
    connections: Vec<Arc<WatchConnection>>,
    subscriptions: BTreeMap<ResourceType, Subscription>,
    /// The valid names of endpoints.
    watched: BTreeMap<String, WatchedName>,
    /// When the client gets the changes that the node collects. None if there are none.
    collected_at: Option<Instant>,
    /// The version of the endpoints that the client has from an earlier stream, until this one sends or adds some.
    brought: Option<String>,
}

struct WatchedName {
    query: EndpointQuery,
    /// Ends with the next change. None if there was one since the last answer.
    wait: Option<Wait>,
}

impl Session {
    /// Waits until the client needs a response, and returns its parts.
    async fn next_response(&mut self) -> Result<Vec<Bytes>, Status> {
        loop {
            let changed = self.wait().await?;
            if let Some(response) = self.respond(changed).await? {
                return Ok(response);
            }
        }
    }

    /// Returns the next type for which the client may need a response.
    async fn wait(&mut self) -> Result<ResourceType, Status> {
        loop {
            pause().await;
            tokio::select! {
                end = self.connections[0].ended() => return Err(grpc_status(Error::from(end))),
                request = next_request(&mut self.requests) => {
                    if let Some(requested) = self.accept(request?)? {
                        return Ok(requested);
                    }
                }
                changed = next_change(&mut self.watched) => {
                    changed.map_err(grpc_status)?;
                    self.collected_at.get_or_insert_with(|| Instant::now() + COLLECTION);
                }
                () = wait_until(self.collected_at) => {
                    self.collected_at = self.may_be_behind_client().then(|| Instant::now() + LEADER_INTERVAL);
                    if self.collected_at.is_none() {
                        return Ok(ResourceType::Endpoints);
                    }
                }
            }
        }
    }

    /// Handles a request. Returns its type if the client may need a response.
    fn accept(&mut self, request: Request) -> Result<Option<ResourceType>, Status> {
        if let Some(client) = request.client {
            self.ignores_empty_lists |= client.user_agent_name == LIBRARY_THAT_IGNORES_EMPTY_LISTS;
            if !client.id.is_empty() {
                self.client = shortened(&client.id);
            }
        }
        let requested = match self.types {
            Types::Endpoints if request.type_url.is_empty() => Some(ResourceType::Endpoints),
            Types::Endpoints => ResourceType::from_url(&request.type_url).filter(|it| *it == ResourceType::Endpoints),
            Types::All => ResourceType::from_url(&request.type_url),
        };
        let Some(requested) = requested else { return Ok(None) };
        if let Some(reason) = &request.rejection
            && let Some(untold) = self.envoy.log_limiter.admit(std::time::Instant::now())
        {
            let (client, reason) = (&self.client, shortened(reason));
            tracing::warn!(client, ?requested, reason, untold, "an xDS client rejected a response");
        }
        let is_first = !self.subscriptions.contains_key(&requested);
        let subscription = self.subscriptions.entry(requested).or_default();
        let confirms_endpoints = requested == ResourceType::Endpoints && request.rejection.is_none();
        let asks_again = !self.is_delta && confirms_endpoints && subscription.confirm(&request.nonce);
        if !subscription.update(&request.nonce, request.names) && !asks_again {
            return Ok(None);
        }
        if subscription.names().len() > NAMES_MAX {
            return Err(Status::resource_exhausted(format!("a stream has at most {NAMES_MAX} names of each type")));
        }
        if requested == ResourceType::Endpoints {
            self.brought = request.version.filter(|_| is_first);
            self.watch_names().map_err(grpc_status)?;
        }
        Ok(Some(requested))
    }

    /// Watches the names that the client now wants, and no others.
    fn watch_names(&mut self) -> Result<(), Error> {
        let Self { envoy, by, client, subscriptions, watched, connections, .. } = self;
        let Some(subscription) = subscriptions.get(&ResourceType::Endpoints) else { return Ok(()) };
        watched.retain(|name, _| subscription.has(name));
        for name in subscription.names() {
            if !watched.contains_key(name)
                && let Some(query) = envoy.query(by, client, name)?
            {
                watched.insert(name.to_owned(), WatchedName { query, wait: None });
            }
        }
        let count = watched.len().max(1);
        while connections.len() < count {
            connections.push(Arc::new(envoy.node.open_watch_connection(by)?));
        }
        connections.truncate(count);
        Ok(())
    }

    /// Returns the parts of a response, if the client needs one.
    async fn respond(&mut self, changed: ResourceType) -> Result<Option<Vec<Bytes>>, Status> {
        let present = match changed {
            ResourceType::Listener => self.derive(changed, resource::listener),
            ResourceType::Cluster => self.derive(changed, resource::cluster),
            ResourceType::Endpoints => self.find_endpoints().await?,
        };
        if changed == ResourceType::Endpoints {
            if self.may_be_behind_client() && self.brought != Some(joint_version(&present)) {
                self.watched.values_mut().for_each(|name| name.wait = None);
                self.collected_at = Some(Instant::now() + LEADER_INTERVAL);
                return Ok(None);
            }
            self.brought = None;
        }
        let Some(subscription) = self.subscriptions.get_mut(&changed) else { return Ok(None) };
        let Some(resources) = subscription.respond(present, self.is_delta) else { return Ok(None) };
        let head = ResponseHead {
            version: joint_version(&resources),
            type_url: changed.url().to_owned(),
            nonce: subscription.nonce(),
        };
        Ok(Some(encode_response(&head, resources, self.is_delta)))
    }

    /// Without a quorum, clients go from node to node. One that was cut off earlier must not take them back in time.
    fn may_be_behind_client(&self) -> bool {
        self.brought.is_some() && self.envoy.node.stale_for().is_some()
    }

    /// Makes the resources that depend on their names only.
    fn derive(&self, requested: ResourceType, make: fn(&str) -> Resource) -> Vec<Resource> {
        let names = self.subscriptions.get(&requested).into_iter().flat_map(Subscription::names);
        let is_valid = |name: &&str| match NamedQuery::parse(name) {
            Ok(_) => true,
            Err(reason) => {
                self.envoy.invalid_names.log(&self.client, name, &reason);
                false
            }
        };
        names.filter(is_valid).map(make).collect()
    }

    /// Finds the endpoints of all names, or with delta only those that the client may lack.
    async fn find_endpoints(&mut self) -> Result<Vec<Resource>, Status> {
        let mut present = Vec::new();
        let subscription = self.subscriptions.get(&ResourceType::Endpoints);
        for (name, watched) in &mut self.watched {
            if self.is_delta && watched.wait.is_some() && subscription.is_some_and(|known| known.is_sent(name)) {
                continue;
            }
            pause().await;
            let before = self.envoy.node.read(&watched.query.by, |view| view.revision());
            // A stream has long outlasted the deadline of its request, and each answer may wait for memory.
            watched.query.by.reset_deadline();
            let found = self.envoy.find(&watched.query, Format::Protobuf).await.map_err(grpc_status)?;
            if watched.wait.is_none() {
                let after = found.as_ref().map_or(before, |found| found.revision);
                watched.wait = Some(wait_for_change(&self.envoy.node, &self.connections[0], &watched.query, after));
            }
            let Some(FoundEndpoints { mut version, mut text, .. }) = found else {
                if let Some(untold) = self.envoy.log_limiter.admit(std::time::Instant::now()) {
                    let (client, name) = (&self.client, shortened(name));
                    tracing::warn!(client, name, untold, "an xDS client asks for more endpoints than it can get");
                }
                continue;
            };
            if text.is_empty() && self.ignores_empty_lists {
                text = closed_endpoint();
                version = version_of(&text);
            }
            let head = AssignmentHead { cluster_name: name.clone() }.encode_to_vec();
            let content = Encoded { head, tail: text };
            present.push(Resource { name: name.clone(), version, content });
        }
        Ok(present)
    }
}

fn joint_version(resources: &[Resource]) -> String {
    version_of_all(resources.iter().map(|resource| (resource.name.as_str(), resource.version.as_str())))
}

fn wait_for_change(node: &Node, connection: &Arc<WatchConnection>, query: &EndpointQuery, after: Revision) -> Wait {
    let (node, connection) = (node.clone(), connection.clone());
    let (by, filter) = (query.by.clone(), query.filter.clone());
    Box::pin(
        async move { node.wait_for_change_within(&connection, &by, filter, after, Instant::now() + WAIT_MAX).await },
    )
}

/// Waits for the next request of the client. Safe to cancel, like the next two functions.
async fn next_request(requests: &mut Option<Requests>) -> Result<Request, Status> {
    if let Some(open) = requests {
        match open.next().await {
            Some(request) => return request,
            None => *requests = None,
        }
    }
    pending().await
}

/// Waits until the endpoints of a name change.
async fn next_change(watched: &mut BTreeMap<String, WatchedName>) -> Result<(), Error> {
    poll_fn(|context| {
        for name in watched.values_mut() {
            if let Some(wait) = &mut name.wait
                && let Poll::Ready(changed) = wait.as_mut().poll(context)
            {
                name.wait = None;
                return Poll::Ready(changed.map(drop));
            }
        }
        Poll::Pending
    })
    .await
}

async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}
