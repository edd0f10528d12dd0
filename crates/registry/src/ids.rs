//! Names and numbers. Each has its own type, so that no two can be mixed up.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;

use arcstr::ArcStr;
use serde::{Deserialize, Deserializer, Serialize};

use crate::access::AccessTokenId;
use crate::packed;

/// Longest id, name, tag, capability, event or owner, in bytes: enough for a URL or a DID. The row limits of the
/// crate `storage` depend on it.
pub const NAME_BYTES_MAX: usize = 256;

/// Longest tenant name, in bytes.
pub const TENANT_BYTES_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("must not be empty")]
    Empty,
    #[error("is {bytes} bytes long, at most {max} are allowed")]
    TooLong { bytes: usize, max: usize },
    #[error("must not contain control characters")]
    ControlCharacter,
    #[error("`{word}` is reserved")]
    Reserved { word: &'static str },
    #[error("may contain only ASCII letters, digits, `-`, `_`, `.` and `:`")]
    NotPlain,
}

/// The rule for every name: 1 to `max` bytes of UTF-8 without control characters.
pub fn check_name(text: &str, max: usize) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    if text.len() > max {
        return Err(NameError::TooLong { bytes: text.len(), max });
    }
    // Most names are printable ASCII, and need no decoding. Without an early exit, the loop checks many bytes at once.
    let is_printable = text.bytes().fold(true, |so_far, byte| so_far & matches!(byte, b' '..=b'~'));
    let has_control = !is_printable && text.chars().any(char::is_control);
    if has_control { Err(NameError::ControlCharacter) } else { Ok(()) }
}

fn check_plain(text: &str) -> Result<(), NameError> {
    check_name(text, TENANT_BYTES_MAX)?;
    let is_plain = text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b':'));
    if is_plain { Ok(()) } else { Err(NameError::NotPlain) }
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(ArcStr);

        /// Clones are equal without a comparison of their texts. All instances of a tenant have a clone of its name, and
        /// many keys begin with it.
        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                if ArcStr::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        /// Checks the text again, because it comes from a log, a disk or a peer.
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                packed::deserialize(deserializer, Self::parse)
            }
        }

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}

text_id! {
    /// The tenant to which an instance belongs. No data crosses tenants.
    TenantId
}
text_id! {
    /// The id of one registered endpoint within its tenant.
    InstanceId
}
text_id! {
    /// The name that all instances of a service share.
    ServiceName
}
text_id! {
    /// The owner of instances.
    OwnerName
}
text_id! {
    /// The name of an event or a schema, or a schema version.
    DefinitionName
}
text_id! {
    /// The name that operators gave to another cluster.
    PeerName
}
text_id! {
    /// The name that operators gave to an alert target.
    TargetName
}
text_id! {
    /// The name that administrators gave to an issuer or a binding rule.
    BindingName
}
text_id! {
    /// The author of a request: `token:ID`, `jwt:SUBJECT`, `oidc:ISSUER:SUBJECT` or `cert:NAME`. An instance records the
    /// one that registered it.
    PrincipalId
}

impl TenantId {
    /// Accepts 1 to 64 ASCII letters, digits, `-`, `_`, `.` and `:`, because tenants are in headers and metric
    /// labels.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_plain(text).map(|()| Self(text.into()))
    }

    /// Sorts before all tenants, as the start of a range.
    pub(crate) fn least() -> Self {
        Self(ArcStr::new())
    }
}

impl InstanceId {
    /// For an id that was checked before it was packed.
    pub(crate) fn from_checked(text: &str) -> Self {
        Self(text.into())
    }

    /// Accepts 1 to 256 bytes without control characters. `watch`, `register` and `pick` are refused, because they
    /// are routes beside `/api/services/{id}`.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        Self::check(text).map(|()| Self(text.into()))
    }

    pub(crate) fn check(text: &str) -> Result<(), NameError> {
        check_name(text, NAME_BYTES_MAX)?;
        for word in ["watch", "register", "pick"] {
            if text == word {
                return Err(NameError::Reserved { word });
            }
        }
        Ok(())
    }
}

impl ServiceName {
    /// For a name that was checked before it was packed.
    pub(crate) fn from_checked(text: &str) -> Self {
        Self(text.into())
    }

    /// Accepts 1 to 256 bytes without control characters.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        Self::check(text).map(|()| Self(text.into()))
    }

    pub(crate) fn check(text: &str) -> Result<(), NameError> {
        check_name(text, NAME_BYTES_MAX)
    }
}

impl OwnerName {
    /// Accepts 1 to 256 bytes without control characters.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_name(text, NAME_BYTES_MAX).map(|()| Self(text.into()))
    }
}

impl TargetName {
    /// Accepts 1 to 64 ASCII letters, digits, `-`, `_`, `.` and `:`, because the name is in paths and logs.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_plain(text).map(|()| Self(text.into()))
    }
}

impl BindingName {
    /// Accepts 1 to 64 ASCII letters, digits, `-`, `_` and `.`. In a principal, `:` ends the name of the issuer.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_plain(text)?;
        if text.contains(':') { Err(NameError::Reserved { word: ":" }) } else { Ok(Self(text.into())) }
    }
}

impl DefinitionName {
    /// Accepts 1 to 256 bytes without control characters.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_name(text, NAME_BYTES_MAX).map(|()| Self(text.into()))
    }

    /// Sorts before all names, as the start of a range.
    pub(crate) fn least() -> Self {
        Self(ArcStr::new())
    }
}

impl PeerName {
    /// Accepts what [`TenantId::parse`] accepts, because the name is in paths and metric labels.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_plain(text).map(|()| Self(text.into()))
    }
}

impl PrincipalId {
    /// Accepts 1 to 256 bytes without control characters.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_name(text, NAME_BYTES_MAX).map(|()| Self(text.into()))
    }

    pub(crate) fn for_token(id: AccessTokenId) -> Self {
        Self(format!("token:{id}").into())
    }

    pub(crate) fn token_id(&self) -> Option<AccessTokenId> {
        self.0.strip_prefix("token:")?.parse().ok()
    }
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number! {
    /// The number of a visible change of an instance. Nothing else raises it.
    Revision
}
number! {
    /// The number of a change of definitions. These changes have no revision.
    Edition
}
number! {
    /// The revision at which a lease began. It identifies one incarnation of an instance, and is never used again.
    LeaseId
}
number! {
    /// Rises at a restore or recovery, so that clients do not mistake an earlier revision for a new one.
    Epoch
}
number! {
    /// The Raft term in which a leader proposed an entry.
    Term
}
number! {
    /// Milliseconds in which some leader had a quorum, since the cluster was created. It never goes back and never
    /// runs faster than real time. It stands still while no node can receive a heartbeat.
    ClusterTime
}
number! {
    /// Milliseconds since 1970-01-01 UTC by the leader's clock. It is for display. No lease depends on it.
    WallTime
}

number! {
    /// What a program can read of the data that other nodes write. A cluster has a level too, which an operator raises
    /// once all nodes run a newer program. It refuses commands that need a higher one.
    FeatureLevel
}

/// The level of this program. Each command has a [level](crate::Command::feature_level) too. The program's
/// is one above the level of the last release: all that is new in this version shares it.
///
/// A new cluster has this level at once, and an upgraded one after the operator has finished the upgrade. Until then
/// nodes refuse commands of this level, and every older feature must work without them.
pub const FEATURE_LEVEL: FeatureLevel = FeatureLevel(11);

/// The level of the previous release. This program opens the data of every level, but takes writes only from this one
/// on, and runs beside no program with a lower one.
pub const FEATURE_LEVEL_MIN: FeatureLevel = FEATURE_LEVEL.previous();

/// The version that has [`FEATURE_LEVEL_MIN`], for messages.
pub const PREVIOUS_RELEASE: &str = "0.6";

impl FeatureLevel {
    /// The level of the release before the one with this level.
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl ClusterTime {
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `self` to `later`, or zero if `later` has passed.
    pub fn ms_until(self, later: Self) -> u64 {
        later.0.saturating_sub(self.0)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::IntoDeserializer;
    use serde::de::value::StrDeserializer;

    use super::*;

    #[test]
    fn names_are_checked() {
        assert!(InstanceId::parse("web-1").is_ok());
        assert!(InstanceId::parse("http://a/b?c=d").is_ok());
        assert_eq!(InstanceId::parse(""), Err(NameError::Empty));
        assert_eq!(InstanceId::parse("a\nb"), Err(NameError::ControlCharacter));
        assert_eq!(InstanceId::parse("a\u{85}b"), Err(NameError::ControlCharacter));
        assert_eq!(InstanceId::parse("a\u{1f}b"), Err(NameError::ControlCharacter));
        assert_eq!(InstanceId::parse("a\u{7f}b"), Err(NameError::ControlCharacter));
        assert!(InstanceId::parse("café ~").is_ok());
        assert_eq!(InstanceId::parse("watch"), Err(NameError::Reserved { word: "watch" }));
        assert!(InstanceId::parse(&"x".repeat(256)).is_ok());
        assert_eq!(InstanceId::parse(&"x".repeat(257)), Err(NameError::TooLong { bytes: 257, max: 256 }));
        assert_eq!(TenantId::parse("a b"), Err(NameError::NotPlain));
    }

    #[test]
    fn names_have_the_order_of_their_texts() {
        let texts = ["a", "a", "ab", "b"];
        let names = texts.map(|text| TenantId::parse(text).unwrap());
        for (name, text) in names.iter().zip(texts) {
            assert_eq!(names.clone().map(|other| name.cmp(&other)), texts.map(|other| text.cmp(other)));
        }
    }

    #[test]
    fn p13_invalid_names_are_not_decoded() {
        fn read<T: for<'de> Deserialize<'de>>(text: &str) -> Result<T, String> {
            let text: StrDeserializer<'_, serde::de::value::Error> = text.into_deserializer();
            T::deserialize(text).map_err(|error| error.to_string())
        }
        assert_eq!(read("web-1"), InstanceId::parse("web-1").map_err(|_| String::new()));
        assert_eq!(read::<InstanceId>("watch").unwrap_err(), "`watch` is reserved");
        assert_eq!(read::<InstanceId>(&"x".repeat(257)).unwrap_err(), "is 257 bytes long, at most 256 are allowed");
        assert_eq!(read::<ServiceName>("a\nb").unwrap_err(), "must not contain control characters");
        assert_eq!(read::<TenantId>("").unwrap_err(), "must not be empty");
        assert!(read::<TenantId>("a b").is_err());
    }
}
