//! Static entries: makes the registry match a directory in one run.
//!
//! They are no copies. No process renews them or holds a lock for them, and the nodes run their checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_check::{INTERVAL_MS_MAX, THRESHOLD_MAX, TIMEOUT_MS_MAX};
use rollcall_client::api::{Address, Instance, NamedCheckRequest, Registration};
use rollcall_client::{Consistency, Federated, Filters};
use serde_json::{Value, json};

use super::check::{Check, Kind, Routine, Test};
use super::definition::Service;
use super::directory::Directory;
use super::health::Health;
use super::{Files, MachineAddress, locate};
use crate::agent_reader::{AgentReader, Answer, Question};
use crate::copies::{for_each_instance, is_lost};
use crate::error::Error;
use crate::marks::short_copy_id;
use crate::platform::snapshot::{FILE, Snapshot, digest};
use crate::platform::workload::{DIGEST, address};
use crate::reconciler::{Action, Change, Host, Registry};

/// In the metadata of a static entry: the name of its source.
const STATIC: &str = "rollcall-static";

pub struct Once {
    /// None: the name of the directory.
    pub source: Option<String>,
    pub is_dry_run: bool,
    /// Whether to act as if the directory were empty.
    pub removes_all: bool,
}

/// What the files say about one instance.
struct Entry {
    place: String,
    registration: Registration,
    /// Of the registration without its secrets, because every reader sees it.
    digest: String,
    agent: Option<Question>,
}

impl Files {
    /// Changes nothing if a file is broken, and removes nothing if an entry was refused.
    pub async fn apply(&self, once: &Once, host: &dyn Host) -> Result<(), Error> {
        let source = once.source.clone().unwrap_or_else(|| self.directory_name());
        let directory = (!once.removes_all).then(|| Directory::open(&self.path)).transpose()?;
        let wanted = directory.as_ref().map(|it| self.entries(it, &source, host)).transpose()?.unwrap_or_default();
        let (selectors, mut known) = (vec![format!("{STATIC}={}", Filters::escape(&source))], BTreeMap::new());
        for_each_instance(&self.client, Filters { selectors, ..Filters::default() }, |instance| {
            if instance.id.starts_with(&format!("{}:", origin(&source))) {
                known.insert(instance.id.clone(), instance);
            }
            Ok(())
        })
        .await?;
        if once.source.is_none() && are_strangers(&wanted, &known) {
            return Err(Error::OtherDirectory { source_name: source });
        }
        let (reader, mut refusals) = (AgentReader::new(Duration::from_secs(60)), Vec::new());
        for (id, entry) in &wanted {
            let written = self.write(once, (id, entry), known.remove(id), &reader, host).await;
            match written.map_err(|error| (error.concerns_one_copy(), error)) {
                Ok(()) => {}
                Err((true, error)) => {
                    refusals.push(Error::Original { place: entry.place.clone(), source: error.into() })
                }
                Err((false, error)) => return Err(error),
            }
        }
        if let Some(last) = refusals.pop() {
            refusals.iter().for_each(|error| host.tell(&rollcall_client::with_sources(error)));
            return Err(last);
        }
        for (id, instance) in known {
            let file = instance.metadata.get(FILE).and_then(Value::as_str).unwrap_or_default();
            if directory.as_ref().is_some_and(|directory| directory.has_misnamed(file)) {
                host.tell(&format!("kept {id}, because {file} is still there with another ending"));
                continue;
            }
            if !once.is_dry_run
                && let Err(error) = self.client.deregister(&id, Some(instance.lease.id)).await
                && !is_lost(&error)
            {
                return Err(Error::rollcall("remove a static entry")(error));
            }
            host.report(&change(Action::Remove, &id, &instance.name, &instance.url, instance.status.to_string()));
        }
        Ok(())
    }

    /// It is the same in each checkout of a repository.
    fn directory_name(&self) -> String {
        let path = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        let plain = |sign: char| if sign.is_ascii_alphanumeric() || "-_.".contains(sign) { sign } else { '-' };
        path.file_name().unwrap_or_default().to_string_lossy().chars().map(plain).take(64).collect()
    }

    /// By id.
    fn entries(
        &self,
        directory: &Directory<'_>,
        source: &str,
        host: &dyn Host,
    ) -> Result<BTreeMap<String, Entry>, Error> {
        let (files, mut faults, mut found) = (directory.definitions(), directory.faults(), Snapshot::default());
        let (health, mut entries) = (Health::new(&files, false), BTreeMap::<_, Entry>::new());
        for (file, service) in files.iter().flat_map(|file| file.services.iter().map(move |it| (file, it))) {
            let id = short_copy_id(&origin(source), &service.id);
            let entry = match entries.get(&id) {
                Some(other) => {
                    Err(format!("{}: {} has the id `{}` already", service.template.place, other.place, service.id))
                }
                None => entry(service, self.given_address(&files), &health, (source, &id)),
            };
            match entry {
                Ok(entry) => drop(entries.insert(id, entry)),
                Err(fault) => faults.push((file.name.clone(), fault)),
            }
        }
        if !faults.is_empty() {
            faults.iter().for_each(|(_, fault)| host.tell(fault));
            let names: BTreeSet<_> = faults.into_iter().map(|(name, _)| name).collect();
            return Err(Error::Broken {
                names: format!("{}; nothing was changed", Vec::from_iter(names).join(", ")),
            });
        }
        directory.describe(&mut found);
        found.notes.iter().chain(found.gaps.iter().map(|(_, text)| text)).for_each(|note| host.tell(note));
        Ok(entries)
    }

    /// Also registers an unchanged entry. That costs no revision, and brings a new secret or a lost check to the nodes.
    async fn write(
        &self,
        once: &Once,
        (id, entry): (&str, &Entry),
        known: Option<Instance>,
        reader: &AgentReader,
        host: &dyn Host,
    ) -> Result<(), Error> {
        if known.is_none() {
            self.check_free(id).await?;
        }
        let known_digest = known.as_ref().and_then(|it| it.metadata.get(DIGEST)?.as_str());
        let answer = match &entry.agent {
            Some(question) => reader.read(id, question, None).await.unwrap_or_else(|reason| {
                host.tell(&format!("{}: cannot read its {}: {reason}", entry.place, question.agent.content()));
                None
            }),
            None => None,
        };
        // An agent that is down must not lose the tools that an earlier run has read.
        let is_unread = entry.agent.is_some() && answer.is_none();
        if is_unread && known_digest.is_some_and(|digest| digest.starts_with(&entry.digest)) {
            return Ok(());
        }
        let of_answer = answer.as_ref().map(|Answer { digest, .. }| format!("-{digest:016x}")).unwrap_or_default();
        let (digest, mut registration) = (entry.digest.clone() + &of_answer, entry.registration.clone());
        let is_changed = known_digest != Some(&digest);
        registration.metadata.get_or_insert_default().insert(DIGEST.to_owned(), digest.into());
        if !once.is_dry_run {
            let registered = match &answer {
                Some(answer) => self.client.register_agent(&registration, &answer.description).await,
                None => self.client.register_instance(&registration).await,
            };
            registered.map_err(Error::rollcall("register a static entry"))?;
        }
        if is_changed {
            let action = if known.is_some() { Action::Change } else { Action::Add };
            let status = registration.status.map(|status| status.to_string()).unwrap_or_default();
            host.report(&change(action, id, &registration.name, &registration.url, status));
        }
        Ok(())
    }

    async fn check_free(&self, id: &str) -> Result<(), Error> {
        let latest = Consistency { linearizable: true, ..Consistency::default() };
        match self.client.instance(id, latest, Federated::No).await {
            Ok(_) => Err(Error::IdTaken { origin: self.path.display().to_string() }),
            Err(error) if is_lost(&error) => Ok(()),
            Err(error) => Err(Error::rollcall("read a static entry")(error)),
        }
    }
}

fn origin(source: &str) -> String {
    format!("static:{source}")
}

fn change(action: Action, id: &str, service: &str, url: &str, status: String) -> Change {
    let (id, service) = (id.to_owned(), service.to_owned());
    Change { action, registry: Registry::Rollcall, id, service, address: address(url), status }
}

/// Two repositories may have directories of one name, and must not remove each other's entries.
fn are_strangers(wanted: &BTreeMap<String, Entry>, known: &BTreeMap<String, Instance>) -> bool {
    let registrations = || wanted.values().map(|entry| &entry.registration);
    let names: BTreeSet<_> = registrations().map(|it| it.name.as_str()).collect();
    let files: BTreeSet<_> = registrations().filter_map(|it| it.metadata.as_ref()?.get(FILE)?.as_str()).collect();
    let is_related = |it: &Instance| {
        names.contains(&*it.name)
            || it.metadata.get(FILE).and_then(Value::as_str).is_some_and(|it| files.contains(it))
    };
    !wanted.is_empty() && !known.is_empty() && !known.values().any(is_related)
}

/// The error names the place.
fn entry<'d>(
    service: &'d Service,
    machine: Option<MachineAddress<'d>>,
    health: &Health<'d>,
    (source, id): (&str, &str),
) -> Result<Entry, String> {
    let place = service.template.place.clone();
    let (url, template) = locate(service, machine, health)
        .ok_or_else(|| format!("{place}: add an `address`, or use --host-address"))?;
    let host = Address::parse(&url).map(|address| address.host.to_string()).unwrap_or_default();
    let checks =
        health.checks(service).map(|check| by_nodes(check, &host).map_err(|why| format!("{}: {why}", check.place)));
    let mut registration = template.registration.clone();
    (registration.id, registration.status, registration.expires) =
        (Some(id.to_owned()), Some(service.status), Some(false));
    (registration.ttl_ms, registration.reap_after_ms) = (None, None);
    (registration.url, registration.checks) = (url.clone(), Some(checks.collect::<Result<_, _>>()?));
    registration.metadata.get_or_insert_default().insert(STATIC.to_owned(), source.into());
    let mut shown = registration.clone();
    shown.checks.iter_mut().flatten().for_each(|check| check.headers = None);
    let (transport, headers) = (template.transport, template.headers.clone());
    let agent = template.agent.map(|agent| Question { url, agent, transport, headers });
    Ok(Entry { place, digest: format!("{:016x}", digest(json!(shown))), registration, agent })
}

fn by_nodes(check: &Check, host: &str) -> Result<NamedCheckRequest, &'static str> {
    let Kind::Routine(Routine { test: Test::Probe(probe), interval, timeout, passes, failures }) = &check.kind else {
        return Err("with --once, the nodes run the checks, and they check only by http, tcp and grpc");
    };
    let ms = |time: &Duration, max: u32| Some(u32::try_from(time.as_millis()).unwrap_or(max).min(max));
    let mut request = probe.for_nodes(host)?;
    request.id.clone_from(&check.id);
    (request.interval_ms, request.timeout_ms) = (ms(interval, INTERVAL_MS_MAX), ms(timeout, TIMEOUT_MS_MAX));
    [request.passes_needed, request.failures_needed] = [passes, failures].map(|it| Some(THRESHOLD_MAX.min(*it)));
    Ok(request)
}
