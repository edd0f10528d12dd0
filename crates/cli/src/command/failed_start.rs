//! Shows a start that does not succeed as an instance in `error`, so that it raises an alert.
//!
//! That instance takes only a free id, because an older replica may still serve under it. The program's own
//! registration has other content, so it replaces the instance and inherits nothing.

use std::convert::Infallible;
use std::time::Duration;

use rollcall_api::HeartbeatRequest;
use rollcall_api::copy_keys::REASON;
use rollcall_api::lease::LeaseGrant;
use rollcall_api::stop::CRASHED;
use rollcall_client::{Client, Condition, Error, with_sources};
use rollcall_signature::statement::SIGNATURE;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, timeout_at};

use super::readable_id::Ids;

/// As long as the nodes wait for the first passed check before they raise an alert.
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// As long as the deregistration of a running program may take.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct FailedStart {
    client: Client,
    /// None if the registration cannot be changed.
    document: Option<Value>,
    held: Option<(String, LeaseGrant)>,
    ids: Ids,
}

impl FailedStart {
    pub(super) fn new(client: &Client, document: &Value, ids: Ids) -> Self {
        Self {
            client: client.with_timeout(TIMEOUT.min(client.timeout())),
            document: in_error(document),
            held: None,
            ids,
        }
    }

    pub(super) fn id(&self) -> Option<&str> {
        self.held.as_ref().map(|(id, _)| id.as_str())
    }

    /// Registers the instance once the start is overdue, and renews its lease. No failure of that stops the program.
    /// `obstacle` says what the start still waits for, if the port is open.
    pub(super) async fn report_delay(&mut self, obstacle: impl Fn() -> Option<String>) -> Infallible {
        sleep(PATIENCE).await;
        let mut has_warned = false;
        loop {
            let reason = obstacle().unwrap_or_else(|| "its program has not opened its port".to_owned());
            if let Err(error) = self.report(REASON, &reason).await
                && !has_warned
            {
                has_warned = true;
                tracing::warn!(error = with_sources(&error), "cannot report the slow start yet");
            }
            let interval_ms = self.held.as_ref().map(|(_, lease)| u64::from(lease.heartbeat_interval_ms));
            sleep(interval_ms.map_or(RETRY_PAUSE, Duration::from_millis)).await;
        }
    }

    /// Reports the crash, if there was one, and deregisters. The time for that runs from `since`.
    pub(super) async fn end(mut self, crash: Option<&str>, since: Instant) {
        let ended = async {
            if let Some(crash) = crash {
                self.report(CRASHED, crash).await?;
            }
            if let Some((id, lease)) = &self.held {
                self.client.deregister(id, Some(lease.id)).await?;
            }
            Ok::<(), Error>(())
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
