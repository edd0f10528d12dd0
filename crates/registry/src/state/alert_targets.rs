//! Alert targets of tenants, and how far alerts to them have got.

use super::State;
use crate::alerting::{AlertProgress, AlertTarget, TARGETS_MAX};
use crate::command::Refusal;
use crate::health::protection::ProtectionStatus;
use crate::ids::{TargetName, TenantId};
use crate::tenant_setting::{SettingContent, SettingKey, SettingOutcome};

impl State {
    pub(super) fn set_target(
        &mut self,
        tenant: &TenantId,
        name: &TargetName,
        target: Option<&AlertTarget>,
    ) -> Result<SettingOutcome, Refusal> {
        let Some(target) = target else { return Ok(self.unset(tenant, &SettingKey::Target(name.clone()))) };
        if !target.is_within_bounds() {
            return Err(Refusal::SettingOutOfBounds);
        }
        let told = match self.tables.settings.target_row(tenant, name) {
            Some((_, told)) => *told,
            None if self.tables.settings.targets(tenant).count() >= TARGETS_MAX => {
                return Err(Refusal::TooManySettings { max: TARGETS_MAX as u32 });
            }
            None => {
                let ProtectionStatus { begun, since, .. } = self.protection_status(tenant);
                AlertProgress { revision: self.revision, begun, in_force: since.is_some() }
            }
        };
        Ok(self.set(tenant, SettingContent::Target { name: name.clone(), target: target.clone(), told }))
    }

    /// Ignores progress that goes back, because a former leader may still report it.
    pub(super) fn record_alert_progress(
        &mut self,
        tenant: &TenantId,
        name: &TargetName,
        told: AlertProgress,
    ) -> SettingOutcome {
        let unchanged = SettingOutcome { changed: false, revision: self.revision };
        let Some((target, before)) = self.tables.settings.target_row(tenant, name) else {
            return unchanged;
        };
        if told.revision < before.revision || told.revision > self.revision {
            return unchanged;
        }
        let target = target.clone();
        self.set(tenant, SettingContent::Target { name: name.clone(), target, told })
    }
}
