//! An issuer of JSON Web Tokens that can be down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::backend::serve;
use crate::faults::Namespace;

/// Nodes fetch keys without TLS only on loopback, so the issuer listens on the machine of each node.
pub(super) const URL: &str = "http://127.0.0.1:9400";
pub(super) const AUDIENCE: &str = "rollcall";

/// Longer than any jump of a node's wall clock.
const LIFETIME_S: i64 = 7 * 86_400;

pub(super) struct Issuer {
    pub(super) token: String,
    is_down: Arc<AtomicBool>,
    _servers: JoinSet<()>,
}

impl Issuer {
    pub(super) fn start(nodes: &[Namespace]) -> Self {
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a new key");
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);
        let public = json!({"kty": "EC", "crv": "P-256", "kid": "1", "x": BASE64.encode(x), "y": BASE64.encode(y)});
        let (is_down, mut servers) = (Arc::<AtomicBool>::default(), JoinSet::new());
        for node in nodes {
            let (listener, is_down, public) = (listen(node.clone()), is_down.clone(), public.clone());
            servers.spawn(async move {
                serve(&listener, move |_, path, _| match path {
                    _ if is_down.load(Ordering::Relaxed) => (503, Value::Null),
                    "/keys" => (200, json!({"keys": [public]})),
                    _ => (200, json!({"issuer": URL, "jwks_uri": format!("{URL}/keys")})),
                })
                .await;
            });
        }
        let expiry = jiff::Timestamp::now().as_second() + LIFETIME_S;
        let claims = json!({"iss": URL, "aud": AUDIENCE, "sub": "workload", "exp": expiry});
        let signed =
            [json!({"alg": "ES256", "kid": "1"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).expect("a signature");
        Self { token: format!("{signed}.{}", BASE64.encode(signature)), is_down, _servers: servers }
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }
}

fn listen(machine: Namespace) -> tokio::net::TcpListener {
    let bind = std::thread::spawn(move || {
        machine.join();
        std::net::TcpListener::bind(URL.trim_start_matches("http://"))
    });
    let listener = bind.join().expect("no panic").expect("a free port");
    listener.set_nonblocking(true).expect("a listener need not block");
    listener.try_into().expect("a runtime")
}
