//! Converts types of the registry to those of the API.

use rollcall_api as api;
use rollcall_registry::{
    CheckState, GivenOrder, OrderAuthor, OrderFilter, OrderKind, OrderScope, Orders, Phase, Status, Verdict,
};

use crate::time::rfc3339;

pub fn to_api_status(status: Status) -> api::Status {
    match status {
        Status::Active => api::Status::Active,
        Status::Degraded => api::Status::Degraded,
        Status::Maintenance => api::Status::Maintenance,
        Status::Error => api::Status::Error,
        Status::Offline => api::Status::Offline,
    }
}

pub(crate) fn to_api_verdict(verdict: Verdict) -> api::Verdict {
    match verdict {
        Verdict::Healthy => api::Verdict::Healthy,
        Verdict::Degraded => api::Verdict::Degraded,
        Verdict::Error | Verdict::NoAddress | Verdict::NoRoute | Verdict::NoAuthority | Verdict::NoCertificate => {
            api::Verdict::Error
        }
    }
}

pub fn to_api_filter(filter: &OrderFilter) -> api::OrderFilter {
    let [host, name, version] = filter.texts().map(|text| text.map(str::to_owned));
    api::build!(api::OrderFilter { host, name, version })
}

/// There is room for the maintenance that applies, and for a drain.
pub fn to_api_orders(orders: &Orders) -> api::Orders {
    let [maintenance, drain] = [OrderKind::Maintenance, OrderKind::Drain].map(|kind| {
        let GivenOrder { terms, order } = orders.applying(|terms| terms.kind() == kind)?;
        let by = match (terms.author, &terms.scope) {
            (OrderAuthor::Operator | OrderAuthor::Unknown, _) => None,
            (OrderAuthor::Client, OrderScope::Machine) => Some(api::OrderAuthor::Machine),
            (OrderAuthor::Client, _) => Some(api::OrderAuthor::Client),
        };
        let (reason, since) = (order.reason.as_deref().map(str::to_owned), rfc3339(order.since));
        Some(api::build!(api::InstanceOrder { by, filter: terms.filter().map(to_api_filter), reason, since }))
    });
    api::build!(api::Orders { maintenance, drain })
}

/// The status tells whether a check without a result counts.
pub fn to_api_state(state: CheckState) -> api::CheckState {
    match state {
        CheckState::Passing => api::CheckState::Passing,
        CheckState::Warning => api::CheckState::Warning,
        CheckState::Critical => api::CheckState::Critical,
        CheckState::Expired => api::CheckState::Expired,
        _ => api::CheckState::Unchecked,
    }
}

pub fn to_api_phase(phase: Phase) -> rollcall_api::Phase {
    match phase {
        Phase::Starting { .. } => rollcall_api::Phase::Starting,
        Phase::Stopping => rollcall_api::Phase::Stopping,
    }
}
