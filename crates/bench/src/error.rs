//! Errors of the load generator.

use std::io;
use std::path::PathBuf;

use crate::tracker::NotSeen;

/// Why a workload could not run. Errors during the measurement are counted instead.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The arguments ask for something impossible.
    #[error("{what}")]
    Usage { what: String },
    #[error("{action}")]
    Request {
        action: &'static str,
        #[source]
        source: RequestError,
    },
    #[error("register {count} instances: {example}")]
    SetUp { count: u64, example: String },
    #[error(
        "overloaded with {instances} instances: {not_begun} of {planned} {what} were not sent; check a smaller load"
    )]
    Overloaded { instances: u64, what: &'static str, planned: u64, not_begun: u64 },
    #[error("`rollcall bench {line}` had {failed} errors: {example}")]
    Workload { line: String, failed: u64, example: String },
    #[error("{action} {path}")]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("find the process of {label}, to kill it")]
    NoProcess { label: String },
    #[error("send a signal to process {pid} ({label})")]
    Signal {
        label: String,
        pid: i32,
        #[source]
        source: io::Error,
    },
}

/// Why one request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    #[error("connect to {endpoint}")]
    Connect {
        endpoint: String,
        #[source]
        source: io::Error,
    },
    #[error("speak HTTP with {endpoint}")]
    Http {
        endpoint: String,
        #[source]
        source: hyper::Error,
    },
    #[error("speak HTTP/2 with {endpoint}")]
    Http2 {
        endpoint: String,
        #[source]
        source: h2::Error,
    },
    #[error("no answer from {endpoint} within {timeout_ms} ms")]
    Timeout { endpoint: String, timeout_ms: u128 },
    #[error("{detail} ({status} {code})")]
    Refused { status: u16, code: String, detail: String },
    #[error("status {status} is not the expected one")]
    UnexpectedStatus { status: u16 },
    /// A change was acknowledged, but not all watchers saw it.
    #[error(transparent)]
    NotSeen(#[from] NotSeen),
    #[error(
        "overloaded with {instances} instances: heartbeats have been late for a whole TTL; \
         use fewer --instances, more --sessions, a larger --batch or a longer --every"
    )]
    Overloaded { instances: usize },
    /// The request succeeded, but its response is not what the workload needs.
    #[error("{what}")]
    Unexpected { what: String },
}
