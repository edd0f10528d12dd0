//! Rollcall as the place of originals, and of copies. The SDK keeps both lists up to date.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_client::api::{Capability, Kind, Locality, RegisterRequest, ServiceObject, Status as ReportedStatus};
use rollcall_client::{Client, Directory, Filters, Updates};
use serde_json::{Map, Value};

use crate::copying::{Host, Registry, Source, Target};
use crate::error::Error;
use crate::instance::{COPIED_FROM, Instance, SHORTENED, Status};
use crate::plan::{Entries, Entry, Listing, Position, Step};
use crate::trim::trim;
use crate::wire::fit;

/// A node accepts 256 names in a filter. With more services, it sends all instances.
const FILTER_NAMES_MAX: usize = 256;

/// A node accepts 10,000.
const HEARTBEATS_MAX: usize = 5_000;

/// Ids, names, versions and places have at most this length.
pub(crate) const TEXT_BYTES_MAX: usize = 256;

/// How many parts that a copy lacks are named. The others are only counted.
const PARTS_TOLD_MAX: usize = 20;

/// The instances that are no copies.
pub(crate) struct Originals<'o> {
    directory: Directory,
    updates: Updates,
    /// Empty for all.
    services: &'o [String],
    listing: Listing,
    position: Position,
}

impl<'o> Originals<'o> {
    /// `position` is a recent one of the registry.
    pub(crate) fn new(client: &Client, services: &'o [String], position: Position) -> Self {
        let names = if services.len() <= FILTER_NAMES_MAX { services } else { &[] };
        let filters = Filters {
            names: names.iter().map(|name| Filters::escape(name)).collect(),
            selectors: vec![format!("!{COPIED_FROM}")],
            ..Filters::default()
        };
        let directory = Directory::start(client, filters);
        let updates = directory.updates();
        let listing = Listing { knows_others: true, ..Listing::default() };
        Self { directory, updates, services, listing, position }
    }

    fn read(&mut self) {
        let is_selected = |service: &ServiceObject| self.services.is_empty() || self.services.contains(&service.name);
        let entry = |service: &ServiceObject| {
            service.address().filter(|address| address.is_usable())?;
            let Entry { instance, copied_from } = entry(service, service.status)?;
            Some((service.id.clone(), Entry { instance: fit(instance), copied_from }))
        };
        let services = self.directory.services();
        let selected = services.iter().map(|service| &**service).filter(|service| is_selected(service));
        self.listing.entries = selected.filter_map(entry).collect();
    }
}

impl Source for Originals<'_> {
    async fn load(&mut self) -> Result<(), Error> {
        ready(&self.directory).await?;
        self.read();
        Ok(())
    }

    async fn changed(&mut self) -> Result<(), Error> {
        if !self.updates.next().await {
            // Returns the refusal that ended the directory.
            ready(&self.directory).await?;
        }
        self.read();
        Ok(())
    }

    fn listing(&self) -> &Listing {
        &self.listing
    }

    fn position(&self) -> Position {
        self.position.clone()
    }
}

/// A copy that lacks parts of its original.
struct Trimmed {
    kept_tags: BTreeSet<String>,
    all_tags: BTreeSet<String>,
    lacks: Vec<String>,
}

/// The copies of a registry's instances.
pub(crate) struct Copies<'c> {
    client: Client,
    directory: Directory,
    origin: &'c str,
    ttl_ms: u32,
    host: &'c dyn Host,
    /// By id.
    trimmed: RefCell<BTreeMap<String, Trimmed>>,
}

impl<'c> Copies<'c> {
    pub(crate) fn new(client: Client, origin: &'c str, keep: Duration, host: &'c dyn Host) -> Self {
        let selectors = vec![format!("{COPIED_FROM}={}", Filters::escape(origin))];
        let directory = Directory::start(&client, Filters { selectors, ..Filters::default() });
        let ttl_ms = u32::try_from(keep.as_millis()).unwrap_or(u32::MAX);
        Self { client, directory, origin, ttl_ms, host, trimmed: RefCell::default() }
    }

    /// Registers as much of an instance as the node accepts, and says once what is missing.
    async fn register(&self, id: &str, instance: &Instance) -> Result<(), Error> {
        let mut registration = registration(id, instance, self.origin, self.ttl_ms);
        let mut lacks = Vec::from_iter(id.contains(SHORTENED).then(|| "the end of its id (too long)".to_owned()));
        while let Err(error) = self.client.register(&registration).await {
            let parts = trim(&mut registration, &error);
            if parts.is_empty() {
                return Err(Error::rollcall("register a copy")(error));
            }
            lacks.extend(parts);
        }
        let before = self.trimmed.borrow_mut().remove(id);
        if lacks.is_empty() {
            return Ok(());
        }
        if lacks.len() > PARTS_TOLD_MAX {
            let more = lacks.split_off(PARTS_TOLD_MAX).len();
            lacks.push(format!("and {more} more"));
        }
        if before.is_none_or(|before| before.lacks != lacks) {
            self.host.tell(&format!("left out of the copy {id} in rollcall: {}", lacks.join(", ")));
        }
        let (kept_tags, all_tags) = (registration.tags.into_iter().flatten().collect(), instance.tags.clone());
        self.trimmed.borrow_mut().insert(id.to_owned(), Trimmed { kept_tags, all_tags, lacks });
        Ok(())
    }
}

impl Target for Copies<'_> {
    const REGISTRY: Registry = Registry::Rollcall;
    const READ_INTERVAL: Duration = Duration::from_secs(60);

    async fn entries(&self) -> Result<Entries, Error> {
        ready(&self.directory).await?;
        let reported = |service: &ServiceObject| service.reported_status.unwrap_or(service.status);
        let entry = |service: &ServiceObject| Some((service.id.clone(), entry(service, reported(service))?));
        let mut entries: Entries = self.directory.services().iter().filter_map(|service| entry(service)).collect();
        // A trimmed copy counts as complete. Otherwise it would be registered again and again.
        self.trimmed.borrow_mut().retain(|id, trimmed| {
            let copy = entries.get_mut(id).filter(|copy| copy.instance.tags == trimmed.kept_tags);
            let Some(copy) = copy else { return false };
            copy.instance.tags.clone_from(&trimmed.all_tags);
            true
        });
        Ok(entries)
    }

    async fn perform(&self, step: &Step) -> Result<(), Error> {
        match &step.after {
            Some(instance) => self.register(&step.id, instance).await,
            None => match self.client.deregister(&step.id, None).await {
                Err(error) if error.code() == Some("not_found") => Ok(()),
                result => result.map(drop).map_err(Error::rollcall("deregister a copy")),
            },
        }
    }

    async fn renew(&self, copies: &[(&str, Status)]) -> Result<(), Error> {
        let leases = copies.iter().filter_map(|(id, _)| Some(self.directory.get(id)?.lease.id));
        for leases in leases.collect::<Vec<_>>().chunks(HEARTBEATS_MAX) {
            // A copy that is lost is registered again after the next comparison.
            self.client.heartbeats(leases).await.map_err(Error::rollcall("renew the leases of copies"))?;
        }
        Ok(())
    }
}

async fn ready(directory: &Directory) -> Result<(), Error> {
    directory.ready().await.map_err(|source| Error::Rollcall { action: "read the instances", source })
}

/// None if the instance has no address.
fn entry(service: &ServiceObject, status: ReportedStatus) -> Option<Entry> {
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

/// Some metadata has a meaning in Consul's clients. Rollcall has fields for it.
fn registration(id: &str, instance: &Instance, origin: &str, ttl_ms: u32) -> RegisterRequest {
    let is_name = |text: &&str| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
    let field = |key: &str| {
        let text = instance.meta.get(key).map(|text| text.trim());
        text.filter(is_name).map(str::to_owned)
    };
    let names = instance.meta.get("capabilities").map(String::as_str).unwrap_or_default().split(',').map(str::trim);
    let names: BTreeSet<_> = names.filter(is_name).collect();
    let locality = Locality { region: field("region"), zone: field("zone"), ..Locality::default() };
    let metadata = instance.meta.iter().map(|(key, value)| (key.clone(), Value::from(value.as_str())));
    let mark = (COPIED_FROM.to_owned(), Value::from(origin));
    // If there are too many, those that a node refuses anyway must not take the place of others.
    let mut tags = Vec::from_iter(instance.tags.iter().cloned());
    tags.sort_by_key(|tag| !is_name(&tag.as_str()));
    RegisterRequest {
        id: Some(id.to_owned()),
        name: instance.service.clone(),
        kind: Some(Kind::Service),
        version: field("version"),
        tags: Some(tags),
        url: instance.url(),
        capabilities: Some(names.into_iter().map(|name| Capability::Name(name.to_owned())).collect()),
        metadata: Some(metadata.chain([mark]).collect::<Map<_, _>>()),
        locality: (locality != Locality::default()).then_some(locality),
        weight: Some(instance.weight),
        ttl_ms: Some(ttl_ms),
        status: Some(match instance.status {
            Status::Passing => ReportedStatus::Active,
            Status::Warning => ReportedStatus::Degraded,
            Status::Critical => ReportedStatus::Error,
            Status::Maintenance => ReportedStatus::Maintenance,
        }),
        ..RegisterRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_client::api::Host;
    use serde_json::json;

    use super::*;

    /// The instance as a node returns it after this registration.
    fn service(registration: &Value) -> ServiceObject {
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
            let registration = registration("x:1", &instance, "x", 60_000);
            let service = service(&serde_json::to_value(&registration).expect("JSON"));
            let expected = Entry { instance, copied_from: Some("x".to_owned()) };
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
