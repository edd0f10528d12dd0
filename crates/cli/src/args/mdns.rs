//! The arguments of `rollcall mdns`.

use clap::{Args, Subcommand};
use rollcall_api::Visibility;
use rollcall_mdns::ServiceType;

use super::instance::parse_item;
use super::times::parse_ms;

#[derive(Debug, Subcommand)]
pub(crate) enum Mdns {
    /// Keep the devices on the local network registered, until a signal
    Import(MdnsImport),
    /// List the devices on the local network, or the types of their services
    List(MdnsList),
}

#[derive(Args, Debug)]
pub(crate) struct MdnsImport {
    /// Types of services, such as `_ipp._tcp` for printers. `rollcall mdns list` shows the types on your network
    #[arg(required = true, value_name = "TYPE")]
    pub(crate) types: Vec<ServiceType>,
    #[command(flatten)]
    pub(crate) terms: DeviceFlags,
    /// Ignore further devices if so many are registered
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub(crate) devices_max: usize,
}

#[derive(Args, Debug)]
pub(crate) struct MdnsList {
    /// Types of services, such as `_ipp._tcp` for printers. Without one, the command lists the types
    #[arg(value_name = "TYPE")]
    pub(crate) types: Vec<ServiceType>,
    #[command(flatten)]
    pub(crate) terms: DeviceFlags,
}

/// How a device is registered.
#[derive(Args, Debug)]
pub(crate) struct DeviceFlags {
    /// Begin every id with this text. Devices of different networks can have the same name, and need different ids then
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) id_prefix: String,
    /// Add a tag to every device, besides `mdns`. Repeat it, or separate tags by commas
    #[arg(long = "tag", visible_alias = "tags", value_delimiter = ',', value_parser = parse_item, value_name = "TAG")]
    pub(crate) tags: Vec<String>,
    /// private, internal, restricted or public
    #[arg(long)]
    pub(crate) visibility: Option<Visibility>,
    /// How long a device stays registered after this command has ended
    #[arg(long = "ttl", value_name = "DURATION", value_parser = parse_ms::<u32>, default_value = "60s")]
    pub(crate) ttl_ms: u32,
}
