//! The active alerts of one Alertmanager. Alertmanager identifies an alert by its labels, and treats it as active
//! while it is repeated.
//!
//! The leader repeats every active alert without an end time. So an Alertmanager that was restarted learns of it. If
//! no leader repeats an alert, Alertmanager ends it after its `resolve_timeout` of five minutes. The leader also
//! repeats ended alerts for a while, because a slow clock of Alertmanager takes the end for a future time. Plain
//! state: time is an argument.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use rollcall_registry::{Instance, TenantId, WallTime};
use serde_json::{Value, json};

use super::condition::InstanceCondition;
use super::message::Notice;
use super::source::AlertSource;
use super::tracker::TRACKED_MAX;
use crate::time::rfc3339;

/// Alertmanager's documentation asks for 30 s to 3 min.
const REPEAT_INTERVAL_MS: u64 = 60_000;

/// Prometheus repeats ended alerts for the same time.
const ENDED_REPEAT_MS: u64 = 900_000;

/// An expired instance may never return. After a day, an operator should have seen the alert.
pub(super) const EXPIRED_ACTIVE_MS: u64 = 86_400_000;

/// Lost changes never return, so the alert ends after this time.
const LOST_ACTIVE_MS: u64 = 3_600_000;

/// Prometheus sends as many alerts in one request, about 100 KB.
const REPEAT_BATCH: usize = 256;

/// Identifies an alert of a tenant. The order keeps the alerts of one instance together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Labels {
    /// The id and the service of the instance. An alert about a service has no id, and one about the tenant neither.
    instance: Box<str>,
    service: Box<str>,
    name: &'static str,
    severity: &'static str,
}

impl Labels {
    fn for_tenant(name: &'static str, severity: &'static str) -> Self {
        Self { instance: Box::default(), service: Box::default(), name, severity }
    }

    fn render(&self, tenant: &TenantId, source: &AlertSource) -> Value {
        let mut all = json!({"alertname": self.name, "severity": self.severity, "tenant": tenant.as_str()});
        for (label, value) in [("service", &self.service), ("instance", &self.instance)] {
            if !value.is_empty() {
                all[label] = json!(value);
            }
        }
        // Two clusters may have the same name.
        (all["cluster"], all["cluster_id"]) = (json!(source.cluster), json!(source.cluster_id));
        all
    }

    /// None if the condition needs no alert.
    fn for_instance(instance: &Instance, condition: InstanceCondition) -> Option<Self> {
        let (name, severity) = match condition {
            InstanceCondition::Fine | InstanceCondition::Removed => return None,
            InstanceCondition::Degraded => ("RollcallDegraded", "warning"),
            InstanceCondition::Error | InstanceCondition::Crashed => ("RollcallError", "critical"),
            InstanceCondition::Offline => ("RollcallOffline", "critical"),
            InstanceCondition::Expired => ("RollcallExpired", "critical"),
        };
        let registration = instance.registration();
        Some(Self { instance: registration.id.into(), service: registration.name.into(), name, severity })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ActiveAlert {
    since: WallTime,
    /// When the alert ends. This may be in the future.
    ends: Option<WallTime>,
    summary: Box<str>,
}

impl ActiveAlert {
    fn is_over(&self, now: WallTime) -> bool {
        self.ends.is_some_and(|ends| ends <= now)
    }
}

/// The active alerts, and those that ended recently.
#[derive(Debug)]
pub(super) struct AlertmanagerState {
    source: AlertSource,
    alerts: BTreeMap<Labels, ActiveAlert>,
    round_began_at: Option<u64>,
    /// The last alert that this round has repeated. None between two rounds.
    position: Option<Labels>,
}

impl AlertmanagerState {
    pub(super) fn new(source: AlertSource) -> Self {
        Self { source, alerts: BTreeMap::new(), round_began_at: None, position: None }
    }

    /// Applies a notice, and returns the alerts that begin or end by it.
    pub(super) fn apply(&mut self, tenant: &TenantId, notice: &Notice) -> Vec<Value> {
        let at = notice.at();
        let after = |ms: u64| Some(WallTime(at.0.saturating_add(ms)));
        let mut changed = Vec::new();
        let (labels, ends) = match notice {
            Notice::Instance(alert) => {
                let now = Labels::for_instance(&alert.instance, alert.now);
                changed = self.end_others(alert.instance.id(), now.as_ref(), notice);
                // The history no longer has the beginning of this alert. Its labels are probably the current ones.
                if let Some(before) =
                    Labels::for_instance(&alert.instance, alert.before).filter(|_| changed.is_empty())
                    && now.as_ref() != Some(&before)
                {
                    self.alerts
                        .insert(before.clone(), ActiveAlert { since: at, ends: Some(at), summary: summary(notice) });
                    changed.push(before);
                }
                let Some(now) = now else { return self.render_changed(tenant, &changed, at) };
                (now, after(EXPIRED_ACTIVE_MS).filter(|_| alert.now.is_final()))
            }
            Notice::Service(alert) => {
                let labels = Labels::for_tenant("RollcallServiceDown", "critical");
                (Labels { service: alert.down.service().into(), ..labels }, alert.is_over.then_some(at))
            }
            Notice::ProtectionBegun { .. } => (Labels::for_tenant("RollcallProtection", "critical"), None),
            Notice::ProtectionEnded { .. } => (Labels::for_tenant("RollcallProtection", "critical"), Some(at)),
            Notice::ChangesLost { .. } => {
                (Labels::for_tenant("RollcallAlertsLost", "warning"), after(LOST_ACTIVE_MS))
            }
            Notice::Test { .. } => (Labels::for_tenant("RollcallTest", "none"), None),
        };
        let known = self.alerts.get(&labels).filter(|known| !known.is_over(at)).map(|known| known.since);
        let alert = ActiveAlert { since: known.unwrap_or(at), ends, summary: summary(notice) };
        self.alerts.insert(labels.clone(), alert);
        changed.push(labels);
        self.render_changed(tenant, &changed, at)
    }

    /// Returns the changed alerts. A client can let very many instances expire or leave. Beyond the limit, alerts
    /// with an end time are sent only once, and Alertmanager ends them by itself.
    fn render_changed(&mut self, tenant: &TenantId, alerts: &[Labels], at: WallTime) -> Vec<Value> {
        let rendered = self.render(tenant, alerts, at);
        if self.alerts.len() > TRACKED_MAX {
            for labels in alerts {
                if self.alerts.get(labels).is_some_and(|alert| alert.ends.is_some()) {
                    self.alerts.remove(labels);
                }
            }
        }
        rendered
    }

    /// Ends the active alerts of an instance, except the one with these labels. The labels change with the condition
    /// and with the service name.
    fn end_others(&mut self, id: &str, except: Option<&Labels>, notice: &Notice) -> Vec<Labels> {
        let at = notice.at();
        let mut ended = Vec::new();
        for (labels, alert) in
            self.alerts_of(id).filter(|(labels, alert)| Some(*labels) != except && !alert.is_over(at))
        {
            (alert.ends, alert.summary) = (Some(at), summary(notice));
            ended.push(labels.clone());
        }
        ended
    }

    fn alerts_of<'a>(&'a mut self, id: &'a str) -> impl Iterator<Item = (&'a Labels, &'a mut ActiveAlert)> {
        let first = Labels { instance: id.into(), ..Labels::for_tenant("", "") };
        self.alerts.range_mut(first..).take_while(move |(labels, _)| *labels.instance == *id)
    }

    /// Whether an active alert has a service name that the instance no longer has.
    pub(super) fn has_old_name(&mut self, instance: &Instance, condition: InstanceCondition, at: WallTime) -> bool {
        let Some(now) = Labels::for_instance(instance, condition) else { return false };
        let mut active = self.alerts_of(instance.id()).filter(|(_, alert)| !alert.is_over(at));
        active.any(|(labels, _)| labels.name == now.name && labels.service != now.service)
    }

    /// Returns the next alerts to repeat. Empty until the next round is due.
    pub(super) fn repeat(&mut self, tenant: &TenantId, now: u64) -> Vec<Value> {
        if self.position.is_none() {
            if self.round_began_at.is_some_and(|at| now < at.saturating_add(REPEAT_INTERVAL_MS)) {
                return Vec::new();
            }
            self.round_began_at = Some(now);
            self.alerts.retain(|_, alert| alert.ends.is_none_or(|ends| now < ends.0.saturating_add(ENDED_REPEAT_MS)));
        }
        let from = self.position.as_ref().map_or(Unbounded, Excluded);
        let batch: Vec<Labels> =
            self.alerts.range((from, Unbounded)).take(REPEAT_BATCH).map(|(l, _)| l.clone()).collect();
        self.position = batch.last().filter(|_| batch.len() == REPEAT_BATCH).cloned();
        self.render(tenant, &batch, WallTime(now))
    }

    /// Encodes alerts for Alertmanager's API. Alertmanager keeps the earliest start of an ended alert, so the start
    /// may equal the end.
    fn render(&self, tenant: &TenantId, alerts: &[Labels], now: WallTime) -> Vec<Value> {
        let each = alerts.iter().filter_map(|labels| Some((labels, self.alerts.get(labels)?)));
        let render = |(labels, alert): (&Labels, &ActiveAlert)| {
            let all = labels.render(tenant, &self.source);
            let ends = alert.ends.filter(|_| alert.is_over(now));
            let starts = rfc3339(ends.unwrap_or(alert.since));
            let mut value = json!({"labels": all, "annotations": {"summary": alert.summary}, "startsAt": starts});
            let service = Some(&*labels.service).filter(|service| !service.is_empty());
            if let Some(url) = self.source.console_url(tenant, service) {
                value["generatorURL"] = url.into();
            }
            if let Some(ends) = ends {
                value["endsAt"] = rfc3339(ends).into();
            }
            value
        };
        each.map(render).collect()
    }
}

fn summary(notice: &Notice) -> Box<str> {
    notice.summary().into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rollcall_registry::{InstanceId, LeaseId, Presence, RareFields, Registration, Revision, ServiceName, Status};

    use super::*;
    use crate::background::alerts::tracker;
    use InstanceCondition::{Degraded, Error, Expired, Fine, Removed};

    fn tenant() -> TenantId {
        TenantId::parse("shop").unwrap()
    }

    fn instance(id: &str, name: &str) -> Arc<Instance> {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(name).unwrap());
        Arc::new(Instance {
            tenant: tenant(),
            registration: Registration::new(id, name, "http://10.0.0.7", 1_000).pack(),
            rare: RareFields::default(),
            reported_status: Status::Error,
            presence: Presence::Present,
            lease: LeaseId(1),
            revision: Revision(7),
            created_revision: Revision(1),
            registered_at: WallTime(0),
        })
    }

    fn notice(at: u64, name: &str, before: InstanceCondition, now: InstanceCondition) -> Notice {
        let (revision, wall, instance) = (Revision(7), WallTime(at), instance("ocr-1", name));
        Notice::Instance(tracker::Alert { before, now, revision, wall, instance, ending: None })
    }

    /// `ALERT SERVICE begins` or `… ends`.
    fn brief(alerts: &[Value]) -> Vec<String> {
        let each = alerts.iter().map(|alert| {
            let text = |label: &str| alert["labels"][label].as_str().unwrap_or("-").to_owned();
            let does = if alert.get("endsAt").is_some() { "ends" } else { "begins" };
            format!("{} {} {does}", text("alertname"), text("service"))
        });
        each.collect()
    }

    #[test]
    fn only_ended_alerts_have_an_end_time() {
        let mut state = AlertmanagerState::new(AlertSource::for_test());
        let mut apply = |notice: Notice| state.apply(&tenant(), &notice);
        let begins = apply(notice(1_000, "ocr", Fine, Error));
        let expected = json!([{
            "labels": {"alertname": "RollcallError", "severity": "critical", "tenant": "shop", "service": "ocr",
                "instance": "ocr-1", "cluster": "eu", "cluster_id": "0a1b2c3d"},
            "generatorURL": "http://n1/?tenant=shop&view=service&name=ocr",
            "annotations": {"summary": "ocr at 10.0.0.7:80 (ocr-1) is in error"},
            "startsAt": "1970-01-01T00:00:01.000Z",
        }]);
        assert_eq!(Value::from(begins), expected);
        assert_eq!(
            brief(&apply(notice(2_000, "ocr", Error, Degraded))),
            ["RollcallError ocr ends", "RollcallDegraded ocr begins"]
        );
        let ends = apply(notice(3_000, "ocr", Degraded, Removed));
        assert_eq!(
            (&brief(&ends)[..], &ends[0]["endsAt"]),
            (&["RollcallDegraded ocr ends".to_owned()][..], &json!("1970-01-01T00:00:03.000Z"))
        );
        // The state does not know the beginning of this alert.
        assert_eq!(brief(&apply(notice(4_000, "ocr", Expired, Fine))), ["RollcallExpired ocr ends"]);
        assert_eq!(
            brief(&apply(Notice::ProtectionBegun { begun: 1, at: WallTime(0), suspects: 5 })),
            ["RollcallProtection - begins"]
        );
        assert_eq!(
            brief(&apply(Notice::ProtectionEnded { begun: 1, at: WallTime(9) })),
            ["RollcallProtection - ends"]
        );
    }

    #[test]
    fn new_service_name_ends_the_old_alert() {
        let mut state = AlertmanagerState::new(AlertSource::for_test());
        state.apply(&tenant(), &notice(1_000, "ocr", Fine, Error));
        assert!(!state.has_old_name(&instance("ocr-1", "ocr"), Error, WallTime(2_000)));
        assert!(state.has_old_name(&instance("ocr-1", "scan"), Error, WallTime(2_000)));
        assert_eq!(
            brief(&state.apply(&tenant(), &notice(2_000, "scan", Error, Error))),
            ["RollcallError ocr ends", "RollcallError scan begins"]
        );
        assert_eq!(brief(&state.apply(&tenant(), &notice(3_000, "x", Error, Fine))), ["RollcallError scan ends"]);
    }

    #[test]
    fn active_and_ended_alerts_are_repeated() {
        const MINUTE: u64 = 60_000;
        let mut state = AlertmanagerState::new(AlertSource::for_test());
        state.apply(&tenant(), &notice(1_000, "ocr", Fine, Error));
        let repeat = |state: &mut AlertmanagerState, now: u64| brief(&state.repeat(&tenant(), now));
        // A new leader repeats it at once, and then each minute.
        let active = ["RollcallError ocr begins"];
        assert_eq!(repeat(&mut state, MINUTE), active);
        assert_eq!(repeat(&mut state, 2 * MINUTE - 1), [""; 0]);
        assert_eq!(repeat(&mut state, 2 * MINUTE), active);
        assert_eq!(repeat(&mut state, 3_000 * MINUTE), active, "the alert has no end time");
        state.apply(&tenant(), &notice(3_001 * MINUTE, "ocr", Error, Fine));
        for minute in 3_001..3_016 {
            assert_eq!(repeat(&mut state, minute * MINUTE), ["RollcallError ocr ends"]);
        }
        assert_eq!(repeat(&mut state, 3_016 * MINUTE), [""; 0]);
        assert!(state.alerts.is_empty());
    }

    #[test]
    fn expired_alert_stays_active_for_a_day() {
        let mut state = AlertmanagerState::new(AlertSource::for_test());
        state.apply(&tenant(), &notice(0, "ocr", Fine, Expired));
        assert_eq!(brief(&state.repeat(&tenant(), EXPIRED_ACTIVE_MS - 1)), ["RollcallExpired ocr begins"]);
        assert_eq!(
            brief(&state.repeat(&tenant(), EXPIRED_ACTIVE_MS + REPEAT_INTERVAL_MS)),
            ["RollcallExpired ocr ends"]
        );
        assert_eq!(state.repeat(&tenant(), EXPIRED_ACTIVE_MS + ENDED_REPEAT_MS), Vec::<Value>::new());
    }

    #[test]
    fn many_alerts_are_repeated_in_batches() {
        let mut state = AlertmanagerState::new(AlertSource::for_test());
        for n in 0..REPEAT_BATCH * 2 + 1 {
            let (revision, wall) = (Revision(1), WallTime(0));
            let alert = tracker::Alert {
                ending: None,
                before: Fine,
                now: Error,
                revision,
                wall,
                instance: instance(&n.to_string(), "ocr"),
            };
            state.apply(&tenant(), &Notice::Instance(alert));
        }
        let batches = [(); 4].map(|()| state.repeat(&tenant(), 1).len());
        assert_eq!(batches, [REPEAT_BATCH, REPEAT_BATCH, 1, 0]);
    }
}
