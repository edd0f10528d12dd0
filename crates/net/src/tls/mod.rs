//! TLS on a node's two ports.
//!
//! Client port and peer port have separate certificates and separate authorities, so a client's certificate never
//! admits it as a node.
//!
//! On the peer port both sides show a certificate:
//!
//! - The dialling node checks that the other certificate is valid for the host that it dials.
//! - The accepting node checks that the caller's certificate comes from the peers' authority. Each request names its
//!   sender, and the certificate must be valid for the host at which the membership knows that node (`peer::caller`).
//!
//! So the membership binds a node id to a peer address, and the certificate binds the host of that address to a key.
//!
//! A node reads its certificates again when their files change ([`Tls::reload_on_change`]). If the new files do not fit
//! together, it keeps the old certificates and warns.
//!
//! Read in this order: `files`, `acceptor`, `stream`. [`init`] creates and renews certificates.

mod acceptor;
mod client_certificate;
mod files;
mod handshakes;
pub mod init;
mod stream;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_rustls::{TlsConnector, TlsStream};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use crate::Warning;
use handshakes::Handshakes;

pub use acceptor::Acceptor;
pub(crate) use acceptor::{AcceptError, close_gracefully, reject};
pub use client_certificate::ClientCertificate;
pub(crate) use files::TlsConfigs;
pub use files::{FileFault, FileKind, Files, TlsPort, Validity, authorities, machine_authorities};
pub(crate) use stream::{Reader, Stream, Writer, split};

/// How often the node checks whether the files have changed. SIGHUP makes it read them at once.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long before expiry the node warns: long enough to renew a certificate by hand.
const EXPIRES_SOON_S: i64 = 14 * 86_400;

/// The TLS settings of a node. Cheap to clone; clones share their state.
#[derive(Clone, Default)]
pub struct Tls {
    pub clients: Option<Arc<PortTls>>,
    pub peers: Option<Arc<PortTls>>,
    reload_requested: Arc<Notify>,
}

/// Makes a node read its certificates again. Cheap to clone.
#[derive(Clone)]
pub struct Reload(Arc<Notify>);

impl Reload {
    /// Reads them at once, whether or not the files have changed.
    pub fn now(&self) {
        self.0.notify_one();
    }
}

/// The certificates that one port currently uses.
pub struct PortTls {
    files: Files,
    current: RwLock<Arc<TlsConfigs>>,
    last_check: Mutex<LastCheck>,
    handshakes: Arc<Handshakes>,
    /// Connections whose handshake failed.
    pub refused: Counter,
    /// How often changed files were read and put to use.
    pub reloads: Counter,
}

/// The result of the last check of the files.
struct LastCheck {
    stamps: Vec<Option<Stamp>>,
    /// Why the changed files are not in use.
    fault: Option<String>,
}

/// Changes whenever the file is written or replaced: modification time, length and inode.
type Stamp = (SystemTime, u64, u64);

/// The certificates of a port cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("use the certificates of the {} port: {}", port.name(), faults.join("; "))]
pub struct TlsError {
    port: TlsPort,
    faults: Vec<String>,
}

impl TlsError {
    fn new(port: TlsPort, faults: &[FileFault]) -> Self {
        let faults = faults.iter().map(|fault| fault.describe(port)).map(|(key, text)| format!("{key}: {text}"));
        Self { port, faults: faults.collect() }
    }
}

impl Tls {
    /// Reads the certificates of both ports. A port without files is plain.
    pub fn load(clients: Option<&Files>, peers: Option<&Files>) -> Result<Self, TlsError> {
        let load = |files: Option<&Files>| files.map(|files| PortTls::load(files).map(Arc::new)).transpose();
        Ok(Self { clients: load(clients)?, peers: load(peers)?, reload_requested: Arc::default() })
    }

    /// Returns a handle that makes the node read its certificates again.
    pub fn reload(&self) -> Reload {
        Reload(self.reload_requested.clone())
    }

    /// The ports that use TLS.
    pub fn ports(&self) -> impl Iterator<Item = &Arc<PortTls>> {
        [&self.clients, &self.peers].into_iter().flatten()
    }

    /// Accepts the connections of clients.
    pub fn client_acceptor(&self) -> Acceptor {
        Acceptor(self.clients.clone())
    }

    /// Accepts the connections of other nodes.
    pub fn peer_acceptor(&self) -> Acceptor {
        Acceptor(self.peers.clone())
    }

    /// Reads the certificates again when their files change or a [`Reload`] asks for it, until `stop` is cancelled.
    pub async fn reload_on_change(&self, stop: CancellationToken) {
        if self.ports().next().is_none() {
            return;
        }
        loop {
            let asked = tokio::select! {
                () = stop.cancelled() => return,
                () = self.reload_requested.notified() => true,
                () = tokio::time::sleep(CHECK_INTERVAL) => false,
            };
            let ports: Vec<_> = self.ports().cloned().collect();
            let checked = tokio::task::spawn_blocking(move || ports.iter().for_each(|port| port.refresh(asked)));
            checked.await.expect("reading certificates does not panic");
        }
    }

    /// Warnings about the certificates.
    pub fn warnings(&self) -> Vec<Warning> {
        self.ports().flat_map(|port| port.warnings(now_s())).collect()
    }
}

impl PortTls {
    fn load(files: &Files) -> Result<Self, TlsError> {
        let stamps = stamps(files);
        let configs = files.load().map_err(|faults| TlsError::new(files.port, &faults))?;
        Ok(Self {
            files: files.clone(),
            current: RwLock::new(Arc::new(configs)),
            last_check: Mutex::new(LastCheck { stamps, fault: None }),
            handshakes: Handshakes::new(),
            refused: Counter::default(),
            reloads: Counter::default(),
        })
    }

    pub fn port(&self) -> TlsPort {
        self.files.port
    }

    /// The validity of the certificate chain in use.
    pub fn validity(&self) -> Validity {
        self.current().validity
    }

    /// Whether the certificate in use has this host name, which is in lower case. A wildcard stands for one label.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        let fits = |name: &String| name.strip_prefix("*.").map_or(name == host, |domain| Some(domain) == parent);
        self.current.read().names.iter().any(fits)
    }

    fn current(&self) -> Arc<TlsConfigs> {
        self.current.read().clone()
    }

    /// Reads the files again if they have changed or `asked` is set. Blocks on file I/O.
    pub(crate) fn refresh(&self, asked: bool) {
        let mut last_check = self.last_check.lock();
        // Taken before the files are read, so that the next check sees later changes.
        let stamps = stamps(&self.files);
        if !asked && stamps == last_check.stamps {
            return;
        }
        last_check.stamps = stamps;
        let port = self.port().name();
        match self.files.load() {
            Ok(configs) => {
                let expires = format_time(configs.validity.not_after_s);
                *self.current.write() = Arc::new(configs);
                last_check.fault = None;
                self.reloads.inc();
                tracing::info!(port, expires, "the certificates were read again; new connections use them");
            }
            Err(faults) => {
                let fault = TlsError::new(self.port(), &faults).faults.join("; ");
                tracing::warn!(port, fault, "cannot use the changed certificates; the old ones stay in use");
                last_check.fault = Some(fault);
            }
        }
    }

    /// Whether the files changed and cannot be used.
    pub fn is_stale(&self) -> bool {
        self.last_check.lock().fault.is_some()
    }

    fn warnings(&self, now_s: i64) -> Vec<Warning> {
        let (stale, expiring) = match self.port() {
            TlsPort::Client => ("tls_files", "tls_expiry"),
            TlsPort::Peer => ("peer_tls_files", "peer_tls_expiry"),
        };
        let fault = self.last_check.lock().fault.clone();
        let fault = fault.map(|fault| {
            let detail =
                format!("its files changed and cannot be used, so the old certificates stay in use: {fault}");
            Warning { name: stale, detail }
        });
        let expiry = self.validity().fault(now_s, EXPIRES_SOON_S);
        let expiry = expiry.map(|what| {
            let detail = format!("the certificate of the {} port {what}", self.port().name());
            Warning { name: expiring, detail }
        });
        [fault, expiry].into_iter().flatten().collect()
    }

    /// Performs a handshake with the peer at this host, and shows it this node's certificate.
    pub(crate) async fn dial(&self, host: &str, stream: TcpStream) -> std::io::Result<Stream> {
        let fault = |reason: String| std::io::Error::new(std::io::ErrorKind::InvalidInput, reason);
        let name = ServerName::try_from(host.to_owned());
        let name =
            name.map_err(|error| fault(format!("`{host}` is not a host name that a certificate can hold: {error}")))?;
        let dial = self.current().dial.clone().expect("peers are dialled with the certificates of the peer port");
        let stream = TlsConnector::from(dial).connect(name, stream).await?;
        Ok(Either::Right(Box::new(TlsStream::Client(stream))))
    }
}

impl Validity {
    /// What is wrong with the certificate now, or will be within `soon_s`. None if all is well.
    pub(crate) fn fault(self, now_s: i64, soon_s: i64) -> Option<String> {
        let Self { not_before_s, not_after_s } = self;
        if now_s < not_before_s {
            Some(format!("is not valid before {}", format_time(not_before_s)))
        } else if not_after_s < now_s {
            Some(format!("expired at {}: renew it", format_time(not_after_s)))
        } else if not_after_s < now_s.saturating_add(soon_s) {
            Some(format!("expires at {}: renew it", format_time(not_after_s)))
        } else {
            None
        }
    }
}

fn stamps(files: &Files) -> Vec<Option<Stamp>> {
    files.paths().map(stamp).collect()
}

/// Follows links: secrets are often mounted behind a link that is moved to the new version.
fn stamp(path: &Path) -> Option<Stamp> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len(), std::os::unix::fs::MetadataExt::ino(&metadata)))
}

pub(crate) fn now_s() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

fn format_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).map_or_else(|_| "an unknown time".to_owned(), |time| time.to_string())
}

#[cfg(test)]
pub(crate) mod tests;
