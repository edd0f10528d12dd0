//! `rollcall audit`: reads a node's audit log.

use std::fs::File;
use std::io::{self, BufRead, BufReader};

use jiff::Timestamp;
use rollcall_text_file::Lines;
use serde_json::Value;

use crate::args::{Audit, Global};
use crate::failure::Failure;
use crate::output::{self, Format, printable};

/// A record takes some hundred bytes.
const LINE_BYTES_MAX: usize = 1 << 20;

pub(super) fn run(global: &Global, args: &Audit) -> Result<(), Failure> {
    let failed = |source| Failure::ReadFile { path: args.file.clone(), source };
    let input: Box<dyn BufRead> = match args.file.as_os_str().as_encoded_bytes() {
        b"-" => Box::new(io::stdin().lock()),
        _ => Box::new(BufReader::new(File::open(&args.file).map_err(failed)?)),
    };
    for (n, line) in Lines::new(input, LINE_BYTES_MAX).map_err(failed)?.enumerate() {
        let line = match line {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                output::note(&format!("line {} is not a record of the audit log: {error}; skipping it", n + 1));
                continue;
            }
            line => line.map_err(failed)?,
        };
        if line.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        let Some(record) = Record::parse(&line) else {
            // A line can be incomplete, for example after a power loss. The next lines are still good.
            output::note(&format!("line {} is not a record of the audit log; skipping it", n + 1));
            continue;
        };
        if !record.matches(global.tenant.as_deref(), args) {
            continue;
        }
        let text = match global.output {
            Format::Json => format!("{}\n", record.value),
            Format::Table => record.row(),
        };
        if !output::print_while_read(&text)? {
            break;
        }
    }
    Ok(())
}

struct Record {
    value: Value,
    at: Timestamp,
}

impl Record {
    fn parse(line: &[u8]) -> Option<Self> {
        let value: Value = serde_json::from_slice(line).ok()?;
        let at = value.get("timestamp")?.as_str()?.parse().ok()?;
        value.get("action")?.as_str()?;
        Some(Self { value, at })
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.value.get(name).and_then(Value::as_str)
    }

    fn matches(&self, tenant: Option<&str>, args: &Audit) -> bool {
        let has = |name: &str, wanted: Option<&str>| wanted.is_none_or(|wanted| self.text(name) == Some(wanted));
        let action = self.text("action").unwrap_or_default();
        let is_wanted = |wanted: &String| {
            action.strip_prefix(wanted.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        has("tenant", tenant)
            && has("id", args.id.as_deref())
            && has("principal", args.principal.as_deref())
            && (args.actions.is_empty() || args.actions.iter().any(is_wanted))
            && args.since.is_none_or(|since| self.at >= since)
    }

    /// Formats the record as a line for people. Its columns are not aligned, because each line is printed at once.
    fn row(&self) -> String {
        let text = |name: &str| printable(self.text(name).filter(|text| !text.is_empty()).unwrap_or("-"));
        let result = match self.value.get("revision") {
            Some(revision) => format!("revision {revision}"),
            None => text("result"),
        };
        let (time, action, tenant, id) = (text("timestamp"), text("action"), text("tenant"), text("id"));
        let (principal, request) = (text("principal"), text("request_id"));
        format!("{time}  {action:<14}  {tenant}  {id}  by {principal}  {result}  request {request}\n")
    }
}
