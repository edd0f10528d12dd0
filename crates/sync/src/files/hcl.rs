//! Reads version 1 of HCL, which Consul has.
//!
//! The libraries for Rust read version 2. Only version 1 allows commas, quoted keys and several members on a line in a
//! block, repeats keys in an object, and takes `${` as text.

use std::iter::Peekable;

use regex_syntax::is_word_character;
use rollcall_text_file::{TooManyValues, VALUES_MAX};

use super::tree::{Data, Fault, Tree};

/// The parser recurses, and so does each user of the tree.
const LEVELS_MAX: usize = 24;

pub(super) fn parse(file: &str) -> Result<Tree, Fault> {
    // Consul does the same.
    if file.trim_start().starts_with('{') {
        return Tree::from_json(file);
    }
    let mut parser = Parser { tokens: Tokens { rest: file, line: 1 }.peekable(), value_count: 0 };
    let mut members = Vec::new();
    while let Some(key) = parser.tokens.next().transpose()? {
        members.push(parser.member(key, 0)?);
    }
    Ok(Tree { line: 1, data: Data::Object(members) })
}

fn invalid(line: usize, reason: &str) -> Fault {
    Fault { line, message: format!("invalid HCL: {reason}") }
}

enum Token<'f> {
    Sign(char),
    Word(&'f str),
    /// A string or a heredoc.
    Text(String),
}

type Located<'f> = (usize, Token<'f>);

struct Parser<'f> {
    tokens: Peekable<Tokens<'f>>,
    value_count: usize,
}

impl<'f> Parser<'f> {
    /// Reads a member, and the comma that may follow it. `a "b" {}` means `a { b {} }`.
    fn member(&mut self, (line, key): Located<'f>, level: usize) -> Result<(String, Tree), Fault> {
        let key = match key {
            Token::Sign(sign) => return Err(invalid(line, &format!("unexpected `{sign}`"))),
            Token::Word(word) => word.to_owned(),
            Token::Text(text) => text,
        };
        let mut labels = Vec::new();
        let first_of_value = loop {
            match self.tokens.next().transpose()? {
                Some(brace @ (_, Token::Sign('{'))) => break brace,
                Some((_, Token::Sign('=' | ':'))) if labels.is_empty() => {
                    break self.tokens.next().ok_or_else(|| invalid(line, "a value is missing"))??;
                }
                Some((at, Token::Text(label))) if at == line => labels.push(label),
                Some((at, Token::Word(label))) if at == line && label.starts_with(char::is_alphabetic) => {
                    labels.push(label.to_owned());
                }
                _ => return Err(invalid(line, "`=` or `{` must follow a key")),
            }
            self.count_value(line)?;
        };
        let value = self.value(first_of_value, level + labels.len())?;
        self.skip_comma();
        let with_label = |inner, label| Tree { line, data: Data::Object(vec![(label, inner)]) };
        Ok((key, labels.into_iter().rev().fold(value, with_label)))
    }

    fn value(&mut self, (line, first): Located<'f>, level: usize) -> Result<Tree, Fault> {
        self.count_value(line)?;
        let data = match first {
            Token::Sign('{' | '[') if level >= LEVELS_MAX => {
                return Err(invalid(line, &format!("it is nested too deeply: the limit is {LEVELS_MAX} levels")));
            }
            Token::Sign('{') => {
                let mut members = Vec::new();
                while let Some(key) = self.next_before('}', line)? {
                    members.push(self.member(key, level + 1)?);
                }
                Data::Object(members)
            }
            Token::Sign('[') => {
                let (mut items, mut has_comma) = (Vec::new(), true);
                while let Some(item) = self.next_before(']', line)? {
                    if !has_comma {
                        return Err(invalid(item.0, "a comma or `]` is missing"));
                    }
                    items.push(self.value(item, level + 1)?);
                    has_comma = self.skip_comma();
                }
                Data::List(items)
            }
            Token::Sign(sign) => return Err(invalid(line, &format!("unexpected `{sign}`"))),
            Token::Text(text) => Data::Scalar(text.into()),
            Token::Word(word) => Data::Scalar(
                serde_json::from_str(word)
                    .map_err(|_| invalid(line, "a value that is no number, true or false needs double quotes"))?,
            ),
        };
        Ok(Tree { line, data })
    }

    /// The next token of the block or list that begins at this line. None at its end.
    fn next_before(&mut self, end: char, line: usize) -> Result<Option<Located<'f>>, Fault> {
        match self.tokens.next().transpose()? {
            None => Err(invalid(line, &format!("no `{end}` closes what begins here"))),
            Some((_, Token::Sign(sign))) if sign == end => Ok(None),
            token => Ok(token),
        }
    }

    /// Returns whether there was one.
    fn skip_comma(&mut self) -> bool {
        self.tokens.next_if(|token| matches!(token, Ok((_, Token::Sign(','))))).is_some()
    }

    fn count_value(&mut self, line: usize) -> Result<(), Fault> {
        self.value_count += 1;
        if self.value_count > VALUES_MAX { Err(TooManyValues { line }.into()) } else { Ok(()) }
    }
}

/// The tokens of a file, without space and comments.
struct Tokens<'f> {
    rest: &'f str,
    line: usize,
}

impl<'f> Iterator for Tokens<'f> {
    type Item = Result<Located<'f>, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let line = self.line;
            let (length, token) = match first_token(self.rest, self.rest.chars().next()?) {
                Ok(found) => found,
                Err(reason) => return Some(Err(invalid(line, &reason))),
            };
            self.line += self.rest[..length].matches('\n').count();
            self.rest = &self.rest[length..];
            if let Some(token) = token {
                return Some(Ok((line, token)));
            }
        }
    }
}

/// Returns its length in the text, and no token for space or a comment.
fn first_token(text: &str, first: char) -> Result<(usize, Option<Token<'_>>), String> {
    let length_of = |belongs: fn(char) -> bool| text.find(|it| !belongs(it)).unwrap_or(text.len());
    match first {
        '[' | ']' | '{' | '}' | '=' | ':' | ',' => Ok((1, Some(Token::Sign(first)))),
        '"' => string(text).map(|(length, text)| (length, Some(Token::Text(text)))),
        '<' => heredoc(text).map(|(length, text)| (length, Some(Token::Text(text)))),
        '/' if text.starts_with("/*") => Ok((text[2..].find("*/").ok_or("no `*/` ends the comment")? + 4, None)),
        '#' | '/' if first == '#' || text.starts_with("//") => Ok((length_of(|it| it != '\n'), None)),
        '\'' | '“' | '”' | '„' => Err(format!("text needs straight double quotes, not {first}")),
        _ if first.is_whitespace() => Ok((length_of(char::is_whitespace), None)),
        _ if is_word_character(first) || first == '-' => {
            let length = length_of(|it| is_word_character(it) || matches!(it, '.' | '+' | '-'));
            Ok((length, Some(Token::Word(&text[..length]))))
        }
        _ => Err(format!("unexpected {first:?}")),
    }
}

/// Returns the length of the string with its quotes, and its content.
fn string(text: &str) -> Result<(usize, String), String> {
    let mut bytes = text.bytes().enumerate().skip(1).take_while(|(_, byte)| *byte != b'\n');
    while let Some((offset, byte)) = bytes.next() {
        match byte {
            b'"' => return Ok((offset + 1, unescape(&text[1..offset])?)),
            b'\\' => _ = bytes.next(),
            _ => {}
        }
    }
    Err("a string lacks its closing quote".to_owned())
}

fn unescape(mut rest: &str) -> Result<String, String> {
    let mut text = String::new();
    while let Some((plain, escape)) = rest.split_once('\\') {
        let by_number = |length: usize| {
            let digits = escape.get(1..length).filter(|digits| digits.bytes().all(|it| it.is_ascii_hexdigit()))?;
            Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, length))
        };
        let found = match escape.chars().next() {
            Some('n') => Some(('\n', 1)),
            Some('r') => Some(('\r', 1)),
            Some('t') => Some(('\t', 1)),
            Some(same @ ('\\' | '"')) => Some((same, 1)),
            Some('u') => by_number(5),
            Some('U') => by_number(9),
            _ => None,
        };
        let (character, length) =
            found.ok_or(r"a string has an invalid escape sequence; write `\\` for a backslash")?;
        text.push_str(plain);
        text.push(character);
        rest = &escape[length..];
    }
    Ok(text + rest)
}

fn heredoc(text: &str) -> Result<(usize, String), String> {
    let (head, rest) = text.split_once('\n').unwrap_or_default();
    let marker = head.strip_prefix("<<-").or_else(|| head.strip_prefix("<<"));
    let marker = marker
        .filter(|marker| !marker.is_empty() && marker.chars().all(is_word_character))
        .ok_or("unexpected '<'")?;
    let lines: Vec<_> = rest.split_inclusive('\n').take_while(|line| line.trim() != marker).collect();
    let length = lines.iter().map(|line| line.len()).sum();
    let (indent, _) = rest[length..].split_once(marker).ok_or_else(|| format!("no line `{marker}` ends the text"))?;
    let is_indented = head.starts_with("<<-") && lines.iter().all(|line| line.starts_with(indent));
    let text = lines.iter().map(|line| if is_indented { &line[indent.len()..] } else { line }).collect();
    Ok((head.len() + 1 + length + indent.len() + marker.len(), text))
}
