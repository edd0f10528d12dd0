//! Named checks, and the orders that clients give for their own instances and machines.

use rollcall_registry::checks::cut_output;
use rollcall_registry::{
    CheckState, ClientOrder, Command, FeatureLevel, HealthChange, InstanceId, OrderKind, Outcome, Refusal, Revision,
    SettingChange, Subject,
};
use rollcall_replica::SubmitError;

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::into_refusal;

/// From this level on, all nodes know named checks, machines and the authors of orders.
const NAMED_CHECKS_LEVEL: FeatureLevel = FeatureLevel(7);

impl Node {
    /// False until an upgrade from 0.2 is finished.
    pub fn has_named_checks(&self, by: &Caller) -> bool {
        self.running(by).replica.feature_level() >= NAMED_CHECKS_LEVEL
    }

    /// Changes a check or a client's order. A caller that may deregister an instance may do so. The caller gets the
    /// same answer for a hidden instance as for a missing one.
    pub async fn change_health(
        &self,
        by: &Caller,
        subject: Subject,
        change: HealthChange,
    ) -> Result<Revision, Error> {
        if matches!(&subject, Subject::Instance(id) if self.is_hidden(by, id)) {
            return Err(Error::Refused(Refusal::NotRegistered));
        }
        let command = Command::Health { tenant: by.tenant.clone(), subject, change, by: None };
        match self.submit(by, command).await?.outcome {
            Outcome::Observed { revision } => Ok(revision),
            other => Err(into_refusal("a change of health", other)),
        }
    }

    /// Reports the result of a check with a TTL, and renews the lease of its instance. A long output is cut.
    pub async fn report_check(
        &self,
        by: &Caller,
        subject: Subject,
        id: &str,
        state: CheckState,
        output: &str,
    ) -> Result<Revision, Error> {
        let report = HealthChange::Report { id: id.into(), state, output: cut_output(output) };
        self.change_health(by, subject, report).await
    }

    /// Gives or ends a client's order for an instance. Only a caller with an operator's token also ends the
    /// maintenance that an operator ordered.
    pub async fn set_own_order(&self, by: &Caller, id: &InstanceId, order: ClientOrder) -> Result<Revision, Error> {
        let maintenance = order.maintenance.clone();
        let lifts = maintenance.is_none() && by.is_operator();
        match self.change_health(by, Subject::Instance(id.clone()), HealthChange::Order(order)).await {
            // Older nodes know only orders without an author.
            Err(Error::WriteFailed(SubmitError::FeatureLevel { .. })) => {
                let (tenant, id) = (by.tenant.clone(), id.clone());
                match self.submit(by, Command::SetMaintenance { tenant, id, maintenance, by: None }).await?.outcome {
                    Outcome::TenantSetting(outcome) => Ok(outcome.revision),
                    other => Err(into_refusal("an order for maintenance", other)),
                }
            }
            Ok(_) if lifts && self.read(by, |view| view.orders_for(id).by_operator) => {
                let lift = SettingChange::LiftOrder { id: id.clone(), kind: OrderKind::Maintenance };
                Ok(self.set(by, lift).await?.revision)
            }
            changed => changed,
        }
    }

    /// [`Self::set_own_order`] for maintenance alone. None ends it. Otherwise it has this reason, or none.
    pub async fn set_own_maintenance(
        &self,
        by: &Caller,
        id: &InstanceId,
        maintenance: Option<Option<Box<str>>>,
    ) -> Result<Revision, Error> {
        self.set_own_order(by, id, ClientOrder { maintenance, ..ClientOrder::default() }).await
    }
}
