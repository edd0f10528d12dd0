//! The copy of a platform's instance.
//!
//! A node completes and trims a registration, so a copy never equals what was sent. It carries a digest of that instead.
//! By it, a new process sees that nothing has changed.

use std::rc::Rc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rollcall_agents::Transport;
use rollcall_client::api::stop::CRASHED;
use rollcall_client::api::{Address, Instance, Registration, Status, copy_keys};
use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::siblings;
use super::snapshot::{Details, FILE, MCP_TRANSPORT, Original};
use crate::agent_reader::{Agent, Answer};
use crate::copies::{Copies, Form};
use crate::error::Error;
use crate::marks::PLATFORM;
use crate::plan::Item;
use crate::state::short;

/// In the metadata: the digest of the registration, and for an agent a hyphen and that of its tools or card.
pub(crate) const DIGEST: &str = "rollcall-digest";

/// The keys of the [`Details`] in the metadata.
const DETAILS: [&str; 5] = [copy_keys::MACHINE, copy_keys::POD, copy_keys::REASON, copy_keys::STARTING, CRASHED];

/// An instance that is not ready by then raises an alert.
const START_TIME_MAX: SignedDuration = SignedDuration::from_mins(5);

#[derive(Clone, Debug)]
pub(super) struct Workload {
    service: String,
    pub(super) address: String,
    pub(super) status: Status,
    pub(super) file: Option<String>,
    details: Details,
    starting_since: Option<Timestamp>,
    digest: Option<u64>,
    description_digest: Option<u64>,
    /// Only if it was read from the registry, and has no tools or card, which another pod need not share.
    definition: Option<Rc<Registration>>,
    /// These two are None if it was read from the registry.
    original: Option<Rc<Original>>,
    description: Option<Rc<Answer>>,
}

impl Workload {
    /// Takes from `copy` what this process has not found out yet.
    pub(super) fn new(
        original: &Rc<Original>,
        description: Option<Rc<Answer>>,
        copy: Option<&Self>,
        keep: Duration,
    ) -> Self {
        let Original { template, url, zone, status, is_unchecked, details } = &**original;
        let own = format!("{url} {} {}", zone.as_deref().unwrap_or_default(), keep.as_millis());
        let (digest, address) = (Some(xxh3_64_with_seed(own.as_bytes(), template.digest)), address(url));
        let known = copy.filter(|copy| copy.digest == digest).and_then(|copy| copy.description_digest);
        let mut new = Self {
            service: template.registration.name.clone(),
            status: *status,
            details: Details::default(),
            starting_since: None,
            address,
            file: None,
            definition: None,
            digest,
            description_digest: description.as_ref().map(|description| description.digest).or(known),
            original: Some(original.clone()),
            description,
        };
        match copy.filter(|copy| copy.address == new.address) {
            Some(copy) if *is_unchecked => {
                let Details { reason, is_starting, .. } = copy.details.clone();
                new.set(copy.status, &Details { reason, is_starting, ..details.clone() }, Some(copy));
            }
            copy => new.set(*status, details, copy),
        }
        new
    }

    fn set(&mut self, status: Status, details: &Details, before: Option<&Self>) {
        let now = Timestamp::now();
        let since = before.filter(|it| it.status != Status::Maintenance).map_or(Some(now), |it| it.starting_since);
        let may_start = details.is_starting && status == Status::Error;
        self.starting_since = since.filter(|since| may_start && now.duration_since(*since) < START_TIME_MAX);
        let [machine, pod, reason, crash] = [&details.machine, &details.pod, &details.reason, &details.crash]
            .map(|it| it.as_deref().filter(|it| !it.is_empty()).map(short));
        (self.status, self.details) =
            (status, Details { machine, pod, reason, is_starting: self.starting_since.is_some(), crash });
    }

    pub(super) fn has_crashed(&self) -> bool {
        self.details.crash.is_some()
    }

    pub(super) fn definition_of_pod(&self) -> Option<&Registration> {
        self.definition.as_deref().filter(|_| self.details.pod.is_some())
    }

    pub(super) fn with_details(&self, status: Status, details: &Details) -> Self {
        let mut new = self.clone();
        new.set(status, details, Some(self));
        new
    }

    pub(super) fn with_reason(&self, status: Status, reason: &str) -> Self {
        self.with_details(status, &Details { reason: Some(reason.to_owned()), ..self.details.clone() })
    }

    pub(super) fn with_status(&self, status: Status) -> Self {
        if status == self.status { self.clone() } else { self.with_reason(status, "") }
    }

    /// Unchanged unless the other is known to have failed.
    pub(super) fn with_failure_of(&self, other: &Self) -> Self {
        let is_checked = other.original.as_ref().is_none_or(|original| !original.is_unchecked);
        if is_checked && !other.is_offered() { self.with_details(other.status, &other.details) } else { self.clone() }
    }

    fn changed_details(&self, before: Option<&Self>) -> Map<String, Value> {
        let values = |it: &Self| {
            let Details { machine, pod, reason, crash, .. } = it.details.clone();
            [machine, pod, reason, it.starting_since.map(|since| format!("{since:.0}")), crash]
        };
        let all = DETAILS.into_iter().zip(values(self)).zip(before.map(values).unwrap_or_default());
        let changed = all.filter(|((_, now), before)| now != before);
        changed.map(|((key, now), _)| (key.to_owned(), now.unwrap_or_default().into())).collect()
    }
}

impl PartialEq for Workload {
    fn eq(&self, other: &Self) -> bool {
        self.status == other.status && self.details == other.details && self.differs_only_in_status(other)
    }
}

impl Item for Workload {
    fn service(&self) -> &str {
        &self.service
    }

    fn address(&self) -> String {
        self.address.clone()
    }

    fn status(&self) -> String {
        self.status.to_string()
    }

    fn is_offered(&self) -> bool {
        matches!(self.status, Status::Active | Status::Degraded)
    }

    fn differs_only_in_status(&self, other: &Self) -> bool {
        (self.digest, self.description_digest) == (other.digest, other.description_digest)
    }
}

pub(crate) fn address(url: &str) -> String {
    match Address::parse(url) {
        Some(Address { host, port: Some(port), .. }) => format!("{host}:{port}"),
        Some(Address { host, .. }) => host.to_string(),
        None => url.to_owned(),
    }
}

pub(super) struct WorkloadForm<'o> {
    pub(super) origin: &'o str,
    pub(super) identity: Option<String>,
}

impl WorkloadForm<'_> {
    fn platform(&self) -> &str {
        self.identity.as_deref().and_then(|identity| identity.split(' ').next()).unwrap_or_default()
    }

    /// Two platforms with one name would remove each other's copies. `other` is empty if it is not known.
    pub(super) fn check_platform(&self, other: &str) -> Result<(), Error> {
        match &self.identity {
            Some(own) if !other.is_empty() && other != own && other != self.platform() => Err(Error::OtherPlatform {
                origin: self.origin.to_owned(),
                other: other.to_owned(),
                own: own.clone(),
            }),
            _ => Ok(()),
        }
    }

    fn registration(&self, workload: &Workload, Original { template, url, zone, .. }: &Original) -> Registration {
        let mut registration = template.registration.clone();
        (registration.url, registration.status) = (url.clone(), Some(workload.status));
        if let Some(zone) = zone {
            registration.locality.get_or_insert_default().zone.get_or_insert_with(|| zone.clone());
        }
        let digests = workload.digest.into_iter().chain(workload.description.as_ref().map(|it| it.digest));
        let digests: Vec<_> = digests.map(|digest| format!("{digest:016x}")).collect();
        let metadata = registration.metadata.get_or_insert_default();
        metadata.extend(workload.changed_details(None));
        metadata.insert(DIGEST.to_owned(), digests.join("-").into());
        metadata.insert(PLATFORM.to_owned(), self.platform().into());
        if template.agent == Some(Agent::Mcp) && workload.description.is_none() {
            metadata.entry(MCP_TRANSPORT).or_insert(Transport::StreamableHttp.as_str().into());
        }
        registration
    }
}

impl Form for WorkloadForm<'_> {
    type Item = Workload;

    fn read(&self, service: &Instance) -> Result<Option<Workload>, Error> {
        let text = |key| service.metadata.get(key).and_then(Value::as_str);
        self.check_platform(text(PLATFORM).unwrap_or_default())?;
        let mut digests = text(DIGEST).unwrap_or_default().split('-').map(|hex| u64::from_str_radix(hex, 16).ok());
        let [machine, pod, reason, starting, crash] =
            DETAILS.map(|key| text(key).filter(|it| !it.is_empty()).map(str::to_owned));
        Ok(Some(Workload {
            details: Details { machine, pod, reason, is_starting: starting.is_some(), crash },
            starting_since: starting.and_then(|since| since.parse().ok()),
            service: service.name.clone(),
            address: address(&service.url),
            status: service.reported_status.unwrap_or(service.status),
            file: text(FILE).map(str::to_owned),
            digest: digests.next().flatten(),
            description_digest: digests.next().flatten(),
            definition: text(DIGEST).filter(|it| !it.contains('-')).map(|_| Rc::new(siblings::definition(service))),
            original: None,
            description: None,
        }))
    }

    async fn write(
        &self,
        copies: &Copies<'_, Self>,
        id: &str,
        before: Option<&Workload>,
        after: &Workload,
    ) -> Result<(), Error> {
        if before.is_some_and(|before| before.differs_only_in_status(after))
            && copies.report(id, after.status, after.changed_details(before)).await?
        {
            return Ok(());
        }
        let Some(original) = &after.original else { return Ok(()) };
        let description = after.description.as_ref().map(|answer| &answer.description);
        match copies.register(id, self.registration(after, original), description).await {
            Err(error) if error.concerns_one_copy() => {
                // The earlier copy stays, and must not get traffic that its original cannot take.
                if let Some(before) = before {
                    let status = if before.address == after.address { after.status } else { Status::Error };
                    copies.report(id, status, after.changed_details(Some(before))).await?;
                }
                Err(Error::Original { place: original.template.place.clone(), source: Box::new(error) })
            }
            result => result.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::snapshot::Template;

    fn after(copy: Option<&Workload>, status: Status) -> Workload {
        let template = Rc::new(Template::new(String::new(), Registration::default(), None));
        let details = Details { is_starting: true, ..Details::default() };
        let original =
            Original { template, url: "http://a:1".into(), zone: None, status, is_unchecked: false, details };
        Workload::new(&Rc::new(original), None, copy, Duration::ZERO)
    }

    #[test]
    fn start_ends_with_the_first_success_or_after_a_while() {
        let new = after(None, Status::Error);
        let slow = Workload { starting_since: Some(Timestamp::now() - START_TIME_MAX), ..new.clone() };
        for (copy, is_starting) in [(&new, true), (&slow, false), (&after(Some(&new), Status::Active), false)] {
            assert_eq!(after(Some(copy), Status::Error).details.is_starting, is_starting, "{copy:?}");
        }
    }
}
