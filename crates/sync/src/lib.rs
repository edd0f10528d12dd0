//! Registers programs that do not register themselves: it keeps a copy in Rollcall of each instance that Kubernetes,
//! Docker, files or Consul name.
//!
//! - Each copy has a mark in its metadata, and an id that no original has. Other instances are never changed.
//! - A copy has a lease, which is renewed only while its original is known to be there. So it stays during an outage,
//!   but not for ever, whatever happens to this program.
//! - A copy is removed only after its source has said that the original is gone. An error is no empty list.
//! - Several processes can run. The one that has the lock of a source copies.
//! - This crate installs no signal handler and prints nothing. A [`Host`] gets the messages.
//!
//! Read in this order: `marks`, `plan`, `reconciler` with `lock` and `state`, `copies` with `trim`. Then [`platform`], which
//! [`kubernetes`], [`docker`] and [`files`] implement, and [`consul`], which also copies in the other direction.
//! `rollcall run` shares [`agent_reader`].

pub mod agent_reader;
mod answer;
pub mod consul;
mod copies;
pub mod docker;
mod error;
pub mod files;
pub mod kubernetes;
mod lock;
mod marks;
mod plan;
pub mod platform;
mod reconciler;
mod state;
pub mod status;
mod trim;

pub use error::Error;
pub use lock::host_name;
pub use marks::COPIED_FROM;
pub use reconciler::{Action, Change, Host, Registry, Task};
