//! What every protocol says about a search by task.

use rollcall_api::{Relevance, SearchMethod};
use rollcall_node::relevance::WEAK_BELOW;
use rollcall_node::{Relevant, TaskResult};
use serde::Serialize;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) fn relevance(found: &Relevant) -> Relevance {
    let skills = found.skills.iter().map(ToString::to_string).collect();
    Relevance::new(found.relevance, found.relevance < WEAK_BELOW, skills)
}

pub(crate) fn method(result: &TaskResult) -> SearchMethod {
    result
        .words_only
        .map_or_else(SearchMethod::meaning, |why| SearchMethod::words(why.code().to_owned(), why.to_string()))
}

/// Adds the relevance to the instance with which `text` ends.
pub(crate) fn add_relevance(found: &Relevant, text: &mut Vec<u8>) {
    add_members(&relevance(found), text);
}

/// Adds the member `search` to a whole response.
pub(crate) fn add_method(result: &TaskResult, text: &mut Vec<u8>) {
    add_members(&json!({ "search": method(result) }), text);
}

fn add_members(object: &impl Serialize, text: &mut Vec<u8>) {
    assert_eq!(text.pop(), Some(b'}'), "an object ends with a brace");
    let brace = text.len();
    serde_json::to_writer(&mut *text, object).expect("writing into memory does not fail");
    text[brace] = b',';
}

/// Identifies the results of the pages so far, in any order.
///
/// Each page repeats the search, whose order depends on more than the revision: a model may have failed since, or
/// another node may lack vectors. While the same results come first, the next page neither repeats nor skips one.
pub(crate) fn fingerprint(shown: &[Relevant]) -> u64 {
    shown.iter().map(|found| xxh3_64(found.view.instance.id().as_bytes())).fold(0, u64::wrapping_add)
}
