//! The wire protocols that a node speaks, one folder for each.
//!
//! A protocol translates requests into calls of [`rollcall_node::Node`], and the results into its own wire format. It
//! keeps no registry state, builds no index and makes no decision of its own. So every protocol finds the instances
//! that any other protocol registered.
//!
//! The `mod.rs` of a folder defines two items:
//!
//! - `Settings`, made by the macro [`settings`], with [`SettingRules`] for checks of several settings together. A
//!   protocol without settings uses [`NoSettings`].
//! - `fn protocol`, which returns the protocol as data: its endpoints at the common port, its own ports, and its
//!   background tasks.
//!
//! No protocol uses another's code, except for `/` and `/readyz`, which two protocols share, and [`machine_host`].

use rollcall_net::address::{is_loopback, split_address};
use rollcall_node::{Address, Host, Node, View};
use rollcall_registry::{KeySource, RegistrationView, Status};

use crate::http::Protocol;
use crate::metrics::{Exposition, Metrics};
use crate::registration::RegistrationLimits;
use crate::registration::agent::A2A_CARD;
use crate::registration::source::ADDRESS;
use crate::settings::{SettingGroup, settings};

macro_rules! protocols {
    ($($name:ident,)+) => {
        $(pub(crate) mod $name;)+

        settings! {
            /// The settings of each protocol.
            pub struct Settings => Config {}
            with { $($name: $name::Settings,)+ }
        }

        impl Config {
            /// See [`SettingRules::faults`].
            pub(crate) fn faults(&self, common: &CommonSettings) -> Vec<(&'static str, String)> {
                [$(self.$name.faults(common)),+].concat()
            }

            /// See [`SettingRules::unused`].
            pub(crate) fn unused(&self) -> Vec<(&'static str, &'static str)> {
                [$(self.$name.unused()),+].concat()
            }
        }

        /// Builds all protocols from their settings.
        pub(crate) fn all(config: &Config, context: &mut ProtocolContext<'_>) -> Vec<Protocol> {
            vec![$($name::protocol(&config.$name, context)),+]
        }
    };
}

// One line for each protocol. `cargo fmt` does not find these modules. To format them, run
// `rustfmt --edition 2024 crates/server/src/protocols/*/mod.rs`.
protocols! {
    native,
    console,
    klp,
    protolink,
    soorma,
    consul,
    prometheus,
    eureka,
    a2a,
    ard,
    mcp_registry,
    mcp,
    dns,
    envoy,
    mdns,
}

/// The keys by which protocols find instances, besides ids and filters. The registry indexes them from its start.
pub(crate) static KEY_SOURCES: &[&KeySource] = {
    use consul::keys::{CALLER, CHECK_ID, CHECK_STATUS, HARMFUL_NAME, HOST, MACHINE, NODE, SERVICE_ID, TAG};
    &[
        &HOST,
        &NODE,
        &MACHINE,
        &CALLER,
        &SERVICE_ID,
        &CHECK_ID,
        &CHECK_STATUS,
        &TAG,
        &HARMFUL_NAME,
        &eureka::CLIENT_ID,
        &ard::HASHED_NAME,
        &A2A_CARD,
        &ADDRESS,
    ]
};

/// The names besides that of its service under which protocols list an instance. A caller's scopes must cover them.
pub(crate) fn aliases<'a>(registration: &RegistrationView<'a>) -> Vec<&'a str> {
    registration.tags.filter_map(eureka::vip_of_tag).collect()
}

/// The address of a machine in Consul's catalog, which DNS shows too. `name` is in lower case.
fn machine_host(view: &View<'_>, name: &str) -> Option<Host> {
    use consul::keys::{HOST, NODE, node_address};
    let first = |source: &'static KeySource| view.with_keys(&[&source.key(name)], 1).pop();
    match first(&NODE).and_then(|instance| node_address(&instance.registration())) {
        Some(address) => Some(address.parse().map_or(Host::Name(address), Host::Ip)),
        None => Some(Address::parse(first(&HOST)?.registration().url)?.host),
    }
}

/// The fault of an address beyond loopback at which anonymous clients could use the node.
pub(crate) const OPEN_TO_CLIENTS: &str = "is beyond loopback, where anyone can read and write: set tls_cert and \
    tls_key, and auth or tls_client_ca; or protect the network and set insecure";

/// Settings that concern every protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommonSettings {
    pub(crate) registrations: RegistrationLimits,
    /// Whether every client can read the metrics.
    pub(crate) metrics_open: bool,
    /// Whether requests need a token.
    pub(crate) auth: bool,
    /// Whether ports can listen beyond loopback although clients have no identity.
    pub(crate) insecure: bool,
    /// Whether every client must prove its identity, and the client port uses TLS.
    pub(crate) identifies_clients: bool,
    /// The domain name in identifiers of this registry's entries, in lower case.
    pub(crate) ard_publisher: String,
    /// The datacenter in Consul's names, in lower case.
    pub(crate) datacenter: String,
}

impl Default for CommonSettings {
    fn default() -> Self {
        Self {
            registrations: RegistrationLimits::DEFAULT,
            metrics_open: false,
            auth: false,
            insecure: false,
            identifies_clients: false,
            ard_publisher: "rollcall.localhost".to_owned(),
            datacenter: "dc1".to_owned(),
        }
    }
}

impl CommonSettings {
    /// The fault of a setting that names a further address of the client port
    /// ([`HttpPort`](crate::http::HttpPort)). The same rule holds as for `listen`. Each protocol with such a setting
    /// calls this in [`SettingRules::faults`].
    pub(crate) fn http_port_fault(&self, key: &'static str, address: &str) -> Option<(&'static str, String)> {
        let (host, _) = split_address(address)?;
        let is_open = !self.insecure && !self.identifies_clients && !is_loopback(host);
        is_open.then(|| (key, OPEN_TO_CLIENTS.to_owned()))
    }
}

/// What a protocol is built from, besides its settings.
pub(crate) struct ProtocolContext<'a> {
    /// Not a member of a cluster yet, and possibly not for a long time.
    pub(crate) node: &'a Node,
    /// The URL at which clients reach the node.
    pub(crate) url: &'a str,
    pub(crate) common: &'a CommonSettings,
    /// Registers the protocol's own metrics.
    pub(crate) metrics: &'a mut Metrics,
    /// All metrics as text, for a protocol that serves them.
    pub(crate) exposition: &'a Exposition,
}

/// Checks of several settings together.
pub(crate) trait SettingRules {
    /// Returns a message for each invalid key.
    fn faults(&self, _: &CommonSettings) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// Returns each key that has no effect, with the setting that it needs.
    fn unused(&self) -> Vec<(&'static str, &'static str)> {
        Vec::new()
    }
}

/// The settings of a protocol that has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NoSettings;

impl SettingGroup for NoSettings {
    type Config = Self;

    fn over(self, _: Self) -> Self {
        self
    }

    fn into_config(self) -> Self {
        self
    }
}

impl SettingRules for NoSettings {}

/// Builds all protocols with default settings, at a node that never joins a cluster. The API's document is made from
/// these. Unit tests use `http/tests/sample.rs` instead, because compiling all handlers takes long.
pub(crate) fn all_with_defaults() -> Vec<Protocol> {
    let (node, common, exposition) = (Node::default(), CommonSettings::default(), Exposition::default());
    let metrics = &mut Metrics::default();
    all(
        &Settings::default().into_config(),
        &mut ProtocolContext { node: &node, url: "", common: &common, metrics, exposition: &exposition },
    )
}

/// The statuses that a search finds by a protocol that cannot express a status. Its clients would send requests to an
/// instance that has failed or is under maintenance (P16).
pub(crate) const AVAILABLE: [Status; 2] = [Status::Active, Status::Degraded];
