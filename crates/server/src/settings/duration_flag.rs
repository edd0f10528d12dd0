//! A time with a unit in its key, such as `drain_ms`, has a second flag that takes a duration: `--drain 2s`.
//!
//! An alias of `--drain-ms` would not do, because `--drain 2` means two seconds.

use std::ffi::OsString;
use std::time::Duration;

use clap::Arg;

use super::{Mark, Setting, Value};

#[derive(Clone, Copy)]
struct Unit {
    word: &'static str,
    length: Duration,
    name: &'static str,
}

const UNITS: [Unit; 2] = [
    Unit { word: "ms", length: Duration::from_millis(1), name: "milliseconds" },
    Unit { word: "s", length: Duration::from_secs(1), name: "seconds" },
];

impl Unit {
    /// Converts a duration to the number that the setting takes.
    fn count(self, text: &str) -> Result<OsString, String> {
        let nanos = <Duration as Value>::parse(text)?.as_nanos();
        if !nanos.is_multiple_of(self.length.as_nanos()) {
            return Err(format!("expected whole {}", self.name));
        }
        Ok((nanos / self.length.as_nanos()).to_string().into())
    }
}

/// The flag by which a setting takes a duration. Its value in clap's matches is a number in the setting's unit.
pub struct DurationFlag {
    /// The setting's flag without the unit. It is also the id of the argument.
    pub(crate) name: String,
    unit: Unit,
}

impl DurationFlag {
    /// None if the key has no unit of time.
    pub(crate) fn of(key: &str) -> Option<Self> {
        let unit = UNITS.into_iter().find(|unit| key.split('_').any(|word| word == unit.word))?;
        let words: Vec<_> = key.split('_').filter(|word| *word != unit.word).collect();
        Some(Self { name: words.join("-"), unit })
    }

    pub(super) fn arg(&'static self, setting: &Setting) -> Arg {
        Arg::new(&*self.name)
            .long(&*self.name)
            .value_name("DURATION")
            .value_parser(move |text: &str| self.unit.count(text))
            .help(format!("As --{}, but with a unit, such as `10s` or `2m`", setting.flag))
            .hide_short_help(!setting.marks.contains(&Mark::Usual))
    }
}
