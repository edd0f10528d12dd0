//! Issuers of JSON Web Tokens, and binding rules.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{BindingChange, BindingRule, BindingRuleList, Issuer, IssuerList, Problem};
use rollcall_node::{Node, issuer_faults, rule_faults};
use rollcall_registry::access::{SCOPE_CAPABILITIES_MAX, SCOPE_SERVICES_MAX};
use rollcall_registry::binding::{
    self as stored, BINDING_TEXT_BYTES_MAX, Binding, BindingCommand, BindingKey, ISSUER_FILE_BYTES_MAX,
    IdentitySource, RULE_MATCHES_MAX,
};
use rollcall_registry::ids::check_name;
use rollcall_registry::{AccessRole, BindingName, NameError, SettingOutcome, Verb};
use serde_json::Value;

use crate::http::{
    Failure, Faults, Fields, LatestRefusals, PathParam, RequestCaller, WriteRefusals, json, object, with_read_headers,
};
use crate::protocols::native::{params, read_body, setting_response};

/// List the issuers of JSON Web Tokens
#[utoipa::path(
    get, path = "/api/issuers", tag = "tokens", operation_id = "listIssuers",
    responses(LatestRefusals, (status = 200, description = "The issuers, without their tokens", body = IssuerList)),
)]
pub(crate) async fn issuers(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    let mut list = IssuerList::default();
    list.warnings = node.issuer_warnings(&by)?;
    for (name, issuer) in node.issuers(&by)? {
        let out = list.issuers.entry(name.to_string()).or_default();
        (out.url, out.discovery_url, out.ca_pem) = (issuer.url, issuer.discovery_url, issuer.ca_pem);
        (out.jwks_url, out.jwks) = (issuer.jwks_url, issuer.jwks);
    }
    Ok(with_read_headers(shown, json(StatusCode::OK, &list)))
}

/// Add or replace an issuer
///
/// The node then tries to fetch the keys. If it cannot, the issuer stays, and the response has a warning.
#[utoipa::path(
    put, path = "/api/issuers/{name}", tag = "tokens", operation_id = "setIssuer",
    params(("name" = String, Path, description = "The issuer's name: 1 to 64 letters, digits, `-`, `_`, `.`")),
    request_body = Issuer,
    responses(
        WriteRefusals,
        (status = 200, description = "The issuer is stored", body = BindingChange),
        (status = 409, description = "`too_many_rulings`: there are 64 issuers already", body = Problem),
    ),
)]
pub(crate) async fn set_issuer(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<BindingName>,
    request: Request,
) -> Result<Response, Failure> {
    let issuer = read_body(request, &by, parse_issuer).await?;
    let outcome =
        node.change_binding(&by, BindingCommand::Put(Binding::Issuer(name.clone(), issuer.clone().into()))).await?;
    Ok(changed(outcome, node.binding_obstacle(&by, Some((&name, &issuer))).await))
}

/// Remove an issuer and its binding rules
#[utoipa::path(
    delete, path = "/api/issuers/{name}", tag = "tokens", operation_id = "removeIssuer",
    params(("name" = String, Path, description = "The issuer's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "The issuer does not exist any more, or never did", body = BindingChange),
    ),
)]
pub(crate) async fn remove_issuer(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<BindingName>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    Ok(changed(node.change_binding(&by, BindingCommand::Remove(BindingKey::Issuer(name))).await?, None))
}

/// List the binding rules
#[utoipa::path(
    get, path = "/api/binding-rules", tag = "tokens", operation_id = "listBindingRules",
    responses(LatestRefusals, (status = 200, description = "The rules", body = BindingRuleList)),
)]
pub(crate) async fn rules(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    let mut list = BindingRuleList::default();
    list.rules = node.binding_rules(&by)?.into_iter().map(|(name, rule)| (name.to_string(), to_wire(rule))).collect();
    let faults = list.rules.iter().filter_map(|(name, rule)| Some((name.clone(), rule.missing_condition()?.into())));
    list.faults = faults.collect();
    Ok(with_read_headers(shown, json(StatusCode::OK, &list)))
}

/// Add or replace a binding rule
///
/// Nodes try the rules in the order of their names. The first one that applies decides.
#[utoipa::path(
    put, path = "/api/binding-rules/{name}", tag = "tokens", operation_id = "setBindingRule",
    params(("name" = String, Path, description = "The rule's name: 1 to 64 letters, digits, `-`, `_`, `.`")),
    request_body = BindingRule,
    responses(
        WriteRefusals,
        (status = 200, description = "The rule is stored", body = BindingChange),
        (status = 409, description = "`too_many_rulings`: there are 256 rules already", body = Problem),
    ),
)]
pub(crate) async fn set_rule(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<BindingName>,
    request: Request,
) -> Result<Response, Failure> {
    let rule = read_body(request, &by, parse_rule).await?;
    if let Some(issuer) = rule.issuer() {
        node.wait_for_latest(&by).await?;
        if !node.issuers(&by)?.iter().any(|(known, _)| known == issuer) {
            let mut faults = Faults::default();
            faults.push("issuer", format!("there is no issuer `{issuer}`: add it by `rollcall issuer set`"));
            return Err(Failure::from_faults(faults));
        }
    }
    let outcome = node.change_binding(&by, BindingCommand::Put(Binding::Rule(name, rule.into()))).await?;
    Ok(changed(outcome, node.binding_obstacle(&by, None).await))
}

/// Remove a binding rule
///
/// The streams that callers opened by it end.
#[utoipa::path(
    delete, path = "/api/binding-rules/{name}", tag = "tokens", operation_id = "removeBindingRule",
    params(("name" = String, Path, description = "The rule's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "The rule does not exist any more, or never did", body = BindingChange),
    ),
)]
pub(crate) async fn remove_rule(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<BindingName>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    Ok(changed(node.change_binding(&by, BindingCommand::Remove(BindingKey::Rule(name))).await?, None))
}

fn to_wire(rule: stored::BindingRule) -> BindingRule {
    let mut out = BindingRule::default();
    (out.issuer, out.audience) = (rule.issuer().map(ToString::to_string), rule.audience().map(str::to_owned));
    out.audience_claim = rule.audience_claim().map(str::to_owned);
    out.certificate = rule.source == IdentitySource::Certificate;
    out.matches = rule.matches.into_iter().collect();
    (out.tenant, out.role) = (rule.tenant, rule.role.to_string());
    (out.services, out.capabilities) = (rule.services, rule.capabilities);
    out.verbs = rule.verbs.iter().map(ToString::to_string).collect();
    out
}

fn changed(outcome: SettingOutcome, warning: Option<String>) -> Response {
    let mut answer = BindingChange::default();
    (answer.changed, answer.warning) = (outcome.changed, warning);
    setting_response(outcome, &answer)
}

fn check_text(text: &str) -> Result<(), NameError> {
    check_name(text, BINDING_TEXT_BYTES_MAX)
}

fn check_file(text: &str) -> Result<(), NameError> {
    match text.len() {
        0 => Err(NameError::Empty),
        1..=ISSUER_FILE_BYTES_MAX => Ok(()),
        bytes => Err(NameError::TooLong { bytes, max: ISSUER_FILE_BYTES_MAX }),
    }
}

fn parse_issuer(body: Value) -> Result<stored::Issuer, Faults> {
    object(body, |fields| {
        let url = fields.required("url", check_text);
        let [discovery_url, jwks_url] = ["discovery_url", "jwks_url"].map(|name| fields.checked(name, check_text));
        let [jwks, ca_pem, token] = ["jwks", "ca_pem", "token"].map(|name| fields.checked(name, check_file));
        let issuer = stored::Issuer { url: url?, discovery_url, jwks_url, jwks, ca_pem, token };
        issuer_faults(&issuer).into_iter().for_each(|(field, fault)| fields.fault(field, fault));
        Some(issuer)
    })
}

fn parse_rule(body: Value) -> Result<stored::BindingRule, Faults> {
    object(body, |fields| {
        let (source, matches) = (parse_source(fields), parse_matches(fields));
        let tenant = fields.required("tenant", check_text);
        let role = fields.required("role", |role| role.parse::<AccessRole>().map(drop));
        let services = fields.texts("services", SCOPE_SERVICES_MAX, check_text).unwrap_or_default();
        let capabilities = fields.texts("capabilities", SCOPE_CAPABILITIES_MAX, check_text).unwrap_or_default();
        let verbs = fields.texts("verbs", Verb::ALL.len(), |verb| verb.parse::<Verb>().map(drop)).unwrap_or_default();
        let verbs = verbs.iter().filter_map(|verb| verb.parse().ok()).collect();
        let (source, tenant, role) = (source?, tenant?, role?.parse().ok()?);
        let rule = stored::BindingRule { source, matches, tenant, role, services, capabilities, verbs };
        rule_faults(&rule).into_iter().for_each(|(field, fault)| fields.fault(field, fault));
        Some(rule)
    })
}

fn parse_source(fields: &mut Fields<'_>) -> Option<IdentitySource> {
    if fields.boolean("certificate") == Some(true) {
        for name in ["issuer", "audience", "audience_claim"] {
            if fields.take(name).is_some() {
                fields.fault(name, "cannot be combined with certificate");
            }
        }
        return Some(IdentitySource::Certificate);
    }
    let issuer = fields.required("issuer", |name| BindingName::parse(name).map(drop));
    let claim = fields.checked("audience_claim", check_text).filter(|claim| claim != "aud");
    let audience = fields.required("audience", check_text)?;
    let issuer = BindingName::parse(&issuer?).ok()?;
    Some(match claim {
        Some(claim) => IdentitySource::JwtByClaim { issuer, audience, claim },
        None => IdentitySource::Jwt { issuer, audience },
    })
}

fn parse_matches(fields: &mut Fields<'_>) -> Vec<(String, String)> {
    let given = fields.object("match").unwrap_or_default();
    if given.len() > RULE_MATCHES_MAX {
        fields.fault("match", format!("has {} claims, at most {RULE_MATCHES_MAX} are allowed", given.len()));
    }
    let mut matches = Vec::new();
    for (claim, pattern) in given.into_iter().take(RULE_MATCHES_MAX) {
        match pattern {
            Value::String(pattern) => match check_text(&claim).and(check_text(&pattern)) {
                Ok(()) => matches.push((claim, pattern)),
                Err(error) => fields.fault("match", format!("a claim or pattern {error}")),
            },
            _ => fields.fault("match", "each pattern must be a string"),
        }
    }
    matches.sort_unstable();
    matches
}
