//! Many sets of numbers, most of which have only one.

use crate::index::slots::{Posting, Slots};

/// The sets with several numbers.
#[derive(Debug, Default)]
pub(crate) struct Lists {
    lists: Vec<Slots>,
    free: Vec<usize>,
}

/// A set: its only number, or with the highest bit set, the position of a list in [`Lists`]. In a large registry, most
/// sets need no list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OneOrList(u32);

const LIST: u32 = 1 << 31;

impl OneOrList {
    pub(crate) fn one(number: u32) -> Self {
        assert!(number & LIST == 0, "fewer than 2^31 instances");
        Self(number)
    }

    fn list(position: usize) -> Self {
        Self(u32::try_from(position).expect("fewer lists than instances") | LIST)
    }

    /// The number, or else the position of the list.
    fn get(self) -> Result<u32, usize> {
        if self.0 & LIST == 0 { Ok(self.0) } else { Err((self.0 & !LIST) as usize) }
    }
}

impl Lists {
    pub(crate) fn get(&self, set: OneOrList) -> Posting<'_> {
        match set.get() {
            Ok(one) => Posting::One(one),
            Err(position) => Posting::List(&self.lists[position]),
        }
    }

    pub(crate) fn insert(&mut self, set: &mut OneOrList, number: u32) {
        match set.get() {
            Ok(one) if one == number => {}
            Ok(one) => {
                let position = self.free.pop().unwrap_or_else(|| {
                    self.lists.push(Slots::default());
                    self.lists.len() - 1
                });
                self.lists[position].insert(one);
                self.lists[position].insert(number);
                *set = OneOrList::list(position);
            }
            Err(position) => self.lists[position].insert(number),
        }
    }

    /// Returns false if this was the only number, because no set here is empty. The caller then forgets the set.
    pub(crate) fn remove(&mut self, set: &mut OneOrList, number: u32) -> bool {
        match set.get() {
            Ok(one) => return one != number,
            Err(position) => {
                let slots = &mut self.lists[position];
                slots.remove(number);
                if let Some(one) = slots.only() {
                    *set = OneOrList::one(one);
                    *slots = Slots::default();
                    self.free.push(position);
                }
            }
        }
        true
    }
}
