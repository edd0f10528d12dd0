//! The failures of services that operators have dismissed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::State;
use super::down::{DOWN_MS_MAX, Down, DownEnd, EndedBy};
use super::tables::{Row, RowFormat};
use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::ids::{Revision, TenantId, WallTime};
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

impl State {
    /// It cannot check that the service is down, because nodes with a shorter history may not know that.
    pub(super) fn dismiss(&mut self, tenant: &TenantId, failure: Revision) -> Result<SettingOutcome, Refusal> {
        let (key, revision) = ((tenant.clone(), failure), self.revision);
        if self.tables.dismissals.contains_key(&key) {
            return Ok(SettingOutcome { changed: false, revision });
        }
        let own = self.tables.dismissals.range((tenant.clone(), Revision(0))..=(tenant.clone(), Revision(u64::MAX)));
        let is_old = |row: &Dismissal| row.at.0.saturating_add(DOWN_MS_MAX) <= self.wall.0;
        let old: Vec<_> = own.clone().filter(|(_, row)| is_old(row)).map(|(key, _)| key.clone()).collect();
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
        let row = self.tables.dismissals.get(&(down.instance.tenant.clone(), down.revision))?;
        Some(DownEnd { by: EndedBy::Dismissal, revision: Revision(row.revision.0 + 1), at: row.at })
    }
}
