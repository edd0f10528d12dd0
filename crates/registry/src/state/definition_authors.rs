//! Which definitions a caller with a scope of services may change.
//!
//! The names of events and schemas need not resemble those of services. So the table records the scope that defined a
//! name. It records no principal, because a team's tokens come and go.

use serde::{Deserialize, Serialize};

use super::State;
use super::tables::{Row, RowFormat};
use crate::access::SCOPE_SERVICES_MAX;
use crate::command::Refusal;
use crate::definition::{Defined, DefinitionChange, DefinitionContent, DefinitionKey};
use crate::digest::DigestFields;
use crate::ids::{DefinitionName, TenantId};
use crate::scopes::Names;

/// What has an author. The position of a variant is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Authored {
    Event,
    /// With all its versions.
    Schema,
    Compatibility,
}

pub(super) type AuthorKey = (TenantId, Authored, DefinitionName);

/// Exists only as long as its definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionAuthor {
    key: AuthorKey,
    services: Names,
}

impl Row for DefinitionAuthor {
    const FORMAT: RowFormat = RowFormat { table: "definition_authors", kind: 62, bytes_max: 4 << 10 };

    type Key = AuthorKey;

    fn key(&self) -> AuthorKey {
        self.key.clone()
    }

    fn key_bytes((tenant, what, name): &AuthorKey) -> Vec<u8> {
        [tenant.as_str().as_bytes(), &[0, *what as u8], name.as_str().as_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { key: (tenant, what, name), services } = self;
        fields.texts(["definition_author", tenant.as_str(), name.as_str()]);
        fields.number(*what as u64);
        services.digest(fields);
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        (!self.services.is_within(SCOPE_SERVICES_MAX)).then_some("it is out of bounds")
    }
}

fn author_key(tenant: &TenantId, change: &DefinitionChange) -> AuthorKey {
    use DefinitionChange::{Compatibility, Event, Remove, Schema};
    let what = match change {
        Event(_) | Remove(DefinitionKey::Event(_)) => Authored::Event,
        Schema { .. } | Remove(DefinitionKey::Schema(..)) => Authored::Schema,
        Compatibility { .. } | Remove(DefinitionKey::Compatibility(_)) => Authored::Compatibility,
    };
    (tenant.clone(), what, change.name().clone())
}

/// `cart` and `cart.updated` are named after the service `cart`.
fn is_named_after(name: &str, services: &Names) -> bool {
    services.contains(name) || name.match_indices('.').any(|(end, _)| services.contains(&name[..end]))
}

impl State {
    /// Changes a definition for a caller that may be limited to some services.
    pub(super) fn define_within(
        &mut self,
        tenant: &TenantId,
        change: &DefinitionChange,
        within: Option<&Names>,
    ) -> Result<Defined, Refusal> {
        let (key, edition) = (author_key(tenant, change), self.edition);
        if within.is_some_and(|services| !services.is_within(SCOPE_SERVICES_MAX)) {
            return Err(Refusal::SettingOutOfBounds);
        }
        if within.is_some_and(|services| !self.may_define(&key, services) && !self.is_repetition(tenant, change)) {
            return Err(Refusal::RegisteredByOther);
        }
        let defined = self.define(tenant, change).map_err(Refusal::Definition)?;
        let is_rule_of_tenant = within.is_none() && key.1 == Authored::Compatibility;
        if is_rule_of_tenant || self.authored(&key).is_none() {
            self.tables.definition_authors.take(&key);
        } else if let Some(services) = within.filter(|it| self.edition != edition && !self.is_author(&key, it)) {
            self.tables.definition_authors.put(DefinitionAuthor { key, services: services.clone() });
        }
        Ok(defined)
    }

    fn authored(&self, (tenant, what, name): &AuthorKey) -> Option<&DefinitionContent> {
        let definition = match what {
            Authored::Event => self.definitions().get(tenant, &DefinitionKey::Event(name.clone())),
            Authored::Schema => self.definitions().latest_schema(tenant, name),
            Authored::Compatibility => self.definitions().get(tenant, &DefinitionKey::Compatibility(name.clone())),
        };
        definition.map(|definition| &definition.content)
    }

    fn is_author(&self, key: &AuthorKey, services: &Names) -> bool {
        self.tables.definition_authors.get(key).is_some_and(|author| services.cover(&author.services))
    }

    fn owns(&self, key: &AuthorKey, services: &Names) -> bool {
        let is_of_own_agent = matches!(self.authored(key), Some(DefinitionContent::Schema(schema))
            if schema.owner.as_deref().is_some_and(|agent| services.contains(agent)));
        is_of_own_agent || self.is_author(key, services) || is_named_after(key.2.as_str(), services)
    }

    fn may_define(&self, key: &AuthorKey, services: &Names) -> bool {
        let (is_new, (tenant, what, name)) = (self.authored(key).is_none(), key);
        match what {
            Authored::Event | Authored::Schema => is_new || self.owns(key, services),
            Authored::Compatibility => {
                let is_of_a_team = is_new || self.tables.definition_authors.contains_key(key);
                is_of_a_team && self.owns(&(tenant.clone(), Authored::Schema, name.clone()), services)
            }
        }
    }

    /// At each start, agents also define what they consume. That changes nothing.
    fn is_repetition(&self, tenant: &TenantId, change: &DefinitionChange) -> bool {
        let content = |key| self.definitions().get(tenant, &key).map(|definition| &definition.content);
        match change {
            DefinitionChange::Event(event) => {
                let known = content(DefinitionKey::Event(event.name.clone()));
                matches!(known, Some(DefinitionContent::Event(known)) if known == event)
            }
            DefinitionChange::Schema { schema, .. } => {
                content(DefinitionKey::Schema(schema.name.clone(), schema.version.clone())).is_some()
            }
            DefinitionChange::Compatibility { .. } | DefinitionChange::Remove(_) => false,
        }
    }
}
