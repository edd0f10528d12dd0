//! Errors of the client.

use std::path::PathBuf;
use std::time::Duration;

use rollcall_api::{Problem, WriteOutcome};

use crate::node_search::SearchError;
use crate::request::NOT_FROM_NODE;
use crate::tls::TlsTrouble;

/// The client waits no longer than this, even if a node asks for more.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// The shortest pause before the client looks for a renewed token.
const TOKEN_PAUSE_MS: u64 = 200;

/// Why a [`Client`](crate::Client) could not be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    #[error("no endpoint is given")]
    NoEndpoint,
    #[error("endpoint `{endpoint}` is not the URL of a node: {reason}")]
    Endpoint { endpoint: String, reason: &'static str },
    /// The endpoint is `mdns:`, and any host on the network can claim to be a node.
    #[error(
        "a token goes to nodes found by `mdns:` only over TLS: give the certificate authority of the cluster's nodes"
    )]
    TokenWithoutAuthority,
    #[error("the {header} header cannot carry the given {what}")]
    Header { what: &'static str, header: &'static str },
    #[error("the given certificate authority contains no PEM certificate")]
    NoAuthority,
    #[error("read the given certificate authority")]
    Authority {
        #[source]
        source: reqwest::Error,
    },
    #[error("use the given client certificate and key")]
    ClientCertificate {
        #[source]
        source: reqwest::Error,
    },
    #[error("use the given signing key")]
    SigningKey {
        #[source]
        source: rollcall_signature::SigningKeyError,
    },
    #[error("create the HTTP client")]
    Http {
        #[source]
        source: reqwest::Error,
    },
    /// An endpoint is https, no authority is given, and the machine has none either, as in a slim container.
    #[error(
        "use https with this machine's authorities (name one by --ca or ROLLCALL_CA, or write http:// for plain text)"
    )]
    MachineAuthorities {
        #[source]
        source: reqwest::Error,
    },
    #[error("read the token file {}", path.display())]
    TokenFile {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A setting that [`Builder::from_env`](crate::Builder::from_env) took from these variables cannot be used.
    #[error("use {}", variables.join(" and "))]
    Environment {
        variables: Vec<&'static str>,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A node refused the request. `problem` is its response.
    #[error("{}", refusal(*status, problem))]
    Refused { status: u16, problem: Box<Problem> },
    /// No endpoint could be reached, or the connection broke.
    #[error("reach {endpoint}{}", tls_step(source))]
    Unreachable {
        endpoint: String,
        /// Whether the request was sent, so that the node may have applied it.
        may_have_been_applied: bool,
        #[source]
        source: reqwest::Error,
    },
    /// The timeout of the whole request has passed.
    #[error("no answer from {endpoint} within {timeout_ms} ms")]
    Timeout { endpoint: String, timeout_ms: u64, may_have_been_applied: bool },
    /// The response is not one that a node of this version sends.
    #[error("read the answer of {endpoint} (status {status})")]
    Answer {
        endpoint: String,
        status: u16,
        #[source]
        source: serde_json::Error,
    },
    /// The request cannot be serialized as JSON.
    #[error("write the request")]
    Request {
        #[source]
        source: serde_json::Error,
    },
    /// The registration cannot be signed, because it contains a number that JSON parsers round differently.
    #[error("sign the registration: {}", source.path)]
    Sign {
        #[source]
        source: rollcall_signature::NotCanonical,
    },
    /// The endpoint is `mdns:`, and no node was found.
    #[error("find a node on the local network")]
    Search {
        #[source]
        source: SearchError,
    },
    /// The id cannot be part of a URL path: it is empty.
    #[error("the id `{id}` cannot be part of a URL")]
    Id { id: String },
    /// A watch ended or could not be opened.
    #[error("watch at {endpoint}")]
    Watch {
        endpoint: String,
        #[source]
        source: WatchFault,
    },
}

/// What is wrong with a watch's connection. A [`Watch`](crate::Watch) recovers from the first six and
/// the last two by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WatchFault {
    #[error("the stream ended")]
    Ended,
    #[error("the connection broke")]
    Broken {
        #[source]
        source: reqwest::Error,
    },
    /// Not even a bookmark arrived. Nodes send them while nothing changes.
    #[error("the node sent nothing for {silence_ms} ms")]
    Silent { silence_ms: u64 },
    /// A node closes the stream of a client that reads more slowly than the registry changes.
    #[error("the node closed the stream because this client read too slowly")]
    TooSlow,
    /// The registry was restored from a backup, so earlier revisions no longer apply.
    #[error("the registry was restored from a backup")]
    Restored,
    #[error("the response is not an event stream")]
    NoStream,
    #[error("an event is larger than {} MiB, which is the limit of this client", size_max >> 20)]
    TooLarge { size_max: usize },
    #[error("a `{event}` event has no resume point")]
    NoResumePoint { event: String },
    #[error("an unexpected `{event}` event arrived")]
    OutOfPlace { event: String },
    #[error("the node has an older state than this client has seen")]
    Behind,
    /// A directory's token may now see other instances than before. The directory starts again with all of them.
    #[error("an event refers to an instance that this client does not have")]
    NoBase,
}

impl WatchFault {
    pub(crate) fn is_healed(&self) -> bool {
        match self {
            Self::Ended
            | Self::Broken { .. }
            | Self::Silent { .. }
            | Self::TooSlow
            | Self::Restored
            | Self::NoStream
            | Self::Behind
            | Self::NoBase => true,
            Self::TooLarge { .. } | Self::NoResumePoint { .. } | Self::OutOfPlace { .. } => false,
        }
    }
}

/// A token can make an endpoint https, although the user has never thought of TLS. So the error itself names the step.
fn tls_step(error: &reqwest::Error) -> String {
    match TlsTrouble::of(error) {
        Some(trouble @ (TlsTrouble::NotTls | TlsTrouble::UnknownAuthority)) => format!(" ({trouble})"),
        _ => String::new(),
    }
}

/// Lists the faults if the node reports any, because they say more than the summary.
fn refusal(status: u16, problem: &Problem) -> String {
    let faults: Vec<_> = problem.errors.iter().map(|fault| format!("{}: {}", fault.field, fault.message)).collect();
    let text = match (faults.is_empty(), problem.detail.is_empty()) {
        (false, _) => faults.join("; "),
        (true, false) => problem.detail.clone(),
        (true, true) => problem.title.clone(),
    };
    format!("{text} ({status} {})", problem.code)
}

impl Error {
    /// The code of a refusal, such as `lease_superseded`.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused { problem, .. } => Some(&problem.code),
            _ => None,
        }
    }

    /// The HTTP status of a refusal.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether the node refused the request because it belongs to another cluster than the client's leases. See
    /// [`Client::for_one_cluster`](crate::Client::for_one_cluster).
    pub fn is_other_cluster(&self) -> bool {
        self.code() == Some("other_cluster")
    }

    /// What is wrong with the node's TLS, if that caused this error.
    pub fn tls_trouble(&self) -> Option<TlsTrouble> {
        match self {
            Self::Refused { problem, .. } if problem.code == "certificate_missing" => {
                Some(TlsTrouble::ClientCertificate)
            }
            Self::Unreachable { source, .. } | Self::Watch { source: WatchFault::Broken { source }, .. } => {
                TlsTrouble::of(source)
            }
            _ => None,
        }
    }

    /// Whether a failed write may have been applied.
    pub fn may_have_been_applied(&self) -> bool {
        match self {
            Self::Refused { status, problem } => *status >= 500 && problem.outcome != Some(WriteOutcome::NotApplied),
            Self::Unreachable { may_have_been_applied, .. } | Self::Timeout { may_have_been_applied, .. } => {
                *may_have_been_applied
            }
            Self::Answer { .. } => true,
            Self::Request { .. } | Self::Sign { .. } | Self::Search { .. } | Self::Id { .. } | Self::Watch { .. } => {
                false
            }
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            // A proxy may respond like this while no node runs behind it.
            Self::Refused { status: 404, problem } => problem.code == NOT_FROM_NODE,
            Self::Refused { status, .. } => matches!(status, 408 | 429 | 500..) || self.awaits_token(),
            Self::Unreachable { .. } | Self::Timeout { .. } | Self::Search { .. } => true,
            Self::Watch { source, .. } => source.is_healed(),
            Self::Answer { .. } | Self::Request { .. } | Self::Sign { .. } | Self::Id { .. } => false,
        }
    }

    /// Whether the token was refused, and not a signature or a certificate.
    pub(crate) fn refuses_token(&self) -> bool {
        self.status() == Some(401)
            && self.code().is_some_and(|code| code.starts_with("token_") || code == NOT_FROM_NODE)
    }

    /// Marks a refusal that the next token in the client's file can end.
    pub(crate) fn await_token(&mut self) {
        if let Self::Refused { problem, .. } = self {
            problem.retry_after_ms.get_or_insert(TOKEN_PAUSE_MS);
        }
    }

    pub(crate) fn awaits_token(&self) -> bool {
        self.refuses_token() && !self.retry_after().is_zero()
    }

    /// How long the node asks the client to wait.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Self::Refused { problem, .. } => {
                Duration::from_millis(problem.retry_after_ms.unwrap_or_default()).min(RETRY_AFTER_MAX)
            }
            _ => Duration::ZERO,
        }
    }

    /// Marks the error if an earlier attempt at the same write may have been applied.
    pub(crate) fn after_unknown_outcome(mut self, outcome_unknown: bool) -> Self {
        if outcome_unknown {
            match &mut self {
                Self::Refused { status: 500.., problem } => {
                    problem.outcome = Some(WriteOutcome::Unknown);
                    // The node speaks only of the attempt that it has got.
                    problem.detail =
                        problem.detail.replace("nothing was changed", "an earlier attempt may have been applied");
                }
                Self::Unreachable { may_have_been_applied, .. } | Self::Timeout { may_have_been_applied, .. } => {
                    *may_have_been_applied = true;
                }
                Self::Refused { .. }
                | Self::Answer { .. }
                | Self::Request { .. }
                | Self::Sign { .. }
                | Self::Search { .. }
                | Self::Id { .. }
                | Self::Watch { .. } => {}
            }
        }
        self
    }
}

/// Formats an error with its causes in one line. On its own, an error only says what was attempted.
pub fn with_sources(error: &dyn std::error::Error) -> String {
    let mut line = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        line.push_str(": ");
        line.push_str(&error.to_string());
        source = error.source();
    }
    line
}
