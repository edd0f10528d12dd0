//! Reads settings from flags, environment variables and the configuration file.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use rollcall_text_file as text_file;
use toml::Value;
use toml::de::DeTable;

use super::{Config, Settings};
use crate::settings::{Setting, SettingGroup, Source, Value as _, why_unknown};

/// The key with which a file can be moved together with the files that it names. It is about the file, and no setting.
const RELATIVE_PATHS: &str = "paths_relative_to_file";

/// Why there is no configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("read configuration file {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("parse configuration file {path}")]
    Parse {
        path: PathBuf,
        #[source]
        source: Box<toml::de::Error>,
    },
    #[error("configuration is faulty: {}", faults.join("; "))]
    Faulty { faults: Vec<String> },
}

impl Settings {
    /// The definitions of all settings.
    pub fn all() -> &'static [Setting] {
        static ALL: LazyLock<Vec<Setting>> = LazyLock::new(Settings::definitions);
        &ALL
    }

    /// Adds the settings of `weaker` that are missing here.
    #[must_use]
    pub fn over(self, weaker: Self) -> Self {
        SettingGroup::over(self, weaker)
    }

    /// Reads the configuration file, adds the defaults and checks all settings. The error names every fault, with the
    /// flag, variable or line that caused it. Relative paths are relative to the working directory, unless their
    /// file says otherwise.
    pub fn resolve(self) -> Result<Config, ConfigError> {
        let file = self.config.as_deref().map(Self::read).transpose()?.unwrap_or_default();
        Config::checked(self.over(file)).map_err(|faults| ConfigError::Faulty { faults })
    }

    pub(super) fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = text_file::read(path).map_err(|source| ConfigError::Read { path: path.into(), source })?;
        Self::from_file(&text, path.parent().unwrap_or(path))
            .map_err(|source| ConfigError::Parse { path: path.into(), source: Box::new(source) })
    }

    #[cfg(test)]
    pub(super) fn from_toml(text: &str) -> Result<Self, toml::de::Error> {
        Self::from_file(text, Path::new(""))
    }

    fn from_file(text: &str, dir: &Path) -> Result<Self, toml::de::Error> {
        let (mut settings, spans) = (Self::default(), DeTable::parse(text)?);
        let table = toml::from_str::<toml::Table>(text)?;
        let is_relative =
            table.get(RELATIVE_PATHS).map_or(Ok(None), |value| bool::read(&flag_values(value.clone())?));
        let lines = text_file::LineNumbers::new(text);
        for (key, value) in table {
            let start = spans.get_ref().get_key_value(&*key).map_or(0, |(key, _)| key.span().start);
            let source = Source::Line(lines.at(start));
            match flag_values(value) {
                // A file cannot name another file.
                Ok(_) if key == "config" => settings.sources.faults.push(source.message(&key, "unknown key")),
                Ok(_) if key == RELATIVE_PATHS => {
                    settings
                        .sources
                        .faults
                        .extend(is_relative.as_ref().err().map(|fault| source.message(&key, fault)));
                }
                Ok(values) if is_relative == Ok(Some(true)) => {
                    settings.set_from(source, &key, &within(dir, &key, values))
                }
                Ok(values) => settings.set_from(source, &key, &values),
                Err(message) => settings.sources.faults.push(source.message(&key, message)),
            }
        }
        Ok(settings)
    }

    /// Reads one key.
    pub(super) fn set_from(&mut self, source: Source, key: &str, values: &[OsString]) {
        let fault = match self.set(key, values) {
            None => Some(why_unknown(key)),
            Some(Ok(false)) => None,
            Some(read) => {
                self.sources.by_key.insert(key.to_owned(), source);
                read.err()
            }
        };
        self.sources.faults.extend(fault.map(|fault| source.message(key, &fault)));
    }
}

/// Makes the value of a key relative to `dir`, if it is a valid path.
fn within(dir: &Path, key: &str, values: Vec<OsString>) -> Vec<OsString> {
    let Ok(Some(path)) = PathBuf::read(&values) else { return values };
    let is_path = match Settings::all().iter().find(|setting| setting.key == key).map(|setting| setting.form) {
        // `-` is standard output.
        Some("FILE") => path != Path::new("-"),
        Some("JSON|FILE") => !path.to_string_lossy().starts_with(['{', '[']),
        form => form == Some("DIR"),
    };
    if is_path { vec![dir.join(path).into()] } else { values }
}

/// Converts a value of the file to the arguments of a flag.
pub(super) fn flag_values(value: Value) -> Result<Vec<OsString>, &'static str> {
    Ok(match value {
        Value::Table(_) => return Err("must be a value, not a table"),
        Value::Array(items) => items.into_iter().map(flag_values).collect::<Result<Vec<_>, _>>()?.concat(),
        Value::String(text) => vec![text.into()],
        // Spreadsheets and scripts write 15000 as `15000.0`.
        Value::Float(number) if number as i64 as f64 == number => vec![(number as i64).to_string().into()],
        other => vec![other.to_string().into()],
    })
}

impl clap::Args for Settings {
    fn augment_args(command: Command) -> Command {
        command.args(Self::all().iter().flat_map(Setting::args))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut settings = Self::default();
        for Setting { key, flag, duration_flag, .. } in Self::all() {
            let duration_id = duration_flag.as_ref().map(|it| &*it.name).filter(|id| matches.contains_id(id));
            // Clap's own rule for conflicts would not let the duration override the setting's variable.
            let (id, source) = match (duration_id, matches.value_source(key)) {
                (Some(duration_id), Some(ValueSource::CommandLine)) => {
                    let message = format!("give --{duration_id} or --{flag}, not both");
                    return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
                }
                (Some(duration_id), _) => (duration_id, Source::Flag),
                (None, Some(ValueSource::EnvVariable)) => (*key, Source::Variable),
                (None, Some(_)) => (*key, Source::Flag),
                (None, None) => continue,
            };
            let values: Vec<_> = matches.get_many::<OsString>(id).into_iter().flatten().cloned().collect();
            settings.set_from(source, key, &values);
        }
        Ok(settings)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?.over(std::mem::take(self));
        Ok(())
    }
}
