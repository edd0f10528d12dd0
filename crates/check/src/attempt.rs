//! Runs one check.

use std::time::Duration;

use rollcall_api::CheckType;
use rollcall_limiter::Priority;
use rollcall_registry::{TenantId, Verdict};
use tokio::time::Instant;

use crate::dial::Dialer;
use crate::finding::{Failure, Fault, Finding, Obstacle, PartKind};
use crate::plan::{Plan, Rigor};
use crate::{grpc, http, tcp};

/// A timer may be so late on a machine that is only busy.
const TIMER_DELAY: Duration = Duration::from_millis(250);

pub async fn run(dialer: &Dialer, tenant: &TenantId, priority: Priority, plan: &Plan) -> Result<Finding, Obstacle> {
    let resolved = dialer.prepare(tenant, priority, &plan.target, &plan.options, plan.timeout_ms).await?;
    let mut finding = match plan.check_type {
        CheckType::Http => http::check(plan, &resolved).await,
        CheckType::Tcp => tcp::check(plan, &resolved).await,
        CheckType::Grpc => grpc::check(plan, &resolved).await,
    }?;
    // A server may close a connection if the client has no certificate.
    if resolved.asks_for_certificate() && finding.is_cut_off() {
        return Err(Obstacle::NeedsCertificate);
    }
    if plan.rigor != Rigor::Lenient {
        finding.result = plain_result(&finding);
    }
    Ok(finding)
}

/// The time of the answer plays no part.
fn plain_result(finding: &Finding) -> Verdict {
    match finding.faults().next() {
        None => Verdict::Healthy,
        // The server runs, but has too much to do.
        Some((PartKind::Endpoint, Fault::HttpCode(429))) => Verdict::Degraded,
        Some(_) => Verdict::Error,
    }
}

/// A strict check that no node can run has failed: a container's name ends with the container.
pub(crate) fn judge_obstacle(plan: &Plan, obstacle: Obstacle) -> Result<Finding, Obstacle> {
    if plan.rigor != Rigor::Strict {
        return Err(obstacle);
    }
    let mut finding = Finding::new(&[(PartKind::Connectivity, Err(Fault::Blocked(obstacle.verdict())))], None);
    finding.result = Verdict::Error;
    Ok(finding)
}

/// Limits a request by the plan's timeout.
pub async fn with_timeout<T>(plan: &Plan, request: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let timeout_ms = plan.timeout_ms;
    let (timeout, started_at) = (Duration::from_millis(timeout_ms.into()), Instant::now());
    match tokio::time::timeout(timeout, request).await {
        Ok(answered) => answered,
        Err(_) if was_frozen(started_at, timeout) => Err(Obstacle::Exhausted.into()),
        Err(_) => Err(Fault::TimedOut { timeout_ms }.into()),
    }
}

/// Whether a timeout came so late that this process stood still. Then the instance did not have its time.
pub fn was_frozen(started_at: Instant, timeout: Duration) -> bool {
    started_at.elapsed() > timeout + TIMER_DELAY.max(timeout / 4)
}

pub fn ms(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Probe, ProbeHeaders};

    #[test]
    fn plain_check_finds_errors() {
        let result = |part, outcome| plain_result(&Finding::new(&[(part, outcome)], Some(9_000)));
        assert_eq!(result(PartKind::Connectivity, Ok(())), Verdict::Healthy);
        assert_eq!(result(PartKind::Endpoint, Err(Fault::HttpCode(429))), Verdict::Degraded);
        assert_eq!(result(PartKind::Serving, Err(Fault::HttpCode(429))), Verdict::Error);
        for fault in [Fault::HttpCode(302), Fault::HttpCode(404), Fault::HttpCode(503), Fault::NotListening] {
            assert_eq!(result(PartKind::Endpoint, Err(fault)), Verdict::Error, "{fault}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn p18_timeout_of_a_frozen_process_says_nothing() {
        let mut headers = ProbeHeaders::default();
        let plan = Probe::new("tcp://a:1", &mut headers).unwrap().plan(headers).unwrap();
        let hang = || with_timeout::<()>(&plan, std::future::pending());
        assert_eq!(hang().await, Err(Fault::TimedOut { timeout_ms: 5_000 }.into()));
        let (found, ()) = tokio::join!(hang(), tokio::time::advance(Duration::from_secs(7)));
        assert_eq!(found, Err(Obstacle::Exhausted.into()));
    }

    #[test]
    fn p16_strict_check_fails_if_its_name_is_gone() {
        let mut headers = ProbeHeaders::default();
        let strict = Probe::new("tcp://a:1", &mut headers).unwrap().plan(headers).unwrap();
        let result = |plan: &Plan, obstacle| judge_obstacle(plan, obstacle).map(|finding| finding.result);
        assert_eq!(result(&strict, Obstacle::Unresolved), Ok(Verdict::Error));
        assert_eq!(result(&Plan { rigor: Rigor::Plain, ..strict }, Obstacle::Unresolved), Err(Obstacle::Unresolved));
    }
}
