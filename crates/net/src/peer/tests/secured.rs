//! The peer protocol with TLS.

use super::*;
use crate::tls::Tls;
use crate::tls::init::CreatedFiles;
use crate::tls::tests::{create, peer_files};

const MINE: &str = "127.0.0.1";

/// Certificates of several nodes, each for the given hosts. All nodes run on this machine.
struct Nodes {
    _dir: tempfile::TempDir,
    created: CreatedFiles,
}

impl Nodes {
    fn new(hosts: &[&str]) -> Self {
        let (_dir, created) = create(hosts);
        Self { _dir, created }
    }

    fn tls(&self, node: usize, host: &str) -> Tls {
        let files = peer_files(&self.created, &self.created.nodes[node], host);
        Tls::load(None, Some(&files)).expect("good certificates")
    }

    fn client(&self, node: usize, host: &str) -> PeerClient {
        PeerClient::new(self.tls(node, host).peers, Patience::default())
    }

    /// Starts the first node's member.
    async fn member(&self, echo: &Echo) -> (String, CancellationToken) {
        let service = PeerService::with_budget(1 << 16);
        service.set_member(echo.clone());
        let (address, stop, _) = serve_with(self.tls(0, MINE).peer_acceptor(), service).await;
        (address, stop)
    }
}

async fn refused(client: &PeerClient, address: &str) -> String {
    let body = Bytes::from_static(b"to you");
    let error =
        client.call(address, PeerRoute::Info, body, PATIENCE, &SentFlag::default()).await.expect_err("a refusal");
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

#[tokio::test]
async fn nodes_of_one_authority_reach_each_other() {
    let nodes = Nodes::new(&["127.0.0.1", "n2,127.0.0.1"]);
    let echo = Echo::new(100);
    let (address, _stop) = nodes.member(&echo).await;
    let client = nodes.client(1, "n2");
    assert_eq!(call(&client, &address, "to you").await.unwrap(), "6");
    // More than the TLS stream buffers.
    let body = Bytes::from(addressed(PEER_BODY_BYTES_MAX));
    let answer = client.call(&address, PeerRoute::Propose, body, PATIENCE, &SentFlag::default()).await.unwrap();
    assert_eq!(answer, PEER_BODY_BYTES_MAX.to_string());
    let chunks = [Ok(Bytes::from_static(b"to you")), Ok(Bytes::from(vec![7; 1 << 20]))];
    let body = Box::pin(stream::iter(chunks));
    let answer = client.call_streaming(&address, PeerRoute::Snapshot, body, PATIENCE).await.unwrap();
    assert_eq!(answer, (6 + (1 << 20)).to_string());
}

/// Both sides refuse, with a reason, before any request is handled.
#[tokio::test]
async fn nodes_of_different_authorities_refuse_each_other() {
    let (ours, theirs) = (Nodes::new(&[MINE]), Nodes::new(&[MINE]));
    let echo = Echo::new(100);
    let (address, _stop) = ours.member(&echo).await;
    let refusal = refused(&theirs.client(0, MINE), &address).await;
    assert!(refusal.starts_with("cannot reach peer") && refusal.contains("invalid peer certificate"), "{refusal}");

    // A caller that trusts our authority, with a certificate that we do not trust.
    let mut created = theirs.created.clone();
    let mut both = std::fs::read_to_string(&created.peer_ca).unwrap();
    both.push_str(&std::fs::read_to_string(&ours.created.peer_ca).unwrap());
    let bundle = created.peer_ca.with_file_name("both.pem");
    std::fs::write(&bundle, both).unwrap();
    created.peer_ca = bundle;
    let files = peer_files(&created, &created.nodes[0], MINE);
    let client = PeerClient::new(Tls::load(None, Some(&files)).unwrap().peers, Patience::default());
    let refusal = refused(&client, &address).await;
    assert!(refusal.starts_with("cannot reach peer") && refusal.contains("alert"), "{refusal}");
    assert!(refusal.contains("an authority that the peer's peer_tls_ca lacks"), "{refusal}");
    assert_eq!(echo.started.load(SeqCst), 0);
}

/// Client certificates come from another authority.
#[tokio::test]
async fn client_certificate_does_not_open_the_peer_port() {
    let nodes = Nodes::new(&[MINE]);
    let echo = Echo::new(100);
    let (address, _stop) = nodes.member(&echo).await;
    let read = |path: &std::path::Path| std::fs::read(path).unwrap();
    let client_files = &nodes.created.clients[0];
    let http = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only(reqwest::Certificate::from_pem_bundle(&read(&nodes.created.peer_ca)).unwrap())
        .identity(reqwest::Identity::from_pem(&[read(&client_files.cert), read(&client_files.key)].concat()).unwrap())
        .build()
        .unwrap();
    let error = http.get(format!("https://{address}/")).send().await.expect_err("no answer");
    assert!(format!("{error:?}").contains("Alert"), "{error:?}");
}

#[tokio::test]
async fn node_refuses_a_peer_whose_certificate_is_for_another_host() {
    // The member's certificate is for 10.9.9.9, but the caller dials 127.0.0.1.
    let nodes = Nodes::new(&["10.9.9.9", "127.0.0.1"]);
    let service = PeerService::default();
    let (address, _stop, _) = serve_with(nodes.tls(0, "10.9.9.9").peer_acceptor(), service).await;
    let refusal = refused(&nodes.client(1, MINE), &address).await;
    assert!(refusal.contains("not valid for name"), "{refusal}");
}

#[tokio::test]
async fn request_that_names_another_node_as_sender_is_refused() {
    let nodes = Nodes::new(&["127.0.0.1", "n2", "n3"]);
    let echo = Echo::new(100);
    let (address, _stop) = nodes.member(&echo).await;
    let asks = async |node: usize, host: &str, sender: &str| {
        let client = nodes.client(node, host);
        let body = Bytes::from(format!("to you from {sender}"));
        client.call(&address, PeerRoute::Info, body, PATIENCE, &SentFlag::default()).await
    };
    asks(1, "n2", "n2:7901").await.expect("itself");
    asks(1, "n2", "").await.expect("a sender that the member does not know");
    for (node, host, sender) in [(1, "n2", "n3:7901"), (2, "n3", "n2:7901"), (1, "n2", "127.0.0.1:7901")] {
        let refusal = asks(node, host, sender).await.expect_err("the request names another sender");
        let TransportError::Refused { reason, .. } = &refusal else { panic!("{refusal:?}") };
        assert!(reason.contains("not that of the node at"), "{reason}");
    }
    assert_eq!(echo.started.load(SeqCst), 2);
}

/// A node that has moved sends requests under its old address, which are refused until the membership has the new
/// one.
#[tokio::test]
async fn refused_request_leaves_others_on_its_connection_alone() {
    let nodes = Nodes::new(&["127.0.0.1", "n2"]);
    let echo = Echo::new(0);
    let (address, _stop) = nodes.member(&echo).await;
    let client = nodes.client(1, "n2");
    let sent = SentFlag::default();
    let asks = |sender: &str| {
        let body = Bytes::from(format!("to you from {sender}"));
        client.call(&address, PeerRoute::Info, body, PATIENCE, &sent)
    };
    let believed = async {
        let answer = asks("n2:7901").await;
        answer.expect("the accepted request gets its answer")
    };
    let refused = async {
        echo.has_begun(1).await;
        for _ in 0..3 {
            let refusal = asks("n1:7901").await.expect_err("the request names another sender");
            assert!(matches!(refusal, TransportError::Refused { .. }), "{refusal:?}");
        }
        echo.permits.add_permits(1);
    };
    let (answer, ()) = tokio::join!(believed, refused);
    assert_eq!((answer, echo.started.load(SeqCst)), (Bytes::from_static(b"19"), 1));
}

#[tokio::test]
async fn plain_and_tls_nodes_tell_each_other_what_to_change() {
    let nodes = Nodes::new(&[MINE]);
    let echo = Echo::new(100);
    let (secured, _stop) = nodes.member(&echo).await;
    let refusal = refused(&PeerClient::default(), &secured).await;
    assert!(refusal.contains("refused: this peer port speaks TLS: give all nodes peer_tls_cert"), "{refusal}");
    let (plain, _edge, _stop, _server) = member(&echo, 64).await;
    let refusal = refused(&nodes.client(0, MINE), &plain).await;
    assert!(refusal.contains("it speaks no TLS: give all nodes peer_tls_cert"), "{refusal}");
    assert_eq!(echo.started.load(SeqCst), 0);
}

#[tokio::test]
async fn http_client_on_the_tls_peer_port_is_told_so() {
    let nodes = Nodes::new(&[MINE]);
    let (address, _stop) = nodes.member(&Echo::new(1)).await;
    let mut stream = TcpStream::connect(&address).await.unwrap();
    stream.write_all(b"GET /api/services HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains("peer port"), "{answer}");
}
