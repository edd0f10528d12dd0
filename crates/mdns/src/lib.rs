//! Announces nodes on the local network, and finds nodes and devices there, by mDNS (RFC 6762) and DNS-SD (RFC 6763).
//!
//! - Nothing listens or sends before a caller starts an [`Announcement`], a [`Browser`] or a search. All of it stops
//!   when the caller drops that value.
//! - Every host on the network can announce anything. This crate checks the form of an announcement, not its truth:
//!   a caller must authenticate a node before it sends a secret to it.
//! - A host that floods the network cannot fill the memory: the crate reports an error, and the caller starts again.
//! - The crate knows no HTTP and no registry. The library `mdns-sd` speaks the protocol, on its own thread.
//!
//! Read in this order: `service_type`, `service`, `daemon`, `browser`; then `node`, `announcement`, `search`.

mod announcement;
mod browser;
mod daemon;
mod node;
mod search;
mod service;
mod service_type;

pub use announcement::Announcement;
pub use browser::{Browser, Event};
pub use daemon::MdnsError;
pub use node::{FoundNode, NodeAddress};
pub use search::{WaitFor, find_nodes, find_types};
pub use service::Service;
pub use service_type::{InvalidServiceType, ServiceType};
