//! The stored forms of health. They are frozen, and each release has added its parts to those of the ones before.

use std::borrow::Cow::{self, Borrowed};

use serde::{Deserialize, Serialize};

use super::Health;
use super::changes::{Basis, Unanswered};
use super::checks::{Check, CheckState, Checks, UNNAMED_CHECK, Verdict};
use super::lifetime::LifetimeChoice;
use super::order_filter::OrderFilter;
use super::orders::{Order, OrderTerms, Orders};
use crate::digest::DigestFields;
use crate::ids::WallTime;

type StoredOrder<'a> = Option<Cow<'a, Order>>;

/// The maintenance of the id, and the drain.
pub(crate) type FirstOrders<'a> = [StoredOrder<'a>; 2];

pub(crate) type StoredFilterOrder<'a> = (Cow<'a, OrderFilter>, Cow<'a, Order>);

/// The result of the unnamed check, and since when it has had it.
pub(crate) type Observed = (Verdict, WallTime);

/// The order of the fields is the format.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct LaterParts<'a> {
    is_maintenance_by_operator: bool,
    client_order: StoredOrder<'a>,
    machine_order: StoredOrder<'a>,
    order_label: Cow<'a, Option<Box<str>>>,
    named_checks: Cow<'a, [Check]>,
    machine: Cow<'a, Option<Box<str>>>,
    machine_checks: Cow<'a, [Check]>,
    lifetime: LifetimeChoice,
}

/// Borrows from a [`Health`], so encoding copies nothing.
pub(crate) struct StoredHealth<'a> {
    pub(crate) first: FirstOrders<'a>,
    /// None if the first release could store all.
    pub(crate) later: Option<LaterParts<'a>>,
    pub(crate) filter: Option<StoredFilterOrder<'a>>,
    pub(crate) observed: Option<Observed>,
}

impl<'a> StoredHealth<'a> {
    pub(crate) fn of(Health { checks, orders, lifetime, order_label, machine }: &'a Health) -> Self {
        let order = |terms| orders.get(&terms).map(Borrowed);
        let later = LaterParts {
            is_maintenance_by_operator: orders.has_operator_maintenance(),
            client_order: order(OrderTerms::OF_CLIENT),
            machine_order: order(OrderTerms::OF_MACHINE),
            order_label: Borrowed(order_label),
            named_checks: Borrowed(checks.named()),
            machine: Borrowed(machine),
            machine_checks: Borrowed(checks.of_machine()),
            lifetime: *lifetime,
        };
        let filter = orders.all().find_map(|given| Some((Borrowed(given.terms.filter()?), Borrowed(&given.order))));
        Self {
            first: [OrderTerms::MAINTENANCE, OrderTerms::DRAIN].map(order),
            later: (filter.is_some() || later != LaterParts::default()).then_some(later),
            filter,
            observed: checks.unnamed().and_then(|check| Some((check.state.verdict()?, check.since))),
        }
    }

    /// An instance keeps the bytes that it had before a part existed. No text has the length that marks a part.
    pub(crate) fn digest(&self, fields: &mut DigestFields) {
        let Self { first, later, filter, observed } = self;
        if first.iter().any(Option::is_some) || observed.is_some() {
            fields.number(u64::MAX);
            first.iter().for_each(|order| fields.order(order.as_deref()));
            fields.number(u64::from(observed.is_some()));
            if let Some((verdict, since)) = observed {
                fields.text(verdict.as_str());
                fields.number(since.0);
            }
        }
        if let Some(later) = later {
            fields.numbers([u64::MAX - 1, u64::from(later.is_maintenance_by_operator)]);
            [&later.client_order, &later.machine_order].into_iter().for_each(|order| fields.order(order.as_deref()));
            [&later.order_label, &later.machine].into_iter().for_each(|text| fields.optional_text(text.as_deref()));
            [&later.named_checks, &later.machine_checks].into_iter().for_each(|checks| fields.checks(checks));
            fields.text(later.lifetime.as_str());
        }
        if let Some((filter, order)) = filter {
            filter.digest(fields);
            fields.order(Some(order));
        }
    }
}

impl From<StoredHealth<'_>> for Health {
    fn from(StoredHealth { first: [maintenance, drain], later, filter, observed }: StoredHealth<'_>) -> Self {
        let later = later.unwrap_or_default();
        let given = [
            (OrderTerms::of_id(later.is_maintenance_by_operator), maintenance),
            (OrderTerms::DRAIN, drain),
            (OrderTerms::OF_CLIENT, later.client_order),
            (OrderTerms::OF_MACHINE, later.machine_order),
        ];
        let of_filter = filter.map(|(filter, order)| (OrderTerms::of_filter(filter.into_owned()), Some(order)));
        let mut orders = Orders::default();
        given.into_iter().chain(of_filter).for_each(|(terms, order)| orders.set(terms, order.map(Cow::into_owned)));
        let unnamed = observed.map(|(verdict, since)| Check::unnamed(verdict.into(), since));
        Self {
            checks: Checks::new(unnamed, later.named_checks.into_owned(), later.machine_checks.into_owned()),
            orders,
            lifetime: later.lifetime,
            order_label: later.order_label.into_owned(),
            machine: later.machine.into_owned(),
        }
    }
}

/// The position of a variant is the format.
#[derive(Serialize, Deserialize)]
enum UnansweredCheck {
    Unnamed { lease: u64, verdict: Verdict },
    Named { id: Box<str>, version: u64, output: Box<str> },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredUnanswered(UnansweredCheck, Basis, u32);

impl From<&Unanswered> for StoredUnanswered {
    fn from(finding: &Unanswered) -> Self {
        let Unanswered { id, version, state, output, basis, wait_ms } = finding.clone();
        let check = match state.verdict().filter(|_| *id == *UNNAMED_CHECK) {
            Some(verdict) => UnansweredCheck::Unnamed { lease: version, verdict },
            None => UnansweredCheck::Named { id, version, output },
        };
        Self(check, basis, wait_ms)
    }
}

impl From<StoredUnanswered> for Unanswered {
    fn from(StoredUnanswered(check, basis, wait_ms): StoredUnanswered) -> Self {
        let (id, version, state, output) = match check {
            UnansweredCheck::Unnamed { lease, verdict } => (UNNAMED_CHECK.into(), lease, verdict.into(), "".into()),
            UnansweredCheck::Named { id, version, output } => (id, version, CheckState::Critical, output),
        };
        Self { id, version, state, output, basis, wait_ms }
    }
}

/// The result that a silent check does not show yet. The position of a variant is the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Failure {
    Unnamed(Verdict),
    Named(CheckState, Box<str>),
}

impl Failure {
    pub(crate) fn new(id: &str, state: CheckState, output: &str) -> Self {
        state
            .verdict()
            .filter(|_| id == UNNAMED_CHECK)
            .map_or_else(|| Self::Named(state, output.into()), Self::Unnamed)
    }

    pub(crate) fn result(&self) -> (CheckState, &str) {
        match self {
            Self::Unnamed(verdict) => ((*verdict).into(), ""),
            Self::Named(state, output) => (*state, output),
        }
    }

    pub(crate) fn digest(&self, fields: &mut DigestFields) {
        match self {
            Self::Unnamed(verdict) => fields.text(verdict.as_str()),
            Self::Named(state, output) => fields.texts([state.as_str(), output]),
        }
    }
}
