//! Standard output and standard error. A command that keeps running never waits for their reader: a log collector that
//! hangs must stop neither a node nor the heartbeats of an instance.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::panic::PanicHookInfo;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::io::Errno;

use crate::line_queue::LineQueue;

/// About 20,000 lines of each stream. A reader that only pauses loses none.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// How long a program that ends waits for a reader: first with all lines, and then again with only the last ones.
const EXIT_WAIT: Duration = Duration::from_secs(2);

/// The last lines of both streams fit into a pipe of the largest size that Linux allows by default.
const LAST_BYTES_MAX: usize = 64 << 10;
#[cfg(target_os = "linux")]
const PIPE_BYTES_MAX: usize = 1 << 20;

/// The pause before the next attempt to write to a full stream that does not block.
const FULL_PAUSE: Duration = Duration::from_millis(10);

pub(crate) static STDOUT: Stream = Stream::new("standard output", |use_it| use_it(io::stdout().lock().as_fd()));
pub(crate) static STDERR: Stream = Stream::new("standard error", |use_it| use_it(io::stderr().lock().as_fd()));

/// Calls its argument with the stream's file, and keeps other threads from writing meanwhile.
type WithFile = fn(&mut dyn FnMut(BorrowedFd<'_>));

pub(crate) struct Stream {
    name: &'static str,
    with_file: WithFile,
    queue: OnceLock<LineQueue>,
    count_dropped: OnceLock<fn(u64)>,
    /// The dropped lines that the log has not mentioned yet.
    untold: AtomicU64,
}

impl Stream {
    const fn new(name: &'static str, with_file: WithFile) -> Self {
        Self { name, with_file, queue: OnceLock::new(), count_dropped: OnceLock::new(), untold: AtomicU64::new(0) }
    }

    /// From now on, [`Self::write`] returns at once. The program must call [`finish`] before it ends.
    pub(crate) fn stop_waiting(&'static self) -> io::Result<()> {
        let queue = LineQueue::start("output", |line, is_last| {
            // If the stream is closed, there is no place left to report that.
            let _ = self.write_now(line);
            // In a queue that is still full, the message itself would push a line out.
            if is_last {
                self.tell_of_dropped_lines();
            }
        })?;
        assert!(self.queue.set(queue).is_ok(), "a program runs one command");
        Ok(())
    }

    /// Tells `count` of each number of lines that this stream drops.
    pub(crate) fn report_dropped_lines(&self, count: fn(u64)) {
        self.count_dropped.get_or_init(|| count);
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.queue.get().is_some()
    }

    /// Writes whole lines, which stay together.
    pub(crate) fn write(&self, lines: &[u8]) {
        let Some(queue) = self.queue.get() else { return drop(self.write_now(lines)) };
        queue.push(lines);
        self.note_dropped(queue.shorten(QUEUED_BYTES_MAX));
    }

    /// Blocks until the reader has room.
    pub(crate) fn write_now(&self, mut bytes: &[u8]) -> io::Result<()> {
        let mut written = Ok(());
        (self.with_file)(&mut |file| {
            while !bytes.is_empty() && written.is_ok() {
                match rustix::io::write(file, bytes) {
                    Ok(count) => bytes = &bytes[count..],
                    Err(Errno::INTR) => {}
                    // A program under `rollcall run` shares the stream, and Node makes it non-blocking.
                    Err(Errno::AGAIN) => std::thread::sleep(FULL_PAUSE),
                    Err(error) => written = Err(error.into()),
                }
            }
        });
        written
    }

    fn note_dropped(&self, lines: u64) {
        if lines > 0 {
            self.untold.fetch_add(lines, Ordering::Relaxed);
            self.count_dropped.get().inspect(|count| count(lines));
        }
    }

    fn tell_of_dropped_lines(&self) {
        let lines = self.untold.swap(0, Ordering::Relaxed);
        if lines > 0 {
            tracing::error!(lines, "dropped lines, because {} was not read in time", self.name);
        }
    }
}

/// Makes the message of a panic take the way of the log. The usual hook would wait for the reader.
pub(crate) fn queue_panics() {
    std::panic::set_hook(Box::new(|panic: &PanicHookInfo<'_>| {
        let thread = std::thread::current();
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &format!("stack backtrace:\n{backtrace}");
        }
        STDERR.write(text.as_bytes());
    }));
}

/// Writes what is queued, and then the last message, which may be empty. Waits only some seconds for a reader.
pub(crate) fn finish(last_message: &str) {
    let streams = [&STDOUT, &STDERR];
    let queued = || streams.into_iter().filter_map(|stream| Some((stream, stream.queue.get()?)));
    let deadline = Instant::now() + EXIT_WAIT;
    let unread: Vec<_> = queued().filter(|(_, queue)| !queue.flush(deadline)).collect();
    for (stream, queue) in &unread {
        stream.note_dropped(queue.shorten(LAST_BYTES_MAX));
        stream.tell_of_dropped_lines();
    }
    STDERR.write(last_message.as_bytes());
    // A pipe may also be full although all earlier lines have fitted into it.
    let soon = Instant::now() + if unread.is_empty() { EXIT_WAIT } else { Duration::ZERO };
    if !queued().all(|(_, queue)| queue.flush(soon)) {
        enlarge_pipes();
        let deadline = Instant::now() + EXIT_WAIT;
        for (_, queue) in queued() {
            queue.flush(deadline);
        }
    }
}

/// A pipe keeps its content after this process has ended, so its reader gets the last lines whenever it goes on.
#[cfg(target_os = "linux")]
pub(crate) fn enlarge_pipes() {
    // This fails for any other kind of file.
    let _ = rustix::pipe::fcntl_setpipe_size(io::stdout(), PIPE_BYTES_MAX);
    let _ = rustix::pipe::fcntl_setpipe_size(io::stderr(), PIPE_BYTES_MAX);
}

/// Other systems cannot do that.
#[cfg(not(target_os = "linux"))]
pub(crate) fn enlarge_pipes() {}
