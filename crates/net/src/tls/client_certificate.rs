//! The names in a client's certificate.

use tokio_util::either::Either;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::AttributeTypeAndValue;

use super::Stream;

/// A certificate that the handshake has verified. Each request of its connection has it as an extension, in an `Arc`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientCertificate {
    /// None also if the subject has several.
    pub common_name: Option<String>,
    pub organizations: Vec<String>,
    pub organizational_units: Vec<String>,
    pub dns_names: Vec<String>,
    pub uris: Vec<String>,
    pub emails: Vec<String>,
    /// In seconds since 1970. A connection can last longer.
    pub expires_at_s: u64,
}

impl ClientCertificate {
    pub(crate) fn of(stream: &Stream) -> Option<Self> {
        let Either::Right(session) = stream else { return None };
        let der = session.get_ref().1.peer_certificates()?.first()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let text = |attribute: &AttributeTypeAndValue<'_>| attribute.as_str().ok().map(str::to_owned);
        let subject = parsed.subject();
        let mut common_names = subject.iter_common_name();
        let mut certificate = Self {
            common_name: common_names.next().filter(|_| common_names.next().is_none()).and_then(text),
            organizations: subject.iter_organization().filter_map(text).collect(),
            organizational_units: subject.iter_organizational_unit().filter_map(text).collect(),
            expires_at_s: u64::try_from(parsed.validity().not_after.timestamp()).ok()?,
            ..Self::default()
        };
        let alternatives = parsed.subject_alternative_name().ok()?;
        for name in alternatives.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => certificate.dns_names.push((*name).to_owned()),
                GeneralName::URI(uri) => certificate.uris.push((*uri).to_owned()),
                GeneralName::RFC822Name(email) => certificate.emails.push((*email).to_owned()),
                _ => {}
            }
        }
        Some(certificate)
    }
}
