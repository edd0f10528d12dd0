//! Sends a request to one endpoint, and decides whether the response is an answer (rules 3, 4 and 7).

use std::sync::Arc;
use std::time::Duration;

use reqwest::RequestBuilder;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use rollcall_api::header::{CLUSTER, MEMBERS, REQUEST_TIMEOUT_MS, TENANT_ID};
use tokio::time::{Instant, timeout_at};

use crate::client::Client;
use crate::connecting::{self, as_connecting};
use crate::endpoint::Endpoint;
use crate::fallback::PROBE_TIME;
use crate::granting_cluster::GrantingCluster;
use crate::own_writes::{OwnWrite, REVISION_NOT_REACHED, REVISION_WAIT};
use crate::request::Request;
use crate::response::{Failure, Reply, ResponseKind, timed_out, transport_failure, unsent};
use crate::token::authorization;

/// What a response takes on its way from a busy node.
pub(crate) const RESPONSE_TIME: Duration = Duration::from_millis(100);

/// The longest timeout that a node accepts.
const NODE_TIMEOUT_MS_MAX: u64 = 60_000;

const OTHER_CLUSTER: &str = "does not belong to this client's cluster";

/// The time limits of one attempt.
#[derive(Clone, Copy)]
pub(crate) struct Times {
    /// For the response, once there is a connection.
    pub(crate) response: Duration,
    /// The most that the node is told to take.
    pub(crate) node: Duration,
    /// For everything, with the connection.
    pub(crate) deadline: Instant,
}

impl Times {
    pub(crate) fn new(response: Duration, deadline: Instant) -> Self {
        Self { response, node: response, deadline }
    }

    fn left(self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

struct Attempt<'a> {
    client: &'a Client,
    endpoint: &'a Endpoint,
    request: &'a Request,
    own_write: Option<OwnWrite>,
    times: Times,
    /// The only cluster that may answer. None for any.
    only: Option<HeaderValue>,
    /// The headers of the last response.
    cluster: Option<HeaderValue>,
    members: Option<HeaderValue>,
}

impl Client {
    pub(crate) fn own_write_for(&self, request: &Request) -> Option<OwnWrite> {
        self.own_writes().last().filter(|_| request.after_own_writes)
    }

    /// Waits for the first lookup of an endpoint's name.
    pub(crate) async fn find_host(&self, endpoint: &Endpoint) {
        if endpoint.address().is_none() {
            let mut others = self.endpoints().except(endpoint);
            others.retain(|other| other.is_learned() == endpoint.is_learned());
            self.pools().prefetch(&others);
            self.pools().resolve(endpoint).await;
        }
    }

    /// Tries one endpoint.
    pub(crate) async fn attempt<A: ResponseKind>(
        &self,
        at: Endpoint,
        request: &Request,
        own_write: Option<OwnWrite>,
        times: Times,
    ) -> Reply<A> {
        let (started, client, endpoint) = (Instant::now(), self, &at);
        let mut attempt =
            Attempt { client, endpoint, request, own_write, times, only: None, cluster: None, members: None };
        let result = attempt.run::<A>().await;
        let Attempt { cluster, members, .. } = attempt;
        self.count_connection(!result.as_ref().is_err_and(|failure| failure.unsent));
        let reply = Reply { at, took: started.elapsed(), cluster, members, result };
        let shown = reply.shown();
        let is_current = shown.as_ref().map_or(reply.result.is_ok(), |shown| !shown.is_stale());
        reply.at.note_attempt(is_current);
        if is_current && let Some(cluster) = &reply.cluster {
            self.endpoints().note_current(cluster);
        }
        // A node without a leader knows where the others are too. One that lacks a revision may be of another cluster.
        if !matches!(reply.code(), Some(REVISION_NOT_REACHED | "revision_compacted")) {
            reply.members.iter().for_each(|list| self.learn_members(&reply.at, list.as_bytes()));
        }
        if reply.result.is_ok() || shown.is_some() {
            self.note_node(reply.at.was_member() && !request.is_probe());
        }
        reply
    }
}

impl Attempt<'_> {
    async fn run<A: ResponseKind>(&mut self) -> Result<A, Failure> {
        let Self { client, endpoint, times, .. } = *self;
        if let Some(refusal) = Failure::if_oversized(self.request, endpoint.url()) {
            return Err(refusal);
        }
        as_connecting(self.prepare()).await?;
        let own = endpoint.learned_from().cloned().or_else(|| client.endpoints().cluster());
        self.only = own.clone().filter(|_| endpoint.was_member());
        loop {
            let failure = match self.exchange().await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let is_refused = matches!(failure.error.status(), Some(400..=499)) && !failure.is_foreign;
            let is_turned_away = is_refused && self.is_from_other_than(self.only.as_ref());
            if let Some(only) = self.only.take_if(|_| is_turned_away) {
                let may_leave = client.may_leave(&only, endpoint, PROBE_TIME.min(times.left() / 2));
                if endpoint.is_learned() || !Box::pin(may_leave).await {
                    return Err(Failure::stranger(endpoint, OTHER_CLUSTER));
                }
                continue;
            }
            // The registry was restored since the client's last write, so the read is sent again without that.
            match self.own_write.take_if(|_| failure.error.code() == Some("revision_compacted")) {
                Some(lost) => client.own_writes().forget(lost),
                None => return Err(self.judge(failure, own.as_ref())),
            }
        }
    }

    /// Finds the endpoint's address, and asks a learned endpoint which cluster answers there.
    async fn prepare(&self) -> Result<(), Failure> {
        let Self { client, endpoint, times, .. } = *self;
        let found = timeout_at(times.deadline, client.find_host(endpoint)).await;
        found.map_err(|_| timed_out(endpoint.url(), times.response, false))?;
        if endpoint.is_learned()
            && !endpoint.has_just_answered()
            && client.probe(endpoint, times.deadline).await?.cluster.as_ref() != endpoint.learned_from()
        {
            return Err(Failure::stranger(endpoint, OTHER_CLUSTER));
        }
        Ok(())
    }

    fn is_from_other_than(&self, cluster: Option<&HeaderValue>) -> bool {
        self.cluster.as_ref().zip(cluster).is_some_and(|(named, expected)| named != expected)
    }

    /// Keeps a refusal from ending the request if it is not that of the client's own cluster.
    fn judge(&self, failure: Failure, own: Option<&HeaderValue>) -> Failure {
        let Self { client, endpoint, request, .. } = *self;
        match (failure.error.status(), failure.error.code(), &self.cluster) {
            // A proxy at the given endpoint may add credentials, or exchange them.
            (Some(401), ..) | (_, Some("certificate_missing"), _)
                if endpoint.is_learned() && !client.is_admitted() =>
            {
                Failure::stranger(endpoint, "wants credentials that this client does not have")
            }
            (Some(401 | 403), ..) if self.is_from_other_than(own) => failure.foreign(),
            // Another cluster may never reach a revision of the last one. Its members must not hold the client back.
            (_, Some(REVISION_NOT_REACHED), Some(cluster)) => {
                client.endpoints().follow(endpoint, cluster);
                match self.is_from_other_than(request.resumes_in.as_ref()) {
                    true if own == Some(cluster) => Failure::other_history(endpoint),
                    true => Failure::other_history(endpoint).foreign(),
                    false => failure,
                }
            }
            // A proxy may check tokens too.
            (Some(401), ..) => failure,
            _ if failure.is_foreign && client.knows_node() => failure.into_bad_gateway(endpoint),
            _ => failure,
        }
    }

    /// Sends the request with the current token, and once more if that was replaced meanwhile. A node applies no
    /// request whose token it refuses.
    async fn exchange<A: ResponseKind>(&mut self) -> Result<A, Failure> {
        let Some(token) = self.client.token() else { return self.send(None).await };
        let sent = token.current();
        let mut result = self.send(Some(sent.clone())).await;
        let is_refused = result.as_ref().is_err_and(|failure| failure.error.refuses_token());
        if is_refused && let Some(newer) = token.instead_of(&sent) {
            result = self.send(Some(newer)).await;
        }
        match &mut result {
            Ok(_) => token.note_accepted(),
            Err(Failure { error, .. }) if error.refuses_token() && token.may_be_renewed() => error.await_token(),
            Err(_) => {}
        }
        result
    }

    async fn send<A: ResponseKind>(&mut self, token: Option<Arc<str>>) -> Result<A, Failure> {
        let (url, times) = (self.endpoint.url(), self.times);
        let mut built = self.build().map_err(|source| unsent(url, source))?;
        if let Some(token) = token {
            built = built.header(AUTHORIZATION, authorization(&token).expect("a client has only tokens that fit"));
        }
        (self.cluster, self.members) = (None, None);
        let exchange = Box::pin(async {
            let sent = connecting::send(built, times.deadline).await;
            let response = sent.map_err(|source| transport_failure(url, source))?;
            self.endpoint.note_response();
            [self.cluster, self.members] = [CLUSTER, MEMBERS].map(|name| response.headers().get(name).cloned());
            A::read(self.client, url, self.request, response).await
        });
        let result = connecting::limit(times.response, times.deadline, exchange).await;
        result.unwrap_or_else(|| Err(timed_out(url, times.response, true)))
    }

    fn build(&self) -> reqwest::Result<RequestBuilder> {
        let Self { client, endpoint, request, times, .. } = *self;
        let timeout = times.response.min(times.left());
        let mut url = request.url(endpoint.url());
        // The node gets less time, so that its own timeout response arrives before ours.
        let mut node_timeout = times.node.min(timeout - (timeout / 10).max(RESPONSE_TIME.min(timeout / 2)));
        if let Some(write) = self.own_write {
            url.query_pairs_mut().extend_pairs(write.parameters());
            let endpoints = u32::try_from(client.endpoints().urls().len()).unwrap_or(u32::MAX);
            node_timeout = node_timeout.min(REVISION_WAIT / endpoints);
        }
        let node_timeout_ms = u64::try_from(node_timeout.as_millis()).unwrap_or(u64::MAX);
        let mut headers = request.headers.clone();
        headers.insert(REQUEST_TIMEOUT_MS, node_timeout_ms.clamp(1, NODE_TIMEOUT_MS_MAX).into());
        if let Some(cluster) = client.granting_cluster().and_then(GrantingCluster::name).or(self.only.as_ref()) {
            headers.insert(CLUSTER, cluster.clone());
        }
        if let Some(version) = client.endpoints().version() {
            headers.insert(MEMBERS, version);
        }
        let mut builder = client.pools().of(endpoint)?.request(request.method.clone(), url).headers(headers);
        if let Some(tenant) = client.tenant() {
            builder = builder.header(TENANT_ID, tenant);
        }
        Ok(match &request.body {
            Some(body) => builder.header(CONTENT_TYPE, "application/json").body(body.clone()),
            None => builder,
        })
    }
}
