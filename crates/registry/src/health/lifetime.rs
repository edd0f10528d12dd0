//! What keeps an instance registered.

use crate::ids::TenantId;
use crate::state::State;
use serde::{Deserialize, Serialize};

use super::Health;
use super::checks::{Check, CheckState};
use super::spec::UnnamedSpec;
use crate::instance::{Instance, RareFields};
use crate::registration::{Registration, text_enum};

/// 30 days: the lease of an instance whose client can name none, and may never send a heartbeat.
pub const LONG_TTL_MS: u32 = 2_592_000_000;

/// Three days: how long an instance that the nodes keep alive stays registered while it is down. No client would register
/// it again, so it must survive a long weekend.
pub const REAP_AFTER_MS: u32 = 259_200_000;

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
        /// For a lease of [`LONG_TTL_MS`]. The state machine renews it, until the first heartbeat makes this
        /// [`Self::LeaseOrChecks`], or the first named check makes it [`Self::Checks`].
        Undecided = "undecided",
    }
}

impl Health {
    pub(crate) fn settle_lifetime(&mut self) {
        let is_open = matches!(self.lifetime, LifetimeChoice::LeaseOrChecks | LifetimeChoice::Undecided);
        if is_open && !self.checks.named().is_empty() {
            self.lifetime = LifetimeChoice::Checks;
        }
    }

    /// Whether a client must renew a lease with this TTL.
    pub(crate) fn needs_heartbeats(&self, lease_ms: u32) -> bool {
        let mut ttls = self.checks.named().iter().filter_map(|check| check.definition.ttl_ms());
        match self.lifetime {
            LifetimeChoice::Lease | LifetimeChoice::LeaseOrChecks => true,
            LifetimeChoice::Checks => ttls.any(|ttl_ms| ttl_ms <= lease_ms),
            LifetimeChoice::Undecided => false,
        }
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

    /// Whether the check that would renew the lease does not run. The lease then removes nothing.
    pub fn awaits_verdict(&self) -> bool {
        self.rare.checks().unnamed().map_or(self.is_lapsed(), |check| check.state.is_obstacle())
            && self.has_renewing_check()
    }
}

impl RareFields {
    /// The fields after a heartbeat, if that decides the lifetime.
    pub(crate) fn after_first_heartbeat(&self) -> Option<Self> {
        let health = Some(self.health()).filter(|health| health.lifetime == LifetimeChoice::Undecided)?;
        Some(self.with_health(Health { lifetime: LifetimeChoice::LeaseOrChecks, ..health.clone() }))
    }
}

impl State {
    /// Whether the unnamed check renews the lease in this state. None without a result, and if it renews no lease.
    pub(crate) fn renews_lease(&self, instance: &Instance, state: CheckState) -> Option<bool> {
        state.effect()?;
        // The previous release calls each failure a warning, unless the check has a URL of its own.
        let is_warning_an_answer = instance.renewing_spec()?.url.is_some() || self.has_tenant_rules();
        Some(state == CheckState::Passing || state == CheckState::Warning && is_warning_an_answer)
    }

    /// Gives the instances of earlier releases the lifetimes that they would get today, because no client registers them
    /// again. Their ids, leases and checks stay.
    pub(crate) fn adopt_lifetimes(&mut self, tenant: &TenantId) {
        self.suspects.forget_forecast(tenant);
        for slot in self.ids(tenant).into_iter().flat_map(|ids| ids.values().copied()).collect::<Vec<_>>() {
            if let Some(instance) = self.instance(slot).with_todays_lifetime() {
                self.change_within(slot, instance);
            }
        }
    }
}

impl Instance {
    /// None if it has that.
    fn with_todays_lifetime(&self) -> Option<Self> {
        let (view, health) = (self.registration.stored_view(), self.rare.health());
        if view.extras.signature.is_some() || !self.has_lease() {
            return None;
        }
        if self.has_renewing_check() {
            let longer = || Registration { reap_after_ms: REAP_AFTER_MS, ..view.to_registration() }.pack();
            return (view.reap_after_ms == 0).then(|| Self { registration: longer(), ..self.clone() });
        }
        // Only the protocols that keep a document gave such a lease unasked.
        let is_unasked = view.ttl_ms == LONG_TTL_MS && view.extras.document.is_some();
        let undecided = || Health { lifetime: LifetimeChoice::Undecided, ..health.clone() };
        (is_unasked && health.needs_heartbeats(view.ttl_ms) && health.checks.named().is_empty())
            .then(|| Self { rare: self.rare.with_health(undecided()), ..self.clone() })
    }
}
