//! Gives each flag that has a unit in its name, such as `--ttl-ms 10000`, a twin that takes a duration: `--ttl 10s`.
//!
//! An alias would not do, because `--ttl 10` must not mean 10 ms. So a twin becomes its original before clap reads the
//! command line, and has the same bounds, conflicts and precedence.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Arg, Command};
use rollcall_bench::args::parse_duration;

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
    fn count(self, text: &str) -> Result<u128, String> {
        let (nanos, unit) = (parse_duration(text)?.as_nanos(), self.length.as_nanos());
        if nanos % unit == 0 { Ok(nanos / unit) } else { Err(format!("expected whole {}", self.name)) }
    }
}

/// Lets the help list the twins, and clap explain a value that is no duration.
pub(super) fn with_twins(command: Command) -> Command {
    let twins: Vec<_> = command.get_arguments().filter_map(twin).collect();
    command.args(twins).mut_subcommands(with_twins)
}

/// The name of a flag without its unit, if it has one.
fn split_unit(long: &str) -> Option<(String, Unit)> {
    let unit = UNITS.into_iter().find(|unit| long.split('-').any(|word| word == unit.word))?;
    Some((long.split('-').filter(|word| *word != unit.word).collect::<Vec<_>>().join("-"), unit))
}

fn twin(original: &Arg) -> Option<Arg> {
    let long = original.get_long()?;
    let (name, unit) = split_unit(long)?;
    // Clap keeps only static texts.
    let name: &'static str = name.leak();
    let twin = Arg::new(&*format!("{name} with unit").leak())
        .long(name)
        .value_name("DURATION")
        .value_parser(move |text: &str| unit.count(text))
        .help(format!("As --{long}, but with a unit, such as `10s` or `2m`"))
        .help_heading(original.get_help_heading().map(|heading| &*heading.to_owned().leak()))
        .display_order(original.get_display_order())
        .hide_short_help(original.is_hide_short_help_set())
        .hide(original.is_hide_set());
    Some(twin)
}

/// Replaces each twin that has a valid value by its original.
pub(super) fn expand(root: &Command, words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words = words.into_iter().peekable();
    let (mut command, mut expanded) = (root, Vec::from_iter(words.next()));
    while let Some(word) = words.next_if(|word| word != "--") {
        let Some(flag) = word.to_str().and_then(|word| word.strip_prefix("--")) else {
            command = command.find_subcommand(&word).unwrap_or(command);
            expanded.push(word);
            continue;
        };
        let (name, joined) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        match as_original(command, name, joined.or_else(|| words.peek()?.to_str())) {
            Some(original) => {
                words.next_if(|_| joined.is_none());
                expanded.push(original.into());
            }
            None => {
                // The value of `--tenant run` is no command.
                let has_value = joined.is_none() && find(root, name).is_some_and(takes_next_word);
                expanded.push(word);
                expanded.extend(words.next_if(|value| has_value && value != "--"));
            }
        }
    }
    expanded.extend(words);
    expanded
}

fn as_original(command: &Command, name: &str, value: Option<&str>) -> Option<String> {
    command.get_arguments().filter_map(Arg::get_long).find_map(|original| {
        let (_, unit) = split_unit(original).filter(|(twin, _)| twin == name)?;
        Some(format!("--{original}={}", unit.count(value?).ok()?))
    })
}

fn find<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| arg.get_long() == Some(long))
}

fn takes_next_word(arg: &Arg) -> bool {
    arg.get_action().takes_values() && !arg.is_require_equals_set()
}

#[cfg(test)]
mod tests {
    use super::super::command;
    use super::*;

    fn expanded(line: &str) -> String {
        let words = expand(&command(), line.split(' ').map(OsString::from));
        words.join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn twin_becomes_its_original() {
        for (typed, released) in [
            ("rollcall register --ttl 10s -", "rollcall register --ttl-ms=10000 -"),
            ("rollcall --tenant run ls --max-staleness=1.5s", "rollcall --tenant run ls --max-staleness-ms=1500"),
            ("rollcall run --ttl 10 -- x --ttl 1s", "rollcall run --ttl-ms=10000 -- x --ttl 1s"),
            ("rollcall alerts set a --interval 2m", "rollcall alerts set a --interval-ms=120000"),
            ("rollcall serve --dns-ttl 1m --drain 0", "rollcall serve --dns-ttl-s=60 --drain-ms=0"),
            ("rollcall serve --election-timeout-min 1s", "rollcall serve --election-timeout-ms-min=1000"),
        ] {
            assert_eq!(expanded(typed), released);
        }
    }

    #[test]
    fn other_words_stay() {
        for line in ["rollcall cluster join-token --ttl 1h", "rollcall register --ttl-ms 10", "rollcall run --ttl"] {
            assert_eq!(expanded(line), line);
        }
    }

    #[test]
    fn bad_duration_is_refused_under_the_name_that_was_typed() {
        for (line, flag, cause) in [
            ("rollcall register - --ttl soon", "'--ttl <DURATION>'", "expected a duration"),
            ("rollcall serve --dns-ttl 500ms", "'--dns-ttl <DURATION>'", "expected whole seconds"),
        ] {
            let error = command().try_get_matches_from(expanded(line).split(' ')).unwrap_err().to_string();
            assert!(error.contains(flag) && error.contains(cause), "{error}");
        }
    }
}
