//! Shows a start that does not succeed as an instance in `error`, so that it raises an alert.
//!
//! While its service has no other instance, the start shows sooner, marked as starting. Otherwise a supervisor that
//! restarts the program within each minute would hide the outage. Beside working replicas it does not, because some
//! clients of Consul ignore the status.
//!
//! That instance takes only a free id, because an older replica may still serve under it. The program's own
//! registration has other content, so it replaces the instance and inherits nothing.

use std::pin::pin;
use std::time::Duration;

use rollcall_api::HeartbeatRequest;
use rollcall_api::copy_keys::{REASON, STARTING};
use rollcall_api::lease::LeaseGrant;
use rollcall_api::stop::CRASHED;
use rollcall_client::{ChangesQuery, Client, Condition, DiscoverQuery, Error, Filters, with_sources};
use rollcall_signature::statement::SIGNATURE;
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout, timeout_at};

use super::readable_id::Ids;

/// As long as the nodes wait for the first passed check before they raise an alert.
const PATIENCE: Duration = Duration::from_secs(60);
/// Most programs open their port sooner.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// As long as the deregistration of a running program may take.
const TIMEOUT: Duration = Duration::from_secs(3);

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct FailedStart {
    client: Client,
    /// None if the registration cannot be changed.
    document: Option<Value>,
    held: Option<(String, LeaseGrant)>,
    ids: Ids,
    began_at: jiff::Timestamp,
}

impl FailedStart {
    pub(super) fn new(client: &Client, document: &Value, ids: Ids) -> Self {
        Self {
            client: client.with_timeout(TIMEOUT.min(client.timeout())),
            document: in_error(document),
            held: None,
            ids,
            began_at: jiff::Timestamp::now(),
        }
    }

    pub(super) fn id(&self) -> Option<&str> {
        self.held.as_ref().map(|(id, _)| id.as_str())
    }

    /// Waits for the end of the start, and reports it meanwhile. No failure of that stops the program. `obstacle` says
    /// what the start still waits for, if the port is open.
    pub(super) async fn report_until<T>(
        &mut self,
        ready: impl Future<Output = T>,
        obstacle: impl Fn() -> Option<String>,
    ) -> T {
        let (mut ready, overdue_at) = (pin!(ready), Instant::now() + PATIENCE);
        let (mut next_at, mut is_overdue, mut has_warned) = (Instant::now() + FIRST_PAUSE, false, false);
        loop {
            // A report is never cancelled here, because that could leave an instance whose id is unknown.
            if let Ok(ready) = timeout_at(next_at, &mut ready).await {
                return ready;
            }
            if Instant::now() < overdue_at {
                self.report_starting().await;
            } else {
                if !std::mem::replace(&mut is_overdue, true) {
                    // The nodes look for the reason in a registration, and not in a heartbeat.
                    let _ = self.deregister().await;
                }
                let reason = obstacle().unwrap_or_else(|| "its program has not opened its port".to_owned());
                if let Err(error) = self.report(REASON, &reason).await
                    && !std::mem::replace(&mut has_warned, true)
                {
                    tracing::warn!(error = with_sources(&error), "cannot report the slow start yet");
                }
            }
            let interval_ms = self.held.as_ref().map(|(_, lease)| u64::from(lease.heartbeat_interval_ms));
            next_at = Instant::now() + interval_ms.map_or(RETRY_PAUSE, Duration::from_millis);
            if !is_overdue {
                next_at = next_at.min(overdue_at);
            }
        }
    }

    /// Shows that the program tries to start, if callers miss its service.
    async fn report_starting(&mut self) {
        if self.held.is_some() || matches!(timeout(LOOKUP_TIMEOUT, self.is_service_missed()).await, Ok(Ok(true))) {
            // The overdue start is reported all the same.
            let _ = self.report(STARTING, &self.began_at.to_string()).await;
        }
    }

    async fn is_service_missed(&self) -> Result<bool, Error> {
        let Some(name) = self.document.as_ref().and_then(|it| it["name"].as_str()) else { return Ok(false) };
        let named = Filters { names: vec![name.to_owned()], ..Filters::default() };
        let filters = Filters { statuses: vec!["active".into(), "degraded".into()], ..named.clone() };
        let offered = DiscoverQuery { filters, limit: Some(1), ..DiscoverQuery::default() };
        let earlier = ChangesQuery { filters: named, limit: Some(1), ..ChangesQuery::default() };
        Ok(self.client.instances(&offered).await?.total_count == 0
            && !self.client.history(&earlier).await?.changes.is_empty())
    }

    async fn deregister(&mut self) -> Result<(), Error> {
        let Some((id, lease)) = self.held.take() else { return Ok(()) };
        self.client.deregister(&id, Some(lease.id)).await.map(drop)
    }

    /// Reports the crash, if there was one, and deregisters. The time for that runs from `since`. `owes_port` says that
    /// the program has ended before it served, which a job without a port may do.
    pub(super) async fn end(mut self, crash: Option<&str>, owes_port: bool, since: Instant) {
        let ended = async {
            if let Some(crash) = crash {
                self.report(CRASHED, crash).await?;
            } else if owes_port && self.held.is_none() {
                self.report_starting().await;
            }
            self.deregister().await
        };
        let error = match timeout_at(since + TIMEOUT, ended).await {
            Ok(Err(error)) if !is_gone(&error) => with_sources(&error),
            Ok(_) => return,
            Err(_) => "no node answered in time".to_owned(),
        };
        tracing::warn!(error, "cannot report how the start ended");
    }

    async fn report(&mut self, key: &str, text: &str) -> Result<(), Error> {
        if let Some((id, lease)) = &self.held {
            let metadata = Some(Map::from_iter([(key.to_owned(), Value::from(text))]));
            let heartbeat = HeartbeatRequest { lease_id: Some(lease.id), status: None, metadata };
            let answer = self.client.heartbeat(id, &heartbeat).await;
            if !answer.as_ref().is_err_and(is_gone) {
                return answer.map(drop);
            }
        }
        self.held = None;
        let Some(mut document) = self.document.clone() else { return Ok(()) };
        document["metadata"][key] = text.into();
        let register = async |document: &Value| self.client.register_instance_if(document, Condition::Absent).await;
        let registered = self.ids.register(&document, register).await?;
        self.held = Some((registered.registration_id, registered.lease));
        Ok(())
    }
}

fn is_gone(error: &Error) -> bool {
    matches!(error.code(), Some("not_found" | "lease_not_found" | "lease_superseded"))
}

fn in_error(document: &Value) -> Option<Value> {
    // A file with a signature must stay as it is, and the node refuses any other metadata.
    if !document[SIGNATURE].is_null() || !matches!(document["metadata"], Value::Null | Value::Object(_)) {
        return None;
    }
    // An agent that has not answered has not told its name.
    if document["name"].is_null() {
        return None;
    }
    let mut fields = document.as_object()?.clone();
    // With checks that have never passed, the instance would count as starting, and raise no alert.
    fields.retain(|name, _| !matches!(name.as_str(), "checks" | "health_check"));
    fields.insert("status".to_owned(), "error".into());
    Some(Value::Object(fields))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failed_start_is_never_offered_and_changes_no_signed_file() {
        let document = json!({"name": "web", "status": "active", "checks": []});
        assert_eq!(in_error(&document), Some(json!({"name": "web", "status": "error"})));
        assert_eq!(in_error(&json!({"name": "web", "signature": "x"})), None);
        assert_eq!(in_error(&json!({"name": "web", "metadata": 1})), None);
    }
}
