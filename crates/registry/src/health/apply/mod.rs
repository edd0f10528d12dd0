//! How [`State`](crate::State) applies the commands about health, and the tables that it keeps for them.

pub(crate) mod check_rows;
pub(crate) mod checked_leases;
pub(crate) mod checks;
pub(crate) mod filter_orders;
pub(crate) mod holds;
pub(crate) mod machines;
mod orders;
pub(crate) mod silence;
pub(crate) mod suspects;
