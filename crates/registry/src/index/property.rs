//! The properties of instances: the values by which queries find them.

use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

use crate::ids::PrincipalId;
use crate::index::folding::{other_case, other_label};
use crate::index::host::{HostKind, is_plain_address};
use crate::instance::Instance;
use crate::metadata::Metadata;
use crate::registration::{FirstFields, Kind, Protocol, RegistrationView, Status, Visibility};
use crate::visibility;

/// A value by which queries find instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Property<'a> {
    Name(&'a str),
    Kind(Kind),
    Tag(&'a str),
    Capability(&'a str),
    Status(Status),
    Visibility(Visibility),
    Owner(&'a str),
    Protocol(Protocol),
    Version(&'a str),
    ConsumedEvent(&'a str),
    ProducedEvent(&'a str),
    Region(&'a str),
    Zone(&'a str),
    LabelKey(&'a str),
    Label(&'a str, &'a str),
    /// The instance is restricted, and this requester may see it. The name is escaped as in JSON.
    Allowed(&'a str),
    /// The instance is restricted or private, and this principal registered it.
    Registrant(&'a str),
    /// The label of a name that differs from it, as in DNS. The same holds for the next two.
    FoldedName(&'a str),
    FoldedTag(&'a str),
    FoldedCapability(&'a str),
    Host(HostKind),
    /// Protection keeps the instance although its lease has run out.
    Suspect,
    /// The name in lower case, if it differs from the name.
    LowerCaseName(&'a str),
    /// The URL's address may be unusable.
    OddAddress,
    ZeroWeight,
}

impl<'a> Property<'a> {
    pub(crate) const FIELDS: usize = 25;

    /// Calls `each` with every property of an instance. It may repeat some.
    pub(crate) fn for_each(
        instance: &'a Instance,
        registration: &RegistrationView<'a>,
        mut each: impl FnMut(Property<'_>),
    ) {
        each(Property::Name(registration.name));
        if let Some(label) = other_label(registration.name) {
            each(Property::FoldedName(&label));
        }
        if let Some(lower) = other_case(registration.name) {
            each(Property::LowerCaseName(&lower));
        }
        if let Some(host) = HostKind::from_url(registration.url) {
            each(Property::Host(host));
        }
        if !is_plain_address(registration.url) {
            each(Property::OddAddress);
        }
        if registration.weight == 0 {
            each(Property::ZeroWeight);
        }
        each(Property::Kind(registration.kind));
        each(Property::Status(instance.status()));
        if instance.is_suspect() {
            each(Property::Suspect);
        }
        each(Property::Visibility(registration.visibility));
        each(Property::Protocol(registration.protocol));
        let optional = [
            registration.owner.map(Property::Owner),
            registration.version.map(Property::Version),
            registration.extras.region.map(Property::Region),
            registration.extras.zone.map(Property::Zone),
        ];
        optional.into_iter().flatten().for_each(&mut each);
        visibility::allowed(registration).for_each(|requester| each(Property::Allowed(requester)));
        if let Some(principal) = visibility::registrant(instance, registration.visibility) {
            each(Property::Registrant(principal.as_str()));
        }
        for tag in registration.tags {
            each(Property::Tag(tag));
            if let Some(label) = other_label(tag) {
                each(Property::FoldedTag(&label));
            }
        }
        for capability in registration.capabilities {
            each(Property::Capability(capability.name));
            if let Some(label) = other_label(capability.name) {
                each(Property::FoldedCapability(&label));
            }
        }
        registration.consumed_events.for_each(|event| each(Property::ConsumedEvent(event)));
        registration.produced_events.for_each(|event| each(Property::ProducedEvent(event)));
        for (key, value) in instance.metadata_over(*registration) {
            each(Property::LabelKey(key));
            if let Some(value) = value.label() {
                each(Property::Label(key, value));
            }
        }
    }

    /// The number of the property's field, below [`Self::FIELDS`].
    pub(crate) fn field(self) -> usize {
        match self {
            Self::Name(_) => 0,
            Self::Kind(_) => 1,
            Self::Tag(_) => 2,
            Self::Capability(_) => 3,
            Self::Status(_) => 4,
            Self::Visibility(_) => 5,
            Self::Owner(_) => 6,
            Self::Protocol(_) => 7,
            Self::Version(_) => 8,
            Self::ConsumedEvent(_) => 9,
            Self::ProducedEvent(_) => 10,
            Self::Region(_) => 11,
            Self::Zone(_) => 12,
            Self::LabelKey(_) => 13,
            Self::Label(..) => 14,
            Self::Allowed(_) => 15,
            Self::Registrant(_) => 16,
            Self::FoldedName(_) => 17,
            Self::FoldedTag(_) => 18,
            Self::FoldedCapability(_) => 19,
            Self::Host(_) => 20,
            Self::Suspect => 21,
            Self::LowerCaseName(_) => 22,
            Self::OddAddress => 23,
            Self::ZeroWeight => 24,
        }
    }

    /// A hash of 96 bits, which the index uses instead of the property. A client cannot construct a collision,
    /// because the seed is secret, and a random one is too unlikely to matter.
    pub(crate) fn key(self, seeds: &Seeds) -> (u64, u32) {
        let value = match self {
            Self::Kind(v) => v.as_str(),
            Self::Status(v) => v.as_str(),
            Self::Visibility(v) => v.as_str(),
            Self::Protocol(v) => v.as_str(),
            Self::Host(v) => v.as_str(),
            Self::Suspect | Self::OddAddress | Self::ZeroWeight => "",
            Self::Name(v)
            | Self::Tag(v)
            | Self::Capability(v)
            | Self::Owner(v)
            | Self::Version(v)
            | Self::ConsumedEvent(v)
            | Self::ProducedEvent(v)
            | Self::Region(v)
            | Self::Zone(v)
            | Self::LabelKey(v)
            | Self::Label(_, v)
            | Self::Allowed(v)
            | Self::Registrant(v)
            | Self::FoldedName(v)
            | Self::FoldedTag(v)
            | Self::FoldedCapability(v)
            | Self::LowerCaseName(v) => v,
        };
        let mut seed = seeds.0[self.field()];
        if let Self::Label(key, _) = self {
            seed = xxh3_64_with_seed(key.as_bytes(), seed);
        }
        key_of(xxh3_128_with_seed(value.as_bytes(), seed))
    }
}

/// A hash of everything that [`Property::for_each`] reads. So instances with the same one have the same properties. It
/// has as many bits as that of a property, for the same reason.
pub(crate) fn content_key(seeds: &Seeds, instance: &Instance) -> (u64, u32) {
    let seed = seeds.0[Property::FIELDS];
    let hash = |text: &str| xxh3_128_with_seed(text.as_bytes(), seed);
    let (first, [lists, metadata], extras) = instance.registration.in_parts();
    let FirstFields { kind, protocol, visibility, name, url, weight, .. } = first;
    let reported = instance.rare.reported_metadata().map(Metadata::as_packed);
    let registrant = visibility::registrant(instance, visibility).map(PrincipalId::as_str);
    let texts = [Some(lists), Some(metadata), Some(name), extras.region, extras.zone, reported, registrant];
    let host = HostKind::from_url(url).map_or(0, |host| host as u8 + 1);
    let flags = [instance.is_suspect(), is_plain_address(url), weight == 0].map(u8::from);
    let words = [kind as u8, protocol as u8, visibility as u8, instance.status() as u8, host];
    let words = words.into_iter().chain(flags).fold(0, |all, word| all << 8 | u128::from(word));
    let mut content = [0; size_of::<[u128; 8]>()];
    let numbers = texts.into_iter().map(|text| text.map_or(0, hash)).chain([words]);
    content.as_chunks_mut().0.iter_mut().zip(numbers).for_each(|(part, number)| *part = number.to_le_bytes());
    key_of(xxh3_128_with_seed(&content, seed))
}

/// The lower 96 bits of a hash.
fn key_of(hash: u128) -> (u64, u32) {
    (hash as u64, (hash >> 64) as u32)
}

/// The seeds of the hash functions: one for each field, and one for whole contents. Each label key has a further seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seeds([u64; Property::FIELDS + 1]);

impl Seeds {
    pub(crate) fn new(seed: u64) -> Self {
        Self(std::array::from_fn(|field| xxh3_64_with_seed(&[field as u8], seed)))
    }
}
