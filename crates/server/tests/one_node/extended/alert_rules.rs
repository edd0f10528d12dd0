//! Prometheus accepts the configuration and the alert rules in `cluster/observability`.

use std::process::Command;

use crate::observability::observability;
use crate::skip::{Missing, skip};

/// Runs `promtool` if it is installed. The gate downloads it if possible.
#[test]
fn promtool_accepts_the_rules() {
    let tests = ["alerts.test.yml", "upgrade.test.yml"].map(|file| ["test", "rules", file]);
    for arguments in [["check", "config", "prometheus.yml"]].into_iter().chain(tests) {
        match Command::new("promtool").args(arguments).current_dir(observability()).output() {
            Ok(output) => {
                let text = [output.stdout, output.stderr].concat();
                assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&text));
            }
            Err(_) => return skip("the alert rules", Missing::Tool("promtool")),
        }
    }
}
