//! Checks the manifests with the tools that the gate installs.

use std::process::Command;

use rollcall_tests::{Missing, python_command, python_tool, skip, workspace};

/// The oldest version that some vendor still maintains, and a current one.
const KUBERNETES_VERSIONS: [&str; 2] = ["1.30", "1.37"];

const MANIFEST: &str = "cluster/kubernetes/rollcall.yaml";

/// A tool, if it is installed.
fn lint(name: &str) -> Option<Command> {
    let mut command = python_command(&python_tool("lints", name)?);
    command.current_dir(workspace());
    Some(command)
}

fn assert_accepted(mut command: Command) {
    let output = command.output().expect("the program starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}:\n{out}{err}");
}

#[test]
fn yamllint_accepts_the_manifests() {
    let Some(mut yamllint) = lint("yamllint") else {
        return skip("the style of the manifests", Missing::Tool("yamllint"));
    };
    yamllint.args(["--strict", "-c", "cluster/yamllint.yaml", "cluster", "docker-compose.yml", ".github"]);
    assert_accepted(yamllint);
}

#[test]
fn kubernetes_schemas_accept_the_manifest() {
    for version in KUBERNETES_VERSIONS {
        let Some(mut validate) = lint("kubernetes-validate") else {
            return skip("the schemas of the manifests", Missing::Tool("kubernetes-validate"));
        };
        validate.args(["--strict", "--kubernetes-version", version, MANIFEST]);
        assert_accepted(validate);
    }
}
