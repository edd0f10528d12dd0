//! Measures what callers feel: failed calls in a deploy and after a crash, and the time without writes when the leader
//! freezes.
//!
//! Read in this order: `paced` (requests that do not wait for each other), `service` (replicas, as the manual starts
//! them), `traffic` (their callers), and then the measurements `deploy`, `crash` and `freeze`.

mod crash;
mod deploy;
mod freeze;
mod paced;
mod service;
mod traffic;

use std::time::Duration;

pub(crate) use crash::crash;
pub(crate) use deploy::deploy;
pub(crate) use freeze::freeze;

/// Far longer than a start, a stop, a lease or an election takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);
