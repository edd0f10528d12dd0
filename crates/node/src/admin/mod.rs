//! What operators manage: tenants and their quotas, members, keys, peer clusters and backups.

pub(crate) mod backups;
pub(crate) mod clusters;
mod keys;
pub(crate) mod member_list;
pub(crate) mod members;
mod membership;
pub(crate) mod quotas;
pub(crate) mod tenancy;
pub(crate) mod tenants;
