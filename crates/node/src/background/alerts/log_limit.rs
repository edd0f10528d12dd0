//! Limits how many instances the log names that expire, go offline or return. After a mass expiry, a million lines
//! would help no operator, and the leader has more urgent work than to write them.

use std::collections::BTreeMap;

use rollcall_registry::TenantId;

use super::condition::InstanceCondition;

/// How many such instances the log names in each period. It counts the others.
const NAMED_MAX: usize = 1_000;

const PERIOD_MS: u64 = 1_000;

/// How many instances of each tenant the log has not named in a period, by their new condition.
type Unnamed = BTreeMap<(TenantId, InstanceCondition), u64>;

#[derive(Debug, Default)]
pub(super) struct LogLimit {
    /// When the next period begins.
    next_at: u64,
    named: usize,
    unnamed: Unnamed,
}

impl LogLimit {
    /// Whether the log names an instance with this new condition. It always does if an earlier alert was about the
    /// instance.
    pub(super) fn allows(
        &mut self,
        tenant: &TenantId,
        condition: InstanceCondition,
        has_alert: impl FnOnce() -> bool,
    ) -> bool {
        if self.named < NAMED_MAX {
            self.named += 1;
            return true;
        }
        if has_alert() {
            return true;
        }
        *self.unnamed.entry((tenant.clone(), condition)).or_default() += 1;
        false
    }

    /// Begins a new period if the last one is over. Returns the instances that the log did not name.
    pub(super) fn take_unnamed(&mut self, now: u64) -> Unnamed {
        if now < self.next_at {
            return BTreeMap::new();
        }
        (self.next_at, self.named) = (now + PERIOD_MS, 0);
        std::mem::take(&mut self.unnamed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_names_or_counts_each_instance() {
        use InstanceCondition::{Expired, Offline};
        let (mut limit, tenant) = (LogLimit::default(), TenantId::parse("t").unwrap());
        assert!(limit.take_unnamed(5_000).is_empty());
        let named = (0..NAMED_MAX + 7).filter(|_| limit.allows(&tenant, Expired, || false)).count();
        assert_eq!(named, NAMED_MAX);
        assert!(limit.allows(&tenant, Expired, || true), "the log has an earlier alert about this instance");
        assert!(!limit.allows(&tenant, Offline, || false));
        assert!(limit.take_unnamed(5_999).is_empty(), "the period is not over");
        let unnamed = [((tenant.clone(), Expired), 7), ((tenant.clone(), Offline), 1)];
        assert_eq!(limit.take_unnamed(6_000), BTreeMap::from(unnamed));
        assert!(limit.allows(&tenant, Expired, || false));
        assert!(limit.take_unnamed(7_000).is_empty());
    }
}
