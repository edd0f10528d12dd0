//! Consul's JSON, and the instances in it.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_client::api::{Address, Host};
use serde::Deserialize;
use serde_json::{Value, json};

use super::instance::{Entry, Instance, Status, scheme};
use crate::marks::COPIED_FROM;

/// Consul shows a check with this id while a whole machine is in maintenance.
const NODE_MAINTENANCE: &str = "_node_maintenance";

/// The id of the check that shows the maintenance of one instance begins with this.
const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// Consul accepts no shorter time until it removes a critical instance.
const REMOVED_AFTER_MIN: Duration = Duration::from_secs(60);

/// Consul refuses more metadata, and the mark of a copy needs one place.
const META_MAX: usize = 64 - 1;
const META_KEY_BYTES_MAX: usize = 128;
const META_VALUE_BYTES_MAX: usize = 512;

/// Consul refuses other weights.
const WEIGHT_MAX: u32 = 65_535;

/// An instance in `agent/services`, and in each item of `health/service`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Service {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    service: String,
    tags: Option<Vec<String>>,
    address: String,
    port: i64,
    meta: Option<BTreeMap<String, String>>,
    weights: Option<Weights>,
    /// Empty, or the kind of a proxy in Consul's service mesh.
    pub(crate) kind: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Node {
    pub(crate) node: String,
    pub(crate) address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    pub(crate) node: String,
    status: String,
    pub(crate) output: String,
    #[serde(rename = "ServiceID")]
    pub(crate) service_id: String,
}

/// An item of `health/service`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Health {
    pub(crate) node: Node,
    pub(crate) service: Service,
    pub(crate) checks: Option<Vec<Check>>,
}

impl Service {
    /// None if the instance has no address that a URL can contain. An instance without one has that of its machine.
    pub(crate) fn entry(self, machine: &str, status: Status) -> Option<Entry> {
        let mut meta = self.meta.unwrap_or_default();
        let copied_from = meta.remove(COPIED_FROM);
        let host = if self.address.is_empty() { machine } else { &self.address };
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let port = u16::try_from(self.port).unwrap_or_default();
        let port = if port == 0 { String::new() } else { format!(":{port}") };
        let Address { host, port, .. } = Address::parse(&format!("{}://{host}{port}", scheme(&meta)))?;
        let instance = Instance {
            service: self.service,
            host,
            port: port.unwrap_or_default(),
            tags: self.tags.unwrap_or_default().into_iter().filter(|tag| !tag.is_empty()).collect(),
            meta,
            weight: self.weights.and_then(|weights| weights.passing).unwrap_or(1),
            status,
        };
        Some(Entry { instance, copied_from })
    }
}

/// The status that Consul derives from all checks of an instance and its machine.
pub(crate) fn status<'c>(checks: impl IntoIterator<Item = &'c Check>) -> Status {
    let statuses = checks.into_iter().map(|check| match check.status.as_str() {
        _ if check.id == NODE_MAINTENANCE || check.id.starts_with(SERVICE_MAINTENANCE) => Status::Maintenance,
        "passing" => Status::Passing,
        "warning" => Status::Warning,
        _ => Status::Critical,
    });
    statuses.max().unwrap_or(Status::Passing)
}

/// The status of the check that every copy has. Consul shows a maintenance by a check of its own.
pub(crate) fn check_status(status: Status) -> &'static str {
    match status {
        Status::Passing | Status::Maintenance => "passing",
        Status::Warning => "warning",
        Status::Critical => "critical",
    }
}

/// The id that Consul gives the only check of an instance.
pub(crate) fn check_id(id: &str) -> String {
    format!("service:{id}")
}

/// The body that registers a copy.
pub(crate) fn registration(id: &str, instance: &Instance, origin: &str, keep: Duration) -> Value {
    let mut meta = instance.meta.clone();
    meta.insert(COPIED_FROM.to_owned(), origin.to_owned());
    let address = match &instance.host {
        Host::Ip(ip) => ip.to_string(),
        Host::Name(name) => name.clone(),
    };
    // Consul removes the copy after its lease has ended, but also while its original is critical. With a short time,
    // the copy of such an original would come and go.
    let removed_after = keep.max(REMOVED_AFTER_MIN);
    // A maintenance needs another request. Until then, the copy must not pass.
    let status = instance.status.min(Status::Critical);
    json!({
        "ID": id,
        "Name": instance.service,
        "Address": address,
        "Port": instance.port,
        "Tags": instance.tags,
        "Meta": meta,
        "Weights": { "Passing": instance.weight, "Warning": 1 },
        "Check": {
            "TTL": format!("{}ms", keep.as_millis()),
            "Status": check_status(status),
            "DeregisterCriticalServiceAfter": format!("{}ms", removed_after.as_millis()),
        },
    })
}

/// Leaves out what Consul would refuse. Otherwise it would refuse the whole instance.
pub(crate) fn fit(mut instance: Instance) -> Instance {
    let is_accepted = |key: &str, value: &str| {
        (1..=META_KEY_BYTES_MAX).contains(&key.len())
            && key.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
            && !key.starts_with("consul-")
            && value.len() <= META_VALUE_BYTES_MAX
    };
    let meta = instance.meta.into_iter().filter(|(key, value)| is_accepted(key, value));
    instance.meta = meta.take(META_MAX).collect();
    instance.tags.remove("");
    instance.weight = instance.weight.clamp(1, WEIGHT_MAX);
    instance
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::Item;

    fn health(item: Value) -> Option<Entry> {
        let item: Health = serde_json::from_value(item).expect("an item of `health/service`");
        item.service.entry(&item.node.address, status(item.checks.iter().flatten()))
    }

    #[test]
    fn instance_of_consul_has_its_address_and_status() {
        let entry = health(json!({
            "Node": {"Node": "node-7", "Address": "10.0.0.7", "Datacenter": "dc1"},
            "Service": {
                "ID": "orders-1", "Service": "orders", "Tags": null, "Address": "", "Port": 8080,
                "Meta": {"secure": "true", COPIED_FROM: "rollcall:default"}, "Weights": {"Passing": 10, "Warning": 1},
            },
            "Checks": [
                {"CheckID": "serfHealth", "Status": "passing", "ServiceID": ""},
                {"CheckID": "service:orders-1", "Status": "warning", "ServiceID": "orders-1"},
            ],
        }));
        let Some(Entry { instance, copied_from }) = entry else { panic!("the instance has an address") };
        assert_eq!((instance.url().as_str(), instance.weight), ("https://10.0.0.7:8080", 10));
        assert_eq!((instance.status, copied_from.as_deref()), (Status::Warning, Some("rollcall:default")));
        assert_eq!(instance.meta.len(), 1, "the mark is no metadata of the instance");

        let address = |address: &str, port: i64| {
            let service = json!({"ID": "a", "Service": "a", "Address": address, "Port": port});
            health(json!({ "Service": service })).map(|entry| entry.instance.address())
        };
        assert_eq!(address("fd00::7", 81).as_deref(), Some("[fd00::7]:81"));
        assert_eq!(address("web.example", 0).as_deref(), Some("web.example:80"));
        assert_eq!(address("no host", 80), None);
    }

    #[test]
    fn worst_check_decides_and_maintenance_comes_first() {
        let status = |checks: &[(&str, &str)]| {
            let check = |(id, status): &(&str, &str)| Check {
                id: (*id).to_owned(),
                status: (*status).to_owned(),
                ..Check::default()
            };
            status(&checks.iter().map(check).collect::<Vec<_>>())
        };
        assert_eq!(status(&[]), Status::Passing);
        assert_eq!(status(&[("a", "warning"), ("b", "passing")]), Status::Warning);
        assert_eq!(status(&[("a", "critical"), ("b", "warning")]), Status::Critical);
        assert_eq!(status(&[("a", "critical"), ("_service_maintenance:x", "critical")]), Status::Maintenance);
        assert_eq!(status(&[("_node_maintenance", "critical")]), Status::Maintenance);
    }

    /// Otherwise the copy would be registered again and again.
    #[test]
    fn registered_copy_reads_as_its_original() {
        let long = "x".repeat(META_VALUE_BYTES_MAX + 1);
        let keys = (0..70).map(|number| (format!("k{number:02}"), "v".to_owned()));
        let refused = [("consul-x", "v"), ("a.b", "v"), ("long", long.as_str()), ("", "v")];
        let refused = refused.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let instance = fit(Instance {
            service: "orders".to_owned(),
            host: Host::Ip("fd00::7".parse().expect("an address")),
            port: 9000,
            tags: BTreeSet::from(["a".to_owned(), "b".to_owned()]),
            meta: keys.chain(refused).collect(),
            weight: 0,
            status: Status::Critical,
        });
        assert_eq!((instance.meta.len(), instance.weight), (META_MAX, 1));
        assert!(instance.meta.keys().all(|key| key.starts_with('k')), "{:?}", instance.meta);

        let mut registered = registration("x:1", &instance, "x", Duration::from_secs(7_200));
        assert_eq!(
            registered["Check"]["DeregisterCriticalServiceAfter"], "7200000ms",
            "it stays while it is critical"
        );
        registered["Service"] = registered["Name"].take();
        let service: Service = serde_json::from_value(registered).expect("an instance of `agent/services`");
        let entry = service.entry("", Status::Critical).expect("an address");
        assert_eq!(entry, Entry { instance, copied_from: Some("x".to_owned()) });
    }
}
