//! Timeouts for requests to peers.
//!
//! Only the operator knows how far apart the nodes are. The shortest election timeout covers at least ten round
//! trips. Each timeout states how many round trips it must cover, and is never shorter than those.

use std::time::Duration;

/// The minimum number of round trips in the shortest election timeout.
const ELECTION_ROUND_TRIPS: u32 = 10;

/// Scales timeouts to the distance between nodes. The default suits nodes that are close to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Patience {
    round_trip: Duration,
}

impl Patience {
    pub fn new(election_timeout_ms_min: u64) -> Self {
        Self { round_trip: Duration::from_millis(election_timeout_ms_min) / ELECTION_ROUND_TRIPS }
    }

    /// The maximum time for this many round trips.
    pub fn round_trips(self, count: u32) -> Duration {
        self.round_trip.saturating_mul(count)
    }

    /// The timeout for an operation that takes at most `usual` between close nodes, and `round_trips` between distant
    /// ones.
    pub fn wait(self, usual: Duration, round_trips: u32) -> Duration {
        usual.max(self.round_trips(round_trips))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_scales_with_the_election_timeout() {
        let usual = Duration::from_millis(500);
        for (election_timeout_ms_min, waited_ms) in [(50, 500), (400, 500), (2_500, 1_000), (50_000, 20_000)] {
            let patience = Patience::new(election_timeout_ms_min);
            assert_eq!(patience.wait(usual, 4), Duration::from_millis(waited_ms), "{election_timeout_ms_min}");
        }
        assert_eq!(Patience::default().wait(usual, 4), usual);
    }
}
