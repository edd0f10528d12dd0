//! Rollcall as the place of originals, and of copies.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_client::api::{
    self, Capability, Kind, Locality, Registration, Status as ReportedStatus, Visibility, build,
};
use rollcall_client::{Client, Consistency, Directory, DiscoverQuery, Filters, Updates};
use serde_json::{Map, Value};
use tokio::time::sleep;

use super::instance::{Entries, Entry, Instance, Listing, Status};
use super::wire::fit;
use crate::copies::{Copies, Form};
use crate::error::Error;
use crate::marks::{COPIED_FROM, PLATFORM, TEXT_BYTES_MAX};
use crate::plan::Position;
use crate::reconciler::Source;

/// A node accepts 256 names in a filter. With more services, it sends all instances.
const FILTER_NAMES_MAX: usize = 256;

/// Until the next snapshot after a stale one.
const STALE_PAUSE: Duration = Duration::from_secs(1);

/// The instances that are no copies from a registry.
pub(crate) struct Originals<'o> {
    client: Client,
    directory: Directory,
    updates: Updates,
    /// Empty for all.
    services: &'o [String],
    listing: Listing,
    position: Position,
    /// Whether the directory has changes that `listing` lacks. The reconciler can cancel [`Source::changed`] at any time.
    is_behind: bool,
}

impl<'o> Originals<'o> {
    /// `position` is a recent one of the registry.
    pub(crate) fn new(client: &Client, services: &'o [String], position: Position) -> Self {
        let names = if services.len() <= FILTER_NAMES_MAX { services } else { &[] };
        let filters =
            Filters { names: names.iter().map(|name| Filters::escape(name)).collect(), ..Filters::default() };
        let directory = Directory::start(client, filters);
        let updates = directory.updates();
        let listing = Listing { knows_others: true, ..Listing::default() };
        Self { client: client.clone(), directory, updates, services, listing, position, is_behind: false }
    }

    async fn read(&mut self) -> Result<(), Error> {
        let services = self.directory.services();
        // Every client of Consul can read a copy. Without `auth`, every client of Rollcall can read the original too.
        let is_for_all =
            |service: &api::Instance| matches!(service.visibility, Visibility::Public | Visibility::Internal);
        let copies_all = services.iter().all(|service| is_for_all(service))
            || !self.client.caller_rights().await.map_err(Error::rollcall("ask whether requests need a token"))?.auth;
        let is_selected = |service: &api::Instance| self.services.is_empty() || self.services.contains(&service.name);
        let entry = |service: &api::Instance| {
            service.address().filter(|address| address.is_usable())?;
            let Entry { mut instance, copied_from } = entry(service, service.status)?;
            // Consul's clients must still find a service that has moved from `consul.d` to `sync files`.
            let is_original = copied_from.is_none() || instance.meta.remove(PLATFORM).is_some();
            is_original.then(|| (service.id.clone(), Entry { instance: fit(instance), copied_from: None }))
        };
        let selected = services.iter().map(|service| &**service).filter(|service| is_selected(service));
        self.listing.entries =
            selected.filter(|service| copies_all || is_for_all(service)).filter_map(entry).collect();
        self.is_behind = false;
        Ok(())
    }
}

impl Source<Instance> for Originals<'_> {
    async fn load(&mut self) -> Result<(), Error> {
        ready(&self.directory).await?;
        // The copies may be newer than a stale snapshot. A directory that was current once can only stand still.
        while self.directory.staleness().is_some() {
            let consistency = Consistency { linearizable: true, ..Consistency::default() };
            let latest = DiscoverQuery { limit: Some(1), consistency, ..DiscoverQuery::default() };
            self.client.instances(&latest).await.map_err(Error::rollcall("find a node that has a leader"))?;
            sleep(STALE_PAUSE).await;
            *self = Self::new(&self.client, self.services, self.position.clone());
            ready(&self.directory).await?;
        }
        self.read().await
    }

    async fn changed(&mut self) -> Result<(), Error> {
        if !self.is_behind && !self.updates.next().await {
            // Returns the refusal that ended the directory.
            ready(&self.directory).await?;
        }
        self.is_behind = true;
        self.read().await
    }

    fn listing(&mut self, _: &Entries) -> &Listing {
        &self.listing
    }

    fn position(&self) -> Option<Position> {
        Some(self.position.clone())
    }
}

/// A copy that lacks some tags or metadata of its original.
struct Trimmed {
    copy: Instance,
    original: Instance,
}

fn has_same_labels(one: &Instance, other: &Instance) -> bool {
    one.tags == other.tags && one.meta == other.meta
}

/// A copy of a Consul service is compared field by field.
#[derive(Default)]
pub(crate) struct ConsulForm {
    /// By id.
    trimmed: RefCell<BTreeMap<String, Trimmed>>,
}

impl Form for ConsulForm {
    type Item = Instance;

    fn read(&self, service: &api::Instance) -> Result<Option<Instance>, Error> {
        let status = service.reported_status.unwrap_or(service.status);
        let Some(Entry { mut instance, .. }) = entry(service, status) else { return Ok(None) };
        // A trimmed copy counts as complete. Otherwise it would be registered again and again.
        if let Some(trimmed) =
            self.trimmed.borrow().get(&service.id).filter(|it| has_same_labels(&it.copy, &instance))
        {
            instance.tags.clone_from(&trimmed.original.tags);
            instance.meta.clone_from(&trimmed.original.meta);
        }
        Ok(Some(instance))
    }

    async fn write(
        &self,
        copies: &Copies<'_, Self>,
        id: &str,
        _: Option<&Instance>,
        after: &Instance,
    ) -> Result<(), Error> {
        let service = copies.register(id, registration(after), None).await?;
        self.forget(id);
        let copy = entry(&service, service.status).map(|entry| entry.instance);
        if let Some(copy) = copy.filter(|copy| !has_same_labels(copy, after)) {
            self.trimmed.borrow_mut().insert(id.to_owned(), Trimmed { copy, original: after.clone() });
        }
        Ok(())
    }

    fn forget(&self, id: &str) {
        self.trimmed.borrow_mut().remove(id);
    }
}

async fn ready(directory: &Directory) -> Result<(), Error> {
    directory.ready().await.map_err(|source| Error::Rollcall { action: "read the instances", source })
}

/// None if the instance has no address.
fn entry(service: &api::Instance, status: ReportedStatus) -> Option<Entry> {
    let address = service.address()?;
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    let metadata = service.metadata.iter().filter_map(|(key, value)| Some((key.clone(), text(value)?)));
    let mut meta: BTreeMap<_, _> = metadata.collect();
    let copied_from = meta.remove(COPIED_FROM);
    let names = service
        .capabilities
        .iter()
        .filter_map(|capability| capability.as_str().or_else(|| capability.get("capability_name")?.as_str()));
    let capabilities = names.collect::<Vec<_>>().join(",");
    let place = service.locality.clone().unwrap_or_default();
    let scheme = service.url.split(':').next().unwrap_or_default().to_ascii_lowercase();
    let scheme = match scheme.as_str() {
        _ if meta.contains_key("scheme") || meta.contains_key("secure") => None,
        "http" => None,
        "https" => Some(("secure", "true".to_owned())),
        _ => Some(("scheme", scheme)),
    };
    let fields = [
        ("version", service.version.clone()),
        ("region", place.region),
        ("zone", place.zone),
        ("capabilities", Some(capabilities).filter(|names| !names.is_empty())),
    ];
    for (key, value) in fields.into_iter().filter_map(|(key, value)| Some((key, value?))).chain(scheme) {
        meta.entry(key.to_owned()).or_insert(value);
    }
    let instance = Instance {
        service: service.name.clone(),
        host: address.host,
        port: address.port.unwrap_or_default(),
        tags: service.tags.iter().cloned().collect(),
        meta,
        weight: service.weight,
        status: match status {
            ReportedStatus::Active => Status::Passing,
            ReportedStatus::Degraded => Status::Warning,
            ReportedStatus::Maintenance => Status::Maintenance,
            ReportedStatus::Error | ReportedStatus::Offline => Status::Critical,
        },
    };
    Some(Entry { instance, copied_from })
}

fn is_name(text: &&str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

/// Some metadata has a meaning in Consul's clients. Rollcall has fields for it.
pub(crate) fn from_meta(meta: &BTreeMap<String, String>) -> Registration {
    let field = |key: &str| meta.get(key).map(|text| text.trim()).filter(is_name).map(str::to_owned);
    let names = meta.get("capabilities").map(String::as_str).unwrap_or_default().split(',').map(str::trim);
    let names: BTreeSet<_> = names.filter(is_name).collect();
    let locality = Locality { region: field("region"), zone: field("zone"), ..Locality::default() };
    let metadata = meta.iter().map(|(key, value)| (key.clone(), Value::from(value.as_str())));
    build!(Registration {
        kind: Some(Kind::Service),
        version: field("version"),
        capabilities: Some(names.into_iter().map(|name| Capability::Name(name.to_owned())).collect()),
        metadata: Some(metadata.collect::<Map<_, _>>()),
        locality: (locality != Locality::default()).then_some(locality),
    })
}

fn registration(instance: &Instance) -> Registration {
    // If there are too many, those that a node refuses anyway must not take the place of others.
    let mut tags = Vec::from_iter(instance.tags.iter().cloned());
    tags.sort_by_key(|tag| !is_name(&tag.as_str()));
    let mut new = from_meta(&instance.meta);
    (new.name, new.url) = (instance.service.clone(), instance.url());
    (new.tags, new.weight) = (Some(tags), Some(instance.weight));
    new.status = Some(match instance.status {
        Status::Passing => ReportedStatus::Active,
        Status::Warning => ReportedStatus::Degraded,
        Status::Critical => ReportedStatus::Error,
        Status::Maintenance => ReportedStatus::Maintenance,
    });
    new
}

#[cfg(test)]
mod tests {
    use rollcall_client::api::Host;
    use serde_json::json;

    use super::*;
    use crate::plan::Item;

    /// The instance as a node returns it after this registration.
    fn service(registration: &Value) -> api::Instance {
        let mut service = json!({
            "id": "a", "tenant": "default", "name": "web", "type": "service", "tags": [], "url": "http://a",
            "protocol": "http", "endpoints": [], "visibility": "private", "capabilities": [], "consumed_events": [],
            "produced_events": [], "metadata": {}, "weight": 1, "ttl_ms": 3_000, "reap_after_ms": 0,
            "status": "active", "lease": {"id": 1, "ttl_ms": 3_000, "expires_in_ms": 2_900}, "revision": 1,
            "created_revision": 1, "registered_at": "2026-01-01T00:00:00Z", "heartbeat": "2026-01-01T00:00:00Z",
        });
        let Value::Object(fields) = registration else { panic!("a registration is an object") };
        for (key, value) in fields {
            service[key.as_str()] = value.clone();
        }
        serde_json::from_value(service).expect("a service object")
    }

    /// Otherwise the copy would be registered again and again.
    #[test]
    fn registered_copy_reads_as_its_original() {
        let metas: [&[(&str, &str)]; 4] = [
            &[],
            &[("secure", "true"), ("version", " 1.2 "), ("zone", "a"), ("capabilities", "pay, refund,,pay")],
            &[("secure", "false"), ("scheme", "grpc"), ("region", "")],
            &[("scheme", "no scheme")],
        ];
        for (port, meta) in (8_000..).zip(metas) {
            let instance = Instance {
                service: "orders".to_owned(),
                host: Host::Name("web.example".to_owned()),
                port,
                tags: BTreeSet::from(["b".to_owned(), "a".to_owned()]),
                meta: meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
                weight: 10,
                status: Status::Maintenance,
            };
            let registration = registration(&instance);
            let service = service(&serde_json::to_value(&registration).expect("JSON"));
            let expected = Entry { instance, copied_from: None };
            assert_eq!(entry(&service, service.status), Some(expected), "{meta:?}");
        }
    }

    #[test]
    fn original_has_its_fields_in_the_metadata() {
        let original = service(&json!({
            "url": "https://10.0.0.7:9000/v1", "version": "1.4.2", "status": "error", "locality": {"zone": "b"},
            "capabilities": ["read-text", {"capability_name": "sum"}],
            "metadata": {"env": "prod", "cores": 8, "list": [1], "zone": "own"},
        }));
        let instance = entry(&original, original.status).expect("an address").instance;
        let expected = [
            ("capabilities", "read-text,sum"),
            ("cores", "8"),
            ("env", "prod"),
            ("secure", "true"),
            ("version", "1.4.2"),
            ("zone", "own"),
        ];
        let meta: Vec<_> = instance.meta.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(meta, expected);
        assert_eq!((instance.address().as_str(), instance.status), ("10.0.0.7:9000", Status::Critical));
        assert_eq!(entry(&service(&json!({"url": "soorma:x"})), ReportedStatus::Active), None);
    }
}
