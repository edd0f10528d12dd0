//! Describes the machine of the measurements.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// Enough for a median and a 99th percentile, and few enough for a slow disk.
const SYNCS: usize = 200;
const SYNC_BYTES: usize = 4_096;
/// The measurement of a slow disk ends after this time.
const SYNCS_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) cpu: String,
    pub(crate) cores: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) kernel: String,
    pub(crate) disk: Disk,
}

/// The disk with the data of the nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Disk {
    pub(crate) device: String,
    pub(crate) file_system: String,
    /// The time to append 4 KiB and flush them.
    pub(crate) fdatasync_us_p50: u64,
    pub(crate) fdatasync_us_p99: u64,
}

impl Machine {
    /// `data` is the directory for the data of the nodes.
    pub(crate) fn inspect(data: &Path) -> io::Result<Self> {
        let memory_kib = field("/proc/meminfo", "MemTotal").and_then(|text| text.split(' ').next()?.parse().ok());
        Ok(Self {
            cpu: field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
            cores: std::thread::available_parallelism().map_or(0, Into::into),
            memory_bytes: memory_kib.unwrap_or(0_u64) * 1_024,
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned(),
            disk: Disk::inspect(data)?,
        })
    }
}

impl Disk {
    fn inspect(data: &Path) -> io::Result<Self> {
        let data = data.canonicalize()?;
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let (device, file_system) = mount_of(&mounts, &data).unwrap_or_default();
        let us = fdatasync_us(&data)?;
        Ok(Self {
            device,
            file_system,
            fdatasync_us_p50: us[us.len() / 2],
            fdatasync_us_p99: us[(us.len() * 99 / 100).min(us.len() - 1)],
        })
    }

    /// Whether the directory is in memory, so that a flush costs nothing.
    pub(crate) fn is_memory(&self) -> bool {
        ["tmpfs", "ramfs"].contains(&self.file_system.as_str())
    }
}

/// The processor time of the whole machine since its start, in ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessorTime {
    used: u64,
    idle: u64,
    /// A virtual processor had work, but the host ran something else.
    stolen: u64,
}

impl ProcessorTime {
    /// `None` if the system does not tell.
    pub(crate) fn now() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let columns = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
        let ticks: Vec<u64> = columns.map(|column| column.parse().ok()).collect::<Option<_>>()?;
        let [user, nice, system, idle, io_wait, irq, soft_irq, stolen, ..] = ticks[..] else { return None };
        Some(Self { used: user + nice + system + irq + soft_irq, idle: idle + io_wait, stolen })
    }

    /// How much of the processor time that the machine wanted since `earlier` it did not get, in percent.
    pub(crate) fn stolen_percent_since(self, earlier: Self) -> Option<u64> {
        let (used, stolen) = (self.used.checked_sub(earlier.used)?, self.stolen.checked_sub(earlier.stolen)?);
        (100 * stolen).checked_div(used + stolen)
    }

    /// How much of the time of all processors since `earlier` the host took, in percent. Idle time counts too.
    pub(crate) fn stolen_percent_of_all_since(self, earlier: Self) -> Option<u64> {
        let all = |time: Self| time.used + time.idle + time.stolen;
        (100 * self.stolen.checked_sub(earlier.stolen)?).checked_div(all(self).checked_sub(all(earlier))?)
    }
}

/// The value of `key` in a file with lines `key: value`.
fn field(path: &str, key: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find(|line| line.split(':').next().is_some_and(|name| name.trim() == key))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

/// The device and the file system of a path. `mounts` is the content of `/proc/self/mountinfo`.
fn mount_of(mounts: &str, path: &Path) -> Option<(String, String)> {
    let found = mounts.lines().filter_map(|line| {
        let (mount, source) = line.split_once(" - ")?;
        let point = Path::new(mount.split(' ').nth(4)?);
        let mut source = source.split(' ');
        let (file_system, device) = (source.next()?, source.next()?);
        path.starts_with(point).then(|| (point.components().count(), device.to_owned(), file_system.to_owned()))
    });
    // If several mounts have the same path, the last one hides the others.
    found.max_by_key(|(depth, ..)| *depth).map(|(_, device, file_system)| (device, file_system))
}

/// Measures flushes of a growing file. The times are sorted, and there is at least one.
fn fdatasync_us(data: &Path) -> io::Result<Vec<u64>> {
    let path = data.join("fdatasync");
    let mut file = File::create(&path)?;
    let (started, mut us) = (Instant::now(), Vec::with_capacity(SYNCS));
    while us.is_empty() || (us.len() < SYNCS && started.elapsed() < SYNCS_TIME_MAX) {
        let one = Instant::now();
        file.write_all(&[0xA5; SYNC_BYTES])?;
        file.sync_data()?;
        us.push(u64::try_from(one.elapsed().as_micros()).unwrap_or(u64::MAX));
    }
    drop(file);
    fs::remove_file(&path)?;
    us.sort_unstable();
    Ok(us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_belongs_to_its_deepest_and_last_mount() {
        let mounts = "22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw\n\
                      23 22 0:21 / /data rw - tmpfs none rw\n\
                      24 22 0:22 / /data rw master:2 - xfs /dev/vdb rw\n";
        let mount = |path: &str| mount_of(mounts, Path::new(path)).expect("a mount");
        assert_eq!(mount("/data/x"), ("/dev/vdb".to_owned(), "xfs".to_owned()));
        assert_eq!(mount("/database"), ("/dev/vda".to_owned(), "ext4".to_owned()));
    }

    #[test]
    fn stolen_time_is_a_share_of_the_wanted_time() {
        let time = |stat| ProcessorTime::parse(stat).expect("a time");
        let earlier = time("cpu  100 1 20 5000 7 2 3 40 0 0\ncpu0 50 0 10 2500 3 1 1 20 0 0\n");
        let later = time("cpu  150 2 30 9000 70 6 13 65 0 0\n");
        assert_eq!(later.stolen_percent_since(earlier), Some(25));
        assert_eq!(later.stolen_percent_since(later), None);
        let half_idle = time("cpu  150 2 30 5090 17 6 13 65 0 0\n");
        assert_eq!(half_idle.stolen_percent_of_all_since(earlier), Some(12));
        assert_eq!(ProcessorTime::parse("cpu  100 1 20 5000\n"), None);
    }

    #[test]
    fn this_machine_can_be_described() {
        let directory = tempfile::tempdir().expect("a directory");
        let machine = Machine::inspect(directory.path()).expect("a machine");
        assert!(machine.cores > 0 && !machine.cpu.is_empty(), "{machine:?}");
        assert!(machine.disk.fdatasync_us_p50 <= machine.disk.fdatasync_us_p99);
    }
}
