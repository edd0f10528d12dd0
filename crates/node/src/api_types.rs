//! Converts types of the registry to those of the API.

use rollcall_api as api;
use rollcall_registry::{Order, OrderFilter, Orders, Status, Verdict};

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

/// There is room for one order for maintenance. An operator's hides those of others.
pub fn to_api_orders(orders: &Orders) -> api::Orders {
    let order = |order: &Order, by, filter| {
        let (reason, since) = (order.reason.as_deref().map(str::to_owned), rfc3339(order.since));
        api::build!(api::InstanceOrder { by, filter, reason, since })
    };
    let (by, filter) = match orders {
        Orders { maintenance: Some(_), .. } => (None, None),
        Orders { filter: Some(given), .. } => (None, Some(to_api_filter(&given.filter))),
        Orders { client: Some(_), .. } => (Some(api::OrderAuthor::Client), None),
        _ => (Some(api::OrderAuthor::Machine), None),
    };
    let drain = orders.drain.as_ref().map(|it| order(it, None, None));
    api::build!(api::Orders { maintenance: orders.any_maintenance().map(|it| order(it, by, filter)), drain })
}
