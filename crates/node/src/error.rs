//! The reasons why a node refuses a request or fails. Each protocol translates them into its own errors.

use std::io;
use std::time::Duration;

use rollcall_registry::{QuotaKind, Refusal, Revision, TenantId};
pub use rollcall_replica::with_sources;
use rollcall_replica::{BarrierError, DigestError, OperateError, SubmitError};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The state machine refused the command. Every node would.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The write was not applied, or its outcome is unknown.
    #[error(transparent)]
    WriteFailed(#[from] SubmitError),
    /// The node's state is not fresh enough for the request.
    #[error(transparent)]
    Stale(BarrierError),
    #[error(transparent)]
    Digest(#[from] DigestError),
    /// The membership was not changed, or the outcome is unknown.
    #[error(transparent)]
    Membership(#[from] OperateError),
    /// The caller's identity is unknown. Clients react differently to each `code`.
    #[error("{detail}")]
    Unauthenticated { code: &'static str, detail: String },
    /// The caller is identified, but lacks a right.
    #[error("{0}")]
    Forbidden(String),
    #[error("this cluster has no tenant `{tenant}`: {step}")]
    UnknownTenant { tenant: TenantId, step: String },
    /// Names the members that keep an administrator from ending `auth`.
    #[error("the cluster goes on requiring tokens: {0}")]
    AuthStays(String),
    /// A field of a registration has a URL with a password or a key.
    #[error("{field} has a URL with a secret")]
    SecretInUrl { field: String },
    /// The tenant has reached a limit. There may be room again after `wait`.
    #[error("{detail}")]
    QuotaExceeded { kind: QuotaKind, limit: u64, used: u64, wait: Duration, detail: String },
    #[error("{0}")]
    TooManyWatchers(String),
    #[error("{0}")]
    TooManyBackups(String),
    /// A search by text would have to read too many instances.
    #[error("more than {instances_max} instances pass the filter of this search by text: add filters")]
    SearchTooBroad { instances_max: usize },
    /// Too many of these run at this node until the caller's deadline.
    #[error("this node has too many {0}")]
    Overloaded(&'static str),
    /// The node accepts no work now. Names each failed check with its detail.
    #[error("this node is not ready for work")]
    NotReady(Vec<(&'static str, String)>),
    /// The node no longer has the changes since a watcher's resume point, or the registry was restored since the
    /// revision that a read must show.
    #[error(transparent)]
    Compacted(#[from] Compacted),
    #[error("cannot write a checkpoint: {0}")]
    Store(#[source] io::Error),
    #[error("the tenant has no such alert target")]
    UnknownAlertTarget,
    /// An order with a filter was not forced.
    #[error("the order matches {instances} of the registered instances, and would leave none in service for: {}", services.join(", "))]
    LastInstances { instances: usize, services: Vec<String> },
}

impl From<BarrierError> for Error {
    fn from(error: BarrierError) -> Self {
        match error {
            BarrierError::EpochEnded { epoch, current } => {
                Compacted::Restored { epoch: epoch.0, current: current.0 }.into()
            }
            error => Self::Stale(error),
        }
    }
}

/// Why a watcher cannot resume, or a read cannot show a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Compacted {
    #[error("this node no longer has the changes before revision {oldest_known}")]
    Forgotten { oldest_known: Revision },
    #[error("the registry was restored: epoch {epoch} has ended, and the current epoch is {current}")]
    Restored { epoch: u64, current: u64 },
}
