//! Checks by TCP. The node connects, and sends nothing but a TLS handshake if the check asks for one.

use std::time::Instant;

use super::attempt::with_timeout;
use super::dial::ResolvedTarget;
use super::finding::{Finding, Obstacle, PartKind, separate_obstacle};
use super::http::ms;
use super::plan::Plan;

pub(super) async fn check(plan: &Plan, resolved: &ResolvedTarget<'_>) -> Result<Finding, Obstacle> {
    let started_at = Instant::now();
    let connected = separate_obstacle(with_timeout(plan, resolved.connect(b"")).await)?.map(drop);
    let response_ms = connected.is_ok().then(|| ms(started_at.elapsed()));
    Ok(Finding::new(&[(PartKind::Connectivity, connected)], response_ms))
}
