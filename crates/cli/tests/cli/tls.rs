use std::path::Path;

use crate::support::{Running, Stub, discovered, reserve_address, rollcall, run};

fn init(dir: &Path, more: &[&str]) -> (Option<i32>, String, String) {
    let dir = dir.to_str().expect("a path");
    run(&mut rollcall(&[&["tls", "init", dir], more].concat()))
}

fn path(dir: &Path, name: &str) -> String {
    dir.join(name).to_str().expect("a path").to_owned()
}

#[test]
fn tls_init_prints_the_flags_and_overwrites_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    let (code, out, err) = init(dir, &["--node", "n1,127.0.0.1", "--client", "agent"]);
    assert_eq!(code, Some(0), "{err}");
    for flag in
        ["--tls-cert", "--tls-key", "--peer-tls-cert", "--peer-tls-key", "--peer-tls-ca", "--ca", "--client-cert"]
    {
        assert!(out.contains(&format!("{flag} {}/", dir.display())), "{flag} in {out}");
    }
    let (code, _, err) = init(dir, &["--node", "n1"]);
    assert_eq!(code, Some(4), "{err}");
    assert!(err.contains("n1/tls.pem") && err.contains("nothing is overwritten"), "{err}");
    let (code, out, err) = init(dir, &["--node", "n2", "-o", "json"]);
    assert_eq!(code, Some(0), "{err}");
    let made: serde_json::Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(made["authorities_kept"], true);
    assert_eq!(made["nodes"][0]["peer_tls_key"], path(dir, "n2/peer.key"));
}

#[test]
fn tls_init_refuses_invalid_arguments() {
    let directory = tempfile::tempdir().expect("a directory");
    for (arguments, code, told) in [
        (&["--node", "n1:7900"][..], 2, "`n1:7900` is not a host name"),
        (&["--node", "n1", "--client", "n1"], 2, "named twice"),
        (&["--node", "n1", "--days", "0"], 2, "0 is not in 1..=3650"),
        (&[], 2, "required"),
    ] {
        let (found, _, err) = init(directory.path(), arguments);
        assert_eq!(found, Some(code), "{err}");
        assert!(err.contains(told), "{err}");
    }
}

#[test]
fn config_check_names_every_fault_of_certificates() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    assert_eq!(init(dir, &["--node", "n1,127.0.0.1"]).0, Some(0));
    let check = |text: &str| {
        let file = dir.join("node.toml");
        std::fs::write(&file, format!("data_dir = \"d\"\n{text}")).expect("a file");
        run(&mut rollcall(&["config", "check", file.to_str().expect("a path")]))
    };
    let good = format!(
        "tls_cert = {:?}\ntls_key = {:?}\npeer_tls_cert = {:?}\npeer_tls_key = {:?}\npeer_tls_ca = {:?}\n",
        path(dir, "n1/tls.pem"),
        path(dir, "n1/tls.key"),
        path(dir, "n1/peer.pem"),
        path(dir, "n1/peer.key"),
        path(dir, "peer-ca.pem"),
    );
    assert_eq!(check(&good).0, Some(0));
    let (code, _, err) = check(&good.replace("n1/tls.key", "n1/peer.key").replace("peer-ca.pem", "client-ca.pem"));
    assert_eq!(code, Some(1), "{err}");
    for told in ["tls_key: ", "is not the key of the certificate", "peer_tls_cert: ", "not signed by the authority"] {
        assert!(err.contains(told), "{told}: {err}");
    }
    // The certificate is not for the host at which other nodes connect.
    let (code, _, err) = check(&format!("{good}peer_advertise = \"n2:7901\"\n"));
    assert_eq!(code, Some(1), "{err}");
    assert!(err.contains("is not valid for n2"), "{err}");
    let (code, _, err) = check(&format!("tls_cert = {:?}\n", path(dir, "n1/tls.pem")));
    assert_eq!(code, Some(1), "{err}");
    assert!(err.contains("tls_key: must be given together with tls_cert"), "{err}");
}

#[test]
fn client_with_ca_refuses_plain_http() {
    let directory = tempfile::tempdir().expect("a directory");
    assert_eq!(init(directory.path(), &["--node", "n1"]).0, Some(0));
    let ca = path(directory.path(), "client-ca.pem");
    let stub = Stub::start(|_| (200, discovered(Vec::new())));
    let (code, _, err) = run(&mut rollcall(&["discover", "--ca", &ca, "--endpoint", &stub.endpoint]));
    assert_eq!(code, Some(2), "{err}");
    assert!(err.contains("use https"), "{err}");
    // Without a scheme, the client uses https, which the stub does not understand.
    let address = stub.endpoint.trim_start_matches("http://");
    let (code, _, err) = run(&mut rollcall(&["discover", "--ca", &ca, "--endpoint", address]));
    assert_eq!(code, Some(6), "{err}");
    assert!(err.contains("the port speaks no TLS"), "{err}");
    let (code, _, err) = run(&mut rollcall(&["discover", "--ca", "/none.pem", "--endpoint", address]));
    assert_eq!(code, Some(1), "{err}");
    assert!(err.contains("/none.pem"), "{err}");
    let (code, _, err) = run(&mut rollcall(&["discover", "--client-cert", &ca]));
    assert_eq!(code, Some(2), "{err}");
    assert!(err.contains("--client-key"), "{err}");
}

#[test]
fn watch_and_keep_alive_fail_at_an_unknown_authority() {
    let directory = tempfile::tempdir().expect("a directory");
    let (trusted, other) = (directory.path().join("trusted"), directory.path().join("other"));
    for dir in [&trusted, &other] {
        assert_eq!(init(dir, &["--node", "n1,127.0.0.1"]).0, Some(0));
    }
    let (address, _reserved) = reserve_address();
    let mut serve = rollcall(&["serve", "--bootstrap", "--listen", &address, "--peer-listen", "127.0.0.1:0"]);
    serve.arg("--data-dir").arg(directory.path().join("data"));
    serve.args(["--tls-cert", &path(&other, "n1/tls.pem"), "--tls-key", &path(&other, "n1/tls.key")]);
    let _node = Running(serve.spawn().expect("the program starts"));
    let ca = path(&trusted, "client-ca.pem");
    let register = ["register", "--name", "web", "--url", "http://a", "--keep-alive"];
    let wrapper = ["run", "--name", "web", "--url", "http://a", "--no-wait", "--", "sleep", "1000"];
    for command in [&["watch"][..], &register, &wrapper] {
        let (code, _, err) = run(&mut rollcall(&[&["--ca", &ca, "--endpoint", &address], command].concat()));
        assert_eq!(code, Some(6), "{err}");
        assert!(err.contains("name the authority of its certificate"), "{err}");
    }
}
