//! Writes a response piece by piece, because a list can hold the whole registry.

use bytes::Bytes;

use super::tree::{Format, Tree};
use super::{json, xml};
use crate::http::ListWriter;
use crate::registration::JsonWriter;

/// The largest response, after compression.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Every element has a name. In JSON, the items of a list leave it to the list. XML has no list around them.
pub(super) struct Writer {
    out: ListWriter,
    is_json: bool,
    /// The names of the elements that have not ended, the outermost first.
    open: Vec<&'static str>,
}

impl Writer {
    pub(super) fn new(Format { is_json, accepts_gzip }: Format) -> Self {
        Self { out: ListWriter::new(accepts_gzip, ANSWER_BYTES_MAX), is_json, open: Vec::new() }
    }

    pub(super) fn is_json(&self) -> bool {
        self.is_json
    }

    /// Begins an element that has these texts, and then a list with the name `list`.
    pub(super) fn begin(&mut self, name: &'static str, texts: &[(&str, &str)], list: &str) {
        if self.is_json {
            let mut json = JsonWriter(self.json_value(name));
            json.raw("{");
            for (name, text) in texts {
                json.text(name).raw(":").text(text).raw(",");
            }
            json.text(list).raw(":[");
        } else {
            xml::write_start(name, self.out.text());
            for &(name, text) in texts {
                xml::write_element(name, Tree::Text(text.into()), self.out.text());
            }
        }
        self.open.push(name);
    }

    /// Writes a whole element. None if the response has become too large.
    pub(super) async fn element(&mut self, name: &str, tree: Tree<'_>) -> Option<()> {
        if self.is_json {
            json::write(tree, self.json_value(name));
        } else {
            xml::write_element(name, tree, self.out.text());
        }
        self.out.end_entry().await
    }

    pub(super) fn end(&mut self) {
        let name = self.open.pop().expect("only an element that has begun ends");
        if self.is_json {
            self.out.text().extend_from_slice(b"]}");
        } else {
            xml::write_end(name, self.out.text());
        }
    }

    /// None if the response is too large.
    pub(super) fn finish(mut self) -> Option<Bytes> {
        if self.is_json {
            self.out.text().push(b'}');
        }
        self.out.finish()
    }

    /// Writes what comes before an element's value.
    fn json_value(&mut self, name: &str) -> &mut Vec<u8> {
        let text = self.out.text();
        if self.open.is_empty() {
            JsonWriter(text).raw("{").text(name).raw(":");
        } else if text.last() != Some(&b'[') {
            text.push(b',');
        }
        text
    }
}
