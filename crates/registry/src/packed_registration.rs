//! A registration as one packed text, which is read in place.

use std::borrow::Cow;
use std::fmt;

use arcstr::ArcStr;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::instance_reader::KnownTexts;
use crate::packed::{self, Malformed, Unpacker};
use crate::redaction::redact;
use crate::registration::{ExtrasView, FirstFields, RegistrationView, divide};
use crate::url_secrets::url_without_secrets;

/// A registration in one text, as it is sent, stored and digested. Equal registrations have equal texts, so one
/// comparison shows whether an agent registers the same again. The text is checked once, and then read in place.
///
/// The instances of a service usually differ only in their ids and URLs. So in memory the text can be in two parts, and
/// instances share the second, which begins after the URL. If they have their own document or metadata, the shared part
/// ends before that.
///
/// A registration with a secret has a second, [redacted](crate::redaction) text instead, which [`Self::view`] reads. So
/// no protocol has to remember to hide anything.
#[derive(Clone)]
pub struct PackedRegistration {
    /// The text without `common`.
    text: ArcStr,
    /// The first [`Sections`], or all. Empty if `text` is whole. Or [`REDACTED`] and the redacted text: few
    /// registrations have one, and a field for it would make every instance larger.
    common: ArcStr,
}

/// No section begins with this character, because packed numbers are ASCII.
const REDACTED: char = '§';

/// The packed text after the URL: the fields from the version to the events, the metadata, and the extras.
type Sections<'a> = [&'a str; 3];

/// Fewer bytes are shared only if they are all sections. They would save too little for the search.
pub(crate) const PARTLY_SHARED_BYTES_MIN: usize = 256;

/// From this size on, a part of a registration is stored once, and rows refer to it. It is one block of a disk.
pub const LARGE_TEXT_BYTES_MIN: usize = 4 << 10;

/// Divides a checked text after the URL, which is `common` and then `own`.
fn sections<'a>(common: &'a str, mut own: &'a str) -> Sections<'a> {
    let mut rest = Unpacker(common);
    [(2, 4), (0, 1), (0, 1)].map(|(options, texts)| {
        let start = rest.or_next(&mut own).0;
        (0..options).for_each(|_| _ = rest.option().expect(CHECKED));
        (0..texts).for_each(|_| _ = rest.text().expect(CHECKED));
        &start[..start.len() - rest.0.len()]
    })
}

const CHECKED: &str = "a packed registration is checked when it comes in";

impl PackedRegistration {
    /// For a text that was packed here, or checked.
    pub(crate) fn from_checked(text: &str) -> Self {
        Self { text: text.into(), common: Self::redacted_part(text).unwrap_or_default() }
    }

    /// What `common` must be if a checked text has a secret.
    fn redacted_part(text: &str) -> Option<ArcStr> {
        let redacted = redact(RegistrationView::unpack([text, ""]).expect(CHECKED))?;
        Some(format!("{REDACTED}{}", redacted.registration.packed_text().as_str()).into())
    }

    /// Checks a stored text. If `known` has the part after the URL, the registration shares that, and it needs no
    /// second check. Otherwise it may share a beginning of that part with `beginnings`.
    pub(crate) fn read(text: &str, [known, beginnings]: &mut [KnownTexts; 2]) -> Result<Self, Malformed> {
        let (first, later) = divide(text)?;
        let shared = match known.get(later) {
            Some(shared) => {
                first.check()?;
                Some(shared)
            }
            None => {
                RegistrationView::unpack([text, ""]).and_then(RegistrationView::check)?;
                known.note(later).or_else(|| {
                    let [lists, metadata, _] = sections("", later).map(str::len);
                    let ends = [lists + metadata, lists].into_iter().filter(|end| *end >= PARTLY_SHARED_BYTES_MIN);
                    ends.map(|end| &later[..end])
                        .find_map(|part| beginnings.get(part).or_else(|| beginnings.note(part)))
                })
            }
        };
        Ok(match (Self::redacted_part(text), shared) {
            (None, Some(common)) => Self::with_common(text, later, common),
            (redacted, _) => Self { text: text.into(), common: redacted.unwrap_or_default() },
        })
    }

    /// Checks what [`Self::own_and_shared`] has returned, and goes on sharing both parts. None if they are no
    /// registration.
    pub fn from_own_and_shared([text, common]: [ArcStr; 2]) -> Option<Self> {
        let view = RegistrationView::unpack([&text, &common]).ok().filter(|view| view.check().is_ok())?;
        let has_secret = redact(view).is_some();
        let registration = Self { text, common };
        Some(if has_secret { Self::from_checked(&registration.whole()) } else { registration })
    }

    /// The stored text as it lies in memory: what this registration has by itself, and what it may share.
    pub fn own_and_shared(&self) -> [&str; 2] {
        [&self.text, self.shared()]
    }

    pub(crate) fn large_shared_text(&self) -> Option<&str> {
        Some(self.shared()).filter(|shared| shared.len() >= LARGE_TEXT_BYTES_MIN)
    }

    /// `later` is what `text` has after the URL. It begins with `common`.
    fn with_common(text: &str, later: &str, common: ArcStr) -> Self {
        let (first, own) = (&text[..text.len() - later.len()], &later[common.len()..]);
        Self { text: if own.is_empty() { first.into() } else { [first, own].concat().into() }, common }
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

    /// The registration as readers get it, without secrets.
    pub fn view(&self) -> RegistrationView<'_> {
        RegistrationView::unpack(self.shown_parts()).expect(CHECKED)
    }

    /// The registration with its secrets. It is for health checks, and for the rules of the state machine, which must
    /// decide as earlier releases did. No response may contain it.
    pub fn stored_view(&self) -> RegistrationView<'_> {
        RegistrationView::unpack([&self.text, self.shared()]).expect(CHECKED)
    }

    /// The name of the first field that has a URL with a secret.
    pub fn field_with_secret(&self) -> Option<String> {
        let redacted = self.redacted_text().and_then(|_| redact(self.stored_view())?.field);
        redacted.or_else(|| url_without_secrets(self.id(), self.divided().0.kind).map(|_| "id".to_owned()))
    }

    fn redacted_text(&self) -> Option<&str> {
        self.common.strip_prefix(REDACTED)
    }

    fn shown_parts(&self) -> [&str; 2] {
        self.redacted_text().map_or([self.text.as_str(), self.common.as_str()], |redacted| [redacted, ""])
    }

    /// The second part of the stored text.
    fn shared(&self) -> &str {
        if self.redacted_text().is_some() { "" } else { &self.common }
    }

    /// The text, in order. All parts but the first may be empty.
    pub(crate) fn parts(&self) -> [&str; 3] {
        let own = if self.is_sharing() { self.divided().1 } else { "" };
        [&self.text[..self.text.len() - own.len()], self.shared(), own]
    }

    fn whole(&self) -> Cow<'_, str> {
        if self.is_sharing() { self.parts().concat().into() } else { Cow::Borrowed(&self.text) }
    }

    /// The first part, which has the id, or the whole text.
    pub(crate) fn first_part(&self) -> &ArcStr {
        &self.text
    }

    /// The shared part, or else all after the URL.
    #[cfg(test)]
    pub(crate) fn common(&self) -> &str {
        if self.is_sharing() { &self.common } else { self.divided().1 }
    }

    fn divided(&self) -> (FirstFields<'_>, &str) {
        divide(&self.text).expect(CHECKED)
    }

    pub(crate) fn sections(&self) -> Sections<'_> {
        sections(self.shared(), self.divided().1)
    }

    /// The fields up to the URL, the packed sections between them and the extras, and the extras, as readers get them.
    pub(crate) fn in_parts(&self) -> (FirstFields<'_>, [&str; 2], ExtrasView<'_>) {
        let [text, common] = self.shown_parts();
        let (first, own) = divide(text).expect(CHECKED);
        let [lists, metadata, extras] = sections(common, own);
        (first, [lists, metadata], Unpacker(extras).text().and_then(ExtrasView::unpack).expect(CHECKED))
    }

    /// Whether the text is in two parts, so that other registrations can have the second one too.
    pub(crate) fn is_sharing(&self) -> bool {
        !self.shared().is_empty()
    }

    /// This registration, but with the first sections that `other` has too as its second part. None if they have too
    /// little in common, or if this one already has a second part or a redacted text.
    pub(crate) fn sharing(&self, other: &Self) -> Option<Self> {
        if !self.common.is_empty() {
            return None;
        }
        let later = self.divided().1;
        let own = sections("", later);
        let equal = &own[..own.iter().zip(other.sections()).take_while(|(own, other)| *own == other).count()];
        // The shared part ends with its last large section. So replicas have the same one, whether or not their small
        // sections are equal too.
        let last_large = equal.iter().rposition(|section| section.len() >= LARGE_TEXT_BYTES_MIN);
        let bytes: usize = last_large.map_or(equal, |last| &equal[..=last]).iter().map(|section| section.len()).sum();
        (bytes >= PARTLY_SHARED_BYTES_MIN.min(later.len())).then(|| {
            let common = if other.shared().len() == bytes { other.common.clone() } else { later[..bytes].into() };
            Self::with_common(&self.text, later, common)
        })
    }

    /// Whether one is a clone of the other.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        ArcStr::ptr_eq(&self.text, &other.text) && ArcStr::ptr_eq(&self.common, &other.common)
    }

    pub fn bytes(&self) -> usize {
        self.text.len() + self.shared().len()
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
        if self.shared().len() == other.shared().len() {
            return self.text == other.text && (!self.is_sharing() || self.common == other.common);
        }
        let [own, others] = [self, other].map(|each| &each.text[..each.text.len() - each.divided().1.len()]);
        own == others && self.sections() == other.sections()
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
