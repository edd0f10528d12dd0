//! What operators manage: members, tokens, backups, upgrades, and the settings of tenants. `setting` has the code that
//! those settings share.

pub(super) mod access_mode;
pub(super) mod access_tokens;
pub(super) mod alerts;
pub(super) mod backup;
pub(super) mod bindings;
pub(super) mod checks;
pub(super) mod join_tokens;
pub(super) mod members;
pub(super) mod protection;
pub(super) mod quota;
pub(super) mod ranking;
mod setting;
pub(super) mod tenancy;
pub(super) mod trust;
pub(super) mod upgrade;
