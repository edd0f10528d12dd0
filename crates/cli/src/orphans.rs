//! Reaps orphaned processes.
//!
//! The kernel makes process 1 the parent of a process whose own parent has ended. In a container, that is this program.
//! An orphan that ends stays a zombie until its parent waits for it, and counts towards the container's process limit.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, WaitOptions};
use tokio::process::{Child, Command};

/// How often the thread looks for children while there are none. A zombie may stay for as long.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The programs that `rollcall` started itself. The exit status is kept if the thread below reaped the program before
/// [`wait`] did. The thread reaps only while it holds this lock.
static STARTED: Mutex<Vec<(Pid, Option<ExitStatus>)>> = Mutex::new(Vec::new());

/// Asks for the orphans of this program's children. A zombie still belongs to its process group, so the end of a group
/// would otherwise depend on process 1.
pub(crate) fn adopt() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// Starts a thread that reaps every child, if the kernel gives orphans to this process.
pub(crate) fn reap_all() -> io::Result<()> {
    if receives_orphans() {
        std::thread::Builder::new().name("orphans".to_owned()).spawn(reap_as_they_end)?;
    }
    Ok(())
}

fn receives_orphans() -> bool {
    #[cfg(target_os = "linux")]
    if rustix::process::child_subreaper().is_ok_and(|setting| setting.is_some()) {
        return true;
    }
    rustix::process::getpid().is_init()
}

fn reap_as_they_end() {
    loop {
        // This call reaps nothing, so it needs no lock. `start` can take the lock meanwhile.
        match rustix::process::waitid(WaitId::All, WaitIdOptions::EXITED | WaitIdOptions::NOWAIT) {
            Ok(_) => reap_ended(&mut started()),
            Err(Errno::INTR) => {}
            // There is no child.
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

fn reap_ended(started: &mut [(Pid, Option<ExitStatus>)]) {
    while let Ok(Some((ended, status))) = rustix::process::wait(WaitOptions::NOHANG) {
        if let Some((_, kept)) = started.iter_mut().find(|(pid, _)| *pid == ended) {
            *kept = Some(ExitStatus::from_raw(status.as_raw()));
        }
    }
}

/// Starts a program. The caller must use [`wait`] to wait for its end.
pub(crate) fn start(command: &mut Command) -> io::Result<(Pid, Child)> {
    // Held until the program is listed. If `exec` fails, the child ends too, and the standard library must reap it.
    let mut started = started();
    let child = command.spawn()?;
    let pid = child
        .id()
        .and_then(|id| Pid::from_raw(id.cast_signed()))
        .expect("a child that was not waited for has a process id");
    // An earlier program with the same process id was already waited for.
    started.retain(|(earlier, _)| *earlier != pid);
    started.push((pid, None));
    Ok((pid, child))
}

pub(crate) async fn wait(pid: Pid, child: &mut Child) -> io::Result<ExitStatus> {
    match child.wait().await {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::CHILD) => {
            let kept = started().iter().find(|(started, _)| *started == pid).and_then(|(_, status)| *status);
            kept.ok_or(error)
        }
        waited => waited,
    }
}

fn started() -> MutexGuard<'static, Vec<(Pid, Option<ExitStatus>)>> {
    STARTED.lock().expect("no thread panics while it holds this lock")
}
