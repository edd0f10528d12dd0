//! Copies that stay at a Consul agent after a process at another agent has taken over.
//!
//! A registration belongs to its agent, and only a process there can change it. So a process that waits for the lock
//! removes the copies of its agent, and the one that has the lock names the agents where that does not happen.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use rollcall_client::Client;
use tokio::time::{Instant, sleep, timeout};

use super::agent::Agent;
use super::client::Consul;
use super::instance::{Entries, Listing, Step};
use super::rollcall::Originals;
use crate::error::Error;
use crate::lock::Lock;
use crate::plan::{Position, RETURN_TIME_MAX, is_copy, plan};
use crate::reconciler::{Change, Host, OUTAGE_MIN, REQUESTS_MAX, Registry, Source, Target};

/// Consul's servers read all checks for each search.
const SEARCH_INTERVAL: Duration = Duration::from_secs(15);

/// The copies at the agent of a process that waits for the lock.
pub(crate) struct Leftovers<'l> {
    agent: Agent<'l>,
    client: &'l Client,
    services: &'l [String],
    host: &'l dyn Host,
    /// When this process first missed an original that was registered in another cluster.
    missing_since: Option<Instant>,
}

impl<'l> Leftovers<'l> {
    pub(crate) fn new(agent: Agent<'l>, client: &'l Client, services: &'l [String], host: &'l dyn Host) -> Self {
        Self { agent, client, services, host, missing_since: None }
    }

    /// Removes the copies that clients no longer need, and updates the others. `own` is the name of the agent.
    pub(crate) async fn clear(&mut self, lock: &Lock, own: &str) -> Result<(), Error> {
        // If both processes use one agent, its copies are the current ones.
        let Some(holder) = lock.holder().await?.filter(|holder| holder.place != own) else { return Ok(()) };
        let (origin, here) = (self.agent.origin, self.agent.entries().await?);
        if !here.values().any(|entry| is_copy(entry, origin)) {
            return Ok(());
        }
        let mut originals = Originals::new(self.client, self.services, Position::default());
        // The next attempt to get the lock reports an outage.
        let Ok(loaded) = timeout(OUTAGE_MIN, originals.load()).await else { return Ok(()) };
        loaded?;
        self.agent.cluster.clone_from(&holder.cluster);
        let replaced = self.agent.consul.ids_at(&holder.place).await?;
        let mut steps = steps(originals.listing(&here), &here, &replaced, origin);
        let earlier = self.agent.copies_of_other_clusters().await?;
        let may_return =
            |step: &Step| step.is_removal() && earlier.contains(&step.id) && !replaced.contains(&step.id);
        if steps.iter().any(may_return) && self.must_delay_removals() {
            steps.retain(|step| !may_return(step));
        }
        if lock.holder().await? == Some(holder) { self.perform(&steps).await } else { Ok(()) }
    }

    fn must_delay_removals(&mut self) -> bool {
        let since = self.missing_since.get_or_insert_with(|| {
            let (origin, minutes) = (self.agent.origin, RETURN_TIME_MAX.as_secs() / 60);
            self.host.tell(&format!(
                "originals are missing at {origin}, which may have lost its data: their copies stay for up to \
                 {minutes} minutes"
            ));
            Instant::now()
        });
        since.elapsed() < RETURN_TIME_MAX
    }

    /// One refusal does not stop the other steps.
    async fn perform(&self, steps: &[Step]) -> Result<(), Error> {
        let results = stream::iter(steps).map(|step| async move { (step, self.agent.perform(step).await) });
        let (mut results, mut outcome) = (results.buffered(REQUESTS_MAX), Ok(()));
        while let Some((step, result)) = results.next().await {
            match result {
                Ok(()) => Change::new(step, Registry::Consul).iter().for_each(|change| self.host.report(change)),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }
}

/// A copy follows its original until the other agent has it too (`replaced`). So clients never miss an instance.
fn steps(originals: &Listing, here: &Entries, replaced: &BTreeSet<String>, origin: &str) -> Vec<Step> {
    let mut steps = plan(originals, here, origin).steps;
    steps.retain(|step| step.before.is_some() && !replaced.contains(&step.id));
    let needless = here.iter().filter(|(id, entry)| is_copy(entry, origin) && replaced.contains(*id));
    steps.extend(needless.map(|(id, copy)| Step {
        id: id.clone(),
        before: Some(copy.instance.clone()),
        after: None,
    }));
    steps
}

/// A message that names the other agents with copies. None if there are none.
pub(crate) async fn elsewhere(consul: &Consul, origin: &str) -> Result<Option<String>, Error> {
    let mut agents = consul.agents_with(&format!("{origin}:")).await?;
    agents.remove(&consul.identity().await?.node_name);
    let names = Vec::from_iter(agents).join(", ");
    Ok((!names.is_empty()).then(|| {
        format!("other Consul agents still have copies of {origin}, which only a command there can remove: {names}")
    }))
}

/// Tells the operator each time that [`elsewhere`] changes.
pub(crate) async fn watch(consul: &Consul, origin: &str, host: &dyn Host) -> Infallible {
    let mut told = None;
    loop {
        // Copying goes on without this search, and reports an outage itself.
        if let Ok(found) = elsewhere(consul, origin).await
            && found != told
        {
            host.tell(found.as_deref().unwrap_or("no other Consul agent has copies any more"));
            told = found;
        }
        sleep(SEARCH_INTERVAL).await;
    }
}
