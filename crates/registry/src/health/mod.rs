//! The status that clients see. It depends on the instance's own report, on health checks and on orders.
//! Each has its own field, so none overwrites another.

pub(crate) mod apply;
pub mod checks;
mod endpoint;
pub(crate) mod order_filter;
pub(crate) mod protection;
pub(crate) mod trouble;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::health::checks::{Check, CheckState, Lifetime};
use crate::health::order_filter::FilterOrder;
use crate::ids::WallTime;
use crate::registration::{Status, text_enum};

/// Longest reason of an order: a sentence or two. A list of ten thousand orders then takes a few megabytes.
pub const REASON_BYTES_MAX: usize = 256;

text_enum! {
    /// The result of a health check, or the obstacle that prevents it.
    Verdict {
        Healthy = "healthy",
        Degraded = "degraded",
        /// A plain check failed. The first release also wrote this if a check could not run.
        Error = "error",
        /// The nodes may not connect to any address of the instance.
        NoAddress = "no_address",
        /// The nodes' network has no route to the instance.
        NoRoute = "no_route",
        /// The nodes do not trust the authority of the instance's certificate.
        NoAuthority = "no_authority",
        /// The instance requires a client certificate, and the nodes have none.
        NoCertificate = "no_certificate",
    }
}

impl Verdict {
    /// Whether checks cannot run. This says nothing about the instance, so clients see its reported status.
    pub fn is_obstacle(self) -> bool {
        match self {
            Self::Healthy | Self::Degraded | Self::Error => false,
            Self::NoAddress | Self::NoRoute | Self::NoAuthority | Self::NoCertificate => true,
        }
    }
}
text_enum! {
    /// Which instances of a tenant the nodes check.
    CheckScope { Nobody = "none", Asked = "asked", All = "all" }
}
text_enum! {
    /// What an operator can order for an instance.
    OrderKind { Maintenance = "maintenance", Drain = "drain" }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub reason: Option<Box<str>>,
    /// When the order was first given. A new reason does not change it.
    pub since: WallTime,
}

/// The orders for one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orders {
    /// The instance gets no traffic until an operator lifts the order, even if it registers again.
    pub maintenance: Option<Order>,
    /// The instance gets no new traffic. The order ends when the instance is removed.
    pub drain: Option<Order>,
    /// Whether `maintenance` is known to be an operator's. Otherwise it has no author, and a client can end it too.
    pub by_operator: bool,
    /// Maintenance that a client ordered. It ends when the instance is removed.
    pub client: Option<Order>,
    /// A copy of the maintenance of the instance's machine.
    pub machine: Option<Order>,
    /// A copy of the maintenance of its host or service. The instance stores it apart, because this form is frozen.
    #[serde(skip)]
    pub filter: Option<Arc<FilterOrder>>,
}

impl Orders {
    const EMPTY: Self =
        Self { maintenance: None, drain: None, by_operator: false, client: None, machine: None, filter: None };
    pub const NONE: &'static Self = &Self::EMPTY;

    pub fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    pub fn all(&self) -> impl Iterator<Item = &Order> {
        [&self.maintenance, &self.client, &self.drain, &self.machine].into_iter().flatten().chain(self.by_filter())
    }

    fn by_filter(&self) -> Option<&Order> {
        self.filter.as_ref().map(|given| &given.order)
    }

    /// The order to show where there is room for one, apart from that of the machine.
    pub fn of_instance(&self) -> Option<&Order> {
        self.maintenance.as_ref().or(self.by_filter()).or(self.client.as_ref()).or(self.drain.as_ref())
    }

    /// The maintenance to show where there is room for one, whoever ordered it.
    pub fn any_maintenance(&self) -> Option<&Order> {
        self.maintenance.as_ref().or(self.by_filter()).or(self.client.as_ref()).or(self.machine.as_ref())
    }

    pub fn get(&self, kind: OrderKind) -> Option<&Order> {
        match kind {
            OrderKind::Maintenance => self.maintenance.as_ref(),
            OrderKind::Drain => self.drain.as_ref(),
        }
    }

    /// The orders for an id that is not registered.
    pub fn for_unregistered(maintenance: Order) -> Self {
        Self { maintenance: Some(maintenance), ..Self::EMPTY }
    }

    pub(crate) fn with(mut self, kind: OrderKind, order: Option<Order>) -> Self {
        match kind {
            OrderKind::Maintenance => self.maintenance = order,
            OrderKind::Drain => self.drain = order,
        }
        self
    }
}

/// The orders and named checks of one instance. The order of the fields is the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    pub orders: Orders,
    /// A protocol's own word for the client's order.
    pub order_label: Option<Box<str>>,
    /// In the order in which they were added.
    pub checks: Vec<Check>,
    pub machine: Option<Box<str>>,
    /// Copies of the machine's checks.
    pub machine_checks: Vec<Check>,
    pub lifetime: Lifetime,
}

impl Health {
    pub(crate) const NONE: &'static Self = &Self {
        orders: Orders::EMPTY,
        order_label: None,
        checks: Vec::new(),
        machine: None,
        machine_checks: Vec::new(),
        lifetime: Lifetime::Lease,
    };

    /// The instance's own checks, then those of its machine.
    pub fn all_checks(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().chain(&self.machine_checks)
    }

    /// Whether it has only what all releases can store: maintenance without an author, and a drain.
    pub(crate) fn fits_first_format(&self) -> bool {
        let Self { orders, order_label, checks, machine, machine_checks, lifetime } = self;
        matches!(
            orders,
            Orders { maintenance: _, drain: _, by_operator: false, client: None, machine: None, filter: None }
        ) && matches!((order_label, machine, lifetime), (None, None, Lifetime::Lease))
            && checks.is_empty()
            && machine_checks.is_empty()
    }

    pub(crate) fn set_machine(&mut self, machine: Option<Box<str>>) {
        if self.machine != machine {
            (self.machine, self.machine_checks) = (machine, Vec::new());
        }
    }

    pub(crate) fn settle_lifetime(&mut self) {
        if self.lifetime == Lifetime::LeaseOrChecks && !self.checks.is_empty() {
            self.lifetime = Lifetime::Checks;
        }
    }

    /// Whether a client must renew a lease with this TTL.
    pub(crate) fn needs_heartbeats(&self, lease_ms: u32) -> bool {
        let mut ttls = self.checks.iter().filter_map(|check| check.definition.ttl_ms());
        self.lifetime != Lifetime::Checks || ttls.any(|ttl_ms| ttl_ms <= lease_ms)
    }

    pub(crate) fn bytes(&self) -> usize {
        let texts = self.orders.all().map(|order| &order.reason).chain([&self.order_label, &self.machine]);
        let filter = self.orders.filter.iter().flat_map(|given| given.filter.texts()).flatten().map(str::len);
        texts.flatten().map(|text| text.len()).chain(filter).chain(self.all_checks().map(Check::bytes)).sum()
    }

    /// Results do not count towards a quota, because none may be refused.
    pub(crate) fn quota_bytes(&self) -> u64 {
        self.checks.iter().map(|check| check.definition.bytes() as u64).sum()
    }
}

/// An operator's setting for the checks of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantChecks {
    pub scope: CheckScope,
    /// The interval for instances that do not set their own.
    pub interval_ms: Option<u32>,
}

/// The latest result of the checks, and since when they have had it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    pub verdict: Verdict,
    pub since: WallTime,
}

/// The worst result of all checks. `observed` is that of the check in the registration.
pub(crate) fn worst<'a>(observed: Option<Observed>, named: impl Iterator<Item = &'a Check>) -> Option<Observed> {
    let named = named.map(|check| {
        let verdict = match check.state {
            CheckState::Passing => Verdict::Healthy,
            CheckState::Warning => Verdict::Degraded,
            CheckState::Unchecked | CheckState::Critical | CheckState::Expired => Verdict::Error,
        };
        Observed { verdict, since: check.since }
    });
    let all = named.chain(observed.filter(|observed| !observed.verdict.is_obstacle()));
    all.max_by_key(|observed| (observed.verdict, observed.since))
}

/// The status that clients see. The first rule that applies decides:
///
/// 1. The lease has expired: `offline`.
/// 2. The instance or its machine has an order: `maintenance`.
/// 3. The instance reports `offline`, `maintenance` or `error`: its own report, because it knows best what is wrong.
/// 4. A check found an error, missed its TTL, or is a named one without a result yet: `error`.
/// 5. Checks found the instance degraded, or it reports so: `degraded`.
/// 6. Otherwise: `active`.
pub(crate) fn status(lapsed: bool, orders: &Orders, reported: Status, observed: Option<Verdict>) -> Status {
    if lapsed {
        return Status::Offline;
    }
    if !orders.is_empty() {
        return Status::Maintenance;
    }
    match (reported, observed) {
        (Status::Offline | Status::Maintenance | Status::Error, _) => reported,
        (Status::Active | Status::Degraded, Some(Verdict::Error)) => Status::Error,
        (Status::Active, Some(Verdict::Degraded)) => Status::Degraded,
        (Status::Active | Status::Degraded, _) => reported,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_order_overrides_checks_and_reports() {
        let order = Some(Order { reason: None, since: WallTime(1) });
        for kind in OrderKind::ALL {
            let orders = Orders::default().with(*kind, order.clone());
            for reported in Status::ALL {
                for observed in [None, Some(Verdict::Healthy), Some(Verdict::Degraded), Some(Verdict::Error)] {
                    assert_eq!(status(false, &orders, *reported, observed), Status::Maintenance);
                    assert_eq!(status(true, &orders, *reported, observed), Status::Offline);
                }
            }
        }
    }

    #[test]
    fn worse_of_report_and_check_is_shown() {
        use Status::{Active, Degraded, Error, Maintenance, Offline};
        // The reported status, then the shown one without a check, and after a check that found healthy, degraded or
        // error.
        let table = [
            (Active, [Active, Active, Degraded, Error]),
            (Degraded, [Degraded, Degraded, Degraded, Error]),
            (Maintenance, [Maintenance; 4]),
            (Error, [Error; 4]),
            (Offline, [Offline; 4]),
        ];
        let verdicts = [None, Some(Verdict::Healthy), Some(Verdict::Degraded), Some(Verdict::Error)];
        for (reported, shown) in table {
            let worked_out = verdicts.map(|verdict| status(false, Orders::NONE, reported, verdict));
            assert_eq!(worked_out, shown, "reported {reported}");
            for obstacle in Verdict::ALL.iter().filter(|verdict| verdict.is_obstacle()) {
                assert_eq!(status(false, Orders::NONE, reported, Some(*obstacle)), reported, "{obstacle}");
            }
        }
    }
}
