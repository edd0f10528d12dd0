//! An issuer of JSON Web Tokens that can be down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::backend::serve;
use crate::SigningKey;
use crate::faults::Namespace;

/// Nodes fetch keys without TLS only on loopback, so the issuer listens on the machine of each node.
pub(super) const URL: &str = "http://127.0.0.1:9400";
pub(super) const AUDIENCE: &str = "rollcall";

pub(super) struct Issuer {
    pub(super) token: String,
    is_down: Arc<AtomicBool>,
    _servers: JoinSet<()>,
}

impl Issuer {
    pub(super) fn start(nodes: &[Namespace]) -> Self {
        let key = SigningKey::new("1");
        let (is_down, mut servers) = (Arc::<AtomicBool>::default(), JoinSet::new());
        for node in nodes {
            let (listener, is_down, public) = (listen(node.clone()), is_down.clone(), key.public());
            servers.spawn(async move {
                serve(&listener, move |_, path, _| match path {
                    _ if is_down.load(Ordering::Relaxed) => (503, Value::Null),
                    "/keys" => (200, json!({"keys": [public]})),
                    _ => (200, json!({"issuer": URL, "jwks_uri": format!("{URL}/keys")})),
                })
                .await;
            });
        }
        Self { token: key.sign(json!({"iss": URL, "aud": AUDIENCE, "sub": "workload"})), is_down, _servers: servers }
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
