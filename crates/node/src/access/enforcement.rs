//! Whether requests need a token. That is a state of the cluster: a node with the setting `auth` stores it, every node
//! follows it, and only an administrator ends it.
//!
//! A node without the setting learns the state from its log, perhaps while it serves a request that it has admitted
//! without a token. So such a request is checked again whenever the node may have caught up.

use std::time::Duration;

use rollcall_registry::{AccessRole, Command, Outcome, Reach, Scopes, State, TenancyCommand};
use rollcall_replica::{BarrierError, Consistency, Replica, SubmitError};

use super::forbidden;
use super::token_tasks::{CHECK_INTERVAL, submit, ticks};
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::into_refusal;

/// Soon after the start of a new cluster, and after the end of an upgrade.
const STORE_INTERVAL: Duration = Duration::from_millis(100);

const REQUIRE_AUTH: Command = Command::Tenancy(TenancyCommand::RequireAuth);

/// Whether the cluster could store `auth`, and has not yet. It cannot until its upgrade is finished.
pub(super) fn lacks_stored_auth(replica: &Replica) -> bool {
    REQUIRE_AUTH.feature_level() <= replica.feature_level() && !replica.registry().read(State::requires_auth)
}

/// For a node with the setting. Returns once the cluster has the state.
pub(super) async fn store_auth(replica: &Replica) {
    let mut ticks = ticks(STORE_INTERVAL);
    while !(replica.has_caught_up() && replica.registry().read(State::requires_auth)) {
        ticks.tick().await;
        if replica.has_caught_up()
            && lacks_stored_auth(replica)
            && let Err(error) = submit(replica, REQUIRE_AUTH).await
        {
            tracing::debug!(%error, "cannot store that the cluster requires tokens yet");
        }
    }
}

/// The client may have sent a valid token, which the node has not read. So it must try again, and not give up.
pub(super) fn auth_has_begun() -> Error {
    Error::NotReady(vec![("auth", "the cluster has begun to require tokens: send the request again".to_owned())])
}

impl Node {
    /// Whether requests need a token. This can change while the node runs. Reads the registry, so do not call it within
    /// another read.
    pub fn requires_auth(&self) -> bool {
        self.config().auth || self.replica().is_some_and(|replica| replica.registry().read(State::requires_auth))
    }

    pub(super) async fn wait_for_auth(&self) {
        let mut ticks = ticks(CHECK_INTERVAL);
        while !self.requires_auth() {
            ticks.tick().await;
        }
    }

    /// Fails if the node admitted the caller without a token, and has learnt since that the cluster requires one.
    pub(crate) fn check_still_admitted(&self, by: &Caller) -> Result<(), Error> {
        if by.identity.is_unchecked() && self.requires_auth() { Err(auth_has_begun()) } else { Ok(()) }
    }

    /// The same before a change. A node can forward changes although it is behind, so such a node catches up first.
    pub(crate) async fn confirm_admitted(&self, by: &Caller) -> Result<(), Error> {
        let replica = &self.running(by).replica;
        if by.identity.is_unchecked() && replica.is_leaderless() {
            let latest = Consistency { linearizable: true, ..Consistency::default() };
            match Box::pin(replica.barrier(latest, by.deadline)).await {
                Ok(_) => {}
                Err(BarrierError::NoLeader) => return Err(SubmitError::NoLeader.into()),
                Err(error) => return Err(error.into()),
            }
        }
        self.check_still_admitted(by)
    }

    /// Lets every client in again. Returns whether the cluster required tokens. Refuses unless all members say that they
    /// lack the setting, because one that has it would store the state again.
    pub async fn end_auth(&self, by: &Caller) -> Result<bool, Error> {
        let is_admin = by.principal().is_none_or(|principal| principal.role == AccessRole::Admin);
        if !is_admin || !by.grant().covers(&Reach::All, &Scopes::default()) {
            return Err(forbidden("only the role `admin` over all tenants, without scopes, can end `auth`"));
        }
        self.wait_for_latest(by).await?;
        let reason = |(node_id, has_setting)| match has_setting {
            Some(false) => None,
            Some(true) => Some(format!("node {node_id} has the setting `auth`: remove it, and restart that node")),
            None => {
                Some(format!("node {node_id} does not say whether it has the setting `auth`: start or upgrade it"))
            }
        };
        let reasons: Vec<String> = self.auth_settings(by).await.into_iter().filter_map(reason).collect();
        if !reasons.is_empty() {
            return Err(Error::AuthStays(self.with_names(&reasons.join("; "))));
        }
        if !self.requires_auth() {
            return Ok(false);
        }
        match self.submit(by, Command::Tenancy(TenancyCommand::EndAuth)).await?.outcome {
            Outcome::TenantSetting(outcome) => Ok(outcome.changed),
            other => Err(into_refusal("the end of auth", other)),
        }
    }
}
