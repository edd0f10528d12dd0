//! Reads documents at the request of clients, by the rules for checks.

use std::time::{Duration, Instant};

use rollcall_check::attempt::ms;
use rollcall_check::finding::{Failure, Fault};
use rollcall_check::plan::plain_target;
use rollcall_check::{Connector, FetchError, RequestError};

use crate::caller::Caller;
use crate::node::Node;

impl Node {
    /// Lets `read` send requests to the server of an `http` or `https` URL. It ends after `timeout`, or earlier if
    /// the caller would have no time left for a write.
    pub async fn fetch<F: Future>(
        &self,
        by: &Caller,
        url: &str,
        timeout: Duration,
        read: impl FnOnce(Connector) -> F,
    ) -> Result<F::Output, FetchError> {
        let target = plain_target(url)?;
        let checker = &*self.running(by).checker.0;
        if !checker.enabled {
            return Err(FetchError::Off);
        }
        let timeout = timeout.min(by.deadline.into_std().saturating_duration_since(Instant::now()) * 3 / 4);
        let timeout_ms = ms(timeout);
        let fetch = async {
            let _permit = checker.fetches.acquire().await.expect("the semaphore is never closed");
            let connector = checker.dialer.connector(&by.tenant, &target, timeout_ms).await?;
            Ok::<_, Failure>(read(connector).await)
        };
        let fetched = tokio::time::timeout(timeout, fetch).await;
        let fetched = fetched.unwrap_or_else(|_| Err(Fault::TimedOut { timeout_ms }.into()));
        fetched.map_err(|failure| match failure {
            Failure::Fault(_) => RequestError(failure).into(),
            Failure::Obstacle(obstacle) => {
                if let Some(untold) = checker.fetch_log.admit(Instant::now()) {
                    let (tenant, host, reason) = (&by.tenant, &target.host, obstacle.reason());
                    tracing::info!(%tenant, %host, reason, untold, "did not fetch a client's document");
                }
                FetchError::NotConnected
            }
        })
    }
}
