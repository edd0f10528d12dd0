//! The registration of an instance. Every protocol translates its requests into this record.

use serde::{Deserialize, Serialize};

use crate::coordinates::Coordinates;
use crate::ids::{InstanceId, ServiceName};
use crate::metadata::{Metadata, Pairs};
use crate::packed::{Malformed, PackedItem, PackedList, Packer, Texts, Unpacker};
pub use crate::packed_registration::PackedRegistration;

/// Defines an enum whose variants each have a lower-case name, for JSON and filters.
macro_rules! text_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name { $($(#[$variant_doc])* $variant),+ }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word),+ }
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::registration::UnknownWord;

            fn from_str(text: &str) -> Result<Self, $crate::registration::UnknownWord> {
                match text {
                    $($word => Ok(Self::$variant),)+
                    _ => Err($crate::registration::UnknownWord { known: &[$($word),+] }),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

pub(crate) use text_enum;

/// The text is not one of the known values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("must be one of {}", known.join(", "))]
pub struct UnknownWord {
    pub known: &'static [&'static str],
}

text_enum! {
    Kind {
        Agent = "agent", Tool = "tool", Service = "service", Api = "api",
        Device = "device", Node = "node", Gateway = "gateway", Validator = "validator",
    }
}
text_enum! {
    /// The protocol that the instance speaks.
    Protocol { Http = "http", Https = "https", Ws = "ws", Klp = "klp", Grpc = "grpc", Mqtt = "mqtt" }
}
text_enum! {
    /// Who may see the instance. [`visibility`](crate::visibility) has the rule.
    Visibility { Private = "private", Internal = "internal", Restricted = "restricted", Public = "public" }
}

impl Visibility {
    /// Of every registration that names none, in every protocol: the whole tenant finds the instance, and it does not
    /// leave the cluster.
    pub const DEFAULT: Self = Self::Internal;
}

text_enum! {
    /// The condition of an instance.
    Status { Active = "active", Degraded = "degraded", Maintenance = "maintenance", Error = "error", Offline = "offline" }
}

/// Compact JSON, already checked by the server. The state machine stores it and never parses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(pub Box<str>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capability {
    pub name: Box<str>,
    /// The whole capability object with types, schemas and metrics, if the agent sent more than a name.
    pub detail: Option<JsonText>,
}

/// Fields that few registrations have. Without them, a packed registration has one byte for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extras {
    pub endpoints: Option<JsonText>,
    pub auth: Option<JsonText>,
    pub signature: Option<Box<str>>,
    pub public_key: Option<Box<str>>,
    pub region: Option<Box<str>>,
    pub zone: Option<Box<str>>,
    /// The original document, if a protocol must return the same bytes.
    pub document: Option<Box<str>>,
    pub coordinates: Option<Coordinates>,
    /// The health checks that the instance asks for.
    pub health_check: Option<JsonText>,
}

/// Marks a document whose signature was verified, to tell it from the document of a protocol.
const SIGNED: &str = "signed:";

impl Extras {
    /// Keeps the exact bytes that were signed.
    pub fn set_signed_document(&mut self, document: &str) {
        self.document = Some(format!("{SIGNED}{document}").into());
    }
}

/// Everything that an agent registers for an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub id: InstanceId,
    pub name: ServiceName,
    pub kind: Kind,
    pub protocol: Protocol,
    pub visibility: Visibility,
    pub weight: u32,
    /// How long the lease is valid after a heartbeat.
    pub ttl_ms: u32,
    /// How long an instance stays registered as `offline` after its lease has expired. With 0 it is removed at once.
    pub reap_after_ms: u32,
    pub url: Box<str>,
    pub version: Option<Box<str>>,
    pub owner: Option<Box<str>>,
    pub tags: Box<[Box<str>]>,
    pub capabilities: Box<[Capability]>,
    pub consumed_events: Box<[Box<str>]>,
    pub produced_events: Box<[Box<str>]>,
    pub metadata: Metadata,
    pub extras: Extras,
}

impl Registration {
    /// A registration with defaults: an internal service over HTTP that is removed when its lease expires.
    pub fn new(id: InstanceId, name: ServiceName, url: &str, ttl_ms: u32) -> Self {
        Self {
            id,
            name,
            kind: Kind::Service,
            protocol: Protocol::Http,
            visibility: Visibility::DEFAULT,
            weight: 1,
            ttl_ms,
            reap_after_ms: 0,
            url: url.into(),
            version: None,
            owner: None,
            tags: Box::default(),
            capabilities: Box::default(),
            consumed_events: Box::default(),
            produced_events: Box::default(),
            metadata: Metadata::default(),
            extras: Extras::default(),
        }
    }

    pub fn pack(&self) -> PackedRegistration {
        PackedRegistration::from_checked(self.packed_text().as_str())
    }

    pub(crate) fn packed_text(&self) -> Packer {
        /// Most registrations have less than this besides their metadata.
        const USUAL_FIELDS_BYTES: usize = 512;
        let texts = |texts: &[Box<str>], packer: &mut Packer| texts.iter().for_each(|text| packer.text(text));
        let mut packer = Packer::with_capacity(self.metadata.as_packed().len() + USUAL_FIELDS_BYTES);
        packer.text(self.id.as_str());
        let kinds = [self.kind as u32, self.protocol as u32, self.visibility as u32];
        for number in [self.ttl_ms, self.reap_after_ms, self.weight].into_iter().chain(kinds) {
            packer.number(number.into());
        }
        packer.text(self.name.as_str());
        packer.text(&self.url);
        packer.option(self.version.as_deref());
        packer.option(self.owner.as_deref());
        packer.section(|packer| texts(&self.tags, packer));
        packer.section(|packer| {
            for Capability { name, detail } in &self.capabilities {
                packer.text(name);
                packer.option(detail.as_ref().map(|json| &*json.0));
            }
        });
        packer.section(|packer| texts(&self.consumed_events, packer));
        packer.section(|packer| texts(&self.produced_events, packer));
        packer.text(self.metadata.as_packed());
        packer.section(|packer| self.extras.pack(packer));
        packer
    }
}

impl Extras {
    fn pack(&self, packer: &mut Packer) {
        if *self == Self::default() {
            return;
        }
        let Self { endpoints, auth, signature, public_key, region, zone, document, coordinates, health_check } = self;
        let texts = [signature, public_key, region, zone, document].map(Option::as_deref);
        for text in [endpoints, auth].map(|json| json.as_ref().map(|json| &*json.0)).into_iter().chain(texts) {
            packer.option(text);
        }
        if let Some(coordinates) = coordinates {
            packer.number(COORDINATES);
            packer.section(|packer| {
                coordinates.micro_degrees().into_iter().for_each(|micro| packer.number(zigzag(micro)));
            });
        }
        if let Some(JsonText(health_check)) = health_check {
            packer.number(HEALTH_CHECK);
            packer.text(health_check);
        }
    }
}

/// After the first texts, only fields with a value follow. Each has its number in front, in ascending order.
const COORDINATES: u64 = 1;
const HEALTH_CHECK: u64 = 2;

/// Maps signed numbers near zero to small unsigned ones.
fn zigzag(number: i32) -> u64 {
    ((number << 1) ^ (number >> 31)).cast_unsigned().into()
}

fn unzigzag(number: u64) -> Result<i32, Malformed> {
    let number = u32::try_from(number).map_err(|_| Malformed::Number)?;
    Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}

/// A [`Capability`] in a packed registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CapabilityView<'a> {
    pub name: &'a str,
    /// Compact JSON.
    pub detail: Option<&'a str>,
}

impl<'a> PackedItem<'a> for CapabilityView<'a> {
    fn unpack(rest: &mut Unpacker<'a>) -> Result<Self, Malformed> {
        Ok(Self { name: rest.text()?, detail: rest.option()? })
    }
}

/// [`Extras`] in a packed registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExtrasView<'a> {
    pub endpoints: Option<&'a str>,
    pub auth: Option<&'a str>,
    pub signature: Option<&'a str>,
    pub public_key: Option<&'a str>,
    pub region: Option<&'a str>,
    pub zone: Option<&'a str>,
    pub document: Option<&'a str>,
    pub coordinates: Option<Coordinates>,
    pub health_check: Option<&'a str>,
}

impl<'a> ExtrasView<'a> {
    pub(crate) fn unpack(section: &'a str) -> Result<Self, Malformed> {
        let mut rest = Unpacker(section);
        if rest.is_empty() {
            return Ok(Self::default());
        }
        let mut extras = Self {
            endpoints: rest.option()?,
            auth: rest.option()?,
            signature: rest.option()?,
            public_key: rest.option()?,
            region: rest.option()?,
            zone: rest.option()?,
            document: rest.option()?,
            coordinates: None,
            health_check: None,
        };
        let mut last = 0;
        while !rest.is_empty() {
            let number = rest.number()?;
            if number <= last {
                return Err(Malformed::Order);
            }
            last = number;
            let text = rest.text()?;
            match number {
                COORDINATES => {
                    let mut part = Unpacker(text);
                    let micro_degrees = [unzigzag(part.number()?)?, unzigzag(part.number()?)?];
                    let coordinates = Coordinates::from_micro_degrees(micro_degrees);
                    extras.coordinates = Some(coordinates.map_err(|_| Malformed::Number)?);
                    part.end()?;
                }
                HEALTH_CHECK => extras.health_check = Some(text),
                _ => return Err(Malformed::Word),
            }
        }
        // Without any field, the only valid form is an empty section.
        if extras == Self::default() { Err(Malformed::Long) } else { Ok(extras) }
    }
}

/// A [`Registration`] that is read in place from its packed text.
#[derive(Clone, Copy, Debug)]
pub struct RegistrationView<'a> {
    pub id: &'a str,
    pub ttl_ms: u32,
    pub reap_after_ms: u32,
    pub weight: u32,
    pub kind: Kind,
    pub protocol: Protocol,
    pub visibility: Visibility,
    pub name: &'a str,
    pub url: &'a str,
    pub version: Option<&'a str>,
    pub owner: Option<&'a str>,
    pub tags: Texts<'a>,
    pub capabilities: PackedList<'a, CapabilityView<'a>>,
    pub consumed_events: Texts<'a>,
    pub produced_events: Texts<'a>,
    pub metadata: Pairs<'a>,
    pub extras: ExtrasView<'a>,
}

/// The fields from the id to the URL. If instances of a service differ, then usually only in some of these.
pub(crate) struct FirstFields<'a> {
    id: &'a str,
    ttl_ms: u32,
    reap_after_ms: u32,
    pub(crate) weight: u32,
    pub(crate) kind: Kind,
    pub(crate) protocol: Protocol,
    pub(crate) visibility: Visibility,
    pub(crate) name: &'a str,
    pub(crate) url: &'a str,
}

impl FirstFields<'_> {
    pub(crate) fn check(&self) -> Result<(), Malformed> {
        InstanceId::check(self.id)?;
        ServiceName::check(self.name)?;
        Ok(())
    }
}

/// Reads the first fields, and returns the rest of the text.
pub(crate) fn divide(text: &str) -> Result<(FirstFields<'_>, &str), Malformed> {
    let mut rest = Unpacker(text);
    let first = FirstFields {
        id: rest.text()?,
        ttl_ms: rest.number32()?,
        reap_after_ms: rest.number32()?,
        weight: rest.number32()?,
        kind: rest.word(Kind::ALL)?,
        protocol: rest.word(Protocol::ALL)?,
        visibility: rest.word(Visibility::ALL)?,
        name: rest.text()?,
        url: rest.text()?,
    };
    Ok((first, rest.0))
}

impl<'a> RegistrationView<'a> {
    /// Reads everything but the items of lists. The text may be in two parts, see [`PackedRegistration`].
    pub(crate) fn unpack([text, common]: [&'a str; 2]) -> Result<Self, Malformed> {
        let (first, mut own) = divide(text)?;
        let FirstFields { id, ttl_ms, reap_after_ms, weight, kind, protocol, visibility, name, url } = first;
        let mut rest = Unpacker(common);
        let view = Self {
            id,
            ttl_ms,
            reap_after_ms,
            weight,
            kind,
            protocol,
            visibility,
            name,
            url,
            version: rest.or_next(&mut own).option()?,
            owner: rest.option()?,
            tags: PackedList::new(rest.text()?),
            capabilities: PackedList::new(rest.text()?),
            consumed_events: PackedList::new(rest.text()?),
            produced_events: PackedList::new(rest.text()?),
            metadata: PackedList::new(rest.or_next(&mut own).text()?),
            extras: ExtrasView::unpack(rest.or_next(&mut own).text()?)?,
        };
        rest.end()?;
        Ok(view)
    }

    pub(crate) fn check(self) -> Result<(), Malformed> {
        InstanceId::check(self.id)?;
        ServiceName::check(self.name)?;
        self.tags.check()?;
        self.capabilities.check()?;
        self.consumed_events.check()?;
        self.produced_events.check()?;
        self.metadata.check_order()
    }

    /// The bytes that were signed, if the signature was verified.
    pub fn signed_document(&self) -> Option<&'a str> {
        self.extras.document?.strip_prefix(SIGNED)
    }

    pub fn to_registration(self) -> Registration {
        let text = |text: Option<&str>| text.map(Box::from);
        let json = |json: Option<&str>| json.map(|json| JsonText(json.into()));
        let capability = |capability: CapabilityView<'_>| Capability {
            name: capability.name.into(),
            detail: json(capability.detail),
        };
        Registration {
            id: InstanceId::from_checked(self.id),
            name: ServiceName::from_checked(self.name),
            kind: self.kind,
            protocol: self.protocol,
            visibility: self.visibility,
            weight: self.weight,
            ttl_ms: self.ttl_ms,
            reap_after_ms: self.reap_after_ms,
            url: self.url.into(),
            version: text(self.version),
            owner: text(self.owner),
            tags: self.tags.map(Box::from).collect(),
            capabilities: self.capabilities.map(capability).collect(),
            consumed_events: self.consumed_events.map(Box::from).collect(),
            produced_events: self.produced_events.map(Box::from).collect(),
            metadata: Metadata::new(self.metadata),
            extras: Extras {
                endpoints: json(self.extras.endpoints),
                auth: json(self.extras.auth),
                signature: text(self.extras.signature),
                public_key: text(self.extras.public_key),
                region: text(self.extras.region),
                zone: text(self.extras.zone),
                document: text(self.extras.document),
                coordinates: self.extras.coordinates,
                health_check: json(self.extras.health_check),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::metadata::MetadataValue;

    fn text() -> impl Strategy<Value = Box<str>> {
        ".{0,70}".prop_map(Into::into)
    }

    fn texts() -> impl Strategy<Value = Box<[Box<str>]>> {
        vec(text(), 0..4).prop_map(Into::into)
    }

    fn json() -> impl Strategy<Value = Option<JsonText>> {
        option::of(text().prop_map(JsonText))
    }

    fn capabilities() -> impl Strategy<Value = Box<[Capability]>> {
        let capability = (text(), json()).prop_map(|(name, detail)| Capability { name, detail });
        vec(capability, 0..3).prop_map(Into::into)
    }

    fn metadata() -> impl Strategy<Value = Metadata> {
        vec((text(), text(), any::<bool>()), 0..4).prop_map(|pairs| {
            Metadata::new(pairs.iter().map(|(key, value, is_json)| {
                (&**key, if *is_json { MetadataValue::Json(value) } else { MetadataValue::Text(value) })
            }))
        })
    }

    fn extras() -> impl Strategy<Value = Extras> {
        let texts = [(); 5].map(|()| option::of(text()));
        let coordinates = option::of((-90_000_000..=90_000_000i32, -180_000_000..=180_000_000i32));
        let jsons = [(); 3].map(|()| json());
        (jsons, texts, coordinates).prop_map(|([endpoints, auth, health_check], texts, coordinates)| {
            let [signature, public_key, region, zone, document] = texts;
            let place = |(latitude, longitude)| Coordinates::from_micro_degrees([latitude, longitude]).unwrap();
            let coordinates = coordinates.map(place);
            Extras { endpoints, auth, signature, public_key, region, zone, document, coordinates, health_check }
        })
    }

    fn name() -> impl Strategy<Value = String> {
        r"[^\pC]{1,64}"
    }

    prop_compose! {
        fn registration()(
            (id, name, url) in (name(), name(), text()),
            kind in select(Kind::ALL),
            protocol in select(Protocol::ALL),
            visibility in select(Visibility::ALL),
            [weight, ttl_ms, reap_after_ms] in any::<[u32; 3]>(),
            (version, owner) in (option::of(text()), option::of(text())),
            (tags, consumed_events, produced_events) in (texts(), texts(), texts()),
            capabilities in capabilities(),
            metadata in metadata(),
            extras in prop_oneof![Just(Extras::default()), extras()],
        ) -> Registration {
            let (id, name) = (InstanceId::from_checked(&id), ServiceName::from_checked(&name));
            Registration {
                id, name, kind, protocol, visibility, weight, ttl_ms, reap_after_ms, url, version, owner, tags,
                capabilities, consumed_events, produced_events, metadata, extras,
            }
        }
    }

    fn read(text: &str) -> Result<PackedRegistration, serde::de::value::Error> {
        use serde::de::IntoDeserializer;
        PackedRegistration::deserialize(text.into_deserializer())
    }

    fn text_of(packed: &PackedRegistration) -> String {
        packed.parts().concat()
    }

    proptest! {
        #[test]
        fn registration_has_one_packed_text(registration in registration(), other in registration()) {
            let packed = registration.pack();
            prop_assert_eq!(packed.view().to_registration(), registration.clone());
            prop_assert_eq!((packed.id(), packed.ttl_ms()), (registration.id.as_str(), registration.ttl_ms));
            prop_assert_eq!(packed.reap_after_ms(), registration.reap_after_ms);
            prop_assert_eq!(read(&text_of(&packed)).unwrap(), packed.clone());
            prop_assert_eq!(packed == other.pack(), registration == other);
        }

        #[test]
        fn registration_that_shares_a_part_is_the_same(first in registration(), other in registration()) {
            let Registration { id, name, url, ttl_ms, kind, .. } = other.clone();
            let second = Registration { id, name, url, ttl_ms, kind, ..first.clone() };
            let [first, second, other] = [first, second, other].map(|registration| registration.pack());
            let shares = second.sharing(&first).expect("both have the same fields after the URL");
            // Both orders, because one text is in two parts and the other is not.
            prop_assert_eq!(&shares, &second);
            prop_assert_eq!(&second, &shares);
            prop_assert_eq!(shares == first, second == first);
            prop_assert_eq!(shares.view().to_registration(), second.view().to_registration());
            prop_assert_eq!((shares.id(), shares.ttl_ms()), (second.id(), second.ttl_ms()));
            prop_assert_eq!(shares.bytes(), second.bytes());
            prop_assert_eq!(text_of(&shares), text_of(&second));
            let stored = |packed| bincode::serde::encode_to_vec(packed, bincode::config::standard()).unwrap();
            prop_assert_eq!(stored(&shares), stored(&second));
            let [a, b] = [&first, &second].map(|packed| packed.sharing(&shares).expect("the part is there"));
            prop_assert!(std::ptr::eq(a.common(), b.common()), "both point to one text");
            prop_assert_eq!(shares.sharing(&first), None, "it already shares the part");
            prop_assert_eq!(first.sharing(&other).is_some(), first.common() == other.common());
        }

        /// A changed text is refused, or it is the packed text of another registration with a valid id and name.
        #[test]
        fn p13_changed_bytes_are_refused_or_are_another_registration(
            registration in registration(),
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
            cut in any::<bool>(),
        ) {
            let mut bytes = text_of(&registration.pack()).into_bytes();
            let at = at.index(bytes.len());
            if cut { bytes.truncate(at) } else { bytes[at] = byte }
            if let Ok(text) = String::from_utf8(bytes)
                && let Ok(packed) = read(&text)
            {
                let registration = packed.view().to_registration();
                let again = registration.pack();
                prop_assert_eq!(text_of(&again), text);
                prop_assert_eq!(InstanceId::parse(packed.id()), Ok(registration.id));
                prop_assert_eq!(ServiceName::parse(packed.view().name), Ok(registration.name));
            }
        }
    }
}
