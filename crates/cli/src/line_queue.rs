//! Hands lines to a thread that writes them, so that a reader who hangs holds up nobody else.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Cheap to clone. Its thread lives as long as the process.
#[derive(Clone)]
pub(crate) struct LineQueue(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    has_lines: Condvar,
    is_idle: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Arc<[u8]>>,
    bytes: usize,
    /// The line that the thread is writing.
    current: Option<Arc<[u8]>>,
}

impl LineQueue {
    /// `write` gets each line, and whether that is the last one in the queue. It may block, and it may push lines.
    pub(crate) fn start(name: &str, mut write: impl FnMut(&[u8], bool) + Send + 'static) -> io::Result<Self> {
        let queue = Self(Arc::default());
        let source = queue.clone();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            loop {
                let (line, is_last) = source.next();
                write(&line, is_last);
            }
        })?;
        Ok(queue)
    }

    pub(crate) fn push(&self, line: &[u8]) {
        let mut state = self.state();
        state.bytes += line.len();
        state.lines.push_back(line.into());
        if state.current.is_none() {
            self.0.has_lines.notify_one();
        }
    }

    /// Drops the oldest lines until the rest has at most this size, and returns their number. The newest always stays,
    /// because it may say why the program ends.
    pub(crate) fn shorten(&self, bytes_max: usize) -> u64 {
        let mut state = self.state();
        let mut dropped = 0;
        while state.bytes > bytes_max && state.lines.len() > 1 {
            state.pop();
            dropped += 1;
        }
        dropped
    }

    /// Waits until all lines are written. False at the deadline.
    pub(crate) fn flush(&self, deadline: Instant) -> bool {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let is_busy = |state: &mut State| state.current.is_some() || !state.lines.is_empty();
        let waited = self.0.is_idle.wait_timeout_while(self.state(), timeout, is_busy);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        !is_busy(&mut state)
    }

    /// The lines that may not have arrived.
    pub(crate) fn unwritten(&self) -> Vec<Arc<[u8]>> {
        let state = self.state();
        state.current.iter().chain(&state.lines).cloned().collect()
    }

    fn next(&self) -> (Arc<[u8]>, bool) {
        let mut state = self.state();
        loop {
            let line = state.pop();
            state.current.clone_from(&line);
            if let Some(line) = line {
                return (line, state.lines.is_empty());
            }
            self.0.is_idle.notify_all();
            state = self.0.has_lines.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// A panic's message comes here too, so a poisoned lock must not cause another one.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn pop(&mut self) -> Option<Arc<[u8]>> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn newest_lines_wait_for_a_reader_that_hangs() {
        let (written, read) = mpsc::sync_channel(0);
        let (began, has_begun) = mpsc::channel();
        let queue = LineQueue::start("test", move |line, is_last| {
            began.send(()).unwrap();
            written.send((line.to_vec(), is_last)).unwrap();
        });
        let queue = queue.unwrap();
        queue.push(b"first");
        has_begun.recv().unwrap();
        for line in [b"aa", b"bb", b"cc"] {
            queue.push(line);
        }
        assert_eq!(queue.shorten(4), 1);
        assert!(!queue.flush(Instant::now()));
        assert_eq!(queue.shorten(0), 1, "the newest line stays");
        queue.push(b"last");
        let lines: Vec<_> = read.iter().take(3).collect();
        assert_eq!(lines, [(b"first".to_vec(), true), (b"cc".to_vec(), false), (b"last".to_vec(), true)]);
        assert!(queue.flush(Instant::now() + Duration::from_secs(60)));
    }
}
