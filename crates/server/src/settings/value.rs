//! The types of settings, and how to parse them.

use std::ffi::{OsStr, OsString};
use std::marker::PhantomData;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, Command, ValueEnum};
use jiff::{Span, SpanRelativeTo};
use rollcall_node::Secret;
use rollcall_node::checks::Network;
use rollcall_registry::{AccessRole, TenantId};
use rollcall_text_file as text_file;
pub(crate) use rollcall_text_file::trim_setting as trimmed;

pub trait Value: Sized {
    /// Parses a trimmed text.
    fn parse(text: &str) -> Result<Self, String>;

    /// Reads the arguments of one flag, variable or key. A blank value means that the setting is missing.
    fn read(values: &[OsString]) -> Result<Option<Self>, String> {
        let text = utf8(single(values)?).map(trimmed)?;
        if text.is_empty() { Ok(None) } else { Self::parse(text).map(Some) }
    }

    /// Adapts a flag with one text argument to this type.
    fn adapt(arg: Arg) -> Arg {
        arg
    }
}

fn single(values: &[OsString]) -> Result<&OsStr, String> {
    let [value] = values else { return Err("takes one value".to_owned()) };
    Ok(value)
}

fn utf8(value: &OsStr) -> Result<&str, String> {
    value.to_str().ok_or_else(|| "is not UTF-8".to_owned())
}

impl Value for String {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }
}

/// A path is refused rather than corrected. An existing data directory can really have the name `"/data"`, with the
/// quotes. If the node removed them, it would find an empty directory, and found a second cluster there.
impl Value for PathBuf {
    fn parse(text: &str) -> Result<Self, String> {
        let fault = match text.chars().next() {
            None => "is empty",
            Some('"' | '\'') => "the quote would be part of the path: remove it",
            Some('~' | '$') => "only a shell replaces `~` and `$`: write the whole path",
            _ if text_file::trim_secret(text) != text || text.ends_with(char::is_control) => {
                "the blank or line end around it would be part of the path: remove it"
            }
            _ => return Ok(text.into()),
        };
        Err(fault.to_owned())
    }

    fn read(values: &[OsString]) -> Result<Option<Self>, String> {
        let value = single(values)?;
        let text = value.to_string_lossy();
        if trimmed(&text).is_empty() { Ok(None) } else { Self::parse(&text).map(|_| Some(value.into())) }
    }
}

/// A secret keeps its blanks and quotes, because the program that signs with it may do the same.
impl Value for Secret {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_owned().into())
    }

    fn read(values: &[OsString]) -> Result<Option<Self>, String> {
        let text = utf8(single(values)?)?;
        if trimmed(text).is_empty() { Ok(None) } else { Self::parse(text).map(Some) }
    }

    fn adapt(arg: Arg) -> Arg {
        arg.hide_env_values(true)
    }
}

impl Value for bool {
    fn parse(text: &str) -> Result<Self, String> {
        text_file::parse_switch(text).ok_or_else(|| KnownWords::new(&["true", "false"]).fault(text))
    }

    fn adapt(arg: Arg) -> Arg {
        let arg = arg.num_args(0..=1).require_equals(true).default_missing_value("true");
        arg.value_parser(KnownWords::new(&["true", "false"]))
    }
}

macro_rules! number_values {
    ($($name:ty),+) => {
        $(impl Value for $name {
            fn parse(text: &str) -> Result<Self, String> {
                let fault = |_| format!("`{}` is no whole number from 0 to {}", text.escape_debug(), Self::MAX);
                text.parse().map_err(fault)
            }
        })+
    };
}

number_values! { u16, u32, u64, usize }

/// `90m`, `6h` or `1d 12h`. A number without a unit is in seconds.
impl Value for Duration {
    fn parse(text: &str) -> Result<Self, String> {
        let fault = || format!("`{}` is no duration such as `30m`, `6h` or `1d`", text.escape_debug());
        if let Ok(seconds) = text.parse::<u32>() {
            return Ok(Self::from_secs(seconds.into()));
        }
        let span: Span = text.parse().map_err(|_| fault())?;
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| fault())?;
        Self::try_from(duration).map_err(|_| fault())
    }
}

macro_rules! parsed_values {
    ($($name:ty),+) => {
        $(impl Value for $name {
            fn parse(text: &str) -> Result<Self, String> {
                // A role may be in any case.
                text.to_lowercase().parse().map_err(|error| format!("`{}`: {error}", text.escape_debug()))
            }
        })+
    };
}

parsed_values! { Network, AccessRole }

impl Value for TenantId {
    fn parse(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| format!("`{}`: {error}", text.escape_debug()))
    }
}

/// Commas separate the items, and a flag may be repeated. Blank items are ignored.
impl<T: Value> Value for Vec<T> {
    fn parse(text: &str) -> Result<Self, String> {
        text_file::split_setting(text).map(T::parse).collect()
    }

    fn read(values: &[OsString]) -> Result<Option<Self>, String> {
        let lists = values.iter().map(|value| Self::parse(trimmed(utf8(value)?))).collect::<Result<Vec<_>, _>>()?;
        Ok(Some(lists.into_iter().flatten().collect()))
    }

    fn adapt(arg: Arg) -> Arg {
        arg.action(ArgAction::Append)
    }
}

/// Implements [`Value`] for enums. `ValueEnum` has their words and synonyms.
macro_rules! word_values {
    ($($name:ty),+ $(,)?) => {
        $(impl $crate::settings::Value for $name {
            fn parse(text: &str) -> Result<Self, String> {
                let word = <Self as clap::ValueEnum>::from_str(text, true);
                word.map_err(|_| $crate::settings::KnownWords::from_enum::<Self>().fault(text))
            }

            fn adapt(arg: clap::Arg) -> clap::Arg {
                arg.value_parser($crate::settings::KnownWords::from_enum::<Self>())
            }
        })+
    };
}

pub(crate) use word_values;

/// The valid words of a setting. As a parser of clap, this accepts any text, so that clap uses the words only for
/// help and completions.
#[derive(Clone)]
pub(crate) struct KnownWords(Vec<PossibleValue>);

impl KnownWords {
    pub(crate) fn new(words: &[&'static str]) -> Self {
        Self(words.iter().map(PossibleValue::new).collect())
    }

    pub(crate) fn from_enum<T: ValueEnum>() -> Self {
        Self(T::value_variants().iter().filter_map(T::to_possible_value).collect())
    }

    pub(crate) fn fault(&self, text: &str) -> String {
        let known: Vec<_> = self.0.iter().map(PossibleValue::get_name).collect();
        format!("`{}` is none of {}", text.escape_debug(), known.join(", "))
    }
}

impl TypedValueParser for KnownWords {
    type Value = OsString;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, value: &OsStr) -> Result<OsString, clap::Error> {
        Ok(value.to_owned())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().cloned()))
    }
}

/// Parses a flag of a command like a setting. The error names the environment variable if the value came from there.
#[derive(Clone, Copy, Debug)]
pub struct ArgParser<T>(PhantomData<T>);

impl<T> ArgParser<T> {
    pub const NEW: Self = Self(PhantomData);
}

impl<T: Value + Clone + Send + Sync + 'static> TypedValueParser for ArgParser<T> {
    type Value = T;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<T, clap::Error> {
        self.parse_ref_(command, arg, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<T, clap::Error> {
        let value = T::read(&[value.to_owned()]).and_then(|value| value.map_or_else(|| T::parse(""), Ok));
        value.map_err(|message| {
            let variable = arg.and_then(Arg::get_env).filter(|_| source == ValueSource::EnvVariable);
            let flag = || arg.map(Arg::to_string).unwrap_or_default();
            let name = variable.map_or_else(flag, |variable| variable.to_string_lossy().into_owned());
            clap::Error::raw(ErrorKind::ValueValidation, format!("{name}: {message}")).with_cmd(command)
        })
    }
}

/// Reads an environment variable that belongs to no flag.
pub fn from_variable<T: Value>(name: &str) -> Result<Option<T>, String> {
    let value = std::env::var_os(name).map_or(Ok(None), |value| T::read(&[value]));
    value.map_err(|message| format!("{name}: {message}"))
}

pub(crate) fn parse_default<T: Value>(text: &impl ToString) -> T {
    T::parse(&text.to_string()).expect("a default is valid")
}
