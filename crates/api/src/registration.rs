//! A registration with the members that [`RegisterRequest`] cannot gain.

use serde::Serialize;

use crate::check::NamedCheckRequest;
use crate::service::RegisterRequest;

/// A [`RegisterRequest`] with its named checks.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Registration {
    #[serde(flatten)]
    pub request: RegisterRequest,
    /// They replace the instance's named checks. None keeps those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checks: Option<Vec<NamedCheckRequest>>,
}

impl From<RegisterRequest> for Registration {
    fn from(request: RegisterRequest) -> Self {
        Self { request, checks: None }
    }
}

impl Registration {
    /// Adds a check: a path such as `"/health"`, a URL such as `"tcp://db:5432"`, or a [`NamedCheckRequest`].
    #[must_use]
    pub fn with_check(mut self, check: impl Into<NamedCheckRequest>) -> Self {
        self.checks.get_or_insert_default().push(check.into());
        self
    }
}
