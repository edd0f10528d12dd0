//! Tells clients that read their long responses at a usual speed from those that do not.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{READ_PAUSE_MAX, USUAL_BYTES_PER_S};

/// The time until which a client has read enough. None before its first long response.
#[derive(Debug, Default)]
pub(crate) struct Pace(Mutex<Option<Instant>>);

impl Pace {
    /// Reports that the client has taken bytes of a long response.
    pub(crate) fn note(&self, bytes: usize) {
        let now = Instant::now();
        let earned = Duration::from_secs(bytes as u64) / USUAL_BYTES_PER_S;
        let mut enough_until = self.0.lock();
        let from = enough_until.map_or(now, |until| until.max(now));
        // The kernel takes megabytes at once, and these must not excuse a long pause.
        *enough_until = Some((from + earned).min(now + READ_PAUSE_MAX));
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.0.lock().is_none_or(|until| until < Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p11_client_is_slow_only_below_the_usual_speed_or_after_a_long_pause() {
        for (kib, pause_ms, is_slow) in
            [(32, 100, false), (1_400, 1_900, false), (64, 1_000, true), (4_096, 2_100, true)]
        {
            let (pace, mut was_slow) = (Pace::default(), false);
            for _ in 0..50 {
                pace.note(kib << 10);
                tokio::time::advance(Duration::from_millis(pause_ms)).await;
                was_slow |= pace.is_slow();
            }
            assert_eq!(was_slow, is_slow, "{kib} KiB every {pause_ms} ms");
        }
    }
}
