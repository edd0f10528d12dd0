//! Notices when the host disturbs a measurement, by withholding processor time or by pausing the disk. It never looks at
//! the measured system or at its result.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::machine::ProcessorTime;

/// Of the time of all processors. The share of the wanted time would not do: the host takes a moment to wake an idle
/// processor, so a light load can lose a third of that while a heavy one loses nearly nothing.
const STOLEN_PERCENT_MAX: u64 = 10;

/// Hundreds of times as long as a usual flush. With the interval below, every pause of over 200 ms is noticed.
const FLUSH_MS_MAX: u64 = 150;

/// So rare that the probe takes less than a hundredth of the disk's time.
const FLUSH_INTERVAL: Duration = Duration::from_millis(50);
const FLUSH_BYTES: usize = 4_096;

/// What the host did during a measurement. A value is `None` if it is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Host {
    /// The share of the wanted processor time that the host gave to others.
    pub(crate) stolen_percent: Option<u64>,
    /// The same time as a share of the time of all processors, busy or idle.
    pub(crate) stolen_percent_of_all: Option<u64>,
    /// The slowest flush of the probe.
    pub(crate) flush_ms_max: Option<u64>,
}

impl Host {
    pub(crate) fn has_disturbed(self) -> bool {
        self.stolen_percent_of_all > Some(STOLEN_PERCENT_MAX) || self.flush_ms_max > Some(FLUSH_MS_MAX)
    }
}

/// Watches the host while `work` runs. `data` is the directory for the data of the nodes.
pub(crate) async fn watch<T>(data: &Path, work: impl Future<Output = T>) -> io::Result<(T, Host)> {
    let file = tempfile::tempfile_in(data)?;
    // Later flushes overwrite this block. So they need no commit of the journal, which waits for the nodes' files.
    flush(&file)?;
    // The probe also ends if this future is dropped, because that drops the sender.
    let (running, ended) = mpsc::sync_channel(0);
    let probe = thread::Builder::new().name("disk-probe".to_owned()).spawn(move || slowest_flush(&file, &ended))?;
    let before = ProcessorTime::now();
    let result = work.await;
    let times = ProcessorTime::now().zip(before);
    drop(running);
    let slowest = probe.join().expect("the probe does not panic")?;
    let host = Host {
        stolen_percent: times.and_then(|(now, before)| now.stolen_percent_since(before)),
        stolen_percent_of_all: times.and_then(|(now, before)| now.stolen_percent_of_all_since(before)),
        flush_ms_max: u64::try_from(slowest.as_millis()).ok(),
    };
    Ok((result, host))
}

fn slowest_flush(file: &File, ended: &Receiver<()>) -> io::Result<Duration> {
    let mut slowest = flush(file)?;
    while ended.recv_timeout(FLUSH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        slowest = slowest.max(flush(file)?);
    }
    Ok(slowest)
}

fn flush(file: &File) -> io::Result<Duration> {
    let started = Instant::now();
    file.write_all_at(&[0xA5; FLUSH_BYTES], 0)?;
    file.sync_data()?;
    Ok(started.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_disturbs_by_steal_time_or_by_a_slow_flush() {
        let disturbed = |stolen_percent_of_all, flush_ms_max| {
            Host { stolen_percent: Some(50), stolen_percent_of_all, flush_ms_max }.has_disturbed()
        };
        assert!(!disturbed(None, None) && !disturbed(Some(10), Some(150)));
        assert!(disturbed(Some(11), Some(0)) && disturbed(None, Some(151)));
    }
}
