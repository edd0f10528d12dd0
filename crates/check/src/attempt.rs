//! Runs one check.

use std::time::Duration;

use rollcall_api::CheckType;
use rollcall_limiter::Priority;
use rollcall_registry::TenantId;
use tokio::time::Instant;

use crate::dial::{Dialer, ResolvedTarget};
use crate::finding::{Failure, Fault, Finding, Obstacle, PartKind};
use crate::plan::Plan;
use crate::{grpc, http, tcp};

/// A timer may be so late on a machine that is only busy.
const TIMER_DELAY: Duration = Duration::from_millis(250);

/// With the usual settings, the second name server is asked after five seconds.
const SECOND_SERVER_MS: u32 = 6_000;

pub async fn run(dialer: &Dialer, tenant: &TenantId, priority: Priority, plan: &Plan) -> Result<Finding, Obstacle> {
    let prepare = |timeout_ms| dialer.prepare(tenant, priority, &plan.target, &plan.options, timeout_ms);
    let resolved = prepare(plan.timeout_ms).await?;
    let found = run_at(plan, &resolved).await;
    if !resolved.is_remembered || found.is_ok_and(|finding| finding.fault().is_none()) {
        return found;
    }
    // The host may have moved, so a slow name server is now worth the wait.
    let again = prepare(SECOND_SERVER_MS).await?;
    if again.addresses == resolved.addresses { found } else { run_at(plan, &again).await }
}

async fn run_at(plan: &Plan, resolved: &ResolvedTarget<'_>) -> Result<Finding, Obstacle> {
    let mut finding = match plan.check_type {
        CheckType::Http => http::check(plan, resolved).await,
        CheckType::Tcp => tcp::check(plan, resolved).await,
        CheckType::Grpc => grpc::check(plan, resolved).await,
    }?;
    finding.is_at_remembered_address = resolved.is_remembered;
    // A server may close a connection if the client has no certificate.
    if resolved.asks_for_certificate() && finding.is_cut_off() {
        return Err(Obstacle::NeedsCertificate);
    }
    Ok(finding)
}

/// A required check that no node can run has failed: a container's name ends with the container.
pub(crate) fn judge_obstacle(plan: &Plan, obstacle: Obstacle) -> Result<Finding, Obstacle> {
    if !plan.is_required {
        return Err(obstacle);
    }
    Ok(Finding::new(&[(PartKind::Connectivity, Err(Fault::Blocked(obstacle.verdict())))], None))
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
    use std::sync::atomic::{AtomicU8, Ordering};

    use rollcall_names::Resolver;
    use rollcall_registry::Verdict;

    use super::*;
    use crate::dial::DialLimits;
    use crate::{Probe, ProbeHeaders};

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
    fn p16_required_check_fails_if_its_name_is_gone() {
        let mut headers = ProbeHeaders::default();
        let strict = Probe::new("tcp://a:1", &mut headers).unwrap().plan(headers).unwrap();
        let result = |plan: &Plan, obstacle| judge_obstacle(plan, obstacle).map(|finding| finding.result);
        assert_eq!(result(&strict, Obstacle::Unresolved), Ok(Verdict::Error));
        assert_eq!(result(&Plan { is_required: false, ..strict }, Obstacle::Unresolved), Err(Obstacle::Unresolved));
    }

    #[tokio::test]
    async fn p18_host_that_moves_while_name_servers_are_slow_fails_no_check() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, mut headers) = (listener.local_addr().unwrap().port(), ProbeHeaders::default());
        let old_home = tokio::net::TcpSocket::new_v4().unwrap();
        old_home.bind(([127, 0, 0, 2], port).into()).unwrap();
        let plan = Probe::new(&format!("tcp://a:{port}"), &mut headers).unwrap().plan(headers).unwrap();
        let (plan, tenant) = (Plan { timeout_ms: 500, ..plan }, TenantId::parse("a").unwrap());
        let mut dialer = Dialer::new(&["127.0.0.0/8".parse().unwrap()], None, DialLimits::default());
        let home = AtomicU8::new(2);
        dialer.names = Resolver::with_lookup(move |_| {
            let home = home.swap(1, Ordering::Relaxed);
            async move {
                if home == 1 {
                    let _ = tokio::time::timeout(Duration::from_secs(1), std::future::pending::<()>()).await;
                }
                Ok(vec![([127, 0, 0, home], 0).into()])
            }
        });
        for expected in [Some(Fault::NotListening), None] {
            assert_eq!(run(&dialer, &tenant, Priority::Highest, &plan).await.unwrap().fault(), expected);
        }
    }
}
