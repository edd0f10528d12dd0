//! Decides whether renewals wait for each other to share a log entry. Plain state: callers pass the time in.
//!
//! An entry costs the cluster far more than a renewal in it. Agents that send heartbeats by their clocks lose nothing
//! by a short wait. But a client that sends many in turn would become slower, and no single request shows which kind
//! of client sent it: both may use new connections, or those of a proxy. So the node alternates between periods with
//! and without waiting, and compares them. While more renewals arrive without waiting, they do not wait.

use std::ops::RangeInclusive;
use std::time::Duration;

use rollcall_registry::{ClusterTime, Command, HealthChange, State, Subject};
use tokio::time::Instant;

/// How long a renewal may wait for others.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(25);

/// So many renewals are worth an entry.
pub(crate) const GATHERED_MAX: usize = 64;

/// A renewal waits only if its lease would outlast a slow entry too.
const LEFT_MS_MIN: u64 = 2_000;

/// Renewals per second at which waiting pays. Fewer would hardly meet, and more share their entries anyway.
const RATES: RangeInclusive<f64> = 80.0..=4_000.0;

/// The length of a period with waiting. A client that begins to send in turn is noticed after it.
const GATHERING: Duration = Duration::from_millis(600);

/// The length of a period without waiting. It grows while waiting holds clients back.
const DIRECT_MIN: Duration = Duration::from_millis(50);
const DIRECT_MAX: Duration = Duration::from_secs(4);
const DIRECT_GROWTH: u32 = 4;

/// After such a pause, earlier counts say nothing about the clients that send now.
const PAUSE: Duration = Duration::from_millis(200);
const DIRECT_AFTER_PAUSE: Duration = Duration::from_secs(2);

/// Whether a command only renews leases that have time left. A new status is news, and does not wait.
pub(crate) fn may_wait(state: &State, command: &Command) -> bool {
    let is_far = |deadline: ClusterTime| state.now().plus_ms(LEFT_MS_MIN) <= deadline;
    match command {
        Command::Renew { leases, .. } => {
            let leases = leases.as_slice();
            leases.len() < GATHERED_MAX && leases.iter().all(|lease| state.deadline(*lease).is_some_and(is_far))
        }
        Command::Heartbeat { tenant, id, lease, status, .. } => {
            state.named(tenant, id, *lease).is_some_and(|known| {
                status.is_none_or(|status| status == known.reported_status)
                    && state.deadline(known.lease).is_some_and(is_far)
            })
        }
        Command::Health { tenant, subject, change: HealthChange::Report { id, state: reported, .. }, .. } => {
            let Subject::Instance(instance) = subject else { return false };
            state.check(tenant, subject, id).is_some_and(|check| check.state == *reported)
                && state.check_deadline(tenant, subject, id).is_some_and(is_far)
                && state
                    .named(tenant, instance, None)
                    .and_then(|known| state.deadline(known.lease))
                    .is_some_and(is_far)
        }
        _ => false,
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Period {
    renewals: f64,
    seconds: f64,
}

impl Period {
    /// Whether renewals arrived faster than in `other`, by more than three standard deviations of random arrivals.
    fn is_faster_than(self, other: Self) -> bool {
        let share = self.seconds / (self.seconds + other.seconds);
        let expected = (self.renewals + other.renewals) * share;
        self.renewals - expected > 3.0 * (expected * (1.0 - share)).sqrt()
    }
}

#[derive(Debug)]
pub(crate) struct Gathering {
    is_on: bool,
    /// The start of the current period, and its renewals.
    since: Instant,
    renewals: usize,
    last_renewal_at: Instant,
    /// The period to compare the current one with.
    previous: Option<Period>,
    direct_for: Duration,
}

impl Gathering {
    pub(crate) fn new(at: Instant) -> Self {
        let direct_for = DIRECT_AFTER_PAUSE;
        Self { is_on: false, since: at, renewals: 0, last_renewal_at: at, previous: None, direct_for }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Notes a batch with so many requests of this node's clients that renew leases.
    pub(crate) fn note(&mut self, renewals: usize, at: Instant) {
        if at - self.last_renewal_at > PAUSE {
            *self = Self::new(at);
        }
        if renewals == 0 {
            return;
        }
        self.last_renewal_at = at;
        self.renewals += renewals;
        let elapsed = at - self.since;
        let current = Period { renewals: self.renewals as f64, seconds: elapsed.as_secs_f64() };
        let holds_back = self.previous.is_some_and(|previous| match self.is_on {
            true => previous.is_faster_than(current),
            false => elapsed >= self.direct_for && current.is_faster_than(previous),
        });
        if holds_back {
            self.direct_for = (self.direct_for * DIRECT_GROWTH).min(DIRECT_MAX);
            self.begin(false, None, at);
        } else if self.is_on && elapsed >= GATHERING {
            self.direct_for = (self.direct_for / DIRECT_GROWTH).max(DIRECT_MIN);
            self.begin(false, Some(current), at);
        } else if !self.is_on && elapsed >= self.direct_for {
            let pays = RATES.contains(&(current.renewals / current.seconds));
            self.begin(pays, pays.then_some(current), at);
        }
    }

    fn begin(&mut self, is_on: bool, previous: Option<Period>, at: Instant) {
        (self.is_on, self.previous, self.since, self.renewals) = (is_on, previous, at, 0);
    }
}
