//! Reads of the registry, with the freshness that the caller asks for. Also status, digests and backups.

pub(crate) mod answers;
pub(crate) mod cache;
pub(crate) mod catalog;
pub(crate) mod changes;
pub(crate) mod down;
pub(crate) mod embeddings;
pub(crate) mod groups;
pub(crate) mod history;
pub mod hosts;
pub(crate) mod name_parts;
pub(crate) mod pick;
pub(crate) mod readers;
pub mod relevance;
pub(crate) mod service_names;
pub(crate) mod view;
pub mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_api::CheckDetails;
use rollcall_api::header::STALE_AFTER_MS;
use rollcall_api::node_name::{self, FindError, NamedNode};
use rollcall_registry::query::{Forgotten, LIMIT_MAX};
use rollcall_registry::{
    AlertTarget, Digest, FederatedPage, Instance, InstanceView as Found, Revision, State, TargetName, TenantChecks,
};
use rollcall_replica::{
    Backup, BarrierError, ClusterStatus, Connections, Consistency, ContactError, Freshness, NodeId, Replica,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::admin::members;
use crate::background::alerts::{AlertUrlError, WebhookError, message};
use crate::background::checks::InstanceDetails;
use crate::caller::Caller;
use crate::error::Error;
use crate::limits::BACKUPS_MAX;
use crate::node::{Node, Running, shutting_down};
use crate::read::readers::{assert_measured, pause};
use crate::read::view::{Search, View};
use crate::time::wall;

/// Also how long a node without a leader lets reads wait for one, if they can do without. This is long enough for some
/// elections, and much shorter than a client's timeout.
const STALE_AFTER: Duration = Duration::from_millis(STALE_AFTER_MS);

/// The first page of a scan is read before its first pause, so perhaps on a thread that also answers heartbeats.
pub(crate) const FIRST_PAGE_MAX: usize = 128;

/// Reads the registry at one revision.
pub(crate) trait Reader {
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T;
}

impl Reader for Replica {
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.registry().read(read)
    }
}

/// The revision that a read saw, and how old it may be.
#[derive(Clone, Copy, Debug)]
pub struct ReadPoint {
    pub revision: Revision,
    pub freshness: Freshness,
}

/// A backup to send.
pub struct BackupStream {
    pub backup: Backup,
    pub freshness: Freshness,
    /// Limits how many backups run at once. Drop it after the backup.
    pub permit: OwnedSemaphorePermit,
}

impl Node {
    /// Reads the registry at one revision. Waits only for an entry that is being applied.
    pub fn read<T>(&self, by: &Caller, read: impl FnOnce(&View<'_>) -> T) -> T {
        let replica = &self.running(by).replica;
        let cluster_time = replica.cluster_time();
        replica.registry().read(|state| read(&View { state, by, cluster_time }))
    }

    /// Waits until this node's state is fresh enough, at most until the caller's deadline.
    pub async fn wait_for(&self, by: &Caller, consistency: Consistency) -> Result<Freshness, Error> {
        let freshness = self.running(by).replica.barrier(consistency, by.deadline).await?;
        self.check_still_admitted(by).map(|()| freshness)
    }

    /// Fails until this node has caught up after its start. Needs no caller.
    pub fn check_caught_up(&self) -> Result<(), Error> {
        if self.try_running()?.replica.has_caught_up() { Ok(()) } else { Err(BarrierError::NotReady.into()) }
    }

    /// How old this node's state may be, if the node is stale: it may have missed changes that other nodes have.
    pub fn stale_for(&self) -> Option<Duration> {
        self.try_running().ok()?.replica.leaderless_for().filter(|time| *time > STALE_AFTER)
    }

    /// Whether this node has had no leader for longer than an election takes: it is stale, or has not caught up since
    /// its start that long ago.
    pub fn has_lost_leader(&self) -> bool {
        let has_never_had_one =
            |running: &Running| !running.replica.has_caught_up() && running.started.elapsed() > STALE_AFTER;
        self.stale_for().is_some() || self.try_running().is_ok_and(has_never_had_one)
    }

    /// How old this node's state may be. None until it has caught up.
    pub fn staleness(&self) -> Option<Duration> {
        self.try_running().ok()?.replica.staleness()
    }

    /// Like [`Self::wait_for`], but ends when the node shuts down. For callers that may wait long.
    pub(crate) async fn wait_for_unless_draining(
        &self,
        by: &Caller,
        consistency: Consistency,
    ) -> Result<Freshness, Error> {
        tokio::select! {
            freshness = self.wait_for(by, consistency) => freshness,
            () = self.draining().cancelled() => Err(shutting_down()),
        }
    }

    /// Waits until this node has applied every acknowledged write, including those of other nodes.
    pub async fn wait_for_latest(&self, by: &Caller) -> Result<ReadPoint, Error> {
        let consistency = Consistency { linearizable: true, ..Consistency::default() };
        let freshness = self.wait_for(by, consistency).await?;
        Ok(ReadPoint { revision: self.running(by).replica.registry().read(State::revision), freshness })
    }

    /// Like [`Self::wait_for_latest`], but falls back to the local state if there is no leader. For clients that
    /// cannot choose a consistency, because an old answer helps them more than none.
    pub async fn wait_for_latest_or_local(&self, by: &Caller) -> Result<Freshness, Error> {
        let replica = &self.running(by).replica;
        let confirmed = Consistency { linearizable: true, ..Consistency::default() };
        let answer = match STALE_AFTER.checked_sub(replica.leaderless_for().unwrap_or_default()) {
            Some(wait) => replica.barrier(confirmed, by.deadline.min(Instant::now() + wait)).await,
            None => Err(BarrierError::NoLeader),
        };
        match answer {
            Err(BarrierError::NoLeader) => self.wait_for(by, Consistency::default()).await,
            Err(error) => Err(error.into()),
            Ok(freshness) => self.check_still_admitted(by).map(|()| freshness),
        }
    }

    /// Returns all matching instances for which `fits` returns true, in the order of their ids and at one revision.
    /// None if there are more than `count_max`. For protocols without pages.
    pub async fn find_all(
        &self,
        by: &Caller,
        search: Search,
        count_max: usize,
        fits: impl Fn(&Instance) -> bool,
    ) -> Option<(Vec<Found>, Revision)> {
        let found = self.find_all_at(by, search, None, count_max, fits).await;
        found.expect("only an earlier revision can be forgotten")
    }

    /// Like [`Self::find_all`], at an earlier revision if one is given. Fails if the history no longer has it.
    pub async fn find_all_at(
        &self,
        by: &Caller,
        search: Search,
        revision: Option<Revision>,
        count_max: usize,
        fits: impl Fn(&Instance) -> bool,
    ) -> Result<Option<(Vec<Found>, Revision)>, Forgotten> {
        // Each page with other clusters' instances scans all of them, whatever its size.
        let limit = if search.federated { 20 * LIMIT_MAX } else { LIMIT_MAX };
        let read = |search: &Search, at: Option<Revision>| self.read(by, |view| view.page(search, at));
        collect_pages((search, revision), limit, read, count_max, fits).await
    }

    /// Which node checks an instance, and the last result if this node does. `tenant` is the tenant's setting for
    /// checks.
    pub fn check_info(&self, by: &Caller, instance: &Instance, tenant: Option<TenantChecks>) -> Option<CheckDetails> {
        self.running(by).checker.info(instance, tenant, None)
    }

    /// How an instance is checked and renewed. `tenant` is the tenant's setting for checks.
    pub fn instance_details(
        &self,
        by: &Caller,
        instance: &Instance,
        tenant: Option<TenantChecks>,
    ) -> InstanceDetails {
        self.running(by).checker.details(instance, tenant)
    }

    /// As [`Self::check_info`], for one named check.
    pub fn named_check_info(
        &self,
        by: &Caller,
        instance: &Instance,
        tenant: Option<TenantChecks>,
        name: &str,
    ) -> Option<CheckDetails> {
        self.running(by).checker.info(instance, tenant, Some(name))
    }

    /// Whether this node checks instances.
    pub fn checks_enabled(&self) -> bool {
        self.config().checks.enabled
    }

    /// How many watchers the caller's tenant has at this node.
    pub fn watchers(&self, by: &Caller) -> usize {
        self.running(by).watcher_limiter.count(&by.tenant)
    }

    /// The cluster as this node sees it. The read point is None until the node has caught up.
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        Ok(self.try_running()?.replica.status().await)
    }

    /// As [`Self::status`], with the reason for each member that does not answer, and with the age of the state.
    pub async fn status_with_errors(
        &self,
    ) -> Result<(ClusterStatus, BTreeMap<NodeId, ContactError>, Option<ReadPoint>), Error> {
        let replica = &self.try_running()?.replica;
        // A node that has not caught up reports its status too.
        let freshness = replica.barrier(Consistency::default(), Instant::now()).await.ok();
        let (status, errors) = replica.status_with_errors().await;
        let shown = freshness.map(|freshness| ReadPoint { revision: status.revision, freshness });
        Ok((status, errors, shown))
    }

    /// Has the members open new connections to each other.
    pub async fn check_connections(&self) -> Result<Connections, Error> {
        Ok(self.try_running()?.replica.check_connections().await)
    }

    /// The members with their names, as far as this node knows them. Asks no other node.
    pub fn named_members(&self, by: &Caller) -> Vec<NamedNode> {
        members::named(&self.running(by).replica)
    }

    /// Finds the member that an operator means by a number, a name or an address.
    pub fn find_member(&self, by: &Caller, text: &str) -> Result<Result<u64, FindError>, Error> {
        if let Some(principal) = by.principal() {
            principal.check_tenant()?;
        }
        // The leader checks a number.
        if let Ok(node_id) = text.parse() {
            return Ok(Ok(node_id));
        }
        Ok(node_name::find(&self.named_members(by), text).map(|node| node.node_id))
    }

    /// The client addresses of the leader and of all members, as far as this node knows them. Asks no other node.
    pub fn client_addresses(&self) -> Result<(Option<String>, Vec<String>), Error> {
        let replica = &self.try_running()?.replica;
        let (leader, members) = (replica.leader(), replica.client_addresses());
        let leader = members.iter().find(|(id, _)| Some(*id) == leader).map(|(_, address)| address.clone());
        Ok((leader, members.into_iter().map(|(_, address)| address).collect()))
    }

    /// The digest of the whole state at a log index. Without an index, at the current one.
    pub async fn digest(&self, by: &Caller, index: Option<u64>, until: Instant) -> Result<(u64, Digest), Error> {
        Ok(self.running(by).replica.digest(index, by.deadline.min(until)).await?)
    }

    /// Backs up the state of all tenants.
    pub async fn backup(&self, by: &Caller) -> Result<BackupStream, Error> {
        let permit = self.backup_permits().clone().try_acquire_owned();
        let permit = permit.map_err(|_| {
            Error::TooManyBackups(format!("this node is already taking {BACKUPS_MAX} backups, the maximum"))
        })?;
        let freshness = self.wait_for(by, Consistency::default()).await?;
        let backup = self.running(by).replica.backup().await.map_err(Error::Store)?;
        Ok(BackupStream { backup, freshness, permit })
    }

    /// A client has received the whole stream of a backup.
    pub fn note_backup_download(&self) {
        self.backups().note_download();
    }

    /// Checks a URL for alerts, without resolving its host name.
    pub fn check_alert_url(&self, url: &str) -> Result<(), AlertUrlError> {
        self.webhook_client().check(url).map(drop)
    }

    /// Sends a test alert to a target of the tenant. None if the target does not answer in half of the caller's
    /// remaining time.
    pub async fn test_alert(
        &self,
        by: &Caller,
        name: &TargetName,
    ) -> Result<Option<Result<u16, WebhookError>>, Error> {
        self.wait_for_latest(by).await?;
        let target = self.read(by, |view| view.target(name).cloned());
        let target: AlertTarget = target.ok_or(Error::UnknownAlertTarget)?;
        let body = message::test_body(target.form, &by.tenant, &self.alert_source(by), wall());
        // The caller must get an answer although the target hangs.
        let timeout = by.deadline.saturating_duration_since(Instant::now()) / 2;
        Ok(tokio::time::timeout(timeout, self.webhook_client().post(&by.tenant, &target, body)).await.ok())
    }
}

/// Reads page by page, so that it delays neither the log nor other requests for long.
async fn collect_pages(
    (search, at): (Search, Option<Revision>),
    limit: usize,
    read: impl Fn(&Search, Option<Revision>) -> Result<FederatedPage, Forgotten>,
    count_max: usize,
    fits: impl Fn(&Instance) -> bool,
) -> Result<Option<(Vec<Found>, Revision)>, Forgotten> {
    assert_measured();
    let first_limit = if search.federated { limit } else { limit.min(FIRST_PAGE_MAX) };
    let (mut search, mut revision, mut found) = (search.page(None, first_limit), at, Vec::new());
    loop {
        let page = match read(&search, revision) {
            Ok(FederatedPage { page, .. }) => page,
            Err(forgotten) if at.is_some() => return Err(forgotten),
            // The history no longer reaches back to the first page's revision.
            Err(_) => {
                found.clear();
                (search, revision) = (search.page(None, limit), None);
                continue;
            }
        };
        for view in page.found {
            if fits(&view.instance) {
                found.push(view);
            }
            pause().await;
        }
        if found.len() > count_max {
            return Ok(None);
        }
        if page.next.is_none() {
            return Ok(Some((found, page.revision)));
        }
        (search, revision) = (search.page(page.next, limit), Some(page.revision));
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{
        ClusterTime, Command, Condition, Filter, InstanceId, Options, Proposal, Registration, ServiceName, TenantId,
        Term, WallTime,
    };

    use super::*;

    #[tokio::test]
    async fn find_all_counts_only_fitting_instances() {
        let tenant = TenantId::parse("default").unwrap();
        let commands = ["a", "b", "c", "d", "e"].map(|id| {
            let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
            let registration = Registration::new(id, name, "http://a", 10_000).pack();
            Command::register(tenant.clone(), registration, Condition::None)
        });
        let mut state = State::for_test(Options::default());
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: commands.into(), once: Vec::new() });

        let search = Search::new(tenant, Filter::default());
        let read = |search: &Search, at: Option<Revision>| state.query_federated(&search.query, at);
        let ids = |found: Result<Option<(Vec<Found>, Revision)>, Forgotten>| -> Vec<String> {
            found.unwrap().unwrap().0.iter().map(|view| view.instance.id().to_owned()).collect()
        };
        let now = |search: &Search| (search.clone(), None);
        assert_eq!(ids(collect_pages(now(&search), 2, read, 5, |_| true).await), ["a", "b", "c", "d", "e"]);
        assert!(collect_pages(now(&search), 2, read, 4, |_| true).await.unwrap().is_none());
        assert_eq!(ids(collect_pages(now(&search), 2, read, 1, |instance| instance.id() == "d").await), ["d"]);

        let then = |revision| (search.clone(), Some(Revision(revision)));
        assert_eq!(ids(collect_pages(then(3), 2, read, 5, |_| true).await), ["a", "b", "c"]);
        assert!(collect_pages(then(6), 2, read, 5, |_| true).await.is_err(), "the revision is unknown");
    }
}
