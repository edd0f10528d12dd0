//! Repeats checks, and keeps their verdicts. A check that stays the same keeps its verdict when its file changes.

use std::sync::Arc;

use rollcall_check::{LocalProber, LocalVerdict};
use rollcall_client::api::Status;
use rollcall_registry::Verdict;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::check::Routine;

/// With its cause. None until there are enough results.
type Outcome = Option<(Status, String)>;

struct Running {
    routine: Routine,
    outcome: watch::Receiver<Outcome>,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default)]
pub(super) struct Checker {
    prober: Arc<LocalProber>,
    running: Vec<Running>,
    news: Arc<Notify>,
}

impl Checker {
    /// Runs these from now on, and no others. Equal ones run once.
    pub(super) fn run(&mut self, routines: &[&Routine]) {
        self.running.retain(|running| routines.contains(&&running.routine));
        for &routine in routines {
            if self.running.iter().all(|running| running.routine != *routine) {
                let (sender, outcome) = watch::channel(None);
                let task = tokio::spawn(repeat(routine.clone(), self.prober.clone(), sender, self.news.clone()));
                self.running.push(Running { routine: routine.clone(), outcome, task });
            }
        }
    }

    pub(super) fn outcome(&self, routine: &Routine) -> Outcome {
        self.running.iter().find(|running| running.routine == *routine)?.outcome.borrow().clone()
    }

    pub(super) async fn changed(&self) {
        self.news.notified().await;
    }
}

async fn repeat(routine: Routine, prober: Arc<LocalProber>, outcome: watch::Sender<Outcome>, news: Arc<Notify>) {
    let mut verdict = LocalVerdict::new(routine.passes, routine.failures);
    loop {
        if let Some((result, cause)) = routine.run(&prober).await
            && let Some(new) = verdict.add(result)
        {
            let status = match new {
                Verdict::Healthy => Status::Active,
                Verdict::Degraded => Status::Degraded,
                _ => Status::Error,
            };
            outcome.send_replace(Some((status, cause)));
            news.notify_one();
        }
        sleep(routine.interval).await;
    }
}
