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
fn init_writes_valid_folders_and_adds_a_machine_without_changing_a_key() {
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
    for (path, (mode, text)) in &before {
        let is_config = path.extension().is_some_and(|extension| extension == "toml");
        assert_eq!((after[path].0, after[path].1 != *text), (*mode, is_config), "{path:?}");
    }
    for name in ["a.test", "b", "fd00::3", "d"] {
        expect(dir, &format!("config check {name}/node.toml"), 0, "ok");
        let (_, config) = &after[&dir.join(name).join("node.toml")];
        let founders =
            "bootstrap_expect = 4\njoin = [\"a.test:7901\", \"[fd00::2]:8901\", \"[fd00::3]:7901\", \"d:7901\"]";
        assert!(config.contains(founders) && config.contains("data_dir = \"/srv/d\""), "{config}");
    }
}

fn edit(dir: &Path, file: &str, change: impl Fn(String) -> String) -> String {
    let text = change(fs::read_to_string(dir.join(file)).expect(file));
    fs::write(dir.join(file), &text).expect(file);
    text
}

#[track_caller]
fn expect_join(dir: &Path, flags: &str, founders: usize, hosts: &[&str]) {
    let out: Value =
        serde_json::from_str(&expect(dir, &format!("cluster init . -o json{flags}"), 0, "")).expect("JSON");
    let join: Value = hosts.iter().map(|host| format!("{host}:7901")).collect();
    assert_eq!((&out["founders"], &out["join"]), (&json!(founders), &join));
}

#[test]
fn init_mends_an_incomplete_record_and_keeps_what_the_operator_added() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    expect(dir, "cluster init . --node a --node b", 0, "");
    edit(dir, "cluster.toml", |text| text.replace(", \"b,b:7900\"", ""));
    edit(dir, "client.toml", |text| text.replace("//b:", "//lb:"));
    let join = r#"["a:7901", "b:7901"]"#;
    let wanted = ["a/node.toml", "b/node.toml"].map(|file| {
        let wanted = edit(dir, file, |text| text.replace(join, &format!("{join} # ours")) + "# Zürich\nzone = 'z'\n");
        edit(dir, file, |text| text.replace(join, "[\n  'a:7901',\n]").replace("expect = 2", "expect = 1"));
        expect(dir, &format!("config check {file}"), 0, "names one founder");
        (file, wanted)
    });
    expect(dir, "cluster init .", 0, "./a/node.toml");
    let after = files(dir);
    for (file, wanted) in wanted {
        assert_eq!(after[&dir.join(file)].1, wanted);
    }
    assert!(after[&dir.join("client.toml")].1.contains(r#"["https://a:7900", "https://lb:7900", "https://b:7900"]"#));
    assert!(!expect(dir, "cluster init .", 0, "").contains("node.toml") && files(dir) == after);

    edit(dir, "b/node.toml", |text| text + "join_token = hush");
    let before = files(dir);
    expect(dir, "cluster init . --node c --remove a", 2, "b/node.toml: line");
    assert!(files(dir) == before);
}

#[test]
fn successors_of_all_machines_found_no_cluster_even_at_an_old_address() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    expect_join(dir, " --node a --node b", 2, &["a", "b"]);
    expect_join(dir, " --remove a --remove b --node a --node b,x", 0, &["a", "x"]);
    expect_join(dir, " --node c", 0, &["a", "x", "c"]);
}

#[test]
fn init_follows_machines_that_come_and_go() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    expect_join(dir, " --node a --node b --node c", 3, &["a", "b", "c"]);
    expect(dir, "cluster init . --node c,x", 4, "--remove c");
    expect(dir, "cluster init . --remove d", 2, "has no machine `d`");
    expect(dir, "cluster init . --remove a --remove b --remove c", 2, "needs a machine");
    expect_join(dir, " --remove c --node c,x", 3, &["a", "b", "x"]);
    fs::rename(dir.join("c"), dir.join("c.old")).expect("a folder");
    expect(dir, "cluster init .", 0, "c has no node.toml here");
    expect_join(dir, " --node c,y", 3, &["a", "b", "y"]);

    edit(dir, "b/node.toml", |text| text.replace("join = [", "node_role = 'learner'\njoin = ['own:7901', "));
    edit(dir, "b/node.toml", |text| text.replace("expect = 3", "expect = 4"));
    expect(dir, "config check b/node.toml", 0, "a learner, so the founders cannot");
    expect_join(dir, "", 3, &["a", "y", "own"]);
    assert!(!expect(dir, "config check b/node.toml", 0, "ok").contains("founder"));
    expect_join(dir, " --remove own:7901", 2, &["a", "y"]);

    // The first run is killed before it replaces a file.
    let before = files(dir);
    expect_join(dir, " --remove a --node d", 0, &["y", "d"]);
    let after = files(dir);
    for (path, (_, text)) in before.iter().filter(|(path, _)| path.exists()) {
        fs::write(path, text).expect("a file");
    }
    expect_join(dir, " --remove a", 0, &["y", "d"]);
    assert!(files(dir) == after && !after[&dir.join("c/node.toml")].1.contains("bootstrap"));
    assert!(
        !expect(dir, "tls renew .", 0, "d/peer.pem").contains("removed") && dir.join(".removed/a/peer.key").exists()
    );
}

#[test]
fn later_machines_inherit_what_the_others_share() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    let set = "--set check_allow=10.0.0.0/16 --set check-allow=[10.1.0.0/16] --set cluster_name=007";
    expect(dir, &format!("cluster init . --node a,10.0.0.1,lb.test --node b,10.0.0.2,lb.test,own.test {set}"), 0, "");
    let secret = format!("jwt_secret = '{}'\n", "hush".repeat(16));
    edit(dir, "a/node.toml", |text| text + &secret + "backup_every = '1h'\ntags_max = 5");
    edit(dir, "b/node.toml", |text| text + &secret + "backup_every = '60m'\n");
    let out = expect(dir, "cluster init . --node c", 0, "`tags_max` at b differs from that at a");
    assert!(out.contains("backup_every") && out.contains("valid for: lb.test\n") && !out.contains("hush"), "{out}");
    let config = |name: &str| files(dir)[&dir.join(name).join("node.toml")].clone();
    assert!(config("c").0 == 0o600 && !config("c").1.contains("tags_max"));

    let out = expect(dir, "cluster init . --set tags_max=7", 0, "./a/node.toml");
    assert!(out.contains("Until its restart, a node runs with its old settings"), "{out}");
    assert!(!["warning", "an empty cluster", "doctor"].iter().any(|untrue| out.contains(untrue)), "{out}");
    expect(dir, "cluster init . --remove a --remove b --remove c --node d", 0, "");
    for line in [r#"["10.0.0.0/16", "10.1.0.0/16"]"#, r#"cluster_name = "007""#, "tags_max = 7", "hush"] {
        assert!(config("d").1.contains(line), "{line}");
    }
    expect(dir, "config check d/node.toml", 0, "ok");
    expect(dir, "tls renew . -o json", 0, "lb.test");
}

#[test]
fn second_machine_inherits_no_address_of_the_first() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    let init = "cluster init . --node a,10.0.0.1,a.test,10.1.0.1,lb.test --set check_ca=ca.pem";
    expect(dir, init, 0, "names the file ca.pem");
    edit(dir, "a/node.toml", |text| text + "consul_listen = '10.0.0.1:8500'\n");
    let out = expect(dir, "cluster init . --node b", 0, "do not inherit `consul_listen`");
    assert!(out.contains("the others: check_ca\n") && out.contains("valid for: lb.test\n"), "{out}");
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
        ("new --node a --set check_allow", 2, "KEY=VALUE"),
        ("new --node a --set check_alow=10.0.0.0/8", 2, "check_alow: unknown key"),
        ("new --node a --set check_allow=all", 2, "check_allow: `all`"),
        ("new --node a --set election_timeout_ms_min=900", 2, "election_timeout_ms_max: must be greater"),
        ("new --node a --set dns_listen=0.0.0.0:53", 2, "dns_tenants: must name"),
        ("new --node a --set dns_listen=10.0.0.1:53", 2, "every machine has"),
        ("new --node a --set zone=a", 2, "belongs to one machine"),
        ("new --node a --set jwt_secret=hush", 2, "is a secret"),
        ("new --node a --set jwt_jwks=keys.json --set jwt_issuer=i", 2, "jwt_jwks: needs jwt_audience"),
        ("new --node a --set tags_max=1 --set tags-max=2", 2, "twice"),
        ("new --node client.toml", 1, "write new/client.toml"),
        ("new", 2, "name one by --node"),
        ("new --node a --remove ../old/a", 2, "has no machine"),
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
