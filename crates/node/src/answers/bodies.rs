//! Bounds the memory of bodies that clients share. A body counts until the last client has read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

pub(super) struct SharedBodies {
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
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
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes: Arc::default(), bytes_max }
    }

    /// Returns the same text as a body that counts with `own_bytes`. None if there is no room for it.
    pub(super) fn share(&self, text: &Bytes, own_bytes: usize) -> Option<Bytes> {
        let add = |bytes: usize| bytes.checked_add(own_bytes).filter(|bytes| *bytes <= self.bytes_max);
        self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Bytes::from_owner(SharedBody { text: text.clone(), own_bytes, all_bytes: self.bytes.clone() }))
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}
