//! Checks by TCP. The node connects, and sends nothing but a TLS handshake if the check asks for one.

use std::time::Instant;

use crate::attempt::{ms, with_timeout};
use crate::dial::ResolvedTarget;
use crate::finding::{Finding, Obstacle, PartKind, separate_obstacle};
use crate::plan::Plan;

pub(crate) async fn check(plan: &Plan, resolved: &ResolvedTarget<'_>) -> Result<Finding, Obstacle> {
    let started_at = Instant::now();
    let connected = separate_obstacle(with_timeout(plan, resolved.connect(b"")).await)?.map(drop);
    let response_ms = connected.is_ok().then(|| ms(started_at.elapsed()));
    Ok(Finding::new(&[(PartKind::Connectivity, connected)], response_ms))
}
