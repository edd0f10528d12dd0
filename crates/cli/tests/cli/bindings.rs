//! `rollcall issuer` and `rollcall binding-rule`, at a real node.

use serde_json::json;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

#[test]
fn issuers_and_rules_are_set_listed_removed_and_audited() {
    let dir = tempfile::tempdir().unwrap();
    let ((address, _client_port), (peer, _peer_port)) = (reserve_address(), reserve_address());
    let command = |line: &str| {
        let mut command = rollcall(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(dir.path()).env("ROLLCALL_ENDPOINTS", &address);
        command
    };
    let serve =
        format!("serve --bootstrap --data-dir data --listen {address} --peer-listen {peer} --audit-file audit");
    let _node = Running(command(&serve).spawn().unwrap());
    let modulus = include_str!("../../../node/src/access/testdata/modulus.txt").trim();
    let keys = json!({"keys": [{"kty": "RSA", "n": modulus, "e": "AQAB"}]});
    std::fs::write(dir.path().join("keys"), keys.to_string()).unwrap();
    let rule = "binding-rule set pods --issuer k8s --bind-tenant ${ns} --role agent --match sub=a:${ns}";
    for (line, code, text) in [
        ("cluster wait --ready", 0, "ready"),
        ("issuer set k8s --url https://issuer.invalid --jwks-file keys", 0, "warning: this node has no `auth`"),
        ("issuer list", 0, "https://issuer.invalid"),
        (rule, 2, "--audience"),
        (&format!("{rule} --audience a --match sub=b"), 2, "one pattern for each claim"),
        ("binding-rule set all --issuer k8s --audience a --bind-tenant * --role admin", 1, "--match 'sub=*'"),
        (&format!("{rule} --audience a"), 0, "rule pods was set"),
        (&format!("{rule} --audience a"), 0, "rule pods is unchanged"),
        ("binding-rule list", 0, "sub=a:${ns}"),
        ("binding-rule remove pods", 0, "was removed"),
        ("issuer remove k8s", 0, "was removed"),
        ("issuer list", 0, "no issuers"),
    ] {
        let (found, out, err) = run(&mut command(line));
        assert!(found == Some(code) && (out.contains(text) || err.contains(text)), "{line}: {found:?}\n{out}{err}");
    }
    let log = || std::fs::read_to_string(dir.path().join("audit")).unwrap();
    wait_until("the audit log has the last change", || log().contains("issuer.remove"));
    for action in ["issuer.set", "binding_rule.set", "binding_rule.remove"] {
        assert_eq!(log().matches(action).count(), 1, "{action}: {}", log());
    }
}
