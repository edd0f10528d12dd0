//! A Rollcall node as a program: its configuration, HTTP on the client port, and one folder for each wire protocol.
//!
//! [`rollcall_net`] carries the bytes, and [`rollcall_node`] answers the calls of the protocols. This crate checks
//! all input of clients before anything else happens. The node gets typed values, which only the registry can still
//! refuse.
//!
//! The crate keeps no state of the registry, makes no decision by a clock, and never names openraft or RocksDB.
//!
//! - Bad input causes a 4xx response that names every fault. No input causes a 5xx, except 501 for what a protocol lists
//!   as unsupported.
//! - A 5xx response to a write says whether the write may have been applied.
//! - A read returns the complete result or an error, never a part of the result.
//! - Request bodies, concurrent requests and their duration are bounded. The limits are in `limits`.
//!
//! The modules have no dependency cycles:
//!
//! | read in this order | what it has |
//! |---|---|
//! | [`settings`], [`config`] | the macro that defines settings, and the settings of a node |
//! | [`Server`] in `run` | starts a node, serves its ports, and stops it |
//! | `http` | the endpoint table, which finds the handler of a request; access, limits, errors and metrics of requests |
//! | `registration` | the JSON form of an instance, and what registrations by several protocols have in common |
//! | [`render`] | writes instances as JSON, and caches them |
//! | `protocols` | one folder for each protocol, and one line for each in `mod.rs` |
//! | `metrics`, [`telemetry`] | metrics as text, and traces |
//! | `probe`, `blocking` | the node's health for the supervisor, and work that would block a runtime thread |

mod blocking;
pub mod config;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod http;
mod limits;
mod metrics;
mod probe;
mod protocols;
mod registration;
// Public for the benchmark.
pub mod render;
mod run;
pub mod settings;
pub mod telemetry;

pub use config::{Checks, Config, ConfigError, Settings};
pub use metrics::count_dropped_log_lines;
pub use probe::Probe;
pub use protocols::soorma::run_schema_worker_if_asked;
pub use rollcall_net::tls;
pub use rollcall_node::checks::{Network, NetworkError};
pub use rollcall_node::{
    ADMIN_TOKEN, JwtConfig, JwtConfigError, RESET_REQUEST, Secret, SetError, ShowToken, audit, cluster_of_backup,
    generate_token,
};
/// Operations on a data directory whose node does not run.
pub use rollcall_replica::offline;
pub use run::{RunError, Server};
