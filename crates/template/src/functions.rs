//! What Rollcall adds to the template language.

use minijinja::ErrorKind;
use minijinja::value::{Kwargs, Value, ValueKind, from_args};
use rollcall_client::Filters;

/// A template uses one of these functions wrongly, or the data does not allow it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Misuse {
    #[error("the query has {found} instances, but at_least={at_least}")]
    TooFewInstances { found: usize, at_least: usize },
    #[error("more than {max} queries: query all services once, and use `groupby`")]
    TooManyQueries { max: usize },
    #[error("the registry refuses the query: {reason}")]
    RefusedQuery { reason: String },
    #[error("`{filter}` must be a string or a list of strings, not {kind}")]
    NotText { filter: &'static str, kind: ValueKind },
    #[error("`{filter}` is an empty list, which would select everything")]
    EmptyList { filter: &'static str },
    #[error("the environment variable `{name}` is not set")]
    NoVariable { name: String },
    #[error("the environment variable `{name}` is not UTF-8")]
    NotUtf8 { name: String },
}

impl From<Misuse> for minijinja::Error {
    fn from(misuse: Misuse) -> Self {
        Self::from(ErrorKind::InvalidOperation).with_source(misuse)
    }
}

impl Misuse {
    /// Returns the misuse that caused an error of the template engine.
    pub(crate) fn find(error: &minijinja::Error) -> Option<&Self> {
        let mut next = std::error::Error::source(error);
        while let Some(source) = next {
            if let Some(misuse) = source.downcast_ref() {
                return Some(misuse);
            }
            next = source.source();
        }
        None
    }

    /// Whether no data can help.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::TooManyQueries { .. }
            | Self::RefusedQuery { .. }
            | Self::NoVariable { .. }
            | Self::NotUtf8 { .. } => true,
            // The arguments may come from other instances.
            Self::TooFewInstances { .. } | Self::NotText { .. } | Self::EmptyList { .. } => false,
        }
    }
}

/// Parses the arguments of `services(name?, at_least=0, …)`. The further ones are the filters of `GET /api/services`.
///
/// Clients choose names and tags, so a comma in a value does not separate two values. Templates have lists for that.
pub(crate) fn parse_query(arguments: &[Value]) -> Result<(Filters, usize), minijinja::Error> {
    let (names, named): (&[Value], Kwargs) = from_args(arguments)?;
    let at_least = named.get::<Option<usize>>("at_least")?.unwrap_or_default();
    let take = |filter: &'static str| match named.has(filter) {
        true => texts(filter, &named.get::<Value>(filter)?),
        false => Ok(Vec::new()),
    };
    let names = match names {
        [] => take("name")?,
        [name] if !named.has("name") => texts("name", name)?,
        _ => return Err(minijinja::Error::new(ErrorKind::TooManyArguments, "expected one name, or a list of names")),
    };
    let escaped =
        |values: Vec<String>| -> Vec<String> { values.iter().map(|value| Filters::escape(value)).collect() };
    let query = Filters {
        names: escaped(names),
        types: escaped(take("type")?),
        tags: escaped(take("tags")?),
        capabilities: escaped(take("capabilities")?),
        statuses: escaped(take("status")?),
        visibilities: escaped(take("visibility")?),
        owners: escaped(take("owner")?),
        protocols: escaped(take("protocol")?),
        versions: take("version")?,
        consumed_events: escaped(take("consumed_event")?),
        produced_events: escaped(take("produced_event")?),
        regions: escaped(take("region")?),
        zones: escaped(take("zone")?),
        selectors: take("selector")?,
        ..Filters::default()
    };
    named.assert_all_used()?;
    Ok((query, at_least))
}

/// Returns the values of a filter. An undefined value or an empty list is an error, because without the filter the
/// query would select everything.
fn texts(filter: &'static str, value: &Value) -> Result<Vec<String>, minijinja::Error> {
    let items = match value.kind() {
        ValueKind::String => vec![value.clone()],
        ValueKind::Seq | ValueKind::Iterable => value.try_iter()?.collect(),
        kind => return Err(Misuse::NotText { filter, kind }.into()),
    };
    if items.is_empty() {
        return Err(Misuse::EmptyList { filter }.into());
    }
    let text = |item: &Value| match item.as_str() {
        Some(text) => Ok(text.to_owned()),
        None => Err(Misuse::NotText { filter, kind: item.kind() }.into()),
    };
    items.iter().map(text).collect()
}

/// `env("NAME", default?)`: an environment variable. The default also replaces a blank value, because `${NAME:-}` in a
/// Compose file sets the variable to nothing.
pub(crate) fn env(name: &str, default: Option<String>) -> Result<String, minijinja::Error> {
    let text = std::env::var_os(name).map(std::ffi::OsString::into_string).transpose();
    let text = text.map_err(|_| Misuse::NotUtf8 { name: name.to_owned() })?;
    let text = text.filter(|text| default.is_none() || !text.trim().is_empty());
    text.or(default).ok_or_else(|| Misuse::NoVariable { name: name.to_owned() }.into())
}

/// `word`: replaces each character that could end a word of a configuration file.
pub(crate) fn word(text: String) -> String {
    text.chars().map(|char| if char.is_ascii_alphanumeric() || ".-_".contains(char) { char } else { '_' }).collect()
}

/// `unique_word`: a word that no other text has, even for a program that ignores case, as nginx does.
///
/// Two underscores always begin the digits of a byte, so the text could be read back from the word.
pub(crate) fn unique_word(text: String) -> String {
    let is_plain = |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-');
    let (mut word, mut bytes) = (String::new(), text.bytes().peekable());
    while let Some(byte) = bytes.next() {
        if is_plain(&byte) || byte == b'_' && bytes.peek().is_some_and(is_plain) {
            word.push(byte.into());
        } else {
            word += &format!("__{byte:02x}");
        }
    }
    if word.is_empty() { "_".to_owned() } else { word }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn unique_words_differ_if_their_texts_do() {
        let words = ["my_app-1.x", "my app", "Web", "ü", ""].map(|text| unique_word(text.to_owned()));
        assert_eq!(words, ["my_app-1.x", "my__20app", "__57eb", "__c3__bc", "_"]);
        let (mut texts, mut words) = (vec![String::new()], BTreeSet::new());
        for _ in 0..5 {
            texts =
                texts.iter().flat_map(|text| "_ 205fF".chars().map(move |char| format!("{text}{char}"))).collect();
            for text in &texts {
                assert!(words.insert(word(unique_word(text.clone())).to_lowercase()), "{text:?}");
            }
        }
    }
}
