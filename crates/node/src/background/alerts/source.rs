//! The cluster that an alert comes from. Several clusters may share a receiver, and have services of the same name.

use reqwest::Url;
use rollcall_registry::TenantId;
use rollcall_replica::Replica;

use crate::admin::member_list::short_cluster_id;
use crate::node::NodeConfig;

#[derive(Clone, Debug, Default)]
pub(crate) struct AlertSource {
    pub(super) cluster_id: String,
    /// Its id, unless it has a name.
    pub(super) cluster: String,
    pub(super) epoch: u64,
    /// At this node.
    console: Option<Url>,
}

impl AlertSource {
    pub(crate) fn new(replica: &Replica, config: &NodeConfig) -> Self {
        let cluster_id = short_cluster_id(replica.cluster_id());
        let own = replica.client_addresses().into_iter().find(|(id, _)| *id == replica.node_id());
        let scheme = if config.has_client_tls { "https" } else { "http" };
        Self {
            cluster: config.cluster_name.clone().unwrap_or_else(|| cluster_id.clone()),
            cluster_id,
            epoch: replica.registry().read(|state| state.epoch().0),
            console: own.and_then(|(_, address)| Url::parse(&format!("{scheme}://{address}/")).ok()),
        }
    }

    /// The console's page of a service, or else of the tenant's alerts.
    pub(super) fn console_url(&self, tenant: &TenantId, service: Option<&str>) -> Option<String> {
        let mut url = self.console.clone()?;
        url.query_pairs_mut()
            .append_pair("tenant", tenant.as_str())
            .append_pair("view", if service.is_some() { "service" } else { "alerts" })
            .extend_pairs(service.map(|service| ("name", service)));
        Some(url.into())
    }

    #[cfg(test)]
    pub(super) fn for_test() -> Self {
        Self { cluster_id: "0a1b2c3d".into(), cluster: "eu".into(), epoch: 3, console: "http://n1/".parse().ok() }
    }
}
