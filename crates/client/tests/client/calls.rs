//! Calls through a directory, by reqwest and tonic.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use rollcall_client::{CallError, CallOptions, Change, Directory, Filters, Strategy, is_unreached};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tonic::transport::{Channel, Endpoint, channel};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::directory::{ids, until};
use crate::stub::{Feed, Reaction, Stub, closed_endpoint, reached, service};
use crate::watch::{client, node};

fn instance(id: usize, fields: &Value) -> Value {
    let mut instance = service(&id.to_string(), 1, 30_000);
    instance.as_object_mut().expect("an object").extend(fields.as_object().expect("an object").clone());
    instance
}

/// A node that lists these instances, with their positions as ids.
async fn listing(instances: &[Value]) -> (Stub, Feed) {
    let feed = Feed::new(&[]);
    for (id, fields) in instances.iter().enumerate() {
        feed.send(format!("event: snapshot\ndata: {}\n\n", json!({"service": instance(id, fields), "revision": 1})));
    }
    feed.send(reached("synced", "0-1"));
    (node([Reaction::Events(feed.clone())]).await, feed)
}

fn update(feed: &Feed, revision: u64, id: usize, fields: &Value) {
    let data = json!({
        "type": "service_update", "update_type": "updated", "service": instance(id, fields), "revision": revision,
        "timestamp": "2026-01-01T00:00:00Z",
    });
    feed.send(format!("event: change\nid: 0-{revision}\ndata: {data}\n\n"));
}

fn start(node: &Stub) -> Directory {
    Directory::start(&client(&[&node.endpoint]), Filters::default())
}

fn http() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().expect("a client")
}

/// A server that can die.
struct Replica {
    url: String,
    life: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Replica {
    async fn start<F: Future<Output = ()> + Send + 'static>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> Self {
        // No other test listens at this address, so the port stays closed afterwards.
        let [_, a, b, c] = (std::process::id() | 1 << 23).to_be_bytes();
        let listener = TcpListener::bind(format!("127.{a}.{b}.{c}:0")).await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let (life, mut death) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    Ok((stream, _)) = listener.accept() => drop(connections.spawn(serve(stream))),
                    _ = &mut death => return connections.shutdown().await,
                }
            }
        });
        Self { url, life, task }
    }

    async fn kill(self) {
        drop(self.life);
        self.task.await.expect("no panic");
        // The clients share this thread, and read the end of their connections meanwhile.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test]
async fn call_by_reqwest_survives_the_death_of_a_replica() {
    let (backend, http, mut replicas) = (Stub::answering(200, json!({})).await, http(), Vec::new());
    for _ in 0..3 {
        let address: std::net::SocketAddr = backend.endpoint.trim_start_matches("http://").parse().unwrap();
        let forward = move |mut stream| async move {
            let _ = copy_bidirectional(&mut stream, &mut TcpStream::connect(address).await.unwrap()).await;
        };
        replicas.push(Replica::start(forward).await);
    }
    let (node, _feed) = listing(&Vec::from_iter(replicas.iter().map(|it| json!({"url": it.url})))).await;
    let directory = start(&node);
    let calls = tokio::spawn(async move {
        for n in 0..100 {
            if n == 30 {
                replicas.remove(0).kill().await;
            }
            assert_eq!(directory.call(|it| http.post(&it.url).json(&n).send()).await.unwrap().status(), 200);
        }
    });
    calls.await.unwrap();
    assert_eq!(Vec::from_iter(backend.seen().into_iter().map(|it| it.body)), Vec::from_iter(0..100));
}

#[tokio::test]
async fn call_by_tonic_survives_the_death_of_a_replica() {
    let serve = |stream: TcpStream| async {
        stream.set_nodelay(true).unwrap();
        let service = TowerToHyperService::new(tonic_health::server::health_reporter().1);
        let _ = http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
    };
    let mut replicas = vec![Replica::start(serve).await, Replica::start(serve).await, Replica::start(serve).await];
    let (node, feed) = listing(&Vec::from_iter(replicas.iter().map(|it| json!({"url": it.url})))).await;
    let (directory, (balanced, sender)) = (start(&node), Channel::balance_channel(8));
    let (mut changes, mut channels) = (directory.changes(), BTreeMap::new());
    for _ in 0..3 {
        let Some(Change::Insert(url, _)) = changes.next().await else { panic!("three inserts") };
        let endpoint = Endpoint::from_shared(url.clone()).unwrap();
        channels.insert(url.clone(), endpoint.connect_lazy());
        sender.send(channel::Change::Insert(url, endpoint)).await.unwrap();
    }
    let check = async |channel: Channel| HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    for n in 0..100 {
        if n == 30 {
            replicas.remove(0).kill().await;
        }
        directory.call(|it| check(channels[&it.url].clone())).await.unwrap();
        while let Err(status) = check(balanced.clone()).await {
            assert!(is_unreached(&status), "{status:?}");
        }
    }
    update(&feed, 2, 0, &json!({"status": "error"}));
    let Some(Change::Remove(url)) = changes.next().await else { panic!("a removal") };
    sender.send(channel::Change::Remove(url)).await.unwrap();
    for _ in 0..100 {
        check(balanced.clone()).await.unwrap();
    }
}

#[tokio::test]
async fn call_that_may_have_arrived_is_not_repeated_and_its_instance_is_avoided() {
    let (http, usual) = (http(), CallOptions::default());
    let faults: [fn() -> Reaction; 3] =
        [|| Reaction::Hang, || Reaction::Disconnect, || Reaction::Answer(503, json!({}))];
    for (n, fault) in faults.into_iter().enumerate() {
        for options in [usual, usual.strategy(Strategy::Weighted), usual.least_loaded()] {
            let (bad, good) = (Stub::start(move |_, _| fault()).await, Stub::answering(404, json!({})).await);
            let (node, feed) =
                listing(&[json!({"url": bad.endpoint}), json!({"url": good.endpoint, "status": "degraded"})]).await;
            let directory = start(&node);
            let call = || directory.call_with(options, |it| http.post(&it.url).send());
            let call_bad = async |count| {
                tokio::select! {
                    result = call() => assert!(!result.is_ok_and(|it| it.status() != 503)),
                    _ = bad.until(|seen| seen.len() == count), if n == 0 => {}
                }
            };
            call_bad(1).await;
            for _ in 0..5 {
                assert_eq!(call().await.unwrap().status(), 404);
            }
            update(&feed, 2, 1, &json!({"status": "error"}));
            until("no other is left", || directory.pick_except(Strategy::RoundRobin, &["0"]).is_none()).await;
            call_bad(2).await;
            assert_eq!((bad.seen().len(), good.seen().len()), (2, 5));
        }
    }
}

#[tokio::test]
async fn call_avoids_an_instance_that_ends_within_the_body() {
    let bad = Replica::start(|mut stream| async move {
        assert!(stream.read(&mut [0; 1_024]).await.unwrap() > 0);
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf").await.unwrap();
    });
    let (bad, good, http) = (bad.await, Stub::answering(200, json!({})).await, &http());
    let (node, _feed) = listing(&[json!({"url": bad.url}), json!({"url": good.endpoint})]).await;
    let directory = start(&node);
    for _ in 0..10 {
        let _ = directory.call(|it| async move { http.get(&it.url).send().await?.text().await }).await;
    }
    assert_eq!(good.seen().len(), 9);
}

#[tokio::test]
async fn idempotent_call_is_repeated_after_a_timeout_within_its_attempts() {
    let (hanging, good, http) =
        (Stub::start(|_, _| Reaction::Hang).await, Stub::answering(200, json!({})).await, http());
    for attempts in [1, 2] {
        let (node, _feed) =
            listing(&[json!({"url": hanging.endpoint}), json!({"url": good.endpoint, "weight": 0})]).await;
        let options = CallOptions::default().strategy(Strategy::Weighted).idempotent().attempts(attempts);
        let timeout = |id: &str| Duration::from_millis(if id == "0" { 50 } else { 60_000 });
        let result = start(&node).call_with(options, |it| http.get(&it.url).timeout(timeout(&it.id)).send()).await;
        assert_eq!(result.is_ok(), attempts == 2);
    }
}

#[tokio::test]
async fn idempotent_call_is_repeated_at_another_agent_of_the_same_server() {
    let (gateway, http) = (Stub::answering(502, json!({})).await, http());
    let at = |path: &str| json!({"url": format!("{}/{path}", gateway.endpoint)});
    let (node, _feed) = listing(&[at("a"), at("b")]).await;
    let (options, mut called) = (CallOptions::default().idempotent(), Vec::new());
    let send = |it: std::sync::Arc<rollcall_client::api::Instance>| {
        called.push(it.id.clone());
        http.get(&it.url).send()
    };
    start(&node).call_with(options, send).await.expect("the last answer");
    called.sort();
    assert_eq!(called, ["0", "1"]);
}

#[tokio::test]
async fn p14_call_tells_an_empty_directory_from_an_unknown_one() {
    let ((node, _feed), http) = (listing(&[]).await, http());
    assert!(matches!(start(&node).call(|it| http.get(&it.url).send()).await, Err(CallError::NoInstance)));
    let client = client(&[&closed_endpoint()]).with_timeout(Duration::from_millis(50));
    let result = Directory::start(&client, Filters::default()).call(|it| http.get(&it.url).send()).await;
    assert!(matches!(result, Err(CallError::NotReady(_))), "{result:?}");
}

#[tokio::test]
async fn replicas_are_no_other_agents() {
    let refund = json!({"capability_name": "refund", "description": "Refunds an invoice"});
    let instances = [
        json!({"capabilities": [refund]}),
        json!({"capabilities": ["more", refund]}),
        json!({"capabilities": [refund], "owner": "other"}),
        json!({"capabilities": [refund], "version": "2"}),
        json!({"capabilities": [refund], "metadata": {"mcp.transport": "sse"}}),
        json!({"capabilities": ["refund"]}),
    ];
    let ((node, feed), found) =
        (listing(&instances).await, serde_json::from_value(instance(0, &instances[0])).unwrap());
    let directory = Directory::start_replicas(&client(&[&node.endpoint]), &found);
    directory.ready().await.unwrap();
    assert_eq!(ids(&directory), ["0", "1"]);
    update(&feed, 2, 0, &instances[2]);
    until("another owner has taken the id", || ids(&directory) == ["1"]).await;
    update(&feed, 3, 0, &json!({"capabilities": ["drop"]}));
    update(&feed, 4, 2, &instances[0]);
    until("another agent has taken it", || ids(&directory) == ["1", "2"]).await;
}

#[tokio::test]
async fn changes_follow_the_urls_that_can_be_picked() {
    let (node, feed) = listing(&[json!({}), json!({"url": "http://b", "status": "degraded"})]).await;
    let directory = start(&node);
    directory.ready().await.unwrap();
    let mut changes = directory.changes().map(|change| match change {
        Change::Insert(url, _) => format!("+{url}"),
        Change::Remove(url) => format!("-{url}"),
        other => panic!("{other:?}"),
    });
    assert_eq!(changes.next().await.unwrap(), "+http://a");
    update(&feed, 2, 0, &json!({"weight": 2}));
    update(&feed, 3, 0, &json!({"status": "error"}));
    assert_eq!(changes.next().await.unwrap(), "+http://b");
    drop(directory);
    assert_eq!(changes.collect::<Vec<_>>().await, ["-http://a"]);
}
