//! Decides when a lookup without an answer goes to the next endpoint too (rule 6).
//!
//! A frozen node and an overloaded cluster look the same at first, but only the former is worth an extra request. So
//! each extra request is a debt, which quick lookups repay, and a client in debt waits longer. A budget that could run
//! out would leave the client with a frozen node for the whole timeout.

use std::time::Duration;

use tokio::time::Instant;

/// A healthy node nearby needs a small part of this, and a lookup that passes a frozen one still takes under a second.
pub(crate) const WAIT_MIN: Duration = Duration::from_millis(300);

/// A lookup may take this much longer than the last one. So a client far from all nodes sends no extra requests.
const SLOWDOWN_MAX: f64 = 1.5;

/// Up to this debt, the wait is the shortest. Each further request doubles it.
const DEBT_FREE: f64 = 2.0;

/// The wait is then 4.8 s, and even a client that rarely looks up gets the shortest one back within minutes.
const DEBT_MAX: f64 = 6.0;

/// So many quick lookups repay one extra request, and so does this time.
const REPAYING_LOOKUPS: f64 = 20.0;
const REPAYING_TIME: Duration = Duration::from_secs(60);

/// The budget of one client for extra requests.
#[derive(Debug)]
pub(crate) struct Hedging {
    debt: f64,
    counted_at: Instant,
    last_answer_took: Duration,
}

impl Hedging {
    pub(crate) fn new(now: Instant) -> Self {
        Self { debt: 0.0, counted_at: now, last_answer_took: Duration::ZERO }
    }

    /// Whether a lookup that has waited since this time may send an extra request. If so, it counts that request.
    pub(crate) fn take_extra(&mut self, waiting_since: Instant, now: Instant) -> bool {
        let wait_by_debt = WAIT_MIN.mul_f64((self.debt_at(now) - DEBT_FREE).max(0.0).exp2());
        let wait = wait_by_debt.max(self.last_answer_took.mul_f64(SLOWDOWN_MAX));
        let is_due = now.saturating_duration_since(waiting_since) >= wait;
        if is_due {
            self.count_extra(now);
        }
        is_due
    }

    pub(crate) fn count_extra(&mut self, now: Instant) {
        self.add_debt(1.0, now);
    }

    /// A node has answered a lookup, this long after its attempt began.
    pub(crate) fn note_answer(&mut self, took: Duration, now: Instant) {
        self.last_answer_took = took;
        if took < WAIT_MIN {
            self.add_debt(-1.0 / REPAYING_LOOKUPS, now);
        }
    }

    fn add_debt(&mut self, change: f64, now: Instant) {
        self.debt = (self.debt_at(now) + change).clamp(0.0, DEBT_MAX);
        self.counted_at = now;
    }

    fn debt_at(&self, now: Instant) -> f64 {
        let repaid = now.saturating_duration_since(self.counted_at).div_duration_f64(REPAYING_TIME);
        (self.debt - repaid).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Looks up once, at nodes that need these times. Returns the time of the lookup, and its extra requests.
    fn look_up(hedging: &mut Hedging, now: &mut Instant, times_ms: [u64; 3]) -> (Duration, usize) {
        let times = times_ms.map(Duration::from_millis);
        let mut sent_at = vec![*now];
        loop {
            *now += Duration::from_millis(10);
            if let Some((_, took)) = sent_at.iter().zip(times).find(|(at, took)| **at + *took <= *now) {
                hedging.note_answer(took, *now);
                return (*now - sent_at[0], sent_at.len() - 1);
            }
            if sent_at.len() < times.len() && hedging.take_extra(sent_at[sent_at.len() - 1], *now) {
                sent_at.push(*now);
            }
        }
    }

    #[test]
    fn extra_requests_stay_below_a_tenth_however_many_lookups_are_slow() {
        for slow_percent in [5, 10, 20, 50, 80, 100] {
            let (mut now, mut random) = (Instant::now(), StdRng::seed_from_u64(slow_percent));
            let mut hedging = Hedging::new(now);
            let mut time_ms = || match random.random_range(0..100) < slow_percent {
                true => random.random_range(300..3_000),
                false => 10,
            };
            let extras = (0..300).map(|_| look_up(&mut hedging, &mut now, [time_ms(), time_ms(), time_ms()]).1);
            let extras: usize = extras.sum();
            assert!(extras < 30, "{extras} extra requests if {slow_percent}% are slow");
        }
    }

    #[test]
    fn far_client_sends_only_its_first_lookup_twice_even_if_it_rarely_looks_up() {
        let mut now = Instant::now();
        let mut hedging = Hedging::new(now);
        let extras = [(); 4].map(|()| {
            now += Duration::from_secs(3_600);
            look_up(&mut hedging, &mut now, [500; 3]).1
        });
        assert_eq!(extras, [1, 0, 0, 0]);
    }

    #[test]
    fn client_with_the_highest_debt_passes_a_frozen_node_quickly_after_enough_lookups_or_time() {
        for (quick_lookups, pause_s) in [(80, 0), (0, 240)] {
            let mut now = Instant::now();
            let mut hedging = Hedging::new(now);
            (0..100).for_each(|_| hedging.count_extra(now));
            (0..quick_lookups).for_each(|_| _ = look_up(&mut hedging, &mut now, [10; 3]));
            now += Duration::from_secs(pause_s);
            let (took, _) = look_up(&mut hedging, &mut now, [3_600_000, 10, 10]);
            assert!(took < WAIT_MIN + Duration::from_millis(50), "{took:?}");
        }
    }
}
