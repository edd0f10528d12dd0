//! `rollcall register`: registers an instance once, or keeps it registered until a signal.

use std::path::Path;

use rollcall_api::address::has_unusable_address;
use rollcall_client::{Client, Condition, KeepAlive};
use rollcall_text_file as text_file;
use serde_json::{Map, Value};
use tokio::sync::oneshot;

use super::{attempt, sign};
use crate::args::{Global, Register, RegistrationFields};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::process::Signals;

pub(super) async fn run(global: &Global, args: Register) -> Result<(), Failure> {
    let client = sign::client(global, &args.key)?;
    let mut document = document(args.file.as_deref(), args.fields)?;
    if let Some((member, url)) = args.mcp.map(|url| ("mcp", url)).or(args.a2a.map(|url| ("a2a", url))) {
        if args.key.sign_key.is_some() {
            tracing::warn!("the registration is not signed, because the nodes write it");
        }
        document[member] = url.into();
        add_headers(&mut document, &args.headers)?;
        let answer = attempt("register", client.register_source(&document).await)?;
        output::show(global.output, &answer, |answer| {
            let (id, count) = (output::printable(&answer.registration_id), answer.service.capabilities.len());
            let (noun, plural) = (if member == "mcp" { "tool" } else { "skill" }, if count == 1 { "" } else { "s" });
            format!("registered {id} at revision {}, with {count} {noun}{plural}\n", answer.revision)
        })?;
        return Ok(());
    }
    if !args.headers.is_empty() {
        return Err(Failure::Usage { what: "--header needs --mcp or --a2a".to_owned() });
    }
    if !args.keep_alive {
        warn_of_unusable_address(document["url"].as_str().unwrap_or_default());
        let condition = match args.if_revision {
            Some(revision) => Some(Condition::Revision(revision)),
            None => args.if_absent.then_some(Condition::Absent),
        };
        let answer = match condition {
            Some(condition) => client.register_instance_if(&document, condition).await,
            None => client.register_instance(&document).await,
        };
        let answer = attempt("register", answer)?;
        output::show(global.output, &answer, |answer| {
            registered(&answer.registration_id, answer.revision, answer.lease.id, answer.lease.ttl_ms)
        })?;
        return Ok(());
    }
    keep_alive(&client, &document, global.output, &mut Signals::new()?).await
}

fn warn_of_unusable_address(url: &str) {
    if has_unusable_address(url) {
        output::warn(&format!("callers cannot connect to {url}, so they prefer any other instance"));
    }
}

/// Registers the instance, and sends heartbeats until a signal arrives.
async fn keep_alive(client: &Client, document: &Value, format: Format, signals: &mut Signals) -> Result<(), Failure> {
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async {
        // The sender is dropped without sending.
        let _ = stopped.await;
    };
    let registering = client.keep_alive_unless(document, shutdown);
    tokio::pin!(registering);
    let presence = tokio::select! {
        presence = &mut registering => presence,
        _ = signals.next() => {
            drop(stop);
            let result = tokio::select! {
                result = &mut registering => result,
                // A second signal ends the command, even if the cluster is down.
                _ = signals.next() => return Err(Failure::RegistrationUnanswered),
            };
            return match result {
                Err(error) if error.is_transient() => Err(Failure::RegistrationUnanswered),
                result => attempt("register", result).map(drop),
            };
        }
    };
    let Some(presence) = attempt("register", presence)? else { return Ok(()) };
    announce(&presence, format)?;
    let shutdown = async {
        signals.next().await;
    };
    presence.run(shutdown).await.map_err(|source| Failure::KeepAlive { source })
}

pub(super) fn announce(presence: &KeepAlive, format: Format) -> Result<(), Failure> {
    warn_of_unusable_address(&presence.instance().url);
    let lease = presence.lease();
    output::show(format, presence.instance(), |service| {
        registered(&service.id, service.revision, lease.id, lease.ttl_ms)
    })
}

fn registered(id: &str, revision: u64, lease: u64, ttl_ms: u32) -> String {
    format!("registered {} at revision {revision}, lease {lease} for {ttl_ms} ms\n", output::printable(id))
}

/// Builds the registration from the file and the flags, which override the file. The node validates it.
pub(super) fn document(file: Option<&Path>, fields: RegistrationFields) -> Result<Value, Failure> {
    let mut document = match file {
        None => Map::new(),
        Some(path) => read_document(path)?,
    };
    let texts = [
        ("id", fields.id),
        ("name", fields.name),
        ("type", fields.kind),
        ("url", fields.url),
        ("version", fields.version),
        ("owner", fields.owner),
        ("visibility", fields.visibility),
        ("status", fields.status.map(|status| status.to_string())),
    ];
    let numbers = [
        ("weight", fields.weight.map(u64::from)),
        ("ttl_ms", fields.ttl_ms),
        ("reap_after_ms", fields.reap_after_ms),
    ];
    let lists = [("tags", fields.tags), ("capabilities", fields.capabilities)];
    let texts = texts.into_iter().filter_map(|(key, text)| Some((key, Value::from(text?))));
    let numbers = numbers.into_iter().filter_map(|(key, number)| Some((key, Value::from(number?))));
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(key, list)| (key, Value::from(list)));
    for (key, value) in texts.chain(numbers).chain(lists) {
        document.insert(key.to_owned(), value);
    }
    if !fields.checks.is_empty() {
        document.insert("checks".to_owned(), fields.checks.into());
    }
    if let Some(health_check) = fields.health_check {
        document.insert("health_check".to_owned(), Value::Object(health_check));
    }
    let places = [("region", fields.region), ("zone", fields.zone)];
    let places = places.into_iter().filter_map(|(key, text)| Some((key.to_owned(), Value::from(text?))));
    add_members(&mut document, "locality", places.collect());
    add_members(&mut document, "metadata", fields.metadata);
    Ok(Value::Object(document))
}

/// The object keeps the other members that the file gives it.
fn add_members(document: &mut Map<String, Value>, object: &str, members: Vec<(String, Value)>) {
    if members.is_empty() {
        return;
    }
    let mut all = match document.remove(object) {
        Some(Value::Object(all)) => all,
        _ => Map::new(),
    };
    all.extend(members);
    document.insert(object.to_owned(), Value::Object(all));
}

/// The flags replace the file's headers.
fn add_headers(document: &mut Value, flags: &[String]) -> Result<(), Failure> {
    let headers = parse_headers(flags)?;
    if !headers.is_empty() {
        document["headers"] = headers.into();
    }
    Ok(())
}

/// No error repeats a header, because it may be a token.
pub(super) fn parse_headers(flags: &[String]) -> Result<Map<String, Value>, Failure> {
    let usage = |rule: &str| Failure::Usage { what: format!("--header {rule}") };
    let mut headers = Map::new();
    for flag in flags {
        let text = match flag.strip_prefix('@') {
            Some(path) => read(Path::new(path)).map_err(|error| usage(&format!("cannot read {path}: {error}")))?,
            None if flag.trim().contains('\n') => return Err(usage("has a line break")),
            None => flag.clone(),
        };
        if text.trim().is_empty() {
            return Err(usage("is empty, or names an empty file"));
        }
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (name, value) =
                line.split_once(':').ok_or_else(|| usage("must be `Name: value`, or @FILE with such lines"))?;
            if headers.insert(name.trim().to_ascii_lowercase(), value.trim().into()).is_some() {
                return Err(usage("has one name twice: join its values with a comma"));
            }
        }
    }
    Ok(headers)
}

pub(super) fn read_document(path: &Path) -> Result<Map<String, Value>, Failure> {
    let unread = |source| Failure::ReadRegistration { path: path.to_owned(), source };
    let text = read(path).map_err(unread)?;
    text_file::check_json_values(&text).map_err(|fault| unread(std::io::Error::other(fault)))?;
    match rollcall_api::json::from_str(&text) {
        Ok(Value::Object(document)) => Ok(document),
        Ok(_) => Err(Failure::RegistrationForm { path: path.to_owned() }),
        Err(source) => {
            let excerpt = excerpt(&text, source.line(), source.column());
            Err(Failure::ParseRegistration { path: path.to_owned(), excerpt, source })
        }
    }
}

/// Returns the part of a line around a column.
fn excerpt(text: &str, line: usize, column: usize) -> String {
    const WIDTH: usize = 80;
    let line = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let part: String = line.chars().skip(column.saturating_sub(WIDTH / 2)).take(WIDTH).collect();
    output::printable(part.trim())
}

fn read(path: &Path) -> std::io::Result<String> {
    /// A node takes 4 MiB, and a file may be indented.
    const FILE_BYTES_MAX: usize = 16 << 20;
    match path == Path::new("-") {
        true => text_file::read_from_within(std::io::stdin(), FILE_BYTES_MAX),
        false => text_file::read_within(path, FILE_BYTES_MAX),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn register_flags_override_the_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("web.json");
        std::fs::write(
            &file,
            r#"{"name": "web", "url": "http://a", "weight": 3, "metadata": {"a": 1}, "locality": {"region": "eu"}, "unknown": true}"#,
        )
        .expect("a file");
        let fields = RegistrationFields {
            url: Some("http://b".into()),
            tags: vec!["x".into()],
            ttl_ms: Some(5_000),
            zone: Some("eu-1".into()),
            status: Some(rollcall_client::api::Status::Degraded),
            metadata: vec![("env".into(), "prod".into())],
            ..RegistrationFields::default()
        };
        let expected = json!({
            "name": "web", "url": "http://b", "weight": 3, "unknown": true, "locality": {"region": "eu", "zone": "eu-1"},
            "ttl_ms": 5_000, "status": "degraded", "tags": ["x"], "metadata": {"a": 1, "env": "prod"},
        });
        assert_eq!(document(Some(&file), fields).expect("a document"), expected);
    }

    #[test]
    fn headers_come_from_flags_and_files_and_are_not_repeated_in_errors() {
        let (file, mut document) = (tempfile::NamedTempFile::new().expect("a file"), json!({}));
        std::fs::write(&file, "A: Bearer x\r\n\r\nB:1:2\n").expect("a file");
        add_headers(&mut document, &[format!("@{}", file.path().display()), "C: 3".into()]).expect("headers");
        assert_eq!(document["headers"], json!({"a": "Bearer x", "b": "1:2", "c": "3"}));
        for flag in ["Bearer s3cret", "a: s3cret", "B: s3cret\nC: 1", ""] {
            let report = add_headers(&mut document, &["A: 1".into(), flag.into()]).expect_err(flag).report();
            assert!(!report.contains("s3cret"), "{report}");
        }
    }

    #[test]
    fn parse_error_shows_the_invalid_text() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("web.json");
        std::fs::write(&file, "```json\n{}\n```\n").expect("a file");
        let report = document(Some(&file), RegistrationFields::default()).expect_err("a fence").report();
        assert!(report.ends_with("web.json: expected value at line 1 column 1\n  ```json\n"), "{report}");
    }

    #[test]
    fn registration_file_must_be_a_json_object() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("web.json");
        for (text, form) in [("[]", true), ("{", false), ("", false)] {
            std::fs::write(&file, text).expect("a file");
            let failure = document(Some(&file), RegistrationFields::default()).expect_err(text);
            assert_eq!(matches!(failure, Failure::RegistrationForm { .. }), form, "{text}");
        }
    }
}
