//! A cluster of etcd processes, and the part of etcd's v3 API that the comparison needs.

mod client;
mod cluster;
pub mod messages;

pub use client::{EtcdClient, EtcdError, KeepAlive, Watch, range_of_prefix};
pub use cluster::{EtcdCluster, EtcdNode, etcd_binary};
