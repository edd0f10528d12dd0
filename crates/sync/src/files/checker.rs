//! Repeats checks, and keeps their verdicts. A check that stays the same keeps its verdict when its file changes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use rollcall_check::{LocalProber, LocalVerdict};
use rollcall_client::api::Status;
use rollcall_registry::Verdict;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::check::{Cause, Routine};

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    /// None until there are enough results.
    pub(super) verdict: Option<(Status, Cause)>,
    /// Whether the last run had no result.
    pub(super) is_stalled: bool,
}

struct Running {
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
    running: HashMap<Routine, Running>,
    news: Arc<Notify>,
}

impl Checker {
    /// Runs these from now on, and no others. Equal ones run once.
    pub(super) fn run(&mut self, routines: &[&Routine]) {
        let wanted: HashSet<&Routine> = routines.iter().copied().collect();
        self.running.retain(|routine, _| wanted.contains(routine));
        for &routine in routines {
            if !self.running.contains_key(routine) {
                let (sender, outcome) = watch::channel(Outcome::default());
                let task = tokio::spawn(repeat(routine.clone(), self.prober.clone(), sender, self.news.clone()));
                self.running.insert(routine.clone(), Running { outcome, task });
            }
        }
    }

    pub(super) fn outcome(&self, routine: &Routine) -> Outcome {
        self.running.get(routine).map(|running| running.outcome.borrow().clone()).unwrap_or_default()
    }

    pub(super) async fn changed(&self) {
        self.news.notified().await;
    }
}

async fn repeat(routine: Routine, prober: Arc<LocalProber>, outcome: watch::Sender<Outcome>, news: Arc<Notify>) {
    let mut verdict = LocalVerdict::new(routine.passes, routine.failures);
    let (mut now, mut last_summary) = (Outcome::default(), String::new());
    loop {
        let found = routine.run(&prober).await;
        now.is_stalled = found.is_none();
        if let Some((result, cause)) = found {
            // A new cause costs a revision, so it counts only if it repeats itself.
            let is_steady = std::mem::replace(&mut last_summary, cause.summary.clone()) == cause.summary;
            match (verdict.add(result), &mut now.verdict) {
                (Some(new), _) => now.verdict = Some((status(new), cause)),
                (None, Some((current, old)))
                    if is_steady && *current == status(result) && old.summary != cause.summary =>
                {
                    *old = cause
                }
                (None, _) => {}
            }
        }
        if outcome.send_replace(now.clone()) != now {
            news.notify_one();
        }
        sleep(routine.interval).await;
    }
}

fn status(verdict: Verdict) -> Status {
    match verdict {
        Verdict::Healthy => Status::Active,
        Verdict::Degraded => Status::Degraded,
        _ => Status::Error,
    }
}
