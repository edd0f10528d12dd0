//! Limits log lines that clients or strangers can cause: a few are written, the others are counted.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Lines per [`WINDOW`]. Without a leader every request is slow, and thousands may wait.
const LINES_MAX: u32 = 10;

const WINDOW: Duration = Duration::from_secs(1);

const RARE_LINES_MAX: u32 = 3;
const RARE_WINDOW: Duration = Duration::from_secs(60);

/// Limits the rate of one kind of log line.
#[derive(Debug, Default)]
pub struct LogLimiter(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    begun_at: Option<Instant>,
    lines: u32,
    /// Lines suppressed since the last one that was written.
    suppressed: u64,
}

impl LogLimiter {
    /// Returns none if the line must not be written. Otherwise returns how many were suppressed since the last line.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        self.admit_up_to(LINES_MAX, WINDOW, now)
    }

    /// Like [`Self::admit`], for a fault that repeats until an operator mends it.
    pub fn admit_rarely(&self, now: Instant) -> Option<u64> {
        self.admit_up_to(RARE_LINES_MAX, RARE_WINDOW, now)
    }

    fn admit_up_to(&self, lines: u32, per: Duration, now: Instant) -> Option<u64> {
        let mut window = self.0.lock();
        if window.begun_at.is_none_or(|begun_at| now.saturating_duration_since(begun_at) >= per) {
            (window.begun_at, window.lines) = (Some(now), 0);
        }
        if window.lines >= lines {
            window.suppressed += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_fault_is_logged_three_times_a_minute() {
        let (limiter, start) = (LogLimiter::default(), Instant::now());
        let written = (0..=60).filter_map(|second| limiter.admit_rarely(start + Duration::from_secs(second)));
        assert_eq!(written.collect::<Vec<_>>(), [0, 0, 0, 57]);
    }

    #[test]
    fn log_limiter_suppresses_a_flood_and_counts_it() {
        let (limiter, start) = (LogLimiter::default(), Instant::now());
        let written = (0..100).filter(|_| limiter.admit(start).is_some()).count();
        assert_eq!(written, LINES_MAX as usize);
        assert_eq!(limiter.admit(start + WINDOW), Some(90));
        assert_eq!(limiter.admit(start + WINDOW), Some(0));
    }
}
