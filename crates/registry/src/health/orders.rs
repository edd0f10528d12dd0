//! The orders that take an instance out of service, and which of them applies.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::order_filter::OrderFilter;
use crate::ids::WallTime;
use crate::registration::text_enum;

/// Longest reason of an order: a sentence or two. A list of ten thousand orders then takes a few megabytes.
pub const REASON_BYTES_MAX: usize = 256;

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

/// A client can end each order but an operator's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderAuthor {
    Operator,
    Client,
    /// Only old log entries leave such an order.
    Unknown,
}

/// What an order covers. Each instance of a filter or a machine has a copy of the order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderScope {
    Instance,
    Filter(Arc<OrderFilter>),
    Machine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderEnd {
    Lifted,
    /// It can also be lifted before.
    InstanceLeaves,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderTerms {
    pub author: OrderAuthor,
    pub scope: OrderScope,
    pub end: OrderEnd,
}

impl OrderTerms {
    pub const MAINTENANCE: Self = Self::new(OrderAuthor::Operator, OrderScope::Instance, OrderEnd::Lifted);
    pub const DRAIN: Self = Self::new(OrderAuthor::Operator, OrderScope::Instance, OrderEnd::InstanceLeaves);
    pub const OF_CLIENT: Self = Self::new(OrderAuthor::Client, OrderScope::Instance, OrderEnd::InstanceLeaves);
    pub const OF_MACHINE: Self = Self::new(OrderAuthor::Client, OrderScope::Machine, OrderEnd::Lifted);

    const fn new(author: OrderAuthor, scope: OrderScope, end: OrderEnd) -> Self {
        Self { author, scope, end }
    }

    pub(crate) fn of_filter(filter: OrderFilter) -> Self {
        Self::new(OrderAuthor::Operator, OrderScope::Filter(Arc::new(filter)), OrderEnd::Lifted)
    }

    /// The maintenance of an id, which outlasts its instance.
    pub(crate) fn of_id(is_by_operator: bool) -> Self {
        let author = if is_by_operator { OrderAuthor::Operator } else { OrderAuthor::Unknown };
        Self::new(author, OrderScope::Instance, OrderEnd::Lifted)
    }

    pub fn kind(&self) -> OrderKind {
        if *self == Self::DRAIN { OrderKind::Drain } else { OrderKind::Maintenance }
    }

    pub fn filter(&self) -> Option<&OrderFilter> {
        if let OrderScope::Filter(filter) = &self.scope { Some(filter) } else { None }
    }

    /// The order with the lowest rank applies: maintenance before a drain, an operator's before a client's, and the
    /// narrower scope first. An instance has at most one order of each rank.
    fn rank(&self) -> impl Ord + use<> {
        (self.kind(), self.author == OrderAuthor::Client, self.scope != OrderScope::Instance)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenOrder {
    pub terms: OrderTerms,
    pub order: Order,
}

/// The orders for one instance, sorted by their rank.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Orders(Vec<GivenOrder>);

impl Orders {
    pub(super) const EMPTY: Self = Self(Vec::new());

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn all(&self) -> impl Iterator<Item = &GivenOrder> {
        self.0.iter()
    }

    /// The order that applies, of those that an answer has room for.
    pub fn applying(&self, fits: impl Fn(&OrderTerms) -> bool) -> Option<&GivenOrder> {
        self.all().find(|given| fits(&given.terms))
    }

    /// The order that a new one with these terms would replace.
    pub fn get(&self, terms: &OrderTerms) -> Option<&Order> {
        self.applying(|own| own.rank() == terms.rank()).map(|given| &given.order)
    }

    /// Gives, replaces or lifts the order of this rank.
    pub fn set(&mut self, terms: OrderTerms, order: Option<Order>) {
        self.lift(|own| own.rank() == terms.rank());
        if let Some(order) = order {
            let position = self.0.partition_point(|given| given.terms.rank() < terms.rank());
            self.0.reserve_exact(1);
            self.0.insert(position, GivenOrder { terms, order });
        }
    }

    #[must_use]
    pub fn with(mut self, terms: OrderTerms, order: Option<Order>) -> Self {
        self.set(terms, order);
        self
    }

    pub(crate) fn lift(&mut self, ends: impl Fn(&OrderTerms) -> bool) {
        self.0.retain(|given| !ends(&given.terms));
    }

    /// Whether an operator has put the id into maintenance.
    pub fn has_operator_maintenance(&self) -> bool {
        self.applying(|terms| *terms == OrderTerms::MAINTENANCE).is_some()
    }

    pub(super) fn bytes(&self) -> usize {
        let filters = self.all().filter_map(|given| given.terms.filter()).flat_map(OrderFilter::texts);
        filters.chain(self.all().map(|given| given.order.reason.as_deref())).flatten().map(str::len).sum()
    }
}
