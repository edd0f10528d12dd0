//! What the name and the text of a broken file still tell: which services it may define or check.
//!
//! It looks only at words and braces, because a lost quote or comma must not change the answer.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use rollcall_client::api::Address;
use strsim::osa_distance;

use super::definition::{Service, Url};
use super::tree::folded;

/// A line of comment, a word or a brace.
static TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?m)^[ \t]*(?:#|//).*|[\w-]+|[{}]").expect("a valid pattern"));

const QUOTES: &str = "\"'“”„‘’";

/// How far after a key its value is looked for. Otherwise, each word of a broken file could cost a pass over its rest.
const VALUE_BYTES_MAX: usize = 300;

#[derive(Default)]
pub(super) struct Hints {
    /// The file's name without its ending.
    stem: String,
    text: String,
    /// The values of `service_id`.
    ids: BTreeSet<String>,
    has_service: bool,
    /// Whether a check outside a service lacks a `service_id`.
    checks_all: bool,
}

impl Hints {
    /// The text is empty if it cannot be read.
    pub(super) fn new(name: &str, text: &str) -> Self {
        let (mut ids, mut checks, mut is_in_check) = (Vec::new(), 0, false);
        let (mut has_service, mut is_registration) = (false, false);
        // JSON has a brace before its first key.
        let (mut depth, mut top) = (0, None);
        for token in TOKEN.find_iter(text).filter(|token| !token.as_str().contains(['#', '/'])) {
            let rest = &text[token.end()..text.floor_char_boundary(token.end() + VALUE_BYTES_MAX)];
            let rest = rest.trim_start_matches(|c| " \t:=".contains(c) || QUOTES.contains(c));
            match folded(token.as_str()).as_str() {
                "{" => {
                    checks += usize::from(is_in_check && top == Some(depth));
                    depth += 1;
                }
                "}" => depth -= 1,
                key if osa_distance(key, "serviceid") <= 1 => {
                    let value = rest.split_once(|c| ",}\n".contains(c) || QUOTES.contains(c));
                    ids.extend(value.map(|(id, _)| id.trim().to_owned()).filter(|id| !id.is_empty() && id != "null"));
                }
                key if depth <= *top.get_or_insert(depth) => {
                    is_in_check = osa_distance(key, "checks") <= 2;
                    checks += usize::from(is_in_check && rest.trim().trim_matches('[').is_empty());
                    has_service |= osa_distance(key, "services") <= 2;
                    is_registration |= ["name", "url"].contains(&key);
                }
                _ => {}
            }
        }
        Self {
            stem: name.rsplit_once('.').map_or(name, |(stem, _)| stem).to_owned(),
            text: text.to_owned(),
            has_service: has_service || is_registration,
            // After a lost brace, a service's own check seems to stand outside it.
            checks_all: !is_registration && (!has_service || depth >= 0) && checks > ids.len(),
            ids: ids.into_iter().collect(),
        }
    }

    pub(super) fn may_define(&self, id: &str) -> bool {
        self.has_service && mentions(&self.text, id) || self.ids.is_empty() && mentions(id, &self.stem)
    }

    /// `exists` tells whether a service has an id.
    pub(super) fn may_check(&self, service: &Service, exists: impl Fn(&str) -> bool) -> bool {
        let tells_nothing = self.ids.is_empty() && !self.has_service;
        self.checks_all
            || self.ids.contains(&service.id)
            || self.may_mean(service, exists)
            || tells_nothing && (self.is_named_after(service) || ["check", "checks"].contains(&self.stem.as_str()))
    }

    /// Whether an unknown id may stand for a service that the file does not check otherwise.
    pub(super) fn may_mean(&self, service: &Service, exists: impl Fn(&str) -> bool) -> bool {
        // A wrong id is a typing error, the service's name, or its earlier id.
        let is_meant = |id: &str| {
            let is_near = |name: &str| osa_distance(&folded(id), &folded(name)) <= name.len().div_ceil(5);
            names(service).iter().any(|name| is_near(name) || mentions(id, name) || mentions(name, id))
        };
        let mut unknown_ids = self.ids.iter().filter(|id| !exists(id)).peekable();
        !self.ids.contains(&service.id)
            && unknown_ids.peek().is_some()
            && (self.is_named_after(service)
                || port(service).is_some_and(|port| mentions(&self.text, &port.to_string()))
                || unknown_ids.any(|id| is_meant(id)))
    }

    fn is_named_after(&self, service: &Service) -> bool {
        names(service).iter().any(|name| mentions(&self.stem, name))
    }
}

fn names(service: &Service) -> [&str; 2] {
    [&service.id, &service.template.registration.name]
}

/// As a whole word.
fn mentions(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric) && !text[at + word.len()..].starts_with(char::is_alphanumeric)
    })
}

fn port(service: &Service) -> Option<u16> {
    match &service.url {
        Url::Given(url) => Address::parse(url)?.port,
        Url::OnMachine(beginning, end) => Address::parse(&format!("{beginning}localhost{end}"))?.port,
    }
}
