//! A feed buffers the changes for all watchers with the same query, until they have fetched them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_net::client_stream::ClientStream;
use rollcall_registry::Revision;
use smallvec::SmallVec;

use super::FeedQuery;
use super::change::{Change, Event, Payload};
use super::group::WatcherGroup;

/// The memory of a commit, without its content.
const COMMIT_BYTES: usize = 128;

/// An idle feed keeps room for this many commits.
const COMMITS_KEPT_FREE: usize = 8;

/// The changes that a feed published together.
#[derive(Clone, Debug)]
pub struct Changes {
    /// The encoded changes in their order. Empty without an encoding.
    frames: Bytes,
    /// The revision of each change, and where it ends in `frames`. Without an encoding, these positions only count
    /// memory.
    ends: SmallVec<(Revision, u32), 2>,
    /// The changes themselves, if there is no encoding. May begin with changes that no longer belong to this value.
    typed: Option<Arc<[Change<'static>]>>,
}

impl Changes {
    /// None if there are no events.
    pub(super) fn from_events(events: &[Event]) -> Option<Self> {
        let (frames, typed) = match events {
            [] => return None,
            [Event { payload: Payload::Change(_), .. }, ..] => {
                (Bytes::new(), Some(events.iter().filter_map(typed).collect()))
            }
            // All feeds that the change concerns share these bytes.
            [Event { payload: Payload::Frame(frame), .. }] => (frame.clone(), None),
            events => (events.iter().map(frame).collect::<Vec<_>>().concat().into(), None),
        };
        let mut end = 0;
        let ends = events.iter().map(|event| {
            end += event.bytes();
            (event.revision, u32::try_from(end).expect("a commit is some megabytes"))
        });
        Some(Self { ends: ends.collect(), frames, typed })
    }

    /// Removes the changes up to a revision. None if no change is left.
    pub(super) fn after(mut self, revision: Revision) -> Option<Self> {
        let known = self.ends.iter().take_while(|(changed, _)| *changed <= revision).count();
        if known > 0 {
            let cut = self.ends[known - 1].1;
            if self.typed.is_none() {
                self.frames = self.frames.split_off(cut as usize);
            }
            self.ends = self.ends[known..].iter().map(|(changed, end)| (*changed, end - cut)).collect();
        }
        (!self.ends.is_empty()).then_some(self)
    }

    /// All encoded changes in one piece.
    pub fn frames(&self) -> &Bytes {
        &self.frames
    }

    /// The changes themselves. Empty if the watch has an encoding.
    pub fn typed(&self) -> &[Change<'static>] {
        let all = self.typed.as_deref().unwrap_or_default();
        &all[all.len().saturating_sub(self.ends.len())..]
    }

    /// Each encoded change. Empty without an encoding.
    pub fn each(&self) -> impl Iterator<Item = Bytes> {
        let (mut begin, count) = (0, if self.typed.is_none() { self.ends.len() } else { 0 });
        self.ends[..count].iter().map(move |(_, end)| {
            let end = *end as usize;
            self.frames.slice(std::mem::replace(&mut begin, end)..end)
        })
    }

    /// The revision of the last change.
    pub fn last(&self) -> Revision {
        self.ends.last().expect("there is no commit without a change").0
    }

    fn bytes(&self) -> usize {
        self.ends.last().map_or(0, |(_, end)| *end as usize) + COMMIT_BYTES
    }
}

fn frame(event: &Event) -> &[u8] {
    match &event.payload {
        Payload::Frame(frame) => frame,
        Payload::Change(_) => &[],
    }
}

fn typed(event: &Event) -> Option<Change<'static>> {
    match &event.payload {
        Payload::Change(change) => Some(Change::clone(change)),
        Payload::Frame(_) => None,
    }
}

pub(super) struct Feed {
    pub(super) query: FeedQuery,
    buffer: Arc<Mutex<Buffer>>,
    groups: Mutex<SmallVec<Arc<WatcherGroup>, 1>>,
    /// The memory of all feeds of the node.
    total_bytes: Arc<AtomicUsize>,
}

#[derive(Debug)]
pub(super) struct Buffer {
    commits: VecDeque<Changes>,
    bytes: usize,
    /// The number of the first commit in the buffer.
    first_number: u64,
    /// The last revision that is no longer in the buffer.
    dropped_up_to: Revision,
    /// Whether the feed ended because the registry was replaced.
    is_closed: bool,
}

impl Buffer {
    fn drop_first(&mut self) {
        if let Some(dropped) = self.commits.pop_front() {
            self.first_number += 1;
            self.bytes -= dropped.bytes();
            self.dropped_up_to = dropped.last();
        }
    }

    /// A watcher whose next commit has a lower number has something to fetch.
    pub(super) fn end(&self) -> u64 {
        if self.is_closed { u64::MAX } else { self.first_number + self.commits.len() as u64 }
    }

    /// The commits from `next` on, up to about `bytes_max` but at least one.
    pub(super) fn after(&self, next: u64, bytes_max: usize) -> Fetched {
        let Some(skipped) = next.checked_sub(self.first_number) else { return Fetched::Lost };
        let mut bytes = 0;
        let waiting = self.commits.iter().skip(usize::try_from(skipped).expect("no more than are kept"));
        let fetched: SmallVec<Changes, 1> = waiting
            .take_while(|commit| {
                let fits = bytes == 0 || bytes + commit.bytes() <= bytes_max;
                bytes += commit.bytes();
                fits
            })
            .cloned()
            .collect();
        match fetched.is_empty() {
            false => Fetched::Commits(fetched),
            true if self.is_closed => Fetched::Lost,
            true => Fetched::UpToDate(self.commits.back().map_or(self.dropped_up_to, Changes::last)),
        }
    }
}

#[derive(Debug)]
pub(super) enum Fetched {
    /// In their order. Never empty.
    Commits(SmallVec<Changes, 1>),
    /// The watcher has everything up to this revision.
    UpToDate(Revision),
    /// The watcher was too slow, or the registry was replaced.
    Lost,
}

impl Feed {
    /// A feed for the changes after a revision.
    pub(super) fn new(query: FeedQuery, dropped_up_to: Revision, total_bytes: Arc<AtomicUsize>) -> Self {
        let buffer = Buffer { commits: VecDeque::new(), bytes: 0, first_number: 0, dropped_up_to, is_closed: false };
        Self { query, buffer: Arc::new(Mutex::new(buffer)), groups: Mutex::default(), total_bytes }
    }

    /// Changes the buffer, and updates the memory of all feeds.
    fn change(&self, change: impl FnOnce(&mut Buffer)) {
        let buffer = &mut *self.buffer.lock();
        let before = buffer.bytes;
        change(buffer);
        // A negative difference wraps around, and so does the sum.
        self.total_bytes.fetch_add(buffer.bytes.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Buffers a commit. The caller then delivers it to [`Self::groups`]. Drops old commits beyond `bytes_max`, but
    /// never the new one.
    pub(super) fn push(&self, commit: Changes, bytes_max: usize) {
        self.change(|buffer| {
            buffer.bytes += commit.bytes();
            buffer.commits.push_back(commit);
            while buffer.bytes > bytes_max && buffer.commits.len() > 1 {
                buffer.drop_first();
            }
        });
    }

    /// Ends the feed.
    pub(super) fn close(&self) {
        self.buffer.lock().is_closed = true;
    }

    /// All watchers, in groups.
    pub(super) fn groups(&self) -> SmallVec<Arc<WatcherGroup>, 1> {
        self.groups.lock().clone()
    }

    /// Drops the commits that all watchers have fetched.
    pub(super) fn drop_fetched(&self) {
        let groups = &mut *self.groups.lock();
        groups.retain(|group| group.watchers() > 0);
        // Watchers that fell behind the buffer do not count.
        let first_number = self.buffer.lock().first_number;
        let fetched = groups.iter().filter_map(|group| group.slowest(first_number)).min().unwrap_or(u64::MAX);
        self.change(|buffer| {
            while buffer.first_number < fetched && !buffer.commits.is_empty() {
                buffer.drop_first();
            }
            buffer.commits.shrink_to(COMMITS_KEPT_FREE);
        });
    }

    /// Drops the oldest commits beyond `bytes_max`.
    pub(super) fn trim(&self, bytes_max: usize) {
        self.change(|buffer| {
            while buffer.bytes > bytes_max {
                buffer.drop_first();
            }
        });
    }

    pub(super) fn watchers(&self) -> usize {
        self.groups.lock().iter().map(|group| group.watchers()).sum()
    }

    /// Adds a watcher that has everything up to a revision. It starts at the first buffered commit after that.
    pub(super) fn add_reader(self: &Arc<Self>, known: Revision) -> FeedReader {
        let groups = &mut *self.groups.lock();
        let group = groups.iter().find(|group| group.has_room()).cloned().unwrap_or_else(|| {
            let group = Arc::new(WatcherGroup::new(self.buffer.clone()));
            groups.push(group.clone());
            group
        });
        let next = {
            let buffer = self.buffer.lock();
            buffer.first_number + buffer.commits.partition_point(|commit| commit.last() <= known) as u64
        };
        FeedReader { feed: self.clone(), index: group.add_reader(next), group }
    }

    /// Whether the buffer has all changes after a revision.
    pub(super) fn has_all_after(&self, known: Revision) -> bool {
        let buffer = self.buffer.lock();
        buffer.dropped_up_to <= known && !buffer.is_closed
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.buffer.lock().bytes, Ordering::Relaxed);
    }
}

/// A watcher's position in a feed. The owner must call [`Self::leave`].
pub(super) struct FeedReader {
    pub(super) feed: Arc<Feed>,
    group: Arc<WatcherGroup>,
    index: usize,
}

impl FeedReader {
    /// Fetches the next commits, up to about `bytes_max` but at least one. Stops direct writes until the watcher
    /// waits again.
    pub(super) fn fetch(&mut self, bytes_max: usize) -> Fetched {
        self.group.fetch(self.index, bytes_max)
    }

    /// Waits until there may be something to fetch. Meanwhile the feed may write directly to the client's connection.
    pub(super) async fn wait_for_changes(&mut self, client_stream: Option<&ClientStream>) {
        poll_fn(|context| self.group.poll_changes(self.index, context.waker(), client_stream)).await;
    }

    /// The last revision that the feed wrote directly.
    pub(super) fn written_up_to(&self) -> Revision {
        self.group.written_up_to(self.index)
    }

    pub(super) fn leave(&self) {
        self.group.leave(self.index);
    }
}
