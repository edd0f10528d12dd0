//! The registry at one revision, as one caller may see it.

use std::sync::Arc;

use rollcall_registry::query::Forgotten;
use rollcall_registry::{
    AccessToken, AlertProgress, AlertTarget, ClusterTime, Compatibility, Definition, DefinitionKey, DefinitionName,
    Epoch, FederatedPage, Filter, ForeignOrigin, InstanceId, InstanceView as Instance, JoinToken, Key, LeaseId,
    Location, Lookup, Machine, Order, Orders, OwnerName, PinnedKey, Position, ProtectionStatus, Query, Quota,
    RankWeights, Ranking, Revision, Score, SignatureMode, Sort, State, TargetName, TenantChecks, TenantId, Trust,
    Usage, Viewer,
};

use crate::caller::Caller;
use crate::time::Moment;

/// A search of a caller. Only [`Caller::search`] creates one, so it never leaves the caller's tenant and rights.
#[derive(Clone, Debug)]
pub struct Search {
    pub(crate) query: Query,
    /// Whether to search other clusters' instances too.
    pub(crate) federated: bool,
}

impl Search {
    pub(crate) fn new(tenant: TenantId, filter: Filter) -> Self {
        let (sort, ranking) = (Sort::Id, Ranking::default());
        Self { query: Query { tenant, filter, sort, ranking, after: None, limit: 1 }, federated: false }
    }

    #[must_use]
    pub fn sorted(mut self, sort: Sort) -> Self {
        self.query.sort = sort;
        self
    }

    /// Limits the result to one page, after a position.
    #[must_use]
    pub fn page(mut self, after: Option<Position>, limit: usize) -> Self {
        (self.query.after, self.query.limit) = (after, limit);
        self
    }

    /// Whether to search other clusters' instances too.
    #[must_use]
    pub fn federated(mut self, federated: bool) -> Self {
        self.federated = federated;
        self
    }

    /// Leaves out the instances with these ids.
    #[must_use]
    pub fn excluding(mut self, ids: &[InstanceId]) -> Self {
        if !ids.is_empty() {
            let others = Lookup::Not(Box::new(Lookup::ids(ids.iter().map(InstanceId::as_str))));
            let lookup = &mut self.query.filter.lookup;
            *lookup = Some(Lookup::All(lookup.take().into_iter().chain([others]).collect()));
        }
        self
    }

    pub fn rank_by(&mut self, ranking: Ranking) {
        self.query.ranking = ranking;
    }

    pub fn tenant(&self) -> &TenantId {
        &self.query.tenant
    }

    pub fn filter(&self) -> &Filter {
        &self.query.filter
    }

    pub(crate) fn scope(&self) -> (&TenantId, &Filter) {
        (self.tenant(), self.filter())
    }

    pub fn sort(&self) -> Sort {
        self.query.sort
    }

    pub fn is_federated(&self) -> bool {
        self.federated
    }

    fn ranking_fingerprint(&self, state: &State) -> u64 {
        if self.query.sort == Sort::Rank {
            state.ranking_fingerprint(&self.query.tenant, &self.query.ranking)
        } else {
            0
        }
    }
}

/// Created by [`Node::read`](crate::Node::read).
#[derive(Clone, Copy)]
pub struct View<'s> {
    pub(crate) state: &'s State,
    pub(crate) by: &'s Caller,
    /// The cluster time that this node knew before the read.
    pub(crate) cluster_time: ClusterTime,
}

impl<'s> View<'s> {
    pub fn revision(&self) -> Revision {
        self.state.revision()
    }

    pub fn epoch(&self) -> Epoch {
        self.state.epoch()
    }

    pub fn moment(&self) -> Moment {
        Moment::new(self.state, self.cluster_time)
    }

    /// The current cluster time, as far as this node knows.
    pub fn now(&self) -> ClusterTime {
        self.cluster_time.max(self.state.now())
    }

    pub fn get(&self, id: &InstanceId) -> Option<Instance> {
        let found = self.state.get(&self.by.tenant, id);
        found.filter(|view| self.by.viewer.sees(&view.instance))
    }

    /// The instance that has this lease, or had it until it was registered again.
    pub fn get_by_lease(&self, lease: LeaseId) -> Option<Instance> {
        let found = self.state.get_by_lease(lease);
        found.filter(|view| view.instance.tenant == self.by.tenant && self.by.viewer.sees(&view.instance))
    }

    /// Up to `limit` visible instances that have all these keys, in any order. Reads no others, so a heartbeat can
    /// afford it.
    pub fn with_keys(&self, all_of: &[&Key], limit: usize) -> Vec<Arc<rollcall_registry::Instance>> {
        self.state.with_keys(&self.by.tenant, all_of, limit, |found| self.by.viewer.sees(found))
    }

    /// Prefers this cluster's instance to that of another cluster.
    pub fn get_federated(&self, id: &InstanceId) -> Option<(Instance, Option<ForeignOrigin>)> {
        let found = self.state.get_federated(&self.by.tenant, id, &self.by.viewer);
        found.filter(|(view, _)| self.by.viewer.sees(&view.instance))
    }

    /// A page of the current registry, or of an earlier revision that is still in the history.
    pub fn page(&self, search: &Search, at: Option<Revision>) -> Result<FederatedPage, Forgotten> {
        match (search.federated, at) {
            (true, at) => self.state.query_federated(&search.query, at),
            (false, None) => Ok(self.state.query(&search.query).into()),
            (false, Some(revision)) => self.state.query_at(&search.query, revision).map(Into::into),
        }
    }

    /// The score of each instance in the ranking of a search, whether or not it matches.
    pub fn scores<'a>(
        &self,
        search: &Search,
        instances: impl IntoIterator<Item = &'a rollcall_registry::Instance>,
    ) -> Vec<Score> {
        self.state.scores(&search.query, instances)
    }

    /// Changes when a search would rank instances differently, although no instance changed.
    pub fn ranking_fingerprint(&self, search: &Search) -> u64 {
        search.ranking_fingerprint(self.state)
    }

    /// Where an instance runs, to rank the instances near it.
    pub fn location_of(&self, id: &InstanceId) -> Location {
        self.state.location_of(&self.by.tenant, id)
    }

    /// Counts all of the tenant's instances, also those that the caller may not see.
    pub fn instances(&self) -> usize {
        self.state.tenant_len(&self.by.tenant)
    }

    /// The orders for registered instances.
    pub fn orders(&self) -> impl Iterator<Item = (&'s str, &'s Orders)> {
        self.state.orders(&self.by.tenant, &self.by.viewer)
    }

    /// The orders for ids that are not registered. Only operators see those of restricted and private instances.
    pub fn absent_orders(&self) -> impl Iterator<Item = (&'s InstanceId, &'s Order)> {
        let (settings, by) = (self.state.tenant_settings(), self.by);
        let orders = settings.absent_orders(&by.tenant);
        orders.filter(move |(id, _)| by.viewer == Viewer::All || settings.is_absent_order_open(&by.tenant, id))
    }

    pub fn orders_for(&self, id: &InstanceId) -> Orders {
        self.state.orders_for(&self.by.tenant, id)
    }

    /// None if the machine has neither checks nor maintenance.
    pub fn machine(&self, name: &str) -> Option<&'s Machine> {
        self.state.machine(&self.by.tenant, name)
    }

    /// The machines with checks or maintenance, by name.
    pub fn machines(&self) -> impl Iterator<Item = &'s Machine> + use<'s> {
        self.state.machines_of(&self.by.tenant)
    }

    /// Whether the machine's maintenance covers all instances at its address. That of an earlier release does not.
    pub fn covers_address(&self, machine: &Machine) -> bool {
        self.state.covers_address(&self.by.tenant, &machine.name)
    }

    /// Changes whenever a machine of any tenant changes. It is for caches, and no client may see it.
    pub fn machines_fingerprint(&self) -> u128 {
        self.state.machines_fingerprint()
    }

    /// The tenant's setting for checks.
    pub fn checks(&self) -> Option<TenantChecks> {
        self.state.tenant_settings().checks(&self.by.tenant)
    }

    pub fn ranking(&self) -> Option<RankWeights> {
        self.state.tenant_settings().ranking(&self.by.tenant)
    }

    pub fn trusted(&self) -> impl Iterator<Item = (&'s OwnerName, Trust)> {
        self.state.tenant_settings().trusted(&self.by.tenant)
    }

    pub fn protection_status(&self) -> ProtectionStatus {
        self.state.protection_status(&self.by.tenant)
    }

    pub fn quota(&self) -> Option<Quota> {
        self.state.quota(&self.by.tenant)
    }

    pub fn usage(&self) -> Usage {
        self.state.usage(&self.by.tenant)
    }

    /// The tenant's alert targets, and how far each has received alerts.
    pub fn targets(&self) -> impl Iterator<Item = (&'s TargetName, &'s AlertTarget, AlertProgress)> {
        self.state.tenant_settings().targets(&self.by.tenant)
    }

    pub fn target(&self, name: &TargetName) -> Option<&'s AlertTarget> {
        self.state.tenant_settings().target(&self.by.tenant, name)
    }

    /// The tenant's own setting.
    pub fn signature_mode(&self) -> Option<SignatureMode> {
        self.state.signature_mode(&self.by.tenant)
    }

    pub fn owner_key(&self, owner: &str) -> Option<&'s Arc<PinnedKey>> {
        self.state.owner_key(&self.by.tenant, owner)
    }

    /// Sorted by owner, and after this one.
    pub fn owner_keys(&self, after: &'s str) -> impl Iterator<Item = &'s Arc<PinnedKey>> {
        self.state.owner_keys(&self.by.tenant, after)
    }

    pub fn definition(&self, key: &DefinitionKey) -> Option<&'s Arc<Definition>> {
        self.state.definitions().get(&self.by.tenant, key)
    }

    pub fn events(&self) -> impl Iterator<Item = &'s Arc<Definition>> {
        self.state.definitions().events(&self.by.tenant)
    }

    /// All versions of all schemas.
    pub fn schemas(&self) -> impl Iterator<Item = &'s Arc<Definition>> {
        self.state.definitions().schemas(&self.by.tenant)
    }

    pub fn latest_schema(&self, name: &DefinitionName) -> Option<&'s Arc<Definition>> {
        self.state.definitions().latest_schema(&self.by.tenant, name)
    }

    /// The required compatibility of new versions.
    pub fn compatibility(&self, name: &DefinitionName) -> Compatibility {
        self.state.definitions().compatibility(&self.by.tenant, name)
    }

    /// The tokens that the caller may administer.
    pub fn access_tokens(&self) -> impl Iterator<Item = &'s AccessToken> {
        let grant = self.by.grant();
        self.state.access_tokens().filter(move |token| grant.reach.covers(&token.reach))
    }

    pub fn join_tokens(&self) -> impl Iterator<Item = &'s JoinToken> {
        self.state.join_tokens()
    }
}
