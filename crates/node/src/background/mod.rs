//! The work of a node without requests: checks, alerts, and the watch over its own machine.

pub(crate) mod alerts;
pub mod checks;
pub(crate) mod environment;
pub(crate) mod hangs;
pub mod metrics;
