//! Whose signatures count: the mode of a tenant, the keys of owners, and peer clusters.

use rollcall_registry::{
    ClusterSeed, Command, FederationCommand, FederationOutcome, Outcome, OwnerKey, SignatureCommand, SignatureMode,
    State, WallTime,
};

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::into_refusal;

impl Node {
    /// Sets how the tenant handles signatures. With None, the nodes' configuration applies.
    pub async fn set_signature_mode(&self, by: &Caller, mode: Option<SignatureMode>) -> Result<(), Error> {
        let command = SignatureCommand::SetMode { tenant: by.tenant.clone(), mode };
        match self.submit(by, Command::Signatures(command)).await?.outcome {
            Outcome::SignatureMode(own) => {
                tracing::info!(tenant = %by.tenant, mode = own.map(SignatureMode::as_str), "changed the signature mode");
                Ok(())
            }
            other => Err(into_refusal("a signature setting", other)),
        }
    }

    /// Sets the key of an owner. Returns the time from which it applies.
    pub async fn put_owner_key(&self, by: &Caller, owner: Box<str>, key: OwnerKey) -> Result<WallTime, Error> {
        let command = SignatureCommand::PutKey { tenant: by.tenant.clone(), owner: owner.clone(), key };
        let pinned_at = self.change_key(by, command).await?;
        tracing::info!(tenant = %by.tenant, owner = %owner.escape_debug(), "set the key of an owner");
        Ok(pinned_at)
    }

    pub async fn remove_owner_key(&self, by: &Caller, owner: Box<str>) -> Result<(), Error> {
        let command = SignatureCommand::RemoveKey { tenant: by.tenant.clone(), owner: owner.clone() };
        self.change_key(by, command).await?;
        tracing::info!(tenant = %by.tenant, owner = %owner.escape_debug(), "removed the key of an owner");
        Ok(())
    }

    async fn change_key(&self, by: &Caller, command: SignatureCommand) -> Result<WallTime, Error> {
        match self.submit(by, Command::Signatures(command)).await?.outcome {
            Outcome::OwnerKey { pinned_at, .. } => Ok(pinned_at),
            other => Err(into_refusal("a signature setting", other)),
        }
    }

    /// The cluster's signing key. Creates one if the cluster has none.
    pub async fn cluster_seed(&self, by: &Caller) -> Result<ClusterSeed, Error> {
        let find_seed = || self.running(by).replica.registry().read(State::cluster_seed);
        if find_seed().is_none() {
            self.change_peers(by, FederationCommand::CreateKey(ClusterSeed(rand::random()))).await?;
        }
        Ok(find_seed().expect("this node has applied the new key"))
    }

    /// Adds, changes or removes a peer cluster.
    pub async fn change_peers(&self, by: &Caller, command: FederationCommand) -> Result<FederationOutcome, Error> {
        if let FederationCommand::Add(terms) = &command {
            for pair in &terms.tenants {
                self.check_named_tenant(by, &pair.local).await?;
            }
        }
        match self.submit(by, Command::Federation(command)).await?.outcome {
            Outcome::Federation(outcome) => Ok(*outcome),
            other => Err(into_refusal("a change of peers", other)),
        }
    }
}
