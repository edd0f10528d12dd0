//! Models of the product's state machine, clock and read barrier. They are small enough to try every order of events
//! within given bounds.
//!
//! Each rule that a promise depends on is a switch in the model's policy. With all rules, the model must find no
//! violation. Without any one of them, it must find one.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking and says where it was")]

mod barrier;
mod leases;
