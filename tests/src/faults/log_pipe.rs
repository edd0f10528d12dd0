//! A log collector that can hang.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat};

const POLL_PAUSE: Duration = Duration::from_millis(10);

/// A named pipe, whose content a thread appends to a file.
#[derive(Debug)]
pub struct LogPipe {
    path: PathBuf,
    collector: Arc<Mutex<Collector>>,
    /// The thread ends when this is dropped.
    _running: SyncSender<()>,
}

#[derive(Debug)]
struct Collector {
    pipe: File,
    log: File,
    hangs: bool,
}

impl LogPipe {
    pub fn new(log: &Path) -> Self {
        let path = log.with_extension("pipe");
        mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR).expect("a named pipe");
        let non_blocking = OFlags::NONBLOCK.bits().cast_signed();
        let pipe = File::options().read(true).write(true).custom_flags(non_blocking).open(&path).expect("the pipe");
        let log = File::options().create(true).append(true).open(log).expect("a log file");
        let collector = Arc::new(Mutex::new(Collector { pipe, log, hangs: false }));
        let watched = Arc::clone(&collector);
        let (running, ended) = mpsc::sync_channel(0);
        thread::spawn(move || {
            while ended.recv_timeout(POLL_PAUSE) == Err(RecvTimeoutError::Timeout) {
                watched.lock().expect("no panic while locked").collect();
            }
        });
        Self { path, collector, _running: running }
    }

    /// Where a program writes.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A collector that begins to hang leaves the pipe full, so the next line has no room.
    pub fn set_hanging(&self, hangs: bool) {
        let mut collector = self.collector.lock().expect("no panic while locked");
        collector.hangs = hangs;
        if hangs {
            for bytes in [4_096, 1] {
                while collector.pipe.write(&vec![0; bytes]).is_ok() {}
            }
        }
        collector.collect();
    }
}

impl Collector {
    /// Leaves out the zeros that have filled the pipe.
    fn collect(&mut self) {
        if !self.hangs {
            let mut bytes = Vec::new();
            let error = self.pipe.read_to_end(&mut bytes).expect_err("this process keeps the pipe open");
            assert_eq!(error.kind(), ErrorKind::WouldBlock);
            bytes.retain(|byte| *byte != 0);
            self.log.write_all(&bytes).expect("a writable file");
        }
    }
}
