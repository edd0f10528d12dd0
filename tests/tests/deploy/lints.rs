//! `scripts/tools/lint` finds new files by itself. A scratch repository stands for the project.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use rollcall_tests::{Missing, python_tool, skip, succeeds, workspace};
use tempfile::TempDir;

const LIST: &str = "scripts/lib/lint/exceptions.txt";

/// The program and its configuration. The scratch repository ignores them, so that only a test's files are checked.
const COPIED: [&str; 8] = [
    ".python-version",
    "ruff.toml",
    "rustfmt.toml",
    "scripts/lib",
    "scripts/tools/lint",
    "sdk/python/pyproject.toml",
    "sdk/typescript/biome.json",
    "sdk/typescript/tsconfig.json",
];

const CLEAN_SHELL: &str = "#!/bin/sh\necho \"$1\"\n";
const FAULTY_SHELL: &str = "#!/bin/sh\necho $1\n";
const CLEAN_RUST: &str = "fn main() {}\n";
const FAULTY_RUST: &str = "fn main() {\n    assert!(std::env::args().collect::<String>().len() == 0);\n}\n";

struct Repository(TempDir);

impl Repository {
    /// None unless these programs are installed, each of which is named with its environment.
    fn with_tools(tools: &[(&str, &str)]) -> Option<Self> {
        if let Some((_, name)) = tools.iter().find(|(environment, name)| python_tool(environment, name).is_none()) {
            skip("the test of the linters", Missing::Tool(name));
            return None;
        }
        let repository = Self(TempDir::with_prefix("a checkout ").expect("a directory"));
        let mut copy = Command::new("cp");
        succeeds(copy.args(["-R", "--parents"]).args(COPIED).arg(repository.0.path()).current_dir(workspace()));
        repository.write(".gitignore", &format!("/cache\n/scripts/rocksdb\n/{}\n", COPIED.join("\n/")));
        repository.write(LIST, "");
        repository.shell("git init --quiet");
        Some(repository)
    }

    fn with_shellcheck() -> Option<Self> {
        Self::with_tools(&[("shellcheck", "shellcheck")])
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a new directory");
        fs::write(&path, text).expect("a new file");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a file of ours");
    }

    /// A shell that shares only the installed tools with the real checkout.
    fn command(&self, commands: &str) -> Command {
        let mut shell = Command::new("bash");
        shell.args(["-ec", commands]).current_dir(self.0.path());
        let cache = self.0.path().join("cache");
        shell.env("CARGO_TARGET_DIR", &cache).env("MYPY_CACHE_DIR", &cache).env("GIT_CONFIG_GLOBAL", "/dev/null");
        for variable in ["GATE_SKIPS", "GIT_DIR", "GIT_INDEX_FILE", "RUSTC_WORKSPACE_WRAPPER"] {
            shell.env_remove(variable);
        }
        shell
    }

    fn shell(&self, commands: &str) -> String {
        succeeds(self.command(commands))
    }

    fn commit(&self) {
        self.shell(&format!("git add --all; git add --force {LIST}"));
        self.shell("git -c user.name=test -c user.email=test@example.com commit --quiet --message change");
    }

    fn assert_passes(&self) -> String {
        self.shell("scripts/tools/lint")
    }

    /// Asserts that the check of all files fails, and that a line of its output has both parts of each pair.
    fn assert_fails(&self, findings: &[(&str, &str)]) -> String {
        let output = self.command("scripts/tools/lint 2>&1").output().expect("a shell starts");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(1), "{said}");
        for (path, finding) in findings {
            let is_found = said.lines().any(|line| line.contains(path) && line.contains(finding));
            assert!(is_found, "no {finding} in {path}:\n{said}");
        }
        said
    }
}

#[test]
fn new_rust_fails_with_a_lint_or_if_no_crate_compiles_it() {
    let Some(repository) = Repository::with_tools(&[]) else { return };
    repository.write("scripts/rocksdb", "#!/bin/sh\n");
    repository.write("Cargo.toml", "[workspace]\nmembers = ['app']\nresolver = '3'");
    let manifest = "[package]\nname = 'app'\nedition = '2024'\n[[bench]]\nname = 'speed'\nharness = false";
    repository.write("app/Cargo.toml", manifest);
    for path in ["app/build.rs", "app/benches/speed.rs", "app/examples/first-steps.rs"] {
        repository.write(path, CLEAN_RUST);
    }
    repository.write("app/src/main.rs", "mod part;\n\nfn main() {}\n");
    repository.write("app/src/part.rs", "//! A module.\n");
    repository.shell("cargo generate-lockfile --offline");
    repository.commit();
    repository.assert_passes();

    // What the last build has left in the target directory still names `part.rs`.
    repository.write("app/src/main.rs", CLEAN_RUST);
    repository.write("app/benches/speed.rs", FAULTY_RUST);
    repository.write("app/tests/new.rs", &format!("#[test]\n{FAULTY_RUST}"));
    repository.write("fuzz/target.rs", "fn  main() {}\n");
    repository.assert_fails(&[
        ("app/src/part.rs", "Clippy does not see"),
        ("app/benches/speed.rs", "-->"),
        ("app/tests/new.rs", "-->"),
        ("clippy::len_zero", "warn"),
        ("fuzz/target.rs", "Clippy does not see"),
        ("fuzz/target.rs", "Diff in"),
    ]);
}

#[test]
fn new_python_fails_with_a_lint_or_a_type_error() {
    let Some(repository) = Repository::with_tools(&[("python-sdk", "mypy")]) else { return };
    repository.write("examples/new/old.py", "def greet(name):\n    return name\n");
    repository.write("examples/new/caller.py", "from old import greet\n\ngreet(1)\n");
    repository.write("tests/tests/untyped.py", "def greet(name):\n    return name\n");
    repository.write(LIST, "examples/new/old.py mypy\n");
    repository.commit();
    repository.assert_passes();

    repository.write("tests/new/unused.py", "import os\n");
    repository.write("docs/wide.py", "width  = 1\n");
    repository.write("examples/page.md", "```python\nwidth  = 1\n```\n");
    repository.write("examples/new/tool", "#!/usr/bin/env python3\ncount: int = \"one\"\n");
    repository.assert_fails(&[
        ("tests/new/unused.py", "F401"),
        ("docs/wide.py", "unformatted"),
        ("examples/page.md", "unformatted"),
        ("examples/new/tool", "[assignment]"),
    ]);
}

#[test]
fn new_typescript_and_javascript_fail_with_a_lint_or_a_type_error() {
    let Some(repository) = Repository::with_tools(&[("typescript", "biome")]) else { return };
    let page = "crates/server/src/protocols/console/pages/new.js";
    let sources = ["sdk/typescript/src/new.ts", "examples/new.ts", "examples/new.mjs", page];
    for path in sources {
        repository.write(path, "export const size = \"one\".lenght;\ndebugger;\n");
    }
    repository.write("tests/new.js", "debugger;\n");
    repository.commit();
    let said = repository.assert_fails(&[
        ("tests/new.js", "noDebugger"),
        (sources[0], "at file:"),
        (sources[1], "at file:"),
        (sources[2], "at file:"),
        (page, "lenght"),
    ]);
    assert_eq!(said.matches("noDebugger").count(), 1 + sources.len(), "{said}");

    // For this rule Biome itself does not fail.
    repository.shell("git ls-files -z '*.ts' '*js' | xargs -0 rm");
    repository.write("tests/notice.js", "export const greet = (name) => \"Hello, \" + name + \"!\";\n");
    repository.assert_fails(&[("tests/notice.js", "useTemplate")]);
}

#[test]
fn new_shell_script_fails_with_a_lint_unless_it_is_ignored() {
    let Some(repository) = Repository::with_shellcheck() else { return };
    repository.write("cache/ignored.sh", FAULTY_SHELL);
    repository.write("clean", CLEAN_SHELL);
    repository.commit();
    repository.assert_passes();

    repository.write("with suffix.sh", "echo $1\n");
    repository.write("cluster/by-shebang", FAULTY_SHELL);
    repository.write("docs/sourced", "# For other scripts.\n# shellcheck shell=bash\necho $1\n");
    repository.assert_fails(&["with suffix.sh", "cluster/by-shebang", "docs/sourced"].map(|path| (path, "SC2086")));
    let said = repository.shell("scripts/tools/lint clean deleted.sh .gitignore");
    assert!(said.contains("shellcheck: 1 file"), "{said}");
}

#[test]
fn list_of_exceptions_only_shrinks() {
    let Some(repository) = Repository::with_shellcheck() else { return };
    repository.write("old", FAULTY_SHELL);
    repository.write(LIST, "old shellcheck\n");
    repository.commit();
    repository.assert_passes();

    repository.shell("git mv old moved");
    repository.assert_fails(&[("old", "no such file"), ("moved", "SC2086")]);
    repository.write(LIST, "moved shellcheck\n");
    repository.assert_passes();
    repository.commit();
    repository.assert_passes();

    repository.write("new", FAULTY_SHELL);
    repository.write(LIST, "moved shellcheck\nnew shellcheck\n");
    repository.assert_fails(&[("new:", "only shrinks")]);
    repository.commit();
    repository.assert_fails(&[("new:", "only shrinks")]);

    repository.shell("rm new");
    repository.write(LIST, "moved shellcheck\n");
    repository.write("moved", CLEAN_SHELL);
    repository.assert_fails(&[("moved", "passes shellcheck now")]);
    repository.write(LIST, "");
    repository.commit();
    repository.assert_passes();

    repository.write("moved", FAULTY_SHELL);
    repository.write(LIST, "moved shellcheck\n");
    repository.assert_fails(&[("moved", "only shrinks")]);
}

#[test]
fn archive_without_history_is_checked_and_reports_a_skip() {
    let Some(repository) = Repository::with_shellcheck() else { return };
    repository.shell("rm -rf .git");
    let said = repository.assert_passes();
    assert!(said.contains("Skipped") && said.contains("lacks the history"), "{said}");
    repository.write("new", FAULTY_SHELL);
    repository.assert_fails(&[("new", "SC2086")]);
}
