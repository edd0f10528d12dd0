//! Parses filter expressions.

use std::borrow::Cow;

use super::fields::{Field, Fields};
use super::patterns::Patterns;
use super::{Comparison, Operator, Term};

/// The longest expression.
pub(super) const TEXT_BYTES_MAX: usize = 8 << 10;

/// How deep parentheses and `not` can nest. The parser and the evaluation are recursive.
const DEPTH_MAX: usize = 32;

const OPERATORS: &str = "`==`, `!=`, `in`, `not in`, `contains`, `not contains`, `matches`, `not matches`, \
                         `is empty` or `is not empty`";

/// A fault of an expression, and its place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is faulty at character {position}: {message}")]
pub(in crate::protocols::consul) struct FilterError {
    /// The first character has the position 1.
    position: usize,
    message: String,
}

pub(super) fn parse(text: &str, fields: Fields) -> Result<Term, FilterError> {
    let mut parser = Parser { text, at: 0, fields, depth: 0, patterns: Patterns::default() };
    if text.len() > TEXT_BYTES_MAX {
        return Err(parser.error(format!("it is {} bytes long, at most {TEXT_BYTES_MAX} are allowed", text.len())));
    }
    let term = parser.any()?;
    parser.skip_blanks();
    match parser.rest().chars().next() {
        None => Ok(term),
        Some(next) => Err(parser.error(format!("expected `and`, `or` or the end, found `{}`", next.escape_debug()))),
    }
}

struct Parser<'t> {
    text: &'t str,
    /// The byte at which the rest begins.
    at: usize,
    fields: Fields,
    depth: usize,
    patterns: Patterns,
}

/// A field or a value. Only the operator tells which.
struct Operand {
    at: usize,
    text: String,
    /// The parts of a field's name. None for a quoted value.
    path: Option<Vec<String>>,
}

/// Whether a character can be in a value without quotes.
fn is_bare(c: char) -> bool {
    !c.is_whitespace() && !matches!(c, '(' | ')' | '[' | ']' | '"' | '\'' | '`' | '=' | '!')
}

impl<'t> Parser<'t> {
    fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    fn error(&self, message: impl Into<String>) -> FilterError {
        self.error_at(self.at, message)
    }

    fn error_at(&self, at: usize, message: impl Into<String>) -> FilterError {
        FilterError { position: self.text[..at].chars().count() + 1, message: message.into() }
    }

    fn skip_blanks(&mut self) {
        self.at = self.text.len() - self.rest().trim_start().len();
    }

    /// The value without quotes that begins here. It may be empty.
    fn bare(&self) -> &'t str {
        let rest = self.rest();
        &rest[..rest.find(|c: char| !is_bare(c)).unwrap_or(rest.len())]
    }

    fn take_sign(&mut self, sign: &str) -> bool {
        self.skip_blanks();
        let is_next = self.rest().starts_with(sign);
        self.at += if is_next { sign.len() } else { 0 };
        is_next
    }

    fn take_word(&mut self, word: &str) -> bool {
        self.skip_blanks();
        let is_next = self.bare() == word;
        self.at += if is_next { word.len() } else { 0 };
        is_next
    }

    fn nested(&mut self, parse: fn(&mut Self) -> Result<Term, FilterError>) -> Result<Term, FilterError> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(format!("parentheses and `not` nest more than {DEPTH_MAX} levels deep")));
        }
        self.depth += 1;
        let term = parse(self);
        self.depth -= 1;
        term
    }

    fn any(&mut self) -> Result<Term, FilterError> {
        let first = self.all()?;
        let mut terms = vec![first];
        while self.take_word("or") {
            terms.push(self.all()?);
        }
        Ok(Term::Any(terms))
    }

    fn all(&mut self) -> Result<Term, FilterError> {
        let first = self.term()?;
        let mut terms = vec![first];
        while self.take_word("and") {
            terms.push(self.term()?);
        }
        Ok(Term::All(terms))
    }

    fn term(&mut self) -> Result<Term, FilterError> {
        if self.take_word("not") {
            return self.nested(Self::term).map(|term| Term::Not(Box::new(term)));
        }
        if self.take_sign("(") {
            let term = self.nested(Self::any)?;
            return if self.take_sign(")") { Ok(term) } else { Err(self.error("expected `and`, `or` or `)`")) };
        }
        self.comparison().map(Term::Comparison)
    }

    fn comparison(&mut self) -> Result<Comparison, FilterError> {
        let left = self.operand()?;
        if self.take_sign("==") {
            let value = self.operand()?.text;
            return self.compare(left, Operator::Equals(value), false);
        }
        if self.take_sign("!=") {
            let value = self.operand()?.text;
            return self.compare(left, Operator::Equals(value), true);
        }
        if self.take_word("is") {
            let is_negated = self.take_word("not");
            let is_complete = self.take_word("empty");
            return match is_complete {
                true => self.compare(left, Operator::IsEmpty, is_negated),
                false => Err(self.error("expected `empty`")),
            };
        }
        let is_negated = self.take_word("not");
        if self.take_word("in") {
            let field = self.operand()?;
            return self.compare(field, Operator::Contains(left.text), is_negated);
        }
        if self.take_word("contains") {
            let value = self.operand()?.text;
            return self.compare(left, Operator::Contains(value), is_negated);
        }
        if self.take_word("matches") {
            let pattern = self.operand()?;
            let pattern = self.patterns.compile(&pattern.text).map_err(|fault| self.error_at(pattern.at, fault))?;
            return self.compare(left, Operator::Matches(pattern), is_negated);
        }
        Err(self.error(format!("expected {OPERATORS}")))
    }

    fn compare(&self, operand: Operand, operator: Operator, is_negated: bool) -> Result<Comparison, FilterError> {
        let (field, key) = self.field(&operand)?;
        let has_items = field.is_list() || field.is_map() && key.is_none();
        if has_items && matches!(operator, Operator::Equals(_) | Operator::Matches(_)) {
            let what = if field.is_list() { "is a list" } else { "is a map" };
            let message = format!("`{}` {what}: use `in`, `contains` or `is empty`", operand.text);
            return Err(self.error_at(operand.at, message));
        }
        Ok(Comparison { field, key, operator, is_negated })
    }

    /// Finds the field that an operand names, and the key if the field is a map.
    fn field(&self, operand: &Operand) -> Result<(Field, Option<String>), FilterError> {
        let path = operand.path.as_deref().unwrap_or_default();
        for (name, field) in self.fields {
            let parts = name.split('.').count();
            let is_named = path.len() >= parts && name.split('.').eq(path[..parts].iter().map(String::as_str));
            match &path[path.len().min(parts)..] {
                [] if is_named => return Ok((*field, None)),
                [key] if is_named && field.is_map() => return Ok((*field, Some(key.clone()))),
                [tag, part] if is_named && *field == Field::TaggedAddresses => {
                    return Ok((*field, Some(format!("{tag}.{part}"))));
                }
                _ => {}
            }
        }
        let names: Vec<_> = self.fields.iter().map(|(name, _)| *name).collect();
        let given = operand.text.escape_debug();
        let message = format!("`{given}` is not a field of this list. Its fields are {}", names.join(", "));
        Err(self.error_at(operand.at, message))
    }

    fn operand(&mut self) -> Result<Operand, FilterError> {
        self.skip_blanks();
        let at = self.at;
        if self.rest().starts_with(['"', '`']) {
            return Ok(Operand { at, text: self.quoted()?, path: None });
        }
        let mut path = Vec::new();
        loop {
            let bare = self.bare();
            self.at += bare.len();
            path.extend(bare.split('.').filter(|part| !part.is_empty()).map(str::to_owned));
            if path.is_empty() || !self.rest().starts_with('[') {
                break;
            }
            self.at += 1;
            path.push(self.quoted()?);
            if !self.rest().starts_with(']') {
                return Err(self.error("expected `]`"));
            }
            self.at += 1;
        }
        if self.at == at {
            return Err(self.error("expected a field or a value"));
        }
        Ok(Operand { at, text: self.text[at..self.at].to_owned(), path: Some(path) })
    }

    /// A text in double quotes, or in backticks, where a backslash has no meaning.
    fn quoted(&mut self) -> Result<String, FilterError> {
        let (at, rest) = (self.at, self.rest());
        let Some(quote) = rest.chars().next().filter(|c| matches!(c, '"' | '`')) else {
            return Err(self.error("expected a text in quotes"));
        };
        let mut is_escaped = false;
        let end = rest[1..].find(|c: char| {
            let is_end = c == quote && !is_escaped;
            is_escaped = c == '\\' && !is_escaped && quote == '"';
            is_end
        });
        let end = end.ok_or_else(|| self.error_at(at, format!("the text has no {quote} at its end")))?;
        self.at += end + 2;
        let text = &rest[1..=end];
        Ok(if quote == '"' { unescaped(text).into_owned() } else { text.to_owned() })
    }
}

/// Replaces `\"` and `\\`. Other backslashes stay, because regular expressions have many.
fn unescaped(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }
    let (mut result, mut rest) = (String::with_capacity(text.len()), text.chars());
    while let Some(c) = rest.next() {
        match (c, rest.clone().next()) {
            ('\\', Some(next @ ('"' | '\\'))) => {
                result.push(next);
                rest.next();
            }
            _ => result.push(c),
        }
    }
    result.into()
}
