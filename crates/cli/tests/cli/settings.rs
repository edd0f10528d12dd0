use std::collections::BTreeSet;
use std::net::TcpListener;
use std::process::Command;

use crate::support::{Stub, discovered, rollcall, run};

/// Takes a port. A node with this address fails before it does anything else, and its error names the address.
fn taken() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    (listener, address)
}

#[test]
fn flag_overrides_variable_overrides_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let ((_a, flag), (_b, environment), (_c, file)) = (taken(), taken(), taken());
    let config = directory.path().join("node.toml");
    let data_dir = directory.path().join("data");
    std::fs::write(&config, format!("data_dir = {data_dir:?}\nbootstrap = true\nlisten = \"{file}\"\n"))
        .expect("a file");
    let config = config.to_str().expect("a path");

    let mut with_flag = rollcall(&["serve", "--config", config, "--listen", &flag]);
    let mut with_environment = rollcall(&["serve", "--config", config]);
    let mut with_file = rollcall(&["serve", "--config", config]);
    with_flag.env("ROLLCALL_LISTEN", &environment);
    with_environment.env("ROLLCALL_LISTEN", &environment);
    for (command, address) in [(&mut with_flag, flag), (&mut with_environment, environment), (&mut with_file, file)] {
        let (code, _, err) = run(command);
        assert_eq!(code, Some(1), "{err}");
        assert!(err.contains(&address), "{address}: {err}");
    }
}

#[test]
fn time_of_a_node_is_a_number_or_a_duration() {
    // Without a data directory, the node only reports its faults.
    let faults = |flags: &str| {
        let (code, _, err) =
            run(rollcall(&["serve"]).args(flags.split_whitespace()).env("ROLLCALL_DRAIN_MS", "30000"));
        assert_eq!(code, Some(2), "{err}");
        err
    };
    for (flags, fault) in [
        ("", "ROLLCALL_DRAIN_MS: must be 0 to 20000"),
        ("--drain-ms 20001", "--drain-ms: must be 0 to 20000"),
        ("--drain 20.001s", "--drain-ms: must be 0 to 20000"),
        ("--drain 21", "--drain-ms: must be 0 to 20000"),
        ("--dns-ttl 61s", "--dns-ttl-s: must be 0 to 60"),
        ("--dns-ttl 500ms", "expected whole seconds"),
        ("--drain 1s --drain-ms 1000", "give --drain or --drain-ms, not both"),
    ] {
        let found = faults(flags);
        assert!(found.contains(fault), "{flags}: {found}");
    }
    let found = faults("--drain 20s --dns-ttl 1m");
    assert!(found.contains("data_dir") && !found.contains("must be 0 to"), "a flag overrides the variable: {found}");
}

#[test]
fn endpoints_come_from_flags_or_the_environment() {
    let (flag, environment) =
        (Stub::start(|_| (200, discovered(Vec::new()))), Stub::start(|_| (200, discovered(Vec::new()))));
    let (_nobody, gone) = taken();
    drop(_nobody);
    let endpoints = format!("http://{gone},{}", environment.endpoint);
    assert_eq!(run(rollcall(&["discover"]).env("ROLLCALL_ENDPOINTS", &endpoints)).0, Some(0));
    environment.until("GET /api/services");
    let mut command = rollcall(&["discover", "--endpoint", &flag.endpoint]);
    assert_eq!(run(command.env("ROLLCALL_ENDPOINTS", &endpoints)).0, Some(0));
    flag.until("GET /api/services");
}

#[test]
fn discover_sends_filters_as_parameters() {
    let stub = Stub::start(|_| (200, discovered(Vec::new())));
    let arguments = [
        "discover",
        "--capability",
        "a,b",
        "--tag",
        "x",
        "--tags",
        "y",
        "--owner",
        r"Acme\, Inc.",
        "--limit",
        "3",
        "--consistency",
        "linearizable",
    ];
    assert_eq!(run(rollcall(&arguments).env("ROLLCALL_ENDPOINTS", &stub.endpoint)).0, Some(0));
    stub.until(
        "GET /api/services?tags=x&tags=y&capabilities=a%2Cb&owner=Acme%5C%2C+Inc.&limit=3&consistency=linearizable",
    );
}

#[test]
fn boolean_variable_accepts_usual_words() {
    let (_listener, listen) = taken();
    let directory = tempfile::tempdir().expect("a directory");
    let data_dir = directory.path().to_str().expect("a path");
    for (word, founds) in [("1", true), ("yes", true), ("TRUE", true), ("0", false), ("off", false)] {
        // `bootstrap` and `join` exclude each other.
        let arguments = ["serve", "--data-dir", data_dir, "--listen", &listen, "--join", "127.0.0.1:1"];
        let (code, _, err) = run(rollcall(&arguments).env("ROLLCALL_BOOTSTRAP", word));
        assert_eq!(code, Some(if founds { 2 } else { 1 }), "{word}: {err}");
        assert_eq!(err.contains("ROLLCALL_BOOTSTRAP: cannot be combined"), founds, "{word}: {err}");
    }
    let (code, _, _) = run(rollcall(&["serve", "--data-dir", data_dir]).env("ROLLCALL_BOOTSTRAP", "perhaps"));
    assert_eq!(code, Some(2));
}

#[test]
fn include_federated_is_an_alias_of_federated() {
    let stub = Stub::start(|_| (200, discovered(Vec::new())));
    assert_eq!(run(&mut rollcall(&["discover", "--include-federated", "--endpoint", &stub.endpoint])).0, Some(0));
    stub.until("GET /api/services?limit=1000&include_federated=true");
}

#[test]
fn config_check_names_every_fault() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("node.toml");
    let path = file.to_str().expect("a path");
    std::fs::write(&file, "data_dir = \"d\"\nbootstrap = true\nbackup_dir = \"missing\"\n").expect("a file");
    let (code, out, err) = run(&mut rollcall(&["config", "check", path]));
    assert_eq!(code, Some(0), "{err}");
    for says in ["warning: bootstrap: ", "`bootstrap_expect`", "warning: backup_dir: ", "No such file"] {
        assert!(out.contains(says), "{says}: {out}");
    }

    std::fs::write(&file, "data_dir = \"d\"\nbootstrap = false\n").expect("a file");
    let (code, out, err) = run(&mut rollcall(&["config", "check", path]));
    assert_eq!((code, out), (Some(0), format!("{path}: ok\n")), "{err}");
    let (code, out, _) = run(&mut rollcall(&["config", "check", path, "-o", "json"]));
    let said: serde_json::Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!((code, &said["ok"], &said["file"]), (Some(0), &true.into(), &path.into()));

    std::fs::write(&file, "data_dir = \"d\"\nnonsense = 1\nsnapshot_entries = 0\n").expect("a file");
    let (code, out, err) = run(&mut rollcall(&["config", "check", path]));
    assert_eq!((code, out.as_str()), (Some(1), ""));
    assert!(err.contains("nonsense") && err.contains("snapshot_entries"), "{err}");
}

#[test]
fn configurations_in_the_repository_are_valid() {
    let cluster = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cluster");
    for file in ["local/node1.toml", "local/node2.toml", "local/node3.toml", "systemd/node.toml"] {
        let (code, _, err) = run(&mut rollcall(&["config", "check", &format!("{cluster}/{file}")]));
        assert_eq!(code, Some(0), "{file}: {err}");
    }
}

/// The help of a command in one line, because it is wrapped.
fn help(command: &mut Command) -> String {
    run(command).1.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The variables that the help of a command names.
fn variables(command: &str) -> BTreeSet<String> {
    let help = help(&mut rollcall(&[command, "--help"]));
    let named = help.split("[env: ").skip(1).filter_map(|rest| rest.split(['=', ']']).next());
    named.map(str::to_owned).collect()
}

#[test]
fn variable_is_unset_if_blank() {
    let (_listener, listen) = taken();
    let directory = tempfile::tempdir().expect("a directory");
    let data_dir = directory.path().to_str().expect("a path");
    let stub = Stub::start(|_| (200, discovered(Vec::new())));
    for blank in ["", " ", "\"\""] {
        let mut serve = rollcall(&["serve", "--bootstrap", "--data-dir", data_dir, "--listen", &listen]);
        let (code, _, err) = run(serve.envs(variables("serve").iter().map(|name| (name, blank))));
        assert!(code == Some(1) && err.contains(&listen), "{blank:?}: {err}");

        let mut discover = rollcall(&["discover", "--endpoint", &stub.endpoint]);
        let (code, _, err) = run(discover.envs(variables("register").iter().map(|name| (name, blank))));
        assert_eq!(code, Some(0), "{blank:?}: {err}");
    }
    // The help also names a blank variable.
    let help = help(rollcall(&["discover", "--help"]).env("ROLLCALL_CA", ""));
    assert!(help.contains("[env: ROLLCALL_CA=]"), "{help}");
}

/// Sets the same wrong value by variables, by flags and by a file. All faults are reported at once, each by the name that was used.
#[test]
fn setting_fault_is_named_as_it_was_given() {
    let names = &variables("serve") - &variables("discover");
    let keys: Vec<_> = names.iter().map(|name| name.trim_start_matches("ROLLCALL_").to_lowercase()).collect();
    let faulty = |err: &str, name: &dyn Fn(&str) -> String| {
        // A message may name another setting, so only what begins a fault counts.
        let begins = |key: &str| [": ", "; "].iter().any(|before| err.contains(&format!("{before}{}: ", name(key))));
        let reported = keys.iter().filter(|key| begins(key));
        reported.filter(|key| *key != "config").cloned().collect::<BTreeSet<_>>()
    };
    let variable = |key: &str| format!("ROLLCALL_{}", key.to_uppercase());
    let flag = |key: &str| format!("--{}", key.replace('_', "-"));

    let (code, _, err) = run(rollcall(&["serve"]).envs(keys.iter().map(|key| (variable(key), "~ ?"))));
    let by_variable = faulty(&err, &variable);
    assert!(code == Some(2) && by_variable.contains("data_dir") && by_variable.contains("log_level"), "{err}");

    let flags = keys.iter().map(|key| format!("{}=~ ?", flag(key)));
    let (code, _, err) = run(rollcall(&["serve"]).args(flags));
    assert_eq!((code, faulty(&err, &flag)), (Some(2), by_variable.clone()), "{err}");

    let file = tempfile::NamedTempFile::new().expect("a file");
    let lines = keys.iter().filter(|key| *key != "config").map(|key| format!("{key} = \"~ ?\"\n"));
    std::fs::write(&file, lines.collect::<String>()).expect("a writable file");
    let (code, _, err) = run(&mut rollcall(&["config", "check", file.path().to_str().expect("a path")]));
    assert_eq!((code, faulty(&err, &str::to_owned)), (Some(1), by_variable), "{err}");
}

#[test]
fn command_fault_names_its_variable() {
    for (name, value) in
        [("ROLLCALL_CA", "\"ca.pem\""), ("ROLLCALL_SIGN_KEY", "~/key"), ("ROLLCALL_LOG_LEVEL", "loud")]
    {
        let (code, _, err) = run(rollcall(&["register", "--name", "a", "--url", "http://a"]).env(name, value));
        assert!(code == Some(2) && err.contains(&format!("{name}: ")), "{err}");
    }
    let (code, _, err) = run(rollcall(&["discover"]).env("ROLLCALL_CLIENT_KEY", "key.pem"));
    assert!(code == Some(2) && err.contains("ROLLCALL_CLIENT_KEY"), "{err}");
}

#[test]
fn quoted_data_directory_founds_no_cluster() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut serve = rollcall(&["serve", "--bootstrap", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]);
    let (code, _, err) = run(serve.current_dir(&directory).env("ROLLCALL_DATA_DIR", "\"/data\""));
    assert!(code == Some(2) && err.contains("ROLLCALL_DATA_DIR: "), "{err}");
    for arguments in [&["cluster", "restore", "a.backup", "--data-dir=~/data"][..], &["dev", "--data-dir=data\r"]] {
        let (code, _, err) = run(rollcall(arguments).current_dir(&directory));
        assert!(code == Some(2) && err.contains("--data-dir <DIR>: "), "{err}");
    }
    assert_eq!(std::fs::read_dir(&directory).expect("a directory").count(), 0, "something was made");
}

#[test]
fn short_help_lists_the_usual_settings() {
    let help = |flag| run(&mut rollcall(&["serve", flag])).1;
    assert!(help("-h").contains("--data-dir") && !help("-h").contains("--slow-ms"));
    assert!(help("--help").contains("--data-dir") && help("--help").contains("--slow-ms"));
}
