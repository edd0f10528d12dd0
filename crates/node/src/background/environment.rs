//! Problems of a node's environment that do not stop it. The node logs them when it starts, and `/readyz?verbose`
//! lists them.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use rollcall_net::Warning;
use rollcall_net::files::FileBudget;
use rustix::fs::StatVfs;

/// Whether cargo's profile `dev` made this program.
pub(crate) const IS_QUICK_BUILD: bool = cfg!(debug_assertions);

/// Every write waits for a flush at two nodes or more. A flush that takes longer is slower than most networks.
const FLUSH_MAX: Duration = Duration::from_millis(20);

/// So many that one slow flush does not change the median.
const FLUSHES: usize = 5;

const FLUSH_BYTES: usize = 4 << 10;

/// Removed after use. After a crash, the next start overwrites it.
const PROBE_FILE: &str = "flush-probe";

/// RocksDB needs room to rewrite data before it deletes the old files.
const FREE_PERMILLE_MIN: u64 = 100;

/// This is enough on a disk of any size.
const FREE_BYTES_ENOUGH: u64 = 20 << 30;

/// Beyond this, the logs of two nodes are hard to compare.
const CLOCK_OFFSET_MS_MAX: i64 = 1_000;

/// The `f_type` of file systems that lose data or ignore flushes; see statfs(2).
const UNFIT_FILESYSTEMS: [(i64, &str); 3] = [
    (0x0102_1994, "tmpfs, in memory: a restart of the machine loses acknowledged writes"),
    (0x8584_58f6, "ramfs, in memory: a restart of the machine loses acknowledged writes"),
    (0x794c_7630, "overlayfs, usually a container's own layer: it is deleted with the container, so mount a volume"),
];

/// Checks what does not change while the node runs. Blocks for some flushes.
pub(crate) fn check(data_dir: &Path, files: &FileBudget) -> Vec<Warning> {
    [slow_flush(median_flush(data_dir)), unfit_filesystem(filesystem(data_dir)), files.warning()]
        .into_iter()
        .flatten()
        .collect()
}

/// Only for the log. Among a node's warnings, it would make every cluster of `scripts/run` look degraded.
pub(crate) fn quick_build() -> Option<Warning> {
    let detail = "this is a quick build, without optimisation: do not measure or deploy it; build with --release";
    IS_QUICK_BUILD.then(|| Warning { name: "quick_build", detail: detail.to_owned() })
}

/// How long a small durable write takes.
fn median_flush(data_dir: &Path) -> io::Result<Duration> {
    let path = data_dir.join(PROBE_FILE);
    let mut file = OpenOptions::new().create(true).write(true).truncate(true).open(&path)?;
    let mut flush = || {
        let started_at = Instant::now();
        file.write_all(&[0; FLUSH_BYTES])?;
        file.sync_data()?;
        Ok(started_at.elapsed())
    };
    let took: io::Result<Vec<Duration>> = (0..FLUSHES).map(|_| flush()).collect();
    fs::remove_file(&path)?;
    Ok(median(took?))
}

fn median(mut durations: Vec<Duration>) -> Duration {
    durations.sort_unstable();
    durations[durations.len() / 2]
}

fn slow_flush(median: io::Result<Duration>) -> Option<Warning> {
    let detail = match median {
        Ok(median) if median <= FLUSH_MAX => return None,
        Ok(median) => format!(
            "a small durable write takes {} ms, more than {} ms: every write waits for one",
            median.as_millis(),
            FLUSH_MAX.as_millis()
        ),
        Err(error) => format!("cannot measure how long a durable write takes: {error}"),
    };
    Some(Warning { name: "slow_flush", detail })
}

#[cfg(target_os = "linux")]
fn filesystem(data_dir: &Path) -> i64 {
    rustix::fs::statfs(data_dir).map_or(0, |stat| stat.f_type)
}

/// Other systems have no such numbers.
#[cfg(not(target_os = "linux"))]
fn filesystem(_: &Path) -> i64 {
    0
}

fn unfit_filesystem(kind: i64) -> Option<Warning> {
    let (_, what) = UNFIT_FILESYSTEMS.iter().find(|(type_id, _)| *type_id == kind)?;
    Some(Warning { name: "filesystem", detail: format!("the data directory is on {what}") })
}

/// Size and free space of the data directory's file system, in bytes.
pub(crate) fn disk_space(data_dir: &Path) -> Option<(u64, u64)> {
    let StatVfs { f_frsize, f_blocks, f_bavail, .. } = rustix::fs::statvfs(data_dir).ok()?;
    Some((f_blocks.saturating_mul(f_frsize), f_bavail.saturating_mul(f_frsize)))
}

pub(crate) fn low_disk_space((size, free): (u64, u64)) -> Option<Warning> {
    let free_permille = free.saturating_mul(1_000).checked_div(size)?;
    if free_permille >= FREE_PERMILLE_MIN || free >= FREE_BYTES_ENOUGH {
        return None;
    }
    let (free_mib, percent) = (free >> 20, free_permille / 10);
    let detail =
        format!("only {free_mib} MiB ({percent} %) are free for the data directory; a full disk stops the node");
    Some(Warning { name: "disk_space", detail })
}

/// `offset_ms` is the offset of the peer whose clock differs most.
pub(crate) fn clock_offset(offset_ms: Option<i64>) -> Option<Warning> {
    let offset_ms = offset_ms.filter(|offset_ms| offset_ms.abs() > CLOCK_OFFSET_MS_MAX)?;
    let detail =
        format!("a peer's wall clock differs by {offset_ms} ms; this affects only the times in answers and logs");
    Some(Warning { name: "clock_offset", detail })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_flush_uses_the_median() {
        let ms = |all: [u64; FLUSHES]| median(all.into_iter().map(Duration::from_millis).collect());
        assert_eq!(slow_flush(Ok(ms([1, 500, 2, 20, 300]))), None);
        let slow = slow_flush(Ok(ms([1, 500, 2, 21, 300]))).unwrap();
        assert!(slow.detail.contains("takes 21 ms"), "{slow:?}");
        assert!(slow_flush(Err(io::ErrorKind::PermissionDenied.into())).is_some());
    }

    #[test]
    fn flush_probe_removes_its_file() {
        let dir = tempfile::tempdir().unwrap();
        assert!(median_flush(dir.path()).is_ok());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(median_flush(&dir.path().join("missing")).is_err());
    }

    #[test]
    fn volatile_filesystems_cause_a_warning() {
        for (kind, named) in
            [(0x0102_1994, Some("tmpfs")), (0x794c_7630, Some("overlayfs")), (0xef53, None), (0, None)]
        {
            let warning = unfit_filesystem(kind).map(|warning| warning.detail);
            assert_eq!(warning.is_some(), named.is_some(), "{warning:?}");
            assert!(warning.unwrap_or_default().contains(named.unwrap_or_default()));
        }
        #[cfg(target_os = "linux")]
        assert!(unfit_filesystem(filesystem(Path::new("/dev/shm"))).is_some(), "tmpfs on every Linux");
    }

    #[test]
    fn low_disk_space_causes_a_warning() {
        let gib = 1 << 30;
        for ((size, free), scarce) in [
            ((100 * gib, 10 * gib), false),
            ((100 * gib, 9 * gib), true),
            ((1_000 * gib, 21 * gib), false),
            ((0, 0), false),
        ] {
            assert_eq!(low_disk_space((size, free)).is_some(), scarce, "{free} of {size}");
        }
        assert!(disk_space(Path::new("/")).is_some_and(|(size, free)| size >= free));
    }

    #[test]
    fn large_clock_offset_causes_a_warning() {
        for (offset_ms, named) in [(None, false), (Some(1_000), false), (Some(1_001), true), (Some(-5_000), true)] {
            assert_eq!(clock_offset(offset_ms).is_some(), named, "{offset_ms:?}");
        }
    }
}
