//! The binding rules that admit nobody.

use rollcall_client::Client;

use super::collect::impatient;
use super::facts::{Finding, Severity};
use super::gaps::Gaps;
use crate::command::binding::{admits_nobody, without_condition};

/// Adds to `gaps` what cannot be read.
pub(super) async fn examine(client: &Client, gaps: &mut Gaps) -> Vec<Finding> {
    match impatient(client).binding_rules().await {
        Ok(list) => without_condition(&list)
            .map(|(name, step)| Finding::new(Severity::Warning, "rule_without_condition", admits_nobody(name), step))
            .collect(),
        Err(error) => {
            gaps.add_failure("the binding rules", &error);
            Vec::new()
        }
    }
}
