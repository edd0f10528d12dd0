//! Lists the commands in `rollcall --help` by task. Clap has headings only for flags.

use clap::Command;

pub(super) const GROUPS: &[(&str, &[&str])] = &[
    ("Run a cluster", &["dev", "serve", "status", "doctor", "cluster", "config", "bench"]),
    ("Register instances", &["run", "started", "register", "heartbeat", "deregister"]),
    ("Find instances", &["services", "tenants", "discover", "get", "pick", "watch", "history"]),
    (
        "Manage health and traffic",
        &["maintenance", "drain", "dismiss", "checks", "alerts", "protection", "ranking", "trust"],
    ),
    (
        "Control access",
        &["whoami", "token", "issuer", "binding-rule", "tls", "tenant", "audit", "sign", "owner-key", "signatures"],
    ),
    ("Connect other systems", &["template", "sync", "federation", "mdns"]),
    ("Get help", &["help", "man", "completions"]),
];

pub(super) fn with_groups(command: Command) -> Command {
    let style = *command.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("{style}{heading}:{style:#}\n{}\n", list(&command, names));
    }
    template += &format!("{style}Global options:{style:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

/// Clap aligns and wraps the lines, as the help of a command that has only these subcommands.
fn list(command: &Command, names: &[&'static str]) -> String {
    let summaries = names.iter().filter_map(|&name| {
        let about = command.find_subcommand(name)?.get_about()?;
        Some(Command::new(name).about(about.clone()))
    });
    // Clap adds `help` by itself.
    let group = Command::new("group").subcommands(summaries).disable_help_subcommand(!names.contains(&"help"));
    group.help_template("{subcommands}").render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::super::Cli;
    use super::*;

    #[test]
    fn every_command_and_argument_has_a_help_text() {
        fn bare(command: &Command, path: &str) -> Vec<String> {
            let path = format!("{path}{} ", command.get_name());
            let arguments = command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_help().is_none());
            let mut found: Vec<_> = arguments.map(|arg| format!("{path}{}", arg.get_id())).collect();
            found.extend(command.get_about().is_none().then(|| path.clone()));
            found.extend(command.get_subcommands().flat_map(|command| bare(command, &path)));
            found
        }
        assert_eq!(bare(&Cli::command(), ""), [""; 0]);
    }

    #[test]
    fn examples_are_valid() {
        let texts = [super::super::instance::REGISTER_EXAMPLES, super::super::run::EXAMPLES];
        for example in texts.iter().flat_map(|text| text.lines().skip(1)) {
            Cli::command().try_get_matches_from(example.split_whitespace()).expect(example);
        }
    }

    #[test]
    fn help_lists_every_command_once() {
        let mut command = with_groups(Cli::command());
        let help = command.render_help().to_string();
        for name in command.get_subcommands().map(Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "`{name}` must be in one group:\n{help}");
        }
        for name in GROUPS.iter().flat_map(|(_, names)| *names) {
            assert!(command.find_subcommand(name).is_some(), "there is no command `{name}`");
        }
        assert!(help.contains("--endpoint") && help.contains("Exit codes"), "{help}");
    }
}
