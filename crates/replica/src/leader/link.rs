//! A follower tests whether writes can pass between it and its leader. The leader's empty appends do not prove that:
//! they are small, and use a connection that the leader has opened.
//!
//! - If its calls fail for some seconds while it hears the leader, the follower is not ready, and gives the leader up.
//! - It also gives up a leader from which no entry arrives for as long, although it has further or uncommitted ones.
//!
//! Once a quorum has given the leader up or does not hear it, the one of them with the longest log stands for election,
//! provided that its large messages reach the others. So a leader is replaced only by nodes that can do better. Slow
//! disks never cause this, because entries still arrive at them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rollcall_storage::{NodeId, Vote};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::core::Core;
use crate::leader::takeover;
use crate::membership::{operate, quorum};
use crate::peer::activity::Activity;
use crate::peer::message::InfoResponse;
use crate::peer::network::{CallError, with_sources};
use crate::peer::{PeerRoute, TransportError, probe};
use crate::replica::Check;

pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// A node that has started is ready only after a successful test, and a rolling restart waits for that.
const INTERVAL_UNTESTED: Duration = Duration::from_millis(250);
const INTERVAL_LEADERLESS: Duration = Duration::from_millis(20);

/// While all is well, only one test in so many has a large probe. That costs about as much traffic as empty appends.
const TESTS_PER_PROBE: u32 = 4;

const CALL_TIMEOUT: Duration = Duration::from_millis(2_500);
const CALL_ROUND_TRIPS: u32 = 25;

/// Longer than one call may take, and than a leader pauses between two attempts to send an entry.
const TOLERANCE: Duration = Duration::from_secs(4);
const TOLERANCE_ROUND_TRIPS: u32 = 40;

/// What the tests have shown.
#[derive(Default)]
pub(crate) struct Link {
    calls: Mutex<Calls>,
    /// Leaders, and until when that verdict holds. It outlasts the election, which they must not win.
    given_up: Mutex<BTreeMap<NodeId, Instant>>,
    /// Appends with entries, and snapshots.
    pub(crate) arrivals: Activity,
    /// Notified at the first append of each leader.
    pub(crate) new_leader: Notify,
}

/// A change of leader keeps it, so that an election makes no node ready or unready.
#[derive(Default, PartialEq)]
enum Calls {
    #[default]
    Untested,
    Work,
    /// To this leader, for this reason.
    Fail(NodeId, String),
}

impl Link {
    pub(crate) fn has_given_up(&self, node: NodeId) -> bool {
        self.given_up.lock().get(&node).is_some_and(|until| Instant::now() < *until)
    }

    /// Renews the verdict on all leaders since the last good one. Otherwise two bad ones could take turns.
    fn give_up(&self, leader: NodeId, until: Instant) {
        let mut given_up = self.given_up.lock();
        given_up.insert(leader, until);
        given_up.values_mut().for_each(|end| *end = until);
    }

    /// If so, this node would probably be a bad leader.
    pub(crate) fn calls_fail(&self) -> bool {
        matches!(*self.calls.lock(), Calls::Fail(..))
    }

    fn set_calls(&self, calls: Calls) {
        let mut known = self.calls.lock();
        match (&*known, &calls) {
            (Calls::Untested | Calls::Work, Calls::Fail(leader, why)) => {
                tracing::warn!(leader, why, "this node hears its leader but cannot call it, so it is not ready");
            }
            (Calls::Fail(..), Calls::Work) => tracing::info!("this node can call its leader again"),
            _ => {}
        }
        *known = calls;
    }
}

pub(super) fn tolerance(core: &Core) -> Duration {
    core.patience().wait(TOLERANCE, TOLERANCE_ROUND_TRIPS)
}

/// The condition for readiness, if it fails.
pub(crate) fn failed_check(core: &Core) -> Option<Check> {
    let leader = core.current_leader().filter(|leader| *leader != core.node_id)?;
    let detail = match &*core.link.calls.lock() {
        Calls::Work => return None,
        Calls::Fail(called, why) if *called == leader => {
            format!("node {leader} leads, but this node cannot call it: {why}")
        }
        Calls::Untested | Calls::Fail(..) => {
            format!("node {leader} leads, but has answered no call of this node yet")
        }
    };
    Some(Check { name: "leader_calls", ok: false, detail })
}

pub(crate) async fn drive(core: Arc<Core>) {
    loop {
        let testing = async {
            match core.leadership().filter(|(_, leader)| core.peer_address(*leader).is_some()) {
                Some((term, leader)) if leader != core.node_id => follow(&core, term, leader).await,
                Some(_) => {
                    core.link.set_calls(Calls::Work);
                    tokio::time::sleep(INTERVAL).await;
                }
                None => tokio::time::sleep(INTERVAL_LEADERLESS).await,
            }
        };
        tokio::select! {
            () = core.stop.cancelled() => return,
            () = core.link.new_leader.notified() => {}
            () = testing => {}
        }
    }
}

/// Tests the link to a leader for as long as it leads.
async fn follow(core: &Core, term: u64, leader: NodeId) {
    let (link, vote) = (&core.link, Vote::new_committed(term, leader));
    let timeout = core.patience().wait(CALL_TIMEOUT, CALL_ROUND_TRIPS);
    let tolerance = tolerance(core);
    let (mut failed_for, mut starved_for, mut until_probe) = (Duration::ZERO, Duration::ZERO, 0_u32);
    let (mut judged_at, mut arrivals) = (Instant::now(), link.arrivals.mark());
    while core.leader_of(term) == Some(leader) {
        let began_at = Instant::now();
        let found = test(core, leader, until_probe == 0, timeout).await;
        // A pause of this process must not count as a long failure.
        let period = std::mem::replace(&mut judged_at, Instant::now()).elapsed().min(timeout);
        let has_no_entries = link.arrivals.is_idle_since(std::mem::replace(&mut arrivals, link.arrivals.mark()));
        let is_starved = has_no_entries && found == Ok(true);
        until_probe =
            if is_starved || found.is_err() { 0 } else { until_probe.checked_sub(1).unwrap_or(TESTS_PER_PROBE - 1) };
        starved_for = if is_starved { starved_for + period } else { Duration::ZERO };
        // A silent leader is a matter for the election timeout.
        let is_heard = core.heard_within(vote.leader_id, period.min(timeout / 2));
        match found {
            Ok(_) => {
                failed_for = Duration::ZERO;
                link.set_calls(Calls::Work);
                if !is_starved {
                    link.given_up.lock().retain(|node, until| *node != leader && Instant::now() < *until);
                }
            }
            Err(why) if is_heard => {
                failed_for += period;
                if failed_for >= tolerance {
                    link.set_calls(Calls::Fail(leader, why));
                }
            }
            Err(_) => {}
        }
        if is_heard && failed_for.max(starved_for) >= tolerance {
            link.give_up(leader, Instant::now() + 2 * tolerance);
            // If this node leads next, leases need the grace of an outage (P5).
            core.availability.lock().forget();
            replace_if_agreed(core, vote, timeout).await;
        }
        let interval = if *link.calls.lock() == Calls::Untested { INTERVAL_UNTESTED } else { INTERVAL };
        tokio::time::sleep_until(began_at + interval).await;
    }
}

/// Calls the leader on the connection that writes use. Returns whether the probe found entries there that must move.
async fn test(core: &Core, leader: NodeId, with_probe: bool, timeout: Duration) -> Result<bool, String> {
    let address = core.peer_address(leader).ok_or("its address is unknown")?;
    let small = core.network.call::<_, InfoResponse>(leader, &address, PeerRoute::Info, (), timeout);
    let large = async { if with_probe { probe::ask(core, leader, timeout).await } else { Ok(None) } };
    let (small, large) = tokio::join!(small, large);
    // A leader whose disk hangs refuses the small call. Its link works, and it hands over by itself if that helps.
    let is_refused = matches!(small, Err(CallError::Transport(TransportError::Refused { .. })));
    if !(is_refused && matches!(large, Ok(Some(_)))) {
        small.map_err(|error| with_sources(&error))?;
    }
    let leader = large.map_err(|lost| lost.to_string())?;
    Ok(leader.is_some_and(|leader| leader.has_uncommitted || leader.last_log_id > core.log_end.last()))
}

/// Stands for election if a quorum wants one, and would vote for this node.
async fn replace_if_agreed(core: &Core, vote: Vote, timeout: Duration) {
    let (metrics, leader) = (core.metrics(), vote.leader_id.node_id);
    let mut others = operate::voters(&metrics);
    if !others.remove(&core.node_id) || core.election.check_decided().is_err() {
        return;
    }
    others.remove(&leader);
    let ask = |id| async move { (id, probe::ask(core, id, timeout).await) };
    let mut answers: FuturesUnordered<_> = others.into_iter().map(ask).collect();
    let mut agreeing = BTreeSet::from([core.node_id]);
    while let Some((id, answer)) = answers.next().await {
        if let Ok(Some(answer)) = answer
            && answer.wants_election
            && answer.last_log_id <= core.log_end.last()
        {
            agreeing.insert(id);
        }
        if quorum::shortage_of_any(&metrics, &agreeing).is_none() {
            tracing::warn!(leader, "writes do not pass between the leader and most voters; this node takes over");
            return takeover::stand(core, vote).await;
        }
    }
}
