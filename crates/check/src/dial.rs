//! Connects to the servers that a node checks. A name is resolved once, and the node connects only to an allowed
//! address, also if it is a remembered one.

use std::borrow::Cow;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rollcall_limiter::{Limiter, Priority};
use rollcall_names::{ATTEMPT_DELAY, Resolution, Resolver, connect_any};
use rollcall_registry::TenantId;
use rustix::io::Errno;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use smallvec::SmallVec;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::addresses::{self, BlockedAddress, Network};
use crate::finding::{Failure, Fault, Obstacle};
use crate::headers::ProbeHeaders;
use crate::plan::{Options, Target};

/// How many addresses of a name to try.
const ADDRESSES_MAX: usize = 4;

/// As many as a node has checks in its share.
const HOSTS_MAX: usize = 100_000;

/// No check waits so long. The look-up keeps its place for a later one.
const TURN_WAIT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Allowed addresses.
type Addresses = SmallVec<SocketAddr, 1>;

pub type Connection = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Reads the authorities to trust in addition to those of this machine. It may block. None if it fails.
pub type Authorities = Arc<dyn Fn() -> Option<RootCertStore> + Send + Sync>;

/// How many files a dialer may open beside one connection for each check.
#[derive(Clone, Copy, Debug)]
pub struct DialLimits {
    pub lookups: usize,
    /// At further addresses of a name, while the first one is silent.
    pub further_attempts: usize,
}

impl Default for DialLimits {
    /// Fits the usual limit of 1,024 files.
    fn default() -> Self {
        Self { lookups: 128, further_attempts: 512 }
    }
}

/// The allowed addresses of a host.
pub struct Allowed {
    /// Never empty.
    pub addresses: Vec<IpAddr>,
    is_remembered: bool,
}

pub struct Dialer {
    allowed: Box<[Network]>,
    trust: Arc<Trust>,
    pub(crate) names: Resolver,
    lookups: Limiter<TenantId>,
    further_attempts: Limiter<TenantId>,
}

impl Dialer {
    pub fn new(allowed: &[Network], ca: Option<Authorities>, limits: DialLimits) -> Self {
        let (lookups, further_attempts) = (Limiter::new(limits.lookups), Limiter::new(limits.further_attempts));
        Self {
            allowed: allowed.into(),
            trust: Arc::new(Trust { ca, roots: OnceCell::new() }),
            names: Resolver::default().with_room_for(HOSTS_MAX),
            lookups,
            further_attempts,
        }
    }

    /// Does everything that a check needs before it can connect. `timeout_ms` limits the wait for name servers.
    pub(crate) async fn prepare<'p>(
        &self,
        tenant: &TenantId,
        priority: Priority,
        target: &'p Target,
        options: &'p Options,
        timeout_ms: u32,
    ) -> Result<ResolvedTarget<'p>, Obstacle> {
        let Allowed { addresses, is_remembered } = self.resolve(tenant, priority, &target.host, timeout_ms).await?;
        let allowed = addresses.into_iter().filter(|address| options.may_go_to(*address, &self.allowed));
        let addresses: Addresses =
            allowed.take(ADDRESSES_MAX).map(|address| SocketAddr::new(address, target.port)).collect();
        if addresses.is_empty() {
            return Err(Obstacle::NotNamed);
        }
        let (roots, trust) = (self.trust.roots_for(target, options).await?, self.trust.clone());
        let (target, options) = (Cow::Borrowed(target), Cow::Borrowed(options));
        let further_attempts = (self.further_attempts.clone(), tenant.clone());
        Ok(ResolvedTarget {
            target,
            options,
            addresses,
            is_remembered,
            roots,
            trust,
            client_auth: Arc::default(),
            further_attempts,
        })
    }

    /// If no name server answers within `timeout_ms`, their last answer counts.
    pub async fn resolve(
        &self,
        tenant: &TenantId,
        priority: Priority,
        host: &str,
        timeout_ms: u32,
    ) -> Result<Allowed, Obstacle> {
        let judge = |address: IpAddr| addresses::check_address(address, &self.allowed);
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(Allowed { addresses: vec![judge(address).map_err(Obstacle::Refused)?], is_remembered: false });
        }
        let timeout = Duration::from_millis(timeout_ms.into());
        let turn = |was_slow| {
            // Look-ups that will hang again leave room for those of new names.
            let priority = if was_slow { Priority::Lowest } else { priority };
            let (lookups, tenant) = (self.lookups.clone(), tenant.clone());
            async move { lookups.acquire_as(&tenant, priority, 1, Instant::now() + TURN_WAIT_MAX).await.ok() }
        };
        let (found, is_remembered) = match self.names.resolve_for(tenant.as_str(), host, timeout, turn).await {
            Resolution::Current(found) => (found, false),
            Resolution::Remembered(found) => (found, true),
            Resolution::NoSuchName => return Err(Obstacle::Unresolved),
            Resolution::Unknown(Some(error)) if is_exhausted(&error) => return Err(Obstacle::Exhausted),
            Resolution::Unknown(_) => return Err(Obstacle::NoNameServer),
        };
        let (mut addresses, mut refused) = (Vec::new(), None::<BlockedAddress>);
        for found in found.iter() {
            match judge(found.ip()) {
                Ok(address) => addresses.push(address),
                Err(reason) => refused = Some(reason),
            }
        }
        match refused {
            _ if !addresses.is_empty() => Ok(Allowed { addresses, is_remembered }),
            Some(reason) => Err(Obstacle::Refused(reason)),
            None => Err(Obstacle::Unresolved),
        }
    }
}

/// The trusted authorities. Read once, when a check first needs them.
struct Trust {
    ca: Option<Authorities>,
    roots: OnceCell<Arc<RootCertStore>>,
}

impl Trust {
    async fn roots_for(&self, target: &Target, options: &Options) -> Result<Option<Arc<RootCertStore>>, Obstacle> {
        if !target.tls || options.tls_skip_verify {
            return Ok(None);
        }
        let roots = self.roots.get_or_try_init(|| async {
            let ca = self.ca.clone();
            let reading = tokio::task::spawn_blocking(move || {
                let mut roots = ca.map_or(Some(RootCertStore::empty()), |read| read())?;
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                Some(Arc::new(roots))
            });
            reading.await.ok().flatten().ok_or(Obstacle::UnreadableCa)
        });
        roots.await.cloned().map(Some)
    }
}

/// Where to connect for a check, and whom to trust.
#[derive(Clone)]
pub struct ResolvedTarget<'p> {
    pub(crate) target: Cow<'p, Target>,
    pub(crate) options: Cow<'p, Options>,
    pub(crate) addresses: Addresses,
    /// No name server has confirmed the addresses, so the host may have moved.
    pub is_remembered: bool,
    /// None if no certificate must be verified.
    roots: Option<Arc<RootCertStore>>,
    trust: Arc<Trust>,
    client_auth: Arc<NoClientCertificate>,
    further_attempts: (Limiter<TenantId>, TenantId),
}

impl ResolvedTarget<'_> {
    pub(crate) fn into_owned(self) -> ResolvedTarget<'static> {
        let Self { target, options, addresses, is_remembered, roots, trust, client_auth, further_attempts } = self;
        let (target, options) = (Cow::Owned(target.into_owned()), Cow::Owned(options.into_owned()));
        ResolvedTarget { target, options, addresses, is_remembered, roots, trust, client_auth, further_attempts }
    }

    /// Another server at the addresses that were judged, which gets none of the client's headers. None if `target` is
    /// elsewhere. `has_same_host` says that both URLs spell the host alike.
    pub(crate) async fn neighbor(&self, target: Target, has_same_host: bool) -> Result<Option<Self>, Obstacle> {
        let (mut neighbor, ip) = (self.clone(), target.host.parse::<IpAddr>());
        neighbor.addresses.retain(|address| has_same_host || ip == Ok(address.ip()));
        if neighbor.addresses.is_empty() {
            return Ok(None);
        }
        neighbor.addresses.iter_mut().for_each(|address| address.set_port(target.port));
        neighbor.options.to_mut().headers = ProbeHeaders::default();
        neighbor.roots = self.trust.roots_for(&target, &self.options).await?;
        neighbor.target = Cow::Owned(target);
        Ok(Some(neighbor))
    }

    /// Opens a new connection, with TLS if the target needs it.
    pub async fn connect(&self, protocol: &[u8]) -> Result<Connection, Failure> {
        let stream = self.connect_tcp().await?;
        // Requests are small and must not wait for more data.
        let _ = stream.set_nodelay(true);
        if self.target.tls { self.connect_tls(protocol, stream).await } else { Ok(Either::Left(stream)) }
    }

    /// Whether the server asked for a client certificate. A node never has one.
    pub(crate) fn asks_for_certificate(&self) -> bool {
        self.client_auth.is_requested.load(Ordering::Relaxed)
    }

    /// Connects to the first address that accepts.
    async fn connect_tcp(&self) -> Result<TcpStream, Failure> {
        let mut failure = Failure::Obstacle(Obstacle::NoRoute);
        let reached = connect_any(&self.addresses, ATTEMPT_DELAY, |error| {
            failure = more_telling(failure, classify_io_error(error))
        });
        // While the first address is silent, the others are tried beside it.
        let lacks_files = async {
            tokio::time::sleep(ATTEMPT_DELAY).await;
            let (limiter, tenant) = &self.further_attempts;
            if let Ok(_files) = limiter.try_acquire(tenant, self.addresses.len() - 1) {
                std::future::pending::<()>().await;
            }
        };
        let reached = tokio::select! {
            biased;
            () = lacks_files, if self.addresses.len() > 1 => return Err(Obstacle::Exhausted.into()),
            reached = reached => reached,
        };
        reached.ok_or(failure)
    }

    /// `protocol` is empty if the check speaks none.
    async fn connect_tls(&self, protocol: &[u8], stream: TcpStream) -> Result<Connection, Failure> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13, &TLS12]);
        let config = config.map_err(|_| Fault::Tls)?;
        let config = match &self.roots {
            Some(roots) => config.with_root_certificates(roots.clone()),
            None => config.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate)),
        };
        let mut config = config.with_client_cert_resolver(self.client_auth.clone());
        config.alpn_protocols.extend((!protocol.is_empty()).then(|| protocol.to_vec()));
        // A resumed session would not show the certificate.
        config.resumption = rustls::client::Resumption::disabled();
        let name = self.options.tls_server_name.as_ref().unwrap_or(&self.target.host);
        let name = ServerName::try_from(name.to_string()).map_err(|_| Fault::Tls)?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Either::Right(Box::new(stream.map_err(|error| classify_tls_error(&error))?)))
    }
}

/// Prefers the failure that says most about the instance.
fn more_telling(known: Failure, next: Failure) -> Failure {
    match (known, next) {
        (Failure::Fault(Fault::NotListening), _) | (Failure::Fault(_), Failure::Obstacle(_)) => known,
        _ => next,
    }
}

/// Decides whether the cause is the instance's machine or this node.
fn classify_io_error(error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::ConnectionRefused => Fault::NotListening.into(),
        ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted
        | ErrorKind::HostUnreachable
        | ErrorKind::TimedOut => Fault::Unreachable.into(),
        _ if is_exhausted(error) => Obstacle::Exhausted.into(),
        _ => Obstacle::NoRoute.into(),
    }
}

/// Whether this process lacks files or memory.
pub fn is_exhausted(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS))
}

/// If every client would reject a certificate, the instance is faulty. If only this node cannot judge it, the check
/// is not possible.
fn classify_tls_error(error: &io::Error) -> Failure {
    let error = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    match error {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
            | CertificateError::NotValidForName
            | CertificateError::NotValidForNameContext { .. }
            | CertificateError::Revoked,
        )) => Fault::Certificate.into(),
        // This includes a bad signature, because two authorities with different keys may share a name.
        Some(rustls::Error::InvalidCertificate(_)) => Obstacle::Untrusted.into(),
        Some(
            rustls::Error::PeerIncompatible(_)
            | rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol | AlertDescription::ProtocolVersion),
        ) => Fault::OtherProtocol.into(),
        _ => Fault::Tls.into(),
    }
}

/// For checks with `tls_skip_verify`. A signature by an unknown key proves nothing, and verifying it would refuse the
/// certificates of version 1 that `openssl x509 -req` makes.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Sends no certificate, and records whether the server asked for one.
#[derive(Debug, Default)]
struct NoClientCertificate {
    is_requested: AtomicBool,
}

impl ResolvesClientCert for NoClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.is_requested.store(true, Ordering::Relaxed);
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only judges the address, and opens no connection.
    #[tokio::test]
    async fn headers_go_only_to_named_addresses() {
        let (tenant, public) = (TenantId::parse("a").unwrap(), "2001:db9::1");
        let target = Target { host: public.into(), port: 80, tls: false, authority: "a".into(), path: "/".into() };
        let obstacle = async |allowed: &str, options: &Options| {
            Dialer::new(&[allowed.parse().unwrap()], None, DialLimits::default())
                .prepare(&tenant, Priority::Highest, &target, options, 100)
                .await
                .err()
        };
        let mut options = Options::default();
        assert_eq!(obstacle("::1", &options).await, None);
        options.headers.add("x-key", "1").unwrap();
        assert_eq!(obstacle("::1", &options).await, Some(Obstacle::NotNamed));
        assert_eq!(obstacle(public, &options).await, None);
    }
}
