//! The snapshots of a platform as a source for the reconciler.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::watch;

use super::agents::Agents;
use super::snapshot::{Snapshot, Spared};
use super::workload::Workload;
use crate::error::Error;
use crate::marks::{copy_id, short_copy_id};
use crate::plan::{Entries, Entry, Listing, Position};
use crate::reconciler::{Host, Source};

/// Has None while the platform does not answer.
type Snapshots = watch::Receiver<Option<Rc<Snapshot>>>;

pub(super) struct Originals<'o> {
    snapshots: Snapshots,
    current: Rc<Snapshot>,
    origin: &'o str,
    keep: Duration,
    agents: Agents<'o>,
    listing: Listing<Workload>,
}

impl<'o> Originals<'o> {
    pub(super) fn new(snapshots: Snapshots, origin: &'o str, keep: Duration, host: &'o dyn Host) -> Self {
        // The entries have the ids of their copies, because a spared copy has no other.
        let listing = Listing { knows_others: true, copy_id: |_, id| id.to_owned(), ..Listing::default() };
        Self { snapshots, current: Rc::default(), origin, keep, agents: Agents::new(host), listing }
    }

    /// Waits until the platform answers, and returns its identity.
    pub(super) async fn begin(&mut self) -> Option<String> {
        let known = self.snapshots.wait_for(Option::is_some).await.expect("the sender outlives the source");
        self.current = known.clone().expect("it is some");
        self.current.identity.clone()
    }

    pub(super) fn check_files(&self) -> Result<(), Error> {
        let names = self.current.broken_files.join(", ");
        if names.is_empty() { Ok(()) } else { Err(Error::Broken { names }) }
    }

    fn spare(&mut self, spared: &Spared, there: &Entries<Workload>) {
        let mut keep = |id: &String, instance: Workload| {
            self.listing.entries.entry(id.clone()).or_insert(Entry { instance, copied_from: None });
        };
        let copies = there.iter().map(|(id, entry)| (id, &entry.instance));
        match spared {
            Spared::Copy { id, address, status } => {
                let id = short_copy_id(self.origin, id);
                if let Some(copy) = there.get(&id).filter(|copy| copy.instance.address == *address) {
                    keep(&id, copy.instance.with_status(*status));
                }
            }
            Spared::Anywhere { id, status } => {
                let id = short_copy_id(self.origin, id);
                if let Some(copy) = there.get(&id) {
                    keep(&id, copy.instance.with_status(status.unwrap_or(copy.instance.status)));
                }
            }
            Spared::Beginning(beginning) => {
                let beginning = copy_id(self.origin, beginning);
                copies.filter(|(id, _)| id.starts_with(&beginning)).for_each(|(id, copy)| keep(id, copy.clone()));
            }
            Spared::File(name) => {
                for (id, copy) in copies {
                    let position =
                        copy.file.as_ref().and_then(|files| files.split('/').position(|file| file == name));
                    match (position, self.listing.entries.get_mut(id)) {
                        (Some(0), None) => drop(
                            self.listing
                                .entries
                                .insert(id.clone(), Entry { instance: copy.clone(), copied_from: None }),
                        ),
                        // Its other checks can show that it has failed, but not that it is healthy.
                        (Some(1..), Some(Entry { instance, .. })) => {
                            *instance = copy.with_status(instance.known_failure().unwrap_or(copy.status))
                        }
                        _ => {}
                    }
                }
            }
        }
    }
}

impl Source<Workload> for Originals<'_> {
    async fn load(&mut self) -> Result<(), Error> {
        let latest = self.snapshots.borrow_and_update().clone();
        self.current = latest.filter(|latest| latest.identity == self.current.identity).ok_or_else(|| {
            Error::Platform { action: format!("follow {}", self.origin), reason: "its state is unknown".to_owned() }
        })?;
        self.agents.follow(&self.current);
        Ok(())
    }

    async fn changed(&mut self) -> Result<(), Error> {
        tokio::select! {
            _ = self.snapshots.changed() => {}
            () = self.agents.changed() => {}
        }
        self.load().await
    }

    fn listing(&mut self, there: &Entries<Workload>) -> &Listing<Workload> {
        let current = self.current.clone();
        self.listing.entries.clear();
        for (own_id, original) in &current.originals {
            let id = short_copy_id(self.origin, own_id);
            let copy = there.get(&id).map(|copy| &copy.instance);
            let instance = Workload::new(original, self.agents.description(own_id), copy, self.keep);
            self.listing.entries.insert(id, Entry { instance, copied_from: None });
        }
        current.spared.iter().for_each(|spared| self.spare(spared, there));
        &self.listing
    }

    fn position(&self) -> Option<Position> {
        None
    }
}
