//! The table of definitions: events and schemas that agents agree on. Changes take an edition, not a revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::State;
use super::tables::{Row, RowFormat, Table};
use crate::definition::{
    Compared, Compatibility, DEFINITION_BYTES_MAX, DEFINITION_BYTES_MAX_IN_ALL, DEFINITIONS_MAX, Defined, Definition,
    DefinitionChange, DefinitionContent, DefinitionKey, DefinitionRefusal, EventDefinition, SchemaDefinition,
};
use crate::digest::DigestFields;
use crate::ids::{DefinitionName, TenantId};

/// The definitions of all tenants.
#[derive(Debug, Default)]
pub struct Definitions {
    tenants: BTreeMap<TenantId, TenantDefinitions>,
    /// The estimated size of all definitions.
    bytes: usize,
}

#[derive(Debug, Default)]
struct TenantDefinitions {
    by_key: BTreeMap<DefinitionKey, Arc<Definition>>,
    bytes: usize,
}

impl Row for Arc<Definition> {
    // Nodes accept request bodies of up to 64 KiB.
    const FORMAT: RowFormat = RowFormat { table: "definitions", kind: 16, bytes_max: 1 << 20 };

    type Key = (TenantId, DefinitionKey);

    fn key(&self) -> Self::Key {
        (self.tenant.clone(), self.content.key())
    }

    /// Names contain no zero byte, so the separator is unambiguous.
    fn key_bytes((tenant, key): &Self::Key) -> Vec<u8> {
        let (sort, names) = match key {
            DefinitionKey::Event(name) => (b'e', [Some(name), None]),
            DefinitionKey::Schema(name, version) => (b's', [Some(name), Some(version)]),
            DefinitionKey::Compatibility(name) => (b'c', [Some(name), None]),
        };
        let mut bytes = [tenant.as_str().as_bytes(), &[0, sort]].concat();
        for name in names.into_iter().flatten() {
            bytes.push(0);
            bytes.extend_from_slice(name.as_str().as_bytes());
        }
        bytes
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Definition { tenant, content, edition, defined_at, updated_at } = &**self;
        fields.text(tenant.as_str());
        match content {
            DefinitionContent::Event(EventDefinition { name, topic, document }) => {
                fields.number(1);
                fields.texts([name.as_str(), topic, document]);
            }
            DefinitionContent::Schema(SchemaDefinition { name, version, owner, description, schema }) => {
                fields.number(2);
                fields.texts([name.as_str(), version.as_str(), schema]);
                [owner, description].into_iter().for_each(|text| fields.optional_text(text.as_deref()));
            }
            DefinitionContent::Compatibility { name, mode } => {
                fields.number(3);
                fields.texts([name.as_str(), mode.as_str()]);
            }
        }
        fields.numbers([edition.0, defined_at.0, updated_at.0]);
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        if self.edition > state.edition {
            Some("its edition is ahead of the state's")
        } else if self.defined_at > self.updated_at || self.updated_at > state.wall {
            Some("its time is in the future")
        } else {
            None
        }
    }

    fn bytes(&self) -> usize {
        self.content.bytes() + 512
    }
}

impl Definitions {
    pub(super) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }
}

impl Table for Definitions {
    type Row = Arc<Definition>;

    fn row(&self, (tenant, key): &(TenantId, DefinitionKey)) -> Option<Arc<Definition>> {
        self.get(tenant, key).cloned()
    }

    fn insert(&mut self, (tenant, key): (TenantId, DefinitionKey), definition: Arc<Definition>) {
        let (own, bytes) = (self.tenants.entry(tenant).or_default(), definition.content.bytes());
        (own.bytes, self.bytes) = (own.bytes + bytes, self.bytes + bytes);
        own.by_key.insert(key, definition);
    }

    fn remove(&mut self, (tenant, key): &(TenantId, DefinitionKey)) -> Option<Arc<Definition>> {
        let own = self.tenants.get_mut(tenant)?;
        let definition = own.by_key.remove(key)?;
        let bytes = definition.content.bytes();
        (own.bytes, self.bytes) = (own.bytes - bytes, self.bytes - bytes);
        if own.by_key.is_empty() {
            self.tenants.remove(tenant);
        }
        Some(definition)
    }

    fn rows(&self) -> impl Iterator<Item = Arc<Definition>> {
        self.tenants.values().flat_map(|own| own.by_key.values().cloned())
    }

    fn assert_consistent(&self, state: &State) {
        for (name, own) in &self.tenants {
            assert!(!own.by_key.is_empty(), "tenant {name} has no definitions");
            for (key, definition) in &own.by_key {
                assert_eq!(definition.tenant, *name, "a definition belongs to another tenant");
                assert_eq!(definition.content.key(), *key, "a definition has another key");
                assert!(definition.edition <= state.edition, "a definition is ahead of the edition");
            }
            let bytes: usize = own.by_key.values().map(|definition| definition.content.bytes()).sum();
            assert_eq!(bytes, own.bytes, "the size of tenant {name}'s definitions is wrong");
        }
        let all: usize = self.tenants.values().map(|own| own.bytes).sum();
        assert_eq!(all, self.bytes, "the size of all definitions is wrong");
    }
}

impl Definitions {
    pub fn get(&self, tenant: &TenantId, key: &DefinitionKey) -> Option<&Arc<Definition>> {
        self.tenants.get(tenant)?.by_key.get(key)
    }

    fn range<'a>(&'a self, tenant: &TenantId, first: DefinitionKey) -> impl Iterator<Item = &'a Arc<Definition>> {
        let tenant = self.tenants.get(tenant).into_iter();
        tenant.flat_map(move |tenant| tenant.by_key.range(first.clone()..).map(|(_, definition)| definition))
    }

    /// By name.
    pub fn events<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<Definition>> {
        let all = self.range(tenant, DefinitionKey::Event(DefinitionName::least()));
        all.take_while(|definition| matches!(definition.content, DefinitionContent::Event(_)))
    }

    /// By name and version.
    pub fn schemas<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<Definition>> {
        let least = DefinitionName::least();
        let all = self.range(tenant, DefinitionKey::Schema(least.clone(), least));
        all.take_while(|definition| matches!(definition.content, DefinitionContent::Schema(_)))
    }

    /// The version that was defined last, whatever its number.
    pub fn latest_schema(&self, tenant: &TenantId, name: &DefinitionName) -> Option<&Arc<Definition>> {
        let all = self.range(tenant, DefinitionKey::Schema(name.clone(), DefinitionName::least()));
        let is_of = |definition: &&Arc<Definition>| match &definition.content {
            DefinitionContent::Schema(schema) => schema.name == *name,
            DefinitionContent::Event(_) | DefinitionContent::Compatibility { .. } => false,
        };
        all.take_while(is_of).max_by_key(|definition| definition.edition)
    }

    /// The rule that a new version of the schema must satisfy.
    pub fn compatibility(&self, tenant: &TenantId, name: &DefinitionName) -> Compatibility {
        let definition = self.get(tenant, &DefinitionKey::Compatibility(name.clone()));
        match definition.map(|definition| &definition.content) {
            Some(DefinitionContent::Compatibility { mode, .. }) => *mode,
            Some(DefinitionContent::Event(_) | DefinitionContent::Schema(_)) | None => Compatibility::None,
        }
    }

    /// Counts the definitions of all tenants.
    pub fn len(&self) -> usize {
        self.tenants.values().map(|tenant| tenant.by_key.len()).sum()
    }

    /// Estimates the size of all definitions.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Whether a definition of `bytes` fits, in place of the one that now has its key.
    fn check_room(&self, tenant: &TenantId, key: &DefinitionKey, bytes: usize) -> Result<(), DefinitionRefusal> {
        let before = self.get(tenant, key).map(|definition| definition.content.bytes());
        let own = self.tenants.get(tenant);
        let count = own.map_or(0, |own| own.by_key.len());
        if before.is_none() && count >= DEFINITIONS_MAX {
            return Err(DefinitionRefusal::TooMany { count: count as u64, count_max: DEFINITIONS_MAX as u64 });
        }
        let with = |all: usize| all + bytes - before.unwrap_or(0);
        let (own, all) = (with(own.map_or(0, |own| own.bytes)), with(self.bytes));
        // A smaller definition is always accepted, even if the tenant is over its limit.
        if bytes <= before.unwrap_or(0) {
            Ok(())
        } else if own > DEFINITION_BYTES_MAX {
            Err(DefinitionRefusal::TooLarge { bytes: own as u64, bytes_max: DEFINITION_BYTES_MAX as u64 })
        } else if all > DEFINITION_BYTES_MAX_IN_ALL {
            Err(DefinitionRefusal::Full { bytes: all as u64, bytes_max: DEFINITION_BYTES_MAX_IN_ALL as u64 })
        } else {
            Ok(())
        }
    }
}

impl State {
    pub fn definitions(&self) -> &Definitions {
        &self.tables.definitions
    }

    /// Changes one definition. An equal one stays as it is, with its edition.
    pub(super) fn define(
        &mut self,
        tenant: &TenantId,
        change: &DefinitionChange,
    ) -> Result<Defined, DefinitionRefusal> {
        match change {
            DefinitionChange::Event(event) => self.put_definition(tenant, DefinitionContent::Event(event.clone())),
            DefinitionChange::Schema { schema, compared } => {
                self.check_schema(tenant, schema, *compared)?;
                self.put_definition(tenant, DefinitionContent::Schema(schema.clone()))
            }
            // The table does not store the default.
            DefinitionChange::Compatibility { name, mode: Compatibility::None } => {
                let key = DefinitionKey::Compatibility(name.clone());
                let absent =
                    Defined { created: false, edition: self.edition, defined_at: self.wall, updated_at: self.wall };
                Ok(self.remove_definition(tenant, &key).unwrap_or(absent))
            }
            DefinitionChange::Compatibility { name, mode } => {
                self.put_definition(tenant, DefinitionContent::Compatibility { name: name.clone(), mode: *mode })
            }
            DefinitionChange::Remove(key) => self.remove_definition(tenant, key).ok_or(DefinitionRefusal::NotDefined),
        }
    }

    fn check_schema(
        &self,
        tenant: &TenantId,
        schema: &SchemaDefinition,
        compared: Compared,
    ) -> Result<(), DefinitionRefusal> {
        let definitions = self.definitions();
        let key = DefinitionKey::Schema(schema.name.clone(), schema.version.clone());
        if let Some(before) = definitions.get(tenant, &key) {
            return Err(DefinitionRefusal::Exists { edition: before.edition });
        }
        let mode = definitions.compatibility(tenant, &schema.name);
        let latest = definitions.latest_schema(tenant, &schema.name).map(|latest| latest.edition);
        if mode == Compatibility::None || compared == (Compared { mode, latest }) {
            Ok(())
        } else {
            Err(DefinitionRefusal::Outdated)
        }
    }

    fn put_definition(
        &mut self,
        tenant: &TenantId,
        content: DefinitionContent,
    ) -> Result<Defined, DefinitionRefusal> {
        let key = content.key();
        let before = self.tables.definitions.get(tenant, &key).cloned();
        if let Some(before) = &before
            && before.content == content
        {
            return Ok(defined(before, false));
        }
        self.tables.definitions.check_room(tenant, &key, content.bytes())?;
        self.edition.0 += 1;
        let definition = Arc::new(Definition {
            tenant: before
                .as_ref()
                .map_or_else(|| self.intern_tenant(tenant.clone()), |before| before.tenant.clone()),
            content,
            edition: self.edition,
            defined_at: before.as_ref().map_or(self.wall, |before| before.defined_at),
            updated_at: self.wall,
        });
        self.tables.definitions.put(definition.clone());
        Ok(defined(&definition, before.is_none()))
    }

    fn remove_definition(&mut self, tenant: &TenantId, key: &DefinitionKey) -> Option<Defined> {
        let removed = self.tables.definitions.take(&(tenant.clone(), key.clone()))?;
        self.edition.0 += 1;
        Some(Defined { edition: self.edition, ..defined(&removed, false) })
    }
}

fn defined(definition: &Definition, created: bool) -> Defined {
    let Definition { edition, defined_at, updated_at, .. } = *definition;
    Defined { created, edition, defined_at, updated_at }
}
