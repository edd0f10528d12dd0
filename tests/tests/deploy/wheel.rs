//! The wheel with the program. Building the program takes long, so only `./scripts/package` tries a whole one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use rollcall_tests::{Missing, python_tool, skip, succeeds, workspace};

/// A wheel's builder and its installer both rewrite some scripts. This one must arrive as it is.
const PROGRAM: &[u8] = b"#!/bin/sh\necho \"started with $*\"\nexit\n\xff\x00\r\n";

fn write_release(release: &Path) {
    fs::create_dir_all(release.join("man")).expect("a new directory");
    for (file, content) in [
        ("rollcall", PROGRAM),
        ("VERSION", b"0.7.0-rc.1\n"),
        ("LICENSE", b"ours"),
        ("THIRD-PARTY-LICENSES", b"theirs"),
        ("man/rollcall.1", b"a page"),
    ] {
        fs::write(release.join(file), content).expect("a file");
    }
    fs::set_permissions(release.join("rollcall"), fs::Permissions::from_mode(0o755)).expect("a mode");
}

#[test]
fn wheel_installs_the_program_only_on_its_own_platform() {
    let (Some(uv), Some(python)) = (python_tool("uv", "uv"), python_tool("python-sdk", "python")) else {
        return skip("the wheel", Missing::Tool("uv or hatchling"));
    };
    let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
    let home = directory.path();
    let path = format!("{}:/usr/bin:/bin", uv.parent().expect("a directory").display());
    let command = |program: &Path, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(home).env("PATH", &path).env("UV_CACHE_DIR", home.join("cache"));
        // That environment has hatchling already.
        command.env("UV_OFFLINE", "1").env("UV_NO_BUILD_ISOLATION", "1").env("UV_PYTHON", &python);
        command
    };
    write_release(&home.join("release"));
    let build = |platform: &str| {
        succeeds(command(&workspace().join("cluster/wheel/build"), &["release", platform, "."]));
        format!("./rollcall_registry-0.7.0rc1-py3-none-{platform}.whl")
    };

    let wheel = build(&format!("manylinux_2_28_{}", std::env::consts::ARCH));
    let printed = succeeds(command(&uv, &["tool", "run", "--from", &wheel, "rollcall", "dev"]));
    assert_eq!(printed.trim(), "started with dev");
    succeeds(command(&uv, &["pip", "install", "--prefix", "installed", &wheel]));
    assert_eq!(fs::read(home.join("installed/bin/rollcall")).expect("the program"), PROGRAM);
    assert!(home.join("installed/share/man/man1/rollcall.1").is_file());

    let for_a_mac = build("macosx_14_0_arm64");
    let refused = command(&uv, &["pip", "install", "--prefix", "other", &for_a_mac]).output().expect("uv starts");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("platform"), "{error}");
}
