//! Settings that operators make for a tenant: trust in owners, ranking weights, health checks, lease protection,
//! alert targets, quotas and the access mode. The same table holds maintenance orders for ids that are not registered.

use serde::{Deserialize, Serialize};

use crate::alerting::{AlertProgress, AlertTarget};
use crate::digest::DigestFields;
use crate::health::checks::TenantChecks;
use crate::health::order_filter::{GuardedOrder, OrderFilter};
use crate::health::orders::{Order, OrderKind};
use crate::health::protection::{Protection, ProtectionState, WINDOW_PARTS};
use crate::ids::{InstanceId, OwnerName, Revision, ServiceName, TargetName, TenantId};
use crate::quota::Quota;
use crate::rank::{RankWeights, Trust};
use crate::scopes::AccessMode;
use crate::state::{Row, RowFormat, State};

/// How many ids of one tenant can be under maintenance, registered or not, and how many owners can have a trust
/// score. These settings never expire, so they need a limit.
pub const SETTINGS_MAX: usize = 10_000;

/// Identifies a setting within its tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SettingKey {
    Order(InstanceId),
    Trust(OwnerName),
    Ranking,
    Checks,
    Quota,
    Protection,
    ProtectionState,
    Target(TargetName),
    Access,
}

/// The position of a variant is the stored format. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingContent {
    /// Maintenance of an id that is not registered. While the id is registered, its instance holds the order.
    Order {
        id: InstanceId,
        order: Order,
    },
    Trust {
        owner: OwnerName,
        trust: Trust,
    },
    Ranking(RankWeights),
    Quota(Quota),
    Checks(TenantChecks),
    Protection(Protection),
    /// The progress of lease protection. The state machine writes this row; operators do not.
    ProtectionState(ProtectionState),
    /// An alert target, and how far alerts to it have got.
    Target {
        name: TargetName,
        target: AlertTarget,
        told: AlertProgress,
    },
    /// Like [`Self::Order`], which has no author.
    OperatorOrder {
        id: InstanceId,
        order: Order,
        of: Departed,
    },
    /// A tenant that was created has this row.
    Access(AccessMode),
}

/// What an operator's order remembers of an instance that has left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departed {
    /// The order waits for this service, so that it cannot pass to another team's. None if it is not known.
    pub service: Option<Box<str>>,
    /// Whether all clients of the tenant could see the instance.
    pub was_open: bool,
}

impl SettingContent {
    /// `of` is None for an order without an author.
    pub(crate) fn order(id: InstanceId, order: Order, of: Option<Departed>) -> Self {
        match of {
            Some(of) => Self::OperatorOrder { id, order, of },
            None => Self::Order { id, order },
        }
    }

    pub fn key(&self) -> SettingKey {
        match self {
            Self::Order { id, .. } | Self::OperatorOrder { id, .. } => SettingKey::Order(id.clone()),
            Self::Trust { owner, .. } => SettingKey::Trust(owner.clone()),
            Self::Ranking(_) => SettingKey::Ranking,
            Self::Access(_) => SettingKey::Access,
            Self::Quota(_) => SettingKey::Quota,
            Self::Checks(_) => SettingKey::Checks,
            Self::Protection(_) => SettingKey::Protection,
            Self::ProtectionState(_) => SettingKey::ProtectionState,
            Self::Target { name, .. } => SettingKey::Target(name.clone()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSetting {
    pub tenant: TenantId,
    pub content: SettingContent,
}

impl Row for TenantSetting {
    // Stored data keeps the first name of this table. Rows hold names of 256 bytes, and a reason of the same length.
    const FORMAT: RowFormat = RowFormat { table: "rulings", kind: 40, bytes_max: 4 << 10 };

    type Key = (TenantId, SettingKey);

    fn key(&self) -> Self::Key {
        (self.tenant.clone(), self.content.key())
    }

    /// Names contain no zero byte, so the separator is unambiguous.
    fn key_bytes((tenant, key): &Self::Key) -> Vec<u8> {
        let (sort, name) = match key {
            SettingKey::Order(id) => (b'o', id.as_str()),
            SettingKey::Trust(owner) => (b't', owner.as_str()),
            SettingKey::Ranking => (b'r', ""),
            SettingKey::Access => (b'm', ""),
            SettingKey::Quota => (b'q', ""),
            SettingKey::Checks => (b'c', ""),
            SettingKey::Protection => (b'p', ""),
            SettingKey::ProtectionState => (b'v', ""),
            SettingKey::Target(name) => (b'a', name.as_str()),
        };
        [tenant.as_str().as_bytes(), &[0, sort], name.as_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { tenant, content } = self;
        fields.texts(["ruling", tenant.as_str()]);
        match content {
            SettingContent::Access(mode) => {
                fields.number(10);
                fields.text(mode.as_str());
            }
            SettingContent::OperatorOrder { id, order, of: Departed { service, was_open } } => {
                fields.numbers([9, u64::from(*was_open)]);
                fields.text(id.as_str());
                fields.order(Some(order));
                fields.optional_text(service.as_deref());
            }
            SettingContent::Order { id, order } => {
                fields.number(1);
                fields.text(id.as_str());
                fields.order(Some(order));
            }
            SettingContent::Trust { owner, trust } => {
                fields.number(2);
                fields.text(owner.as_str());
                fields.number(trust.hundredths().into());
            }
            SettingContent::Ranking(weights) => {
                fields.number(3);
                fields.numbers(<[u16; 4]>::from(*weights).map(u64::from));
            }
            SettingContent::Quota(Quota { registrations, bytes, watchers, requests_per_second }) => {
                fields.number(4);
                let limits = [registrations, bytes, watchers, requests_per_second];
                limits.into_iter().for_each(|limit| fields.optional(*limit));
            }
            SettingContent::Checks(TenantChecks { scope, interval_ms }) => {
                fields.number(5);
                fields.text(scope.as_str());
                fields.number(interval_ms.unwrap_or(0).into());
            }
            SettingContent::Protection(protection) => {
                fields.number(6);
                fields.numbers(<[u32; 4]>::from(*protection).map(u64::from));
            }
            SettingContent::Target { name, target, told } => {
                let AlertTarget { url, form, secret, interval_ms } = target;
                let AlertProgress { revision, begun, in_force } = told;
                fields.number(7);
                fields.texts([name.as_str(), url, form.as_str(), secret.expose()]);
                fields.numbers([u64::from(*interval_ms), revision.0, *begun, u64::from(*in_force)]);
            }
            SettingContent::ProtectionState(current) => {
                let ProtectionState { begun, since, next_review, next_release, freed, quiet_until, lapses } = current;
                fields.numbers([8, *begun]);
                fields.optional(since.map(|since| since.0));
                fields.numbers([next_review.0, next_release.0, quiet_until.0, u64::from(*freed)]);
                fields.number(lapses.len() as u64);
                fields.numbers(lapses.iter().flat_map(|(part, count)| [*part, u64::from(*count)]));
            }
        }
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        match &self.content {
            SettingContent::Order { order, .. } | SettingContent::OperatorOrder { order, .. }
                if order.since > state.wall() =>
            {
                Some("its time is in the future")
            }
            SettingContent::ProtectionState(current) if current.since > Some(state.wall()) => {
                Some("its time is in the future")
            }
            SettingContent::ProtectionState(current) if current.lapses.len() > WINDOW_PARTS as usize => {
                Some("it has too many window parts")
            }
            SettingContent::Target { told, .. } if told.revision > state.revision() => {
                Some("its progress is ahead of the registry")
            }
            SettingContent::Order { .. }
            | SettingContent::OperatorOrder { .. }
            | SettingContent::Target { .. }
            | SettingContent::Trust { .. }
            | SettingContent::Ranking(_)
            | SettingContent::Protection(_)
            | SettingContent::ProtectionState(_)
            | SettingContent::Quota(_)
            | SettingContent::Access(_)
            | SettingContent::Checks(_) => None,
        }
    }
}

/// A change that an operator or a node makes. The position of a variant is the wire format. New variants go to the
/// end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingChange {
    /// Starts maintenance or a drain of an instance, or replaces the reason.
    GiveOrder {
        id: InstanceId,
        kind: OrderKind,
        reason: Option<Box<str>>,
    },
    LiftOrder {
        id: InstanceId,
        kind: OrderKind,
    },
    /// None removes the trust score.
    Trust {
        owner: OwnerName,
        trust: Option<Trust>,
    },
    /// None restores the default.
    Ranking(Option<RankWeights>),
    /// None removes all limits.
    Quota(Option<Quota>),
    /// None restores the default.
    Checks(Option<TenantChecks>),
    /// None switches protection off.
    Protection(Option<Protection>),
    /// Ends active protection, and releases all suspects.
    EndProtection,
    /// None removes the target. A new target gets alerts only for later changes.
    Target {
        name: TargetName,
        target: Option<AlertTarget>,
    },
    /// The leader has sent the target all alerts up to this point. Progress never goes back.
    AlertProgress {
        name: TargetName,
        told: AlertProgress,
    },
    /// [`Self::LiftOrder`] with the operator's reason, which the history keeps.
    LiftOrderBecause {
        id: InstanceId,
        kind: OrderKind,
        reason: Box<str>,
    },
    /// [`Self::GiveOrder`] for maintenance that no client can end.
    OperatorMaintenance {
        id: InstanceId,
        reason: Option<Box<str>>,
    },
    Access(AccessMode),
    /// Starts the maintenance of a host or a service, or replaces its reason.
    GiveFilterOrder {
        filter: Box<OrderFilter>,
        reason: Option<Box<str>>,
        /// How many such orders the tenant must have. It is the guard of a cluster that has no [`Self::GuardedOrder`] yet.
        orders_seen: Option<u32>,
    },
    LiftFilterOrder(Box<OrderFilter>),
    /// Extends the present maintenance of a machine to all instances at its address.
    CoverMachine(Box<str>),
    /// The service no longer counts as down by the failure at this revision. Only old log entries have it.
    Dismiss {
        service: ServiceName,
        failure: Revision,
    },
    /// The service no longer counts as down, and the present problems of its instances cause no more alerts.
    DismissService(ServiceName),
    /// Is refused with [`crate::Refusal::ConditionFailed`] if its guard does not hold.
    GuardedOrder(Box<GuardedOrder>),
}

impl SettingChange {
    /// Why an operator lifts an order. The instance itself has the reason of an order that applies.
    pub(crate) fn lift_reason(&self) -> Option<&str> {
        if let Self::LiftOrderBecause { reason, .. } = self { Some(reason) } else { None }
    }

    /// The same change as an operator gives it: no client can end the maintenance that it orders.
    #[must_use]
    pub fn by_operator(self) -> Self {
        match self {
            Self::GiveOrder { id, kind: OrderKind::Maintenance, reason } => Self::OperatorMaintenance { id, reason },
            change => change,
        }
    }

    /// Estimates the size of the change in a log entry.
    pub fn bytes(&self) -> usize {
        match self {
            Self::GiveOrder { id, reason, .. } | Self::OperatorMaintenance { id, reason } => {
                id.as_str().len() + reason.as_ref().map_or(0, |reason| reason.len())
            }
            Self::LiftOrder { id, .. } => id.as_str().len(),
            Self::LiftOrderBecause { id, reason, .. } => id.as_str().len() + reason.len(),
            Self::Trust { owner, .. } => owner.as_str().len(),
            Self::Ranking(_) => size_of::<RankWeights>(),
            Self::Quota(_) => size_of::<Quota>(),
            Self::Checks(_) => size_of::<TenantChecks>(),
            Self::Protection(_) => size_of::<Protection>(),
            // Up to four names.
            Self::GiveFilterOrder { .. }
            | Self::LiftFilterOrder(_)
            | Self::CoverMachine(_)
            | Self::Dismiss { .. }
            | Self::DismissService(_) => 1_024,
            Self::GuardedOrder(order) => order.bytes(),
            Self::EndProtection | Self::Access(_) => 0,
            Self::Target { name, target } => {
                let text = |target: &AlertTarget| target.url.len() + target.secret.expose().len();
                name.as_str().len() + target.as_ref().map_or(0, text) + size_of::<AlertTarget>()
            }
            Self::AlertProgress { name, .. } => name.as_str().len() + size_of::<AlertProgress>(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingOutcome {
    /// False if the setting already had this value.
    pub changed: bool,
    /// The revision of the changed instance. For changes that affect no registered instance, the registry's revision.
    pub revision: Revision,
}
