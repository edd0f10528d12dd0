//! Arguments of `rollcall register`, `rollcall heartbeat` and `rollcall deregister`.

use std::collections::HashMap;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use rollcall_api::json::Raw;

use super::SignKey;
use super::times::parse_ms;

pub(super) const REGISTER_EXAMPLES: &str = "\
Examples:
  rollcall register --name web --url http://web.example:8080 --check /health --keep-alive
  rollcall register --mcp http://tools.example:8000/mcp
  rollcall register web.json";

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("address").conflicts_with_all([
    "url", "kind", "capabilities", "checks", "health_check", "status", "if_absent", "if_revision", "keep_alive",
])))]
pub(crate) struct Register {
    /// Registration as JSON; `-` reads standard input. Flags override the file
    #[arg(value_name = "FILE", required_unless_present_all = ["name", "url"], required_unless_present_any = ["mcp", "a2a"])]
    pub(crate) file: Option<PathBuf>,
    /// Register the MCP server at this URL with its tools. The nodes keep the entry current, without heartbeats
    #[arg(long, value_name = "URL", group = "address")]
    pub(crate) mcp: Option<String>,
    /// Register the A2A agent at this URL with its card. The nodes keep the entry current, without heartbeats
    #[arg(long, value_name = "URL", group = "address")]
    pub(crate) a2a: Option<String>,
    /// Header that the nodes send to that URL, and never show; can be repeated. `@FILE` reads one from each line of a file,
    /// and `@-` of standard input, so that `ps` shows no token
    #[arg(long = "header", value_name = "NAME: VALUE")]
    pub(crate) headers: Vec<String>,
    #[command(flatten)]
    pub(crate) fields: RegistrationFields,
    #[command(flatten)]
    pub(crate) key: SignKey,
    /// Register only if the id is not registered
    #[arg(long, conflicts_with_all = ["if_revision", "keep_alive"])]
    pub(crate) if_absent: bool,
    /// Register only if the last change of the instance has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "keep_alive")]
    pub(crate) if_revision: Option<u64>,
    /// Send heartbeats until a signal, then deregister. If no node answers yet, register as soon as one does. To keep a
    /// program registered while it runs, use `rollcall run`
    #[arg(long)]
    pub(crate) keep_alive: bool,
}

#[derive(Args, Debug, Default)]
pub(crate) struct RegistrationFields {
    /// Id of this instance. It replaces an instance with the same id [default: a generated one]
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Name that all instances of a service share
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// agent, tool, service, api, device, node, gateway or validator
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) kind: Option<String>,
    /// Address at which clients reach the instance
    #[arg(long)]
    pub(crate) url: Option<String>,
    /// Version, such as 1.4.2. Only a semantic version is found by a range
    #[arg(long)]
    pub(crate) version: Option<String>,
    /// Team or person that the instance belongs to
    #[arg(long)]
    pub(crate) owner: Option<String>,
    /// Region in which the instance runs
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// Zone in which the instance runs
    #[arg(long)]
    pub(crate) zone: Option<String>,
    /// Which clients see the instance: private, internal, restricted or public [default: internal]
    #[arg(long)]
    pub(crate) visibility: Option<String>,
    /// Repeat it or separate several by commas. A value with a comma must come from FILE
    #[arg(long = "tag", visible_alias = "tags", value_delimiter = ',', value_parser = parse_item, value_name = "TAG")]
    pub(crate) tags: Vec<String>,
    /// Repeat it or separate several by commas. A value with a comma must come from FILE
    #[arg(long = "capability", visible_alias = "capabilities", value_delimiter = ',', value_parser = parse_item, value_name = "NAME")]
    pub(crate) capabilities: Vec<String>,
    /// Repeat for several entries. VALUE keeps its spelling, and may be a JSON list, object or string. KEY:=JSON sets any
    /// JSON value
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) metadata: Vec<(String, serde_json::Value)>,
    /// Share of the load, relative to other instances: 0 to 1,000,000 [default: 1]
    #[arg(long)]
    pub(crate) weight: Option<u32>,
    /// Time to live of the lease after a heartbeat, such as `10s`
    #[arg(long = "ttl", value_name = "DURATION", value_parser = parse_ms::<u64>)]
    pub(crate) ttl_ms: Option<u64>,
    /// How long an expired instance stays registered as `offline`, such as `5m`
    #[arg(long = "reap-after", value_name = "DURATION", value_parser = parse_ms::<u64>)]
    pub(crate) reap_after_ms: Option<u64>,
    /// Offer the instance only while this check by the nodes passes, for example `--check /health`. CHECK is a path below
    /// the instance's URL, a URL such as tcp://HOST:PORT, or JSON such as `{"path": "/health", "interval_ms": 2000}`.
    /// Repeat it for several checks
    #[arg(long = "check", value_name = "CHECK", value_parser = parse_check)]
    pub(crate) checks: Vec<serde_json::Value>,
    /// A check that can replace heartbeats, by `{"renews": true}`. Otherwise use --check
    #[arg(long, value_name = "JSON", value_parser = parse_object)]
    pub(crate) health_check: Option<serde_json::Map<String, serde_json::Value>>,
    /// Status that the instance reports: active, degraded, maintenance, error or offline [default: active; without other
    /// changes, the instance keeps its status]
    #[arg(long)]
    pub(crate) status: Option<rollcall_api::Status>,
}

#[derive(Args, Debug)]
pub(crate) struct Heartbeat {
    /// Id of the instance
    pub(crate) id: String,
    /// Fail if the instance has another lease
    #[arg(long, value_name = "LEASE")]
    pub(crate) lease_id: Option<u64>,
    /// Status that the instance reports: active, degraded, maintenance, error or offline
    #[arg(long)]
    pub(crate) status: Option<rollcall_api::Status>,
    /// Repeat for several entries. VALUE keeps its spelling, and may be a JSON list, object or string. KEY:=JSON sets any
    /// JSON value
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) metadata: Vec<(String, serde_json::Value)>,
}

#[derive(Args, Debug)]
pub(crate) struct Deregister {
    /// Id of the instance
    pub(crate) id: String,
    /// Fail if the instance has another lease
    #[arg(long, value_name = "LEASE")]
    pub(crate) lease_id: Option<u64>,
    #[command(flatten)]
    pub(crate) key: SignKey,
}

/// Trims an item of a list.
pub(super) fn parse_item(text: &str) -> Result<String, &'static str> {
    let item = text.trim();
    // Clap has split the text at every comma. Filters accept `\,`, but here it would register two wrong values.
    if item.ends_with('\\') { Err("a value with a comma must come from FILE") } else { Ok(item.to_owned()) }
}

fn parse_check(text: &str) -> Result<serde_json::Value, String> {
    if text.trim_start().starts_with(['{', '[']) {
        return parse_object(text).map(Into::into);
    }
    if !text.starts_with('/') && !text.contains("://") {
        return Err("expected a path such as /health, a URL such as tcp://HOST:PORT, or a JSON object".to_owned());
    }
    Ok(serde_json::json!(rollcall_api::NamedCheckRequest::from(text)))
}

fn parse_pair(text: &str) -> Result<(String, serde_json::Value), String> {
    use serde_json::Value;

    let (key, text) = text.split_once('=').ok_or("expected KEY=VALUE or KEY:=JSON")?;
    if let Some(key) = key.strip_suffix(':') {
        let value = rollcall_api::json::from_str(text).map_err(|error| format!("`{text}` is not JSON: {error}"))?;
        return Ok((key.to_owned(), value));
    }
    let value = match rollcall_api::json::from_str(text) {
        // The commit `831877e8` and the release `1.10` would also parse as numbers, and lose their spelling.
        Ok(value) if keeps_numbers(text) => value,
        _ => Value::String(text.to_owned()),
    };
    Ok((key.to_owned(), value))
}

/// Whether each number in a JSON text keeps its spelling. `[1.10]` would become `[1.1]`.
fn keeps_numbers(json: &str) -> bool {
    if let Ok(items) = serde_json::from_str::<Vec<Raw<'_>>>(json) {
        return items.iter().all(|item| keeps_numbers(item.get()));
    }
    if let Ok(members) = serde_json::from_str::<HashMap<String, Raw<'_>>>(json) {
        return members.values().all(|member| keeps_numbers(member.get()));
    }
    json.trim_start().starts_with('"')
        || serde_json::from_str::<serde_json::Value>(json).is_ok_and(|value| format!("{value}") == json)
}

fn parse_object(text: &str) -> Result<serde_json::Map<String, serde_json::Value>, String> {
    rollcall_api::json::from_str(text).map_err(|error| format!("expected a JSON object: {error}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn metadata_value_keeps_its_spelling() {
        let value = |pair: &str| parse_pair(pair).map(|(_, value)| value);
        for text in
            ["831877e8", "1.10", "007", "1e3", "-0", " 1", "+1", "12345678901234567890123", "True", "x=y", "", "[a"]
        {
            assert_eq!(value(&format!("a={text}")), Ok(json!(text)), "{text}");
        }
        for text in ["[1.10, 1.9]", r#"{"commit": 831877e8}"#] {
            assert_eq!(value(&format!("a={text}")), Ok(json!(text)), "{text}");
        }
        for (text, json) in [
            ("1", json!(1)),
            ("-2.5", json!(-2.5)),
            ("true", json!(true)),
            (r#"{"cpu": 2}"#, json!({"cpu": 2})),
            (r#"["a", "b"]"#, json!(["a", "b"])),
            (r#"[{"$serde_json::private::RawValue": 1}]"#, json!([{rollcall_api::json::RESERVED_NAME: 1}])),
            (
                r#"{"a \" 1.10": [-2.5, null, true], "b": "\u0031.10"}"#,
                json!({"a \" 1.10": [-2.5, null, true], "b": "1.10"}),
            ),
            (r#""1.10""#, json!("1.10")),
        ] {
            assert_eq!(value(&format!("a={text}")), Ok(json.clone()), "{text}");
            assert_eq!(value(&format!("a:={text}")), Ok(json), "{text}");
        }
        assert_eq!(parse_pair("a:=1e3"), Ok(("a".into(), json!(1e3))));
        for pair in ["a", "a:=b", "a:="] {
            assert!(parse_pair(pair).is_err(), "{pair}");
        }
    }

    #[test]
    fn register_needs_a_file_or_a_name_and_url() {
        let parse = |args: &[&str]| Cli::try_parse_from([&["rollcall", "register"], args].concat());
        assert!(parse(&["-"]).is_ok());
        assert!(parse(&["--name", "web", "--url", "http://a"]).is_ok());
        assert!(parse(&["--name", "web"]).is_err());
    }

    #[test]
    fn tags_are_trimmed() {
        let tags = |tags: &str| {
            let arguments = ["rollcall", "register", "--name", "web", "--url", "http://a", "--tag", tags];
            match Cli::try_parse_from(arguments).map(|cli| cli.command) {
                Ok(Command::Register(register)) => Some(register.fields.tags),
                _ => None,
            }
        };
        assert_eq!(tags("a, b c ,d"), Some(vec!["a".to_owned(), "b c".to_owned(), "d".to_owned()]));
        assert_eq!(tags(r"Acme\, Inc."), None);
    }
}
