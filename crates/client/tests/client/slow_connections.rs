//! A slow connection gets the time that is left, and a machine that is gone does not.

use std::sync::Arc;
use std::time::Duration;

use rollcall_client::{Client, Directory, Error, Filters, HeartbeatRequest};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::directory::until;
use crate::stub::{Reaction, Stub, problem, reached};
use crate::watch::{events, node};

const SLOW: Duration = Duration::from_millis(2_500);
const NEVER: Duration = Duration::from_secs(86_400);

async fn wait_for(delay: Duration) {
    tokio::time::sleep(delay).await;
}

/// A client with one endpoint for each delay of the TLS handshake. All lead to the stub.
async fn client(stub: &Stub, delays: &[Duration]) -> Client {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![made.cert.der().clone()], key).expect("its own key"));
    let mut builder = Client::builder().fixed_endpoints(true).ca(made.cert.pem()).timeout(Duration::from_secs(60));
    for &delay in delays {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        builder = builder.endpoint(listener.local_addr().expect("an address").to_string());
        let (acceptor, target) = (TlsAcceptor::from(config.clone()), stub.endpoint.replace("http://", ""));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, target) = (acceptor.clone(), target.clone());
                tokio::spawn(async move {
                    wait_for(delay).await;
                    let mut stream = acceptor.accept(stream).await?;
                    tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(target).await?).await
                });
            }
        });
    }
    builder.build().expect("a client")
}

#[tokio::test]
async fn slow_handshake_may_take_more_than_its_share_of_the_timeout() {
    let stub = Stub::answering(404, problem(404, "lease_not_found", None)).await;
    let client = client(&stub, &[SLOW; 9]).await.with_timeout(SLOW * 8);
    let error = client.heartbeat("a", &HeartbeatRequest::default()).await.expect_err("the node's answer");
    assert_eq!(error.code(), Some("lease_not_found"), "{error:?}");
}

#[tokio::test]
async fn directory_connects_over_a_slow_handshake() {
    let stub = node([events(&[reached("synced", "0-7")])]).await;
    let directory = Directory::start(&client(&stub, &[NEVER, SLOW]).await, Filters::default());
    until("it has an outcome", || directory.is_ready() || directory.error().is_some()).await;
    assert!(directory.is_ready(), "{:?}", directory.error());
}

#[tokio::test]
async fn write_is_sent_once_although_several_endpoints_connect() {
    let stub = Stub::start(|_, _| Reaction::Hang).await;
    let client = client(&stub, &[SLOW; 3]).await.with_timeout(SLOW * 3);
    assert!(client.deregister("a", None).await.expect_err("no answer").may_have_been_applied());
    assert_eq!(stub.seen().len(), 1);
}

#[tokio::test]
async fn endpoint_that_never_connects_does_not_hold_back_retries_at_others() {
    let busy = Reaction::Answer(503, problem(503, "no_leader", Some("not_applied")));
    let done = Reaction::Answer(200, json!({"service_id": "a", "deregistered": true, "revision": 8}));
    let stub = node([busy, done]).await;
    client(&stub, &[NEVER, Duration::ZERO]).await.deregister("a", None).await.expect("the second attempt");
}

#[tokio::test]
async fn write_without_a_connection_was_not_applied() {
    let stub = node([]).await;
    let client = client(&stub, &[NEVER; 2]).await.with_timeout(Duration::from_secs(1));
    let error = client.deregister("a", None).await.expect_err("no connection");
    assert!(matches!(error, Error::Unreachable { may_have_been_applied: false, .. }), "{error:?}");
}
