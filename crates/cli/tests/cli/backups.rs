//! Backup, verify, restore and recover, with a real node.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{FileTypeExt, symlink};
use std::path::Path;
use std::process::Stdio;

use rustix::fs::{CWD, FlockOperation, Mode, flock, mkfifoat};
use serde_json::{Value, json};

use crate::support::{Reply, Running, Stub, problem, rollcall, run};

/// A cluster of one node, with three registered instances.
struct Node {
    endpoint: String,
    _running: Running,
}

impl Node {
    fn start(data_dir: &Path) -> Self {
        let mut command =
            rollcall(&["serve", "--bootstrap", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]);
        command.arg("--data-dir").arg(data_dir).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut running = Running(command.spawn().expect("the program starts"));
        let mut log = BufReader::new(running.0.stderr.take().expect("a pipe")).lines();
        let endpoint = log.by_ref().find_map(|line| {
            let line = line.expect("text");
            let clients = line.split_once("listening clients=")?.1;
            Some(format!("http://{}", clients.split(' ').next().expect("an address")))
        });
        // The node would block if its log were not read.
        std::thread::spawn(move || log.for_each(drop));
        let node = Self { endpoint: endpoint.expect("the log has the address"), _running: running };
        assert_eq!(node.run(&["cluster", "wait", "--ready"]).0, Some(0));
        for id in ["a", "b", "c"] {
            let register = ["register", "--id", id, "--name", "web", "--url", "http://a", "--ttl", "10m"];
            assert_eq!(node.run(&register).0, Some(0));
        }
        node
    }

    fn run(&self, arguments: &[&str]) -> (Option<i32>, String, String) {
        run(&mut rollcall(&[arguments, &["--endpoint", &self.endpoint]].concat()))
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of plain text")
}

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(dir)
        .expect("a directory")
        .map(|file| file.expect("a file").file_name().into_string().expect("text"))
        .collect();
    names.sort();
    names
}

#[test]
fn backup_file_is_complete_or_absent() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::start(&dir.path().join("node"));
    let files = dir.path().join("files");
    fs::create_dir(&files).expect("a directory");
    let file = files.join("roll.backup");
    let findings = findings(&node, &[]);
    assert!(findings.contains("one_voter") && findings.contains("backup_old"), "{findings:?}");

    let (code, out, err) = node.run(&["cluster", "backup", text(&file)]);
    assert_eq!((code, err.as_str()), (Some(0), ""), "{out}");
    let config = dir.path().join("node.toml");
    fs::write(&config, "data_dir = \"d\"\nnonsense = 1\n").expect("a file");
    let findings = self::findings(&node, &["--config", text(&config)]);
    assert!(findings.contains("configuration_faulty") && !findings.contains("backup_old"), "{findings:?}");
    fs::write(&config, "data_dir = \"d\"\nbootstrap = true\n").expect("a file");
    assert!(self::findings(&node, &["--config", text(&config)]).contains("bootstrap_lasts"));
    let fields: Vec<_> = out.lines().map(|line| line.split("  ").next().expect("a field")).collect();
    let expected = ["backup", "cluster", "taken from", "revision", "made", "instances", "size", "digest"];
    assert_eq!(fields, expected, "{out}");
    assert!(out.contains("instances   3\n") && out.contains("revision    3, log index "), "{out}");
    assert!(out.contains("made        after its last write, at 20"), "{out}");
    assert_eq!(names(&files), ["roll.backup"]);

    let before = fs::read(&file).expect("the backup");
    let (code, _, err) = node.run(&["cluster", "backup", text(&file)]);
    assert_eq!(code, Some(4), "{err}");
    assert!(err.contains("is there already\n  name another file, or replace it with --overwrite"), "{err}");
    assert_eq!(fs::read(&file).expect("the backup"), before);
    let (code, out, err) = node.run(&["-o", "json", "cluster", "backup", text(&file), "--overwrite"]);
    assert_eq!(code, Some(0), "{err}");
    let summary: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!((&summary["instances"], &summary["epoch"]), (&3.into(), &0.into()));

    // Standard output has only the backup.
    let arguments = ["cluster", "backup", "-", "--endpoint", &node.endpoint];
    let output = rollcall(&arguments).output().expect("the program starts");
    assert_eq!(output.status.code(), Some(0));
    let said = String::from_utf8(output.stderr).expect("text");
    assert!(said.starts_with("rollcall: received cluster ") && said.contains("3 instances"), "{said}");
    let for_programs = rollcall(&arguments).args(["-o", "json"]).output().expect("the program starts").stderr;
    let said: Value = serde_json::from_slice(&for_programs).expect("JSON");
    assert_eq!((&said["digest"], &said["instances"]), (&summary["digest"], &3.into()));
    let piped = files.join("piped");
    fs::write(&piped, output.stdout).expect("a file");
    let (code, out, err) = run(&mut rollcall(&["-o", "json", "cluster", "verify", text(&piped)]));
    assert_eq!(code, Some(0), "{err}");
    let verified: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(verified["digest"], summary["digest"]);

    pipes_links_and_devices_stay(&node, &dir.path().join("others"), &summary["digest"]);

    // A node that dies during the backup, and one that refuses it.
    let whole = fs::read(&file).expect("the backup");
    for end in [0, 20, whole.len() / 2, whole.len() - 1] {
        let cut = whole[..end].to_vec();
        let stub = Stub::start(move |_| Reply::Bytes { bytes: cut.clone(), length: None });
        let cut = files.join("cut");
        let (code, out, err) = run(&mut rollcall(&["cluster", "backup", text(&cut), "--endpoint", &stub.endpoint]));
        assert_eq!((code, out.as_str()), (Some(1), ""), "{err}");
        assert!(err.contains("cut off or damaged"), "{err}");
        let length = whole.len();
        let half = whole[..end].to_vec();
        let stub = Stub::start(move |_| Reply::Bytes { bytes: half.clone(), length: Some(length) });
        let (code, _, err) = run(&mut rollcall(&["cluster", "backup", text(&cut), "--endpoint", &stub.endpoint]));
        assert_eq!(code, Some(1), "{err}");
        assert!(err.contains("the stream of the backup broke"), "{err}");
    }
    let stub = Stub::start(|_| (429, problem(429, "too_many_backups")));
    let refused = files.join("refused");
    let arguments = ["cluster", "backup", text(&refused), "--timeout", "2s", "--endpoint", &stub.endpoint];
    assert_eq!(run(&mut rollcall(&arguments)).0, Some(6));
    assert_eq!(names(&files), ["piped", "roll.backup"], "an incomplete backup left a file");
}

/// What `rollcall cluster doctor` finds, by the names of its rules. The test's machine may cause more findings.
fn findings(node: &Node, arguments: &[&str]) -> BTreeSet<String> {
    let (code, out, err) = node.run(&[&["-o", "json", "cluster", "doctor"], arguments].concat());
    assert_eq!(code, Some(9), "{err}");
    let report: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!((&report["nodes"], &report["not_checked"]), (&json!([1]), &json!([])));
    let findings = report["findings"].as_array().expect("a list");
    findings.iter().map(|finding| finding["name"].as_str().expect("a name").to_owned()).collect()
}

/// Verifies a backup from standard input, and returns its digest.
fn digest(backup: Vec<u8>) -> Value {
    let mut verify = rollcall(&["-o", "json", "cluster", "verify", "-"]);
    let mut verify =
        Running(verify.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program starts"));
    verify.0.stdin.take().expect("a pipe").write_all(&backup).expect("it reads all of it");
    let summary = verify.0.stdout.take().expect("a pipe");
    let mut summary: Value = serde_json::from_reader(summary).expect("JSON");
    summary["digest"].take()
}

fn pipes_links_and_devices_stay(node: &Node, dir: &Path, expected: &Value) {
    fs::create_dir(dir).expect("a directory");
    let [pipe, link, device, stdout] = ["pipe", "link", "device", "stdout"].map(|name| dir.join(name));
    mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).expect("a pipe");
    symlink("behind", &link).expect("a link");
    symlink("/dev/null", &device).expect("a link");
    symlink("/dev/stdout", &stdout).expect("a link");
    let options: [&[&str]; 2] = [&[], &["--overwrite"]];
    for overwrite in options {
        let backup = |path: &Path| node.run(&[&["cluster", "backup", text(path)][..], overwrite].concat());
        let reader = std::thread::spawn({
            let pipe = pipe.clone();
            move || fs::read(pipe).expect("a pipe")
        });
        let (code, out, err) = backup(&pipe);
        assert_eq!((code, err.as_str()), (Some(0), ""), "{out}");
        assert_eq!(digest(reader.join().expect("it reads")), *expected);
        assert_eq!(backup(&device).0, Some(0));
        assert_eq!(backup(&link).0, Some(0));
        assert_eq!(digest(fs::read(dir.join("behind")).expect("a file")), *expected);
        let mut to_stdout = rollcall(&["cluster", "backup", text(&stdout), "--endpoint", &node.endpoint]);
        assert_eq!(digest(to_stdout.args(overwrite).output().expect("the program starts").stdout), *expected);
    }
    let (code, _, err) = node.run(&["cluster", "backup", text(&link)]);
    assert_eq!(code, Some(4), "{err}");
    let (code, _, err) = node.run(&["cluster", "backup", text(dir)]);
    assert!(code == Some(1) && err.contains("Is a directory") && !err.contains("--overwrite"), "{err}");
    assert!(fs::symlink_metadata(&pipe).expect("it is there").file_type().is_fifo());
    assert!([&link, &device, &stdout].iter().all(|path| path.is_symlink()));
    assert_eq!(names(dir), ["behind", "device", "link", "pipe", "stdout"]);
}

#[test]
fn backup_locks_its_partial_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::start(&dir.path().join("node"));
    let (file, partial) = (dir.path().join("roll.backup"), dir.path().join("roll.backup.partial"));
    // Longer than a complete backup.
    let half = vec![7; 1 << 20];
    fs::write(&partial, &half).expect("a file");
    let other = File::open(&partial).expect("the file");
    flock(&other, FlockOperation::LockExclusive).expect("a lock");
    let (code, out, err) = node.run(&["cluster", "backup", text(&file)]);
    assert_eq!((code, out.as_str()), (Some(4), ""), "{err}");
    assert!(err.contains("another backup is being written to"), "{err}");
    assert_eq!(fs::read(&partial).expect("the other command's file"), half);

    drop(other);
    let (code, _, err) = node.run(&["cluster", "backup", text(&file)]);
    assert_eq!(code, Some(0), "{err}");
    assert_eq!(run(&mut rollcall(&["cluster", "verify", text(&file)])).0, Some(0));
    assert_eq!(names(dir.path()), ["node", "roll.backup"]);
}

#[test]
fn verify_refuses_damaged_and_foreign_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("roll.backup");
    let node = Node::start(&dir.path().join("node"));
    assert_eq!(node.run(&["cluster", "backup", text(&file)]).0, Some(0));
    let whole = fs::read(&file).expect("the backup");
    let verify = |bytes: &[u8]| {
        fs::write(&file, bytes).expect("a file");
        let (code, out, err) = run(&mut rollcall(&["cluster", "verify", text(&file)]));
        assert!(code == Some(0) || out.is_empty(), "{out}");
        (code, err)
    };
    assert_eq!(verify(&whole), (Some(0), String::new()));
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    let begins = format!("rollcall: verify {}: ", text(&file));
    for (bytes, says) in [
        (&changed[..], "the backup is cut off or damaged: read snapshot: frame "),
        (&whole[..whole.len() - 1], "without an end frame"),
        (&whole[..0], "it ends after 0 frames"),
        (&b"# Rollcall\n\nA replicated service registry for agents"[..], "this is no backup of a Rollcall cluster"),
    ] {
        let (code, err) = verify(bytes);
        assert_eq!(code, Some(1), "{says}: {err}");
        assert!(err.starts_with(&begins) && err.contains(says), "{says}: {err}");
    }
    let missing = dir.path().join("missing");
    let (code, _, err) = run(&mut rollcall(&["cluster", "verify", text(&missing)]));
    assert_eq!(code, Some(1));
    assert!(err.starts_with(&format!("rollcall: read {}: No such file", text(&missing))), "{err}");
}

#[test]
fn restore_and_recover_overwrite_no_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, data_dir) = (dir.path().join("roll.backup"), dir.path().join("node"));
    let node = Node::start(&data_dir);
    assert_eq!(node.run(&["cluster", "backup", text(&file)]).0, Some(0));
    let restore = |data_dir: &Path| {
        let addresses = ["--advertise", "10.0.0.1:7900", "--peer-advertise", "10.0.0.1:7901"];
        let arguments = ["cluster", "restore", text(&file), "--data-dir", text(data_dir)];
        run(&mut rollcall(&[&arguments[..], &addresses].concat()))
    };
    let recover = |arguments: &[&str]| {
        let command = ["cluster", "recover", "--data-dir", text(&data_dir)];
        run(rollcall(&[&command, arguments].concat()).stdin(Stdio::null()))
    };
    let (code, _, err) = restore(&data_dir);
    assert_eq!(code, Some(1), "{err}");
    assert!(err.contains("has not ended yet\n  stop the node"), "{err}");
    assert_eq!(recover(&["--yes"]).0, Some(1));
    drop(node);
    let (code, _, err) = restore(&data_dir);
    assert_eq!(code, Some(1), "{err}");
    assert!(err.contains("already\n  name a directory that is new or empty"), "{err}");

    let new = dir.path().join("new");
    let (code, out, err) = restore(&new);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    for says in
        ["restored  cluster ", ", epoch 1\n", "clients 10.0.0.1:7900, peers 10.0.0.1:7901\n", "--join 10.0.0.1:7901"]
    {
        assert!(out.contains(says), "{says}: {out}");
    }
    assert_eq!(restore(&new).0, Some(1), "the directory has a node now");
    let unaddressed = dir.path().join("unaddressed");
    let (code, out, err) = run(&mut rollcall(&["cluster", "restore", text(&file), "--data-dir", text(&unaddressed)]));
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert!(out.contains("clients 127.0.0.1:7900, peers 127.0.0.1:7901\n"), "{out}");
    // The restored node becomes ready at other addresses.
    drop(Node::start(&unaddressed));

    let (code, out, _) = recover(&["--dry-run"]);
    assert_eq!(code, Some(0));
    assert!(out.contains("keeps    3 instances at revision 3") && out.ends_with("nothing was changed\n"), "{out}");
    let (code, out, err) = recover(&[]);
    assert_eq!(code, Some(2), "{out}");
    assert!(err.starts_with("rollcall: not confirmed, so nothing was changed\n  use --yes"), "{err}");
    let (code, out, err) = recover(&["--yes", "--advertise", "10.0.0.2:7900"]);
    assert_eq!((code, err.as_str()), (Some(0), ""), "{out}");
    assert!(out.contains("clients 10.0.0.2:7900") && out.contains("recovered  cluster "), "{out}");
}

#[test]
fn offline_commands_take_the_settings_of_the_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let [backups, config, data_dir] = ["backups", "node.toml", "new"].map(|name| dir.path().join(name));
    fs::create_dir(&backups).expect("a directory");
    // The certificate is not there yet.
    let others =
        "listen = \"10.0.0.1:1\"\npeer_listen = \"0.0.0.0:2\"\npeer_advertise = \"n1:2\"\ntls_cert = \"none\"";
    fs::write(&config, format!("data_dir = {:?}\n{others}", text(&data_dir))).expect("a file");
    let restore =
        || run(&mut rollcall(&["cluster", "restore", text(&backups), "--config", text(&config), "--if-empty"]));
    let (code, _, err) = restore();
    assert!(code == Some(2) && err.contains("no scheduled backup"), "{err}");

    let name = |cluster: u8, day: u8, node: u8| {
        backups.join(format!(
            "rollcall-0000000{cluster}-0000-0000-0000-000000000000-2026010{day}T000000Z-node{node}.backup"
        ))
    };
    let old = dir.path().join("old");
    let node = Node::start(&old);
    assert_eq!(node.run(&["cluster", "backup", text(&name(1, 2, 1))]).0, Some(0));
    fs::write(name(1, 1, 2), "older").expect("a file");
    fs::write(name(2, 3, 1), "of another cluster").expect("a file");
    let (code, _, err) = restore();
    assert!(code == Some(2) && err.contains("several clusters") && err.contains("20260102T"), "{err}");
    fs::remove_file(name(2, 3, 1)).expect("a file");
    for says in ["clients 10.0.0.1:1, peers n1:2\n", "nothing was restored"] {
        let (code, out, err) = restore();
        assert!(code == Some(0) && out.contains(says), "{out}{err}");
    }

    let mut recover = rollcall(&["cluster", "recover", "--dry-run"]);
    let (code, _, err) = run(&mut recover);
    assert!(code == Some(2) && err.contains("--data-dir"), "{err}");
    let (code, out, err) = run(recover.env("ROLLCALL_CONFIG", &config).env("ROLLCALL_PEER_ADVERTISE", "n7:2"));
    assert!(code == Some(0) && out.contains("3 instances") && out.contains("peers n7:2"), "{out}{err}");
    let (code, _, err) = run(rollcall(&["token", "reset", "--timeout", "1ms"]).env("ROLLCALL_DATA_DIR", &data_dir));
    assert!(code == Some(7) && err.contains(text(&data_dir)), "{err}");
}
