//! What the manual of the previous release showed, and this program refuses. Each error says what to write instead.
//!
//! These are hidden arguments whose values never parse. Only the parser gets them, so no manual page or completion
//! script offers them.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command};

use super::{RENAMED, flag_of, variable_of};

/// These flags take a duration. With `-ms` at their end, they took a number.
const DURATION_FLAGS: [&str; 5] = ["ttl", "reap-after", "max-staleness", "interval", "window"];

const PROGRAM: &str = "`register` no longer runs a program: write `rollcall run` instead of `rollcall register \
    --keep-alive`, and add --no-wait if the program does not listen at its URL";

/// Adds the old spellings to each command that has their successors.
pub(super) fn with_refusals(command: Command) -> Command {
    let has_flag = |flag: &str| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
    let mut refused = Vec::new();
    for flag in DURATION_FLAGS.into_iter().filter(|flag| has_flag(flag)) {
        let message = format!("instead of --{flag}-ms, write --{flag} with a unit, such as `--{flag} 5000ms`");
        refused.push(refused_flag(format!("{flag}-ms"), message));
    }
    for (old_key, new_key) in RENAMED.iter().filter(|(_, new_key)| has_flag(&flag_of(new_key))) {
        let names = |key: &str| format!("--{} or {}", flag_of(key), variable_of(key));
        let message = format!("a setting was renamed: write {} instead of {}", names(new_key), names(old_key));
        refused.push(refused_flag(flag_of(old_key), message).env(&*variable_of(old_key).leak()));
    }
    if has_flag("keep-alive") {
        // Without this argument, clap would take the program for the file with the registration.
        refused.push(refused_arg("program", PROGRAM.to_owned()).last(true).num_args(1..));
    }
    command.args(refused).mut_subcommands(with_refusals)
}

fn refused_flag(name: String, message: String) -> Arg {
    // Clap keeps only static texts.
    let name: &'static str = name.leak();
    refused_arg(name, message).long(name)
}

fn refused_arg(id: &'static str, message: String) -> Arg {
    Arg::new(id).hide(true).value_parser(Refusal { message })
}

#[derive(Clone)]
struct Refusal {
    message: String,
}

impl TypedValueParser for Refusal {
    type Value = ();

    fn parse_ref(&self, command: &Command, _: Option<&Arg>, _: &OsStr) -> Result<(), clap::Error> {
        Err(clap::Error::raw(ErrorKind::UnknownArgument, format!("{}\n", self.message)).with_cmd(command))
    }
}
