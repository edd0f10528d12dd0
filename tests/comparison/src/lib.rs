//! The comparison of Rollcall with etcd, ZooKeeper and Consul, which `scripts/bench` runs.
//!
//! The program `bench-suite` starts the clusters, measures them, and writes `docs/BENCHMARKS.md`. Its load comes from
//! `rollcall bench`, `bench-etcd` and `bench-zookeeper`, which share the engine of `rollcall-bench`. This library has
//! what those programs share: clusters of [`etcd`] and [`zookeeper`] with their clients, and a [`generator`] of load.
//! Clusters of Rollcall and Consul come from the harness, `rollcall-tests`.

pub mod etcd;
pub mod generator;
pub mod zookeeper;
