//! Runs the tests of the TypeScript SDK, `sdk/typescript/test`. They start nodes of the built program themselves.

use std::env;
use std::process::Command;

use rollcall_tests::{binary_path, run_program, typescript_node, workspace};

#[tokio::test]
async fn own_tests_pass() {
    let Some(node) = typescript_node("the TypeScript SDK") else { return };
    let tools = node.parent().expect("a directory");
    let mut command = Command::new(tools.join("npm"));
    command.args(["test", "--no-update-notifier"]).current_dir(workspace().join("sdk/typescript"));
    command.env("PATH", format!("{}:{}", tools.display(), env::var("PATH").unwrap_or_default()));
    command.env("ROLLCALL_BIN", binary_path("rollcall", "rollcall", "ROLLCALL_BIN"));
    run_program(command).await;
}
