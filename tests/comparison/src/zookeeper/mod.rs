//! A cluster of ZooKeeper processes, and the part of ZooKeeper's protocol that the comparison needs.

mod client;
mod cluster;
mod wire;

pub use client::{Lifetime, Status, ZooKeeperClient, ZooKeeperError, status};
pub use cluster::{ZooKeeperCluster, ZooKeeperNode, zookeeper_class_path};
