//! The identifiers of entries: `urn:air:PUBLISHER:NAME`. The grammar of names changed several times. One name of
//! letters, digits, `.`, `_` and `-` is valid in all versions.

use std::borrow::Cow;

use rollcall_registry::{KeySource, TenantId};
use sha2::{Digest, Sha256};

const PREFIX: &str = "urn:air:";

/// The name of an instance whose id cannot be one is this, and the beginning of the id's hash.
const HASHED: &str = "sha256-";
const HASH_DIGITS: usize = 32;

/// The name of an instance, if it is not its id.
pub(crate) static HASHED_NAME: KeySource = KeySource {
    name: "ard/name",
    reads_only_registration: true,
    texts: |_, registration, each| {
        let name = name(registration.id);
        if is_hashed(&name) {
            each(&name);
        }
    },
};

/// The domain name of one tenant's entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Publisher(String);

impl Publisher {
    /// `domain` is that of the registry. A tenant other than `default` has a subdomain.
    pub(super) fn new(domain: &str, tenant: &TenantId) -> Self {
        if tenant.as_str() == "default" {
            return Self(domain.to_owned());
        }
        let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c.to_ascii_lowercase() } else { '-' };
        let tenant: String = tenant.as_str().chars().map(plain).collect();
        Self(format!("{tenant}.{domain}"))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// The identifier of an instance.
    pub(super) fn identifier(&self, id: &str) -> String {
        self.with(&name(id))
    }

    /// The identifier of an entry that is no instance. With two names, it cannot be that of an instance.
    pub(super) fn with(&self, name: &str) -> String {
        format!("{PREFIX}{}:{name}", self.0)
    }

    /// The name in an identifier of this publisher. None if it cannot be that of an instance.
    pub(super) fn name_in<'i>(&self, identifier: &'i str) -> Option<&'i str> {
        let (publisher, name) = identifier.strip_prefix(PREFIX)?.split_once(':')?;
        (publisher.eq_ignore_ascii_case(&self.0) && !name.contains(':')).then_some(name)
    }
}

/// Whether a text is the identifier of an entry of any publisher.
pub(super) fn is_identifier(text: &str) -> bool {
    let parts = text.strip_prefix(PREFIX).and_then(|parts| parts.split_once(':'));
    parts.is_some_and(|(publisher, name)| !publisher.is_empty() && !name.is_empty())
}

/// The name of an instance in its identifier.
pub(super) fn name(id: &str) -> Cow<'_, str> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'));
    if is_plain && !is_hashed(id) {
        return id.into();
    }
    let hash = hex::encode(Sha256::digest(id.as_bytes()));
    format!("{HASHED}{}", &hash[..HASH_DIGITS]).into()
}

/// Whether only the instance's id leads to this name, and not the reverse.
pub(super) fn is_hashed(name: &str) -> bool {
    name.starts_with(HASHED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifier_is_valid_for_every_id_and_tenant() {
        let publisher = |tenant| Publisher::new("agents.example.com", &TenantId::parse(tenant).unwrap());
        let default = publisher("default");
        assert_eq!(default.identifier("hans-a95f"), "urn:air:agents.example.com:hans-a95f");
        assert_eq!(publisher("Team_a:1").as_str(), "team-a-1.agents.example.com");
        for id in ["http://a/b", "é", "a b", "sha256-00"] {
            let identifier = default.identifier(id);
            let name = default.name_in(&identifier).unwrap();
            assert!(is_hashed(name) && name.len() == HASHED.len() + HASH_DIGITS, "{id}: {identifier}");
        }
        assert_ne!(default.identifier("http://a/b"), default.identifier("http://a/c"));
        assert_eq!(default.name_in("urn:air:AGENTS.example.com:a"), Some("a"));
        for foreign in ["urn:air:example.com:a", "urn:air:agents.example.com:rollcall:registry"] {
            assert!(is_identifier(foreign) && default.name_in(foreign).is_none(), "{foreign}");
        }
        for malformed in ["a", "urn:air:a", "urn:air::a", "urn:air:a:", "urn:other:a:b"] {
            assert!(!is_identifier(malformed), "{malformed}");
        }
    }
}
