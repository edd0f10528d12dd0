//! Sends batches to the trace collector. While it is busy or unreachable, the client retries, as the OTLP
//! specification asks.
//!
//! The retries of `opentelemetry-otlp` are off. They shorten a `Retry-After` to 30 s, continue during a shutdown, and
//! do not report why the collector is unreachable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Client, StatusCode};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long to wait between retries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    /// The first wait. Each wait is twice as long as the one before.
    pub(super) min: Duration,
    pub(super) max: Duration,
    /// After this time the client drops the batch. New spans are lost while a batch waits.
    pub(super) total: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        // A collector takes about half a minute to restart.
        Self { min: Duration::from_secs(1), max: Duration::from_secs(30), total: Duration::from_secs(120) }
    }
}

/// The HTTP client of the exporter.
#[derive(Clone, Debug)]
pub(super) struct RetryingClient {
    client: Client,
    backoff: Backoff,
    /// Cancelled when the node stops. The client then sends a waiting batch once more, at once.
    stopping: CancellationToken,
    /// The SDK runs the exporter on its own thread, outside the runtime.
    runtime: Handle,
    /// Whether the last request failed. The log says so once.
    is_unreachable: Arc<AtomicBool>,
}

#[async_trait]
impl HttpClient for RetryingClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = self.clone();
        let status = self.runtime.spawn(async move { client.send(request).await }).await??;
        Ok(Response::builder().status(status).body(Bytes::new())?)
    }
}

impl RetryingClient {
    /// Call this on a runtime.
    pub(super) fn new(client: Client, backoff: Backoff, stopping: CancellationToken) -> Self {
        Self { client, backoff, stopping, runtime: Handle::current(), is_unreachable: Arc::default() }
    }

    /// Returns the status of the last response.
    async fn send(&self, request: Request<Bytes>) -> Result<StatusCode, reqwest::Error> {
        let (head, body) = request.into_parts();
        let (url, begun, mut pause) = (head.uri.to_string(), Instant::now(), self.backoff.min);
        loop {
            let is_last = self.stopping.is_cancelled();
            let request = self.client.post(&url).headers(head.headers.clone()).body(body.clone());
            let answer = request.send().await.map_err(reqwest::Error::without_url);
            self.log_outage(answer.as_ref().err());
            let asked = match &answer {
                Ok(answer) if is_busy(answer.status()) => retry_after(answer.headers(), SystemTime::now()),
                Ok(answer) => return Ok(answer.status()),
                Err(_) => None,
            };
            // Nodes that lost the collector at the same time must not return at the same time.
            let wait = pause.mul_f64(rand::random_range(0.8..1.2)).max(asked.unwrap_or_default());
            if is_last || begun.elapsed() + wait > self.backoff.total {
                return answer.map(|answer| answer.status());
            }
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = self.stopping.cancelled() => {}
            }
            pause = (pause * 2).min(self.backoff.max);
        }
    }

    /// Logs once for each outage why the collector is unreachable.
    fn log_outage(&self, error: Option<&reqwest::Error>) {
        let was_unreachable = self.is_unreachable.swap(error.is_some(), Ordering::Relaxed);
        if let Some(error) = error.filter(|_| !was_unreachable) {
            tracing::warn!(error = error as &dyn std::error::Error, "the trace collector is unreachable");
        }
    }
}

/// Whether the collector asks for a retry.
fn is_busy(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
    )
}

/// How long the client must wait. The header has seconds or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let until: Timestamp = DateTimeParser::new().parse_timestamp(text).ok()?;
    SystemTime::try_from(until).ok()?.duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn retry_after_may_be_seconds_or_a_date() {
        let wait = |text: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            retry_after(&headers, UNIX_EPOCH + Duration::from_secs(784_111_777)).map(|wait| wait.as_secs())
        };
        assert_eq!(wait("7"), Some(7));
        assert_eq!(wait("Sun, 06 Nov 1994 08:49:47 GMT"), Some(10));
        assert_eq!(wait("Sun, 06 Nov 1994 08:49:27 GMT"), None, "it is in the past");
        assert_eq!(wait("soon"), None);
    }
}
