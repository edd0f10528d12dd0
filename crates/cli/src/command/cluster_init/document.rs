//! A TOML file that the operator may have edited. Only the bytes of a changed value change, so comments stay.

use std::ops::Range;
use std::path::PathBuf;

use rollcall_text_file as text_file;
use toml::de::DeTable;
use toml::{Table, Value};

use super::NewFile;
use crate::failure::Failure;
use crate::toml_file;

pub(super) struct Document {
    pub(super) path: PathBuf,
    text: String,
    values: Table,
    is_changed: bool,
}

impl Document {
    /// None if there is no such file.
    pub(super) fn read(path: PathBuf) -> Result<Option<Self>, Failure> {
        let text = match text_file::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(Failure::ReadFile { path, source }),
        };
        Self::parse(path, text).map(Some)
    }

    pub(super) fn parse(path: PathBuf, text: String) -> Result<Self, Failure> {
        let values = text.parse().map_err(|error| toml_file::not_toml(&path, &text, &error))?;
        Ok(Self { path, text, values, is_changed: false })
    }

    pub(super) fn value(&self, key: &str) -> Option<&Value> {
        self.values.get(key)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.values.get(key)?.as_str()
    }

    /// A list may also be one text with commas.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let items = self.values.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let items = items.chain(self.text(key)).flat_map(|text| text.split(',')).map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    pub(super) fn set(&mut self, key: &str, value: Value) {
        match self.find(key) {
            _ if self.values.get(key) == Some(&value) => {}
            Some((_, old)) => self.replace(old, &value.to_string()),
            // At the end, it could belong to a table.
            None if self.values.values().any(Value::is_table) => self.replace(0..0, &format!("{key} = {value}\n")),
            None => {
                let (end, gap) = (self.text.len(), if self.text.ends_with('\n') { "" } else { "\n" });
                self.replace(end..end, &format!("{gap}{key} = {value}\n"));
            }
        }
        self.values.insert(key.to_owned(), value);
    }

    pub(super) fn set_all(&mut self, values: &Table) {
        for (key, value) in values {
            self.set(key, value.clone());
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.values.remove(key);
        if let Some((start, value)) = self.find(key) {
            self.replace(start..value.end + usize::from(self.text[value.end..].starts_with('\n')), "");
        }
    }

    /// Where a key begins, and where its value is.
    fn find(&self, key: &str) -> Option<(usize, Range<usize>)> {
        let table = DeTable::parse(&self.text).ok()?;
        let (name, value) = table.get_ref().iter().find(|(name, _)| name.get_ref() == key)?;
        Some((name.span().start, value.span()))
    }

    fn replace(&mut self, old: Range<usize>, new: &str) {
        self.text.replace_range(old, new);
        self.is_changed = true;
    }

    pub(super) fn into_file(self, has_secret: bool) -> NewFile {
        if has_secret { NewFile::secret(self.path, self.text) } else { NewFile::public(self.path, self.text) }
    }

    /// The path and the new file, if a value has changed.
    pub(super) fn changed(self) -> Option<(PathBuf, NewFile)> {
        // Files that are links stay links.
        let target = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        self.is_changed.then(|| (self.path, NewFile::secret(target, self.text)))
    }
}
