//! Keeps the reference of commands and that of settings equal to the help of the program. `UPDATE_GOLDEN=1` writes them.

use std::collections::BTreeSet;
use std::fmt::Write;

use clap::{Arg, Command, CommandFactory};

use super::help::GROUPS;
use super::{Cli, Settings};

#[test]
fn page_has_every_command_and_flag() {
    check_page("commands.md", "## Global options\n", &commands());
}

#[test]
fn settings_page_has_every_setting() {
    check_page("settings.md", "## Settings of a node\n", &settings());
}

/// Everything below the heading is generated.
fn check_page(name: &str, heading: &str, wanted: &str) {
    let path = format!("../../docs/reference/{name}");
    let page = std::fs::read_to_string(&path).expect("the page");
    let (introduction, generated) = page.split_once(heading).expect("the first generated heading");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, format!("{introduction}{heading}{wanted}")).expect("a writable page");
    } else {
        assert!(generated == wanted, "docs/reference/{name} is outdated; UPDATE_GOLDEN=1 updates it");
    }
}

fn settings() -> String {
    let mut text = "\n| setting | what it does | values | default |\n|---|---|---|---|\n".to_owned();
    for setting in Settings::all() {
        let words: Vec<_> =
            setting.arg().get_possible_values().iter().map(|word| word.get_name().to_owned()).collect();
        let values =
            if words.is_empty() { setting.bounds.as_deref().unwrap_or(setting.form) } else { &words.join(", ") };
        let (values, default) = (values.replace('|', "\\|"), setting.default.as_deref().unwrap_or_default());
        let _ = writeln!(text, "| `{}` | {} | {values} | {default} |", setting.key, setting.help());
    }
    text += "\n## Variables of the commands\n\n| variable | flag | what it does |\n|---|---|---|\n";
    let mut listed: BTreeSet<_> = Settings::all().iter().map(|setting| setting.variable.clone()).collect();
    list_variables(&Cli::command(), &mut listed, &mut text);
    text
}

fn list_variables(command: &Command, listed: &mut BTreeSet<String>, text: &mut String) {
    for arg in command.get_arguments() {
        let Some(variable) = arg.get_env().and_then(|name| name.to_str()) else { continue };
        if listed.insert(variable.to_owned()) {
            let (flag, help) = (arg.get_long().unwrap_or_default(), arg.get_help().cloned().unwrap_or_default());
            let _ = writeln!(text, "| `{variable}` | `--{flag}` | {help} |");
        }
    }
    command.get_subcommands().for_each(|command| list_variables(command, listed, text));
}

fn commands() -> String {
    let (mut root, mut text) = (Cli::command().disable_help_subcommand(true), String::new());
    root.build();
    list(root.get_arguments(), &mut text);
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n## {heading}");
        names.iter().filter_map(|name| root.find_subcommand(name)).for_each(|command| describe(command, &mut text));
    }
    text
}

fn describe(command: &Command, text: &mut String) {
    let (name, about) = (command.get_bin_name().expect("a built command"), command.get_about().expect("a summary"));
    let _ = writeln!(text, "\n### {name}\n\n{}.", prose(&command.get_long_about().unwrap_or(about).to_string()));
    for alias in command.get_visible_aliases() {
        let _ = writeln!(text, "You can also write `{alias}`.");
    }
    let _ = writeln!(text, "\n```text\n{}", command.clone().render_usage());
    if let Some(more) = command.get_after_help() {
        let _ = writeln!(text, "\n{more}");
    }
    *text += "```\n";
    list(command.get_arguments().filter(|arg| !arg.is_global_set()), text);
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        describe(subcommand, text);
    }
}

fn list<'a>(arguments: impl Iterator<Item = &'a Arg>, text: &mut String) {
    let is_listed = |arg: &&Arg| !arg.is_hide_set() && arg.get_help().is_some() && arg.get_id() != "help";
    let mut arguments: Vec<_> = arguments.filter(is_listed).collect();
    arguments.sort_by_key(|arg| (!arg.is_positional(), arg.get_display_order()));
    if !arguments.is_empty() {
        text.push('\n');
    }
    for arg in arguments {
        let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
        let aliases = arg.get_visible_aliases().unwrap_or_default();
        let aliases = aliases.iter().map(|alias| format!(", `--{alias}`")).collect::<Vec<_>>().concat();
        let help = prose(&arg.get_help().expect("a help text").to_string());
        let _ = writeln!(text, "- {short}`{arg}`{aliases}: {help}.{}", details(arg));
    }
}

fn details(arg: &Arg) -> String {
    let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
    let facts = [
        ("Values", values.map(|value| value.get_name().to_owned()).collect::<Vec<_>>()),
        ("Default", arg.get_default_values().iter().map(|value| value.display().to_string()).collect()),
        ("Variable", Vec::from_iter(arg.get_env().map(|name| name.display().to_string()))),
    ];
    let known = facts.iter().filter(|(_, words)| arg.get_action().takes_values() && !words.is_empty());
    known.map(|(label, words)| format!(" {label}: `{}`.", words.join("`, `"))).collect::<Vec<_>>().concat()
}

/// Outside backticks, Markdown would take these characters for markup.
fn prose(help: &str) -> String {
    let escape = |part: &str| part.replace('<', "\\<").replace('*', "\\*").replace('~', "\\~");
    let parts = help.trim_end_matches('.').split('`').enumerate();
    parts.map(|(at, part)| if at % 2 == 0 { escape(part) } else { part.to_owned() }).collect::<Vec<_>>().join("`")
}
