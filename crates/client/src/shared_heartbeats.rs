//! Renews the leases of many instances by one request.
//!
//! Each [`KeepAlive`](crate::KeepAlive) runs in a task of its own, and waits here for its next heartbeat. The first one
//! whose heartbeat is due takes along all others that are due soon. From then on they are due together. So a client
//! sends one request for each heartbeat interval, however many instances it keeps registered. Leases that several
//! clusters granted need one request for each cluster.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_api::lease::LeaseGrant;
use rollcall_api::{HeartbeatResponse, HeartbeatsResponse, Problem};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, with_sources};
use crate::granting_cluster::GrantingCluster;
use crate::leases::LEASES_MAX;

/// A heartbeat takes along every lease that is due within this share of its interval.
const TOGETHER: f64 = 0.8;

/// Minimum timeout of a heartbeat, including retries at other nodes. An election takes about this long.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// What a heartbeat did for one lease.
#[derive(Debug)]
pub(crate) struct Answer {
    /// The renewed lease runs from this time, however late the response arrives.
    pub(crate) sent_at: Instant,
    pub(crate) renewal: Renewal,
}

#[derive(Debug)]
pub(crate) enum Renewal {
    Renewed,
    /// The registry does not know the lease, or another cluster granted it.
    Lost,
    /// A newer registration has the id.
    Superseded(Error),
    /// The cluster did not accept the heartbeat for now.
    Failed(Arc<Error>),
}

impl Renewal {
    /// Reads the response to a heartbeat for one instance.
    pub(crate) fn of_one(response: Result<HeartbeatResponse, Error>) -> Self {
        match response {
            Ok(_) => Self::Renewed,
            Err(error) => match error.code() {
                Some("lease_superseded") => Self::Superseded(error),
                Some("lease_not_found") => Self::Lost,
                _ if error.is_other_cluster() => Self::Lost,
                _ => Self::Failed(Arc::new(error)),
            },
        }
    }
}

/// The leases of all instances that wait for their next heartbeat.
#[derive(Debug, Default)]
pub(crate) struct WaitingLeases(Mutex<Numbered>);

/// Two instances can have the same lease, so each entry has a number of its own.
#[derive(Debug)]
struct Numbered {
    next: u64,
    leases: HashMap<u64, WaitingLease>,
    /// The most leases of one heartbeat. It falls if an operator allows only smaller requests.
    together_max: usize,
}

impl Default for Numbered {
    fn default() -> Self {
        Self { next: 0, leases: HashMap::new(), together_max: LEASES_MAX }
    }
}

#[derive(Debug)]
struct WaitingLease {
    grant: LeaseGrant,
    cluster: GrantingCluster,
    due_at: Instant,
    /// Dropped without an answer if the instance must send a heartbeat of its own.
    answer: oneshot::Sender<Answer>,
}

impl WaitingLease {
    fn is_due_soon(&self, now: Instant) -> bool {
        let interval = Duration::from_millis(self.grant.heartbeat_interval_ms.into());
        self.due_at.saturating_duration_since(now) <= interval.mul_f64(TOGETHER)
    }
}

impl WaitingLeases {
    fn lock(&self) -> MutexGuard<'_, Numbered> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, lease: WaitingLease) -> u64 {
        let mut waiting = self.lock();
        let number = waiting.next;
        waiting.next += 1;
        waiting.leases.insert(number, lease);
        number
    }

    /// Removes this lease and all others of its cluster that are due soon, or simply all of them. This lease comes
    /// first. Returns nothing if another instance has taken it along.
    fn take(&self, number: u64, all: bool) -> Vec<WaitingLease> {
        let (now, mut waiting) = (Instant::now(), self.lock());
        let Some(own) = waiting.leases.remove(&number) else { return Vec::new() };
        let (cluster, others_max) = (own.cluster.clone(), waiting.together_max - 1);
        let is_taken =
            |lease: &WaitingLease| lease.cluster.name() == cluster.name() && (all || lease.is_due_soon(now));
        let others = waiting.leases.extract_if(|_, lease| is_taken(lease));
        let others = others.map(|(_, lease)| lease).take(others_max);
        std::iter::once(own).chain(others).collect()
    }

    /// A node refused a heartbeat because it had so many leases. Later ones have at most half as many.
    fn refused(&self, count: usize) {
        let mut waiting = self.lock();
        waiting.together_max = waiting.together_max.min(count / 2).max(1);
    }
}

/// An instance that waits for its next heartbeat. Until this is dropped, other instances can take its lease along.
#[derive(Debug)]
pub(crate) struct NextHeartbeat {
    client: Client,
    number: u64,
    answer: oneshot::Receiver<Answer>,
}

impl NextHeartbeat {
    /// Waits for the heartbeat of another instance. Returns none if this instance must send one of its own.
    pub(crate) async fn answered(&mut self) -> Option<Answer> {
        (&mut self.answer).await.ok()
    }

    /// Sends a heartbeat for this instance and all others that are due soon, or simply for all. Returns none if this
    /// instance must send one of its own, because there are no others.
    pub(crate) async fn send(mut self, all: bool) -> Option<Answer> {
        let leases = self.client.waiting_leases().take(self.number, all);
        if leases.len() == 1 {
            return None;
        }
        if !leases.is_empty() {
            // In a task, so that the others get their answers even if the program drops this instance meanwhile.
            tokio::spawn(renew_together(self.client.clone(), leases));
        }
        self.answered().await
    }
}

impl Drop for NextHeartbeat {
    fn drop(&mut self) {
        self.client.waiting_leases().lock().leases.remove(&self.number);
    }
}

impl Client {
    /// Lets the heartbeats of other instances renew a lease until its own heartbeat is due.
    pub(crate) fn wait_for_heartbeat(
        &self,
        grant: LeaseGrant,
        cluster: &GrantingCluster,
        due_at: Instant,
    ) -> NextHeartbeat {
        let (sender, answer) = oneshot::channel();
        let lease = WaitingLease { grant, cluster: cluster.clone(), due_at, answer: sender };
        let number = self.waiting_leases().add(lease);
        NextHeartbeat { client: self.clone(), number, answer }
    }

    /// The same client, with a timeout that leaves time for another heartbeat before a lease expires.
    pub(crate) fn for_heartbeats(&self, ttl_ms: u32) -> Self {
        let ttl = Duration::from_millis(ttl_ms.into());
        self.with_timeout((ttl / 2).max(TIMEOUT_MIN).min(self.timeout()))
    }
}

/// Renews all these leases of one cluster, and tells each instance the result for its own.
async fn renew_together(client: Client, leases: Vec<WaitingLease>) {
    let ttl_ms = leases.iter().map(|lease| lease.grant.ttl_ms).min().unwrap_or_default();
    let ids: Vec<_> = leases.iter().map(|lease| lease.grant.id).collect();
    let (sent_at, granting) = (Instant::now(), leases[0].cluster.clone());
    let response = client.for_heartbeats(ttl_ms).for_leases_of(&granting).heartbeats(&ids).await;
    let outcome: Result<[HashSet<u64>; 2], _> = match response {
        Ok(HeartbeatsResponse { not_found, superseded, .. }) => {
            Ok([not_found, superseded].map(|leases| leases.into_iter().collect()))
        }
        // That cluster has none of these leases.
        Err(error) if error.is_other_cluster() => Ok([ids.iter().copied().collect(), HashSet::new()]),
        Err(error) if error.status() == Some(413) => {
            tracing::debug!(leases = ids.len(), "the node refuses so many leases at once; renewing them one by one");
            client.waiting_leases().refused(ids.len());
            return;
        }
        Err(error) => {
            tracing::debug!(leases = ids.len(), error = with_sources(&error), "a heartbeat failed");
            Err(Arc::new(error))
        }
    };
    for WaitingLease { grant, answer, .. } in leases {
        let renewal = match &outcome {
            Err(error) => Renewal::Failed(Arc::clone(error)),
            Ok([_, superseded]) if superseded.contains(&grant.id) => Renewal::Superseded(superseded_error()),
            Ok([lost, _]) if lost.contains(&grant.id) => Renewal::Lost,
            Ok(_) => Renewal::Renewed,
        };
        // Its program may have stopped waiting.
        let _ = answer.send(Answer { sent_at, renewal });
    }
}

/// The error that a heartbeat for this instance alone would get.
fn superseded_error() -> Error {
    let problem = Problem {
        status: 409,
        title: "Conflict".to_owned(),
        detail: "a newer registration has this id".to_owned(),
        code: "lease_superseded".to_owned(),
        ..Problem::default()
    };
    Error::Refused { status: problem.status, problem: Box::new(problem) }
}
