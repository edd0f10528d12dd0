//! One registered endpoint, as the state stores it.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::health::checks::{Check, CheckState, Lifetime, Subject};
use crate::health::order_filter::FilterOrder;
use crate::health::{self, Health, Observed, Order, Orders, Verdict};
use crate::ids::{InstanceId, LeaseId, PrincipalId, Revision, TenantId, WallTime};
use crate::metadata::{Metadata, MetadataValue, Pair, Pairs};
use crate::redaction::redact_metadata;
use crate::registration::{PackedRegistration, RegistrationView, Status};

/// How many earlier leases of an id are remembered, so that a heartbeat with one of them is refused as superseded.
/// With an even older lease, a heartbeat by id still gets this answer. A heartbeat by lease alone gets `not found`.
pub(crate) const SUPERSEDED_MAX: usize = 16;

/// The metadata key under which an instance reports how busy it is.
pub(crate) const LOAD: &str = "load";

/// The load of an instance that reports none, in thousandths. Free instances come before it, and busy ones after it.
const LOAD_UNKNOWN: u32 = 500;

/// What an instance takes beside its texts, by the count of all versions. Nodes must agree on it, because it decides how
/// many instances of other clusters fit.
pub(crate) const BYTES_BESIDE_TEXTS: usize = 64;

/// Fields that few instances have. Without them, an instance has one empty pointer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RareFields(Option<Box<Fields>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Fields {
    reported_metadata: Option<Metadata>,
    /// What readers get instead of `reported_metadata`, if that has a secret. It follows from it, and is not stored.
    redacted_metadata: Option<Metadata>,
    superseded: Vec<LeaseId>,
    registered_by: Option<PrincipalId>,
    /// None instead of the default.
    health: Option<Arc<Health>>,
    observed: Option<Observed>,
}

fn shared(health: Health) -> Option<Arc<Health>> {
    (health != *Health::NONE).then(|| Arc::new(health))
}

/// The stored form. Add variants only at the end: their position is the format.
#[derive(Deserialize)]
enum Stored {
    Nothing,
    Usual(Option<Metadata>, Vec<LeaseId>, Option<PrincipalId>),
    Whole(Option<Metadata>, Vec<LeaseId>, Option<PrincipalId>, [Option<Order>; 2], Option<Observed>),
    WithChecks(Option<Metadata>, Vec<LeaseId>, Option<PrincipalId>, Box<Health>, Option<Observed>),
    WithFilterOrder(
        Option<Metadata>,
        Vec<LeaseId>,
        Option<PrincipalId>,
        Box<(Health, FilterOrder)>,
        Option<Observed>,
    ),
}

/// [`Stored`] by reference, for writing.
#[derive(Serialize)]
enum StoredRef<'a> {
    Nothing,
    Usual(&'a Option<Metadata>, &'a [LeaseId], &'a Option<PrincipalId>),
    Whole(&'a Option<Metadata>, &'a [LeaseId], &'a Option<PrincipalId>, [&'a Option<Order>; 2], Option<Observed>),
    WithChecks(&'a Option<Metadata>, &'a [LeaseId], &'a Option<PrincipalId>, &'a Health, Option<Observed>),
    WithFilterOrder(
        &'a Option<Metadata>,
        &'a [LeaseId],
        &'a Option<PrincipalId>,
        (&'a Health, &'a FilterOrder),
        Option<Observed>,
    ),
}

impl Serialize for RareFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match self.0.as_deref() {
            None => StoredRef::Nothing,
            Some(Fields { reported_metadata, superseded, registered_by, observed, .. }) => {
                let (health, orders) = (self.health(), self.orders());
                if let Some(order) = orders.filter.as_deref() {
                    StoredRef::WithFilterOrder(
                        reported_metadata,
                        superseded,
                        registered_by,
                        (health, order),
                        *observed,
                    )
                } else if !health.fits_first_format() {
                    StoredRef::WithChecks(reported_metadata, superseded, registered_by, health, *observed)
                } else if orders.is_empty() && observed.is_none() {
                    StoredRef::Usual(reported_metadata, superseded, registered_by)
                } else {
                    let orders = [&orders.maintenance, &orders.drain];
                    StoredRef::Whole(reported_metadata, superseded, registered_by, orders, *observed)
                }
            }
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RareFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::from_fields(match Stored::deserialize(deserializer)? {
            Stored::Nothing => return Ok(Self::default()),
            Stored::Usual(reported_metadata, superseded, registered_by) => {
                Fields { reported_metadata, superseded, registered_by, ..Fields::default() }
            }
            Stored::Whole(reported_metadata, superseded, registered_by, [maintenance, drain], observed) => {
                let orders = Orders { maintenance, drain, ..Orders::default() };
                let health = shared(Health { orders, ..Health::default() });
                Fields { reported_metadata, superseded, registered_by, health, observed, ..Fields::default() }
            }
            Stored::WithChecks(reported_metadata, superseded, registered_by, health, observed) => Fields {
                reported_metadata,
                superseded,
                registered_by,
                health: shared(*health),
                observed,
                ..Fields::default()
            },
            Stored::WithFilterOrder(reported_metadata, superseded, registered_by, both, observed) => {
                let (mut health, order) = *both;
                health.orders.filter = Some(Arc::new(order));
                Fields {
                    reported_metadata,
                    superseded,
                    registered_by,
                    health: shared(health),
                    observed,
                    ..Fields::default()
                }
            }
        }))
    }
}

impl RareFields {
    pub fn new(
        reported_metadata: Option<Metadata>,
        superseded: Vec<LeaseId>,
        registered_by: Option<PrincipalId>,
    ) -> Self {
        Self::from_fields(Fields { reported_metadata, superseded, registered_by, ..Fields::default() })
    }

    fn from_fields(mut fields: Fields) -> Self {
        fields.redacted_metadata = fields.reported_metadata.as_ref().map(Metadata::pairs).and_then(redact_metadata);
        Self((fields != Fields::default()).then(|| Box::new(fields)))
    }

    fn fields(&self) -> Fields {
        self.0.as_deref().cloned().unwrap_or_default()
    }

    /// Metadata from heartbeats since the registration. It is separate from the signed registration, so that the
    /// signature stays valid.
    pub fn reported_metadata(&self) -> Option<&Metadata> {
        self.0.as_ref()?.reported_metadata.as_ref()
    }

    /// [`Self::reported_metadata`] without secrets.
    fn shown_metadata(&self) -> Pairs<'_> {
        let redacted = self.0.as_ref().and_then(|fields| fields.redacted_metadata.as_ref());
        redacted.or(self.reported_metadata()).map(Metadata::pairs).unwrap_or_default()
    }

    /// Earlier leases of the id, newest last.
    pub fn superseded(&self) -> &[LeaseId] {
        self.0.as_ref().map_or(&[], |fields| &fields.superseded)
    }

    /// The principal that registered the instance, if the request had one. Only operators see it.
    pub fn registered_by(&self) -> Option<&PrincipalId> {
        self.0.as_ref()?.registered_by.as_ref()
    }

    pub fn health(&self) -> &Health {
        self.0.as_ref().and_then(|fields| fields.health.as_deref()).unwrap_or(Health::NONE)
    }

    pub fn orders(&self) -> &Orders {
        &self.health().orders
    }

    pub fn order_label(&self) -> Option<&str> {
        self.health().order_label.as_deref()
    }

    pub fn checks(&self) -> &[Check] {
        &self.health().checks
    }

    pub fn machine(&self) -> Option<&str> {
        self.health().machine.as_deref()
    }

    pub fn machine_checks(&self) -> &[Check] {
        &self.health().machine_checks
    }

    pub fn lifetime(&self) -> Lifetime {
        self.health().lifetime
    }

    /// The result of health checks since the last registration.
    pub fn observed(&self) -> Option<Observed> {
        self.0.as_ref()?.observed
    }

    /// The worst of [`Self::observed`] and all named checks. An obstacle is no result.
    pub fn worst_result(&self) -> Option<Observed> {
        health::worst(self.0.as_ref()?.observed, self.health().all_checks())
    }

    pub(crate) fn bytes(&self) -> usize {
        let reported = self.reported_metadata().map_or(0, Metadata::bytes);
        let registered_by = self.registered_by().map_or(0, |by| by.as_str().len());
        reported + size_of_val(self.superseded()) + registered_by + self.health().bytes()
    }

    pub(crate) fn with_reported(&self, metadata: impl Into<Option<Metadata>>) -> Self {
        Self::from_fields(Fields { reported_metadata: metadata.into(), ..self.fields() })
    }

    #[must_use]
    pub fn with_orders(&self, orders: Orders) -> Self {
        self.with_health(Health { orders, ..self.health().clone() })
    }

    #[must_use]
    pub fn with_health(&self, health: Health) -> Self {
        Self::from_fields(Fields { health: shared(health), ..self.fields() })
    }

    #[must_use]
    pub fn with_observed(&self, observed: Option<Observed>) -> Self {
        Self::from_fields(Fields { observed, ..self.fields() })
    }

    /// The fields after a new registration replaces the one with `lease`. Reported metadata and the result of
    /// that registration's own check are dropped, and so is the oldest lease beyond [`SUPERSEDED_MAX`].
    pub(crate) fn after(&self, lease: LeaseId, registered_by: Option<PrincipalId>, health: Health) -> Self {
        let superseded = self.superseded();
        let kept = &superseded[(superseded.len() + 1).saturating_sub(SUPERSEDED_MAX)..];
        let superseded = [kept, &[lease]].concat();
        Self::from_fields(Fields { superseded, registered_by, health: shared(health), ..Fields::default() })
    }
}

/// Whether an instance's lease is valid. Add variants only at the end: their position is the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The lease is valid, or its expiry was not applied yet.
    #[default]
    Present,
    /// The lease has expired. The instance is `offline` until a heartbeat comes or it is removed.
    Lapsed,
    /// The lease has expired, but protection keeps the instance as if it had not.
    Suspect,
    /// The lease is valid, but protection holds back the failure of a silent check.
    Held,
}

/// One registered endpoint. It is immutable, so readers, history and checkpoints share it. Each change creates a new
/// one. A renewal does not, because the deadline is stored elsewhere.
///
/// A registry has very many instances, so each field costs memory: texts are behind thin pointers, and rare fields
/// behind another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub tenant: TenantId,
    pub registration: PackedRegistration,
    pub rare: RareFields,
    /// The status that the instance last reported.
    pub reported_status: Status,
    pub presence: Presence,
    pub lease: LeaseId,
    /// The revision of the last visible change.
    pub revision: Revision,
    pub created_revision: Revision,
    pub registered_at: WallTime,
}

impl Instance {
    pub fn id(&self) -> &str {
        self.registration.id()
    }

    /// Whether the lease has expired, and protection does not keep the instance.
    pub fn is_lapsed(&self) -> bool {
        self.presence == Presence::Lapsed
    }

    /// Whether the lease or a check fell silent together with so many others that protection keeps the instance.
    pub fn is_suspect(&self) -> bool {
        matches!(self.presence, Presence::Suspect | Presence::Held)
    }

    /// Whether the lease has not expired. That of a suspect may be valid.
    pub fn has_lease(&self) -> bool {
        matches!(self.presence, Presence::Present | Presence::Held)
    }

    /// Whether the lease has run out, or a check that does a lease's work: one with a TTL, or one that the nodes make of
    /// an instance without heartbeats. An instance that reports its own failure is alive.
    pub fn shows_no_sign_of_life(&self) -> bool {
        let has_run_out = |check: &Check| match check.state {
            CheckState::Expired => true,
            CheckState::Critical => {
                check.definition.spec().is_some() && !self.rare.health().needs_heartbeats(self.registration.ttl_ms())
            }
            CheckState::Unchecked | CheckState::Passing | CheckState::Warning => false,
        };
        self.is_lapsed() || self.rare.checks().iter().any(has_run_out)
    }

    /// The `health_check`, if it renews the lease. In compact JSON, the text can only be a member.
    pub(crate) fn renewing_check(&self) -> Option<&str> {
        self.registration().extras.health_check.filter(|check| check.contains(r#""renews":true"#))
    }

    /// Whether checks with this verdict renew the lease. None for an obstacle, and if no check renews it.
    pub(crate) fn is_renewed_by(&self, verdict: Verdict) -> Option<bool> {
        let check = self.renewing_check().filter(|_| !verdict.is_obstacle())?;
        Some(verdict == Verdict::Healthy || verdict == Verdict::Degraded && has_own_url(check))
    }

    /// Whether the check that would renew the lease does not run. The lease then removes nothing.
    pub fn awaits_verdict(&self) -> bool {
        self.rare.observed().map_or(self.is_lapsed(), |observed| observed.verdict.is_obstacle())
            && self.renewing_check().is_some()
    }

    /// The instance's own named checks, then the copies of its machine's.
    pub(crate) fn checks_by_subject(&self) -> impl Iterator<Item = (Subject, &Check)> {
        let own = self.rare.checks().iter().map(|it| (Subject::Instance(InstanceId::from_checked(self.id())), it));
        let machine = || Subject::Machine(self.rare.machine().unwrap_or_default().into());
        own.chain(self.rare.machine_checks().iter().map(move |check| (machine(), check)))
    }

    /// About what the instance takes in memory or in a row.
    pub fn bytes(&self) -> usize {
        BYTES_BESIDE_TEXTS + self.registration.bytes() + self.rare.bytes()
    }

    pub fn key(&self) -> (TenantId, InstanceId) {
        (self.tenant.clone(), InstanceId::from_checked(self.id()))
    }

    /// The registration as readers get it, without secrets.
    pub fn registration(&self) -> RegistrationView<'_> {
        self.registration.view()
    }

    /// The status that clients see, in every protocol. It depends on the instance's report, orders and checks.
    pub fn status(&self) -> Status {
        let observed = self.rare.worst_result().map(|observed| observed.verdict);
        health::status(self.is_lapsed(), self.rare.orders(), self.reported_status, observed)
    }

    /// The status without the checks that have had no result yet. Those keep traffic away, but are no cause for alerts.
    pub fn known_status(&self) -> Status {
        let known = self.rare.health().all_checks().filter(|check| check.state != CheckState::Unchecked);
        let verdict = health::worst(self.rare.observed(), known).map(|worst| worst.verdict);
        health::status(self.is_lapsed(), self.rare.orders(), self.reported_status, verdict)
    }

    /// One metadata value as clients see it. A value from a heartbeat replaces that of the registration.
    pub fn metadata_value(&self, key: &str) -> Option<MetadataValue<'_>> {
        self.reported_value(key).or_else(|| self.registration().metadata.get(key))
    }

    /// A text of the metadata. A heartbeat cannot remove a key, so an empty text counts as none.
    pub fn metadata_text(&self, key: &str) -> Option<&str> {
        match self.metadata_value(key)? {
            MetadataValue::Text(text) if !text.is_empty() => Some(text),
            MetadataValue::Text(_) | MetadataValue::Json(_) => None,
        }
    }

    fn reported_value(&self, key: &str) -> Option<MetadataValue<'_>> {
        self.rare.shown_metadata().get(key)
    }

    /// How busy the instance is, in thousandths. It reports `load` in its metadata, from 0 to 1. More counts as 1.
    pub fn load(&self) -> u32 {
        load_in(self.metadata_value(LOAD))
    }

    /// Like [`Self::load`], for callers that already have the view of the registration.
    pub(crate) fn load_over(&self, registration: &RegistrationView<'_>) -> u32 {
        load_in(self.reported_value(LOAD).or_else(|| registration.metadata.get(LOAD)))
    }

    /// Whether the next version differs only in the load that a heartbeat has reported.
    pub(crate) fn differs_only_in_load(&self, next: &Self) -> bool {
        fn others(reported: Option<&Metadata>) -> impl Iterator<Item = Pair<'_>> {
            reported.map(Metadata::pairs).unwrap_or_default().filter(|(key, _)| *key != LOAD)
        }
        let (own, reported) = (self.rare.reported_metadata(), next.rare.reported_metadata());
        self.lease == next.lease
            && own != reported
            && others(own).eq(others(reported))
            && *self == next.with_reported_at(self.revision, own.cloned())
    }

    /// Another version of the instance, with other metadata from heartbeats.
    pub(crate) fn with_reported_at(&self, revision: Revision, reported: Option<Metadata>) -> Self {
        let (tenant, registration) = (self.tenant.clone(), self.registration.clone());
        Self { tenant, registration, revision, rare: self.rare.with_reported(reported), ..*self }
    }

    /// All metadata as clients see it, in the order of keys.
    pub fn metadata(&self) -> impl Iterator<Item = Pair<'_>> {
        let registration = self.registration();
        self.metadata_over(registration)
    }

    /// Like [`Self::metadata`], for callers that already have the view of the registration.
    pub fn metadata_over<'a>(&'a self, registration: RegistrationView<'a>) -> impl Iterator<Item = Pair<'a>> {
        registration.metadata.merge(self.rare.shown_metadata())
    }

    /// Like [`Self::metadata`], but with secrets.
    pub(crate) fn stored_metadata(&self) -> impl Iterator<Item = Pair<'_>> {
        let reported = self.rare.reported_metadata().map(Metadata::pairs).unwrap_or_default();
        self.registration.stored_view().metadata.merge(reported)
    }
}

fn load_in(value: Option<MetadataValue<'_>>) -> u32 {
    let load = value.and_then(MetadataValue::label).and_then(|text| text.parse::<f64>().ok());
    load.filter(|load| *load >= 0.0).map_or(LOAD_UNKNOWN, |load| (load.min(1.0) * 1_000.0).round() as u32)
}

#[cfg(test)]
impl Instance {
    pub(crate) fn for_test(tenant: &str, registration: &crate::registration::Registration) -> Self {
        Self {
            tenant: TenantId::parse(tenant).unwrap(),
            registration: registration.pack(),
            rare: RareFields::default(),
            reported_status: Status::Active,
            presence: Presence::Present,
            lease: LeaseId(1),
            revision: Revision(1),
            created_revision: Revision(1),
            registered_at: WallTime(0),
        }
    }
}

/// Whether a health check has a URL of its own. In compact JSON this text can only be a key, because quotes inside
/// values are escaped.
fn has_own_url(health_check: &str) -> bool {
    health_check.contains(r#""url":"#)
}
