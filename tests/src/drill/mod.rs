//! The drill: compares what callers are told under faults with what really runs.
//!
//! It owns backends, and starts, kills and hangs them all the time. Everything goes into one [`Record`], and
//! [`judge`] reads nothing else. The Rust SDK takes part through the program, so `$ROLLCALL_BIN` replaces it too.
//!
//! | table | a row is |
//! |---|---|
//! | [`KINDS`] | a way to stay registered |
//! | [`OBSERVERS`] | a way to look |
//! | [`FAULTS`] | a fault |

mod backend;
mod faults;
mod fleet;
mod issuer;
mod judge;
mod kinds;
mod observers;
mod plan;
pub mod record;
mod reference;
mod run;
mod verdict;
mod world;
mod xds;

pub use faults::{FAULTS, Fault};
pub use judge::judge;
pub use kinds::{KINDS, Kind};
pub use observers::{OBSERVERS, Observer};
pub use plan::{Plan, Scene};
pub use record::Record;
pub use run::run;
pub use verdict::{Finding, Harm, Standing, Verdict};
