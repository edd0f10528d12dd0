//! Signed registrations: the tenant's policy, and the keys of owners.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::service::{UnknownWord, words};

words! {
    /// How a tenant treats signatures.
    #[derive(Default)]
    SignatureMode {
        /// Signatures are stored but not checked.
        Off = "off",
        /// A signature must be valid, and owners with a known key must sign.
        #[default]
        Accepted = "accepted",
        /// Every registration must be signed.
        Required = "required",
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignaturesResponse {
    pub tenant: String,
    pub mode: SignatureMode,
    /// Whether the tenant has its own setting. Otherwise the mode comes from the configuration of the node that
    /// responded.
    pub own: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetSignaturesRequest {
    pub mode: SignatureMode,
}

/// An owner and the key that signs for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OwnerKeyInfo {
    pub owner: String,
    /// Ed25519, in base64.
    pub public_key: String,
    /// RFC 3339.
    pub pinned_at: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OwnerKeysResponse {
    /// Sorted by owner.
    pub owner_keys: Vec<OwnerKeyInfo>,
    /// Send this as `after` to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_after: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PutOwnerKeyRequest {
    /// Ed25519: 32 bytes in base64 or hexadecimal, with or without `ed25519:` before them.
    pub public_key: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoveOwnerKeyResponse {
    pub owner: String,
    pub removed: bool,
}

/// Everything that a client needs to verify a registration's signature itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceSignatureResponse {
    pub service_id: String,
    pub owner: String,
    /// Ed25519, in base64.
    pub public_key: String,
    /// The signature of `signed_document`, in base64.
    pub signature: String,
    /// The exact text that was signed: canonical JSON (RFC 8785).
    pub signed_document: String,
}
