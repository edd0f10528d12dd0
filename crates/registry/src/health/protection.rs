//! Protection from mass expiry. If many of a tenant's leases run out at about the same time, the cause is probably
//! the network, not the agents. So the registry keeps these instances for a while, and marks them as suspects.

use serde::{Deserialize, Serialize};

use crate::coordinates::PERMILLE;
use crate::ids::{ClusterTime, WallTime};

/// At least the shortest TTL. Leases that run out over more than an hour have no common cause.
const WINDOW_MS: std::ops::RangeInclusive<u32> = 1_000..=3_600_000;
/// A higher rate would delay nothing that matters.
const RELEASE_PER_MINUTE_MAX: u32 = 6_000;
const LEASES_MIN_MAX: u32 = 1_000_000;

/// The window is divided into this many parts, and lapses are counted for each part.
pub(crate) const WINDOW_PARTS: u64 = 16;

/// When protection begins, and how fast it removes instances that stay silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "[u32; 4]", into = "[u32; 4]")]
pub struct Protection {
    share_permille: u32,
    window_ms: u32,
    release_per_minute: u32,
    leases_min: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "protection takes a share between 0 and 1, a window of 1 s to an hour, 1 to 6000 releases in a minute, and 1 to 1000000 leases"
)]
pub struct ProtectionError;

impl TryFrom<[u32; 4]> for Protection {
    type Error = ProtectionError;

    /// The share in thousandths, the window in milliseconds, the releases per minute, and the minimum number of
    /// leases.
    fn try_from(parts: [u32; 4]) -> Result<Self, ProtectionError> {
        let [share_permille, window_ms, release_per_minute, leases_min] = parts;
        let within = (1..PERMILLE).contains(&share_permille)
            && WINDOW_MS.contains(&window_ms)
            && (1..=RELEASE_PER_MINUTE_MAX).contains(&release_per_minute)
            && (1..=LEASES_MIN_MAX).contains(&leases_min);
        if within {
            Ok(Self { share_permille, window_ms, release_per_minute, leases_min })
        } else {
            Err(ProtectionError)
        }
    }
}

impl From<Protection> for [u32; 4] {
    fn from(protection: Protection) -> Self {
        let Protection { share_permille, window_ms, release_per_minute, leases_min } = protection;
        [share_permille, window_ms, release_per_minute, leases_min]
    }
}

impl Protection {
    /// Protection begins when more than this share of a tenant's leases is silent.
    pub fn share_permille(self) -> u32 {
        self.share_permille
    }

    pub fn window_ms(self) -> u32 {
        self.window_ms
    }

    pub fn release_per_minute(self) -> u32 {
        self.release_per_minute
    }

    /// Tenants with fewer leases are not protected.
    pub fn leases_min(self) -> u32 {
        self.leases_min
    }

    /// The time between the releases of two suspects.
    pub(crate) fn release_interval_ms(self) -> u64 {
        u64::from(60_000u32.div_ceil(self.release_per_minute))
    }

    /// Whether too many leases are silent for an ordinary failure of agents.
    pub(crate) fn should_begin(self, silent: u64, leases: u64) -> bool {
        leases >= u64::from(self.leases_min) && self.is_exceeded(silent, leases)
    }

    /// The threshold for the end is half of that for the beginning, so that protection does not switch on and off
    /// repeatedly.
    pub(crate) fn should_end(self, silent: u64, leases: u64) -> bool {
        !self.is_exceeded(silent * 2, leases)
    }

    fn is_exceeded(self, silent: u64, leases: u64) -> bool {
        silent * u64::from(PERMILLE) > leases * u64::from(self.share_permille)
    }

    /// The number of the window part that contains a time.
    fn window_part(self, at: ClusterTime) -> u64 {
        at.0 * WINDOW_PARTS / u64::from(self.window_ms)
    }
}

/// The progress of a tenant's protection. Only applied log entries change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtectionState {
    /// How often protection has begun.
    pub begun: u64,
    /// When the active protection began. After its end, the remaining suspects are still released at the limited
    /// rate.
    pub since: Option<WallTime>,
    /// When the state machine next checks whether protection can end.
    pub next_review: ClusterTime,
    /// When the next suspect can be released.
    pub next_release: ClusterTime,
    /// An operator ended protection, so all suspects are released at once.
    pub freed: bool,
    /// Protection does not begin before this time, because an operator has just ended it.
    pub quiet_until: ClusterTime,
    /// The numbers of the window parts with lapses, and how many leases lapsed in each.
    pub lapses: Vec<(u64, u32)>,
}

impl ProtectionState {
    /// How many leases lapsed without protection in the window that ends now.
    pub(crate) fn recent_lapses(&self, protection: Protection, now: ClusterTime) -> u64 {
        let window_part = protection.window_part(now);
        let lately = self.lapses.iter().filter(|(of, _)| of + WINDOW_PARTS > window_part);
        lately.map(|(_, count)| u64::from(*count)).sum()
    }

    pub(crate) fn record_lapses(&mut self, protection: Protection, now: ClusterTime, count: u32) {
        let window_part = protection.window_part(now);
        self.lapses.retain(|(of, _)| of + WINDOW_PARTS > window_part);
        match self.lapses.last_mut() {
            Some((of, counted)) if *of == window_part => *counted = counted.saturating_add(count),
            _ => self.lapses.push((window_part, count)),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtectionStatus {
    /// None: protection is switched off.
    pub protection: Option<Protection>,
    pub since: Option<WallTime>,
    /// How often protection has begun since an operator switched it on.
    pub begun: u64,
    pub suspects: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protection(parts: [u32; 4]) -> Protection {
        Protection::try_from(parts).unwrap()
    }

    #[test]
    fn protection_bounds_are_enforced() {
        protection([1, 1_000, 1, 1]);
        protection([999, 3_600_000, 6_000, 1_000_000]);
        let bad = [[0, 1_000, 1, 1], [1_000, 1_000, 1, 1], [1, 999, 1, 1], [1, 3_600_001, 1, 1]];
        let more = [[1, 1_000, 0, 1], [1, 1_000, 6_001, 1], [1, 1_000, 1, 0], [1, 1_000, 1, 1_000_001]];
        for parts in bad.into_iter().chain(more) {
            assert_eq!(Protection::try_from(parts), Err(ProtectionError), "{parts:?}");
        }
    }

    #[test]
    fn protection_ends_at_half_of_its_starting_share() {
        let protection = protection([300, 10_000, 7, 10]);
        assert!(!protection.should_begin(3, 10) && protection.should_begin(4, 10));
        assert!(!protection.should_begin(9, 9), "too few leases");
        assert!(protection.should_end(15, 100) && !protection.should_end(16, 100));
        assert!(protection.should_end(0, 0));
        assert_eq!(protection.release_interval_ms(), 8_572);
    }

    #[test]
    fn lapse_counts_for_one_window() {
        let (protection, mut state) = (protection([300, 16_000, 1, 1]), ProtectionState::default());
        let lately = |state: &ProtectionState, at| state.recent_lapses(protection, ClusterTime(at));
        for at in (0..100_000).step_by(500) {
            state.record_lapses(protection, ClusterTime(at), 1);
            assert!(state.lapses.len() <= WINDOW_PARTS as usize);
        }
        assert_eq!(lately(&state, 99_500), 32);
        assert_eq!(lately(&state, 114_000), 2);
        assert_eq!(lately(&state, 115_000), 0);
    }
}
