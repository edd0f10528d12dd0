//! Creates certificates: an authority and certificates for the client port, and others for the peer port. If the
//! directory already holds the authorities, they sign certificates for further nodes.

mod renew;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jiff::civil::Date;
use jiff::{Span, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject;
use x509_parser::certificate::X509Certificate;
use zeroize::Zeroizing;

use rollcall_text_file as text_file;

pub use renew::{Renewal, Renewed, client_port_hosts, renew, replace_all};

/// Authorities are valid for longer than the certificates that they sign.
const AUTHORITY_DAYS: u32 = 3_650;

/// No certificate is valid for longer than its authority.
pub const DAYS_MAX: u32 = AUTHORITY_DAYS;

const DIRECTORY_MODE: u32 = 0o700;
const SECRET_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;

/// Added to certificates for the client port, because clients on the same machine use these hosts. Peers use them
/// only if told to.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The certificates to create.
#[derive(Clone, Debug)]
pub struct CertificatePlan {
    pub dir: PathBuf,
    pub nodes: Vec<Hosts>,
    /// Names of clients that get a certificate of their own.
    pub clients: Vec<String>,
    /// How long the certificates are valid, at most [`DAYS_MAX`].
    pub days: u32,
}

/// The hosts of one node. A host may be a wildcard (`*.` and a domain), for nodes that share a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosts {
    /// The first host. The node's directory is named after it.
    pub name: String,
    /// Further host names and addresses.
    pub others: Vec<String>,
}

/// The paths of the created files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedFiles {
    pub client_ca: PathBuf,
    pub peer_ca: PathBuf,
    /// The content of these two files.
    pub client_ca_pem: String,
    pub peer_ca_pem: String,
    /// Whether the authorities existed before.
    pub authorities_existed: bool,
    pub nodes: Vec<NodeFiles>,
    pub clients: Vec<ClientFiles>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFiles {
    pub name: String,
    pub tls_cert: PathBuf,
    pub tls_key: PathBuf,
    pub peer_tls_cert: PathBuf,
    pub peer_tls_key: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    pub name: String,
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// Why creation or renewal failed.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("`{name}` is not a host name or address that a certificate can hold")]
    InvalidName { name: String },
    #[error("`{name}` is not a usable wildcard: it needs two names after the star, as in `*.rollcall.default.svc`")]
    Wildcard { name: String },
    #[error("`{name}` is named twice")]
    Duplicate { name: String },
    #[error("{} there already", listed(paths))]
    Exists { paths: Vec<PathBuf> },
    #[error("{path} exists and {missing} does not: the authority is incomplete")]
    Incomplete { path: PathBuf, missing: PathBuf },
    #[error("{path} is not an authority that this command created: {reason}")]
    Foreign { path: PathBuf, reason: String },
    #[error("{path} does not exist: name the directory that `rollcall cluster init` or `rollcall tls init` wrote")]
    NoAuthority { path: PathBuf },
    #[error("the authority {path} has expired")]
    AuthorityExpired { path: PathBuf },
    #[error("{path} holds no PEM certificate")]
    NoCertificate { path: PathBuf },
    #[error("{dir} has no certificate of these authorities")]
    NothingToRenew { dir: PathBuf },
    #[error("read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("write {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("create {what}")]
    Create {
        what: String,
        #[source]
        source: rcgen::Error,
    },
}

fn listed(paths: &[PathBuf]) -> String {
    let all: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
    format!("{} {}", all.join(", "), if all.len() == 1 { "is" } else { "are" })
}

impl Hosts {
    /// Parses `NAME[,ADDRESS…]`.
    pub fn parse(text: &str) -> Result<Self, InitError> {
        let mut all = text.split(',').map(|host| host.trim().trim_matches(['[', ']']).to_owned());
        let name = all.next().unwrap_or_default();
        let hosts = Self { name, others: all.collect() };
        for host in hosts.all() {
            check_host(host)?;
        }
        Ok(hosts)
    }

    fn directory(&self) -> String {
        directory_name(&self.name)
    }

    fn all(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.name.as_str()).chain(self.others.iter().map(String::as_str))
    }
}

/// Without `*`, which a shell would expand.
fn directory_name(name: &str) -> String {
    name.replace('*', "_wildcard")
}

/// TLS libraries accept a wildcard only before two or more labels, so that no certificate covers all of `*.com`.
fn check_host(host: &str) -> Result<(), InitError> {
    let Some(domain) = host.strip_prefix("*.") else { return check_name(host) };
    match ServerName::try_from(domain) {
        Ok(ServerName::DnsName(_)) if domain.trim_end_matches('.').contains('.') => Ok(()),
        Ok(ServerName::DnsName(_)) => Err(InitError::Wildcard { name: host.to_owned() }),
        _ => Err(InitError::InvalidName { name: host.to_owned() }),
    }
}

/// A name that fits into a certificate is also a safe directory name: it has no slash, and is neither `.` nor `..`.
fn check_name(name: &str) -> Result<(), InitError> {
    ServerName::try_from(name).map(drop).map_err(|_| InitError::InvalidName { name: name.to_owned() })
}

/// A file to write.
pub struct NewFile {
    path: PathBuf,
    text: Zeroizing<String>,
    mode: u32,
}

impl NewFile {
    pub fn public(path: PathBuf, text: String) -> Self {
        Self { path, text: text.into(), mode: PUBLIC_MODE }
    }

    /// Only its owner can read it.
    pub fn secret(path: PathBuf, text: String) -> Self {
        Self { path, text: text.into(), mode: SECRET_MODE }
    }

    fn write_error(&self, source: io::Error) -> InitError {
        InitError::Write { path: self.path.clone(), source: text_file::explain_denial(&self.path, source) }
    }
}

/// What a certificate is for.
#[derive(Clone, Copy)]
enum Usage {
    ClientPort,
    PeerPort,
    Client,
}

impl Usage {
    /// The name of its files, without the extension.
    fn stem(self) -> &'static str {
        match self {
            Self::ClientPort => "tls",
            Self::PeerPort => "peer",
            Self::Client => "client",
        }
    }

    fn purposes(self) -> Vec<ExtendedKeyUsagePurpose> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        match self {
            Self::ClientPort => vec![ServerAuth],
            Self::PeerPort => vec![ServerAuth, ClientAuth],
            Self::Client => vec![ClientAuth],
        }
    }
}

/// The two authorities of a directory.
struct Authorities {
    clients: Authority,
    peers: Authority,
}

/// An authority and its key.
struct Authority {
    what: &'static str,
    issuer: Issuer<'static, KeyPair>,
    /// How its certificates refer to its key.
    id: Vec<u8>,
    ca: PathBuf,
    pem: String,
    last_day: Date,
    is_new: bool,
}

/// Creates the certificates. If one of the files exists, it creates nothing.
pub fn init(plan: &CertificatePlan) -> Result<CreatedFiles, InitError> {
    let (created, files) = prepare(plan)?;
    write_all(&files)?;
    Ok(created)
}

/// Generates the files of [`init`], for a caller that writes them together with others by [`write_all`].
pub fn prepare(plan: &CertificatePlan) -> Result<(CreatedFiles, Vec<NewFile>), InitError> {
    plan.nodes.iter().flat_map(Hosts::all).try_for_each(check_host)?;
    plan.clients.iter().try_for_each(|name| check_name(name))?;
    let mut known = std::collections::BTreeSet::new();
    for name in plan.nodes.iter().map(Hosts::directory).chain(plan.clients.iter().cloned()) {
        if let Some(name) = known.replace(name) {
            return Err(InitError::Duplicate { name });
        }
    }
    let mut files = Vec::new();
    let authorities = Authorities::load_or_create(&plan.dir, &mut files)?;
    let mut issue = |usage, name: &str, hosts: &[String]| {
        authorities.of(usage).issue(&plan.dir.join(directory_name(name)), usage, name, hosts, plan.days, &mut files)
    };
    let mut nodes = Vec::new();
    for node in &plan.nodes {
        let mut hosts: Vec<String> = node.all().map(str::to_owned).collect();
        let (peer_tls_cert, peer_tls_key) = issue(Usage::PeerPort, &node.name, &hosts)?;
        hosts.extend(LOOPBACK.into_iter().filter(|local| node.all().all(|host| host != *local)).map(str::to_owned));
        let (tls_cert, tls_key) = issue(Usage::ClientPort, &node.name, &hosts)?;
        nodes.push(NodeFiles { name: node.name.clone(), tls_cert, tls_key, peer_tls_cert, peer_tls_key });
    }
    let mut client_files = Vec::new();
    for name in &plan.clients {
        let (cert, key) = issue(Usage::Client, name, std::slice::from_ref(name))?;
        client_files.push(ClientFiles { name: name.clone(), cert, key });
    }
    let Authorities { clients, peers } = authorities;
    let created = CreatedFiles {
        authorities_existed: !clients.is_new && !peers.is_new,
        client_ca: clients.ca,
        peer_ca: peers.ca,
        client_ca_pem: clients.pem,
        peer_ca_pem: peers.pem,
        nodes,
        clients: client_files,
    };
    Ok((created, files))
}

impl Authorities {
    fn load_or_create(dir: &Path, files: &mut Vec<NewFile>) -> Result<Self, InitError> {
        Ok(Self {
            clients: Authority::load_or_create(dir, "client-ca", "Rollcall client CA", files)?,
            peers: Authority::load_or_create(dir, "peer-ca", "Rollcall peer CA", files)?,
        })
    }

    fn load(dir: &Path) -> Result<Self, InitError> {
        let mut missing = Vec::new();
        let authorities = Self::load_or_create(dir, &mut missing)?;
        missing.first().map_or(Ok(authorities), |file| Err(InitError::NoAuthority { path: file.path.clone() }))
    }

    fn of(&self, usage: Usage) -> &Authority {
        match usage {
            Usage::ClientPort | Usage::Client => &self.clients,
            Usage::PeerPort => &self.peers,
        }
    }
}

impl Authority {
    fn load_or_create(
        dir: &Path,
        stem: &str,
        what: &'static str,
        files: &mut Vec<NewFile>,
    ) -> Result<Self, InitError> {
        let (ca, key_path) = (dir.join(format!("{stem}.pem")), dir.join(format!("{stem}.key")));
        let (has_ca, has_key) = (exists(&ca)?, exists(&key_path)?);
        if has_ca != has_key {
            let (path, missing) = if has_ca { (ca, key_path) } else { (key_path, ca) };
            return Err(InitError::Incomplete { path, missing });
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(what);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let (key, pem) = if has_ca {
            let pem = text_file::read_pem(&ca).map_err(|source| InitError::Read { path: ca.clone(), source })?;
            (read_key(&key_path)?, String::from_utf8_lossy(&pem).into_owned())
        } else {
            set_validity(&mut params, day_before(today()), days_after(today(), AUTHORITY_DAYS));
            let failed = |source| InitError::Create { what: what.to_owned(), source };
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
            let pem = params.self_signed(&key).map_err(failed)?.pem();
            files.extend([NewFile::public(ca.clone(), pem.clone()), NewFile::secret(key_path, key.serialize_pem())]);
            (key, pem)
        };
        let (last_day, id) = (check_authority(&ca, &pem, &key, what)?, params.key_identifier(&key));
        Ok(Self { what, issuer: Issuer::new(params, key), id, ca, pem, last_day, is_new: !has_ca })
    }

    /// The last day of a certificate that it signs today.
    fn last_day_for(&self, days: u32) -> Date {
        days_after(today(), days.min(DAYS_MAX)).min(self.last_day)
    }

    fn issue(
        &self,
        folder: &Path,
        usage: Usage,
        name: &str,
        hosts: &[String],
        days: u32,
        files: &mut Vec<NewFile>,
    ) -> Result<(PathBuf, PathBuf), InitError> {
        let failed =
            |source| InitError::Create { what: format!("a certificate of the {} for {name}", self.what), source };
        let mut params = CertificateParams::new(hosts).map_err(failed)?;
        params.distinguished_name = distinguished_name(name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usage.purposes();
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, day_before(today()), self.last_day_for(days));
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        let [cert_path, key_path] =
            ["pem", "key"].map(|extension| folder.join(usage.stem()).with_extension(extension));
        files.push(NewFile::public(cert_path.clone(), certificate.pem()));
        files.push(NewFile::secret(key_path.clone(), key.serialize_pem()));
        Ok((cert_path, key_path))
    }
}

fn exists(path: &Path) -> Result<bool, InitError> {
    let failed = |error| InitError::Read { path: path.to_owned(), source: text_file::explain_denial(path, error) };
    path.try_exists().map_err(failed)
}

fn read_key(path: &Path) -> Result<KeyPair, InitError> {
    let text = text_file::read(path).map_err(|source| InitError::Read { path: path.to_owned(), source })?;
    let text = Zeroizing::new(text);
    KeyPair::from_pem(&text).map_err(|error| InitError::Foreign { path: path.to_owned(), reason: error.to_string() })
}

/// A certificate refers to its authority by this name and key, so the existing authority must have both. Returns
/// the last day of the authority.
fn check_authority(ca: &Path, pem: &str, key: &KeyPair, what: &str) -> Result<Date, InitError> {
    use rcgen::PublicKeyData;
    let foreign = |reason: &str| InitError::Foreign { path: ca.to_owned(), reason: reason.to_owned() };
    let der = rustls::pki_types::CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| foreign("it is not a certificate"))?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).map_err(|_| foreign("it is not a certificate"))?;
    if common_name(&parsed) != Some(what) {
        return Err(foreign("it belongs to another authority"));
    }
    if parsed.public_key().subject_public_key.data != key.der_bytes() {
        return Err(foreign("the key beside it does not match"));
    }
    let end = Timestamp::from_second(parsed.validity().not_after.timestamp()).unwrap_or(Timestamp::MAX);
    let last_day = day_before(day_of(end));
    if last_day < today() { Err(InitError::AuthorityExpired { path: ca.to_owned() }) } else { Ok(last_day) }
}

fn common_name<'c>(certificate: &'c X509Certificate<'_>) -> Option<&'c str> {
    certificate.subject().iter_common_name().next()?.as_str().ok()
}

fn today() -> Date {
    day_of(Timestamp::now())
}

fn day_of(time: Timestamp) -> Date {
    time.to_zoned_datetime(jiff::tz::TimeZone::UTC).date()
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// One day earlier, so that clocks may differ.
fn day_before(date: Date) -> Date {
    date.saturating_sub(Span::new().days(1))
}

fn days_after(date: Date, days: u32) -> Date {
    date.saturating_add(Span::new().days(i64::from(days)))
}

fn set_validity(params: &mut CertificateParams, from: Date, until: Date) {
    let part = |number: i8| u8::try_from(number).expect("months and days are positive");
    let midnight = |date: Date| rcgen::date_time_ymd(date.year().into(), part(date.month()), part(date.day()));
    // Valid until the end of the last day.
    (params.not_before, params.not_after) = (midnight(from), midnight(days_after(until, 1)));
}

/// Writes all files or none, and overwrites none.
pub fn write_all(files: &[NewFile]) -> Result<(), InitError> {
    let paths: Vec<PathBuf> = files.iter().map(|new| &new.path).filter(|path| path.exists()).cloned().collect();
    if !paths.is_empty() {
        return Err(InitError::Exists { paths });
    }
    let mut created = 0;
    let mut write = |new: &NewFile| -> io::Result<()> {
        if let Some(parent) = new.path.parent() {
            fs::DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(parent)?;
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(new.mode).open(&new.path)?;
        created += 1;
        file.write_all(new.text.as_bytes())?;
        file.sync_all()
    };
    let written = files.iter().try_for_each(|new| write(new).map_err(|source| new.write_error(source)));
    written.inspect_err(|_| remove_all(&files[..created]))
}

fn remove_all(files: &[NewFile]) {
    for file in files {
        // If a file stays, the next attempt names it.
        let _ = fs::remove_file(&file.path);
    }
}
