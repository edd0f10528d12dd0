//! Which tenants exist, and whether the cluster requires tokens.
//!
//! A tenant exists while it has an instance or a setting, and `default` always does. To create a tenant is to store its
//! [`AccessMode`]. While the cluster requires tokens, every tenant that is used gets that setting, so that it does not
//! vanish with its last instance. Nodes decide who may name a tenant that does not exist.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::State;
use super::tables::{Row, RowFormat};
use crate::access::Reach;
use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::health::orders::OrderKind;
use crate::ids::TenantId;
use crate::scopes::AccessMode;
use crate::tenant_setting::{SettingChange, SettingContent, SettingKey, SettingOutcome};

/// The tenant of requests that name none.
pub const TENANT_DEFAULT: &str = "default";

/// Most created tenants. They never expire, so they need a limit. So many take about 20 MiB.
pub const TENANTS_MAX: usize = 65_536;

/// The position of a variant is the stored format. Its outcome is that of a setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenancyCommand {
    /// Makes new tenants strict. Those that exist keep their mode, as a stored setting.
    AdoptRules,
    RequireAuth,
    EndAuth,
    /// A tenant that exists keeps its mode.
    CreateTenant(TenantId, AccessMode),
    /// Removes a tenant with its settings.
    RemoveTenant(TenantId),
}

/// Why a tenant was not created or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TenantRefusal {
    #[error("the cluster has {max} tenants already, the most that are allowed; remove some")]
    TooMany { max: u32 },
    #[error("the tenant `default` cannot be removed")]
    IsDefault,
    #[error("the tenant still has instances; deregister them first")]
    HasInstances,
    #[error("the tenant still has valid tokens; revoke them first")]
    HasTokens,
    #[error("the tenant is still shared with another cluster; remove that peer first")]
    HasPeers,
}

/// A switch of the whole cluster that is on. The position of a variant is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClusterSwitch {
    /// Every node requires tokens, whatever its settings say.
    Auth,
}

pub(super) type ClusterSwitches = BTreeMap<ClusterSwitch, ClusterSwitch>;

impl Row for ClusterSwitch {
    const FORMAT: RowFormat = RowFormat { table: "cluster_switches", kind: 101, bytes_max: 256 };

    type Key = Self;

    fn key(&self) -> Self {
        *self
    }

    fn key_bytes(key: &Self) -> Vec<u8> {
        vec![*key as u8]
    }

    fn digest(&self, fields: &mut DigestFields) {
        fields.text("cluster switch");
        fields.number(*self as u64);
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        None
    }
}

impl State {
    pub fn requires_auth(&self) -> bool {
        self.tables.cluster_switches.contains_key(&ClusterSwitch::Auth)
    }

    pub fn has_tenant(&self, tenant: &TenantId) -> bool {
        tenant.as_str() == TENANT_DEFAULT || self.tables.settings.has_any(tenant) || self.tenants.contains_key(tenant)
    }

    pub fn access_mode(&self, tenant: &TenantId) -> AccessMode {
        let default = if self.has_tenant_rules() { AccessMode::Strict } else { AccessMode::Open };
        self.tables.settings.access_mode(tenant).unwrap_or(default)
    }

    pub(super) fn change_tenancy(&mut self, command: &TenancyCommand) -> Result<SettingOutcome, Refusal> {
        let changed = match command {
            TenancyCommand::AdoptRules => self.adopt_tenant_rules(),
            TenancyCommand::RequireAuth => self.require_auth(),
            TenancyCommand::EndAuth => self.tables.cluster_switches.take(&ClusterSwitch::Auth).is_some(),
            TenancyCommand::CreateTenant(tenant, mode) => self.create_tenant(tenant, *mode)?,
            TenancyCommand::RemoveTenant(tenant) => self.remove_tenant(tenant)?,
        };
        Ok(SettingOutcome { changed, revision: self.revision })
    }

    fn require_auth(&mut self) -> bool {
        if self.requires_auth() {
            return false;
        }
        self.tables.cluster_switches.put(ClusterSwitch::Auth);
        self.store_access_modes(self.tenants_in_use());
        true
    }

    /// Stores the mode that each of these tenants has now.
    pub(super) fn store_access_modes(&mut self, tenants: BTreeSet<TenantId>) {
        for tenant in tenants {
            self.set(&tenant, SettingContent::Access(self.access_mode(&tenant)));
        }
    }

    /// The tenants that stored data names. `default` is one of them as soon as any client may have used it.
    pub(super) fn tenants_in_use(&self) -> BTreeSet<TenantId> {
        let mut tenants: BTreeSet<TenantId> = self.tenants.keys().cloned().collect();
        let tables = &self.tables;
        let of_tables =
            tables.settings.tenants().chain(tables.definitions.tenants()).chain(tables.signatures.tenants());
        tenants.extend(of_tables.chain(tables.filter_orders.tenants()).chain(tables.machines.tenants()).cloned());
        tenants.extend(self.peers().flat_map(|peer| &peer.terms.tenants).map(|pair| pair.local.clone()));
        // A template or `*` is no name of a tenant.
        tenants.extend(self.binding_rules().filter_map(|(_, rule)| TenantId::parse(&rule.tenant).ok()));
        let mut has_tokens = false;
        for token in self.access_tokens().filter(|token| !token.is_over(self.now)) {
            has_tokens = true;
            if let Reach::Tenant(tenant) = &token.reach {
                tenants.insert(tenant.clone());
            }
        }
        if has_tokens || self.revision.0 > 0 || !tenants.is_empty() {
            tenants.insert(TenantId::parse(TENANT_DEFAULT).expect("the default is a tenant"));
        }
        tenants
    }

    /// Creates the tenant of a registration. Beyond the limit, the tenant exists only while it has instances.
    pub(super) fn keep_tenant(&mut self, tenant: &TenantId) {
        if self.requires_auth() {
            let _ = self.create_tenant(tenant, AccessMode::Strict);
        }
    }

    fn create_tenant(&mut self, tenant: &TenantId, mode: AccessMode) -> Result<bool, TenantRefusal> {
        if self.tables.settings.access_mode(tenant).is_some() {
            return Ok(false);
        }
        if self.tables.settings.access_modes_len() >= TENANTS_MAX {
            return Err(TenantRefusal::TooMany { max: TENANTS_MAX as u32 });
        }
        Ok(self.set(tenant, SettingContent::Access(mode)).changed)
    }

    fn remove_tenant(&mut self, tenant: &TenantId) -> Result<bool, Refusal> {
        self.check_unused(tenant)?;
        let contents = self.tables.settings.contents_of(tenant);
        for content in &contents {
            let change = match content.key() {
                SettingKey::Order(id) => SettingChange::LiftOrder { id, kind: OrderKind::Maintenance },
                SettingKey::Trust(owner) => SettingChange::Trust { owner, trust: None },
                SettingKey::Ranking => SettingChange::Ranking(None),
                SettingKey::Checks => SettingChange::Checks(None),
                SettingKey::Quota => SettingChange::Quota(None),
                SettingKey::Protection => SettingChange::Protection(None),
                SettingKey::Target(name) => SettingChange::Target { name, target: None },
                // No operator's change removes these rows.
                key @ (SettingKey::ProtectionState | SettingKey::Access) => {
                    self.unset(tenant, &key);
                    continue;
                }
            };
            self.change_setting(tenant, &change)?;
        }
        Ok(!contents.is_empty())
    }

    fn check_unused(&self, tenant: &TenantId) -> Result<(), TenantRefusal> {
        let reach = Reach::Tenant(tenant.clone());
        if tenant.as_str() == TENANT_DEFAULT {
            Err(TenantRefusal::IsDefault)
        } else if self.tenants.contains_key(tenant) {
            Err(TenantRefusal::HasInstances)
        } else if self.access_tokens().any(|token| token.reach == reach && !token.is_over(self.now)) {
            Err(TenantRefusal::HasTokens)
        } else if self.peers().flat_map(|peer| &peer.terms.tenants).any(|pair| pair.local == *tenant) {
            Err(TenantRefusal::HasPeers)
        } else {
            Ok(())
        }
    }
}
