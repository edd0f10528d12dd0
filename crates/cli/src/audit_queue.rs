//! Writes a node's audit log on a thread of its own. Drops no line: the node bounds the queue, and lets changes wait.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use rollcall_server::audit::backlog;

use crate::audit_file::AuditFile;
use crate::line_queue::LineQueue;
use crate::streams;

/// How long a node that ends waits for the reader, before and after it has made room in a pipe.
const EXIT_WAIT: Duration = Duration::from_secs(1);

const UNWRITTEN_FILE: &str = "audit-unwritten.jsonl";

static QUEUE: OnceLock<LineQueue> = OnceLock::new();
static UNWRITTEN_PATH: OnceLock<PathBuf> = OnceLock::new();

/// Names the directory for the lines that still wait when the program ends.
pub(crate) fn keep_unwritten_lines_in(directory: &Path) {
    UNWRITTEN_PATH.get_or_init(|| directory.join(UNWRITTEN_FILE));
}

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

/// If the reader hangs, a file gets the remaining lines. The node's own log may have the same reader, so it is only the
/// last resort.
pub(crate) fn finish() {
    let Some(queue) = QUEUE.get().filter(|queue| !queue.flush(Instant::now() + EXIT_WAIT)) else { return };
    streams::enlarge_pipes();
    if queue.flush(Instant::now() + EXIT_WAIT) {
        return;
    }
    let lines = queue.unwritten();
    match append_to_unwritten(lines.concat()) {
        Ok(path) => {
            let (lines, path) = (lines.len(), path.display());
            tracing::error!(lines, %path, "the audit log is not read, so its last lines are in another file");
        }
        Err(error) => lines.iter().for_each(|line| log_instead(line, &error)),
    }
}

/// Waits only briefly, because the data directory may be on the disk that hangs.
fn append_to_unwritten(lines: Vec<u8>) -> io::Result<&'static Path> {
    let path = UNWRITTEN_PATH.get().ok_or(io::ErrorKind::NotFound)?;
    let (sender, written) = mpsc::sync_channel(1);
    std::thread::Builder::new()
        .spawn(move || sender.send(AuditFile::open(path.clone()).and_then(|mut file| file.write_all(&lines))))?;
    written.recv_timeout(EXIT_WAIT).map_err(|_| io::ErrorKind::TimedOut)??;
    Ok(path)
}

fn log_instead(line: &[u8], error: &dyn Display) {
    tracing::error!(%error, line = %String::from_utf8_lossy(line).trim_end(), "cannot write to the audit log");
}
