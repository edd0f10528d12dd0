//! The stored form of the services that are down. With it, an outage outlasts the history and a restart.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::down::{Down, DownEnd, DownServices, EndedBy};
use super::down_table::DownTable;
use crate::health::trouble::Cause;
use crate::ids::{Revision, TenantId, WallTime};
use crate::instance::Instance;

/// A service can have a failure that has begun, and one that is foreseen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DownKey {
    pub tenant: TenantId,
    pub service: Box<str>,
    pub is_foreseen: bool,
}

/// A [`Down`] without its instance. The order of the fields is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownFacts {
    pub is_foreseen: bool,
    cause: Cause,
    revision: Revision,
    since: WallTime,
    is_repeated: bool,
    is_relapse: bool,
    is_late: bool,
    end: Option<(EndedBy, Revision, WallTime)>,
    has_failure: bool,
    grace_ends_at: Option<WallTime>,
}

impl DownFacts {
    pub fn new(key: &DownKey, down: &Down) -> Self {
        Self {
            is_foreseen: key.is_foreseen,
            cause: down.cause,
            revision: down.revision,
            since: down.since,
            is_repeated: down.is_repeated,
            is_relapse: down.is_relapse,
            is_late: down.is_late,
            end: down.end.map(|DownEnd { by, revision, at }| (by, revision, at)),
            has_failure: down.has_failure,
            grace_ends_at: down.grace_ends_at,
        }
    }

    fn with(self, instance: Instance) -> Down {
        Down {
            instance: Arc::new(instance),
            cause: self.cause,
            revision: self.revision,
            since: self.since,
            is_repeated: self.is_repeated,
            is_relapse: self.is_relapse,
            is_late: self.is_late,
            end: self.end.map(|(by, revision, at)| DownEnd { by, revision, at }),
            has_lost_token: false,
            has_failure: self.has_failure,
            grace_ends_at: self.grace_ends_at,
        }
    }
}

impl DownServices {
    /// What has changed since the last call, or with `is_first` everything.
    pub(super) fn take_delta(&mut self, is_first: bool) -> Vec<(DownKey, Option<Down>)> {
        let mut delta = Vec::new();
        for (table, is_foreseen) in [(&mut self.begun, false), (&mut self.foreseen, true)] {
            for (tenant, service) in table.take_changed(is_first) {
                let down = table.get(&tenant, &service).cloned();
                delta.push((DownKey { tenant, service, is_foreseen }, down));
            }
        }
        delta
    }

    /// Replaces the failures that were derived from the history by the stored ones.
    pub(super) fn restore(&mut self, stored: Vec<(Instance, DownFacts)>) {
        // The history may no longer show that these services have served, and a foreseen failure depends on that.
        for (instance, facts) in stored.iter().filter(|(_, facts)| facts.is_foreseen) {
            let service = self.census().service_of(instance);
            self.served.note(&instance.tenant, service, facts.revision);
        }
        let of_kind = |is_foreseen| {
            move |(instance, facts): &(Instance, DownFacts)| {
                (facts.is_foreseen == is_foreseen).then(|| facts.clone().with(instance.clone()))
            }
        };
        self.begun = DownTable::from_stored(stored.iter().filter_map(of_kind(false)));
        self.foreseen = DownTable::from_stored(stored.iter().filter_map(of_kind(true)));
    }
}
