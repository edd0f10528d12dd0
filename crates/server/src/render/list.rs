//! Writes JSON lists within the node's memory for responses.

use rollcall_node::{Caller, Error, Node, end_entry};
use serde::Serialize;

/// Returns `start` and then a list with an entry for each item. None if that takes more than `bytes_max`. Call it
/// within [`Node::build`] or a shared answer.
pub(crate) async fn write_list<T>(
    start: &str,
    items: &[T],
    bytes_max: usize,
    write: impl Fn(&T, &mut Vec<u8>),
) -> Option<Vec<u8>> {
    let mut text = [start.as_bytes(), b"["].concat();
    for (n, item) in items.iter().enumerate() {
        if n > 0 {
            text.push(b',');
        }
        write(item, &mut text);
        if text.len() > bytes_max {
            return None;
        }
        end_entry(&mut text).await;
    }
    text.push(b']');
    Some(text)
}

/// The text of an object whose first member is a list, and whose other members are those of `rest`.
pub(crate) async fn list_object<T>(
    node: &Node,
    by: &Caller,
    (name, items): (&str, &[T]),
    write: impl Fn(&T, &mut Vec<u8>),
    rest: &impl Serialize,
) -> Result<Vec<u8>, Error> {
    let start = format!(r#"{{"{name}":"#);
    let text = node.build(by, || write_list(&start, items, usize::MAX, &write)).await?;
    let mut text = text.expect("no text is longer than the largest number");
    let brace = text.len();
    write_json(rest, &mut text);
    if text[brace..] == *b"{}" {
        text.remove(brace);
    } else {
        text[brace] = b',';
    }
    Ok(text)
}

pub(crate) fn write_json(value: &impl Serialize, text: &mut Vec<u8>) {
    serde_json::to_writer(text, value).expect("writing into memory does not fail");
}
