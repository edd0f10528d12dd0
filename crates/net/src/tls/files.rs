//! The certificate files of one port: checks them, and builds the TLS configuration.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use x509_parser::extensions::GeneralName;

use rollcall_text_file as text_file;

/// The application protocols of the client port.
const CLIENT_ALPN: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The application protocol between nodes. Browsers and agents do not offer it, so their handshake fails here.
const PEER_ALPN: &[u8] = b"rollcall-peer/1";

/// One of a node's two ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsPort {
    Client,
    Peer,
}

impl TlsPort {
    /// The port's name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }

    /// The setting that names this file.
    pub(crate) fn key(self, kind: FileKind) -> &'static str {
        match (self, kind) {
            (Self::Client, FileKind::Cert) => "tls_cert",
            (Self::Client, FileKind::Key) => "tls_key",
            (Self::Client, FileKind::Ca) => "tls_client_ca",
            (Self::Peer, FileKind::Cert) => "peer_tls_cert",
            (Self::Peer, FileKind::Key) => "peer_tls_key",
            (Self::Peer, FileKind::Ca) => "peer_tls_ca",
        }
    }
}

/// One of a port's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Cert,
    Key,
    Ca,
}

/// The certificate files of a port. [`Files::from_settings`] checks that the set is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    pub(crate) port: TlsPort,
    /// This node's certificate, followed by the intermediate certificates up to the authority.
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
    /// The authorities whose certificates callers must show. Always set for the peer port. On the client port, none
    /// means that clients need no certificate, and probes never need one.
    pub(crate) ca: Option<PathBuf>,
    /// The host in this node's peer address.
    pub(crate) host: Option<String>,
}

/// A fault in a port's certificate files.
#[derive(Debug, thiserror::Error)]
pub enum FileFault {
    #[error("read {path}")]
    Read {
        kind: FileKind,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} holds no PEM {what}")]
    Missing { kind: FileKind, path: PathBuf, what: &'static str },
    #[error("{path} holds a PEM {what} that cannot be read: {reason}")]
    Malformed { kind: FileKind, path: PathBuf, what: &'static str, reason: String },
    #[error("{key} is not the key of the certificate in {cert}")]
    KeyMismatch { cert: PathBuf, key: PathBuf },
    #[error("{cert} is not signed by the authority in {ca}, so other nodes will refuse it")]
    WrongAuthority { cert: PathBuf, ca: PathBuf },
    #[error("{cert} is not valid for {host}, the host of this node's peer address: {reason}")]
    WrongName { cert: PathBuf, host: String, reason: String },
    #[error("{cert} cannot be used: {reason}")]
    Unusable { cert: PathBuf, reason: String },
}

impl FileFault {
    /// Returns the setting at fault, and the error with its source in one line.
    pub(crate) fn describe(&self, port: TlsPort) -> (&'static str, String) {
        let mut text = self.to_string();
        if let Some(source) = std::error::Error::source(self) {
            text = format!("{text}: {source}");
        }
        (port.key(self.kind()), text)
    }

    fn kind(&self) -> FileKind {
        match self {
            Self::Read { kind, .. } | Self::Missing { kind, .. } | Self::Malformed { kind, .. } => *kind,
            Self::KeyMismatch { .. } => FileKind::Key,
            Self::WrongAuthority { .. } | Self::WrongName { .. } | Self::Unusable { .. } => FileKind::Cert,
        }
    }
}

/// The TLS configuration of a port.
pub(crate) struct TlsConfigs {
    pub(crate) accept: Arc<ServerConfig>,
    /// For calls to peers. Only on the peer port.
    pub(crate) dial: Option<Arc<ClientConfig>>,
    pub(crate) validity: Validity,
    /// The DNS names of the node's certificate, in lower case.
    pub(crate) names: Vec<String>,
}

/// The time in which all certificates of a chain are valid, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub(crate) not_before_s: i64,
    pub not_after_s: i64,
}

impl Files {
    /// Builds the set from the settings. None if TLS is off. Reports missing files to `fault`.
    pub fn from_settings(
        port: TlsPort,
        [cert, key, ca]: [Option<PathBuf>; 3],
        host: Option<&str>,
        fault: &mut impl FnMut(&str, &str),
    ) -> Option<Self> {
        let given = [(FileKind::Cert, &cert), (FileKind::Key, &key), (FileKind::Ca, &ca)];
        if given.iter().all(|(_, path)| path.is_none()) {
            return None;
        }
        let needed = |kind| port == TlsPort::Peer || kind != FileKind::Ca;
        for (kind, _) in given.iter().filter(|(kind, path)| needed(*kind) && path.is_none()) {
            let others = given.iter().filter(|(_, path)| path.is_some()).map(|(kind, _)| port.key(*kind));
            let others = others.collect::<Vec<_>>().join(" and ");
            fault(port.key(*kind), &format!("must be given together with {others}"));
        }
        if port == TlsPort::Peer && ca.is_none() {
            return None;
        }
        Some(Self { port, cert: cert?, key: key?, ca, host: host.map(str::to_owned) })
    }

    /// Whether clients must show a certificate. Probes need none.
    pub fn requires_certificates(&self) -> bool {
        self.ca.is_some()
    }

    /// Reports every fault in the files, with the setting that it belongs to.
    pub fn check(&self, fault: &mut impl FnMut(&str, &str)) {
        for found in self.load().err().into_iter().flatten() {
            let (key, text) = found.describe(self.port);
            fault(key, &text);
        }
    }

    /// All files, to check whether they changed.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        [Some(&self.cert), Some(&self.key), self.ca.as_ref()].into_iter().flatten().map(PathBuf::as_path)
    }

    /// Reads the files and checks that they fit together. Reports every fault.
    ///
    /// An expired certificate is no fault. If it kept nodes from starting, a cluster might never regain its quorum.
    /// The node warns about it instead.
    pub(crate) fn load(&self) -> Result<TlsConfigs, Vec<FileFault>> {
        let mut faults = Vec::new();
        let chain = collect_fault(certificates(FileKind::Cert, &self.cert), &mut faults);
        let key = collect_fault(private_key(&self.key), &mut faults);
        let roots = self.ca.as_ref().map(|ca| collect_fault(authorities(ca), &mut faults));
        let (Some(chain), Some(key), None | Some(Some(_))) = (chain, key, &roots) else { return Err(faults) };
        self.assemble(chain, key, roots.flatten().map(Arc::new)).map_err(|fault| vec![fault])
    }

    fn assemble(
        &self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        roots: Option<Arc<RootCertStore>>,
    ) -> Result<TlsConfigs, FileFault> {
        let validity = self.validity(&chain)?;
        let names = chain.first().and_then(dns_names).unwrap_or_default();
        let provider = Arc::new(aws_lc_rs::default_provider());
        if let Some((roots, host)) = roots.as_ref().zip(self.host.as_ref()) {
            self.check_for_peers(&chain, roots, host, &provider)?;
        }
        let key = CertifiedKey::from_der(chain, key, &provider).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                FileFault::KeyMismatch { cert: self.cert.clone(), key: self.key.clone() }
            }
            error => self.unusable(error),
        })?;
        let key = Arc::new(SingleCertAndKey::from(key));
        let versions = match self.port {
            TlsPort::Client => &[&TLS13, &TLS12][..],
            TlsPort::Peer => &[&TLS13],
        };
        let accept = ServerConfig::builder_with_provider(provider.clone());
        let accept = accept.with_protocol_versions(versions).map_err(|error| self.unusable(error))?;
        let accept = match &roots {
            None => accept.with_no_client_auth(),
            Some(roots) => {
                let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
                let verifier = match self.port {
                    // Probes of orchestrators have no certificate. `Acceptor::lacks_certificate` finds clients without
                    // one, and the server refuses their other requests.
                    TlsPort::Client => verifier.allow_unauthenticated(),
                    TlsPort::Peer => verifier,
                };
                accept.with_client_cert_verifier(verifier.build().map_err(|error| self.unusable(error))?)
            }
        };
        let mut accept = accept.with_cert_resolver(key.clone());
        match self.port {
            TlsPort::Client => {
                accept.alpn_protocols = CLIENT_ALPN.map(<[u8]>::to_vec).to_vec();
                // When a node dies, thousands of agents reconnect at once, and tickets make that cheap. The tickets
                // are only valid as long as these files: a client whose authority was removed cannot come back with
                // one.
                accept.ticketer = aws_lc_rs::Ticketer::new().map_err(|error| self.unusable(error))?;
            }
            TlsPort::Peer => {
                accept.alpn_protocols = vec![PEER_ALPN.to_vec()];
                // Nodes keep a handful of connections open, and check the certificate on each.
                accept.session_storage = Arc::new(NoServerSessionStorage {});
                accept.send_tls13_tickets = 0;
            }
        }
        let dial = match (self.port, roots) {
            (TlsPort::Client, _) | (_, None) => None,
            (TlsPort::Peer, Some(roots)) => {
                let dial = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions);
                let dial = dial.map_err(|error| self.unusable(error))?;
                let mut dial = dial.with_root_certificates(roots).with_client_cert_resolver(key);
                dial.alpn_protocols = vec![PEER_ALPN.to_vec()];
                dial.resumption = Resumption::disabled();
                Some(Arc::new(dial))
            }
        };
        Ok(TlsConfigs { accept: Arc::new(accept), dial, validity, names })
    }

    fn unusable(&self, error: impl std::fmt::Display) -> FileFault {
        FileFault::Unusable { cert: self.cert.clone(), reason: error.to_string() }
    }

    /// Checks this node's certificate as its peers will: as a server's and as a client's.
    fn check_for_peers(
        &self,
        chain: &[CertificateDer<'static>],
        roots: &Arc<RootCertStore>,
        host: &str,
        provider: &Arc<CryptoProvider>,
    ) -> Result<(), FileFault> {
        let wrong_name =
            |reason: String| FileFault::WrongName { cert: self.cert.clone(), host: host.to_owned(), reason };
        let name = ServerName::try_from(host).map_err(|error| wrong_name(error.to_string()))?;
        let [first, rest @ ..] = chain else { return Ok(()) };
        let now = UnixTime::now();
        let as_server = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|error| self.unusable(error))?
            .verify_server_cert(first, rest, &name, &[], now)
            .map(drop);
        let as_client = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|error| self.unusable(error))?
            .verify_client_cert(first, rest, now)
            .map(drop);
        for result in [as_server, as_client] {
            let Err(error) = result else { continue };
            let rustls::Error::InvalidCertificate(reason) = error else { return Err(self.unusable(error)) };
            let ca = self.ca.clone().unwrap_or_default();
            return Err(match reason {
                // The node warns about expired certificates elsewhere. The other errors differ in what the operator
                // must do.
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => continue,
                CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                    FileFault::WrongAuthority { cert: self.cert.clone(), ca }
                }
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                    wrong_name(reason.to_string())
                }
                reason => self.unusable(reason),
            });
        }
        Ok(())
    }

    fn validity(&self, chain: &[CertificateDer<'_>]) -> Result<Validity, FileFault> {
        let mut whole = Validity { not_before_s: i64::MIN, not_after_s: i64::MAX };
        for certificate in chain {
            let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|error| {
                let (path, reason) = (self.cert.clone(), error.to_string());
                FileFault::Malformed { kind: FileKind::Cert, path, what: "certificate", reason }
            })?;
            let validity = parsed.validity();
            whole.not_before_s = whole.not_before_s.max(validity.not_before.timestamp());
            whole.not_after_s = whole.not_after_s.min(validity.not_after.timestamp());
        }
        Ok(whole)
    }
}

fn dns_names(certificate: &CertificateDer<'_>) -> Option<Vec<String>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let alternatives = parsed.subject_alternative_name().ok()??;
    let names = alternatives.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        _ => None,
    });
    Some(names.collect())
}

fn collect_fault<T>(read: Result<T, FileFault>, faults: &mut Vec<FileFault>) -> Option<T> {
    read.map_err(|fault| faults.push(fault)).ok()
}

fn read(kind: FileKind, path: &Path) -> Result<Vec<u8>, FileFault> {
    text_file::read_pem(path).map_err(|source| FileFault::Read { kind, path: path.to_owned(), source })
}

fn certificates(kind: FileKind, path: &Path) -> Result<Vec<CertificateDer<'static>>, FileFault> {
    let text = read(kind, path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let all = all.map_err(|error| {
        let reason = error.to_string();
        FileFault::Malformed { kind, path: path.to_owned(), what: "certificate", reason }
    })?;
    if all.is_empty() {
        return Err(FileFault::Missing { kind, path: path.to_owned(), what: "certificate" });
    }
    Ok(all)
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileFault> {
    use rustls::pki_types::pem::Error;
    let text = zeroize::Zeroizing::new(read(FileKind::Key, path)?);
    PrivateKeyDer::from_pem_slice(&text).map_err(|error| match error {
        Error::NoItemsFound => FileFault::Missing { kind: FileKind::Key, path: path.to_owned(), what: "private key" },
        error => {
            let reason = error.to_string();
            FileFault::Malformed { kind: FileKind::Key, path: path.to_owned(), what: "private key", reason }
        }
    })
}

/// The authorities that this machine trusts. Empty in a small container without any: a `reqwest` client that looks
/// for them itself cannot be built there.
pub fn machine_authorities() -> impl Iterator<Item = reqwest::Certificate> {
    let found = rustls_native_certs::load_native_certs().certs.into_iter();
    let usable = found.filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    usable.filter_map(|certificate| reqwest::Certificate::from_der(&certificate).ok())
}

/// Reads a file of trusted authorities.
pub fn authorities(path: &Path) -> Result<RootCertStore, FileFault> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(FileKind::Ca, path)? {
        roots.add(certificate).map_err(|error| {
            let reason = error.to_string();
            FileFault::Malformed { kind: FileKind::Ca, path: path.to_owned(), what: "certificate", reason }
        })?;
    }
    Ok(roots)
}
