//! The leader's cluster clock, as plain state: callers pass the current time in, so that tests need not wait.
//!
//! - It starts at the time of the last entry before this leader's first own entry, or later.
//! - It advances with the monotonic clock while the leader has its quorum lease, and each step is capped. So it never
//!   runs faster than real time, and it stops while no client could reach a leader.
//! - After its start, a pause or a loss of the quorum, no lease expires for a grace period. Agents need it to find
//!   the leader.
//! - Grace periods that overlap do not add up. After the first one, each lease expires one grace period late. So a
//!   leader that stalls again and again still removes dead instances, and never before it has read waiting heartbeats.

use std::time::Duration;

use rollcall_registry::ClusterTime;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClockOptions {
    /// The most real time that one step may add: as long as a leader may be silent without being deposed.
    pub step_max: Duration,
    /// How long no lease expires after the clock has started or the leader was away.
    pub grace: Duration,
}

/// The clock of one leader in one term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaderClock {
    options: ClockOptions,
    /// Cluster time at `read_at`, in full precision.
    time: Duration,
    read_at: Instant,
    /// No lease expires before this time.
    expires_from: Duration,
    /// The end of the last grace period.
    on_time_from: Duration,
}

impl LeaderClock {
    pub fn start(options: ClockOptions, base: ClusterTime, at: Instant) -> Self {
        let time = Duration::from_millis(base.0);
        Self { options, time, read_at: at, expires_from: time + options.grace, on_time_from: time + options.grace }
    }

    /// Adds the real time since the last call, if the rules above allow it. `silence` is the time since the leader
    /// sent the last request that a quorum has answered.
    pub fn advance(&mut self, at: Instant, silence: Duration) -> ClusterTime {
        let step_max = self.options.step_max;
        // After a grace period, the leader needs a moment to expire what it has held back.
        let was_on_time = self.time >= self.on_time_from + step_max;
        let elapsed = at.saturating_duration_since(self.read_at);
        self.read_at = self.read_at.max(at);
        if silence < step_max {
            self.time += elapsed.min(step_max);
        }
        // A slow quorum stops the clock but starts no grace period: the leader is the same, and requests wait for it.
        if silence >= 2 * step_max || elapsed > step_max {
            self.on_time_from = self.time + self.options.grace;
            if was_on_time {
                self.expires_from = self.on_time_from;
            }
        }
        self.now()
    }

    pub fn now(&self) -> ClusterTime {
        cluster_time(self.time)
    }

    /// The latest deadline of a lease that may expire now.
    pub fn expires_up_to(&self) -> Option<ClusterTime> {
        let delay = if self.time < self.on_time_from { self.options.grace } else { Duration::ZERO };
        (self.time >= self.expires_from).then(|| cluster_time(self.time.saturating_sub(delay)))
    }
}

fn cluster_time(time: Duration) -> ClusterTime {
    ClusterTime(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// The clock of the current leadership, if this node leads. `L` identifies a leadership.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeadershipClock<L>(Option<(L, LeaderClock)>);

impl<L> Default for LeadershipClock<L> {
    fn default() -> Self {
        Self(None)
    }
}

impl<L: Copy + PartialEq> LeadershipClock<L> {
    pub fn is_for(&self, leadership: L) -> bool {
        self.0.as_ref().is_some_and(|(current, _)| *current == leadership)
    }

    pub fn end(&mut self) {
        self.0 = None;
    }

    /// Starts the clock of a new leadership, once this node has applied the leader's first own entry. `applied_by` is
    /// the leadership that wrote the last applied entry, and `now` is the time of the state.
    ///
    /// The log only knows the time of its last entry. The last leader's clock may have advanced since, while nothing
    /// was written. A clock that started behind it would extend every lease by that time. `received` is safe to use:
    /// it comes from the leader whose append this node accepted last.
    pub fn begin(
        &mut self,
        leadership: L,
        applied_by: Option<L>,
        options: ClockOptions,
        now: ClusterTime,
        received: Option<ReceivedClock<L>>,
        at: Instant,
    ) -> bool {
        self.end();
        if applied_by != Some(leadership) {
            return false;
        }
        let base = now.max(received.map_or(ClusterTime(0), |received| received.clock));
        self.0 = Some((leadership, LeaderClock::start(options, base, at)));
        true
    }

    /// Advances and reads the clock, and tells which leases may expire. `acked_at` is when the leader sent the last
    /// request that a quorum has answered. None if no clock runs.
    pub fn read(&mut self, at: Instant, acked_at: Option<Instant>) -> Option<(ClusterTime, Option<ClusterTime>)> {
        let (_, clock) = self.0.as_mut()?;
        let silence = acked_at.map_or(Duration::MAX, |acked| at.saturating_duration_since(acked));
        Some((clock.advance(at, silence), clock.expires_up_to()))
    }
}

/// The clock of the leader whose append this node accepted last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReceivedClock<L> {
    pub leader: L,
    pub at: Instant,
    pub clock: ClusterTime,
}

impl<L: Copy + PartialEq> ReceivedClock<L> {
    /// The received clock after an append from `leader`, which may have reported its `clock`.
    pub fn after_append(before: Option<Self>, leader: L, clock: Option<ClusterTime>, at: Instant) -> Option<Self> {
        match clock {
            Some(clock) => Some(Self { leader, at, clock }),
            // A new leader does not know the time yet. The report of an earlier leader may no longer hold.
            None => before.filter(|received| received.leader == leader),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: ClockOptions =
        ClockOptions { step_max: Duration::from_millis(400), grace: Duration::from_millis(1_600) };

    const ANSWERED: Duration = Duration::from_millis(30);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn p6_leader_clock_starts_at_the_log_and_never_goes_back() {
        let start = Instant::now();
        let mut clock = LeaderClock::start(OPTIONS, ClusterTime(5_000), start);
        assert_eq!(clock.now(), ClusterTime(5_000));
        assert_eq!(clock.advance(start + ms(100), ANSWERED), ClusterTime(5_100));
        // The clock ignores a monotonic clock that goes back.
        assert_eq!(clock.advance(start + ms(50), ANSWERED), ClusterTime(5_100));
        assert_eq!(clock.advance(start + ms(150), ANSWERED), ClusterTime(5_150));
    }

    #[test]
    fn p5_pause_advances_the_clock_by_one_step_and_begins_a_grace_period() {
        let start = Instant::now();
        let mut clock = LeaderClock::start(OPTIONS, ClusterTime(0), start);
        let mut at = start;
        for _ in 0..20 {
            at += ms(100);
            clock.advance(at, ANSWERED);
        }
        assert_eq!(clock.expires_up_to(), Some(clock.now()));
        at += ms(3_600_000);
        assert_eq!(clock.advance(at, ANSWERED), ClusterTime(2_400));
        assert_eq!(clock.expires_up_to(), None);
    }

    #[test]
    fn p4_p5_repeated_stalls_delay_each_expiry_by_one_grace_period() {
        for running_ms in (100..=3_000).step_by(100) {
            let mut at = Instant::now();
            let (mut clock, mut expired) = (LeaderClock::start(OPTIONS, ClusterTime(0), at), ClusterTime(0));
            for _ in 0..20 {
                at += ms(500);
                let now = clock.advance(at, ANSWERED);
                assert!(clock.expires_up_to().is_none_or(|up_to| up_to.ms_until(now) == 1_600), "{running_ms} ms");
                for _ in 0..running_ms / 50 {
                    at += ms(50);
                    let now = clock.advance(at, ANSWERED);
                    expired = expired.max(clock.expires_up_to().unwrap_or(expired));
                    assert!(expired.ms_until(now) <= 400 + 1_600, "a stall after each {running_ms} ms");
                }
            }
        }
    }

    #[test]
    fn p5_leader_clock_stands_still_without_a_quorum() {
        let start = Instant::now();
        let mut clock = LeaderClock::start(OPTIONS, ClusterTime(0), start);
        let mut at = start;
        for _ in 0..20 {
            at += ms(100);
            clock.advance(at, ANSWERED);
        }
        // A slow quorum stops the clock and has no other effect.
        assert_eq!(clock.advance(at + ms(100), ms(500)), ClusterTime(2_000));
        assert_eq!(clock.expires_up_to(), Some(clock.now()));
        // A lost quorum starts a grace period.
        assert_eq!(clock.advance(at + ms(400), ms(800)), ClusterTime(2_000));
        assert_eq!(clock.expires_up_to(), None);
        assert_eq!(clock.advance(at + ms(500), ANSWERED), ClusterTime(2_100));
        assert_eq!(clock.expires_up_to(), None);
    }

    #[test]
    fn p4_leader_clock_runs_in_real_time_while_a_quorum_answers() {
        let start = Instant::now();
        let mut clock = LeaderClock::start(OPTIONS, ClusterTime(0), start);
        for n in 1..=600 {
            clock.advance(start + Duration::from_micros(16_700 * n), ANSWERED);
        }
        assert_eq!(clock.now(), ClusterTime(10_020));
        assert_eq!(clock.expires_up_to(), Some(clock.now()));
    }
}
