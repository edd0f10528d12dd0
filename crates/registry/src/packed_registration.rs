//! A registration as one packed text, which is read in place.

use std::borrow::Cow;
use std::fmt;

use arcstr::ArcStr;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::instance_reader::KnownTexts;
use crate::packed::{self, Malformed, Unpacker};
use crate::registration::{ExtrasView, FirstFields, RegistrationView, divide, divide_extras};

/// A registration in one text, as it is sent, stored and digested. Equal registrations have equal texts, so one
/// comparison shows whether an agent registers the same again. The text is checked once, and then read in place.
///
/// The instances of a service usually differ only in their ids and URLs. So in memory the text can be in two parts, and
/// instances share the second, which begins after the URL.
#[derive(Clone)]
pub struct PackedRegistration {
    /// The whole text, or its first part.
    text: ArcStr,
    /// The second part. Empty if `text` is whole.
    common: ArcStr,
}

const CHECKED: &str = "a packed registration is checked when it comes in";

impl PackedRegistration {
    /// For a text that was packed here, or checked.
    pub(crate) fn from_checked(text: &str) -> Self {
        Self { text: text.into(), common: ArcStr::new() }
    }

    /// Checks a stored text. If `known` has the part after the URL, the registration shares that, and it needs no
    /// second check.
    pub(crate) fn read(text: &str, known: &mut KnownTexts) -> Result<Self, Malformed> {
        let (first, later) = divide([text, ""])?;
        let shared = match known.get(later) {
            Some(shared) => {
                first.check()?;
                Some(shared)
            }
            None => {
                RegistrationView::unpack([text, ""]).and_then(RegistrationView::check)?;
                known.note(later)
            }
        };
        Ok(match shared {
            Some(common) => Self { text: text[..text.len() - later.len()].into(), common },
            None => Self::from_checked(text),
        })
    }

    pub fn id(&self) -> &str {
        id_in(&self.text)
    }

    pub fn ttl_ms(&self) -> u32 {
        self.times_ms()[0]
    }

    pub fn reap_after_ms(&self) -> u32 {
        self.times_ms()[1]
    }

    /// The two numbers after the id.
    fn times_ms(&self) -> [u32; 2] {
        let mut rest = Unpacker(&self.text);
        let _id = rest.text().expect(CHECKED);
        [rest.number32(), rest.number32()].map(|ms| ms.expect(CHECKED))
    }

    pub fn view(&self) -> RegistrationView<'_> {
        RegistrationView::unpack(self.parts()).expect(CHECKED)
    }

    /// The text. The second part may be empty.
    pub(crate) fn parts(&self) -> [&str; 2] {
        [&self.text, &self.common]
    }

    fn whole(&self) -> Cow<'_, str> {
        if self.common.is_empty() { Cow::Borrowed(&self.text) } else { self.parts().concat().into() }
    }

    /// The first part, which has the id, or the whole text.
    pub(crate) fn first_part(&self) -> &ArcStr {
        &self.text
    }

    /// What the registration has after its URL.
    pub(crate) fn common(&self) -> &str {
        if self.common.is_empty() { self.divided().1 } else { &self.common }
    }

    fn divided(&self) -> (FirstFields<'_>, &str) {
        divide(self.parts()).expect(CHECKED)
    }

    /// The fields up to the URL, the packed text of those between them and the extras, and the extras.
    pub(crate) fn in_parts(&self) -> (FirstFields<'_>, &str, ExtrasView<'_>) {
        let (first, later) = self.divided();
        let (middle, extras) = divide_extras(later).expect(CHECKED);
        (first, middle, extras)
    }

    /// Whether the text is in two parts, so that other registrations can have the second one too.
    pub(crate) fn is_sharing(&self) -> bool {
        !self.common.is_empty()
    }

    /// This registration, but with the second part of `other` in memory. None if they differ there, or if this one
    /// already shares its second part.
    pub(crate) fn sharing(&self, other: &Self) -> Option<Self> {
        let common = self.common();
        if !self.common.is_empty() || common != other.common() {
            return None;
        }
        let first = self.text.strip_suffix(common)?;
        let shared = if other.common.is_empty() { ArcStr::from(common) } else { other.common.clone() };
        Some(Self { text: first.into(), common: shared })
    }

    /// Whether one is a clone of the other.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        ArcStr::ptr_eq(&self.text, &other.text)
    }

    pub fn bytes(&self) -> usize {
        self.text.len() + self.common.len()
    }
}

/// The id in the first part of a registration.
#[inline]
pub(crate) fn id_in(first_part: &str) -> &str {
    Unpacker(first_part).text().expect(CHECKED)
}

/// Where the parts begin does not matter.
impl PartialEq for PackedRegistration {
    fn eq(&self, other: &Self) -> bool {
        match (self.common.is_empty(), other.common.is_empty()) {
            (true, false) => self.text.strip_prefix(&*other.text) == Some(&*other.common),
            (false, true) => other == self,
            // Two texts that are in two parts are divided at the same field.
            _ => self.text == other.text && self.common == other.common,
        }
    }
}

impl Eq for PackedRegistration {}

impl fmt::Debug for PackedRegistration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view().fmt(f)
    }
}

impl Serialize for PackedRegistration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.whole())
    }
}

impl<'de> Deserialize<'de> for PackedRegistration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        packed::deserialize(deserializer, |text| {
            RegistrationView::unpack([text, ""]).and_then(RegistrationView::check).map(|()| Self::from_checked(text))
        })
    }
}
