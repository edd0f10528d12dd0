//! Copies instances between Consul and Rollcall while both registries run, so that services can move one by one.
//!
//! - Only originals are copied. Each copy has a mark in its metadata ([`COPIED_FROM`]), and an id that no original
//!   has.
//! - A copy has a lease, which is renewed only while its original is known to be there. So it stays during an outage,
//!   but not for ever, whatever happens to this program.
//! - A copy is removed only after its registry has said that the original is gone. If that registry may have lost its
//!   data, the removal waits.
//! - Several processes can run. The one that has the lock of a direction copies. The others clear their agents.
//! - This crate installs no signal handler and prints nothing. A [`Host`] gets the messages.
//!
//! Read in this order: `instance`, `plan`, `copying` with `lock`, `wire` with `consul`, `catalog` and `agent`,
//! `rollcall` with `trim`, `leftovers`, `sync`, [`Error`].

mod agent;
mod catalog;
mod consul;
mod copying;
mod error;
mod instance;
mod leftovers;
mod lock;
mod plan;
mod rollcall;
mod sync;
mod trim;
mod wire;

use rollcall_client::Client;

use sync::Copier;

pub use consul::Connection;
pub use copying::{Action, Change, Host, Registry};
pub use error::Error;
pub use instance::{COPIED_FROM, Status};
pub use sync::{Direction, Options};

/// Keeps the copies up to date until the shutdown. They then stay until their leases end, or until another process
/// renews them.
///
/// # Errors
/// Only errors that a retry cannot fix.
///
/// # Panics
/// Outside a tokio runtime.
pub async fn run(
    client: &Client,
    options: &Options,
    host: &dyn Host,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Error> {
    Copier::new(client, options, host)?.run(shutdown).await
}

/// Reports what [`run`] would change first, and changes nothing.
///
/// # Errors
/// If one of the registries does not answer.
///
/// # Panics
/// Outside a tokio runtime.
pub async fn compare(client: &Client, options: &Options, host: &dyn Host) -> Result<(), Error> {
    Copier::new(client, options, host)?.compare().await
}

/// Removes all copies from the registries to which `options` would copy. Originals stay.
///
/// # Errors
/// If one of the registries does not answer, or another process copies.
///
/// # Panics
/// Outside a tokio runtime.
pub async fn remove(client: &Client, options: &Options, host: &dyn Host) -> Result<(), Error> {
    Copier::new(client, options, host)?.remove().await
}
