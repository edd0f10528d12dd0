//! A Consul agent as the place of copies. Each copy has one check with a TTL.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};

use super::client::Consul;
use super::instance::{Entries, Instance, Status, Step};
use super::wire::{Check, check_id, check_status, registration};
use crate::error::Error;
use crate::plan::Item;
use crate::reconciler::{REQUESTS_MAX, Registry, Target};

/// In the output of a check, the cluster of the original follows this. So it is known after a restart.
const CLUSTER: &str = ", cluster ";

pub(crate) struct Agent<'a> {
    pub(crate) consul: &'a Consul,
    /// The name of the originals' registry.
    pub(crate) origin: &'a str,
    /// The cluster of the originals, if it is known.
    pub(crate) cluster: Option<String>,
    pub(crate) keep: Duration,
}

impl Agent<'_> {
    /// The ids of the copies that were last updated before Rollcall lost or restored its data.
    pub(crate) async fn copies_of_other_clusters(&self) -> Result<BTreeSet<String>, Error> {
        let is_of_other = |check: &Check| {
            check.output.split_once(CLUSTER).is_some_and(|(_, cluster)| self.cluster.as_deref() != Some(cluster))
        };
        let checks = self.consul.checks_here().await?.into_values().flatten();
        Ok(checks.filter(is_of_other).map(|check| check.service_id).collect())
    }

    async fn update(&self, id: &str, status: Status) -> Result<(), Error> {
        let cluster = self.cluster.as_ref().map(|cluster| format!("{CLUSTER}{cluster}")).unwrap_or_default();
        let status = check_status(status);
        self.consul.update_check(&check_id(id), status, &format!("{status} in Rollcall{cluster}")).await
    }
}

impl Target for Agent<'_> {
    type Item = Instance;

    const REGISTRY: Registry = Registry::Consul;
    /// Nothing else shows that the agent has ended, or has come back without its data.
    const READ_INTERVAL: Duration = Duration::from_secs(5);

    async fn entries(&self) -> Result<Entries, Error> {
        self.consul.registered_here().await
    }

    async fn perform(&self, Step { id, before, after }: &Step) -> Result<(), Error> {
        let Some(after) = after else { return self.consul.deregister(id).await };
        if !before.as_ref().is_some_and(|before| before.differs_only_in_status(after)) {
            self.consul.register(&registration(id, after, self.origin, self.keep)).await?;
        }
        // In this order, a copy does not pass on its way between critical and maintenance.
        let is_in_maintenance = after.status == Status::Maintenance;
        if is_in_maintenance {
            self.consul.set_maintenance(id, true).await?;
        }
        // Another registration does not change the status of a check. And after a restart, the agent restores only a
        // status that came by an update.
        self.update(id, after.status).await?;
        if !is_in_maintenance && before.as_ref().is_some_and(|before| before.status == Status::Maintenance) {
            self.consul.set_maintenance(id, false).await?;
        }
        Ok(())
    }

    async fn renew(&self, copies: &[(&str, &Instance)]) -> Result<bool, Error> {
        let updates = stream::iter(copies).map(|(id, copy)| async move {
            match self.update(id, copy.status).await {
                // The agent may have lost this copy. The next comparison shows that.
                Err(error) if !error.is_transient() => Ok(()),
                result => result,
            }
        });
        updates.buffer_unordered(REQUESTS_MAX).try_collect().await.map(|()| false)
    }
}
