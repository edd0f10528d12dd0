//! Checks that a learner can call the voters, before it gets a vote.
//!
//! A learner catches up on connections that the leader opens. If it can open none itself, it could neither pass on a
//! write nor lead, and the cluster would count on a voter that it does not have.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use rollcall_storage::NodeId;

use crate::core::Core;
use crate::membership::operate;
use crate::observe::contacts;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Why this learner should get no vote now. Runs on the leader.
pub(crate) async fn objection(core: &Core, learner: NodeId) -> Option<String> {
    let metrics = core.metrics();
    // The fault may be that of a voter that is down or is being replaced. The cluster then needs the new one most.
    let predecessor = metrics.membership_config.membership().get_node(&learner).and_then(|member| member.replaces);
    let counts = |id: NodeId| Some(id) != predecessor && core.answered_within(id, core.quorum_lease());
    let voters = operate::voters(&metrics).into_iter().filter(|id| *id == core.node_id || counts(*id)).collect();
    match contacts::connect_anew(core, learner, voters).await {
        Ok(failures) => {
            let failure = failures?.into_iter().next()?;
            Some(format!("node {learner} cannot call node {}: {}", failure.to, failure.detail))
        }
        Err(error) => Some(format!("node {} cannot call node {learner}: {error}", core.node_id)),
    }
}

/// The checks of all learners that wait for a vote. They run side by side, so a faulty learner delays no other change.
#[derive(Default)]
pub(crate) struct Vetting<'a> {
    checks: FuturesUnordered<BoxFuture<'a, (NodeId, Option<String>)>>,
    running: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
}

impl<'a> Vetting<'a> {
    /// Does nothing while a check of this learner runs.
    pub(crate) fn start(&mut self, core: &'a Core, learner: NodeId) {
        if self.running.insert(learner) {
            let pause = if self.failed.contains(&learner) { RETRY_PAUSE } else { Duration::ZERO };
            self.checks.push(Box::pin(async move {
                tokio::time::sleep(pause).await;
                (learner, objection(core, learner).await)
            }));
        }
    }

    /// Waits for a learner that passes. None once no check runs.
    pub(crate) async fn next_passed(&mut self) -> Option<NodeId> {
        loop {
            let (learner, objection) = self.checks.next().await?;
            self.running.remove(&learner);
            let Some(why) = objection else {
                self.failed.remove(&learner);
                return Some(learner);
            };
            if self.failed.insert(learner) {
                tracing::warn!(node = learner, why, "a node stays a learner until it can call the voters");
            }
        }
    }
}
