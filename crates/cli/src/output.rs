//! Prints results on standard output, as a table for people or as JSON for programs. Notes go to standard error.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use rollcall_bench::table::{aligned, is_layout_control};
use serde::Serialize;

use crate::failure::Failure;
use crate::streams::{STDERR, STDOUT};

pub(crate) use rollcall_bench::table::printable;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
}

/// Minimum time between two updates of a progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Prints text on standard output. It is no failure if the reader closed the pipe.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_while_read(text).map(drop)
}

/// Prints text on standard output. Returns false if the reader closed the pipe.
pub(crate) fn print_while_read(text: &str) -> Result<bool, Failure> {
    if STDOUT.is_queued() {
        STDOUT.write(text.as_bytes());
        return Ok(true);
    }
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(source) => Err(Failure::Print { source }),
    }
}

/// As [`print_while_read`], but the command can handle a signal while it waits for the reader.
pub(crate) async fn print_while_read_async(text: String) -> Result<bool, Failure> {
    let printed = tokio::task::spawn_blocking(move || print_while_read(&text)).await;
    printed.unwrap_or_else(|panicked| std::panic::resume_unwind(panicked.into_panic()))
}

/// Prints a line on standard error that is not part of the result.
pub(crate) fn note(text: &str) {
    write_stderr(&format!("rollcall: {text}\n"));
}

/// Prints a warning on standard error. The text may come from clients.
pub(crate) fn warn(text: &str) {
    write_stderr(&format!("warning: {}\n", printable(text)));
}

/// Quotes a text for a command that people copy into a shell.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "-_.:/".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

pub(crate) fn write_stderr(text: &str) {
    STDERR.write(escape_layout(text).as_bytes());
}

/// Writes the characters that could reverse a line as escapes. These are valid in JSON, so nothing is lost.
pub(crate) fn escape_layout(text: &str) -> Cow<'_, str> {
    if text.is_ascii() || !text.contains(is_layout_control) {
        return text.into();
    }
    let escape = |c: char| if is_layout_control(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    text.chars().map(escape).collect()
}

/// Replaces the progress line, if standard error is a terminal.
pub(crate) fn progress(text: &str) {
    if io::stderr().is_terminal() {
        write_stderr(&format!("\r\x1b[K{text}"));
    }
}

/// Shows how many bytes were transferred, and how fast.
pub(crate) struct ByteProgress {
    started: Instant,
    updated: Instant,
    transferred: u64,
    total: Option<u64>,
}

impl ByteProgress {
    pub(crate) fn new(total: Option<u64>) -> Self {
        Self { started: Instant::now(), updated: Instant::now(), transferred: 0, total }
    }

    pub(crate) fn add(&mut self, count: usize) {
        self.transferred += count as u64;
        if self.updated.elapsed() >= PROGRESS_INTERVAL {
            self.updated = Instant::now();
            progress(&self.text(self.started.elapsed()));
        }
    }

    fn text(&self, elapsed: Duration) -> String {
        let total = self.total.map_or_else(String::new, |total| format!(" of {}", bytes(total)));
        let rate = self.transferred as f64 / elapsed.as_secs_f64();
        format!("{}{total} at {}/s", bytes(self.transferred), bytes(rate as u64))
    }
}

/// Formats a size for people.
pub(crate) fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["bytes", "KiB", "MiB", "GiB", "TiB"];
    let unit = (bytes.checked_ilog2().unwrap_or(0) / 10).min(UNITS.len() as u32 - 1);
    if unit == 0 {
        return format!("{bytes} bytes");
    }
    format!("{:.1} {}", bytes as f64 / (1u64 << (10 * unit)) as f64, UNITS[unit as usize])
}

/// Prints `value` as JSON, or as the text that `table` makes of it.
pub(crate) fn show<T: Serialize>(format: Format, value: &T, table: impl FnOnce(&T) -> String) -> Result<(), Failure> {
    let text = match format {
        Format::Json => json(value)? + "\n",
        Format::Table => table(value),
    };
    print(&text)
}

pub(crate) fn json<T: Serialize>(value: &T) -> Result<String, Failure> {
    let text = serde_json::to_string_pretty(value).map_err(|source| Failure::Render { source })?;
    Ok(escape_layout(&text).into_owned())
}

pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(head: &[&str]) -> Self {
        Self { rows: vec![head.iter().map(|&cell| cell.to_owned()).collect()] }
    }

    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    pub(crate) fn render(&self) -> String {
        aligned(&self.rows)
    }
}

/// Formats one `key  value` line for each pair.
pub(crate) fn fields(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    pairs.iter().map(|(key, value)| format!("{key:<width$}  {}\n", printable(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        let sizes = [0, 1, 1_023, 1_024, 1_536, 5 << 20, u64::MAX].map(bytes);
        assert_eq!(sizes, ["0 bytes", "1 bytes", "1023 bytes", "1.0 KiB", "1.5 KiB", "5.0 MiB", "16777216.0 TiB"]);
    }

    #[test]
    fn byte_progress_shows_the_rate() {
        let text = |total| {
            let mut progress = ByteProgress::new(total);
            progress.add(3 << 20);
            progress.text(Duration::from_secs(2))
        };
        assert_eq!(text(None), "3.0 MiB at 1.5 MiB/s");
        assert_eq!(text(Some(6 << 20)), "3.0 MiB of 6.0 MiB at 1.5 MiB/s");
    }

    #[test]
    fn fields_are_aligned() {
        assert_eq!(fields(&[("id", "a".into()), ("revision", "7".into())]), "id        a\nrevision  7\n");
    }
}
