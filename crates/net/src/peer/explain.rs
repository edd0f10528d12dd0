//! Says what a failed TLS handshake between two nodes means. The names of alerts tell an operator little.

use std::io;

use rollcall_replica::{Cause, Diagnosis};
use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error};

/// Adds the meaning to an error of TLS, at either end of a connection. Other errors stay as they are.
pub(super) fn explained(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()).and_then(meaning) {
        Some((cause, meaning)) => Diagnosis { cause, text: format!("{error} ({meaning})") }.into(),
        None => error,
    }
}

fn meaning(error: &Error) -> Option<(Cause, &'static str)> {
    Some(match error {
        Error::InvalidMessage(_) => (
            Cause::TlsMissing,
            "it speaks no TLS: give all nodes peer_tls_cert, peer_tls_key and peer_tls_ca, or none",
        ),
        // If two authorities have the same name, only the signature tells them apart.
        Error::InvalidCertificate(Certificate::UnknownIssuer | Certificate::BadSignature) => {
            (Cause::TlsAuthority, "the peer's certificate is from an authority that this node's peer_tls_ca lacks")
        }
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            (Cause::TlsAuthority, "this node's certificate is from an authority that the peer's peer_tls_ca lacks")
        }
        Error::InvalidCertificate(
            Certificate::Expired
            | Certificate::ExpiredContext { .. }
            | Certificate::NotValidYet
            | Certificate::NotValidYetContext { .. },
        ) => (Cause::TlsValidity, "by this node's clock, the peer's certificate has expired or is not valid yet"),
        Error::AlertReceived(Alert::CertificateExpired) => {
            (Cause::TlsValidity, "by the peer's clock, this node's certificate has expired or is not valid yet")
        }
        Error::InvalidCertificate(_) => (Cause::TlsCertificate, "this node does not accept the peer's peer_tls_cert"),
        Error::AlertReceived(Alert::BadCertificate | Alert::UnsupportedCertificate | Alert::CertificateUnknown) => (
            Cause::TlsCertificate,
            "the peer does not accept this node's peer_tls_cert, which may be for another host or purpose",
        ),
        Error::AlertReceived(_) => (Cause::Refused, "the peer ended the TLS handshake, and its log says why"),
        _ => return None,
    })
}
