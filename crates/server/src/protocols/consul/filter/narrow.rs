//! Translates an expression into a lookup, which finds at least the instances that match. The expression itself then
//! judges only those.

use rollcall_registry::Lookup;

use super::super::document::CheckStatus;
use super::super::keys;
use super::{Comparison, Field, FieldValue, Operator, Term};
use crate::registration::naming::name_behind;

/// Writes wait for a lookup, and not for a scan. So further comparisons narrow nothing.
const COMPARISONS_MAX: usize = 64;

/// The key in `Meta` whose changes outdate no answer.
pub(super) const LOAD: &str = "load";

/// None if any instance may match.
pub(super) fn lookup(term: &Term) -> Option<Lookup> {
    narrow(term, true, &mut 0)
}

/// Finds the instances for which a term may have this `result`.
fn narrow(term: &Term, result: bool, comparisons: &mut usize) -> Option<Lookup> {
    match (term, result) {
        (Term::All(terms), true) | (Term::Any(terms), false) => {
            let parts: Vec<_> = terms.iter().filter_map(|term| narrow(term, result, comparisons)).collect();
            (!parts.is_empty()).then_some(Lookup::All(parts))
        }
        (Term::Any(terms), true) | (Term::All(terms), false) => {
            terms.iter().map(|term| narrow(term, result, comparisons)).collect::<Option<_>>().map(Lookup::Any)
        }
        (Term::Not(term), _) => narrow(term, !result, comparisons),
        (Term::Comparison(comparison), _) => {
            let found = compared(comparison, result != comparison.is_negated)?;
            *comparisons += 1;
            (*comparisons <= COMPARISONS_MAX).then_some(found)
        }
    }
}

/// Finds the instances with a value for which the operator `holds`, or does not. Each service has a check, so what is
/// true of all its checks is true of one.
fn compared(Comparison { field, key, operator, .. }: &Comparison, holds: bool) -> Option<Lookup> {
    match (field, key.as_deref(), operator) {
        (Field::CheckStatus, ..) => {
            let fits = |status: &CheckStatus| operator.holds(FieldValue::Text(status.as_str())) == holds;
            Some(Lookup::Any(CheckStatus::ALL.into_iter().filter(fits).map(keys::with_status).collect()))
        }
        (Field::Meta, Some(key), Operator::IsEmpty) => with_meta(key, None).filter(|_| !holds),
        _ if !holds => None,
        (Field::Node | Field::Address, _, Operator::Equals(address)) => Some(keys::on_node(address)),
        // The checks of a machine name no service.
        (Field::CheckServiceId | Field::CheckServiceName, _, Operator::Equals(text)) if text.is_empty() => None,
        (Field::Id | Field::CheckServiceId, _, Operator::Equals(id)) => Some(keys::with_service_id(id)),
        (Field::Name | Field::CheckServiceName, _, Operator::Equals(name)) => {
            let names = [name.clone()].into_iter().chain(name_behind(name));
            Some(Lookup::Any(names.map(|name| Lookup::Name(name.into())).collect()))
        }
        (Field::Tags, _, Operator::Contains(tag)) => Some(Lookup::Tag(tag.as_str().into())),
        (Field::CheckId, _, Operator::Equals(id)) | (Field::Checks, _, Operator::Contains(id)) => {
            Some(keys::with_check_id(id))
        }
        (Field::Meta, Some(key), Operator::Equals(value)) => with_meta(key, Some(value)),
        (Field::Meta, Some(key), _) => with_meta(key, None),
        (Field::Meta, None, Operator::Contains(key)) => with_meta(key, None),
        _ => None,
    }
}

/// `Meta` has more than the metadata: see [`ServiceView::meta`](super::ServiceView::meta).
fn with_meta(key: &str, value: Option<&str>) -> Option<Lookup> {
    let own = value.map_or_else(|| Lookup::LabelKey(key.into()), |value| Lookup::Label(key.into(), value.into()));
    let added = match key {
        "version" => Lookup::Version(value?.into()),
        "region" => Lookup::Region(value?.into()),
        "zone" => Lookup::Zone(value?.into()),
        "capabilities" | "secure" | LOAD => return None,
        _ => return Some(own),
    };
    Some(Lookup::Any(vec![own, added]))
}
