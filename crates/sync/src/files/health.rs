//! The status of each service, from the checks in all files.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_client::api::Status;

use super::check::{Cause, Check, Kind, Routine, Test};
use super::checker::Checker;
use super::definition::{Definitions, Service};
use crate::platform::Snapshot;
use crate::state::Gap;

/// The worst is the last.
const ORDER: [Status; 4] = [Status::Active, Status::Degraded, Status::Error, Status::Maintenance];

pub(super) struct Condition {
    pub(super) status: Status,
    /// Whether the status still depends on a first verdict.
    pub(super) is_unchecked: bool,
    /// That of the worst check, with its place.
    pub(super) cause: Option<Cause>,
}

pub(super) struct Health<'d> {
    /// By id. Of two with one id, the last counts, as in Consul.
    services: BTreeMap<&'d str, &'d Service>,
    /// The checks outside a service, by the id that they name. Each has its position in all files, and its file's name.
    outer_checks: BTreeMap<Option<&'d str>, Vec<(usize, &'d str, &'d Check)>>,
    allows_scripts: bool,
}

impl<'d> Health<'d> {
    pub(super) fn new(files: &[&'d Definitions], allows_scripts: bool) -> Self {
        let services = files.iter().flat_map(|file| &file.services).map(|service| (&*service.id, service));
        let mut outer_checks = BTreeMap::<_, Vec<_>>::new();
        let all = files.iter().flat_map(|&file| file.checks.iter().map(move |check| (file, check)));
        for (position, (file, (id, check))) in all.enumerate() {
            outer_checks.entry(id.as_deref()).or_default().push((position, file.name.as_str(), check));
        }
        Self { services: services.collect(), outer_checks, allows_scripts }
    }

    /// The checks for a service that stand outside it, with the names of their files.
    pub(super) fn outer_checks(&self, service: &'d Service) -> impl Iterator<Item = (&'d str, &'d Check)> {
        let lists = [None, Some(service.id.as_str())].into_iter().filter_map(|id| self.outer_checks.get(&id));
        let mut own: Vec<_> = lists.flatten().copied().collect();
        own.sort_unstable_by_key(|(position, ..)| *position);
        own.into_iter().map(|(_, file, check)| (file, check))
    }

    pub(super) fn checks(&self, service: &'d Service) -> impl Iterator<Item = &'d Check> {
        service.checks.iter().chain(self.outer_checks(service).map(|(_, check)| check))
    }

    fn may_run(&self, routine: &Routine) -> bool {
        self.allows_scripts || !matches!(routine.test, Test::Script { .. })
    }

    pub(super) fn routines(&self) -> Vec<&'d Routine> {
        let routine = |check: &'d Check| match &check.kind {
            Kind::Routine(routine) if self.may_run(routine) => Some(routine),
            _ => None,
        };
        self.services.values().flat_map(|service| self.checks(service)).filter_map(routine).collect()
    }

    /// Notes each check that does not pass.
    pub(super) fn condition(&self, service: &'d Service, checker: &Checker, snapshot: &mut Snapshot) -> Condition {
        let (mut checks, mut seen) = (Vec::from_iter(self.checks(service)), BTreeSet::from([&service.id]));
        let (mut known, mut assumed, mut cause) = (service.status, None, None);
        while let Some(check) = checks.pop() {
            let outcome = match &check.kind {
                Kind::Routine(routine) if self.may_run(routine) => {
                    let outcome = checker.outcome(routine);
                    if outcome.is_stalled {
                        let gap = format!("{}: the check lacks resources or a name server", check.place);
                        snapshot.gaps.insert((Gap::Unread, gap));
                    }
                    outcome.verdict
                }
                Kind::Routine(_) => Some((Status::Error, Cause::new("scripts run only with --allow-scripts"))),
                Kind::Impossible(reason) => Some((Status::Error, Cause::new(*reason))),
                Kind::Alias(id) if !seen.insert(id) => continue,
                Kind::Alias(id) => Some(match self.services.get(id.as_str()) {
                    Some(other) => {
                        checks.extend(self.checks(other));
                        (other.status, Cause::new(format!("`{id}` has this status")))
                    }
                    None => (Status::Error, Cause::new(format!("no service has the id `{id}`"))),
                }),
            };
            match outcome {
                None => assumed = Some(worse(assumed.unwrap_or(Status::Active), check.first)),
                Some((Status::Active, _)) => {}
                Some((status, Cause { summary, private })) => {
                    snapshot.notes.insert(format!(
                        "{}: the check gives `{}` the status {status}: {summary}{private}",
                        check.place, service.id
                    ));
                    if worse(known, status) == status {
                        known = status;
                        cause = Some(Cause { summary: format!("{}: {summary}", check.place), private });
                    }
                }
            }
        }
        let status = worse(known, assumed.unwrap_or(known));
        Condition {
            status,
            is_unchecked: assumed.is_some() && matches!(known, Status::Active | Status::Degraded),
            cause: if status == known { cause } else { Some(Cause::new("a check awaits its first result")) },
        }
    }
}

fn worse(one: Status, other: Status) -> Status {
    std::cmp::max_by_key(one, other, |status| ORDER.iter().position(|it| it == status).unwrap_or(ORDER.len()))
}
