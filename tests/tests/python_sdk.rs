//! Runs the tests of the Python SDK, `sdk/python/tests`. They start three nodes of the built program themselves.

use std::path::PathBuf;
use std::process::Stdio;

use rollcall_tests::{Missing, binary_path, python_command, python_tool, skip, typescript_node, workspace};

/// The tests that start further interpreters.
const WITH_PROGRAMS: [&str; 7] = [
    "test_examples.py",
    "test_integration_recipe.py",
    "test_killed_replicas.py",
    "test_package.py",
    "test_processes.py",
    "test_servers.py",
    "test_stops.py",
];

/// The longest of the files whose tests need only fake nodes.
const WITHOUT_NODES: [&str; 6] = [
    "test_cache_files.py",
    "test_keep_alive.py",
    "test_requests.py",
    "test_stale_nodes.py",
    "test_thread.py",
    "test_transports.py",
];

/// These need nginx, and the TypeScript SDK.
const DEPLOYS: &str = "test_deploys.py";

/// Runs the files that are wanted. Many tests wait until a lease expires or a request times out. So several
/// interpreters share them, each with its own nodes.
fn run_tests(is_wanted: fn(&str) -> bool) {
    let Some(python) = python_tool("python-sdk", "python") else {
        return skip("the Python SDK", Missing::Tool("pytest"));
    };
    let home = workspace().join("sdk/python");
    let mut command = python_command(&python);
    command.args(["-m", "pytest", "-q", "-p", "no:cacheprovider"]).current_dir(&home).stdin(Stdio::null());
    command.env("PYTHONPATH", home.join("src"));
    command.env("ROLLCALL_BIN", binary_path("rollcall", "rollcall", "ROLLCALL_BIN"));
    if is_wanted(DEPLOYS)
        && let Some(node) = typescript_node("the TypeScript SDK in a deploy")
    {
        command.env("NODE_BIN", node);
    }
    let tests = home.join("tests").read_dir().expect("the tests").map(|entry| entry.expect("an entry").path());
    let is_chosen = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("test_") && is_wanted(&name)
    };
    let mut files: Vec<_> = tests.filter(is_chosen).collect();
    files.sort();
    let output = command.args(files).output().expect("the interpreter starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}{err}");
}

#[test]
fn tests_with_programs_pass() {
    run_tests(|name| WITH_PROGRAMS.contains(&name));
}

/// A module, so that `.config/nextest.toml` can run it beside the tests of clusters.
mod without_nodes {
    #[test]
    fn tests_pass() {
        super::run_tests(|name| super::WITHOUT_NODES.contains(&name));
    }
}

#[test]
fn other_tests_pass() {
    run_tests(|name| !WITH_PROGRAMS.contains(&name) && !WITHOUT_NODES.contains(&name) && name != DEPLOYS);
}

#[test]
fn rolling_deploys_lose_no_call() {
    run_tests(|name| name == DEPLOYS);
}
