//! Limits the memory of all tenants' indexes together.
//!
//! An index stays for a day, so a tenant cannot wait for room as it does at a limiter. Instead, an index that is larger
//! than an equal share is dropped. A part of an index would give wrong answers.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_registry::TenantId;
use tokio::time::Instant;

/// About six million words of short texts, or four times as many of long ones.
const BYTES_MAX: usize = 192 << 20;

/// A node with a large registry has more memory: 2 GB for 100,000 instances, of which it needs half for the rest.
const BYTES_PER_INSTANCE: usize = 6 << 10;

/// A dropped index is not built again so soon after its last use. Otherwise a node would do little else.
const REBUILD_AFTER: Duration = Duration::from_secs(60);

pub(super) struct Kept<T> {
    pub(super) index: T,
    pub(super) used_at: Instant,
    pub(super) bytes: usize,
}

pub(super) struct Room<T> {
    kept: BTreeMap<TenantId, Kept<T>>,
    refused_until: BTreeMap<TenantId, Instant>,
    bytes: usize,
}

impl<T> Default for Room<T> {
    fn default() -> Self {
        Self { kept: BTreeMap::new(), refused_until: BTreeMap::new(), bytes: 0 }
    }
}

impl<T> Room<T> {
    pub(super) fn kept(&self) -> &BTreeMap<TenantId, Kept<T>> {
        &self.kept
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// None if the tenant's index has just been dropped.
    pub(super) fn open(&mut self, tenant: &TenantId, now: Instant, new: impl FnOnce() -> T) -> Option<&T> {
        self.refused_until.retain(|_, until| *until > now);
        if self.refused_until.contains_key(tenant) {
            return None;
        }
        let kept = self.kept.entry(tenant.clone()).or_insert_with(|| Kept { index: new(), used_at: now, bytes: 0 });
        kept.used_at = now;
        Some(&kept.index)
    }

    pub(super) fn resize(&mut self, tenant: &TenantId, bytes: usize) {
        if let Some(kept) = self.kept.get_mut(tenant) {
            self.bytes = self.bytes + bytes - std::mem::replace(&mut kept.bytes, bytes);
        }
    }

    pub(super) fn remove(&mut self, tenant: &TenantId) -> Option<Kept<T>> {
        self.kept.remove(tenant).inspect(|kept| self.bytes -= kept.bytes)
    }

    /// Takes out an index if all are too large for a node with so many instances. Unused ones go first.
    pub(super) fn evict(&mut self, instances: usize, now: Instant) -> Option<(TenantId, Kept<T>)> {
        let bytes_max = BYTES_MAX.max(instances * BYTES_PER_INSTANCE);
        if self.bytes <= bytes_max {
            return None;
        }
        let large = self.kept.iter().filter(|(_, kept)| kept.bytes > bytes_max / self.kept.len());
        let tenant = large.max_by_key(|(_, kept)| (kept.used_at + REBUILD_AFTER <= now, kept.bytes))?.0.clone();
        let kept = self.remove(&tenant)?;
        self.refused_until.insert(tenant.clone(), kept.used_at + REBUILD_AFTER);
        Some((tenant, kept))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_p11_only_an_index_above_an_equal_share_is_dropped() {
        let (mut room, start) = (Room::default(), Instant::now());
        // The tenants that lose their indexes, or None for a refusal.
        let mut search = |tenant, percent: usize, second| {
            let (tenant, now) = (TenantId::parse(tenant).unwrap(), start + Duration::from_secs(second));
            room.open(&tenant, now, || ())?;
            room.resize(&tenant, BYTES_MAX / 100 * percent);
            Some(std::iter::from_fn(|| room.evict(0, now)).map(|(tenant, _)| tenant.to_string()).collect::<String>())
        };
        assert_eq!(search("a", 99, 0).unwrap(), "");
        assert_eq!(search("b", 5, 1).unwrap(), "a");
        assert_eq!(search("a", 1, 59), None);
        assert_eq!(search("a", 99, 100).unwrap(), "a");
        assert_eq!(search("c", 40, 100).unwrap(), "");
        assert_eq!(search("a", 60, 200).unwrap(), "c", "it is not in use");
        assert_eq!(search("c", 40, 201).unwrap(), "a");
    }
}
