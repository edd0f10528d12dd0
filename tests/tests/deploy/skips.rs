//! The gate's list of skips, `scripts/lib/skips.sh`.

use std::fs;
use std::process::Command;

use rollcall_tests::workspace;

/// Whether the gate passes with these skips, and what it prints.
fn report(skips: &str, ci: &str, allowed: &str) -> (bool, String) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, skips).expect("a file of ours");
    let mut shell = Command::new("bash");
    shell
        .args(["-uc", "source scripts/lib/common.sh; source scripts/lib/skips.sh; report_skips true"])
        .current_dir(workspace());
    shell.env("GATE_SKIPS", file.path()).env("CI", ci).env("GATE_ALLOW_SKIPS", allowed);
    let output = shell.output().expect("a shell starts");
    (output.status.success(), String::from_utf8(output.stdout).expect("text"))
}

#[test]
fn skip_fails_only_in_ci_and_unless_it_is_allowed() {
    let skips = "docker\tdeploy pods::restart\tpods\tno engine\nrelease\tcompat upgrade\tthe upgrade\tno program\n";
    let (passes, list) = report(skips, "", "");
    assert!(passes, "{list}");
    for part in ["deploy pods::restart", "no engine", "Start a Docker engine", "compat upgrade", "build-release"] {
        assert!(list.contains(part), "{part}: {list}");
    }
    let (passes, list) = report(skips, "true", "release");
    assert!(!passes && list.ends_with("for a missing: docker\n"), "{list}");
    assert!(report(skips, "true", "release docker").0);
    assert_eq!(report("", "true", ""), (true, "\n== what did not run\nNothing was skipped.\n".to_owned()));
}
