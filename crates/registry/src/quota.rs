//! Quotas: how much of the cluster a tenant may use. An operator sets them, and without one there is no limit.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::TenantId;
use crate::instance::Instance;
use crate::metadata::Metadata;
use crate::registration::{PackedRegistration, text_enum};

/// Most tenants with a quota. Quotas never expire, so they need a limit.
pub const QUOTAS_MAX: usize = 10_000;

text_enum! {
    /// The state machine counts the first two, and each node counts the others for itself.
    QuotaKind {
        Registrations = "registrations",
        Bytes = "bytes",
        Watchers = "watchers",
        RequestsPerSecond = "requests_per_second",
    }
}

/// The limits of one tenant. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Most registered instances, including offline ones.
    pub registrations: Option<u64>,
    /// Most bytes of registrations, named checks, their secrets, machines, and the metadata that heartbeats report.
    pub bytes: Option<u64>,
    /// Most watchers at each node.
    pub watchers: Option<u64>,
    /// Most requests at each node.
    pub requests_per_second: Option<u64>,
}

impl Quota {
    pub fn limit(&self, kind: QuotaKind) -> Option<u64> {
        let Self { registrations, bytes, watchers, requests_per_second } = self;
        *match kind {
            QuotaKind::Registrations => registrations,
            QuotaKind::Bytes => bytes,
            QuotaKind::Watchers => watchers,
            QuotaKind::RequestsPerSecond => requests_per_second,
        }
    }
}

/// What a tenant uses of its replicated quotas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub registrations: u64,
    pub bytes: u64,
}

/// What the rows of a table count towards the quota of each tenant.
#[derive(Debug, Default)]
pub(crate) struct TenantBytes(BTreeMap<TenantId, u64>);

impl TenantBytes {
    pub(crate) fn of(&self, tenant: &TenantId) -> u64 {
        self.0.get(tenant).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, tenant: &TenantId, bytes: u64) {
        if bytes > 0 {
            *self.0.entry(tenant.clone()).or_default() += bytes;
        }
    }

    pub(crate) fn subtract(&mut self, tenant: &TenantId, bytes: u64) {
        if bytes > 0 {
            let before = self.0.remove(tenant).expect("the bytes were added");
            self.add(tenant, before - bytes);
        }
    }
}

/// The bytes of one registration that count towards the quota.
pub(crate) fn registration_bytes(registration: &PackedRegistration, reported: Option<&Metadata>) -> u64 {
    (registration.bytes() + reported.map_or(0, |reported| reported.pairs().text_bytes())) as u64
}

pub(crate) fn instance_bytes(instance: &Instance) -> u64 {
    registration_bytes(&instance.registration, instance.rare.reported_metadata())
        + instance.rare.health().quota_bytes()
}
