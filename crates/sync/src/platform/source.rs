//! The snapshots of a platform as a source for the reconciler.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use jiff::Timestamp;
use rollcall_client::api::Status;
use tokio::sync::watch;

use super::agents::Agents;
use super::siblings::Siblings;
use super::snapshot::{Crash, Snapshot, Spared};
use super::workload::Workload;
use crate::error::Error;
use crate::marks::{copy_id, short_copy_id};
use crate::plan::{Entries, Entry, Listing, Position};
use crate::reconciler::{Host, Source};
use crate::state::Gap;

/// Has None while the platform does not answer.
type Snapshots = watch::Receiver<Option<Rc<Snapshot>>>;

pub(super) struct Originals<'o> {
    snapshots: Snapshots,
    current: Rc<Snapshot>,
    origin: &'o str,
    keep: Duration,
    agents: Agents<'o>,
    listing: Listing<Workload>,
    /// By broken file, the copies that need it. Once they have expired, nothing else tells that.
    dependents: BTreeMap<String, BTreeSet<String>>,
    /// By the beginning of their ids.
    siblings: BTreeMap<String, Siblings>,
    /// The last crash that copies have shown, by the beginning of their ids.
    reported_crashes: BTreeMap<String, Timestamp>,
}

impl<'o> Originals<'o> {
    pub(super) fn new(snapshots: Snapshots, origin: &'o str, keep: Duration, host: &'o dyn Host) -> Self {
        // The entries have the ids of their copies, because a spared copy has no other.
        let listing = Listing { knows_others: true, copy_id: |_, id| id.to_owned(), ..Listing::default() };
        Self {
            snapshots,
            current: Rc::default(),
            origin,
            keep,
            agents: Agents::new(host),
            listing,
            dependents: BTreeMap::new(),
            siblings: BTreeMap::new(),
            reported_crashes: BTreeMap::new(),
        }
    }

    /// Waits until the platform answers, and returns its identity.
    pub(super) async fn begin(&mut self) -> Option<String> {
        let known = self.snapshots.wait_for(Option::is_some).await.expect("the sender outlives the source");
        self.current = known.clone().expect("it is some");
        self.current.identity.clone()
    }

    pub(super) fn identity(&self) -> Option<String> {
        self.current.identity.clone()
    }

    pub(super) fn check_files(&self) -> Result<(), Error> {
        let names = self.current.broken_files.join(", ");
        if names.is_empty() { Ok(()) } else { Err(Error::Broken { names }) }
    }

    /// Unless an original has this id.
    fn keep(&mut self, id: &str, instance: Workload, is_doubtful: bool) {
        if !self.listing.entries.contains_key(id) {
            self.listing.entries.insert(id.to_owned(), Entry { instance, copied_from: None });
            self.listing.doubtful.extend(is_doubtful.then(|| id.to_owned()));
        }
    }

    /// Keeps the copies of a program that has failed until they show that.
    fn report_crash(&mut self, Crash { beginning, at, details, failed_start }: &Crash, there: &Entries<Workload>) {
        let own = copy_id(self.origin, beginning);
        let copies: Vec<_> = there.range(own.clone()..).take_while(|(id, _)| id.starts_with(&own)).collect();
        if copies.iter().any(|(_, copy)| copy.instance.has_crashed()) {
            self.reported_crashes.insert(beginning.clone(), *at);
        }
        if self.reported_crashes.get(beginning) == Some(at) {
            return;
        }
        for (id, copy) in &copies {
            self.keep(id, copy.instance.with_details(Status::Error, details), false);
        }
        for (id, original) in failed_start.iter().filter(|_| copies.is_empty()) {
            self.keep(&short_copy_id(self.origin, id), Workload::new(original, None, None, self.keep), false);
        }
    }

    fn spare(&mut self, spared: &Spared, there: &Entries<Workload>) {
        let copies = there.iter().map(|(id, entry)| (id, &entry.instance));
        match spared {
            Spared::Copy { id, address, status, details } => {
                let id = short_copy_id(self.origin, id);
                if let Some(copy) = there.get(&id).filter(|copy| copy.instance.address == *address) {
                    self.keep(&id, copy.instance.with_details(*status, details), false);
                }
            }
            Spared::Anywhere { id, status, may_lack_check } => {
                let id = short_copy_id(self.origin, id);
                if let Some(copy) = there.get(&id) {
                    self.keep(
                        &id,
                        copy.instance.with_status(status.unwrap_or(copy.instance.status)),
                        *may_lack_check,
                    );
                }
            }
            Spared::Beginning(beginning) => {
                let beginning = copy_id(self.origin, beginning);
                copies
                    .filter(|(id, _)| id.starts_with(&beginning))
                    .for_each(|(id, copy)| self.keep(id, copy.clone(), true));
            }
            Spared::Siblings { beginning, pods } => {
                let siblings = self.siblings.entry(beginning.clone()).or_default();
                let beginning = copy_id(self.origin, beginning);
                let own = there.range(beginning.clone()..).take_while(|(id, _)| id.starts_with(&beginning));
                own.for_each(|(id, copy)| siblings.learn(id, &copy.instance));
                for (pod, details) in pods {
                    let Some(original) = siblings.original(pod, details) else { continue };
                    let instance = Workload::new(&Rc::new(original), None, None, self.keep);
                    let id = short_copy_id(self.origin, &pod.id);
                    self.listing.entries.entry(id).or_insert(Entry { instance, copied_from: None });
                }
            }
            Spared::File(name) => {
                for id in self.dependents.get(name).into_iter().flatten().filter(|id| !there.contains_key(*id)) {
                    self.listing.entries.remove(id);
                }
                for (id, copy) in copies {
                    let position =
                        copy.file.as_ref().and_then(|files| files.split('/').position(|file| file == name));
                    match (position, self.listing.entries.get_mut(id)) {
                        (Some(0), None) => self.keep(id, copy.clone(), true),
                        // Its other checks can show that it has failed, but not that it is healthy.
                        (Some(1..), Some(Entry { instance, .. })) => {
                            *instance = copy.with_failure_of(instance);
                            self.listing.doubtful.insert(id.clone());
                            self.dependents.entry(name.clone()).or_default().insert(id.clone());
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
        self.listing.doubtful.clear();
        for (own_id, original) in &current.originals {
            let id = short_copy_id(self.origin, own_id);
            let copy = there.get(&id).map(|copy| &copy.instance);
            let instance = Workload::new(original, self.agents.description(own_id), copy, self.keep);
            self.listing.entries.insert(id, Entry { instance, copied_from: None });
        }
        let faulty = current.spared.iter().filter_map(|spared| match spared {
            Spared::Siblings { beginning, .. } => self.siblings.remove_entry(beginning),
            _ => None,
        });
        self.siblings = faulty.collect();
        self.dependents.retain(|file, _| current.broken_files.contains(file));
        current.spared.iter().for_each(|spared| self.spare(spared, there));
        self.reported_crashes.retain(|beginning, _| current.crashes.iter().any(|it| it.beginning == *beginning));
        current.crashes.iter().for_each(|crash| self.report_crash(crash, there));
        &self.listing
    }

    fn position(&self) -> Option<Position> {
        None
    }

    fn gaps(&self) -> Vec<(Gap, String)> {
        self.current.gaps.iter().cloned().collect()
    }
}
