//! What a platform says at one moment.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use jiff::Timestamp;
use rollcall_agents::Transport;
use rollcall_check::ProbeHeaders;
use rollcall_client::api::{Kind, Registration, Status};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::keys::Replica;
use crate::agent_reader::Agent;
use crate::state::Gap;

/// In the metadata of an MCP server.
pub(crate) const MCP_TRANSPORT: &str = "mcp.transport";

/// In the metadata: the name of the file that defines the instance. Those of files with its further checks or its address
/// follow, each after a slash.
pub(crate) const FILE: &str = "rollcall-file";

/// What the replicas of a workload have in common.
#[derive(Debug)]
pub(crate) struct Template {
    /// The object, or the file and line.
    pub(crate) place: String,
    pub(crate) registration: Registration,
    pub(crate) agent: Option<Agent>,
    /// None if the server must show it.
    pub(crate) transport: Option<Transport>,
    /// For reading the agent. Only a file that names the URL gives them, and the digest does not cover them.
    pub(crate) headers: ProbeHeaders,
    /// Whether the user has not chosen the name.
    pub(crate) has_default_name: bool,
    pub(crate) digest: u64,
}

impl Template {
    pub(crate) fn new(place: String, mut registration: Registration, agent: Option<Agent>) -> Self {
        let kind = agent.map(|agent| if agent == Agent::Mcp { Kind::Tool } else { Kind::Agent });
        (registration.kind, registration.status) = (registration.kind.or(kind), None);
        let metadata = registration.metadata.get_or_insert_default();
        let transport = metadata.get(MCP_TRANSPORT).and_then(Value::as_str).and_then(Transport::parse);
        let digest = digest(json!([registration, kind]));
        Self {
            place,
            registration,
            agent,
            transport,
            headers: ProbeHeaders::default(),
            has_default_name: false,
            digest,
        }
    }
}

/// The same for all orders of an object's members.
pub(crate) fn digest(mut value: Value) -> u64 {
    value.sort_all_objects();
    xxh3_64(value.to_string().as_bytes())
}

/// An instance that should be registered.
#[derive(Debug)]
pub(crate) struct Original {
    pub(crate) template: Rc<Template>,
    pub(crate) url: String,
    /// Counts if the template has none.
    pub(crate) zone: Option<String>,
    pub(crate) status: Status,
    /// Whether the status is only the one to begin with. A copy at the same address then keeps its own.
    pub(crate) is_unchecked: bool,
    pub(crate) details: Details,
}

/// What a copy tells the operator. A change is reported like one of the status, so each costs a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub(crate) machine: Option<String>,
    /// With its namespace and a slash.
    pub(crate) pod: Option<String>,
    /// Why it is not active. Every reader gets it.
    pub(crate) reason: Option<String>,
    /// Whether it may only be starting. That raises no alert for a while, unless the copy was offered before.
    pub(crate) is_starting: bool,
    /// How its program has failed.
    pub(crate) crash: Option<String>,
}

/// A program has failed. Its copies say so before they are removed, so that this does not pass for an orderly stop.
#[derive(Debug)]
pub(crate) struct Crash {
    /// Of the ids of its copies.
    pub(crate) beginning: String,
    /// Tells it from the next crash.
    pub(crate) at: Timestamp,
    pub(crate) details: Details,
    /// What to register if it has no copy.
    pub(crate) failed_start: BTreeMap<String, Rc<Original>>,
}

/// Copies that stay registered although their definition is faulty. A typing error must not remove what runs.
#[derive(Debug)]
pub(crate) enum Spared {
    /// The copy with this id, if it has this host and port. It gets this status.
    Copy { id: String, address: String, status: Status, details: Details },
    /// The copy with this id, whatever its address. Without a status, it keeps its own. If it may lack a check, it is
    /// not renewed.
    Anywhere { id: String, status: Option<Status>, may_lack_check: bool },
    /// Those whose ids begin like this. Nothing is known of them, so they are neither removed nor renewed.
    Beginning(String),
    /// These pods, as the other pods are registered whose ids begin like this.
    Siblings { beginning: String, pods: Vec<(Replica, Details)> },
    /// Those that depend on the file with this name. Their checks cannot run, so they are not renewed.
    File(String),
}

/// Everything that should be registered. Ids are without the origin.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// Tells this platform from others of its kind. None if it cannot be read. What follows a space may change, but not
    /// while another process has the lock.
    pub(crate) identity: Option<String>,
    pub(crate) originals: BTreeMap<String, Rc<Original>>,
    pub(crate) spared: Vec<Spared>,
    pub(crate) crashes: Vec<Crash>,
    /// A dry run fails for them.
    pub(crate) broken_files: Vec<String>,
    /// The operator is told those that the last snapshot did not have.
    pub(crate) notes: BTreeSet<String>,
    /// Like notes, but also in the state of the source.
    pub(crate) gaps: BTreeSet<(Gap, String)>,
    /// The address that instances without one get. It tells cloned machines apart.
    pub(crate) host: Option<String>,
}

impl Snapshot {
    pub(crate) fn add(&mut self, id: String, original: Original) {
        match self.originals.entry(id) {
            Entry::Vacant(free) => drop(free.insert(Rc::new(original))),
            Entry::Occupied(taken) => {
                let reason = format!("{} has the id `{}` already", taken.get().template.place, taken.key());
                self.skip(&original.template.place, &reason);
            }
        }
    }

    /// For an object that asks for registration. It raises an alert.
    pub(crate) fn skip(&mut self, place: &str, reason: &str) {
        self.gaps.insert((Gap::Faulty, format!("skipped {place}: {reason}")));
    }

    /// Adds one for default names that DNS cannot find, or cannot tell apart.
    pub(super) fn take_notes(&mut self) -> BTreeSet<String> {
        let mut notes = std::mem::take(&mut self.notes);
        notes.extend(self.gaps.iter().map(|(_, text)| text.clone()));
        let templates = self.originals.values().map(|original| &original.template);
        let names: BTreeSet<_> = templates.map(|it| (it.registration.name.as_str(), it.has_default_name)).collect();
        let mut labels = BTreeMap::new();
        for (name, is_default) in names {
            let fault = match rollcall_registry::fold(name).map(|label| labels.insert(label, (name, is_default))) {
                None if is_default => format!("`{name}` is too long for DNS"),
                Some(Some((other, was_default))) if other != name && (is_default || was_default) => {
                    format!("DNS spells `{other}` and `{name}` alike, and answers with both")
                }
                _ => continue,
            };
            notes.insert(format!("{fault}: set rollcall/name"));
        }
        notes
    }
}
