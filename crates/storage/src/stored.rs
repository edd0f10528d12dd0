//! The stored forms of openraft's types, on disk and between peers.
//!
//! openraft is compiled without serde, so none of its types can be written in another way, and a new version of it
//! changes no byte. Releases read these forms: the order of fields and variants is fixed.
//!
//! Wrap a value in [`Stored`], or give a field `#[serde(with = "stored")]`.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{EntryPayload, Membership};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::{LogEntry, LogId, Member, NodeId, Payload, SnapshotMeta, StoredMembership, Vote, log_id};

pub trait HasForm: Sized {
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;

    fn from_form<E: Error>(form: Self::Form) -> Result<Self, E>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "T: HasForm")]
pub struct Stored<T>(#[serde(with = "self")] pub T);

pub fn serialize<T: HasForm, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(serializer)
}

pub fn deserialize<'de, T: HasForm, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_form(T::Form::deserialize(deserializer)?)
}

impl<T: HasForm> HasForm for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form<E: Error>(form: Self::Form) -> Result<Self, E> {
        form.map(T::from_form).transpose()
    }
}

impl HasForm for LogId {
    type Form = (u64, NodeId, u64);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.term, self.leader_id.node_id, self.index)
    }

    fn from_form<E: Error>((term, leader, index): Self::Form) -> Result<Self, E> {
        Ok(log_id(term, leader, index))
    }
}

impl HasForm for Vote {
    type Form = (u64, NodeId, bool);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.term, self.leader_id.node_id, self.committed)
    }

    fn from_form<E: Error>((term, candidate, committed): Self::Form) -> Result<Self, E> {
        Ok(Self { committed, ..Self::new(term, candidate) })
    }
}

#[derive(Serialize, Deserialize)]
pub struct MembershipForm {
    /// Two sets during a change.
    voters: Vec<BTreeSet<NodeId>>,
    members: BTreeMap<NodeId, Member>,
}

impl HasForm for Membership<NodeId, Member> {
    type Form = MembershipForm;

    fn to_form(&self) -> Self::Form {
        let members = self.nodes().map(|(id, member)| (*id, member.clone())).collect();
        MembershipForm { voters: self.get_joint_config().clone(), members }
    }

    fn from_form<E: Error>(MembershipForm { voters, members }: Self::Form) -> Result<Self, E> {
        Self::new(voters, members).map_err(E::custom)
    }
}

impl HasForm for StoredMembership {
    type Form = (Stored<Option<LogId>>, MembershipForm);

    fn to_form(&self) -> Self::Form {
        (Stored(*self.log_id()), self.membership().to_form())
    }

    fn from_form<E: Error>((Stored(log_id), membership): Self::Form) -> Result<Self, E> {
        Ok(Self::new(log_id, Membership::from_form(membership)?))
    }
}

#[derive(Serialize, Deserialize)]
pub enum ContentForm {
    Blank,
    Commands(Payload),
    Membership(MembershipForm),
}

impl HasForm for LogEntry {
    type Form = (Stored<LogId>, ContentForm);

    fn to_form(&self) -> Self::Form {
        let content = match &self.payload {
            EntryPayload::Blank => ContentForm::Blank,
            EntryPayload::Normal(payload) => ContentForm::Commands(payload.clone()),
            EntryPayload::Membership(membership) => ContentForm::Membership(membership.to_form()),
        };
        (Stored(self.log_id), content)
    }

    fn from_form<E: Error>((Stored(log_id), content): Self::Form) -> Result<Self, E> {
        let payload = match content {
            ContentForm::Blank => EntryPayload::Blank,
            ContentForm::Commands(payload) => EntryPayload::Normal(payload),
            ContentForm::Membership(membership) => EntryPayload::Membership(Membership::from_form(membership)?),
        };
        Ok(Self { log_id, payload })
    }
}

impl HasForm for SnapshotMeta {
    /// The text is always empty.
    type Form = (Stored<Option<LogId>>, Stored<StoredMembership>, String);

    fn to_form(&self) -> Self::Form {
        (Stored(self.last_log_id), Stored(self.last_membership.clone()), String::new())
    }

    fn from_form<E: Error>((Stored(last_log_id), Stored(last_membership), _): Self::Form) -> Result<Self, E> {
        Ok(Self { last_log_id, last_membership })
    }
}
