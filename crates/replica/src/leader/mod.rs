//! What only the leader does, and how another member takes its place.
//!
//! Read in this order: `clock`, `expiry`, `backoff`, `transfer`, `takeover`.

pub(crate) mod backoff;
pub(crate) mod clock;
pub(crate) mod expiry;
pub(crate) mod takeover;
pub(crate) mod transfer;
