//! The text of a request or an answer with several messages.
//!
//! A batch as one tree could take more memory than a node has for bodies. So only one message is a tree at a time.

use rollcall_api::json::{Raw, TreeSize};
use rollcall_registry::federation::FOREIGN_MESSAGES_MAX;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::http::{Failure, READABLE_LEVELS_MAX, parse_json};
use crate::limits::MESSAGES_PARSED_BYTES_MAX;

/// For each byte of a batch: its strings, and the canonical form and the instance that are kept of each message.
const KEPT_BYTES: usize = 10;

/// For each byte of a message, at most: the copies of names from which its canonical form is built.
const SORTING_BYTES: usize = 24;

/// The most memory that parsing and verifying a request takes.
pub(super) fn parsed_bytes(text: &[u8]) -> usize {
    bytes_for(text, &split_request(text).unwrap_or_else(|| vec![text]))
}

fn bytes_for(text: &[u8], messages: &[&[u8]]) -> usize {
    let tree_bytes = |message: &&[u8]| {
        let bytes = TreeSize::of(message).bytes;
        bytes + bytes.min(SORTING_BYTES * message.len())
    };
    messages.iter().map(tree_bytes).max().unwrap_or_default() + KEPT_BYTES * text.len()
}

pub(super) fn request_text(messages: &[String]) -> Vec<u8> {
    format!(r#"{{"messages":[{}]}}"#, messages.join(",")).into_bytes()
}

/// The messages of a request. `None` if the request is one message by itself, or is faulty.
pub(super) fn split_request(text: &[u8]) -> Option<Vec<&[u8]>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Request<'t> {
        #[serde(borrow)]
        messages: Raw<'t>,
    }
    // serde would also take a list for the members of a struct.
    let object = Some(text).filter(|text| text.trim_ascii_start().starts_with(b"{"))?;
    items(serde_json::from_slice::<Request<'_>>(object).ok()?.messages).filter(|messages| !messages.is_empty())
}

fn items(list: Raw<'_>) -> Option<Vec<&[u8]>> {
    // Counting takes no memory.
    serde_json::from_str::<Vec<IgnoredAny>>(list.get()).ok().filter(|items| items.len() <= FOREIGN_MESSAGES_MAX)?;
    let items: Vec<Raw<'_>> = serde_json::from_str(list.get()).ok()?;
    Some(items.into_iter().map(|item| item.get().as_bytes()).collect())
}

/// Parses a message that had an object and a list around it.
pub(super) fn parse_message(text: &[u8]) -> Result<Value, Failure> {
    parse_json(text, READABLE_LEVELS_MAX - 2)
}

/// A [`rollcall_api::KlpChanges`] whose messages are still text.
pub(super) struct Changes {
    pub(super) messages: Vec<Vec<u8>>,
    pub(super) closing: Vec<u8>,
}

impl Changes {
    pub(super) fn text(messages: &[String], closing: &Value) -> Vec<u8> {
        format!(r#"{{"messages":[{}],"closing":{closing}}}"#, messages.join(",")).into_bytes()
    }

    /// `None` if the text is no such answer, or would take too much memory.
    pub(super) fn split(text: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Answer<'t> {
            #[serde(borrow)]
            messages: Raw<'t>,
            #[serde(borrow)]
            closing: Raw<'t>,
        }
        let answer: Answer<'_> = serde_json::from_slice(text).ok()?;
        let (messages, closing) = (items(answer.messages)?, answer.closing.get().as_bytes());
        let fits = bytes_for(text, &messages).max(bytes_for(text, &[closing])) <= MESSAGES_PARSED_BYTES_MAX;
        fits.then(|| Self { messages: messages.into_iter().map(Vec::from).collect(), closing: closing.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::CARD_PACKED_BYTES_MAX;

    #[test]
    fn largest_batch_of_the_worst_shape_fits() {
        let nested = format!("{}{},", "[".repeat(50), "]".repeat(50));
        let message = |bytes: usize| format!("[{}0]", nested.repeat(bytes / nested.len()));
        // A sender ends a batch with the instance that takes it beyond 256 KiB.
        let messages = [message(256 << 10), message(CARD_PACKED_BYTES_MAX + (8 << 10))];
        assert!(parsed_bytes(&request_text(&messages)) <= MESSAGES_PARSED_BYTES_MAX);
        assert!(Changes::split(&Changes::text(&messages, &Value::Null)).is_some());
        assert!(Changes::split(&Changes::text(&[message(1 << 20)], &Value::Null)).is_none());
    }
}
