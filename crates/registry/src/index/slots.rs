//! A set of slots: a sorted list while it is small, and a bitmap otherwise.

use roaring::{MultiOps, RoaringBitmap};
use smallvec::SmallVec;

use crate::index::Slot;

/// The longest list. A bitmap takes some 40 bytes for each 65,536 slots of its range, so it pays off only for more
/// slots.
const FEW_MAX: usize = 128;

#[derive(Clone, Debug)]
pub(crate) enum Slots {
    /// In ascending order.
    Few(SmallVec<Slot, 4>),
    Many(RoaringBitmap),
}

impl Default for Slots {
    fn default() -> Self {
        Self::Few(SmallVec::new())
    }
}

impl Slots {
    /// Takes slots in ascending order, each once.
    pub(crate) fn from_sorted(slots: Vec<Slot>) -> Self {
        if slots.len() <= FEW_MAX {
            return Self::Few(slots.into());
        }
        Self::Many(RoaringBitmap::from_sorted_iter(slots).expect("slots in ascending order"))
    }

    /// The union of many postings, with no slot above `highest`. Meanwhile it takes a bit for each possible slot, so it
    /// pays off only for many slots.
    pub(crate) fn gather<'a>(postings: impl Iterator<Item = Posting<'a>>, highest: Slot) -> Self {
        let (mut bits, mut bitmaps) = (vec![0u8; highest as usize / 8 + 1], Vec::new());
        postings.for_each(|posting| match posting {
            Posting::List(Self::Many(slots)) => bitmaps.push(slots),
            posting => posting.for_each(|slot| bits[slot as usize / 8] |= 1 << (slot % 8)),
        });
        Self::Many(bitmaps.union() | RoaringBitmap::from_lsb0_bytes(0, &bits))
    }

    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Few(slots) => slots.len() as u64,
            Self::Many(slots) => slots.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Few(slots) => slots.is_empty(),
            Self::Many(slots) => slots.is_empty(),
        }
    }

    pub(crate) fn contains(&self, slot: Slot) -> bool {
        match self {
            Self::Few(slots) => slots.binary_search(&slot).is_ok(),
            Self::Many(slots) => slots.contains(slot),
        }
    }

    /// The only slot, if the set has exactly one.
    pub(crate) fn only(&self) -> Option<Slot> {
        match self {
            Self::Few(slots) if slots.len() == 1 => slots.first().copied(),
            _ => None,
        }
    }

    pub(crate) fn insert(&mut self, slot: Slot) {
        match self {
            Self::Few(slots) => {
                // Slots are mostly assigned in ascending order.
                let at = match slots.last() {
                    Some(last) if *last >= slot => match slots.binary_search(&slot) {
                        Ok(_) => return,
                        Err(at) => at,
                    },
                    _ => slots.len(),
                };
                if slots.len() < FEW_MAX {
                    slots.insert(at, slot);
                } else {
                    let mut many = RoaringBitmap::default();
                    many.extend(slots.iter().copied().chain([slot]));
                    *self = Self::Many(many);
                }
            }
            Self::Many(slots) => _ = slots.insert(slot),
        }
    }

    pub(crate) fn remove(&mut self, slot: Slot) {
        match self {
            Self::Few(slots) => {
                if let Ok(at) = slots.binary_search(&slot) {
                    slots.remove(at);
                }
            }
            Self::Many(slots) => {
                slots.remove(slot);
                // At half the threshold, so that a set near the threshold does not convert with each change.
                if slots.len() <= FEW_MAX as u64 / 2 {
                    *self = Self::Few(slots.iter().collect());
                }
            }
        }
    }
}

impl Slots {
    pub(crate) fn union(any_of: &[Posting<'_>]) -> Self {
        match any_of {
            [] => Self::default(),
            [Posting::One(slot)] => Self::Few(SmallVec::from([*slot])),
            [Posting::List(slots)] => (*slots).clone(),
            _ => {
                let mut union = RoaringBitmap::default();
                any_of.iter().for_each(|posting| match posting {
                    Posting::List(Self::Many(slots)) => union |= slots,
                    posting => posting.for_each(|slot| _ = union.insert(slot)),
                });
                Self::Many(union)
            }
        }
    }

    /// Keeps only slots that are also in one of the postings.
    pub(crate) fn intersect(&mut self, any_of: &[Posting<'_>]) {
        match (&mut *self, any_of) {
            // A range of versions can have a posting for each instance. Each slot would be compared with all.
            (Self::Few(_), _) if any_of.len() > FEW_MAX => self.intersect(&[Posting::List(&Self::union(any_of))]),
            (Self::Few(slots), _) => slots.retain(|slot| any_of.iter().any(|posting| posting.contains(*slot))),
            (Self::Many(slots), [Posting::List(Self::Many(other))]) => *slots &= other,
            (Self::Many(slots), _) => {
                let mut kept = RoaringBitmap::default();
                any_of.iter().for_each(|posting| match posting {
                    Posting::List(Self::Many(other)) => kept |= &*slots & other,
                    posting => kept.extend(posting.iter().filter(|slot| slots.contains(*slot))),
                });
                *slots = kept;
            }
        }
    }

    pub(crate) fn subtract(&mut self, other: Posting<'_>) {
        match (&mut *self, other) {
            (Self::Few(slots), _) => slots.retain(|slot| !other.contains(*slot)),
            (Self::Many(slots), Posting::List(Self::Many(other))) => *slots -= other,
            (Self::Many(slots), _) => other.for_each(|slot| _ = slots.remove(slot)),
        }
    }

    /// In ascending order. It is faster than an iterator.
    fn for_each(&self, mut each: impl FnMut(Slot)) {
        match self {
            Self::Few(slots) => slots.iter().copied().for_each(each),
            Self::Many(slots) => {
                let (mut rest, mut buffer) = (slots.iter(), [0; 256]);
                while let batch @ [_, ..] = rest.next_many(&mut buffer) {
                    batch.iter().copied().for_each(&mut each);
                }
            }
        }
    }

    /// A value for each slot, in ascending order of slots.
    pub(crate) fn map<T>(&self, mut value: impl FnMut(Slot) -> T) -> Vec<T> {
        let mut values = Vec::with_capacity(self.len() as usize);
        self.for_each(|slot| values.push(value(slot)));
        values
    }

    /// The slots that meet a condition. It is called in ascending order.
    pub(crate) fn filter(&self, mut is_kept: impl FnMut(Slot) -> bool) -> Self {
        match self {
            Self::Few(slots) => Self::Few(slots.iter().copied().filter(|slot| is_kept(*slot)).collect()),
            Self::Many(slots) => {
                let mut kept = slots.clone();
                kept.retain(is_kept);
                Self::Many(kept)
            }
        }
    }

    /// In ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Slot> {
        self.iter_from(0)
    }

    /// In ascending order, without the first `skipped`. It does not go through those.
    pub(crate) fn iter_from(&self, skipped: u64) -> impl Iterator<Item = Slot> {
        let (few, mut many) = match self {
            Self::Few(slots) => (slots.get(skipped as usize..).unwrap_or_default(), None),
            Self::Many(slots) => {
                let first = u32::try_from(skipped).ok().and_then(|skipped| slots.select(skipped));
                (&[][..], first.map(|first| slots.range(first..)))
            }
        };
        few.iter().copied().chain(std::iter::from_fn(move || many.as_mut()?.next()))
    }
}

/// A set that is not empty, as the index has it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Posting<'a> {
    One(Slot),
    List(&'a Slots),
}

impl<'a> Posting<'a> {
    pub(crate) fn len(self) -> u64 {
        match self {
            Self::One(_) => 1,
            Self::List(slots) => slots.len(),
        }
    }

    pub(crate) fn contains(self, slot: Slot) -> bool {
        match self {
            Self::One(one) => one == slot,
            Self::List(slots) => slots.contains(slot),
        }
    }

    pub(crate) fn for_each(self, mut each: impl FnMut(Slot)) {
        match self {
            Self::One(slot) => each(slot),
            Self::List(slots) => slots.for_each(each),
        }
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Slot> + 'a {
        let (one, list) = match self {
            Self::One(slot) => (Some(slot), None),
            Self::List(slots) => (None, Some(slots)),
        };
        one.into_iter().chain(list.into_iter().flat_map(Slots::iter))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    fn slots(set: &BTreeSet<Slot>) -> Slots {
        let mut slots = Slots::default();
        set.iter().for_each(|slot| slots.insert(*slot));
        slots
    }

    fn set(slots: &Slots) -> BTreeSet<Slot> {
        slots.iter().collect()
    }

    /// Sets of all sizes, over several containers of a bitmap.
    fn any_set() -> impl Strategy<Value = BTreeSet<Slot>> {
        let slot = || (0..400u32).prop_map(|slot| slot * 500);
        prop_oneof![btree_set(slot(), 0..3), btree_set(slot(), 0..60), btree_set(slot(), 129..300)]
    }

    proptest! {
        #[test]
        fn slots_behave_like_a_sorted_set(changes in vec((0u32..400, any::<bool>()), 0..1_500), step in 1u32..100_000) {
            let (mut slots, mut expected) = (Slots::default(), BTreeSet::new());
            for (slot, comes) in changes.into_iter().map(|(slot, comes)| (slot * step, comes)) {
                if comes {
                    slots.insert(slot);
                    expected.insert(slot);
                } else {
                    slots.remove(slot);
                    expected.remove(&slot);
                }
                prop_assert_eq!(slots.len(), expected.len() as u64);
                prop_assert_eq!(slots.contains(slot), comes);
                prop_assert_eq!(slots.only(), expected.first().copied().filter(|_| expected.len() == 1));
            }
            let skipped = expected.len() / 2;
            prop_assert!(slots.iter_from(skipped as u64).eq(expected.iter().skip(skipped).copied()));
            prop_assert!(slots.iter().eq(expected));
        }

        #[test]
        fn slots_unite_intersect_and_subtract(sets in vec(any_set(), 1..4), others in vec(any_set(), 0..3), one in 0..400u32) {
            let (lists, others) = (sets.iter().map(slots).collect::<Vec<_>>(), others);
            let mut any_of: Vec<_> = lists.iter().map(Posting::List).collect();
            any_of.push(Posting::One(one * 500));
            let mut joined: BTreeSet<_> = sets.iter().flatten().copied().collect();
            joined.insert(one * 500);
            prop_assert_eq!(set(&Slots::union(&any_of)), joined.clone());
            prop_assert_eq!(set(&Slots::union(&any_of[..1])), sets[0].clone());
            let gathered = Slots::gather(any_of.iter().copied(), *joined.last().unwrap());
            prop_assert_eq!(gathered.map(|slot| slot), Vec::from_iter(joined.clone()));
            let mut asked = Vec::new();
            let kept = gathered.filter(|slot| {
                asked.push(slot);
                slot % 3 == 0
            });
            prop_assert!(asked.iter().eq(&joined));
            prop_assert!(kept.iter().eq(asked.into_iter().filter(|slot| slot % 3 == 0)));
            for other in others {
                let (mut cut, mut cut_by_one) = (slots(&other), slots(&other));
                cut.intersect(&any_of);
                prop_assert_eq!(set(&cut), other.intersection(&joined).copied().collect());
                cut_by_one.intersect(&any_of[..1]);
                prop_assert_eq!(set(&cut_by_one), other.intersection(&sets[0]).copied().collect());
                let mut left = slots(&other);
                any_of.iter().for_each(|posting| left.subtract(*posting));
                prop_assert_eq!(set(&left), other.difference(&joined).copied().collect());
            }
        }
    }
}
