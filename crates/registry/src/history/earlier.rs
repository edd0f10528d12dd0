//! A version of an instance, told by how it differs from the next one with the same registration.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::health::checks::{Check, CheckDefinition, CheckState, Checks};
use crate::ids::WallTime;
use crate::instance::{BYTES_BESIDE_TEXTS, Instance};
use crate::instance_state::InstanceState;
use crate::metadata::Metadata;

/// Leaves out the texts that both versions share in memory. The order of the fields is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierVersion {
    /// Without checks that have names, and without reported metadata that the next version shares.
    state: InstanceState,
    shares_reported: bool,
    checks: Vec<EarlierCheck>,
    machine_checks: Vec<EarlierCheck>,
}

/// A text that is None is that of the next version's check at the same position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EarlierCheck {
    definition: Option<Arc<CheckDefinition>>,
    output: Option<Arc<str>>,
    version: u64,
    state: CheckState,
    since: WallTime,
}

impl EarlierVersion {
    pub(crate) fn new(before: &Instance, after: &Instance) -> Self {
        let shares_reported = shared_reported(before, after).is_some();
        let mut state = InstanceState::of(before);
        if !before.rare.checks().with_names().is_empty() {
            state.rare = state.rare.with_checks(|all| *all = Checks::new(all.unnamed().cloned(), vec![], vec![]));
        }
        if shares_reported {
            state.rare = state.rare.with_reported(None);
        }
        let [checks, machine_checks] = earlier_checks(before, after).map(Iterator::collect);
        Self { state, shares_reported, checks, machine_checks }
    }

    /// None if `after` is not the version that it was made for.
    pub(crate) fn before(self, after: &Instance) -> Option<Instance> {
        let Self { mut state, shares_reported, checks, machine_checks } = self;
        if !checks.is_empty() || !machine_checks.is_empty() {
            let checks = complete(checks, after.rare.named_checks())?;
            let machine_checks = complete(machine_checks, after.rare.checks().of_machine())?;
            state.rare =
                state.rare.with_checks(|all| *all = Checks::new(all.unnamed().cloned(), checks, machine_checks));
        }
        if shares_reported {
            state.rare = state.rare.with_reported(after.rare.reported_metadata()?.clone());
        }
        Some(state.with(after.tenant.clone(), after.registration.clone()))
    }

    /// About what it takes in a row.
    pub(crate) fn bytes(&self) -> usize {
        let checks: usize = self.checks.iter().chain(&self.machine_checks).map(EarlierCheck::bytes).sum();
        BYTES_BESIDE_TEXTS + self.state.rare.bytes() + checks
    }

    /// [`Self::bytes`] of [`Self::new`]. Each reported load needs this, so it allocates nothing.
    pub(super) fn bytes_between(before: &Instance, after: &Instance) -> usize {
        let whole_checks: usize = before.rare.checks().with_names().iter().map(Check::bytes).sum();
        let checks: usize = earlier_checks(before, after).into_iter().flatten().map(|check| check.bytes()).sum();
        let shared = shared_reported(before, after).map_or(0, Metadata::bytes);
        BYTES_BESIDE_TEXTS + before.rare.bytes() - whole_checks - shared + checks
    }
}

impl EarlierCheck {
    fn bytes(&self) -> usize {
        let definition = self.definition.as_ref().map_or(0, |definition| definition.bytes());
        size_of::<Check>() + definition + self.output.as_ref().map_or(0, |output| output.len())
    }
}

fn shared_reported<'a>(before: &'a Instance, after: &Instance) -> Option<&'a Metadata> {
    let next = after.rare.reported_metadata()?;
    before.rare.reported_metadata().filter(|own| std::ptr::eq(own.as_packed(), next.as_packed()))
}

/// The instance's own checks, and those of its machine.
fn earlier_checks<'a>(before: &'a Instance, after: &'a Instance) -> [impl Iterator<Item = EarlierCheck> + 'a; 2] {
    let (before, after) = (before.rare.checks(), after.rare.checks());
    [(before.named(), after.named()), (before.of_machine(), after.of_machine())].map(|(own, next)| {
        own.iter().enumerate().map(move |(position, check)| EarlierCheck {
            definition: unshared(&check.definition, next.get(position).map(|next| &next.definition)),
            output: unshared(&check.output, next.get(position).map(|next| &next.output)),
            version: check.version,
            state: check.state,
            since: check.since,
        })
    })
}

fn unshared<T: ?Sized>(own: &Arc<T>, next: Option<&Arc<T>>) -> Option<Arc<T>> {
    (!next.is_some_and(|next| Arc::ptr_eq(own, next))).then(|| own.clone())
}

fn complete(earlier: Vec<EarlierCheck>, next: &[Check]) -> Option<Vec<Check>> {
    let complete_one = |(position, EarlierCheck { definition, output, version, state, since })| {
        let next: Option<&Check> = next.get(position);
        let definition = definition.or_else(|| Some(next?.definition.clone()))?;
        let output = output.or_else(|| Some(next?.output.clone()))?;
        Some(Check { definition, version, state, output, since, is_copy: false })
    };
    earlier.into_iter().enumerate().map(complete_one).collect()
}
