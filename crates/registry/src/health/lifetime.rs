//! What keeps an instance registered.

use serde::{Deserialize, Serialize};

use super::Health;
use super::checks::{Check, CheckState};
use super::spec::UnnamedSpec;
use crate::instance::Instance;
use crate::registration::text_enum;

/// What keeps an instance registered now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    Heartbeats,
    Checks,
    UntilDeregistered,
}

text_enum! {
    /// What a registration asks for. The position of a variant is the stored format.
    #[derive(Default)]
    LifetimeChoice {
        /// Heartbeats renew the lease, or the `health_check` does.
        #[default]
        Lease = "lease",
        /// Becomes [`Self::Checks`] with the first named check.
        LeaseOrChecks = "lease_or_checks",
        /// The lease runs out only while a check asks for reports within it. Otherwise the state machine renews it.
        Checks = "checks",
    }
}

impl Health {
    pub(crate) fn settle_lifetime(&mut self) {
        if self.lifetime == LifetimeChoice::LeaseOrChecks && !self.checks.named().is_empty() {
            self.lifetime = LifetimeChoice::Checks;
        }
    }

    /// Whether a client must renew a lease with this TTL.
    pub(crate) fn needs_heartbeats(&self, lease_ms: u32) -> bool {
        let mut ttls = self.checks.named().iter().filter_map(|check| check.definition.ttl_ms());
        self.lifetime != LifetimeChoice::Checks || ttls.any(|ttl_ms| ttl_ms <= lease_ms)
    }
}

/// Whether an instance's lease is valid. Add variants only at the end: their position is the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The lease is valid, or its expiry was not applied yet.
    #[default]
    Present,
    /// The lease has expired. The instance is `offline` until a heartbeat comes or it is removed.
    Lapsed,
    /// The lease has expired, but protection keeps the instance as if it had not.
    Suspect,
    /// The lease is valid, but protection holds back the failure of a silent check.
    Held,
}

impl Instance {
    /// Whether the lease has expired, and protection does not keep the instance.
    pub fn is_lapsed(&self) -> bool {
        self.presence == Presence::Lapsed
    }

    /// Whether the lease or a check fell silent together with so many others that protection keeps the instance.
    pub fn is_suspect(&self) -> bool {
        matches!(self.presence, Presence::Suspect | Presence::Held)
    }

    /// Whether the lease has not expired. That of a suspect may be valid.
    pub fn has_lease(&self) -> bool {
        matches!(self.presence, Presence::Present | Presence::Held)
    }

    pub fn lifetime(&self) -> Lifetime {
        let health = self.rare.health();
        let needs_heartbeats = health.needs_heartbeats(self.registration.ttl_ms());
        let can_remove = |check: &Check| check.definition.remove_after_ms.is_some();
        if !needs_heartbeats && !health.checks.named().iter().any(can_remove) {
            Lifetime::UntilDeregistered
        } else if health.lifetime == LifetimeChoice::Checks || self.has_renewing_check() {
            Lifetime::Checks
        } else {
            Lifetime::Heartbeats
        }
    }

    /// Whether the lease has run out, or a check that does a lease's work: one with a TTL, or one that the nodes make of
    /// an instance without heartbeats. An instance that reports its own failure is alive.
    pub fn shows_no_sign_of_life(&self) -> bool {
        let needs_heartbeats = self.rare.health().needs_heartbeats(self.registration.ttl_ms());
        let has_run_out = |check: &Check| {
            check.state == CheckState::Expired
                || check.state == CheckState::Critical && check.definition.is_run_by_nodes() && !needs_heartbeats
        };
        self.is_lapsed() || self.rare.named_checks().iter().any(has_run_out)
    }

    fn renewing_spec(&self) -> Option<UnnamedSpec> {
        self.registration.stored_view().extras.health_check.map(UnnamedSpec::parse).filter(|spec| spec.renews)
    }

    /// Whether the unnamed check renews the lease.
    pub fn has_renewing_check(&self) -> bool {
        self.renewing_spec().is_some()
    }

    /// Whether the unnamed check renews the lease in this state. None without a result, and if it renews no lease.
    pub(crate) fn is_renewed_by(&self, state: CheckState) -> Option<bool> {
        state.effect()?;
        // The previous release calls each failure a warning, unless the check has a URL of its own.
        let is_warning_an_answer = self.renewing_spec()?.url.is_some();
        Some(state == CheckState::Passing || state == CheckState::Warning && is_warning_an_answer)
    }

    /// Whether the check that would renew the lease does not run. The lease then removes nothing.
    pub fn awaits_verdict(&self) -> bool {
        self.rare.checks().unnamed().map_or(self.is_lapsed(), |check| check.state.is_obstacle())
            && self.has_renewing_check()
    }
}
