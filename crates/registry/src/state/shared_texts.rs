//! Finds instances whose registrations are equal after the URL, so that they share this part in memory.
//!
//! The instances of a service are usually equal there, and it is the larger part of a registration. Sharing changes no
//! outcome. So no digest and no checkpoint shows it, and nodes may share different texts.
//!
//! Replicas of an agent often have their own label or card. They still share their capabilities, which come before.

use std::sync::Arc;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Options, State};
use crate::ids::TenantId;
use crate::index::Slot;
use crate::instance::Instance;
use crate::packed_registration::{LARGE_TEXT_BYTES_MIN, PARTLY_SHARED_BYTES_MIN, PackedRegistration};
use crate::query::filter::Filter;
use crate::visibility::Viewer;

/// After so many different texts, all are forgotten. So the table takes about a megabyte.
const TEXTS_MAX: usize = 50_000;

/// Comparing so many of the largest registrations takes less than a millisecond.
const REPLICAS_COMPARED_MAX: usize = 16;

/// The last instance with each text, by the hash of the text. Its slot may have another instance by now, so callers
/// compare the texts.
#[derive(Debug, Default)]
pub(super) struct SharedTexts(HashTable<(u64, Slot)>);

impl SharedTexts {
    /// Returns the last instance with a text. From now on, it is the one at `slot`.
    fn replace(&mut self, hash: u64, slot: Slot) -> Option<Slot> {
        if let Some((_, last)) = self.0.find_mut(hash, |(known, _)| *known == hash) {
            return Some(std::mem::replace(last, slot));
        }
        if self.0.len() == TEXTS_MAX {
            self.0.clear();
        }
        self.0.insert_unique(hash, (hash, slot), |(hash, _)| *hash);
        None
    }
}

/// Hashes the texts that the instances of one tenant may share.
#[derive(Clone, Copy, Debug)]
pub(super) struct TextHasher {
    seed: u64,
}

impl TextHasher {
    pub(super) fn new(options: Options, tenant: &TenantId) -> Self {
        Self { seed: xxh3_64_with_seed(tenant.as_str().as_bytes(), options.seed) }
    }

    pub(super) fn hash(self, registration: &PackedRegistration) -> u64 {
        let [.., (whole, _)] = self.beginnings(registration);
        whole
    }

    /// The hash and the length of the text from the URL to the end of each section.
    fn beginnings(self, registration: &PackedRegistration) -> [(u64, usize); 3] {
        let (mut hash, mut bytes) = (self.seed, 0);
        registration.sections().map(|section| {
            (hash, bytes) = (xxh3_64_with_seed(section.as_bytes(), hash), bytes + section.len());
            (hash, bytes)
        })
    }
}

impl State {
    /// Returns the registration of the instance that `slot` is about to get. If the tenant has an instance with an
    /// equal part, the registration shares that.
    pub(super) fn share_text(
        &mut self,
        tenant: &TenantId,
        registration: PackedRegistration,
        slot: Slot,
    ) -> PackedRegistration {
        let [lists, with_metadata, whole] = TextHasher::new(self.options, tenant).beginnings(&registration);
        let partly = [with_metadata, lists].into_iter().filter(|(_, bytes)| *bytes >= PARTLY_SHARED_BYTES_MIN);
        let shares = [whole].into_iter().chain(partly).find_map(|(hash, _)| {
            // Tenants share nothing, but the slot may have got an instance of another one.
            let last = self.replace_last_with_text(hash, slot).filter(|last| last.tenant == *tenant)?;
            registration.sharing(&last.registration)
        });
        shares.or_else(|| self.share_with_replica(tenant, &registration)).unwrap_or(registration)
    }

    /// The last instance with a text may have left, as in a loop of crashes. A large text is worth a search among the
    /// other instances of the service. If none has it, it is set apart for the next ones.
    fn share_with_replica(&self, tenant: &TenantId, registration: &PackedRegistration) -> Option<PackedRegistration> {
        if registration.bytes() < LARGE_TEXT_BYTES_MIN {
            return None;
        }
        let names = vec![registration.view().name.into()];
        let replicas = self.find(tenant, &Filter { names, viewer: Viewer::All, ..Filter::default() }).slots();
        let others = replicas.iter().take(REPLICAS_COMPARED_MAX).map(|slot| &self.instance(slot).registration);
        others.filter(|other| other.is_sharing()).chain([registration]).find_map(|other| registration.sharing(other))
    }

    /// Notes that `slot` is about to get an instance with this hash of its text. Returns the last one that had it. The
    /// slot of that instance may have another one by now.
    pub(super) fn replace_last_with_text(&mut self, hash: u64, slot: Slot) -> Option<&Arc<Instance>> {
        let last = self.shared_texts.replace(hash, slot)?;
        Some(&self.entries.get(last as usize)?.as_ref()?.instance)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Options;
    use super::*;
    use crate::{ClusterTime, Command, Condition, InstanceId, Proposal, Registration, ServiceName, Term, WallTime};

    fn apply(state: &mut State, command: Command) {
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
    }

    fn names(tenant: &str, id: &str) -> (TenantId, InstanceId) {
        (TenantId::parse(tenant).unwrap(), InstanceId::parse(id).unwrap())
    }

    fn register(state: &mut State, tenant: &str, id: &str, url: &str, tag: &str) {
        let (tenant, id) = names(tenant, id);
        let registration = Registration {
            tags: [tag.into()].into(),
            ..Registration::new(id, ServiceName::parse("web").unwrap(), url, 1_000)
        };
        apply(state, Command::register(tenant, registration.pack(), Condition::None));
    }

    /// Where the shared part of a registration is in memory.
    fn place(state: &State, tenant: &str, id: &str) -> *const u8 {
        let (tenant, id) = names(tenant, id);
        state.get(&tenant, &id).expect("it is registered").instance.registration.common().as_ptr()
    }

    #[test]
    fn instances_share_text_that_is_equal_after_the_url() {
        let mut state = State::for_test(Options { seed: 7, ..Options::default() });
        for id in ["a", "b", "c"] {
            register(&mut state, "red", id, &format!("http://{id}"), "x");
        }
        register(&mut state, "red", "other", "http://d", "y");
        register(&mut state, "blue", "a", "http://a", "x");
        let shared = place(&state, "red", "c");
        assert_eq!(place(&state, "red", "b"), shared);
        assert_ne!(place(&state, "red", "other"), shared);
        assert_ne!(place(&state, "blue", "a"), shared, "tenants share nothing");

        // The next instances take the slots of those that left.
        for id in ["a", "b"] {
            let (tenant, id) = names("red", id);
            apply(&mut state, Command::deregister(tenant, id, None, Condition::None));
        }
        register(&mut state, "red", "c", "http://new", "x");
        register(&mut state, "red", "e", "http://e", "x");
        register(&mut state, "red", "f", "http://f", "y");
        assert_eq!(place(&state, "red", "c"), shared);
        assert_eq!(place(&state, "red", "e"), shared);
        assert_ne!(place(&state, "red", "f"), shared);

        // An instance of another tenant takes the slot of the last one with a text.
        register(&mut state, "blue", "f", "http://f", "z");
        register(&mut state, "red", "g", "http://g", "z");
        let (tenant, id) = names("red", "g");
        apply(&mut state, Command::deregister(tenant, id, None, Condition::None));
        register(&mut state, "blue", "g", "http://g", "z");
        register(&mut state, "red", "h", "http://h", "z");
        assert_ne!(place(&state, "red", "h"), place(&state, "blue", "g"));
        state.assert_consistent();
    }
}
