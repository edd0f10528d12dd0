//! Heartbeats and deregistrations, for one instance and for many.

use reqwest::Method;
use rollcall_api::{
    DeregisterResponse, DeregistrationsRequest, DeregistrationsResponse, HeartbeatRequest, HeartbeatResponse,
    HeartbeatsRequest, HeartbeatsResponse,
};

use crate::client::{Client, addressable};
use crate::error::Error;
use crate::request::{Repeat, Request};

/// The most leases that a node renews or ends by one request.
pub(crate) const LEASES_MAX: usize = 10_000;

impl Client {
    /// Renews a lease, and reports status and metadata if given.
    ///
    /// # Errors
    /// 404 `lease_not_found`: register again. 409 `lease_superseded`: stop, because a newer registration has this id.
    pub async fn heartbeat(&self, id: &str, heartbeat: &HeartbeatRequest) -> Result<HeartbeatResponse, Error> {
        let path = ["api", "services", addressable(id)?, "heartbeat"];
        self.send(&Request::heartbeat(&path).json(heartbeat)?).await
    }

    /// Renews up to 10,000 leases at once. The response lists those that were not renewed.
    ///
    /// # Errors
    /// 400 for too many leases.
    pub async fn heartbeats(&self, leases: &[u64]) -> Result<HeartbeatsResponse, Error> {
        self.heartbeats_with_reports(&HeartbeatsRequest { leases: leases.to_vec(), ..HeartbeatsRequest::default() })
            .await
    }

    /// Renews up to 10,000 leases at once, and reports status and metadata of up to 1,000 instances.
    ///
    /// # Errors
    /// 400 for too many leases or reports.
    pub async fn heartbeats_with_reports(&self, request: &HeartbeatsRequest) -> Result<HeartbeatsResponse, Error> {
        let sent = Request::heartbeat(&["api", "heartbeats"]).json(request)?;
        let sent = if request.reports.is_empty() { sent.without_write() } else { sent };
        self.send(&sent).await
    }

    /// Deregisters an instance. With `lease_id`, only if that lease is still the current one.
    ///
    /// Not repeated if the outcome is unknown: a repetition could remove a registration made in between.
    ///
    /// # Errors
    /// 404 `not_found`; 409 `lease_superseded` if a newer registration has this id.
    pub async fn deregister(&self, id: &str, lease_id: Option<u64>) -> Result<DeregisterResponse, Error> {
        self.send_deregistration(id, lease_id, Repeat::IfNotApplied).await
    }

    /// Deregisters the instances with these leases, up to 10,000 at once. The response lists the leases whose
    /// instances were not removed. Signed instances need [`deregister`](Self::deregister).
    ///
    /// If the outcome is unknown, the client repeats the request. The response can then list leases as not found
    /// although the first attempt removed their instances.
    ///
    /// # Errors
    /// 400 for too many leases.
    pub async fn deregister_all(&self, leases: &[u64]) -> Result<DeregistrationsResponse, Error> {
        let body = DeregistrationsRequest { leases: leases.to_vec() };
        self.send(&Request::new(Method::POST, &["api", "deregistrations"], Repeat::Safe).json(&body)?).await
    }

    pub(crate) async fn send_deregistration(
        &self,
        id: &str,
        lease_id: Option<u64>,
        repeat: Repeat,
    ) -> Result<DeregisterResponse, Error> {
        let path = ["api", "services", addressable(id)?];
        let parameters = lease_id.map(|lease| ("lease_id", lease.to_string())).into_iter().collect();
        let request = Request::new(Method::DELETE, &path, repeat).query(parameters);
        let request = match self.signed_deregistration(id).await? {
            Some(signed) => request.json(&signed)?,
            None => request,
        };
        self.send(&request).await
    }
}
