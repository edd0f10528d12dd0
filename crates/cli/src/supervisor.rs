//! Reports to the service manager that `NOTIFY_SOCKET` names (systemd: `Type=notify`): when the node is ready, why it is
//! not ready yet, that it still responds, and that it ends. For `rollcall run`: when callers can find its program.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rollcall_server::Probe;
use sd_notify::NotifyState;
use tokio::sync::{mpsc, oneshot};

/// Short, because operators and rolling updates wait until the node is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The node waits at most this long for the service manager to receive a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

const NO_PANIC: &str = "no thread panics while it holds this lock";

const MANAGER_UNREACHABLE: &str = "cannot report to the service manager; is its socket accessible?";

/// Sends keep-alive messages to the service manager's watchdog, on its own thread, for as long as the process lives. So
/// it also sends them before the node runs, while it ends, and while a removed node waits to be stopped.
#[derive(Default)]
pub(crate) struct Watchdog {
    /// None while no node runs.
    node: Arc<Mutex<Option<PingSender>>>,
}

/// Asks a node whether it makes progress.
type PingSender = mpsc::Sender<oneshot::Sender<bool>>;

impl Watchdog {
    /// Call this before anything that may take long.
    pub(crate) fn start() -> io::Result<Self> {
        let watchdog = Self::default();
        let allowed = sd_notify::watchdog_enabled().filter(|allowed| !allowed.is_zero());
        if let Some(allowed) = allowed.filter(|_| std::env::var_os("NOTIFY_SOCKET").is_some()) {
            let node = Arc::clone(&watchdog.node);
            // Less than half of the allowed time, so that one late message does not end the process.
            let interval = allowed * 2 / 5;
            std::thread::Builder::new()
                .name("watchdog".to_owned())
                .spawn(move || send_keep_alives(interval, &node))?;
        }
        Ok(watchdog)
    }

    /// Runs a node. Meanwhile, the watchdog gets messages only while the node's runtime responds and its replica is alive.
    /// A replica dies when the node ends, so it may be dead for as long as `end_timeout`.
    pub(crate) async fn watch<T>(&self, probe: &Probe, end_timeout: Duration, node: impl Future<Output = T>) -> T {
        let (pings, mut received) = mpsc::channel::<oneshot::Sender<bool>>(1);
        *self.node.lock().expect(NO_PANIC) = Some(pings);
        let answers = async {
            let mut dead_since = None::<Instant>;
            while let Some(answer) = received.recv().await {
                dead_since = if probe.is_alive() { None } else { dead_since.or_else(|| Some(Instant::now())) };
                // This fails only if the watchdog's thread is gone.
                let _ = answer.send(dead_since.is_none_or(|since| since.elapsed() < end_timeout));
            }
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            ended = node => ended,
            never = answers => match never {},
        }
    }
}

fn send_keep_alives(interval: Duration, node: &Mutex<Option<PingSender>>) {
    loop {
        let due = Instant::now() + interval;
        if makes_progress(node).unwrap_or(true)
            && let Err(error) = sd_notify::notify(&[NotifyState::Watchdog])
        {
            tracing::warn!(%error, "{MANAGER_UNREACHABLE}");
        }
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
    }
}

/// Asks the node whether it makes progress. Blocks while the node hangs. None if no node runs.
fn makes_progress(node: &Mutex<Option<PingSender>>) -> Option<bool> {
    let pings = node.lock().expect(NO_PANIC).clone()?;
    let (answer, answered) = oneshot::channel();
    pings.blocking_send(answer).ok()?;
    answered.blocking_recv().ok()
}

/// Reports whether the node is ready, for as long as this future is polled.
pub(crate) async fn report_readiness(probe: &Probe) -> Infallible {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        std::future::pending::<()>().await;
    }
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    let (mut was_ready, mut reported) = (false, None);
    loop {
        polls.tick().await;
        let lacks = probe.unready_reasons();
        let status = if lacks.is_empty() {
            "ready to take work".to_owned()
        } else {
            format!("not ready: {}", lacks.join("; ").replace('\n', " "))
        };
        let mut lines = Vec::new();
        if lacks.is_empty() && !was_ready {
            was_ready = true;
            lines.push(NotifyState::Ready.to_string());
        }
        if reported.as_ref() != Some(&status) {
            lines.push(NotifyState::Status(&status).to_string());
            reported = Some(status);
        }
        send(lines).await;
    }
}

/// Reports that a program is ready once its instance is `active`.
pub(crate) async fn report_started(active: impl Future<Output = ()>) -> Infallible {
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        active.await;
        send(vec![NotifyState::Ready.to_string()]).await;
    }
    std::future::pending().await
}

pub(crate) async fn report_removed() {
    send(vec![NotifyState::Status("removed from its cluster; waiting to be stopped").to_string()]).await;
}

pub(crate) async fn report_stopping() {
    send(vec![NotifyState::Stopping.to_string(), NotifyState::Status("shutting down").to_string()]).await;
}

/// Asks the service manager not to kill this process earlier, even if its configured stop timeout is shorter.
pub(crate) async fn extend_stop_timeout(timeout: Duration) {
    let timeout_us = u32::try_from(timeout.as_micros()).unwrap_or(u32::MAX);
    send(vec![NotifyState::ExtendTimeoutUsec(timeout_us).to_string()]).await;
}

async fn send(lines: Vec<String>) {
    if lines.is_empty() {
        return;
    }
    // Sending blocks while the service manager does not read. That must not delay the node.
    let sent = tokio::task::spawn_blocking(move || {
        let states: Vec<_> = lines.iter().map(|line| NotifyState::Custom(line)).collect();
        sd_notify::notify(&states)
    });
    if let Ok(Ok(Err(error))) = tokio::time::timeout(SEND_TIMEOUT, sent).await {
        tracing::warn!(%error, "{MANAGER_UNREACHABLE}");
    }
}
