//! Lets changes wait for the writer of the audit log, which may hang. Heartbeats do not wait for it.
//!
//! The program writes the events of all its nodes on one thread, and reports here how far it has come.

use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{Command, HealthChange, InstanceId, State, Subject};
use rollcall_replica::{StateHandle, SubmitError};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;

/// More than 100,000 lines. Only heartbeats that report something new can queue so many (P11).
const BYTES_MAX: u64 = 32 << 20;

/// A writer that works needs far less, so a heartbeat's line is usually written before its answer too.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(100);

const OVERLOADED: Error = Error::Overloaded("lines that wait for its audit log");

/// The size of all lines so far.
static QUEUED: Mutex<u64> = Mutex::new(0);
static WRITTEN: LazyLock<watch::Sender<u64>> = LazyLock::new(watch::Sender::default);

/// When the writer began with the line that it has now.
static BEGAN_AT: Mutex<Option<std::time::Instant>> = Mutex::new(None);

/// Counts a line of this size, which `queue` must hand to the writer. So the count has the order of the queue.
pub fn note_queued(bytes: usize, queue: impl FnOnce()) {
    let mut queued = QUEUED.lock();
    *queued += bytes as u64;
    queue();
}

/// Counts a line of this size, which `write` must write.
pub fn note_written(bytes: usize, write: impl FnOnce()) {
    *BEGAN_AT.lock() = Some(std::time::Instant::now());
    write();
    *BEGAN_AT.lock() = None;
    WRITTEN.send_modify(|written| *written += bytes as u64);
}

/// For how long the writer has been waiting with one line.
pub(crate) fn waited() -> Duration {
    BEGAN_AT.lock().map_or(Duration::ZERO, |began_at| began_at.elapsed())
}

/// The size of the lines that are not written yet.
fn bytes() -> u64 {
    let written = *WRITTEN.borrow();
    *QUEUED.lock() - written
}

/// Waits for the lines that are queued now. False at the deadline.
async fn is_written_by(deadline: Instant) -> bool {
    let queued = *QUEUED.lock();
    timeout_at(deadline, WRITTEN.subscribe().wait_for(|written| *written >= queued)).await.is_ok()
}

/// How the commands of one request may go ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Change,
    Heartbeat {
        is_writer_behind: bool,
    },
    /// There was no room for more lines, so the heartbeats have lost their reports.
    RenewalOnly,
}

impl Admission {
    /// Waits until the commands may be submitted. A change waits for all earlier lines, so that few are ever unwritten.
    pub(crate) async fn wait(
        commands: &mut [Command],
        registry: &StateHandle,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let backlog = bytes();
        let is_full = backlog > BYTES_MAX;
        if !registry.read(|state| commands.iter().all(|command| is_heartbeat(command, state, is_full))) {
            return if is_written_by(deadline).await { Ok(Self::Change) } else { Err(OVERLOADED) };
        }
        let mut admission = Self::Heartbeat { is_writer_behind: backlog > 0 };
        for command in commands.iter_mut().filter(|_| is_full) {
            if let Command::Heartbeat { status, metadata, .. } = command
                && (status.is_some() || metadata.is_some())
            {
                (*status, *metadata, admission) = (None, None, Self::RenewalOnly);
            }
        }
        Ok(admission)
    }

    /// Waits until the client may get its answer. `has_lines` says whether its commands have caused any.
    pub(crate) async fn finish(self, has_lines: bool, deadline: Instant) -> Result<(), Error> {
        match self {
            Self::RenewalOnly => Err(OVERLOADED),
            // The line would be lost with this process, so the client must not count on the change.
            Self::Change if has_lines && !is_written_by(deadline).await => Err(SubmitError::Unknown.into()),
            Self::Heartbeat { is_writer_behind: false } if has_lines => {
                is_written_by(deadline.min(Instant::now() + HEARTBEAT_WAIT)).await;
                Ok(())
            }
            Self::Change | Self::Heartbeat { .. } => Ok(()),
        }
    }
}

/// Whether clients renew a lease by this command. Without room, it counts only if it can do so without a line.
fn is_heartbeat(command: &Command, state: &State, is_full: bool) -> bool {
    match command {
        Command::Renew { .. } | Command::Heartbeat { .. } => true,
        // The clients of some protocols register again instead.
        Command::Register { tenant, registration, .. } if !is_full => {
            let known = InstanceId::parse(registration.id()).ok().and_then(|id| state.named(tenant, &id, None));
            known.is_some_and(|known| known.registration == *registration)
        }
        Command::Health { tenant, subject, change, .. } | Command::HealthInMode { tenant, subject, change, .. } => {
            let HealthChange::Report { id, state: result, output } = change else { return false };
            // The reports about a machine have no lines.
            let Subject::Instance(instance) = subject else { return true };
            let mut checks =
                state.named(tenant, instance, None).into_iter().flat_map(|known| known.rare.named_checks());
            !is_full || checks.any(|check| check.id() == &**id && !check.is_changed_by(*result, output))
        }
        _ => false,
    }
}
