//! The background task that fetches missing vectors, and probes the endpoint. It sends one request at a time.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::client::{EmbedError, Embedded};
use super::texts::Batch;
use super::{PROBE_INTERVAL_IN_USE, Shared, TASK_TIMEOUT, WordsOnly};

/// Every model accepts it. So it tells a broken endpoint from a refused text, and one model from another.
const PROBE: &str = "Find a service for this task.";

/// 300,000 vectors with 384 dimensions, or 84,000 with 1,536.
const VECTORS_BYTES_MAX: usize = 128 << 20;

/// What a vector takes besides its values.
const VECTOR_OVERHEAD_BYTES: usize = 64;

/// How often an idle task looks for probes and postponed texts that are due.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// If an endpoint is busy so often in a row, the batch may be larger than its whole queue or allowance.
const BUSY_ANSWERS_MAX: u32 = 3;

impl Shared {
    /// Never returns.
    pub(super) async fn fetch(&self) {
        loop {
            let now = Instant::now();
            let (paused_until, is_probe_due, was_busy) = {
                let endpoint = self.endpoint.lock();
                (endpoint.paused_until, endpoint.probe_at <= now, endpoint.usable() == Err(WordsOnly::Busy))
            };
            if paused_until > now {
                sleep_until(paused_until).await;
                continue;
            }
            // Under a rate limit, probes could use up all requests.
            let may_fetch = was_busy || !is_probe_due;
            let samples = self.endpoint.lock().next_samples();
            if let Some(samples) = samples.filter(|_| may_fetch) {
                self.fetch_samples(samples).await;
                continue;
            }
            let batch = if may_fetch { self.texts.lock().next_batch(now) } else { None };
            match batch {
                Some(batch) => self.fetch_batch(&batch, was_busy).await,
                None if is_probe_due => self.probe().await,
                None => timeout(IDLE_INTERVAL, self.text_added.notified()).await.unwrap_or_default(),
            }
        }
    }

    async fn fetch_samples(&self, samples: &[&str]) {
        let answer = self.client.embed(samples).await;
        let Err(error) = answer.and_then(|answer| self.endpoint.lock().accept_samples(answer)) else { return };
        let is_busy = error.reason() == WordsOnly::Busy;
        if is_busy || samples.len() == 1 {
            self.failed(&error);
        } else {
            self.metrics.failures.inc();
            self.probe().await;
        }
        let mut endpoint = self.endpoint.lock();
        if !is_busy || endpoint.failures >= BUSY_ANSWERS_MAX {
            endpoint.halve_samples();
        }
    }

    async fn fetch_batch(&self, batch: &Batch, was_busy: bool) {
        let texts: Vec<&str> = batch.slots.iter().map(|slot| &*slot.text).collect();
        let answer = match texts[..] {
            [text] if batch.is_retry => self.client.embed_beginning(text).await,
            _ => self.client.embed(&texts).await,
        };
        match answer.and_then(|answer| self.endpoint.lock().accept(&texts, answer)) {
            Ok(vectors) => {
                self.change_texts(|texts| texts.succeeded(batch, vectors));
                if was_busy {
                    self.succeeded();
                }
            }
            Err(error) if error.reason() == WordsOnly::Busy => {
                self.failed(&error);
                if self.endpoint.lock().failures >= BUSY_ANSWERS_MAX {
                    self.texts.lock().failed(batch, false, Instant::now());
                }
            }
            Err(error) => {
                tracing::debug!(%error, texts = texts.len(), "a request for embeddings failed");
                self.metrics.failures.inc();
                self.texts.lock().failed(batch, true, Instant::now());
                self.probe().await;
            }
        }
    }

    async fn probe(&self) {
        let mut request = pin!(self.client.embed(&[PROBE]));
        let (answer, is_quick) = match timeout(TASK_TIMEOUT, &mut request).await {
            Ok(answer) => (answer, true),
            // An endpoint that is too slow for searches can still fill the cache.
            Err(_) => {
                if self.endpoint.lock().fault.is_none() {
                    self.set_fault(&EmbedError::Timeout);
                }
                (request.await, false)
            }
        };
        match answer {
            Ok(answer) => {
                self.identify_model(answer);
                if is_quick {
                    self.succeeded();
                } else {
                    self.set_fault(&EmbedError::Timeout);
                    self.endpoint.lock().probe_within(PROBE_INTERVAL_IN_USE);
                }
            }
            Err(error) => {
                // Complaints about other requests may quote a tenant's text.
                if self.failed(&error)
                    && let EmbedError::Status { complaint, .. } = &error
                {
                    tracing::warn!(complaint, "the embeddings endpoint gave this reason");
                }
            }
        }
    }

    fn identify_model(&self, Embedded { model_name, mut vectors }: Embedded) {
        let probe = vectors.pop().expect("an answer has a vector for each text");
        let is_known = self.endpoint.lock().has_model(&probe);
        if !is_known {
            let dimensions = probe.dimensions();
            tracing::info!(dimensions, "the embeddings endpoint has a new model: fetching all vectors");
            let vectors_max = VECTORS_BYTES_MAX / (dimensions + VECTOR_OVERHEAD_BYTES);
            let generation = self.change_texts(|texts| texts.start_again(vectors_max));
            self.endpoint.lock().set_model(generation, probe);
        }
        self.endpoint.lock().probed(model_name, Instant::now());
    }

    fn succeeded(&self) {
        let mut endpoint = self.endpoint.lock();
        if endpoint.succeeded(Instant::now()) {
            tracing::info!("the embeddings endpoint works again");
        }
        self.metrics.failing.set(i64::from(endpoint.fault.is_some()));
    }

    /// Returns whether the fault is a new one.
    pub(super) fn failed(&self, error: &EmbedError) -> bool {
        self.metrics.failures.inc();
        self.endpoint.lock().pause(error, Instant::now());
        self.set_fault(error)
    }

    fn set_fault(&self, error: &EmbedError) -> bool {
        let mut endpoint = self.endpoint.lock();
        self.metrics.failing.set(1);
        let is_new = endpoint.set_fault(error);
        if is_new {
            tracing::warn!(error = error as &dyn std::error::Error, "no embeddings: searches go by words");
        }
        is_new
    }
}
