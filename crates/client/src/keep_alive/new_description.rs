//! Registers a kept agent again when its tools or its card have changed.
//!
//! Each registration takes the id from whichever program has it (P7). So one is sent only just after a node has shown
//! that the lease is still this program's, and one whose answer got lost is never repeated blindly.

use std::sync::Arc;
use std::time::Duration;

use rollcall_api::Instance;
use rollcall_api::address::Address;
use rollcall_api::stop::STARTED;
use serde_json::json;
use tokio::time::Instant;

use super::{KeepAlive, refuses_report};
use crate::description::Description;
use crate::error::{Error, with_sources};
use crate::query::{Consistency, Federated};

/// An operator may raise a quota or widen a token meanwhile. The log gets the refusal as often.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);

/// What has become of the attempts to register another description.
#[derive(Debug, Default)]
pub(super) struct DescriptionChange {
    /// The last description that a node has refused, and when to try it again.
    refused: Option<(Arc<Description>, Instant)>,
    /// Whether an attempt may have replaced the lease, although its answer did not arrive.
    pub(super) may_be_applied: bool,
}

impl KeepAlive {
    /// Call it after an accepted heartbeat. A failure leaves the former description in place.
    pub(super) async fn register_new_description(&mut self) {
        let Some(description) = self.due_description() else { return };
        let Err(error) = self.replace_description(Arc::clone(&description)).await else { return };
        self.change.may_be_applied |= std::mem::take(&mut self.registration.outcome_unknown);
        let (id, reason) = (&self.instance.id, with_sources(&error));
        if refuses_report(&error) {
            tracing::error!(
                id,
                error = reason,
                "a node refuses the new tools or card; callers still see the old ones"
            );
            self.change.refused = Some((description, Instant::now() + REFUSED_PAUSE));
        } else {
            tracing::debug!(id, error = reason, "cannot register the new tools or card yet");
        }
    }

    fn due_description(&self) -> Option<Arc<Description>> {
        let reported = self.reports.borrow();
        let wanted = reported.description.as_ref().filter(|_| !reported.is_stopping())?;
        let is_registered = self.registration.description.as_ref() == Some(wanted);
        let refused = self.change.refused.as_ref();
        let must_wait = refused.is_some_and(|(refused, retry_at)| refused == wanted && Instant::now() < *retry_at);
        (!is_registered && !must_wait).then(|| Arc::clone(wanted))
    }

    async fn replace_description(&mut self, description: Arc<Description>) -> Result<(), Error> {
        // A registration would make the instance `active`, although the program or an operator may have said otherwise.
        let status = match self.look_up().await {
            Ok(found) if found.lease.id != self.lease.id => return Ok(()),
            Ok(found) => found.reported_status.unwrap_or(found.status),
            // A token may allow a registration, but no lookup.
            Err(error) if error.status() == Some(403) => self.reports.borrow().own_status(),
            Err(error) => return Err(error),
        };
        let mut document = self.registration.document.clone();
        document["status"] = json!(status);
        let client = self.registration.client.for_heartbeats(self.lease.ttl_ms);
        let registered = self.registration.register_as(&client, &document, Some(description)).await?;
        self.hold(registered);
        Ok(())
    }

    /// Call it when the lease is superseded. Returns whether the newer registration is this program's own attempt,
    /// whose lease it then keeps.
    pub(super) async fn take_lease_of_own_change(&mut self) -> Result<bool, Error> {
        let found = self.look_up().await?;
        // A successor has another address, or `rollcall run` has marked its start.
        let is_own = Address::parse(&found.url) == Address::parse(&self.instance.url)
            && found.metadata.get(STARTED) == self.instance.metadata.get(STARTED);
        if is_own {
            self.lease.id = found.lease.id;
            self.has_news = !self.reports.borrow().is_empty();
            self.change.may_be_applied = false;
        }
        Ok(is_own)
    }

    async fn look_up(&self) -> Result<Instance, Error> {
        let client = self.registration.client.for_heartbeats(self.lease.ttl_ms);
        let latest = Consistency { linearizable: true, ..Consistency::default() };
        client.for_leases_of(&self.registration.cluster).instance(&self.instance.id, latest, Federated::No).await
    }
}
