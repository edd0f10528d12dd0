//! Counts requests of one kind, so that another task can tell whether any are under way.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

#[derive(Debug, Default)]
pub(crate) struct Activity {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// Ends a request when it is dropped.
pub(crate) struct Active<'a>(&'a Activity);

/// A moment in the history of an [`Activity`].
#[derive(Clone, Copy)]
pub(crate) struct Mark(u64);

impl Activity {
    pub(crate) fn begin(&self) -> Active<'_> {
        self.begun.fetch_add(1, SeqCst);
        Active(self)
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark(self.ended.load(SeqCst))
    }

    /// Whether no request was under way at the mark, and none has begun since.
    pub(crate) fn is_idle_since(&self, Mark(ended): Mark) -> bool {
        self.begun.load(SeqCst) == ended
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.is_idle_since(self.mark())
    }
}

impl Drop for Active<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, SeqCst);
    }
}
