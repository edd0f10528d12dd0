//! Writes the instances that the node has found as one of Consul's lists.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;
use rollcall_node::{Host, pause};
use rollcall_registry::{Instance, InstanceView, Machine, Status};

use super::agent::{Kinship, kinship};
use super::document::EXTERNAL_MACHINE;
use super::filter::{Expression, Row};
use super::lists::{Form, Selection};
use super::render::{self, ObjectKeys};
use super::status::{Check, machine_checks};
use super::view::ServiceView;
use crate::http::ListWriter;
use crate::registration::JsonWriter;

pub(super) const PLAIN_BYTES_MAX: usize = 16 << 20;

/// After compression. That is some 600 bytes for each of 100,000 instances, whose entries are many times as long.
pub(super) const GZIP_BYTES_MAX: usize = 64 << 20;

/// Everything besides the instances on which the bytes of a list depend.
#[derive(Hash)]
pub(super) struct ListEncoding<'a> {
    pub(super) selection: &'a Selection,
    pub(super) filter: Option<&'a Expression>,
    pub(super) datacenter: &'a str,
    pub(super) accepts_gzip: bool,
}

fn begin(bracket: &str, accepts_gzip: bool) -> ListWriter {
    let mut list = ListWriter::new(accepts_gzip, if accepts_gzip { GZIP_BYTES_MAX } else { PLAIN_BYTES_MAX });
    JsonWriter(list.text()).raw(bracket);
    list
}

/// Each entry has a comma after it.
fn end(mut list: ListWriter, bracket: &str) -> Option<Bytes> {
    list.text().pop_if(|last| *last == b',');
    JsonWriter(list.text()).raw(bracket);
    list.finish()
}

/// The names of services, with their tags. None if the list would be too large.
pub(super) async fn write_names(
    services: &BTreeMap<Box<str>, BTreeSet<Box<str>>>,
    shown_name: fn(&str) -> Cow<'_, str>,
    accepts_gzip: bool,
) -> Option<Bytes> {
    let mut list = begin("{", accepts_gzip);
    for (name, tags) in services {
        JsonWriter(list.text()).text(&shown_name(name)).raw(":[").items(tags, |json, tag| json.text(tag)).raw("],");
        list.end_entry().await?;
    }
    end(list, "}")
}

impl ListEncoding<'_> {
    fn checks<'s>(&self, service: &'s ServiceView<'_>) -> impl Iterator<Item = &'s Check> {
        // Clients find the checks of a service's machine by its node, which may have another name than the machine.
        let repeats_machine = self.selection.with_machines
            && self.selection.form == Form::Checks
            && match service.external() {
                Some(node) => node.name != node.name.to_ascii_lowercase(),
                None => service.machine().is_some_and(|machine| service.host != Host::Ip(machine)),
            };
        service.checks.iter().filter(move |check| {
            (repeats_machine || !check.is_of_machine)
                && self.selection.status.is_none_or(|status| check.status == status)
                && self.fits(service, Some(*check))
        })
    }

    fn fits(&self, service: &ServiceView<'_>, check: Option<&Check>) -> bool {
        let row = Row { service, check, datacenter: self.datacenter };
        self.filter.is_none_or(|filter| filter.matches(row))
    }

    /// None if the list shows nothing of the instance.
    pub(super) fn shown<'i>(&self, instance: &'i Instance) -> Option<ServiceView<'i>> {
        self.selected(ServiceView::new(instance)?)
    }

    fn selected<'i>(&self, service: ServiceView<'i>) -> Option<ServiceView<'i>> {
        let named = service.named(&self.selection.naming);
        let tagged = named.filter(|service| self.selection.has(service));
        tagged.filter(|service| match self.selection.form {
            Form::Checks | Form::ChecksById => self.checks(service).next().is_some(),
            _ => self.selection.status.is_none_or(|status| service.status() == status) && self.fits(service, None),
        })
    }

    /// None if the list would be too large.
    pub(super) async fn write(&self, mut found: Vec<InstanceView>, machines: Vec<Machine>) -> Option<Bytes> {
        let gzip = self.accepts_gzip;
        if let Some(address) = self.selection.first {
            found = with_first(found, address).await;
        }
        match self.selection.form {
            Form::Health | Form::Catalog | Form::Checks => {
                end(self.entries(begin("[", gzip), found, machines).await?, "]")
            }
            Form::ServicesById | Form::ChecksById => end(self.entries(begin("{", gzip), found, machines).await?, "}"),
            Form::Node | Form::NodeServices => self.node(found).await,
            Form::Nodes => self.nodes(found).await,
            Form::Names => self.names(found).await,
        }
    }

    async fn entries(
        &self,
        mut list: ListWriter,
        found: Vec<InstanceView>,
        machines: Vec<Machine>,
    ) -> Option<ListWriter> {
        let mut keys = ObjectKeys::default();
        let first = self.selection.first.map(|address| address.to_string());
        let (own, others): (Vec<_>, Vec<_>) =
            machines.into_iter().partition(|it| Some(&*it.name) == first.as_deref());
        for machine in own {
            self.write_machine(&mut JsonWriter(list.text()), &mut keys, &machine);
        }
        let with_active = self.stopping_beside_active(&found).await;
        for view in &found {
            let service = ServiceView::new(&view.instance).map(|service| {
                let is_needless =
                    view.instance.is_serving_its_pause() && with_active.contains(service.registration.name);
                if is_needless { service.out_of_service() } else { service }
            });
            if let Some(service) = service.and_then(|service| self.selected(service)) {
                self.write_entries(&mut JsonWriter(list.text()), &mut keys, &service);
            }
            list.end_entry().await?;
        }
        for machine in others {
            self.write_machine(&mut JsonWriter(list.text()), &mut keys, &machine);
            list.end_entry().await?;
        }
        Some(list)
    }

    /// The services of which the list has a stopping instance and an active one. Consul has no word for a preference, and
    /// proxies send calls to an instance with a warning until its port closes.
    async fn stopping_beside_active<'f>(&self, found: &'f [InstanceView]) -> BTreeSet<&'f str> {
        let stopping = found.iter().map(|view| &view.instance).filter(|instance| instance.is_serving_its_pause());
        let mut without_active: BTreeSet<_> = stopping.map(|instance| instance.registration().name).collect();
        let mut with_active = BTreeSet::new();
        for InstanceView { instance, .. } in found {
            if without_active.is_empty() {
                break;
            }
            let name = instance.registration().name;
            if instance.status() == Status::Active && without_active.contains(name) && self.shown(instance).is_some()
            {
                with_active.extend(without_active.take(name));
            }
            pause().await;
        }
        with_active
    }

    /// A list of checks has those of a machine once, even if the machine has no service.
    fn write_machine(&self, json: &mut JsonWriter<'_>, keys: &mut ObjectKeys, machine: &Machine) {
        let node = machine.name.strip_prefix(EXTERNAL_MACHINE).unwrap_or(&machine.name);
        let is_shown = |check: &Check| {
            self.selection.status.is_none_or(|status| check.status == status)
                && self.filter.is_none_or(|filter| filter.matches_machine_check(node, check))
        };
        for check in machine_checks(machine.checks(), machine.maintenance()).filter(is_shown) {
            if self.selection.form == Form::ChecksById {
                keys.write(json, &check.id, node);
            }
            render::write_check(json, node, None, &check);
            json.raw(",");
        }
    }

    fn write_entries(&self, json: &mut JsonWriter<'_>, keys: &mut ObjectKeys, service: &ServiceView<'_>) {
        match self.selection.form {
            Form::Health => render::write_health(json, service, self.datacenter),
            Form::Catalog => render::write_catalog(json, service, self.datacenter),
            form @ (Form::Checks | Form::ChecksById) => {
                for check in self.checks(service) {
                    if check.is_of_machine && !keys.is_first(&[service.node(), &check.id, check.status.as_str()]) {
                        continue;
                    }
                    if form == Form::ChecksById {
                        keys.write(json, &check.id, &service.address);
                    }
                    render::write_check(json, service.node(), Some(service), check);
                    json.raw(",");
                }
                return;
            }
            Form::ServicesById | Form::Node => {
                keys.write(json, service.id(), &service.address);
                render::write_service(json, service);
            }
            Form::NodeServices => render::write_service(json, service),
            Form::Nodes | Form::Names => unreachable!("an instance has no entry of its own there"),
        }
        json.raw(",");
    }

    async fn node(&self, found: Vec<InstanceView>) -> Option<Bytes> {
        let first =
            found.iter().find_map(|view| ServiceView::new(&view.instance).filter(|it| self.selection.has(it)));
        // As in Consul: clients know an unknown node by this.
        let Some((name, [id, address])) = first.map(node_of) else { return Some(Bytes::from_static(b"null")) };
        let mut list = begin(r#"{"Node":"#, self.accepts_gzip);
        render::write_node(&mut JsonWriter(list.text()), [&id, &name, &address], self.datacenter);
        let (opening, closing) = if self.selection.form == Form::Node { ("{", "}}") } else { ("[", "]}") };
        JsonWriter(list.text()).raw(r#","Services":"#).raw(opening);
        end(self.entries(list, found, Vec::new()).await?, closing)
    }

    async fn nodes(&self, found: Vec<InstanceView>) -> Option<Bytes> {
        let mut addresses = BTreeMap::new();
        for view in found {
            addresses.extend(self.shown(&view.instance).map(node_of));
            pause().await;
        }
        let mut list = begin("[", self.accepts_gzip);
        for (name, [id, address]) in addresses {
            render::write_node(&mut JsonWriter(list.text()), [&id, &name, &address], self.datacenter);
            list.text().push(b',');
            list.end_entry().await?;
        }
        end(list, "]")
    }

    async fn names(&self, found: Vec<InstanceView>) -> Option<Bytes> {
        let mut services = BTreeMap::<Box<str>, BTreeSet<Box<str>>>::new();
        for view in found {
            if let Some(ServiceView { name, registration, .. }) = self.shown(&view.instance) {
                services.entry(name.into()).or_default().extend(registration.tags.map(Box::from));
            }
            pause().await;
        }
        write_names(&services, |name| Cow::Borrowed(name), self.accepts_gzip).await
    }
}

/// The name of a service's node, with its ID and address.
fn node_of(service: ServiceView<'_>) -> (String, [String; 2]) {
    (service.node().to_owned(), [service.node_id(), service.node_address().to_owned()])
}

/// Puts the instances of a caller before the others.
async fn with_first(found: Vec<InstanceView>, address: IpAddr) -> Vec<InstanceView> {
    let (mut first, mut others) = (Vec::new(), Vec::new());
    for view in found {
        match kinship(&view.instance, address) {
            Kinship::None => others.push(view),
            _ => first.push(view),
        }
        pause().await;
    }
    first.append(&mut others);
    first
}
