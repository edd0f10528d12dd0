//! Writes a node's audit log on a thread of its own. Drops no line: the node bounds the queue, and lets changes wait.

use std::io;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rollcall_server::audit::backlog;

use crate::line_queue::LineQueue;

/// How long a node that ends waits for the reader.
const EXIT_WAIT: Duration = Duration::from_secs(5);

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// `write` may block. The program must call [`finish`] before it ends.
pub(crate) fn start(mut write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let queue = LineQueue::start("audit", move |line, _| {
        if let Err(error) = write(line) {
            tracing::error!(%error, line = %String::from_utf8_lossy(line).trim_end(), "cannot write to the audit log");
        }
        backlog::note_written(line.len());
    })?;
    assert!(QUEUE.set(queue).is_ok(), "a process has one audit log");
    Ok(())
}

pub(crate) fn write(line: &[u8]) {
    if let Some(queue) = QUEUE.get() {
        backlog::note_queued(line.len(), || queue.push(line));
    }
}

pub(crate) fn finish() {
    if QUEUE.get().is_some_and(|queue| !queue.flush(Instant::now() + EXIT_WAIT)) {
        tracing::error!(
            bytes = backlog::bytes(),
            "the audit log is not read, so this node ends without its last lines"
        );
    }
}
