//! Tests of the client against stub nodes with scripted responses.

mod cache_file;
mod calls;
mod compression;
mod directory;
mod failover;
mod keep_alive;
mod lease_state;
mod limits;
mod one_cluster;
mod own_writes;
mod shared_heartbeats;
mod short_events;
mod slow_connections;
mod stale;
mod stub;
mod turns;
mod watch;
mod watch_federated;
