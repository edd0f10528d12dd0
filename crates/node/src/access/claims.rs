//! What a JSON Web Token or a certificate says about a caller.

use rollcall_net::tls::ClientCertificate;
use serde_json::{Value, json};

const SPIFFE: &str = "spiffe://";

/// A JSON object.
pub(super) struct Claims(pub(super) Value);

impl Claims {
    pub(super) fn of_certificate(certificate: &ClientCertificate) -> Self {
        let ClientCertificate { common_name, organizations, organizational_units, dns_names, uris, emails, .. } =
            certificate;
        // The standard allows exactly one URI.
        let spiffe_id = uris.first().filter(|uri| uris.len() == 1 && uri.starts_with(SPIFFE));
        // No other name may pass for a SPIFFE ID.
        let mut others = common_name.iter().chain(dns_names).chain(uris).chain(emails);
        let name = spiffe_id.or_else(|| others.find(|name| !name.starts_with(SPIFFE)));
        Self(json!({
            "name": name, "spiffe_id": spiffe_id, "common_name": common_name, "dns_names": dns_names, "uris": uris,
            "emails": emails, "organizations": organizations, "organizational_units": organizational_units,
        }))
    }

    /// The claim at a JSON pointer (RFC 6901), or with a name.
    pub(super) fn get(&self, claim: &str) -> Option<&Value> {
        self.0.pointer(claim).or_else(|| self.0.get(claim)).filter(|value| !value.is_null())
    }

    /// The claim's text. None if it is blank or not a text.
    pub(super) fn text(&self, claim: &str) -> Option<&str> {
        self.get(claim)?.as_str().filter(|text| !text.trim().is_empty())
    }

    /// The items of a list, or else the claim itself. Numbers and booleans count as they are written.
    pub(super) fn texts(&self, claim: &str) -> Vec<String> {
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        };
        match self.get(claim) {
            Some(Value::Array(items)) => items.iter().filter_map(text).collect(),
            other => other.and_then(text).into_iter().collect(),
        }
    }

    /// The words of OAuth's scopes (RFC 8693, section 4.2). Other claims have none: the group `not admins` is not the
    /// group `admins`.
    pub(super) fn words(&self, claim: &str) -> impl Iterator<Item = &str> {
        let scopes = self.text(claim).filter(|_| matches!(claim, "scope" | "/scope" | "scp" | "/scp"));
        scopes.unwrap_or_default().split(' ').filter(|word| !word.is_empty())
    }
}

/// Checks the name or the JSON pointer of a claim.
pub(super) fn check_claim(claim: &str) -> Result<(), String> {
    if claim.is_empty() {
        return Err("names no claim".to_owned());
    }
    if claim.starts_with('/') && claim.split('~').skip(1).any(|rest| !rest.starts_with(['0', '1'])) {
        return Err(format!("`{claim}` is not a JSON pointer: write `~` as `~0`, and `/` in a name as `~1`"));
    }
    Ok(())
}
