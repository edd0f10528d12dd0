//! Protection of a tenant's leases from a mass expiry.

use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use rollcall_api::{ProtectionRequest, ProtectionResponse};
use rollcall_node::{Node, rfc3339};
use rollcall_registry::{ProtectionStatus, SettingChange};
use serde_json::Value;

use super::setting::Setting;
use crate::http::{Failure, Faults, RequestCaller, WriteRefusals, object};
use crate::protocols::native::{change_setting, params, setting_response, translate};

pub(crate) static PROTECTION: Setting<ProtectionRequest, ProtectionResponse> = Setting {
    path: "/api/protection",
    get: ("getProtection", "Show the tenant's protection from a mass expiry"),
    put: (
        "setProtection",
        "Hold the tenant's leases when too many run out at once\n\n\
         A held instance stays registered as `suspect` and is served last. If it sends no heartbeat, it is removed at a bounded rate.",
    ),
    delete: ("resetProtection", "Switch the tenant's protection off\n\nHeld instances are removed."),
    shows: "The rule, and whether protection is in force now",
    conflicts: None,
    parse,
    change: |wanted| {
        let protection = wanted.map(translate::protection_in).transpose();
        let protection = protection.map_err(|error| Failure::fault("", error.to_string()))?;
        Ok(SettingChange::Protection(protection))
    },
    answer,
};

/// End protection that is in force
///
/// Held instances are removed. For one window no instance is held, because the operator knows that these are gone.
#[utoipa::path(
    post, path = "/api/protection/release", tag = "operators", operation_id = "releaseSuspects",
    responses(
        WriteRefusals,
        (status = 200, description = "Protection is not in force any more, or was not", body = ProtectionResponse),
    ),
)]
pub(crate) async fn release(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let outcome = change_setting(&node, &by, SettingChange::EndProtection).await?;
    Ok(setting_response(outcome, &answer(&node, &by)))
}

fn parse(body: Value) -> Result<ProtectionRequest, Faults> {
    object(body, |fields| {
        let share = fields.stepped("share", 1, 1_000);
        match share {
            None => fields.missing("share"),
            Some(Some(0.0 | 1.0)) => {
                fields.fault("share", "must be more than 0 and less than 1");
            }
            Some(_) => {}
        }
        Some(ProtectionRequest {
            share: share.flatten().unwrap_or_default(),
            window_ms: fields.number("window_ms", 1_000, 3_600_000),
            release_per_minute: fields.number("release_per_minute", 1, 6_000),
            leases_min: fields.number("leases_min", 1, 1_000_000),
        })
    })
}

fn answer(node: &Node, by: &RequestCaller) -> ProtectionResponse {
    node.read(by, |view| {
        let ProtectionStatus { protection, since, begun, suspects } = view.protection_status();
        ProtectionResponse {
            protection: protection.map(translate::protection_out),
            in_force: since.is_some(),
            since: since.map(rfc3339),
            begun,
            suspects: suspects as u64,
            instances: view.instances() as u64,
            revision: view.revision().0,
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn protection_is_within_bounds() {
        assert_eq!(parse(json!({"share": 0.3})).unwrap().share, 0.3);
        let whole = json!({"share": 0.001, "window_ms": 1000, "release_per_minute": 6000, "leases_min": 1});
        assert!(parse(whole).is_ok());
        assert_eq!(faulty_fields(parse(json!({}))), ["share"]);
        for share in [json!(0), json!(1), json!(0.0005), json!("x")] {
            assert_eq!(faulty_fields(parse(json!({ "share": share }))), ["share"], "{share}");
        }
        let bad = json!({"share": 0.3, "window_ms": 999, "release_per_minute": 0, "leases_min": 0, "x": 1});
        assert_eq!(faulty_fields(parse(bad)), ["window_ms", "release_per_minute", "leases_min", "x"]);
    }
}
