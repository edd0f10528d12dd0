//! What a kept instance reports about itself, how it stops without failed calls, and how it tells of a crash.

use std::sync::Arc;
use std::time::Duration;

use rollcall_api::stop::{CRASHED, STOPPING};
use rollcall_api::{HeartbeatRequest, Instance, Status};
use serde_json::{Map, Value};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::description::Description;

/// How long a stop waits until a node knows that the instance takes no more calls. With the default pause, a stop takes
/// less than 7 s, which leaves a program 3 s until Docker kills it.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(250);

/// Alerts and tables show the reason for a failure in one line.
const REASON_CHARS_MAX: usize = 200;

/// Reports the status and metadata of an instance that a [`KeepAlive`](crate::KeepAlive) keeps registered, from any
/// task.
///
/// The `KeepAlive` sends a report with its next heartbeat, which then follows at once. If no node answers, or if the
/// registry has lost the lease, it sends the values again later.
#[derive(Clone, Debug)]
pub struct Reporter(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    reported: watch::Sender<Reported>,
    /// The last stage that a node has accepted.
    confirmed: watch::Sender<Stage>,
}

/// How far a stop has come. It never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Serving,
    /// Callers prefer other instances, but the program still serves.
    Pausing,
    Withdrawn,
    /// The program has failed before any stop began.
    Failed,
}

/// Everything that the program has reported so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reported {
    /// The status in the registration.
    registered: Option<Status>,
    status: Option<Status>,
    metadata: Map<String, Value>,
    /// What the agent has said last about itself, if that has changed since its registration.
    pub(crate) description: Option<Arc<Description>>,
    stage: Stage,
    stop_began: Option<Instant>,
}

impl Reporter {
    /// The pause of [`stop`](Self::stop). DNS answers are valid for 5 s by default, and nginx keeps them for up to a
    /// second more.
    pub const STOP_PAUSE: Duration = Duration::from_millis(6_500);

    pub(crate) fn new(registered: Option<Status>) -> (Self, watch::Receiver<Reported>) {
        let (reported, receiver) = watch::channel(Reported { registered, ..Reported::default() });
        (Self(Arc::new(Shared { reported, confirmed: watch::Sender::default() })), receiver)
    }

    pub fn set_status(&self, status: Status) {
        self.0.reported.send_modify(|reported| reported.status = Some(status));
    }

    /// Adds a value to the instance's metadata, or replaces the one with this key.
    pub fn set_metadata(&self, key: impl Into<String>, value: impl Into<Value>) {
        let (key, value) = (key.into(), value.into());
        self.0.reported.send_modify(|reported| drop(reported.metadata.insert(key, value)));
    }

    /// Registers the instance again with other tools or another card, unless its stop has begun. If a node refuses
    /// them, the instance keeps what it had. The client then logs an error and tries again, once a minute.
    pub fn set_description(&self, description: Description) {
        self.0.reported.send_modify(|reported| reported.description = Some(Arc::new(description)));
    }

    /// Takes the instance out of service without failed calls. Call it at SIGTERM, and keep serving until it returns.
    ///
    /// The instance reports `degraded`, marked as stopping, so callers prefer other instances and no alert is raised.
    /// After [a pause](Self::STOP_PAUSE), it reports `maintenance`. No later report undoes that. This takes less than
    /// 7 s, also if no node answers. [`KeepAlive::run`](crate::KeepAlive::run) must run meanwhile.
    pub async fn stop(&self) {
        self.stop_after(Self::STOP_PAUSE).await;
    }

    /// As [`stop`](Self::stop), with another pause.
    pub async fn stop_after(&self, pause: Duration) {
        if !pause.is_zero() {
            self.advance(Stage::Pausing);
            tokio::time::sleep(pause).await;
        }
        self.advance(Stage::Withdrawn);
        let mut confirmed = self.0.confirmed.subscribe();
        // After the timeout, the heartbeats go on trying.
        let _ = tokio::time::timeout(CONFIRMATION_TIMEOUT, confirmed.wait_for(|it| *it >= Stage::Withdrawn)).await;
    }

    /// Says that the program has failed, so that its end raises an alert. Call it before the `shutdown` of
    /// [`KeepAlive::run`](crate::KeepAlive::run) resolves. It does nothing once a [stop](Self::stop) has begun.
    ///
    /// The instance reports `error`, and no later report undoes that. Every reader of the instance sees the first 200
    /// characters of `reason`, so it must contain no secret. If no node accepts the report, `run` leaves the instance
    /// to expire, because a deregistration would look like an orderly stop.
    pub fn fail(&self, reason: &str) {
        // An empty mark counts as none.
        let reason = if reason.is_empty() { "unknown" } else { reason };
        let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
        self.0.reported.send_modify(|reported| {
            if reported.stage == Stage::Serving {
                reported.stage = Stage::Failed;
                reported.metadata.insert(CRASHED.to_owned(), reason.into());
            }
        });
    }

    fn advance(&self, stage: Stage) {
        self.0.reported.send_modify(|reported| {
            reported.stage = reported.stage.max(stage);
            reported.stop_began.get_or_insert_with(Instant::now);
        });
    }

    /// A registration with the same id and content inherits the reports of a process that stopped or crashed, and could
    /// not deregister. `instance` is what the registry shows.
    pub(crate) fn end_inherited_reports(&self, instance: &Instance) {
        let own = self.0.reported.borrow().own_status();
        // A quota may have left no room for the mark of a crash.
        if instance.reported_status.unwrap_or(instance.status) == Status::Error && own != Status::Error {
            self.set_status(own);
        }
        for key in [STOPPING, CRASHED] {
            if instance.metadata.get(key).is_some_and(|mark| mark != "") {
                self.set_status(own);
                self.set_metadata(key, "");
            }
        }
    }

    /// A node has accepted this report.
    pub(crate) fn confirm(&self, reported: &Reported) {
        self.0.confirmed.send_modify(|stage| *stage = reported.stage.max(*stage));
    }

    /// For how long a stop has reached no node at all.
    pub(crate) fn unheard_for(&self) -> Duration {
        let began = self.0.reported.borrow().stop_began.filter(|_| *self.0.confirmed.borrow() == Stage::Serving);
        began.map_or(Duration::ZERO, |began| began.elapsed())
    }
}

impl Reported {
    pub(crate) fn is_empty(&self) -> bool {
        self.status.is_none() && self.metadata.is_empty() && !self.is_stopping()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stage != Stage::Serving
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.stage == Stage::Failed
    }

    pub(crate) fn own_status(&self) -> Status {
        self.status.or(self.registered).unwrap_or(Status::Active)
    }

    /// A stop brings no calls to an instance that has said that it takes none.
    fn stop_status(&self) -> Option<Status> {
        match (self.stage, self.own_status()) {
            (Stage::Serving, _) => None,
            (Stage::Failed, _) => Some(Status::Error),
            (Stage::Pausing, Status::Active | Status::Degraded) => Some(Status::Degraded),
            (Stage::Pausing | Stage::Withdrawn, _) => Some(Status::Maintenance),
        }
    }

    pub(crate) fn heartbeat(&self, lease_id: u64) -> HeartbeatRequest {
        let mut metadata = self.metadata.clone();
        let is_orderly = matches!(self.stage, Stage::Pausing | Stage::Withdrawn);
        metadata.extend(is_orderly.then(|| (STOPPING.to_owned(), "true".into())));
        let metadata = (!metadata.is_empty()).then_some(metadata);
        HeartbeatRequest { lease_id: Some(lease_id), status: self.stop_status().or(self.status), metadata }
    }

    /// For a node that refuses the report. Callers must learn of a stop even if a quota leaves no room for its mark.
    pub(crate) fn bare_heartbeat(&self, lease_id: u64) -> HeartbeatRequest {
        HeartbeatRequest { lease_id: Some(lease_id), status: self.stop_status(), metadata: None }
    }
}
