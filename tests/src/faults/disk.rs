//! A disk that can lose power or fail, and a wall clock that can jump. Preloaded libraries simulate both, and the
//! node does not notice them.

use std::ffi::CString;
use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use rand::RngExt;
use rand::rngs::SmallRng;
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use torn::Page;

#[path = "../../../crates/storage/tests/power_loss/torn.rs"]
mod torn;

/// The compiled libraries.
#[derive(Clone, Debug)]
pub struct Libraries {
    power_loss: PathBuf,
    wall_clock: PathBuf,
}

impl Libraries {
    /// Compiles the libraries beside this program, unless an earlier process has done that.
    pub fn build() -> Self {
        static LIBRARIES: OnceLock<Libraries> = OnceLock::new();
        let build = || Self {
            power_loss: build("power_loss", "../crates/storage/tests/power_loss/power_loss.c"),
            wall_clock: build("wall_clock", "src/faults/wall_clock.c"),
        };
        LIBRARIES.get_or_init(build).clone()
    }
}

/// Compiles a library, unless it is there. Its file name contains a hash of the source.
fn build(name: &str, source: &str) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(source);
    let mut hasher = DefaultHasher::new();
    hasher.write(&fs::read(&source).expect("the source of a library"));
    let program = std::env::current_exe().expect("the path of this program");
    let library = program.with_file_name(format!("{name}-{:016x}.so", hasher.finish()));
    if !library.exists() {
        // Another process may compile it at the same time.
        let own = library.with_extension(std::process::id().to_string());
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&own).arg(&source).args(["-ldl", "-lpthread"]);
        assert!(cc.status().expect("a C compiler `cc`").success(), "{} does not compile", source.display());
        fs::rename(&own, &library).expect("a file in the same directory");
    }
    library
}

/// What a disk does when a program flushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    Works,
    Fails,
    /// Reports success, and writes nothing.
    Ignored,
    Slow {
        delay_ms: u64,
    },
    /// Waits until the disk is set to something else.
    Hangs,
}

/// The disk and the wall clock of one node.
#[derive(Debug)]
pub struct Disk {
    libraries: Libraries,
    root: PathBuf,
    shadow: PathBuf,
    orders: PathBuf,
    clock: PathBuf,
}

impl Disk {
    /// `root` is the data directory of the node. The disk keeps its files beside it.
    pub fn new(libraries: Libraries, root: &Path) -> Self {
        fs::create_dir_all(root).expect("a data directory");
        let root = root.canonicalize().expect("the path of the directory");
        let beside = |name: &str| root.with_extension(name);
        let disk =
            Self { libraries, shadow: beside("shadow"), orders: beside("orders"), clock: beside("clock"), root };
        disk.set_flush(Flush::Works);
        disk.set_clock(0);
        disk
    }

    /// The environment variables of a process that uses this disk.
    pub fn environment(&self) -> Vec<(String, String)> {
        let text = |path: &Path| path.display().to_string();
        let preload = format!("{}:{}", text(&self.libraries.power_loss), text(&self.libraries.wall_clock));
        [
            ("LD_PRELOAD", preload),
            ("ROLLCALL_POWER_LOSS_ROOT", text(&self.root)),
            ("ROLLCALL_POWER_LOSS_SHADOW", text(&self.shadow)),
            ("ROLLCALL_POWER_LOSS_APPENDED", "1".to_owned()),
            ("ROLLCALL_POWER_LOSS_ORDERS", text(&self.orders)),
            ("ROLLCALL_WALL_CLOCK", text(&self.clock)),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .to_vec()
    }

    /// Takes effect at once, also while the process runs.
    pub fn set_flush(&self, flush: Flush) {
        let word = match flush {
            Flush::Works => "honest",
            Flush::Fails => "fail",
            Flush::Ignored => "lie",
            Flush::Slow { delay_ms } => &format!("d{delay_ms}"),
            Flush::Hangs => "stall",
        };
        fs::write(&self.orders, word).expect("a writable file");
    }

    /// Sets the offset of the wall clock.
    pub fn set_clock(&self, seconds: i64) {
        // The process has mapped this file, so it must not be replaced.
        let mut file =
            fs::File::options().create(true).truncate(false).write(true).open(&self.clock).expect("the clock's file");
        file.write_all(&seconds.to_ne_bytes()).expect("a writable file");
    }

    /// Makes this a new, empty disk, after the process was killed.
    pub fn erase(&self) {
        for directory in [&self.root, &self.shadow] {
            fs::remove_dir_all(directory).expect("remove the files of the disk");
        }
        fs::create_dir(&self.root).expect("a data directory");
    }

    /// Simulates a power loss, after the process was killed. Unflushed data is lost. In half of the cases, a part of
    /// it remains. Returns how many bytes were unflushed, and how many of them remain.
    pub fn lose_power(&self, random: &mut SmallRng) -> (u64, u64) {
        if !self.shadow.join("whole").exists() {
            // The process was killed before it wrote anything.
            if self.shadow.exists() {
                fs::remove_dir_all(&self.shadow).expect("remove the shadow");
            }
            return (0, 0);
        }
        let disk = self.shadow.join("disk");
        // A disk that ignores flushes writes nothing.
        let ignores_flushes = fs::read(&self.orders).is_ok_and(|order| order.starts_with(b"l"));
        let how = if ignores_flushes { 0 } else { random.random_range(0..4) };
        let unflushed = torn::tear(&self.shadow, &self.root, &disk, &mut |_, _| match how {
            0 | 1 => Page::Cut(0),
            // The disk has written the pages in order, up to some point.
            2 => match random.random_range(0..8192) {
                bytes @ 0..4096 => Page::Cut(bytes),
                _ => Page::Written,
            },
            _ => match random.random_range(0..8) {
                0 | 1 => Page::Zeros,
                2 => Page::Old,
                3 => Page::Cut(0),
                _ => Page::Written,
            },
        });
        fs::remove_dir_all(&self.root).expect("remove the files as the page cache had them");
        fs::rename(disk, &self.root).expect("replace them by those of the disk");
        fs::remove_dir_all(&self.shadow).expect("remove the shadow");
        (unflushed.bytes as u64, unflushed.written as u64)
    }
}

/// A small file system in memory, which tests can fill. Only the thread that mounted it and its child processes see
/// it. It disappears with the last of them.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Fails if this process may not mount file systems.
    #[expect(unsafe_code, reason = "a new mount namespace affects nothing outside of this thread")]
    pub fn mount(path: &Path, bytes: u64) -> std::io::Result<Self> {
        fs::create_dir_all(path)?;
        // SAFETY: open files stay shared with the other threads. Only the thread's view of mounts changes.
        unsafe { unshare_unsafe(UnshareFlags::NEWNS) }?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        let size = CString::new(format!("size={bytes}"))?;
        mount("rollcall", path, "tmpfs", MountFlags::empty(), Some(size.as_c_str()))?;
        Ok(Self { path: path.to_owned() })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }

    /// Leaves no byte free.
    pub fn fill(&self) {
        let mut file = fs::File::create(self.ballast()).expect("a file");
        for piece in [1 << 16, 1] {
            let bytes = vec![1; piece];
            while file.write_all(&bytes).is_ok() {}
        }
    }

    /// Frees the space that [`Self::fill`] has taken.
    pub fn clear(&self) {
        fs::remove_file(self.ballast()).expect("the file that fills the disk");
    }
}
