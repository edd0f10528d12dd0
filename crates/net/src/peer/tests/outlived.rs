//! Connections that are still open, but no longer lead to the right peer.

use super::*;

#[tokio::test]
async fn vote_does_not_wait_on_a_dead_connection() {
    let address = stub(
        |connection, number, body| {
            if connection == 0 && body == "dead" { Vec::new() } else { vec![(number, body)] }
        },
    )
    .await;
    let (client, sent) = (PeerClient::default(), SentFlag::default());
    client.call(&address, PeerRoute::Append, "alive".into(), PATIENCE, &sent).await.unwrap();
    let voted = client.call(&address, PeerRoute::Vote, "dead".into(), PATIENCE, &sent).await;
    assert_eq!(voted.unwrap(), "dead");
}

#[tokio::test]
async fn caller_leaves_the_wrong_peer_when_the_name_leads_to_the_right_one() {
    // It answers, so it keeps the connection as that of a member. But it refuses what is not addressed to it.
    let (wrong, _service, stop, server) = member(&Echo::new(1), 64).await;
    let right = TcpListener::bind(wrong.replace("127.0.0.1", "127.0.0.2")).await.expect("a free port");
    let (mut client, last_byte) = (PeerClient::default(), Arc::new(AtomicUsize::new(1)));
    let named = last_byte.clone();
    client.dialer.resolver = Resolver::with_lookup(move |_| {
        std::future::ready(Ok(vec![([127, 0, 0, named.load(SeqCst) as u8], 0).into()]))
    });
    let peer = wrong.replace("127.0.0.1", "peer.example");
    call(&client, &peer, "to you").await.unwrap();
    last_byte.store(2, SeqCst);
    let calls = async {
        let mut heartbeats = tokio::time::interval(Duration::from_millis(50));
        loop {
            heartbeats.tick().await;
            assert!(call(&client, &peer, "to another").await.is_err());
        }
    };
    tokio::select! {
        accepted = tokio::time::timeout(PATIENCE, right.accept()) => drop(accepted.expect("it connects").unwrap()),
        () = calls => {}
    }
    stop.cancel();
    server.await.unwrap();
}
