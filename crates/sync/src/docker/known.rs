//! What is known of an engine's containers, from its lists, events and inspections.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, ContainerSummary};
use jiff::Timestamp;

use super::container::{Container, Exit};
use super::engine::Event;
use crate::platform::keys::Keys;

const INSPECTIONS_MAX: usize = 8;

/// A container can start and get a signal while a list is on its way.
const SIGNALS_KEPT: Duration = Duration::from_secs(60);

/// A crash waits this long for a cluster that does not answer.
const ENDED_KEPT: Duration = Duration::from_secs(3_600);

/// Each snapshot looks at all that have ended.
const ENDED_MAX: usize = 100;

/// When a container last got each signal.
pub(super) type Signals = BTreeMap<i32, Timestamp>;

/// A container that runs, or that has ended lately.
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) labels: HashMap<String, String>,
    pub(super) keys: Keys,
    /// Also if the label that says so is faulty.
    is_chosen: bool,
    /// The last inspection that succeeded.
    pub(super) inspected: Option<Container>,
    /// Why the last inspection failed.
    pub(super) failure: Option<String>,
    /// From an event, until an inspection shows the next run. The signals are those of the run that has ended.
    exit: Option<(Exit, Signals)>,
    /// Set while the engine's list lacks it.
    left_at: Option<Timestamp>,
}

impl Listed {
    pub(super) fn new(name: &str, labels: HashMap<String, String>, takes_all: bool) -> Self {
        let keys = Keys::new(format!("the container {name}"), &labels);
        let is_chosen = keys.wish().map_or(true, |wish| wish.unwrap_or(takes_all));
        let name = name.to_owned();
        Self { name, labels, keys, is_chosen, inspected: None, failure: None, exit: None, left_at: None }
    }

    /// One that waits for its restart has ended too, but only its inspection says so.
    fn may_run(&self) -> bool {
        // The exit may be that of an earlier run.
        self.left_at.is_none() && (self.exit.is_none() || self.inspected.is_none())
    }
}

/// A container whose program has failed.
pub(super) struct Crashed<'k> {
    pub(super) listed: &'k Listed,
    pub(super) container: &'k Container,
    pub(super) cause: String,
    pub(super) at: Timestamp,
    /// Whether that happened after the connection.
    pub(super) is_new: bool,
}

/// By the ids of containers.
pub(super) struct Known {
    takes_all: bool,
    connected_at: Timestamp,
    containers: BTreeMap<String, Listed>,
    signals: BTreeMap<String, Signals>,
    /// Those that wait for an inspection.
    stale: BTreeSet<String>,
    inspecting: BTreeSet<String>,
}

impl Known {
    pub(super) fn new(takes_all: bool, connected_at: Timestamp) -> Self {
        let (containers, signals, stale, inspecting) = Default::default();
        Self { takes_all, connected_at, containers, signals, stale, inspecting }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.containers.values().all(|it| !it.is_chosen || it.inspected.is_some() || it.failure.is_some())
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (&String, &Listed)> {
        self.containers.iter().filter(|(_, listed)| listed.may_run())
    }

    pub(super) fn signals_of(&self, id: &str) -> Option<&Signals> {
        self.signals.get(id)
    }

    pub(super) fn crashed(&self) -> impl Iterator<Item = Crashed<'_>> {
        self.containers.iter().filter(|(_, listed)| listed.is_chosen).filter_map(|(id, listed)| {
            let container = listed.inspected.as_ref().filter(|container| !container.is_one_off)?;
            // Beside an event, the inspection may already be that of the next run.
            let (exit, was_stopped) = match &listed.exit {
                Some((exit, signals)) => (*exit, container.stop_signal_at(signals).is_some()),
                None => (container.exit()?, container.is_told_to_stop(self.signals_of(id))),
            };
            let cause = container.crash(exit).filter(|_| !was_stopped)?;
            let left_at = listed.left_at.filter(|_| listed.exit.is_none());
            let is_new = left_at.unwrap_or(exit.at) >= self.connected_at;
            Some(Crashed { listed, container, cause, at: exit.at, is_new })
        })
    }

    pub(super) fn take_event(&mut self, Event { container, signal, exit }: Event) {
        self.signals.entry(container.clone()).or_default().extend(signal);
        if let Some((exit, attributes)) = exit {
            // A broken program can end before any list has its container.
            if let Some(name) = attributes.get("name").cloned().filter(|_| !self.containers.contains_key(&container))
            {
                let unseen = Listed { left_at: Some(exit.at), ..Listed::new(&name, attributes, self.takes_all) };
                self.containers.insert(container.clone(), unseen);
            }
            let signals = self.signals.remove(&container).unwrap_or_default();
            self.containers.entry(container.clone()).and_modify(|listed| listed.exit = Some((exit, signals)));
        }
        let shares_network =
            |listed: &Listed| listed.inspected.as_ref().is_some_and(|it| it.owner.as_ref() == Some(&container));
        self.stale.extend(self.containers.iter().filter(|(_, it)| shares_network(it)).map(|(id, _)| id.clone()));
        self.stale.insert(container);
    }

    pub(super) fn take_list(&mut self, summaries: Vec<ContainerSummary>, now: Timestamp) {
        let mut before = std::mem::take(&mut self.containers);
        for ContainerSummary { id, names, labels, .. } in summaries {
            // The other names are those of links.
            let name = names.iter().flatten().map(|name| name.trim_start_matches('/')).find(|it| !it.contains('/'));
            let Some((id, name)) = id.zip(name) else { continue };
            let mut listed = Listed::new(name, labels.unwrap_or_default(), self.takes_all);
            let mut is_back = false;
            if let Some(known) = before.remove(&id) {
                (listed.inspected, listed.failure, listed.exit) = (known.inspected, known.failure, known.exit);
                is_back = known.left_at.is_some();
            }
            if listed.inspected.is_none() || listed.failure.is_some() || is_back {
                self.stale.insert(id.clone());
            }
            self.containers.insert(id, listed);
        }
        self.keep_ended(before, now);
        let is_recent = |time: &Timestamp| now.duration_since(*time).unsigned_abs() < SIGNALS_KEPT;
        self.signals.retain(|id, signals| self.containers.contains_key(id) || signals.values().any(is_recent));
    }

    /// Keeps the latest of the containers that the list lacks, one for each name, unless another has taken that name.
    fn keep_ended(&mut self, ended: BTreeMap<String, Listed>, now: Timestamp) {
        let mut ended: Vec<_> = ended.into_iter().filter(|(_, listed)| listed.is_chosen).collect();
        for (id, listed) in ended.iter_mut().filter(|(_, listed)| listed.left_at.is_none()) {
            listed.left_at = Some(now);
            self.stale.insert(id.clone());
        }
        ended.retain(|(_, it)| it.left_at.is_some_and(|at| now.duration_since(at).unsigned_abs() < ENDED_KEPT));
        ended.sort_by_key(|(_, listed)| std::cmp::Reverse(listed.left_at));
        let mut names: BTreeSet<_> = self.containers.values().map(|listed| listed.name.clone()).collect();
        self.containers.extend(ended.into_iter().filter(|(_, it)| names.insert(it.name.clone())).take(ENDED_MAX));
    }

    pub(super) fn inspect_all(&mut self) {
        self.stale.extend(self.containers.iter().filter(|(_, it)| it.left_at.is_none()).map(|(id, _)| id.clone()));
    }

    /// One at a time for each container, so that an old answer cannot replace a newer one.
    pub(super) fn next_inspection(&mut self) -> Option<String> {
        self.stale.retain(|id| self.containers.get(id).is_some_and(|listed| listed.is_chosen));
        let waiting = self.stale.difference(&self.inspecting).filter(|_| self.inspecting.len() < INSPECTIONS_MAX);
        let id = waiting.min_by_key(|id| self.containers[*id].failure.is_some())?.clone();
        self.stale.remove(&id);
        self.inspecting.insert(id.clone());
        Some(id)
    }

    pub(super) fn take_inspection(&mut self, id: &str, answer: Result<Option<Container>, String>, now: Timestamp) {
        self.inspecting.remove(id);
        let Some(listed) = self.containers.get_mut(id) else { return };
        match answer {
            Ok(Some(inspected)) => {
                // After a further event, this answer may be older than the exit.
                listed.exit.take_if(|_| inspected.is_running() && !self.stale.contains(id));
                (listed.inspected, listed.failure) = (Some(inspected.after(listed.inspected.take())), None);
            }
            // The event of its end may still be on its way, and needs what was known of the container.
            Ok(None) => {
                listed.inspected.get_or_insert_with(|| Container::new(ContainerInspectResponse::default()));
                listed.left_at.get_or_insert(now);
            }
            Err(reason) => listed.failure = Some(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn restart_is_no_crash_even_if_the_inspection_shows_the_next_run_but_a_later_failure_is() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let event = |signal, exit: Option<Exit>| {
            let exit = exit.map(|exit| (exit, HashMap::from([("name".to_owned(), "web".to_owned())])));
            Event { container: "c".to_owned(), signal, exit }
        };
        let mut known = Known::new(true, at(0));
        known.take_event(event(Some((15, at(10))), None));
        known.take_event(event(None, Some(Exit { code: 137, at: at(20) })));
        let next_run = serde_json::from_value(json!({"State": {"Running": true, "StartedAt": at(21).to_string()}}));
        known.take_inspection("c", Ok(Some(Container::new(next_run.unwrap()))), at(22));
        assert_eq!(known.crashed().count(), 0);
        known.take_event(event(None, Some(Exit { code: 1, at: at(23) })));
        assert_eq!(known.crashed().map(|crashed| crashed.cause).collect::<Vec<_>>(), ["exit code 1"]);
    }
}
