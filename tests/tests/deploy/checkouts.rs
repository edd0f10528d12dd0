//! Checkouts share one target directory. A tiny workspace stands for the project.

use std::fs;
use std::path::Path;
use std::process::Command;

use rollcall_tests::{succeeds, workspace};
use tempfile::TempDir;

/// Makes a checkout whose program prints this word.
fn check_out(home: &Path, name: &str, word: &str) {
    let program = format!("fn main() {{ print!(\"{word} from {{}}\", env!(\"CARGO_MANIFEST_DIR\")); }}");
    for (file, text) in [
        ("Cargo.toml", "[workspace]\nmembers = ['crates/*']\nresolver = '3'"),
        ("crates/app/Cargo.toml", "[package]\nname = 'app'\nedition = '2024'"),
        ("crates/app/src/main.rs", &program),
        ("scripts/rocksdb", ""),
        ("tests/src/lib.rs", ""),
        ("tests/tests/main.rs", ""),
    ] {
        let path = home.join(name).join(file);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a new directory");
        fs::write(path, text).expect("a new file");
    }
}

/// Runs the program in a checkout. Returns its word, and the checkout in which it was compiled.
fn run(home: &Path, name: &str) -> String {
    let mut shell = Command::new("bash");
    shell.args(["-ec", r#"source "$0"; own_the_target; cargo run --quiet --offline"#]);
    shell.arg(workspace().join("scripts/lib/common.sh")).current_dir(home.join(name));
    shell.env("CARGO_TARGET_DIR", home.join("target")).env_remove("RUSTC_WORKSPACE_WRAPPER");
    let path = format!("{}/", home.canonicalize().expect("a path").display());
    succeeds(shell).replace(&path, "").replace("/crates/app", "")
}

#[test]
fn other_checkout_compiles_only_sources_that_differ() {
    let home = TempDir::with_prefix_in("a home ", env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let home = home.path();
    check_out(home, "older", "old");
    check_out(home, "first", "new");
    assert_eq!(run(home, "first"), "new from first");

    check_out(home, "equal", "new");
    assert_eq!(run(home, "equal"), "new from first");
    assert_eq!(run(home, "older"), "old from older");

    // The last checkout was changed after its build.
    check_out(home, "older", "new");
    assert_eq!(run(home, "equal"), "new from equal");

    check_out(home, "with-target", "new");
    fs::create_dir_all(home.join("with-target/target/debug")).expect("a new directory");
    assert_eq!(run(home, "with-target"), "new from with-target");
}
