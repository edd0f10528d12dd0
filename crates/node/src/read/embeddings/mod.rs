//! Vectors for the search by meaning. A model behind an HTTP endpoint makes them, and each node caches its own.
//!
//! - Vectors are not in the log, and no write waits for them.
//! - Tenants share no vector and no request, so the time of an answer tells nothing of another tenant's texts (P10).
//! - A search waits for the endpoint only briefly, and not at all while the endpoint is known to fail.
//! - A text that the endpoint refuses keeps no other text from its vector.
//!
//! Read in this order: `config`, `vector`, `chance`, `client`, `texts`, `endpoint`, this file, `fetch`.

mod chance;
mod client;
mod config;
mod endpoint;
mod fetch;
mod texts;
mod vector;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use rollcall_net::Warning;
use rollcall_registry::TenantId;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::chance::Similarity;
use self::client::{Client, EmbedError, beginning};
use self::endpoint::Endpoint;
use self::texts::{Generation, Slot, Texts};
use self::vector::Vector;
use crate::background::metrics::EmbeddingMetrics;

pub use config::EmbeddingsConfig;

/// About 500 tokens of English. Many models take no more.
const TEXT_BYTES_MAX: usize = 2_000;

/// How long a search waits for the vector of its task.
const TASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The room for vectors of tasks and of released texts, and what each takes besides its text and values.
const RECENT_BYTES_MAX: u64 = 16 << 20;
const RECENT_OVERHEAD_BYTES: usize = 128;

/// While clients search, the node notices within this time that the model was replaced.
const PROBE_INTERVAL_IN_USE: Duration = Duration::from_secs(5);

/// Limits the probes that clients can cause by tasks that fail.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Why a search went by words alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WordsOnly {
    NoModel,
    Unreachable,
    Slow,
    Busy,
    Refused,
    InvalidAnswer,
    VectorsMissing,
}

impl WordsOnly {
    /// The reason for programs.
    pub fn code(self) -> &'static str {
        match self {
            Self::NoModel => "no_model",
            Self::Unreachable => "unreachable",
            Self::Slow => "slow",
            Self::Busy => "busy",
            Self::Refused => "refused",
            Self::InvalidAnswer => "invalid_answer",
            Self::VectorsMissing => "vectors_missing",
        }
    }
}

impl fmt::Display for WordsOnly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NoModel => "the node has no embeddings model",
            Self::Unreachable => "the embeddings endpoint cannot be reached",
            Self::Slow => "the embeddings endpoint does not answer in time",
            Self::Busy => "the embeddings endpoint is overloaded, or limits its requests",
            Self::Refused => "the embeddings endpoint answers with an error",
            Self::InvalidAnswer => "the embeddings endpoint returns no usable vector",
            Self::VectorsMissing => "the node does not have the vectors of the instances yet",
        })
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Embeddings(Arc<Shared>);

struct Shared {
    client: Client,
    endpoint: Mutex<Endpoint>,
    texts: Mutex<Texts>,
    text_added: Notify,
    /// With it, a repeated task or an instance that restarts costs no request.
    recent: Cache<RecentKey, Vector, RecentBytes>,
    task_requests: Arc<Semaphore>,
    runtime: OnceLock<Handle>,
    metrics: EmbeddingMetrics,
}

type RecentKey = (Generation, TenantId, Arc<str>);

#[derive(Clone)]
struct RecentBytes;

impl Weighter<RecentKey, Vector> for RecentBytes {
    fn weight(&self, (.., text): &RecentKey, vector: &Vector) -> u64 {
        (text.len() + vector.dimensions() + RECENT_OVERHEAD_BYTES) as u64
    }
}

/// The vector of a text, once it was fetched. The node keeps it until the last handle is dropped.
#[derive(Clone)]
pub(crate) struct TextVector(Option<Arc<Held>>);

struct Held {
    slot: Arc<Slot>,
    tenant: TenantId,
    shared: Arc<Shared>,
}

impl Drop for Held {
    fn drop(&mut self) {
        let Self { slot, tenant, shared } = &*self;
        if let Some((generation, vector)) = shared.change_texts(|texts| texts.release(tenant, slot)) {
            shared.recent.insert((generation, tenant.clone(), slot.text.clone()), vector);
        }
    }
}

impl fmt::Debug for TextVector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TextVector").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct TaskVector {
    generation: Generation,
    vector: Vector,
}

impl TaskVector {
    /// None if the text has no vector of the same model.
    pub(crate) fn similarity(&self, text: &TextVector) -> Option<Similarity> {
        let stored = text.0.as_ref()?.slot.vector.read();
        let (_, vector) = stored.as_ref().filter(|(generation, _)| *generation == self.generation)?;
        Similarity::between(&self.vector, vector)
    }
}

impl Embeddings {
    pub(crate) fn new(config: EmbeddingsConfig, task_requests_max: usize, metrics: EmbeddingMetrics) -> Self {
        Self(Arc::new(Shared {
            client: Client::new(config),
            endpoint: Mutex::new(Endpoint::new(Instant::now())),
            texts: Mutex::default(),
            text_added: Notify::new(),
            recent: Cache::with_weighter((RECENT_BYTES_MAX >> 10) as usize, RECENT_BYTES_MAX, RecentBytes),
            task_requests: Arc::new(Semaphore::new(task_requests_max)),
            runtime: OnceLock::new(),
            metrics,
        }))
    }

    /// Fetches vectors until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        self.0.runtime.get_or_init(Handle::current);
        stop.run_until_cancelled(self.0.fetch()).await;
    }

    /// Has the vector of a text fetched in the background. Never waits.
    pub(crate) fn hold(&self, tenant: &TenantId, text: &str) -> TextVector {
        let Some(text) = input(text) else { return TextVector(None) };
        let slot = self.0.change_texts(|texts| {
            let slot = texts.hold(tenant, text);
            match self.0.recent.get(&(texts.generation(), tenant.clone(), slot.text.clone())) {
                Some(vector) => texts.fill(tenant, text, vector),
                None => self.0.text_added.notify_one(),
            }
            slot
        });
        TextVector(Some(Arc::new(Held { slot, tenant: tenant.clone(), shared: self.0.clone() })))
    }

    /// The vector of a caller's task.
    pub(crate) async fn task(&self, tenant: &TenantId, task: &str) -> Result<TaskVector, WordsOnly> {
        let task = input(task).ok_or(WordsOnly::VectorsMissing)?;
        let vector = timeout(TASK_TIMEOUT, self.task_vector(tenant, task)).await.unwrap_or(Err(WordsOnly::Slow));
        if vector.is_err() {
            self.0.metrics.fallbacks.inc();
        }
        vector
    }

    async fn task_vector(&self, tenant: &TenantId, task: &str) -> Result<TaskVector, WordsOnly> {
        let generation = {
            let mut endpoint = self.0.endpoint.lock();
            endpoint.probe_within(PROBE_INTERVAL_IN_USE);
            endpoint.usable()?
        };
        let key: RecentKey = (generation, tenant.clone(), task.into());
        let request = async {
            let permit = self.0.task_requests.clone().acquire_owned().await.expect("it is never closed");
            let (shared, task) = (self.0.clone(), key.2.clone());
            // A search may wait for its turn, or its client may leave. Neither must change what the node learns about
            // the endpoint. So the request has a task of its own, which its timeout ends.
            let request = self.0.runtime.get().expect("`run` has found the model").spawn(async move {
                let _permit = permit;
                shared.request_task(&task).await
            });
            request.await.unwrap_or(Err(WordsOnly::Unreachable))
        };
        let vector = self.0.recent.get_or_insert_async(&key, request).await?;
        Ok(TaskVector { generation, vector })
    }

    pub(crate) fn warning(&self) -> Option<Warning> {
        let fault = self.0.endpoint.lock().fault.clone();
        let detail = match fault {
            Some((_, fault)) => format!("searches go by words: {fault}; see the node's log"),
            None if self.0.texts.lock().lacks_room() => {
                "the cache of vectors is full: use a model with fewer dimensions".to_owned()
            }
            None => return None,
        };
        Some(Warning { name: "embeddings", detail })
    }
}

impl Shared {
    fn change_texts<T>(&self, change: impl FnOnce(&mut Texts) -> T) -> T {
        let mut texts = self.texts.lock();
        let result = change(&mut texts);
        self.metrics.missing.set(texts.missing() as i64);
        self.metrics.vectors.set(texts.vectors() as i64);
        result
    }

    async fn request_task(&self, task: &str) -> Result<Vector, WordsOnly> {
        // The request before this one may have failed.
        self.endpoint.lock().usable()?;
        let answer = timeout(TASK_TIMEOUT, self.client.embed_beginning(task)).await;
        let answer = answer.unwrap_or(Err(EmbedError::Timeout));
        let error = match answer.and_then(|answer| self.endpoint.lock().accept(&[task], answer)) {
            Ok(mut vectors) => return Ok(vectors.pop().expect("an answer has a vector for each text")),
            Err(error) => error,
        };
        // The cause may be this task, and one caller must not end the search by meaning for all. A probe decides.
        if matches!(error.reason(), WordsOnly::Refused | WordsOnly::InvalidAnswer) {
            self.metrics.failures.inc();
            self.endpoint.lock().probe_within(PROBE_INTERVAL_MIN);
        } else {
            self.failed(&error);
        }
        Err(error.reason())
    }
}

/// What the endpoint gets of a text. None if it is blank, which endpoints refuse.
fn input(text: &str) -> Option<&str> {
    Some(beginning(text.trim(), TEXT_BYTES_MAX)).filter(|text| !text.is_empty())
}
