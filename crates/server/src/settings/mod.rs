//! Defines settings. The macro [`settings`] takes one definition for each setting. The flag, the variable, the key in
//! the configuration file, the checks, the help text and `docs/reference/settings.md` all come from it.

mod bounds;
mod duration_flag;
mod renamed;
mod sites;
mod value;

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{Arg, value_parser};

pub(crate) use bounds::{Bounds, address, addresses, domain, minute_or_longer, node_name, reachable, zero_or};
pub use duration_flag::DurationFlag;
pub use renamed::{RENAMED, why_unknown};
pub(crate) use sites::is_host_name;
pub use sites::{HostPattern, Origin};
pub use value::{ArgParser, Value, from_variable};
pub(crate) use value::{KnownWords, parse_default, trimmed, word_values};

/// Defines settings. Key, type and form are required:
///
/// ```text
/// /// What it does.
/// key: Type = DEFAULT, "FORM" ("the default in words") in BOUNDS, usual, shared;
/// ```
///
/// `usual` and `shared` are [`Mark`]s.
///
/// `Settings => Config` defines two structs. The first holds the values that the operator gave. The second adds the
/// defaults, and a setting without a default stays an `Option` there. Fields after `with` are other groups of
/// settings.
macro_rules! settings {
    (@mark usual) => { $crate::settings::Mark::Usual };
    (@mark shared) => { $crate::settings::Mark::Shared };
    (@type $type:ty) => { Option<$type> };
    (@type $type:ty, $default:expr) => { $type };
    (@value $given:expr) => { $given };
    (@value $given:expr, $default:expr) => { $given.unwrap_or_else(|| $crate::settings::parse_default(&$default)) };
    (
        $(#[$outer:meta])*
        $visibility:vis struct $settings:ident => $config:ident {
            $(
                $(#[doc = $help:literal])+
                $key:ident: $type:ty $(= $default:expr)?, $form:literal $(($words:expr))? $(in $bounds:expr)? $(, $mark:ident)*;
            )*
        }
        $(with { $($(#[$group_doc:meta])* $group:ident: $group_type:ty,)+ })?
    ) => {
        $(#[$outer])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        $visibility struct $settings {
            $($(#[doc = $help])+ pub $key: Option<$type>,)*
            $($($(#[$group_doc])* pub $group: $group_type,)+)?
        }

        $(#[$outer])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        $visibility struct $config {
            $($(#[doc = $help])+ pub $key: $crate::settings::settings!(@type $type $(, $default)?),)*
            $($($(#[$group_doc])* pub $group: <$group_type as $crate::settings::SettingGroup>::Config,)+)?
        }

        impl $crate::settings::SettingGroup for $settings {
            type Config = $config;

            fn definitions() -> Vec<$crate::settings::Setting> {
                let own = [$(
                    $crate::settings::Setting {
                        key: stringify!($key),
                        flag: $crate::settings::flag_of(stringify!($key)),
                        duration_flag: $crate::settings::DurationFlag::of(stringify!($key)),
                        variable: $crate::settings::variable_of(stringify!($key)),
                        documentation: concat!($($help),+),
                        form: $form,
                        default: None$(.or(Some($words.to_string())))?$(.or(Some($default.to_string())))?,
                        bounds: None$(.or(Some($crate::settings::Bounds::<$type>::from($bounds).0)))?,
                        marks: &[$($crate::settings::settings!(@mark $mark)),*],
                        adapt: <$type as $crate::settings::Value>::adapt,
                    },
                )*];
                own.into_iter()$($(.chain(<$group_type as $crate::settings::SettingGroup>::definitions()))+)?.collect()
            }

            fn set(&mut self, key: &str, values: &[std::ffi::OsString]) -> Option<Result<bool, String>> {
                $(if key == stringify!($key) {
                    let read = $crate::settings::Value::read(values).map(|value| value.is_some_and(|value| {
                        self.$key = Some(value);
                        true
                    }));
                    return Some(read);
                })*
                None$($(.or_else(|| $crate::settings::SettingGroup::set(&mut self.$group, key, values)))+)?
            }

            fn over(self, weaker: Self) -> Self {
                Self {
                    $($key: self.$key.or(weaker.$key),)*
                    $($($group: $crate::settings::SettingGroup::over(self.$group, weaker.$group),)+)?
                }
            }

            // A protocol may have no setting with bounds.
            #[allow(unused_variables)]
            fn check(&self, fault: &mut dyn FnMut(&str, &str)) {
                $($($crate::settings::Bounds::from($bounds).check(stringify!($key), self.$key.as_ref(), fault);)?)*
                $($($crate::settings::SettingGroup::check(&self.$group, fault);)+)?
            }

            fn values(config: &$config) -> Vec<(&'static str, String)> {
                let own = [$((stringify!($key), format!("{:?}", config.$key))),*];
                own.into_iter()$($(.chain(<$group_type as $crate::settings::SettingGroup>::values(&config.$group)))+)?.collect()
            }

            fn into_config(self) -> $config {
                $config {
                    $($key: $crate::settings::settings!(@value self.$key $(, $default)?),)*
                    $($($group: $crate::settings::SettingGroup::into_config(self.$group),)+)?
                }
            }
        }
    };
}

pub(crate) use settings;

/// What a definition says about the use of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// `-h` lists the setting. `--help` lists all.
    Usual,
    /// All nodes should have the same value. The help text says so, and `rollcall cluster doctor` compares them.
    Shared,
}

/// The definition of one setting.
pub struct Setting {
    /// The name in a configuration file.
    pub key: &'static str,
    pub flag: String,
    /// Only for a time that has its unit in its key.
    pub duration_flag: Option<DurationFlag>,
    pub variable: String,
    pub(crate) documentation: &'static str,
    /// How a value is written, such as `HOST:PORT` or `MS`.
    pub form: &'static str,
    /// The valid values, if `form` does not describe them.
    pub bounds: Option<String>,
    /// The value if the setting is missing.
    pub default: Option<String>,
    pub marks: &'static [Mark],
    /// Adapts the flag to the type.
    pub(crate) adapt: fn(Arg) -> Arg,
}

impl Setting {
    pub fn help(&self) -> String {
        let shared = if self.marks.contains(&Mark::Shared) { " Use the same value at all nodes." } else { "" };
        format!("{}{shared}", self.documentation).trim().trim_end_matches('.').to_owned()
    }

    /// The flag, and after it the one that takes a duration.
    pub(crate) fn args(&'static self) -> impl Iterator<Item = Arg> {
        let duration_arg = self.duration_flag.as_ref().map(|flag| flag.arg(self));
        std::iter::once(self.arg()).chain(duration_arg)
    }

    /// The flag accepts any text. [`SettingGroup::set`] checks it later, so that the error can name all faults at
    /// once.
    pub fn arg(&'static self) -> Arg {
        let bounds = self.bounds.iter().filter(|bounds| *bounds != self.form).map(|bounds| format!(" [{bounds}]"));
        let default = self.default.iter().map(|default| format!(" [default: {default}]"));
        let help = std::iter::once(self.help()).chain(bounds).chain(default).collect::<String>();
        let arg = Arg::new(self.key).long(&*self.flag).env(&*self.variable).value_name(self.form).help(help);
        (self.adapt)(arg.value_parser(value_parser!(OsString)).hide_short_help(!self.marks.contains(&Mark::Usual)))
    }
}

pub fn flag_of(key: &str) -> String {
    key.replace('_', "-")
}

pub fn variable_of(key: &str) -> String {
    format!("ROLLCALL_{}", key.to_uppercase())
}

/// The given values of some settings. The macro [`settings`] implements this trait.
pub trait SettingGroup: Default {
    /// The same settings with their defaults.
    type Config;

    fn definitions() -> Vec<Setting> {
        Vec::new()
    }

    /// Reads the values of one key, and returns whether the setting is set now. A blank value does not set it. `None`
    /// means that the key is unknown.
    fn set(&mut self, _key: &str, _values: &[OsString]) -> Option<Result<bool, String>> {
        None
    }

    /// Adds the values of `weaker` that are missing here.
    #[must_use]
    fn over(self, weaker: Self) -> Self;

    /// Reports values that are out of bounds.
    fn check(&self, _fault: &mut dyn FnMut(&str, &str)) {}

    fn into_config(self) -> Self::Config;

    /// The value of each setting, as text.
    fn values(_config: &Self::Config) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

/// The source of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Flag,
    Variable,
    /// The line of the configuration file.
    Line(usize),
}

impl Source {
    /// Names the setting as the operator wrote it.
    fn name(self, key: &str) -> String {
        match self {
            Self::Flag => format!("--{}", flag_of(key)),
            Self::Variable => variable_of(key),
            Self::Line(_) => key.to_owned(),
        }
    }

    pub(crate) fn message(self, key: &str, text: &str) -> String {
        let line = if let Self::Line(line) = self { format!(" (line {line})") } else { String::new() };
        format!("{}: {text}{line}", self.name(key))
    }
}

/// Where the operator gave each setting, and which values could not be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// Settings with faulty values are included.
    pub(crate) by_key: BTreeMap<String, Source>,
    pub(crate) faults: Vec<String>,
}

impl Sources {
    /// Names each setting as the operator wrote it, also those in the text.
    pub(crate) fn message(&self, key: &str, text: &str) -> String {
        let words = text.split(' ').map(|word| {
            let setting = word.trim_end_matches([',', ':', ';']);
            let given = self.by_key.get(setting);
            given.map_or_else(|| word.to_owned(), |source| word.replacen(setting, &source.name(setting), 1))
        });
        let text = words.collect::<Vec<_>>().join(" ");
        let given = self.by_key.get(key);
        given.map_or_else(|| format!("{key}: {text}"), |source| source.message(key, &text))
    }
}

impl SettingGroup for Sources {
    type Config = Self;

    fn over(self, mut weaker: Self) -> Self {
        weaker.by_key.extend(self.by_key);
        weaker.faults.extend(self.faults);
        weaker
    }

    fn into_config(self) -> Self {
        self
    }
}
