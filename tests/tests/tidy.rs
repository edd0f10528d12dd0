//! Checks the rules of the architecture and of the sources that neither the compiler nor clippy checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Each crate, and the crates of the workspace that it may use.
const CRATE_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("rollcall-registry", &[]),
    ("rollcall-storage", &["rollcall-registry"]),
    ("rollcall-replica", &["rollcall-registry", "rollcall-storage"]),
    ("rollcall-api", &[]),
    ("rollcall-signature", &[]),
    ("rollcall-names", &[]),
    ("rollcall-limiter", &[]),
    ("rollcall-check", &["rollcall-api", "rollcall-limiter", "rollcall-names", "rollcall-registry"]),
    ("rollcall-agents", &["rollcall-api"]),
    ("rollcall-mdns", &[]),
    ("rollcall-text-file", &[]),
    ("rollcall-net", &["rollcall-names", "rollcall-replica", "rollcall-text-file"]),
    (
        "rollcall-node",
        &[
            "rollcall-api",
            "rollcall-check",
            "rollcall-limiter",
            "rollcall-names",
            "rollcall-net",
            "rollcall-registry",
            "rollcall-replica",
            "rollcall-text-file",
        ],
    ),
    (
        "rollcall-server",
        &[
            "rollcall-agents",
            "rollcall-api",
            "rollcall-check",
            "rollcall-limiter",
            "rollcall-mdns",
            "rollcall-names",
            "rollcall-net",
            "rollcall-node",
            "rollcall-registry",
            "rollcall-replica",
            "rollcall-signature",
            "rollcall-text-file",
        ],
    ),
    (
        "rollcall-client",
        &["rollcall-api", "rollcall-mdns", "rollcall-names", "rollcall-signature", "rollcall-text-file"],
    ),
    ("rollcall-template", &["rollcall-client", "rollcall-text-file"]),
    (
        "rollcall-sync",
        &["rollcall-agents", "rollcall-check", "rollcall-client", "rollcall-registry", "rollcall-text-file"],
    ),
    ("rollcall-bench", &["rollcall-api", "rollcall-text-file"]),
    ("rollcall-sim", &["rollcall-registry", "rollcall-replica"]),
    (
        "rollcall",
        &[
            "rollcall-api",
            "rollcall-bench",
            "rollcall-client",
            "rollcall-mdns",
            "rollcall-server",
            "rollcall-signature",
            "rollcall-sync",
            "rollcall-template",
            "rollcall-text-file",
        ],
    ),
    ("rollcall-tests", &["rollcall-sim"]),
    ("rollcall-comparison", &["rollcall-bench", "rollcall-tests"]),
];

/// Libraries that the registry may use. None does I/O, reads a clock or starts a task.
const REGISTRY_DEPENDENCIES: &[&str] = &[
    "arcstr",
    "hashbrown",
    "roaring",
    "semver",
    "serde",
    "serde_json",
    "smallvec",
    "subtle",
    "thiserror",
    "xxhash-rust",
];

/// Libraries that only some crates may use.
const RESTRICTED_LIBRARIES: &[(&str, &[&str])] = &[
    ("rocksdb", &["rollcall-storage"]),
    ("openraft", &["rollcall-storage", "rollcall-replica"]),
    ("axum", &["rollcall-server"]),
    ("mdns-sd", &["rollcall-mdns"]),
    ("rmcp", &["rollcall-agents", "rollcall-server"]),
    ("utoipa", &["rollcall-api", "rollcall-server"]),
    ("tonic", &["rollcall-check", "rollcall-client", "rollcall-comparison", "rollcall-server", "rollcall-tests"]),
    ("prometheus-client", &["rollcall-net", "rollcall-node", "rollcall-server"]),
    ("opentelemetry", &["rollcall-server", "rollcall-tests"]),
    ("opentelemetry_sdk", &["rollcall-server"]),
];

/// Without unit tests. A longer file has more than one job.
const FILE_LINES_MAX: usize = 600;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the workspace").to_owned()
}

struct Package {
    name: String,
    manifest: PathBuf,
    /// Without the dependencies of tests.
    dependencies: BTreeSet<String>,
    /// Libraries, programs, tests and benchmarks.
    targets: Vec<String>,
    /// Whether rustdoc looks for examples in the library's documentation, and runs them.
    runs_examples: bool,
}

fn packages() -> Vec<Package> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = std::process::Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON");
    let text = |value: &serde_json::Value| value.as_str().expect("a text").to_owned();
    let targets = |package: &serde_json::Value| package["targets"].as_array().expect("a list of targets").clone();
    let package = |package: &serde_json::Value| Package {
        name: text(&package["name"]),
        manifest: text(&package["manifest_path"]).into(),
        dependencies: package["dependencies"]
            .as_array()
            .expect("a list of dependencies")
            .iter()
            .filter(|dependency| dependency["kind"] != "dev")
            .map(|dependency| text(&dependency["name"]))
            .collect(),
        targets: targets(package).iter().map(|target| text(&target["name"])).collect(),
        runs_examples: targets(package).iter().any(|target| target["doctest"] == true),
    };
    metadata["packages"].as_array().expect("a list of packages").iter().map(package).collect()
}

/// All sources in a directory of the workspace, by their path in the workspace.
fn sources(directory: &str) -> BTreeMap<String, String> {
    let (root, mut found, mut open) = (root(), BTreeMap::new(), vec![root().join(directory)]);
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(fs::read_dir(&path).expect("a readable directory").map(|e| e.expect("an entry").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let name = path.strip_prefix(&root).expect("below the root").display().to_string();
            found.insert(name, fs::read_to_string(&path).expect("readable sources"));
        }
    }
    found
}

fn all_sources() -> BTreeMap<String, String> {
    let mut all = sources("crates");
    all.extend(sources("tests"));
    all
}

fn is_test(path: &str) -> bool {
    path.starts_with("tests/") || path.contains("/tests/") || path.ends_with("/tests.rs")
}

/// A source without its test module, which is always at the end of the file.
fn without_tests(source: &str) -> &str {
    let opens_module = |line: &str| line.trim_start_matches("pub(crate) ").starts_with("mod ") && line.ends_with('{');
    let mut attributes = source.match_indices("\n#[cfg(test)]\n").map(|(at, _)| at + 1);
    let module =
        attributes.find(|at| source[*at..].lines().find(|line| !line.starts_with('#')).is_some_and(opens_module));
    &source[..module.unwrap_or(source.len())]
}

#[test]
fn rules_see_the_code_after_other_items_for_tests() {
    let code = "\n#[cfg(test)]\nmod tests;\n#[cfg(test)]\nfn sample() {\n}\nfn product() {}\n";
    assert_eq!(without_tests(&format!("{code}#[cfg(test)]\nmod tests {{\n}}\n")), code);
}

fn names_word(source: &str, word: &str) -> bool {
    let boundary = |c: Option<char>| c.is_none_or(|c| !c.is_alphanumeric() && c != '_');
    source.match_indices(word).any(|(at, _)| {
        boundary(source[..at].chars().next_back()) && boundary(source[at + word.len()..].chars().next())
    })
}

fn assert_none(faults: Vec<String>) {
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn crates_use_only_lower_crates() {
    let packages = packages();
    let mut faults = Vec::new();
    for package in &packages {
        let Some((_, allowed)) = CRATE_DEPENDENCIES.iter().find(|(name, _)| *name == package.name) else {
            faults.push(format!("{} is not in the list of crates", package.name));
            continue;
        };
        let inner = package.dependencies.iter().filter(|name| name.starts_with("rollcall"));
        for name in inner.filter(|name| !allowed.contains(&name.as_str())) {
            faults.push(format!("{} must not depend on {name}", package.name));
        }
    }
    assert_eq!(packages.len(), CRATE_DEPENDENCIES.len(), "the list has a crate that does not exist");
    assert_none(faults);
}

#[test]
fn registry_uses_only_pure_libraries() {
    let packages = packages();
    let registry = packages.iter().find(|package| package.name == "rollcall-registry").expect("the registry's crate");
    let extra: Vec<_> =
        registry.dependencies.iter().filter(|name| !REGISTRY_DEPENDENCIES.contains(&name.as_str())).collect();
    assert!(extra.is_empty(), "the registry depends on {extra:?}");
}

#[test]
fn registry_uses_no_clock_and_no_unordered_map() {
    let mut faults = Vec::new();
    for (path, source) in sources("crates/registry/src") {
        for word in ["HashMap", "HashSet", "Instant", "SystemTime"] {
            if names_word(&source, word) {
                faults.push(format!("{path} uses {word}"));
            }
        }
    }
    assert_none(faults);
}

/// Checkouts with equal sources share these builds (`own_the_target` in `scripts/lib/common.sh`). A unit test runs in the
/// directory of its package, so it can read a relative path.
#[test]
fn crates_contain_no_path_of_their_checkout() {
    let leaves_package = |path: &str, line: &str| {
        let climbs = |(_, rest): (&str, &str)| rest.matches("../").count() > path.matches('/').count() - 2;
        line.contains("CARGO_MANIFEST_DIR") || line.split_once("include_").is_some_and(climbs)
    };
    let sources = sources("crates").into_iter().filter(|(path, _)| path.split('/').nth(2) == Some("src"));
    let faulty = sources.filter(|(path, source)| source.lines().any(|line| leaves_package(path, line)));
    assert_none(faulty.map(|(path, _)| format!("{path} is compiled with a path of the checkout")).collect());
}

#[test]
fn restricted_libraries_stay_in_their_crates() {
    let mut faults = Vec::new();
    for package in packages() {
        for (library, owners) in RESTRICTED_LIBRARIES {
            if !owners.contains(&package.name.as_str())
                && package.dependencies.iter().any(|name| name == library || name.starts_with(&format!("{library}-")))
            {
                faults.push(format!("{} must not depend on {library}", package.name));
            }
        }
    }
    assert_none(faults);
}

/// The top-level modules of the crate that a source uses, without tests and comments.
fn named_modules(source: &str) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    let code = without_tests(source).lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = code.collect::<Vec<_>>().join("\n");
    let word = |text: &str| text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>();
    for (at, path) in code.match_indices("crate::") {
        let rest = &code[at + path.len()..];
        let Some(group) = rest.strip_prefix('{') else {
            named.insert(word(rest));
            continue;
        };
        // Only names at the first level of the braces are modules of the crate.
        let mut depth = 1;
        let mut first = String::new();
        for c in group.chars() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                c if depth == 1 => first.push(c),
                _ => {}
            }
            if depth == 0 {
                break;
            }
        }
        named.extend(first.split(',').map(|item| word(item.trim_start())).filter(|name| !name.is_empty()));
    }
    named
}

/// So a reader can begin with the lowest module, and never needs one that comes later.
#[test]
fn server_modules_have_no_dependency_cycle() {
    const TOP: &str = "crates/server/src/";
    let mut uses: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, source) in sources(TOP) {
        let module = path[TOP.len()..].split('/').next().unwrap_or_default().trim_end_matches(".rs").to_owned();
        if module != "lib" && !is_test(&path) {
            uses.entry(module).or_default().extend(named_modules(&source));
        }
    }
    // Removes modules that use none of the others, until only cycles are left.
    while let Some(lowest) = {
        let is_lowest = |(module, used): &(&String, &BTreeSet<String>)| {
            used.iter().all(|other| other == *module || !uses.contains_key(other))
        };
        uses.iter().find(is_lowest).map(|(module, _)| module.clone())
    } {
        uses.remove(&lowest);
    }
    let faults = uses.iter().map(|(module, used)| {
        let used: Vec<_> = used.iter().filter(|other| *other != module && uses.contains_key(*other)).collect();
        format!("{module} uses {used:?}, and one of these uses it")
    });
    assert_none(faults.collect());
}

/// `Node` applies tenants, visibility and the audit log, so a protocol must not bypass it.
#[test]
fn protocols_never_bypass_the_node() {
    let mut faults = Vec::new();
    for (path, source) in sources("crates/server/src/protocols") {
        let code = without_tests(&source);
        if names_word(code, "Replica") || names_word(code, "registry") && code.contains(".registry()") {
            faults.push(format!("{path} bypasses the node"));
        }
    }
    assert_none(faults);
}

/// What differs between protocols is a field of `Protocol`. So a new protocol changes no file of the HTTP layer.
#[test]
fn http_layer_names_no_protocol() {
    // The library for metrics, and the transports that an instance can have.
    const OTHER_MEANINGS: [&str; 2] = ["prometheus_client", "ws, klp, grpc"];
    const TOP: &str = "crates/server/src/protocols/";
    let files = sources(TOP);
    let protocols: BTreeSet<_> = files.keys().filter_map(|path| Some(path[TOP.len()..].split_once('/')?.0)).collect();
    assert!(protocols.contains("consul"), "{protocols:?}");
    let mut faults = Vec::new();
    for (path, source) in sources("crates/server/src/http").iter().filter(|(path, _)| !is_test(path)) {
        for line in without_tests(source).lines().map(str::trim).filter(|line| !line.starts_with("//")) {
            let code = OTHER_MEANINGS.iter().fold(line.to_lowercase(), |code, other| code.replace(other, ""));
            if protocols.iter().any(|name| names_word(&code.replace('_', " "), &name.replace('_', " "))) {
                faults.push(format!("{path} names a protocol: {line}"));
            }
        }
    }
    assert_none(faults);
}

/// Commands that send requests to a cluster use only the HTTP API.
#[test]
fn client_commands_do_not_use_the_server_crate() {
    let local =
        ["serve", "audit_queue", "supervisor", "dev", "config", "offline", "restore_choice", "tls", "token_reset"];
    let mut faults = Vec::new();
    for (path, source) in sources("crates/cli/src") {
        let stem = Path::new(&path).file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        let is_shared = ["main", "args", "lib", "mod", "failure", "logging", "version"].contains(&stem);
        // `cluster init` writes the settings of nodes.
        let is_local = local.contains(&stem) || path.contains("/cluster_init/");
        if names_word(&source, "rollcall_server") && !is_local && !is_shared {
            faults.push(format!("{path} uses the crate of the server"));
        }
        if names_word(&source, "rollcall_registry") {
            faults.push(format!("{path} uses the crate of the registry"));
        }
    }
    assert_none(faults);
}

#[test]
fn every_crate_inherits_the_lints() {
    let mut faults = Vec::new();
    for package in packages() {
        let manifest = fs::read_to_string(&package.manifest).expect("a readable manifest");
        let manifest: toml::Table = manifest.parse().expect("a manifest is TOML");
        let inherits = manifest.get("lints").and_then(|lints| lints.get("workspace")).and_then(toml::Value::as_bool);
        if inherits != Some(true) {
            faults.push(format!("{} does not inherit the workspace's lints", package.name));
        }
    }
    assert_none(faults);
}

/// `cargo clean --package` deletes files by the names of targets. So it would also delete a library with the same name,
/// and cargo would compile that library again with everything that uses it.
#[test]
fn no_target_has_the_name_of_a_library() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("a readable Cargo.lock");
    let lock: toml::Table = lock.parse().expect("Cargo.lock is TOML");
    let locked = lock["package"].as_array().expect("a list of packages").iter();
    let libraries: BTreeSet<&str> = locked
        .filter(|package| package.get("source").is_some())
        .filter_map(|package| package["name"].as_str())
        .collect();
    let targets = packages().into_iter().flat_map(|package| package.targets);
    assert_none(targets.filter(|target| libraries.contains(target.as_str())).collect());
}

/// `scripts/run` compiles what the package `rollcall` and its tests use. `scripts/test` and `scripts/check` select that
/// package with some others, and must get the same libraries with the same features as the whole workspace.
#[test]
fn quick_build_has_the_libraries_of_all_tests() {
    let libraries = |selection: &str| -> BTreeSet<String> {
        let mut cargo = std::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.args(["tree", "--frozen", "--prefix=none", "--format={p} {f}", selection]);
        let tree = rollcall_tests::succeeds(cargo.current_dir(root()));
        let lines = tree.lines().filter(|line| !line.is_empty() && !line.starts_with("rollcall"));
        lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let fault = |library| format!("{library} is not among the dev-dependencies of crates/cli");
    assert_none(libraries("--workspace").difference(&libraries("--package=rollcall")).map(fault).collect());
}

/// The image is compiled from the files that `.dockerignore` admits, and cargo reads every package of the workspace.
#[test]
fn build_context_has_all_packages() {
    let rules = fs::read_to_string(root().join(".dockerignore")).expect("a readable .dockerignore");
    let context = tempfile::tempdir().expect("a temporary directory");
    let mut copy = std::process::Command::new("cp");
    copy.args(["-R", "--parents"]).args(rules.lines().filter_map(|line| line.strip_prefix('!')));
    rollcall_tests::succeeds(copy.arg(context.path()).current_dir(root()));
    let mut cargo = std::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version", "1"]);
    rollcall_tests::succeeds(cargo.current_dir(context.path()));
}

#[test]
fn source_files_are_short() {
    let long = |(path, source): (String, String)| {
        let lines = without_tests(&source).lines().count();
        (lines > FILE_LINES_MAX).then(|| format!("{path} has {lines} lines, at most {FILE_LINES_MAX} are allowed"))
    };
    assert_none(all_sources().into_iter().filter_map(long).collect());
}

#[test]
fn every_crate_begins_with_a_description() {
    let mut faults = Vec::new();
    for package in packages() {
        let directory = package.manifest.parent().expect("the directory of a manifest");
        let entry = ["src/lib.rs", "src/main.rs"].map(|name| directory.join(name));
        let entry = entry.iter().find(|path| path.exists()).expect("a crate has sources");
        let source = fs::read_to_string(entry).expect("readable sources");
        if source.lines().take_while(|line| line.starts_with("//!")).count() < 3 {
            faults.push(format!("{} does not describe the crate", entry.display()));
        }
    }
    assert_none(faults);
}

/// Rustdoc analyses a whole crate to find its examples, one crate after another. So only crates with examples let it.
#[test]
fn only_crates_with_examples_let_rustdoc_look_for_them() {
    // An example has no language, or says how to run it. Other blocks name theirs, such as `text`.
    let is_example = |fence: &str| ["", "no_run", "rust", "should_panic", "compile_fail"].contains(&fence);
    let has_example = |source: &String| {
        let comments = source.lines().map(str::trim_start);
        let comments = comments.filter_map(|line| line.strip_prefix("///").or_else(|| line.strip_prefix("//!")));
        let fences = comments.filter_map(|line| line.trim().strip_prefix("```"));
        // Every second fence ends a block.
        fences.step_by(2).any(is_example)
    };
    let mut faults = Vec::new();
    for package in packages() {
        let directory = package.manifest.parent().expect("the directory of a manifest").join("src");
        let has_examples = sources(&directory.display().to_string()).values().any(has_example);
        match (package.runs_examples, has_examples) {
            (true, false) => faults.push(format!("{} has no examples: set `doctest = false`", package.name)),
            (false, true) => faults.push(format!("{} has examples that nothing runs", package.name)),
            _ => {}
        }
    }
    assert_none(faults);
}

/// A test that sleeps for a fixed time is slow, and fails on a slow machine. So tests poll a condition. Only the
/// polling function sleeps, which is called `until` or `wait_until`, and `wait_for`, where time is the condition.
#[test]
fn tests_wait_for_conditions_only() {
    let mut faults = Vec::new();
    for (path, source) in all_sources().iter().filter(|(path, _)| !path.ends_with("tidy.rs")) {
        let tested = if is_test(path) { source.as_str() } else { &source[without_tests(source).len()..] };
        let mut function = "";
        for line in tested.lines() {
            if let Some((_, rest)) = line.split_once("fn ") {
                function = rest.split(['(', '<']).next().unwrap_or_default();
            }
            let sleeps = ["thread::sleep", "time::sleep", " sleep("].iter().any(|call| line.contains(call));
            if sleeps
                && !["until", "wait_until", "wait_for"].contains(&function)
                && !line.trim_start().starts_with("use ")
            {
                faults.push(format!("{path}: {function} sleeps"));
            }
        }
    }
    assert_none(faults);
}

/// `scripts/long/mutants` needs patches that apply, and the names of existing tests. It runs rarely, so this test
/// checks both.
#[test]
fn every_mutant_applies_and_names_a_test() {
    let (sources, mut faults, mut count) = (all_sources(), Vec::new(), 0);
    for entry in fs::read_dir(root().join("tests/mutants")).expect("the mutants") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().expect("a name").to_string_lossy();
        let mut git = std::process::Command::new("git");
        let checked = git.args(["apply", "--check"]).arg(&path).current_dir(root()).output().expect("git starts");
        if !checked.status.success() {
            faults.push(format!("{name} does not apply: {}", String::from_utf8_lossy(&checked.stderr).trim_end()));
        }
        let patch = fs::read_to_string(&path).expect("a readable patch");
        let test = patch.lines().find_map(|line| line.strip_prefix("Test: ")).unwrap_or_default();
        let named = test.split_once("'test(").and_then(|(_, rest)| rest.split_once(")'")).map(|(test, _)| test);
        let exists = |test| sources.values().any(|source| source.contains(&format!("fn {test}")));
        if !named.map_or(test.ends_with("'all()'"), exists) {
            faults.push(format!("{name} names a test that does not exist: {test}"));
        }
        count += 1;
    }
    assert!(count > 0, "there are no mutants");
    assert_none(faults);
}
