//! Reads a token that a client sends as the password of `Basic` (RFC 7617). The name before it is anything.

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rollcall_node::single_header;
use zeroize::Zeroizing;

/// None if the request has more than one `Authorization` header.
pub(crate) fn basic_password(headers: &HeaderMap) -> Option<Zeroizing<String>> {
    let (scheme, encoded) = single_header(headers, header::AUTHORIZATION.as_str())??.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") { decode_password(encoded.trim()) } else { None }
}

/// The password in the Base64 of `name:password`, unless it is empty.
pub(crate) fn decode_password(encoded: &str) -> Option<Zeroizing<String>> {
    let decoded = Zeroizing::new(STANDARD.decode(encoded).ok()?);
    let (_, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    (!password.is_empty()).then(|| Zeroizing::new(password.to_owned()))
}
