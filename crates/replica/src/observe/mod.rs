//! What a member tells operators about itself and the others.
//!
//! Read in this order: `meters`, `contacts`, `peer_warnings`, `other_cluster`, `wall_clocks`, `backup_reports`,
//! `trace`.

pub(crate) mod backup_reports;
pub(crate) mod contacts;
pub(crate) mod meters;
pub(crate) mod other_cluster;
pub(crate) mod peer_warnings;
pub(crate) mod trace;
pub(crate) mod wall_clocks;
