//! The copy of a platform's instance.
//!
//! A node completes and trims a registration, so a copy never equals what was sent. It carries a digest of that instead.
//! By it, a new process sees that nothing has changed.

use std::rc::Rc;
use std::time::Duration;

use rollcall_agents::Transport;
use rollcall_client::api::{Address, RegisterRequest, ServiceObject, Status};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::agents::Description;
use super::snapshot::{Agent, FILE, MCP_TRANSPORT, Original};
use crate::copies::{Copies, Form};
use crate::error::Error;
use crate::marks::PLATFORM;
use crate::plan::Item;

/// In the metadata: the digest of the registration, and for an agent a hyphen and that of its tools or card.
const DIGEST: &str = "rollcall-digest";

#[derive(Clone, Debug)]
pub(super) struct Workload {
    service: String,
    pub(super) address: String,
    pub(super) status: Status,
    pub(super) file: Option<String>,
    digest: Option<u64>,
    description_digest: Option<u64>,
    /// These two are None if it was read from the registry.
    original: Option<Rc<Original>>,
    description: Option<Rc<Description>>,
}

impl Workload {
    /// Takes from `copy` what this process has not found out yet.
    pub(super) fn new(
        original: &Rc<Original>,
        description: Option<Rc<Description>>,
        copy: Option<&Self>,
        keep: Duration,
    ) -> Self {
        let Original { template, url, zone, status, is_unchecked } = &**original;
        let own = format!("{url} {} {}", zone.as_deref().unwrap_or_default(), keep.as_millis());
        let (digest, address) = (Some(xxh3_64_with_seed(own.as_bytes(), template.digest)), address(url));
        let known = copy.filter(|copy| copy.digest == digest).and_then(|copy| copy.description_digest);
        Self {
            service: template.registration.name.clone(),
            status: copy.filter(|copy| *is_unchecked && copy.address == address).map_or(*status, |copy| copy.status),
            address,
            file: None,
            digest,
            description_digest: description.as_ref().map(|description| description.digest).or(known),
            original: Some(original.clone()),
            description,
        }
    }

    pub(super) fn known_failure(&self) -> Option<Status> {
        let is_checked = self.original.as_ref().is_none_or(|original| !original.is_unchecked);
        (is_checked && !self.is_offered()).then_some(self.status)
    }

    pub(super) fn with_status(&self, status: Status) -> Self {
        Self { status, ..self.clone() }
    }
}

impl PartialEq for Workload {
    fn eq(&self, other: &Self) -> bool {
        self.status == other.status && self.differs_only_in_status(other)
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

fn address(url: &str) -> String {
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

    fn registration(&self, workload: &Workload, Original { template, url, zone, .. }: &Original) -> RegisterRequest {
        let mut registration =
            RegisterRequest { url: url.clone(), status: Some(workload.status), ..template.registration.clone() };
        if let Some(zone) = zone {
            registration.locality.get_or_insert_default().zone.get_or_insert_with(|| zone.clone());
        }
        let digests = workload.digest.into_iter().chain(workload.description.as_ref().map(|it| it.digest));
        let digests: Vec<_> = digests.map(|digest| format!("{digest:016x}")).collect();
        let metadata = registration.metadata.get_or_insert_default();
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

    fn read(&self, service: &ServiceObject) -> Result<Option<Workload>, Error> {
        let text = |key| service.metadata.get(key).and_then(Value::as_str);
        self.check_platform(text(PLATFORM).unwrap_or_default())?;
        let mut digests = text(DIGEST).unwrap_or_default().split('-').map(|hex| u64::from_str_radix(hex, 16).ok());
        Ok(Some(Workload {
            service: service.name.clone(),
            address: address(&service.url),
            status: service.reported_status.unwrap_or(service.status),
            file: text(FILE).map(str::to_owned),
            digest: digests.next().flatten(),
            description_digest: digests.next().flatten(),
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
            && copies.set_status(id, after.status).await?
        {
            return Ok(());
        }
        let Some(original) = &after.original else { return Ok(()) };
        let description = after.description.as_ref().map(|description| &description.body);
        match copies.register(id, self.registration(after, original), description).await {
            Err(error) if error.concerns_one_copy() => {
                // The earlier copy stays, and must not get traffic that its original cannot take.
                if let Some(before) = before {
                    copies
                        .set_status(id, if before.address == after.address { after.status } else { Status::Error })
                        .await?;
                }
                Err(Error::Original { place: original.template.place.clone(), source: Box::new(error) })
            }
            result => result.map(drop),
        }
    }
}
