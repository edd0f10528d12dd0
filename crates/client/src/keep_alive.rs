//! Keeps one instance registered for as long as a program runs.

mod new_description;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use rollcall_api::lease::LeaseGrant;
use rollcall_api::{HeartbeatRequest, Instance, QuotaKind, Registered};
use rollcall_signature::statement::SIGNATURE;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client::Client;
use crate::description::Description;
use crate::error::{Error, with_sources};
use crate::granting_cluster::GrantingCluster;
use crate::lease_state::{LeaseState, StateReport};
use crate::reporter::{Reported, Reporter};
use crate::shared_heartbeats::{Answer, Renewal};
use crate::sleep_watch::{LOOK_INTERVAL, SleepWatch};
use crate::startup_port;
use crate::token::Token;
use new_description::DescriptionChange;

/// Timeout of the final deregistration, with all its requests. A program that ends must not wait for a cluster that
/// is down: containers are killed after ten seconds, and the lease expires anyway.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(3);

/// What is left of that time if a stop has already tried in vain to reach a node.
const WITHDRAW_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Pauses between registration attempts at the start. The longest is short for a user who waits, and long enough for
/// a cluster that thousands of agents wait for.
const START_PAUSE_MIN: Duration = Duration::from_millis(50);
const START_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Why the registration is no longer kept alive.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeepAliveError {
    /// Two programs use the same id. The newer registration wins, and this program must not register again.
    #[error("a newer registration holds `{id}`")]
    Superseded {
        id: String,
        #[source]
        source: Error,
    },
    /// The registration was lost, and a node refused to register the instance again.
    #[error("register `{id}` again")]
    Register {
        id: String,
        #[source]
        source: Error,
    },
    /// The instance could not be deregistered, or no node accepted the report of its [failure](Reporter::fail).
    /// Its lease will expire.
    #[error("deregister `{id}`")]
    Deregister {
        id: String,
        #[source]
        source: Error,
    },
}

impl Client {
    /// Registers an instance, and returns a [`KeepAlive`] that renews its lease.
    ///
    /// If the cluster is down, this waits until a node accepts the registration. Each attempt takes at most the
    /// client's timeout. Use [`keep_alive_unless`](Self::keep_alive_unless) if the program may be asked to end
    /// meanwhile.
    ///
    /// If the registry loses the lease later, the client registers the instance again with the same content, and the
    /// same `status` if the registration has one. If the URL has an unspecified host, such as 0.0.0.0, the machine's
    /// [own address](Self::own_address) takes its place.
    ///
    /// # Errors
    /// Only errors that a retry cannot fix: a refused registration, missing permission, or nodes whose certificates
    /// are not trusted.
    pub async fn keep_alive(&self, registration: &impl Serialize) -> Result<KeepAlive, Error> {
        let kept = self.keep_alive_unless(registration, std::future::pending()).await?;
        Ok(kept.expect("a shutdown that never comes cannot end the wait"))
    }

    /// As [`keep_alive`](Self::keep_alive), but stops waiting when `shutdown` resolves. It then returns none, and
    /// withdraws a registration that may have been made.
    ///
    /// # Errors
    /// As [`keep_alive`](Self::keep_alive). After `shutdown`, any error that prevents the withdrawal. The lease then
    /// expires.
    pub async fn keep_alive_unless(
        &self,
        registration: &impl Serialize,
        shutdown: impl Future<Output = ()>,
    ) -> Result<Option<KeepAlive>, Error> {
        self.keep(registration, None, shutdown).await
    }

    /// As [`keep_alive`](Self::keep_alive), for an MCP server with its tools or an A2A agent with its card. The entry
    /// is that of [`register_agent`](Self::register_agent). [`Reporter::set_description`] changes it later.
    ///
    /// # Errors
    /// As [`keep_alive`](Self::keep_alive).
    pub async fn keep_agent_alive(
        &self,
        registration: &impl Serialize,
        description: Description,
    ) -> Result<KeepAlive, Error> {
        let kept = self.keep_agent_alive_unless(registration, description, std::future::pending()).await?;
        Ok(kept.expect("a shutdown that never comes cannot end the wait"))
    }

    /// As [`keep_alive_unless`](Self::keep_alive_unless), for [an agent](Self::keep_agent_alive).
    ///
    /// # Errors
    /// As [`keep_alive_unless`](Self::keep_alive_unless).
    pub async fn keep_agent_alive_unless(
        &self,
        registration: &impl Serialize,
        description: Description,
        shutdown: impl Future<Output = ()>,
    ) -> Result<Option<KeepAlive>, Error> {
        self.keep(registration, Some(description), shutdown).await
    }

    async fn keep(
        &self,
        registration: &impl Serialize,
        description: Option<Description>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<Option<KeepAlive>, Error> {
        let mut document = serde_json::to_value(registration).map_err(|source| Error::Request { source })?;
        self.replace_unspecified_host(&mut document).await;
        let mut registration = Registration::new(self.clone(), document, description);
        let registered = tokio::select! {
            biased;
            () = shutdown => None,
            registered = registration.register_patiently() => Some(registered?),
        };
        match registered {
            Some(registered) => Ok(Some(KeepAlive::new(registration, registered))),
            None => registration.withdraw(None, &Reported::default(), WITHDRAW_TIMEOUT).await.map(|()| None),
        }
    }
}

/// The registration that a program makes and repeats.
#[derive(Debug)]
struct Registration {
    client: Client,
    /// Contains the id, so that registering again replaces the registration.
    document: Value,
    /// The tools or the card that a node has accepted last, or the first ones.
    description: Option<Arc<Description>>,
    /// Whether a registration may have been made whose response did not arrive.
    outcome_unknown: bool,
    /// When the last request was sent. The lease runs from then.
    sent_at: Instant,
    /// The cluster that granted the lease.
    cluster: GrantingCluster,
}

impl Registration {
    fn new(client: Client, mut document: Value, description: Option<Description>) -> Self {
        client.choose_id(&mut document);
        let description = description.map(Arc::new);
        let cluster = GrantingCluster::default();
        Self { client, document, description, outcome_unknown: false, sent_at: Instant::now(), cluster }
    }

    async fn register(&mut self, client: &Client) -> Result<Registered, Error> {
        let (document, description) = (self.document.clone(), self.description.clone());
        self.register_as(client, &document, description).await
    }

    /// If this fails, later attempts have the former description again.
    async fn register_as(
        &mut self,
        client: &Client,
        document: &Value,
        description: Option<Arc<Description>>,
    ) -> Result<Registered, Error> {
        self.sent_at = Instant::now();
        // If this future is dropped while it waits, the outcome stays unknown.
        let was_unknown = std::mem::replace(&mut self.outcome_unknown, true);
        let cluster = GrantingCluster::default();
        let result = send(&client.for_leases_of(&cluster), document, description.as_deref()).await;
        self.outcome_unknown = result.as_ref().is_err_and(|error| was_unknown || error.may_have_been_applied());
        if result.is_ok() {
            self.cluster = cluster;
            self.description = description;
        }
        result
    }

    /// Repeats the registration until a node accepts it, or an error occurs that a retry cannot fix.
    async fn register_patiently(&mut self) -> Result<Registered, Error> {
        let client = self.client.clone();
        let (mut pause, mut logged) = (START_PAUSE_MIN, String::new());
        loop {
            let error = match self.register(&client).await {
                Ok(registered) => {
                    if !logged.is_empty() {
                        // This is a warning, so that a log that shows the failure also shows the recovery.
                        tracing::warn!(id = registered.registration_id, "a node has accepted the registration");
                    }
                    return Ok(registered);
                }
                Err(error) => error,
            };
            if !error.is_transient() || client.is_rejected_everywhere(&error).await {
                return Err(error);
            }
            let reason = with_sources(&error);
            if reason != logged {
                tracing::warn!(error = reason, "no node accepts the registration yet; retrying");
                logged = reason;
            }
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..=1.0)).max(error.retry_after())).await;
            pause = (pause * 2).min(START_PAUSE_MAX);
        }
    }

    /// Deregisters the instance. `lease` is its last known id and lease.
    async fn withdraw(
        &self,
        lease: Option<(&str, u64)>,
        reported: &Reported,
        timeout: Duration,
    ) -> Result<(), Error> {
        let client = self.client.with_timeout(timeout.min(self.client.timeout()));
        let withdrawn = async {
            if self.outcome_unknown {
                // Registering the same content again returns the lease of the registration that may have been made.
                let cluster = GrantingCluster::default();
                let new = send(&client.for_leases_of(&cluster), &self.document, self.description.as_deref()).await?;
                return leave(&client, &new.registration_id, new.lease.id, &cluster, reported).await;
            }
            match lease {
                Some((id, lease)) => leave(&client, id, lease, &self.cluster, reported).await,
                None => Ok(()),
            }
        };
        let ended = tokio::time::timeout(client.timeout(), withdrawn).await;
        ended.unwrap_or_else(|_| Err(client.timed_out(client.first_url(), true)))
    }
}

/// A registration whose lease is renewed while [`run`](Self::run) runs.
///
/// Each instance runs in a task of its own. The instances of one [`Client`] and its clones share their heartbeats: one
/// request renews them all.
///
/// There is no background task that keeps the instance: if the program drops this value, the instance expires at the
/// end of its lease.
#[derive(Debug)]
#[must_use = "the lease runs out unless `run` is awaited"]
pub struct KeepAlive {
    registration: Registration,
    instance: Instance,
    lease: LeaseGrant,
    /// When the last accepted heartbeat or registration was sent.
    renewed_at: Instant,
    /// Whether the registry has lost the lease. A new registration may have been made even if its response did not
    /// arrive. A heartbeat with the old lease would then look like another program's.
    lease_lost: bool,
    state: StateReport,
    reporter: Reporter,
    reports: watch::Receiver<Reported>,
    /// Whether no node has these reports yet.
    has_news: bool,
    change: DescriptionChange,
}

impl KeepAlive {
    fn new(mut registration: Registration, registered: Registered) -> Self {
        // Without the key, this client cannot sign a changed document.
        if let Value::Object(fields) = &mut registration.document
            && (registration.client.signing_key().is_some() || !fields.contains_key(SIGNATURE))
        {
            fields.insert("id".to_owned(), Value::String(registered.registration_id.clone()));
        }
        let Registered { service, lease, .. } = registered;
        let (renewed_at, state) = (registration.sent_at, StateReport::new());
        let (reporter, reports) =
            Reporter::new(registration.document["status"].as_str().and_then(|it| it.parse().ok()));
        reporter.end_inherited_reports(&service);
        Self {
            registration,
            instance: service,
            lease,
            renewed_at,
            lease_lost: false,
            state,
            reporter,
            reports,
            has_news: false,
            change: DescriptionChange::default(),
        }
    }

    /// The instance as it was last registered.
    pub fn instance(&self) -> &Instance {
        &self.instance
    }

    pub fn lease(&self) -> LeaseGrant {
        self.lease
    }

    /// Lets other tasks report the instance's status and metadata, or [stop](Reporter::stop) it, while
    /// [`run`](Self::run) runs.
    pub fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }

    /// Calls a function with the present state, and with each new one while [`run`](Self::run) runs. If an error caused
    /// the change, the function gets it too. A second function replaces the first.
    ///
    /// Heartbeats wait until the function returns. If it takes long, let it send the state to another task.
    pub fn on_state(mut self, on_state: impl Fn(LeaseState, Option<&Error>) + Send + Sync + 'static) -> Self {
        self.state.tell(Box::new(on_state));
        self
    }

    /// Resolves once the instance is `active`, which may need a first check by the nodes. [`run`](Self::run) must run
    /// meanwhile.
    pub fn until_active(&self) -> impl Future<Output = ()> + Send + use<> {
        startup_port::until_active(self.registration.client.clone(), self.instance.id.clone(), self.instance.status)
    }

    /// Sends heartbeats at a third of the TTL until `shutdown` resolves, then deregisters the instance.
    ///
    /// Failures of the cluster are logged and retried. If the registry has lost the lease, the instance is registered
    /// again, and reports the same as before. After the machine slept, a heartbeat follows at once.
    ///
    /// # Errors
    /// [`Superseded`](KeepAliveError::Superseded) as soon as a newer registration has the id,
    /// [`Register`](KeepAliveError::Register) if a node refuses to register the instance again, and
    /// [`Deregister`](KeepAliveError::Deregister) if the final deregistration fails.
    pub async fn run(mut self, shutdown: impl Future<Output = ()>) -> Result<(), KeepAliveError> {
        let mut shutdown = std::pin::pin!(shutdown);
        let mut heartbeat_at = self.first_heartbeat_at();
        let (port, active) = (self.registration.client.startup_port(), self.until_active());
        let mut startup = Box::pin(async move {
            let Some(port) = port else { return std::future::pending().await };
            Box::pin(port.open_after(active)).await
        });
        loop {
            tokio::select! {
                () = &mut shutdown => return self.deregister().await,
                never = &mut startup => match never {},
                next = self.heartbeat(heartbeat_at) => heartbeat_at = next?,
            }
        }
    }

    /// Sends a heartbeat when it is due. Returns when the next one is due.
    async fn heartbeat(&mut self, due_at: Instant) -> Result<Instant, KeepAliveError> {
        let Answer { sent_at, renewal } = match self.renew_with_others(due_at).await {
            Some(answer) => answer,
            None if self.lease_lost => return self.register_again().await,
            None => self.renew_alone().await,
        };
        match renewal {
            Renewal::Renewed => {
                self.renewed_at = sent_at;
                self.enter(LeaseState::Held, None);
                self.register_new_description().await;
                // If the heartbeat did not carry what the program reports, another one follows at once.
                Ok(if self.has_news { Instant::now() } else { sent_at + self.interval() })
            }
            Renewal::Lost => {
                self.lease_lost = true;
                self.enter(LeaseState::Lapsed, None);
                self.register_again().await
            }
            Renewal::Superseded(source) => {
                if self.change.may_be_applied {
                    match self.take_lease_of_own_change().await {
                        Ok(true) => return Ok(Instant::now()),
                        Err(error) if error.is_transient() => return Ok(self.retry_at()),
                        Ok(false) | Err(_) => {}
                    }
                }
                self.enter(LeaseState::Superseded, Some(&source));
                Err(KeepAliveError::Superseded { id: self.instance.id.clone(), source })
            }
            Renewal::Failed(error) => {
                let is_over = self.renewed_at.elapsed() >= Duration::from_millis(self.lease.ttl_ms.into());
                self.enter(if is_over { LeaseState::Lapsed } else { LeaseState::AtRisk }, Some(&error));
                Ok(self.retry_at())
            }
        }
    }

    /// Waits until a heartbeat is due, until the program reports something, or until the machine wakes. Then renews the
    /// lease together with those of other instances. They can do so earlier.
    ///
    /// Returns none if this instance must send a request of its own.
    async fn renew_with_others(&mut self, due_at: Instant) -> Option<Answer> {
        // If the heartbeat is overdue, nothing below waits for reports.
        self.has_news |= self.reports.has_changed().unwrap_or(false);
        // A shared heartbeat carries no report. During an outage, it finds out whether the cluster is back.
        let is_alone = self.lease_lost || self.has_news && self.state.is_held();
        let Registration { client, cluster, .. } = &self.registration;
        let mut next = (!is_alone).then(|| client.wait_for_heartbeat(self.lease, cluster, due_at));
        let (mut sleep_watch, mut has_slept) = (SleepWatch::start(), false);
        while Instant::now() < due_at && !has_slept {
            let answered = async {
                match &mut next {
                    Some(next) => next.answered().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Ok(()) = self.reports.changed() => {
                    self.has_news = true;
                    return None;
                }
                answer = answered => return answer,
                () = tokio::time::sleep_until(due_at.min(Instant::now() + LOOK_INTERVAL)) => {}
            }
            has_slept = sleep_watch.has_slept();
        }
        next?.send(has_slept).await
    }

    /// Sends a heartbeat for this instance, with what no node knows yet. If a node refuses the report, a heartbeat
    /// without it renews the lease.
    async fn renew_alone(&mut self) -> Answer {
        let reported = if self.has_news { self.reports.borrow_and_update().clone() } else { Reported::default() };
        let answer = self.send_heartbeat(&reported, Reported::heartbeat).await;
        if let Renewal::Failed(refusal) = &answer.renewal
            && self.has_news
            && refuses_report(refusal)
        {
            let answer = self.send_heartbeat(&reported, Reported::bare_heartbeat).await;
            if matches!(answer.renewal, Renewal::Renewed) {
                tracing::warn!(id = self.instance.id, error = with_sources(refusal), "a node refuses a report");
                self.has_news = false;
            }
            return answer;
        }
        self.has_news &= !matches!(answer.renewal, Renewal::Renewed);
        answer
    }

    async fn send_heartbeat(&self, reported: &Reported, request: fn(&Reported, u64) -> HeartbeatRequest) -> Answer {
        let Registration { client, cluster, .. } = &self.registration;
        let (client, sent_at) = (client.for_heartbeats(self.lease.ttl_ms).for_leases_of(cluster), Instant::now());
        let response = client.heartbeat(&self.instance.id, &request(reported, self.lease.id)).await;
        if response.is_ok() {
            self.reporter.confirm(reported);
        }
        Answer { sent_at, renewal: Renewal::of_one(response) }
    }

    /// Returns when the next heartbeat is due, or the next attempt.
    async fn register_again(&mut self) -> Result<Instant, KeepAliveError> {
        if self.reports.borrow().is_stopping() {
            // A new registration would offer the instance again.
            return std::future::pending().await;
        }
        let client = self.registration.client.for_heartbeats(self.lease.ttl_ms);
        // A new token may be another client's. The id is then forbidden to it until the old lease has expired.
        let follows_file = client.token().is_some_and(Token::may_be_renewed);
        match self.registration.register(&client).await {
            Ok(registered) => {
                self.hold(registered);
                // The reports follow at once.
                Ok(if self.has_news { Instant::now() } else { self.first_heartbeat_at() })
            }
            Err(error) if error.is_transient() || follows_file && error.code() == Some("forbidden") => {
                tracing::debug!(id = self.instance.id, error = with_sources(&error), "cannot register again yet");
                Ok(self.retry_at())
            }
            Err(source) => {
                self.enter(LeaseState::Refused, Some(&source));
                Err(KeepAliveError::Register { id: self.instance.id.clone(), source })
            }
        }
    }

    /// Goes on with the lease of a repeated registration.
    fn hold(&mut self, registered: Registered) {
        self.instance = registered.service;
        self.lease = registered.lease;
        self.renewed_at = self.registration.sent_at;
        self.lease_lost = false;
        self.change.may_be_applied = false;
        self.has_news = !self.reports.borrow().is_empty();
        self.enter(LeaseState::Held, None);
    }

    async fn deregister(mut self) -> Result<(), KeepAliveError> {
        let timeout = WITHDRAW_TIMEOUT.saturating_sub(self.reporter.unheard_for()).max(WITHDRAW_TIMEOUT_MIN);
        let reported = self.reports.borrow().clone();
        let withdrawn =
            self.registration.withdraw(Some((&self.instance.id, self.lease.id)), &reported, timeout).await;
        self.enter(LeaseState::Closed, withdrawn.as_ref().err());
        withdrawn.map_err(|source| KeepAliveError::Deregister { id: self.instance.id, source })
    }

    fn enter(&mut self, state: LeaseState, error: Option<&Error>) {
        self.state.enter(&self.instance.id, state, error);
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.lease.heartbeat_interval_ms.into())
    }

    /// When the next heartbeat is due after a registration. The first interval is shorter by a random share, so that
    /// agents that start together do not stay in step.
    fn first_heartbeat_at(&self) -> Instant {
        self.renewed_at + self.interval().mul_f64(rand::random_range(0.5..=1.0))
    }

    fn retry_at(&self) -> Instant {
        Instant::now() + (self.interval() / 4).mul_f64(rand::random_range(0.5..=1.0))
    }
}

async fn send(client: &Client, document: &Value, description: Option<&Description>) -> Result<Registered, Error> {
    match description {
        Some(description) => client.register_agent(document, description).await,
        None => client.register_instance(document).await,
    }
}

/// Deregisters an instance, but after a failure only if a node knows of that. Otherwise the expiry tells of it.
async fn leave(
    client: &Client,
    id: &str,
    lease: u64,
    cluster: &GrantingCluster,
    reported: &Reported,
) -> Result<(), Error> {
    let granting = client.for_leases_of(cluster);
    if reported.has_failed()
        && let Err(error) = granting.heartbeat(id, &reported.heartbeat(lease)).await
    {
        if matches!(error.code(), Some("lease_not_found" | "lease_superseded")) || error.is_other_cluster() {
            return Ok(());
        }
        if refuses_report(&error) {
            granting.heartbeat(id, &reported.bare_heartbeat(lease)).await?;
        }
        return Err(error);
    }
    client.depart(id, lease, cluster).await
}

/// Whether a node refuses what a heartbeat reports, so that one without a report may succeed. A rate limit or a proxy
/// would refuse that one too, and the report must not get lost.
fn refuses_report(error: &Error) -> bool {
    match error {
        Error::Refused { status: 400..=499, problem } => {
            !error.is_transient() || problem.quota.is_some_and(|exceeded| exceeded.quota == QuotaKind::Bytes)
        }
        _ => false,
    }
}
