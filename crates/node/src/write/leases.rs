//! Reports for many leases, and their removal. One request needs one log entry, unless it is very large.

use std::collections::BTreeMap;

use rollcall_registry::{
    Command, Condition, InstanceId, LeaseId, LeaseSet, Metadata, Outcome, Refusal, Revision, SignatureMode, Signing,
    State, Status, check_reported_size,
};

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::{Renewed, into_renewed};

/// What the holder of a lease reports.
#[derive(Clone, Debug)]
pub struct LeaseReport {
    pub lease: LeaseId,
    pub status: Option<Status>,
    /// Merged into the metadata key by key.
    pub metadata: Option<Metadata>,
}

/// What became of the leases of a request.
#[derive(Clone, Debug)]
pub struct HandledLeases {
    /// How many were renewed, or how many instances were removed. The others are listed here.
    pub done: usize,
    pub not_found: LeaseSet,
    pub superseded: LeaseSet,
    /// What the state machine refused: a removal, or a report, whose lease is renewed all the same.
    pub refused: Vec<(LeaseId, Refusal)>,
    pub revision: Revision,
}

/// The leases of a request, as this node knows them.
struct SortedLeases {
    /// The current leases of instances that the caller can see.
    held: BTreeMap<LeaseId, InstanceId>,
    failed: FailedLeases,
}

#[derive(Default)]
struct FailedLeases {
    not_found: Vec<LeaseId>,
    superseded: Vec<LeaseId>,
    refused: Vec<(LeaseId, Refusal)>,
}

impl FailedLeases {
    fn add(&mut self, lease: LeaseId, outcome: Outcome) {
        match outcome {
            Outcome::Heartbeat(_) | Outcome::Deregistered { .. } => {}
            Outcome::Refused(Refusal::NotRegistered | Refusal::LeaseNotFound) => self.not_found.push(lease),
            Outcome::Refused(Refusal::Superseded { .. }) => self.superseded.push(lease),
            Outcome::Refused(refusal) => self.refused.push((lease, refusal)),
            other => unreachable!("unexpected outcome for a lease: {other:?}"),
        }
    }

    fn add_renewed(&mut self, Renewed { not_found, superseded, .. }: &Renewed) {
        self.not_found.extend_from_slice(not_found.as_slice());
        self.superseded.extend_from_slice(superseded.as_slice());
    }

    /// `count`: the number of leases in the request.
    fn into_handled(self, count: usize, revision: Revision) -> HandledLeases {
        let (not_found, superseded) = (LeaseSet::new(self.not_found), LeaseSet::new(self.superseded));
        let mut refused = self.refused;
        refused.retain(|(lease, _)| !not_found.contains(*lease) && !superseded.contains(*lease));
        let done = count - not_found.as_slice().len() - superseded.as_slice().len();
        HandledLeases { done, not_found, superseded, refused, revision }
    }
}

impl Node {
    /// Renews many leases, and updates what some of their holders report. If a report is refused, its lease is
    /// renewed all the same.
    pub async fn renew_and_report(
        &self,
        by: &Caller,
        leases: LeaseSet,
        reports: Vec<LeaseReport>,
    ) -> Result<HandledLeases, Error> {
        if reports.is_empty() {
            let (count, mut failed) = (leases.as_slice().len(), FailedLeases::default());
            let renewed = self.renew(by, leases).await?;
            failed.add_renewed(&renewed);
            return Ok(failed.into_handled(count, renewed.revision));
        }
        let reported = LeaseSet::new(reports.iter().map(|report| report.lease).collect());
        let SortedLeases { held, mut failed } = self.sort_leases(by, &reported).await?;
        let (mut commands, mut reporters) = (Vec::new(), Vec::new());
        for LeaseReport { lease, status, metadata } in reports {
            let Some(id) = held.get(&lease) else { continue };
            if let Some(Err(refusal)) = metadata.as_ref().map(check_reported_size) {
                failed.refused.push((lease, refusal));
            } else {
                let (tenant, id) = (by.tenant.clone(), id.clone());
                commands.push(Command::Heartbeat { tenant, id, lease: Some(lease), status, metadata, by: None });
                reporters.push(lease);
            }
        }
        let others = leases.as_slice().iter().copied().filter(|lease| !reported.contains(*lease));
        let others = LeaseSet::new(others.collect());
        let count = reported.as_slice().len() + others.as_slice().len();
        if !others.as_slice().is_empty() {
            commands.push(Command::Renew { tenant: by.tenant.clone(), leases: others, by: None });
        }
        let mut revision = self.read(by, |view| view.revision());
        let mut reporters = reporters.into_iter();
        for applied in self.submit_all(by, commands).await? {
            revision = revision.max(applied.revision);
            // The renewal of all other leases comes last.
            match reporters.next() {
                Some(lease) => failed.add(lease, applied.outcome),
                None => failed.add_renewed(&into_renewed(applied)),
            }
        }
        if !failed.refused.is_empty() {
            let refused = LeaseSet::new(failed.refused.iter().map(|(lease, _)| *lease).collect());
            let renewed = self.renew(by, refused).await?;
            revision = revision.max(renewed.revision);
            failed.add_renewed(&renewed);
        }
        Ok(failed.into_handled(count, revision))
    }

    /// Deregisters the instances that hold these leases, with the rules of [`Self::deregister`]. If a request is
    /// repeated, the leases that it removed before are not found.
    pub async fn deregister_leases(&self, by: &Caller, leases: &LeaseSet) -> Result<HandledLeases, Error> {
        let SortedLeases { held, mut failed } = self.sort_leases(by, leases).await?;
        let mode = self.config().signatures;
        let signing = (mode != SignatureMode::Accepted).then_some(Signing { mode, key: None });
        let deregister = |(lease, id): (&LeaseId, &InstanceId)| {
            let (tenant, id, lease) = (by.tenant.clone(), id.clone(), Some(*lease));
            Command::Deregister { tenant, id, lease, condition: Condition::None, by: None, signing }
        };
        let commands = held.iter().map(deregister).collect();
        let mut revision = self.read(by, |view| view.revision());
        for (lease, applied) in held.keys().copied().zip(self.submit_all(by, commands).await?) {
            revision = revision.max(applied.revision);
            failed.add(lease, applied.outcome);
        }
        let handled = failed.into_handled(leases.as_slice().len(), revision);
        Ok(HandledLeases { done: handled.done - handled.refused.len(), ..handled })
    }

    /// Finds the instances of leases. The caller gets the same answer for a hidden instance as for a missing one.
    async fn sort_leases(&self, by: &Caller, leases: &LeaseSet) -> Result<SortedLeases, Error> {
        let registry = self.running(by).replica.registry();
        let knows_all = |state: &State| leases.as_slice().iter().all(|lease| state.owner(*lease).is_some());
        if !registry.read(knows_all) {
            // Another node may have granted a lease just now.
            self.wait_for_latest(by).await?;
        }
        Ok(registry.read(|state| {
            let mut sorted = SortedLeases { held: BTreeMap::new(), failed: FailedLeases::default() };
            for lease in leases.as_slice().iter().copied() {
                match state.owner(lease).filter(|instance| instance.tenant == by.tenant) {
                    Some(instance) if instance.lease != lease => sorted.failed.superseded.push(lease),
                    Some(instance) if by.viewer.sees(instance) => {
                        let id = InstanceId::parse(instance.id()).expect("a registered instance has a valid id");
                        sorted.held.insert(lease, id);
                    }
                    _ => sorted.failed.not_found.push(lease),
                }
            }
            sorted
        }))
    }
}
