//! Records what the judge compares callers with: the cluster's log, each node's staleness, and the drill's own stalls.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::{join, join_all};
use serde_json::Value;

use super::record::{Ms, NODES, Pulse, State};
use super::world::{World, api, millis, port_of};
use crate::{Events, pace, wait_for};

const PULSE_MS: Ms = 500;

/// A timer that is this late shows a stall.
const LATE_MS: Ms = 300;

/// Follows all nodes at once, so that no fault of a node delays what the drill knows.
pub(super) async fn follow_cluster(world: Arc<World>) {
    let revision = AtomicU64::new(0);
    join_all((0..NODES).map(|node| join(follow_log(&world, node, &revision), take_pulse(&world, node)))).await;
}

async fn follow_log(world: &World, node: usize, revision: &AtomicU64) {
    let api = api(&world.nodes[node]);
    loop {
        let last_id = format!("0-{}", revision.load(Ordering::Relaxed));
        if let Ok(mut events) =
            Events::open(&api, "?status=active,degraded,maintenance,error,offline", &last_id).await
        {
            while let Some(event) = events.next().await {
                if event.event == "change"
                    && revision.fetch_max(event.revision(), Ordering::Relaxed) < event.revision()
                    && let Some(port) = port_of(&event.data["service"])
                    && let Some(instance) = world.record().instances.get_mut(&port)
                {
                    instance.states.push((world.now(), state_after(&event.data)));
                }
            }
        }
        wait_for(millis(200)).await;
    }
}

fn state_after(change: &Value) -> State {
    match (change["update_type"].as_str(), change["service"]["status"].as_str()) {
        (Some("left" | "deregistered" | "expired"), _) => State::Removed,
        (_, Some("active")) => State::Offered,
        (_, Some("degraded")) => State::Degraded,
        (_, Some("offline")) => State::Expired,
        _ => State::Hidden,
    }
}

async fn take_pulse(world: &World, node: usize) {
    let (api, mut ticks) = (api(&world.nodes[node]), pace(millis(PULSE_MS)));
    loop {
        ticks.tick().await;
        if let Ok(answer) = api.try_get("/api/services?name=none").await
            && answer.status == 200
        {
            let staleness_ms = answer.header_number("rollcall-staleness-ms").try_into().unwrap_or(Ms::MAX);
            world.record().pulses[node].push(Pulse { at: world.now(), staleness_ms });
        }
    }
}

/// Runs in each runtime of the drill.
pub(super) async fn notice_stalls(world: Arc<World>) {
    loop {
        let due = world.now() + LATE_MS;
        wait_for(millis(LATE_MS)).await;
        if world.now() > due + LATE_MS {
            world.record().stalls.push(due..world.now());
        }
    }
}
