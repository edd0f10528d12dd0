//! An instance, as far as both registries can express it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rollcall_client::api::Host;
use serde::Serialize;

use crate::plan::{self, Item};
use crate::platform::keys::parse_scheme;

pub(crate) type Entry = plan::Entry<Instance>;
pub(crate) type Entries = plan::Entries<Instance>;
pub(crate) type Listing = plan::Listing<Instance>;
pub(crate) type Step = plan::Step<Instance>;

/// The status of an instance, in Consul's words. The worst one is the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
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
    pub(crate) fn url(&self) -> String {
        format!("{}://{}", scheme(&self.meta), self.address())
    }
}

impl Item for Instance {
    fn service(&self) -> &str {
        &self.service
    }

    fn address(&self) -> String {
        match self.port {
            0 => self.host.to_string(),
            port => format!("{}:{port}", self.host),
        }
    }

    fn status(&self) -> String {
        self.status.to_string()
    }

    fn is_offered(&self) -> bool {
        self.status < Status::Critical
    }

    fn differs_only_in_status(&self, other: &Self) -> bool {
        *self == Self { status: self.status, ..other.clone() }
    }
}

/// The scheme of an instance's URL. Consul has no field for it, but its clients read these keys.
pub(crate) fn scheme(meta: &BTreeMap<String, String>) -> &str {
    match meta.get("scheme").filter(|text| parse_scheme(text).is_ok()) {
        Some(scheme) => scheme,
        None if meta.get("secure").is_some_and(|secure| secure == "true") => "https",
        None => "http",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
