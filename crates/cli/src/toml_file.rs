//! Reads the commands' TOML files, whose values are texts and lists of texts. They may hold a token, so an error names
//! its line and does not quote it.

use std::ffi::OsString;
use std::path::Path;

use rollcall_text_file::{self as text_file, LineNumbers};
use toml::de::{DeTable, DeValue};

use crate::failure::Failure;

/// Calls `set` for each key, with its values as the arguments of a flag. The error has every fault.
pub(crate) fn read(path: &Path, mut set: impl FnMut(&str, &[OsString]) -> Result<(), String>) -> Result<(), Failure> {
    let text = text_file::read(path).map_err(|source| Failure::ReadFile { path: path.to_owned(), source })?;
    let lines = LineNumbers::new(&text);
    let faulty = |fault: String| Failure::Usage { what: format!("{}: {fault}", path.display()) };
    let table = DeTable::parse(&text).map_err(|error| not_toml(path, &text, &error))?;
    let mut faults = Vec::new();
    for (key, value) in table.get_ref() {
        if let Err(fault) = texts(value.get_ref()).and_then(|values| set(key.get_ref(), &values)) {
            faults.push(format!("{}: {fault} (line {})", key.get_ref().escape_debug(), lines.at(key.span().start)));
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(faulty(faults.join("; "))) }
}

pub(crate) fn not_toml(path: &Path, text: &str, error: &toml::de::Error) -> Failure {
    let line = LineNumbers::new(text).at(error.span().unwrap_or_default().start);
    Failure::Usage { what: format!("{}: line {line} is not TOML: {}", path.display(), error.message()) }
}

fn texts(value: &DeValue<'_>) -> Result<Vec<OsString>, String> {
    let text = |value: &DeValue<'_>| {
        value.as_str().map(OsString::from).ok_or_else(|| "must be a text in quotes, or a list of such".to_owned())
    };
    match value {
        DeValue::Array(items) => items.iter().map(|item| text(item.get_ref())).collect(),
        single => Ok(vec![text(single)?]),
    }
}
