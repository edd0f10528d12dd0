//! The inverted index of one tenant: from terms to distinct texts, from texts to profiles, and from those to instances.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;

use rollcall_registry::visibility::ALLOWED_REQUESTERS;
use rollcall_registry::{Instance, MetadataValue, PeerName, Status, Visibility};
use slab::Slab;

use super::replicas::agent_key;
use super::texts::{DocumentReader, METADATA, Text, metadata, texts_of};
use super::words::plain_name;
use crate::read::embeddings::{Embeddings, TextVector};

/// The distinct terms of one text. Ten pages of prose have fewer.
const TERMS_MAX: usize = 4_096;

/// A text with more terms gets no postings, which would take three times the memory of its terms. There can be only few
/// such texts, so a search looks into each.
const POSTED_TERMS_MAX: usize = 512;

/// A term of a text is one number: its hash, and in these bits how often the text has it. The other 52 bits leave a word
/// of a task one chance in 100 million to be mistaken for any other of a full index.
const COUNT_MASK: u64 = 0xfff;

/// Estimates for trees, whose nodes are half to two thirds full.
const POSTING_BYTES: usize = 22;
const TEXT_BYTES: usize = 160;
const SKILL_BYTES: usize = 24;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
struct Posting {
    term: u64,
    text: u32,
}

#[derive(Hash)]
pub(super) enum Term<'a> {
    Word(&'a str),
    /// A whole name, as it is spelled.
    Name(&'a str),
    PlainName(&'a str),
}

/// Numbers distinct values by their hashes.
pub(super) struct Table<T> {
    pub(super) rows: Slab<T>,
    numbers: BTreeMap<u64, usize>,
}

impl<T> Table<T> {
    fn new() -> Self {
        Self { rows: Slab::new(), numbers: BTreeMap::new() }
    }

    fn number(&mut self, hash: u64, new: impl FnOnce(usize) -> T) -> usize {
        *self.numbers.entry(hash).or_insert_with(|| self.rows.insert(new(self.rows.vacant_key())))
    }

    fn remove(&mut self, hash: u64) -> T {
        self.rows.remove(self.numbers.remove(&hash).expect("each row has a number"))
    }
}

/// Texts that the same callers see. Scores count only these, so they reveal nothing of hidden instances.
pub(super) struct Audience {
    hash: u64,
    /// A caller sees all instances of the audience if it sees this one.
    pub(super) example: Arc<Instance>,
    pub(super) is_foreign: bool,
    pub(super) texts: usize,
    pub(super) length: usize,
}

pub(super) struct IndexedText {
    hash: u64,
    /// Sorted.
    terms: Box<[u64]>,
    pub(super) length: usize,
    pub(super) audience: usize,
    pub(super) skill: Option<Box<str>>,
    pub(super) vector: Option<TextVector>,
    pub(super) profiles: BTreeSet<usize>,
}

impl IndexedText {
    fn is_long(&self) -> bool {
        self.terms.len() > POSTED_TERMS_MAX
    }

    fn postings(&self, number: usize) -> impl ExactSizeIterator<Item = Posting> {
        let text = u32::try_from(number).expect("no node has room for so many texts");
        let posted: &[u64] = if self.is_long() { &[] } else { &self.terms };
        posted.iter().map(move |&term| Posting { term, text })
    }

    fn bytes(&self) -> usize {
        let skill = self.skill.as_deref().map_or(0, str::len);
        TEXT_BYTES + skill + size_of_val(&*self.terms) + self.postings(0).len() * POSTING_BYTES
    }
}

/// Instances with the same texts and audience.
pub(super) struct Profile {
    hash: u64,
    /// Equal for replicas, which may differ in their tags or their visibility.
    pub(super) agent: u64,
    pub(super) is_foreign: bool,
    pub(super) own_text: usize,
    pub(super) skills: Box<[usize]>,
    pub(super) members: Vec<Member>,
}

pub(super) struct Member {
    pub(super) key: u64,
    pub(super) instance: Arc<Instance>,
    /// Most filters ask for nothing else, so a count need not read the instance.
    pub(super) status: Status,
}

pub(super) struct Index {
    /// Hashes stand for texts. Their key is secret, so no client can construct a collision.
    hasher: RandomState,
    documents: DocumentReader,
    embeddings: Option<Embeddings>,
    /// How often each term is in each text. A tree grows and shrinks without long steps.
    postings: BTreeSet<Posting>,
    long_texts: BTreeSet<usize>,
    /// What texts and profiles take outside their tables.
    bytes: usize,
    pub(super) audiences: Table<Audience>,
    pub(super) texts: Table<IndexedText>,
    pub(super) profiles: Table<Profile>,
    /// The profile of each member, and its position there.
    places: BTreeMap<u64, (usize, usize)>,
}

impl Index {
    pub(super) fn new(documents: DocumentReader, embeddings: Option<Embeddings>) -> Self {
        Self {
            hasher: RandomState::new(),
            documents,
            embeddings,
            postings: BTreeSet::new(),
            long_texts: BTreeSet::new(),
            bytes: 0,
            audiences: Table::new(),
            texts: Table::new(),
            profiles: Table::new(),
            places: BTreeMap::new(),
        }
    }

    pub(super) fn emptied(&self) -> Self {
        Self::new(self.documents, self.embeddings.clone())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// The memory of the texts. The rest is a fraction of what the registry needs for the same instances.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.texts.rows.capacity() * size_of::<IndexedText>()
    }

    pub(super) fn key(&self, peer: Option<&PeerName>, id: &str) -> u64 {
        self.hasher.hash_one((peer, id))
    }

    pub(super) fn has(&self, peer: Option<&PeerName>, id: &str) -> bool {
        self.places.contains_key(&self.key(peer, id))
    }

    /// The texts that have a term, and how often.
    pub(super) fn postings(&self, term: &Term<'_>) -> impl Iterator<Item = (usize, f32)> + use<'_> {
        let first = self.hasher.hash_one(term) & !COUNT_MASK;
        let last = first | COUNT_MASK;
        let posted = self.postings.range(Posting { term: first, text: 0 }..=Posting { term: last, text: u32::MAX });
        let long = self.long_texts.iter().filter_map(move |&text| {
            let terms = &self.texts.rows[text].terms;
            let term = *terms.get(terms.partition_point(|term| *term < first))?;
            (term <= last).then_some((text, term))
        });
        let all = posted.map(|posting| (posting.text as usize, posting.term)).chain(long);
        all.map(|(text, term)| (text, (term & COUNT_MASK) as f32))
    }

    /// Adds, replaces or removes the instance with this key.
    pub(super) fn set(&mut self, key: u64, instance: Option<Arc<Instance>>, origin: Option<&PeerName>) {
        let before = self.places.get(&key).copied();
        if let Some(instance) = instance {
            let profile = match before {
                Some((profile, at))
                    if says_the_same(&self.profiles.rows[profile].members[at].instance, &instance) =>
                {
                    profile
                }
                _ => self.profile_of(&instance, origin),
            };
            let (members, status) = (&mut self.profiles.rows[profile].members, instance.status());
            let member = Member { key, instance, status };
            if let Some((_, at)) = before.filter(|(former, _)| *former == profile) {
                members[at] = member;
                return;
            }
            self.places.insert(key, (profile, members.len()));
            members.push(member);
        } else {
            self.places.remove(&key);
        }
        // Last, so that the texts which stay are not indexed again.
        if let Some((profile, at)) = before {
            self.remove_member(profile, at);
        }
    }

    fn profile_of(&mut self, instance: &Arc<Instance>, origin: Option<&PeerName>) -> usize {
        let (registration, hasher, is_foreign) = (instance.registration(), &self.hasher, origin.is_some());
        let is_open = matches!(registration.visibility, Visibility::Public | Visibility::Internal);
        let callers = (!is_open).then(|| {
            let allowed = match registration.metadata.get(ALLOWED_REQUESTERS) {
                Some(MetadataValue::Json(list)) => list,
                _ => "",
            };
            (registration.owner, instance.rare.registered_by(), allowed)
        });
        let audience = hasher.hash_one((is_foreign, registration.visibility, callers));
        let agent = agent_key(instance, origin);
        let document = registration.extras.document.map(self.documents).unwrap_or_default();
        let labels = METADATA.map(|key| metadata(instance, key));
        let hash = hasher.hash_one((audience, agent, registration.tags.as_packed(), labels, &document));
        if let Some(known) = self.profiles.numbers.get(&hash) {
            return *known;
        }
        let new = |_| Audience { hash: audience, example: instance.clone(), is_foreign, texts: 0, length: 0 };
        let audience = self.audiences.number(audience, new);
        let texts: Vec<_> = texts_of(instance, document).iter().map(|text| self.add_text(text, audience)).collect();
        let (own_text, skills, members) = (texts[0], texts[1..].into(), Vec::with_capacity(1));
        let profile = self.profiles.number(hash, |_| Profile { hash, agent, is_foreign, own_text, skills, members });
        self.bytes += (texts.len() - 1) * SKILL_BYTES;
        for text in texts {
            self.texts.rows[text].profiles.insert(profile);
        }
        profile
    }

    fn add_text(&mut self, text: &Text, audience: usize) -> usize {
        let Self { hasher, embeddings, postings, long_texts, bytes, audiences, texts, .. } = self;
        let hash = hasher.hash_one((audience, text));
        texts.number(hash, |number| {
            let hash_of = |term: Term<'_>| hasher.hash_one(term) & !COUNT_MASK;
            let (mut counts, mut length) = (BTreeMap::<u64, u64>::new(), 0);
            for (term, weight) in text.terms() {
                *counts.entry(hash_of(Term::Word(&term))).or_default() += weight;
                length += 1;
                if counts.len() == TERMS_MAX {
                    break;
                }
            }
            for name in text.names.iter().map(|name| name.trim()).filter(|name| !name.is_empty()) {
                let plain = plain_name(name);
                counts.extend([Term::Name(name), Term::PlainName(&plain)].map(|term| (hash_of(term), 1)));
            }
            let totals = &mut audiences.rows[audience];
            totals.texts += 1;
            totals.length += length;
            let vector = embeddings.as_ref().map(|model| model.hold(&totals.example.tenant, &text.for_model()));
            let terms = counts.into_iter().map(|(hash, count)| hash | count.min(COUNT_MASK)).collect();
            let skill = text.skill.clone();
            let text = IndexedText { hash, terms, length, audience, skill, vector, profiles: BTreeSet::new() };
            postings.extend(text.postings(number));
            long_texts.extend(text.is_long().then_some(number));
            *bytes += text.bytes();
            text
        })
    }

    fn remove_member(&mut self, number: usize, at: usize) {
        let Profile { members, hash, .. } = &mut self.profiles.rows[number];
        members.swap_remove(at);
        if let Some(moved) = members.get(at) {
            self.places.insert(moved.key, (number, at));
        }
        if members.len() < members.capacity() / 4 {
            members.shrink_to_fit();
        }
        if members.is_empty() {
            let hash = *hash;
            let Profile { own_text, skills, .. } = self.profiles.remove(hash);
            self.bytes -= skills.len() * SKILL_BYTES;
            for text in skills.into_iter().chain([own_text]).collect::<BTreeSet<_>>() {
                self.release_text(text, number);
            }
        }
    }

    fn release_text(&mut self, number: usize, profile: usize) {
        let profiles = &mut self.texts.rows[number].profiles;
        profiles.remove(&profile);
        if !profiles.is_empty() {
            return;
        }
        let text = self.texts.remove(self.texts.rows[number].hash);
        for posting in text.postings(number) {
            self.postings.remove(&posting);
        }
        self.long_texts.remove(&number);
        self.bytes -= text.bytes();
        let totals = &mut self.audiences.rows[text.audience];
        totals.texts -= 1;
        totals.length -= text.length;
        if totals.texts == 0 {
            self.audiences.remove(self.audiences.rows[text.audience].hash);
        }
    }
}

/// Most changes are of the load or the status.
fn says_the_same(a: &Instance, b: &Instance) -> bool {
    let is_reported =
        |key| [a, b].iter().any(|one| one.rare.reported_metadata().is_some_and(|all| all.pairs().get(key).is_some()));
    a.registration == b.registration
        && a.rare.registered_by() == b.rare.registered_by()
        && METADATA.into_iter().all(|key| !is_reported(key) || a.metadata_value(key) == b.metadata_value(key))
}

#[cfg(test)]
mod tests {
    use rollcall_registry::registration::Capability;
    use rollcall_registry::{
        InstanceId, LeaseId, Presence, RareFields, Registration, Revision, ServiceName, TenantId, WallTime,
    };

    use super::super::DocumentTexts;
    use super::*;

    fn instance(name: &str) -> Arc<Instance> {
        let (id, name) = (InstanceId::parse("a").unwrap(), ServiceName::parse(name).unwrap());
        let mut registration = Registration::new(id, name, "http://a", 1_000);
        registration.capabilities = [Capability { name: "chat".into(), detail: None }].into_iter().collect();
        Arc::new(Instance {
            tenant: TenantId::parse("t").unwrap(),
            registration: registration.pack(),
            rare: RareFields::default(),
            reported_status: Status::Active,
            presence: Presence::Present,
            lease: LeaseId(1),
            revision: Revision(1),
            created_revision: Revision(1),
            registered_at: WallTime(0),
        })
    }

    #[test]
    fn p11_index_has_each_text_once_and_only_while_an_instance_has_it() {
        let mut index = Index::new(|_| DocumentTexts::default(), None);
        for names in [7, 3] {
            (0..100).for_each(|key| index.set(key, Some(instance(&format!("agent{}", key % names))), None));
            assert_eq!(index.texts.rows.len() as u64, names + 1);
        }
        (0..100).for_each(|key| index.set(key, None, None));
        assert!(index.is_empty() && index.postings.is_empty() && index.bytes == 0);
        assert_eq!([index.texts.rows.len(), index.profiles.rows.len(), index.audiences.rows.len()], [0; 3]);
    }
}
