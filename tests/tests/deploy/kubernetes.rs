//! The Helm chart on a real control plane. `scripts/long/test-chart` runs the longer scenarios.

use std::path::Path;

use rollcall_tests::{ControlPlane, Docker, python_command, workspace};

#[test]
fn chart_keeps_the_quorum_through_drains_and_upgrades_and_its_jobs_fit_a_quota() {
    let Some(plane) = ControlPlane::start("the guards of the chart") else { return };
    let mut guards = python_command(Path::new("python3"));
    guards.arg(workspace().join("tests/kubernetes/guards.py")).arg(plane.name());
    assert!(guards.status().expect("Python starts").success());
}

#[test]
fn p17_emptied_first_pod_waits_for_its_cluster_which_then_shrinks() {
    let Some(docker) = Docker::start("chart") else { return };
    let Some(plane) = ControlPlane::start("the chart in Kubernetes") else { return };
    let mut scenario = python_command(Path::new("python3"));
    scenario.arg(workspace().join("tests/kubernetes/scenarios.py"));
    scenario.args(["short", "--control-plane", plane.name(), "--image", docker.image(), "--label", &docker.label()]);
    if !scenario.status().expect("Python starts").success() {
        let events = plane.command("kubectl").args(["events", "--all-namespaces"]).output().expect("kubectl starts");
        panic!("the scenario failed; the events of Kubernetes:\n{}", String::from_utf8_lossy(&events.stdout));
    }
}
