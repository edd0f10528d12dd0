//! Consul's filter expressions: `Service.Meta.env == prod and "gpu" in Service.Tags`.
//!
//! `parse` reads an expression, `fields` has the names that each list knows, and this module evaluates it. An unknown
//! name is a fault: otherwise a typing error would find no instance. An expression runs in linear time, whatever a
//! client writes. `narrow` finds the instances that are worth evaluating.

mod fields;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod narrow;
mod parse;
mod patterns;

use std::hash::{Hash, Hasher};

use regex::Regex;
use rollcall_registry::Lookup;

use super::status::Check;
use super::view::ServiceView;

use fields::Field;
pub(super) use fields::{Fields, fields_of};
use parse::FilterError;

/// An expression for the entries of one list.
#[derive(Debug)]
pub(super) struct Expression {
    text: Box<str>,
    term: Term,
}

impl Hash for Expression {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.text.hash(hasher);
    }
}

#[derive(Debug)]
enum Term {
    All(Vec<Term>),
    Any(Vec<Term>),
    Not(Box<Term>),
    Comparison(Comparison),
}

#[derive(Debug)]
struct Comparison {
    field: Field,
    /// The key in a map.
    key: Option<String>,
    operator: Operator,
    is_negated: bool,
}

#[derive(Debug)]
enum Operator {
    Equals(String),
    /// A list has this item, a map this key, or a text this part.
    Contains(String),
    Matches(Regex),
    IsEmpty,
}

/// An entry of a list.
#[derive(Clone, Copy)]
pub(super) struct Row<'r> {
    pub(super) service: &'r ServiceView<'r>,
    /// Set in a list of checks. In other lists, a field of checks means any check of the service.
    pub(super) check: Option<&'r Check>,
    pub(super) datacenter: &'r str,
}

/// The value of a field.
#[derive(Clone, Copy)]
enum FieldValue<'v> {
    /// The map has no such key.
    Missing,
    Text(&'v str),
    /// The items of a list, or the keys of a map.
    Items(&'v [&'v str]),
}

impl Expression {
    pub(super) fn parse(text: &str, fields: Fields) -> Result<Self, FilterError> {
        parse::parse(text, fields).map(|term| Self { text: text.into(), term })
    }

    pub(super) fn matches(&self, row: Row<'_>) -> bool {
        self.term.matches(&|comparison| comparison.matches(row))
    }

    /// For an entry in a list of checks that names no service.
    pub(super) fn matches_machine_check(&self, node: &str, check: &Check) -> bool {
        self.term.matches(&|Comparison { field, operator, is_negated, .. }| {
            let value = match field {
                Field::Node => FieldValue::Text(node),
                Field::Tags => FieldValue::Items(&[]),
                field => FieldValue::Text(check_text(*field, check)),
            };
            operator.holds(value) != *is_negated
        })
    }

    /// Finds at least the instances that match. None if no index helps.
    pub(super) fn lookup(&self) -> Option<Lookup> {
        narrow::lookup(&self.term)
    }

    pub(super) fn reads_load(&self) -> bool {
        self.term.reads_load()
    }
}

impl Term {
    fn reads_load(&self) -> bool {
        match self {
            Self::All(terms) | Self::Any(terms) => terms.iter().any(Self::reads_load),
            Self::Not(term) => term.reads_load(),
            Self::Comparison(Comparison { field: Field::Meta, key, operator, .. }) => match (key, operator) {
                (Some(key), _) | (None, Operator::Contains(key)) => key == narrow::LOAD,
                (None, _) => true,
            },
            Self::Comparison(_) => false,
        }
    }

    fn matches(&self, holds: &dyn Fn(&Comparison) -> bool) -> bool {
        match self {
            Self::All(terms) => terms.iter().all(|term| term.matches(holds)),
            Self::Any(terms) => terms.iter().any(|term| term.matches(holds)),
            Self::Not(term) => !term.matches(holds),
            Self::Comparison(comparison) => holds(comparison),
        }
    }
}

impl Comparison {
    fn matches(&self, row: Row<'_>) -> bool {
        let Row { service, check, datacenter } = row;
        let test = |value: FieldValue<'_>| self.operator.holds(value) != self.is_negated;
        let text = |text: &str| test(FieldValue::Text(text));
        let name =
            || service.names().iter().any(|name| self.operator.holds(FieldValue::Text(name))) != self.is_negated;
        let mut checks = check.map_or(&service.checks[..], std::slice::from_ref).iter();
        match self.field {
            Field::EmptyText => text(""),
            Field::False => text("false"),
            Field::Zero => text("0"),
            Field::EmptyMap if self.key.is_some() => test(FieldValue::Missing),
            Field::EmptyMap => test(FieldValue::Items(&[])),
            Field::Node => text(service.node()),
            Field::NodeId => text(&service.node_id()),
            Field::NodeAddress => text(service.node_address()),
            Field::TaggedAddresses => match &self.key {
                Some(key) => {
                    let (tag, part) = key.rsplit_once('.').unwrap_or((key, "Address"));
                    match (service.tagged_addresses().find(|(known, ..)| *known == tag), part) {
                        (Some((_, address, _)), "Address") => text(address),
                        (Some((.., port)), "Port") => text(&port.to_string()),
                        _ => test(FieldValue::Missing),
                    }
                }
                None => test(FieldValue::Items(&service.tagged_addresses().map(|(tag, ..)| tag).collect::<Vec<_>>())),
            },
            Field::Address => text(&service.address),
            Field::Datacenter => text(datacenter),
            Field::Id => text(service.id()),
            Field::Name => name(),
            Field::Tags => test(FieldValue::Items(&service.registration.tags.collect::<Vec<_>>())),
            Field::Port => text(&service.port.to_string()),
            Field::Weight => text(&service.registration.weight.to_string()),
            Field::WarningWeight => text(&service.warning_weight().to_string()),
            Field::EnableTagOverride => text(if service.enable_tag_override() { "true" } else { "false" }),
            Field::Meta => {
                let meta = service.meta();
                match &self.key {
                    Some(key) => {
                        let value = meta.iter().find(|(known, _)| known == key);
                        test(value.map_or(FieldValue::Missing, |(_, value)| FieldValue::Text(value)))
                    }
                    None => test(FieldValue::Items(&meta.iter().map(|(key, _)| *key).collect::<Vec<_>>())),
                }
            }
            Field::Checks => {
                let ids: Vec<_> = service.checks.iter().map(|check| &*check.id).collect();
                test(FieldValue::Items(&ids))
            }
            Field::CheckServiceId => checks.any(|check| text(if check.is_of_machine { "" } else { service.id() })),
            Field::CheckServiceName => checks.any(|check| if check.is_of_machine { text("") } else { name() }),
            Field::CheckId
            | Field::CheckName
            | Field::CheckStatus
            | Field::CheckNotes
            | Field::CheckOutput
            | Field::CheckType => checks.any(|check| text(check_text(self.field, check))),
        }
    }
}

/// Empty for the fields of a service.
fn check_text(field: Field, check: &Check) -> &str {
    match field {
        Field::CheckId => &check.id,
        Field::CheckName => &check.name,
        Field::CheckStatus => check.status.as_str(),
        Field::CheckNotes => &check.notes,
        Field::CheckOutput => &check.output,
        Field::CheckType => check.kind.as_str(),
        _ => "",
    }
}

impl Operator {
    fn holds(&self, value: FieldValue<'_>) -> bool {
        match (self, value) {
            (Self::IsEmpty, FieldValue::Missing) => true,
            (_, FieldValue::Missing) => false,
            (Self::Equals(wanted), FieldValue::Text(text)) => text == wanted,
            (Self::Contains(wanted), FieldValue::Text(text)) => text.contains(&**wanted),
            (Self::Matches(pattern), FieldValue::Text(text)) => pattern.is_match(text),
            (Self::IsEmpty, FieldValue::Text(text)) => text.is_empty(),
            (Self::Equals(wanted) | Self::Contains(wanted), FieldValue::Items(items)) => items.contains(&&**wanted),
            (Self::Matches(pattern), FieldValue::Items(items)) => items.iter().any(|item| pattern.is_match(item)),
            (Self::IsEmpty, FieldValue::Items(items)) => items.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests;
