//! Stored instances on their way into a state, with everything that the state needs of their texts.
//!
//! Most of the work of a start is reading texts. Several threads can do this part, each for the instances that it has
//! decoded. The thread that builds the state then reads no text, which would be slow: another processor has just
//! written it, and still counts its references.

use std::sync::Arc;

use super::shared_texts::TextHasher;
use super::{ById, Options, StateLoadError};
use crate::digest::{self, RowSum};
use crate::ids::TenantId;
use crate::index::keys::{KeyHashes, key_hashes};
use crate::index::numbers::Numbers;
use crate::index::property::{Seeds, content_key};
use crate::instance::Instance;
use crate::quota::instance_bytes;

/// Instances that follow each other in the order of tenants and ids.
#[derive(Debug)]
pub struct LoadedInstances {
    options: Options,
    seeds: Seeds,
    pub(super) tenants: Vec<LoadedTenant>,
    /// The sum over the hashes of these instances.
    pub(super) rows: RowSum,
}

/// Consecutive instances of one tenant.
#[derive(Debug)]
pub(super) struct LoadedTenant {
    pub(super) name: TenantId,
    texts: TextHasher,
    /// The size of these instances.
    pub(super) bytes: u64,
    pub(super) instances: Vec<LoadedInstance>,
}

#[derive(Debug)]
pub(super) struct LoadedInstance {
    pub(super) instance: Arc<Instance>,
    pub(super) id: ById,
    pub(super) ttl_ms: u32,
    pub(super) numbers: Numbers,
    /// Whether the registration shares its second part with another one.
    pub(super) is_sharing: bool,
    /// The hash of the text that it shares, or could share.
    pub(super) text_hash: u64,
    pub(super) keys: KeyHashes,
    pub(super) content_key: (u64, u32),
}

impl LoadedInstances {
    /// `options` must be those of the state.
    pub fn new(options: Options) -> Self {
        Self { options, seeds: Seeds::new(options.seed), tenants: Vec::new(), rows: RowSum::default() }
    }

    /// Adds the next instance. All instances of a tenant should have the same copy of its name.
    pub fn push(&mut self, instance: Instance) -> Result<(), StateLoadError> {
        if let Some(last) = self.tenants.last().and_then(|tenant| tenant.instances.last()) {
            check_order(&last.instance, &instance)?;
        }
        if self.tenants.last().is_none_or(|tenant| tenant.name != instance.tenant) {
            let name = instance.tenant.clone();
            let texts = TextHasher::new(self.options, &name);
            self.tenants.push(LoadedTenant { name, texts, bytes: 0, instances: Vec::new() });
        }
        let tenant = self.tenants.last_mut().expect("the tenant has just been added");
        self.rows.add(digest::hash_instance(&instance));
        tenant.bytes += instance_bytes(&instance);
        tenant.instances.push(LoadedInstance {
            id: ById::new(&instance.registration),
            ttl_ms: instance.registration.ttl_ms(),
            numbers: Numbers::new(self.options.seed, &instance),
            is_sharing: instance.registration.is_sharing(),
            text_hash: tenant.texts.hash(&instance.registration),
            keys: key_hashes(&self.options, &instance),
            content_key: content_key(&self.seeds, &instance),
            instance: Arc::new(instance),
        });
        Ok(())
    }

    pub(super) fn first(&self) -> Option<&Arc<Instance>> {
        Some(&self.tenants.first()?.instances.first()?.instance)
    }
}

/// Each instance must come after the previous one. This also rejects duplicates, and tenants whose instances are not
/// together.
pub(super) fn check_order(last: &Instance, next: &Instance) -> Result<(), StateLoadError> {
    let order = (last.tenant.as_str(), last.id()).cmp(&(next.tenant.as_str(), next.id()));
    if order.is_lt() {
        return Ok(());
    }
    let (tenant, id) = next.key();
    Err(if order.is_eq() { StateLoadError::Twice { tenant, id } } else { StateLoadError::Order { tenant, id } })
}
