//! Ends the streams of a node without a leader, for clients that cannot compare nodes: they then try another one.
//!
//! The node cannot tell whether it is cut off or the quorum is gone. So it accepts new streams, and ends those in a
//! later round. Without a quorum all nodes do that, and they must not overload each other.

use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep, sleep_until};

use crate::node::Node;

/// How long a node has no leader before its first round.
const FIRST_ROUND_AFTER: Duration = Duration::from_secs(10);

/// The pause after the first round. It doubles up to the maximum, and each is shortened at random by up to a quarter.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(160);

/// The shortest time over which a round is spread.
const ROUND_MIN: Duration = Duration::from_secs(2);

/// A round takes at least this long for each stream, which costs another node a handshake and perhaps a snapshot.
const STREAM_TIME_MIN: Duration = Duration::from_millis(2);

/// How far a round that was held up may catch up at once.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    /// Runs until the node shuts down.
    pub(crate) async fn end_streams_without_leader(self) {
        let guards = self.stream_guards();
        let is_due = || self.stale_for().is_some_and(|stale_for| stale_for >= FIRST_ROUND_AFTER);
        self.draining().run_until_cancelled(end_while(is_due, || guards.ids(), |id| guards.send_away(id))).await;
    }
}

async fn end_while(is_due: impl Fn() -> bool, streams: impl Fn() -> Vec<u64>, end: impl Fn(u64)) {
    loop {
        until(&is_due).await;
        tokio::select! {
            () = until(|| !is_due()) => {}
            () = rounds(&streams, &end) => {}
        }
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(CHECK_INTERVAL).await;
    }
}

async fn rounds(streams: impl Fn() -> Vec<u64>, end: impl Fn(u64)) {
    let mut pause = PAUSE_MIN;
    loop {
        round(streams(), &end).await;
        sleep(pause.mul_f64(rand::random_range(0.75..=1.0))).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

async fn round(mut streams: Vec<u64>, end: impl Fn(u64)) {
    let Some(each) = ROUND_MIN.checked_div(u32::try_from(streams.len()).unwrap_or(u32::MAX)) else { return };
    tracing::warn!(
        streams = streams.len(),
        "this node has no leader, and ends its streams so that clients try another"
    );
    streams.shuffle(&mut rand::rng());
    let each = each.max(STREAM_TIME_MIN);
    let mut at = Instant::now() + each.mul_f64(rand::random());
    for id in streams {
        sleep_until(at).await;
        end(id);
        at += each + at.elapsed().saturating_sub(CATCH_UP_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// When streams end within 500 s, in seconds. Each comes back at once.
    async fn ends(streams: u64, is_due: impl Fn(f64) -> bool) -> Vec<f64> {
        let (start, ended) = (Instant::now(), RefCell::new(Vec::new()));
        let now = || start.elapsed().as_secs_f64();
        let ending = end_while(|| is_due(now()), || (0..streams).collect(), |_| ended.borrow_mut().push(now()));
        tokio::time::timeout(Duration::from_secs(500), ending).await.expect_err("it never ends");
        ended.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_double_up_to_their_maximum() {
        let ended = ends(1, |_| true).await;
        assert!(ended.len() >= 7 && ended[0] < 2.1, "{ended:?}");
        for (pair, pause) in ended.windows(2).zip([10.0, 20.0, 40.0, 80.0, 160.0, 160.0]) {
            assert!((0.75 * pause..pause + 2.1).contains(&(pair[1] - pair[0])), "{ended:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn round_has_a_bounded_rate_and_stops_when_a_leader_is_back() {
        let ended = ends(10_000, |now| now < 4.0).await;
        assert!((1_900..2_200).contains(&ended.len()), "{}", ended.len());
    }

    #[tokio::test(start_paused = true)]
    async fn next_loss_of_the_leader_begins_with_short_pauses() {
        let ended = ends(1, |now| now < 200.0 || (201.0..216.0).contains(&now)).await;
        assert_eq!(ended.iter().filter(|at| **at >= 201.0).count(), 2, "{ended:?}");
    }
}
