//! `rollcall token`.

use std::time::Duration;

use rollcall_api::{AccessToken, AccessTokens, IssuedToken, RotateTokenRequest, TokenStatus};
use rollcall_client::Client;
use serde_json::{Map, Value, json};

use super::{attempt, client_for_tenant, format_duration, token_id, token_reset};
use crate::args::{Global, Token, TokenCreate, TokenRotate};
use crate::failure::Failure;
use crate::output::{self, Format, Table};

pub(super) async fn run(global: &Global, args: Token) -> Result<(), Failure> {
    // `--tenant` names the tenant of the new token. That may be `*`, which no request can have.
    let client = || client_for_tenant(global, None);
    match args {
        Token::Create(args) => create(global, &client()?, args).await,
        Token::List => {
            let tokens = attempt("list the tokens", client()?.access_tokens().await)?;
            output::show(global.output, &tokens, describe)
        }
        Token::Revoke { id, force } => {
            let id = token_id(&id);
            let revoked = match force {
                true => client()?.revoke_token_by_force(id).await,
                false => client()?.revoke_token(id).await,
            };
            let revoked = attempt(format!("revoke token `{id}`"), revoked)?;
            output::show(global.output, &revoked, |revoked| format!("token {} was revoked\n", revoked.id))
        }
        Token::Rotate(TokenRotate { id, overlap }) => {
            let id = token_id(&id);
            let request = RotateTokenRequest { overlap_ms: overlap.map(ms) };
            let rotated = attempt(format!("rotate token `{id}`"), client()?.rotate_access_token(id, &request).await)?;
            let old_secret = overlap.map_or_else(
                || "the old secret is no longer valid".to_owned(),
                |overlap| format!("the old secret is valid for another {}", format_duration(ms(overlap))),
            );
            show_secret(
                global,
                &rotated,
                &format!("token {id} has a new secret, which is shown only once; {old_secret}"),
            )
        }
        Token::Reset(args) => token_reset::run(global, &args).await,
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

async fn create(global: &Global, client: &Client, args: TokenCreate) -> Result<(), Failure> {
    let TokenCreate { role, services, exact_services, capabilities, verbs, ttl, description } = args;
    let tenant = match &global.tenant {
        Some(named) => named.clone(),
        None => own_tenant(client).await?,
    };
    // The node validates the values, and reports all errors at once.
    let mut request = Map::from_iter([("role".to_owned(), Value::from(role))]);
    let mut add = |name: &str, value: Option<Value>| {
        if let Some(value) = value {
            request.insert(name.to_owned(), value);
        }
    };
    add("tenant", Some(tenant.into()));
    add("services", (!services.is_empty()).then(|| json!(services)));
    add("exact_services", (!exact_services.is_empty()).then(|| json!(exact_services)));
    add("capabilities", (!capabilities.is_empty()).then(|| json!(capabilities)));
    add("verbs", (!verbs.is_empty()).then(|| json!(verbs)));
    add("ttl_ms", ttl.map(|ttl| json!(ms(ttl))));
    add("description", description.map(Value::from));
    let created = attempt("create a token", client.create_access_token(&Value::Object(request)).await)?;
    let info = &created.info;
    let reach = if info.tenant == "*" { "all tenants".to_owned() } else { format!("tenant {}", info.tenant) };
    let life = info
        .expires_in_ms
        .map_or_else(|| "until it is revoked".to_owned(), |ms| format!("for {}", format_duration(ms)));
    let role = word(&info.role);
    show_secret(
        global,
        &created,
        &format!("token {} has role {role} for {reach}, {life}; it is shown only once", info.id),
    )
}

/// The request always names a tenant, because a node of the previous release would otherwise give the caller's `*`.
async fn own_tenant(client: &Client) -> Result<String, Failure> {
    let caller = attempt("ask for the tenant of this client", client.caller_rights().await)?;
    Ok(if caller.tenant == "*" { "default".to_owned() } else { caller.tenant })
}

/// Prints only the token on standard output, so that scripts can store it in a variable.
fn show_secret(global: &Global, created: &IssuedToken, note: &str) -> Result<(), Failure> {
    if global.output == Format::Table {
        output::note(&format!("note: {note}"));
    }
    output::show(global.output, created, |created| format!("{}\n", created.token))
}

/// Returns the value as it is in JSON.
pub(super) fn word(value: &impl serde::Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(Value::String(word)) => word,
        _ => String::new(),
    }
}

fn describe(answer: &AccessTokens) -> String {
    if answer.tokens.is_empty() {
        return "no tokens\n".to_owned();
    }
    let mut table = Table::new(&["ID", "TENANT", "ROLE", "SERVICES", "VERBS", "STATUS", "LEFT", "LAST USED", "FOR"]);
    let listed = |texts: Vec<String>| if texts.is_empty() { "any".to_owned() } else { texts.join(",") };
    for token @ AccessToken { more_verbs, capabilities, .. } in &answer.tokens {
        let services = listed(token.service_patterns());
        let left = match (token.status, token.expires_in_ms) {
            (TokenStatus::Active, Some(ms)) => format_duration(ms),
            (TokenStatus::Active, None) | (TokenStatus::Expired | TokenStatus::Revoked, _) => "-".to_owned(),
        };
        table.row(vec![
            token.id.clone(),
            token.tenant.clone(),
            word(&token.role),
            if capabilities.is_empty() {
                services
            } else {
                format!("{services} offering {}", capabilities.join(","))
            },
            listed(token.verbs.iter().map(word).chain(more_verbs.iter().cloned()).collect()),
            word(&token.status),
            left,
            token.last_used_at.clone().unwrap_or_else(|| "never".to_owned()),
            token.description.clone(),
        ]);
    }
    table.render()
}
