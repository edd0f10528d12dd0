//! The Python SDK of the previous release works with current nodes, and programs that were written for it work with the
//! current SDK. The release's own tests stand for such programs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use rollcall_tests::{Missing, binary_path, python_command, python_tool, skip, workspace};
use tempfile::TempDir;

use crate::command_line::run;
use crate::releases::LAST_RELEASE;

const ARCHIVE: &str = "python-sdk.tar.gz";

/// Their tests run with real nodes and with a `FakeCluster`, and have `[nodes]` or `[fake]` in their names.
const FILES: [&str; 4] = ["test_registrations.py", "test_search.py", "test_watches.py", "test_directories.py"];

/// Leaves out the tests that need a lease of a few seconds to survive. On a busy machine it may not, and the tests of a
/// release cannot be mended.
const WITHOUT_SHORT_LEASES: &str =
    "not (lease_is_renewed or survives_a_blocked_loop or lost_lease or newer_registration)";

/// This default only looked like the name of a strategy. It is `None` now, which has the same effect.
const CHANGED_DEFAULT: &str = "has the default strategy='least_recently_failed'";

/// Tries the heartbeats in their place, with a longer lease.
const HEARTBEAT_TEST: &str = r#"
from conftest import Cluster
from support.until import until

def test_nodes_accept_heartbeats(real: Cluster) -> None:
    client = real.client()
    with client.register("web", "http://127.0.0.1:1", ttl=15) as me:
        first = client.get(me.id)
        until("a heartbeat arrives", lambda: client.get(me.id).raw["heartbeat"] > first.raw["heartbeat"])
        assert client.get(me.id).lease_id == first.lease_id
"#;

/// The unpacked SDK of the previous release.
struct Sdk {
    python: PathBuf,
    directory: TempDir,
}

impl Sdk {
    fn unpack() -> Option<Self> {
        let Some(python) = python_tool("python-sdk", "python") else {
            skip("the Python SDK of the previous release", Missing::Tool("pytest"));
            return None;
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        LAST_RELEASE.unpack(ARCHIVE, directory.path());
        Some(Self { python, directory })
    }

    /// Python, with the SDK of the checkout at `root`.
    fn python(&self, root: &Path) -> Command {
        let mut command = python_command(&self.python);
        command.env("PYTHONPATH", root.join("sdk/python/src"));
        command.current_dir(self.directory.path().join("sdk/python/tests"));
        command
    }

    /// Runs tests of the release. Pytest fails if none is chosen.
    fn assert_tests_pass(&self, root: &Path, chosen: &str) {
        let mut command = self.python(root);
        command.args(["-m", "pytest", "-q", "-k", &format!("{chosen} and {WITHOUT_SHORT_LEASES}")]).args(FILES);
        let heartbeats = self.directory.path().join("sdk/python/tests/test_heartbeat.py");
        std::fs::write(&heartbeats, HEARTBEAT_TEST).expect("a new file");
        command.arg(heartbeats);
        let said = run(command.env("ROLLCALL_BIN", binary_path("rollcall", "rollcall", "ROLLCALL_BIN")));
        assert!(!said.contains(" skipped"), "{said}");
    }

    fn interface(&self, root: &Path) -> BTreeSet<String> {
        let script = workspace().join("tests/tests/compat/python_interface.py");
        run(self.python(root).arg(script)).lines().map(str::to_owned).collect()
    }
}

#[test]
fn sdk_of_the_previous_release_works_with_current_nodes() {
    let Some(sdk) = Sdk::unpack() else { return };
    let root = sdk.directory.path();
    let version = run(sdk.python(root).args(["-c", "import rollcall_client; print(rollcall_client.__version__)"]));
    assert_eq!(version.trim(), LAST_RELEASE.version);
    // That test registers a URL with a password, which nodes now refuse.
    sdk.assert_tests_pass(root, "nodes and not usable_addresses");
}

#[test]
fn programs_of_the_previous_release_work_with_the_current_sdk() {
    let Some(sdk) = Sdk::unpack() else { return };
    let (before, now) = (sdk.interface(sdk.directory.path()), sdk.interface(&workspace()));
    assert!(before.iter().any(|line| line.starts_with("Client.register takes")), "{before:#?}");
    let lost: Vec<_> = before.difference(&now).filter(|fact| !fact.ends_with(CHANGED_DEFAULT)).collect();
    assert!(lost.is_empty(), "true in {}, but not now: {lost:#?}", LAST_RELEASE.version);
    // The test of pages sets a private constant.
    sdk.assert_tests_pass(&workspace(), "[fake] and not all_pages");
}
