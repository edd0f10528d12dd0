//! What only the leader does, and how another member takes its place.
//!
//! Read in this order: `clock`, `expiry`, `outage`, `backoff`, `election`, `transfer`, `takeover`, `link`, `callers`,
//! `hanging_disk`.

pub(crate) mod backoff;
pub(crate) mod callers;
pub(crate) mod clock;
pub(crate) mod election;
pub(crate) mod expiry;
pub(crate) mod hanging_disk;
pub(crate) mod link;
pub(crate) mod outage;
pub(crate) mod takeover;
pub(crate) mod transfer;
