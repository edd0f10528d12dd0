//! The files that a release wrote outside its data directories stay usable, and nobody changes the recordings.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use rollcall_tests::{Missing, python_command, python_tool, rollcall, skip, workspace};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::answers::Rules;
use crate::command_line::run;
use crate::release::{Release, SAID_ARCHIVE};
use crate::releases::SINCE_0_6;

/// Opens a directory from a cache file, with the token that wrote the file. The arguments are the node and the file.
const READ_CACHE_FILE: &str = r#"
import sys
from rollcall_client import Client

token = "rctoken-0123456789abcdef-" + "0123456789abcdef" * 4
with Client(sys.argv[1], token=token, timeout=0.3) as client:
    print(client.directory(name="web", cache_file=sys.argv[2]).pick().url)
"#;

for_each_release!(audit_files_and_signing_key_can_be_read);
async fn audit_files_and_signing_key_can_be_read(release: Release) {
    let directory = tempfile::tempdir().expect("a directory");
    release.unpack("files.tar.gz", directory.path());
    let (files, expected) = (directory.path().join("files"), release.json("expected.json"));
    let rollcall = |arguments: &[&str]| run(rollcall().current_dir(&files).args(arguments));

    for (file, actions) in expected["files"].as_object().expect("audit files") {
        let entries = rollcall(&["audit", file, "-o", "json"]);
        let written = fs::read_to_string(files.join(file)).expect("an audit file");
        let (entries, written) = (lines(&entries), lines(&written));
        let differences = Rules::new(&expected).differences(&written, &entries);
        assert!(differences.is_empty(), "{file}: {differences:?}");
        for (action, count) in actions.as_object().expect("counts") {
            let found = entries.as_array().into_iter().flatten().filter(|entry| entry["action"] == *action).count();
            assert_eq!(*count, found, "{file}: {action}");
        }
    }
    let key = rollcall(&["sign", "public-key", "a-ann.pem"]);
    assert_eq!(key.trim(), expected["clusters"]["solo"]["notes"]["keys"]["a-ann"]["public"]);
}

fn lines(text: &str) -> Value {
    text.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line of JSON")).collect()
}

#[test]
fn folders_of_cluster_init_take_another_machine() {
    for release in SINCE_0_6 {
        let directory = tempfile::tempdir().expect("a directory");
        release.unpack("init.tar.gz", directory.path());
        let folders = directory.path().join("init");
        run(rollcall().current_dir(&folders).args(["cluster", "init", ".", "--node", "n4,127.0.0.1:7940"]));
        for machine in ["n1", "n4"] {
            let file = folders.join(machine).join("node.toml");
            run(rollcall().args(["config", "check"]).arg(&file));
            let settings: toml::Table = fs::read_to_string(file).expect("a configuration").parse().expect("TOML");
            assert_eq!(settings["join"].as_array().map(Vec::len), Some(4), "{settings}");
            assert!(settings["check_allow"].to_string().contains("127.0.0.0/8"), "{settings}");
        }
    }
}

#[test]
fn python_directory_opens_from_its_cache_file() {
    let Some(python) = python_tool("python-sdk", "python") else {
        return skip("the cache files of the Python SDK", Missing::Tool("httpx2"));
    };
    let silent_node = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = format!("http://{}", silent_node.local_addr().expect("a bound address"));
    for release in SINCE_0_6 {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("web.json");
        fs::copy(release.path("python-cache.json"), &file).expect("a copy");
        let mut command = python_command(&python);
        command.env("PYTHONPATH", workspace().join("sdk/python/src")).args(["-c", READ_CACHE_FILE, &endpoint]);
        assert_eq!(run(command.arg(file)).trim(), "http://127.0.0.1:8080", "{}", release.version);
    }
}

for_each_release!(recorded_files_are_unchanged);
/// If another test fails, the program must change, and never these files.
async fn recorded_files_are_unchanged(release: Release) {
    let mut sums = Vec::new();
    for name in recorded_names(release) {
        sums.push(format!("{}  {name}", hex::encode(Sha256::digest(release.bytes(&name)))));
    }
    assert_eq!(sums, release.text("SHA256SUMS").lines().collect::<Vec<_>>());
}

/// The sorted names of a release's files. The files within [`SAID_ARCHIVE`] take the place of that archive.
fn recorded_names(release: Release) -> Vec<String> {
    let found = run(Command::new("find").arg(release.path("")).args(["-type", "f", "-printf", "%P\\n"]));
    let mut names = Vec::new();
    for name in found.lines().filter(|name| *name != "SHA256SUMS") {
        if name == SAID_ARCHIVE {
            let packed = run(Command::new("tar").arg("-tzf").arg(release.path(name)));
            names.extend(packed.lines().filter(|name| !name.ends_with('/')).map(str::to_owned));
        } else {
            names.push(name.to_owned());
        }
    }
    names.sort_unstable();
    names
}
