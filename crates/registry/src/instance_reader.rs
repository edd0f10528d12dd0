//! Reads the stored instances of a state at a restart.
//!
//! Most instances of a service differ only in their ids and URLs. So the reader checks and stores the rest of their
//! text only once.

use arcstr::ArcStr;
use hashbrown::HashTable;
use serde::de::{DeserializeSeed, Error};
use serde::{Deserialize, Deserializer};
use xxhash_rust::xxh3::xxh3_64;

use crate::health::lifetime::Presence;
use crate::ids::{LeaseId, Revision, TenantId, WallTime};
use crate::instance::{Instance, RareFields};
use crate::packed::Malformed;
use crate::packed_registration::PackedRegistration;
use crate::registration::Status;

/// After so many different texts, all are forgotten. So the table takes a few megabytes.
const TEXTS_MAX: usize = 50_000;

/// Passed as a seed to the deserializer, it reads one [`Instance`]. It is fastest in the order of tenants.
#[derive(Debug, Default)]
pub struct InstanceReader {
    tenant: Option<TenantId>,
    /// Those of this tenant, because tenants share no text: the whole ones, and their beginnings.
    texts: [KnownTexts; 2],
}

/// The stored form of [`Instance`], before its texts are checked.
#[derive(Deserialize)]
struct StoredInstance<'a> {
    tenant: &'a str,
    registration: &'a str,
    rare: RareFields,
    reported_status: Status,
    presence: Presence,
    lease: LeaseId,
    revision: Revision,
    created_revision: Revision,
    registered_at: WallTime,
}

/// What registrations had after their URLs, by its hash. A text that came only once is not stored.
#[derive(Debug, Default)]
pub(crate) struct KnownTexts(HashTable<(u64, Option<ArcStr>)>);

impl KnownTexts {
    pub(crate) fn get(&self, text: &str) -> Option<ArcStr> {
        let hash = xxh3_64(text.as_bytes());
        let (_, stored) = self.0.find(hash, |(known, _)| *known == hash)?;
        stored.clone().filter(|stored| stored == text)
    }

    /// Notes a text that was checked. From the second time on, it is stored and returned.
    pub(crate) fn note(&mut self, text: &str) -> Option<ArcStr> {
        let hash = xxh3_64(text.as_bytes());
        if let Some((_, stored)) = self.0.find_mut(hash, |(known, _)| *known == hash) {
            *stored = Some(text.into());
            return stored.clone();
        }
        if self.0.len() == TEXTS_MAX {
            self.0.clear();
        }
        self.0.insert_unique(hash, (hash, None), |(hash, _)| *hash);
        None
    }
}

impl InstanceReader {
    fn read(&mut self, stored: StoredInstance<'_>) -> Result<Instance, Malformed> {
        let tenant = match &self.tenant {
            Some(tenant) if tenant.as_str() == stored.tenant => tenant.clone(),
            _ => {
                let tenant = TenantId::parse(stored.tenant)?;
                *self = Self { tenant: Some(tenant.clone()), texts: Default::default() };
                tenant
            }
        };
        Ok(Instance {
            tenant,
            registration: PackedRegistration::read(stored.registration, &mut self.texts)?,
            rare: stored.rare,
            reported_status: stored.reported_status,
            presence: stored.presence,
            lease: stored.lease,
            revision: stored.revision,
            created_revision: stored.created_revision,
            registered_at: stored.registered_at,
        })
    }
}

impl<'de> DeserializeSeed<'de> for &mut InstanceReader {
    type Value = Instance;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Instance, D::Error> {
        self.read(StoredInstance::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use bincode::config::standard;
    use bincode::error::DecodeError;

    use super::*;
    use crate::{InstanceId, Registration, ServiceName};

    fn stored(tenant: &str, id: &str, tag: &str) -> Vec<u8> {
        let (id, name) = (InstanceId::from_checked(id), ServiceName::parse("web").unwrap());
        let url = format!("http://{tenant}-{id}");
        let registration = Registration { tags: [tag.into()].into(), ..Registration::new(id, name, &url, 1_000) };
        bincode::serde::encode_to_vec(Instance::for_test(tenant, &registration), standard()).unwrap()
    }

    fn read(reader: &mut InstanceReader, bytes: &[u8]) -> Result<Instance, DecodeError> {
        bincode::serde::seed_decode_from_slice(reader, bytes, standard()).map(|(instance, _)| instance)
    }

    #[test]
    fn reader_returns_what_was_stored_and_shares_equal_texts() {
        let mut reader = InstanceReader::default();
        let mut common = Vec::new();
        for (tenant, id, tag) in
            [("a", "1", "x"), ("a", "2", "x"), ("a", "3", "y"), ("a", "4", "x"), ("b", "1", "x"), ("b", "2", "x")]
        {
            let bytes = stored(tenant, id, tag);
            let instance = read(&mut reader, &bytes).unwrap();
            let (expected, _) = bincode::serde::decode_from_slice::<Instance, _>(&bytes, standard()).unwrap();
            assert_eq!(instance, expected);
            common.push(instance.registration);
        }
        let is_shared = |a: usize, b: usize| std::ptr::eq(common[a].common(), common[b].common());
        assert!(is_shared(1, 3), "the second one and the third one have the same text");
        assert!(!is_shared(1, 5), "tenants share nothing");
    }

    #[test]
    fn p13_known_text_does_not_excuse_an_invalid_id() {
        let mut reader = InstanceReader::default();
        for id in ["1", "2", "3"] {
            read(&mut reader, &stored("a", id, "x")).unwrap();
        }
        for id in ["", "watch", "a\u{7}"] {
            let refused = read(&mut reader, &stored("a", id, "x")).unwrap_err();
            assert!(refused.to_string().contains("a packed name"), "{id:?}: {refused}");
        }
    }
}
