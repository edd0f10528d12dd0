//! Reads tokens from request headers. Never from a query: proxies and servers log addresses.

use http::{HeaderMap, header};
use zeroize::Zeroizing;

/// The bearer token of a request. None if the request has more than one `Authorization` header.
pub fn bearer(headers: &HeaderMap) -> Option<Zeroizing<String>> {
    let (scheme, token) = single_header(headers, header::AUTHORIZATION.as_str())??.split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then(|| Zeroizing::new(token.to_owned()))
}

/// A header's value, or `Some(None)` if the request has no such header. None if it is repeated or not text.
pub fn single_header<'h>(headers: &'h HeaderMap, name: &str) -> Option<Option<&'h str>> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Some(None),
        (Some(value), None) => value.to_str().map(Some).ok(),
        (Some(_), Some(_)) => None,
    }
}
