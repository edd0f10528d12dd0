//! The events that agents exchange, and the schemas of their payloads.
//!
//! An event has one definition, which can be replaced. A schema has versions, and each is defined once. The latest
//! version is the one that was defined last, whatever its number. Definitions have no lease, so they stay when their
//! agents are gone.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::{DefinitionName, Edition, TenantId, WallTime};
use crate::registration::UnknownWord;

/// Most definitions of one tenant: a hundred agents with a hundred events each. Definitions never expire, so they
/// need a limit.
pub const DEFINITIONS_MAX: usize = 10_000;

/// Most bytes of one tenant's definitions. It also bounds the answer that lists all of them.
pub const DEFINITION_BYTES_MAX: usize = 16 << 20;

/// Most bytes of all tenants' definitions. A request can create a tenant, so a limit for each tenant is not enough.
pub const DEFINITION_BYTES_MAX_IN_ALL: usize = 256 << 20;

/// What a definition takes besides its texts, in memory and on disk.
const BYTES_BESIDE: usize = 256;

/// What a new version of a schema must satisfy, compared with the latest one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Compatibility {
    #[default]
    None,
    /// Readers with the new version can read data of the latest one.
    Backward,
    /// Readers with the latest version can read data of the new one.
    Forward,
    /// Backward and forward.
    Full,
}

impl Compatibility {
    pub const ALL: &[Self] = &[Self::None, Self::Backward, Self::Forward, Self::Full];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Backward => "backward",
            Self::Forward => "forward",
            Self::Full => "full",
        }
    }
}

impl FromStr for Compatibility {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let known = Self::ALL.iter().copied().find(|mode| mode.as_str() == text);
        known.ok_or(UnknownWord { known: &["none", "backward", "forward", "full"] })
    }
}

impl fmt::Display for Compatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventDefinition {
    pub name: DefinitionName,
    /// The topic on which the event is published.
    pub topic: Box<str>,
    /// The whole definition as compact JSON, already checked by the server.
    pub document: Box<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaDefinition {
    pub name: DefinitionName,
    pub version: DefinitionName,
    /// The agent that defined it.
    pub owner: Option<Box<str>>,
    pub description: Option<Box<str>>,
    /// The JSON schema as compact JSON, already checked by the server.
    pub schema: Box<str>,
}

/// Identifies a definition within its tenant. Lists of definitions have this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DefinitionKey {
    Event(DefinitionName),
    /// Name and version.
    Schema(DefinitionName, DefinitionName),
    /// The compatibility rule of the schema with this name.
    Compatibility(DefinitionName),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefinitionContent {
    Event(EventDefinition),
    Schema(SchemaDefinition),
    Compatibility { name: DefinitionName, mode: Compatibility },
}

impl DefinitionContent {
    pub fn key(&self) -> DefinitionKey {
        match self {
            Self::Event(event) => DefinitionKey::Event(event.name.clone()),
            Self::Schema(schema) => DefinitionKey::Schema(schema.name.clone(), schema.version.clone()),
            Self::Compatibility { name, .. } => DefinitionKey::Compatibility(name.clone()),
        }
    }

    /// About what the content takes in memory or on disk.
    pub fn bytes(&self) -> usize {
        let texts = match self {
            Self::Event(event) => event.name.as_str().len() * 2 + event.topic.len() + event.document.len(),
            Self::Schema(schema) => {
                let names = schema.name.as_str().len() * 2 + schema.version.as_str().len() * 2;
                let optional = [&schema.owner, &schema.description].into_iter().flatten();
                names + optional.map(|text| text.len()).sum::<usize>() + schema.schema.len()
            }
            Self::Compatibility { name, .. } => name.as_str().len() * 2,
        };
        texts + BYTES_BESIDE
    }
}

/// One row of the table of definitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub tenant: TenantId,
    pub content: DefinitionContent,
    /// The edition of the last change. Of two versions of a schema, the one with the higher edition is later.
    pub edition: Edition,
    pub defined_at: WallTime,
    pub updated_at: WallTime,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefinitionChange {
    /// Defines an event, or replaces its definition.
    Event(EventDefinition),
    /// Defines a new version of a schema.
    Schema {
        schema: SchemaDefinition,
        compared: Compared,
    },
    /// Sets the rule for later versions of a schema.
    Compatibility {
        name: DefinitionName,
        mode: Compatibility,
    },
    Remove(DefinitionKey),
}

impl DefinitionChange {
    /// The name of the event or schema.
    pub fn name(&self) -> &DefinitionName {
        match self {
            Self::Event(EventDefinition { name, .. })
            | Self::Schema { schema: SchemaDefinition { name, .. }, .. }
            | Self::Compatibility { name, .. }
            | Self::Remove(
                DefinitionKey::Event(name) | DefinitionKey::Schema(name, _) | DefinitionKey::Compatibility(name),
            ) => name,
        }
    }

    pub fn bytes(&self) -> usize {
        match self {
            Self::Event(event) => event.topic.len() + event.document.len() + BYTES_BESIDE,
            Self::Schema { schema, .. } => schema.schema.len() + BYTES_BESIDE,
            Self::Compatibility { .. } | Self::Remove(_) => BYTES_BESIDE,
        }
    }
}

/// What the server compared a new schema version with. The state machine does not compare schemas. It only checks
/// that rule and latest version are still the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    pub mode: Compatibility,
    /// The edition of the latest version.
    pub latest: Option<Edition>,
}

/// The result of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Defined {
    /// Whether the definition is new.
    pub created: bool,
    /// The definition's edition. It does not change if the same content is defined again.
    pub edition: Edition,
    pub defined_at: WallTime,
    pub updated_at: WallTime,
}

/// Why a change of a definition was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DefinitionRefusal {
    #[error("this version of the schema is defined already, by edition {edition}")]
    Exists { edition: Edition },
    #[error("there is no such definition")]
    NotDefined,
    #[error("the schema has changed since it was compared")]
    Outdated,
    #[error("the tenant has {count} definitions, and at most {count_max} are allowed: remove some")]
    TooMany { count: u64, count_max: u64 },
    #[error("the tenant's definitions would take {bytes} bytes, and at most {bytes_max} are allowed: remove some")]
    TooLarge { bytes: u64, bytes_max: u64 },
    #[error(
        "the definitions of all tenants would take {bytes} bytes, and at most {bytes_max} are allowed: remove some"
    )]
    Full { bytes: u64, bytes_max: u64 },
}
