//! One alert target: which alerts it has received, and which to send next.

use std::sync::Arc;

use rollcall_registry::{
    AlertForm, AlertProgress, AlertTarget, Instance, ProtectionStatus, Revision, ServiceDismissal, TenantId, WallTime,
};

use super::alertmanager::{AlertmanagerState, EXPIRED_ACTIVE_MS};
use super::condition::{ConditionChange, InstanceCondition};
use super::downs::Downs;
use super::message::{Notice, encode_list};
use super::services::ServiceAlerts;
use super::source::AlertSource;
use super::tracker::{Alert, EXPIRED_MEMORY_MS, Ending, Tracker};
use super::webhook_client::WebhookClient;
use super::webhook_sender::{NamedTarget, SendState, WebhookSender};
use super::{ProtectionPhase, protection_phase};
use crate::background::metrics::AlertMetrics;

/// The next phase of protection to report, and whether protection begins with it. None if `sent` is the current
/// phase.
pub(super) fn next_protection_phase(
    sent: ProtectionPhase,
    current: ProtectionPhase,
) -> Option<(ProtectionPhase, bool)> {
    let ((sent_begun, sent_in_force), (begun, in_force)) = (sent, current);
    if begun < sent_begun {
        // An operator switched protection off, so the count started again.
        return if sent_in_force { Some(((0, false), false)) } else { next_protection_phase((0, false), current) };
    }
    if begun > sent_begun {
        return Some(((begun, true), true));
    }
    (sent_in_force && !in_force).then_some(((begun, false), false))
}

/// The state of one alert target at the leader.
pub(super) struct TargetQueue {
    pub(super) target: AlertTarget,
    tenant: TenantId,
    source: AlertSource,
    tracker: Tracker,
    services: ServiceAlerts,
    /// Set if the target is an Alertmanager.
    alertmanager: Option<AlertmanagerState>,
    /// Whether some active alerts began before the history. Then the instances show which alerts are active.
    is_incomplete: bool,
    sender: WebhookSender,
    /// The last change that was processed.
    pub(super) processed: Revision,
    /// The last change that was processed while no alert was overdue.
    settled: Revision,
    /// The last phase of protection in the sender's queue, and when it was added.
    protection: ProtectionPhase,
    protection_at: u64,
    /// The position in the tenant's settings.
    saved: AlertProgress,
    saved_deliveries: u64,
}

impl TargetQueue {
    pub(super) fn start(
        target: NamedTarget,
        source: AlertSource,
        saved: AlertProgress,
        webhook_client: WebhookClient,
        metrics: AlertMetrics,
    ) -> Self {
        let (tenant, alert_target) = (target.tenant.clone(), target.target.clone());
        let protection = (saved.begun, saved.in_force);
        let mut queue = Self {
            tracker: Tracker::new(0, 0),
            services: ServiceAlerts::new(0, saved.revision, false),
            alertmanager: None,
            is_incomplete: false,
            sender: WebhookSender::start(target, protection, webhook_client, metrics),
            target: alert_target,
            tenant,
            source,
            processed: saved.revision,
            settled: saved.revision,
            protection,
            protection_at: 0,
            saved,
            saved_deliveries: 0,
        };
        queue.reset();
        queue
    }

    /// Forgets which alerts the target has received.
    fn reset(&mut self) {
        let is_alertmanager = self.target.form == AlertForm::Alertmanager;
        // The return of an instance must end its alert, however old the alert is.
        let expired_memory_ms = if is_alertmanager { EXPIRED_ACTIVE_MS } else { EXPIRED_MEMORY_MS };
        self.tracker = Tracker::new(self.target.interval_ms.into(), expired_memory_ms);
        self.services = ServiceAlerts::new(self.target.interval_ms.into(), self.saved.revision, is_alertmanager);
        self.alertmanager = is_alertmanager.then(|| AlertmanagerState::new(self.source.clone()));
        self.is_incomplete = is_alertmanager;
    }

    pub(super) fn send_state(&self) -> &Arc<SendState> {
        self.sender.state()
    }

    pub(super) fn has_room(&self) -> bool {
        self.sender.room() > 0
    }

    /// Queues an alert. Until it is sent, the saved position stays before `revision`.
    fn push(&mut self, notice: &Notice, revision: Revision) {
        let alerts = match &mut self.alertmanager {
            Some(alertmanager) => encode_list(&alertmanager.apply(&self.tenant, notice)),
            None => encode_list(&[notice.info(&self.tenant, &self.source)]),
        };
        self.sender.push(alerts, Some(revision), self.protection);
    }

    /// Applies a change that a previous leader has already processed. Sends nothing.
    pub(super) fn replay(&mut self, change: &ConditionChange) {
        for alert in self.tracker.take_due(change.wall.0, usize::MAX) {
            self.mark_sent(alert);
        }
        if let Some(alert) = self.tracker.apply(change).or_else(|| self.rename_alert(change)) {
            self.mark_sent(alert);
        }
    }

    fn mark_sent(&mut self, alert: Alert) {
        if let Some(alertmanager) = &mut self.alertmanager {
            alertmanager.apply(&self.tenant, &Notice::Instance(alert));
        }
    }

    /// Applies the next change, and queues its alert if the interval allows it.
    pub(super) fn process(&mut self, change: &ConditionChange) {
        self.processed = change.revision;
        if let Some(alert) = self.tracker.apply(change).or_else(|| self.rename_alert(change)) {
            self.push(&Notice::Instance(alert), self.processed);
        }
    }

    /// If an instance got another service name, its active alert still has the old one. Then returns an alert with
    /// the new name.
    fn rename_alert(&mut self, change: &ConditionChange) -> Option<Alert> {
        let alertmanager = self.alertmanager.as_mut()?;
        let alert = change.clone().into_alert(change.now);
        alertmanager.has_old_name(&alert.instance, alert.now, alert.wall).then_some(alert)
    }

    /// Whether [`Self::add_existing`] must get all instances of the tenant.
    pub(super) fn is_incomplete(&self, tenant: &TenantId) -> bool {
        self.is_incomplete && self.tenant == *tenant
    }

    /// Adds the problem of an instance, if the history does not have its beginning.
    pub(super) fn add_existing(&mut self, instance: &Arc<Instance>, wall: WallTime) {
        if !InstanceCondition::for_instance(instance).is_harmless()
            && !self.tracker.knows(&instance.key())
            && !self.tracker.is_settled(instance)
            // A change that is still to come would cause no alert then.
            && instance.revision <= self.processed
            && let Some(alert) = self.tracker.apply(&ConditionChange::of_existing(instance, wall))
        {
            self.mark_sent(alert);
        }
    }

    /// Must be called after [`Self::add_existing`] has got all instances.
    pub(super) fn complete(&mut self, status: &ProtectionStatus, wall: WallTime) {
        self.is_incomplete = false;
        if let Some(alertmanager) = self.alertmanager.as_mut().filter(|_| self.protection.1) {
            let (begun, at) = (self.protection.0, status.since.unwrap_or(wall));
            let notice = Notice::ProtectionBegun { begun, at, suspects: status.suspects };
            alertmanager.apply(&self.tenant, &notice);
        }
    }

    /// Queues the alerts that are due, and the repetitions for an Alertmanager.
    ///
    /// The next leader assumes that every alert was sent that was due at the saved position. So while an alert is
    /// overdue or waits, that position stays before all changes that came after the alert was due.
    pub(super) fn push_due(&mut self, downs: &Downs, mut dismissals: Vec<ServiceDismissal>, now: u64) {
        dismissals.retain(|dismissal| dismissal.revision <= self.processed);
        self.tracker.dismiss(&dismissals);
        for alert in self.tracker.take_due(now, self.sender.room()) {
            if alert.ending == Some(Ending::Dismissed) && alert.revision < self.saved.revision {
                self.mark_sent(alert);
            } else {
                self.push(&Notice::Instance(alert), Revision(self.settled.0 + 1));
            }
        }
        let room = self.sender.room();
        let alerts = self.services.take_due(downs, self.processed, WallTime(now), room);
        let has_all = alerts.len() < room;
        for alert in alerts {
            self.push(&Notice::Service(alert), Revision(self.settled.0 + 1));
        }
        if has_all && !self.tracker.is_overdue(now) {
            self.settled = self.processed;
        }
        // New alerts go before repetitions.
        if let Some(alertmanager) =
            self.alertmanager.as_mut().filter(|_| !self.is_incomplete && self.sender.is_idle())
        {
            let repeated = alertmanager.repeat(&self.tenant, now);
            if !repeated.is_empty() {
                self.sender.push(encode_list(&repeated), None, self.protection);
            }
        }
    }

    /// The position to save, with the number of deliveries. None if it is saved already, or if nothing was delivered
    /// and fewer than `changes_max` changes have passed.
    pub(super) fn unsaved_position(&self, changes_max: u64) -> Option<(AlertProgress, u64)> {
        let progress = self.sender.progress();
        let before = progress.first_unsent.map_or(self.settled, |first| Revision(first.0.saturating_sub(1)));
        let revision = before.min(self.settled).max(self.saved.revision);
        let (begun, in_force) = progress.protection;
        let position = AlertProgress { revision, begun, in_force };
        let is_far = position.revision.0 - self.saved.revision.0 >= changes_max;
        let is_due = position != self.saved && (progress.deliveries != self.saved_deliveries || is_far);
        is_due.then_some((position, progress.deliveries))
    }

    pub(super) fn mark_saved(&mut self, position: AlertProgress, deliveries: u64) {
        (self.saved, self.saved_deliveries) = (position, deliveries);
    }

    /// Queues an alert if protection has begun or ended, at most one in each interval of the target.
    pub(super) fn update_protection(&mut self, status: &ProtectionStatus, now: u64) {
        if now < self.protection_at.saturating_add(self.target.interval_ms.into()) || !self.has_room() {
            return;
        }
        let Some((phase, begins)) = next_protection_phase(self.protection, protection_phase(status)) else { return };
        let at = status.since.filter(|_| begins).unwrap_or(WallTime(now));
        let notice = match begins {
            true => Notice::ProtectionBegun { begun: phase.0, at, suspects: status.suspects },
            false => Notice::ProtectionEnded { begun: self.protection.0, at },
        };
        (self.protection, self.protection_at) = (phase, now);
        self.push(&notice, self.processed);
    }

    /// Continues at `to`, because the history no longer has the next changes. The target gets an alert about that.
    pub(super) fn skip_lost_changes(&mut self, to: Revision, at: WallTime) {
        let notice = Notice::ChangesLost { from: self.processed, to, at };
        (self.processed, self.settled) = (to, to);
        self.reset();
        self.push(&notice, to);
    }
}
