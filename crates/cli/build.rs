//! Tells the program from which commit it is built, for `rollcall --version`.
//!
//! The variable `ROLLCALL_COMMIT` names the commit if it is set. Otherwise, `commit.txt` has it in an archive of the
//! sources, and git has it in a checkout. Git is only asked for a release build: a quick build would have to compile
//! this crate again after each commit.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=commit.txt");
    println!("cargo::rerun-if-env-changed=ROLLCALL_COMMIT");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let named = env::var("ROLLCALL_COMMIT").ok().filter(|commit| !commit.trim().is_empty());
    let known = named.or_else(|| commit_in(Path::new("commit.txt")));
    let built_from = match known.or_else(|| is_release.then(commit_of_checkout).flatten()) {
        Some(commit) if is_release => format!("commit {}", commit.trim()),
        Some(commit) => format!("commit {}, quick build", commit.trim()),
        None if is_release => "unknown commit".to_owned(),
        None => "quick build".to_owned(),
    };
    println!("cargo::rustc-env=BUILT_FROM={built_from}");
}

/// The first digits of the hash that the file contains.
fn commit_in(file: &Path) -> Option<String> {
    let hash = fs::read_to_string(file).ok()?;
    let hash = hash.trim();
    (hash.len() >= 40 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| hash[..12].to_owned())
}

fn commit_of_checkout() -> Option<String> {
    // Checkouts with equal sources share their build, but may be at different commits.
    println!("cargo::rerun-if-env-changed=PWD");
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    match git(&["rev-parse", "--show-prefix"]).as_deref() {
        Some("crates/cli/") => {}
        // The sources are in the repository of another project, whose commits say nothing about them.
        Some(_) => return None,
        // Cargo installs from a repository without the program git, and the checkout then has this file.
        None => return commit_in(Path::new("../../.git/HEAD")),
    }
    // Git adds a line to this file when the checkout moves to another commit.
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(&moves).exists() {
        println!("cargo::rerun-if-changed={moves}");
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}
