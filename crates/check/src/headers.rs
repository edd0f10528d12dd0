//! The headers that a client gives to a check. All of them count as secrets, because nobody can tell which are.

use std::collections::BTreeMap;
use std::fmt;

use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;
use zeroize::Zeroizing;

const HEADERS_MAX: usize = 32;

/// For all names and values. Many servers refuse a longer head.
const BYTES_MAX: usize = 8 << 10;

/// These describe a body or a connection. A check has no body, and uses its connection for one request.
const IGNORED: [&str; 8] =
    ["connection", "content-length", "expect", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

/// Why a check cannot send a header. It repeats no name either, because a faulty name may contain the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    #[error("must be an object with a string for each name")]
    Form,
    #[error("has a header name that HTTP does not allow")]
    Name,
    #[error("has a header value with a line break or another control character")]
    Value,
    #[error("exceeds the limit of {HEADERS_MAX} headers with {BYTES_MAX} bytes in all")]
    TooMuch,
}

/// One line `name:value` for each header. The registry stores this text.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ProbeHeaders(Zeroizing<String>);

impl fmt::Debug for ProbeHeaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProbeHeaders(..)")
    }
}

impl ProbeHeaders {
    /// Parses the member `headers` of a request or a file. `null` means none.
    pub fn from_json(value: Value) -> Result<Self, HeaderError> {
        let given: Option<BTreeMap<String, String>> = serde_json::from_value(value).map_err(|_| HeaderError::Form)?;
        let mut headers = Self::default();
        given.iter().flatten().try_for_each(|(name, value)| headers.add(name, value)).map(|()| headers)
    }

    /// Adds a header, or another value of one.
    pub fn add(&mut self, name: &str, value: &str) -> Result<(), HeaderError> {
        let name = HeaderName::try_from(name).map_err(|_| HeaderError::Name)?;
        HeaderValue::from_bytes(value.as_bytes()).map_err(|_| HeaderError::Value)?;
        if IGNORED.contains(&name.as_str()) {
            return Ok(());
        }
        let line = [name.as_str(), ":", value.trim_ascii(), "\n"];
        let bytes = self.0.len() + line.iter().map(|part| part.len()).sum::<usize>();
        if self.iter().count() >= HEADERS_MAX || bytes > BYTES_MAX {
            return Err(HeaderError::TooMuch);
        }
        self.0.extend(line);
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The stored form. None if there are no headers.
    pub fn to_text(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|text| !text.is_empty())
    }

    pub fn from_text(text: &str) -> Self {
        Self(Zeroizing::new(text.to_owned()))
    }

    pub(crate) fn contains(&self, name: &HeaderName) -> bool {
        self.iter().any(|(known, _)| known == name.as_str())
    }

    pub(crate) fn to_map(&self) -> HeaderMap {
        let headers = self.iter().filter_map(|(name, value)| {
            let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
            value.set_sensitive(true);
            Some((HeaderName::try_from(name).ok()?, value))
        });
        headers.collect()
    }

    fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_keep_their_values_and_show_none() {
        let mut headers = ProbeHeaders::default();
        for (name, value) in [("X-Key", "a:secret"), ("Content-Length", "7"), ("x-key", " \u{e9} ")] {
            headers.add(name, value).unwrap();
        }
        assert_eq!(headers.to_text(), Some("x-key:a:secret\nx-key:\u{e9}\n"));
        let map = headers.to_map();
        assert_eq!((map.len(), map["x-key"].as_bytes()), (2, &b"a:secret"[..]));
        assert!(!format!("{headers:?} {map:?}").contains("secret"));
    }

    #[test]
    fn headers_are_valid_and_bounded() {
        let mut headers = ProbeHeaders::default();
        assert_eq!(headers.add("a: b", ""), Err(HeaderError::Name));
        assert_eq!(headers.add("a", "b\r\nc: d"), Err(HeaderError::Value));
        assert_eq!(headers.add("a", &"b".repeat(BYTES_MAX)), Err(HeaderError::TooMuch));
        (0..HEADERS_MAX).for_each(|_| headers.add("a", "b").unwrap());
        assert_eq!(headers.add("a", "b"), Err(HeaderError::TooMuch));
    }
}
