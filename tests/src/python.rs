//! Programs from PyPI and conda-forge.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A program in an environment that `scripts/lib/python-tools.sh` creates. None if it could not install the packages.
pub fn python_tool(environment: &str, program: &str) -> Option<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let home = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    let environment = cache.or(home)?.join("rollcall").join(environment);
    let path = environment.join("bin").join(program);
    (environment.join("installed").is_file() && path.is_file()).then_some(path)
}

/// A program in Python, or a script that starts one. It connects only to this machine.
pub fn python_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env("NO_PROXY", "*");
    // Otherwise the order of a set differs from run to run.
    command.env("PYTHONHASHSEED", "1");
    // Some machines forbid Python to keep compiled modules. Then each start compiles all libraries again, which takes
    // several times as long as the rest of the start.
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    // A new HTTP client reads a file of authorities as a whole, even if it never uses TLS. That takes some 25 ms. Of a
    // directory, it reads only what a certificate needs.
    command.env("SSL_CERT_FILE", "").env("SSL_CERT_DIR", "/etc/ssl/certs");
    command
}
