//! Why copying is not possible.

use std::sync::Arc;

use rollcall_client::Error as ClientError;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("`{url}` is not the URL of a Consul agent: {reason}")]
    Url { url: String, reason: &'static str },
    #[error("prepare TLS for Consul")]
    Certificates {
        #[source]
        source: reqwest::Error,
    },
    #[error("the given certificate authority for Consul contains no PEM certificate")]
    NoAuthority,
    #[error("the {what} for Consul contains a character that a request cannot carry")]
    Text { what: &'static str },
    #[error("reach Consul at {url}")]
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

impl Error {
    /// For use with `map_err`.
    pub(crate) fn rollcall(action: &'static str) -> impl FnOnce(ClientError) -> Self {
        move |source| Self::Rollcall { action, source: Arc::new(source) }
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Locked { .. } | Self::TokenEnded { .. } => true,
            Self::Refused { status, .. } => matches!(status, 408 | 429 | 500..),
            // The next attempt begins at the cluster that answers.
            Self::Rollcall { source, .. } => source.is_transient() || source.is_other_cluster(),
            Self::Url { .. }
            | Self::Certificates { .. }
            | Self::NoAuthority
            | Self::Text { .. }
            | Self::Answer { .. }
            | Self::Filtered { .. } => false,
        }
    }
}
