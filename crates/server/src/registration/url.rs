//! Checks that clients can open a URL.

use rollcall_registry::NameError;
use rollcall_registry::ids::check_name;

use super::URL_BYTES_MAX;

/// URLs with these schemes must have a host.
const WEB_SCHEMES: [&str; 4] = ["http", "https", "ws", "wss"];

#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error(transparent)]
    Text(#[from] NameError),
    #[error("must begin with a scheme, as in `http://host:port`")]
    SchemeMissing,
    #[error("must name a host, as in `http://host:port`")]
    HostMissing,
    #[error("must have a port from 0 to 65535")]
    WrongPort,
}

pub(super) type UrlRule = fn(&str) -> Result<(), UrlError>;

pub(super) fn any_text(text: &str) -> Result<(), UrlError> {
    Ok(check_name(text, URL_BYTES_MAX)?)
}

pub(crate) fn check_url(text: &str) -> Result<(), UrlError> {
    any_text(text)?;
    match split_scheme(text) {
        Some((scheme, rest)) if is_scheme(scheme) && !rest.is_empty() => check_address(scheme, rest),
        _ => Err(UrlError::SchemeMissing),
    }
}

/// An endpoint is a path below the instance's URL, or a URL of its own.
pub(super) fn check_endpoint(text: &str) -> Result<(), UrlError> {
    any_text(text)?;
    split_scheme(text).map_or(Ok(()), |(scheme, rest)| check_address(scheme, rest))
}

/// Splits at the first colon, unless a path, query or fragment begins before it.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = text.split_at(text.bytes().position(|b| matches!(b, b':' | b'/' | b'?' | b'#'))?);
    Some((scheme, rest.strip_prefix(':')?))
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'-' | b'.'))
}

fn before_path(text: &str) -> &str {
    let end = text.bytes().position(|b| matches!(b, b'/' | b'\\' | b'?' | b'#'));
    &text[..end.unwrap_or(text.len())]
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

fn check_address(scheme: &str, rest: &str) -> Result<(), UrlError> {
    // `localhost:8080` is a host with a port, although `localhost` could be a scheme.
    if is_number(before_path(rest)) {
        return Err(UrlError::SchemeMissing);
    }
    if !WEB_SCHEMES.iter().any(|web| scheme.eq_ignore_ascii_case(web)) {
        return Ok(());
    }
    // URL libraries follow browsers: they find a host in `http:///x`, and refuse names such as `web.1`.
    let authority = rest.strip_prefix("//").map(before_path).unwrap_or_default();
    let address = authority.rsplit('@').next().unwrap_or_default();
    let (host, port) = match address.rsplit_once(':') {
        // The colons of an IPv6 address are in brackets.
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    let is_ipv6 = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || host.contains(char::is_whitespace) || host.contains(':') && !is_ipv6 {
        return Err(UrlError::HostMissing);
    }
    let is_port = port.is_empty() || is_number(port) && port.parse::<u16>().is_ok();
    if is_port { Ok(()) } else { Err(UrlError::WrongPort) }
}
