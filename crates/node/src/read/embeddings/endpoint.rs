//! What the node knows of the endpoint: its model, whether it works, and when to ask it again. Has no I/O.

use std::time::Duration;

use tokio::time::Instant;

use super::WordsOnly;
use super::chance::{self, SAMPLES};
use super::client::{EmbedError, Embedded};
use super::texts::Generation;
use super::vector::Vector;

/// The pause after a failure. It doubles with each further one, up to 8 s.
const PAUSE_FIRST: Duration = Duration::from_millis(500);
const PAUSE_DOUBLINGS_MAX: u32 = 4;

/// The time between probes while no client searches. They also keep a server from unloading its model.
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// One model gives slightly different vectors on different hardware.
const SAME_MODEL_COSINE_MIN: f32 = 0.98;

/// The servers behind a gateway may have different names for one model.
const MODEL_NAMES_MAX: usize = 8;

/// A model is known by its vector for the probe, because an operator can replace it under the same name.
struct Model {
    generation: Generation,
    probe: Vector,
    names: Vec<Option<String>>,
    /// The vectors of the first [`SAMPLES`]. The node asks for no other text before it has all.
    samples: Vec<Vector>,
    samples_per_request: usize,
}

pub(super) struct Endpoint {
    model: Option<Model>,
    /// Why searches do not ask the endpoint: for callers, and for operators.
    pub(super) fault: Option<(WordsOnly, String)>,
    /// Failures in a row.
    pub(super) failures: u32,
    /// No request begins before this time.
    pub(super) paused_until: Instant,
    pub(super) probe_at: Instant,
    probed_at: Instant,
}

impl Endpoint {
    pub(super) fn new(now: Instant) -> Self {
        Self { model: None, fault: None, failures: 0, paused_until: now, probe_at: now, probed_at: now }
    }

    /// The present model, if searches may ask it.
    pub(super) fn usable(&self) -> Result<Generation, WordsOnly> {
        match (&self.fault, &self.model) {
            (Some((reason, _)), _) => Err(*reason),
            (None, Some(model)) if self.next_samples().is_none() => Ok(model.generation),
            (None, _) => Err(WordsOnly::VectorsMissing),
        }
    }

    /// The model that gave an answer, if it is the known one.
    fn model_of(&mut self, Embedded { model_name, vectors }: &Embedded) -> Result<&mut Model, EmbedError> {
        let model = self.model.as_mut().filter(|model| model.names.contains(model_name));
        let model = model.ok_or(EmbedError::Invalid("names another model"))?;
        if vectors.iter().any(|vector| vector.dimensions() != model.probe.dimensions()) {
            return Err(EmbedError::Invalid("has a vector with another number of dimensions"));
        }
        Ok(model)
    }

    /// Returns the vectors of an answer, if they fit the known model.
    pub(super) fn accept(&mut self, texts: &[&str], answer: Embedded) -> Result<Vec<Vector>, EmbedError> {
        let (model, mut vectors) = (self.model_of(&answer)?, answer.vectors);
        if vectors.iter().any(Vector::is_zero) {
            return Err(EmbedError::Invalid("has a vector of zeros"));
        }
        for (text, vector) in texts.iter().zip(&mut vectors) {
            vector.chance = chance::measure(text, vector, &model.samples);
        }
        Ok(vectors)
    }

    /// The samples for one request, if the known model lacks any.
    pub(super) fn next_samples(&self) -> Option<&'static [&'static str]> {
        let model = self.model.as_ref()?;
        SAMPLES[model.samples.len()..].chunks(model.samples_per_request).next()
    }

    /// Zeros are no fault here: a model of whole words has nothing else for a senseless text.
    pub(super) fn accept_samples(&mut self, answer: Embedded) -> Result<(), EmbedError> {
        self.model_of(&answer)?.samples.extend(answer.vectors);
        if self.fault.is_some() && self.next_samples().is_none() {
            self.probe_within(Duration::ZERO);
        }
        Ok(())
    }

    pub(super) fn halve_samples(&mut self) {
        if let Some(model) = &mut self.model {
            model.samples_per_request = (model.samples_per_request / 2).max(1);
        }
    }

    /// Whether the known model gave this vector for the probe.
    pub(super) fn has_model(&self, probe: &Vector) -> bool {
        self.model.as_ref().is_some_and(|model| {
            model.probe == *probe || model.probe.cosine(probe).is_some_and(|cosine| cosine >= SAME_MODEL_COSINE_MIN)
        })
    }

    pub(super) fn set_model(&mut self, generation: Generation, probe: Vector) {
        let (names, samples) = (Vec::new(), Vec::new());
        self.model = Some(Model { generation, probe, names, samples, samples_per_request: SAMPLES.len() });
    }

    pub(super) fn probed(&mut self, model_name: Option<String>, now: Instant) {
        if let Some(model) = self.model.as_mut().filter(|model| !model.names.contains(&model_name)) {
            model.names.insert(0, model_name);
            model.names.truncate(MODEL_NAMES_MAX);
        }
        self.probed_at = now;
        // A search may have failed while the probe was on its way.
        self.probe_at = if self.paused_until > now { self.paused_until } else { now + PROBE_INTERVAL_MAX };
    }

    /// Makes the next probe due at most this long after the last one.
    pub(super) fn probe_within(&mut self, interval: Duration) {
        self.probe_at = self.probe_at.min(self.probed_at + interval);
    }

    /// Keeps searches away. Returns whether the fault is a new one.
    pub(super) fn set_fault(&mut self, error: &EmbedError) -> bool {
        let before = self.fault.replace((error.reason(), error.to_string()));
        before != self.fault
    }

    /// Keeps all requests away for a while.
    pub(super) fn pause(&mut self, error: &EmbedError, now: Instant) {
        // Requests that fail together count once.
        if self.paused_until <= now {
            let pause = PAUSE_FIRST * 2_u32.pow(self.failures.min(PAUSE_DOUBLINGS_MAX));
            // The nodes of a cluster should not return at the same moment.
            self.paused_until = now + pause.mul_f64(1.0 + rand::random::<f64>() / 4.0);
            self.failures = self.failures.saturating_add(1);
        }
        if let EmbedError::Status { retry_after: Some(wait), .. } = error {
            self.paused_until = self.paused_until.max(now + *wait);
        }
        self.probe_at = now;
    }

    /// Returns whether a fault has ended. The success of a request from before a pause does not end it, nor does
    /// that of a probe while samples are missing.
    pub(super) fn succeeded(&mut self, now: Instant) -> bool {
        if self.paused_until > now || self.next_samples().is_some() {
            return false;
        }
        self.failures = 0;
        self.fault.take().is_some()
    }
}
