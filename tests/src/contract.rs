//! Runs the scenarios of the clients' contract, which `tests/contract/README.md` describes.

use std::path::Path;

use crate::{Missing, binary_path, python_command, python_tool, run_program, skip, typescript_node, workspace};

/// Runs the scenarios whose claims match the pattern. `nodes` is another program for the nodes than that of the commands.
pub async fn run_client_scenarios(pattern: &str, nodes: Option<&Path>) {
    let Some(python) = python_tool("python-sdk", "python") else {
        return skip("the scenarios for clients", Missing::Tool("httpx2"));
    };
    let driver = binary_path("examples/contract-driver", "rollcall-tests --examples", "ROLLCALL_DRIVER_BIN");
    let mut command = python_command(&python);
    command.env("PYTHONPATH", workspace().join("sdk/python/src")).arg(workspace().join("tests/contract/run.py"));
    command.arg(binary_path("rollcall", "rollcall", "ROLLCALL_BIN")).arg(pattern).arg("--rust-driver").arg(driver);
    if let Some(nodes) = nodes {
        command.arg("--nodes").arg(nodes);
    }
    if let Some(node) = typescript_node("the scenarios for the TypeScript SDK") {
        command.arg("--node").arg(node);
    }
    let report = run_program(command).await;
    for (claim, why) in report.lines().filter_map(|line| line.strip_prefix("skipped\t")?.split_once('\t')) {
        skip(claim, Missing::Root(why.to_owned()));
    }
}
