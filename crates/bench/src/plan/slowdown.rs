//! How much more processor time an event takes if it is rare.
//!
//! A busy node has its code in the processor's caches, and a thread that wakes up finds several events to handle. A quiet
//! node pays for both each time, so one request can take five times as long there. Between a low and a high rate, each
//! doubling of the rate saves about the same share. So two measurements are enough.

use serde::{Deserialize, Serialize};

use crate::report::rounded;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Slowdown {
    /// An event takes so many times as long at the low rate as at the high one.
    factor: f64,
    low_per_s: f64,
    high_per_s: f64,
}

/// For files of costs without it.
impl Default for Slowdown {
    fn default() -> Self {
        Self { factor: 1.0, low_per_s: 0.0, high_per_s: 0.0 }
    }
}

impl Slowdown {
    /// A factor below 1 is noise, and one that is not finite comes from times that were too short to be measured.
    pub(super) fn new(factor: f64, low_per_s: f64, high_per_s: f64) -> Self {
        let factor = if factor.is_finite() { rounded(factor.max(1.0), 2) } else { 1.0 };
        Self { factor, low_per_s: rounded(low_per_s, 0), high_per_s: rounded(high_per_s, 0) }
    }

    /// The factor for the time of one event at this rate.
    pub(super) fn at(self, per_s: f64) -> f64 {
        let Self { factor, low_per_s, high_per_s } = self;
        if low_per_s <= 0.0 || high_per_s <= low_per_s {
            return 1.0;
        }
        let span = high_per_s / low_per_s;
        let distance = (high_per_s / per_s.clamp(low_per_s, high_per_s)).ln() / span.ln();
        // With a greater factor, more events would take less time in all.
        factor.clamp(1.0, span).powf(distance)
    }

    /// The low rate with its factor, and the rate from which there is none.
    #[cfg(test)]
    pub(super) fn ends(self) -> (f64, f64, f64) {
        (self.low_per_s, self.factor, self.high_per_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_doubling_of_the_rate_saves_the_same_share() {
        let slowdown = Slowdown::new(4.0, 100.0, 10_000.0);
        for (per_s, factor) in [(0.0, 4.0), (100.0, 4.0), (1_000.0, 2.0), (10_000.0, 1.0), (1e6, 1.0)] {
            assert!((slowdown.at(per_s) - factor).abs() < 1e-9, "{per_s}: {}", slowdown.at(per_s));
        }
    }

    #[test]
    fn faulty_measurements_never_make_more_events_cheaper() {
        let all = [(0.5, 100.0, 900.0), (f64::NAN, 100.0, 900.0), (50.0, 100.0, 900.0), (3.0, 300.0, 200.0)];
        for slowdown in all.map(|(factor, low, high)| Slowdown::new(factor, low, high)) {
            let totals: Vec<_> = (0..20).map(|step| f64::from(step * 50)).map(|r| r * slowdown.at(r)).collect();
            assert!(totals.is_sorted_by(|less, more| *less <= more + 1e-6), "{slowdown:?}: {totals:?}");
        }
        assert_eq!(Slowdown::default().at(5.0), 1.0);
    }
}
