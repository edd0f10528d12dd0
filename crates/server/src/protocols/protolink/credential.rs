//! Reads a request's token: an API key (`X-API-Key`, `Authorization: ApiKey`), a bearer token, or the password of
//! `Basic`.

use axum::http::{HeaderMap, header};
use rollcall_node::{TOKEN_PREFIX, single_header};
use zeroize::Zeroizing;

use crate::http::{API_KEY, decode_password};

/// Returns the token of a request. Clients send an API key in two headers at once. If these differ, or one of them is
/// repeated, the request has no token.
pub(super) fn credential(headers: &HeaderMap) -> Option<Zeroizing<String>> {
    let key = single_header(headers, API_KEY)?.map(str::trim).filter(|key| !key.is_empty());
    let authorization = match single_header(headers, header::AUTHORIZATION.as_str())? {
        Some(text) => Some(authorization_token(text)?),
        None => None,
    };
    match (key, authorization) {
        (Some(key), Some(other)) => (key == other.as_str()).then_some(other),
        (Some(key), None) => Some(Zeroizing::new(key.to_owned())),
        (None, authorization) => authorization,
    }
}

fn authorization_token(text: &str) -> Option<Zeroizing<String>> {
    let (scheme, value) = text.split_once(' ')?;
    let value = value.trim();
    let token = match scheme.to_ascii_lowercase().as_str() {
        "bearer" | "apikey" => Zeroizing::new(value.to_owned()),
        "basic" => password(value)?,
        _ => return None,
    };
    (!token.is_empty()).then_some(token)
}

/// Clients of this protocol send their credentials unchanged: a token, or a name and a token, encoded or not.
fn password(value: &str) -> Option<Zeroizing<String>> {
    if value.starts_with(TOKEN_PREFIX) {
        return Some(Zeroizing::new(value.to_owned()));
    }
    match value.split_once(':') {
        Some((_, password)) => Some(Zeroizing::new(password.to_owned())),
        None => decode_password(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::{HeaderName, HeaderValue};
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    fn token_of(pairs: &[(&'static str, &str)]) -> Option<String> {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_str(value).unwrap());
        }
        credential(&headers).map(|token| token.to_string())
    }

    #[test]
    fn credential_reads_api_keys_bearer_and_basic() {
        let encoded = format!("Basic {}", STANDARD.encode("weather:rctoken-1-2"));
        for pairs in [
            &[("x-api-key", "rctoken-1-2")][..],
            &[("authorization", "ApiKey rctoken-1-2")],
            &[("x-api-key", "rctoken-1-2"), ("authorization", "ApiKey rctoken-1-2")],
            &[("authorization", "Bearer rctoken-1-2")],
            &[("authorization", "bearer  rctoken-1-2 ")],
            &[("authorization", "Basic rctoken-1-2")],
            &[("authorization", "Basic weather:rctoken-1-2")],
            &[("authorization", &encoded)],
        ] {
            assert_eq!(token_of(pairs).as_deref(), Some("rctoken-1-2"), "{pairs:?}");
        }
    }

    #[test]
    fn ambiguous_or_invalid_credentials_give_no_token() {
        let nameless = format!("Basic {}", STANDARD.encode("rctoken-1-2"));
        for pairs in [
            &[][..],
            &[("x-api-key", "")],
            &[("x-api-key", "a"), ("x-api-key", "a")],
            &[("x-api-key", "a"), ("authorization", "ApiKey b")],
            &[("x-api-key", "a"), ("authorization", "Digest a")],
            &[("authorization", "Bearer a"), ("authorization", "Bearer a")],
            &[("authorization", "Bearer")],
            &[("authorization", "Bearer ")],
            &[("authorization", "Basic !")],
            &[("authorization", "Basic name:")],
            &[("authorization", &nameless)],
        ] {
            assert_eq!(token_of(pairs), None, "{pairs:?}");
        }
    }
}
