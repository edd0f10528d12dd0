//! An instance as Consul's clients see it, whichever protocol registered it.

use std::borrow::Cow;
use std::net::IpAddr;

use rollcall_api::copy_keys;
use rollcall_node::{Address, Host};
use rollcall_registry::{Instance, InstanceId, MetadataValue, RegistrationView};
use xxhash_rust::xxh3::xxh3_128;

use super::checks::is_loopback;
use super::document::{CheckStatus, Document, ExternalNode, NamedPort};
use super::status::{Check, checks};
use crate::registration::naming::{Naming, listed_name};

pub(super) struct ServiceView<'a> {
    pub(super) instance: &'a Instance,
    pub(super) registration: RegistrationView<'a>,
    /// The name of the service, as the answer shows it.
    pub(super) name: Cow<'a, str>,
    /// None if another protocol registered the instance.
    document: Option<Document>,
    pub(super) host: Host,
    /// The host without brackets.
    pub(super) address: String,
    /// 0 if there is none.
    pub(super) port: u16,
    is_secured: bool,
    /// Whether lists have it. A proxy drops a whole service for one address that it cannot use.
    pub(super) is_usable: bool,
    /// At least one.
    pub(super) checks: Vec<Check>,
}

/// A host as Consul writes it: an IPv6 address has no brackets.
pub(super) fn host_text(host: &Host) -> String {
    match host {
        Host::Ip(ip) => ip.to_string(),
        Host::Name(name) => name.clone(),
    }
}

/// A text that `rollcall sync` puts into the metadata of a copy. It withdraws one by null or an empty text.
pub(super) fn detail_of_copy<'i>(instance: &'i Instance, key: &str) -> Option<&'i str> {
    scalar(instance.metadata_value(key)?).filter(|text| !text.is_empty())
}

pub(super) fn machine_of_copy(instance: &Instance) -> Option<&str> {
    detail_of_copy(instance, copy_keys::MACHINE)
}

impl<'a> ServiceView<'a> {
    /// None if the instance's URL has no host. Clients would use the address of the node instead.
    pub(super) fn new(instance: &'a Instance) -> Option<Self> {
        let registration = instance.registration();
        let address = Address::parse(registration.url)?;
        let is_usable = address.is_usable();
        let Address { host, port, is_secured } = address;
        let document = Document::from_registration(&registration);
        let is_without_port = document.as_ref().is_some_and(|document| document.is_without_port);
        let checks = checks(instance, &registration, document.as_ref());
        Some(Self {
            instance,
            name: listed_name(registration.name, document.is_some()),
            registration,
            document,
            address: host_text(&host),
            host,
            port: port.filter(|_| !is_without_port).unwrap_or(0),
            is_secured,
            is_usable,
            checks,
        })
    }

    /// The view for the answer to a request. None if the request does not mean this instance.
    pub(super) fn named(self, naming: &Naming) -> Option<Self> {
        Some(Self { name: naming.shown(self.registration.name, self.document.is_some())?, ..self })
    }

    /// The view of a stopping instance that callers no longer need.
    pub(super) fn out_of_service(mut self) -> Self {
        (self.checks[0].status, self.checks[0].output) =
            (CheckStatus::Critical, "its program is stopping".to_owned());
        self
    }

    /// The names by which clients may know the service.
    pub(super) fn names(&self) -> [&str; 2] {
        [&self.name, self.registration.name]
    }

    pub(super) fn named_ports(&self) -> &[NamedPort] {
        self.document.as_ref().map_or(&[], |document| &document.ports)
    }

    /// The ID within its Consul agent.
    pub(super) fn id(&self) -> &str {
        self.document.as_ref().map_or(self.registration.id, |document| &document.id)
    }

    /// None unless `catalog/register` made the instance.
    pub(super) fn external(&self) -> Option<&ExternalNode> {
        self.document.as_ref()?.node.as_ref()
    }

    /// The name of the Consul node.
    pub(super) fn node(&self) -> &str {
        match &self.document {
            Some(document) => document.node.as_ref().map_or(&self.address, |node| &node.name),
            None => machine_of_copy(self.instance).unwrap_or(&self.address),
        }
    }

    /// Clients also find a copy that names its machine by its host.
    pub(super) fn is_on(&self, node: &str) -> bool {
        self.node().eq_ignore_ascii_case(node) || self.document.is_none() && self.address.eq_ignore_ascii_case(node)
    }

    /// Whether a Consul agent at this address would have the service. Other protocols' instances belong to their host.
    pub(super) fn is_of_agent(&self, agent: IpAddr) -> bool {
        self.machine().map_or(self.host == Host::Ip(agent), |machine| machine == agent)
    }

    /// Traefik tells the replicas of an ID apart by this. Empty for instances that name no machine.
    pub(super) fn node_id(&self) -> String {
        let id = |_| uuid::Uuid::from_u128(xxh3_128(self.node().to_ascii_lowercase().as_bytes())).to_string();
        self.instance.rare.machine().map(id).unwrap_or_default()
    }

    pub(super) fn node_address(&self) -> &str {
        self.external().map_or(&self.address, |node| &node.address)
    }

    /// The address that sent `agent/service/register`. None if the instance came another way.
    pub(super) fn machine(&self) -> Option<IpAddr> {
        let document = self.document.as_ref().filter(|document| document.node.is_none())?;
        match self.host {
            Host::Ip(host) => document.caller.or(Some(host)),
            Host::Name(_) => document.caller,
        }
    }

    /// Whether the address shows that a machine registered the instance for itself.
    pub(super) fn is_for_itself(&self) -> bool {
        self.machine().is_some_and(|machine| {
            self.host == Host::Ip(machine) || is_loopback(&self.host) && !machine.is_loopback()
        })
    }

    /// Whether another instance had the ID when this one came.
    pub(super) fn has_repeated_id(&self) -> bool {
        self.id() != self.registration.id && InstanceId::parse(self.id()).is_ok()
    }

    pub(super) fn own_check(&self, id: &str) -> Option<&Check> {
        self.checks.iter().find(|check| check.id == id && !check.is_of_machine)
    }

    /// Each tag with its address and port. As in Consul, an `Address` that is an IP address implies two.
    pub(super) fn tagged_addresses(&self) -> impl Iterator<Item = (&str, &str, u16)> {
        self.document.iter().flat_map(|Document { tagged_addresses: given, has_address, node, .. }| {
            let implied: &[&str] = match self.host {
                _ if !has_address || node.is_some() => &[],
                Host::Ip(IpAddr::V4(_)) => &["lan_ipv4", "wan_ipv4"],
                Host::Ip(IpAddr::V6(_)) => &["lan_ipv6", "wan_ipv6"],
                Host::Name(_) => &[],
            };
            let implied =
                implied.iter().filter(|tag| !given.contains_key(**tag)).map(|tag| (*tag, &*self.address, self.port));
            given.iter().map(|(tag, it)| (&**tag, &*it.address, it.port)).chain(implied)
        })
    }

    /// That of the worst check.
    pub(super) fn status(&self) -> CheckStatus {
        self.checks.iter().map(|check| check.status).max().unwrap_or(CheckStatus::Passing)
    }

    pub(super) fn warning_weight(&self) -> u32 {
        self.document.as_ref().and_then(|document| document.warning_weight).unwrap_or(1)
    }

    pub(super) fn enable_tag_override(&self) -> bool {
        self.document.as_ref().is_some_and(|document| document.enable_tag_override)
    }

    pub(super) fn create_index(&self) -> u64 {
        self.instance.created_revision.0 + 1
    }

    pub(super) fn modify_index(&self) -> u64 {
        self.instance.revision.0 + 1
    }

    /// What Consul's clients registered comes back unchanged. Other instances get keys for the fields that these
    /// clients cannot see otherwise.
    pub(super) fn meta(&self) -> Vec<(&str, Cow<'_, str>)> {
        let scalars = self.instance.metadata().filter_map(|(key, value)| Some((key, Cow::Borrowed(scalar(value)?))));
        let mut meta: Vec<_> = scalars.collect();
        if self.document.is_some() {
            return meta;
        }
        let (registration, extras) = (&self.registration, &self.registration.extras);
        let capabilities: Vec<_> = registration.capabilities.map(|capability| capability.name).collect();
        let added = [
            ("version", registration.version.map(Cow::Borrowed)),
            ("region", extras.region.map(Cow::Borrowed)),
            ("zone", extras.zone.map(Cow::Borrowed)),
            ("capabilities", (!capabilities.is_empty()).then(|| Cow::Owned(capabilities.join(",")))),
            ("secure", self.is_secured.then_some(Cow::Borrowed("true"))),
        ];
        let is_free = |key: &str| self.instance.metadata_value(key).is_none();
        meta.extend(added.into_iter().filter_map(|(key, value)| Some((key, value?))).filter(|(key, _)| is_free(key)));
        meta
    }
}

/// A text, number or boolean as text. `Meta` cannot have lists and objects.
fn scalar(value: MetadataValue<'_>) -> Option<&str> {
    value.label().filter(|_| value != MetadataValue::Json("null"))
}

#[cfg(test)]
mod tests {
    use rollcall_registry::registration::Extras;
    use rollcall_registry::{
        Check, Checks, LeaseId, Metadata, Presence, RareFields, Registration, Revision, ServiceName, Status,
        TenantId, Verdict, WallTime,
    };

    use super::super::document::{CheckDocument, CheckKind};
    use super::*;

    fn instance(document: Option<Document>) -> Instance {
        let (id, name) = (InstanceId::parse("web-1@10.0.0.5").unwrap(), ServiceName::parse("web").unwrap());
        let mut registration = Registration::new(id, name, "https://10.0.0.5", 10_000);
        registration.version = Some("1.2".into());
        registration.metadata = Metadata::new([
            ("cores", MetadataValue::Json("8")),
            ("list", MetadataValue::Json("[1]")),
            ("none", MetadataValue::Json("null")),
            ("zone", MetadataValue::Text("own")),
        ]);
        registration.extras = Extras {
            zone: Some("b".into()),
            document: document.map(|document| document.stored()),
            ..Extras::default()
        };
        Instance {
            tenant: TenantId::parse("t").unwrap(),
            registration: registration.pack(),
            rare: RareFields::default(),
            reported_status: Status::Active,
            presence: Presence::Present,
            lease: LeaseId(7),
            revision: Revision(7),
            created_revision: Revision(7),
            registered_at: WallTime(0),
        }
    }

    fn with_result(verdict: Verdict, since: u64) -> RareFields {
        let check = Check::unnamed(verdict.into(), WallTime(since));
        RareFields::default().with_checks(|all| *all = Checks::new(Some(check), Vec::new(), Vec::new()))
    }

    fn check(id: &str, kind: CheckKind) -> CheckDocument {
        let (name, notes) = (id.to_uppercase(), String::new());
        CheckDocument { id: id.to_owned(), name, kind, first_status: CheckStatus::Critical, notes }
    }

    fn document(checks: Vec<CheckDocument>) -> Document {
        Document { id: "web-1".to_owned(), is_without_port: true, checks, ..Document::default() }
    }

    fn statuses(instance: &Instance) -> Vec<(String, &'static str)> {
        let view = ServiceView::new(instance).unwrap();
        view.checks.iter().map(|check| (check.id.clone(), check.status.as_str())).collect()
    }

    #[test]
    fn only_foreign_instances_get_further_meta() {
        let meta = |instance: &Instance| {
            let view = ServiceView::new(instance).unwrap();
            let meta = view.meta();
            meta.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>()
        };
        assert_eq!(meta(&instance(None)), ["cores=8", "zone=own", "version=1.2", "secure=true"]);
        let own = instance(Some(document(Vec::new())));
        assert_eq!(meta(&own), ["cores=8", "zone=own"]);
        let view = ServiceView::new(&own).unwrap();
        assert_eq!((view.id(), &*view.address, view.port), ("web-1", "10.0.0.5", 0));
        let native = instance(None);
        let view = ServiceView::new(&native).unwrap();
        assert_eq!((view.id(), view.port), ("web-1@10.0.0.5", 443));
    }

    #[test]
    fn each_check_shows_its_own_part() {
        let both = vec![check("ttl", CheckKind::Ttl), check("http", CheckKind::Http)];
        let mut instance = instance(Some(document(both)));
        let expect = |instance: &Instance, ttl, http| {
            assert_eq!(statuses(instance), [("ttl".to_owned(), ttl), ("http".to_owned(), http)]);
        };
        expect(&instance, "passing", "critical");
        // A report of the instance is no result of the nodes.
        instance.revision = Revision(8);
        expect(&instance, "passing", "critical");
        // A later registration keeps the traffic until the next check.
        (instance.lease, instance.revision) = (LeaseId(9), Revision(9));
        expect(&instance, "passing", "passing");
        for (verdict, status) in
            [(Verdict::Degraded, "warning"), (Verdict::NoRoute, "passing"), (Verdict::Healthy, "passing")]
        {
            instance.rare = with_result(verdict, 0);
            expect(&instance, "passing", status);
        }
        instance.reported_status = Status::Degraded;
        expect(&instance, "warning", "passing");
        instance.presence = Presence::Lapsed;
        expect(&instance, "critical", "passing");
        assert_eq!(ServiceView::new(&instance).unwrap().status(), CheckStatus::Critical);
    }

    #[test]
    fn only_check_shows_everything() {
        let mut instance = instance(Some(document(vec![check("http", CheckKind::Http)])));
        assert_eq!(statuses(&instance), [("http".to_owned(), "critical")], "nobody has checked it yet");
        for (since, status) in [(9_999, "critical"), (10_000, "passing")] {
            instance.rare = with_result(Verdict::NoAddress, since);
            assert_eq!(statuses(&instance), [("http".to_owned(), status)], "no check has run since {since} ms");
        }

        (instance.rare, instance.revision) = (with_result(Verdict::Healthy, 0), Revision(8));
        assert_eq!(statuses(&instance), [("http".to_owned(), "passing")]);
        instance.presence = Presence::Lapsed;
        assert_eq!(statuses(&instance), [("http".to_owned(), "critical")]);
        for (verdict, output) in [(Verdict::NoAddress, "could not make this check"), (Verdict::Error, "failed")] {
            instance.rare = with_result(verdict, 0);
            let view = ServiceView::new(&instance).unwrap();
            assert!(view.checks[0].output.contains(output), "{verdict:?}: {}", view.checks[0].output);
        }
        let mut instance = self::instance(None);
        assert_eq!(statuses(&instance), [("service:web-1@10.0.0.5".to_owned(), "passing")]);
        instance.reported_status = Status::Error;
        assert_eq!(statuses(&instance), [("service:web-1@10.0.0.5".to_owned(), "critical")]);
    }
}
