//! Configures TLS, and explains failed handshakes.

use std::error::Error as StdError;
use std::fmt;
use std::io;

use reqwest::{Certificate, ClientBuilder, Identity, Url};
use rustls::{AlertDescription, CertificateError};

use crate::error::BuildError;

/// What is wrong with the TLS of a node, or of this client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsTrouble {
    /// The endpoint does not speak TLS.
    NotTls,
    /// The certificate comes from an authority that this client does not trust.
    UnknownAuthority,
    /// The certificate is for other host names.
    WrongName,
    /// The certificate has expired or is not valid yet.
    Expired,
    /// The node requires a client certificate, or does not accept the given one.
    ClientCertificate,
    Other,
    /// The endpoint speaks TLS but no HTTP, as the peer port of a node does.
    NotHttp,
}

impl TlsTrouble {
    /// Returns what is wrong with TLS, if that caused an error of `reqwest` or `rustls`.
    pub fn of(error: &(dyn StdError + 'static)) -> Option<Self> {
        find_trouble(error)
    }

    /// Whether the problem stays until this client's settings change. An expired certificate can be renewed, and a
    /// machine's clock may only be wrong at first. A proxy without a running node behind it closes connections as if
    /// it did not speak TLS.
    pub(crate) fn is_permanent(self) -> bool {
        match self {
            Self::UnknownAuthority | Self::WrongName | Self::ClientCertificate => true,
            Self::NotTls | Self::NotHttp | Self::Expired | Self::Other => false,
        }
    }
}

impl fmt::Display for TlsTrouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotTls => "it speaks no TLS; if you mean plain text, write http:// and name no authority",
            Self::UnknownAuthority => {
                "its certificate is not of a trusted authority; name that by --ca or ROLLCALL_CA"
            }
            Self::WrongName => "its certificate is for other names",
            Self::Expired => "its certificate is not valid now",
            Self::ClientCertificate => "it wants a client certificate",
            Self::NotHttp => "it refuses HTTP, as the peer port of a node does",
            Self::Other => "the TLS handshake failed",
        })
    }
}

/// Whom a client trusts, and what it shows.
#[derive(Debug)]
pub(crate) struct Tls {
    /// None for those of the machine.
    authorities: Option<Vec<Certificate>>,
    identity: Option<Identity>,
}

impl Tls {
    pub(crate) fn new(ca: Option<Vec<u8>>, identity: Option<Vec<u8>>) -> Result<Self, BuildError> {
        let authorities = ca.map(|pem| Certificate::from_pem_bundle(&pem)).transpose();
        let authorities = match authorities.map_err(|source| BuildError::Authority { source })? {
            Some(authorities) if authorities.is_empty() => return Err(BuildError::NoAuthority),
            authorities => authorities,
        };
        let identity = identity.map(|pem| Identity::from_pem(&pem)).transpose();
        Ok(Self { authorities, identity: identity.map_err(|source| BuildError::ClientCertificate { source })? })
    }

    /// For nodes that the client finds itself, the machine's authorities prove nothing: any host can have a certificate
    /// for its own name.
    pub(crate) fn distrust_machine(&mut self) {
        self.authorities.get_or_insert_default();
    }

    /// Configures connections to URLs with the scheme of this one.
    pub(crate) fn configure(&self, http: ClientBuilder, url: &Url) -> ClientBuilder {
        // If the program turns on reqwest's `native-tls`, that becomes the default, and refuses this identity.
        let http = http.tls_backend_rustls();
        // Loading the machine's authorities takes time, and a slim container has none.
        let authorities = self.authorities.clone().or_else(|| (url.scheme() != "https").then(Vec::new));
        let http = authorities.into_iter().fold(http, ClientBuilder::tls_certs_only);
        self.identity.clone().into_iter().fold(http, ClientBuilder::identity)
    }
}

fn find_trouble(error: &(dyn StdError + 'static)) -> Option<TlsTrouble> {
    let connecting = error.downcast_ref::<reqwest::Error>().is_some_and(reqwest::Error::is_connect);
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<rustls::Error>() {
            return Some(from_rustls(error));
        }
        // A server that closes the connection on the first TLS message does not speak TLS.
        if connecting
            && error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::UnexpectedEof)
        {
            return Some(TlsTrouble::NotTls);
        }
        // `source` of an I/O error skips the error that it contains.
        let carried = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match carried {
            Some(carried) => Some(carried),
            None => error.source(),
        };
    }
    None
}

fn from_rustls(error: &rustls::Error) -> TlsTrouble {
    match error {
        rustls::Error::InvalidMessage(_) => TlsTrouble::NotTls,
        rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol) => TlsTrouble::NotHttp,
        rustls::Error::InvalidCertificate(fault) => match fault {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => TlsTrouble::UnknownAuthority,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                TlsTrouble::WrongName
            }
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => TlsTrouble::Expired,
            _ => TlsTrouble::Other,
        },
        rustls::Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::DecryptError
            | AlertDescription::CertificateExpired,
        ) => TlsTrouble::ClientCertificate,
        _ => TlsTrouble::Other,
    }
}
