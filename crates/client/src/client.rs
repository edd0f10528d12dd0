//! The client, with one method for each route.

mod builder;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use reqwest::Method;
use reqwest::header::HeaderValue;
use rollcall_api::{
    AccessTokens, Cluster, ClusterChangeResponse, CreateJoinTokenRequest, CreatedJoinToken, DigestResponse, Instance,
    InstancePage, IssuedToken, JoinTokensResponse, Registered, RevokeJoinTokenResponse, RevokeTokenResponse,
    RotateTokenRequest,
};
use rollcall_signature::SigningKey;
use serde::Serialize;

use crate::backup::Backup;
use crate::cluster::{ChangeTerms, ClusterChange};
use crate::departures::Departures;
use crate::endpoints::Endpoints;
use crate::error::{BuildError, Error};
use crate::fallback::Returning;
use crate::granting_cluster::GrantingCluster;
use crate::hedging::Hedging;
use crate::node_search::NodeSearch;
use crate::own_writes::OwnWrites;
use crate::pools::Pools;
use crate::query::{Consistency, DiscoverQuery, Federated, WatchQuery};
use crate::request::{Repeat, Request};
use crate::shared_heartbeats::WaitingLeases;
use crate::staleness::Staleness;
use crate::startup_port::StartupPort;
use crate::token::Token;
use crate::turns::Turns;
use crate::watch::{Floor, InstanceWatch};

pub use builder::Builder;

const TOKENS: [&str; 2] = ["api", "tokens"];

const JOIN_TOKENS: [&str; 3] = ["api", "cluster", "tokens"];

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// A client of a cluster. It sends each request to any of its endpoints. Cheap to clone; clones share their
/// connections.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    timeout: Duration,
    /// The only cluster that may answer. None for any.
    cluster: Option<GrantingCluster>,
    /// None if each watch has its own.
    floor: Option<Floor>,
}

#[derive(Debug)]
struct Shared {
    pools: Pools,
    endpoints: Arc<Mutex<Endpoints>>,
    /// None if the program gave the endpoints.
    search: Option<NodeSearch>,
    returning: Returning,
    knows_node: AtomicBool,
    is_admitted: AtomicBool,
    token: Option<Token>,
    tenant: Option<String>,
    watch_silence_max: Duration,
    /// Signs registrations and deregistrations.
    signing_key: Option<SigningKey>,
    own_writes: OwnWrites,
    waiting_leases: WaitingLeases,
    departures: Departures,
    turns: Turns,
    hedging: Mutex<Hedging>,
    staleness: Staleness,
    is_probe_due: AtomicBool,
    startup_port: Option<StartupPort>,
}

/// A condition for a registration. If it does not hold, the node responds with 412 `precondition_failed` and the
/// current revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The id must not be registered.
    Absent,
    /// The id must be registered, and this must be the revision of its last change.
    Revision(u64),
}

impl Client {
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(crate) fn startup_port(&self) -> Option<StartupPort> {
        self.shared.startup_port.clone()
    }

    /// A client with the settings in the variables `ROLLCALL_…`. See [`Builder::from_env`].
    ///
    /// # Errors
    /// If a variable or a file that it names cannot be used. The error names the variable.
    pub fn from_env() -> Result<Self, BuildError> {
        Builder::from_env().build()
    }

    fn new(shared: Arc<Shared>, timeout: Option<Duration>) -> Self {
        Self { shared, timeout: timeout.unwrap_or(TIMEOUT_DEFAULT), cluster: None, floor: None }
    }

    /// Returns the same client with another timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns the same client for watches and directories that make one result together: none starts from an older
    /// state than another has delivered. It rather waits for a node that has this state.
    #[must_use]
    pub fn with_monotonic_watches(&self) -> Self {
        Self { floor: Some(self.floor()), ..self.clone() }
    }

    /// Returns the same client for requests about leases that this cluster granted.
    pub(crate) fn for_leases_of(&self, cluster: &GrantingCluster) -> Self {
        Self { cluster: Some(cluster.clone()), ..self.clone() }
    }

    /// Registers an instance, or replaces the registration with the same id.
    /// `registration` is a [`Registration`](crate::Registration), or any value that serializes to such JSON. The node
    /// checks it and reports every fault.
    ///
    /// Without an id, the client chooses one, as a node would. Registering the same content again is a renewal, so
    /// the client repeats the request if its outcome is unknown. With a `status`, the instance has this status
    /// afterwards, whatever it reported before.
    ///
    /// # Errors
    /// 400 with every fault in [`Problem::errors`](crate::Problem::errors).
    pub async fn register_instance(&self, registration: &impl Serialize) -> Result<Registered, Error> {
        let mut document = serde_json::to_value(registration).map_err(|source| Error::Request { source })?;
        self.choose_id(&mut document);
        self.register_document(&document, None).await
    }

    /// Registers an instance if `condition` holds. Not repeated if the outcome is unknown.
    ///
    /// # Errors
    /// As [`Self::register_instance`], and 412 if the condition does not hold.
    pub async fn register_instance_if(
        &self,
        registration: &impl Serialize,
        condition: Condition,
    ) -> Result<Registered, Error> {
        let document = serde_json::to_value(registration).map_err(|source| Error::Request { source })?;
        self.register_document(&document, Some(condition)).await
    }

    /// Returns one instance by its id. With `federated`, that of another cluster if this one has none.
    ///
    /// # Errors
    /// 404 `not_found` if it is not registered or not visible to this client.
    pub async fn instance(
        &self,
        id: &str,
        consistency: Consistency,
        federated: Federated,
    ) -> Result<Instance, Error> {
        let path = ["api", "services", addressable(id)?];
        let request = Request::new(Method::GET, &path, Repeat::Safe).after_own_writes(consistency);
        self.send(&request.query(consistency.parameters()).query(federated.parameters())).await
    }

    /// Returns the instances that match a query.
    ///
    /// # Errors
    /// 400 for a malformed filter; 410 `cursor_expired`; 503 or 504 if the requested consistency cannot be reached in
    /// time.
    pub async fn instances(&self, query: &DiscoverQuery) -> Result<InstancePage, Error> {
        let request = Request::new(Method::GET, &["api", "services"], Repeat::Safe).accept_compressed();
        self.send(&request.after_own_writes(query.consistency).query(query.parameters())).await
    }

    /// Streams all changes to the instances that match a query. The stream reconnects by itself.
    ///
    /// Returns once a node has accepted the watch. If no node does for now, it returns too. The first event is then
    /// [`Interrupted`](crate::InstanceEvent::Interrupted) with the reason, and the watch keeps trying. For the current instances instead of their changes, see [`Directory`](crate::Directory).
    ///
    /// # Errors
    /// Only errors that a retry cannot fix: a malformed filter (400), missing permission, or nodes whose certificates
    /// are not trusted. If the changes since the given start are no longer in the history, the watch begins with
    /// [`Init`](crate::InstanceEvent::Init) instead.
    pub async fn watch_instances(&self, query: &WatchQuery) -> Result<InstanceWatch, Error> {
        InstanceWatch::open(self.clone(), query).await
    }

    /// Returns the status of the cluster as one node sees it.
    ///
    /// # Errors
    /// Only if no node responds. A cluster without a leader also has a status.
    pub async fn cluster_view(&self) -> Result<Cluster, Error> {
        self.send(&Request::new(Method::GET, &["api", "cluster", "status"], Repeat::Safe).without_comparison()).await
    }

    /// Changes the members of the cluster, their roles, or the leader. Not repeated if the outcome is unknown: check
    /// the status of the cluster.
    ///
    /// # Errors
    /// 404 `node_not_found`; 409 with the reason, such as `quorum_at_risk` or `membership_changed`.
    pub async fn change_cluster(
        &self,
        change: &ClusterChange,
        terms: ChangeTerms,
    ) -> Result<ClusterChangeResponse, Error> {
        let request = change.request()?.query(terms.parameters());
        self.send(&request).await
    }

    /// Creates a join token for new nodes. Not repeated if the outcome is unknown: there may then be a token whose
    /// secret is lost. It expires by itself.
    ///
    /// # Errors
    /// 400 for a lifetime or number of uses outside the limits; 409 `too_many_join_tokens`.
    pub async fn create_join_token(&self, token: &CreateJoinTokenRequest) -> Result<CreatedJoinToken, Error> {
        self.send(&Request::new(Method::POST, &JOIN_TOKENS, Repeat::IfNotApplied).json(token)?).await
    }

    /// Returns all join tokens, without their secrets.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn join_tokens(&self) -> Result<JoinTokensResponse, Error> {
        self.send(&Request::new(Method::GET, &JOIN_TOKENS, Repeat::Safe)).await
    }

    /// Revokes a join token by its id.
    ///
    /// # Errors
    /// 404 `join_token_not_found`.
    pub async fn revoke_join_token(&self, id: &str) -> Result<RevokeJoinTokenResponse, Error> {
        let [api, cluster, tokens] = JOIN_TOKENS;
        let path = [api, cluster, tokens, addressable(id)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }

    /// Creates an access token. `token` is a [`TokenRequest`](rollcall_api::TokenRequest), or any value
    /// that serializes to such JSON. Not repeated if the outcome is unknown: there may then be a token whose secret
    /// is lost.
    ///
    /// # Errors
    /// 400 with every fault; 403 for more permissions than the caller has; 409 `too_many_tokens`.
    pub async fn create_access_token(&self, token: &impl Serialize) -> Result<IssuedToken, Error> {
        self.send(&Request::new(Method::POST, &TOKENS, Repeat::IfNotApplied).json(token)?).await
    }

    /// Returns all tokens that the caller may administer, without their secrets.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn access_tokens(&self) -> Result<AccessTokens, Error> {
        self.send(&Request::new(Method::GET, &TOKENS, Repeat::Safe)).await
    }

    /// Replaces the secret of a token. Not repeated if the outcome is unknown.
    ///
    /// # Errors
    /// 404 `token_not_found`; 409 `token_over`.
    pub async fn rotate_access_token(&self, id: &str, rotation: &RotateTokenRequest) -> Result<IssuedToken, Error> {
        let [api, tokens] = TOKENS;
        let path = [api, tokens, addressable(id)?, "rotate"];
        self.send(&Request::new(Method::POST, &path, Repeat::IfNotApplied).json(rotation)?).await
    }

    /// Revokes a token by its id. Revoking it again has no effect.
    ///
    /// # Errors
    /// 404 `token_not_found`; 409 `last_administrator`.
    pub async fn revoke_token(&self, id: &str) -> Result<RevokeTokenResponse, Error> {
        let [api, tokens] = TOKENS;
        let path = [api, tokens, addressable(id)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::Safe)).await
    }

    /// Also revokes the last token that administers the whole cluster.
    ///
    /// # Errors
    /// 404 `token_not_found`.
    pub async fn revoke_token_by_force(&self, id: &str) -> Result<RevokeTokenResponse, Error> {
        let [api, tokens] = TOKENS;
        let path = [api, tokens, addressable(id)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::Safe).query(vec![("force", "true".to_owned())])).await
    }

    /// Returns the digest of one node's state: at log index `index`, or at its current one.
    ///
    /// # Errors
    /// 410 if the node has passed that index and no longer has the digest.
    pub async fn digest(&self, index: Option<u64>) -> Result<DigestResponse, Error> {
        let parameters = index.map(|index| ("index", index.to_string())).into_iter().collect();
        let request = Request::new(Method::GET, &["api", "cluster", "digest"], Repeat::Safe);
        self.send(&request.query(parameters).only_at_given()).await
    }

    /// Downloads a backup of the whole registry, with all tenants, from one node while it keeps serving. If a node
    /// runs too many backups, the client asks another. Once the download has started, it stays at that node.
    ///
    /// # Errors
    /// 429 `too_many_backups`; 503 `not_ready`.
    pub async fn backup(&self) -> Result<Backup, Error> {
        let request = Request::new(Method::GET, &["api", "cluster", "backup"], Repeat::Safe).without_hedging();
        let (at, response) = self.open(&request).await?;
        Ok(Backup { endpoint: at.to_string(), response })
    }

    pub(crate) fn pools(&self) -> &Pools {
        &self.shared.pools
    }

    /// How long a request may take in total.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn timed_out(&self, endpoint: String, may_have_been_applied: bool) -> Error {
        let timeout_ms = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX);
        Error::Timeout { endpoint, timeout_ms, may_have_been_applied }
    }

    pub(crate) fn token(&self) -> Option<&Token> {
        self.shared.token.as_ref()
    }

    pub(crate) fn tenant(&self) -> Option<&str> {
        self.shared.tenant.as_deref()
    }

    pub(crate) fn signing_key(&self) -> Option<&SigningKey> {
        self.shared.signing_key.as_ref()
    }

    pub(crate) fn own_writes(&self) -> &OwnWrites {
        &self.shared.own_writes
    }

    pub(crate) fn granting_cluster(&self) -> Option<&GrantingCluster> {
        self.cluster.as_ref()
    }

    pub(crate) fn waiting_leases(&self) -> &WaitingLeases {
        &self.shared.waiting_leases
    }

    pub(crate) fn departures(&self) -> &Departures {
        &self.shared.departures
    }

    pub(crate) fn known_staleness(&self) -> &Staleness {
        &self.shared.staleness
    }

    pub(crate) fn take_probe(&self) -> bool {
        self.shared.is_probe_due.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn floor(&self) -> Floor {
        self.floor.clone().unwrap_or_default()
    }

    pub(crate) fn turns(&self) -> &Turns {
        &self.shared.turns
    }

    pub(crate) fn hedging(&self) -> MutexGuard<'_, Hedging> {
        self.shared.hedging.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn watch_silence_max(&self) -> Duration {
        self.shared.watch_silence_max
    }

    pub(crate) fn endpoints(&self) -> MutexGuard<'_, Endpoints> {
        self.shared.endpoints.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For errors that concern no particular endpoint.
    pub(crate) fn first_url(&self) -> String {
        self.endpoints().urls()[0].to_string()
    }

    pub(crate) fn node_search(&self) -> Option<&NodeSearch> {
        self.shared.search.as_ref()
    }

    pub(crate) fn returning(&self) -> &Returning {
        &self.shared.returning
    }

    /// Whether a node has ever answered. Until then, a foreign answer probably means a wrong address.
    pub(crate) fn knows_node(&self) -> bool {
        self.shared.knows_node.load(Ordering::Relaxed)
    }

    /// Whether a member has ever accepted this client's credentials at its own address, where no proxy helps.
    pub(crate) fn is_admitted(&self) -> bool {
        self.shared.is_admitted.load(Ordering::Relaxed)
    }

    pub(crate) fn note_node(&self, has_admitted: bool) {
        self.shared.is_admitted.fetch_or(has_admitted, Ordering::Relaxed);
        self.shared.knows_node.store(true, Ordering::Relaxed);
    }

    /// For a task that must not keep the client alive. The function returns none once the program has dropped it.
    pub(crate) fn downgrade(&self) -> impl Fn() -> Option<Self> + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || Some(Self::new(shared.upgrade()?, None))
    }
}

/// Whether one endpoint is ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub endpoint: String,
    /// Why it is not ready. None if it is.
    pub fault: Option<String>,
}

/// Whether the condition is that the id is absent, and the value of the header.
pub(crate) fn condition_header(condition: Condition) -> (bool, HeaderValue) {
    match condition {
        Condition::Absent => (true, HeaderValue::from_static("*")),
        Condition::Revision(revision) => {
            let tag = HeaderValue::from_str(&format!("\"{revision}\""));
            (false, tag.expect("digits in quotes are a header value"))
        }
    }
}

/// Checks that an id can be a path segment. An empty id would name another route.
pub(crate) fn addressable(id: &str) -> Result<&str, Error> {
    if id.is_empty() { Err(Error::Id { id: id.to_owned() }) } else { Ok(id) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn client_refuses_ids_that_would_name_another_route() {
        let client = Client::builder().endpoint("http://127.0.0.1:9").build().expect("a client");
        assert!(matches!(client.instance("", Consistency::default(), Federated::No).await, Err(Error::Id { .. })));
    }
}
