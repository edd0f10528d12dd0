//! Which settings machines can have in common, and the values of `--set`.

use std::net::IpAddr;

use rollcall_api::node_name::host_and_port;
use rollcall_server::Settings;
use rollcall_server::settings::{RENAMED, Setting, why_unknown};
use toml::{Table, Value};

use super::document::Document;

/// Why a setting is not given to all machines. None if it can be.
fn why_own(key: &str) -> Option<&'static str> {
    Some(match key {
        "config" => "cannot be in a file",
        "data_dir" => "has its own flag, --data-dir",
        "backup_dir" => "has its own flag, --backup-dir",
        "node_name" | "listen" | "peer_listen" | "advertise" | "peer_advertise" => {
            "belongs to one machine, and comes from --node"
        }
        "zone" | "node_role" | "join_token" => "belongs to one machine: write it into that machine's node.toml",
        "bootstrap" | "bootstrap_expect" | "join" | "tls_cert" | "tls_key" | "peer_tls_cert" | "peer_tls_key"
        | "peer_tls_ca" | "first_token" | "first_token_file" => "is chosen by this command",
        _ => return None,
    })
}

/// The settings that machines can have in common.
pub(super) fn common() -> impl Iterator<Item = &'static Setting> {
    Settings::all().iter().filter(|setting| why_own(setting.key).is_none())
}

pub(super) fn is_secret(setting: &Setting) -> bool {
    matches!(setting.form, "SECRET" | "TOKEN")
}

/// The host, if the setting is an address to listen at.
pub(super) fn listen_host<'v>(setting: &Setting, value: &'v Value) -> Option<&'v str> {
    value.as_str().filter(|_| setting.form == "HOST:PORT").map(|address| host_and_port(address).0)
}

pub(super) fn is_on_every_machine(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified() || ip.is_loopback())
}

/// Parses each `KEY=VALUE`. As with the flags of a node, a repeated list grows.
pub(super) fn parse(arguments: &[String]) -> Result<Table, String> {
    let mut given = Table::new();
    for argument in arguments {
        let (key, text) = argument.split_once('=').ok_or("--set takes KEY=VALUE, such as check_allow=10.0.0.0/16")?;
        let key = key.trim().replace('-', "_");
        if RENAMED.iter().any(|(old_key, _)| *old_key == key) {
            return Err(format!("--set {key}: {}", why_unknown(&key)));
        }
        let value = parse_value(&key, text.trim()).map_err(|why| format!("--set {}: {why}", key.escape_debug()))?;
        let value = match (given.remove(&key), value) {
            (None, value) => value,
            (Some(Value::Array(first)), Value::Array(more)) => Value::Array([first, more].concat()),
            _ => return Err(format!("--set {key}: is given twice")),
        };
        given.insert(key, value);
    }
    Ok(given)
}

fn parse_value(key: &str, text: &str) -> Result<Value, &'static str> {
    let unknown = "unknown key; `rollcall serve --help` lists all settings";
    let setting = common().find(|setting| setting.key == key).ok_or(why_own(key).unwrap_or(unknown))?;
    let typed = match setting.form {
        _ if key == "auth" => return Err("is chosen by this command"),
        _ if is_secret(setting) => return Err("is a secret, which `ps` would show: write it into each node.toml"),
        form if form.ends_with(",…") => {
            // A list may be copied from a file, and the shell may have taken its quotes.
            let list = text.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(text);
            let items = list.split(',').map(|item| item.trim_matches([' ', '"', '\'']));
            Some(Value::Array(items.filter(|item| !item.is_empty()).map(Value::from).collect()))
        }
        _ if text.is_empty() => return Err("needs a value"),
        "BOOL" => text.parse().ok().map(Value::Boolean),
        "N" | "S" | "MS" | "BYTES" => text.parse().ok().map(Value::Integer),
        _ => None,
    };
    let value = typed.unwrap_or_else(|| text.into());
    if listen_host(setting, &value).is_some_and(|host| !is_on_every_machine(host)) {
        return Err("must be an address that every machine has, such as 0.0.0.0:PORT");
    }
    Ok(value)
}

/// A machine with a renamed key would not start, and new machines would not inherit its value.
pub(super) fn refuse_renamed(config: &Document) -> Result<(), String> {
    match RENAMED.iter().find(|(old_key, _)| config.has(old_key)) {
        Some((old_key, _)) => Err(format!("{}: {old_key}: {}", config.path.display(), why_unknown(old_key))),
        None => Ok(()),
    }
}

/// Checks the given settings together with those that a machine has already.
pub(super) fn check(given: &Table, config: &Document) -> Result<(), String> {
    if given.is_empty() {
        return Ok(());
    }
    let value = |key: &str| Some((key.to_owned(), given.get(key).or(config.value(key))?.clone()));
    let faults = Settings::faults_elsewhere(&common().filter_map(|setting| value(setting.key)).collect());
    match faults.is_empty() {
        true => Ok(()),
        false => Err(format!("with --set, {} would be faulty: {}", config.path.display(), faults.join("; "))),
    }
}

/// Names the files that a node reads because of these settings. Nothing here copies them.
pub(super) fn needed_files(values: &Table) -> Vec<String> {
    let read =
        common().filter(|it| it.form.ends_with("FILE") && !matches!(it.key, "audit_file" | "admin_token_file"));
    let notes = read.filter_map(|Setting { key, .. }| {
        let path = values.get(*key)?.as_str().filter(|text| !text.trim_start().starts_with(['{', '[']))?;
        Some(format!("`{key}` names the file {path}. Make sure that each machine has it."))
    });
    notes.collect()
}
