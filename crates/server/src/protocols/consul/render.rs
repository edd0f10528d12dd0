//! Writes instances in the forms that Consul's clients read.

use std::collections::BTreeMap;

use super::status::Check;
use super::view::ServiceView;
use crate::registration::JsonWriter;

/// An entry of `health/service`.
pub(super) fn write_health(json: &mut JsonWriter<'_>, service: &ServiceView<'_>, datacenter: &str) {
    json.raw(r#"{"Node":"#);
    write_node(json, [&service.node_id(), service.node(), service.node_address()], datacenter);
    write_service_and_checks(json, service);
}

/// Ends an object.
pub(super) fn write_service_and_checks(json: &mut JsonWriter<'_>, service: &ServiceView<'_>) {
    json.raw(r#","Service":"#);
    write_service(json, service);
    json.raw(r#","Checks":["#).items(&service.checks, |json, check| {
        write_check(json, service.node(), Some(service), check);
        json
    });
    json.raw("]}");
}

/// An entry of `catalog/service`: the same data without levels.
pub(super) fn write_catalog(json: &mut JsonWriter<'_>, service: &ServiceView<'_>, datacenter: &str) {
    json.raw(r#"{"ID":"#).text(&service.node_id()).raw(r#","Node":"#).text(service.node());
    json.raw(r#","Address":"#).text(service.node_address());
    json.raw(r#","Datacenter":"#).text(datacenter);
    json.raw(r#","TaggedAddresses":{},"NodeMeta":{},"ServiceID":"#).text(service.id());
    json.raw(r#","ServiceName":"#).text(&service.name);
    json.raw(r#","ServiceTags":"#).texts(service.registration.tags);
    json.raw(r#","ServiceAddress":"#).text(&service.address);
    json.raw(r#","ServicePort":"#).number(service.port.into());
    write_named_ports(json, "ServicePorts", service);
    json.raw(r#","ServiceTaggedAddresses":"#);
    write_tagged_addresses(json, service);
    json.raw(r#","ServiceMeta":"#);
    write_meta(json, service);
    json.raw(r#","ServiceWeights":"#);
    write_weights(json, service);
    json.raw(r#","ServiceEnableTagOverride":"#).raw(boolean(service.enable_tag_override()));
    write_indexes(json, service);
}

/// A machine: the host of instances.
pub(super) fn write_node(json: &mut JsonWriter<'_>, [id, name, address]: [&str; 3], datacenter: &str) {
    json.raw(r#"{"ID":"#).text(id).raw(r#","Node":"#).text(name);
    json.raw(r#","Address":"#).text(address);
    json.raw(r#","Datacenter":"#).text(datacenter);
    json.raw(r#","TaggedAddresses":{},"Meta":{},"CreateIndex":1,"ModifyIndex":1}"#);
}

/// An entry of `agent/services`, which is also a part of other forms.
pub(super) fn write_service(json: &mut JsonWriter<'_>, service: &ServiceView<'_>) {
    write_definition(json, service);
    write_indexes(json, service);
}

/// Begins an object with what the service has registered.
pub(super) fn write_definition(json: &mut JsonWriter<'_>, service: &ServiceView<'_>) {
    json.raw(r#"{"ID":"#).text(service.id());
    json.raw(r#","Service":"#).text(&service.name);
    json.raw(r#","Tags":"#).texts(service.registration.tags);
    json.raw(r#","Address":"#).text(&service.address);
    json.raw(r#","Port":"#).number(service.port.into());
    write_named_ports(json, "Ports", service);
    json.raw(r#","TaggedAddresses":"#);
    write_tagged_addresses(json, service);
    json.raw(r#","EnableTagOverride":"#).raw(boolean(service.enable_tag_override()));
    json.raw(r#","Meta":"#);
    write_meta(json, service);
    json.raw(r#","Weights":"#);
    write_weights(json, service);
}

pub(super) fn write_check(json: &mut JsonWriter<'_>, node: &str, service: Option<&ServiceView<'_>>, check: &Check) {
    json.raw(r#"{"Node":"#).text(node);
    json.raw(r#","CheckID":"#).text(&check.id);
    json.raw(r#","Name":"#).text(&check.name);
    json.raw(r#","Status":"#).text(check.status.as_str());
    json.raw(r#","Notes":"#).text(&check.notes);
    json.raw(r#","Output":"#).text(&check.output);
    let Some(service) = service.filter(|_| !check.is_of_machine) else {
        json.raw(r#","ServiceID":"","ServiceName":"","ServiceTags":[],"Type":"#).text(check.kind.as_str());
        json.raw(r#","CreateIndex":1,"ModifyIndex":1}"#);
        return;
    };
    json.raw(r#","ServiceID":"#).text(service.id());
    json.raw(r#","ServiceName":"#).text(&service.name);
    json.raw(r#","ServiceTags":"#).texts(service.registration.tags);
    json.raw(r#","Type":"#).text(check.kind.as_str());
    write_indexes(json, service);
}

/// As in Consul, a service without named ports lacks the member.
fn write_named_ports(json: &mut JsonWriter<'_>, member: &str, service: &ServiceView<'_>) {
    if service.named_ports().is_empty() {
        return;
    }
    json.raw(",").text(member).raw(":[").items(service.named_ports(), |json, port| {
        json.raw(r#"{"Name":"#).text(&port.name);
        json.raw(r#","Port":"#).number(port.number.into());
        json.raw(r#","Default":"#).raw(boolean(port.is_default)).raw("}")
    });
    json.raw("]");
}

fn write_tagged_addresses(json: &mut JsonWriter<'_>, service: &ServiceView<'_>) {
    json.raw("{").items(service.tagged_addresses(), |json, (tag, address, port)| {
        json.text(tag).raw(r#":{"Address":"#).text(address);
        json.raw(r#","Port":"#).number(port.into()).raw("}")
    });
    json.raw("}");
}

fn write_meta(json: &mut JsonWriter<'_>, service: &ServiceView<'_>) {
    json.raw("{").items(service.meta(), |json, (key, value)| json.text(key).raw(":").text(&value)).raw("}");
}

fn write_weights(json: &mut JsonWriter<'_>, service: &ServiceView<'_>) {
    json.raw(r#"{"Passing":"#).number(service.registration.weight.into());
    json.raw(r#","Warning":"#).number(service.warning_weight().into()).raw("}");
}

/// Ends an object.
pub(super) fn write_indexes(json: &mut JsonWriter<'_>, service: &ServiceView<'_>) {
    json.raw(r#","CreateIndex":"#).number(service.create_index());
    json.raw(r#","ModifyIndex":"#).number(service.modify_index()).raw("}");
}

fn boolean(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

/// The keys of an object, which are IDs. An ID is unique only within one Consul agent, so a repeated one gets the
/// address too, and then a number. Each has the count of its uses.
#[derive(Default)]
pub(super) struct ObjectKeys(BTreeMap<String, usize>);

impl ObjectKeys {
    /// For a list without keys: whether no earlier entry had these names.
    pub(super) fn is_first(&mut self, names: &[&str]) -> bool {
        self.count(&names.join("\n")) == 1
    }

    fn count(&mut self, key: &str) -> usize {
        *self.0.entry(key.to_owned()).and_modify(|count| *count += 1).or_insert(1)
    }

    /// Begins an entry. The caller must write its value.
    pub(super) fn write(&mut self, json: &mut JsonWriter<'_>, id: &str, address: &str) {
        let mut key = id.to_owned();
        while let count @ 2.. = self.count(&key) {
            key = if key == id || count == 2 { format!("{key}@{address}") } else { format!("{key}@{count}") };
        }
        json.text(&key).raw(":");
    }
}
