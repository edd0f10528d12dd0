//! What operators have dismissed: all present trouble of a service, or below feature level 10 one of its failures.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::State;
use super::down::{DOWN_MS_MAX, Down, DownEnd, EndedBy};
use super::tables::{Row, RowFormat};
use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::ids::{Revision, ServiceName, TenantId, WallTime};
use crate::tenant_setting::{SETTINGS_MAX, SettingOutcome};

/// The tenant, and the revision of the failure. So the next failure of that service counts again.
type DismissalKey = (TenantId, Revision);

pub(super) type Dismissals = BTreeMap<DismissalKey, Dismissal>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dismissal {
    key: DismissalKey,
    /// The registry's revision at that time.
    revision: Revision,
    at: WallTime,
}

impl Row for Dismissal {
    const FORMAT: RowFormat = RowFormat { table: "dismissals", kind: 98, bytes_max: 1 << 10 };

    type Key = DismissalKey;

    fn key(&self) -> DismissalKey {
        self.key.clone()
    }

    fn key_bytes((tenant, failure): &DismissalKey) -> Vec<u8> {
        [tenant.as_str().as_bytes(), &[0], &failure.0.to_be_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { key: (tenant, failure), revision, at } = self;
        fields.texts(["dismissal", tenant.as_str()]);
        fields.numbers([failure.0, revision.0, at.0]);
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        (self.at > state.wall || self.revision > state.revision).then_some("it is in the future")
    }
}

type ServiceKey = (TenantId, Box<str>);

pub(super) type ServiceDismissals = BTreeMap<ServiceKey, ServiceDismissal>;

/// The last dismissal of a service. It covers the problems that had begun by then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceDismissal {
    pub tenant: TenantId,
    pub service: Box<str>,
    /// The registry's revision at that time.
    pub revision: Revision,
    pub at: WallTime,
}

impl Row for ServiceDismissal {
    const FORMAT: RowFormat = RowFormat { table: "service_dismissals", kind: 100, bytes_max: 2 << 10 };

    type Key = ServiceKey;

    fn key(&self) -> ServiceKey {
        (self.tenant.clone(), self.service.clone())
    }

    fn key_bytes((tenant, service): &ServiceKey) -> Vec<u8> {
        [tenant.as_str().as_bytes(), &[0], service.as_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { tenant, service, revision, at } = self;
        fields.texts(["service dismissal", tenant.as_str(), service]);
        fields.numbers([revision.0, at.0]);
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        (self.at > state.wall || self.revision > state.revision).then_some("it is in the future")
    }
}

impl State {
    /// The last dismissal of each service of a tenant. Each stays for at least a day.
    pub fn dismissals_of(&self, tenant: &TenantId) -> impl Iterator<Item = &ServiceDismissal> + use<'_> {
        let (tenant, first) = (tenant.clone(), (tenant.clone(), Box::default()));
        self.tables.service_dismissals.range(first..).map(|(_, row)| row).take_while(move |row| row.tenant == tenant)
    }

    /// Those of all tenants.
    pub fn dismissals(&self) -> impl Iterator<Item = &ServiceDismissal> {
        self.tables.service_dismissals.values()
    }

    /// Like [`Self::dismiss`], it cannot check that the service has trouble.
    pub(super) fn dismiss_service(
        &mut self,
        tenant: &TenantId,
        service: &ServiceName,
    ) -> Result<SettingOutcome, Refusal> {
        let others = self.dismissals_of(tenant).filter(|row| *row.service != *service.as_str());
        let (old, recent): (Vec<_>, Vec<_>) = others.partition(|row| self.is_a_day_ago(row.at));
        if recent.len() >= SETTINGS_MAX {
            return Err(Refusal::TooManySettings { max: SETTINGS_MAX as u32 });
        }
        for key in old.into_iter().map(Row::key).collect::<Vec<_>>() {
            self.tables.service_dismissals.take(&key);
        }
        let (tenant, service, revision) = (tenant.clone(), service.as_str().into(), self.revision);
        self.tables.service_dismissals.put(ServiceDismissal { tenant, service, revision, at: self.wall });
        Ok(SettingOutcome { changed: true, revision })
    }

    fn is_a_day_ago(&self, time: WallTime) -> bool {
        time.0.saturating_add(DOWN_MS_MAX) <= self.wall.0
    }

    /// It cannot check that the service is down, because nodes with a shorter history may not know that.
    pub(super) fn dismiss(&mut self, tenant: &TenantId, failure: Revision) -> Result<SettingOutcome, Refusal> {
        let (key, revision) = ((tenant.clone(), failure), self.revision);
        if self.tables.dismissals.contains_key(&key) {
            return Ok(SettingOutcome { changed: false, revision });
        }
        let own = self.tables.dismissals.range((tenant.clone(), Revision(0))..=(tenant.clone(), Revision(u64::MAX)));
        let old: Vec<_> =
            own.clone().filter(|(_, row)| self.is_a_day_ago(row.at)).map(|(key, _)| key.clone()).collect();
        if own.count() - old.len() >= SETTINGS_MAX {
            return Err(Refusal::TooManySettings { max: SETTINGS_MAX as u32 });
        }
        for key in &old {
            self.tables.dismissals.take(key);
        }
        self.tables.dismissals.put(Dismissal { key, revision, at: self.wall });
        Ok(SettingOutcome { changed: true, revision })
    }

    pub(super) fn dismissal_of(&self, down: &Down) -> Option<DownEnd> {
        let tenant = &down.instance.tenant;
        let of_failure =
            self.tables.dismissals.get(&(tenant.clone(), down.revision)).map(|row| (row.revision, row.at));
        let of_service = self.tables.service_dismissals.get(&(tenant.clone(), down.service().into()));
        let of_service = of_service.filter(|row| row.revision >= down.revision && row.at >= down.since);
        let (revision, at) = of_failure.or(of_service.map(|row| (row.revision, row.at)))?;
        Some(DownEnd { by: EndedBy::Dismissal, revision: Revision(revision.0 + 1), at })
    }
}
