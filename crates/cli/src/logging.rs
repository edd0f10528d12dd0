//! Logs go to standard error, because standard output is for results.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::path::Path;

use rollcall_server::audit;
use rollcall_server::config::{LogFormat, LogLevel};
use rollcall_server::telemetry::Telemetry;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

use crate::audit_file::AuditFile;
use crate::audit_queue;
use crate::failure::Failure;
use crate::output::escape_layout;
use crate::streams::{STDERR, STDOUT};

/// Starts logging, and the collection of traces. With an `audit_file`, audit events go to that file instead of the log.
pub(crate) fn start(
    format: LogFormat,
    level: &LogLevel,
    telemetry: Option<&Telemetry>,
    audit_file: Option<&Path>,
) -> Result<(), Failure> {
    let filter = filter(level.as_str());
    // A level such as `debug` shows these events too, but then they are ordinary lines, for which no change waits.
    let has_audit_log = audit_file.is_none() && level.as_str().contains(audit::TARGET);
    if has_audit_log {
        audit_queue::start(|line| STDERR.write_now(line)).map_err(|source| Failure::Runtime { source })?;
    }
    let log = Log { has_audit_log };
    if telemetry.is_none() && audit_file.is_none() {
        // A filter for the whole registry is cheaper than one for each layer.
        tracing_subscriber::registry().with(filter).with(lines(format, log)).init();
        return Ok(());
    }
    let filter = match audit_file {
        Some(_) => filter.add_directive(format!("{}=off", audit::TARGET).parse().expect("a directive")),
        None => filter,
    };
    let audit_lines = audit_file.map(audit_lines).transpose()?;
    let spans = telemetry.map(Telemetry::layer);
    tracing_subscriber::registry().with(spans).with(audit_lines).with(lines(format, log).with_filter(filter)).init();
    Ok(())
}

/// The audit log, with one JSON object in each line.
fn audit_lines<S>(path: &Path) -> Result<Box<dyn Layer<S> + Send + Sync>, Failure>
where
    S: Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
{
    let started = match path.as_os_str().as_encoded_bytes() {
        b"-" => audit_queue::start(|line| STDOUT.write_now(line)),
        _ => {
            let opened = AuditFile::open(path.to_owned());
            let mut file = opened.map_err(|source| Failure::WriteFile { path: path.to_owned(), source })?;
            audit_queue::start(move |line| file.write_all(line))
        }
    };
    started.map_err(|source| Failure::Runtime { source })?;
    let lines = tracing_subscriber::fmt::layer().json().flatten_event(true).with_current_span(false);
    let lines =
        lines.with_span_list(false).with_level(false).with_target(false).with_writer(|| Destination::AuditLog);
    Ok(lines.with_filter(Targets::new().with_target(audit::TARGET, Level::INFO)).boxed())
}

/// Takes each event in one write.
enum Destination {
    Log,
    AuditLog,
}

impl Write for Destination {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let line = escape_layout(&text);
        match self {
            Self::Log => STDERR.write(line.as_bytes()),
            Self::AuditLog => audit_queue::write(line.as_bytes()),
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Standard error, which may also be the audit log.
#[derive(Clone, Copy)]
struct Log {
    has_audit_log: bool,
}

impl MakeWriter<'_> for Log {
    type Writer = Destination;

    fn make_writer(&self) -> Destination {
        Destination::Log
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Destination {
        if self.has_audit_log && event.target() == audit::TARGET { Destination::AuditLog } else { Destination::Log }
    }
}

fn lines<S>(format: LogFormat, log: Log) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
{
    let lines = tracing_subscriber::fmt::layer().with_writer(log);
    match format {
        LogFormat::Text => {
            let is_terminal = io::IsTerminal::is_terminal(&io::stderr());
            lines.with_ansi(has_colours(is_terminal, std::env::var_os("NO_COLOR").as_deref())).boxed()
        }
        LogFormat::Json => lines.json().boxed(),
    }
}

/// Colours are for terminals, unless the user disabled them for all programs (<https://no-color.org>).
fn has_colours(is_terminal: bool, no_color: Option<&OsStr>) -> bool {
    is_terminal && no_color.is_none_or(OsStr::is_empty)
}

/// `info` and `warn` are for operators. They leave out the Raft library's warnings, because the node itself reports the
/// lasting problems. They leave out warnings about requests of models too, which concern only the client. They also
/// leave out audit events, which belong in the audit file, and failed requests to MCP servers, which checks show.
fn filter(level: &str) -> EnvFilter {
    let is_for_operators = ["info", "warn"].contains(&level);
    let others = if is_for_operators {
        ",openraft=error,rmcp=error,rmcp::transport::worker=off,rmcp::transport::streamable_http_client=off,audit=warn"
    } else if level == "error" {
        // `rollcall sync` says once what these would repeat at each attempt.
        ",kube=off,rmcp::transport=off"
    } else {
        ""
    };
    // openraft logs an error for each request that a clean stop interrupts. The node itself reports a real failure.
    // The verifier logs each unknown certificate, which the error of the request names too.
    let duplicates = ",openraft::raft::raft_inner=off,rustls_platform_verifier=off";
    let duplicates = if is_for_operators || level == "error" { duplicates } else { "" };
    EnvFilter::new(format!("{level}{others}{duplicates}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_say_nothing_new_are_logged_only_for_developers() {
        for (level, is_logged) in [("error", false), ("warn", false), ("info", false), ("debug", true)] {
            let _default = tracing_subscriber::registry().with(filter(level)).set_default();
            assert_eq!(tracing::enabled!(target: "openraft::raft::raft_inner", Level::ERROR), is_logged, "{level}");
            assert_eq!(tracing::enabled!(target: "rustls_platform_verifier", Level::ERROR), is_logged, "{level}");
            assert!(tracing::enabled!(target: "openraft::core::raft_core", Level::ERROR), "{level}");
        }
    }

    #[test]
    fn colours_need_a_terminal_and_the_users_consent() {
        let cases = [(true, None, true), (true, Some(""), true), (true, Some("1"), false), (false, None, false)];
        for (is_terminal, no_color, expected) in cases {
            assert_eq!(has_colours(is_terminal, no_color.map(OsStr::new)), expected, "{is_terminal} {no_color:?}");
        }
    }
}
