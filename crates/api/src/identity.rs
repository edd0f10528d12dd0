//! Who a caller is.

use serde::{Deserialize, Serialize};

use crate::{WhoAmIResponse, WithMoreVerbs};

/// All of `GET /api/whoami`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Identity {
    #[serde(flatten)]
    pub rights: WithMoreVerbs<WhoAmIResponse>,
    /// The binding rule that gave the caller its rights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// `open` or `strict`, of the request's tenant. None without `auth`, and from nodes before version 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_mode: Option<String>,
}

impl Identity {
    pub fn new(rights: WithMoreVerbs<WhoAmIResponse>, rule: Option<String>, access_mode: Option<String>) -> Self {
        Self { rights, rule, access_mode }
    }
}
