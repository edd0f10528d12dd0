//! Runs health checks, and has the rules that turn their results into verdicts. It needs no node.
//!
//! - Every spelling of a check becomes a [`plan::Plan`].
//! - A name is resolved once for each check, and only an allowed address gets a connection ([`addresses`]).
//! - Of a server's answer, results show at most a number ([`finding`]).
//!
//! Read in this order: [`plan`], `probe`, `named`, [`attempt`], [`dial`], [`finding`], `http`, `tcp`, `grpc`, [`verdict`], `local`.
//! Then [`cluster`], for what several nodes do together. [`go_duration`] reads the times of Consul's checks.

pub mod addresses;
pub mod attempt;
pub mod cluster;
mod connector;
pub mod dial;
pub mod finding;
pub mod go_duration;
mod grpc;
mod headers;
mod http;
mod local;
mod named;
pub mod plan;
mod probe;
mod tcp;
pub mod verdict;

pub use connector::{Connector, FetchError, RequestError};
pub use headers::{HeaderError, ProbeHeaders};
pub use local::{LocalProbe, LocalProber, LocalVerdict};
pub use named::NamedCheck;
pub use plan::{
    CheckConfig, INTERVAL_MS_MAX, INTERVAL_MS_MIN, THRESHOLD_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN, TargetError,
    check_plain_url, check_target, default_type, interval_ms,
};
pub use probe::{Probe, ProbeMethod, check_server_name, take_credentials};
