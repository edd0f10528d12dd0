//! Checks without an answer.

use super::State;
use crate::checks::{Basis, CheckState, HealthChange, Subject, Unanswered, UnansweredCheck};
use crate::command::Refusal;
use crate::ids::{Revision, TenantId};

impl State {
    /// Why a check fails, or would fail without protection. Without an id, the `health_check` of the registration.
    pub fn check_basis(&self, _tenant: &TenantId, _subject: &Subject, _check: Option<&str>) -> Basis {
        Basis::Answer
    }

    pub(super) fn unanswered(
        &mut self,
        tenant: &TenantId,
        subject: &Subject,
        finding: &Unanswered,
    ) -> Result<Revision, Refusal> {
        match (finding.check.clone(), subject) {
            (UnansweredCheck::Registration { lease, verdict }, Subject::Instance(id)) => {
                self.observe(tenant, id, lease, verdict)
            }
            (UnansweredCheck::Registration { .. }, Subject::Machine(_)) => Err(Refusal::NotRegistered),
            (UnansweredCheck::Named { id, version, output }, _) => {
                let change = HealthChange::Observe { id, version, state: CheckState::Critical, output };
                self.change_health(tenant, subject, &change, None)
            }
        }
    }
}
