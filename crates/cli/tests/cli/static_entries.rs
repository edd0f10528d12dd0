//! `rollcall sync files --once`, with a node that checks itself.

use std::fs;
use std::process::Stdio;

use serde_json::json;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

#[test]
fn one_run_makes_the_registry_match_a_directory() {
    let (temporary, (address, _reserved)) = (tempfile::tempdir().expect("a directory"), reserve_address());
    let mut serve = rollcall(&["serve", "--bootstrap", "--listen", &address, "--peer-listen", "127.0.0.1:0"]);
    serve.args(["--check-allow", "127.0.0.1", "--data-dir"]).arg(temporary.path().join("data"));
    let _node = Running(serve.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts"));
    let ask =
        |line: &str| run(rollcall(&["--endpoint", &address]).current_dir(temporary.path()).args(line.split(' ')));
    wait_until("the node answers", || ask("checks show").0 == Some(0));
    let write = |name: &str, text: &str| {
        let path = temporary.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).and_then(|()| fs::write(path, text)).expect("a file");
    };
    // The action and the id of each change.
    let apply = |flags: &str| {
        let (code, out, err) = ask(format!("sync files infra --once {flags}").trim());
        assert_eq!(code, Some(0), "{err}");
        let words = out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        words.map(|words| format!("{} {}", words[0], words[2])).collect::<Vec<_>>().join(", ")
    };
    let api = |path: &str| {
        json!({"id": "api", "name": "api", "url": format!("http://{address}"), "checks": [{"path": path}]})
            .to_string()
    };
    let port = address.rsplit(':').next().expect("a port");
    write("infra/api.json", &api("/livez"));
    let check = format!("check {{\n tcp = \"localhost:{port}\"\n interval = \"1s\"\n}}");
    write(
        "infra/db.hcl",
        &format!("service {{\n name = \"db\"\n address = \"127.0.0.1\"\n port = {port}\n {check}\n}}\n"),
    );
    assert_eq!(ask("register --id other --name db --url tcp://10.0.0.9:5432 --ttl 10m").0, Some(0));

    assert_eq!(apply("--dry-run"), "add static:infra:api, add static:infra:db");
    assert_eq!(apply(""), "add static:infra:api, add static:infra:db");
    wait_until("the nodes have checked both", || ask("discover --status active").1.matches("static:").count() == 2);
    assert!(ask("get static:infra:db").1.contains("until it is deregistered"));
    let history = ask("history").1;
    assert_eq!((apply(""), ask("history").1), (String::new(), history));

    // A broken file, a check that only a machine can run, and another directory of the same name change nothing.
    fs::remove_file(temporary.path().join("infra/db.hcl")).expect("the file is there");
    let script = r#"{"service": {"name": "s", "address": "a", "check": {"args": ["true"], "interval": "1s"}}}"#;
    for (text, cause) in [("{", "new.json, line 1"), (script, "only by http, tcp and grpc")] {
        write("infra/new.json", text);
        let (code, out, err) = ask("sync files infra --once");
        assert!(code == Some(2) && out.is_empty() && err.contains(cause), "{out}{err}");
    }
    fs::remove_file(temporary.path().join("infra/new.json")).expect("the file is there");
    write("team/infra/cache.json", r#"{"name": "cache", "url": "redis://10.0.0.7:6379"}"#);
    let (code, out, err) = ask("sync files team/infra --once");
    assert!(code != Some(0) && out.is_empty() && err.contains("--source"), "{out}{err}");

    write("infra/db.yaml", "name: db");
    assert_eq!(apply(""), "");
    fs::remove_file(temporary.path().join("infra/db.yaml")).expect("the file is there");

    write("infra/api.json", &api("/missing"));
    assert_eq!(apply(""), "change static:infra:api, remove static:infra:db");
    wait_until("the new check fails", || ask("discover --status error").1.contains("static:infra:api"));
    assert_eq!(apply("--remove"), "remove static:infra:api");
    assert_eq!(ask("get other").0, Some(0));
}
