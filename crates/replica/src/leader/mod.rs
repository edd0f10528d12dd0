//! What only the leader does, and how another member takes its place.
//!
//! Read in this order: `clock`, `expiry`, `outage`, `backoff`, `transfer`, `takeover`.

pub(crate) mod backoff;
pub(crate) mod clock;
pub(crate) mod expiry;
pub(crate) mod outage;
pub(crate) mod takeover;
pub(crate) mod transfer;
