//! An instance without its registration, so that checkpoints can store a change without storing that again.

use serde::{Deserialize, Serialize};

use crate::health::lifetime::Presence;
use crate::ids::{LeaseId, Revision, TenantId, WallTime};
use crate::instance::{Instance, RareFields};
use crate::registration::{PackedRegistration, Status};

/// All of an [`Instance`] but its tenant and its registration. The order of the fields is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceState {
    pub(crate) rare: RareFields,
    reported_status: Status,
    presence: Presence,
    lease: LeaseId,
    revision: Revision,
    created_revision: Revision,
    registered_at: WallTime,
}

impl InstanceState {
    pub fn of(instance: &Instance) -> Self {
        let Instance { reported_status, presence, lease, revision, created_revision, registered_at, .. } = *instance;
        let rare = instance.rare.clone();
        Self { rare, reported_status, presence, lease, revision, created_revision, registered_at }
    }

    pub fn with(self, tenant: TenantId, registration: PackedRegistration) -> Instance {
        let Self { rare, reported_status, presence, lease, revision, created_revision, registered_at } = self;
        Instance {
            tenant,
            registration,
            rare,
            reported_status,
            presence,
            lease,
            revision,
            created_revision,
            registered_at,
        }
    }
}
