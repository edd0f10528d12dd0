//! Limits work in progress, with a share for each tenant.
//!
//! A tenant gets more only while it uses less than is free. So one tenant gets half, two get a third each, and a
//! further one finds room without waiting for work that hangs. No work is ever cut short.
//!
//! [`Shares`] has the rule as plain state. [`Limiter`] lets tasks wait for it.

mod limiter;
mod shares;

pub use limiter::{Busy, Limiter, Permit};
pub use shares::{Claim, Priority, Shares, Ticket};
