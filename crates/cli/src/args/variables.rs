//! The environment variables that set flags. A blank one counts as not set, because Compose and Helm write `${X:-}`.

use std::collections::BTreeSet;
use std::env;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::help::with_groups;
use super::removed::with_refusals;
use super::{Cli, from_variable};

/// Parses the command line. Prints an error and exits if it is invalid.
pub(crate) fn parse() -> Cli {
    let mut command = with_groups(without_blank_variables(with_refusals(Cli::command())));
    let parsed = from_matches(command.clone().get_matches());
    parsed.unwrap_or_else(|error| error.format(&mut command).exit())
}

fn from_matches(mut matches: ArgMatches) -> Result<Cli, clap::Error> {
    let [endpoints, token, token_file] = ["endpoints", "token", "token_file"].map(|id| matches.value_source(id));
    let mut cli = Cli::from_arg_matches_mut(&mut matches)?;
    cli.global.has_endpoints = endpoints != Some(ValueSource::DefaultValue);
    // Clap's own rule for conflicts would not let a flag override the other flag's variable.
    if token_file == Some(ValueSource::CommandLine) {
        if token == token_file {
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, "give --token or --token-file, not both"));
        }
        cli.global.token = None;
    }
    Ok(cli)
}

/// Clap would use a blank variable as a value. The value could be invalid, or require another flag.
fn without_blank_variables(command: Command) -> Command {
    let is_blank = |name: &str| env::var_os(name).is_some() && matches!(from_variable::<String>(name), Ok(None));
    let unset = |arg: Arg| match arg.get_env().and_then(|name| name.to_str()).filter(|name| is_blank(name)) {
        None => arg,
        Some(name) => {
            let help = format!("{} [env: {name}=]", arg.get_help().cloned().unwrap_or_default());
            arg.help(help).env(None::<&'static str>)
        }
    };
    command.mut_args(unset).mut_subcommands(without_blank_variables)
}

/// Returns the variables `ROLLCALL_…` that no command reads. They are probably misspelled.
pub(crate) fn unknown_variables(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut known = BTreeSet::new();
    collect(&Cli::command(), &mut known);
    names.into_iter().filter(|name| name.starts_with("ROLLCALL_") && !known.contains(name)).collect()
}

fn collect(command: &Command, names: &mut BTreeSet<String>) {
    names.extend(command.get_arguments().filter_map(Arg::get_env).map(|name| name.to_string_lossy().into_owned()));
    command.get_subcommands().for_each(|command| collect(command, names));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_variable_is_found() {
        let names = ["ROLLCALL_DATA_DIR", "ROLLCALL_DATADIR", "ROLLCALL_TOKEN", "ROLLCALL_CONFIG", "PATH"];
        assert_eq!(unknown_variables(names.map(str::to_owned)), ["ROLLCALL_DATADIR"]);
    }
}
