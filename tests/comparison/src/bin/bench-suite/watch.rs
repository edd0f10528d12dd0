//! Watches how the logs and the memory of the nodes grow during a load.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rollcall_bench::Processes;
use tokio::time::MissedTickBehavior;

/// Much shorter than the time for which RocksDB keeps a full log file.
const LOG_INTERVAL: Duration = Duration::from_millis(50);
const MEMORY_INTERVAL: Duration = Duration::from_secs(1);

/// The total size of the write-ahead files in some directories, over time.
#[derive(Debug)]
pub(crate) struct LogWatch {
    directories: Vec<PathBuf>,
    /// The largest known size of each file, also of deleted files.
    sizes: HashMap<PathBuf, u64>,
    samples: Vec<(Instant, u64)>,
}

impl LogWatch {
    pub(crate) fn new(directories: Vec<PathBuf>) -> Self {
        Self { directories, sizes: HashMap::new(), samples: Vec::new() }
    }

    /// Takes samples until it is dropped.
    pub(crate) async fn run(&mut self) {
        let mut ticks = tokio::time::interval(LOG_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            self.sample();
        }
    }

    pub(crate) fn sample(&mut self) {
        for directory in &self.directories {
            for (path, bytes) in write_ahead_files(directory) {
                let most = self.sizes.entry(path).or_default();
                *most = bytes.max(*most);
            }
        }
        self.samples.push((Instant::now(), self.sizes.values().sum()));
    }

    /// How many bytes a node has written on average, in a window of this length that ends with the last growth.
    pub(crate) fn growth_before_rest(&self, length: Duration) -> Option<f64> {
        growth_before_rest(&self.samples, length).map(|bytes| bytes as f64 / self.directories.len() as f64)
    }
}

/// RocksDB's write-ahead files, such as `000012.log`, with their sizes.
fn write_ahead_files(directory: &Path) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let log = |entry: fs::DirEntry| {
        let path = entry.path();
        // RocksDB may have deleted the file.
        let bytes = entry.metadata().ok()?.len();
        path.extension().is_some_and(|extension| extension == "log").then_some((path, bytes))
    };
    entries.filter_map(log).collect()
}

fn growth_before_rest(samples: &[(Instant, u64)], length: Duration) -> Option<u64> {
    let last = samples.last()?.1;
    let (end, _) = samples.iter().find(|(_, bytes)| *bytes == last)?;
    let begin = end.checked_sub(length)?;
    // The last sample before the window. At that time, the load was already running.
    let (_, before) = samples.iter().rev().find(|(at, _)| *at <= begin)?;
    Some(last - before)
}

/// The resident sets of processes, by the time since the start.
#[derive(Debug)]
pub(crate) struct MemoryWatch {
    processes: Processes,
    started: Instant,
    pub(crate) samples: Vec<(Duration, Vec<Option<u64>>)>,
}

impl MemoryWatch {
    pub(crate) fn new(processes: Processes) -> Self {
        Self { processes, started: Instant::now(), samples: Vec::new() }
    }

    /// Takes samples until it is dropped.
    pub(crate) async fn run(&mut self) {
        let mut ticks = tokio::time::interval(MEMORY_INTERVAL);
        loop {
            ticks.tick().await;
            self.samples.push((self.started.elapsed(), self.processes.rss_bytes()));
        }
    }

    /// The first sample at this time or later. If there is none, the last sample.
    pub(crate) fn at(&self, moment: Duration) -> Option<&[Option<u64>]> {
        let found = self.samples.iter().find(|(at, _)| *at >= moment).or(self.samples.last());
        found.map(|(_, rss)| rss.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_measured_before_the_log_rests() {
        let started = Instant::now();
        let sample = |(second, bytes): (u64, u64)| (started + Duration::from_secs(second), bytes);
        let samples: Vec<_> = [(0, 5), (1, 5), (2, 100), (3, 150), (4, 210), (5, 210), (9, 210)].map(sample).into();
        let growth = |seconds| growth_before_rest(&samples, Duration::from_secs(seconds));
        assert_eq!(growth(1), Some(60));
        assert_eq!(growth(2), Some(110));
        assert_eq!(growth(4), Some(205));
        assert_eq!(growth(5), None, "there is no sample before the window");
        assert_eq!(growth_before_rest(&[], Duration::from_secs(1)), None);
    }

    #[test]
    fn log_watch_counts_only_write_ahead_files() {
        let directory = tempfile::tempdir().expect("a directory");
        for name in ["000004.log", "000007.sst", "LOG"] {
            fs::write(directory.path().join(name), "1234").expect("a file");
        }
        let mut watch = LogWatch::new(vec![directory.path().to_owned()]);
        watch.sample();
        fs::remove_file(directory.path().join("000004.log")).expect("a file to remove");
        fs::write(directory.path().join("000009.log"), "12").expect("a file");
        watch.sample();
        assert_eq!(watch.samples.iter().map(|(_, bytes)| *bytes).collect::<Vec<_>>(), [4, 6]);
    }
}
