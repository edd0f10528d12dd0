//! Signature modes of tenants, and the keys of owners. Changes of this table take no revision and cause no event.
//!
//! Nodes verify signatures before they propose a command. The state machine decides whose key counts. The first
//! signed registration of an owner in a tenant pins the owner's key, until an operator replaces or removes it. From
//! then on, only requests signed with this key can register, replace or deregister the owner's instances.
//!
//! If an owner replaces or deregisters a signed registration, it is *retired*. The registry never accepts it again, so
//! a client with a copy cannot register it again. An expired registration is not retired: an agent without a key can
//! start again with the registration that it was given.
//!
//! For owners without a key, access tokens alone decide who may register.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::State;
use super::tables::{Row, RowFormat, Table};
use crate::command::{Outcome, Refusal};
use crate::digest::DigestFields;
use crate::ids::{NAME_BYTES_MAX, TenantId, WallTime, check_name};
use crate::index::Slot;
use crate::registration::{RegistrationView, UnknownWord};

/// The limit for all tenants together. With their retired registrations, these keys take less than 128 MiB.
pub const OWNER_KEYS_MAX: usize = 100_000;

/// The limit for one tenant, so that a single tenant cannot use all the space.
pub const TENANT_OWNER_KEYS_MAX: usize = 50_000;

/// How many tenants can have their own signature mode.
pub const SIGNATURE_MODES_MAX: usize = 4_096;

/// How many retired registrations the state remembers for each owner. Beyond the limit, it drops the oldest.
pub const RETIRED_MAX: usize = 64;

/// How a tenant treats signatures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SignatureMode {
    /// The registry stores signatures, but ignores them.
    Off,
    /// Signatures are optional, but must be valid. Owners with a key must sign.
    #[default]
    Accepted,
    /// Every registration must be signed.
    Required,
}

impl SignatureMode {
    pub const ALL: &[Self] = &[Self::Off, Self::Accepted, Self::Required];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accepted => "accepted",
            Self::Required => "required",
        }
    }
}

impl FromStr for SignatureMode {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let known = Self::ALL.iter().copied().find(|mode| mode.as_str() == text);
        known.ok_or(UnknownWord { known: &["off", "accepted", "required"] })
    }
}

impl fmt::Display for SignatureMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An Ed25519 public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OwnerKey(pub [u8; 32]);

/// What the node that received a write knows about its signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signing {
    /// The node's configured mode, for tenants without their own.
    pub mode: SignatureMode,
    /// The key with which the node verified the signature. The signature covers the registration, or the
    /// deregistration of an instance with a certain lease.
    pub key: Option<OwnerKey>,
}

/// An owner's key in a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedKey {
    pub tenant: TenantId,
    pub owner: Box<str>,
    pub key: OwnerKey,
    /// When a registration or an operator set the key.
    pub pinned_at: WallTime,
    /// Hashes of retired registrations, the newest last.
    pub retired: Vec<u128>,
}

impl PinnedKey {
    fn outcome(&self) -> Outcome {
        Outcome::OwnerKey { key: self.key, pinned_at: self.pinned_at }
    }
}

/// The position of a variant is the stored format. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignatureRow {
    Mode { tenant: TenantId, mode: SignatureMode },
    Key(Arc<PinnedKey>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SignatureKey {
    Mode(TenantId),
    Owner(TenantId, Box<str>),
}

impl Row for SignatureRow {
    // Two names and 64 hashes.
    const FORMAT: RowFormat = RowFormat { table: "signatures", kind: 21, bytes_max: 4 << 10 };

    type Key = SignatureKey;

    fn key(&self) -> SignatureKey {
        match self {
            Self::Mode { tenant, .. } => SignatureKey::Mode(tenant.clone()),
            Self::Key(pinned) => SignatureKey::Owner(pinned.tenant.clone(), pinned.owner.clone()),
        }
    }

    /// Names contain no zero byte, so the separator is unambiguous.
    fn key_bytes(key: &SignatureKey) -> Vec<u8> {
        let (tenant, sort, owner) = match key {
            SignatureKey::Mode(tenant) => (tenant, b'm', ""),
            SignatureKey::Owner(tenant, owner) => (tenant, b'o', &**owner),
        };
        [tenant.as_str().as_bytes(), &[0, sort], owner.as_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        match self {
            Self::Mode { tenant, mode } => fields.texts(["signature_mode", tenant.as_str(), mode.as_str()]),
            Self::Key(pinned) => {
                let PinnedKey { tenant, owner, key, pinned_at, retired } = &**pinned;
                fields.texts(["owner_key", tenant.as_str(), owner]);
                fields.bytes(key.0);
                fields.numbers([pinned_at.0, retired.len() as u64]);
                retired.iter().for_each(|hash| fields.bytes(hash.to_le_bytes()));
            }
        }
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        match self {
            Self::Mode { .. } if state.tables.signatures.modes.len() >= SIGNATURE_MODES_MAX => {
                Some("there are too many")
            }
            Self::Key(pinned) if state.check_room_for_key(&pinned.tenant, &pinned.owner).is_err() => {
                Some("there are too many, or its owner has no valid name")
            }
            Self::Key(pinned) if pinned.retired.len() > RETIRED_MAX => Some("it has too many retired registrations"),
            Self::Key(pinned) if pinned.pinned_at > state.wall => Some("its time is in the future"),
            Self::Mode { .. } | Self::Key(_) => None,
        }
    }
}

/// A change that an operator makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignatureCommand {
    /// None restores the mode that the nodes are configured with.
    SetMode {
        tenant: TenantId,
        mode: Option<SignatureMode>,
    },
    PutKey {
        tenant: TenantId,
        owner: Box<str>,
        key: OwnerKey,
    },
    RemoveKey {
        tenant: TenantId,
        owner: Box<str>,
    },
}

/// Why a write is refused for its signature, or for the lack of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SignatureRefusal {
    #[error("this tenant accepts only signed registrations")]
    Required,
    #[error("the owner has a key: the request must be signed with it")]
    OwnerSigns,
    #[error("the owner has another key")]
    OtherKey,
    #[error("the instance belongs to another owner, who has a key")]
    OtherOwner,
    #[error("the owner has replaced or removed this registration; sign one that differs from it")]
    Replayed,
    #[error("the tenant's signature mode has changed meanwhile; send the request again")]
    Unverified,
    #[error("a signed registration must name its owner, in at most {NAME_BYTES_MAX} bytes")]
    OwnerMissing,
    #[error("there are {max} owners with keys already; an operator must remove some")]
    TooManyOwners { max: u32 },
    #[error("there are {max} tenants with their own signature mode already")]
    TooManyModes { max: u32 },
    #[error("the owner has no key")]
    NoKey,
}

#[derive(Debug, Default)]
pub struct Signatures {
    modes: BTreeMap<TenantId, SignatureMode>,
    keys: BTreeMap<TenantId, BTreeMap<Box<str>, Arc<PinnedKey>>>,
    /// How many keys all tenants have.
    count: usize,
}

impl Signatures {
    pub(super) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.modes.keys().chain(self.keys.keys())
    }
}

impl Table for Signatures {
    type Row = SignatureRow;

    fn row(&self, key: &SignatureKey) -> Option<SignatureRow> {
        match key {
            SignatureKey::Mode(tenant) => {
                self.modes.get(tenant).map(|mode| SignatureRow::Mode { tenant: tenant.clone(), mode: *mode })
            }
            SignatureKey::Owner(tenant, owner) => {
                self.keys.get(tenant)?.get(owner).map(|pinned| SignatureRow::Key(pinned.clone()))
            }
        }
    }

    fn insert(&mut self, _: SignatureKey, row: SignatureRow) {
        match row {
            SignatureRow::Mode { tenant, mode } => drop(self.modes.insert(tenant, mode)),
            SignatureRow::Key(pinned) => {
                self.count += 1;
                let of_tenant = self.keys.entry(pinned.tenant.clone()).or_default();
                of_tenant.insert(pinned.owner.clone(), pinned);
            }
        }
    }

    fn remove(&mut self, key: &SignatureKey) -> Option<SignatureRow> {
        let row = self.row(key)?;
        match key {
            SignatureKey::Mode(tenant) => drop(self.modes.remove(tenant)),
            SignatureKey::Owner(tenant, owner) => {
                self.count -= 1;
                let of_tenant = self.keys.get_mut(tenant)?;
                of_tenant.remove(owner);
                if of_tenant.is_empty() {
                    self.keys.remove(tenant);
                }
            }
        }
        Some(row)
    }

    fn rows(&self) -> impl Iterator<Item = SignatureRow> {
        let modes = self.modes.iter().map(|(tenant, mode)| (tenant.clone(), *mode));
        let keys = self.keys.values().flat_map(BTreeMap::values).cloned();
        modes.map(|(tenant, mode)| SignatureRow::Mode { tenant, mode }).chain(keys.map(SignatureRow::Key))
    }

    fn assert_consistent(&self, _: &State) {
        let count: usize = self.keys.values().map(BTreeMap::len).sum();
        assert_eq!(count, self.count, "the number of owners' keys is wrong");
        for (tenant, keys) in &self.keys {
            assert!(!keys.is_empty(), "tenant {tenant} has no owners' keys");
            for (owner, pinned) in keys {
                assert_eq!((tenant, owner), (&pinned.tenant, &pinned.owner), "a key belongs to another owner");
                assert!(
                    pinned.retired.len() <= RETIRED_MAX,
                    "{owner} of {tenant} has too many retired registrations"
                );
            }
        }
    }
}

/// Identifies a retired registration by the bytes that were signed.
fn document_hash(document: &str) -> u128 {
    xxh3_128(document.as_bytes())
}

impl State {
    /// None: the tenant uses the mode that the nodes are configured with.
    pub fn signature_mode(&self, tenant: &TenantId) -> Option<SignatureMode> {
        self.tables.signatures.modes.get(tenant).copied()
    }

    pub fn owner_key(&self, tenant: &TenantId, owner: &str) -> Option<&Arc<PinnedKey>> {
        self.tables.signatures.keys.get(tenant)?.get(owner)
    }

    /// A tenant's owners with keys, by name, starting after `after`.
    pub fn owner_keys<'a>(&'a self, tenant: &TenantId, after: &'a str) -> impl Iterator<Item = &'a Arc<PinnedKey>> {
        use std::ops::Bound::{Excluded, Unbounded};
        let of_tenant = self.tables.signatures.keys.get(tenant).into_iter();
        of_tenant.flat_map(move |keys| keys.range::<str, _>((Excluded(after), Unbounded))).map(|(_, pinned)| pinned)
    }

    /// Counts the owners with keys in all tenants.
    pub fn owner_key_count(&self) -> usize {
        self.tables.signatures.count
    }

    /// Whether the signature rules permit a registration. Without [`Signing`], the receiving node does not know
    /// signatures, and the registration counts as unsigned.
    pub(super) fn check_signed_registration(
        &self,
        tenant: &TenantId,
        registration: &RegistrationView<'_>,
        slot: Option<Slot>,
        signing: Option<Signing>,
    ) -> Result<(), SignatureRefusal> {
        let mode = self.mode(tenant, signing);
        if mode == SignatureMode::Off {
            return Ok(());
        }
        let before = slot.and_then(|slot| self.instance(slot).registration().owner);
        if before.is_some_and(|before| registration.owner != Some(before) && self.owner_key(tenant, before).is_some())
        {
            return Err(SignatureRefusal::OtherOwner);
        }
        let pinned = registration.owner.and_then(|owner| self.owner_key(tenant, owner));
        match (signing.and_then(|signing| signing.key), pinned) {
            (None, _) if signing.is_some() && registration.extras.signature.is_some() => {
                Err(SignatureRefusal::Unverified)
            }
            (None, Some(_)) => Err(SignatureRefusal::OwnerSigns),
            (None, None) if mode == SignatureMode::Required => Err(SignatureRefusal::Required),
            (None, None) => Ok(()),
            (Some(key), Some(pinned)) if pinned.key != key => Err(SignatureRefusal::OtherKey),
            (Some(_), Some(pinned)) => match registration.signed_document().map(document_hash) {
                Some(document) if pinned.retired.contains(&document) => Err(SignatureRefusal::Replayed),
                _ => Ok(()),
            },
            (Some(_), None) => match registration.owner {
                Some(owner) => self.check_room_for_key(tenant, owner),
                None => Err(SignatureRefusal::OwnerMissing),
            },
        }
    }

    /// Whether the signature rules permit a deregistration.
    pub(super) fn check_signed_removal(&self, slot: Slot, signing: Option<Signing>) -> Result<(), SignatureRefusal> {
        let instance = self.instance(slot);
        if self.mode(&instance.tenant, signing) == SignatureMode::Off {
            return Ok(());
        }
        let owner = instance.registration().owner;
        let Some(pinned) = owner.and_then(|owner| self.owner_key(&instance.tenant, owner)) else { return Ok(()) };
        match signing.and_then(|signing| signing.key) {
            None => Err(SignatureRefusal::OwnerSigns),
            Some(key) if key != pinned.key => Err(SignatureRefusal::OtherKey),
            Some(_) => Ok(()),
        }
    }

    /// Whether the signature rules permit a change of the checks that judge these instances. No such request has a
    /// signature: an owner with a key names its checks in its registration.
    pub(crate) fn check_unsigned_checks(
        &self,
        tenant: &TenantId,
        mut slots: impl Iterator<Item = Slot>,
        mode: SignatureMode,
    ) -> Result<(), SignatureRefusal> {
        let signing = Some(Signing { mode, key: None });
        if self.tables.signatures.keys.contains_key(tenant) {
            slots.try_for_each(|slot| self.check_signed_removal(slot, signing))?;
        }
        if self.mode(tenant, signing) == SignatureMode::Required { Err(SignatureRefusal::Required) } else { Ok(()) }
    }

    pub(super) fn is_signed(&self, tenant: &TenantId, signing: Option<Signing>) -> bool {
        signing.is_some_and(|signing| signing.key.is_some()) && self.mode(tenant, signing) != SignatureMode::Off
    }

    fn mode(&self, tenant: &TenantId, signing: Option<Signing>) -> SignatureMode {
        self.signature_mode(tenant).or(signing.map(|signing| signing.mode)).unwrap_or_default()
    }

    fn check_room_for_key(&self, tenant: &TenantId, owner: &str) -> Result<(), SignatureRefusal> {
        check_name(owner, NAME_BYTES_MAX).map_err(|_| SignatureRefusal::OwnerMissing)?;
        let own = self.tables.signatures.keys.get(tenant).map_or(0, BTreeMap::len);
        let full = |max: usize| SignatureRefusal::TooManyOwners { max: u32::try_from(max).unwrap_or(u32::MAX) };
        if own >= TENANT_OWNER_KEYS_MAX {
            Err(full(TENANT_OWNER_KEYS_MAX))
        } else if self.tables.signatures.count >= OWNER_KEYS_MAX {
            Err(full(OWNER_KEYS_MAX))
        } else {
            Ok(())
        }
    }

    /// Pins the key of a signed registration, if the owner has none yet.
    pub(super) fn pin_owner_key(&mut self, tenant: &TenantId, owner: Option<&str>, signing: Option<Signing>) {
        let Some((owner, key)) = owner.zip(signing.and_then(|signing| signing.key)) else { return };
        if self.mode(tenant, signing) != SignatureMode::Off && self.owner_key(tenant, owner).is_none() {
            self.put_key(tenant, owner, key, Vec::new());
        }
    }

    fn put_key(&mut self, tenant: &TenantId, owner: &str, key: OwnerKey, retired: Vec<u128>) -> Arc<PinnedKey> {
        let tenant = self.intern_tenant(tenant.clone());
        let pinned = Arc::new(PinnedKey { tenant, owner: owner.into(), key, pinned_at: self.wall, retired });
        self.tables.signatures.put(SignatureRow::Key(pinned.clone()));
        pinned
    }

    /// Retires the registration at a slot, if it is signed. `by` is the signed document that replaces it: an equal
    /// one retires nothing.
    pub(super) fn retire_registration(&mut self, slot: Slot, by: Option<&str>) {
        let instance = self.instance(slot).clone();
        let registration = instance.registration.stored_view();
        let Some((document, owner)) = registration.signed_document().zip(registration.owner) else { return };
        let Some(pinned) = self.owner_key(&instance.tenant, owner).filter(|_| by != Some(document)) else { return };
        let mut pinned = PinnedKey::clone(pinned);
        let document = document_hash(document);
        pinned.retired.retain(|known| *known != document);
        if pinned.retired.len() == RETIRED_MAX {
            pinned.retired.remove(0);
        }
        pinned.retired.push(document);
        self.tables.signatures.put(SignatureRow::Key(Arc::new(pinned)));
    }

    pub(super) fn change_signatures(&mut self, command: &SignatureCommand) -> Result<Outcome, Refusal> {
        match command {
            SignatureCommand::SetMode { tenant, mode } => {
                let key = SignatureKey::Mode(tenant.clone());
                let Some(mode) = mode else {
                    self.tables.signatures.take(&key);
                    return Ok(Outcome::SignatureMode(None));
                };
                if self.signature_mode(tenant).is_none() && self.tables.signatures.modes.len() >= SIGNATURE_MODES_MAX
                {
                    return Err(SignatureRefusal::TooManyModes { max: SIGNATURE_MODES_MAX as u32 }.into());
                }
                let row = SignatureRow::Mode { tenant: self.intern_tenant(tenant.clone()), mode: *mode };
                self.tables.signatures.put(row);
                Ok(Outcome::SignatureMode(Some(*mode)))
            }
            SignatureCommand::PutKey { tenant, owner, key } => {
                let retired = match self.owner_key(tenant, owner) {
                    Some(pinned) if pinned.key == *key => return Ok(pinned.outcome()),
                    Some(pinned) => pinned.retired.clone(),
                    None => {
                        self.check_room_for_key(tenant, owner)?;
                        Vec::new()
                    }
                };
                Ok(self.put_key(tenant, owner, *key, retired).outcome())
            }
            SignatureCommand::RemoveKey { tenant, owner } => {
                let key = SignatureKey::Owner(tenant.clone(), owner.clone());
                match self.tables.signatures.take(&key) {
                    Some(SignatureRow::Key(pinned)) => Ok(pinned.outcome()),
                    Some(SignatureRow::Mode { .. }) | None => Err(SignatureRefusal::NoKey.into()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterTime, Command, Condition, InstanceId, Options, Proposal, Registration, ServiceName, Term};

    fn apply(state: &mut State, document: usize) -> Outcome {
        let mut registration = Registration {
            owner: Some("ann".into()),
            ..Registration::new(
                InstanceId::parse("a").unwrap(),
                ServiceName::parse("web").unwrap(),
                "http://a",
                1_000,
            )
        };
        registration.extras.set_signed_document(&document.to_string());
        let command = Command::register(TenantId::parse("t").unwrap(), registration.pack(), Condition::None)
            .signed(Signing { mode: SignatureMode::Accepted, key: Some(OwnerKey([1; 32])) });
        let proposal =
            Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands: vec![command], once: Vec::new() };
        state.apply(Term(1), &proposal).remove(0)
    }

    #[test]
    fn oldest_retired_registration_is_dropped_first() {
        let mut state = State::for_test(Options::default());
        // Each document but the last is retired, and that drops the first from memory.
        let documents = RETIRED_MAX + 2;
        for document in 0..documents {
            assert!(matches!(apply(&mut state, document), Outcome::Registered(_)), "{document}");
        }
        state.assert_consistent();
        for document in 1..documents - 1 {
            let refused = Outcome::Refused(SignatureRefusal::Replayed.into());
            assert_eq!(apply(&mut state, document), refused, "{document}");
        }
        assert!(matches!(apply(&mut state, 0), Outcome::Registered(_)));
    }
}
