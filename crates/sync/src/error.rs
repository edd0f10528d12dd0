//! Why copying is not possible.

use std::sync::Arc;

use rollcall_client::api::QuotaKind;
use rollcall_client::{Error as ClientError, TlsTrouble};

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("`{url}` is not the URL of a Consul agent: {reason}")]
    Url { url: String, reason: &'static str },
    #[error("prepare TLS for Consul (name its authority by --consul-ca, or write http:// for plain text)")]
    Certificates {
        #[source]
        source: reqwest::Error,
    },
    #[error("the given certificate authority for Consul contains no PEM certificate")]
    NoAuthority,
    #[error("the {what} for Consul contains a character that a request cannot carry")]
    Text { what: &'static str },
    #[error("reach Consul at {url}{}", tls_step(source))]
    Unreachable {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    /// Consul's answer is an error. `text` is its body.
    #[error("Consul refuses `{request}`: {text} ({status})")]
    Refused { request: String, status: u16, text: String },
    #[error("Consul no longer accepts the token in the file: {text}")]
    TokenEnded { text: String },
    /// The response is not one that Consul sends.
    #[error("read Consul's answer to `{request}`")]
    Answer {
        request: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("the token for Consul may not read all instances of `{service}`")]
    Filtered { service: String },
    /// A platform does not answer, or refuses a request. Both can end by themselves.
    #[error("{action}: {reason}")]
    Platform { action: String, reason: String },
    /// A setting for a platform is wrong.
    #[error("{action}: {reason}")]
    Setup { action: String, reason: String },
    #[error("broken files: {names}")]
    Broken { names: String },
    #[error(
        "`{origin}` is the name of another cluster, engine, machine or directory ({other}), not of this one ({own})"
    )]
    OtherPlatform { origin: String, other: String, own: String },
    #[error("the static entries of `{source_name}` have no file and no service in common with this directory")]
    OtherDirectory { source_name: String },
    #[error("an instance that is no copy from `{origin}` has this id")]
    IdTaken { origin: String },
    /// Names the object or the line of a file that a refused copy is from.
    #[error("{place}")]
    Original {
        place: String,
        #[source]
        source: Box<Self>,
    },
    /// A request to Rollcall failed.
    #[error("{action}")]
    Rollcall {
        action: &'static str,
        #[source]
        source: Arc<ClientError>,
    },
    /// Another process copies, or may do so.
    #[error("this process does not have the lock `{id}`, because another one copies, or because the lock expired")]
    Locked { id: String },
}

/// A token makes an address without a scheme https. The command repeats its request, so the error itself names the step.
fn tls_step(error: &reqwest::Error) -> &'static str {
    match TlsTrouble::of(error) {
        Some(TlsTrouble::NotTls) => {
            " (it speaks no TLS; if you mean plain text, write http:// and name no authority)"
        }
        Some(TlsTrouble::UnknownAuthority) => " (name the authority of its certificate by --consul-ca)",
        _ => "",
    }
}

impl Error {
    /// For use with `map_err`.
    pub(crate) fn rollcall(action: &'static str) -> impl FnOnce(ClientError) -> Self {
        move |source| Self::Rollcall { action, source: Arc::new(source) }
    }

    pub(crate) fn platform(action: &str, error: &dyn std::error::Error) -> Self {
        Self::Platform { action: action.to_owned(), reason: causes(error) }
    }

    pub(crate) fn setup(action: &str, error: &dyn std::error::Error) -> Self {
        Self::Setup { action: action.to_owned(), reason: causes(error) }
    }

    /// Whether other copies can still be changed. A full quota must not stop removals and renewals.
    pub(crate) fn concerns_one_copy(&self) -> bool {
        !self.is_transient()
            || matches!(self, Self::Rollcall { source, .. } if source.code() == Some("quota_exceeded"))
    }

    /// Whether the tenant has only sent too many requests in this second.
    pub(crate) fn is_rate_limit(&self) -> bool {
        match self {
            Self::Original { source, .. } => source.is_rate_limit(),
            Self::Rollcall { source, .. } => exceeded_quota(source) == Some(QuotaKind::RequestsPerSecond),
            _ => false,
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Locked { .. } | Self::TokenEnded { .. } | Self::Platform { .. } => true,
            Self::Refused { status, .. } => matches!(status, 408 | 429 | 500..),
            // The next attempt begins at the cluster that answers.
            Self::Rollcall { source, .. } => source.is_transient() || source.is_other_cluster(),
            Self::Url { .. }
            | Self::Certificates { .. }
            | Self::NoAuthority
            | Self::Setup { .. }
            | Self::Broken { .. }
            | Self::OtherPlatform { .. }
            | Self::OtherDirectory { .. }
            | Self::IdTaken { .. }
            | Self::Original { .. }
            | Self::Text { .. }
            | Self::Answer { .. }
            | Self::Filtered { .. } => false,
        }
    }
}

pub(crate) fn exceeded_quota(error: &ClientError) -> Option<QuotaKind> {
    let ClientError::Refused { problem, .. } = error else { return None };
    problem.quota.as_ref().map(|it| it.quota)
}

/// Whether a refused heartbeat may succeed with less metadata.
pub(crate) fn has_too_much_metadata(error: &ClientError) -> bool {
    matches!(error.status(), Some(400 | 413)) || exceeded_quota(error) == Some(QuotaKind::Bytes)
}

/// An error with its causes, each once. The errors of the platforms' libraries repeat theirs.
pub(crate) fn causes(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source()).map(ToString::to_string);
    sources
        .fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}
