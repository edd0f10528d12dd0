//! Named checks, and the orders that clients give for their own instances and machines.

use rollcall_registry::health::checks::{SOURCE_CHECK, cut_output};
use rollcall_registry::{
    CheckState, ClientOrder, Command, HealthChange, InstanceId, NewCheck, OrderKind, Outcome, Refusal, Revision,
    SettingChange, SignatureMode, Subject,
};

use crate::access::forbidden;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::into_refusal;

impl Node {
    /// The check of a source has rules of its own, so no other check may have its id.
    pub(crate) fn check_reserved_id(command: &Command) -> Result<(), Error> {
        let is_other = |NewCheck { definition, .. }: &NewCheck| {
            &*definition.id == SOURCE_CHECK && !definition.spec().is_some_and(|spec| spec.reads_source)
        };
        match command.defined_checks().iter().any(is_other) {
            true => Err(forbidden(format!("the id `{SOURCE_CHECK}` is reserved: give the check another one"))),
            false => Ok(()),
        }
    }

    /// Changes a check or a client's order. A caller that may deregister an instance may do so. The caller gets the
    /// same answer for a hidden instance as for a missing one.
    pub async fn change_health(
        &self,
        by: &Caller,
        subject: Subject,
        mut change: HealthChange,
    ) -> Result<Revision, Error> {
        if let HealthChange::PutCheck(check) = &mut change {
            self.switch_off_if_needed(by, std::slice::from_mut(check));
        }
        if matches!(&subject, Subject::Instance(id) if self.is_hidden(by, id)) {
            return Err(Error::Refused(Refusal::NotRegistered));
        }
        let (tenant, mode) = (by.tenant.clone(), self.config().signatures);
        let command = match change.redefines() && mode != SignatureMode::default() {
            true => Command::HealthInMode { tenant, subject, change, by: None, mode },
            false => Command::Health { tenant, subject, change, by: None },
        };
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
        let lifts = order.maintenance.is_none() && by.is_operator();
        let revision = self.change_health(by, Subject::Instance(id.clone()), HealthChange::Order(order)).await?;
        if lifts && self.read(by, |view| view.orders_for(id).has_operator_maintenance()) {
            let lift = SettingChange::LiftOrder { id: id.clone(), kind: OrderKind::Maintenance };
            return Ok(self.set(by, lift).await?.revision);
        }
        Ok(revision)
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
