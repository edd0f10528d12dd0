//! Lets only the cluster that granted a lease renew or end it.
//!
//! Each cluster numbers its leases itself. If operators restore the registry or move the tenant, the endpoints lead
//! to another cluster, where the same lease can belong to another instance. So each request about a lease names the
//! cluster that granted it, and nodes of other clusters refuse the request.

use std::sync::{Arc, OnceLock};

use reqwest::header::HeaderValue;

use crate::client::Client;

/// The cluster that granted a lease, once it is known. Clones share the name.
#[derive(Clone, Debug, Default)]
pub(crate) struct GrantingCluster(Arc<OnceLock<HeaderValue>>);

impl GrantingCluster {
    pub(crate) fn name(&self) -> Option<&HeaderValue> {
        self.0.get()
    }

    /// Takes the name from the response to an accepted write. The first one counts.
    pub(crate) fn learn(&self, name: Option<&HeaderValue>) {
        if let Some(name) = name {
            self.0.get_or_init(|| name.clone());
        }
    }
}

impl Client {
    /// Returns the same client for one cluster: the first that accepts a write from it. From then on, nodes of other
    /// clusters refuse all its requests ([`Error::is_other_cluster`](crate::Error::is_other_cluster)).
    ///
    /// Use it to register instances and to renew their leases by [`heartbeats`](Self::heartbeats). Leases are only
    /// numbers there, and after a restore of the registry the same number can belong to another instance. After a
    /// refusal, call this function again, and register the instances with the new client.
    /// [`KeepAlive`](crate::KeepAlive) does so by itself.
    #[must_use]
    pub fn for_one_cluster(&self) -> Self {
        self.for_leases_of(&GrantingCluster::default())
    }

    /// The first digits of the id of the cluster that this client is for. None before a cluster is known, and without
    /// [`for_one_cluster`](Self::for_one_cluster).
    pub fn cluster(&self) -> Option<&str> {
        self.granting_cluster()?.name()?.to_str().ok()
    }
}
