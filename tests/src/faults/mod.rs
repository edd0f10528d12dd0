//! A cluster under random faults, and the check that it keeps its promises.
//!
//! - [`Testbed`] is the cluster. Each node has a disk that can lose power or fail ([`disk`]), and a wall clock that
//!   can jump. If the machine allows it, a network between them can cut, lose and reorder packets ([`network`]).
//! - [`Load`] runs clients and agents, and [`Watchers`] follow all changes. Beside them run clients of Consul and
//!   Eureka, and servers that only checks renew.
//! - [`FaultInjector`] injects faults, one at a time or several together. The seed chooses faults, nodes and times.
//!   It does not fix the timing of the machine.
//! - At the end, all faults are removed, and all nodes must have the same state. [`CallLog`] checks every answer that
//!   a client got against the order of the changes.
//!
//! A run without faults or without calls proves nothing, so it fails.

pub mod call_log;
pub mod disk;
mod fleet;
mod host_names;
pub mod injector;
pub mod load;
mod log_pipe;
pub mod network;
mod testbed;
pub mod watchers;

pub use call_log::{CallLog, Totals};
pub use disk::{Disk, Flush, Libraries, SmallDisk};
pub use host_names::HostNames;
pub use injector::{Fault, FaultCounts, FaultInjector};
pub use load::{Load, Pace};
pub use log_pipe::LogPipe;
pub use network::{Link, Namespace, Network};
pub use testbed::{Run, Testbed, with_testbed};
pub use watchers::Watchers;
