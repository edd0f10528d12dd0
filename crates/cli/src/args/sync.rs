//! The arguments of `rollcall sync`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use rollcall_bench::args::parse_positive_duration;

use super::PATH;

#[derive(Debug, Subcommand)]
pub(crate) enum SyncCommand {
    /// Copy instances between Consul and this registry until a signal. Several of these commands can run: one copies,
    /// and the others take its place if it fails
    Consul(ConsulSync),
}

#[derive(Args, Debug)]
pub(crate) struct ConsulSync {
    /// Address of one Consul agent, such as `http://127.0.0.1:8500`. Copies are registered there. For an access token,
    /// set CONSUL_HTTP_TOKEN or use --consul-token-file
    #[arg(value_name = "URL")]
    pub(crate) url: String,
    /// Name of a service to copy. Repeat it for several. Copies of other services are removed [default: all services]
    #[arg(long = "service", value_name = "NAME")]
    pub(crate) services: Vec<String>,
    /// `in` copies from Consul to this registry, `out` from this registry to Consul
    #[arg(long, value_enum, default_value = "both")]
    pub(crate) direction: SyncDirection,
    /// Print what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Remove all copies and end. The command fails while another one copies
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) remove: bool,
    /// How long copies stay if this command ends, or if the registry of their originals does not answer
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_positive_duration)]
    pub(crate) keep: Duration,
    /// File with the access token for Consul, which may be renewed while the command runs
    #[arg(long, value_name = "FILE", value_parser = PATH)]
    pub(crate) consul_token_file: Option<PathBuf>,
    /// Authority (PEM) of Consul's certificate [default for https: the authorities that this machine trusts]
    #[arg(long, value_name = "FILE", value_parser = PATH)]
    pub(crate) consul_ca: Option<PathBuf>,
    /// Client certificate (PEM), if Consul requires one
    #[arg(long, value_name = "FILE", requires = "consul_client_key", value_parser = PATH)]
    pub(crate) consul_client_cert: Option<PathBuf>,
    /// Key of this client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "consul_client_cert", value_parser = PATH)]
    pub(crate) consul_client_key: Option<PathBuf>,
    /// Namespace of Consul Enterprise
    #[arg(long, value_name = "NAME")]
    pub(crate) consul_namespace: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SyncDirection {
    Both,
    In,
    Out,
}
