//! Decides by probes whether a member's address may get a request, and when a given endpoint is back (rules 3 and 4).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use reqwest::StatusCode;
use reqwest::header::HeaderValue;
use rollcall_api::MemberList;
use rollcall_api::header::CLUSTER;
use serde::Deserialize;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::Client;
use crate::connecting;
use crate::endpoint::Endpoint;
use crate::request::Request;
use crate::response::{Failure, timed_out, unsent};
use crate::staleness::Shown;

/// The longest wait for probes whose silence decides something.
pub(crate) const PROBE_TIME: Duration = Duration::from_secs(2);

/// Any program may answer a probe, and a node's answer is far shorter than this.
const PROBE_BYTES_MAX: usize = 16 << 10;

/// The longest pause between two probes of the given endpoints. Each is shortened at random by up to a half.
const RETURN_PAUSE: Duration = Duration::from_secs(3);

/// A proxy may pass on requests but no probes. So after this many rounds of probes, a request tries it anyway.
const ROUNDS_BEFORE_TRIAL: u64 = 10;

/// How long a client waits for its own cluster before it takes another. That outlasts an election or a restart.
const OWN_CLUSTER_WAIT: Duration = Duration::from_secs(10);

/// The task that leads a client back to its given endpoints. It ends with the client.
#[derive(Debug, Default)]
pub(crate) struct Returning(Mutex<Option<JoinHandle<()>>>);

/// What an endpoint answers to a probe.
pub(crate) struct Probed {
    status: StatusCode,
    is_ready: bool,
    pub(crate) cluster: Option<HeaderValue>,
    /// None unless the node has caught up.
    shown: Option<Shown>,
}

#[derive(Deserialize)]
pub(crate) struct ProbeBody {
    ready: bool,
}

impl Client {
    /// Takes a list of members as a node sent it.
    pub(crate) fn learn_members(&self, from: &Endpoint, json: &[u8]) {
        match serde_json::from_slice::<MemberList>(json) {
            Ok(list) if list.tenant.as_deref() == self.tenant() => self.endpoints().learn(from, &list),
            _ => tracing::debug!(%from, "ignoring a list of members"),
        }
        self.find_members();
    }

    /// Resolves the members' names, if something has changed. Once a member is gone, its name may be gone too.
    pub(crate) fn find_members(&self) {
        let names = self.endpoints().take_names();
        names.into_iter().for_each(|endpoint| self.pools().resolve_soon(endpoint));
    }

    /// Lets the next requests begin at this endpoint.
    pub(crate) fn prefer(&self, endpoint: &Endpoint) {
        let was_on_fallback = self.endpoints().is_on_fallback();
        self.endpoints().prefer(endpoint);
        match (was_on_fallback, self.is_on_fallback()) {
            (false, true) => tracing::info!(%endpoint, "no given endpoint answers; using another member"),
            (true, false) => tracing::info!(%endpoint, "trying a given endpoint again"),
            _ => {}
        }
        self.keep_returning();
    }

    fn is_on_fallback(&self) -> bool {
        self.endpoints().is_on_fallback()
    }

    fn is_away(&self) -> bool {
        !self.endpoints().awaited().is_empty()
    }

    /// Makes sure that a task probes the endpoints to go back to. The last one may have ended with its runtime.
    pub(crate) fn keep_returning(&self) {
        if !self.is_away() {
            return;
        }
        let mut task = self.returning().0.lock().unwrap_or_else(PoisonError::into_inner);
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            let client = self.downgrade();
            *task = Some(tokio::spawn(async move {
                let mut rounds = 0;
                loop {
                    sleep(RETURN_PAUSE.mul_f64(rand::random_range(0.5..=1.0))).await;
                    let Some(client) = client() else { return };
                    rounds = if client.is_away() { rounds + 1 } else { 0 };
                    if rounds > 0 {
                        client.try_given(rounds % ROUNDS_BEFORE_TRIAL == 0).await;
                    }
                }
            }));
        }
    }

    /// Goes back to a given endpoint, if one is ready.
    async fn try_given(&self, is_trial: bool) {
        let is_back = async |endpoint: Endpoint| {
            // A trial also gives a slow connection its time.
            let deadline = Instant::now() + if is_trial { self.timeout() } else { PROBE_TIME };
            timeout_at(deadline, self.pools().resolve(&endpoint)).await.ok()?;
            let probed = self.probe(&endpoint, deadline).await.ok()?;
            if !(probed.is_ready || is_trial && !probed.status.is_server_error()) {
                return None;
            }
            let own = self.endpoints().cluster().filter(|_| endpoint.was_member());
            match own.filter(|own| probed.cluster.as_ref() != Some(own)) {
                Some(own) => {
                    probed.cluster?;
                    self.may_leave(&own, &endpoint, PROBE_TIME).await.then_some(endpoint)
                }
                None => Some(endpoint),
            }
        };
        let mut probes: FuturesUnordered<_> = self.endpoints().awaited().into_iter().map(is_back).collect();
        while let Some(back) = probes.next().await {
            if let Some(endpoint) = back {
                return self.prefer(&endpoint);
            }
        }
    }

    /// Whether to leave the cluster `own` for another one at a member's address. A node there may have founded an empty
    /// cluster by mistake. A restored or recovered cluster has a higher epoch.
    pub(crate) async fn may_leave(&self, own: &HeaderValue, other: &Endpoint, time_limit: Duration) -> bool {
        let deadline = Instant::now() + time_limit;
        let Ok(offered) = self.probe(other, deadline).await else { return false };
        let epochs = offered.shown.map(|shown| shown.epoch).zip(self.endpoints().epoch());
        if epochs.is_some_and(|(offered, own)| offered > own) {
            return true;
        }
        // An earlier cluster that is back must not win while its successor restarts.
        let mut may_return = epochs.is_some_and(|(offered, own)| offered < own);
        let members = self.endpoints().except(other);
        let mut probes: FuturesUnordered<_> = members.iter().map(|member| self.probe(member, deadline)).collect();
        while let Some(probed) = probes.next().await {
            // A node that starts names no cluster yet.
            let member = probed.ok().filter(|probed| probed.cluster.as_ref().is_none_or(|cluster| cluster == own));
            may_return |= member.is_some() || Instant::now() >= deadline;
            let member = member.filter(|member| member.cluster.is_some());
            if member.is_some_and(|member| member.shown.map_or(member.is_ready, |shown| !shown.is_stale())) {
                self.endpoints().note_current(own);
                return false;
            }
        }
        !may_return || self.endpoints().note_missed() >= OWN_CLUSTER_WAIT
    }

    /// Asks an endpoint about itself, without token and tenant.
    pub(crate) async fn probe(&self, endpoint: &Endpoint, deadline: Instant) -> Result<Probed, Failure> {
        let (url, time_limit) = (endpoint.url(), deadline.saturating_duration_since(Instant::now()));
        let probed = Box::pin(async {
            self.find_host(endpoint).await;
            let request = self.pools().of(endpoint)?.get(Request::probe().url(url));
            let mut response = connecting::send(request, deadline).await?;
            let (status, headers) = (response.status(), response.headers());
            let (cluster, shown) = (headers.get(CLUSTER).cloned(), Shown::of(headers));
            let mut body = Vec::new();
            while body.len() < PROBE_BYTES_MAX
                && let Some(piece) = response.chunk().await?
            {
                body.extend_from_slice(&piece);
            }
            let is_ready =
                status.is_success() && matches!(serde_json::from_slice(&body), Ok(ProbeBody { ready: true }));
            Ok(Probed { status, is_ready, cluster, shown })
        });
        let probed = timeout_at(deadline, probed).await;
        let is_late = Instant::now() >= deadline;
        // A short wait proves nothing.
        if !is_late || time_limit >= PROBE_TIME {
            endpoint.note_probe(is_late);
        }
        probed.map_err(|_| timed_out(url, time_limit, false))?.map_err(|source| unsent(url, source))
    }
}
