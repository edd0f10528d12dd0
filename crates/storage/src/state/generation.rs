//! A generation is a RocksDB directory with a checkpointed state, and the file `CURRENT` names the current one. An
//! installed snapshot becomes the next generation, and then `CURRENT` changes in one step. A start removes all other
//! generations.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rocksdb::{DEFAULT_COLUMN_FAMILY_NAME, FlushOptions};

use super::rows::{FAMILIES, RowIndex, Table, cf};
use crate::codec::{self, CodecError, Kind};
use crate::failure::{DatabaseMonitor, Health};
use crate::fs::{create_dir, read_if_present, replace, sync_dir};
use crate::rocks::{self, Database, DatabaseError};

pub(crate) const CURRENT: &str = "CURRENT";
const FIRST: u64 = 1;

/// Memory for all write buffers of a generation.
const WRITE_BUFFERS_BYTES_MAX: usize = 8 << 20;
/// At this size of the WAL, RocksDB writes the buffers to files. A start reads the whole WAL.
const WAL_BYTES_MAX: u64 = 16 << 20;
/// At so many new files of instances, RocksDB merges them with the older ones. Ids arrive in no order, so each merge
/// rewrites nearly all instances. Other tables keep the default of 4: each checkpoint can replace all deadlines, and a
/// start would read every copy.
const UNMERGED_INSTANCE_FILES_MAX: i32 = 12;

#[derive(Debug, thiserror::Error)]
pub enum GenerationError {
    #[error("read state directory {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("write state directory {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("state directory {path} has no file CURRENT, but contains `{found}`")]
    CurrentMissing { path: PathBuf, found: String },
    #[error("the file CURRENT in state directory {path} is damaged")]
    CurrentDamaged {
        path: PathBuf,
        #[source]
        source: CodecError,
    },
    #[error("open the state in {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: DatabaseError,
    },
}

/// An open generation. Readers of an old one keep it open until they finish.
pub(crate) struct Generation {
    monitor: OnceLock<DatabaseMonitor>,
    // Declared before `dir`, so that the database closes before its directory is removed.
    pub(super) db: Database,
    /// Is empty until the rows were loaded.
    pub(super) index: Mutex<RowIndex>,
    number: u64,
    dir: GenerationDir,
}

struct GenerationDir {
    path: PathBuf,
    superseded: AtomicBool,
}

impl Drop for GenerationDir {
    fn drop(&mut self) {
        if self.superseded.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a superseded state; the next start will");
        }
    }
}

impl Generation {
    /// Opens the current generation, and removes all others. Creates the first one in a new directory.
    pub(super) fn open_current(states: &Path) -> Result<Self, GenerationError> {
        let read = |source| GenerationError::Read { path: states.to_owned(), source };
        // A killed process may have changed `CURRENT` without a flush. A power loss would undo that, after this
        // function has removed the old generation.
        sync_dir(states).map_err(|source| GenerationError::Write { path: states.to_owned(), source })?;
        let number = match read_if_present(&states.join(CURRENT)).map_err(read)? {
            Some(record) => codec::decode_record(Kind::Generation, CURRENT.as_bytes(), &record)
                .map_err(|source| GenerationError::CurrentDamaged { path: states.to_owned(), source })?,
            None => {
                if let Some(found) = generation_dirs(states).map_err(read)?.first() {
                    let found = found.display().to_string();
                    return Err(GenerationError::CurrentMissing { path: states.to_owned(), found });
                }
                // Written before the generation is created, because a start creates a missing first generation.
                point_at(states, FIRST)?;
                FIRST
            }
        };
        let current = states.join(number.to_string());
        for path in generation_dirs(states).map_err(read)? {
            if path != current {
                fs::remove_dir_all(&path).map_err(|source| GenerationError::Write { path, source })?;
            }
        }
        Self::open(current, number, number == FIRST)
    }

    /// Creates an empty next generation. It becomes current only by [`Self::make_current`].
    pub(super) fn make_next(&self) -> Result<Self, GenerationError> {
        let (states, number) = (self.states(), self.number + 1);
        let path = states.join(number.to_string());
        if path.exists() {
            fs::remove_dir_all(&path).map_err(|source| GenerationError::Write { path: path.clone(), source })?;
        }
        let next = Self::open(path, number, true)?;
        next.supersede();
        Ok(next)
    }

    /// Makes this generation the current one. Its rows must be durable.
    pub(super) fn make_current(&self) -> Result<(), GenerationError> {
        // If the write fails, it is unknown which generation is current. So both stay, and the next start removes one.
        self.dir.superseded.store(false, Ordering::Relaxed);
        point_at(self.states(), self.number)
    }

    /// Removes the directory when the last reader has finished.
    pub(super) fn supersede(&self) {
        self.dir.superseded.store(true, Ordering::Relaxed);
    }

    fn open(path: PathBuf, number: u64, create: bool) -> Result<Self, GenerationError> {
        if create {
            create_dir(&path).map_err(|source| GenerationError::Write { path: path.clone(), source })?;
        }
        let failed = |source| GenerationError::Open { path: path.clone(), source };
        let mut options = rocks::options(&path, create).map_err(|source| failed(source.into()))?;
        options.set_db_write_buffer_size(WRITE_BUFFERS_BYTES_MAX);
        options.set_write_buffer_size(WRITE_BUFFERS_BYTES_MAX / 2);
        options.set_max_total_wal_size(WAL_BYTES_MAX);
        // A column family that an earlier version did not have starts empty.
        options.create_missing_column_families(true);
        // Each step of a long write waits for the one before, so that they do not pile up in front of the log's flushes.
        let options = options.get_options_from_string("strict_bytes_per_sync=true");
        let options = options.map_err(|source| failed(source.into()))?;
        let families = FAMILIES.into_iter().map(|name| {
            let mut options = options.clone();
            if name == Table::Instances.name() {
                options.set_level_zero_file_num_compaction_trigger(UNMERGED_INSTANCE_FILES_MAX);
            }
            (name, options)
        });
        let db = Database::open(&path, &options, families).map_err(failed)?;
        let dir = GenerationDir { path, superseded: AtomicBool::new(false) };
        Ok(Self { monitor: OnceLock::new(), db, index: Mutex::default(), number, dir })
    }

    pub(super) fn monitor(&self, health: &Health) {
        self.monitor.get_or_init(|| health.monitor(&self.db));
    }

    /// Makes writes durable that were made without the WAL.
    pub(super) fn flush(&self) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let families = FAMILIES.into_iter().chain([DEFAULT_COLUMN_FAMILY_NAME]);
        let families: Vec<_> = families.map(|name| cf(&self.db, name)).collect();
        self.db.flush_cfs_opt(&families, &options)
    }

    fn states(&self) -> &Path {
        self.dir.path.parent().expect("a generation is in the state directory")
    }
}

fn point_at(states: &Path, number: u64) -> Result<(), GenerationError> {
    let record = codec::encode_record(Kind::Generation, CURRENT.as_bytes(), &number);
    replace(states, CURRENT, &record).map_err(|source| GenerationError::Write { path: states.to_owned(), source })
}

fn generation_dirs(states: &Path) -> io::Result<Vec<PathBuf>> {
    let mut dirs = Vec::new();
    for file in fs::read_dir(states)? {
        let path = file?.path();
        if path.is_dir() {
            dirs.push(path);
        }
    }
    Ok(dirs)
}
