//! The Helm chart takes the values of the previous release. `scripts/long/test-chart` upgrades running pods.

use std::process::Command;

use rollcall_tests::{Missing, python_tool, skip, workspace};

use crate::command_line::run;
use crate::releases::LAST_RELEASE;

/// With `helm upgrade --reuse-values`, the installed chart's `values.yaml` takes the place of the current one.
#[test]
fn chart_renders_with_the_values_of_the_previous_release() {
    let Some(helm) = python_tool("kubernetes", "helm") else {
        return skip("the values of the released chart", Missing::Tool("Helm"));
    };
    let chart = tempfile::tempdir().expect("a temporary directory");
    run(Command::new("cp").arg("-R").arg(workspace().join("cluster/kubernetes/rollcall/.")).arg(chart.path()));
    let values = workspace().join(format!("tests/tests/compat/values-{}.yaml", LAST_RELEASE.short_version()));
    std::fs::copy(values, chart.path().join("values.yaml")).expect("the released values");
    let manifests = run(Command::new(&helm).args(["template", "rollcall"]).arg(chart.path()));
    assert!(manifests.contains("kind: StatefulSet"), "{manifests}");
}
