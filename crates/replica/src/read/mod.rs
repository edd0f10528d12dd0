//! Decides whether the local state is fresh enough for a read, and waits until it is.
//!
//! Read in this order: `freshness`, `read_index`, `barrier`.

pub(crate) mod barrier;
pub(crate) mod freshness;
pub(crate) mod read_index;
