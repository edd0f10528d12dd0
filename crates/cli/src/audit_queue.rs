//! Writes a node's audit log on a thread of its own. Drops no line: the node bounds the queue, and lets changes wait.

use std::fmt::Display;
use std::io;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rollcall_server::audit::backlog;

use crate::line_queue::LineQueue;
use crate::streams;

/// How long a node that ends waits for the reader, before and after it has made room in a pipe.
const EXIT_WAIT: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// `write` may block. The program must call [`finish`] before it ends.
pub(crate) fn start(mut write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let queue = LineQueue::start("audit", move |line, _| {
        backlog::note_written(line.len(), || write(line).unwrap_or_else(|error| log_instead(line, &error)));
    })?;
    assert!(QUEUE.set(queue).is_ok(), "a process has one audit log");
    Ok(())
}

pub(crate) fn write(line: &[u8]) {
    if let Some(queue) = QUEUE.get() {
        backlog::note_queued(line.len(), || queue.push(line));
    }
}

/// If the reader hangs, the node's own log gets the remaining lines.
pub(crate) fn finish() {
    let Some(queue) = QUEUE.get().filter(|queue| !queue.flush(Instant::now() + EXIT_WAIT)) else { return };
    streams::enlarge_pipes();
    if !queue.flush(Instant::now() + EXIT_WAIT) {
        queue.unwritten().iter().for_each(|line| log_instead(line, &"it is not read, and this node ends"));
    }
}

fn log_instead(line: &[u8], error: &dyn Display) {
    tracing::error!(%error, line = %String::from_utf8_lossy(line).trim_end(), "cannot write to the audit log");
}
