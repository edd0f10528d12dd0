//! How the commands of clients get into the queue.

use futures_util::future::join_all;
use rollcall_registry::{Command, FeatureLevel};
use tokio::time::Instant;

use crate::membership::upgrade::cluster_feature_level;
use crate::replica::{Applied, Replica};
use crate::write::gathering::{self, WAIT_MAX};
use crate::write::queue::{Answer, Haste, Request, SubmitError, split_commands};

impl Replica {
    /// Proposes a command and waits until this node has applied it. The command survives elections until `deadline`.
    pub async fn submit(&self, command: Command, deadline: Instant) -> Result<Applied, SubmitError> {
        self.check_feature_level(&command)?;
        let mut answer = self.submit_together(vec![command], deadline).await?;
        match answer.outcomes.pop() {
            Some(outcome) => Ok(Applied { outcome, revision: answer.revision, timings: answer.timings }),
            None => Err(SubmitError::Unknown),
        }
    }

    /// Like [`Self::submit`], for several commands of one client. They share one log entry if they fit into it.
    /// Returns the result of each command. If an old node could not read one of them, none is proposed.
    pub async fn submit_all(&self, commands: Vec<Command>, deadline: Instant) -> Vec<Result<Applied, SubmitError>> {
        if let Err(error) = commands.iter().try_for_each(|command| self.check_feature_level(command)) {
            return vec![Err(error); commands.len()];
        }
        let submitted = split_commands(commands).into_iter().map(|commands| async move {
            let count = commands.len();
            match self.submit_together(commands, deadline).await {
                Ok(Answer { outcomes, revision, timings, .. }) => {
                    let applied = outcomes.into_iter().map(|outcome| Ok(Applied { outcome, revision, timings }));
                    applied.collect::<Vec<_>>()
                }
                Err(error) => vec![Err(error); count],
            }
        });
        join_all(submitted).await.into_iter().flatten().collect()
    }

    /// The cluster's feature level, as far as this node knows. It never goes down.
    pub fn feature_level(&self) -> FeatureLevel {
        cluster_feature_level(&self.core)
    }

    fn check_feature_level(&self, command: &Command) -> Result<(), SubmitError> {
        let needed = command.feature_level();
        let cluster = cluster_feature_level(&self.core);
        if cluster < self.core.options.feature_level_min() {
            Err(SubmitError::Migrating)
        } else if needed > cluster {
            Err(SubmitError::FeatureLevel { needed, cluster })
        } else {
            Ok(())
        }
    }

    /// The commands must fit into one log entry.
    async fn submit_together(&self, commands: Vec<Command>, deadline: Instant) -> Result<Answer, SubmitError> {
        let may_wait = self.core.queue.is_gathering()
            && Instant::now() + 10 * WAIT_MAX < deadline
            && self.core.registry.read(|state| commands.iter().all(|command| gathering::may_wait(state, command)));
        let haste = if may_wait { Haste::GathersUntil(Instant::now() + WAIT_MAX) } else { Haste::AtOnce };
        let request = Request { commands, ..Request::default() };
        tokio::select! {
            biased;
            answer = self.core.queue.submit_with(request, haste, deadline) => answer,
            () = self.removed_from_cluster() => Err(SubmitError::Unknown),
        }
    }
}
