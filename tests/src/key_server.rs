//! An issuer of JSON Web Tokens whose key set a test can change, withhold or delay.

use std::sync::{Arc, Mutex};

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

/// A new key with a name.
#[derive(Debug)]
pub struct SigningKey(String, EncodingKey);

impl SigningKey {
    pub fn new(name: &str) -> Self {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        Self(name.to_owned(), EncodingKey::from_ec_der(&pair.serialize_der()))
    }

    /// A token that is valid for a year, and so through any jump of a node's clock.
    pub fn sign(&self, mut claims: Value) -> String {
        claims["exp"] = (jsonwebtoken::get_current_timestamp() + 365 * 86_400).into();
        let header = Header { kid: Some(self.0.clone()), ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, &claims, &self.1).expect("a token")
    }

    pub(crate) fn public(&self) -> Jwk {
        let mut key = Jwk::from_encoding_key(&self.1, Algorithm::ES256).expect("a public key");
        key.common.key_id = Some(self.0.clone());
        key
    }
}

/// Answers every path with its key set.
#[derive(Debug)]
pub struct KeyServer {
    pub url: String,
    shared: Arc<Mutex<Shared>>,
    _task: AbortOnDropHandle<()>,
}

/// The server sends an answer that it has made when this is dropped.
pub type HeldAnswer = oneshot::Sender<()>;

#[derive(Debug, Default)]
struct Shared {
    set: Option<String>,
    holder: Option<oneshot::Sender<HeldAnswer>>,
}

impl KeyServer {
    pub async fn start(keys: &[&SigningKey]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/keys", listener.local_addr().expect("an address"));
        let shared = Arc::<Mutex<Shared>>::default();
        let served = shared.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, served.clone()));
            }
        });
        let server = Self { url, shared, _task: AbortOnDropHandle::new(task) };
        server.publish(keys);
        server
    }

    pub fn publish(&self, keys: &[&SigningKey]) {
        let keys: Vec<_> = keys.iter().map(|key| key.public()).collect();
        self.shared.lock().expect("no panic").set = Some(json!({ "keys": keys }).to_string());
    }

    /// Answers 503 until the next [`Self::publish`].
    pub fn fail(&self) {
        self.shared.lock().expect("no panic").set = None;
    }

    /// Holds back the answer to the next request.
    pub fn hold_next(&self) -> oneshot::Receiver<HeldAnswer> {
        let (holder, held) = oneshot::channel();
        self.shared.lock().expect("no panic").holder = Some(holder);
        held
    }
}

async fn answer(stream: TcpStream, shared: Arc<Mutex<Shared>>) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 2) {}
    let (set, holder) = {
        let mut shared = shared.lock().expect("no panic");
        (shared.set.clone(), shared.holder.take())
    };
    if let Some(holder) = holder {
        let (held, released) = oneshot::channel();
        drop(holder.send(held));
        let _ = released.await;
    }
    let (status, body) = set.map_or((503, String::new()), |set| (200, set));
    // The node may have given up.
    drop(stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}").as_bytes()).await);
}
