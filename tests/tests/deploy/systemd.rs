//! Checks the units in `cluster/systemd` with systemd's own tools. Tests of the program cover its notifications to
//! systemd.

use std::fs;
use std::path::Path;
use std::process::Command;

use rollcall_tests::{Missing, binary_path, skip, workspace};

/// The highest allowed exposure level of `systemd-analyze security`, in tenths. 10 is "OK", and 100 is a service
/// without any restriction.
const EXPOSURE_MAX: &str = "20";

fn analyze(arguments: &[&str], unit: &Path) {
    let output = Command::new("systemd-analyze").args(arguments).arg(unit).output().expect("systemd-analyze starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "systemd-analyze {arguments:?}:\n{out}{err}");
    assert!(
        !err.contains(&*unit.file_name().expect("a file").to_string_lossy()),
        "systemd-analyze {arguments:?} complains:\n{err}"
    );
}

#[test]
fn systemd_accepts_the_units_as_secure() {
    if !Command::new("systemd-analyze").arg("--version").output().is_ok_and(|output| output.status.success()) {
        skip("the check of the unit", Missing::Tool("systemd-analyze"));
        return;
    }
    let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
    for (name, kind) in [("rollcall.service", "notify"), ("rollcall-sync-files.service", "exec")] {
        let unit = directory.path().join(name);
        let text = fs::read_to_string(workspace().join("cluster/systemd").join(name)).expect("the unit");
        assert!(text.contains(&format!("\nType={kind}\n")), "{text}");
        // systemd checks that the unit's program exists.
        let program = binary_path("rollcall", "rollcall", "ROLLCALL_BIN");
        let installed = text.replace("/usr/local/bin/rollcall", program.to_str().expect("a path"));
        fs::write(&unit, installed).expect("a file");
        analyze(&["verify", "--man=no"], &unit);
        analyze(&["security", "--offline=true", "--no-pager", "--threshold", EXPOSURE_MAX], &unit);
    }
}
