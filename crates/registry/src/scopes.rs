//! Scopes: the services, capabilities and actions to which a caller is limited within its role.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::{SCOPE_CAPABILITIES_MAX, SCOPE_SERVICE_BYTES_MAX, SCOPE_SERVICES_MAX, Verb};
use crate::digest::DigestFields;
use crate::registration::text_enum;

text_enum! {
    /// What a tenant allows where a caller's scopes say nothing.
    AccessMode {
        /// Every service and capability.
        Open = "open",
        /// None, except to operators of the whole tenant.
        Strict = "strict",
    }
}

/// A set of names. No character in these texts has a special meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Names {
    pub exact: Box<[Box<str>]>,
    pub prefixes: Box<[Box<str>]>,
}

impl Names {
    /// Leaves out exact names that have one of the prefixes, so that no text is in both lists.
    pub fn new(
        exact: impl IntoIterator<Item: Into<Box<str>>>,
        prefixes: impl IntoIterator<Item: Into<Box<str>>>,
    ) -> Self {
        let prefixes: Box<[Box<str>]> = prefixes.into_iter().map(Into::into).collect();
        let mut exact: Vec<Box<str>> = exact.into_iter().map(Into::into).collect();
        exact.retain(|name| !begins_with_any(name, &prefixes));
        Self { exact: exact.into(), prefixes }
    }

    /// A pattern is a name, or a prefix followed by `*`.
    pub fn from_patterns(patterns: impl IntoIterator<Item: AsRef<str>>) -> Self {
        let (mut exact, mut prefixes) = (Vec::new(), Vec::new());
        for pattern in patterns {
            match pattern.as_ref().strip_suffix('*') {
                Some(prefix) => prefixes.push(prefix.to_owned()),
                None => exact.push(pattern.as_ref().to_owned()),
            }
        }
        Self::new(exact, prefixes)
    }

    pub fn patterns(&self) -> Vec<String> {
        let prefixes = self.prefixes.iter().map(|prefix| format!("{prefix}*"));
        self.exact.iter().map(ToString::to_string).chain(prefixes).collect()
    }

    /// The exact names, and then the prefixes.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.exact.iter().chain(&self.prefixes).map(|text| &**text)
    }

    pub fn len(&self) -> usize {
        self.exact.len() + self.prefixes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether one of the patterns is `*`.
    pub fn has_all(&self) -> bool {
        self.prefixes.iter().any(|prefix| prefix.is_empty())
    }

    pub fn contains(&self, name: &str) -> bool {
        self.exact.iter().any(|exact| **exact == *name) || begins_with_any(name, &self.prefixes)
    }

    pub fn contains_in_any_case(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        self.exact.iter().any(|exact| exact.to_lowercase() == name)
            || self.prefixes.iter().any(|prefix| name.starts_with(&prefix.to_lowercase()))
    }

    pub(crate) fn cover(&self, other: &Self) -> bool {
        other.exact.iter().all(|name| self.contains(name))
            && other.prefixes.iter().all(|prefix| begins_with_any(prefix, &self.prefixes))
    }

    pub(crate) fn is_within(&self, count_max: usize) -> bool {
        self.len() <= count_max && self.texts().all(|text| text.len() <= SCOPE_SERVICE_BYTES_MAX)
    }

    pub(crate) fn digest(&self, fields: &mut DigestFields) {
        fields.numbers([self.exact.len() as u64, self.prefixes.len() as u64]);
        fields.texts(self.texts());
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.patterns().join(", "))
    }
}

pub(crate) fn begins_with_any(name: &str, prefixes: &[Box<str>]) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(&**prefix))
}

/// Limits within a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredScopes", into = "StoredScopes")]
pub struct Scopes {
    /// If there are any, the caller may change exactly these services, also instances of other principals. If not,
    /// its role and the [`AccessMode`] decide.
    pub services: Names,
    /// What its instances may offer. If there are none, the [`AccessMode`] decides.
    pub capabilities: Names,
    /// Allowed actions. Empty means all actions of the role.
    pub verbs: Box<[Verb]>,
}

impl Scopes {
    pub fn allow(&self, verb: Verb) -> bool {
        self.verbs.is_empty() || self.verbs.contains(&verb)
    }

    pub fn allow_service(&self, name: &str) -> bool {
        self.services.is_empty() || self.services.contains(name)
    }

    /// Whether these scopes allow everything that `other` allows, in each [`AccessMode`].
    pub fn cover(&self, other: &Self) -> bool {
        self.exceeded_by(other).is_none()
    }

    /// The name of the first scope in which `other` allows more.
    pub fn exceeded_by(&self, other: &Self) -> Option<&'static str> {
        let verbs = self.verbs.is_empty()
            || (!other.verbs.is_empty() && other.verbs.iter().all(|verb| self.verbs.contains(verb)));
        let services =
            self.services.is_empty() || (!other.services.is_empty() && self.services.cover(&other.services));
        let capabilities = match self.capabilities.is_empty() {
            true => self.services.is_empty() || self.services.cover(&other.capabilities),
            false => !other.capabilities.is_empty() && self.capabilities.cover(&other.capabilities),
        };
        let scopes = [("services", services), ("capabilities", capabilities), ("verbs", verbs)];
        scopes.into_iter().find(|(_, is_covered)| !is_covered).map(|(name, _)| name)
    }

    pub fn is_within_bounds(&self) -> bool {
        self.services.is_within(SCOPE_SERVICES_MAX)
            && self.capabilities.is_within(SCOPE_CAPABILITIES_MAX)
            && self.verbs.len() <= Verb::ALL.len()
    }

    /// Whether it has names that the first stored form of scopes lacks.
    pub(crate) fn has_later_names(&self) -> bool {
        !self.services.exact.is_empty() || !self.capabilities.is_empty()
    }
}

/// The first format has two lists: prefixes of services, and verbs. Later scopes extend the second one. So earlier
/// scopes keep their bytes, and an older node refuses a limit that it does not know instead of ignoring it (P13).
#[derive(Serialize, Deserialize)]
struct StoredScopes(Box<[Box<str>]>, Vec<StoredLimit>);

/// The position of a variant is the stored format.
#[derive(Serialize, Deserialize)]
enum StoredLimit {
    Read,
    Watch,
    Register,
    Heartbeat,
    Deregister,
    Define,
    Operate,
    Administer,
    Backup,
    ExactServices(Box<[Box<str>]>),
    Capabilities(Names),
}

impl From<Scopes> for StoredScopes {
    fn from(Scopes { services: Names { exact, prefixes }, capabilities, verbs }: Scopes) -> Self {
        let verbs = verbs.iter().map(|verb| match verb {
            Verb::Read => StoredLimit::Read,
            Verb::Watch => StoredLimit::Watch,
            Verb::Register => StoredLimit::Register,
            Verb::Heartbeat => StoredLimit::Heartbeat,
            Verb::Deregister => StoredLimit::Deregister,
            Verb::Define => StoredLimit::Define,
            Verb::Operate => StoredLimit::Operate,
            Verb::Administer => StoredLimit::Administer,
            Verb::Backup => StoredLimit::Backup,
        });
        let exact = (!exact.is_empty()).then_some(StoredLimit::ExactServices(exact));
        let capabilities = (!capabilities.is_empty()).then_some(StoredLimit::Capabilities(capabilities));
        Self(prefixes, verbs.chain(exact).chain(capabilities).collect())
    }
}

impl From<StoredScopes> for Scopes {
    fn from(StoredScopes(prefixes, limits): StoredScopes) -> Self {
        let (mut exact, mut capabilities, mut verbs) = (Box::default(), Names::default(), Vec::new());
        for limit in limits {
            match limit {
                StoredLimit::Read => verbs.push(Verb::Read),
                StoredLimit::Watch => verbs.push(Verb::Watch),
                StoredLimit::Register => verbs.push(Verb::Register),
                StoredLimit::Heartbeat => verbs.push(Verb::Heartbeat),
                StoredLimit::Deregister => verbs.push(Verb::Deregister),
                StoredLimit::Define => verbs.push(Verb::Define),
                StoredLimit::Operate => verbs.push(Verb::Operate),
                StoredLimit::Administer => verbs.push(Verb::Administer),
                StoredLimit::Backup => verbs.push(Verb::Backup),
                StoredLimit::ExactServices(names) => exact = names,
                StoredLimit::Capabilities(names) => capabilities = names,
            }
        }
        Self { services: Names { exact, prefixes }, capabilities, verbs: verbs.into() }
    }
}

#[cfg(test)]
mod tests {
    use bincode::config::standard;
    use bincode::serde::{decode_from_slice, encode_to_vec};

    use super::*;

    fn scopes(services: &str, capabilities: &str, verbs: &[Verb]) -> Scopes {
        let [services, capabilities] = [services, capabilities].map(|it| Names::from_patterns(it.split_whitespace()));
        Scopes { services, capabilities, verbs: verbs.into() }
    }

    #[test]
    fn scopes_cover_only_narrower_scopes() {
        let (all, read) = (Scopes::default(), &[Verb::Read]);
        let web = scopes("web-* db", "", &[Verb::Read, Verb::Register]);
        assert!(web.allow(Verb::Read) && !web.allow(Verb::Deregister) && all.allow(Verb::Administer));
        assert_eq!(["web-1", "we", "db", "db2"].map(|name| web.allow_service(name)), [true, false, true, false]);
        assert!(all.cover(&web) && all.cover(&all) && web.cover(&web));
        for (other, exceeded) in [
            (scopes("web-a* web-b db", "db", read), None),
            (scopes("web*", "", read), Some("services")),
            (scopes("db*", "", read), Some("services")),
            (scopes("", "", read), Some("services")),
            (scopes("db", "charge", read), Some("capabilities")),
            (scopes("db", "", &[]), Some("verbs")),
        ] {
            assert_eq!(web.exceeded_by(&other), exceeded, "{other:?}");
        }
        assert!(!scopes("", "charge", &[]).cover(&all));
    }

    #[test]
    fn p13_scopes_keep_the_first_format_and_older_nodes_refuse_later_ones() {
        let bytes = |scopes: &Scopes| encode_to_vec(scopes, standard()).unwrap();
        assert_eq!(bytes(&scopes("w*", "", Verb::ALL)), encode_to_vec((vec!["w"], Verb::ALL), standard()).unwrap());
        for later in [scopes("w", "", Verb::ALL), scopes("w*", "a b*", &[])] {
            assert_eq!(decode_from_slice::<Scopes, _>(&bytes(&later), standard()).unwrap().0, later);
            assert!(decode_from_slice::<(Vec<String>, Vec<Verb>), _>(&bytes(&later), standard()).is_err());
        }
    }
}
