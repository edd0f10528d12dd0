//! The TypeScript SDK of the previous release works with current nodes, and programs that were written for it work with
//! the current SDK. The release's own tests stand for such programs.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use rollcall_tests::{binary_path, run_program, succeeds, typescript_node, workspace};

use crate::releases::LAST_RELEASE;

/// Runs the tests that use the SDK in `dist` with a real node.
async fn assert_tests_pass(node: &Path, sdk: &Path) {
    let mut command = Command::new(node);
    command.args(["--test", "--test-reporter=tap", "test/client.test.js", "test/directory.test.js"]).current_dir(sdk);
    command.env("ROLLCALL_BIN", binary_path("rollcall", "rollcall", "ROLLCALL_BIN"));
    let report = run_program(command).await;
    assert!(report.contains("# skipped 0\n") && !report.contains("# pass 0\n"), "{report}");
}

#[tokio::test]
async fn sdk_of_the_previous_release_works_with_current_nodes() {
    let Some(node) = typescript_node("the TypeScript SDK of the previous release") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    LAST_RELEASE.unpack("typescript-sdk.tar.gz", directory.path());
    let sdk = directory.path().join("sdk/typescript");
    let build =
        r#"source scripts/lib/typescript.sh; with_typescript_tools tsc --noCheck --types null --project "$0""#;
    succeeds(Command::new("bash").args(["-ec", build]).arg(&sdk).current_dir(workspace()));
    assert_tests_pass(&node, &sdk).await;
}

#[tokio::test]
async fn programs_of_the_previous_release_work_with_the_current_sdk() {
    let Some(node) = typescript_node("programs for the TypeScript SDK of the previous release") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    LAST_RELEASE.unpack("typescript-sdk.tar.gz", directory.path());
    let sdk = directory.path().join("sdk/typescript");
    symlink(workspace().join("sdk/typescript/dist"), sdk.join("dist")).expect("a link in a new directory");
    assert_tests_pass(&node, &sdk).await;
}
