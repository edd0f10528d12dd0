//! Access tokens and actors in scripts.

use rollcall_registry::{
    AccessRole, AccessToken, AccessTokenCommand, AccessTokenId, Actor, ClusterTime, Grant, Names, NewAccessToken,
    PrincipalId, Reach, Scopes, SecretDigest, State, TenantId, Verb, WriteScope,
};

use super::arguments::Arguments;

/// The command, if the verb is one for access tokens.
pub(super) fn command(verb: &str, arguments: &mut Arguments) -> Result<Option<AccessTokenCommand>, String> {
    Ok(Some(match verb {
        "grant" => AccessTokenCommand::Create { first: arguments.flag("first"), token: token(arguments)? },
        "reset" => AccessTokenCommand::Reset { token: token(arguments)? },
        "rotate" => AccessTokenCommand::Rotate {
            id: AccessTokenId(arguments.subject()?),
            secret: secret(arguments)?,
            overlap_ms: arguments.number("overlap_ms")?.unwrap_or(0),
            within: Grant { reach: within(arguments)?, scopes: scopes(arguments)? },
        },
        "withdraw" if arguments.flag("force") => {
            AccessTokenCommand::RevokeByForce { id: AccessTokenId(arguments.subject()?) }
        }
        "withdraw" => {
            AccessTokenCommand::Revoke { id: AccessTokenId(arguments.subject()?), within: within(arguments)? }
        }
        "use" => {
            let ids =
                arguments.list("tokens").iter().map(|id| id.parse().map(AccessTokenId)).collect::<Result<_, _>>();
            AccessTokenCommand::Used { ids: ids.map_err(|error| format!("tokens: {error}"))? }
        }
        _ => return Ok(None),
    }))
}

fn token(arguments: &mut Arguments) -> Result<NewAccessToken, String> {
    Ok(NewAccessToken {
        id: AccessTokenId(arguments.subject()?),
        secret: secret(arguments)?,
        reach: reach(&arguments.take("reach").unwrap_or_else(|| "default".to_owned()))?,
        role: arguments.word::<AccessRole>("role")?.unwrap_or(AccessRole::Agent),
        scopes: scopes(arguments)?,
        ttl_ms: arguments.number("ttl_ms")?,
        description: arguments.take("description").unwrap_or_default().into(),
        created_by: arguments.take("by").map(|by| PrincipalId::parse(&by).map_err(|e| e.to_string())).transpose()?,
    })
}

fn scopes(arguments: &mut Arguments) -> Result<Scopes, String> {
    let verbs = arguments.words::<Verb>("verbs")?;
    let services = Names { prefixes: arguments.texts("services").into(), ..Names::default() };
    Ok(Scopes { services, verbs: verbs.into(), ..Scopes::default() })
}

/// The reach of the administrator. It defaults to all tenants.
fn within(arguments: &mut Arguments) -> Result<Reach, String> {
    arguments.take("within").map_or(Ok(Reach::All), |text| reach(&text))
}

fn reach(text: &str) -> Result<Reach, String> {
    match text {
        "*" => Ok(Reach::All),
        tenant => TenantId::parse(tenant).map(Reach::Tenant).map_err(|error| error.to_string()),
    }
}

/// Repeats one letter instead of computing SHA-256.
fn secret(arguments: &mut Arguments) -> Result<SecretDigest, String> {
    let text = arguments.take("secret").ok_or("a secret is missing")?;
    Ok(SecretDigest([text.bytes().next().unwrap_or(0); 32]))
}

/// The actor of a write: `by=PRINCIPAL [power=own|tenant|PREFIX,…] [viewer=]`.
pub(super) fn actor(arguments: &mut Arguments) -> Result<Option<Actor>, String> {
    let Some(by) = arguments.take("by") else { return Ok(None) };
    let principal = PrincipalId::parse(&by).map_err(|error| error.to_string())?;
    let prefixes = arguments.texts("power");
    let scope = if prefixes.iter().all(|text| **text == *"own") {
        WriteScope::Own
    } else if prefixes.iter().all(|text| **text == *"tenant") {
        WriteScope::Tenant
    } else {
        let services = Names { prefixes: prefixes.into(), ..Names::default() };
        WriteScope::Visible { services, viewer: arguments.take("viewer").map(Into::into) }
    };
    Ok(Some(Actor { principal, scope }))
}

/// Checks a token, and returns its role and reach or the error.
pub(super) fn admit(state: &State, now: ClusterTime, arguments: &mut Arguments) -> Result<String, String> {
    let (id, secret) = (AccessTokenId(arguments.subject()?), secret(arguments)?);
    Ok(match state.check_access(id, &secret, now) {
        Ok(token) => format!("admitted as {} for {}", token.role, token.reach),
        Err(denied) => format!("denied: {denied}"),
    })
}

pub(super) fn line(token: &AccessToken) -> String {
    let mut line = format!("access {} {} of {}", token.id.0, token.role, token.reach);
    let mut add = |name: &str, value: Option<String>| {
        if let Some(value) = value {
            line.push_str(&format!(" {name} {value}"));
        }
    };
    let listed = |texts: Vec<&str>| (!texts.is_empty()).then(|| texts.join(","));
    add("services", listed(token.scopes.services.texts().collect()));
    add("verbs", listed(token.scopes.verbs.iter().map(|verb| verb.as_str()).collect()));
    add("until", token.expires_at.map(|at| at.to_string()));
    add("former until", token.former.as_ref().map(|former| former.until.to_string()));
    add("by", token.created_by.as_ref().map(ToString::to_string));
    add("used", token.used_at.map(|at| at.to_string()));
    add("revoked", token.revoked_at.map(|at| at.to_string()));
    line
}
