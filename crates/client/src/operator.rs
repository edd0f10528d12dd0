//! Operations for operators: orders, trust, ranking, quotas, protection, health checks, alert targets, and the end of an
//! upgrade.

use reqwest::Method;
use rollcall_api::{
    AccessMode, AlertTargetRequest, AlertTargetsResponse, ChecksRequest, ChecksSetting, Dismissed,
    FilterOrderOutcome, FilterOrderRequest, FinishUpgradeResponse, OrderList, OrderOutcome, OrderRequest,
    ProtectionRequest, ProtectionResponse, QuotaLimits, QuotaResponse, RankWeights, RankingRequest, RankingResponse,
    RemoveAlertTargetResponse, SetAlertTargetResponse, TenantAccess, TestAlertResponse, TrustInfo, TrustRequest,
    TrustsResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::{Client, addressable};
use crate::cluster::ChangeTerms;
use crate::error::Error;
use crate::query::Consistency;
use crate::request::{Repeat, Request};

/// An order that an operator can give for an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// Takes the instance out of service until the order is lifted. The order outlives the registration.
    Maintenance,
    /// Gives the instance no new work until it deregisters or expires. The order ends with the registration.
    Drain,
}

impl Order {
    /// The order's word in the HTTP API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Maintenance => "maintenance",
            Self::Drain => "drain",
        }
    }
}

const ACCESS: [&str; 2] = ["api", "access"];
const RANKING: [&str; 2] = ["api", "ranking"];
const QUOTA: [&str; 2] = ["api", "quota"];
const CHECKS: [&str; 2] = ["api", "checks"];
const PROTECTION: [&str; 2] = ["api", "protection"];

impl Client {
    /// Sets the value at a path, or deletes it.
    pub(crate) async fn set<T: DeserializeOwned>(
        &self,
        path: &[&str],
        wanted: Option<impl Serialize>,
    ) -> Result<T, Error> {
        let request = match wanted {
            Some(wanted) => Request::new(Method::PUT, path, Repeat::Safe).json(&wanted)?,
            None => Request::new(Method::DELETE, path, Repeat::Safe),
        };
        self.send(&request).await
    }

    /// Gives an order for an instance, or changes the reason of an existing one.
    ///
    /// # Errors
    /// 404 `not_found` if the instance is not registered; 409 `too_many_rulings`.
    pub async fn give_order(&self, id: &str, order: Order, reason: Option<&str>) -> Result<OrderOutcome, Error> {
        let path = ["api", "services", addressable(id)?, order.as_str()];
        let body = OrderRequest { reason: reason.map(str::to_owned) };
        self.send(&Request::new(Method::PUT, &path, Repeat::Safe).json(&body)?).await
    }

    /// Lifts an order.
    ///
    /// # Errors
    /// 404 `not_found` if there is neither such an instance nor an order for it.
    pub async fn lift_order(&self, id: &str, order: Order) -> Result<OrderOutcome, Error> {
        let path = ["api", "services", addressable(id)?, order.as_str()];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }

    /// Gives an order for all instances of a host or a service. Maintenance also covers those that register later.
    ///
    /// # Errors
    /// 409 `last_instances` if it would take the last offered instances of a service without `force`.
    pub async fn give_filter_order(
        &self,
        order: Order,
        request: &FilterOrderRequest,
    ) -> Result<FilterOrderOutcome, Error> {
        self.set(&["api", "orders", order.as_str()], Some(request)).await
    }

    /// Lifts the maintenance that was ordered with the same filter, or the drain of the instances that match.
    ///
    /// # Errors
    /// 400 for a malformed filter.
    pub async fn lift_filter_order(
        &self,
        order: Order,
        request: &FilterOrderRequest,
    ) -> Result<FilterOrderOutcome, Error> {
        let path = ["api", "orders", order.as_str()];
        self.send(&Request::new(Method::DELETE, &path, Repeat::Safe).json(request)?).await
    }

    /// Ends the alerts of a service and of its instances. It then no longer counts as down.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn dismiss(&self, name: &str) -> Result<Dismissed, Error> {
        let path = ["api", "down", addressable(name)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }

    /// Returns all orders in force, including those for ids that are not registered.
    ///
    /// # Errors
    /// 503 or 504 if the requested consistency cannot be reached in time.
    pub async fn order_list(&self, consistency: Consistency) -> Result<OrderList, Error> {
        let request = Request::new(Method::GET, &["api", "orders"], Repeat::Safe);
        self.send(&request.query(consistency.parameters())).await
    }

    /// Sets how much an owner is trusted, 0 to 10. `None` removes the value.
    ///
    /// # Errors
    /// 400 for a value outside the limits; 409 `too_many_rulings`.
    pub async fn set_trust(&self, owner: &str, trust: Option<f64>) -> Result<TrustInfo, Error> {
        let path = ["api", "trust", addressable(owner)?];
        self.set(&path, trust.map(|trust| TrustRequest { trust })).await
    }

    /// Returns all owners that have a trust value.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn trust(&self) -> Result<TrustsResponse, Error> {
        self.send(&Request::new(Method::GET, &["api", "trust"], Repeat::Safe)).await
    }

    /// Returns the weights that rank the tenant's results.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn ranking(&self) -> Result<RankingResponse, Error> {
        self.send(&Request::new(Method::GET, &RANKING, Repeat::Safe)).await
    }

    /// Sets the weights that rank the tenant's results. `None` restores the default.
    ///
    /// # Errors
    /// 400 for weights outside the limits.
    pub async fn set_ranking(&self, weights: Option<RankWeights>) -> Result<RankingResponse, Error> {
        self.set(&RANKING, weights.map(|weights| RankingRequest { weights })).await
    }

    /// Returns the tenant's limits and usage.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn quota(&self) -> Result<QuotaResponse, Error> {
        self.send(&Request::new(Method::GET, &QUOTA, Repeat::Safe)).await
    }

    /// Replaces the tenant's limits. `None` removes them.
    ///
    /// # Errors
    /// 400 for limits outside the bounds, or if all are absent; 409 `too_many_quotas`.
    pub async fn set_quota(&self, limits: Option<QuotaLimits>) -> Result<QuotaResponse, Error> {
        self.set(&QUOTA, limits).await
    }

    /// Returns the state of the tenant's protection against mass expiry.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn protection(&self) -> Result<ProtectionResponse, Error> {
        self.send(&Request::new(Method::GET, &PROTECTION, Repeat::Safe)).await
    }

    /// Sets when the tenant's leases are protected from expiry. `None` switches protection off.
    ///
    /// # Errors
    /// 400 for values outside the limits.
    pub async fn set_protection(&self, rule: Option<ProtectionRequest>) -> Result<ProtectionResponse, Error> {
        self.set(&PROTECTION, rule).await
    }

    /// Returns which of the tenant's instances are checked.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn checks_setting(&self) -> Result<ChecksSetting, Error> {
        self.send(&Request::new(Method::GET, &CHECKS, Repeat::Safe)).await
    }

    /// Sets which of the tenant's instances are checked. `None` restores the default: those that ask for it.
    ///
    /// # Errors
    /// 400 for an interval outside the limits.
    pub async fn set_checks_setting(&self, checks: Option<ChecksRequest>) -> Result<ChecksSetting, Error> {
        self.set(&CHECKS, checks).await
    }

    /// Returns whether the tenant denies by default.
    ///
    /// # Errors
    /// If no node answers, or the token may not read.
    pub async fn access_mode(&self) -> Result<TenantAccess, Error> {
        self.send(&Request::new(Method::GET, &ACCESS, Repeat::Safe)).await
    }

    /// Sets whether the tenant denies by default.
    ///
    /// # Errors
    /// If the caller is no operator of the whole tenant.
    pub async fn set_access_mode(&self, mode: AccessMode) -> Result<TenantAccess, Error> {
        self.set(&ACCESS, Some(TenantAccess::new(mode))).await
    }

    /// Ends protection, and removes the instances that it keeps although their leases have run out.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn release_suspects(&self) -> Result<ProtectionResponse, Error> {
        let path = ["api", "protection", "release"];
        self.send(&Request::new(Method::POST, &path, Repeat::IfNotApplied)).await
    }

    /// Returns the tenant's alert targets.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn alert_targets(&self) -> Result<AlertTargetsResponse, Error> {
        self.send(&Request::new(Method::GET, &["api", "alerts"], Repeat::Safe)).await
    }

    /// Adds or changes an alert target. If the server generates the secret, only this response shows it.
    ///
    /// # Errors
    /// 400 for a URL that alerts may not be sent to; 409 `too_many_rulings`.
    pub async fn set_alert_target(
        &self,
        name: &str,
        target: &AlertTargetRequest,
    ) -> Result<SetAlertTargetResponse, Error> {
        let path = ["api", "alerts", addressable(name)?];
        // A repetition would not return a generated secret again.
        let repeat = if target.secret.is_some() { Repeat::Safe } else { Repeat::IfNotApplied };
        self.send(&Request::new(Method::PUT, &path, repeat).json(target)?).await
    }

    /// Removes an alert target.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn remove_alert_target(&self, name: &str) -> Result<RemoveAlertTargetResponse, Error> {
        let path = ["api", "alerts", addressable(name)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }

    /// Sends one test alert.
    ///
    /// # Errors
    /// 404 `not_found` if there is no such target.
    pub async fn test_alert_target(&self, name: &str) -> Result<TestAlertResponse, Error> {
        let path = ["api", "alerts", addressable(name)?, "test"];
        self.send(&Request::new(Method::POST, &path, Repeat::IfNotApplied)).await
    }

    /// Finishes an upgrade: raises the cluster's feature level to that of its programs. From then on, no node can go back
    /// to an earlier program. With `dry_run`, only checks whether that is possible.
    ///
    /// # Errors
    /// 409 `feature_level_too_low` if a node runs an older program; 409 `node_unreachable` if one does not respond.
    pub async fn finish_upgrade(&self, dry_run: bool) -> Result<FinishUpgradeResponse, Error> {
        let terms = ChangeTerms { dry_run, ..ChangeTerms::default() };
        let request = Request::new(Method::POST, &["api", "cluster", "upgrade"], Repeat::Safe);
        self.send(&request.query(terms.parameters())).await
    }
}
