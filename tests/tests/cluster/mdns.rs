//! Nodes and devices that announce themselves on the local network. Each test has a network of its own.

use std::io::Read;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::mpsc;
use std::time::Duration;

use mdns_sd::{ServiceDaemon, ServiceEvent, ServiceInfo};
use rollcall_tests::{
    Api, Cluster, LAN_IPV4, LAN_IPV6, Missing, Node, Process, enter_local_network, rollcall, skip, wait_until,
};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(60);

/// Returns false, and says why, if this machine has no networks for tests.
fn has_local_network(test: &str) -> bool {
    enter_local_network()
        .inspect_err(|error| skip(test, Missing::Root(format!("no network of its own: {error}"))))
        .is_ok()
}

/// Runs a command that finds the nodes itself.
fn run(arguments: &[&str]) -> Output {
    rollcall().args(["--endpoint", "mdns:"]).args(arguments).output().expect("the program starts")
}

fn succeeds(arguments: &[&str]) -> String {
    let Output { status, stdout, stderr } = run(arguments);
    assert!(status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).expect("text")
}

/// Returns the exit code and the message of a command that fails.
fn fails(arguments: &[&str]) -> (Option<i32>, String) {
    let output = run(arguments);
    assert!(!output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stdout));
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test]
async fn client_finds_announced_nodes_and_moves_to_the_next() {
    if !has_local_network("the search for nodes") {
        return;
    }
    let (code, error) = fails(&["discover"]);
    assert!(code == Some(6) && error.contains("no node announced itself"), "{code:?} {error}");

    let mut cluster = Cluster::start_with(3, &["--mdns"]).await;
    succeeds(&["register", "--id", "a", "--name", "web", "--url", "http://a", "--ttl", "10m"]);
    assert_eq!(cluster.nodes[0].api.ids("consistency=linearizable").await.expect("a list"), ["a"]);
    let ready = succeeds(&["cluster", "wait", "--ready", "--voters", "3"]);
    assert!(ready.contains("ready"), "{ready}");

    cluster.catch_up().await;
    // A node withdraws its announcement before it ends.
    cluster.nodes[0].term();
    assert!(cluster.nodes[0].wait_for_exit(DEADLINE).await.success());
    for _ in 0..3 {
        assert!(succeeds(&["get", "a"]).contains("http://a"));
    }
}

/// Starts a cluster of one node, and returns as soon as the node has announced itself. It sends no query, because other
/// nodes would answer.
async fn announced_cluster() -> Cluster {
    let listener = ServiceDaemon::new().expect("mDNS");
    listener.accept_unsolicited(true).expect("mDNS runs");
    let events = listener.browse_cache("_rollcall._tcp.local.").expect("mDNS runs");
    let cluster = Cluster::start_with(1, &["--mdns"]).await;
    let is_new = |port: u16| cluster.nodes[0].client_address().ends_with(&format!(":{port}"));
    let host = wait_until("the node announces itself", DEADLINE, || async {
        events.try_iter().find_map(|event| match event {
            ServiceEvent::ServiceResolved(node) if is_new(node.port) => Some(node.host),
            _ => None,
        })
    })
    .await;
    drop(listener.shutdown());
    let api = &cluster.nodes[0].api;
    wait_until("the node answers to the announced name", DEADLINE, || async {
        let answer = api.send(api.request(reqwest::Method::GET, "/api/services").header("host", &host)).await.ok()?;
        (answer.status == 200).then_some(())
    })
    .await;
    cluster
}

#[tokio::test]
async fn client_refuses_to_choose_between_clusters() {
    if !has_local_network("the choice between clusters") {
        return;
    }
    let first = announced_cluster().await;
    succeeds(&["discover"]);
    // The first node answers at once. The second has just sent its records, and must not repeat them for a second.
    let clusters = [first, announced_cluster().await];
    let (_, error) = fails(&["discover"]);
    assert!(error.contains("several clusters"), "{error}");

    let mut ids = Vec::new();
    for cluster in &clusters {
        let status = cluster.nodes[0].api.status().await.expect("a status");
        ids.push(status["cluster_id"].as_str().expect("an id").to_owned());
    }
    for (id, cluster) in ids.iter().zip(&clusters) {
        assert!(error.contains(&format!("`mdns:{id}`")), "{error}");
        let endpoint = format!("mdns:{}", &id[..8]);
        let output = rollcall().args(["--endpoint", &endpoint, "cluster", "status", "-o", "json"]).output();
        let status: Value = serde_json::from_slice(&output.expect("the program starts").stdout).expect("JSON");
        assert_eq!(status["members"][0]["api_address"], cluster.nodes[0].client_address());
    }
}

#[tokio::test]
async fn token_goes_only_to_nodes_of_the_given_authority() {
    if !has_local_network("the way of a token") {
        return;
    }
    let mut cluster = Cluster::start_with_auth_in(&std::env::temp_dir(), 1, &["--mdns"], true).await;
    let (ca, token) = (cluster.certificates().join("client-ca.pem"), cluster.token().to_owned());
    let (ca, token) = (ca.to_str().expect("a path"), token.as_str());
    let (code, error) = fails(&["--token", token, "discover"]);
    assert!(code == Some(2) && error.contains("only over TLS") && error.contains("--ca"), "{code:?} {error}");
    // On a busy machine, the client may give up before it has seen the certificate.
    let error = wait_until("the client finishes its handshake", DEADLINE, || async {
        Some(fails(&["discover"]).1).filter(|error| !error.contains("timed out"))
    })
    .await;
    assert!(error.contains("--ca"), "without an authority, no certificate is trusted: {error}");
    succeeds(&["--token", token, "--ca", ca, "discover"]);

    // A host without a certificate claims to be the only node of the cluster.
    let id = cluster.nodes[0].api.status().await.expect("a status")["cluster_id"].clone();
    cluster.nodes[0].term();
    cluster.nodes[0].wait_for_exit(DEADLINE).await;
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let (received, bytes) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut buffer = vec![0; 4_096];
            let count = stream.and_then(|mut stream| stream.read(&mut buffer)).unwrap_or_default();
            let _ = received.send(buffer[..count].to_vec());
        }
    });
    let impostor = ServiceDaemon::new().expect("mDNS");
    let id = id.as_str().expect("an id");
    let txt = [("txtvers", "1"), ("cluster", id), ("host", "127.0.0.1"), ("tls", "1")];
    let node = ServiceInfo::new("_rollcall._tcp.local.", "x", "x.local.", "127.0.0.1", port, &txt[..]);
    impostor.register(node.expect("a service")).expect("it is announced");
    let first = wait_until("the client tries the impostor", DEADLINE, || async {
        fails(&["--token", token, "--ca", ca, "discover"]);
        bytes.try_recv().ok()
    })
    .await;
    for bytes in std::iter::once(first).chain(bytes.try_iter()) {
        assert!(bytes.starts_with(&[22, 3]), "the client sends nothing but a TLS handshake: {bytes:?}");
        assert!(!bytes.windows(token.len()).any(|part| part == token.as_bytes()));
    }
    drop(impostor.shutdown());
}

#[tokio::test]
async fn node_announces_its_advertised_address_on_its_interface_only() {
    if !has_local_network("the announced address") {
        return;
    }
    let directory = TempDir::new().expect("a temporary directory");
    let arguments = ["--bootstrap", "--insecure", "--mdns"];
    let ipv6 = format!("[{LAN_IPV6}]");
    let cases: [(&str, &str, &[&str], &str); 4] = [
        ("v4", LAN_IPV4, &[], LAN_IPV4),
        ("v6", &ipv6, &[], LAN_IPV6),
        ("any", "0.0.0.0", &["--advertise", "10.77.1.1:7900", "--peer-advertise", "10.77.1.1:7901"], LAN_IPV4),
        ("name", "127.0.0.1", &["--advertise", "localhost:7900"], "127.0.0.1"),
    ];
    for (name, host, more, announced) in cases {
        let arguments = [&arguments[..], more].concat().iter().map(|&argument| argument.to_owned()).collect();
        let addresses = (format!("{host}:7900"), format!("{host}:7901"));
        let mut node = Node::with_addresses(directory.path(), name, addresses, arguments);
        node.start();
        wait_until("the node is announced", DEADLINE, || async {
            node.log().lines().any(|line| line.contains("announced on") && line.contains(announced)).then_some(())
        })
        .await;
        let ready = succeeds(&["cluster", "wait", "--ready", "--voters", "1"]);
        assert!(ready.contains("ready"), "{name}: {ready}");
        node.term();
        node.wait_for_exit(DEADLINE).await;
    }

    // Clients outside a container reach this node by the address of another machine.
    let arguments = [&arguments[..], &["--advertise", "192.0.2.7:7900"]].concat();
    let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
    let mut node = Node::new(directory.path(), "foreign", arguments);
    node.start();
    wait_until("the log says why", DEADLINE, || async {
        node.log().contains("this machine has no address of the advertised host").then_some(())
    })
    .await;
    assert!(fails(&["discover"]).1.contains("no node announced itself"));
}

#[tokio::test]
async fn watch_follows_a_node_to_its_new_address() {
    if !has_local_network("a node that moves") {
        return;
    }
    let directory = TempDir::new().expect("a temporary directory");
    let arguments: Vec<_> = ["--bootstrap", "--mdns"].map(str::to_owned).to_vec();
    let at = |port: u16| (format!("127.0.0.1:{port}"), "127.0.0.1:7901".to_owned());
    let mut node = Node::with_addresses(directory.path(), "a", at(7900), arguments.clone());
    node.start();
    node.ready(DEADLINE).await;
    let (mut watch, output) = (Process::default(), directory.path().join("watch"));
    let mut command = rollcall();
    command.args(["--endpoint", "mdns:", "watch"]);
    watch.start(command, &output);
    let sees = async |text: &str| {
        wait_until(text, DEADLINE, || async { std::fs::read_to_string(&output).ok()?.contains(text).then_some(()) })
            .await;
    };
    sees("synced").await;
    node.term();
    node.wait_for_exit(DEADLINE).await;

    let mut node = Node::with_addresses(directory.path(), "a", at(7950), arguments);
    node.start();
    node.ready(DEADLINE).await;
    node.api.register("b", 600_000).await;
    sees("http://b").await;
}

/// Announces a printer. The same name again changes it.
fn announce(daemon: &ServiceDaemon, name: &str, port: u16, colour: &str) -> String {
    let txt = [("rp", "ipp/print"), ("Color", colour)];
    let printer =
        ServiceInfo::new("_ipp._tcp.local.", name, "hp4.local.", LAN_IPV4, port, &txt[..]).expect("a service");
    let full_name = printer.get_fullname().to_owned();
    daemon.register(printer).expect("it is announced");
    full_name
}

fn import(output: &Path, endpoint: &str) -> Process {
    let (mut import, mut command): (Process, Command) = (Process::default(), rollcall());
    command.args(["--endpoint", endpoint, "mdns", "import", "_ipp._tcp", "_http._tcp", "--ttl", "3s"]);
    import.start(command, output);
    import
}

async fn device(api: &Api, what: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    wait_until(what, DEADLINE, || async {
        let answer = api.try_get("/api/services?type=device").await.ok()?;
        answer.body["services"].as_array()?.iter().find(|device| is_expected(device)).cloned()
    })
    .await
}

#[tokio::test]
async fn import_keeps_devices_registered_while_they_answer() {
    if !has_local_network("the import of devices") {
        return;
    }
    let directory = TempDir::new().expect("a temporary directory");
    let printers = ServiceDaemon::new().expect("mDNS");
    let full_name = announce(&printers, "HP LaserJet 4", 631, "F");
    announce(&printers, "Attic", 631, "F");

    // The import starts before there is a node.
    let mut node = Node::new(directory.path(), "a", vec!["--bootstrap".to_owned()]);
    let output = directory.path().join("import");
    let mut first = import(&output, &node.client_address());
    wait_until("the import waits for a node", DEADLINE, || async {
        std::fs::read_to_string(&output).ok()?.contains("no node accepts").then_some(())
    })
    .await;
    node.start();
    let id = "hp laserjet 4._ipp._tcp.local";
    let found = device(&node.api, "the printer is registered", |device| device["id"] == id).await;
    assert_eq!((&found["name"], &found["tags"][0]), (&"ipp".into(), &"mdns".into()));
    assert_eq!(found["url"], format!("ipp://{LAN_IPV4}:631/ipp/print"));
    assert_eq!((&found["metadata"]["name"], &found["metadata"]["txt.color"]), (&"HP LaserJet 4".into(), &"F".into()));

    announce(&printers, "HP LaserJet 4", 8631, "T");
    let changed =
        |device: &Value| device["id"] == id && device["url"].as_str().is_some_and(|url| url.contains(":8631/"));
    assert_eq!(device(&node.api, "the printer has changed", changed).await["metadata"]["txt.color"], "T");
    let goodbye = printers.unregister(&full_name).expect("mDNS runs");
    goodbye.recv_async().await.expect("an answer");
    wait_until("the printer is deregistered", DEADLINE, || async {
        (node.api.ids("").await.ok()? == ["attic._ipp._tcp.local"]).then_some(())
    })
    .await;

    // A second import keeps the same lease, and then keeps it alone.
    let second = import(&directory.path().join("second"), &node.client_address());
    wait_until("the second import has the device too", DEADLINE, || async {
        std::fs::read_to_string(directory.path().join("second")).ok()?.contains("registered").then_some(())
    })
    .await;
    let lease = device(&node.api, "the other printer", |_| true).await["lease"]["id"].clone();
    first.signal(Signal::TERM);
    assert!(first.wait_for_exit(DEADLINE).await.success());
    assert!(std::fs::read_to_string(&output).expect("the output").contains("stay registered"));
    rollcall_tests::wait_for(Duration::from_secs(4)).await;
    assert_eq!(device(&node.api, "the other printer", |_| true).await["lease"]["id"], lease);

    // Without any import, the lease expires.
    drop(second);
    wait_until("the lease has expired", DEADLINE, || async { node.api.ids("").await.ok()?.is_empty().then_some(()) })
        .await;
    drop(printers.shutdown());
}

#[tokio::test]
async fn list_shows_types_and_devices() {
    if !has_local_network("the list of devices") {
        return;
    }
    let printers = ServiceDaemon::new().expect("mDNS");
    announce(&printers, "Attic", 631, "F");
    let list = |arguments: &[&str]| {
        let output = rollcall().args(["mdns", "list"]).args(arguments).output().expect("the program starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    };
    wait_until("the type is listed", DEADLINE, || async { list(&[]).contains("_ipp._tcp").then_some(()) }).await;
    let devices = list(&["_ipp._tcp"]);
    assert!(devices.contains("attic._ipp._tcp.local  ipp   ipp://10.77.1.1:631/ipp/print"), "{devices}");
    drop(printers.shutdown());
}
