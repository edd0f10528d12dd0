//! Replays what real Consul agents answered to random requests. `scripts/long/compare-consul` records it.

use rollcall_tests::{Missing, binary_path, python_command, python_tool, run_program, skip, workspace};

use crate::programs::is_installed;

#[tokio::test]
async fn answers_differ_from_consul_only_as_documented() {
    let Some(python) = python_tool("python-sdk", "python") else {
        return skip("the comparison with Consul", Missing::Tool("cryptography"));
    };
    if !is_installed("dig") {
        return skip("the comparison with Consul", Missing::Tool("dig"));
    }
    let mut command = python_command(&python);
    command.arg(workspace().join("tests/consul/compare.py")).arg("--replay");
    command.env("ROLLCALL_BIN", binary_path("rollcall", "rollcall", "ROLLCALL_BIN"));
    let output = run_program(command).await;
    assert!(output.contains("steps agree"), "{output}");
}
