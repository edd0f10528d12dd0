//! Writes alerts to the leader's log.

use rollcall_registry::TenantId;

use super::condition::InstanceCondition;
use super::message::{self, Notice};

/// The tracing target of alerts.
const LOG_TARGET: &str = "alerts";

pub(super) fn log(tenant: &TenantId, notice: &Notice) {
    let (kind, summary) = (notice.kind(), notice.summary());
    let (id, revision) = match notice {
        Notice::Instance(alert) => (Some(alert.instance.id()), Some(alert.revision.0)),
        _ => (None, None),
    };
    let is_harmless = match notice {
        Notice::Instance(alert) => alert.now.is_harmless(),
        Notice::Service(alert) => alert.is_over,
        Notice::ProtectionEnded { .. } | Notice::Test { .. } => true,
        Notice::ProtectionBegun { .. } | Notice::ChangesLost { .. } => false,
    };
    if is_harmless {
        tracing::info!(target: LOG_TARGET, %tenant, kind = kind.as_str(), id, revision, "{summary}");
    } else {
        tracing::warn!(target: LOG_TARGET, %tenant, kind = kind.as_str(), id, revision, "{summary}");
    }
}

/// Counts the instances that the log does not name.
pub(super) fn log_unnamed(tenant: &TenantId, condition: InstanceCondition, count: u64) {
    let kind = message::kind(condition).as_str();
    if condition.is_harmless() {
        tracing::info!(target: LOG_TARGET, %tenant, kind, count, "further instances, too many to name");
    } else {
        tracing::warn!(target: LOG_TARGET, %tenant, kind, count, "further instances, too many to name");
    }
}
