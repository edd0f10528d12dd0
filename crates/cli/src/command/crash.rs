//! Tells a crash from a stop by how a program has ended.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use rustix::process::Signal;

use crate::process::shell_code;

const NAMES: [(Signal, &str); 9] = [
    (Signal::HUP, "SIGHUP"),
    (Signal::QUIT, "SIGQUIT"),
    (Signal::ILL, "SIGILL"),
    (Signal::ABORT, "SIGABRT"),
    (Signal::BUS, "SIGBUS"),
    (Signal::FPE, "SIGFPE"),
    (Signal::KILL, "SIGKILL"),
    (Signal::SEGV, "SIGSEGV"),
    (Signal::PIPE, "SIGPIPE"),
];

/// Returns none for a stop.
pub(super) fn reason(status: ExitStatus) -> Option<String> {
    match (shell_code(status), status.signal()) {
        // A service manager may send SIGINT or SIGTERM straight to the program.
        (0 | 130 | 143, _) => None,
        (code, None) => Some(format!("exit code {code}")),
        (_, Some(number)) => Some(match NAMES.iter().find(|(signal, _)| signal.as_raw() == number) {
            Some((_, name)) => format!("signal {number} ({name})"),
            None => format!("signal {number}"),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_is_any_end_but_success_sigint_and_sigterm() {
        // A raw status has the exit code in its second byte, or else the signal in its first.
        for raw in [0, 2, 15, 130 << 8, 143 << 8] {
            assert_eq!(reason(ExitStatus::from_raw(raw)), None, "{raw}");
        }
        for (raw, text) in [(1 << 8, "exit code 1"), (9, "signal 9 (SIGKILL)"), (14, "signal 14")] {
            assert_eq!(reason(ExitStatus::from_raw(raw)).as_deref(), Some(text));
        }
    }
}
