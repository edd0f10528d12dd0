//! Bounds the memory of bodies that clients share. A body counts until the last client has read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

#[derive(Default)]
pub(super) struct SharedBodies {
    bytes: Arc<AtomicUsize>,
}

/// A body with its part of the memory.
struct SharedBody {
    text: Bytes,
    own_bytes: usize,
    all_bytes: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for SharedBody {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for SharedBody {
    fn drop(&mut self) {
        self.all_bytes.fetch_sub(self.own_bytes, Ordering::Relaxed);
    }
}

impl SharedBodies {
    /// Returns the same text as a body that counts with `own_bytes`. None if all would exceed `bytes_max`.
    pub(super) fn share(&self, text: &Bytes, own_bytes: usize, bytes_max: usize) -> Option<Bytes> {
        self.count(own_bytes, bytes_max, || text.clone())
    }

    /// Like [`Self::share`], but returns a copy, which has no spare capacity and counts with its length.
    pub(super) fn share_copy(&self, text: &[u8], bytes_max: usize) -> Option<Bytes> {
        self.count(text.len(), bytes_max, || Bytes::copy_from_slice(text))
    }

    fn count(&self, own_bytes: usize, bytes_max: usize, text: impl FnOnce() -> Bytes) -> Option<Bytes> {
        let add = |bytes: usize| bytes.checked_add(own_bytes).filter(|bytes| *bytes <= bytes_max);
        self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Bytes::from_owner(SharedBody { text: text(), own_bytes, all_bytes: self.bytes.clone() }))
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}
