//! Parses the messages of an MCP server. A tree of small JSON values takes 30 to 150 times the memory of its text. So
//! tools stay text, only one of them is a tree at a time, and no tree is large.

use rmcp::model::Tool;
use rollcall_api::json::{Raw, TreeSize};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::ReadError;

/// The JSON names and values of one tool or card. Usual schemas with so many are twice as long as a registration can
/// be. The tree takes 10 to 30 MB.
pub const DOCUMENT_VALUES_MAX: usize = 100_000;

/// Of a response without its tools, which becomes a tree. Servers introduce themselves with about 50.
const OTHER_VALUES_MAX: usize = 1_024;

/// No more valid ones fit into the answers of one read.
pub(crate) const TOOLS_MAX: usize = 1 << 16;

pub(crate) struct Answer {
    /// Its list of tools is empty.
    pub(crate) result: Value,
    pub(crate) tools: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Envelope<T> {
    method: Option<IgnoredAny>,
    result: Option<T>,
}

#[derive(Deserialize)]
struct Page<'t> {
    #[serde(borrow)]
    tools: Vec<Raw<'t>>,
}

/// None if the text is no response.
pub(crate) fn parse_response(text: &[u8]) -> Result<Option<Answer>, ReadError> {
    let Ok(text) = str::from_utf8(text) else { return Ok(None) };
    let page = serde_json::from_str::<Envelope<Page<'_>>>(text).ok().and_then(|envelope| envelope.result);
    let tools = page.as_ref().map_or(&[][..], |page| &page.tools);
    let start = |tool: Raw<'_>| tool.get().as_ptr().addr() - text.as_ptr().addr();
    let (from, to) = tools.last().map_or((0, 0), |&last| (start(tools[0]), start(last) + last.get().len()));
    let rest = [&text[..from], &text[to..]].concat();
    if tools.len() > TOOLS_MAX || TreeSize::of(rest.as_bytes()).values > OTHER_VALUES_MAX {
        let is_response = serde_json::from_str::<Envelope<IgnoredAny>>(&rest).is_ok_and(|it| it.method.is_none());
        return if is_response { Err(ReadError::TooLarge) } else { Ok(None) };
    }
    let message = rollcall_api::json::from_str(&rest).ok().filter(|it: &Value| it["jsonrpc"] == "2.0");
    let Some(mut message) = message else { return Ok(None) };
    if let Some(code) = message["error"]["code"].as_i64() {
        return Err(i32::try_from(code).map_or(ReadError::NoAnswer, ReadError::Rpc));
    }
    let tools = page.map(|page| page.tools.iter().map(|tool| normalized(tool.get())).collect());
    Ok(message.get_mut("result").map(|result| Answer { result: result.take(), tools }))
}

/// Without blanks and unknown members. Empty if the tool is invalid, so that it is only counted.
fn normalized(tool: &str) -> String {
    if is_huge_document(tool.as_bytes()) {
        return tool.to_owned();
    }
    let Ok(tool) = serde_json::from_str::<Tool>(tool) else { return String::new() };
    let mut text = serde_json::to_string(&tool).expect("a tool came as JSON");
    text.shrink_to_fit();
    text
}

/// Whether the JSON of a tool or a card would take too much memory as a tree.
pub fn is_huge_document(text: &[u8]) -> bool {
    TreeSize::of(text).values > DOCUMENT_VALUES_MAX
}
