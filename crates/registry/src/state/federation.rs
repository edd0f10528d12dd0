//! The table of peer clusters, and how this cluster applies what they send. Changes take no revision and cause no
//! event in this registry.
//!
//! Messages of a peer apply in the order of its revisions. Each names the revision that it follows. If that one is
//! unknown here, the message is refused. If the message itself is already known, it does nothing. So no change is
//! lost or applied twice, even if the network loses, repeats or reorders messages.
//!
//! Each instance has the *generation* in which the peer sent it. A new generation begins when the peer sends all its
//! instances again, or when this cluster no longer trusts the old ones. Instances of earlier generations are then
//! removed in small steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::State;
use super::checkpoint::StateLoadError;
use super::foreign::ForeignEntries;
use super::peer_changes::PeerChange;
use super::tables::{Row, RowFormat, Table};
use crate::command::{Outcome, Refusal};
use crate::digest::DigestFields;
use crate::federation::{
    ClusterSeed, FOREIGN_MESSAGES_MAX, FOREIGN_TTL_MS_MAX, FederationCommand, FederationKey, FederationOutcome,
    FederationRefusal, FederationRow, ForeignBatch, ForeignChange, ForeignInstance, ForeignMessage, MessageResult,
    PEERS_MAX, Peer, PeerTerms, Received, ReceivedInstance, Resync, SWEEP_MAX, StreamId, Sweep, TenantPair,
    Unreadable,
};
use crate::health::lifetime::Presence;
use crate::history::ChangeKind;
use crate::ids::{ClusterTime, InstanceId, LeaseId, PeerName, Revision, TenantId, WallTime};
use crate::instance::{Instance, RareFields};
use crate::query::selector::Requirement;
use crate::registration::Visibility;

impl Row for FederationRow {
    // Nine addresses of 2 KiB, certificate authorities of 64 KiB, a selector of the same size, and 256 pairs of
    // tenants.
    const FORMAT: RowFormat = RowFormat { table: "federation", kind: 47, bytes_max: 256 << 10 };

    type Key = FederationKey;

    fn key(&self) -> FederationKey {
        match self {
            Self::Seed(_) => FederationKey::Seed,
            Self::Peer(peer) => FederationKey::Peer(peer.name().clone()),
        }
    }

    fn key_bytes(key: &FederationKey) -> Vec<u8> {
        match key {
            FederationKey::Seed => b"k".to_vec(),
            FederationKey::Peer(name) => [b"p", name.as_str().as_bytes()].concat(),
        }
    }

    fn digest(&self, fields: &mut DigestFields) {
        match self {
            Self::Seed(seed) => {
                fields.text("federation_seed");
                fields.bytes(seed.0);
            }
            Self::Peer(peer) => {
                let Peer { terms, since, added_at, paused, leaving, received } = &**peer;
                fields.text("federation_peer");
                digest_terms(terms, fields);
                fields.numbers([since.0, added_at.0, u64::from(*paused), u64::from(*leaving)]);
                digest_received(received, fields);
            }
        }
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        let Self::Peer(peer) = self else { return None };
        let Received { heard_at, heard_wall, ttl_ms, .. } = &peer.received;
        let is_later = |time: ClusterTime, wall: WallTime| time > state.now || wall > state.wall;
        if state.tables.federation.peers.len() >= PEERS_MAX {
            Some("there are too many")
        } else if !peer.terms.is_within_bounds() {
            Some("its terms are out of bounds")
        } else if is_later(peer.since, peer.added_at) {
            Some("it was added in the future")
        } else if is_later(*heard_at, *heard_wall) {
            Some("its last message is from the future")
        } else if *ttl_ms > FOREIGN_TTL_MS_MAX {
            Some("its TTL is too long")
        } else {
            None
        }
    }

    fn bytes(&self) -> usize {
        let authorities = match self {
            Self::Peer(peer) => peer.terms.ca.as_ref().map_or(0, |ca| ca.len()),
            Self::Seed(_) => 0,
        };
        authorities + 4_096
    }
}

fn digest_terms(terms: &PeerTerms, fields: &mut DigestFields) {
    let PeerTerms { name, key, urls, ca, direction, tenants, offered, selector, trust, priority } = terms;
    fields.text(name.as_str());
    fields.bytes(key.0);
    fields.number(urls.len() as u64);
    fields.texts(urls.iter().map(|url| &**url));
    fields.optional_text(ca.as_deref());
    fields.texts([direction.as_str(), offered.as_str()]);
    fields.number(tenants.len() as u64);
    fields.texts(tenants.iter().flat_map(|TenantPair { local, remote }| [local.as_str(), remote.as_str()]));
    fields.number(selector.0.len() as u64);
    for requirement in &selector.0 {
        let (sort, key) = match requirement {
            Requirement::In { key, .. } => (1, key),
            Requirement::NotIn { key, .. } => (2, key),
            Requirement::Exists { key } => (3, key),
            Requirement::Missing { key } => (4, key),
        };
        fields.number(sort);
        fields.text(key);
        fields.number(requirement.values().len() as u64);
        fields.texts(requirement.values().iter().map(|value| &**value));
    }
    fields.numbers([trust.hundredths().into(), u64::from(*priority)]);
}

fn digest_received(received: &Received, fields: &mut DigestFields) {
    let Received { stream, position, resync, generation, sweep, heard_at, heard_wall, told_at, ttl_ms, lacking } =
        received;
    fields.number(u64::from(stream.is_some()));
    fields.numbers(stream.iter().flat_map(|StreamId { epoch, since }| [epoch.0, since.0]));
    fields.number(u64::from(resync.is_some()));
    fields.numbers(resync.iter().flat_map(|Resync { at, next }| [at.0, *next]));
    fields.number(u64::from(sweep.is_some()));
    if let Some(Sweep { after }) = sweep {
        fields.number(u64::from(after.is_some()));
        fields.texts(after.as_ref().map_or(["", ""], |(tenant, id)| [tenant.as_str(), id.as_str()]));
    }
    fields.numbers([position.0, *generation, heard_at.0, heard_wall.0, told_at.0, *ttl_ms, *lacking]);
}

#[derive(Debug, Default)]
pub struct Federation {
    seed: Option<ClusterSeed>,
    peers: BTreeMap<PeerName, Peer>,
}

impl Table for Federation {
    type Row = FederationRow;

    fn row(&self, key: &FederationKey) -> Option<FederationRow> {
        match key {
            FederationKey::Seed => self.seed.map(FederationRow::Seed),
            FederationKey::Peer(name) => self.peers.get(name).map(|peer| FederationRow::Peer(Box::new(peer.clone()))),
        }
    }

    fn insert(&mut self, _: FederationKey, row: FederationRow) {
        match row {
            FederationRow::Seed(seed) => self.seed = Some(seed),
            FederationRow::Peer(peer) => drop(self.peers.insert(peer.name().clone(), *peer)),
        }
    }

    fn remove(&mut self, key: &FederationKey) -> Option<FederationRow> {
        match key {
            FederationKey::Seed => self.seed.take().map(FederationRow::Seed),
            FederationKey::Peer(name) => self.peers.remove(name).map(|peer| FederationRow::Peer(Box::new(peer))),
        }
    }

    fn rows(&self) -> impl Iterator<Item = FederationRow> {
        let peers = self.peers.values().map(|peer| FederationRow::Peer(Box::new(peer.clone())));
        self.seed.map(FederationRow::Seed).into_iter().chain(peers)
    }

    fn assert_consistent(&self, state: &State) {
        for entry in state.foreign().iter() {
            let peer = self.peers.get(&entry.peer).expect("an instance has a peer");
            assert!(entry.generation <= peer.received.generation, "an instance is of a future generation");
            let is_swept = entry.generation < peer.received.generation;
            let is_cleared = peer.received.sweep.is_some() || peer.received.resync.is_some();
            assert!(!is_swept || is_cleared, "no sweep will remove an instance of an earlier generation");
        }
        for (name, peer) in &self.peers {
            assert_eq!(name, peer.name(), "a peer has another key");
        }
    }
}

impl Received {
    /// Invalidates everything that the peer has sent. The peer must send all its instances again.
    fn reset(&mut self) {
        self.generation += 1;
        (self.stream, self.resync, self.sweep) = (None, None, Some(Sweep::default()));
        (self.position, self.lacking) = (Revision(0), 0);
    }
}

impl State {
    /// The secret from which this cluster derives its key, once it has one.
    pub fn cluster_seed(&self) -> Option<ClusterSeed> {
        self.tables.federation.seed
    }

    /// A tenant's instances by id, starting after `after`.
    pub fn tenant_instances_after<'a>(
        &'a self,
        tenant: &TenantId,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = &'a Arc<Instance>> + use<'a> {
        use std::ops::Bound::{Excluded, Unbounded};
        let start = after.map_or(Unbounded, Excluded);
        let ids = self.ids(tenant).into_iter();
        ids.flat_map(move |ids| ids.range::<str, _>((start, Unbounded))).map(|(_, slot)| self.instance(*slot))
    }

    /// The peer clusters, by name.
    pub fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.tables.federation.peers.values()
    }

    pub fn peer(&self, name: &PeerName) -> Option<&Peer> {
        self.tables.federation.peers.get(name)
    }

    pub(crate) fn foreign(&self) -> &ForeignEntries {
        &self.tables.foreign
    }

    /// The number of instances of all peers, and their size.
    pub fn foreign_total(&self) -> (usize, usize) {
        (self.foreign().len(), self.foreign().bytes())
    }

    /// The number of instances of one peer, and their size.
    pub fn foreign_count(&self, peer: &PeerName) -> (usize, usize) {
        self.tables.foreign.usage_of(peer)
    }

    /// The number of the last change of a foreign instance. Each number is used once in this process.
    pub fn foreign_sequence(&self) -> u64 {
        self.foreign().changes().last()
    }

    /// The changes of foreign instances after `sequence`, in order. None if some of them have been dropped.
    pub fn foreign_changes_after(&self, sequence: u64) -> Option<impl Iterator<Item = PeerChange<'_>>> {
        self.foreign().changes().after(sequence)
    }

    /// Whether instances of peers wait for removal.
    pub fn is_sweep_due(&self, now: ClusterTime) -> bool {
        self.tables.federation.peers.values().any(|peer| peer.received.sweep.is_some() || self.has_lapsed(peer, now))
    }

    /// Whether the peer has been silent for so long that its instances expire.
    fn has_lapsed(&self, peer: &Peer, now: ClusterTime) -> bool {
        peer.expires_at() <= now && self.foreign_count(peer.name()).0 > 0 && peer.received.sweep.is_none()
    }

    pub(super) fn apply_federation(&mut self, command: &FederationCommand) -> Result<Outcome, Refusal> {
        let outcome = match command {
            FederationCommand::CreateKey(seed) => {
                if self.tables.federation.seed.is_none() {
                    self.tables.federation.put(FederationRow::Seed(*seed));
                }
                FederationOutcome::KeyCreated
            }
            FederationCommand::Add(terms) => FederationOutcome::Peer(Box::new(self.add_peer(terms)?)),
            FederationCommand::Pause { name, paused } => {
                let peer = self.tables.federation.peers.get(name).filter(|peer| !peer.leaving);
                let peer = peer.ok_or(FederationRefusal::Unknown)?;
                let peer = Peer { paused: *paused, ..peer.clone() };
                self.put_peer(peer.clone());
                FederationOutcome::Peer(Box::new(peer))
            }
            FederationCommand::Remove { name } => {
                let peer = self.tables.federation.peers.get(name).filter(|peer| !peer.leaving);
                let mut peer = peer.ok_or(FederationRefusal::Unknown)?.clone();
                peer.leaving = true;
                peer.received.reset();
                if self.foreign_count(name).0 == 0 {
                    self.tables.federation.take(&FederationKey::Peer(name.clone()));
                } else {
                    self.put_peer(peer.clone());
                }
                FederationOutcome::Peer(Box::new(peer))
            }
            FederationCommand::Receive(batch) => self.receive(batch)?,
            FederationCommand::Sweep { limit } => {
                FederationOutcome::Swept { more: self.sweep((*limit).min(SWEEP_MAX)) }
            }
        };
        Ok(Outcome::Federation(Box::new(outcome)))
    }

    fn put_peer(&mut self, peer: Peer) {
        self.tables.federation.put(FederationRow::Peer(Box::new(peer)));
    }

    fn add_peer(&mut self, terms: &PeerTerms) -> Result<Peer, FederationRefusal> {
        if !terms.is_within_bounds() {
            return Err(FederationRefusal::OutOfBounds);
        }
        let peers = &self.tables.federation.peers;
        if peers.get(&terms.name).is_some_and(|peer| peer.leaving) {
            return Err(FederationRefusal::Leaving);
        }
        if peers.values().any(|peer| *peer.name() == terms.name || !peer.leaving && peer.terms.key == terms.key) {
            return Err(FederationRefusal::Exists);
        }
        if peers.len() >= PEERS_MAX {
            return Err(FederationRefusal::TooMany { max: PEERS_MAX as u32 });
        }
        let peer = Peer {
            terms: Arc::new(terms.clone()),
            since: self.now,
            added_at: self.wall,
            paused: false,
            leaving: false,
            received: Received::default(),
        };
        self.put_peer(peer.clone());
        Ok(peer)
    }

    fn receive(&mut self, batch: &ForeignBatch) -> Result<FederationOutcome, FederationRefusal> {
        let ForeignBatch { peer, key, stream, told_at, ttl_ms, messages } = batch;
        let peer = self.tables.federation.peers.get(peer).filter(|peer| !peer.leaving && peer.terms.key == *key);
        let mut peer = peer.ok_or(FederationRefusal::Unknown)?.clone();
        if messages.len() > FOREIGN_MESSAGES_MAX {
            return Err(FederationRefusal::OutOfBounds);
        }
        if peer.paused {
            return Err(FederationRefusal::Paused);
        }
        if !peer.terms.direction.receives() {
            return Err(FederationRefusal::NotReceived);
        }
        if !peer.terms.is_trusted() {
            return Err(FederationRefusal::NotTrusted);
        }
        if *told_at < peer.received.told_at {
            return Err(FederationRefusal::Replayed);
        }
        // A repeated message proves nothing about the peer's health, and must not start a resync.
        let is_news = *told_at > peer.received.told_at;
        if is_news {
            let received = &mut peer.received;
            (received.told_at, received.heard_at, received.heard_wall) = (*told_at, self.now, self.wall);
            received.ttl_ms = (*ttl_ms).min(FOREIGN_TTL_MS_MAX);
        }
        let results = messages.iter().map(|message| {
            if peer.received.stream != Some(*stream) && !matches!(message, ForeignMessage::Begin { .. }) {
                return MessageResult::ResyncNeeded;
            }
            if let ForeignMessage::Begin { at } = message {
                if !is_news {
                    return MessageResult::Already;
                }
                let received = &mut peer.received;
                received.generation += 1;
                (received.stream, received.sweep) = (Some(*stream), None);
                (received.resync, received.lacking) = (Some(Resync { at: *at, next: 0 }), 0);
                return MessageResult::Applied;
            }
            self.receive_message(&mut peer, message)
        });
        let results = results.collect();
        let received = peer.received.clone();
        self.put_peer(peer);
        Ok(FederationOutcome::Received { results, received })
    }

    fn receive_message(&mut self, peer: &mut Peer, message: &ForeignMessage) -> MessageResult {
        let resync = peer.received.resync;
        match message {
            ForeignMessage::Begin { .. } => unreachable!("the caller handles the begin of a resync"),
            ForeignMessage::Entry { at, number, tenant, told } => match resync {
                Some(resync) if resync.at != *at || *number > resync.next => MessageResult::OutOfOrder,
                Some(resync) if *number < resync.next => MessageResult::Already,
                Some(resync) => {
                    peer.received.resync = Some(Resync { next: resync.next + 1, ..resync });
                    match told {
                        Ok(told) => self.put_foreign(peer, tenant, told),
                        Err(unreadable) => self.remove_unreadable(peer, tenant, unreadable),
                    }
                }
                None => MessageResult::Already,
            },
            ForeignMessage::End { at, count } => match resync {
                Some(resync) if (resync.at, resync.next) != (*at, *count) => MessageResult::OutOfOrder,
                Some(_) => {
                    (peer.received.resync, peer.received.position) = (None, *at);
                    peer.received.sweep = Some(Sweep::default());
                    MessageResult::Applied
                }
                None => MessageResult::Already,
            },
            ForeignMessage::Change { .. } | ForeignMessage::Bookmark { .. } if resync.is_some() => {
                MessageResult::OutOfOrder
            }
            ForeignMessage::Bookmark { after, at } => match advance(&mut peer.received.position, *after, *at) {
                Ok(()) => MessageResult::Applied,
                Err(known) => known,
            },
            ForeignMessage::Change { after, revision, tenant, change } => {
                if let Err(known) = advance(&mut peer.received.position, *after, *revision) {
                    return known;
                }
                match change {
                    ForeignChange::Put(told) => self.put_foreign(peer, tenant, told),
                    ForeignChange::Unreadable(unreadable) => self.remove_unreadable(peer, tenant, unreadable),
                    ForeignChange::Remove(id) => match peer.terms.local(tenant) {
                        Some(local) => self.remove_foreign(peer, local, id, *revision),
                        None => MessageResult::TenantNotMapped,
                    },
                }
            }
        }
    }

    fn put_foreign(&mut self, peer: &mut Peer, tenant: &TenantId, told: &ReceivedInstance) -> MessageResult {
        let received = &mut peer.received;
        let Some(local) = peer.terms.local(tenant) else {
            received.lacking += 1;
            return MessageResult::TenantNotMapped;
        };
        let registration = told.registration.view();
        let local = self.intern_tenant(local.clone());
        let key = (peer.terms.name.clone(), local.clone(), InstanceId::from_checked(registration.id));
        let foreign = &mut self.tables.foreign;
        // A resync can already contain later changes, which the peer then sends again.
        let newer = foreign.get(&key).filter(|entry| entry.instance.revision > told.revision);
        let instance = match newer {
            Some(entry) if entry.generation == received.generation => return MessageResult::Already,
            // An instance of an earlier generation loses to the new one, even with a higher revision: the peer may
            // have been restored from a backup.
            Some(_) | None => Instance {
                tenant: local,
                registration: told.registration.clone(),
                rare: RareFields::default(),
                reported_status: told.status,
                presence: Presence::Present,
                lease: LeaseId(0),
                revision: told.revision,
                created_revision: told.revision,
                registered_at: told.registered_at,
            },
        };
        if matches!(registration.visibility, Visibility::Restricted | Visibility::Private) {
            received.lacking += 1;
            // An earlier version may have been public.
            foreign.remove_and_record(&key, ChangeKind::Deregistered, self.wall);
            return MessageResult::NotOffered;
        }
        let entry =
            ForeignInstance { peer: key.0.clone(), generation: received.generation, instance: Arc::new(instance) };
        while !foreign.has_room(&entry) {
            // The peer has not sent this instance again in this generation. Either it still will, or the instance is
            // gone.
            let Some(before) = foreign.table_mut().last_of_earlier_generation(&key.0, received.generation) else {
                received.lacking += 1;
                // The stored version is outdated.
                foreign.remove_and_record(&key, ChangeKind::Deregistered, self.wall);
                return MessageResult::Full;
            };
            foreign.remove_and_record(&before, ChangeKind::Deregistered, self.wall);
        }
        let copy = entry.instance.clone();
        foreign.put_and_record(entry, self.wall);
        self.note_copy(&copy);
        MessageResult::Applied
    }

    fn remove_unreadable(&mut self, peer: &mut Peer, tenant: &TenantId, unreadable: &Unreadable) -> MessageResult {
        peer.received.lacking += 1;
        if let Some((local, id)) = peer.terms.local(tenant).zip(unreadable.id.as_ref()) {
            let key = (peer.terms.name.clone(), local.clone(), id.clone());
            self.tables.foreign.remove_and_record(&key, ChangeKind::Deregistered, self.wall);
        }
        MessageResult::Unreadable
    }

    fn remove_foreign(
        &mut self,
        peer: &Peer,
        local: &TenantId,
        id: &InstanceId,
        revision: Revision,
    ) -> MessageResult {
        let key = (peer.terms.name.clone(), local.clone(), id.clone());
        let foreign = &mut self.tables.foreign;
        match foreign.get(&key) {
            Some(entry) if entry.instance.revision > revision => MessageResult::Already,
            Some(_) => {
                foreign.remove_and_record(&key, ChangeKind::Deregistered, self.wall);
                MessageResult::Applied
            }
            // This cluster never stored it, or the peer removed it before the resync.
            None => MessageResult::Applied,
        }
    }

    /// Checks up to `limit` instances, and removes those of earlier generations. Returns whether more remain.
    fn sweep(&mut self, limit: u32) -> bool {
        let mut left = limit as usize;
        let names: Vec<PeerName> = self.tables.federation.peers.keys().cloned().collect();
        for name in names {
            let peer = &self.tables.federation.peers[&name];
            if !(peer.received.sweep.is_some() || self.has_lapsed(peer, self.now)) {
                continue;
            }
            if left == 0 {
                return true;
            }
            let mut peer = peer.clone();
            if peer.received.sweep.is_none() {
                peer.received.reset();
            }
            let sweep = peer.received.sweep.take().unwrap_or_default();
            let foreign = &mut self.tables.foreign;
            let (progress, outdated) =
                foreign.find_outdated(&name, sweep.after.as_ref(), left, peer.received.generation);
            // The peer was silent for too long. Otherwise the instance was missing in a resync, or an operator
            // removed the peer.
            let is_lapsed = peer.received.stream.is_none() && !peer.leaving;
            let kind = if is_lapsed { ChangeKind::Expired } else { ChangeKind::Deregistered };
            for key in outdated {
                foreign.remove_and_record(&key, kind, self.wall);
            }
            let last = progress.last.filter(|_| progress.count == left);
            left -= progress.count;
            peer.received.sweep = last.map(|last| Sweep { after: Some(last) });
            if peer.leaving && peer.received.sweep.is_none() {
                self.tables.federation.take(&FederationKey::Peer(name));
            } else {
                self.put_peer(peer);
            }
        }
        self.is_sweep_due(self.now)
    }

    /// Runs after all rows are loaded.
    pub(super) fn check_federation(&self) -> Result<(), StateLoadError> {
        let is_orphaned = |entry: &&ForeignInstance| {
            let peer = self.tables.federation.peers.get(&entry.peer);
            peer.is_none_or(|peer| entry.generation > peer.received.generation)
        };
        match self.tables.foreign.iter().find(is_orphaned) {
            Some(entry) => Err(StateLoadError::row::<ForeignInstance>(
                &entry.key(),
                "its peer is unknown, or has an earlier generation",
            )),
            None => Ok(()),
        }
    }
}

/// Advances the position to `to`, if the message follows what is already known.
fn advance(position: &mut Revision, after: Revision, to: Revision) -> Result<(), MessageResult> {
    if to <= *position {
        Err(MessageResult::Already)
    } else if after > *position {
        Err(MessageResult::OutOfOrder)
    } else {
        *position = to;
        Ok(())
    }
}
