//! The messages of `rollcall serve` to a service manager.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use serde_json::Value;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

/// Much longer than a node needs on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Opens the socket of the service manager.
fn manager(directory: &Path) -> UnixDatagram {
    let socket = UnixDatagram::bind(directory.join("notify")).expect("a socket");
    socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    socket
}

/// Receives lines until one begins with `prefix`.
fn receive_until(manager: &UnixDatagram, prefix: &str) -> Vec<String> {
    let (mut lines, mut buffer) = (Vec::new(), [0; 4_096]);
    loop {
        let length = manager.recv(&mut buffer).unwrap_or_else(|error| panic!("no {prefix} after {lines:?}: {error}"));
        let text = String::from_utf8(buffer[..length].to_vec()).expect("text");
        lines.extend(text.lines().map(str::to_owned));
        if lines.iter().any(|line| line.starts_with(prefix)) {
            return lines;
        }
    }
}

/// Asks the node whether it is ready.
fn readyz(address: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the node listens");
    stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n").expect("a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}

fn serve(directory: &Path, listen: &str, founding: &[&str], configure: impl FnOnce(&mut Command)) -> Running {
    let mut command = rollcall(&["serve", "--listen", listen, "--peer-listen", "127.0.0.1:0", "--data-dir"]);
    command.arg(directory.join("data")).args(founding).env("NOTIFY_SOCKET", directory.join("notify"));
    configure(&mut command);
    Running(command.spawn().expect("the program starts"))
}

/// Requires a keep-alive message at least every 400 ms.
fn with_watchdog(command: &mut Command) {
    command.env("WATCHDOG_USEC", "400000");
}

fn terminate(node: &mut Running) {
    kill_process(node.pid(), Signal::TERM).expect("a signal reaches a child that was not waited for");
    assert!(node.0.wait().expect("the node ends").success());
}

#[test]
fn node_reports_ready_keep_alives_and_stopping() {
    let directory = tempfile::tempdir().expect("a directory");
    let manager = manager(directory.path());
    let (address, _reserved) = reserve_address();
    let mut node = serve(directory.path(), &address, &["--bootstrap"], with_watchdog);
    receive_until(&manager, "READY=1");
    let readyz = readyz(&address);
    assert!(readyz.starts_with("HTTP/1.1 200"), "the node reported READY=1 before it was ready: {readyz}");
    let again = [receive_until(&manager, "WATCHDOG=1"), receive_until(&manager, "WATCHDOG=1")].concat();
    assert!(!again.contains(&"READY=1".to_owned()), "{again:?}");
    terminate(&mut node);
    receive_until(&manager, "STOPPING=1");
}

#[test]
fn stopping_node_extends_the_stop_timeout() {
    let directory = tempfile::tempdir().expect("a directory");
    let manager = manager(directory.path());
    let mut node = serve(directory.path(), "127.0.0.1:0", &["--bootstrap", "--drain-ms", "20000"], |_| ());
    receive_until(&manager, "READY=1");
    terminate(&mut node);
    // Before `STOPPING=1`, the service manager would extend another timeout.
    receive_until(&manager, "STOPPING=1");
    let asked = receive_until(&manager, "EXTEND_TIMEOUT_USEC=");
    let us: u64 = asked[0].trim_start_matches("EXTEND_TIMEOUT_USEC=").parse().expect("a number");
    assert!((35_000_000..60_000_000).contains(&us), "{us}");
}

#[test]
fn joining_node_reports_why_it_is_not_ready() {
    let directory = tempfile::tempdir().expect("a directory");
    let manager = manager(directory.path());
    let (nobody, _reserved) = reserve_address();
    let mut node = serve(directory.path(), "127.0.0.1:0", &["--join", &nobody], |_| ());
    let told =
        receive_until(&manager, "STATUS=not ready: it is reading its data, or waiting for a member to admit it");
    terminate(&mut node);
    let all = [told, receive_until(&manager, "STOPPING=1")].concat();
    assert!(all.iter().all(|line| !line.starts_with("READY") && !line.starts_with("WATCHDOG")), "{all:?}");
}

#[test]
fn unreachable_service_manager_is_logged() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    let log = std::fs::File::create(&path).expect("a file");
    let _node = serve(directory.path(), "127.0.0.1:0", &["--bootstrap"], |command| {
        command.stderr(log);
    });
    wait_until("the node warns", || {
        std::fs::read_to_string(&path).expect("text").contains("cannot report to the service manager")
    });
}

#[test]
fn keep_alives_begin_before_and_continue_after_service() {
    let directory = tempfile::tempdir().expect("a directory");
    let manager = manager(directory.path());
    let (address, _reserved) = reserve_address();
    // The node blocks until the test writes to this pipe.
    let config = directory.path().join("config");
    assert!(Command::new("mkfifo").arg(&config).status().expect("mkfifo").success());
    let configured = ["--bootstrap", "--drain-ms", "2000", "--config", config.to_str().expect("a path")];
    let mut node = serve(directory.path(), &address, &configured, with_watchdog);
    for _ in 0..2 {
        assert_eq!(receive_until(&manager, "WATCHDOG=1"), ["WATCHDOG=1"]);
    }
    std::fs::write(&config, "").expect("it reads");
    receive_until(&manager, "READY=1");
    // With a client, the node still answers for `drain_ms`. It accepts connections in their order, so the answer shows
    // that it has accepted this one.
    let client = TcpStream::connect(&address).expect("the node listens");
    assert!(readyz(&address).starts_with("HTTP/1.1 200"));
    kill_process(node.pid(), Signal::TERM).expect("it runs");
    receive_until(&manager, "STOPPING=1");
    for _ in 0..2 {
        receive_until(&manager, "WATCHDOG=1");
    }
    drop(client);
    assert!(node.0.wait().expect("the node ends").success());
}

#[test]
fn removed_node_that_waits_sends_keep_alives() {
    let directory = tempfile::tempdir().expect("a directory");
    let [founder, joiner] = ["founder", "joiner"].map(|name| directory.path().join(name));
    let managers = [&founder, &joiner].map(|directory| {
        std::fs::create_dir(directory).expect("a directory");
        manager(directory)
    });
    let (address, _reserved) = reserve_address();
    let _founder = serve(&founder, &address, &["--bootstrap"], |_| ());
    receive_until(&managers[0], "READY=1");
    let (_, status, _) = run(&mut rollcall(&["cluster", "status", "-o", "json", "--endpoint", &address]));
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let peer = status["members"][0]["peer_address"].as_str().expect("an address");
    let mut joiner = serve(&joiner, "127.0.0.1:0", &["--join", peer, "--when-removed", "wait"], with_watchdog);
    receive_until(&managers[1], "READY=1");

    let remove = || run(&mut rollcall(&["cluster", "remove", "2", "--force", "--endpoint", &address]));
    let (mut code, _, mut err) = remove();
    // The command refuses if the new node becomes a voter meanwhile, which happens once.
    if err.contains("membership_changed") {
        (code, _, err) = remove();
    }
    assert_eq!(code, Some(0), "{err}");
    receive_until(&managers[1], "STATUS=removed from its cluster");
    for _ in 0..3 {
        assert_eq!(receive_until(&managers[1], "WATCHDOG=1"), ["WATCHDOG=1"]);
    }
    kill_process(joiner.pid(), Signal::TERM).expect("it runs");
    receive_until(&managers[1], "STOPPING=1");
    assert_eq!(joiner.0.wait().expect("it ends").code(), Some(8));
}
