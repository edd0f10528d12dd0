//! Who may see an instance. Queries, indexes and watches apply the same rule.
//!
//! A client sees no instance of another tenant. Within the tenant, the instance's visibility decides. A client without
//! an identity sees only `public` instances, if requests must have an identity.
//!
//! | visibility   | seen by |
//! |--------------|---------|
//! | `public`     | all clients; other clusters receive it too |
//! | `internal`   | all clients |
//! | `restricted` | its owner, the client that registered it, and the clients in its metadata `allowed_requesters` |
//! | `private`    | its owner, and the client that registered it |

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::ids::PrincipalId;
use crate::instance::Instance;
use crate::metadata::MetadataValue;
use crate::registration::{RegistrationView, Visibility};

/// The metadata key with the list of clients that may see a restricted instance. Only the value in the registration
/// counts: a heartbeat cannot change it.
pub const ALLOWED_REQUESTERS: &str = "allowed_requesters";

/// The client for which a query runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Viewer {
    /// An operator of the tenant, or any client if requests need no identity.
    #[default]
    All,
    /// A client of the tenant.
    One {
        /// The client's name, as in owners and allowed requesters.
        name: Box<str>,
        /// The client's principal, if it has one. It is compared with that of the registration.
        principal: Option<PrincipalId>,
    },
    /// A client without an identity, where requests must have one.
    #[serde(rename = "Stranger")] // Part of a hash in cursors.
    Anonymous,
    /// A client that may query the tenant, but has no known name.
    Unnamed,
}

impl Viewer {
    pub fn named(name: &str) -> Self {
        Self::One { name: name.into(), principal: None }
    }

    pub fn sees(&self, instance: &Instance) -> bool {
        *self == Self::All || self.sees_registration(instance, &instance.registration())
    }

    /// Like [`Self::sees`], for callers that already have the view of the registration.
    pub(crate) fn sees_registration(&self, instance: &Instance, registration: &RegistrationView<'_>) -> bool {
        match (self, registration.visibility) {
            (Self::All, _) | (_, Visibility::Public) => true,
            (Self::Anonymous, _) => false,
            (_, Visibility::Internal) => true,
            (Self::Unnamed, _) => false,
            (Self::One { name, principal }, _) => is_shown_to(name, principal.as_ref(), instance, registration),
        }
    }
}

/// Whether a [`Viewer::One`] sees the instance.
pub(crate) fn is_shown_to(
    name: &str,
    principal: Option<&PrincipalId>,
    instance: &Instance,
    registration: &RegistrationView<'_>,
) -> bool {
    matches!(registration.visibility, Visibility::Public | Visibility::Internal)
        || registration.owner == Some(name)
        || principal.is_some_and(|own| instance.rare.registered_by() == Some(own))
        || allowed(registration).any(|one| one == in_json(name))
}

/// The principal that registered a restricted or private instance.
pub(crate) fn registrant(instance: &Instance, visibility: Visibility) -> Option<&PrincipalId> {
    match visibility {
        Visibility::Restricted | Visibility::Private => instance.rare.registered_by(),
        Visibility::Public | Visibility::Internal => None,
    }
}

/// The allowed requesters of a restricted instance, each escaped as in JSON. For other instances, the list is empty.
pub(crate) fn allowed<'a>(registration: &RegistrationView<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
    let named = match registration.visibility {
        Visibility::Restricted => registration.metadata.get(ALLOWED_REQUESTERS),
        Visibility::Public | Visibility::Internal | Visibility::Private => None,
    };
    let list = match named {
        Some(MetadataValue::Json(json)) => json.strip_prefix('['),
        Some(MetadataValue::Text(_)) | None => None,
    };
    TextsOfList(list.unwrap_or_default())
}

/// Escapes a name as compact JSON does. Names have no control characters.
pub(crate) fn in_json(name: &str) -> Cow<'_, str> {
    if name.contains(['"', '\\']) { name.replace('\\', r"\\").replace('"', "\\\"").into() } else { name.into() }
}

/// The texts of a list in compact JSON. It ends at the first item that is not a text.
struct TextsOfList<'a>(&'a str);

impl<'a> Iterator for TextsOfList<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let text = self.0.strip_prefix('"')?;
        let mut escaped = false;
        let end = text.bytes().position(|byte| {
            let ends = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            ends
        })?;
        let rest = &text[end + 1..];
        self.0 = rest.strip_prefix(',').unwrap_or_default();
        Some(&text[..end])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Metadata;
    use crate::registration::Registration;
    use crate::{InstanceId, RareFields, ServiceName};

    fn instance(
        visibility: Visibility,
        owner: Option<&str>,
        allowed: Option<MetadataValue<'_>>,
        registered_by: Option<&str>,
    ) -> Instance {
        let registration = Registration {
            visibility,
            owner: owner.map(Into::into),
            metadata: Metadata::new(allowed.map(|allowed| (ALLOWED_REQUESTERS, allowed))),
            ..Registration::new(InstanceId::parse("i").unwrap(), ServiceName::parse("s").unwrap(), "http://a", 1_000)
        };
        let rare = RareFields::new(None, Vec::new(), registered_by.map(|by| PrincipalId::parse(by).unwrap()));
        Instance { rare, ..Instance::for_test("t", &registration) }
    }

    #[test]
    fn visibility_decides_who_sees_instance() {
        use Visibility::{Internal, Private, Public, Restricted};
        let list = Some(MetadataValue::Json(r#"["friend","a \"b\" \\ c"]"#));
        let (own, foreign, none) = (Some("me"), Some("other"), None);
        // Visibility, owner, allowed requesters and registrant. Then for each viewer whether it sees the instance:
        // all, me, a friend, another client, and me by my token.
        let table = [
            (Public, foreign, None, none, [true, true, true, true, true]),
            (Internal, foreign, None, none, [true, true, true, true, true]),
            (Private, own, list, none, [true, true, false, false, false]),
            (Private, foreign, list, none, [true, false, false, false, false]),
            (Private, none, None, none, [true, false, false, false, false]),
            (Private, none, None, Some("token:1"), [true, false, false, false, true]),
            (Private, foreign, None, Some("token:1"), [true, false, false, false, true]),
            (Private, foreign, None, Some("token:2"), [true, false, false, false, false]),
            // Another client that registers an instance in my name cannot hide it from me.
            (Private, own, None, Some("token:2"), [true, true, false, false, false]),
            (Restricted, own, None, none, [true, true, false, false, false]),
            (Restricted, foreign, list, Some("token:1"), [true, false, true, false, true]),
            (Restricted, none, list, none, [true, false, true, false, false]),
            // A value that is not a list of texts allows no client.
            (Restricted, own, Some(MetadataValue::Text("friend")), none, [true, true, false, false, false]),
            (Restricted, own, Some(MetadataValue::Json("[1,\"friend\"]")), none, [true, true, false, false, false]),
            (Restricted, own, Some(MetadataValue::Json(r#"{"friend":1}"#)), none, [true, true, false, false, false]),
        ];
        let token = PrincipalId::parse("token:1").unwrap();
        let viewers = [
            Viewer::All,
            Viewer::named("me"),
            Viewer::named("friend"),
            Viewer::named("x"),
            Viewer::One { name: token.as_str().into(), principal: Some(token) },
        ];
        for (visibility, owner, allowed, by, expected) in table {
            let instance = instance(visibility, owner, allowed, by);
            let seen = viewers.each_ref().map(|viewer| viewer.sees(&instance));
            assert_eq!(seen, expected, "{visibility} {owner:?} {allowed:?} {by:?}");
            assert_eq!(Viewer::Anonymous.sees(&instance), visibility == Public, "{visibility}");
            assert_eq!(Viewer::Unnamed.sees(&instance), matches!(visibility, Public | Internal), "{visibility}");
        }
    }

    #[test]
    fn allowed_requesters_match_despite_json_escapes() {
        let list = Some(MetadataValue::Json(r#"["a \"b\" \\ c","\\","x"]"#));
        let instance = instance(Visibility::Restricted, None, list, None);
        for name in ["a \"b\" \\ c", "\\", "x"] {
            assert!(Viewer::named(name).sees(&instance), "{name}");
        }
        for name in ["a", "\"", "a \\\"b\\\" \\\\ c", "\",\"x", ""] {
            assert!(!Viewer::named(name).sees(&instance), "{name}");
        }
    }
}
