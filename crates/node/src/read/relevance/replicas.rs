//! Which instances can stand in for each other, whose turn it is, and where a caller may go after one has failed.

use std::collections::{BTreeSet, BinaryHeap};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use rollcall_api::address::has_unusable_address;
use rollcall_registry::{Filter, Instance, InstanceId, Lookup, PeerName, PrincipalId, Status};

use super::fit::Fit;
use super::index::Index;
use super::texts::{DESCRIPTION, SPEAKS, metadata};
use crate::caller::Caller;
use crate::node::Node;
use crate::read::changes::ChangeSearch;
use crate::read::readers::pause;
use crate::read::view::Search;

/// Its key is secret, so no agent can pass for another one by an equal hash.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Equal for replicas. The directories of the SDKs must accept all instances that this puts together.
pub fn agent_key(instance: &Instance, origin: Option<&PeerName>) -> u64 {
    let registration = instance.registration();
    let release = (registration.version, metadata(instance, DESCRIPTION), registration.capabilities.as_packed());
    HASHER.hash_one((provider_key(instance), origin, release))
}

/// Equal for all releases of an agent.
fn provider_key(instance: &Instance) -> u64 {
    let registration = instance.registration();
    // Two teams can run the same program, and name no owner.
    let is_unowned = registration.owner.is_none() && registration.extras.public_key.is_none();
    HASHER.hash_one((
        instance.rare.registered_by().filter(|_| is_unowned).map(PrincipalId::as_str),
        (registration.name, registration.owner, registration.extras.public_key),
        (registration.protocol, SPEAKS.map(|key| metadata(instance, key))),
    ))
}

/// Why callers would rather use another replica. The least is the best.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Drawbacks {
    has_unusable_address: bool,
    is_not_active: bool,
    has_no_weight: bool,
}

impl Drawbacks {
    pub(super) fn of(instance: &Instance) -> Self {
        let registration = instance.registration();
        Self {
            has_unusable_address: has_unusable_address(registration.url),
            is_not_active: instance.status() != Status::Active,
            has_no_weight: registration.weight == 0,
        }
    }
}

/// Whether `other` is a release of the same agent with all its skills, and has fewer drawbacks.
pub(super) fn relieves(other: &Instance, instance: &Instance) -> bool {
    fn skills(instance: &Instance) -> BTreeSet<&str> {
        instance.registration().capabilities.map(|capability| capability.name).collect()
    }
    other.registration().name == instance.registration().name
        && provider_key(other) == provider_key(instance)
        && Drawbacks::of(other) < Drawbacks::of(instance)
        && skills(other).is_superset(&skills(instance))
}

/// One of several replicas of equal rank. One with drawbacks gets no turn beside others.
pub fn take_turn<T>(mut equals: Vec<T>, turn: u64, instance: impl Fn(&T) -> &Instance) -> Option<T> {
    let class = |one: &T| Drawbacks::of(instance(one));
    let best = equals.iter().map(class).min()?;
    equals.retain(|one| class(one) == best);
    Some(equals.swap_remove((turn % equals.len() as u64) as usize))
}

/// The agents whose instances a pick excludes.
#[derive(Default)]
pub(super) struct Excluded {
    agents: BTreeSet<u64>,
    registered: Vec<(Option<PeerName>, InstanceId)>,
    /// An instance has left with its texts, so the node cannot tell which agents fit better.
    has_left: bool,
}

impl Excluded {
    /// An instance that failed its caller may have been removed since. Then the history says what it was.
    pub(super) async fn find(node: &Node, by: &Caller, search: &Search, ids: &[InstanceId]) -> Self {
        let (mut excluded, mut missing, mut before) = (Self::default(), Vec::new(), None);
        for id in ids {
            let found = node.read(by, |view| {
                if search.federated { view.get_federated(id) } else { view.get(id).map(|own| (own, None)) }
            });
            if let Some((view, origin)) = found {
                let peer = origin.map(|origin| origin.peer);
                excluded.agents.insert(agent_key(&view.instance, peer.as_ref()));
                excluded.registered.push((peer, id.clone()));
            } else {
                missing.push(id.as_str());
            }
            pause().await;
        }
        while !missing.is_empty() {
            let filter = Filter { lookup: Some(Lookup::ids(missing.iter().copied())), ..Filter::default() };
            let wanted = ChangeSearch { filter, id: None, since: None, until: None, before, count_max: 1 };
            let latest = node.latest_changes(by, wanted).await;
            let Some(last) = latest.changes.first() else {
                // Only a whole history proves that there was no such instance, and it has none of other clusters.
                excluded.has_left |= latest.known_since.is_some() || search.federated;
                break;
            };
            excluded.agents.insert(agent_key(&last.view.instance, None));
            missing.retain(|id| *id != last.view.instance.id());
            (excluded.has_left, before) = (true, Some(last.change.revision));
        }
        excluded
    }

    /// An instance can leave while the search waits for the index.
    pub(super) fn note_removals(&mut self, index: &Index) {
        self.has_left |= self.registered.iter().any(|(peer, id)| !index.has(peer.as_ref(), id.as_str()));
    }

    /// Keeps the replicas of the excluded instance that fits best, and the agents that are known to fit better.
    pub(super) fn narrow(&self, index: &Index, profiles: &mut BinaryHeap<(Fit, usize)>) {
        if self.agents.is_empty() && !self.has_left {
            return;
        }
        let agent = |profile: usize| index.profiles.rows[profile].agent;
        let named = profiles.iter().filter(|(_, profile)| self.agents.contains(&agent(*profile)));
        let best = named.clone().map(|(fit, _)| *fit).max();
        let kept: BTreeSet<_> =
            named.filter(|(fit, _)| Some(*fit) == best).map(|(_, profile)| agent(*profile)).collect();
        profiles.retain(|(fit, profile)| kept.contains(&agent(*profile)) || !self.has_left && Some(*fit) > best);
    }
}
