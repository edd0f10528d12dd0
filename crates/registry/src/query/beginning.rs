//! Finds instances by how a name begins, for people who type it into a search field.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ids::InstanceId;
use crate::index::slots::{Posting, Slots};
use crate::index::{Index, Slot};
use crate::registration::RegistrationView;
use crate::state::ById;

/// Matches an instance if its id begins with a text, or if the name of its service does. Upper and lower case differ
/// only in ids, because the index has ids as they are spelled.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Box<str>", into = "Box<str>")]
pub struct Beginning {
    text: Box<str>,
    lower_case: Box<str>,
}

impl From<Box<str>> for Beginning {
    fn from(text: Box<str>) -> Self {
        Self { lower_case: text.to_lowercase().into(), text }
    }
}

impl From<Beginning> for Box<str> {
    fn from(beginning: Beginning) -> Self {
        beginning.text
    }
}

/// Whether a name begins with a text in lower case, whatever the case of its letters.
pub fn begins_in_any_case(name: &str, lower_case: &str) -> bool {
    match name.is_ascii() {
        // Most names are like this, and cost no allocation.
        true => {
            let begin = name.as_bytes().get(..lower_case.len());
            begin.is_some_and(|begin| begin.eq_ignore_ascii_case(lower_case.as_bytes()))
        }
        false => name.to_lowercase().starts_with(lower_case),
    }
}

/// The ids of one tenant, in order.
pub(crate) trait OrderedIds {
    /// Adds the slots of the instances whose ids begin with a text.
    fn add_beginning_with(&self, text: &str, slots: &mut RoaringBitmap);
}

impl OrderedIds for BTreeMap<ById, Slot> {
    fn add_beginning_with(&self, text: &str, slots: &mut RoaringBitmap) {
        // All ids before this one begin with the text, and need not be read.
        let late = format!("{text}{}", char::MAX);
        slots.extend(self.range::<str, _>((Included(text), Excluded(&*late))).map(|(_, slot)| *slot));
        let following = self.range::<str, _>((Included(&*late), Unbounded));
        slots.extend(following.take_while(|(id, _)| id.id().starts_with(text)).map(|(_, slot)| *slot));
    }
}

/// Several peers can have an instance with the same id.
impl OrderedIds for BTreeMap<InstanceId, SmallVec<Slot, 1>> {
    fn add_beginning_with(&self, text: &str, slots: &mut RoaringBitmap) {
        let following = self.range::<str, _>((Included(text), Unbounded));
        slots.extend(
            following.take_while(|(id, _)| id.as_str().starts_with(text)).flat_map(|(_, slots)| slots).copied(),
        );
    }
}

impl Beginning {
    pub(crate) fn matches(&self, registration: &RegistrationView<'_>) -> bool {
        registration.id.starts_with(&*self.text) || begins_in_any_case(registration.name, &self.lower_case)
    }

    /// The slots of all matching instances.
    pub(crate) fn slots(&self, index: &Index, ids: &dyn OrderedIds) -> Slots {
        let mut slots = RoaringBitmap::default();
        ids.add_beginning_with(&self.text, &mut slots);
        let groups = Slots::union(&index.with_names_beginning(&self.lower_case).collect::<Vec<_>>());
        Slots::union(&[&Slots::Many(slots), &index.members(&groups)].map(Posting::List))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ServiceName;
    use crate::instance::Instance;
    use crate::query::filter::Filter;
    use crate::registration::Registration;

    proptest! {
        /// Few letters, so that many names have the same beginning. Some change their length with their case.
        #[test]
        fn beginning_finds_names_in_any_case_and_ids_as_spelled(
            names in proptest::collection::vec("([abAB.-]{1,4}|[aAΣσςİiı\u{307}ẞßK]{1,3})", 1..20),
            text in "([abAB.-]{0,3}|[aAΣσςİiı\u{307}ẞßK]{1,2}|i-[0-9]?)",
        ) {
            let (mut index, mut ids) = (Index::new(7), BTreeMap::<InstanceId, SmallVec<Slot, 1>>::new());
            let filter = Filter { beginning: Some(Box::<str>::from(&*text).into()), ..Filter::default() };
            let mut expected = Vec::new();
            for (slot, name) in (0..).zip(&names) {
                let id = InstanceId::parse(&format!("{}-{slot}", if slot % 2 == 0 { "i" } else { "I" })).unwrap();
                let service = ServiceName::parse(name).unwrap();
                let instance = Instance::for_test("t", &Registration::new(id.clone(), service, "http://a", 1_000));
                index.insert(slot, &instance);
                let matches = name.to_lowercase().starts_with(&text.to_lowercase()) || id.as_str().starts_with(&text);
                prop_assert_eq!(filter.matches(&instance), matches, "{} {} for {}", id, name, text);
                expected.extend(matches.then_some(slot));
                ids.entry(id).or_default().push(slot);
            }
            prop_assert!(filter.find(&index, &ids).slots().iter().eq(expected));
        }
    }
}
