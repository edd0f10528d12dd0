//! Backups over HTTP, and how a restored node treats old cursors and resume points.

use reqwest::Method;
use rollcall_api::MemberList;
use rollcall_server::Settings;
use rollcall_server::config::NodeRole;
use rollcall_server::offline::{self, Member};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::events::Events;
use crate::node::{Node, answer};

/// Enough that a client cannot read the backup at once: sockets buffer a few MB at most.
const LARGE: usize = 400;

async fn fill(node: &Node, count: usize) {
    for n in 0..count {
        let metadata = json!({"n": n, "filling": "x".repeat(50_000)});
        let body =
            json!({"id": format!("i{n}"), "name": "web", "url": "http://a", "ttl_ms": 600_000, "metadata": metadata});
        assert_eq!(node.register(body).await.status, 201);
    }
}

async fn backup(node: &Node) -> (reqwest::header::HeaderMap, Vec<u8>) {
    let response = node.request(Method::GET, "/api/cluster/backup").send().await.expect("an answer");
    assert_eq!(response.status().as_u16(), 200);
    let headers = response.headers().clone();
    (headers, response.bytes().await.expect("a whole body").to_vec())
}

fn member() -> Member {
    Member { api_address: "127.0.0.1:1".to_owned(), peer_address: "127.0.0.1:2".to_owned(), ..Member::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn backup_holds_all_tenants_at_one_index() {
    let node = Node::start().await;
    fill(&node, 3).await;
    let other = node.request(Method::POST, "/api/services/register").header("X-Tenant-ID", "other");
    let other = answer(other.json(&json!({"id": "o", "name": "n", "url": "http://o"}))).await;
    assert_eq!(other.status, 201);
    let (headers, bytes) = backup(&node).await;
    let header = |name: &str| headers[name].to_str().unwrap();
    assert_eq!(header("content-type"), "application/octet-stream");
    assert_eq!(header("content-disposition"), "attachment; filename=\"rollcall-0-4.backup\"");
    assert_eq!((header("rollcall-revision"), header("rollcall-epoch")), ("4", "0"));
    assert!(!header("rollcall-staleness-ms").is_empty());
    let index = header("rollcall-applied-index");

    let summary = offline::verify(&bytes[..]).unwrap();
    let status = node.get("/api/cluster/status").await.body;
    assert_eq!(status["cluster_id"], summary.cluster_id.to_string());
    assert_eq!((summary.instances, summary.bytes), (4, bytes.len() as u64));
    assert_eq!(summary.state.applied_index.to_string(), index);
    let digest = node.get(&format!("/api/cluster/digest?index={index}")).await;
    assert_eq!(digest.body["digest"], summary.state.digest.to_string());
    assert_eq!(digest.body["epoch"], 0);
    let faulty = node.get("/api/cluster/backup?all=true").await;
    assert_eq!((faulty.status, faulty.faults()), (400, vec!["all"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p11_backups_at_once_are_bounded_and_a_reader_that_vanishes_makes_room() {
    let node = Node::start().await;
    fill(&node, LARGE).await;
    let address = node.base.trim_start_matches("http://").to_owned();
    let begin = async || {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(b"GET /api/cluster/backup HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let mut head = [0; 16];
        stream.read_exact(&mut head).await.unwrap();
        assert!(head.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&head));
        stream
    };
    let (first, second) = (begin().await, begin().await);
    let third = node.get("/api/cluster/backup").await;
    assert_eq!((third.status, third.code(), third.header("retry-after")), (429, "too_many_backups", "1"));
    // Slow readers do not delay writes.
    let written = node.register(json!({"id": "during", "name": "web", "url": "http://a"})).await;
    assert_eq!(written.status, 201);
    drop(first);
    let has_room = async || answer(node.request(Method::HEAD, "/api/cluster/backup")).await.status == 200;
    node.until("a reader that is gone makes room", has_room).await;
    drop(second);
    let (_, bytes) = backup(&node).await;
    assert_eq!(offline::verify(&bytes[..]).unwrap().instances, LARGE as u64 + 1);
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p8_a_learner_gives_backups_but_no_node_that_has_not_caught_up() {
    let node = Node::start().await;
    fill(&node, 1).await;
    let dir = tempfile::tempdir().unwrap();
    let learner = Settings {
        join: Some(vec![node.peer_address.clone()]),
        node_role: Some(NodeRole::Learner),
        ..Settings::default()
    };
    let learner = Node::serve(dir.path(), learner).await;
    let (headers, bytes) = backup(&learner).await;
    let summary = offline::verify(&bytes[..]).unwrap();
    assert_eq!(
        (summary.instances, summary.node_id.to_string().as_str()),
        (1, headers["rollcall-node"].to_str().unwrap())
    );
    learner.stop().await.unwrap();
    node.stop().await.unwrap();

    // The other member is gone, so this node cannot catch up.
    let alone = Node::serve_unready(dir.path()).await;
    let request = alone.request(Method::GET, "/api/cluster/backup").header("X-Request-Timeout-Ms", "200");
    let refused = answer(request).await;
    assert_eq!((refused.status, refused.code()), (503, "not_ready"));
    alone.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn node_with_a_directory_makes_the_backups_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (missing, present) = (dir.path().join("missing"), dir.path().join("present"));
    std::fs::create_dir(&present).unwrap();
    let first = Node::start_with(Settings { backup_dir: Some(missing.clone()), ..Node::founder() }).await;
    fill(&first, 2).await;
    let metric = async |name: &str| {
        let metrics = first.get("/metrics").await.body;
        let value = metrics.as_str().unwrap().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap().parse::<f64>().unwrap()
    };
    let warns = async || {
        let warnings = first.get("/readyz?verbose").await.body["warnings"].clone();
        let warns = warnings.as_array().into_iter().flatten().any(|warning| warning["name"] == "backup");
        warns && metric("rollcall_backup_blocked").await == 1.0
    };
    first.until("the first node warns of its missing directory", async || warns().await).await;

    let join = Some(vec![first.peer_address.clone()]);
    let second = Node::start_with(Settings { join, backup_dir: Some(present.clone()), ..Settings::default() }).await;
    let backups = || {
        let paths = std::fs::read_dir(&present).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|ending| ending == "backup")).collect::<Vec<_>>()
    };
    second.until("the second node makes a backup", async || !backups().is_empty()).await;
    first
        .until("the first node knows the age of the backup", async || {
            metric("rollcall_backup_age_seconds").await.is_finite()
        })
        .await;
    // Not earlier: without an answer in time, the first node would not know that there is a backup already.
    std::fs::create_dir(&missing).unwrap();
    first.until("the first node can use its directory", async || !warns().await).await;
    let (made, others) = (backups(), std::fs::read_dir(&missing).unwrap().count());
    assert_eq!((made.len(), others), (1, 0), "one node makes one backup: {made:?}");
    assert_eq!(offline::verify(std::fs::File::open(&made[0]).unwrap()).unwrap().instances, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p9_restore_invalidates_resume_points_and_cursors() {
    let node = Node::start().await;
    fill(&node, 3).await;
    let page = node.get("/api/services?limit=1").await;
    let cursor = page.body["next_cursor"].as_str().unwrap().to_owned();
    let mut events = Events::watch(&node, "").await;
    events.summaries(3).await;
    let point = events.next().await.unwrap().id;
    assert_eq!(point, "0-3");
    let digest = node.get("/api/cluster/digest").await.body;
    let (_, bytes) = backup(&node).await;
    node.stop().await.unwrap();

    let dir = tempfile::tempdir().unwrap();
    let restored = offline::restore(&bytes[..], dir.path(), member(), None).unwrap();
    assert_eq!(restored.backup.state.digest.to_string(), digest["digest"]);
    let node = Node::serve(dir.path(), Settings::default()).await;
    let status = node.get("/api/cluster/status").await.body;
    assert_eq!((&status["epoch"], &status["revision"]), (&json!(1), &json!(3)));
    assert_eq!(status["cluster_id"], restored.cluster_id.to_string());
    node.until("the node has replaced the address that the restore gave it", async || {
        node.get("/api/cluster/status").await.body["members"][0]["peer_address"] == node.peer_address
    })
    .await;

    let watch = |query: &str| node.request(Method::GET, &format!("/api/services/watch{query}"));
    for refused in [
        watch("").header("last-event-id", &point),
        watch("?from_revision=3&epoch=0"),
        watch("?from_revision=2&epoch=0"),
    ] {
        let refused = answer(refused).await;
        assert_eq!((refused.status, refused.code()), (410, "revision_compacted"), "{refused:?}");
    }
    let faulty = answer(watch("?epoch=0")).await;
    assert_eq!((faulty.status, faulty.faults()), (400, vec!["epoch"]));
    let page = node.get(&format!("/api/services?limit=1&cursor={cursor}")).await;
    assert_eq!((page.status, page.code()), (410, "cursor_expired"));

    // The backup includes the history, so a watch can resume at older revisions of the new epoch.
    let mut events = Events::open(watch("?from_revision=2&epoch=1")).await;
    assert_eq!(events.next().await.unwrap().id, "1-3");
    let written = node.register(json!({"id": "after", "name": "web", "url": "http://a"})).await;
    assert_eq!((written.status, written.revision()), (201, 4));
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p20_restored_node_never_tells_clients_the_address_in_its_data() {
    let node = Node::start().await;
    let (_, bytes) = backup(&node).await;
    node.stop().await.unwrap();

    let dir = tempfile::tempdir().unwrap();
    offline::restore(&bytes[..], dir.path(), member(), None).unwrap();
    // Recording the name makes a second membership, which usually has the old address too.
    let node = Node::spawn(dir.path(), Settings { node_name: Some("r1".to_owned()), ..Settings::default() }).await;
    let own_address = node.base.trim_start_matches("http://");
    node.until("the membership has the node's address, and clients get a list", async || {
        let request = node.request(Method::GET, "/api/services").header("rollcall-members", "none");
        let Ok(list) = serde_json::from_str::<MemberList>(answer(request).await.header("rollcall-members")) else {
            return false;
        };
        assert_eq!(list.addresses, [own_address]);
        node.get("/api/cluster/status").await.body["members"][0]["api_address"] == own_address
    })
    .await;
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p6_read_of_a_revision_before_a_restore_fails_at_once() {
    let node = Node::start().await;
    fill(&node, 1).await;
    let (_, bytes) = backup(&node).await;
    // The backup does not have this write.
    let lost = node.register(json!({"id": "lost", "name": "web", "url": "http://a"})).await;
    assert_eq!((lost.header("rollcall-epoch"), lost.revision()), ("0", 2));
    node.stop().await.unwrap();

    let dir = tempfile::tempdir().unwrap();
    offline::restore(&bytes[..], dir.path(), member(), None).unwrap();
    let node = Node::serve(dir.path(), Settings::default()).await;
    for path in ["/api/services", "/api/services/i0", "/api/services/pick", "/api/services/watch", "/api/groups"] {
        // Without the epoch, the node would wait for revision 2, and then answer 504.
        let refused = node.get(&format!("{path}?min_revision=2&epoch=0")).await;
        assert_eq!((refused.status, refused.code()), (410, "revision_compacted"), "{path}");
        let faulty = node.get(&format!("{path}?epoch=0")).await;
        assert_eq!((faulty.status, faulty.faults()), (400, vec!["epoch"]), "{path}");
    }
    let found = node.get("/api/services/i0?min_revision=1&epoch=1").await;
    assert_eq!((found.status, found.header("rollcall-epoch")), (200, "1"));
    let missing = node.get("/api/services/lost").await;
    assert_eq!((missing.status, missing.header("rollcall-epoch")), (404, "1"));
    // A long poll answers with the current instances, and does not wait either.
    let polled = node.get("/api/services?after_revision=2&epoch=0&wait_ms=300000").await;
    assert_eq!((polled.status, &polled.body["total_count"]), (200, &json!(1)));
    node.stop().await.unwrap();
}
