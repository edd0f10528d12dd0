//! Reports what a test could not try on this machine.
//!
//! Rust's tests only pass or fail. So a skip is a line in the file `$GATE_SKIPS`, and `scripts/test` lists these lines at
//! its end. `scripts/lib/skips.sh` describes the file, and says how to get each thing that can be missing.

use std::fs::OpenOptions;
use std::io::Write;

/// What the machine lacks.
#[derive(Clone, Debug)]
pub enum Missing<'a> {
    /// A program or library that the gate installs, by its name.
    Tool(&'a str),
    /// A Docker engine, Compose or the base image, with the reason.
    Docker(String),
    /// The right to make network namespaces, to mount, or to raise a limit, with the reason.
    Root(String),
    /// The program or the sources of an earlier release, with the reason.
    Release(String),
    /// The files that `scripts/package` builds.
    Package,
}

/// Records that the running test leaves out `what`.
#[expect(clippy::print_stderr, reason = "outside the gate, only the test's output shows the skip")]
pub fn skip(what: &str, missing: Missing<'_>) {
    let (kind, why) = match missing {
        Missing::Tool(name) => ("tool", format!("{name} is not installed")),
        Missing::Docker(why) => ("docker", why),
        Missing::Root(why) => ("root", why),
        Missing::Release(why) => ("release", why),
        Missing::Package => ("package", "no package was built".to_owned()),
    };
    eprintln!("skipped {what}: {why}");
    let Some(path) = std::env::var_os("GATE_SKIPS") else { return };
    let line = [kind, &test_name(), what, &why].map(|field| field.replace(['\t', '\n'], " ")).join("\t") + "\n";
    // One write to the end of the file, so that lines of tests that run at once do not mix.
    let written = OpenOptions::new().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
    written.expect("the list of skips can be written");
}

/// Nextest starts a process for each test, with its name as an argument. Other threads than the test's may skip too.
fn test_name() -> String {
    let program = std::env::current_exe().expect("the path of this program");
    let program = program.file_name().unwrap_or_default().to_string_lossy();
    let program = program.rsplit_once('-').map_or(&*program, |(name, _hash)| name);
    let test = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    format!("{program} {}", test.unwrap_or_default())
}
