//! Brings commands into the log, in batches.
//!
//! Read in this order: `submit`, `queue`, `count_notify`, `gathering`, `merged`, `in_flight_batch`, `driver`.

pub(crate) mod count_notify;
pub(crate) mod driver;
pub(crate) mod gathering;
pub(crate) mod in_flight_batch;
pub(crate) mod merged;
pub(crate) mod queue;
pub(crate) mod submit;
