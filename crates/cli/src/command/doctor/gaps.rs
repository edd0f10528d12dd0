//! What the examination could not check, and what a complete one needs.

use rollcall_client::{Error, with_sources};

use super::facts::{Finding, Severity};

const NAME: &str = "not_checked";

#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Each part that could not be read, with the reason.
    pub(super) parts: Vec<String>,
    /// Whether a node has refused a request because of the caller's token.
    pub(super) lacks_rights: bool,
}

impl Gaps {
    pub(super) fn add_failure(&mut self, part: &str, error: &Error) {
        self.lacks_rights |= matches!(error.status(), Some(401 | 403));
        self.parts.push(format!("{part}: {}", with_sources(error)));
    }

    /// An incomplete examination is never without a finding. Beside other findings, silent nodes need none of their own:
    /// those findings explain them, and the operator examines the cluster again after the repair.
    pub(super) fn finding(&self, others: &[Finding]) -> Option<Finding> {
        if self.lacks_rights {
            let what = "the examination is incomplete, because this token may not read all that it needs";
            let help = "run it with an administrator's token for all tenants (`*`)";
            return Some(Finding::new(Severity::Warning, NAME, what, help));
        }
        let what = "the examination is incomplete, and has found no fault in the rest";
        let help = "repeat it; if this machine cannot reach a node, name that node's client address by --endpoint, or run \
                    this command on a node's machine";
        (others.is_empty() && !self.parts.is_empty()).then(|| Finding::new(Severity::Warning, NAME, what, help))
    }
}
