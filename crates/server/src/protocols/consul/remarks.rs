//! Cuts and cleans the texts that come with a failure or a maintenance.
//!
//! Programs send an error or a dump of their stacks there. If the node refused such a text, the service would stay in
//! service just when it has failed.

use std::fmt;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Uri, header};
use bytes::Bytes;
use futures_util::TryStreamExt;
use rollcall_registry::health::REASON_BYTES_MAX;
use rollcall_registry::health::checks::{CHECK_TEXT_BYTES_MAX, OUTPUT_BYTES_MAX};
use serde::Deserializer;
use serde::de::Visitor;

/// The members of a body that only people read, with the bytes that the registry keeps of each.
const REMARKS: [(&str, usize); 2] = [("Output", OUTPUT_BYTES_MAX), ("Notes", CHECK_TEXT_BYTES_MAX)];

/// Objects whose members users name. One of these may be named like a remark.
const USERS_MAPS: [&str; 3] = ["Meta", "NodeMeta", "Header"];

/// Longer than all names above.
const NAME_BYTES_MAX: usize = 16;

/// The longest escape of JSON, such as `\u001b`.
const ESCAPE_BYTES_MAX: usize = 6;

/// The first value of a query parameter, with a replacement for bytes that are not UTF-8.
pub(super) fn in_query(uri: &Uri, name: &str) -> String {
    let mut pairs = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    pairs.find(|(given, _)| given == name).map(|(_, text)| text.into_owned()).unwrap_or_default()
}

/// The reason for a maintenance. Tables and logs show it, so it is one short line.
pub(super) fn reason(uri: &Uri) -> Option<Box<str>> {
    let line = in_query(uri, "reason").replace(char::is_control, " ");
    (!line.is_empty()).then(|| line[..line.floor_char_boundary(REASON_BYTES_MAX)].into())
}

/// Cuts the remarks of a JSON body while it arrives, so that only the request's deadline limits their length. Unless the
/// whole body fits into `bytes_max`, they share half of that, and leave the rest to the other members.
pub(super) fn cut_in_body(mut request: Request, bytes_max: usize) -> Request {
    let declared = request.headers_mut().remove(header::CONTENT_LENGTH);
    let declared_bytes = declared.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    let bytes_left = if declared_bytes.is_some_and(|bytes| bytes <= bytes_max) { bytes_max } else { bytes_max / 2 };
    let mut cutter = Cutter { bytes_left, ..Cutter::default() };
    request.map(|body| Body::from_stream(body.into_data_stream().map_ok(move |chunk| cutter.pass(&chunk))))
}

#[derive(Clone, Copy, Default)]
enum Place {
    #[default]
    BetweenStrings,
    InRemark {
        bytes_max: usize,
    },
    InOtherString,
}

/// Passes JSON on, except for its remarks. It checks nothing, because the parser will.
#[derive(Default)]
struct Cutter {
    place: Place,
    follows_backslash: bool,
    /// The beginning of the present or the last string, without its quotes.
    string: Vec<u8>,
    /// Whether that string was the name of the value that comes next.
    awaits_value: bool,
    depth: usize,
    /// The depth around the one of [`USERS_MAPS`] that is open.
    users_map_depth: Option<usize>,
    bytes_left: usize,
}

impl Cutter {
    fn pass(&mut self, chunk: &[u8]) -> Bytes {
        let mut passed = Vec::new();
        for &byte in chunk {
            match self.place {
                Place::BetweenStrings => self.pass_structure(byte, &mut passed),
                Place::InRemark { .. } | Place::InOtherString => self.pass_string(byte, &mut passed),
            }
        }
        passed.into()
    }

    fn is_value_of(&self, name: &str) -> bool {
        self.awaits_value && name.as_bytes().eq_ignore_ascii_case(&self.string)
    }

    fn pass_structure(&mut self, byte: u8, passed: &mut Vec<u8>) {
        match byte {
            b'"' => {
                let remark =
                    REMARKS.iter().find(|(name, _)| self.users_map_depth.is_none() && self.is_value_of(name));
                self.place = remark.map_or(Place::InOtherString, |&(_, bytes_max)| Place::InRemark { bytes_max });
                self.string.clear();
            }
            b'{' | b'[' => {
                if USERS_MAPS.iter().any(|name| self.is_value_of(name)) {
                    self.users_map_depth.get_or_insert(self.depth);
                }
                self.depth += 1;
            }
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                self.users_map_depth.take_if(|depth| *depth == self.depth);
            }
            _ => {}
        }
        if !byte.is_ascii_whitespace() {
            self.awaits_value = byte == b':';
        }
        if !matches!(self.place, Place::InRemark { .. }) {
            passed.push(byte);
        }
    }

    fn pass_string(&mut self, byte: u8, passed: &mut Vec<u8>) {
        let remark_bytes_max = if let Place::InRemark { bytes_max } = self.place { Some(bytes_max) } else { None };
        let is_end = byte == b'"' && !self.follows_backslash;
        self.follows_backslash = byte == b'\\' && !self.follows_backslash;
        let kept_bytes_max = remark_bytes_max.map_or(NAME_BYTES_MAX, |bytes_max| bytes_max * ESCAPE_BYTES_MAX);
        if is_end {
            self.place = Place::BetweenStrings;
        } else if self.string.len() < kept_bytes_max {
            self.string.push(byte);
        }
        match remark_bytes_max {
            None => passed.push(byte),
            Some(bytes_max) if is_end => self.pass_remark(bytes_max, passed),
            Some(_) => {}
        }
    }

    fn pass_remark(&mut self, bytes_max: usize, passed: &mut Vec<u8>) {
        let remark = unescape(&self.string);
        let remark = &remark[..remark.floor_char_boundary(bytes_max)];
        let json = serde_json::to_vec(remark).expect("a text has no failing serializer");
        match self.bytes_left.checked_sub(json.len()) {
            Some(bytes_left) => {
                self.bytes_left = bytes_left;
                passed.extend(json);
            }
            None => passed.extend(br#""""#),
        }
    }
}

/// The text of a JSON string, which may end within an escape. As in Go, what is not Unicode gets a replacement.
fn unescape(string: &[u8]) -> String {
    let without_end = |dropped_bytes: usize| {
        let quoted = [b"\"", &string[..string.len().checked_sub(dropped_bytes)?], b"\""].concat();
        serde_json::Deserializer::from_slice(&quoted).deserialize_bytes(LossyText).ok()
    };
    (0..ESCAPE_BYTES_MAX).find_map(without_end).unwrap_or_else(|| String::from_utf8_lossy(string).into_owned())
}

/// serde_json refuses half of a surrogate pair and a control character in a text, but not in bytes.
struct LossyText;

impl Visitor<'_> for LossyText {
    type Value = String;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<String, E> {
        Ok(String::from_utf8_lossy(bytes).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cut(body: &[u8], bytes_max: usize, chunk_bytes: usize) -> Value {
        let mut cutter = Cutter { bytes_left: bytes_max, ..Cutter::default() };
        let passed: Vec<u8> = body.chunks(chunk_bytes).flat_map(|chunk| cutter.pass(chunk)).collect();
        serde_json::from_slice(&passed).unwrap()
    }

    #[test]
    fn only_remarks_are_cut_wherever_the_chunks_end() {
        let long = "a\"\\\u{1}é".repeat(5_000);
        let body = |output: &str, notes: &str| {
            json!({"Checks": [{"notes": notes, "Name": "Output", "Header": {"Notes": [long]}}],
                "Meta": {"Notes": long}, "Output": output, "Tags": ["Output", long]})
        };
        let sent = serde_json::to_vec_pretty(&body(&long, &long)).unwrap();
        for chunk_bytes in [1, 7, sent.len()] {
            assert_eq!(
                cut(&sent, usize::MAX, chunk_bytes),
                body(&long[..OUTPUT_BYTES_MAX], &long[..CHECK_TEXT_BYTES_MAX])
            );
        }
    }

    #[test]
    fn remark_may_have_any_bytes() {
        for (string, text) in [
            (&b"a\xffb"[..], "a\u{fffd}b"),
            (br"\ud83d\ude00 \ud83d", "\u{1f600} \u{fffd}\u{fffd}\u{fffd}"),
            (b"line\nbreak", "line\nbreak"),
            (br"C:\Windows\system32", r"C:\Windows\system32"),
        ] {
            assert_eq!(cut(&[br#"{"Output":""#, string, br#""}"#].concat(), 100, 3), json!({"Output": text}));
        }
    }

    #[test]
    fn remarks_share_their_room() {
        let body = br#"[{"Output": "123456"}, {"Output": "123456"}, {"Output": "12"}]"#;
        assert_eq!(cut(body, 12, 5), json!([{"Output": "123456"}, {"Output": ""}, {"Output": "12"}]));
    }
}
