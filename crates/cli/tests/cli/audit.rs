//! The audit log: what a node writes, and what `rollcall audit` reads.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

/// The records that match these filters.
fn read(file: &Path, filters: &[&str]) -> Vec<Value> {
    let (code, out, err) = run(rollcall(&["-o", "json", "audit"]).arg(file).args(filters));
    assert_eq!((code, err.as_str()), (Some(0), ""));
    out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
fn audit_log_has_each_change_with_its_caller() {
    let directory = tempfile::tempdir().expect("a directory");
    let (audit, secret) = (directory.path().join("audit.jsonl"), directory.path().join("admin.token"));
    let (address, _reserved) = reserve_address();
    let mut serve =
        rollcall(&["serve", "--bootstrap", "--auth", "--listen", &address, "--peer-listen", "127.0.0.1:0"]);
    serve.arg("--data-dir").arg(directory.path().join("data"));
    serve.arg("--audit-file").arg(&audit).arg("--admin-token-file").arg(&secret);
    let _node = Running(serve.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts"));
    wait_until("the node writes the first token", || {
        std::fs::read_to_string(&secret).is_ok_and(|text| text.len() > 80)
    });
    let token = std::fs::read_to_string(&secret).expect("a token");
    let id = token.split('-').nth(1).expect("prefix, id and secret").to_owned();
    let ask = |arguments: &[&str]| {
        let mut command = rollcall(&["--endpoint", &address, "--tenant", "acme"]);
        let (code, out, err) = run(command.args(arguments).env("ROLLCALL_TOKEN", &token));
        assert_eq!(code, Some(0), "{arguments:?}: {out}{err}");
    };
    ask(&["tenant", "create", "acme"]);
    let register = ["register", "--id", "web-1", "--name", "web", "--url", "http://a"];
    ask(&register);
    // A registration with the same content only renews the lease.
    ask(&register);
    ask(&["heartbeat", "web-1"]);
    ask(&["heartbeat", "web-1", "--status", "active"]);
    ask(&["heartbeat", "web-1", "--status", "degraded"]);
    ask(&["deregister", "web-1"]);
    ask(&["token", "create", "--role", "reader"]);

    let records = read(&audit, &[]);
    let actions: Vec<_> = records.iter().map(|record| record["action"].as_str().expect("an action")).collect();
    assert_eq!(
        actions,
        ["auth.begin", "token.create", "tenant.create", "register", "update", "deregister", "token.create"],
        "{records:?}"
    );
    // The node made the first token itself.
    assert!(records[1].get("principal").is_none() && records[1]["tenant"] == "*", "{}", records[1]);
    let register = &records[3];
    assert_eq!(register["principal"], format!("token:{id}"));
    assert_eq!(
        (&register["role"], &register["tenant"], &register["id"]),
        (&"admin".into(), &"acme".into(), &"web-1".into())
    );
    assert_eq!((&register["revision"], &register["result"]), (&1.into(), &"applied".into()));
    assert!(!register["request_id"].as_str().expect("a request id").is_empty());
    assert_eq!([&records[4]["revision"], &records[5]["revision"]], [&Value::from(2), &Value::from(3)]);
    let text = std::fs::read_to_string(&audit).expect("the file");
    assert!(!text.contains(token.rsplit('-').next().expect("a secret")), "the file contains a secret");

    assert_eq!(read(&audit, &["--id", "web-1"]).len(), 3);
    assert_eq!(read(&audit, &["--action", "deregister,update"]).len(), 2);
    assert_eq!(read(&audit, &["--action", "token"]).len(), 2);
    assert_eq!(read(&audit, &["--action", "regis"]).len(), 0);
    assert_eq!(read(&audit, &["--tenant", "acme"]).len(), 5);
    assert_eq!(read(&audit, &["--tenant", "acme", "--principal", &format!("token:{id}"), "--since", "1h"]).len(), 5);
    assert_eq!(read(&audit, &["--since", "2999-01-01T00:00:00Z"]).len(), 0);
}

#[test]
fn audit_reads_a_pipe_and_skips_invalid_lines() {
    let torn = "{\"timestamp\":\"2026-11-26T14:03:11.5Z\",\"request_id\":\"r-1\",\"action\":\"register\",\"tenant\":\"acme\",\
                \"id\":\"web\\u001b-1\",\"principal\":\"token:a\",\"revision\":7,\"result\":\"applied\"}\n\
                {\"timestamp\":\"2026-11\n\
                {\"timestamp\":\"2026-11-26T14:03:12Z\",\"action\":\"leader.transfer\",\"tenant\":\"*\",\"id\":\"\",\
                \"result\":\"unknown\"}\n";
    let mut command = rollcall(&["audit", "-"]);
    let streams = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = streams.spawn().expect("the program starts");
    child.stdin.take().expect("a pipe").write_all(torn.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(
        String::from_utf8(output.stdout).expect("text"),
        "2026-11-26T14:03:11.5Z  register        acme  web\u{fffd}-1  by token:a  revision 7  request r-1\n\
         2026-11-26T14:03:12Z  leader.transfer  *  -  by -  unknown  request -\n"
    );
    let err = String::from_utf8(output.stderr).expect("text");
    assert_eq!(err, "rollcall: line 2 is not a record of the audit log; skipping it\n");

    let (code, _, err) = run(&mut rollcall(&["audit", "/nowhere/audit"]));
    assert_eq!(code, Some(1));
    assert!(err.starts_with("rollcall: read /nowhere/audit"), "{err}");
}
