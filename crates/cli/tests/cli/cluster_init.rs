//! The files of `cluster init`, and their renewal.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

#[track_caller]
fn expect(dir: &Path, line: &str, code: i32, text: &str) -> String {
    let (found, out, err) = run(rollcall(&line.split(' ').collect::<Vec<_>>()).current_dir(dir));
    assert!(found == Some(code) && (out.contains(text) || err.contains(text)), "{line}: {found:?}\n{out}{err}");
    out
}

/// The mode and the text of each file.
fn files(dir: &Path) -> BTreeMap<PathBuf, (u32, String)> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let mode = path.metadata().expect("a file").permissions().mode() & 0o777;
            found.insert(path.clone(), (mode, fs::read_to_string(path).expect("text")));
        }
    }
    found
}

#[test]
fn init_writes_valid_folders_and_adds_a_machine_without_changing_a_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    let init =
        "cluster init . --node a.test --node b,[fd00::2]:8900,lb.test --node fd00::3 --data-dir /srv/d -o json";
    assert!(!expect(dir, init, 0, "https://[fd00::2]:8900").contains("rctoken"));
    let before = files(dir);
    for (path, (mode, text)) in &before {
        assert!(*mode == 0o600 || !(text.contains("rctoken") || text.contains("PRIVATE")), "{path:?}");
    }
    expect(dir, "cluster init . --node d --node a.test", 4, "rollcall tls renew");
    expect(dir, "cluster init . --node d,A.test", 2, "would share a port");
    assert!(files(dir) == before);

    expect(dir, "cluster init . --node d", 0, "join the existing cluster");
    let after = files(dir);
    assert!(before.iter().all(|(path, file)| after[path] == *file));
    for name in ["a.test", "b", "fd00::3", "d"] {
        expect(dir, &format!("config check {name}/node.toml"), 0, "ok");
        let (_, config) = &after[&dir.join(name).join("node.toml")];
        let founders = "bootstrap_expect = 3\njoin = [\"a.test:7901\", \"[fd00::2]:8901\", \"[fd00::3]:7901\"]";
        assert!(config.contains(founders) && config.contains("data_dir = \"/srv/d\""), "{config}");
    }
}

#[test]
fn init_refuses_what_could_not_run_and_writes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    expect(dir, "tls init old --node a", 0, "");
    let before = files(dir);
    for (arguments, code, told) in [
        ("new --node a --node a,b", 2, "named twice"),
        ("new --node a,h --node b,h:7901", 2, "would share a port"),
        ("new --node a,0.0.0.0", 2, "not one machine"),
        ("new --node *.a.test", 2, "not one machine"),
        ("new --node ../a", 2, "not a host name"),
        ("new --node a,h:65535", 2, "HOST:PORT"),
        ("new --node a --backup-dir /var/lib/rollcall/b", 2, "outside --data-dir"),
        ("new --node client.toml", 1, "write new/client.toml"),
        ("old --node b", 2, "second cluster"),
    ] {
        expect(dir, &format!("cluster init {arguments}"), code, told);
        assert!(files(dir) == before, "{arguments}");
    }
}

#[test]
fn renew_keeps_authorities_names_and_modes() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    expect(dir, "cluster init . --node n1,10.0.0.1,fd00::1 --days 1", 0, "");
    expect(dir, "tls init . --node *.a.test --client web", 0, "");
    fs::set_permissions(dir.join("n1/tls.key"), Permissions::from_mode(0o640)).expect("a mode");
    let before = files(dir);
    expect(dir, "tls renew .", 0, "n1/peer.pem");
    for (path, (mode, text)) in files(dir) {
        let stem = path.file_stem().and_then(|stem| stem.to_str()).expect("a name");
        let is_renewed = ["tls", "peer", "client"].contains(&stem) && !path.ends_with("client.toml");
        assert_eq!((mode, text != before[&path].1), (before[&path].0, is_renewed), "{path:?}");
    }
    expect(dir, "config check n1/node.toml", 0, "ok");

    let out = expect(dir, "tls renew . --node n1 --client web -o json", 0, "");
    let out: Value = serde_json::from_str(&out).expect("JSON");
    let names: Value = out["renewed"].as_array().expect("a list").iter().map(|file| file["names"].clone()).collect();
    let client_port = ["n1", "10.0.0.1", "fd00::1", "localhost", "127.0.0.1", "::1"];
    assert_eq!(names, json!([client_port, client_port[..3], ["web"]]));
}

#[test]
fn renew_creates_no_authority_and_leaves_foreign_certificates() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    for name in ["a", "b"] {
        expect(dir, &format!("tls init {name} --node n1"), 0, "");
    }
    fs::rename(dir.join("b/n1/tls.pem"), dir.join("a/n1/tls.pem")).expect("a file");
    fs::remove_file(dir.join("b/peer-ca.key")).expect("a file");
    let before = files(dir);
    expect(dir, "tls renew a/n1", 1, "client-ca.pem does not exist");
    expect(dir, "tls renew a --node n1 --node n2", 1, "a/n2 has no certificate");
    expect(dir, "tls renew b", 1, "b/peer-ca.key does not");
    assert!(files(dir) == before);
    expect(dir, "tls renew a", 0, "a/n1/tls.pem was not renewed");
    let foreign = dir.join("a/n1/tls.pem");
    assert_eq!(files(dir)[&foreign], before[&foreign]);
}

#[test]
fn renew_takes_addresses_and_points_from_a_folder_to_its_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    expect(dir, "cluster init prod --node n1,127.0.0.1 --node n2,127.0.0.2", 0, "");
    for node in ["127.0.0.1", "127.0.0.1:7901", "https://127.0.0.1:7900"] {
        assert!(!expect(dir, &format!("tls renew prod --node {node}"), 0, "n1/peer.pem").contains("n2"));
    }
    expect(dir, "tls renew prod/n1", 1, "/prod --node n1`");
}

#[test]
fn node_of_another_authority_is_explained_and_mended() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    for name in ["prod", "other"] {
        let nodes = "--node n0,127.0.0.1:7900 --node n1,127.0.0.1:7910 --node n2,127.0.0.1:7920";
        expect(dir, &format!("cluster init {name} {nodes}"), 0, "");
    }
    let (clients, peers) = ([(); 3].map(|()| reserve_address()), [(); 3].map(|()| reserve_address()));
    let join = peers.each_ref().map(|peer| peer.0.as_str()).join(",");
    let start = |n: usize| {
        let line = format!(
            "serve --data-dir data --node-name n{n} --listen {} --peer-listen {} --bootstrap-expect 3 --join {join} \
             --tls-cert tls.pem --tls-key tls.key --peer-tls-cert peer.pem --peer-tls-key peer.key \
             --peer-tls-ca peer-ca.pem",
            clients[n].0, peers[n].0
        );
        let mut command = rollcall(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(dir.join(format!("prod/n{n}"))).stdout(Stdio::null()).stderr(Stdio::null());
        Running(command.spawn().expect("the program starts"))
    };
    let start_foreign = || {
        for file in ["peer.pem", "peer.key", "peer-ca.pem"] {
            fs::copy(dir.join("other/n2").join(file), dir.join("prod/n2").join(file)).expect("a file");
        }
        start(2)
    };
    let endpoint = format!("https://{}", clients[0].0);
    let until = |command: &str, code: i32, texts: &[&str]| {
        let line = format!("cluster {command} --endpoint {endpoint} --ca prod/client-ca.pem --timeout 1s");
        wait_until(&format!("`{command}` says {texts:?}"), || {
            let (found, out, err) = run(rollcall(&line.split(' ').collect::<Vec<_>>()).current_dir(dir));
            found == Some(code) && texts.iter().all(|text| out.contains(text) || err.contains(text))
        });
    };

    let _first = start(0);
    until("doctor", 9, &[&endpoint, "waiting for all founders", &peers[1].0, "start the nodes"]);
    let (_second, third) = (start(1), start_foreign());
    until("doctor", 9, &[&peers[2].0, "peer_tls_ca lacks", "--replace-peer"]);
    let wrong = format!("cluster doctor --endpoint {endpoint} --ca prod/peer-ca.pem");
    let (_, _, err) = run(rollcall(&wrong.split(' ').collect::<Vec<_>>()).current_dir(dir));
    assert!(err.contains("client-ca.pem, not peer-ca.pem"), "{err}");

    drop(third);
    expect(dir, "tls renew prod --node n2", 9, "--replace-peer");
    expect(dir, "tls renew prod --node n2 --replace-peer", 0, "n2/peer.pem");
    let third = start(2);
    until("wait --voters 3", 0, &[]);
    until(&format!("transfer https://{}/", clients[1].0), 0, &["leads", &peers[1].0]);

    drop(third);
    let _third = start_foreign();
    until(&format!("replace {}", peers[2].0), 4, &["peer_tls_ca lacks", "keep the node's data"]);
}
