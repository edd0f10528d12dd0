//! The commands and settings of the previous release still work, except for those in `breaks`.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};

use rollcall_tests::{Cluster, Node, clean_command, rollcall};
use serde_json::Value;
use tempfile::TempDir;

use crate::answers::Rules;
use crate::breaks::{jwt_lines, with_successors};
use crate::releases::LAST_RELEASE;

/// Commands whose JSON output programs may read.
const READING_COMMANDS: &[&str] = &[
    "cluster status",
    "cluster wait --ready",
    "cluster join-token list",
    "token list",
    "federation key",
    "federation list",
    "discover --limit 1000",
    "discover --sort rank --explain --limit 5",
    "get a-agent",
    "pick --name a-worker",
    "maintenance list",
    "trust list",
    "ranking show",
    "tenant quota show --tenant a-ruled",
    "checks show --tenant a-ruled",
    "alerts list --tenant a-ruled",
    "protection show --tenant a-ruled",
    "owner-key list --tenant a-signed",
    "signatures --tenant a-signatures-off",
    "whoami",
    "issuer list",
    "binding-rule list",
    "tenant access show --tenant a-teams",
    "discover --tenant a-named",
    "discover --task worker",
    "services",
    "sync status",
    "discover --tenant a-carried",
    "status",
    "discover a-worker",
    "history --tenant a-covered",
    "maintenance list --tenant a-covered",
    "services --tenant a-down",
    "tenants",
];

fn output(command: &mut Command) -> Output {
    command.output().expect("the program starts")
}

/// Runs a command, which must succeed, and returns its output.
pub(crate) fn run(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = output(command);
    assert!(status.success(), "{command:?}: {status} {}", String::from_utf8_lossy(&[stdout, stderr].concat()));
    String::from_utf8(stdout).expect("output in UTF-8")
}

/// Each line of the file is a valid command line of the release. With `--help` at its end, the program checks the
/// other arguments and does nothing.
#[test]
fn commands_accept_the_arguments_of_the_previous_release() {
    let calls = with_successors(&LAST_RELEASE.text("said/calls.txt"));
    let refused = calls.lines().filter_map(|call| {
        let arguments = call.split(' ').skip(1).chain(["--help"]);
        let Output { status, stderr, .. } = output(rollcall().args(arguments));
        (!status.success()).then(|| format!("{call}\n  {}", String::from_utf8_lossy(&stderr)))
    });
    let refused: Vec<String> = refused.collect();
    assert!(refused.is_empty(), "{} command lines are refused:\n{}", refused.len(), refused.join("\n"));
}

/// Runs commands of both programs against one node, and compares their output. So both must understand its answers.
pub(crate) fn assert_same_output(node: &Node, token: &str, old: &Path) {
    for command in READING_COMMANDS {
        let [before, now] = [clean_command(old), rollcall()].map(|mut program| {
            let program = program.args(command.split(' ')).args(["-o", "json", "--endpoint", &node.client_address()]);
            shape(&serde_json::from_str(&run(program.env("ROLLCALL_TOKEN", token))).expect("output of JSON"))
        });
        let differences = Rules::default().differences(&before, &now);
        assert!(differences.is_empty(), "{command}: {differences:?}");
    }
}

/// Replaces each text, number and boolean by the name of its type, because values can change with time.
fn shape(value: &Value) -> Value {
    match value {
        Value::Null => Value::Null,
        Value::Bool(_) => "a boolean".into(),
        Value::Number(_) => "a number".into(),
        Value::String(_) => "a text".into(),
        Value::Array(items) => items.iter().map(shape).collect(),
        Value::Object(members) => members.iter().map(|(name, value)| (name.clone(), shape(value))).collect(),
    }
}

/// A directory with the configurations of the release after the upgrade steps, and the files that they name.
pub(crate) fn configuration_directory() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    for file in std::fs::read_dir(LAST_RELEASE.path("config")).expect("configurations") {
        let file = file.expect("a readable directory");
        let text = std::fs::read_to_string(file.path()).expect("a text file");
        let added = jwt_lines(&file.file_name());
        std::fs::write(directory.path().join(file.file_name()), with_successors(&text) + &added).expect("a copy");
    }
    // The certificates of the release are valid for only a year.
    run(rollcall().current_dir(&directory).args(["tls", "init", "tls", "--node", "n1,127.0.0.1"]));
    directory
}

#[test]
fn settings_of_the_previous_release_still_work() {
    let mut seen = BTreeSet::new();
    for page in with_successors(&LAST_RELEASE.text("said/help.txt")).split("$ rollcall ").skip(1) {
        // A line may end before the name.
        let variables = page.split("[env:").skip(1).filter_map(|rest| rest.trim_start().split(['=', ']']).next());
        let mut help = None;
        for variable in variables.filter(|variable| seen.insert((*variable).to_owned())) {
            let call = page.lines().next().expect("a command line");
            let help = help.get_or_insert_with(|| run(rollcall().args(call.split(' '))));
            assert!(help.contains(variable), "`rollcall {call}` does not name {variable}");
        }
    }
    assert!(seen.contains("ROLLCALL_DATA_DIR"), "{seen:?}");

    let directory = configuration_directory();
    for file in ["node.toml", "fetched-keys.toml"] {
        run(rollcall().current_dir(&directory).args(["config", "check", file]));
    }

    // The node warns about an unknown variable, so all others must be known. The port is in use, so the node ends at
    // once.
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("a bound address").to_string();
    let settings: toml::Table = with_successors(&LAST_RELEASE.text("config/node.toml")).parse().expect("TOML");
    let text = |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut serve = rollcall();
    serve.current_dir(&directory).arg("serve").env("ROLLCALL_NONSENSE", "1");
    for (key, value) in &settings {
        let value = match value {
            toml::Value::Array(list) => list.iter().map(text).collect::<Vec<_>>().join(","),
            value => text(value),
        };
        serve.env(format!("ROLLCALL_{}", key.to_uppercase()), value);
    }
    let Output { status, stderr, .. } = output(serve.env("ROLLCALL_LISTEN", &address));
    let log = String::from_utf8_lossy(&stderr);
    assert!(!status.success() && log.contains(&address), "{status}: {log}");
    let named: Vec<&str> = log.split(['"', ' ', '=']).filter(|word| word.starts_with("ROLLCALL_")).collect();
    assert_eq!(named, ["ROLLCALL_NONSENSE"], "{log}");
}

/// A command refuses a file with an unknown key. Both files name the tenant `acme`.
#[tokio::test]
async fn client_configurations_of_the_previous_release_can_be_read() {
    let cluster = Cluster::start(1).await;
    cluster.apis("acme")[0].register("web-1", 600_000).await;
    let endpoint = format!("http://{}", cluster.nodes[0].client_address());
    for name in ["config/client.toml", "config/client-token.toml"] {
        let file = LAST_RELEASE.path(name);
        run(rollcall().args(["get", "web-1", "--endpoint", &endpoint, "--client-config"]).arg(file));
    }
}

/// All that is new in a version shares one level. So an operator finishes one upgrade for each release.
#[test]
fn feature_level_is_one_above_the_last_release() {
    let said = run(rollcall().arg("--version"));
    assert!(said.contains(&format!("feature level {})", LAST_RELEASE.level + 1)), "{said}");
    assert_ne!(said.split(' ').nth(1), Some(LAST_RELEASE.version));
}
