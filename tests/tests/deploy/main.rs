//! Tests of the example deployments in `cluster/` and `docker-compose.yml`.

mod chart;
mod checkouts;
mod compose;
mod compose_names;
mod debian;
mod kubernetes;
mod lints;
mod local;
mod machines;
mod manifests;
mod rocksdb;
mod service_accounts;
mod skips;
mod systemd;
mod wheel;
