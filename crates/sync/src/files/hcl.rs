//! Reads Consul's HCL.
//!
//! Consul has version 1 of the language, and the library version 2. Only 1 allows commas, quoted keys and several
//! members on a line in a block, repeats keys in an object, and takes `${` as text. So the file is first spelled as one
//! object of version 2.

use std::sync::LazyLock;

use hcl_edit::Span;
use hcl_edit::expr::Expression;
use regex::Regex;
use serde_json::Value;

use super::tree::{Data, Fault, Tree};

/// The library recurses.
const LEVELS_MAX: usize = 24;

/// Space, a comment, a string, the first line of a heredoc, a word, or a sign.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"\A(?:\s+|(?:#|//).*|/\*(?s:.*?)\*/|"(?:[^"\\\n]|\\.)*"|<<-?\w+\n|[\w-][\w.+-]*|[\[\]{}=:,])"#)
        .expect("a valid pattern")
});

/// The text for the library.
struct Spelling {
    text: String,
    /// Where each token begins in it, and its line in the file.
    lines: Vec<(usize, usize)>,
}

pub(super) fn parse(file: &str) -> Result<Tree, Fault> {
    // Consul does the same.
    if file.trim_start().starts_with('{') {
        return Tree::from_json(file);
    }
    let spelling = Spelling::new(file)?;
    let parsed = hcl_edit::parser::parse_expr(&spelling.text);
    spelling.tree(&parsed.map_err(|error| invalid(spelling.line(error.location().offset()), error.message()))?)
}

fn invalid(line: usize, reason: &str) -> Fault {
    Fault { line, message: format!("invalid HCL: {reason}") }
}

impl Spelling {
    fn new(mut rest: &str) -> Result<Self, Fault> {
        let (mut text, mut lines, mut open) = ("{".to_owned(), Vec::new(), Vec::<(char, usize, usize)>::new());
        // The first character of the last token, and that token's line if it was a key.
        let (mut next_line, mut last, mut key_line) = (1, '{', None);
        // Of the block that begins. `a "b" {}` means `a { b {} }`.
        let mut labels = 0;
        while let Some(first) = rest.chars().next() {
            let line = next_line;
            let (length, token) = next_token(rest).map_err(|reason| invalid(line, &reason))?;
            (next_line, rest) = (line + rest[..length].matches('\n').count(), &rest[length..]);
            if first.is_whitespace() || "#/".contains(first) {
                continue;
            }
            lines.push((text.len(), line));
            match (key_line.take(), first) {
                (Some(_), '{') => text.push('='),
                (None, _) | (_, '=' | ':') if labels == 0 => {}
                (Some(key_line), _) if key_line == line && (first == '"' || first.is_alphabetic()) => {
                    text += "={";
                    (labels, last) = (labels + 1, '{');
                }
                (key_line, _) => return Err(invalid(key_line.unwrap_or(line), "`=` or `{` must follow a key")),
            }
            let expects_key = !matches!(open.last(), Some((']', ..))) && !"=:".contains(last);
            match first {
                '{' | '[' if open.iter().map(|(_, _, labels)| 1 + labels).sum::<usize>() + labels >= LEVELS_MAX => {
                    return Err(invalid(line, "it is nested too deeply"));
                }
                '{' | '[' => open.push((if first == '{' { '}' } else { ']' }, line, std::mem::take(&mut labels))),
                '}' | ']' => match open.pop() {
                    Some((end, _, labels)) if end == first => text += &"}".repeat(labels),
                    _ => return Err(invalid(line, &format!("unexpected `{first}`"))),
                },
                '=' | ':' | ',' => {}
                _ if expects_key => key_line = Some(line),
                '"' | '<' => {}
                _ if serde_json::from_str::<Value>(&token).is_ok() => {}
                _ => return Err(invalid(line, "a value that is no number, true or false needs double quotes")),
            }
            if key_line.is_some() {
                let key = token.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(&token);
                // The number makes it unique.
                text += &format!("{}\"{} {key}\"", if "{,".contains(last) { "" } else { "," }, lines.len());
            } else {
                text += &format!("{token} ");
            }
            last = first;
        }
        match open.pop() {
            Some((end, line, _)) => Err(invalid(line, &format!("no `{end}` closes what begins here"))),
            None if labels > 0 => Err(invalid(key_line.unwrap_or(next_line), "`=` or `{` must follow a key")),
            None => Ok(Self { text: text + "}", lines }),
        }
    }

    fn line(&self, offset: usize) -> usize {
        self.lines[..self.lines.partition_point(|(start, _)| *start <= offset)].last().map_or(1, |(_, line)| *line)
    }

    fn tree(&self, expression: &Expression) -> Result<Tree, Fault> {
        let span = expression.span().unwrap_or_default();
        let line = self.line(span.start);
        let data = match expression {
            Expression::String(text) => Data::Scalar(text.as_str().into()),
            Expression::Array(items) => {
                Data::List(items.iter().map(|item| self.tree(item)).collect::<Result<_, _>>()?)
            }
            Expression::Object(members) => {
                let members = members.iter().map(|(key, value)| {
                    let key = key.as_expr().and_then(|key| key.as_str()?.split_once(' '));
                    Ok((key.ok_or_else(|| invalid(line, "a key is missing"))?.1.to_owned(), self.tree(value.expr())?))
                });
                Data::Object(members.collect::<Result<_, _>>()?)
            }
            _ => {
                Data::Scalar(serde_json::from_str(&self.text[span]).map_err(|_| invalid(line, "a comma is missing"))?)
            }
        };
        Ok(Tree { line, data })
    }
}

/// Returns its length in the file, and its new spelling.
fn next_token(rest: &str) -> Result<(usize, String), String> {
    let token = TOKEN.find(rest).map(|found| found.as_str()).ok_or_else(|| {
        match rest.chars().next().unwrap_or_default() {
            '"' => "a string lacks its closing quote".to_owned(),
            other @ ('\'' | '“' | '”' | '„') => format!("text needs straight double quotes, not {other}"),
            other => format!("unexpected {other:?}"),
        }
    })?;
    let (length, token) =
        if token.starts_with("<<") { heredoc(token, &rest[token.len()..])? } else { (token.len(), token.to_owned()) };
    Ok((length, token.replace("${", "$${").replace("%{", "%%{")))
}

fn heredoc(head: &str, rest: &str) -> Result<(usize, String), String> {
    let marker = head.trim_start_matches(['<', '-']).trim_end();
    let lines: Vec<_> = rest.split_inclusive('\n').take_while(|line| line.trim() != marker).collect();
    let length = lines.iter().map(|line| line.len()).sum();
    let (indent, _) = rest[length..].split_once(marker).ok_or_else(|| format!("no line `{marker}` ends the text"))?;
    let is_indented = head.starts_with("<<-") && lines.iter().all(|line| line.starts_with(indent));
    let text: String = lines.iter().map(|line| if is_indented { &line[indent.len()..] } else { line }).collect();
    Ok((head.len() + length + indent.len() + marker.len(), Value::from(text).to_string()))
}
