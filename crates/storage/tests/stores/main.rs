//! Tests of the stores through their public interface. A test that checks a promise of the design has its number.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test fails by panicking and says where it was")]

mod codec;
mod common;
mod crash;
mod data_dir;
mod log;
mod offline;
#[path = "../power_loss/mod.rs"]
mod power_loss;
#[expect(dead_code, unreachable_pub, reason = "the tests of clusters share this file, and use all of it")]
#[path = "../../../../tests/src/skip.rs"]
mod skip;
mod state;
mod steps;
mod suite;
mod texts;
mod torn;
