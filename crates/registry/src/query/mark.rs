//! Marks, by which a query skips most versions of instances in the history without reading them.

use smallvec::SmallVec;

use crate::index::property::{Property, Seeds};
use crate::instance::Instance;

/// A summary of an instance's properties in seven bytes. It lets a query skip most old versions without reading them.
/// Two bytes are from the hash of the name. Every other property sets one of the remaining 40 bits, and the secret
/// seed decides which.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark([u8; 7]);

const NAME_BITS: u32 = 16;
const PROPERTY_BITS: u64 = 40;

/// Finds the marks of instances that may match a filter.
#[derive(Debug, Default)]
pub(crate) struct MarkFilter {
    /// The mark must have one of these names. Empty means any.
    names: SmallVec<u64, 4>,
    properties: u64,
}

pub(crate) fn mark_bits(property: Property<'_>, hash: u64) -> u64 {
    match property {
        Property::Name(_) => hash & ((1 << NAME_BITS) - 1),
        // Nearly all instances share these, so they would tell little.
        Property::Kind(_)
        | Property::Status(_)
        | Property::Visibility(_)
        | Property::Protocol(_)
        | Property::Host(_)
        | Property::LabelKey(_) => 0,
        // No search of the history needs these.
        Property::FoldedName(_)
        | Property::FoldedTag(_)
        | Property::FoldedCapability(_)
        | Property::Suspect
        | Property::OddAddress
        | Property::ZeroWeight
        | Property::LowerCaseName(_) => 0,
        _ => 1 << (u64::from(NAME_BITS) + hash % PROPERTY_BITS),
    }
}

impl Mark {
    /// The mark that the history keeps of an instance.
    pub(crate) fn for_instance(seeds: &Seeds, instance: &Instance) -> Self {
        let mut mark = 0;
        Property::for_each(instance, &instance.registration(), |property| {
            mark |= mark_bits(property, property.key(seeds).0);
        });
        Self::new(mark)
    }

    pub(crate) fn new(bits: u64) -> Self {
        let [a, b, c, d, e, f, g, _] = bits.to_le_bytes();
        Self([a, b, c, d, e, f, g])
    }

    fn bits(self) -> u64 {
        let [a, b, c, d, e, f, g] = self.0;
        u64::from_le_bytes([a, b, c, d, e, f, g, 0])
    }
}

impl MarkFilter {
    /// Accepts instances with this name, besides those with names from earlier calls.
    pub(crate) fn accept_name(&mut self, seeds: &Seeds, name: &str) {
        let property = Property::Name(name);
        self.names.push(mark_bits(property, property.key(seeds).0));
    }

    /// Requires this property, which must not be a name.
    pub(crate) fn require(&mut self, seeds: &Seeds, property: Property<'_>) {
        self.properties |= mark_bits(property, property.key(seeds).0);
    }

    pub(crate) fn may_fit(&self, mark: Mark) -> bool {
        let bits = mark.bits();
        let name = bits & ((1 << NAME_BITS) - 1);
        bits & self.properties == self.properties && (self.names.is_empty() || self.names.contains(&name))
    }
}
