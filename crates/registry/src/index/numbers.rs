//! What picks and sorts compare of an instance, as numbers.
//!
//! The numbers of all slots lie in a row. Going through them is many times faster than unpacking registrations, which
//! lie all over the memory.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::ids::Revision;
use crate::instance::Instance;
use crate::registration::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Numbers {
    /// After this revision, only the load has changed.
    pub(crate) changed: Revision,
    /// A hash of the owner and the location. Its seed is secret, so no client can construct a collision.
    pub(crate) origin: u64,
    pub(crate) weight: u32,
    /// In thousandths.
    pub(crate) load: u16,
    pub(crate) status: Status,
    pub(crate) is_suspect: bool,
}

impl Numbers {
    /// Those of a slot that has had no instance yet.
    pub(crate) const UNUSED: Self =
        Self { changed: Revision(0), origin: 0, weight: 0, load: 0, status: Status::Offline, is_suspect: false };

    pub(crate) fn new(seed: u64, instance: &Instance) -> Self {
        let registration = instance.registration();
        let extras = registration.extras;
        let degrees = extras.coordinates.map(|place| place.micro_degrees().map(i32::to_le_bytes));
        let texts = [registration.owner, extras.region, extras.zone].map(|text| text.map(str::as_bytes));
        let fields = texts.into_iter().chain([degrees.as_ref().map(|degrees| degrees.as_flattened())]);
        // No text is the byte 255, and coordinates are longer.
        let origin = fields.fold(seed, |hash, field| xxh3_64_with_seed(field.unwrap_or(&[u8::MAX]), hash));
        Self {
            changed: instance.revision,
            origin,
            weight: registration.weight,
            load: instance.load_over(&registration) as u16,
            status: instance.status(),
            is_suspect: instance.is_suspect(),
        }
    }

    pub(crate) fn update(&mut self, seed: u64, [before, after]: [&Instance; 2]) {
        match before.differs_only_in_load(after) {
            true => self.load = after.load() as u16,
            false => *self = Self::new(seed, after),
        }
    }
}
