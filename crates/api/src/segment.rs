//! Ids and names in the paths of requests.
//!
//! Browsers, proxies and most libraries remove the segments `.` and `..` from a URL, even if they are percent-encoded.
//! So these travel behind a mark, `%1F`. No id or name has this control character, so it can mean nothing else.

use std::borrow::Cow;

const MARK: char = '\u{1f}';

/// The segment for an id or a name, before it is percent-encoded.
pub fn escape(text: &str) -> Cow<'_, str> {
    if is_dots(text) { format!("{MARK}{text}").into() } else { text.into() }
}

/// The id or name in a segment, after it is percent-decoded.
pub fn unescape(segment: &str) -> &str {
    segment.strip_prefix(MARK).filter(|text| is_dots(text)).unwrap_or(segment)
}

fn is_dots(text: &str) -> bool {
    matches!(text, "." | "..")
}
