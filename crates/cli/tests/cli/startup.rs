//! The startup port of `rollcall run`, and `rollcall started`, with a real node.

use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};
use crate::trouble::Node;

fn has_started(port: &str) -> bool {
    let (code, _, err) = run(&mut rollcall(&["started", port]));
    assert!(code == Some(0) || code == Some(1) && err.contains("is closed"), "{err}");
    code == Some(0)
}

#[test]
fn replica_has_started_once_it_is_active_and_stays_so_without_a_node() {
    let (node, (port, _reserved)) = (Node::start(&[]), reserve_address());
    let directory = tempfile::tempdir().expect("a directory");
    let (socket, log) = (directory.path().join("notify"), directory.path().join("log"));
    let manager = UnixDatagram::bind(&socket).expect("a socket");
    manager.set_nonblocking(true).expect("an option");
    let mut message = [0; 64];

    node.says("maintenance on --name web --force", "web");
    let mut program = node.command("run --name web --no-wait --ttl 2s -- sleep 600");
    program.env("ROLLCALL_STARTUP_PORT", &port).env("NOTIFY_SOCKET", &socket).stdout(Stdio::null());
    let _program = Running(program.stderr(std::fs::File::create(&log).expect("a file")).spawn().expect("it starts"));
    node.comes_to_say("discover web", "1 of 1");
    assert!(!has_started(&port) && manager.recv(&mut message).is_err());

    node.says("maintenance off --name web", "web");
    assert_eq!(run(&mut rollcall(&["started", &port, "--timeout", "60s"])).0, Some(0));
    manager.set_nonblocking(false).expect("an option");
    let length = manager.recv(&mut message).expect("a message");
    assert_eq!(&message[..length], b"READY=1\n");

    drop(node);
    let logged = || std::fs::read_to_string(&log).expect("the log");
    wait_until("the lease is overdue", || logged().contains("it has expired unless the cluster is down"));
    assert!(has_started(&port) && !logged().contains("is gone"));
}

#[test]
fn startup_port_must_be_one() {
    for text in ["0", "70000", "web:80", "tcp://10.0.0.1:80"] {
        let (code, _, err) = run(&mut rollcall(&["started", text]));
        assert!(code == Some(2) && err.contains("expected a port"), "{text}: {err}");
    }
}
