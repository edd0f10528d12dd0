//! mDNS: the node announces itself on the local network, so that clients find it by the endpoint `mdns:`.
//!
//! The node answers no mDNS query for instances. Any host on the network could answer in its name, each host would
//! receive thousands of records, and mDNS ends at the first router. Clients find instances by the other protocols.

mod announce;

use super::{ProtocolContext, SettingRules};
use crate::http::{BackgroundTask, OwnHost, Protocol};
use crate::settings::settings;

settings! {
    /// Whether the node announces itself.
    pub struct Settings => Config {
        /// Announce this node on the local network by mDNS. Clients then find it by the endpoint `mdns:`.
        mdns: bool = false, "BOOL";
    }
}

impl SettingRules for Config {}

pub(crate) fn protocol(config: &Config, context: &mut ProtocolContext<'_>) -> Protocol {
    if !config.mdns {
        return Protocol::default();
    }
    let url = context.url.to_owned();
    let announce: BackgroundTask = Box::new(move |node, _| Box::pin(announce::run(node, url)));
    let own_host: OwnHost = Box::new(announce::is_announced_host);
    Protocol { background_tasks: vec![announce], own_host: Some(own_host), ..Protocol::default() }
}
