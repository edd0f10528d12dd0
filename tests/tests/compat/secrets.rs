//! Stored data that no recorded answer shows: names of nodes, secrets, and the addresses that entries follow.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rollcall_tests::{Api, Cluster, Node, wait_until};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use crate::release::{Release, ReleaseData};
use crate::releases::{LAST_RELEASE, V0_3};

const DEADLINE: Duration = Duration::from_secs(60);

/// The first and the last release that have this data.
#[tokio::test]
async fn names_secrets_and_followed_addresses_are_kept() {
    for release in [V0_3, LAST_RELEASE] {
        assert_kept(release).await;
    }
}

/// The claims share a cluster, because only one can run at the stored addresses.
async fn assert_kept(release: Release) {
    let (data, listener) = ReleaseData::unpack_without_agents(release).await;
    let (mock, _serving) = Mock::serve(listener, &data.expected);
    let trio = &data.expected["clusters"]["trio"];
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["trio-1", "trio-2", "trio-3"].map(|name| data.node_at_stored_address(name, directory.path()));
    assert_two_know_the_third_name(&mut nodes, &trio["names"]).await;

    let cluster = Cluster::resume(directory, nodes.into()).await;
    let api = &cluster.nodes[0].api;
    // A node that starts without a name drops its own.
    wait_for_names(api, &json!([trio["names"][0], trio["names"][1], cluster.nodes[2].peer_address()])).await;
    for half in ["a", "b"] {
        assert_secrets_are_sent(api, &mock, &trio["notes"]["secrets"], half).await;
        assert_entries_follow(api, half).await;
    }
    cluster.assert_equal_digests().await;
}

async fn assert_two_know_the_third_name(nodes: &mut [Node], names: &Value) {
    for (index, node) in nodes[..2].iter_mut().enumerate() {
        node.set_variable("ROLLCALL_NODE_NAME", names[index].as_str());
        node.start();
    }
    for node in &nodes[..2] {
        node.ready(DEADLINE).await;
        wait_for_names(&node.api, names).await;
    }
    nodes[..2].iter_mut().for_each(Node::kill9);
}

async fn wait_for_names(api: &Api, names: &Value) {
    wait_until(&format!("the members are {names}"), DEADLINE, || async {
        let status = api.status().await?;
        status["members"].as_array()?.iter().map(|member| &member["name"]).eq(names.as_array()?).then_some(())
    })
    .await;
}

async fn assert_secrets_are_sent(api: &Api, mock: &Mock, secrets: &Value, half: &str) {
    let text = |name: &str, field: &str| secrets[format!("{half}-{name}")][field].as_str().expect("a text");
    for check in ["check-key", "check-login", "check-machine"] {
        mock.wait_for_request(text(check, "checked"), text(check, "header"), text(check, "secret")).await;
    }
    let caller = api.clone().with_token(text("issuer", "login"));
    let identity = wait_until("the issuer's token is accepted", DEADLINE, || async {
        caller.try_get("/api/whoami").await.ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(identity.await.body["tenant"], text("issuer", "tenant"));
    mock.wait_for_request(&format!("/keys/{half}"), "authorization", &format!("Bearer {half}-discovery")).await;
}

/// The entries get what the agents say now, and keep what their registrant added.
async fn assert_entries_follow(api: &Api, half: &str) {
    let api = api.clone().with_tenant(&format!("{half}-sources-moving"));
    for (id, query) in [("card", "capabilities=moor&name=own-name"), ("tools", "capabilities=lower")] {
        wait_until(&format!("{half}-{id} has {query}"), DEADLINE, || async {
            (api.ids(&format!("{query}&tags=given")).await.ok()? == [format!("{half}-{id}")]).then_some(())
        })
        .await;
    }
}

/// The checked servers, issuers, A2A agents and MCP servers at `place.mock`.
pub(crate) struct Mock {
    url: String,
    keys: String,
    /// The request line and the headers of each request.
    heads: Mutex<Vec<String>>,
}

impl Mock {
    pub(crate) fn serve(listener: TcpListener, expected: &Value) -> (Arc<Self>, AbortOnDropHandle<()>) {
        // All issuers have the same key.
        let answers = expected["clusters"]["trio"]["answers"].as_array().expect("a list");
        let keys = answers.iter().find_map(|answer| answer["body"]["issuers"]["a-stored"]["jwks"].as_str());
        let url = format!("http://{}", listener.local_addr().expect("a bound address"));
        let mock = Arc::new(Self { url, keys: keys.expect("stored keys").to_owned(), heads: Mutex::default() });
        let shared = mock.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(shared.clone().answer(stream));
            }
        });
        (mock, AbortOnDropHandle::new(task))
    }

    async fn answer(self: Arc<Self>, stream: TcpStream) -> Option<()> {
        let (mut head, mut stream) = (String::new(), BufReader::new(stream));
        while stream.read_line(&mut head).await.ok()? > 2 {}
        let mut body = vec![0; header(&head, "content-length").unwrap_or("0").parse().ok()?];
        stream.read_exact(&mut body).await.ok()?;
        let (path, request) = (head.split(' ').nth(1)?, serde_json::from_slice::<Value>(&body).unwrap_or_default());
        let result = |result: Value| json!({"jsonrpc": "2.0", "id": request["id"], "result": result}).to_string();
        let (status, body) = match (path.split('/').nth(1)?, request["method"].as_str()) {
            ("keys", _) => (200, self.keys.clone()),
            ("agent", _) => (200, json!({"name": "Pilot", "url": self.url, "skills": [{"id": "moor"}]}).to_string()),
            ("tools", Some("initialize")) => {
                let (server, offers) = (json!({"name": "Crane Office", "version": "4.0.0"}), json!({"tools": {}}));
                (200, result(json!({"protocolVersion": "2025-06-18", "capabilities": offers, "serverInfo": server})))
            }
            ("tools", Some("tools/list")) => (200, result(json!({"tools": [{"name": "lower", "inputSchema": {}}]}))),
            ("hang", _) => return stream.read_u8().await.ok().map(drop),
            ("sick", _) => (500, String::new()),
            _ => (200, String::new()),
        };
        self.heads.lock().expect("no panic while locked").push(head);
        let answer = format!("HTTP/1.1 {status} So\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n");
        stream.write_all((answer + &body).as_bytes()).await.ok()
    }

    pub(crate) async fn wait_for_request(&self, path: &str, name: &str, value: &str) {
        let head = wait_until(&format!("a node asks for {path}"), DEADLINE, || async {
            let heads = self.heads.lock().expect("no panic while locked");
            heads.iter().find(|head| head.split(' ').nth(1) == Some(path)).cloned()
        })
        .await;
        assert_eq!(header(&head, name), Some(value), "{name} for {path}");
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}
