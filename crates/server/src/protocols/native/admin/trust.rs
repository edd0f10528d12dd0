//! Operators' trust in the owners of instances. It is one part of an instance's rank.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{Problem, TrustInfo, TrustRequest, TrustsResponse};
use rollcall_node::Node;
use rollcall_registry::{OwnerName, SettingChange, Trust};
use serde_json::Value;

use crate::http::{
    Failure, Faults, LatestRefusals, PathParam, RequestCaller, WriteRefusals, json, object, with_read_headers,
};
use crate::protocols::native::{change_setting, params, read_body, setting_response, translate};

/// List the owners with a trust setting
#[utoipa::path(
    get, path = "/api/trust", tag = "operators", operation_id = "listTrust",
    responses(LatestRefusals, (status = 200, description = "Sorted by name", body = TrustsResponse)),
)]
pub(crate) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    let owners = node.read(&by, |view| view.trusted().map(|(owner, trust)| info(owner, Some(trust))).collect());
    Ok(with_read_headers(shown, json(StatusCode::OK, &TrustsResponse { owners })))
}

/// Set the trust in an owner
///
/// It affects the rank of all the owner's instances.
#[utoipa::path(
    put, path = "/api/trust/{owner}", tag = "operators", operation_id = "setTrust",
    params(("owner" = String, Path, description = "The owner, as registrations name it")),
    request_body = TrustRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The new setting", body = TrustInfo),
        (status = 409, description = "`too_many_rulings`: the tenant has settings for 10000 owners", body = Problem),
    ),
)]
pub(crate) async fn put(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(owner): PathParam<OwnerName>,
    request: Request,
) -> Result<Response, Failure> {
    let request = read_body(request, &by, parse).await?;
    let trust = Trust::try_from((request.trust * 1e2).round() as u16);
    let trust = trust.map_err(|error| Failure::fault("trust", error.to_string()))?;
    let change = SettingChange::Trust { owner: owner.clone(), trust: Some(trust) };
    let outcome = change_setting(&node, &by, change).await?;
    Ok(setting_response(outcome, &info(&owner, Some(trust))))
}

/// Remove the trust setting of an owner
///
/// The owner then has the default trust, 5.
#[utoipa::path(
    delete, path = "/api/trust/{owner}", tag = "operators", operation_id = "forgetTrust",
    params(("owner" = String, Path, description = "The owner, as registrations name it")),
    responses(
        WriteRefusals,
        (status = 200, description = "The owner has no setting", body = TrustInfo),
    ),
)]
pub(crate) async fn remove(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(owner): PathParam<OwnerName>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let change = SettingChange::Trust { owner: owner.clone(), trust: None };
    let outcome = change_setting(&node, &by, change).await?;
    Ok(setting_response(outcome, &info(&owner, None)))
}

fn info(owner: &OwnerName, trust: Option<Trust>) -> TrustInfo {
    TrustInfo { owner: owner.as_str().to_owned(), trust: trust.map(translate::trust_out) }
}

fn parse(body: Value) -> Result<TrustRequest, Faults> {
    object(body, |fields| {
        let trust = fields.stepped("trust", 10, 100);
        if trust.is_none() {
            fields.missing("trust");
        }
        Some(TrustRequest { trust: trust?? })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn trust_is_0_to_10_in_hundredths() {
        for good in [json!(0), json!(10), json!(6.5), json!(9.99)] {
            assert!(parse(json!({ "trust": good })).is_ok(), "{good}");
        }
        for bad in [json!(-1), json!(10.01), json!(1.001), json!("5"), json!(1e300)] {
            assert_eq!(faulty_fields(parse(json!({ "trust": bad }))), ["trust"], "{bad}");
        }
        assert_eq!(faulty_fields(parse(json!({"x": 1}))), ["trust", "x"]);
    }
}
