//! The targets of a tenant's alerts.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{
    AlertProblem, AlertTargetInfo, AlertTargetRequest, AlertTargetsResponse, DeliveryError, Problem,
    RemoveAlertTargetResponse, SetAlertTargetResponse, TestAlertResponse,
};
use rollcall_node::{Delivery, Node, rfc3339};
use rollcall_registry::{
    AlertForm, AlertProgress, AlertSecret, AlertTarget, SettingChange, TARGET_INTERVAL_MS_MAX, TARGET_URL_BYTES_MAX,
    TargetName,
};
use serde_json::Value;

use crate::http::{
    Failure, Faults, LatestRefusals, PathParam, RequestCaller, WriteRefusals, json, object, with_read_headers,
};
use crate::protocols::native::{change_setting, params, read_body, setting_response, translate};
use crate::registration::check_url;

/// The default time between two alerts about one instance.
const INTERVAL_MS_DEFAULT: u32 = 60_000;

/// List the targets of the tenant's alerts, and the present problems
#[utoipa::path(
    get, path = "/api/alerts", tag = "operators", operation_id = "listAlertTargets",
    responses(
        LatestRefusals,
        (status = 200, description = "The targets without their secrets, and the problems that the caller may see", body = AlertTargetsResponse),
    ),
)]
pub(crate) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    let (deliveries, problems) = tokio::join!(node.deliveries(&by), node.problems(&by));
    // A leader that has just learnt of a target has sent it nothing.
    let delivery = |name: &TargetName| deliveries.as_ref().map(|all| all.get(name).cloned().unwrap_or_default());
    let targets = node.read(&by, |view| {
        let targets = view.targets().map(|(name, target, reported)| info(name, target, reported, delivery(name)));
        targets.collect()
    });
    let answer = AlertTargetsResponse {
        targets,
        problems: problems.worst.into_iter().map(problem_out).collect(),
        problems_total: problems.total,
    };
    Ok(with_read_headers(shown, json(StatusCode::OK, &answer)))
}

/// Set a target for alerts
///
/// A new target gets alerts about later changes. If the target exists, it continues where it was.
#[utoipa::path(
    put, path = "/api/alerts/{name}", tag = "operators", operation_id = "setAlertTarget",
    params(("name" = String, Path, description = "The target's name: 1 to 64 letters, digits, `-`, `_`, `.`, `:`")),
    request_body = AlertTargetRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The target. If the node created a secret, only this answer has it", body = SetAlertTargetResponse),
        (status = 409, description = "`too_many_rulings`: the tenant has 8 targets already", body = Problem),
    ),
)]
pub(crate) async fn set_target(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<TargetName>,
    request: Request,
) -> Result<Response, Failure> {
    let request = read_body(request, &by, parse).await?;
    let mut faults = Faults::default();
    if let Err(error) = node.check_alert_url(&request.url) {
        faults.push("url".to_owned(), error.to_string());
    }
    if request.url.len() > TARGET_URL_BYTES_MAX {
        faults.push("url".to_owned(), format!("is longer than {TARGET_URL_BYTES_MAX} bytes"));
    }
    if !faults.is_empty() {
        return Err(Failure::from_faults(faults));
    }
    node.wait_for_latest(&by).await?;
    let known = node.read(&by, |view| view.target(&name).map(|target| target.secret.clone()));
    let given = request.secret.as_deref().and_then(AlertSecret::parse);
    let (secret, created) = match given.or(known) {
        Some(secret) => (secret, None),
        None => {
            let bytes: [u8; 32] = rand::random();
            let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            (AlertSecret::parse(&text).expect("64 digits are a secret"), Some(text))
        }
    };
    let target = AlertTarget {
        url: request.url.into(),
        form: request.format.map_or(AlertForm::Json, translate::alert_form_in),
        secret,
        interval_ms: request.interval_ms.unwrap_or(INTERVAL_MS_DEFAULT),
    };
    let change = SettingChange::Target { name: name.clone(), target: Some(target.clone()) };
    let outcome = change_setting(&node, &by, change).await?;
    let reported = node.read(&by, |view| {
        view.targets().find(|(known, ..)| **known == name).map(|(.., reported)| reported).unwrap_or_default()
    });
    let answer = SetAlertTargetResponse { target: info(&name, &target, reported, None), secret: created };
    Ok(setting_response(outcome, &answer))
}

/// Remove a target for alerts
#[utoipa::path(
    delete, path = "/api/alerts/{name}", tag = "operators", operation_id = "removeAlertTarget",
    params(("name" = String, Path, description = "The target's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "The target does not exist any more, or never did", body = RemoveAlertTargetResponse),
    ),
)]
pub(crate) async fn remove(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<TargetName>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let change = SettingChange::Target { name: name.clone(), target: None };
    let outcome = change_setting(&node, &by, change).await?;
    let answer = RemoveAlertTargetResponse { name: name.as_str().to_owned(), removed: outcome.changed };
    Ok(setting_response(outcome, &answer))
}

/// Send a test alert
///
/// The node that gets this request sends the alert, once.
#[utoipa::path(
    post, path = "/api/alerts/{name}/test", tag = "operators", operation_id = "testAlertTarget",
    params(("name" = String, Path, description = "The target's name")),
    responses(
        LatestRefusals,
        (status = 200, description = "Whether the target accepted it", body = TestAlertResponse),
        (status = 404, description = "`not_found`", body = Problem),
    ),
)]
pub(crate) async fn test(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<TargetName>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let (delivered, status, error) = match node.test_alert(&by, &name).await? {
        Some(Ok(status)) => (true, Some(status), None),
        Some(Err(error)) => (false, error.status(), Some(error.to_string())),
        None => (false, None, Some("the target did not answer in time".to_owned())),
    };
    let answer = TestAlertResponse { name: name.as_str().to_owned(), delivered, status, error };
    Ok(json(StatusCode::OK, &answer))
}

fn info(
    name: &TargetName,
    target: &AlertTarget,
    reported: AlertProgress,
    delivery: Option<Delivery>,
) -> AlertTargetInfo {
    let waiting = delivery.as_ref().map(|delivery| delivery.waiting);
    let Delivery { last_success, last_error, .. } = delivery.unwrap_or_default();
    AlertTargetInfo {
        name: name.as_str().to_owned(),
        url: target.url.to_string(),
        format: translate::alert_form_out(target.form),
        interval_ms: target.interval_ms,
        told_revision: reported.revision.0,
        waiting,
        last_success_at: last_success.map(rfc3339),
        last_error: last_error.map(|(at, detail)| DeliveryError { at: rfc3339(at), detail }),
    }
}

fn problem_out(problem: rollcall_node::Problem) -> AlertProblem {
    let registration = problem.instance.as_ref().map(|instance| instance.registration());
    AlertProblem {
        kind: problem.kind,
        service_id: registration.as_ref().map(|it| it.id.to_owned()),
        service_name: registration.as_ref().map(|it| it.name.to_owned()),
        since: rfc3339(problem.since),
        since_or_earlier: problem.or_earlier,
    }
}

fn parse(body: Value) -> Result<AlertTargetRequest, Faults> {
    object(body, |fields| {
        let request = AlertTargetRequest {
            url: fields.required("url", check_url).unwrap_or_default(),
            format: fields.word("format"),
            secret: fields.text("secret"),
            interval_ms: fields.number("interval_ms", 0, TARGET_INTERVAL_MS_MAX),
        };
        if request.secret.as_ref().is_some_and(|secret| AlertSecret::parse(secret).is_none()) {
            fields.fault("secret", "must have 16 to 128 bytes and no control characters");
        }
        Some(request)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn targets_need_a_valid_url_and_secret() {
        let whole =
            json!({"url": "http://a", "format": "alertmanager", "secret": "0123456789abcdef", "interval_ms": 0});
        assert!(parse(whole).is_ok() && parse(json!({"url": "http://a"})).is_ok());
        for url in [json!(null), json!("pager:9093/alerts"), json!("http:///alerts"), json!("https://pager:99999")] {
            assert_eq!(faulty_fields(parse(json!({ "url": url }))), ["url"], "{url}");
        }
        let bad = json!({"url": 1, "format": "xml", "secret": "short", "interval_ms": 86_400_001, "x": 1});
        assert_eq!(faulty_fields(parse(bad)), ["url", "format", "interval_ms", "secret", "x"]);
    }
}
