//! Simulations of Rollcall's replicated logic. One seed determines a run, so every failure can be repeated. A failure
//! on real machines cannot.
//!
//! This crate is a tool for tests. No product crate depends on it, and it contains no second version of the product's
//! logic. The simulations use the product's state machine, batches, cluster clock, expiry and read barriers. They
//! drive them with events instead of tasks.
//!
//! - A run depends only on its seed, and not on wall clocks, threads, addresses or unordered maps.
//! - A failure reports its seed, the command that repeats it, and the broken promise.
//! - A run without faults proves nothing, so it fails.
//!
//! Read in this order: [`seeds`], [`exact`], [`history`].

pub mod exact;
pub mod history;
pub mod random;
pub mod seeds;
