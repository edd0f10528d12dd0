//! Checkouts share one target directory. A tiny workspace stands for the project.

use std::fs;
use std::path::Path;
use std::process::Command;

use rollcall_tests::{succeeds, workspace};
use tempfile::TempDir;

const MAIN: &str = "crates/app/src/main.rs";

fn program(word: &str) -> String {
    format!("fn main() {{ print!(\"{word} from {{}}\", env!(\"CARGO_MANIFEST_DIR\")); }}")
}

/// Makes a checkout whose program prints this word.
fn check_out(home: &Path, name: &str, word: &str) {
    for (file, text) in [
        ("Cargo.toml", "[workspace]\nmembers = ['crates/*']\nresolver = '3'"),
        ("crates/app/Cargo.toml", "[package]\nname = 'app'\nedition = '2024'"),
        (MAIN, &program(word)),
        ("crates/app/tests/path.rs", "#[test] fn path() { print!(\"in {} \", env!(\"CARGO_MANIFEST_DIR\")); }"),
        ("LICENSE", ""),
        ("clippy.toml", ""),
        ("scripts/rocksdb", ""),
        ("tests/src/lib.rs", ""),
        ("tests/tests/main.rs", ""),
    ] {
        let path = home.join(name).join(file);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a new directory");
        fs::write(path, text).expect("a new file");
    }
}

fn edit(home: &Path, name: &str, word: &str) {
    fs::write(home.join(name).join(MAIN), program(word)).expect("a changed file");
}

/// Returns what the commands print in a checkout, with the names of checkouts for their paths.
fn shell(home: &Path, name: &str, commands: &str) -> String {
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!(r#"source "$0"; {commands}"#)]);
    shell.arg(workspace().join("scripts/lib/common.sh")).current_dir(home.join(name));
    shell.env("CARGO_TARGET_DIR", home.join("target")).env_remove("RUSTC_WORKSPACE_WRAPPER");
    let path = format!("{}/", home.canonicalize().expect("a path").display());
    succeeds(shell).replace(&path, "").replace("/crates/app", "")
}

/// Runs the program as the scripts do. Returns its word, and the checkout in which it was compiled.
fn run(home: &Path, name: &str) -> String {
    shell(home, name, "own_the_target; cargo run --quiet --offline")
}

/// Makes a home in which the checkout `first` was compiled.
fn home() -> TempDir {
    let home = TempDir::with_prefix_in("a home ", env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    check_out(home.path(), "older", "old");
    check_out(home.path(), "first", "new");
    assert_eq!(run(home.path(), "first"), "new from first");
    home
}

#[test]
fn other_checkout_compiles_only_sources_that_differ() {
    let home = home();
    let home = home.path();
    check_out(home, "equal", "new");
    assert_eq!(run(home, "equal"), "new from first");
    assert_eq!(run(home, "first"), "new from first");
    assert_eq!(run(home, "older"), "old from older");

    // The last checkout was changed after its build.
    edit(home, "older", "new");
    check_out(home, "later", "new");
    assert_eq!(run(home, "later"), "new from later");
}

#[test]
fn other_checkout_compiles_its_tests_and_follows_its_own_lints() {
    let home = home();
    let home = home.path();
    let test = "own_the_target; cargo test --quiet --offline --test path -- --nocapture";
    assert!(shell(home, "first", test).contains("in first "));
    check_out(home, "equal", "new");
    assert!(shell(home, "equal", test).contains("in equal "));

    check_out(home, "strict", "new");
    fs::write(home.join("strict/clippy.toml"), "allow-unwrap-in-tests = false").expect("a changed file");
    assert_eq!(run(home, "strict"), "new from strict");
}

#[test]
fn change_is_not_hidden_from_builds_without_the_scripts() {
    for cargo in ["cargo run --quiet --offline", "cargo run --quiet --offline --target-dir target/fuzz"] {
        let home = home();
        let home = home.path();
        check_out(home, "second", "experiment");
        assert_eq!(shell(home, "second", cargo), "experiment from second");
        edit(home, "second", "new");
        assert_eq!(shell(home, "second", &format!("own_the_target; {cargo}")), "new from second");
    }
}

#[test]
fn directory_that_takes_the_path_of_the_last_checkout_is_not_trusted() {
    let home = home();
    let home = home.path();
    fs::remove_dir_all(home.join("first")).expect("a removed checkout");
    fs::rename(home.join("older"), home.join("first")).expect("a moved checkout");
    check_out(home, "third", "old");
    assert_eq!(run(home, "third"), "old from third");
}
