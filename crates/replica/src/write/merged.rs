//! Merges the commands of many requests into one log entry, and assigns the outcomes to the requests again.

use std::collections::BTreeMap;

use rollcall_registry::{BatchId, Command, LeaseId, LeaseSet, OnceBatch, Outcome, Refusal, TenantId};

use crate::write::queue::{Answer, PendingRequest, SubmitError};

/// The commands of one log entry. All renewals of a tenant become one command, in which a lease takes only the
/// difference to the one before. Commands of this node's clients that must apply only once become one batch.
#[derive(Debug, Default)]
pub(crate) struct MergedBatch {
    pub commands: Vec<Command>,
    pub once: Vec<OnceBatch>,
    /// For each request and each of its commands, the position of the outcome.
    positions: Vec<Vec<OutcomePosition>>,
}

#[derive(Debug)]
enum OutcomePosition {
    Single(usize),
    /// The command's leases within a merged renewal.
    MergedRenewal(usize, LeaseSet),
    /// A batch, and the command's position in it.
    Once(usize, usize),
}

/// The same requests always merge in the same way. So a batch whose answer was lost can be proposed again under the
/// same origin.
pub(crate) fn merge(batch: &[impl PendingRequest], origin: BatchId) -> MergedBatch {
    let mut merged = MergedBatch::default();
    let mut renewals: BTreeMap<&TenantId, Vec<LeaseId>> = BTreeMap::new();
    for command in batch.iter().flat_map(|pending| &pending.request().commands) {
        if let Command::Renew { tenant, leases, by: None } = command {
            renewals.entry(tenant).or_default().extend_from_slice(leases.as_slice());
        }
    }
    let at: BTreeMap<&TenantId, usize> = renewals.keys().enumerate().map(|(at, tenant)| (*tenant, at)).collect();
    merged.commands = renewals
        .into_iter()
        .map(|(tenant, leases)| Command::Renew { tenant: tenant.clone(), leases: LeaseSet::new(leases), by: None })
        .collect();
    // This node's own batch comes first. It is removed below if it stays empty.
    merged.once.push(OnceBatch { origin, commands: Vec::new() });
    for pending in batch {
        let mut positions = Vec::new();
        for command in &pending.request().commands {
            positions.push(match command {
                Command::Renew { tenant, leases, by: None } => {
                    OutcomePosition::MergedRenewal(at[tenant], leases.clone())
                }
                Command::Expire { .. } | Command::EndOutage => {
                    merged.commands.push(command.clone());
                    OutcomePosition::Single(merged.commands.len() - 1)
                }
                // All other commands might do harm if they were applied twice.
                _ => {
                    merged.once[0].commands.push(command.clone());
                    OutcomePosition::Once(0, merged.once[0].commands.len() - 1)
                }
            });
        }
        for once in &pending.request().once {
            positions.extend((0..once.commands.len()).map(|n| OutcomePosition::Once(merged.once.len(), n)));
            merged.once.push(once.clone());
        }
        merged.positions.push(positions);
    }
    if merged.once[0].commands.is_empty() {
        merged.once.remove(0);
        for position in merged.positions.iter_mut().flatten() {
            if let OutcomePosition::Once(once, _) = position {
                *once -= 1;
            }
        }
    }
    merged
}

/// The commands to propose: those that may be applied twice, and batches that are applied once.
pub type Commands = (Vec<Command>, Vec<OnceBatch>);

impl MergedBatch {
    pub(crate) fn take_commands(&mut self) -> Commands {
        (std::mem::take(&mut self.commands), std::mem::take(&mut self.once))
    }

    /// Answers each request with its own outcomes.
    pub(crate) fn distribute(self, batch: Vec<impl PendingRequest>, answer: &Answer, layout: &OutcomeLayout) {
        for (pending, positions) in batch.into_iter().zip(self.positions) {
            let outcomes: Vec<Outcome> = positions
                .into_iter()
                .map(|position| match position {
                    OutcomePosition::Single(at) => answer.outcomes[at].clone(),
                    OutcomePosition::MergedRenewal(at, leases) => renewal_outcome(&answer.outcomes[at], &leases),
                    OutcomePosition::Once(once, n) => answer.outcomes[layout.batch_starts[once] + n].clone(),
                })
                .collect();
            let outdated = |outcome: &Outcome| matches!(outcome, Outcome::Refused(Refusal::BatchOutdated));
            if outcomes.iter().any(outdated) {
                pending.answer(Err(SubmitError::Unknown));
            } else {
                pending.answer(Ok(Answer { outcomes, ..*answer }));
            }
        }
    }
}

/// Where the outcomes of each batch start, and the total number of outcomes.
#[derive(Debug)]
pub(crate) struct OutcomeLayout {
    batch_starts: Vec<usize>,
    pub total: usize,
}

impl OutcomeLayout {
    pub(crate) fn new((commands, once): &Commands) -> Self {
        let mut total = commands.len();
        let batch_starts = once
            .iter()
            .map(|once| {
                let start = total;
                total += once.commands.len();
                start
            })
            .collect();
        Self { batch_starts, total }
    }
}

fn renewal_outcome(outcome: &Outcome, leases: &LeaseSet) -> Outcome {
    let Outcome::Renewed { not_found, superseded } = outcome else { return outcome.clone() };
    let ours = |all: &LeaseSet| {
        let few = all.as_slice().iter().copied().filter(|lease| leases.contains(*lease));
        LeaseSet::new(few.collect())
    };
    Outcome::Renewed { not_found: ours(not_found), superseded: ours(superseded) }
}
