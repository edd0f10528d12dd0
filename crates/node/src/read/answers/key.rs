//! Tells the answers about the same instances apart.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use aws_lc_rs::digest;
use rollcall_registry::WallTime;

/// A SHA-256 hash. So a long filter takes no more memory than others, and no client can make two of them collide.
pub(super) type Fingerprint = [u8; 32];

/// Collects what a value would hash. By the contract of [`Hash`], unequal values write different bytes.
struct Transcript(Vec<u8>);

impl Hasher for Transcript {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        unreachable!("a value only writes to its hasher")
    }
}

pub(super) fn fingerprint(value: &impl Hash) -> Fingerprint {
    let mut transcript = Transcript(Vec::with_capacity(256));
    value.hash(&mut transcript);
    digest::digest(&digest::SHA256, &transcript.0).as_ref().try_into().expect("a SHA-256 hash has 32 bytes")
}

/// Callers that ask for the same instances with equal keys share an answer.
#[derive(Clone, Copy, Debug)]
pub struct AnswerKey {
    pub(super) description: Fingerprint,
    pub(super) age_max: Option<Duration>,
    pub(super) changes_since: Option<WallTime>,
}

impl AnswerKey {
    /// The description begins with a name for the kind of answer. It has everything on which the bytes depend besides
    /// the search: the format, the compression, the text of the protocol's own filter.
    pub fn new(description: &impl Hash) -> Self {
        Self { description: fingerprint(description), age_max: None, changes_since: None }
    }

    /// For an answer that shows deadlines or loads, or depends on the time. It is made again at this age, even if no
    /// match has changed.
    #[must_use]
    pub fn with_age_max(self, age_max: Duration) -> Self {
        Self { age_max: Some(age_max), ..self }
    }

    /// For an answer that shows the changes after this time, so that the owner of a hidden instance learns of its
    /// removal. Keys that differ only in the time are equal.
    #[must_use]
    pub fn with_changes_since(self, since: WallTime) -> Self {
        Self { changes_since: Some(since), ..self }
    }

    pub(super) fn and(self, detail: impl Hash) -> Self {
        Self { description: fingerprint(&(self.description, detail)), ..self }
    }
}
