//! An instance, as far as both registries can express it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};

use rollcall_client::api::Host;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_128;

/// The key that each copy has in its metadata. The value names the registry of the original.
pub const COPIED_FROM: &str = "rollcall-copied-from";

/// The status of an instance, in Consul's words. The worst one is the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Passing,
    Warning,
    Critical,
    Maintenance,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Maintenance => "maintenance",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Instance {
    pub(crate) service: String,
    pub(crate) host: Host,
    /// 0 if there is none.
    pub(crate) port: u16,
    pub(crate) tags: BTreeSet<String>,
    /// As in Consul, where it also has what a registration in Rollcall has in fields of its own.
    pub(crate) meta: BTreeMap<String, String>,
    pub(crate) weight: u32,
    pub(crate) status: Status,
}

impl Instance {
    /// Host and port.
    pub(crate) fn address(&self) -> String {
        match self.port {
            0 => self.host.to_string(),
            port => format!("{}:{port}", self.host),
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}", scheme(&self.meta), self.address())
    }

    pub(crate) fn differs_only_in_status(&self, other: &Self) -> bool {
        *self == Self { status: self.status, ..other.clone() }
    }
}

/// The scheme of an instance's URL. Consul has no field for it, but its clients read these keys.
pub(crate) fn scheme(meta: &BTreeMap<String, String>) -> &str {
    let is_scheme = |text: &&String| {
        text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
    };
    match meta.get("scheme").filter(is_scheme) {
        Some(scheme) => scheme,
        None if meta.get("secure").is_some_and(|secure| secure == "true") => "https",
        None => "http",
    }
}

/// The id of an instance's copy. `origin` keeps it apart from all other ids. Consul's routes accept no slash and no
/// percent sign in an id.
pub(crate) fn copy_id(origin: &str, id: &str) -> String {
    let mut copy = format!("{origin}:");
    for byte in id.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte) {
            copy.push(char::from(byte));
        } else {
            // A String accepts all text.
            let _ = write!(copy, "={byte:02X}");
        }
    }
    copy
}

/// Before the hash in a shortened id. [`copy_id`] never writes it.
pub(crate) const SHORTENED: &str = "==";

/// Replaces the end of a longer id by a hash of all of it.
pub(crate) fn shorten(id: String, bytes_max: usize) -> String {
    if id.len() <= bytes_max {
        return id;
    }
    let end = format!("{SHORTENED}{:032x}", xxh3_128(id.as_bytes()));
    format!("{}{end}", &id[..id.floor_char_boundary(bytes_max - end.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_id_is_distinct_and_has_only_plain_characters() {
        assert_eq!(copy_id("consul:dc1", "node-7:orders_8080"), "consul:dc1:node-7:orders_8080");
        assert_eq!(copy_id("rollcall:default", "http://h/ü%"), "rollcall:default:http:=2F=2Fh=2F=C3=BC=25");
        assert_ne!(copy_id("x", "a=2F"), copy_id("x", "a/"));
    }

    #[test]
    fn scheme_comes_from_the_metadata() {
        let scheme = |pairs: &[(&str, &str)]| {
            scheme(&pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()).to_owned()
        };
        assert_eq!(scheme(&[]), "http");
        assert_eq!(scheme(&[("secure", "true")]), "https");
        assert_eq!(scheme(&[("secure", "false")]), "http");
        assert_eq!(scheme(&[("secure", "true"), ("scheme", "grpc")]), "grpc");
        assert_eq!(scheme(&[("scheme", "no scheme")]), "http");
    }
}
