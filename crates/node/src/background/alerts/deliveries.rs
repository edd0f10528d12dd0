//! How the alerts arrive at their targets, for operators. Only the leader sends them, so only it knows.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rollcall_registry::{TargetName, TenantId, WallTime};
use serde::{Deserialize, Serialize};

use super::Key;
use super::target_queue::TargetQueue;
use super::webhook_sender::SendState;

/// How the alerts of one target arrive, since this leader leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// How many alerts wait.
    pub waiting: u64,
    pub last_success: Option<WallTime>,
    /// The last attempt that failed, and why.
    pub last_error: Option<(WallTime, String)>,
}

/// The targets to which this node sends alerts. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deliveries(Arc<Mutex<BTreeMap<Key, Arc<SendState>>>>);

impl Deliveries {
    pub(super) fn set<'a>(&self, queues: impl Iterator<Item = (&'a Key, &'a TargetQueue)>) {
        *self.0.lock() = queues.map(|(key, queue)| (key.clone(), queue.send_state().clone())).collect();
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn of_tenant(&self, tenant: &TenantId) -> BTreeMap<TargetName, Delivery> {
        let targets = self.0.lock();
        let of_tenant = targets.iter().filter(|((owner, _), _)| owner == tenant);
        of_tenant.map(|((_, name), state)| (name.clone(), state.delivery())).collect()
    }
}
