//! The types of a card's members, in both generations of A2A. One wrong type breaks clients that read many cards, so
//! the node refuses such a card, and names every fault.

use serde_json::{Value, json};

use crate::http::{Faults, kind_of, shown};

/// The type of a JSON value. `null` counts as a missing member.
enum Type {
    Text,
    Flag,
    List(&'static Type),
    /// An object with these members. It may have others, because later versions do.
    Object(&'static [(&'static str, Type)]),
    /// An object with any names, whose values have this type.
    Map(&'static Type),
}

use Type::{Flag, List, Map, Object, Text};

const TEXTS: Type = List(&Text);
const ANY_OBJECT: Type = Object(&[]);

const INTERFACE: Type = Object(&[
    ("url", Text),
    ("protocolBinding", Text),
    ("protocolVersion", Text),
    ("tenant", Text),
    // In 0.3.
    ("transport", Text),
]);

const REQUIREMENT: Type = Object(&[("schemes", Map(&Object(&[("list", TEXTS)])))]);

const SKILL: Type = Object(&[
    ("id", Text),
    ("name", Text),
    ("description", Text),
    ("tags", TEXTS),
    ("examples", TEXTS),
    ("inputModes", TEXTS),
    ("outputModes", TEXTS),
    ("securityRequirements", List(&REQUIREMENT)),
    ("security", List(&Map(&TEXTS))),
]);

const EXTENSION: Type = Object(&[("uri", Text), ("description", Text), ("required", Flag), ("params", ANY_OBJECT)]);

const SIGNATURE: Type = Object(&[("protected", Text), ("signature", Text), ("header", ANY_OBJECT)]);

const CARD: Type = Object(&[
    ("name", Text),
    ("description", Text),
    ("version", Text),
    ("supportedInterfaces", List(&INTERFACE)),
    ("provider", Object(&[("organization", Text), ("url", Text)])),
    ("documentationUrl", Text),
    ("iconUrl", Text),
    (
        "capabilities",
        Object(&[
            ("streaming", Flag),
            ("pushNotifications", Flag),
            ("stateTransitionHistory", Flag),
            ("extendedAgentCard", Flag),
            ("extensions", List(&EXTENSION)),
        ]),
    ),
    ("securitySchemes", Map(&ANY_OBJECT)),
    ("securityRequirements", List(&REQUIREMENT)),
    ("defaultInputModes", TEXTS),
    ("defaultOutputModes", TEXTS),
    ("skills", List(&SKILL)),
    ("signatures", List(&SIGNATURE)),
    // In 0.3.
    ("url", Text),
    ("preferredTransport", Text),
    ("protocolVersion", Text),
    ("additionalInterfaces", List(&INTERFACE)),
    ("security", List(&Map(&TEXTS))),
    ("supportsAuthenticatedExtendedCard", Flag),
]);

/// Reports every member with a wrong type. Puts an empty value of the right type in its place, so that the rest of
/// the card can be checked too.
pub(super) fn check(card: &mut Value, faults: &mut Faults) {
    CARD.check("", card, faults);
}

impl Type {
    fn check(&self, path: &str, value: &mut Value, faults: &mut Faults) {
        let inner = |name: &str| shown(if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") });
        match (self, value) {
            (Text, Value::String(_)) | (Flag, Value::Bool(_)) => {}
            (List(item), Value::Array(items)) => {
                let items = items.iter_mut().enumerate();
                items.for_each(|(n, value)| item.check(&format!("{path}[{n}]"), value, faults));
            }
            (Object(members), Value::Object(values)) => {
                for (name, member) in *members {
                    if let Some(value) = values.get_mut(*name).filter(|value| !value.is_null()) {
                        member.check(&inner(name), value, faults);
                    }
                }
            }
            (Map(member), Value::Object(values)) => {
                values.iter_mut().for_each(|(name, value)| member.check(&inner(name), value, faults));
            }
            (Text | Flag | List(_) | Object(_) | Map(_), other) => {
                faults.push(path, format!("must be {}, is {}", self.name(), kind_of(other)));
                *other = self.empty();
            }
        }
    }

    /// A value that lacks everything. A list has one such item, so that it does not count as missing.
    fn empty(&self) -> Value {
        match self {
            Text => json!(""),
            Flag => json!(false),
            List(item) => json!([item.empty()]),
            Object(_) | Map(_) => json!({}),
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Text => "a string",
            Flag => "true or false",
            List(_) => "a list",
            Object(_) | Map(_) => "an object",
        }
    }
}
