//! What a data directory stores while its node founds a cluster with others. Founders also send these types to each
//! other, so the order of their fields is fixed.

use rollcall_registry::FeatureLevel;
use serde::{Deserialize, Serialize};

use crate::data_dir::ClusterId;
use crate::types::NodeId;

/// A random number that an empty directory gets, and that is lost with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskId(pub u128);

/// The content of the file `FOUNDING`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub disk: DiskId,
    /// Once it is set, it never changes.
    pub agreement: Option<Agreement>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    pub disk: DiskId,
    pub api_address: String,
    pub peer_address: String,
    /// The feature level of its program.
    pub feature_level: FeatureLevel,
}

/// The first voters of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agreement {
    /// In the order of their ids, which begin with 1.
    pub founders: Vec<Founder>,
}

impl Agreement {
    /// As random as the disks' numbers, and the same at all founders.
    pub fn cluster_id(&self) -> ClusterId {
        ClusterId(self.founders.iter().fold(0, |id, founder| id ^ founder.disk.0))
    }

    /// None if this is no founder's disk.
    pub fn node_id(&self, disk: DiskId) -> Option<NodeId> {
        (1..).zip(&self.founders).find_map(|(id, founder)| (founder.disk == disk).then_some(id))
    }
}
