//! The limit on open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Only macOS has no hard limit, and it may refuse a soft one beyond this.
const OPEN_MAX: u64 = 10_240;

/// How many files this process may open once it has raised its limit.
pub(crate) fn open_files_max() -> u64 {
    raise_open_files();
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit on open files to the hard one: many workloads need more connections than the usual 1,024. If
/// this fails, the error shows when connections cannot be opened.
pub fn raise_open_files() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = current.map(|current| current.max(maximum.unwrap_or(OPEN_MAX)));
    let _ = setrlimit(Resource::Nofile, Rlimit { current: raised, maximum });
}
