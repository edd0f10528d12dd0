//! The limits of one template: its size, its depth, its work and its output.

use std::io;

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Value;

pub(crate) const TEMPLATE_BYTES_MAX: usize = 4 << 20;

/// A line for each of 100,000 instances takes some ten megabytes.
const OUTPUT_BYTES_MAX: usize = 100 << 20;

/// The engine limits nested blocks and brackets. But it also recurses for each link of a chain, such as `1 + 1 + …`,
/// `a.b.c…` or `elif`, and has no limit for those.
pub(crate) const DEPTH_MAX: usize = 1_000;

/// One step is an instruction of the engine, 64 bytes that the template creates or writes, or 4 bytes that it
/// serializes. So these steps allow 128 MiB, which is more than the output may have.
const STEPS_BASE: u64 = 2 << 20;

/// Enough for a template that passes over all instances once for each of some hundred services.
const STEPS_PER_ENTRY: u64 = 5_000;

const STEPS_MAX: u64 = 200_000_000;

/// What a value takes as JSON besides its text: its quotes, its comma and its indentation.
const VALUE_BYTES: u64 = 16;

/// How many steps each template may take. The engine calls them fuel.
///
/// An instruction takes at least a byte of the template, so a template without loops has enough.
pub(crate) fn steps_for(template_bytes: usize, steps_of_queries: u64) -> u64 {
    STEPS_MAX.min(STEPS_BASE + template_bytes as u64 + steps_of_queries)
}

/// The steps that a list of instances adds. One for each byte lets a template serialize them about three times.
pub(crate) fn steps_of_query(instances: &Value) -> u64 {
    let capabilities = |instance: Value| instance.get_attr("capabilities").ok()?.len();
    let each = instances.try_iter().into_iter().flatten();
    let entries: usize = each.map(|instance| 1 + capabilities(instance).unwrap_or_default()).sum();
    STEPS_PER_ENTRY * entries as u64 + bytes_of(instances)
}

/// About the length of a value as JSON.
fn bytes_of(value: &Value) -> u64 {
    let content = match value.as_object().and_then(|object| object.try_iter_pairs()) {
        Some(pairs) => pairs.map(|(key, item)| text_bytes(&key) + bytes_of(&item)).sum(),
        None => text_bytes(value),
    };
    VALUE_BYTES + content
}

fn text_bytes(value: &Value) -> u64 {
    value.as_str().map_or(0, str::len) as u64
}

/// The depth at which the items of a tag or a bracket begin, and the greatest depth that one of them has reached.
struct Group {
    start: usize,
    deepest: usize,
}

/// The first line at which the template's syntax tree may be deeper than [`DEPTH_MAX`].
///
/// Each token counts as one level, and a comma returns to the level of its bracket. So a long list is not deep.
pub(crate) fn line_too_deep(text: &str, syntax: SyntaxConfig) -> Option<usize> {
    // For each open `if`, how many `elif` came before it in the chains around it.
    let mut open_ifs = Vec::new();
    let (mut elif_count, mut depth, mut groups) = (0, 0, Vec::<Group>::new());
    let mut is_keyword = false;
    // The parser reports the faults of tokens.
    for (token, span) in tokenize(text, false, syntax).map_while(Result::ok) {
        depth += 1;
        match token {
            Token::TemplateData(_) | Token::VariableStart | Token::BlockStart => {
                depth = elif_count;
                groups = vec![Group { start: depth, deepest: depth }];
            }
            Token::Ident("if") if is_keyword => open_ifs.push(elif_count),
            Token::Ident("elif") if is_keyword => elif_count += 1,
            Token::Ident("endif") if is_keyword => elif_count = open_ifs.pop().unwrap_or_default(),
            Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => {
                groups.push(Group { start: depth, deepest: depth });
            }
            Token::ParenClose | Token::BracketClose | Token::BraceClose => {
                depth = depth.max(groups.pop().map_or(0, |group| group.deepest));
            }
            Token::Comma => {
                if let Some(group) = groups.last_mut() {
                    group.deepest = group.deepest.max(depth);
                    depth = group.start;
                }
            }
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Some(span.start_line as usize);
        }
        is_keyword = matches!(token, Token::BlockStart);
    }
    None
}

/// Collects what a template writes.
#[derive(Default)]
pub(crate) struct Output(Vec<u8>);

impl Output {
    pub(crate) fn into_text(self) -> String {
        String::from_utf8(self.0).expect("the engine writes whole strings")
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            let fault = format!("the output is larger than the limit of {} MiB", OUTPUT_BYTES_MAX >> 20);
            return Err(io::Error::other(fault));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
