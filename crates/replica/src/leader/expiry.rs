//! The leader advances the cluster clock and expires leases.

use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::{ClusterTime, Command, Outcome, Term};
use tokio::time::{Instant, MissedTickBehavior};

use crate::SubmitError;
use crate::core::{Core, LeaderTime};
use crate::leader::callers;
use crate::write::queue::{Haste, Request};

/// How often the leader checks for expired leases. An expiry is late by at most this time.
pub const TICK: Duration = Duration::from_millis(50);

/// The most leases that expire in a millisecond: a million in 12.5 s. That leaves other writes a part of the
/// processors. And the history still has the changes of almost two seconds, so a watcher that is a second late misses
/// none.
const EXPIRED_PER_MS_MAX: u64 = 80;

/// So many expiries are worth an entry of their own, which takes the cluster about 1.2 ms of processor time besides.
const EXPIRED_ALONE: u64 = 256;

/// In a mass expiry, the time from one entry to the next if there are no other writes.
const ALONE_AFTER: Duration = Duration::from_micros(EXPIRED_ALONE * 1_000 / EXPIRED_PER_MS_MAX);

/// The most instances that one entry may expire. With 1,024, other writes waited twice as long during a mass expiry.
const EXPIRED_MAX: u64 = 512;

/// How long the expiries of one entry may occupy the state. Meanwhile, reads and other writes wait.
const APPLY_MAX: Duration = Duration::from_micros(2_500);

/// The expiries of an entry may take this part of the time that the entry takes without them. A write waits for the
/// entry in flight, and then for its own. So a mass expiry makes it take at most half as long again.
const ENTRY_PART: u32 = 2;

/// The longest cluster time without a log entry, in ms. After a restart of all nodes, only the log knows the time.
/// Leases and tokens would last longer by the time that it does not know.
const UNWRITTEN_MS_MAX: u64 = 600_000;

/// Decides how many leases may expire with the next entry. A mass expiry is divided among the entries of other
/// writes, and each entry makes up for the time since the one before. So the expiry keeps its pace while an entry takes
/// up to 6 ms and each lease in it up to 4 µs. The more entries there are, the less each of them has to do.
#[derive(Clone, Copy, Debug)]
pub struct ExpiryPace {
    last_at: Instant,
    /// How long it took to apply one expiry. Zero before the first measurement.
    each: Duration,
    /// How long the expiries of the next entry may take.
    apply_max: Duration,
}

impl ExpiryPace {
    pub fn new(at: Instant) -> Self {
        Self { last_at: at, each: Duration::ZERO, apply_max: APPLY_MAX }
    }

    /// Returns the limit of an expiry that is proposed now.
    pub fn next_limit(&mut self, at: Instant) -> u32 {
        let since = at.saturating_duration_since(std::mem::replace(&mut self.last_at, at));
        let in_time = u64::try_from(since.as_micros()).unwrap_or(u64::MAX).saturating_mul(EXPIRED_PER_MS_MAX) / 1_000;
        let applicable = self.apply_max.as_nanos().checked_div(self.each.as_nanos());
        let applicable = applicable.map_or(u64::MAX, |count| u64::try_from(count).unwrap_or(u64::MAX));
        let limit = in_time.clamp(1, applicable.clamp(EXPIRED_ALONE, EXPIRED_MAX));
        u32::try_from(limit).expect("the maximum is small")
    }

    /// Notes the outcome of an expiry, how long its entry took, and how long the state was occupied meanwhile. Returns
    /// whether more leases are due.
    pub fn note(&mut self, outcomes: &[Outcome], took: Duration, applying: Duration) -> bool {
        let [Outcome::Expired { count, more }] = *outcomes else { return false };
        // The time of a small expiry is mostly that of other commands.
        if u64::from(count) >= EXPIRED_ALONE {
            self.each = applying / count;
            self.apply_max = APPLY_MAX.min(took.saturating_sub(applying) / ENTRY_PART);
        }
        more
    }
}

pub(crate) async fn drive(core: Arc<Core>) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut seen, mut pace) = (None, ExpiryPace::new(Instant::now()));
    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        // Remembers the commit index, even if no read asks for it.
        core.committed_index();
        let leadership = core.leadership();
        if leadership.is_some() && leadership != seen {
            core.meters.leader_changes.add(1);
            seen = leadership;
        }
        let Some(time) = core.leader_time() else {
            // Updates the order of deadlines a little at a time. Otherwise a new leader would have to process all
            // renewals at once.
            let now = core.registry.read(|state| state.now());
            core.registry.next_due_by(now);
            core.registry.renewals_without_failure(now);
            continue;
        };
        tokio::select! {
            () = core.stop.cancelled() => return,
            () = expire(&core, time, &mut pace) => {}
        }
    }
}

/// The command that expires up to `limit` leases, if any are due by `up_to`. If the log has had no entry for long,
/// the command only records the time. `written` is the time of the last entry, and `due_by` finds the first deadline
/// up to a given time.
pub fn expire_request(
    term: Term,
    up_to: ClusterTime,
    limit: u32,
    written: ClusterTime,
    due_by: impl FnOnce(ClusterTime) -> Option<ClusterTime>,
) -> Option<Request> {
    let due = due_by(up_to).is_some() || written.ms_until(up_to) >= UNWRITTEN_MS_MAX;
    // Only this leader may propose it, because it knows which heartbeats it has received.
    due.then(|| Request {
        commands: vec![Command::Expire { term, up_to, limit }],
        once: Vec::new(),
        local_only: true,
    })
}

/// The command takes the same queue as all writes. So heartbeats that this node has received are in an earlier entry,
/// or in the same one, where the expiry applies last.
async fn expire(core: &Core, time: LeaderTime, pace: &mut ExpiryPace) {
    // The first expiry goes at once. Most often it is the only one.
    let (mut time, mut haste) = (Some(time), Haste::AtOnce);
    while let Some(LeaderTime { leader, expires_up_to: Some(up_to), .. }) = time
        && let (limit, written) = (pace.next_limit(Instant::now()), core.registry.read(|state| state.now()))
        && let Some(request) =
            expire_request(Term(leader.term), up_to, limit, written, |by| core.registry.next_due_by(by))
        && !callers::have_just_stopped(core)
    {
        let deadline = Instant::now() + Duration::from_millis(core.options.election_timeout_ms_max);
        if let Err(error) = renew_without_failure(core, up_to).await {
            tracing::debug!(%error, "cannot renew the leases whose checks have not failed");
            return;
        }
        let applied_before = time_applying(core);
        match core.queue.submit_with(request, haste, deadline).await {
            Ok(answer) => {
                tracing::debug!(outcomes = ?answer.outcomes, "an expiry was applied");
                let took = answer.timings.committed_at.saturating_duration_since(answer.timings.dequeued_at);
                if !pace.note(&answer.outcomes, took, time_applying(core).saturating_sub(applied_before)) {
                    return;
                }
                haste = Haste::AloneAt(answer.timings.dequeued_at + ALONE_AFTER);
            }
            Err(error) => {
                tracing::debug!(%error, "cannot propose an expiry");
                return;
            }
        }
        time = core.leader_time();
    }
}

/// A lease that a check renews expires only after that check has failed (P18).
async fn renew_without_failure(core: &Core, up_to: ClusterTime) -> Result<(), SubmitError> {
    loop {
        let commands = core.registry.renewals_without_failure(up_to);
        if commands.is_empty() {
            return Ok(());
        }
        let count =
            |command: &Command| if let Command::Renew { leases, .. } = command { leases.as_slice().len() } else { 0 };
        core.meters.leases_spared.add(commands.iter().map(count).sum::<usize>() as u64);
        let deadline = Instant::now() + Duration::from_millis(core.options.election_timeout_ms_max);
        let request = Request { commands, once: Vec::new(), local_only: true };
        core.queue.submit_with(request, Haste::AtOnce, deadline).await?;
    }
}

/// How long this node has applied entries since its start.
fn time_applying(core: &Core) -> Duration {
    Duration::from_nanos(core.registry.meters().apply.counts().sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p6_idle_leader_writes_the_time_into_the_log() {
        let written = ClusterTime(5_000);
        let at = |ms| written.plus_ms(ms);
        let idle = |now| expire_request(Term(1), now, 1, written, |_| None);
        assert!(idle(at(UNWRITTEN_MS_MAX - 1)).is_none());
        let request = idle(at(UNWRITTEN_MS_MAX)).expect("it is due");
        assert!(matches!(request.commands[..], [Command::Expire { up_to, .. }] if up_to == at(UNWRITTEN_MS_MAX)));
        assert!(expire_request(Term(1), at(1), 1, written, Some).is_some(), "a lease that is due does not wait");
    }

    /// Expires so many leases. Committing an entry takes `commit`, and applying one expiry takes `each`. Returns how
    /// long all took, and for how long each entry occupied the state.
    fn expire_all(leases: u32, commit: Duration, each: Duration) -> (Duration, Vec<Duration>) {
        expire_all_by_entries(ALONE_AFTER, leases, commit, each)
    }

    /// The same if an entry begins after each `interval`, or as soon as the one before has ended.
    fn expire_all_by_entries(
        interval: Duration,
        leases: u32,
        commit: Duration,
        each: Duration,
    ) -> (Duration, Vec<Duration>) {
        let mut pace = ExpiryPace::new(Instant::now());
        let begun = Instant::now() + TICK;
        let (mut now, mut entry_at, mut left, mut occupied) = (begun, begun, leases, Vec::new());
        loop {
            let count = pace.next_limit(now).min(left);
            left -= count;
            occupied.push(each * count);
            now = entry_at + commit + each * count;
            if !pace.note(&[Outcome::Expired { count, more: left > 0 }], commit + each * count, each * count) {
                return (now - begun, occupied);
            }
            entry_at = now.max(entry_at + interval);
        }
    }

    #[test]
    fn p4_mass_expiry_keeps_its_pace_if_entries_are_slow() {
        let (ms, us) = (Duration::from_millis, Duration::from_micros);
        for commit in [0, 2, 4] {
            let (took, _) = expire_all(1_000_000, ms(commit), us(4));
            assert!((ms(12_000)..ms(13_000)).contains(&took), "{took:?} with {commit} ms for an entry");
        }
        let (took, _) = expire_all(10_000, ms(20), us(10));
        assert!(took < ms(1_000), "{took:?}");
    }

    #[test]
    fn entries_of_other_writes_share_a_mass_expiry() {
        let (ms, us) = (Duration::from_millis, Duration::from_micros);
        for (interval, expired_max) in [(ms(1), 85), (ms(2), 170)] {
            let (took, occupied) = expire_all_by_entries(interval, 1_000_000, us(500), us(2));
            assert!((ms(12_000)..ms(13_000)).contains(&took), "{took:?} with an entry each {interval:?}");
            // The first entry is full and takes longer. So the next ones vary around 80 for each millisecond.
            assert!(occupied[4..].iter().all(|time| *time <= us(2) * expired_max), "with one each {interval:?}");
        }
    }

    #[test]
    fn slow_expiries_are_divided_among_more_entries() {
        for each in [1, 5, 9] {
            let (_, occupied) = expire_all(100_000, Duration::from_millis(10), Duration::from_micros(each));
            // The first entry shows how long an expiry takes.
            assert!(occupied[1..].iter().all(|time| *time <= APPLY_MAX), "with {each} µs for an expiry");
        }
    }

    #[test]
    fn expiries_make_an_entry_at_most_half_as_long_again() {
        for commit in [2, 3, 4].map(Duration::from_millis) {
            let (_, occupied) = expire_all(100_000, commit, Duration::from_micros(3));
            assert!(occupied[1..].iter().all(|time| *time <= commit / 2), "with {commit:?} for an entry");
        }
    }

    #[test]
    fn usual_expiry_needs_one_entry() {
        let now = Instant::now();
        let mut pace = ExpiryPace::new(now);
        assert_eq!(pace.next_limit(now + TICK), 512);
        let second = Duration::from_secs(1);
        assert!(!pace.note(&[Outcome::Expired { count: 10, more: false }], second, second));
        assert_eq!(pace.next_limit(now + 2 * TICK), 512, "ten expiries do not show how long one takes");
        assert_eq!(pace.next_limit(now + 2 * TICK), 1, "the last one was just now");
    }
}
