//! Folds texts, so that queries find several spellings of a name: names, tags and capabilities into labels of DNS
//! names, and names into lower case.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::index::property::Property;
use crate::registration::RegistrationView;

/// The longest label of a DNS name, in bytes.
const LABEL_BYTES_MAX: usize = 63;

/// Returns the label under which DNS finds a text. ASCII letters become lower case. Each run of ASCII characters other
/// than letters and digits becomes one hyphen, except at the ends. The rest stays.
///
/// None if nothing is left, or more than a label can hold. DNS does not find such a text.
pub fn fold(text: &str) -> Option<Cow<'_, str>> {
    if is_folded(text) {
        return (text.len() <= LABEL_BYTES_MAX).then_some(Cow::Borrowed(text));
    }
    let mut label = String::new();
    for part in text.split(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric()).filter(|part| !part.is_empty()) {
        if !label.is_empty() {
            label.push('-');
        }
        label.push_str(part);
        if label.len() > LABEL_BYTES_MAX {
            return None;
        }
    }
    label.make_ascii_lowercase();
    (!label.is_empty()).then_some(Cow::Owned(label))
}

/// Whether folding changes nothing. Most names are like this, and cost no allocation.
fn is_folded(text: &str) -> bool {
    let mut after_hyphen = true;
    for byte in text.bytes() {
        match byte {
            b'-' if !after_hyphen => after_hyphen = true,
            b'a'..=b'z' | b'0'..=b'9' | 0x80.. => after_hyphen = false,
            _ => return false,
        }
    }
    !after_hyphen
}

/// The label of a text that differs from it. The index needs no second property for a text that is its own label.
pub(crate) fn other_label(text: &str) -> Option<String> {
    match fold(text) {
        Some(Cow::Owned(label)) => Some(label),
        Some(Cow::Borrowed(_)) | None => None,
    }
}

/// A name in Unicode lower case, if that differs from the name. The index needs no second property for other names.
pub(crate) fn other_case(name: &str) -> Option<String> {
    // Most names are like this, and cost no allocation.
    if name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return None;
    }
    Some(name.to_lowercase()).filter(|lower| lower != name)
}

/// A folded text that an instance must have. A variant holds the label into which a name, tag or capability must
/// [fold], unless it says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FoldedText {
    Name(Box<str>),
    Tag(Box<str>),
    Capability(Box<str>),
    NameOrCapability(Box<str>),
    /// The service's name in lower case. Only [`Self::name_in_any_case`] makes it.
    NameInAnyCase(Box<str>),
}

impl FoldedText {
    /// The service's name, whatever the case of its letters. Unlike a label, it has no length limit, and every other
    /// character counts.
    pub fn name_in_any_case(text: &str) -> Self {
        Self::NameInAnyCase(text.to_lowercase().into())
    }

    /// An instance matches if it has one of these properties.
    pub(crate) fn properties(&self) -> SmallVec<Property<'_>, 4> {
        match self {
            Self::Name(label) => SmallVec::from([Property::Name(label), Property::FoldedName(label)]),
            Self::Tag(label) => SmallVec::from([Property::Tag(label), Property::FoldedTag(label)]),
            Self::Capability(label) => {
                SmallVec::from([Property::Capability(label), Property::FoldedCapability(label)])
            }
            Self::NameOrCapability(label) => SmallVec::from([
                Property::Name(label),
                Property::FoldedName(label),
                Property::Capability(label),
                Property::FoldedCapability(label),
            ]),
            Self::NameInAnyCase(name) => SmallVec::from([Property::Name(name), Property::LowerCaseName(name)]),
        }
    }

    pub(crate) fn matches(&self, registration: &RegistrationView<'_>) -> bool {
        let folds_into = |text: &str, label: &str| fold(text).is_some_and(|folded| *folded == *label);
        let has_capability =
            |label: &str| { registration.capabilities }.any(|capability| folds_into(capability.name, label));
        match self {
            Self::Name(label) => folds_into(registration.name, label),
            Self::Tag(label) => { registration.tags }.any(|tag| folds_into(tag, label)),
            Self::Capability(label) => has_capability(label),
            Self::NameOrCapability(label) => folds_into(registration.name, label) || has_capability(label),
            Self::NameInAnyCase(name) => {
                *other_case(registration.name).as_deref().unwrap_or(registration.name) == **name
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::index::{Index, Slot};
    use crate::instance::Instance;
    use crate::query::filter::Filter;
    use crate::registration::Registration;
    use crate::{InstanceId, ServiceName};

    #[test]
    fn fold_joins_spellings_of_one_name() {
        for text in ["Weather Agent", "weather_agent", "weather-agent", "--Weather.._ /agent!"] {
            assert_eq!(fold(text).as_deref(), Some("weather-agent"), "{text}");
        }
        assert_eq!(fold("web.api/v2").as_deref(), Some("web-api-v2"));
        assert_eq!(fold("Grüße ÄB").as_deref(), Some("grüße-Äb"), "only ASCII letters change");
        for text in ["", "-", "_._", "!"] {
            assert_eq!(fold(text), None, "{text:?}");
        }
    }

    #[test]
    fn lower_case_name_needs_no_second_property() {
        for name in ["web", "payment-service", "web.api/v2_3", "grüße", "οδος"] {
            assert_eq!(other_case(name), None, "{name}");
        }
        assert_eq!(other_case("Payment-SERVICE").as_deref(), Some("payment-service"));
        assert_eq!(other_case("ΟΔΟΣ").as_deref(), Some("οδος"));
    }

    #[test]
    fn fold_limits_the_label_and_not_the_text() {
        let longest = "x".repeat(LABEL_BYTES_MAX);
        assert_eq!(fold(&longest).as_deref(), Some(&*longest));
        assert_eq!(fold(&format!("__{longest}__")).as_deref(), Some(&*longest));
        assert_eq!(fold(&format!("{longest}x")), None);
        assert_eq!(fold(&format!("{longest}X")), None);
    }

    proptest! {
        #[test]
        fn folded_text_is_a_label_of_its_own(text in "([a-zA-Z0-9äÖ_. -]{0,9}|\\PC{0,80})") {
            let Some(label) = fold(&text) else { return Ok(()) };
            prop_assert!((1..=LABEL_BYTES_MAX).contains(&label.len()));
            prop_assert!(matches!(fold(&label), Some(Cow::Borrowed(again)) if again == &*label), "{label}");
            // The naive rule, character by character.
            let mapped: String = text.chars().map(|c| match c {
                c if c.is_ascii_alphanumeric() || !c.is_ascii() => c.to_ascii_lowercase(),
                _ => ' ',
            }).collect();
            prop_assert_eq!(mapped.split(' ').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-"), &*label);
            let found_by = other_label(&text);
            prop_assert_eq!(found_by.as_deref().unwrap_or(&text), &*label);
        }

        /// Few letters, so that many names differ only in their case. Some change their length or depend on the next
        /// letter.
        #[test]
        fn name_in_any_case_differs_only_in_case(
            names in proptest::collection::vec("([abAB.-]{1,3}|[aAΣσςİiı\u{307}ẞß]{1,3}|x{250}[yY])", 1..20),
            text in "([abAB.-]{1,3}|[aAΣσςİiı\u{307}ẞß]{1,3}|x{250}[yY])",
        ) {
            let (mut index, wanted) = (Index::new(7), FoldedText::name_in_any_case(&text));
            let filter = Filter { folded: vec![wanted], ..Filter::default() };
            let mut found = Vec::new();
            for (slot, name) in (0..).zip(&names) {
                let (id, name) = (InstanceId::parse("i").unwrap(), ServiceName::parse(name).unwrap());
                let instance = Instance::for_test("t", &Registration::new(id, name.clone(), "http://a", 1_000));
                index.insert(slot, &instance);
                let has_name = name.as_str().to_lowercase() == text.to_lowercase();
                prop_assert_eq!(filter.matches(&instance), has_name, "{} for {}", name, text);
                found.extend(has_name.then_some(slot));
            }
            let ids = BTreeMap::<InstanceId, SmallVec<Slot, 1>>::new();
            prop_assert!(filter.find(&index, &ids).slots().iter().eq(found));
        }
    }
}
