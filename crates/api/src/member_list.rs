//! Where else a client can reach its cluster.

use serde::{Deserialize, Serialize};

/// What a client sends in [`header::MEMBERS`](crate::header::MEMBERS) while it has no list.
pub const NO_VERSION: &str = "none";

/// The client addresses of a cluster's members: the header `Rollcall-Members` of a response, and `event: members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberList {
    /// As in the header `Rollcall-Cluster`.
    pub cluster: String,
    /// As in the header `Rollcall-Epoch`.
    pub epoch: u64,
    /// Of two lists of one cluster, the newer one has the higher index.
    pub index: u64,
    /// `host:port`, as the members advertise them.
    pub addresses: Vec<String>,
    /// The tenant that the request named when it arrived. If the client named another one or none, a proxy or the path
    /// of its endpoint chooses the tenant, and the same requests would mean something else at these addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

impl MemberList {
    /// What a client with this list sends, so that nodes do not repeat it.
    pub fn version(&self) -> String {
        format!("{}-{}", self.cluster, self.index)
    }
}
