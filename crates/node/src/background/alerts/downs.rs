//! The leader's copy of a tenant's failed services. The leader compares it with each receiver four times a second, and
//! a tenant can have a thousand. So the copy says when it is outdated, and nothing is done until then.

use rollcall_registry::{Down, DownsVersion, State, TenantId, WallTime};

/// A copy is renewed at least so often, because it also says whether the token of each instance has ended.
const AGE_MS_MAX: u64 = 10_000;

/// Two copies of a tenant with the same stamp have the same content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DownsStamp {
    version: DownsVersion,
    valid_until: WallTime,
}

#[derive(Debug, Default)]
pub(super) struct Downs {
    /// By name.
    pub(super) list: Vec<Down>,
    pub(super) stamp: DownsStamp,
}

impl Downs {
    pub(super) fn read(state: &State, tenant: &TenantId, now: WallTime) -> Self {
        let outdated_at = WallTime(now.0.saturating_add(AGE_MS_MAX));
        let valid_until = state.downs_change_at(tenant, now).map_or(outdated_at, |next| next.min(outdated_at));
        let stamp = DownsStamp { version: state.downs_version(tenant), valid_until };
        Self { list: state.downs_of(tenant, now), stamp }
    }

    pub(super) fn update(&mut self, state: &State, tenant: &TenantId, now: WallTime) {
        if now >= self.stamp.valid_until || state.downs_version(tenant) != self.stamp.version {
            *self = Self::read(state, tenant, now);
        }
    }
}
