//! One registered endpoint, as the state stores it.

use std::borrow::Cow::{self, Borrowed};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::health::Health;
use crate::health::changes::Subject;
use crate::health::checks::{Check, Checks};
use crate::health::lifetime::Presence;
use crate::health::orders::Orders;
use crate::health::stored::{FirstOrders, LaterParts, Observed, StoredFilterOrder, StoredHealth};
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
}

fn shared(health: Health) -> Option<Arc<Health>> {
    (health != *Health::NONE).then(|| Arc::new(health))
}

type StoredUsual<'a> = (Cow<'a, Option<Metadata>>, Cow<'a, [LeaseId]>, Cow<'a, Option<PrincipalId>>);

/// The stored form. Add variants only at the end: their position is the format.
#[derive(Serialize, Deserialize)]
enum Stored<'a> {
    Nothing,
    Usual(StoredUsual<'a>),
    Whole(StoredUsual<'a>, FirstOrders<'a>, Option<Observed>),
    WithChecks(StoredUsual<'a>, FirstOrders<'a>, LaterParts<'a>, Option<Observed>),
    WithFilterOrder(StoredUsual<'a>, FirstOrders<'a>, LaterParts<'a>, StoredFilterOrder<'a>, Option<Observed>),
}

impl Serialize for RareFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(fields) = self.0.as_deref() else { return Stored::Nothing.serialize(serializer) };
        let Fields { reported_metadata, superseded, registered_by, .. } = fields;
        let usual = (Borrowed(reported_metadata), Borrowed(&superseded[..]), Borrowed(registered_by));
        let stored = match StoredHealth::of(self.health()) {
            StoredHealth { first: [None, None], later: None, observed: None, .. } => Stored::Usual(usual),
            StoredHealth { first, later: None, observed, .. } => Stored::Whole(usual, first, observed),
            StoredHealth { first, later: Some(later), filter, observed } => match filter {
                None => Stored::WithChecks(usual, first, later, observed),
                Some(filter) => Stored::WithFilterOrder(usual, first, later, filter, observed),
            },
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RareFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (usual, first, later, filter, observed) = match Stored::deserialize(deserializer)? {
            Stored::Nothing => return Ok(Self::default()),
            Stored::Usual(usual) => (usual, [None, None], None, None, None),
            Stored::Whole(usual, first, observed) => (usual, first, None, None, observed),
            Stored::WithChecks(usual, first, later, observed) => (usual, first, Some(later), None, observed),
            Stored::WithFilterOrder(usual, first, later, filter, observed) => {
                (usual, first, Some(later), Some(filter), observed)
            }
        };
        Ok(Self::from_fields(Fields {
            reported_metadata: usual.0.into_owned(),
            redacted_metadata: None,
            superseded: usual.1.into_owned(),
            registered_by: usual.2.into_owned(),
            health: shared(StoredHealth { first, later, filter, observed }.into()),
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

    pub fn checks(&self) -> &Checks {
        &self.health().checks
    }

    pub fn named_checks(&self) -> &[Check] {
        self.checks().named()
    }

    pub fn machine(&self) -> Option<&str> {
        self.health().machine.as_deref()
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
    pub fn with_checks(&self, edit: impl FnOnce(&mut Checks)) -> Self {
        let mut health = self.health().clone();
        edit(&mut health.checks);
        self.with_health(health)
    }

    #[must_use]
    pub fn with_health(&self, health: Health) -> Self {
        Self::from_fields(Fields { health: shared(health), ..self.fields() })
    }

    /// The fields after a new registration replaces the one with `lease`. Reported metadata and the result of
    /// the unnamed check are dropped, and so is the oldest lease beyond [`SUPERSEDED_MAX`].
    pub(crate) fn after(&self, lease: LeaseId, registered_by: Option<PrincipalId>, mut health: Health) -> Self {
        health.checks.set_unnamed(None);
        let superseded = self.superseded();
        let kept = &superseded[(superseded.len() + 1).saturating_sub(SUPERSEDED_MAX)..];
        let superseded = [kept, &[lease]].concat();
        Self::from_fields(Fields { superseded, registered_by, health: shared(health), ..Fields::default() })
    }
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

    /// The instance's checks, each with the instance or the machine that has it.
    pub(crate) fn checks_by_subject(&self) -> impl Iterator<Item = (Subject, &Check)> {
        self.rare.checks().iter().map(|check| (self.subject_of(check), check))
    }

    pub fn subject_of(&self, check: &Check) -> Subject {
        match self.rare.machine().filter(|_| check.is_copy) {
            Some(machine) => Subject::Machine(machine.into()),
            None => Subject::Instance(InstanceId::from_checked(self.id())),
        }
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
