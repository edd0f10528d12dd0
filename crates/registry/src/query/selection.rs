//! The instances from which a pick chooses, for protocols whose clients choose for themselves.

use super::federated::view_with_origin;
use super::{ForeignOrigin, InstanceView, Query, Source};
use crate::ids::ClusterTime;
use crate::index::Slot;
use crate::index::host::HostKind;
use crate::index::property::Property;
use crate::index::slots::{Posting, Slots};
use crate::instance::Instance;
use crate::query::matches::Matches;
use crate::state::State;

/// The instances from which [`State::pick`] chooses. A selection reads no instance before [`Self::window`], so it costs
/// little however many there are.
#[derive(Clone, Debug)]
pub struct Selection<'s> {
    pub(super) state: &'s State,
    pub(super) own: Matches<'s>,
    /// The copies of other clusters' instances.
    pub(super) copies: Matches<'s>,
    is_doubtful: bool,
}

/// The slots of a selection. Own instances come first.
pub(super) struct Candidates {
    pub(super) own: Slots,
    pub(super) copies: Slots,
}

impl Candidates {
    pub(super) fn len(&self) -> u64 {
        self.own.len() + self.copies.len()
    }

    /// All but the first `skipped`. It does not go through those.
    pub(super) fn iter_from(&self, skipped: u64) -> impl Iterator<Item = Candidate> {
        let copies = self.copies.iter_from(skipped.saturating_sub(self.own.len()));
        self.own.iter_from(skipped).map(Candidate::Own).chain(copies.map(Candidate::Copy))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Candidate {
    Own(Slot),
    Copy(Slot),
}

impl Candidate {
    pub(super) fn view(self, state: &State) -> (InstanceView, Option<ForeignOrigin>) {
        match self {
            Self::Own(slot) => (state.view(slot), None),
            Self::Copy(slot) => {
                let entry = state.foreign().at(slot);
                let peer = state.peer(&entry.peer).expect("a peer stays until its last copy is removed");
                let (view, origin) = view_with_origin(peer, &entry.instance);
                (view, Some(origin))
            }
        }
    }
}

impl State {
    /// The instances from which [`Self::pick`] chooses. With `federated_at`, copies count too, but those that are
    /// stale at this time only if there are no others.
    pub fn select(&self, query: &Query, federated_at: Option<ClusterTime>) -> Selection<'_> {
        self.select_usable(query, federated_at, |_| false)
    }

    /// Like [`Self::select`], as if the instances with unusable URLs did not exist. It asks only about unusual URLs.
    pub fn select_usable(
        &self,
        query: &Query,
        federated_at: Option<ClusterTime>,
        is_unusable: fn(&str) -> bool,
    ) -> Selection<'_> {
        let is_unusable = |instance: &Instance| is_unusable(instance.registration().url);
        let own = self.find(&query.tenant, &query.filter);
        let own = own.except(Property::OddAddress, |slot| is_unusable(self.instance_at(slot)));
        let (mut copies, mut fresh) = (Matches::default(), Matches::default());
        if let Some(now) = federated_at {
            copies = self.shown_copies(query, self.revision(), now);
            copies = copies.except(Property::OddAddress, |slot| is_unusable(self.foreign().instance_at(slot)));
            let mut slots = copies.slots();
            let stale = self.peers().filter(|peer| peer.is_stale(now));
            let stale = stale.filter_map(|peer| self.foreign().slots_of(peer.name()));
            stale.for_each(|stale| slots.subtract(Posting::List(stale)));
            fresh = copies.clone().within(slots);
        }
        let certain = own.without(Property::Suspect);
        if certain.as_ref().unwrap_or(&own).is_empty() && fresh.is_empty() {
            let is_doubtful = !own.is_empty() || !copies.is_empty();
            return Selection { state: self, own, copies, is_doubtful };
        }
        Selection { state: self, own: certain.unwrap_or(own), copies: fresh, is_doubtful: false }
    }
}

impl<'s> Selection<'s> {
    pub fn empty(state: &'s State) -> Self {
        Self { state, own: Matches::default(), copies: Matches::default(), is_doubtful: false }
    }

    pub fn len(&self) -> u64 {
        self.own.len() + self.copies.len()
    }

    pub(super) fn candidates(&self) -> Candidates {
        Candidates { own: self.own.slots(), copies: self.copies.slots() }
    }

    /// Without the instances of weight 0. None if that leaves none, or if no instance has this weight.
    pub fn with_weight(&self) -> Option<Self> {
        let (own, copies) = match [&self.own, &self.copies].map(|all| all.without(Property::ZeroWeight)) {
            [None, None] => return None,
            [own, copies] => (own.unwrap_or_else(|| self.own.clone()), copies.unwrap_or_else(|| self.copies.clone())),
        };
        Some(Self { own, copies, ..*self }).filter(|left| !left.is_empty())
    }

    pub fn is_empty(&self) -> bool {
        self.own.is_empty() && self.copies.is_empty()
    }

    /// Whether all are suspects or stale copies. Any other instance is a better choice.
    pub fn is_doubtful(&self) -> bool {
        self.is_doubtful
    }

    /// Only the instances whose URLs have one of these kinds of host.
    #[must_use]
    pub fn with_host(&self, kinds: &[HostKind]) -> Self {
        let hosts = || kinds.iter().copied().map(Property::Host);
        Self { own: self.own.with(hosts()), copies: self.copies.with(hosts()), ..*self }
    }

    /// Up to `limit` instances. They begin with the `start`-th in an order of this node, and go on with the first after
    /// the last. So windows with random starts contain each instance equally often.
    pub fn window(&self, start: u64, limit: usize) -> Vec<InstanceView> {
        let all = self.candidates();
        let start = start % all.len().max(1);
        let before = all.iter_from(0).take(usize::try_from(start).unwrap_or(usize::MAX));
        all.iter_from(start).chain(before).take(limit).map(|candidate| candidate.view(self.state).0).collect()
    }
}
