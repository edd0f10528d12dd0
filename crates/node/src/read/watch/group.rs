//! A group of watchers of one feed. The hub delivers changes to them one after the other, so they need no task each.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_net::client_stream::{self, ClientStream, DirectWrite};
use rollcall_registry::Revision;
use slab::Slab;

use super::feed::{Buffer, Changes, Fetched};
use super::watcher::EVENT_BYTES_MAX;

/// The group is locked while the hub writes to its watchers. With this number, that takes a fraction of a
/// millisecond.
const WATCHERS_MAX: usize = 32;

pub(super) struct WatcherGroup {
    buffer: Arc<Mutex<Buffer>>,
    readers: Mutex<Slab<Reader>>,
    watchers: AtomicUsize,
}

/// A watcher's position in the feed.
struct Reader {
    /// The number of its next commit.
    next: u64,
    /// The last revision that was written directly.
    written_up_to: Revision,
    waiting: Option<Waiting>,
}

/// A watcher that has everything and waits for more.
struct Waiting {
    waker: Waker,
    /// If set, the hub writes to this connection and wakes the watcher only if it must.
    client_stream: Option<ClientStream>,
}

impl WatcherGroup {
    pub(super) fn new(buffer: Arc<Mutex<Buffer>>) -> Self {
        Self { buffer, readers: Mutex::default(), watchers: AtomicUsize::new(0) }
    }

    pub(super) fn watchers(&self) -> usize {
        self.watchers.load(Ordering::Relaxed)
    }

    pub(super) fn has_room(&self) -> bool {
        self.watchers() < WATCHERS_MAX
    }

    pub(super) fn add_reader(&self, next: u64) -> usize {
        self.watchers.fetch_add(1, Ordering::Relaxed);
        self.readers.lock().insert(Reader { next, written_up_to: Revision(0), waiting: None })
    }

    pub(super) fn leave(&self, index: usize) {
        self.readers.lock().remove(index);
        self.watchers.fetch_sub(1, Ordering::Relaxed);
    }

    /// The next commit of the slowest watcher that has not fallen behind the buffer's `first` commit.
    pub(super) fn slowest(&self, first: u64) -> Option<u64> {
        self.readers.lock().iter().map(|(_, reader)| reader.next).filter(|next| *next >= first).min()
    }

    /// Stops direct writes until the watcher waits again.
    pub(super) fn fetch(&self, index: usize, bytes_max: usize) -> Fetched {
        let reader = &mut self.readers.lock()[index];
        reader.waiting = None;
        let fetched = self.buffer.lock().after(reader.next, bytes_max);
        if let Fetched::Commits(commits) = &fetched {
            reader.next += commits.len() as u64;
        }
        fetched
    }

    pub(super) fn written_up_to(&self, index: usize) -> Revision {
        self.readers.lock()[index].written_up_to
    }

    /// Ready when there may be something to fetch.
    pub(super) fn poll_changes(&self, index: usize, waker: &Waker, client_stream: Option<&ClientStream>) -> Poll<()> {
        let reader = &mut self.readers.lock()[index];
        // The hub adds a commit to the buffer before it locks the group. So this cannot miss one.
        if reader.next < self.buffer.lock().end() {
            return Poll::Ready(());
        }
        reader.waiting = Some(Waiting { waker: waker.clone(), client_stream: client_stream.cloned() });
        Poll::Pending
    }

    /// Writes new commits to the watchers that wait, or wakes them.
    pub(super) fn deliver(&self) {
        let readers = &mut *self.readers.lock();
        let end = self.buffer.lock().end();
        let mut batch = None;
        for (_, reader) in readers.iter_mut().filter(|(_, reader)| reader.next < end) {
            let Some(waiting) = &reader.waiting else { continue };
            let written = waiting.client_stream.as_ref().map_or(DirectWrite::Busy, |client_stream| {
                // Nearly all watchers are at the same position, so they share one batch.
                if batch.as_ref().is_none_or(|batch: &EncodedBatch| batch.first != reader.next) {
                    batch = EncodedBatch::after(reader.next, &self.buffer.lock());
                }
                batch.as_ref().map_or(DirectWrite::Busy, |batch| client_stream.write_directly(&batch.chunk))
            });
            if let (Some(batch), DirectWrite::Complete | DirectWrite::Partial) = (&batch, written) {
                (reader.next, reader.written_up_to) = (batch.end, batch.last);
            }
            if written != DirectWrite::Complete
                && let Some(waiting) = reader.waiting.take()
            {
                waiting.waker.wake();
            }
        }
    }
}

/// Commits as one HTTP chunk, for all watchers at the same position.
struct EncodedBatch {
    first: u64,
    end: u64,
    last: Revision,
    chunk: Bytes,
}

impl EncodedBatch {
    /// None if the watcher must fetch by itself.
    fn after(next: u64, buffer: &Buffer) -> Option<Self> {
        let Fetched::Commits(commits) = buffer.after(next, EVENT_BYTES_MAX) else { return None };
        let chunk = client_stream::encode_chunk(commits.iter().map(Changes::frames));
        let last = commits.last().map_or(Revision(0), Changes::last);
        Some(Self { first: next, end: next + commits.len() as u64, last, chunk })
    }
}
