//! The content of alerts: JSON in Rollcall's format or that of Alertmanager's API
//! ([`alertmanager`](super::alertmanager)), and its signature.

use aws_lc_rs::hmac;
use rollcall_api::{AlertInfo, AlertKind};
use rollcall_registry::{AlertForm, Revision, TenantId, WallTime};
use serde::Serialize;

use super::alertmanager::AlertmanagerState;
use super::condition::InstanceCondition;
use super::services::ServiceAlert;
use super::source::AlertSource;
use super::tracker::{Alert, Ending};
use crate::api_types::to_api_status;
use crate::read::down::{shown_address, with_reason};
use crate::time::rfc3339;

/// An event that causes an alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    Instance(Alert),
    Service(ServiceAlert),
    /// Protection from a mass expiry.
    ProtectionBegun {
        begun: u64,
        at: WallTime,
        suspects: usize,
    },
    ProtectionEnded {
        begun: u64,
        at: WallTime,
    },
    /// The history no longer has some changes, so they caused no alerts.
    ChangesLost {
        from: Revision,
        to: Revision,
        at: WallTime,
    },
    /// Requested by an operator.
    Test {
        at: WallTime,
    },
}

/// An alert in Rollcall's format.
#[derive(Serialize)]
pub(super) struct Info {
    #[serde(flatten)]
    alert: AlertInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    about: Option<&'static str>,
    cluster: String,
    cluster_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    console_url: Option<String>,
}

impl Notice {
    /// Identifies the alert, so that the receiver can recognise a repetition.
    fn id(&self, epoch: u64) -> String {
        match self {
            Self::Instance(Alert { revision, now, instance, ending: Some(_), .. }) => {
                format!("{epoch}-r{revision}-{}-{}", kind(*now), instance.id())
            }
            Self::Service(alert) => format!("{epoch}-s{}-{}", alert.down.revision, alert.kind()),
            Self::Instance(alert) => format!("{epoch}-r{}-{}", alert.revision, kind(alert.now).as_str()),
            Self::ProtectionBegun { begun, .. } => format!("{epoch}-p{begun}-protection_begun"),
            Self::ProtectionEnded { begun, .. } => format!("{epoch}-p{begun}-protection_ended"),
            Self::ChangesLost { to, .. } => format!("{epoch}-r{to}-alerts_lost"),
            Self::Test { at } => format!("{epoch}-t{at}-test"),
        }
    }

    pub(super) fn kind(&self) -> AlertKind {
        match self {
            Self::Instance(alert) => kind(alert.now),
            Self::Service(alert) => alert.kind(),
            Self::ProtectionBegun { .. } => AlertKind::ProtectionBegun,
            Self::ProtectionEnded { .. } => AlertKind::ProtectionEnded,
            Self::ChangesLost { .. } => AlertKind::AlertsLost,
            Self::Test { .. } => AlertKind::Test,
        }
    }

    pub(super) fn at(&self) -> WallTime {
        match self {
            Self::Instance(alert) => alert.wall,
            Self::Service(alert) => alert.at,
            Self::ProtectionBegun { at, .. }
            | Self::ProtectionEnded { at, .. }
            | Self::ChangesLost { at, .. }
            | Self::Test { at } => *at,
        }
    }

    /// One line for people.
    pub(super) fn summary(&self) -> String {
        match self {
            Self::Instance(alert) => {
                let registration = alert.instance.registration();
                let ending = alert.ending.as_ref().map(|ending| match ending {
                    Ending::ReplacedBy(successor) => format!("was replaced by {successor}"),
                    Ending::Dismissed => "was dismissed by an operator".to_owned(),
                });
                let what = match alert.now {
                    InstanceCondition::Fine => "has recovered",
                    InstanceCondition::Degraded => &with_reason("is degraded", &alert.instance),
                    InstanceCondition::Error => &with_reason("is in error", &alert.instance),
                    InstanceCondition::Crashed => &with_reason("crashed", &alert.instance),
                    InstanceCondition::Offline => "is offline",
                    InstanceCondition::Expired => "sent no heartbeats and was removed",
                    InstanceCondition::Removed => "was deregistered",
                };
                let (address, what) = (shown_address(&alert.instance), ending.as_deref().unwrap_or(what));
                format!("{} at {address} ({}) {what}", registration.name, registration.id)
            }
            Self::Service(alert) => alert.summary(),
            Self::ProtectionBegun { suspects, .. } => {
                format!("protection from a mass expiry has begun, with {suspects} suspects so far")
            }
            Self::ProtectionEnded { .. } => "protection from a mass expiry has ended".to_owned(),
            Self::ChangesLost { from, to, .. } => {
                format!(
                    "the history no longer has the changes after revision {from} up to {to}, so they caused no alerts"
                )
            }
            Self::Test { .. } => "a test alert, requested by an operator".to_owned(),
        }
    }

    pub(super) fn info(&self, tenant: &TenantId, source: &AlertSource) -> Info {
        let alert = self.of_service(self.released_info(tenant, source.epoch));
        Info {
            about: matches!(self, Self::Service(_)).then_some("service"),
            cluster: source.cluster.clone(),
            cluster_id: source.cluster_id.clone(),
            console_url: source.console_url(tenant, alert.service_name.as_deref()),
            alert,
        }
    }

    fn of_service(&self, alert: AlertInfo) -> AlertInfo {
        let Self::Service(ServiceAlert { down, is_over, .. }) = self else { return alert };
        // A receiver that knows only instances finds each member, and keeps the service apart from them by its id.
        AlertInfo {
            service_id: Some(format!("service:{}", down.service())),
            service_name: Some(down.service().to_owned()),
            url: Some(down.instance.registration().url.to_owned()),
            status: Some(if alert.kind == AlertKind::Recovered {
                rollcall_api::Status::Active
            } else {
                rollcall_api::Status::Offline
            }),
            previous: Some(if *is_over { AlertKind::Offline } else { AlertKind::Recovered }),
            revision: Some(down.end.filter(|end| end.is_change()).map_or(down.revision, |end| end.revision).0),
            ..alert
        }
    }

    fn released_info(&self, tenant: &TenantId, epoch: u64) -> AlertInfo {
        let instance = match self {
            Self::Instance(alert) => Some(alert),
            _ => None,
        };
        let text = |text: &str| text.to_owned();
        AlertInfo {
            id: self.id(epoch),
            kind: self.kind(),
            tenant: text(tenant.as_str()),
            at: rfc3339(self.at()),
            summary: self.summary(),
            service_id: instance.map(|alert| text(alert.instance.id())),
            service_name: instance.map(|alert| text(alert.instance.registration().name)),
            url: instance.map(|alert| text(alert.instance.registration().url)),
            status: instance.map(|alert| match alert.now {
                InstanceCondition::Expired | InstanceCondition::Removed => rollcall_api::Status::Offline,
                _ if alert.ending.is_some() => rollcall_api::Status::Active,
                _ => to_api_status(alert.instance.status()),
            }),
            previous: instance.map(|alert| kind(alert.before)),
            revision: instance.map(|alert| alert.revision.0),
        }
    }
}

pub(super) fn kind(condition: InstanceCondition) -> AlertKind {
    match condition {
        InstanceCondition::Fine => AlertKind::Recovered,
        InstanceCondition::Degraded => AlertKind::Degraded,
        InstanceCondition::Error | InstanceCondition::Crashed => AlertKind::Error,
        InstanceCondition::Offline => AlertKind::Offline,
        InstanceCondition::Expired => AlertKind::Expired,
        InstanceCondition::Removed => AlertKind::Removed,
    }
}

/// Encodes alerts as JSON, without the brackets of the list.
pub(super) fn encode_list<T: Serialize>(alerts: &[T]) -> Vec<u8> {
    let list = serde_json::to_vec(alerts).expect("alerts have no failing serializer");
    list[1..list.len() - 1].to_vec()
}

/// Joins alerts from [`encode_list`] to the body of one request.
pub(super) fn body<'a>(form: AlertForm, alerts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let (begin, end): (&[u8], &[u8]) = match form {
        AlertForm::Json => (br#"{"alerts":["#, b"]}"),
        AlertForm::Alertmanager => (b"[", b"]"),
    };
    let alerts: Vec<_> = alerts.collect();
    [begin, &alerts.join(&b','), end].concat()
}

/// The body of a test alert.
pub(crate) fn test_body(form: AlertForm, tenant: &TenantId, source: &AlertSource, at: WallTime) -> Vec<u8> {
    let notice = Notice::Test { at };
    let alert = match form {
        AlertForm::Json => encode_list(&[notice.info(tenant, source)]),
        AlertForm::Alertmanager => encode_list(&AlertmanagerState::new(source.clone()).apply(tenant, &notice)),
    };
    body(form, std::iter::once(&*alert))
}

/// The signature's version and an HMAC-SHA256 in hexadecimal. It covers the timestamp in the header, a dot, and the
/// body.
pub(crate) fn sign(secret: &str, timestamp: u64, body: &[u8]) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let mut context = hmac::Context::with_key(&key);
    context.update(timestamp.to_string().as_bytes());
    context.update(b".");
    context.update(body);
    let tag = context.sign();
    let hexadecimal: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("v1={hexadecimal}")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rollcall_registry::{Instance, InstanceId, LeaseId, Presence, RareFields, Registration, ServiceName, Status};
    use serde_json::{Value, json};

    use super::*;

    fn tenant() -> TenantId {
        TenantId::parse("shop").unwrap()
    }

    fn notice(before: InstanceCondition, now: InstanceCondition) -> Notice {
        let (id, name) = (InstanceId::parse("ocr-1").unwrap(), ServiceName::parse("ocr").unwrap());
        let instance = Instance {
            tenant: tenant(),
            registration: Registration::new(id, name, "http://10.0.0.7", 1_000).pack(),
            rare: RareFields::default(),
            reported_status: Status::Error,
            presence: Presence::Present,
            lease: LeaseId(1),
            revision: Revision(7),
            created_revision: Revision(1),
            registered_at: WallTime(0),
        };
        let (revision, wall, instance) = (Revision(7), WallTime(1_000), Arc::new(instance));
        Notice::Instance(Alert { before, now, revision, wall, instance, ending: None })
    }

    fn encoded(notice: &Notice) -> Value {
        let alert = encode_list(&[notice.info(&tenant(), &AlertSource::for_test())]);
        serde_json::from_slice(&body(AlertForm::Json, [&*alert].into_iter())).unwrap()
    }

    #[test]
    fn alert_json_describes_the_change() {
        let expected = json!({"alerts": [{
            "id": "3-r7-error", "kind": "error", "tenant": "shop", "at": "1970-01-01T00:00:01.000Z",
            "summary": "ocr at 10.0.0.7:80 (ocr-1) is in error", "service_id": "ocr-1", "service_name": "ocr",
            "url": "http://10.0.0.7", "status": "error", "previous": "degraded", "revision": 7,
            "cluster": "eu", "cluster_id": "0a1b2c3d", "console_url": "http://n1/?tenant=shop&view=service&name=ocr",
        }]});
        assert_eq!(encoded(&notice(InstanceCondition::Degraded, InstanceCondition::Error)), expected);
        let begun = encoded(&Notice::ProtectionBegun { begun: 2, at: WallTime(0), suspects: 5 });
        assert_eq!(
            (&begun["alerts"][0]["kind"], begun["alerts"][0].get("service_id")),
            (&json!("protection_begun"), None)
        );
    }

    #[test]
    fn body_joins_alerts_into_one_list() {
        let alerts = [encode_list(&[1, 2]), encode_list(&[3])];
        let texts = || alerts.iter().map(Vec::as_slice);
        assert_eq!(body(AlertForm::Json, texts()), br#"{"alerts":[1,2,3]}"#);
        assert_eq!(body(AlertForm::Alertmanager, texts()), b"[1,2,3]");
        let test_body: Value = serde_json::from_slice(&test_body(
            AlertForm::Alertmanager,
            &tenant(),
            &AlertSource::for_test(),
            WallTime(0),
        ))
        .unwrap();
        assert_eq!(
            (&test_body[0]["labels"]["alertname"], test_body[0].get("endsAt")),
            (&json!("RollcallTest"), None)
        );
    }

    #[test]
    fn signature_matches_openssl() {
        // By `printf '1700000000.{"alerts":[]}' | openssl dgst -sha256 -hmac 'a secret of some length'`.
        let expected = "v1=6b487ae793ffcec8455b540d7bb5c064ae9305857b16b9a26657971848a98725";
        assert_eq!(sign("a secret of some length", 1_700_000_000, br#"{"alerts":[]}"#), expected);
    }
}
