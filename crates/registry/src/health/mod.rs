//! The health of an instance: what keeps it registered, and whether it gets traffic. `docs/concepts/health.md` has the
//! model.
//!
//! An instance has one list of [`checks`], one list of `orders` and one `lifetime`. Together with its own report they
//! give its status. `phase` tells a start and a stop from a failure, `trouble` names the failure, and `protection`
//! prevents a mass expiry. `changes` has the commands, and `apply` what they do. The JSON of checks ends in `spec`, and
//! the forms of earlier releases end in `stored`.

pub(crate) mod apply;
pub(crate) mod changes;
pub mod checks;
pub(crate) mod lifetime;
pub(crate) mod order_filter;
pub(crate) mod orders;
pub(crate) mod phase;
pub(crate) mod protection;
pub(crate) mod spec;
pub(crate) mod stored;
pub(crate) mod trouble;

pub use orders::REASON_BYTES_MAX;

use crate::instance::Instance;
use crate::registration::Status;
use checks::{Check, CheckState, Checks, Verdict};
use lifetime::LifetimeChoice;
use orders::Orders;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    pub checks: Checks,
    pub orders: Orders,
    pub lifetime: LifetimeChoice,
    /// A protocol's own word for the client's order.
    pub order_label: Option<Box<str>>,
    /// The machine whose checks and maintenance count for the instance.
    pub machine: Option<Box<str>>,
}

impl Health {
    pub(crate) const NONE: &'static Self = &Self {
        checks: Checks::EMPTY,
        orders: Orders::EMPTY,
        lifetime: LifetimeChoice::Lease,
        order_label: None,
        machine: None,
    };

    pub(crate) fn set_machine(&mut self, machine: Option<Box<str>>) {
        if self.machine != machine {
            self.machine = machine;
            self.checks.set_of_machine(Vec::new());
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let texts: usize = self.order_label.iter().chain(&self.machine).map(|text| text.len()).sum();
        texts + self.orders.bytes() + self.checks.iter().map(Check::bytes).sum::<usize>()
    }

    /// Results do not count towards a quota, because none may be refused.
    pub(crate) fn quota_bytes(&self) -> u64 {
        self.checks.named().iter().map(|check| check.definition.bytes() as u64).sum()
    }
}

impl Instance {
    /// The status that clients see, in every protocol.
    pub fn status(&self) -> Status {
        self.status_by(self.rare.checks().iter())
    }

    /// The status without the checks that have had no result yet. Those keep traffic away, but are no cause for alerts.
    pub fn known_status(&self) -> Status {
        self.status_by(self.rare.checks().iter().filter(|check| check.state != CheckState::Unchecked))
    }

    fn status_by<'a>(&self, checks: impl Iterator<Item = &'a Check>) -> Status {
        if self.is_lapsed() {
            return Status::Offline;
        }
        if !self.rare.orders().is_empty() {
            return Status::Maintenance;
        }
        match (self.reported_status, checks.filter_map(|check| check.state.effect()).max()) {
            // The instance knows best what is wrong with it.
            (reported @ (Status::Offline | Status::Maintenance | Status::Error), _) => reported,
            (Status::Active | Status::Degraded, Some(Verdict::Error)) => Status::Error,
            (Status::Active | Status::Degraded, Some(Verdict::Degraded)) => Status::Degraded,
            (reported @ (Status::Active | Status::Degraded), _) => reported,
        }
    }
}
